"""The `used_files` that no search for masks finds: flow, downloads and datasets in a layout."""

import os
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from enum import StrEnum
from pathlib import Path
from typing import Any

from vsodpipe import arrays, record_files
from vsodpipe.datasets import card as dataset_cards
from vsodpipe.datasets import catalogue, given_flow
from vsodpipe.datasets.discovery import local_videos
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.datasets.file_model import DatasetFolder, FrameFiles, VideoFiles
from vsodpipe.datasets.importing import official
from vsodpipe.datasets.importing.official_frames import collect_split
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import few
from vsodpipe.flows.compute import video_plan
from vsodpipe.flows.flow_options import OUTPUT_FORMATS, FlowOptions
from vsodpipe.flows.foreign import adoption
from vsodpipe.manifest.inheritance import list_time_folders
from vsodpipe.manifest.layouts import read as layouts
from vsodpipe.runtime.progress import Reporter

_ALL_FLOW = FlowOptions(
    formats=("jpg", "flo", "kitti", "vectors"), direction="both", occlusion=True
)
"""Options whose outputs cover every folder in which flow can be."""


class Kind(StrEnum):
    """What a command uses a file for."""

    VIDEO = "video"
    FRAME = "frame"
    ARCHIVE = "archive"
    MASK = "mask"
    LABELS = "label file"
    MAP = "map file"
    FLOW = "flow file"
    TABLE = "table"
    METADATA = "metadata file"
    NAME = "file name"
    """Only the name counts, as it decides what other videos are called. No content is sent."""


Used = tuple[Kind, Iterable[str | Path]]
"""Some files of one kind, which need not exist."""
_KIND_OF_ARRAY = {"img": Kind.FRAME, "gt": Kind.MASK, "flow": Kind.FLOW}


def list_frames(frames: Sequence[FrameFiles], *, with_masks: bool = True) -> Iterator[Used]:
    """Yield the files of a video's frames, including maps such as depth."""
    for frame in frames:
        for kind, file in frame.files().items():
            if with_masks or kind != "gt":
                yield _KIND_OF_ARRAY.get(kind, Kind.MAP), [file]
    time_folders = list_time_folders(str(frames[0].img)) if frames else []
    yield Kind.METADATA, [Path(folder, record_files.INHERITED) for folder in time_folders]


def list_flow_inputs(
    dataset: DatasetFolder, arguments: dict[str, Any], is_complete: bool
) -> Iterator[Used]:
    """Yield the frames of `flow`, and its earlier results. `is_complete`: no video is remote."""
    options = FlowOptions(
        formats=tuple(arguments.get("format", ["jpg"])),
        direction=arguments.get("direction", "forward"),
        occlusion=arguments.get("occlusion", False),
    )
    if "out" in arguments:
        has_several_outputs = len(options.output_forms) * len(options.directions) > 1
        dataset = video_plan.redirect_flow(dataset, Path(arguments["out"]), has_several_outputs)
    selection = dataset
    if "video" in arguments and is_complete:
        selection = local_videos.keep_videos(dataset, arguments["video"])
    selected = {video.name for video in selection.videos}
    for video in dataset.videos:
        sources = [video.file] if video.file else [frame.img for frame in video.frames]
        if video.name in selected:
            yield Kind.VIDEO if video.file else Kind.FRAME, sources
            yield from _list_own_flow(video, options, refuses_other_files=True)
        else:
            yield Kind.NAME, sources
        # Any existing flow passes on its settings.
        yield Kind.METADATA, [o.record_file for o in video_plan.list_outputs(video, {}, _ALL_FLOW)]


def _list_own_flow(
    video: VideoFiles, options: FlowOptions, *, refuses_other_files: bool = False
) -> Iterator[Used]:
    for output in video_plan.list_outputs(video, {}, options):
        if output.record_file.is_file():
            yield Kind.METADATA, [output.record_file]
            is_image = OUTPUT_FORMATS[output.format_name].is_flow_image
            for form in ("jpg", "png") if is_image else (output.format_name,):
                files = video_plan.index_video_flow_files(video, form, output.folder)
                yield Kind.FLOW, files.values()
        elif refuses_other_files:  # which the server would not see
            video_plan.is_done(video, output, made_from={})


def list_download(
    source: Path, arguments: dict[str, Any], root: Path, reporter: Reporter
) -> Iterator[Used]:
    """Yield the files that the card of a benchmark names. `root` has the private cards."""
    cards = dataset_cards.load_cards(root)
    card = official.require_card(cards, arguments["name"], source)
    folder, card_splits = official.open_download(card, cards, source, root, reporter, force=False)
    found_videos: set[str] = set()
    listed_videos: set[str] = set()
    for member, splits in card_splits:
        stride = arguments.get("stride") or member.step
        for name, split in splits.items():
            videos, _ = collect_split(member, name, split, folder, stride)
            found_videos |= {*split.videos, *split.excluded}
            listed_videos |= videos.keys()
            yield Kind.TABLE, [folder / split.list_file] if split.list_file else ()
            for video, frames in videos.items():
                for kind, by_stem in split.videos[video].items():
                    files = [folder / file for files in by_stem.values() for file in files]
                    yield _KIND_OF_ARRAY.get(kind, Kind.MAP), files
                # These may lie elsewhere, as the masks of FBMS do.
                yield Kind.FRAME, [frame.img for frame in frames]
                yield Kind.MASK, [mask for frame in frames for mask in frame.masks]
    if left_out := sorted(found_videos - listed_videos):
        reporter.say(f"note: not sent, as no split has them: {few(left_out)}")


def read_copied_dataset(name: str, root: Path, reporter: Reporter) -> tuple[Discovery, list[Used]]:
    """Return the videos and files of a folder that `pack` copies. Raises NoLayoutError."""
    folder = Path(os.path.abspath(name))
    if not layouts.is_single_dataset(folder, root):
        return _read_published_layout(folder, root, reporter)
    dataset = catalogue.find(str(folder), folder.parent)
    used: list[Used] = [(Kind.METADATA, [folder / record_files.IMPORT])]
    for video in dataset.videos:
        used += (*list_frames(video.frames), *_list_own_flow(video, _ALL_FLOW))
    for suffix in given_flow.FOLDER_SUFFIXES.values():  # the flow of other programs
        beside = [replace(v, flow_base=Path(f"{v.flow_base}{suffix}")) for v in dataset.videos]
        used += ((Kind.FLOW, files) for files in adoption.collect_files_by_video(beside).values())
    return Discovery(dataset, reporter), used


def _read_published_layout(
    folder: Path, root: Path, reporter: Reporter
) -> tuple[Discovery, list[Used]]:
    reader, datasets = layouts.detect_layout(folder, dataset_cards.load_cards(root), reporter)
    for note in reader.notes:
        reporter.say(f"note: {note}")
    used: list[Used] = [(Kind.TABLE, reader.list_files)]
    videos = []
    for dataset in datasets:
        for kind in arrays.FILE_KINDS:
            files = [folder / path for path in dataset.paths(kind)]
            used.append((_KIND_OF_ARRAY.get(kind, Kind.MAP), files))
        for name, files_by_kind in dataset.videos.items():
            paths = files_by_kind.get("img", {})
            frames = tuple(FrameFiles(frame, folder / path) for frame, path in paths.items())
            videos.append(FoundVideo(f"{folder}/{dataset.name}/{name}", name, frames=frames))
            flows = {(folder / path).parent for path in files_by_kind.get("flow", {}).values()}
            used.append((Kind.METADATA, [folders.locate_flow_record(f, name) for f in flows]))
    return Discovery(DatasetFolder("", root, ()), reporter, videos), used
