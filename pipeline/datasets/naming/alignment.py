"""Find masks, flow or maps whose names prove that they are listed with a wrong frame.

The entry point is `find_misplaced`. It takes a *column*: the path of each image with the path of
its file of one kind. A file is misplaced only if it is named after another image of the column,
or of the folder of its image. Names that have nothing to do with those of the images prove nothing.
"""

import posixpath
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import combinations, pairwise
from typing import NamedTuple

from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.datasets.naming.neighbours import NeighbourIndex, extract_prefix
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.io import images

Column = Mapping[str, str | None]
"""Path of an image -> path of its file, if it has one. Paths have forward slashes."""
_ListNeighbours = Callable[[str], list[str]]
"""Returns the stems of all images on the disk that are in the sequence of a path."""
_SEPARATOR = re.compile(r"[-_. ]")


class Misplaced(NamedTuple):
    """The `file` that is listed with `image`."""

    image: str
    file: str
    owner: str
    """The image after which the file is named, or an image of that video."""
    is_of_other_video: bool


class _Sequence(NamedTuple):
    """The images of a folder that are named alike."""

    folder: str
    prefix: str
    """The text before their numbers, which in a flat folder is the name of their video."""


def find_misplaced(
    column: Column, kind: str, locate: Callable[[str], str] = str
) -> list[Misplaced]:
    """Return the misplaced files of a `kind`, such as gt, in the order of the column.

    `locate` returns the place on the disk of a path of the column.
    """
    sequences: dict[_Sequence, list[str]] = {}
    for image in column:
        sequences.setdefault(_get_sequence(image), []).append(image)
    index = NeighbourIndex()

    def list_neighbours(path: str) -> list[str]:
        return index.list_stems(locate(path))

    found = {e.image: e for e in _compare_frames(column, sequences, kind, list_neighbours)}
    found |= {entry.image: entry for entry in _compare_videos(column, sequences)}
    return [found[image] for image in column if image in found]


def _get_stem(path: str) -> str:
    return posixpath.splitext(path.rpartition("/")[2])[0]


def _get_sequence(path: str) -> _Sequence:
    return _Sequence(path.rpartition("/")[0], extract_prefix(_get_stem(path)))


def _compare_frames(
    column: Column,
    sequences: Mapping[_Sequence, Sequence[str]],
    kind: str,
    list_neighbours: _ListNeighbours,
) -> Iterator[Misplaced]:
    """Yield the files that are named after another image in the folder of their own image."""
    by_folder: dict[str, list[Sequence[str]]] = {}
    for sequence, paths in sequences.items():
        by_folder.setdefault(sequence.folder, []).append(paths)
    for folder_sequences in by_folder.values():
        folder_images = [image for paths in folder_sequences for image in paths]
        if all(_get_stem(column[image] or image) == _get_stem(image) for image in folder_images):
            continue
        folder_owners = _find_owners(folder_images, column)
        for paths in folder_sequences:
            folder, suffix = posixpath.dirname(paths[0]), posixpath.splitext(paths[0])[1]
            on_disk = [posixpath.join(folder, stem + suffix) for stem in list_neighbours(paths[0])]
            owners = _find_owners([*on_disk, *paths], column) | folder_owners
            files = _list_own_files(paths, column, kind)
            misplaced = [
                Misplaced(image, file, owners[image], is_of_other_video=False)
                for image, file in files.items()
                if image in owners
            ]
            if misplaced and not _has_own_numbering(files, kind, list_neighbours):
                yield from misplaced


def _find_owners(paths: Sequence[str], column: Column) -> dict[str, str]:
    """Return image -> the other one among the images `paths` after which its file is named."""
    by_stem = {_get_stem(image): image for image in paths}
    stems = {image: _get_stem(file) for image in paths if (file := column.get(image))}
    frame_by_stem = frame_pairing.match_names(by_stem, stems.values()).frames
    # A few numbers of unrelated names, such as IDs of annotations, fit a frame by chance.
    if 2 * len(frame_by_stem) <= len(set(stems.values())):
        frame_by_stem = {stem: stem for stem in stems.values() if stem in by_stem}
    return {
        image: by_stem[frame_by_stem[stem]]
        for image, stem in stems.items()
        if frame_by_stem.get(stem, _get_stem(image)) != _get_stem(image)
    }


def _list_own_files(paths: Sequence[str], column: Column, kind: str) -> dict[str, str]:
    """Return image -> file in the order of the frames, except flow that an end frame borrows."""
    ordered = sorted(paths, key=images.natural_key)
    files = {image: file for image in ordered if (file := column[image])}
    if kind == "flow" and len(ordered) > 1:  # with N - 1 flows, two frames share one
        for end, neighbour in ((0, 1), (-1, -2)):
            if files.get(ordered[end]) == files.get(ordered[neighbour]):
                files.pop(ordered[end], None)
    return files


def _has_own_numbering(
    files: Mapping[str, str], kind: str, list_neighbours: _ListNeighbours
) -> bool:
    """Return whether the files of a sequence count in another way than its images.

    Masks may count from 1 or in other steps, and flow may be named after the second frame of its
    pair. That is no explanation if the folder has a file for each image under the image's number,
    or if files are missing, since a list of zipped folders then looks the same.
    """
    first_image, first_file = next(iter(files.items()))
    if any(_get_sequence(file) != _get_sequence(first_file) for file in files.values()):
        return False
    all_images, all_files = list_neighbours(first_image), list_neighbours(first_file)
    if kind == "flow" and 0 < len(all_files) == len(all_images) - 1:
        listed = {(_get_stem(image), _get_stem(file)) for image, file in files.items()}
        forward, backward = [*all_files, all_files[-1]], [all_files[0], *all_files]
        return any(listed <= set(zip(all_images, way, strict=True)) for way in (forward, backward))
    if all_images and len(all_files) != len(all_images):
        return False
    image_numbers = _list_numbers(files.keys())
    file_numbers = _list_numbers(files.values())
    if not len(image_numbers) == len(file_numbers) == len(files):
        return False
    offsets = {file - image for image, file in zip(image_numbers, file_numbers, strict=True)}
    steps = {second - first for first, second in pairwise(file_numbers)}
    if len(offsets) > 1 and (len(steps) > 1 or min(steps) < 1):
        return False
    matches = frame_pairing.match_names(all_images, all_files)
    return not all_images or bool(matches.shift) or set(matches.frames.values()) != set(all_images)


def _list_numbers(paths: Collection[str]) -> list[int]:
    """Return the number of each path that has one."""
    stems = list(map(_get_stem, paths))
    numbers = frame_names.parse_frame_numbers(stems)
    return [numbers[stem] for stem in stems if stem in numbers]


def _compare_videos(
    column: Column, sequences: Mapping[_Sequence, Sequence[str]]
) -> Iterator[Misplaced]:
    """Yield the files whose folders or prefix name another video rather than their own."""
    places = {image: _get_sequence(file) for image, file in column.items() if file}
    video_words = {sequence: _list_words(sequence) for sequence in sequences}
    by_word: dict[str, list[_Sequence]] = {}
    for sequence, words in video_words.items():
        for word in words:
            by_word.setdefault(word, []).append(sequence)
    place_words = {
        place: {_find_longest_part(word, by_word) for word in _list_words(place)}
        for place in set(places.values())
    }
    # What the paths of all files have, such as the folder `train`, names no video.
    common_words = set.intersection(*place_words.values()) if len(place_words) > 1 else set()

    def find_owner(sequence: _Sequence, place: _Sequence) -> _Sequence | None:
        words = place_words[place] - common_words
        own_words = words & video_words[sequence]
        for word in sorted(words - own_words):
            for other in by_word.get(word, ()):
                is_named = not place_words[place].isdisjoint(_get_names(other))
                if is_named and own_words <= video_words[other]:
                    return other
        return None

    for sequence, paths in sequences.items():
        for place in {places[image] for image in paths if image in places}:
            if (owner := find_owner(sequence, place)) is None:
                continue
            # A variant of a video, such as bear_blurred, may share the files of the original.
            name_pairs = zip(_get_names(owner), _get_names(sequence), strict=True)
            is_variant = all(original in name for original, name in name_pairs)
            shared_files = {column[image] for image in sequences[owner]} if is_variant else set()
            for image in paths:
                file = column[image]
                if file and places[image] == place and file not in shared_files:
                    yield Misplaced(image, file, sequences[owner][0], is_of_other_video=True)


def _list_words(sequence: _Sequence) -> set[str]:
    """Return the folders and the prefix of a sequence that may name a video."""
    return set(map(_strip_kind, (*sequence.folder.split("/"), sequence.prefix))) - {""}


def _get_names(sequence: _Sequence) -> tuple[str, str]:
    """Return what may be a video's name: its innermost folder not called like RGB, and prefix."""
    names = [name for name in map(_strip_kind, sequence.folder.split("/")) if name]
    return names[-1] if names else "", _strip_kind(sequence.prefix)


def _strip_kind(name: str) -> str:
    """Return a name without the words for a kind of file: `bear` for `bear_rgb` and `gt-bear`."""
    if name.lower() in folders.KIND_OF:
        return ""
    parts = _SEPARATOR.split(name.partition("_FLOW")[0])
    return "_".join(part for part in parts if part.lower() not in folders.KIND_OF)


def _find_longest_part(word: str, known_words: Collection[str]) -> str:
    """Return the longest of `known_words` within `word`, as `bear` in `bear_v2`; else `word`."""
    parts = word.split("_")
    runs = ("_".join(parts[start:stop]) for start, stop in combinations(range(len(parts) + 1), 2))
    return max((run for run in runs if run in known_words), key=len, default=word)
