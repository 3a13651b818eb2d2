"""The files of this machine that `pack`, `import` or `flow` would use, so that no other is sent.

`find_used_files` runs the same discovery as a local run, and notes the files of its results.
Archives are unpacked, and labels are rendered, into a temporary folder.
"""

import glob
import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from enum import StrEnum
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np

from vsodpipe import arrays, record_files
from vsodpipe.datasets import card as dataset_cards
from vsodpipe.datasets import catalogue, segments, user_maps
from vsodpipe.datasets.discovery import local_videos, patterns, search
from vsodpipe.datasets.discovery.footage import Footage
from vsodpipe.datasets.discovery.found import FileSet, FoundVideo
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.discovery.mask_source import MaskRequest
from vsodpipe.datasets.discovery.nearby_masks import NearbyMasks
from vsodpipe.datasets.file_model import DatasetFolder, FrameFiles, VideoFiles
from vsodpipe.datasets.importing import official
from vsodpipe.datasets.importing.annotations import yolo
from vsodpipe.datasets.importing.official_frames import collect_split
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.owners import VideoPlace, find_owners
from vsodpipe.datasets.removal import Removal
from vsodpipe.errors import DataError, few
from vsodpipe.flows.compute import video_plan
from vsodpipe.flows.flow_options import OUTPUT_FORMATS, FlowOptions
from vsodpipe.flows.foreign import adoption
from vsodpipe.io import archive, images
from vsodpipe.io.files import write_bytes
from vsodpipe.io.text import make_name_key
from vsodpipe.manifest.inheritance import list_time_folders
from vsodpipe.manifest.layouts import read as layouts
from vsodpipe.pack.planner.kept_segments import add_sources
from vsodpipe.pack.sources.decoded import listing, recordings
from vsodpipe.pack.sources.decoded.naming import name_recordings
from vsodpipe.provenance import video_search
from vsodpipe.provenance.records.mask_choices import NO_MASKS
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service.input_files import JobInputs, ServerVideo

_ALL_FLOW = FlowOptions(
    formats=("jpg", "flo", "kitti", "vectors"), direction="both", occlusion=True
)
"""Options whose outputs cover every folder in which flow can be."""
_DECODING_OPTIONS = {
    *("engine", "weights", "direction", "occlusion"),
    *("more", "masks", "unlabelled", "segments", "stride", "fps"),
}
"""The options with which `pack` decodes a folder, instead of copying it with its flow."""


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


_KIND_OF_ARRAY = {"img": Kind.FRAME, "gt": Kind.MASK, "flow": Kind.FLOW}


def find_used_files(
    command: str,
    arguments: dict[str, Any],
    names: Sequence[str],
    inputs: JobInputs,
    reporter: Reporter,
) -> dict[Path, Kind]:
    """Return the absolute path and the kind of each file. Raises the errors of a local run.

    Args:
        command: `pack`, `import` or `flow`.
        arguments: The options that the user has given, by their JSON names.
        names: The arguments that name videos of this machine.
        inputs: The labels of the job, with the paths of this machine.
        reporter: Receives the notes of discovery, as the server cannot see what is left out.
    """
    if kept_sources := list(filter(_is_local, inputs.sources)):
        names = add_sources(names, kept_sources)
    with TemporaryDirectory(prefix="vsodpipe-") as work, archive.unpack_temporarily():
        return _FileSearch(command, arguments, names, Path(work), reporter).list_files(inputs)


class _FileSearch:
    """Collects the files of one command."""

    def __init__(
        self,
        command: str,
        arguments: dict[str, Any],
        names: Sequence[str],
        work: Path,
        reporter: Reporter,
    ) -> None:
        self._command = command
        self._arguments = arguments
        self._names = names
        self._work = work
        self._root = work / "datasets"
        """An empty data root, in which no name means a dataset."""
        self._reporter = reporter
        self._files: dict[Path, Kind] = {}
        self._archives: dict[Path, Path] = {}
        """The folder of an unpacked archive -> the archive."""
        self._unused_urls: set[str] = set()
        """The removed videos, and the recordings without a row in a table of segments."""

    @cached_property
    def _discovery(self) -> search.Discovery:
        """The local videos."""
        if not self._names:
            return search.Discovery(DatasetFolder("", self._root, ()), self._reporter)
        if self._command == "pack":
            skip_bad = bool(self._arguments.get("skip_bad"))
            return video_search.discover_sources(self._names, self._root, self._reporter, skip_bad)
        rules = search.ImportRules(self._work / "unpacked") if self._command == "import" else None
        return search.discover_videos(self._names, self._root, self._reporter, rules)

    def list_files(self, inputs: JobInputs) -> dict[Path, Kind]:
        for file in self._named_archives:
            self._add(Kind.ARCHIVE, [file])
            if self._command == "import":
                unpacked = self._work / "unpacked" / archive.strip_suffixes(file)
                self._archives[archive.choose_target(unpacked)] = Path(os.path.abspath(file))
            else:
                self._locate_unpacked(file)
        if self._command == "flow":
            self._add_flow_inputs()
        elif self._command == "import" and not self._arguments.get("own"):
            self._add_download(inputs.card)
        elif (copied_videos := self._add_copied_dataset(inputs)) is not None:
            self._add_maps(inputs.maps, copied_videos)
        else:
            self._add_decoded_videos(inputs)
        self._add(Kind.TABLE, (table for table in inputs.attributes if _is_local(table)))
        if self._command == "pack":  # which takes over the attributes of a dataset
            folders = (Path(name) for name in self._names if catalogue.is_dataset(Path(name)))
            self._add(Kind.TABLE, (folder / record_files.ATTRIBUTES for folder in folders))
        return self._files

    def _add(self, kind: Kind, files: Iterable[str | Path]) -> None:
        """Note files. A file from an archive counts as that archive."""
        for file in (Path(os.path.abspath(file)) for file in files):
            unpacked = next((folder for folder in file.parents if folder in self._archives), None)
            if unpacked is not None:
                self._files.setdefault(self._archives[unpacked], Kind.ARCHIVE)
                if unpacked.parent != self._archives[unpacked].parent:  # a temporary folder
                    continue
                self._files[unpacked / record_files.UNPACKED_ARCHIVE] = Kind.METADATA
            if not file.is_relative_to(self._work) and file.is_file():
                self._files.setdefault(file, kind)

    @cached_property
    def _named_archives(self) -> list[Path]:
        return [file for name in self._names for file in match_paths(name) if _is_archive(file)]

    def _locate_unpacked(self, file: Path) -> Path:
        """Return where the command unpacks an archive, and remember that."""
        file = Path(os.path.abspath(file))
        folder = search.choose_unpacked_folder(file, self._root)
        if self._command == "import":
            folder = self._work / "archives" / str(len(self._archives))
        self._archives[archive.choose_target(folder)] = file
        return folder

    def _add_frames(self, frames: Sequence[FrameFiles], *, with_masks: bool = True) -> None:
        """Note the files of a video's frames, including maps such as depth."""
        for frame in frames:
            for kind, file in frame.files().items():
                if with_masks or kind != "gt":
                    self._add(_KIND_OF_ARRAY.get(kind, Kind.MAP), [file])
        time_folders = list_time_folders(str(frames[0].img)) if frames else []
        for folder in time_folders:
            self._add(Kind.METADATA, [Path(folder, record_files.INHERITED)])

    # flow

    def _add_flow_inputs(self) -> None:
        """Note the frames, and the flow that vsodpipe has written into the output folders."""
        arguments = self._arguments
        options = FlowOptions(
            formats=tuple(arguments.get("format", ["jpg"])),
            direction=arguments.get("direction", "forward"),
            occlusion=arguments.get("occlusion", False),
        )
        dataset = self._discovery.dataset
        if "out" in arguments:
            has_several_outputs = len(options.output_forms) * len(options.directions) > 1
            dataset = video_plan.redirect_flow(dataset, Path(arguments["out"]), has_several_outputs)
        selected = {video.name for video in dataset.videos}
        if "video" in arguments and len(self._names) == len(arguments["names"]):
            selected = {
                v.name for v in local_videos.keep_videos(dataset, arguments["video"]).videos
            }
        for video in dataset.videos:
            sources = [video.file] if video.file else [frame.img for frame in video.frames]
            if video.name not in selected:
                self._add(Kind.NAME, sources)
            else:
                self._add(Kind.VIDEO if video.file else Kind.FRAME, sources)
                self._add_own_flow(video, options, refuses_other_files=True)
            # Any existing flow passes on its settings.
            outputs = video_plan.list_outputs(video, {}, _ALL_FLOW)
            self._add(Kind.METADATA, (output.record_file for output in outputs))

    def _add_own_flow(
        self, video: VideoFiles, options: FlowOptions, *, refuses_other_files: bool = False
    ) -> None:
        for output in video_plan.list_outputs(video, {}, options):
            if output.record_file.is_file():
                self._add(Kind.METADATA, [output.record_file])
                is_image = OUTPUT_FORMATS[output.format_name].is_flow_image
                for form in ("jpg", "png") if is_image else (output.format_name,):
                    files = video_plan.index_video_flow_files(video, form, output.folder)
                    self._add(Kind.FLOW, files.values())
            elif refuses_other_files:  # which the server would not see
                video_plan.is_done(video, output, made_from={})

    # import of a benchmark

    def _add_download(self, card_text: str | None) -> None:
        """Note the files that the card of a benchmark names."""
        key = self._arguments["name"]
        if card_text is not None:
            write_bytes(
                self._root / dataset_cards.PRIVATE_FOLDER / f"{key}.toml", card_text.encode()
            )
        cards = dataset_cards.load_cards(self._root)
        if len(self._names) != 1 or self._named_archives:  # the job checks these
            return
        source = Path(self._names[0])
        card = official.require_card(cards, key, source)
        folder, card_splits = official.open_download(
            card, cards, source, self._root, self._reporter, force=False
        )
        found_videos: set[str] = set()
        listed_videos: set[str] = set()
        for member, splits in card_splits:
            stride = self._arguments.get("stride") or member.step
            for name, split in splits.items():
                videos, _ = collect_split(member, name, split, folder, stride)
                found_videos |= {*split.videos, *split.excluded}
                listed_videos |= videos.keys()
                self._add(Kind.TABLE, [folder / split.list_file] if split.list_file else ())
                for video, frames in videos.items():
                    for kind, by_stem in split.videos[video].items():
                        files = (folder / file for files in by_stem.values() for file in files)
                        self._add(_KIND_OF_ARRAY.get(kind, Kind.MAP), files)
                    # These may lie elsewhere, as the masks of FBMS do.
                    self._add(Kind.FRAME, (frame.img for frame in frames))
                    self._add(Kind.MASK, (mask for frame in frames for mask in frame.masks))
        if left_out := sorted(found_videos - listed_videos):
            self._reporter.say(f"note: not sent, as no split has them: {few(left_out)}")

    # pack, and import of own videos

    def _add_copied_dataset(self, inputs: JobInputs) -> Sequence[FoundVideo] | None:
        """Note the files of a dataset that `pack` copies with its flow, and return its videos.

        Returns None if the command decodes its input instead.
        """
        if self._command != "pack" or not self._names or inputs.is_decoded:
            return None
        name = self._names[0]
        if _DECODING_OPTIONS & self._arguments.keys() or listing.is_video_argument(name):
            return None
        folder = Path(os.path.abspath(name))
        if not layouts.is_single_dataset(folder, self._root):
            try:
                return self._add_published_layout(folder)
            except layouts.NoLayoutError:
                return None
        dataset = catalogue.find(str(folder), folder.parent)
        self._add(Kind.METADATA, [folder / record_files.IMPORT])
        for video in dataset.videos:
            self._add_frames(video.frames)
            self._add_own_flow(video, _ALL_FLOW)
        for suffix in ("", "_BACKWARD", "_OCCLUSION"):  # the flow of other programs
            beside = [replace(v, flow_base=Path(f"{v.flow_base}{suffix}")) for v in dataset.videos]
            for files in adoption.collect_files_by_video(beside).values():
                self._add(Kind.FLOW, files)
        return search.Discovery(dataset, self._reporter).videos

    def _add_published_layout(self, folder: Path) -> list[FoundVideo]:
        cards = dataset_cards.load_cards(self._root)
        reader, datasets = layouts.detect_layout(folder, cards, self._reporter)
        self._add(Kind.TABLE, reader.list_files)
        for note in reader.notes:
            self._reporter.say(f"note: {note}")
        videos = []
        for dataset in datasets:
            for kind in arrays.FILE_KINDS:
                files = (folder / path for path in dataset.paths(kind))
                self._add(_KIND_OF_ARRAY.get(kind, Kind.MAP), files)
            for name, files_by_kind in dataset.videos.items():
                paths = files_by_kind.get("img", {})
                frames = tuple(FrameFiles(frame, folder / path) for frame, path in paths.items())
                videos.append(FoundVideo(f"{folder}/{dataset.name}/{name}", name, frames=frames))
                flow_folders = {(folder / p).parent for p in files_by_kind.get("flow", {}).values()}
                self._add(
                    Kind.METADATA, (folders.locate_flow_record(f, name) for f in flow_folders)
                )
        return videos

    def _add_decoded_videos(self, inputs: JobInputs) -> None:
        """Note the videos that discovery finds, with their masks, maps and tables."""
        discovery = self._discovery
        if inputs.videos:
            listed = [*discovery.listed, *map(self._make_stand_in, inputs.videos)]
            discovery = replace(discovery, listed=listed)
        self._unused_urls = self._find_recordings_without_rows(inputs)
        if any(video.url not in inputs.removed for video in discovery.videos):  # else they return
            self._unused_urls.update(inputs.removed)
        if self._command == "import":
            removal = Removal(self._arguments.get("remove", ()))
            self._unused_urls.update(
                video.url
                for video in discovery.videos
                if video.name in inputs.removed_names
                or removal.is_removed(make_name_key(video.name))
            )
        for video in discovery.videos:
            if video.url in self._unused_urls:
                self._add(Kind.NAME, [frame.img for frame in video.frames] or [video.url])
                continue
            self._add(Kind.VIDEO, () if video.frames else [video.url])
            self._add_frames(video.frames, with_masks=inputs.masks != NO_MASKS)
        if inputs.masks != NO_MASKS and discovery.videos:
            self._add_masks(discovery, inputs.masks, inputs.classes)
            self._add(Kind.MASK, filter(os.path.isabs, inputs.stored_masks))
        if inputs.masks is None and self._command == "pack":
            # A local run unpacks an archive where it lies, and so finds the masks beside it.
            for file in self._named_archives:
                for source in NearbyMasks().list_sources(Path(f"{file}_FILES/video"), is_file=True):
                    with suppress(DataError):
                        self._add_masks(discovery, str(source), inputs.classes)
        self._add_maps(inputs.maps, discovery.videos)
        self._add(Kind.TABLE, (table for table in inputs.segments if _is_local(table)))

    def _find_recordings_without_rows(self, inputs: JobInputs) -> set[str]:
        """Return the URLs of the local recordings that no table of segments names."""
        if not inputs.segments or not all(map(_is_local, inputs.segments)):
            return set()
        names = name_recordings(self._discovery.videos)
        places = [VideoPlace(name, url) for url, name in names.items()]
        unused_urls = set(names)
        for table in inputs.segments:
            rows = segments.parse_rows(segments.open_table(table).fit(places))
            cells = {row.segment.recording for row in rows}
            if "" in cells:  # the table has no column video
                return set()
            for owner in find_owners(table, sorted(cells), places).values():
                unused_urls.difference_update(v.url for v in (*owner.videos, *owner.rivals))
        stored_keys = set(inputs.recording_keys)
        if not stored_keys:
            return unused_urls
        for video in self._discovery.videos:
            with suppress(DataError):  # a missing file cannot be sent
                if video.url in unused_urls and recordings.read_search_key(video) in stored_keys:
                    unused_urls.remove(video.url)
        return unused_urls

    def _make_stand_in(self, video: ServerVideo) -> FoundVideo:
        """Return a local video with the names of one on the server, to find its masks."""
        folder = self._work / "server" / Path(video.name).name
        stems = [Path(stem).name for stem in video.frames] or ["0"]
        frames = tuple(FrameFiles(stem, folder / f"{stem}.png") for stem in stems)
        write_bytes(frames[0].img, images.encode_png(np.zeros((64, 64), np.uint8)))
        return FoundVideo(str(folder), video.name, frames=frames)

    def _add_masks(
        self, discovery: search.Discovery, source: str | None, classes: Sequence[str]
    ) -> None:
        videos = discovery.videos
        if source is None or _is_local(source):
            request = MaskRequest(
                source,
                self._work / "masks",
                self._locate_unpacked,
                classes,
                is_required="masks" in self._arguments,
            )
            videos = discovery.find_masks(request)
        for video in videos:
            if video.masks and video.url not in self._unused_urls:
                self._add_mask_files(video.masks)

    def _add_mask_files(self, masks: FileSet) -> None:
        self._add(Kind.MASK, masks.list_files())
        self._add(Kind.LABELS, masks.label_files)
        yolo_folders = {file.parent for file in masks.label_files if file.suffix == yolo.SUFFIX}
        self._add(Kind.LABELS, filter(None, map(yolo.find_class_file, yolo_folders)))

    def _add_maps(self, maps: Sequence[str], videos: Sequence[FoundVideo]) -> None:
        footage = Footage(videos)
        aliases = {video.name: footage.qualified_aliases[video.url] for video in videos}
        frames = {video.name: [frame.name for frame in video.frames] for video in videos}
        unused_names = {video.name for video in videos if video.url in self._unused_urls}
        given_maps = {os.path.abspath(t.partition("=")[2]) for t in self._arguments.get("map", ())}
        for key, _, source in (text.partition("=") for text in maps):
            if _is_local(source):
                name = user_maps.MapName.parse(key)
                folder = MapFolder(name, Path(source), aliases, frames.__getitem__)
                if source in given_maps:
                    folder.require_files(self._reporter)
                for video in folder.files.keys() - unused_names:
                    self._add(Kind.MAP, folder.files[video].list_files())


def match_paths(name: str) -> list[Path]:
    """Return the files and folders of this machine that a path, glob or pattern stands for."""
    if "://" in name:
        return []
    name = os.path.expanduser(name)
    if patterns.is_pattern(name):
        return list(map(Path, patterns.PathPattern(name).files))
    matches = [name] if os.path.exists(name) else sorted(glob.glob(name, recursive=True))
    return [Path(os.path.abspath(match)) for match in matches]


def _is_local(source: str) -> bool:
    """Return whether labels are on this machine. The paths of the server's own are relative."""
    return os.path.isabs(source) and bool(match_paths(source))


def _is_archive(file: Path) -> bool:
    is_media = file.suffix.lower() in images.VIDEO_SUFFIXES | images.IMAGE_SUFFIXES
    return not is_media and not folders.is_mask_or_result(file) and archive.is_archive(file)
