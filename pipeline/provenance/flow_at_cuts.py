"""Finding out whether the flow of a dataset crosses its cuts (shot boundaries).

`vsodpipe pack` computes flow within each shot, whereas `vsodpipe flow` also computes it across a
cut. A manifest cannot tell the two apart: its cuts include the gaps of a selection, and a copy may
have either kind of flow. So the answer comes from the record of the store or of the flow folder.

`read_from_store` and `read_from_files` both return a `FlowAtCuts`. Its `videos` are known to have
cuts, and `stops_at_cuts` says that flow does not cross them. `FlowAtCuts()` means that nothing is
known. Records keep this information in their section `made`, which has details of the computation.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.datasets.naming.folders import locate_flow_record
from vsodpipe.flows.records.record import CUTS, FlowAtCuts, says_no_cuts
from vsodpipe.io import derived
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Video
from vsodpipe.provenance.records.store_record import has_computed_flow, is_copy, read_cuts_setting
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store.reader import Store


def read_from_store(store: Store) -> FlowAtCuts:
    """Return how the flow of a whole store treats cuts. Raises DataError."""
    if recorded := FlowAtCuts.parse(store.record.made):
        return recorded
    cut_videos = tuple(name for number, name in enumerate(store.videos) if store.cuts(number))
    has_no_cuts = read_cuts_setting(store.metadata) == "none"
    if has_computed_flow(store.metadata):
        return FlowAtCuts(stops_at_cuts=True, videos=cut_videos, has_no_cuts=has_no_cuts)
    # Stores of version 0.3 have no such record, so nothing is known of their copies and selections.
    is_derived = is_copy(store) or inheritance.read_part(store.metadata, store.url).selections
    return FlowAtCuts(videos=() if is_derived else cut_videos, has_no_cuts=has_no_cuts)


def read_from_files(
    dataset: Dataset, record: Mapping[str, Any] | None, folders: Mapping[str, str] = {}
) -> FlowAtCuts:
    """Return how the flow files of a dataset treat cuts. Raises DataError for a damaged record.

    `record` is the metadata from `flow.json`, if any. `folders` has the flow folder of each video,
    if vectors are read instead of flow images.
    """
    videos_with_cuts = [video for video in dataset.videos if video.cuts]
    is_unpacked = record is not None and "store" in record  # written by `vsodpipe unpack`
    has_no_cuts = False
    if record is not None and (first := dataset.videos[0]).cuts is not None:
        flow_json = read_flow_record(first, dataset.root, folders.get(first.name))
        has_no_cuts = flow_json is not None and says_no_cuts(flow_json)
    if not (is_unpacked or dataset.split.selections):
        # The usual case: every cut of the manifest is a scene change, and the flow crosses it.
        return FlowAtCuts(False, tuple(video.name for video in videos_with_cuts), has_no_cuts)
    if record is None or "engine" not in record:  # flow from elsewhere has no record of cuts
        return FlowAtCuts()
    stops = False
    names_with_cuts: list[str] = []
    # Ask the record of each video. Without cuts, one is still read to learn `stops_at_cuts`.
    for video in videos_with_cuts or dataset.videos[:1]:
        flow_json = read_flow_record(video, dataset.root, folders.get(video.name))
        details = flow_json.made if flow_json else {}
        recorded = FlowAtCuts.parse(details) or FlowAtCuts()
        stops = recorded.stops_at_cuts
        if recorded.videos or details.get(CUTS):
            names_with_cuts.append(video.name)
    return FlowAtCuts(stops, tuple(names_with_cuts), has_no_cuts)


def read_flow_record(video: Video, root: str, folder: str | None) -> derived.Record | None:
    """Return a video's `flow.json`; None if there is no such file.

    The file is in `folder`, or by default beside the video's flow images below `root`.
    """
    flow_image = video.frames[0].flow
    if flow_image and not folder:
        folder = f"{root}/{flow_image}".rpartition("/")[0]
    if not folder:
        return None
    is_url = "://" in folder
    file = (
        f"{folder}/{record_files.FLOW}" if is_url else locate_flow_record(Path(folder), video.name)
    )
    return derived.read_record(file)
