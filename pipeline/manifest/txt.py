"""The manifest of a list. One without a column of flow gets the flow that lies with its frames."""

import os
from dataclasses import replace
from pathlib import Path
from typing import Any

from vsodpipe.datasets import card
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.lists.flow_locations import attach_own_flow
from vsodpipe.datasets.lists.videos import FrameList, VideoRows, read_list
from vsodpipe.errors import DataError, use_slashes
from vsodpipe.flows.compute.video_plan import hash_all_sources
from vsodpipe.flows.foreign import adoption as flow_others
from vsodpipe.flows.foreign import vector_files
from vsodpipe.flows.records import record as flow_record
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.build import DatasetFiles, Files, entry, group_in, with_published_flow
from vsodpipe.manifest.schema import Manifest, valid
from vsodpipe.runtime.progress import Reporter

UNKNOWN_METADATA = {"engine": {"engine": "unknown"}, "fingerprint": "published-txt"}
"""The metadata of flow without a flow.json."""


def read_txt_manifest(
    file: Path, root: Path | None, data: Path | None, masks_as: str | None, reporter: Reporter
) -> Manifest:
    """Return a manifest of the dataset in a list; its root is the common folder of all files.

    Relative paths start from `root`, and `data` is the data root; see `read_list`. Raises DataError
    for invalid rows and missing files.
    """
    listed = read_list(file, data, reporter, root)
    record = None
    cuts: dict[str, list[str]] = {}
    if not listed.has_flow and any(os.path.isdir(v.place.flow_folder) for v in listed.videos):
        try:
            listed, record, cuts = _add_flow(listed, file, reporter)
        except DataError as error:  # the list is valid without it
            reporter.warn(f"{file}: the flow of its frames is not used: {error}")
    base = Path(listed.root)
    cards = card.load_cards(data)
    files = {video.place.name: index_files(file, video, listed.root) for video in listed.videos}
    with valid(str(file), "Correct its rows."):
        dataset = DatasetFiles(listed.name, files, flow=record, listed=True)
        if record is None:
            dataset = with_published_flow(dataset, base, UNKNOWN_METADATA, reporter)
        split = entry(dataset, base, cards, reporter, masks_as)
        videos = tuple(inheritance.add_cuts(v, cuts.get(v.name, ())) for v in split.videos)
        split = split.model_copy(update={"videos": videos})
        return Manifest(name=group_in(cards, listed.name)[0], root=listed.root, datasets=(split,))


def _add_flow(
    listed: FrameList, file: Path, reporter: Reporter
) -> tuple[FrameList, dict[str, Any] | None, dict[str, list[str]]]:
    """Return the list with the flow of its videos, the metadata of that, and each video's cuts.

    Raises DataError if the flow is incomplete, mixed, or of other frames.
    """
    whole = attach_own_flow(listed.describe_whole())
    found = flow_others.find_existing_flow(whole, reporter)
    record = flow_record.get_common_metadata(listed.name, found.records, file)
    if record is None:
        return listed, None, {}
    videos = []
    cuts = {}
    # the records of converted and of linked flow have other files as their sources
    computed = {video.name for video in whole.videos if any(f.flow for f in video.frames)}
    all_digests = hash_all_sources(whole.videos)
    for own, video, digests in zip(listed.videos, found.dataset.videos, all_digests, strict=True):
        sources = (found.records[video.name] or {}).get("source")
        is_outdated = video.name in computed and sources and sources != digests
        flows = {frame.name: frame.flow.as_posix() for frame in video.frames if frame.flow}
        spare = record.get("gap", 1) if record.get("tail") == "none" else 0
        if is_outdated or len(flows) + spare < len(video.frames):
            remedy = flow_record.format_remedy(listed.name, file)
            raise DataError(f"that of {video.name} is incomplete, or of other frames. {remedy}")
        rows = {name: row._replace(flow=flows.get(name, "")) for name, row in own.rows.items()}
        videos.append(replace(own, rows=rows))
        cuts[video.name] = _list_cuts(video, own)
    places = {str(video.flow_base.parent) for video in whole.videos}
    root = use_slashes(os.path.commonpath([listed.root, *places]))
    reporter.say(f"note: {file}: using the flow of its frames, as in {whole.videos[0].flow_folder}")
    tail = {"tail": "repeat"} if found.repeated else {}
    return FrameList(listed.name, root, videos), record | tail, cuts


def _list_cuts(whole: VideoFiles, listed: VideoRows) -> list[str]:
    """Return the first listed frame from each cut on that `vsodpipe flow` has found."""
    cuts = set(flow_record.read_cuts(whole) or ())
    starts = []
    is_new_shot = False
    for frame in whole.frames:
        is_new_shot |= frame.name in cuts
        if is_new_shot and frame.name in listed.rows:
            starts.append(frame.name)
            is_new_shot = False
    return starts


def index_files(file: Path, video: VideoRows, base: str) -> Files:
    """Return the files of a video of the list `file`, relative to the folder `base`.

    Raises DataError for flow vectors.
    """
    for row in video.rows.values():
        if row.flow.lower().endswith(tuple(vector_files.VECTOR_FORMATS)):
            raise DataError(
                f"{file}: expected a flow image, got {row.flow}. Remove that column, and put the "
                f"files into {video.place.flow_folder}, where vsodpipe manifest converts them."
            )
    start = f"{base.rstrip('/')}/"
    files: Files = {}
    for name, row in video.rows.items():
        for kind, path in row.files().items():
            files.setdefault(kind, {})[name] = path.removeprefix(start)
    return files
