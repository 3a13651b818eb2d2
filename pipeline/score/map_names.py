"""Pair the file names of saliency maps with frames; `match_maps` lists the accepted names."""

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from vsodpipe.datasets.discovery import advice
from vsodpipe.datasets.discovery.matching import try_label_pattern
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.errors import DataError
from vsodpipe.io.text import make_name_key
from vsodpipe.manifest.schema import Frame, Split

Title = tuple[str, str]
"""Video and frame name."""


@dataclass(frozen=True)
class Candidates:
    """Frames, and the maps that may belong to them."""

    frames: dict[Title, Frame]
    maps: dict[str, list[str]]
    """The part of a map's name after the video -> the paths of such maps."""
    is_one_video: bool


def group_by_video(split: Split, keys: Mapping[str, str]) -> Iterator[Candidates]:
    """Yield the candidates of each video, and last those of maps that name no video.

    `keys` has the result of `make_key` for the path of each map.
    """
    videos = {normalise_name(video.name): video for video in split.videos}
    stems = {
        key: {stem for frame in video.frames for stem in _list_stems(frame)}
        for key, video in videos.items()
    }
    are_stills = all(len(v.frames) == 1 and v.frames[0].name == v.name for v in split.videos)
    by_video: dict[str, dict[str, list[str]]] = {key: {} for key in videos}
    without_video: dict[str, list[str]] = {}
    # An export replaces the dots of a name, which some loaders take for its end.
    dotted = {normalise_name(key.replace(".", "-")): key for key in videos}
    dotted = {exported: key for exported, key in dotted.items() if exported not in videos}
    for name, key in keys.items():
        key = "/".join(_restore_dots(part, dotted) for part in key.split("/"))
        owners = _find_owners(key, stems, are_stills)
        for owner, rest in owners:
            by_video[owner].setdefault(rest, []).append(name)
        if not owners:
            without_video.setdefault(key.replace("/", "_"), []).append(name)
    for key, video in videos.items():
        if by_video[key]:
            frames = {(video.name, frame.name): frame for frame in video.frames}
            yield Candidates(
                frames, _strip_video(key, by_video[key], stems[key]), is_one_video=True
            )
    if without_video and (are_stills or not any(by_video.values())):  # else of other videos
        yield Candidates(_find_unique_frames(split), without_video, is_one_video=len(videos) == 1)


def _restore_dots(name: str, dotted: Mapping[str, str]) -> str:
    """Return `VIDEO` or `VIDEO_FRAME` with the original name that `dotted` has for the video."""
    video, _, frame = name.rpartition("_")
    return dotted.get(name) or (f"{dotted[video]}_{frame}" if video in dotted else name)


def _strip_video(
    video: str, maps: dict[str, list[str]], stems: Collection[str]
) -> dict[str, list[str]]:
    """Return `maps` by their numbers alone, if all are VIDEO_NUMBER and differ from the `stems`.

    Otherwise the 10 of `cars10_00001` could be taken for the number of the frame `cars10_10`.
    """
    numbered = re.compile(rf"{re.escape(video)}_[0-9]+")
    if all(stem in stems for stem in maps) or not all(map(numbered.fullmatch, maps)):
        return maps
    return {stem.rpartition("_")[2]: names for stem, names in maps.items()}


def _find_owners(
    key: str, stems: Mapping[str, Collection[str]], are_stills: bool
) -> list[tuple[str, str]]:
    """Return the videos that a map's `key` may name, each with the rest of the key.

    `stems` has the names of the frames of each video.
    """
    video, _, stem = key.rpartition("/")
    if video in stems:
        return [(video, stem)]
    if are_stills:
        return []
    flat = key.replace("/", "_")
    underscores = (i for i, letter in enumerate(flat) if letter == "_")
    owners = [(flat[:i], flat[i + 1 :]) for i in underscores if flat[:i] in stems]
    # car_2_00000 belongs to car_2, not car, unless both have such a frame
    return [(owner, rest) for owner, rest in owners if rest in stems[owner]] or owners[-1:]


def _find_unique_frames(split: Split) -> dict[Title, Frame]:
    """Return the frames whose names no other frame of the dataset has."""
    frames = {(video.name, frame.name): frame for video in split.videos for frame in video.frames}
    counts = Counter(stem for frame in frames.values() for stem in _list_stems(frame))
    return {
        title: frame
        for title, frame in frames.items()
        if all(counts[stem] == 1 for stem in _list_stems(frame))
    }


def pair_with_frames(folder: Path, candidates: Candidates) -> Iterator[tuple[str, Title]]:
    """Yield maps with their frames, comparing the names of frames, masks or images.

    Raises DataError, which names `folder`, if the maps are numbered from another start.
    """
    maps = candidates.maps
    best = frame_pairing.FramesByName({}, ())
    titles: dict[str, Title] = {}
    for count in (1, 2, 3):  # names of frames, of masks, of images
        by_stem = {_list_stems(f)[:count][-1]: title for title, f in candidates.frames.items()}
        matching = frame_pairing.match_names(by_stem, maps, stills=not candidates.is_one_video)
        if len(matching.frames) > len(best.frames) or (best.shift and not matching.shift):
            best = matching
            titles = by_stem
    if best.shift:
        stem, frame = next(reversed(best.frames.items()))
        first, second = ("1", "0") if best.shift > 0 else ("0", "1")
        files = [str(folder / name) for names in maps.values() for name in names]
        template = advice.build_template(files, {titles[frame][0]}, str(folder))
        pattern = template.format(template.guess_frame_column(), best.shift)
        video = titles[frame][0]
        frames = [name for _, name in titles.values()]
        works = try_label_pattern(pattern, {video: [video]}, lambda _: frames)
        alternative = f", or name them as {advice.quote_pattern(pattern)}" if works else "."
        raise DataError(
            f"{folder}: the maps are numbered from {first}, but the frames from {second}: "
            f"{maps[stem][0]} is the last map, {'/'.join(titles[frame])} the last frame. "
            f"Rename the maps{alternative}"
        )
    for stem, frame in best.frames.items():
        yield from ((name, titles[frame]) for name in maps[stem])


def _list_stems(frame: Frame) -> list[str]:
    """Return the possible names of a frame's map, without suffix."""
    paths = (PurePosixPath(path).stem for path in (frame.gt, frame.img) if path)
    return list(dict.fromkeys(map(normalise_name, (frame.name, *paths))))


def make_key(name: str, official: Callable[[str], str]) -> str:
    """Return `video/frame` for the relative path of a map, and `a_b/frame` for `a/b/frame`.

    `official` returns the official name of a video that is renamed in re-packed copies.
    """
    path = PurePosixPath(name)
    start, underscore, frame = path.stem.rpartition("_")
    stem = f"{official(start)}_{frame}" if underscore else path.stem
    video = "_".join(normalise_name(official(part)) for part in path.parts[:-1])
    return f"{video}/{normalise_name(stem)}" if video else normalise_name(stem)


def normalise_name(name: str) -> str:
    """Normalise a name: `Select-0616` becomes `select_0616`."""
    return re.sub(r"[-_ ]+", "_", make_name_key(name)).lower()
