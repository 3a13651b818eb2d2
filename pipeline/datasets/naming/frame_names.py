"""Find the frame numbers in file names, and so the order of a video's frames.

A frame has the name of its image, without the extension. The entry points are `parse_frame_numbers`
for names and `sort_frames` for paths. Both need all names of a video, as a single name does not
show which of its digits are the frame number.

Dates and 12-hour times are rewritten first: `make_sortable` gives `clip 31-12-2025 1.05.12 PM` a
sort key that starts with `20251231` and ends with `13.05.12`. No file is renamed.

A *group* is a sequence of digits: `cam3_0007` has the groups `3` and `0007`. A *column* is the
group at the same position in all names.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import date
from itertools import pairwise
from pathlib import PurePath
from statistics import multimode

from vsodpipe.errors import DataError

DIGITS = re.compile(r"[0-9]+")
_PARTS = re.compile(r"([0-9]+)")
_SECONDS = re.compile(r"([^0-9]*[0-9]+)(?:\.([0-9]+))?([^0-9]*)")
"""A name with one number, which may have decimals."""
_MIN_TIMESTAMP = 10**9
"""Numbers from this one on are Unix times, not frame numbers."""
_MONTHS = "jan feb mar apr may jun jul aug sep oct nov dec".split()


def parse_frame_numbers(names: Iterable[str]) -> dict[str, int]:
    """Return the number of every frame of a video, in order; names without digits are left out.

    The number is the only group of digits that differs between names: 7 in `v2_cam3_0007_left`. If
    several differ, the names are times, such as `100.175304` or `20240131_235958_500`, and all
    groups together are the number.
    """
    normalised = _pad_decimals(make_sortable(list(dict.fromkeys(names))))
    groups_of = _extract_varying_groups(normalised.values())
    # Pad each column to one width before joining the groups, so that `1_9` precedes `1_10`.
    widths = [max(map(len, column)) for column in zip(*groups_of.values(), strict=True)]
    numbered = {
        name: int("".join(map(str.zfill, groups_of[text], widths, strict=True)))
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
    parts = {name: _PARTS.split(name) for name in names if DIGITS.search(name)}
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


def _extract_varying_groups(names: Iterable[str]) -> dict[str, list[str]]:
    """Return the groups of digits that differ between names; the last one if none does."""
    groups_of = _extract_digit_groups(names)
    columns = range(-min(map(len, groups_of.values()), default=0), 0)
    varying = [c for c in columns if len({int(groups[c]) for groups in groups_of.values()}) > 1]
    return {name: [groups[c] for c in varying or [-1]] for name, groups in groups_of.items()}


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


def sort_frames[P: PurePath](files: Iterable[P]) -> dict[str, P]:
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


_MONTH = re.compile(
    rf"(?<![a-z])({'|'.join(_MONTHS)})(?:uary|ruary|ch|il|e|y|ust|tember|ober|ember)?(?![a-z]),?",
    re.IGNORECASE,
)
"""An English month, short or in full. Group 1 has its first three letters."""

_DATE = re.compile(
    r"(?<![0-9])(?:"
    r"(?P<first>[0-9]{1,4})(?P<sep>[-._ ])(?P<second>[0-9]{1,2})(?P=sep)(?P<third>[0-9]{1,4})"
    r"|(?P<compact>[0-9]{8})"
    r")(?![0-9])"
    r"(?!\s?[ap]m)",  # not the time `10-05-22 PM`
    re.IGNORECASE,
)
"""A date of three numbers, as `31-12-2025`, or a compact one, as `20251231`."""

_CLOCK = re.compile(
    r"(?<![0-9])(?P<hour>[0-9]{1,2})"
    r"(?P<minutes_seconds>(?:(?P<sep>[-.:_h ]?)[0-5][0-9](?:(?P=sep)[0-5][0-9])?)?)"  # optional
    r"[\s._-]*(?P<a_or_p>[ap])\.?\s?m(?![a-z])",
    re.IGNORECASE,
)
"""A 12-hour time, such as `3pm`, `1:05 a.m.` or `1.05.12 PM`."""

_LEADING_AM_PM = re.compile("(?:(?P<am>上午|午前|오전)|下午|午後|오후) ?(?P<time>[0-9][-.:0-9]*)")
"""AM and PM before the time, as in Chinese, Japanese and Korean screenshot names."""


@dataclass(frozen=True)
class _Timeline:
    """The dates of all frames under one order of year, month and day."""

    span: int
    """Days between the first and the last frame."""
    names: list[str]
    """The frames, sorted by date."""
    dates: dict[str, date]


def make_sortable(names: Sequence[str]) -> dict[str, str]:
    """Return frame name -> sort key, which starts with the date (YYYYMMDD) and has a 24-hour time.

    Dates or times that only some names have are left alone. Dates may start with the year, month or
    day: the order with the shortest time between the first and the last frame is used. Raises
    DataError if two such orders would sort the frames differently.
    """
    texts = {name: _normalise_words(name) for name in names}
    return _convert_to_24_hours(_move_dates_to_front(texts))


def _normalise_words(name: str) -> str:
    """Rewrite the words of dates and times: `Dec` becomes `12`, and `下午1.05` `1.05 PM`."""

    def append_am_pm(match: re.Match[str]) -> str:
        return match["time"] + (" AM" if match["am"] else " PM")

    def number_month(match: re.Match[str]) -> str:
        month = _MONTHS.index(match[1].lower()) + 1
        return f"{month:02d}"

    return _MONTH.sub(number_month, _LEADING_AM_PM.sub(append_am_pm, name))


def _move_dates_to_front(texts: dict[str, str]) -> dict[str, str]:
    """Move the date to the start of each sort key in `texts` (name -> key), if all have a date."""
    matches = {name: match for name, text in texts.items() if (match := _find_date(text))}
    if len(matches) < len(texts):
        return texts
    candidates = []
    for order in ("ymd", "dmy", "mdy"):
        dates = {name: day for name, match in matches.items() if (day := _parse_date(match, order))}
        if len(dates) == len(texts) > 0:
            span = (max(dates.values()) - min(dates.values())).days
            candidates.append(_Timeline(span, sorted(dates, key=dates.__getitem__), dates))
    if not candidates:
        return texts
    best = min(candidates, key=lambda candidate: candidate.span)
    if any(timeline.span == best.span and timeline.names != best.names for timeline in candidates):
        raise DataError(
            f"{best.names[0]}, {best.names[-1]}: the dates in these names may start with the day "
            "or the month. Rename the frames with the year first, such as 2025-12-31."
        )
    return {
        name: f"{day:%Y%m%d}|{_remove_match(matches[name])}" for name, day in best.dates.items()
    }


def _find_date(text: str) -> re.Match[str] | None:
    """Return the part that may be a date; if there are several, one with a four-digit year."""

    def measure_longest_number(match: re.Match[str]) -> int:
        return max(map(len, match.groups(default="")))

    return max(_DATE.finditer(text), key=measure_longest_number, default=None)


def _remove_match(match: re.Match[str]) -> str:
    """Return the searched text with `|` in place of the match, which keeps nearby numbers apart."""
    return f"{match.string[: match.start()]}|{match.string[match.end() :]}"


def _parse_date(match: re.Match[str], order: str) -> date | None:
    """Read a match of `_DATE` in an `order` such as `dmy`; None if that gives no plausible date."""
    digits = match["compact"]  # eight digits without separators
    first_width = 4 if order == "ymd" else 2
    parts = (match["first"], match["second"], match["third"])
    if digits:
        parts = (
            digits[:first_width],
            digits[first_width : first_width + 2],
            digits[first_width + 2 :],
        )
    field = dict(zip(order, parts, strict=True))
    year = int(field["y"]) + (2000 if len(field["y"]) == 2 else 0)
    if len(field["y"]) < max(map(len, parts)) or not 1970 <= year < 2100:
        return None
    try:
        return date(year, int(field["m"]), int(field["d"]))
    except ValueError:
        return None


def _convert_to_24_hours(texts: dict[str, str]) -> dict[str, str]:
    """Convert 12-hour times to 24-hour times, if all texts have one."""
    clocks = [clock for text in texts.values() if (clock := _CLOCK.search(text))]
    # `take 3 pm` is only a time if other names have `am`
    has_am_and_pm = len({clock["a_or_p"].lower() for clock in clocks}) == 2
    are_clocks = has_am_and_pm or all(clock["minutes_seconds"] for clock in clocks)
    has_valid_hours = all(1 <= int(clock["hour"]) <= 12 for clock in clocks)
    if len(clocks) < len(texts) or not are_clocks or not has_valid_hours:
        return texts

    def convert_clock(clock: re.Match[str]) -> str:
        hour = int(clock["hour"]) % 12
        if clock["a_or_p"] in "pP":
            hour += 12
        return f"{hour:02d}{clock['minutes_seconds']}"

    return {name: _CLOCK.sub(convert_clock, text, count=1) for name, text in texts.items()}
