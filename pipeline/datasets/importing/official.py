"""Import the official download of a benchmark into the data root, as `vsodpipe import davis DIR`.

`import_dataset` finds the splits that the dataset's card describes (`locate`), pairs frames with
masks, and writes a folder for each split (`data_folder`). Differences from the card, such as
missing videos, are returned as notes.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets import card as dataset_cards
from vsodpipe.datasets import user_maps
from vsodpipe.datasets.card import Card, CardSplit
from vsodpipe.datasets.discovery import matching
from vsodpipe.datasets.discovery.found import FileSet
from vsodpipe.datasets.importing import copies, data_folder, import_record, locate, mask_rules
from vsodpipe.datasets.importing.data_folder import (
    DEFAULT_SETTINGS,
    ImportedDataset,
    ImportFrame,
    ImportSettings,
)
from vsodpipe.datasets.importing.locate import Files, SplitFiles
from vsodpipe.datasets.masks import mask_survey, objects
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.datasets.naming import file_tree, frame_names
from vsodpipe.errors import DataError, UsageError, few, shell, unknown
from vsodpipe.io import archive, images
from vsodpipe.runtime.progress import Reporter

MAX_NAMED_VIDEOS = 5
"""Videos named for each kind of difference from the card."""
MASKS_PER_VIDEO = 4
"""Masks to examine per video; few, as there may be thousands of videos."""
Videos = dict[str, list[ImportFrame]]
"""The frames of each video; still images are one video without a name."""


def import_dataset(
    key: str,
    source: Path,
    root: Path,
    reporter: Reporter,
    settings: ImportSettings = DEFAULT_SETTINGS,
) -> list[ImportedDataset]:
    """Import the official download `source` of card `key`, with one folder per split.

    `source` is a folder, or a zip or tar archive, which is unpacked below the data root. Frames are
    linked, and so are masks that are white on black; other masks are converted. Videos appear only
    when complete, and complete ones are kept unless `settings.force`. Splits without videos in
    `source` are left out, with a note. Raises UsageError for an unknown card, and DataError if
    `source` is another dataset or its files do not match.
    """
    cards = dataset_cards.load_cards(root)
    if key not in cards:
        hint = f"For your own videos: {shell('vsodpipe', 'import', '--own', key, source)}"
        raise UsageError(f"{unknown('dataset card', key, cards)} {hint}")
    card = cards[key]
    stride = settings.stride
    if stride is not None and (card.kind == "image" or stride < 1):
        raise UsageError(f"--stride {stride}: expected at least 1, and a dataset of videos.")
    download_dir, card_splits = _open_download(card, cards, source, root, reporter, settings.force)
    imported = []
    for member, downloads in card_splits:
        imported += _import_splits(
            member, downloads, download_dir, source, root, reporter, settings
        )
    return imported


def _import_splits(
    card: Card,
    downloads: Mapping[str, SplitFiles],
    download_dir: Path,
    source: Path,
    root: Path,
    reporter: Reporter,
    settings: ImportSettings,
) -> list[ImportedDataset]:
    """Write a dataset folder for each split of a card that the download has.

    Args:
        card: The card.
        downloads: The files of each split, relative to `download_dir`.
        download_dir: The download's folder, which for an archive is the unpacked copy.
        source: The download as the user has named it.
        root: The data root.
        reporter: Receives progress and notes.
        settings: The options of the import.
    """
    step = settings.stride or card.step
    splits = {
        name: _collect_split(card, name, files, download_dir, step)
        for name, files in downloads.items()
    }
    listed_videos = {video for videos, _ in splits.values() for video in videos}
    if not listed_videos:
        raise DataError(
            f"{download_dir}: has lists of videos, but not their frames. Choose a folder with both."
        )
    shared_videos = {
        video for files in downloads.values() if files.is_shared for video in files.videos
    }
    if unlisted := sorted(shared_videos - listed_videos, key=images.natural_key):
        reporter.say(f"note: {len(unlisted)} videos belong to no split: {few(unlisted)}")
    imported = []
    for name in card.splits:
        folder = root / card.get_dataset_name(name)
        videos, notes = splits.get(name, ({}, ()))
        if not videos:
            reporter.say(f"note: {folder.name} is left out: {source} has none of its videos")
            continue
        videos, map_notes = _resolve_map_kinds(videos)
        written = tuple(video for video in videos if video)  # stills have an empty name
        added = tuple(video for video in written if not (folder / video).exists())
        _write_split(videos, downloads[name].layout.mask, folder, reporter, settings)
        if card.kind == "video":
            masks = (
                mask
                for video_frames in videos.values()
                for frame in video_frames
                for mask in frame.masks
            )
            call = import_record.ImportCall.from_settings([str(source)], settings)
            import_record.write_record(folder, card.key, call, step, masks)
        video_count = len(videos) if card.kind == "video" else 0
        frame_count = sum(map(len, videos.values()))
        notes += map_notes
        imported.append(
            ImportedDataset(folder.name, folder, video_count, frame_count, notes, written, added)
        )
    return imported


def _open_download(
    card: Card, cards: Mapping[str, Card], source: Path, root: Path, reporter: Reporter, force: bool
) -> tuple[Path, list[tuple[Card, dict[str, SplitFiles]]]]:
    """Find and check the splits in a download; an archive is unpacked after the check.

    If no layout of the card finds masks, the download is tried as a repackaged copy.

    Returns:
        The folder with the files, and pairs of a card and its splits: for `card` and for the cards
        that it includes.
    """
    is_archive = archive.is_archive(source)
    if is_archive:
        name = archive.strip_suffixes(source)
        tree = file_tree.build_tree(member.name for member in archive.list_members(source))
    elif source.is_dir():
        name = source.resolve().name
        tree = file_tree.scan_folder(source)
    else:
        problem = "expected a folder, a zip or a tar file" if source.exists() else "does not exist"
        raise DataError(
            f"{source}: {problem}. Get {card.download or card.name} from {card.home}, or check the "
            "path."
        )
    family = [card, *(cards[key] for key in card.includes if key in cards)]
    search_results = [(member, locate.find_splits(member, tree, name)) for member in family]
    download_dir = root / record_files.SOURCES_FOLDER / card.key / name if is_archive else source
    needs_unpacking = is_archive
    has_masks = any(files.has_masks for _, splits in search_results for files in splits.values())
    if not has_masks and copies.may_be_copy(card, cards.values(), tree, name):
        if needs_unpacking:
            archive.extract_archive(source, download_dir, reporter, force=force)
            needs_unpacking = False
        if copy_splits := copies.find_splits(card, download_dir, tree, name, reporter):
            search_results = [(card, copy_splits)]
    # If nothing was found, the check of the first card raises the error.
    card_splits = [
        (member, splits) for member, splits in search_results if splits
    ] or search_results[:1]
    for member, splits in card_splits:
        locate.check_download(member, splits, tree, name, str(source), cards.values())
    for member, splits in search_results:
        if not splits:
            reporter.say(
                f"note: {member.name} is left out: {source} has no {member.layouts[0].gt[0]}"
            )
    if needs_unpacking:
        archive.extract_archive(source, download_dir, reporter, force=force)
    return download_dir, card_splits


def _resolve_map_kinds(videos: Videos) -> tuple[Videos, tuple[str, ...]]:
    """Replace the map names of the card (`edge`) by kinds, which include the role (`edge.mask`).

    Returns:
        The videos with the new keys in `ImportFrame.maps`, and notes on custom maps.
    """
    frames = [frame for video_frames in videos.values() for frame in video_frames]
    kinds = {}
    notes = []
    for name in dict.fromkeys(name for frame in frames for name in frame.maps):
        files = [frame.maps[name] for frame in frames if name in frame.maps]
        array = user_maps.MapName.parse(name).choose_array(files)
        kinds[name] = array.kind
        if array.is_own:
            notes.append(user_maps.describe_map(array, len(files), len(frames), is_detected=False))

    def rename_maps(frame: ImportFrame) -> ImportFrame:
        return replace(frame, maps={kinds[name]: path for name, path in frame.maps.items()})

    renamed = {
        video: list(map(rename_maps, video_frames)) for video, video_frames in videos.items()
    }
    return renamed, tuple(notes)


def _collect_split(
    card: Card, key: str, split_files: SplitFiles, download_dir: Path, step: int
) -> tuple[Videos, tuple[str, ...]]:
    """Pair the frames of the split `key` with their masks and maps. `step` is the stride.

    Returns:
        The frames of each video, and notes on assumptions and on differences from the card.
    """
    split = card.splits[key]
    rule = split_files.layout.mask
    names: Iterable[str] = split.videos if split_files.is_shared else split_files.videos
    if split_files.list_file:
        names = dataset_cards.read_video_list(
            download_dir / split_files.list_file, split_files.videos
        )
    videos = {}
    dense_videos, notes = _choose_dense_videos(card, split_files, step)
    for video in names:
        if video not in split_files.videos:
            continue
        files_by_kind = split_files.videos[video]
        if video in dense_videos:
            files_by_kind = {
                **files_by_kind,
                "img": files_by_kind["img"] | dense_videos[video]["img"],
            }
        if card.kind == "image":
            frames, video_notes = _collect_stills(files_by_kind, download_dir)
        else:
            frames, video_notes = _collect_frames(rule, video, files_by_kind, download_dir, step)
        notes += video_notes
        if frames:
            videos[video] = frames
    if split_files.excluded:
        notes.append(
            f"left out, because of the card or missing masks: {few(list(split_files.excluded))}"
        )
    if videos:
        if rule == "fbms":
            notes.append(
                "masks: all regions in Def.dat except 0 (and 2, 4 in marple2; 2 in marple7, 10 and "
                "13)"
            )
        if split_files.layout is copies.DISCOVERED:
            notes += _describe_copy(videos)
        if step > 1:
            notes.append(f"only frames whose numbers are {step} apart are imported (--stride)")
        # Frame counts are only compared if no frames are skipped.
        expected = split if step == card.step == 1 else replace(split, frames=None)
        notes = [*_compare_with_card(card, expected, videos), *notes]
    return videos, tuple(notes)


def _choose_dense_videos(
    card: Card, split_files: SplitFiles, step: int
) -> tuple[dict[str, dict[str, Files]], list[str]]:
    """Decide whether the stride needs a folder with more frames, such as `train_all_frames`.

    Returns:
        The files of each video in that folder (empty if it is missing or not needed), and notes.
    """
    denser = split_files.denser
    if denser is None:
        return {}, []
    if step % card.step == 0:
        return {}, [f"{denser.root} is not used; --stride 1 imports its frames"]
    notes = [f"the frames are those of {denser.root}, the masks of {split_files.root}"]
    if sparse_videos := [video for video in split_files.videos if video not in denser.videos]:
        notes.append(f"not in {denser.root}, and so with fewer frames: {few(sparse_videos)}")
    return denser.videos, notes


def _describe_copy(videos: Videos) -> list[str]:
    """Return a note with one frame and its mask, for a copy in a layout that no card has."""
    for video, frames in videos.items():
        if masks := {frame.stem: [str(frame.masks[0])] for frame in frames if frame.masks}:
            return [f"not the official layout; {matching.describe_pair(video, masks, FileSet())}"]
    return []


def _collect_frames(
    rule: str, video: str, files_by_kind: dict[str, Files], download_dir: Path, step: int
) -> tuple[list[ImportFrame], list[str]]:
    """Return the frames of a video with their masks, and notes on them."""
    image_files = [download_dir / path for paths in files_by_kind["img"].values() for path in paths]
    gt = [download_dir / path for paths in files_by_kind["gt"].values() for path in paths]
    frames = frame_names.sort_frames(image_files)
    notes = []
    if rule == "fbms" and gt:
        names = list(frames)
        (dat,) = gt  # FBMS has one index file, which lists the masks
        index = mask_rules.list_fbms_masks(dat, len(frames))
        masks_of: dict[str, tuple[Path, ...]] = {
            names[position]: (file, dat) for position, file in index.items()
        }
    else:
        masks = frame_names.match_files(frames, gt)
        if rule != "union":  # which has one mask per object
            masks.require_one_per_frame()  # raises DataError otherwise
        if masks.shift:
            notes.append(f"{video}: {masks.describe_shift('mask')}: paired in order")
        if masks.extra:
            notes.append(f"{video}: {len(masks.extra)} masks match no frame by number")
        masks_of = masks.files
    maps: dict[str, dict[str, Path]] = {}
    for kind in files_by_kind.keys() - {"img", "gt"}:
        files = [download_dir / path for paths in files_by_kind[kind].values() for path in paths]
        for name, file in frame_names.pair_files(frames, files, f"{kind} image").items():
            maps.setdefault(name, {})[kind] = file
    import_frames = [
        ImportFrame(frames[name], masks_of.get(name, ()), maps.get(name, {}))
        for name in frame_names.subsample_frames(list(frames), step)
    ]
    for frame in import_frames:
        if rule != "lossy" and (mismatch := frame.describe_size_mismatch()):
            raise DataError(f"{mismatch}. Resize one of them.")
    return import_frames, notes


def _collect_stills(
    files_by_kind: dict[str, Files], download_dir: Path
) -> tuple[list[ImportFrame], list[str]]:
    """Return still images with masks and other inputs, paired by file stem, and notes."""
    stills = []
    mismatches = []
    for stem, paths in files_by_kind["img"].items():
        if len(paths) > 1:
            raise DataError(
                f"{download_dir / paths[1]}: appears twice (also {paths[0]}). Remove one."
            )
        masks = tuple(download_dir / path for path in files_by_kind["gt"].get(stem, ()))
        maps = {
            kind: download_dir / files[stem][0]
            for kind, files in files_by_kind.items()
            if kind not in ("img", "gt") and stem in files
        }
        still = ImportFrame(download_dir / paths[0], masks, maps)
        # DUTS has such pairs; they are unusable
        if problem := still.describe_size_mismatch():
            mismatches.append(problem)
        else:
            stills.append(still)
    missing = {
        kind: len(files_by_kind["img"].keys() - files.keys())
        for kind, files in files_by_kind.items()
    }
    notes = [f"{count} images have no {kind}" for kind, count in missing.items() if count]
    if mismatches:
        notes.append(
            f"{len(mismatches)} images are left out, because their masks have another size "
            f"(first: {mismatches[0]})"
        )
    return stills, notes


def _compare_with_card(
    card: Card, split: CardSplit, videos: Mapping[str, list[ImportFrame]]
) -> Iterator[str]:
    """Yield the differences from the card; only the first few videos are named."""
    if card.kind == "image":
        count = len(videos[""])
        if split.count not in (None, count):
            yield f"{count} images instead of {split.count}"
        return
    missing = [video for video in split.videos if video not in videos]
    if missing:
        yield f"{len(missing)} of the {len(split.videos)} official videos are missing"
    elif not split.videos and split.count not in (None, len(videos)):
        yield f"{len(videos)} videos instead of {split.count}"
    if split.videos and (extra_videos := [video for video in videos if video not in split.videos]):
        yield f"not in the official split: {few(extra_videos)}"
    if split.frames:
        yield from _truncate_notes(
            f"{video} has {len(frames)} frames instead of {split.videos[video]}"
            for video, frames in videos.items()
            if split.videos.get(video) not in (None, len(frames))
        )
    mask_counts = {video: sum(bool(f.masks) for f in frames) for video, frames in videos.items()}
    if card.annotation == "dense":
        yield from _truncate_notes(
            f"{video}: {len(frames) - mask_counts[video]} frames have no mask"
            for video, frames in videos.items()
            if mask_counts[video] < len(frames)
        )
        return
    if not missing and split.masks not in (None, sum(mask_counts.values())):
        yield f"{sum(mask_counts.values())} masks instead of {split.masks}"
    if without_masks := [video for video, count in mask_counts.items() if not count]:
        yield f"without any mask: {few(without_masks)}"


def _truncate_notes(notes: Iterator[str]) -> Iterator[str]:
    lines = list(notes)
    yield from lines[:MAX_NAMED_VIDEOS]
    if len(lines) > MAX_NAMED_VIDEOS:
        yield f"and {len(lines) - MAX_NAMED_VIDEOS} more videos like these"


def _write_split(
    videos: Videos, rule: str, folder: Path, reporter: Reporter, settings: ImportSettings
) -> None:
    """Write the videos of a split to `folder`; their masks follow a `rule` of `mask_rules`."""
    surveys = []
    overlapping = []
    are_stills = "" in videos
    sample_size = mask_survey.SAMPLE_SIZE if are_stills else MASKS_PER_VIDEO
    unit = "folder" if are_stills else "video"
    with (
        data_folder.mark_unfinished(folder, settings.force),
        reporter.task(f"import {folder.name}", len(videos), unit) as counter,
    ):
        for video, frames in videos.items():
            masks = [mask for frame in frames for mask in frame.masks]
            encoding: mask_rules.Rule = rule
            if rule in ("objects", "soft"):  # these rules detect the encoding from sampled masks
                survey = mask_survey.survey_masks(
                    masks,
                    choice=settings.masks_as,
                    expected=WHITE_ON_BLACK if rule == "soft" else None,
                    official=True,
                    frames=sample_size,
                )
                encoding = survey.reading
                if masks:
                    surveys.append(survey)
            target = folder / video
            with data_folder.drop_leftovers(target, reporter.say):
                has_overlap = data_folder.import_video(
                    encoding, target, frames, settings.force, reporter.say
                )
                if has_overlap:
                    overlapping.append(video)
            counter.advance()
    mask_survey.report_surveys(folder.name, surveys, reporter)
    if overlapping:
        reporter.warn(f"{folder.name}: {objects.describe_overlap(overlapping)}")
