"""The files of this machine that `pack`, `import` or `flow` would use, so that no other is sent.

`find_used_files` runs the discovery of a local run, and lists the files of its results. Archives
are unpacked, and labels are rendered, into a temporary folder.
"""

import glob
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np

from vsodpipe import record_files
from vsodpipe.datasets import card, catalogue, segments, user_maps
from vsodpipe.datasets.discovery import advice, patterns, search, settling
from vsodpipe.datasets.discovery.default_sources import list_default_sources
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.mask_source import MaskRequest
from vsodpipe.datasets.file_model import DatasetFolder, FrameFiles
from vsodpipe.datasets.importing.annotations import annotation_masks, yolo
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.owners import VideoPlace, find_owners
from vsodpipe.errors import DataError
from vsodpipe.io import archive, images
from vsodpipe.io.files import write_bytes
from vsodpipe.io.text import make_name_key
from vsodpipe.manifest.layouts.read import NoLayoutError
from vsodpipe.pack.planner.kept_segments import add_sources
from vsodpipe.pack.sources.decoded import listing, recordings
from vsodpipe.pack.sources.decoded.naming import name_recordings
from vsodpipe.provenance import video_search
from vsodpipe.provenance.records.mask_choices import NO_MASKS
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service import used_datasets
from vsodpipe.service.input_files import JobInputs, ServerVideo
from vsodpipe.service.used_datasets import Kind, Used
from vsodpipe.updates.name_patterns import NamePatterns

_DECODING_OPTIONS = {
    *("engine", "weights", "direction", "occlusion"),
    *("more", "masks", "unlabelled", "segments", "stride", "fps"),
}
"""The options with which `pack` decodes a folder, instead of copying it with its flow."""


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
        job = _Job(command, arguments, names, inputs, Path(work), reporter)
        used = [(Path(os.path.abspath(f)), kind) for kind, files in job.list_files() for f in files]
    # What was unpacked or rendered is gone by now. The first kind of a file counts.
    kinds = dict(reversed(used))
    return {file: kinds[file] for file, _ in used if file.is_file()}


@dataclass
class _Job:
    """The arguments of `find_used_files`. `work` is an empty data root."""

    command: str
    arguments: dict[str, Any]
    names: Sequence[str]
    inputs: JobInputs
    work: Path
    reporter: Reporter

    def list_files(self) -> Iterator[Used]:
        yield Kind.ARCHIVE, self._archives
        if self.command != "import":  # the other commands use an archive that is unpacked already
            unpacked = (search.choose_unpacked_folder(f, self.work) for f in self._archives)
            yield Kind.METADATA, [folder / record_files.UNPACKED_ARCHIVE for folder in unpacked]
        if self.command == "flow":
            is_complete = len(self.names) == len(self.arguments["names"])
            yield from used_datasets.list_flow_inputs(
                self._discover().dataset, self.arguments, is_complete
            )
        elif self.command == "import" and not self.arguments.get("own"):
            yield from self._list_download()
        else:
            yield from self._list_copied_dataset() or self._list_videos()
        yield Kind.TABLE, [table for table in self.inputs.attributes if _is_local(table)]
        if self.command == "pack":  # which takes over the attributes of a dataset
            datasets = filter(catalogue.is_dataset, map(Path, self.names))
            yield Kind.TABLE, [folder / record_files.ATTRIBUTES for folder in datasets]

    @cached_property
    def _archives(self) -> list[Path]:
        return [file for name in self.names for file in match_paths(name) if _is_archive(file)]

    def _discover(self) -> search.Discovery:
        if not self.names:
            return search.Discovery(DatasetFolder("", self.work, ()), self.reporter)
        if self.command == "pack":
            skip_bad = bool(self.arguments.get("skip_bad"))
            return video_search.discover_sources(self.names, self.work, self.reporter, skip_bad)
        rules = search.ImportRules(self.work / ".unpacked") if self.command == "import" else None
        return search.discover_videos(self.names, self.work, self.reporter, rules)

    def _list_download(self) -> Iterator[Used]:
        if self.inputs.card is not None:
            file = self.work / card.PRIVATE_FOLDER / f"{self.arguments['name']}.toml"
            write_bytes(file, self.inputs.card.encode())
        if len(self.names) == 1 and not self._archives:  # the job checks other sources
            source = Path(self.names[0])
            yield from used_datasets.list_download(source, self.arguments, self.work, self.reporter)

    def _list_copied_dataset(self) -> list[Used]:
        """Return the files of a dataset that `pack` copies with its flow; none if it decodes."""
        is_decoded = self.inputs.is_decoded or _DECODING_OPTIONS & self.arguments.keys()
        may_be_copied = self.command == "pack" and self.names and not is_decoded
        if may_be_copied and not listing.is_video_argument(self.names[0]):
            with suppress(NoLayoutError):
                discovery, used = used_datasets.read_copied_dataset(
                    self.names[0], self.work, self.reporter
                )
                return [*used, *self._list_maps(discovery, set())]
        return []

    def _list_videos(self) -> Iterator[Used]:
        """Yield the videos that discovery finds, with their masks, maps and tables."""
        discovery = self._discover()
        unused_urls = _find_recordings_without_rows(discovery.videos, self.inputs)
        stand_ins = (_make_stand_in(video, self.work) for video in self.inputs.videos)
        discovery = replace(discovery, listed=[*discovery.listed, *stand_ins])
        unused_urls |= self._find_removed(discovery.videos)
        with_masks = self.inputs.masks != NO_MASKS
        for video in discovery.videos:
            if video.url in unused_urls:
                yield Kind.NAME, [frame.img for frame in video.frames] or [video.url]
            else:
                yield Kind.VIDEO, () if video.frames else [video.url]
                yield from used_datasets.list_frames(video.frames, with_masks=with_masks)
        if with_masks and discovery.videos:
            yield from self._list_masks(discovery, self.inputs.masks, unused_urls)
            yield Kind.MASK, filter(os.path.isabs, self.inputs.stored_masks)
        if self.inputs.masks is None and self.command == "pack":
            # A local run unpacks an archive where it lies, and so reads the masks beside it.
            inner_videos = (archive.locate_unpacked(file) / "video.mp4" for file in self._archives)
            for sources in list_default_sources(inner_videos).values():
                for source in sources:
                    with suppress(DataError):
                        yield from self._list_masks(discovery, str(source), unused_urls)
        yield from self._list_maps(discovery, unused_urls)
        yield Kind.TABLE, [table for table in self.inputs.segments if _is_local(table)]

    def _find_removed(self, videos: Sequence[FoundVideo]) -> set[str]:
        """Return the URLs of the videos that this command or an earlier one removes."""
        if self.command == "import":
            removal = NamePatterns(self.arguments.get("remove", ()))
            names = self.inputs.removed_names
            return {
                v.url for v in videos if v.name in names or removal.matches(make_name_key(v.name))
            }
        removed = set(self.inputs.removed)
        return set() if all(v.url in removed for v in videos) else removed  # else they return

    def _list_masks(
        self, discovery: search.Discovery, source: str | None, unused_urls: set[str]
    ) -> Iterator[Used]:
        videos = discovery.videos
        if source is None or _is_local(source):
            work, is_required = self.work / annotation_masks.FOLDER, "masks" in self.arguments
            request = MaskRequest(
                source,
                work,
                lambda file: Path(self.work, *file.parts[1:]),
                self.inputs.classes,
                is_required,
            )
            videos = discovery.find_masks(request)
        videos = [video for video in videos if video.url not in unused_urls]
        if self.inputs.is_new and not self.inputs.videos:
            self._check_masks(videos)
        for masks in filter(None, (video.masks for video in videos)):
            yield Kind.MASK, masks.list_files()
            yield Kind.ARCHIVE, [masks.archive] if masks.archive else ()
            yield Kind.LABELS, masks.label_files
            yolo_folders = {file.parent for file in masks.label_files if file.suffix == yolo.SUFFIX}
            yield Kind.LABELS, filter(None, map(yolo.find_class_file, yolo_folders))

    def _check_masks(self, videos: Sequence[FoundVideo]) -> None:
        """Raise DataError before the upload if the first reading of a source would stop the job."""
        reading = MaskReading(
            classes=tuple(self.inputs.classes),
            masks_as=self.arguments.get("masks_as"),
            void=tuple(self.arguments.get("void", ())),
        )
        found = [video for video in videos if video.masks and video.masks.source]
        settling.settle_masks(
            found,
            settling.MaskRecords(),
            lambda v: settling.choose_options(v, reading),
            advice.TrialReporter(),
        )

    def _list_maps(self, discovery: search.Discovery, unused_urls: set[str]) -> Iterator[Used]:
        given = {os.path.abspath(text.partition("=")[2]) for text in self.arguments.get("map", ())}
        names = {video.name for video in discovery.videos if video.url not in unused_urls}
        for key, _, source in (text.partition("=") for text in self.inputs.maps):
            if _is_local(source):
                name = user_maps.MapName.parse(key)
                files = discovery.find_map(name, Path(source), is_required=source in given).files
                yield (
                    Kind.MAP,
                    [f for video in files.keys() & names for f in files[video].list_files()],
                )


def _find_recordings_without_rows(videos: Sequence[FoundVideo], inputs: JobInputs) -> set[str]:
    """Return the URLs of the local recordings that no table of segments names."""
    if not inputs.segments or not all(map(_is_local, inputs.segments)):
        return set()
    names = name_recordings(videos)
    places = [VideoPlace(name, url) for url, name in names.items()]
    unused_urls = set(names)
    for table in inputs.segments:
        rows = segments.parse_rows(segments.open_table(table).fit(places))
        cells = {row.segment.recording for row in rows}
        if "" in cells:  # the table has no column video
            return set()
        for owner in find_owners(table, sorted(cells), places).values():
            unused_urls.difference_update(v.url for v in owner.videos)
    stored_keys = set(inputs.recording_keys)
    if not stored_keys:
        return unused_urls
    for video in videos:
        with suppress(DataError):  # a missing file cannot be sent
            if video.url in unused_urls and recordings.read_search_key(video) in stored_keys:
                unused_urls.remove(video.url)
    return unused_urls


def _make_stand_in(video: ServerVideo, work: Path) -> FoundVideo:
    """Return a local video with the names of one on the server, to find its masks."""
    folder = work / ".server" / Path(video.name).name
    stems = [Path(stem).name for stem in video.frames] or ["0"]
    frames = tuple(FrameFiles(stem, folder / f"{stem}.png") for stem in stems)
    write_bytes(frames[0].img, images.encode_png(np.zeros((64, 64), np.uint8)))
    return FoundVideo(str(folder), video.name, frames=frames)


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
