"""Import the user's videos, which have no dataset card: link frames, and decode video files.

    vsodpipe import --own holiday my_clips/ --masks my_masks/

writes `datasets/holiday/surf/RGB/00000.jpg`, `datasets/holiday/surf/GT/00000.png` and so on. The
entry point is `import_own`.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, islice
from pathlib import Path

from vsodpipe import arrays, record_files
from vsodpipe.datasets import array_files, catalogue, user_maps
from vsodpipe.datasets import card as dataset_cards
from vsodpipe.datasets.discovery import search
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.discovery.mask_source import MaskRequest
from vsodpipe.datasets.importing import data_folder, import_record, update
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.datasets.importing.data_folder import (
    DEFAULT_SETTINGS,
    ImportedDataset,
    ImportFrame,
    ImportSettings,
)
from vsodpipe.datasets.importing.frame_labels import FrameLabeller
from vsodpipe.datasets.masks import mask_survey, objects
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError, few, shell
from vsodpipe.io import archive, derived, images
from vsodpipe.io import video as video_files
from vsodpipe.io.files import read_link, remove, shorten_path
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.io.images.in_memory import Image
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.background import run_behind
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.progress import Counter, Reporter


def import_own(
    name: str,
    sources: Sequence[str],
    root: Path,
    reporter: Reporter,
    settings: ImportSettings = DEFAULT_SETTINGS,
) -> ImportedDataset:
    """Import videos with their masks as dataset `name` of the data root.

    `discovery` finds the videos at `sources` with their masks and maps; archives are unpacked below
    the data root. Frames and maps are linked; video files are decoded to JPEG (quality 95, full
    chroma), numbered from 0. Masks are written as white on black. Their encoding is detected for
    each video (`mask_survey`), or given by `settings.masks_as`.

    Existing videos are kept, except those of `settings.remove`; if one has other frames, this is an
    error unless `settings.force`. Returns the dataset as it then is. Raises UsageError for invalid
    names, and DataError if files do not match or are damaged.
    """
    check_name(name, root)
    folder = root / name
    if not sources:  # only --remove
        update.remove_videos(folder, update.choose_removed(folder, settings.remove, ()), reporter)
        return _summarize_dataset(folder, ())
    old_videos = {make_name_key(path.name) for path in folders.list_entries(folder)}
    written_videos, notes = _add_videos(folder, sources, reporter, settings)
    new_videos = tuple(video for video in written_videos if make_name_key(video) not in old_videos)
    return replace(_summarize_dataset(folder, notes), written=written_videos, added=new_videos)


def _add_videos(
    folder: Path, sources: Sequence[str], reporter: Reporter, settings: ImportSettings
) -> tuple[tuple[str, ...], list[str]]:
    """Write the videos at `sources` to the dataset in `folder`; return their names, and notes."""
    name = folder.name
    mask_survey.check_choice(settings.masks_as)
    if any(Path(source).resolve() == folder.resolve() for source in sources):
        raise UsageError(f"{folder}: is already in the data root, so there is nothing to import.")
    maps = user_maps.parse_options(settings.maps or ())
    work_dir = folder.parent / record_files.SOURCES_FOLDER / name
    step = settings.stride or 1
    with _remove_afterwards(work_dir / annotation_masks.FOLDER) as mask_folder:
        # 1. Find the videos and their masks.
        rules = search.ImportRules(work_dir, settings.force)
        discovery = search.discover_videos(sources, folder.parent, reporter, rules)
        names = [video.name for video in discovery.videos]
        removed = _choose_left_out(folder, sources, names, settings, reporter)
        masks = None if settings.masks is None else str(settings.masks)
        locate_unpacked = partial(_locate_unpacked_masks, work_dir)
        request = MaskRequest(
            masks, mask_folder.absolute(), locate_unpacked, settings.classes or ()
        )
        # Discovery knows all videos, so that it gives none the masks of one that is left out.
        videos = [video for video in discovery.find_masks(request) if video.name not in removed]
        _check_mask_options(videos, settings)
        labeller = FrameLabeller(_open_map_folders(maps, folder, discovery), settings.unlabelled)

        # 2. Pair images with masks before anything is written, since that fails most often.
        # Video files can only be paired once they are decoded.
        frames_by_video = {
            video.name: labeller.label_images(video, step) for video in videos if video.frames
        }
        call = replace(
            import_record.ImportCall.from_settings(sources, settings),
            videos=tuple(video.name for video in videos),
            removed=tuple(video for video in names if video in removed),
        )

        # 3. Write the videos and the record.
        frame_count = sum(len(v.frames) or video_files.length(v.path) for v in videos)
        with (
            data_folder.mark_unfinished(folder, settings.force),
            reporter.task(f"import {name}", frame_count, "frame") as counter,
        ):
            writer = _VideoImporter(settings, labeller, reporter, counter)
            for video in videos:
                writer.import_video(video, frames_by_video.get(video.name, ()), folder / video.name)
            update.remove_videos(folder, removed, reporter)
            update.warn_of_differences(folder, call, reporter)
            if videos:
                import_record.write_record(
                    folder, card=None, call=call, stride=step, files=_list_nearby_sources(videos)
                )
    mask_survey.report_surveys(name, writer.surveys, reporter)
    labeller.report(reporter)
    if writer.overlapping:
        reporter.warn(f"{name}: {objects.describe_overlap(writer.overlapping)}")
    if videos:
        _note_unused_folders(name, sources, videos[0], maps, reporter)
    return call.videos or (), labeller.list_notes()


def _locate_unpacked_masks(work_dir: Path, file: Path) -> Path:
    """Return the folder into which an archive of masks is unpacked."""
    # Imported masks may link into this folder, so the digest keeps other archives out of it.
    (digest,) = compute_digests([file])
    return work_dir / f"masks-{archive.strip_suffixes(file)}-{digest[-8:]}"


def _list_nearby_sources(videos: Sequence[FoundVideo]) -> list[Path]:
    """Return the files and folders with masks that discovery has found by itself."""
    nearby = (video.masks for video in videos if video.masks and not video.masks.is_named)
    return sorted({Path(source) for masks in nearby for source in masks.list_sources()})


def _choose_left_out(
    folder: Path,
    sources: Sequence[str],
    source_videos: Sequence[str],
    settings: ImportSettings,
    reporter: Reporter,
) -> set[str]:
    """Return the videos that `--remove` excludes, in this command or in an earlier import."""
    removed = set(update.choose_removed(folder, settings.remove or (), source_videos))
    removed_earlier = [] if settings.force else update.list_left_out(folder, sources, source_videos)
    if still_removed := [name for name in removed_earlier if name not in removed]:
        reporter.say(
            f"note: {folder} stays without {few(still_removed)}. To undo a --remove, import that "
            "video alone, or add --force."
        )
    return removed.union(removed_earlier)


def _summarize_dataset(folder: Path, notes: Sequence[str]) -> ImportedDataset:
    """Count all videos of a dataset, with those of earlier imports."""
    names = update.list_videos(folder)
    frame_count = sum(len(folders.list_images(folder / video / "RGB")) for video in names)
    mask_counts = {video: len(folders.list_images(folder / video / "GT")) for video in names}
    mask_total = sum(mask_counts.values())
    mask_notes = [f"{mask_total} of {frame_count} frames have a mask"]
    without_masks = [video for video, count in mask_counts.items() if not count]
    if mask_total and without_masks:
        mask_notes.append(f"without any mask: {few(without_masks)}")
    return ImportedDataset(folder.name, folder, len(names), frame_count, (*mask_notes, *notes))


def _open_map_folders(
    maps: Mapping[user_maps.MapName, Path], dataset: Path, discovery: search.Discovery
) -> list[MapFolder]:
    """Return the files of each `--map`. A map that `dataset` already has keeps its role."""
    videos = folders.list_entries(dataset) if maps else []
    kinds = {kind for video in videos for kind, _ in folders.list_map_folders(video)}
    existing_maps = {arrays.get_file_array(kind).name for kind in kinds}
    return [
        discovery.find_map(name.inherit_role(existing_maps), source)
        for name, source in maps.items()
    ]


def _note_unused_folders(
    name: str,
    sources: Sequence[str],
    video: FoundVideo,
    maps: Iterable[user_maps.MapName],
    reporter: Reporter,
) -> None:
    """Tell the user about folders near a video that `--map` could import too."""
    folder = Path(os.path.abspath(video.path))
    parents = (
        Path(source) for source in sources if Path(os.path.abspath(source)) in folder.parents
    )
    root = next(parents, video.path.parent)
    command = ("import", "--own", name, *sources)
    user_maps.note_unused_folders(
        video.path, root, (map_name.key for map_name in maps), command, reporter
    )


@contextmanager
def _remove_afterwards(folder: Path) -> Iterator[Path]:
    """Yield `folder`, and remove it after the block, with folders above it that are then empty."""
    try:
        yield folder
    finally:
        remove(folder)
        for parent in (folder.parent, folder.parent.parent):
            with suppress(OSError):
                parent.rmdir()


def _check_mask_options(videos: Sequence[FoundVideo], settings: ImportSettings) -> None:
    """Raise UsageError for an option that reads masks, if no video has any."""
    if not videos or any(video.masks or video.has_masks for video in videos):
        return
    if settings.classes or settings.unlabelled == "empty":
        option = f"--class {' '.join(settings.classes)}" if settings.classes else "--unlabelled"
        raise UsageError(f"{option}: there are no masks. Name them with --masks.")


def check_name(name: str, root: Path) -> None:
    """Raise UsageError if `name` is not possible for the user's own dataset."""
    if not re.fullmatch(r"\w[\w.-]*", name) or name == dataset_cards.PRIVATE_FOLDER:
        raise UsageError(f"{name!r}: expected a name of letters, digits, _, - and dots.")
    if name.endswith(folders.STORE_SUFFIXES):
        raise UsageError(f"{name}: is the name of a store. Choose one without this suffix.")
    for card in dataset_cards.load_cards(root).values():
        names = {card.key, card.name, *(card.get_dataset_name(split) for split in card.splits)}
        # Users may have taken the name before vsodpipe had a card for it.
        is_free = card.key in dataset_cards.OVERRIDABLE_CARDS and card.file is None
        if name.lower() in {n.lower() for n in names} and not is_free:
            raise UsageError(
                f"{name} is a known dataset. Choose another name for your videos, or import the "
                f"official dataset: {shell('vsodpipe', 'import', card.key, 'FOLDER')}"
            )
    import_layout = catalogue.LAYOUTS[0]  # VIDEO/RGB
    layout = catalogue.layout_of(root / name)
    if layout is not None and layout != import_layout:
        raise UsageError(
            f"{root / name}: already exists, with videos in {layout.img}. Choose another name."
        )


@dataclass
class _VideoImporter:
    """Writes videos to the data root."""

    settings: ImportSettings
    labeller: FrameLabeller
    reporter: Reporter
    counter: Counter
    surveys: list[mask_survey.Survey] = field(default_factory=list)
    """How the masks of each video are read."""
    overlapping: list[str] = field(default_factory=list)
    """The videos in which the files of different objects overlap."""

    def import_video(self, video: FoundVideo, frames: Sequence[ImportFrame], target: Path) -> None:
        """Write a video to the folder `target`. For a video file, `frames` is empty.

        Masks in `target` are kept if the video has no new masks.
        """
        with data_folder.drop_leftovers(target, self.reporter.say):
            if frames:
                self._link_frames(video, frames, target)
            else:
                self._decode_video(video, target)

    def _detect_mask_encoding(self, frames: Sequence[ImportFrame]) -> MaskEncoding:
        """Return how the masks of a video are encoded, and add the findings to `surveys`."""
        masks = [mask for frame in frames for mask in frame.masks]
        files = [frame.img for frame in frames for _ in frame.masks]
        survey = mask_survey.survey_masks(masks, choice=self.settings.masks_as, image_files=files)
        if masks:
            self.surveys.append(survey)
        return survey.reading

    def _link_frames(self, video: FoundVideo, frames: Sequence[ImportFrame], target: Path) -> None:
        """Import a folder of frames."""
        encoding = self._detect_mask_encoding(frames)
        _check_sizes(video.name, frames)
        rgb = target / "RGB"
        force = self.settings.force
        is_linked = data_folder.has_exact_files(rgb, data_folder.name_images(frames))
        if not is_linked and not force and rgb.is_dir():
            _check_same_source(video, frames, rgb)
            self.reporter.say(
                f"{rgb}: recreating it, because frames in {video.path} were added or removed."
            )
        if not is_linked or force or any(frame.masks or frame.maps for frame in frames):
            has_overlap = data_folder.import_video(
                encoding, target, frames, force, self.reporter.say
            )
            if has_overlap:
                self.overlapping.append(video.name)
        self.counter.advance(len(frames))

    def _save_frames(self, frames: Iterator[Image], folder: Path) -> int:
        """Write every `stride`-th frame as JPEG, in threads; return the number of all `frames`."""
        step = self.settings.stride or 1
        first_frames = list(islice(frames, 1))  # the frame size limits the number of threads
        pixels = max((image.shape[0] * image.shape[1] for image in first_frames), default=1)
        threads = choose_threads(THREAD_BYTES_PER_PIXEL * pixels)
        length = 0
        with run_behind(threads, 2 * threads) as run:
            for image in chain(first_frames, frames):
                if length % step == 0:
                    run(partial(_save_jpeg, image, folder / f"{length:05d}.jpg"))
                length += 1
                self.counter.advance()
        return length

    def _decode_video(self, video: FoundVideo, target: Path) -> None:
        """Write the frames of a video file, and its masks."""
        rgb = target / "RGB"
        say = self.reporter.say
        settings = self.settings
        step = settings.stride or 1
        old_record = derived.read_record(rgb / record_files.DECODED_FRAMES)
        record = _make_record(video, step, old_record)
        is_other_video = old_record is None or old_record.inputs.keys() != record.inputs.keys()
        is_other_video = is_other_video and not _has_moved_with_project(
            video, old_record, target.parent
        )
        if rgb.is_dir() and is_other_video and not settings.force:
            raise _make_conflict_error(video, rgb)

        def refuse(damage: str) -> None:
            raise DataError(f"{damage} Get the file again, or import it anyway with --damaged.")

        with derived.build_result(
            rgb / record_files.DECODED_FRAMES,
            record,
            lambda: _make_record(video, step, old_record).inputs,
            anew=settings.force,
            is_whole=lambda old: len(folders.list_images(rgb)) == old.made.get("frames"),
            say=say,
        ) as draft:
            # `draft` is the temporary folder to decode into, or None if the frames are up to date.
            length = 0
            if draft is None and old_record is not None:
                length = old_record.made["length"]
                self.counter.advance(video_files.length(video.path))
            elif draft is not None:
                warn = self.reporter.warn if settings.damaged else refuse
                length = self._save_frames(video_files.frames(video.path, warn=warn), draft)
            frames = self.labeller.label_decoded(video, length, folders.list_frames(draft or rgb))
            record.made.update(frames=len(frames), length=length)
            encoding = self._detect_mask_encoding(frames)
            _check_sizes(video.name, frames)
            has_overlap = data_folder.import_masks(encoding, target, frames, settings.force, say)
            if has_overlap:
                self.overlapping.append(video.name)
            data_folder.import_maps(target, frames, settings.force)


def _check_same_source(video: FoundVideo, frames: Sequence[ImportFrame], rgb: Path) -> None:
    """Raise UsageError unless the links in `rgb` point into the folders of the new `frames`."""
    links = [file for file in folders.list_images(rgb) if file.is_symlink()]
    source_folders = set(map(os.path.realpath, {frame.img.parent for frame in frames}))
    if links and not any(file.exists() for file in links):
        raise UsageError(
            f"{rgb}: its frames were in {_locate_origin(links[0])}, which is "
            f"gone. To use those in {video.path}, add --force."
        )
    if not links or not source_folders.issuperset(map(_locate_origin, links)):
        raise _make_conflict_error(video, rgb)


def _save_jpeg(image: Image, file: Path) -> None:
    file.write_bytes(images.encode_jpeg(image))


def _locate_origin(link: Path) -> str:
    """Return the folder of the file that a link points to, be it relative or absolute."""
    return os.path.realpath((link.parent / read_link(link)).parent)


def _check_sizes(video: str, frames: Sequence[ImportFrame]) -> None:
    """Raise DataError if frames, masks or maps have different sizes."""
    size = images.image_size(frames[0].img)
    like = f"like the first frame of {video}"
    card_file = f"{dataset_cards.PRIVATE_FOLDER}/NAME.toml"
    remedy = f"Resize it. Your own still images need a card: {card_file} in the data root."
    for frame in frames:
        frame_size = images.image_size(frame.img)
        images.check_size(frame.img, frame_size, size, like, remedy)
        if mismatch := frame.describe_size_mismatch():
            raise DataError(f"{mismatch}. Resize one of them.")
        for file in frame.maps.values():
            actual = array_files.read_size(file)
            images.check_size(file, actual, size, "like its frame", "Resize it.")


def _make_conflict_error(video: FoundVideo, rgb: Path) -> UsageError:
    return UsageError(
        f"{rgb}: already exists, with other frames than {video.path}. Choose another name, or "
        "replace it with --force."
    )


def _has_moved_with_project(
    video: FoundVideo, old_record: derived.Record | None, folder: Path
) -> bool:
    """Return whether a video file has its recorded relative path, in a moved or copied project."""
    if old_record is None or not import_record.is_imported(folder):
        return False
    path_ending = f"{os.sep}{shorten_path(video.path)}"
    if not any(name.endswith(path_ending) for name in old_record.inputs):
        return False
    calls = (call for call in import_record.read_calls(folder) if video.name in (call.videos or ()))
    sources = (os.path.realpath(source) for call in calls for source in call.list_paths())
    real_path = Path(os.path.realpath(video.path))
    return any(real_path.is_relative_to(source) for source in sources)


def _make_record(
    video: FoundVideo, stride: int, old_record: derived.Record | None
) -> derived.Record:
    """Return the record of a video file; one that was only moved keeps its recorded path."""
    (digest,) = compute_digests([video.path])
    old_inputs = old_record.inputs if old_record else {}
    old_paths = (path for path, old_digest in old_inputs.items() if old_digest == digest)
    inputs = {next(old_paths, str(video.path)): digest}
    return derived.Record("vsodpipe import", {"stride": stride}, inputs)
