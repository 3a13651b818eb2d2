"""Detecting flow that is missing or was computed from other frames, and naming its update."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import cast

from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.errors import DataError, UsageError, VsodpipeError, shell
from vsodpipe.flows.flow_options import FLOW_FORMATS, get_display_name
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.record import FlowMetadata
from vsodpipe.manifest import freshness, inheritance
from vsodpipe.manifest.schema import Video
from vsodpipe.provenance.change import Change
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.updates.plan import UpdatePlan

_ANY_READING = MaskReading(masks_as="white")
"""Opens a folder for its flow, also if its masks are ambiguous."""


def find_flow_faults(folder: Path) -> list[Change]:
    """Return a change if the flow of a dataset folder is incomplete or stale. Raises DataError."""
    videos = catalogue.find(folder.name, folder.parent).videos
    flows = _read_flow_records(videos)
    if any(len(records) < len(videos) for records in flows.values()):
        return [Change("some of its videos have no flow", list_flow_commands(folder))]
    if not flows and _read_deleted_flow(folder, videos):
        return [Change("an import has deleted its flow", list_flow_commands(folder))]
    if flows and not _has_current_flow(folder):
        return [Change("its flow was made from other frames", list_flow_commands(folder))]
    return []


def find_deleted_frames(dataset: Dataset) -> Change | None:
    """Return a change if a frame was deleted after its flow was computed."""
    folder = Path(dataset.root, dataset.split.original_name)
    if dataset.split.flow is None or not dataset.has_local_files or not folder.is_dir():
        return None
    for video in dataset.videos:
        with suppress(DataError):  # the reader reports a damaged flow record
            if _has_deleted_frames(dataset, video):
                reason = f"frames of {video.name} were deleted after its flow was computed"
                plan = UpdatePlan(changed={video.name: ("flow",)})
                return Change(reason, list_flow_commands(folder), plan)
    return None


def list_flow_commands(path: Path) -> list[str]:
    """Return the commands that complete the computed flow of a dataset folder or a list."""
    if is_list(path):
        options = flow_hints.propose_options(path.stem, path)
        has_flow = flow_hints.has_computed_flow(path)
        return [shell("vsodpipe", "flow", path, *options)] if has_flow else []
    videos: Sequence[catalogue.VideoFiles] = ()
    with suppress(DataError, UsageError):  # the import that comes first may restore its frames
        videos = catalogue.find(path.name, path.parent, faults={}).videos
    commands = []
    flows = _read_flow_records(videos) or _read_deleted_flow(path, videos)
    first_record = flow_hints.read_first_record(path) if flows else None
    files = first_record.made.get(flow_hints.FILES) if first_record else None
    for name, records in flows.items():
        settings = flow_hints.read_non_default_options(records[0], files)
        if name != "jpg":
            settings["format"] = get_display_name(name)
        options = (*flow_hints.format_settings(settings), *catalogue.data_option(path.parent))
        commands.append(shell("vsodpipe", "flow", path.name, *options))
    return commands


def _read_flow_records(videos: Sequence[catalogue.VideoFiles]) -> dict[str, list[FlowMetadata]]:
    """Return flow format -> the record of each video for which an engine has written it."""
    flows: dict[str, list[FlowMetadata]] = {}
    for name, flow_format in FLOW_FORMATS.items():
        suffix = flow_format.folder_suffix
        forward = [flow_record.read_metadata(v.flow_beside(suffix), v.name) for v in videos]
        backward = (flow_record.read_metadata(video.backward_folder) for video in videos)
        for record in filter(None, forward if any(forward) else backward):
            if record.get("format") == flow_format.description and not flow_record.is_given(record):
                flows.setdefault(name, []).append(record)
    return flows


def _read_deleted_flow(
    folder: Path, videos: Sequence[catalogue.VideoFiles]
) -> dict[str, list[FlowMetadata]]:
    """Return the same for the flow that an import has deleted, unless other flow has its place."""
    has_flow = any(
        video.has_flow_images or video.flow_beside(suffix).is_dir()
        for video in videos
        for suffix in flow_hints.VECTOR_FOLDERS
    )
    is_deleted = not has_flow and (folder / record_files.DELETED_FLOW).is_file()
    if not is_deleted or (record := flow_hints.read_first_record(folder)) is None:
        return {}
    return {
        name: [cast(FlowMetadata, record.settings)]
        for name, flow_format in FLOW_FORMATS.items()
        if record.settings.get("format") == flow_format.description
    }


def _has_current_flow(folder: Path) -> bool:
    """Return whether a dataset's flow was computed from its present frames; False on errors."""
    with suppress(VsodpipeError):
        source = open_source(folder.name, data=folder.parent, reading=_ANY_READING)
        (dataset,) = list_datasets(source)
        fault = freshness.find_flow_fault(dataset.split, dataset.root)
        return not (fault or find_deleted_frames(dataset))
    return False


def _has_deleted_frames(dataset: Dataset, video: Video) -> bool:
    """Return whether the `flow.json` of a video lists frames whose image files no longer exist."""
    first_frame = video.frames[0]
    if first_frame.flow is None:
        return False
    image_file = Path(dataset.locate_file(first_frame.img))
    flow_file = Path(dataset.locate_file(first_frame.flow))
    if flow_file.is_symlink() or not image_file.is_file():
        return False
    record = flow_record.read_metadata_of_image(flow_file) or {}
    recorded_frames = record.get("source", ())  # the names of the frames that the engine has read
    if "made_from" in record or image_file.stem not in recorded_frames:
        return False  # the flow was not computed from these image files
    unlisted_frames = set(recorded_frames) - {Path(frame.img).stem for frame in video.frames}
    if all(image_file.with_stem(name).exists() for name in unlisted_frames):
        return False
    # The copy of a selection lacks frames on purpose.
    return not inheritance.read_folder_record(image_file.parent).selections
