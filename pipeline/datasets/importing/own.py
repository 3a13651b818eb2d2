"""Import your own videos, without a dataset card: link frames, and decode video files.

vsodpipe import --own holiday my_clips/ --masks my_masks/
datasets/holiday/surf/RGB/00000.jpg
datasets/holiday/surf/GT/00000.png
"""

import collections
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, islice
from pathlib import Path

from vsodpipe import arrays
from vsodpipe.datasets import (
    array_files,
    catalogue,
    folders,
    frame_names,
    mask_survey,
    own_maps,
    select,
)
from vsodpipe.datasets import card as dataset_cards
from vsodpipe.datasets.importing import annotation_masks, data_folder, own_masks, update
from vsodpipe.datasets.importing.data_folder import (
    DEFAULT_SETTINGS,
    ImportedDataset,
    ImportFrame,
    ImportSettings,
)
from vsodpipe.datasets.importing.own_masks import MaskFinder, OwnVideo
from vsodpipe.datasets.masks import MaskEncoding
from vsodpipe.errors import DataError, UsageError, few, shell
from vsodpipe.io import archive, derived, images
from vsodpipe.io import video as video_files
from vsodpipe.io.files import read_link, remove, shorten_path
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.io.memory import Image
from vsodpipe.io.stacks import is_stack
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.background import run_behind
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.progress import Counter, Reporter

RECORD = ".source.json"
"""File in a folder of decoded frames that records their video file."""


def import_own(
    name: str,
    places: Sequence[str],
    root: Path,
    reporter: Reporter,
    settings: ImportSettings = DEFAULT_SETTINGS,
) -> ImportedDataset:
    """Import videos with their masks as dataset `name` of the data root.

    A place is anything that `select.find_at_paths` takes; archives are unpacked below the data
    root. Frames are linked; video files are decoded to JPEG (quality 95, full chroma), numbered
    from 0.

    Masks come from `settings.masks`, else from the layout, else from a folder or file `masks`, `GT`
    or similar beside the videos. It has a folder per video, or the masks of the only video; exports
    of labelling tools, videos and arrays are converted to mask images first (`annotation_masks`).
    Masks are matched to frames by name or number (`frame_names`) and written as white on black.
    Their encoding is detected for each video (`mask_survey`), or given by `settings.masks_as`.

    The files of `settings.maps` are matched in the same way, and linked.

    Existing videos are kept, except those of `settings.remove`; if one has other frames, this is an
    error unless `settings.force`. Returns the dataset as it then is. Raises UsageError for invalid
    names, and DataError if files do not match or are damaged.
    """
    check_name(name, root)
    folder = root / name
    if not places:
        update.remove_videos(folder, update.choose_removed(folder, settings.remove, ()), reporter)
        return _summarize_dataset(folder, ())
    earlier = {make_name_key(path.name) for path in folders.list_entries(folder)}
    written, notes = _add_videos(folder, places, reporter, settings)
    added = tuple(video for video in written if make_name_key(video) not in earlier)
    return replace(_summarize_dataset(folder, notes), written=written, added=added)


def _add_videos(
    folder: Path, places: Sequence[str], reporter: Reporter, settings: ImportSettings
) -> tuple[tuple[str, ...], list[str]]:
    """Write the videos at `places` to the dataset in `folder`; return their names, and notes."""
    name = folder.name
    mask_survey.check_choice(settings.masks_as)
    if settings.masks is not None and not settings.masks.exists():
        raise DataError(f"--masks {settings.masks}: no such file or folder. Check the path.")
    maps = own_maps.parse_options(settings.maps or ())
    work = folder.parent / data_folder.UNPACKED_FOLDER / name
    step = settings.stride or 1
    with _remove_afterwards(work / annotation_masks.FOLDER) as mask_folder:
        offered = _find_videos(places, folder, work, reporter, settings.force)
        names = [video.name for video in offered]
        removed = _choose_left_out(folder, places, names, settings, reporter)
        # The finder knows all videos, so that it gives none the masks of one that is left out.
        finder = MaskFinder(settings.masks, mask_folder, settings.classes, offered, reporter)
        videos = [finder.attach_masks(video) for video in offered if video.name not in removed]
        if videos:
            _check_masks(videos, settings)
        map_folders = _open_map_folders(maps, folder, names)
        videos = [_subsample_video(_attach_maps(video, map_folders), step) for video in videos]
        call = replace(
            data_folder.ImportCall.from_settings(places, settings),
            videos=tuple(video.name for video in videos),
            removed=tuple(video for video in names if video in removed),
        )
        total = sum(len(v.frames) or video_files.length(v.place) for v in videos)
        with (
            data_folder.mark_unfinished(folder, settings.force),
            reporter.task(f"import {name}", total, "frame") as counter,
        ):
            writer = _VideoImporter(settings, reporter, counter)
            videos = [writer.import_video(video, folder / video.name) for video in videos]
            update.remove_videos(folder, removed, reporter)
            update.warn_of_differences(folder, call, reporter)
            if videos:
                data_folder.write_record(folder, None, call, step)
    mask_survey.report_surveys(name, writer.surveys, reporter)
    for video in videos[:1]:
        _note_unused_folders(name, places, video, maps, reporter)
    frames = [frame for video in videos for frame in video.frames.values()]
    notes = [_describe_map(own, frames) for own in map_folders]
    return call.videos or (), notes + [video.note for video in videos if video.note]


def _choose_left_out(
    folder: Path,
    places: Sequence[str],
    offered: Sequence[str],
    settings: ImportSettings,
    reporter: Reporter,
) -> set[str]:
    """Return the videos that the dataset is not to have: by `--remove`, now or earlier."""
    removed = set(update.choose_removed(folder, settings.remove or (), offered))
    earlier = [] if settings.force else update.list_left_out(folder, places, offered)
    if unnamed := [name for name in earlier if name not in removed]:
        reporter.say(
            f"note: {folder} stays without {few(unnamed)}. To undo a --remove, import that video "
            "alone, or add --force."
        )
    return removed.union(earlier)


def _subsample_video(video: OwnVideo, step: int) -> OwnVideo:
    chosen = frame_names.subsample_frames([*video.frames], step)
    return replace(video, frames={name: video.frames[name] for name in chosen})


def _describe_map(folder: own_maps.MapFolder, frames: Sequence[ImportFrame]) -> str:
    count = sum(folder.array.kind in frame.maps for frame in frames)
    return own_maps.describe_map(folder.array, count, len(frames), folder.name.role is None)


def _summarize_dataset(folder: Path, notes: Sequence[str]) -> ImportedDataset:
    """Count all videos of a dataset, with those of earlier imports."""
    names = update.list_videos(folder)
    frames = sum(len(folders.list_images(folder / video / "RGB")) for video in names)
    masks = {video: len(folders.list_images(folder / video / "GT")) for video in names}
    masked = sum(masks.values())
    counts = [f"{masked} of {frames} frames have a mask"]
    if masked and (without_masks := [video for video, count in masks.items() if not count]):
        counts.append(f"without any mask: {few(without_masks)}")
    return ImportedDataset(folder.name, folder, len(names), frames, (*counts, *notes))


def _open_map_folders(
    maps: Mapping[own_maps.MapName, Path], dataset: Path, videos: Sequence[str]
) -> list[own_maps.MapFolder]:
    """Return the files of each map. One that the folder `dataset` has already keeps its role."""
    earlier = (folders.list_map_folders(video) for video in folders.list_entries(dataset) if maps)
    known = {arrays.get_file_array(kind).name for own in earlier for kind, _ in own}
    opened = [
        own_maps.MapFolder(name.inherit_role(known), root, videos) for name, root in maps.items()
    ]
    for folder in opened:
        folder.require_files(videos)
    return opened


def _attach_maps(video: OwnVideo, map_folders: Sequence[own_maps.MapFolder]) -> OwnVideo:
    files = {f.array.kind: f.files[video.name] for f in map_folders if video.name in f.files}
    video = replace(video, unmatched_maps=files)
    return own_masks.match_maps(video) if video.frames else video


def _note_unused_folders(
    name: str,
    places: Sequence[str],
    video: OwnVideo,
    maps: Iterable[own_maps.MapName],
    reporter: Reporter,
) -> None:
    folder = Path(os.path.abspath(video.place))
    parents = (Path(place) for place in places if Path(os.path.abspath(place)) in folder.parents)
    root = next(parents, video.place.parent)
    command = ("import", "--own", name, *places)
    own_maps.note_unused_folders(video.place, root, (own.key for own in maps), command, reporter)


@contextmanager
def _remove_afterwards(folder: Path) -> Iterator[Path]:
    """Yield `folder`, and remove it after the block, with folders above it that are then empty."""
    try:
        yield folder
    finally:
        remove(folder)
        for above in (folder.parent, folder.parent.parent):
            with suppress(OSError):
                above.rmdir()


def _check_masks(videos: Sequence[OwnVideo], settings: ImportSettings) -> None:
    """Raise an error if the user named masks, or classes in them, but no video has any."""
    if any(video.list_masks() for video in videos):
        return
    if settings.masks is not None:
        remedy = folders.suggest_conversion(settings.masks)
        raise DataError(
            f"{settings.masks}: no masks found. Expected a folder of images for each video "
            f"({few([video.name for video in videos])}), the images of the only video, or the "
            f"export of a labelling tool with polygons or masks of these videos.{remedy}"
        )
    if settings.classes:
        raise UsageError(
            f"--class {' '.join(settings.classes)}: there are no masks. Name them with --masks."
        )


def check_name(name: str, root: Path) -> None:
    """Raise UsageError if `name` is not possible for the user's own dataset."""
    if not re.fullmatch(r"\w[\w.-]*", name) or name == dataset_cards.PRIVATE_FOLDER:
        raise UsageError(f"{name!r}: expected a name of letters, digits, _, - and dots.")
    if name.endswith(folders.STORE_SUFFIXES):
        raise UsageError(f"{name}: is the name of a store. Choose one without this suffix.")
    for card in dataset_cards.load_cards(root).values():
        names = {card.key, card.name, *(card.get_dataset_name(split) for split in card.splits)}
        is_free = card.key in dataset_cards.LATER_CARDS and card.file is None
        if name.lower() in {n.lower() for n in names} and not is_free:
            raise UsageError(
                f"{name} is a known dataset. Choose another name for your videos, or import the "
                f"official dataset: {shell('vsodpipe', 'import', card.key, 'FOLDER')}"
            )
    layout = catalogue.layout_of(root / name) or catalogue.LAYOUTS[0]
    if layout != catalogue.LAYOUTS[0]:
        raise UsageError(
            f"{root / name}: already exists, with videos in {layout.img}. Choose another name."
        )


def _find_videos(
    places: Sequence[str], target: Path, work: Path, reporter: Reporter, force: bool
) -> list[OwnVideo]:
    """Return the videos at `places`, with the masks of known layouts.

    Archives are unpacked to the folder `work`. Raises UsageError for two videos with the same name,
    and for `target` itself; DataError for a place without videos.
    """
    if any(Path(place).resolve() == target.resolve() for place in places):
        raise UsageError(f"{target}: is already in the data root, so there is nothing to import.")
    videos: dict[str, OwnVideo] = {}
    datasets = select.find_at_paths(
        places, reporter, lambda file: work / archive.strip_suffixes(file), force=force
    )
    found = [_to_own_video(video) for dataset in datasets for video in dataset.videos]
    counts = collections.Counter(name for name, _ in {(video.name, video.place) for video in found})
    for video in found:
        is_named_by_place = video.name == video.place.stem and folders.is_inner_name(video.place)
        if counts[video.name] > 1 and is_named_by_place:  # cat/video.mp4 and dog/video.mp4
            video = replace(video, name=video.place.parent.name)
        first = videos.setdefault(video.name, video)
        if first.place != video.place:
            raise UsageError(
                f"two videos are called {video.name}: {first.place} and {video.place}. Rename "
                "one, or import them as two datasets."
            )
    return list(videos.values())


def _to_own_video(video: catalogue.VideoFiles) -> OwnVideo:
    """Convert a video of the catalogue. Raises DataError for a single still image."""
    if video.file is not None:
        if video.file.suffix.lower() in images.IMAGE_SUFFIXES and not is_stack(video.file):
            raise DataError(f"{video.file}: is a single image. Choose the folder with frames.")
        return OwnVideo(video.name, video.file, {})
    frames = {f.name: ImportFrame(f.img, (f.gt,) if f.gt else (), f.maps) for f in video.frames}
    return OwnVideo(video.name, video.frames[0].img.parent, frames, video.masks)


@dataclass
class _VideoImporter:
    """Writes videos to the data root."""

    settings: ImportSettings
    reporter: Reporter
    counter: Counter
    surveys: list[mask_survey.Survey] = field(default_factory=list)
    """How the masks of each video are read."""

    def import_video(self, video: OwnVideo, target: Path) -> OwnVideo:
        """Write a video to the folder `target`; return it with its frames and a note on its masks.

        Its masks there are kept if there are no new ones.
        """
        if series := frame_names.find_series_boundary(list(video.frames)):
            self.reporter.warn(
                f"{video.place}: frame {series[0]} is followed by {series[1]}. If these are two "
                "videos, put each into its own folder."
            )
        with data_folder.drop_leftovers(target, self.reporter.say):
            return (self._link_frames if video.frames else self._decode_video)(video, target)

    def _survey_masks(self, video: OwnVideo) -> MaskEncoding:
        """Return how the masks of a video are encoded; they are matched to its frames."""
        masks = video.list_masks()
        frames = [frame.img for frame in video.frames.values() for _ in frame.masks]
        survey = mask_survey.survey_masks(masks, choice=self.settings.masks_as, image_files=frames)
        if masks:
            self.surveys.append(survey)
        return survey.reading

    def _link_frames(self, video: OwnVideo, target: Path) -> OwnVideo:
        """Import a folder of frames."""
        encoding = self._survey_masks(video)
        _check_sizes(video)
        rgb = target / "RGB"
        force = self.settings.force
        frames = list(video.frames.values())
        is_linked = data_folder.has_exact_files(
            rgb, {frame.img.name: frame.img for frame in frames}
        )
        if not is_linked and not force and rgb.is_dir():
            links = [file for file in folders.list_images(rgb) if file.is_symlink()]
            places = set(map(os.path.realpath, {frame.img.parent for frame in frames}))
            if links and not any(file.exists() for file in links):
                raise UsageError(
                    f"{rgb}: its frames were in {_locate_origin(links[0])}, which is "
                    f"gone. To use those in {video.place}, add --force."
                )
            if not links or not places.issuperset(map(_locate_origin, links)):
                raise _make_conflict_error(video, rgb)
            self.reporter.say(
                f"{rgb}: recreating it, because frames in {video.place} were added or removed."
            )
        if not is_linked or force or any(frame.masks or frame.maps for frame in frames):
            data_folder.import_video(encoding, target, frames, force, self.reporter.say)
        self.counter.advance(len(frames))
        return video

    def _save_frames(self, frames: Iterator[Image], folder: Path) -> int:
        """Write every `stride`-th frame as JPEG, in threads; return the number of all `frames`."""
        step = self.settings.stride or 1
        start = list(islice(frames, 1))
        pixels = max((image.shape[0] * image.shape[1] for image in start), default=1)
        threads = choose_threads(THREAD_BYTES_PER_PIXEL * pixels)
        length = 0
        with run_behind(threads, 2 * threads) as run:
            for image in chain(start, frames):
                if length % step == 0:
                    run(partial(_save_jpeg, image, folder / f"{length:05d}.jpg"))
                length += 1
                self.counter.advance()
        return length

    def _decode_video(self, video: OwnVideo, target: Path) -> OwnVideo:
        """Write the frames of a video file, and its masks."""
        rgb = target / "RGB"
        say = self.reporter.say
        settings = self.settings
        step = settings.stride or 1
        earlier = derived.read_record(rgb / RECORD)
        record = _make_record(video, step, earlier)
        is_other = earlier is None or earlier.inputs.keys() != record.inputs.keys()
        is_other = is_other and not _has_moved_with_project(video, earlier, target.parent)
        if rgb.is_dir() and is_other and not settings.force:
            raise _make_conflict_error(video, rgb)

        def refuse(damage: str) -> None:
            raise DataError(f"{damage} Get the file again, or import it anyway with --damaged.")

        with derived.build_result(
            rgb / RECORD,
            record,
            lambda: _make_record(video, step, earlier).inputs,
            anew=settings.force,
            is_whole=lambda old: len(folders.list_images(rgb)) == old.made.get("frames"),
            say=say,
        ) as draft:
            length = 0
            if draft is None and earlier is not None:
                length = earlier.made["length"]
                self.counter.advance(video_files.length(video.place))
            elif draft is not None:
                warn = self.reporter.warn if settings.damaged else refuse
                length = self._save_frames(video_files.frames(video.place, warn=warn), draft)
            video = own_masks.match_maps(
                _attach_decoded_frames(video, length, draft or rgb), length
            )
            record.made.update(frames=len(video.frames), length=length)
            encoding = self._survey_masks(video)
            _check_sizes(video)
            frames = list(video.frames.values())
            data_folder.import_masks(encoding, target, frames, settings.force, say)
            data_folder.import_maps(target, frames, settings.force)
        return video


def _save_jpeg(image: Image, file: Path) -> None:
    file.write_bytes(images.encode_jpeg(image))


def _locate_origin(link: Path) -> str:
    """Return the folder of the file that a link points to, be it relative or absolute."""
    return os.path.realpath((link.parent / read_link(link)).parent)


def _check_sizes(video: OwnVideo) -> None:
    """Raise DataError if frames, masks or maps have different sizes."""
    size = images.image_size(next(iter(video.frames.values())).img)
    like = f"like the first frame of {video.name}"
    card_file = f"{dataset_cards.PRIVATE_FOLDER}/NAME.toml"
    remedy = f"Resize it. Your own still images need a card: {card_file} in the data root."
    for frame in video.frames.values():
        other = images.image_size(frame.img)
        images.check_size(frame.img, other, size, like, remedy)
        if mismatch := frame.describe_size_mismatch():
            raise DataError(f"{mismatch}. Resize one of them.")
        for file in frame.maps.values():
            actual = array_files.read_size(file)
            images.check_size(file, actual, size, "like its frame", "Resize it.")


def _make_conflict_error(video: OwnVideo, rgb: Path) -> UsageError:
    return UsageError(
        f"{rgb}: already exists, with other frames than {video.place}. Choose another name, or "
        "replace it with --force."
    )


def _has_moved_with_project(video: OwnVideo, earlier: derived.Record | None, folder: Path) -> bool:
    """Return whether a video file is the recorded one, at its place in a copy of the project."""
    if earlier is None or not data_folder.is_imported(folder):
        return False
    calls = (call for call in data_folder.read_calls(folder) if video.name in (call.videos or ()))
    inner = f"{os.sep}{shorten_path(video.place)}"
    return any(name.endswith(inner) for name in earlier.inputs) and any(
        Path(os.path.realpath(video.place)).is_relative_to(os.path.realpath(place))
        for call in calls
        for place in call.list_paths()
    )


def _make_record(video: OwnVideo, stride: int, earlier: derived.Record | None) -> derived.Record:
    """Return the record of a video file; one that was only moved keeps its recorded path."""
    (digest,) = compute_digests([video.place])
    names = [name for name, old in earlier.inputs.items() if old == digest] if earlier else []
    inputs = {(names or [str(video.place)])[0]: digest}
    return derived.Record("vsodpipe import", {"stride": stride}, inputs)


def _attach_decoded_frames(video: OwnVideo, length: int, rgb: Path) -> OwnVideo:
    """Return a video file of `length` frames with those in the folder `rgb`, and their masks."""
    files, notes = own_masks.match_to_video_file(str(video.place), length, video.unmatched)
    frames = {name: ImportFrame(img) for name, img in folders.list_frames(rgb).items()}
    masks = {name: files.get(int(name), ()) for name in frames}
    return own_masks.attach_matches(replace(video, frames=frames), masks, notes)
