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
