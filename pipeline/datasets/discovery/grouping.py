"""Warn if frames may have been grouped into the wrong videos, and show a pattern that says it.

Nothing here changes the grouping. Videos that the user has named with a pattern are not checked.
"""

import math
import os
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress

from PIL import Image

from vsodpipe.datasets.discovery import advice, matching
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.naming import frame_names
from vsodpipe.datasets.pixels import pixel_measures
from vsodpipe.errors import DataError, few, shell, use_slashes
from vsodpipe.io import images
from vsodpipe.io.files import shorten_path

MIN_CLIP_FRAMES = 3
"""Frames that have to share a prefix to count as a clip."""
MAX_CLASSES = 40
"""Distinct values up to which an image may be a class map."""
MAX_CLASS_MAP_BYTES = 0.3
"""Bytes for each pixel above which a PNG file is no class map, so that it is not decoded."""
_SPLITS = ("train", "val", "valid", "test")
_LAST_NUMBER = re.compile(r"(.*?)[0-9]+((?:[^0-9]+[0-9]+bit)?[^0-9]*)")
"""Splits a name at its last number, which is not the 8 of `_leftImg8bit`."""
_TIME = re.compile(r"(?<!\d)(\d\d?([-_:.h])\d\d[-_:.m]\d\d|\d{8}[-_T ]\d{4}|\d+\.\d+$|\d{10})")
"""A date or a time in a name, whose leading numbers change within one video."""


def list_warnings(videos: Sequence[FoundVideo]) -> Iterator[str]:
    guessed_videos = [video for video in videos if video.frames and not video.pattern]
    for video in guessed_videos:
        if warning := _describe_series(video) or _describe_prefixes(video):
            yield warning
    yield from _describe_class_maps(guessed_videos)
    splits = [video for video in guessed_videos if video.name.lower() in _SPLITS]
    frame_counts = Counter(frame.name for video in splits for frame in video.frames)
    if len(splits) > 1 and max(frame_counts.values()) == 1:
        yield _describe_splits(splits)


def _list_files(*videos: FoundVideo) -> list[str]:
    return [str(frame.img) for video in videos for frame in video.frames]


def _reads_all(pattern: str, files: Sequence[str]) -> bool:
    return sum(map(len, advice.try_frame_pattern(pattern).values())) == len(files)


def _describe_series(video: FoundVideo) -> str:
    """Return a warning for names such as `cam1_000` and `cam2_000`; empty for others."""
    boundary = frame_names.find_series_boundary([frame.name for frame in video.frames])
    if not boundary:
        return ""
    files = _list_files(video)
    template = advice.build_template(files, ())
    varying_columns = [n for n, column in enumerate(template.columns) if len(set(column)) > 1]
    candidates = (template.format(n, second_number="{video}") for n in reversed(varying_columns))
    working = [advice.quote_pattern(text) for text in candidates if _reads_all(text, files)]
    remedy = f"name them as {' or as '.join(working)}" if working else "give each a folder."
    return (
        f"{video.path}: frame {boundary[0]} is followed by {boundary[1]}. If these are two "
        f"videos, {remedy}"
    )


def _list_prefixes(video: FoundVideo) -> list[str]:
    """Return the texts before the frame number that several frames share."""
    stems = [frame.img.stem for frame in video.frames]
    if all(map(_TIME.search, stems)):
        stems = [re.sub(r"(?i)\d+|\b[AP]M\b", "0", stem) for stem in stems]
    counts = Counter(match[1] for match in map(_LAST_NUMBER.fullmatch, stems) if match)
    return [prefix for prefix, count in counts.items() if count >= MIN_CLIP_FRAMES]


def _find_pattern(video: FoundVideo) -> str:
    """Return a pattern that reads the frames, with a video for each prefix; empty without one."""
    files = _list_files(video)
    first = video.frames[0].img
    match = _LAST_NUMBER.fullmatch(first.stem)
    if match is None:
        return ""
    has_clips = len(_list_prefixes(video)) > 1
    starts = ("{video}_", "{video}-", "{video}") if has_clips else (match[1],)
    folder = use_slashes(str(first.parent))
    candidates = (f"{folder}/{start}{{frame}}{match[2]}{first.suffix}" for start in starts)
    return next((text for text in candidates if _reads_all(text, files)), "")


def _describe_prefixes(video: FoundVideo) -> str:
    prefixes = _list_prefixes(video)
    if len(prefixes) < 2:
        return ""
    pattern = _find_pattern(video)
    remedy = f"name them as {advice.quote_pattern(pattern)}" if pattern else "give each a folder."
    return (
        f"{video.path}: is read as one video, but its files begin with {few(prefixes, 3)}. If "
        f"these are separate videos, {remedy}"
    )


def _describe_class_maps(videos: Sequence[FoundVideo]) -> Iterator[str]:
    """Yield a warning for each video of class maps that is as long as a video of frames."""
    by_length: dict[int, list[FoundVideo]] = {}
    for video in videos:
        if len(video.frames) > 1 and not video.has_masks:
            by_length.setdefault(len(video.frames), []).append(video)
    for group in (group for group in by_length.values() if len(group) > 1):
        label_videos = {video.url: video for video in group if _shows_class_maps(video)}
        others = [video for video in group if video.url not in label_videos]
        for labels in label_videos.values() if others else ():
            twin = max(others, key=lambda v: len(os.path.commonprefix([v.name, labels.name])))
            arguments = shell(shorten_path(twin.path), "--masks", shorten_path(labels.path))
            yield (
                f"{labels.path}: is read as a video, but its images look like class maps. If they "
                f"are the masks of {twin.name}, name them as in {arguments}"
            )


def _shows_class_maps(video: FoundVideo) -> bool:
    """Return whether sampled frames have only a few values. Binary masks have their own warning."""
    with suppress(DataError, OSError):  # reported when the video is read
        for frame in images.sample_evenly(video.frames, 3):
            suffix = frame.img.suffix.lower()
            if suffix in images.JPEG_SUFFIXES:
                return False
            pixels = math.prod(images.image_size(frame.img))
            if suffix == ".png" and frame.img.stat().st_size > 1000 + MAX_CLASS_MAP_BYTES * pixels:
                return False
            image = images.read_image(frame.img)
            colours = Image.fromarray(image).getcolors(MAX_CLASSES) or ()
            if len(colours) < 2 or (len(colours) == 2 and pixel_measures.count_levels(image) == 2):
                return False
        return True
    return False


def _describe_splits(splits: Sequence[FoundVideo]) -> str:
    """Return the warning that folders such as train and test may hold parts of one video."""
    names = [video.name for video in splits]

    def infer_pattern(files: Sequence[str]) -> str:
        template = advice.build_template(files, names)
        pattern = template.format(template.guess_frame_column(), second_number="*")
        return pattern.replace("{video}", "*")

    all_masks = [video.masks for video in splits if video.masks]
    masks = [found.origins.get(file, file) for found in all_masks for file in found.list_files()]
    frames = infer_pattern(_list_files(*splits))
    remedy = f"with {advice.quote_pattern(frames)}"
    works = _reads_all(frames, _list_files(*splits))
    if masks and len(set(masks)) == len(masks):  # an export of several frames needs no pattern
        remedy += f" --masks {advice.quote_pattern(infer_pattern(masks))}"
        numbers = [e.frame for files in advice.try_frame_pattern(frames).values() for e in files]
        works &= bool(
            matching.try_label_pattern(infer_pattern(masks), {"": [""]}, lambda _: numbers)
        )
    return (
        f"{few(names)} are read as separate videos. If the frames of one clip are dealt out to "
        f"these splits, join them {remedy if works else 'in one folder.'}"
    )
