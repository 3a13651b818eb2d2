"""Finding the `shot_ends.FlowStatus` of the flow of each frame, in a store or in files.

For a whole video, it follows from the metadata of the flow and from the cuts. A selection of frames
ends its shots where the flow does not end, so its status is that of the whole video: a view asks
its store, and files ask their `flow.json`. A copy of a selection keeps the answers in the table
`flow_status`. That table also has the status of flow that a user has supplied for the last frame.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.arrays import STEPS, VECTOR_ARRAYS
from vsodpipe.datasets.naming import frame_names
from vsodpipe.errors import DataError, RefusedError, UsageError
from vsodpipe.flows import Flow, shot_ends
from vsodpipe.flows.records.record import CUTS, FlowAtCuts, is_given
from vsodpipe.flows.shot_ends import ClassifiedFlow, FlowRule, FlowStatus, Statuses
from vsodpipe.io.text import LIST_SUFFIXES
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Video
from vsodpipe.provenance import flow_at_cuts
from vsodpipe.provenance.records.store_record import ORIGIN, has_computed_flow
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import read_given_flow
from vsodpipe.store import schema
from vsodpipe.store.reader import Store
from vsodpipe.store.view import StoreView


class StoredFlow:
    """Classifies the flow of a store or of a view, each video when it is first asked for."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._whole = store.whole if isinstance(store, StoreView) else store
        self._videos: dict[tuple[int, str, bool], ClassifiedFlow] = {}

    def classify_video(self, video: int, key: str, *, of_vectors: bool) -> ClassifiedFlow:
        """Return the status of `key`, flow or flow_backward, as vectors or else as flow images."""
        if (video, key, of_vectors) not in self._videos:
            self._videos[video, key, of_vectors] = self._classify_video(video, key, of_vectors)
        return self._videos[video, key, of_vectors]

    @cached_property
    def _at_cuts(self) -> FlowAtCuts:
        return flow_at_cuts.read_from_store(self._whole)

    @cached_property
    def may_be_partial(self) -> bool:
        """Whether its flow was computed for videos of which the store has only some frames."""
        metadata = self._whole.metadata
        if has_computed_flow(metadata):
            return False
        selections = inheritance.read_part(metadata, self._whole.url).selections or ()
        origin = self._whole.record.read_detail(ORIGIN, str) or ""
        return any(step.where for step in selections) or origin.endswith(LIST_SUFFIXES)

    def _classify_video(self, video: int, key: str, of_vectors: bool) -> ClassifiedFlow:
        store = self._store
        whole = self._whole
        image_record = whole.metadata["flow"]
        vector_record = whole.metadata["flow_vectors"]["record"]
        uses_vectors = of_vectors or key == "flow_backward" or image_record is None
        record = vector_record if uses_vectors else image_record
        rule = _make_rule(record, key, self._at_cuts)

        number, positions = video, None
        if isinstance(store, StoreView):
            number, positions = store.locate_in_whole(video)
        rows = slice(whole.offsets[number], whole.offsets[number + 1])
        if self.may_be_partial:
            has_cuts = whole.videos[number] in self._at_cuts.videos
            statuses = _classify_part(rule, whole.numbers(number), whole.cuts(number), has_cuts)
        else:
            statuses = rule.classify_frames(rows.stop - rows.start, whole.cuts(number))
        recorded = whole.get_table(schema.FLOW_STATUS, number)
        # The table is that of the vectors, if there are any.
        if recorded is not None and (
            uses_vectors or schema.is_same_flow(image_record, vector_record)
        ):
            column = recorded[:, VECTOR_ARRAYS.index(key)]
            np.copyto(statuses, column, where=column > 0)
        elif of_vectors and rule.tail is None and key in whole.arrays:

            def read_field(frame: int) -> Flow:
                return np.moveaxis(whole.read(number, frame, key), 0, -1) / np.float32(STEPS)

            _find_reversed_end(statuses, key, whole.cuts(number), read_field)
        if rule.tail == "none" and of_vectors:
            statuses[~whole.has(key)[rows]] = FlowStatus.UNUSABLE
        if positions is not None:
            own_cuts = set(whole.cuts(number))  # which may be the gaps of a copied selection
            new_cuts = [cut for cut in store.cuts(video) if positions[cut] not in own_cuts]
            statuses = _select_frames(rule, statuses, positions, new_cuts)
        return ClassifiedFlow(statuses, rule.stride, store.cuts(video))


def needs_table(dataset: Dataset) -> bool:
    """Return whether a store of these files could not tell the status from its metadata."""
    return _may_be_partial(dataset) or _has_vector_files(dataset.split.flow)


def classify_files(dataset: Dataset, video: Video, key: str, *, of_vectors: bool) -> ClassifiedFlow:
    """Return the status of the flow files of a video: its vectors, or else its flow images."""
    record = dataset.vector_folders.record if of_vectors else dataset.split.flow
    names = video.list_names()
    cuts = video.cuts or ()
    flow_json = None
    if _may_be_partial(dataset) or "store" in (record or {}):
        folder = dataset.vector_folders.folders[video.name] if of_vectors else None
        # It only tells more about the ends, and a server need not offer it.
        with suppress(DataError, RefusedError):
            flow_json = flow_at_cuts.read_flow_record(video, dataset.root, folder)
    details = flow_json.made if flow_json else {}
    at_cuts = FlowAtCuts.parse(details)
    rule = _make_rule(record, key, at_cuts or FlowAtCuts())

    # The whole video is known from the files of given vectors, or from the record of an engine.
    given_files: Mapping[str, Path] = {}
    if _has_vector_files(record):
        with suppress(DataError, UsageError, KeyError):  # flow images may outlast their vectors
            given_files = dataset.vector_folders.given[video.name][key]
    all_frames = flow_json.inputs if flow_json and not is_given(record) else given_files
    position_by_name = {name: position for position, name in enumerate(all_frames)}
    if position_by_name.keys() >= set(names):
        all_cuts = [position_by_name[name] for name in details.get(CUTS, ())]
        statuses = rule.classify_frames(len(position_by_name), all_cuts)
        if given_files:
            _classify_given_end(statuses, rule, [*given_files.values()], video.size)
        statuses = _select_frames(rule, statuses, [position_by_name[n] for n in names], cuts)
    elif _may_be_partial(dataset):
        numbers = [*frame_names.parse_frame_numbers(names).values()]
        numbers = numbers if len(numbers) == len(names) else [*range(len(names))]
        statuses = _classify_part(rule, numbers, cuts, at_cuts is None or bool(at_cuts.videos))
    else:
        statuses = rule.classify_frames(len(names), cuts)
    if of_vectors and rule.tail is None and key == "flow" and "store" in (record or {}):  # unpacked
        _find_reversed_end(
            statuses, key, cuts, lambda frame: dataset.vector_folders.read_flow(video, names[frame])
        )
    return ClassifiedFlow(statuses, rule.stride, cuts)


def _find_reversed_end(
    statuses: Statuses, key: str, cuts: Sequence[int], read_field: Callable[[int], Flow]
) -> None:
    """Mark the end of supplied flow that has no recorded status, if it leads back."""
    frames = shot_ends.list_end_frames(key, len(statuses), cuts)
    if len(frames) == 2 and statuses[frames[0]] == FlowStatus.FILLED:
        with suppress(DataError):  # reading the sample reports it
            if shot_ends.classify_supplied_end(*map(read_field, frames)) == FlowStatus.REVERSED:
                statuses[frames[0]] = FlowStatus.REVERSED


def _may_be_partial(dataset: Dataset) -> bool:
    """Return whether a dataset of files may have only some frames of its videos, as a list may."""
    return dataset.split.is_filtered or dataset.split.files is None


def _has_vector_files(record: Mapping[str, Any] | None) -> bool:
    """Return whether flow was made from a user's files of vectors; `unpack` writes its own."""
    record = record or {}
    return record.get("made_from", "images") != "images" and "store" not in record


def _classify_given_end(
    statuses: Statuses, rule: FlowRule, files: Sequence[Path], size: tuple[int, int]
) -> None:
    """Set the status of the end of a video, if it has vectors of its own among the `files`."""
    key = "flow" if rule.stride > 0 else "flow_backward"
    frames = shot_ends.list_end_frames(key, len(files), cuts=())
    if len({files[frame] for frame in frames}) == len(frames):
        fields = (read_given_flow(str(files[frame]), size) for frame in frames)
        statuses[frames[0]] = shot_ends.classify_supplied_end(*fields)


def _make_rule(record: Mapping[str, Any] | None, key: str, at_cuts: FlowAtCuts) -> FlowRule:
    return FlowRule.from_record(record, key, at_cuts.stops_at_cuts and not is_given(record))


def _classify_part(
    rule: FlowRule, numbers: Sequence[int], cuts: Sequence[int], may_have_cuts: bool
) -> Statuses:
    """Return the status of the frames with these `numbers`, if the whole video is unknown.

    Flow leads across a gap in the numbers as it does elsewhere, unless the video `may_have_cuts`,
    which might lie there. The last frame may be that of the whole video.
    """
    steps = np.diff(numbers)
    own_cuts = [cut for cut in cuts if may_have_cuts or steps[cut - 1] == 1]
    may_be_reversed = rule.tail == "backward" and (len(numbers) > 1 or numbers[0] > 0)
    tail = "none" if may_be_reversed else rule.tail
    return replace(rule, tail=tail, stops_at_cuts=False).classify_frames(len(numbers), own_cuts)


def _select_frames(
    rule: FlowRule, statuses: Statuses, positions: Sequence[int], cuts: Sequence[int]
) -> Statuses:
    """Return the `statuses` at these `positions`. The selection may know further `cuts`."""
    new_cuts = [positions[cut] for cut in cuts if positions[cut] - positions[cut - 1] == 1]
    rule.mark_crossings(statuses, new_cuts)
    return statuses.take(positions)
