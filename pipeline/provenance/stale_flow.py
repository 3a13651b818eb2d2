"""Detecting flow that was computed before a frame of its video was deleted.

`manifest` needs only this check, and so need not import those of stores.
"""

from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import DataError, shell
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Video
from vsodpipe.provenance.finding import Change
from vsodpipe.resolve.dataset import Dataset


def find_stale_flow(dataset: Dataset) -> Change | None:
    """Return a Change if a frame was deleted after its flow was computed, else None."""
    folder = Path(dataset.root, dataset.split.original_name)
    if dataset.split.flow is None or not dataset.has_local_files or not folder.is_dir():
        return None
    for video in dataset.videos:
        with suppress(DataError):  # the reader reports a damaged flow record
            if _has_deleted_frames(dataset, video):
                options = flow_hints.propose_options(folder.name, folder.parent)
                data_option = catalogue.data_option(folder.parent)
                command = shell("vsodpipe", "flow", folder.name, *options, *data_option)
                reason = f"frames of {video.name} were deleted after its flow was computed"
                return Change(shorten_location(str(folder)), reason, [command])
    return None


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
