"""Find flow that came with a dataset, and attach it to the frames (`find_existing_flow`).

Flow is *foreign* if it has no flow.json, the *record* that vsodpipe writes. Foreign flow images are
used as they are, and foreign vectors are converted to flow images:

datasets/Foo_train/bear/FLOW/00000.flo              the original file
datasets/Foo_train/bear/FLOW_COLOUR/00000.jpg       its flow image, with a flow.json

`given_vectors` finds the original files again, for everything that reads vectors.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.datasets.catalogue import DatasetFolder, VideoFiles
from vsodpipe.datasets.given_flow import detect_format, fill_end
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.naming import flat, folders
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.errors import DataError, counted, few
from vsodpipe.flows.foreign import alignment, conversion, sparse_flow, vector_check
from vsodpipe.flows.foreign.vector_files import read_vectors
from vsodpipe.flows.output import shared_folder
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.record import FlowMetadata
from vsodpipe.io import derived, images
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Counter, Reporter

UNKNOWN_METADATA: FlowMetadata = {
    "engine": {"engine": "unknown"},
    "fingerprint": "published-pictures",
}
"""The record for flow images without a flow.json."""
CONVERTED_SUFFIX = "_COLOUR"
"""What the folder of converted flow images adds to the name FLOW."""
_FORWARD_NAME = re.compile(r"(?i)(^|[_.-])(f|fw|fwd|forward)([_.-]|$)")
_BACKWARD_NAME = re.compile(r"(?i)(^|[_.-])(b|bw|bwd|backward)([_.-]|$)")
"""These two match a direction as a separate word of a file name, as in 00001_bwd."""


@dataclass(frozen=True)
class FoundFlow:
    """A dataset with flow, and the record of each video."""

    dataset: DatasetFolder
    records: dict[str, Mapping[str, Any] | None]
    """Video name -> the metadata of its flow; None if the video has no flow."""
    repeating_video_count: int
    """Number of videos with N - 1 flows for N frames, where one frame reuses its neighbour's."""


def find_existing_flow(dataset: DatasetFolder, reporter: Reporter) -> FoundFlow:
    """Find the flow next to the frames of `dataset`, and give each frame its flow image.

    Vectors are converted to flow images once. If a video has N - 1 flow files for N frames, the
    frame without a file reuses its neighbour's flow. A flow folder with an unusual name, such as
    OF_FlowNet2, is used if the dataset has no other flow; otherwise it causes a warning.

    Raises:
        DataError: If frames lack flow, flow files match no frame, or vectors have other axes, signs
            or units.
    """
    records: dict[str, Mapping[str, Any] | None] = {
        video.name: flow_record.read_metadata(video.flow_folder, video.name)
        for video in dataset.videos
    }
    foreign_files = collect_files_by_video([v for v in dataset.videos if records[v.name] is None])
    alternative_folders = _find_alternative_folders(dataset)
    if len(alternative_folders) == 1 and not foreign_files and not any(records.values()):
        return _adopt_alternative_folder(dataset, alternative_folders[0], reporter)
    has_forward = foreign_files or any(records.values())
    if not has_forward and any(video.has_backward_images for video in dataset.videos):
        return _adopt_backward_flow(dataset, reporter)
    if alternative_folders:
        used_name = dataset.videos[0].flow_base.name
        reporter.warn(
            f"{dataset.name}: the flow in {few(alternative_folders)} is not used. To use "
            f"{'it' if len(alternative_folders) == 1 else 'one'}, rename it to {used_name}."
        )
    return _attach_flow(dataset, records, foreign_files, reporter)


def _find_alternative_folders(dataset: DatasetFolder) -> list[str]:
    """Return the names of folders with flow beside the usual one, such as OF_FlowNet2."""
    list_folders = cache(folders.list_other_flow_folders)
    names: set[str] = set()
    for video in dataset.videos:
        if dataset.root not in video.flow_base.parents:  # beside a bare folder of frames
            continue
        for folder in list_folders(video.flow_base.parent):
            if folder != video.flow_base and folder.name not in names:
                if collect_files_by_video([replace(video, flow_base=folder)]):
                    names.add(folder.name)
    return sorted(names)


def _adopt_backward_flow(dataset: DatasetFolder, reporter: Reporter) -> FoundFlow:
    """Give each frame its image of `flow --direction backward`."""
    reporter.say(f"note: {dataset.name} has only backward flow, so that is its flow")
    videos = []
    records: dict[str, Mapping[str, Any] | None] = {}
    for video in dataset.videos:
        records[video.name] = flow_record.read_metadata(video.backward_folder)
        files = {file.stem: file for file in folders.list_images(video.backward_folder)}
        frames = tuple(replace(frame, flow=files.get(frame.name)) for frame in video.frames)
        videos.append(replace(video, frames=frames))
    return _attach_flow(replace(dataset, videos=tuple(videos)), records, {}, reporter)


def _adopt_alternative_folder(dataset: DatasetFolder, name: str, reporter: Reporter) -> FoundFlow:
    """Attach the flow in the folders called `name`. If it does not fit, warn and attach nothing."""
    videos = [replace(v, flow_base=v.flow_base.with_name(name)) for v in dataset.videos]
    records: dict[str, Mapping[str, Any] | None] = {video.name: None for video in videos}
    try:
        flow = _attach_flow(dataset, dict(records), collect_files_by_video(videos), reporter)
    except DataError as error:
        reporter.warn(f"{dataset.name}: the flow in {name} is not used: {error}")
        return FoundFlow(dataset, records, repeating_video_count=0)
    reporter.say(f"note: {dataset.name}: using the flow in {name}")
    return flow


def collect_files_by_video(videos: Sequence[VideoFiles]) -> dict[str, list[Path]]:
    """Return video name -> its flow files. Videos without such files are left out."""

    @cache
    def list_shared(folder: Path) -> dict[str, list[Path]]:
        return flat.group_by_video(_list_flow_files(folder))

    @cache
    def list_stills(folder: Path) -> dict[str, list[Path]]:
        return flat.group_by_video(_list_flow_files(folder), name_video=str)

    foreign_files = {}
    for video in videos:
        if not video.is_flat:  # in a flat dataset, all videos share one flow folder
            files = _list_flow_files(video.flow_folder)
        elif shared_folder.is_unfinished(video.flow_folder / f"{video.name}.{record_files.FLOW}"):
            files = []  # vsodpipe's own flow, whose record is not yet written
        else:
            files = list_shared(video.flow_folder).get(video.name, [])
        if video.is_still and not files:
            files = list_stills(video.flow_base).get(make_name_key(video.name), [])
        if files:
            foreign_files[video.name] = files
    return foreign_files


def _attach_flow(
    dataset: DatasetFolder,
    records: dict[str, Mapping[str, Any] | None],
    foreign_files: Mapping[str, list[Path]],
    reporter: Reporter,
) -> FoundFlow:
    """Assign foreign flow files to frames, and convert the files to flow images where needed.

    Args:
        dataset: The videos.
        records: Video name -> flow metadata. The items for foreign flow are filled in, in place.
        foreign_files: Video name -> its foreign flow files.
        reporter: Receives progress and notes.
    """
    if not foreign_files:
        return FoundFlow(dataset, records, repeating_video_count=0)
    without_flow = [
        v.name for v in dataset.videos if not (records[v.name] or v.name in foreign_files)
    ]
    if without_flow:
        example_folder = next(iter(foreign_files.values()))[0].parent
        raise DataError(
            f"{dataset.name}: {len(without_flow)} of {len(records)} videos have no flow (first: "
            f"{without_flow[0]}), but others do, such as {example_folder}. Add the missing flow, "
            "or remove the rest."
        )
    forward_files = {name: _drop_backward_files(files) for name, files in foreign_files.items()}
    if forward_files != foreign_files:
        reporter.say(f"note: {dataset.name}: has flow in both directions; the forward one is used")
    video_flows = {
        v.name: _build_video_flow(v, forward_files[v.name])
        for v in dataset.videos
        if v.name in forward_files
    }
    # With `--map flow`, the user has said to which frame a file belongs.
    named_videos = import_record.list_videos_with_flow(dataset.root)
    to_align = {name: flow for name, flow in video_flows.items() if name not in named_videos}
    aligned_files = {name: dict(flow.flows) for name, flow in video_flows.items()}
    aligned_files |= alignment.align_flow_files(dataset.name, to_align, reporter)
    aligned_flows = [replace(flow, flows=aligned_files[name]) for name, flow in video_flows.items()]
    is_stored = all(
        _is_converted(video, aligned_files[video.name])
        for video in dataset.videos
        if video.name in video_flows
    )
    pairs = alignment.sample_pairs(aligned_flows)
    vector_check.check_vectors(dataset.name, pairs, reporter, is_stored=is_stored)
    size_changes = {conversion.choose_change(flow) for flow in video_flows.values()} - {None}
    needs_fitting = bool(size_changes)  # some flow must be cropped or resized
    conversion.report_changes(dataset.name, size_changes, reporter)
    all_files = [file for files in forward_files.values() for file in files]
    sparse_flow.note_unknown_vectors(dataset.name, all_files, reporter)
    repeated_count = 0
    videos = []
    total = sum(map(len, forward_files.values()))
    with reporter.task(f"flow of {dataset.name}", total, "frame") as counter:
        for video in dataset.videos:
            if video.name in foreign_files:
                names = [frame.name for frame in video.frames]
                by_frame = aligned_files[video.name]
                by_frame, records[video.name] = _convert_to_images(
                    video, by_frame, needs_fitting, counter, reporter.say
                )
                if len(by_frame) < len(names):
                    repeated_count += 1
                flows = fill_end_frame(names, by_frame)
                frames = (replace(frame, flow=flows[frame.name]) for frame in video.frames)
                video = replace(video, frames=tuple(frames))
            videos.append(video)
    return FoundFlow(replace(dataset, videos=tuple(videos)), records, repeated_count)


def _is_converted(video: VideoFiles, flows: Mapping[str, Path]) -> bool:
    """Return whether an earlier command has made flow images of these very files."""
    record = derived.read_record(video.flow_beside(CONVERTED_SUFFIX) / record_files.FLOW)
    return record is not None and record.inputs == conversion.hash_flow_files(flows)


def fill_end_frame[T](names: Sequence[str], flows: Mapping[str, T]) -> dict[str, T]:
    """Return the flow of every frame; with N - 1 flows, the first or last frame reuses the nearest.

    `names` are the frames in order. If more flows are missing, nothing is filled in.
    """
    is_backward = bool(names) and names[0] not in flows
    return fill_end("flow_backward" if is_backward else "flow", names, flows)


def _list_flow_files(folder: Path) -> list[Path]:
    """Return the flow files of a folder without a flow.json: vectors if any, else images."""
    files = sorted(folders.list_entries(folder))
    return [file for file in files if detect_format(file)] or sorted(folders.list_images(folder))


def _drop_backward_files(files: list[Path]) -> list[Path]:
    """Remove the backward flow, if every file name is marked as either forward or backward."""
    forward_files = [file for file in files if _FORWARD_NAME.search(file.stem)]
    backward_files = [file for file in files if _BACKWARD_NAME.search(file.stem)]
    is_divided = (
        forward_files and backward_files and sorted(forward_files + backward_files) == sorted(files)
    )
    return forward_files if is_divided else files


def _build_video_flow(video: VideoFiles, files: Sequence[Path]) -> alignment.VideoFlow:
    """Return the frames of a video with its flow files, matched by number."""
    frames = {frame.name: frame.img for frame in video.frames}
    return alignment.VideoFlow(
        frames,
        _match_by_number([*frames], files),
        read_vectors if detect_format(files[0]) else None,
    )


def _match_by_number(names: Sequence[str], files: Sequence[Path]) -> dict[str, Path]:
    """Return frame name -> the flow file with the frame's number.

    Raises DataError for surplus or missing files. Only the first or the last frame may lack one.
    """
    if len(names) == len(files) == 1 and files[0].stem == names[0]:  # it needs no number
        return {names[0]: files[0]}
    matches = frame_pairing.match_files(names, files)
    if matches.extra and len(files) == len(names) - 1:  # N - 1 flows may be numbered differently
        matches = frame_pairing.match_files(names[:-1], files)
    by_frame = matches.require_one_per_frame()
    if matches.extra:
        raise DataError(
            f"{matches.extra[0]}: {counted(len(matches.extra), 'flow', 'match')} no frame by "
            f"number. Expected names like {names[0]}. Rename or remove them."
        )
    if missing := [name for name in names if name not in fill_end_frame(names, by_frame)]:
        raise DataError(
            f"{files[0].parent}: {len(missing)} of {len(names)} frames have no flow (first: "
            f"{missing[0]}). Add it, or remove the folder."
        )
    return by_frame


def _convert_to_images(
    video: VideoFiles,
    flows: dict[str, Path],
    needs_fitting: bool,
    counter: Counter,
    say: Callable[[str], None],
) -> tuple[dict[str, Path], Mapping[str, Any]]:
    """Return frame name -> flow image for one video, and the metadata of these images.

    Vector files are always converted. Images are used as they are, unless `needs_fitting` says that
    some flow of the dataset has another size than its frames.
    """
    first = next(iter(flows.values()))
    if not detect_format(first) and not needs_fitting:
        counter.advance(len(flows))
        # Our own flow can have a record elsewhere: behind an export's links, or after a rename.
        return flows, flow_record.read_metadata_of_image(first) or UNKNOWN_METADATA
    record_file = video.flow_beside(CONVERTED_SUFFIX) / record_files.FLOW
    size = images.image_size(video.frames[0].img)
    return conversion.convert_flow(flows, size, record_file, counter, say)
