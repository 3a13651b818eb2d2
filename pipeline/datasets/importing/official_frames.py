"""Pair the frames of a benchmark's download with their masks, and compare them with its card.

The entry point is `collect_split`. Nothing is written here. A `rule` says how the dataset's masks
are read (see `mask_rules`), and notes are messages for the user.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import card as dataset_cards
from vsodpipe.datasets.card import Card, CardSplit
from vsodpipe.datasets.importing import copies, fbms
from vsodpipe.datasets.importing.import_types import ImportFrame
from vsodpipe.datasets.importing.locate import Files, SplitFiles
from vsodpipe.datasets.naming import frame_names
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io.files import shorten_path

MAX_NAMED_VIDEOS = 5
"""Videos named for each kind of difference from the card."""
FramesByVideo = dict[str, list[ImportFrame]]
"""The frames of each video; still images are all under `STILLS_KEY`."""
STILLS_KEY = ""
"""The video name of still images. It is empty, so they lie directly in the dataset's folder."""


def collect_split(
    card: Card, key: str, split_files: SplitFiles, download_dir: Path, stride: int
) -> tuple[FramesByVideo, tuple[str, ...]]:
    """Pair the frames of the split `key` with their masks and maps.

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
    strays: list[str] = []
    dense_videos, notes = _choose_dense_videos(card, split_files, stride)
    for video in names:
        if video not in split_files.videos:
            continue
        files_by_kind, video_strays = _drop_stray_jpegs(split_files.videos[video])
        strays += video_strays
        if video in dense_videos:
            files_by_kind = {
                **files_by_kind,
                "img": files_by_kind["img"] | dense_videos[video]["img"],
            }
        if card.kind == "image":
            frames, video_notes = _collect_stills(rule, files_by_kind, download_dir)
        else:
            frames, video_notes = _collect_frames(rule, video, files_by_kind, download_dir, stride)
        notes += video_notes
        if frames:
            videos[video] = frames
    if strays:
        notes.append(f"ignored, as PNG files have the same names: {few(strays)}")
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
        if stride > 1:
            notes.append(f"only frames whose numbers are {stride} apart are imported (--stride)")
        # Frame counts are only compared if no frames are skipped.
        expected = split if stride == card.step == 1 else replace(split, frames=None)
        notes = [*_describe_card_differences(card, expected, videos), *notes]
    return videos, tuple(notes)


def _drop_stray_jpegs(files_by_kind: dict[str, Files]) -> tuple[dict[str, Files], list[str]]:
    """Return the files of a video without JPEG masks and maps that lie beside a PNG of their name.

    Older downloads of DUTS have such files. They are returned too.
    """
    kept = dict(files_by_kind)
    strays = []
    for kind in sorted(files_by_kind.keys() - {"img"}):
        kept[kind] = {}
        for stem, paths in files_by_kind[kind].items():
            pngs = {path[:-4] for path in paths if path.lower().endswith(".png")}
            jpegs = (path for path in paths if path.lower().endswith((".jpg", ".jpeg")))
            twins = [path for path in jpegs if path.rpartition(".")[0] in pngs]
            kept[kind][stem] = tuple(path for path in paths if path not in twins)
            strays += twins
    return kept, strays


def _choose_dense_videos(
    card: Card, split_files: SplitFiles, stride: int
) -> tuple[dict[str, dict[str, Files]], list[str]]:
    """Decide whether the stride needs a folder with more frames, such as `train_all_frames`.

    Returns:
        The files of each video in that folder (empty if it is missing or not needed), and notes.
    """
    denser = split_files.denser
    if denser is None:
        return {}, []
    if stride % card.step == 0:
        return {}, [f"{denser.root} is not used; --stride 1 imports its frames"]
    notes = [f"the frames are those of {denser.root}, the masks of {split_files.root}"]
    if sparse_videos := [video for video in split_files.videos if video not in denser.videos]:
        notes.append(f"not in {denser.root}, and so with fewer frames: {few(sparse_videos)}")
    return denser.videos, notes


def _describe_copy(videos: FramesByVideo) -> list[str]:
    """Return a note with one frame and its mask, for a copy in a layout that no card has."""
    for video, frames in videos.items():
        if labelled := [frame for frame in frames if frame.masks]:
            frame = labelled[len(labelled) // 2]
            pair = f"frame {frame.stem} of {video} has the mask {shorten_path(frame.masks[0])}"
            return [f"not the official layout; {pair}"]
    return []


def _collect_frames(
    rule: str, video: str, files_by_kind: dict[str, Files], download_dir: Path, stride: int
) -> tuple[list[ImportFrame], list[str]]:
    """Return the frames of a video with their masks, and notes on them."""
    image_files = [download_dir / path for paths in files_by_kind["img"].values() for path in paths]
    gt = [download_dir / path for paths in files_by_kind["gt"].values() for path in paths]
    frames = frame_names.sort_frames(image_files)
    notes = []
    if rule == "fbms" and gt:
        names = list(frames)
        (dat,) = gt  # FBMS has one index file, which lists the masks
        index = fbms.read_mask_index(dat, len(frames))
        masks_of: dict[str, tuple[Path, ...]] = {
            names[position]: (file, dat) for position, file in index.items()
        }
    else:
        masks = frame_pairing.match_files(frames, gt)
        if rule != "union":  # which has one mask per object
            masks.require_one_per_frame()  # raises DataError otherwise
        if masks.shift:
            notes.append(f"{video}: {masks.describe_shift('mask')}: paired in order")
        if masks.extra:
            notes.append(
                f"{video}: {counted(len(masks.extra), 'mask', 'match')} no frame by number"
            )
        masks_of = masks.files
    maps: dict[str, dict[str, Path]] = {}
    for kind in files_by_kind.keys() - {"img", "gt"}:
        files = [download_dir / path for paths in files_by_kind[kind].values() for path in paths]
        for name, file in frame_pairing.pair_files(frames, files, f"{kind} image").items():
            maps.setdefault(name, {})[kind] = file
    import_frames = [
        ImportFrame(frames[name], masks_of.get(name, ()), maps.get(name, {}))
        for name in frame_names.subsample_frames(list(frames), stride)
    ]
    for frame in import_frames:
        if rule != "lossy" and (mismatch := frame.describe_size_mismatch()):
            raise DataError(f"{mismatch}. Resize one of them.")
    return import_frames, notes


def _collect_stills(
    rule: str, files_by_kind: dict[str, Files], download_dir: Path
) -> tuple[list[ImportFrame], list[str]]:
    """Return still images with masks and other inputs, paired by file stem, and notes."""
    stills = []
    mismatches = []
    for stem, paths in files_by_kind["img"].items():
        for kind, files in files_by_kind.items():
            is_per_object = kind == "gt" and rule == "union"
            if len(twins := files.get(stem, ())) > 1 and not is_per_object:
                raise DataError(
                    f"{download_dir / twins[1]}: appears twice (also {twins[0]}). Remove one."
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
    notes = [
        f"{counted(count, 'image', 'have')} no {kind}" for kind, count in missing.items() if count
    ]
    if mismatches:
        notes.append(
            f"{counted(len(mismatches), 'image', 'are')} left out, because image and mask differ "
            f"in size (first: {mismatches[0]})"
        )
    return stills, notes


def _describe_card_differences(
    card: Card, split: CardSplit, videos: Mapping[str, list[ImportFrame]]
) -> Iterator[str]:
    """Yield the differences from the card; only the first few videos are named."""
    if card.kind == "image":
        count = len(videos[STILLS_KEY])
        if split.count not in (None, count):
            yield f"{counted(count, 'image')} instead of {split.count}"
        return
    missing = [video for video in split.videos if video not in videos]
    if missing:
        yield f"{len(missing)} of the {len(split.videos)} official videos are missing"
    elif not split.videos and split.count not in (None, len(videos)):
        yield f"{counted(len(videos), 'video')} instead of {split.count}"
    if split.videos and (extra_videos := [video for video in videos if video not in split.videos]):
        yield f"not in the official split: {few(extra_videos)}"
    if split.frames:
        yield from _truncate_notes(
            f"{video} has {counted(len(frames), 'frame')} instead of {split.videos[video]}"
            for video, frames in videos.items()
            if split.videos.get(video) not in (None, len(frames))
        )
    mask_counts = {video: sum(bool(f.masks) for f in frames) for video, frames in videos.items()}
    if card.annotation == "dense":
        yield from _truncate_notes(
            f"{video}: {counted(len(frames) - mask_counts[video], 'frame', 'have')} no mask"
            for video, frames in videos.items()
            if mask_counts[video] < len(frames)
        )
        return
    if not missing and split.masks not in (None, sum(mask_counts.values())):
        yield f"{counted(sum(mask_counts.values()), 'mask')} instead of {split.masks}"
    if without_masks := [video for video, count in mask_counts.items() if not count]:
        yield f"without any mask: {few(without_masks)}"


def _truncate_notes(notes: Iterator[str]) -> Iterator[str]:
    lines = list(notes)
    yield from lines[:MAX_NAMED_VIDEOS]
    if len(lines) > MAX_NAMED_VIDEOS:
        yield f"and {counted(len(lines) - MAX_NAMED_VIDEOS, 'more video')} like these"
