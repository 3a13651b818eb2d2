"""Pair masks, flow and maps with the frames of a video, by file name only.

`pair_files` returns one file per frame, and raises for any mismatch. It builds on `match_files`,
which returns mismatches instead, and on `match_names`, which has the rules.

A *group* is a sequence of digits: `cam3_0007` has the groups `3` and `0007`. A *column* is the
group at the same position in all names.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Generic

from vsodpipe.datasets.naming.frame_names import (
    DIGITS,
    P,
    are_times,
    extract_digit_groups,
    find_varying_columns,
    parse_frame_numbers,
)
from vsodpipe.errors import DataError, counted
from vsodpipe.io.text import make_name_key

_SPLIT_NUMBER = re.compile(r"[0-9]\|[0-9]")
"""A boundary, written as `|`, in the middle of a number."""


@dataclass(frozen=True)
class NameMatch:
    """Names matched to frames."""

    frames: dict[str, str]
    """Name -> frame."""
    extra: tuple[str, ...]
    """Names without a matching frame."""
    shift: int = 0
    """1 if the names are numbered from 1 and the frames from 0, -1 if vice versa, else 0."""


@dataclass(frozen=True)
class FileMatch(Generic[P]):
    """Files of one kind, such as masks or flow, matched to the frames of a video."""

    files: dict[str, tuple[P, ...]]
    """Frame -> its files."""
    extra: tuple[P, ...]
    """Files without a matching frame."""
    shift: int
    """See `NameMatch`."""

    def require_one_per_frame(self) -> dict[str, P]:
        """Return the file of each frame. Raises DataError if a frame has two."""
        for frame, files in self.files.items():
            if len(files) > 1:
                raise DataError(
                    f"{files[1]}: frame {frame} has two files (also {files[0].name}). Remove one."
                )
        return {frame: files[0] for frame, files in self.files.items()}

    def describe_shift(self, kind: str) -> str:
        """Describe the `shift` between the numbers of the files, such as 'mask', and the frames."""
        first, second = ("1", "0") if self.shift > 0 else ("0", "1")
        return f"the {kind}s are numbered from {first} and the frames from {second}"

    def check_numbers(self, kind: str) -> None:
        """Raise DataError if the files are numbered from 1 and the frames from 0, or vice versa."""
        if self.shift:
            folder = next(iter(self.files.values()))[0].parent
            raise DataError(f"{folder}: {self.describe_shift(kind)}. Use the same numbers.")


def pair_files(frames: Mapping[str, P], files: Iterable[P], kind: str) -> dict[str, P]:
    """Return the file, such as the mask, of every frame that has one.

    Raises DataError for a file without a frame, for two files of one frame, and for files numbered
    from 1 if the frames are numbered from 0.
    """
    matches = match_files(frames, files)
    matches.check_numbers(kind)
    if matches.extra:
        example = next(iter(frames), None)
        raise DataError(
            f"{min(matches.extra)}: {counted(len(matches.extra), kind, 'match')} no frame by "
            f"number. Expected names like that of frame {example}. Rename or remove them."
        )
    return matches.require_one_per_frame()


def match_files(frames: Iterable[str], files: Iterable[P]) -> FileMatch[P]:
    """Match files of one kind to frames; see `match_names`."""
    stems: dict[str, tuple[P, ...]] = {}
    for file in files:
        stems[file.stem] = (*stems.get(file.stem, ()), file)
    matches = match_names(frames, stems)
    files_of: dict[str, tuple[P, ...]] = {}
    for stem, frame in matches.frames.items():
        files_of[frame] = files_of.get(frame, ()) + stems[stem]
    return FileMatch(
        files_of, tuple(f for stem in matches.extra for f in stems[stem]), matches.shift
    )


def match_names(frames: Iterable[str], names: Iterable[str], *, stills: bool = False) -> NameMatch:
    """Match the `names` of masks, flow or maps to the frames of one video.

    A file has the name of its frame, possibly with the same text before or after all names
    (`clip_00000`, `00000_sal`, `00000.jpg`), or the same number (`0000`, `img_0`). The rule that
    matches most names is used. If there are as many names as frames, and all numbers are off by
    one, they are matched with a `shift`. Still images (`stills`) are not matched by number.
    Unicode normalisation does not matter.
    """
    frame_of = {make_name_key(frame): frame for frame in frames}
    name_of = {make_name_key(name): name for name in names}
    keys = list(name_of)
    shift = 0
    best_match = {key: key for key in keys if key in frame_of}
    # if some names equal those of frames, names of another form are stray files
    same_text = len({DIGITS.sub("", key) for key in keys}) == 1
    rules = [_match_by_text] if stills else [_match_by_text, _match_by_number]
    for rule in rules:
        if len(best_match) < len(keys) and (not best_match or same_text):
            matches = rule(frame_of, keys)
            # The text rule matches only `00000_1`; the number rule adds the object `00000_2`.
            is_wider = len(matches) == len(keys) and best_match.items() < matches.items()
            has_objects = is_wider and all(key != frame for key, frame in best_match.items())
            best_match = matches if has_objects else max(best_match, matches, key=_rank_match)
    if not stills and 1 < len(frame_of) == len(keys) > len(best_match):
        for offset in (1, -1):
            if matches := _match_with_shift(frame_of, keys, offset):
                best_match = matches
                shift = offset
    pairs = {name_of[key]: frame_of[frame] for key, frame in best_match.items()}
    return NameMatch(pairs, tuple(name for name in name_of.values() if name not in pairs), shift)


def _rank_match(matches: Mapping[str, str]) -> tuple[int, int]:
    """Return a sort key: the number of matched frames, then fewer names per frame."""
    return len(set(matches.values())), -len(matches)


def _match_by_text(frames: Collection[str], names: Sequence[str]) -> dict[str, str]:
    """Return name -> frame for names that all have the form `PREFIX + frame + SUFFIX`."""
    # Find possible (prefix, suffix) pairs: try every substring of a few names as a frame name.
    affixes: dict[tuple[str, str], None] = {}
    for name in names[:3]:  # one of them may be a stray file
        ends = range(len(name) + 1)
        parts = ((name[:a], name[a:b], name[b:]) for a in ends for b in ends if a < b)
        for prefix, frame, suffix in parts:
            if frame in frames and not _SPLIT_NUMBER.search(f"{prefix[-1:]}|{frame}|{suffix[:1]}"):
                affixes[prefix, suffix] = None
    candidates = []
    for prefix, suffix in affixes:
        stripped_names = {
            name: name[len(prefix) : len(name) - len(suffix)]
            for name in names
            if name.startswith(prefix) and name.endswith(suffix)
        }
        candidates.append(
            {name: frame for name, frame in stripped_names.items() if frame in frames}
        )
    return _choose_unique_best(candidates)


def _match_by_number(frames: Collection[str], names: Sequence[str]) -> dict[str, str]:
    """Return name -> frame for names that contain their frame's number, as `mask_7` for `007`.

    The number is one group of digits, or several adjacent groups for times. Each position in the
    names is tried. The result is empty if the match is ambiguous.
    """
    frame_groups = extract_digit_groups(frames)
    if not frame_groups:
        return {}
    columns = find_varying_columns(frame_groups.values())
    number_columns = slice(columns[0], columns[-1] + 1 or None)  # None: up to the last column
    by_number = {
        tuple(map(int, digits[number_columns])): frame for frame, digits in frame_groups.items()
    }
    if len(by_number) < len(frame_groups):  # two frames have the same number
        return {}
    column_count = columns[-1] + 1 - columns[0]
    name_groups = extract_digit_groups(names)
    candidates = []
    max_group_count = max(map(len, name_groups.values()), default=0)
    for groups_after_number in range(max_group_count):
        matches = {}
        for name, digits in name_groups.items():
            stop = len(digits) - groups_after_number
            if stop >= column_count:
                number = tuple(map(int, digits[stop - column_count : stop]))
                if number in by_number:
                    matches[name] = by_number[number]
        candidates.append(matches)
    best = _choose_unique_best(candidates)
    if len(set(best.values())) == len(frames):
        return best
    # In `00000_1` and `00000_2`, the second numbers would fit more frames, but are of objects.
    # So prefer the position whose digits are spelled as in the frames, with the same leading zeros.
    same_spelling = [
        matches
        for matches in candidates
        if len(matches) >= max(1, len(best))
        and all(
            set(frame_groups[frame][number_columns]) <= set(name_groups[n])
            for n, frame in matches.items()
        )
    ]
    return same_spelling[0] if len(same_spelling) == 1 else best


def _choose_unique_best(candidates: Sequence[dict[str, str]]) -> dict[str, str]:
    """Return the match with the most frames; an empty one if two are equally good."""
    ranked = sorted(candidates, key=_rank_match, reverse=True)
    if (
        len(ranked) > 1
        and _rank_match(ranked[0]) == _rank_match(ranked[1])
        and ranked[0] != ranked[1]
    ):
        return {}
    return ranked[0] if ranked else {}


def _match_with_shift(frames: Collection[str], names: Sequence[str], shift: int) -> dict[str, str]:
    """Match names whose numbers are all `shift` higher than those of the frames, or none."""
    if are_times(frames) or are_times(names):
        return {}
    by_number = {number: frame for frame, number in parse_frame_numbers(frames).items()}
    frame_of = {name: by_number.get(n - shift) for name, n in parse_frame_numbers(names).items()}
    matches = {name: frame for name, frame in frame_of.items() if frame is not None}
    return matches if len(set(matches.values())) == len(names) == len(frames) else {}
