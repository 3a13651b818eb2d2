"""Whether the flow of a dataset crosses its cuts, for files and every kind of store.

The flow that `pack` computes stops at a cut, and that of `vsodpipe flow` crosses it. A manifest
cannot tell: it also lists the gaps of a selection as cuts, and a copy may have either kind of flow.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from vsodpipe.datasets.naming.folders import FLOW_RECORD, locate_flow_record
from vsodpipe.flows.records.record import CUTS, FlowAtCuts
from vsodpipe.io import derived
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Split, Video
from vsodpipe.provenance.records.store_record import COPY_OF, has_computed_flow
from vsodpipe.store.reader import Store


def read_from_store(store: Store) -> FlowAtCuts:
    """Return how the flow of a whole store treats cuts. Raises DataError."""
    record = store.attributes.get("packed_from")
    made = (record.get("made") or {}) if isinstance(record, dict) else {}
    if recorded := FlowAtCuts.parse(made):
        return recorded
    with_cuts = tuple(name for number, name in enumerate(store.videos) if store.cuts(number))
    if has_computed_flow(store.attributes):
        return FlowAtCuts(stops=True, videos=with_cuts)
    # Stores of version 0.3 have no such record, so nothing is known of their copies and selections.
    is_derived = COPY_OF in made or inheritance.read_part(store.attributes, store.url).selections
    return FlowAtCuts(videos=() if is_derived else with_cuts)


def read_from_files(
    split: Split, root: str, record: Mapping[str, Any] | None, folders: Mapping[str, str] = {}
) -> FlowAtCuts:
    """Return how the flow files of a dataset, with this `record`, treat cuts. Raises DataError.

    `folders` has that of each video, if flow vectors are read instead of the manifest's images.
    """
    listed = [video for video in split.videos if video.cuts]
    is_unpacked = record is not None and "store" in record
    if not (is_unpacked or split.selections):
        return FlowAtCuts(videos=tuple(video.name for video in listed))
    if record is None or "engine" not in record:  # flow from elsewhere has no record of cuts
        return FlowAtCuts()
    stops = False
    with_cuts: list[str] = []
    for video in listed or split.videos[:1]:
        made = _read_made(video, root, folders.get(video.name))
        unpacked = FlowAtCuts.parse(made) or FlowAtCuts()
        stops = unpacked.stops
        if unpacked.videos or made.get(CUTS):
            with_cuts.append(video.name)
    return FlowAtCuts(stops, tuple(with_cuts))


def _read_made(video: Video, root: str, folder: str | None) -> Mapping[str, Any]:
    """Return the `made` of the record of a video's flow; empty if it has none."""
    image = video.frames[0].flow
    folder = folder or (image and f"{root}/{image}".rpartition("/")[0])
    if not folder:
        return {}
    is_url = "://" in folder
    file = f"{folder}/{FLOW_RECORD}" if is_url else locate_flow_record(Path(folder), video.name)
    record = derived.read_record(file)
    return record.made if record else {}
