"""Rewrite dates and 12-hour times in frame names, so that the names sort by their numbers.

For `frame_names`, `make_sortable` gives `clip 31-12-2025 1.05.12 PM` a sort key that starts with
`20251231` and ends with `13.05.12`. No file is renamed.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date

from vsodpipe.errors import DataError

_MONTHS = "jan feb mar apr may jun jul aug sep oct nov dec".split()
_MONTH = re.compile(
    rf"(?<![a-z])({'|'.join(_MONTHS)})(?:uary|ruary|ch|il|e|y|ust|tember|ober|ember)?(?![a-z]),?",
    re.IGNORECASE,
)
_DATE = re.compile(  # not the time `10-05-22 PM`
    r"(?<![0-9])(?:([0-9]{1,4})([-._ ])([0-9]{1,2})\2([0-9]{1,4})|([0-9]{8}))(?![0-9])(?!\s?[ap]m)",
    re.IGNORECASE,
)
"""A date. Groups: 1, 3 and 4 its numbers and 2 their separator, or else 5 its eight digits."""
_CLOCK = re.compile(
    r"(?<![0-9])([0-9]{1,2})((?:([-.:_h ]?)[0-5][0-9](?:\3[0-5][0-9])?)?)"
    r"[\s._-]*([ap])\.?\s?m(?![a-z])",
    re.IGNORECASE,
)
"""A 12-hour time. Groups: 1 the hour, 2 minutes and seconds, 3 their separator, 4 `a` or `p`."""
_LEADING_AM_PM = re.compile("(?:(上午|午前|오전)|下午|午後|오후) ?([0-9][-.:0-9]*)")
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
    """Map each name to one that starts with its date, as YYYYMMDD, and has a 24-hour time.

    Dates or times that only some names have are left alone. Dates may start with the year, month or
    day: the order with the shortest time between the first and the last frame is used. Raises
    DataError if two such orders would sort the frames differently.
    """
    texts = {
        name: _LEADING_AM_PM.sub(lambda m: f"{m[2]} {'AM' if m[1] else 'PM'}", name)
        for name in names
    }
    for name, text in texts.items():
        texts[name] = _MONTH.sub(lambda m: f"{_MONTHS.index(m[1].lower()) + 1:02d}", text)
    return _convert_to_24_hours(_move_dates_to_front(texts))


def _move_dates_to_front(texts: dict[str, str]) -> dict[str, str]:
    """Move the date of each text to its start, as YYYYMMDD, if all texts have one."""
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
    dates = _DATE.finditer(text)
    return max(
        dates, key=lambda match: max(len(part or "") for part in match.groups()), default=None
    )


def _remove_match(match: re.Match[str]) -> str:
    return f"{match.string[: match.start()]}|{match.string[match.end() :]}"


def _parse_date(match: re.Match[str], order: str) -> date | None:
    """Return the date, with year, month and day in this order; None if it is not valid."""
    digits = match[5]  # eight digits without separators
    first_width = 4 if order == "ymd" else 2
    parts = (match[1], match[3], match[4])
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
    has_both = len({clock[4].lower() for clock in clocks}) == 2
    are_clocks = has_both or all(clock[2] for clock in clocks)
    if len(clocks) < len(texts) or not are_clocks or any(not 1 <= int(c[1]) <= 12 for c in clocks):
        return texts

    def convert_clock(clock: re.Match[str]) -> str:
        hour = int(clock[1]) % 12
        if clock[4] in "pP":
            hour += 12
        return f"{hour:02d}{clock[2]}"

    return {name: _CLOCK.sub(convert_clock, text, count=1) for name, text in texts.items()}
