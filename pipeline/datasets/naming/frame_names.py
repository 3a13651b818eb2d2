"""Frame order, and matching masks, flow and maps to frames, by file name only.

A frame has the name of its image, without the extension. `parse_frame_numbers` puts the frames of a
video in order, `match_names` finds the frames that other files belong to. Both need all names of a
video, as a single one does not show which of its digits are the frame number. `sort_frames` and
`match_files` do the same for paths, and `pair_files` also raises unless each file has its frame.

A *group* is a sequence of digits: `cam3_0007` has the groups `3` and `0007`. A *column* is the
group at the same position in all names.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import PurePath
from statistics import multimode
from typing import Generic, TypeVar

from vsodpipe.datasets.naming import dated_names
from vsodpipe.errors import DataError
from vsodpipe.io.text import make_name_key

P = TypeVar("P", bound=PurePath)

_DIGITS = re.compile(r"[0-9]+")
_PARTS = re.compile(r"([0-9]+)")
_SPLIT_NUMBER = re.compile(r"[0-9]\|[0-9]")
"""A boundary, written as `|`, in the middle of a number."""
_SECONDS = re.compile(r"([^0-9]*[0-9]+)(?:\.([0-9]+))?([^0-9]*)")
"""A name with one number, which may have decimals."""
_MIN_TIMESTAMP = 10**9
"""Numbers from this one on are Unix times, not frame numbers."""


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


def parse_frame_numbers(names: Iterable[str]) -> dict[str, int]:
    """Return the number of every frame of a video, in order; names without digits are left out.

    The number is the only group of digits that differs between names: 7 in `v2_cam3_0007_left`. If
    several differ, the names are times, such as `100.175304` or `20240131_235958_500`, and all
    groups together are the number.
    """
    normalised = _pad_decimals(dated_names.make_sortable(list(dict.fromkeys(names))))
    groups_of = _extract_varying_groups(normalised.values())
    # Pad each column to one width before joining the groups, so that `1_9` precedes `1_10`.
    widths = [max(map(len, column)) for column in zip(*groups_of.values(), strict=True)]
    numbered = {
        name: int("".join(map(str.zfill, groups_of[text], widths)))
        for name, text in normalised.items()
        if text in groups_of
    }
    return dict(sorted(numbered.items(), key=lambda pair: pair[1]))


def parse_video_name(stem: str) -> str:
    """Return the video of a file in a flat folder: `bear` for `bear_00000`; empty if none."""
    video, _, number = stem.rpartition("_")
    return video if number.isdecimal() else ""


def are_times(names: Iterable[str]) -> bool:
    """Return whether frames are named by time, so that their numbers do not show gaps.

    That is the case if several groups of digits differ, or if the numbers are as large as the
    seconds since 1970.
    """
    return any(
        len(groups) > 1 or int(groups[0]) >= _MIN_TIMESTAMP
        for groups in _extract_varying_groups(names).values()
    )


def find_series_boundary(names: Sequence[str]) -> tuple[str, str] | None:
    """Return the last frame of the first series and the first of the second; None for one series.

    Names such as `cam1_000`, `cam1_001`, `cam2_000`, `cam2_001` may be from two videos, or from one
    in parts: each value of the first group of digits has the same values of the second.
    """
    groups_of = _extract_varying_groups(names)
    columns = [set(map(int, column)) for column in zip(*groups_of.values(), strict=True)]
    if len(columns) != 2 or len(groups_of) < len(names) or all(map(_SECONDS.fullmatch, names)):
        return None
    series_numbers, frame_numbers = columns
    if len(series_numbers) * len(frame_numbers) != len(names):
        return None
    ordered = list(parse_frame_numbers(names))
    return ordered[len(frame_numbers) - 1], ordered[len(frame_numbers)]


def find_step_and_gaps(names: Sequence[str], usual: int = 1) -> tuple[int, list[tuple[str, str]]]:
    """Find the regular step between the frame numbers of a video, and where frames are missing.

    Args:
        names: The frames, in order.
        usual: The step to return if the names show none, as for a single frame or for times.

    Returns:
        The most frequent step, and the neighbours with another distance. The frames 0, 5, 10 and 20
        give `(5, [("10", "20")])`.
    """
    number_of = parse_frame_numbers(names)
    if are_times(names) or len(number_of) < len(names):
        return usual, []
    jumps = {(a, b): number_of[b] - number_of[a] for a, b in pairwise(names)}
    step = min(multimode(jumps.values()), default=usual)
    return step, [pair for pair, jump in jumps.items() if jump != step]


def _extract_digit_groups(names: Iterable[str]) -> dict[str, list[str]]:
    """Return the groups of digits in each name that has any, except those in random text.

    If the text between groups differs, as in `0001_jpg.rf.9c8f` and `0002_jpg.rf.b07d`, only the
    groups before and after it are used.
    """
    # text at even indices, digits at odd ones
    parts = {name: _PARTS.split(name) for name in names if _DIGITS.search(name)}
    texts_of_names = [pieces[::2] for pieces in parts.values()]  # group i follows text i
    groups_of = {name: pieces[1::2] for name, pieces in parts.items()}
    group_count = min(map(len, groups_of.values()), default=0)
    first_char, last_char = slice(1), slice(-1, None)

    def is_common(index: int, chars: slice = slice(None)) -> bool:
        """Return whether all names agree in these characters of their text number `index`."""
        return len({texts[index][chars] for texts in texts_of_names}) == 1

    # Count the groups at the start and at the end whose surrounding text is the same in all names.
    head = tail = 0
    while head < group_count and is_common(head) and is_common(head + 1, first_char):
        head += 1
    while head + tail < group_count and is_common(-tail - 1) and is_common(-tail - 2, last_char):
        tail += 1
    if head == tail == 0:
        return groups_of
    return {
        name: groups[:head] + groups[len(groups) - tail :] for name, groups in groups_of.items()
    }


def _find_varying_columns(groups: Collection[Sequence[str]]) -> list[int]:
    """Return the negative indices of the columns whose numbers differ; [-1] if none does."""
    columns = range(-min(map(len, groups)), 0)
    return [c for c in columns if len({int(digits[c]) for digits in groups}) > 1] or [-1]


def _extract_varying_groups(names: Iterable[str]) -> dict[str, list[str]]:
    """Return the groups of digits that differ between names; the last one if none does."""
    groups_of = _extract_digit_groups(names)
    columns = _find_varying_columns(groups_of.values()) if groups_of else []
    return {name: [groups[c] for c in columns] for name, groups in groups_of.items()}


def _pad_decimals(texts: dict[str, str]) -> dict[str, str]:
    """Pad decimals to the same length: `0.5` becomes `0.50` if there is also `0.25`.

    Consecutive numbers after a dot, as in `2.9`, `2.10`, are counters and not decimals.
    """
    parts = {name: _SECONDS.fullmatch(text) for name, text in texts.items()}
    decimals = [match[2] or "" for match in parts.values() if match]
    widths = set(map(len, decimals))
    if len(decimals) < len(texts) or len(widths) < 2:
        return texts
    values = {int(text) for text in decimals if text}
    are_counters = 0 not in widths and max(values) - min(values) < len(values)
    if are_counters:
        return texts
    width = max(widths)
    padded_texts = {}
    for name, match in parts.items():
        if match:
            whole_part, fraction, suffix = match.groups(default="")
            padded_texts[name] = f"{whole_part}.{fraction.ljust(width, '0')}{suffix}"
    return padded_texts


def sort_frames(files: Iterable[P]) -> dict[str, P]:
    """Return the frames of a video by name, in order.

    Raises DataError for a file name without a number, and for two files with the same number.
    """
    paths = list(files)
    stems = {path.stem: path for path in paths}
    number_of = parse_frame_numbers(stems)
    if unnumbered := next((path for path in paths if path.stem not in number_of), None):
        raise DataError(
            f"{unnumbered}: expected a frame number in the file name. Rename the frames."
        )
    seen: dict[int, P] = {}
    for path in paths:
        first = seen.setdefault(number_of[path.stem], path)
        if first is not path:
            number = number_of[path.stem]
            raise DataError(
                f"{path}: frame {number} appears twice (also {first.name}). Remove one. Put masks, "
                "and frames of another camera, into a separate folder."
            )
    return {name: stems[name] for name in number_of}


def subsample_frames(names: Sequence[str], stride: int) -> list[str]:
    """Return the frames whose numbers are `stride` apart; for times, every `stride`-th frame."""
    number_of = parse_frame_numbers(names)
    positions = range(len(number_of)) if are_times(names) else number_of.values()
    first = next(iter(positions), 0)
    return [
        name
        for name, position in zip(number_of, positions, strict=True)
        if not (position - first) % stride
    ]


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
    same_text = len({_DIGITS.sub("", key) for key in keys}) == 1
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
    """Return name -> frame for names like `PREFIX + frame + SUFFIX`, with the same affixes in
    all.
    """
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
    frame_groups = _extract_digit_groups(frames)
    if not frame_groups:
        return {}
    columns = _find_varying_columns(frame_groups.values())
    number_columns = slice(columns[0], columns[-1] + 1 or None)  # None: up to the last column
    by_number = {
        tuple(map(int, digits[number_columns])): frame for frame, digits in frame_groups.items()
    }
    if len(by_number) < len(frame_groups):  # two frames have the same number
        return {}
    column_count = columns[-1] + 1 - columns[0]
    name_groups = _extract_digit_groups(names)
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
            f"{min(matches.extra)}: {len(matches.extra)} {kind}s match no frame by number. "
            f"Expected names like that of frame {example}. Rename or remove them."
        )
    return matches.require_one_per_frame()
