"""From the cells of a column to values of one kind.

pandas would turn IDs such as 007 into numbers.
"""

import json
import math
import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from vsodpipe.attribute_table import (
    KINDS,
    MAX_EXACT_INTEGER,
    MAX_INTEGER,
    Kind,
    Value,
    convert_value,
    join_kinds,
)
from vsodpipe.io.text import shown

TEXT_SUFFIX = ":text"
"""A title with this end says that the column is text, whatever its cells look like."""
MAX_TEXT_CHARACTERS = 100_000
_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,18}")
_FLOAT = re.compile(r"-?((0|[1-9][0-9]{0,18})(\.[0-9]+)?|\.[0-9]+)([eE][-+]?[0-9]{1,2})?")
_WRITTEN_FLOAT = re.compile(r"-?[1-9](\.[0-9]+)?[eE][-+][0-9]{3}")
_THOUSANDS = re.compile(r"-?[1-9][0-9]{0,2}\.[0-9]{3}")
"""Where commas are decimal points, `1.200` may mean 1200."""
_MISSING_NUMBERS = ("na", "n/a", "#n/a", "nan", "null", "none")
"""What R, NumPy, spreadsheets and databases write for an empty cell."""


class Column(NamedTuple):
    kind: Kind
    values: list[Value | None]
    remark: str = ""
    """What was assumed, as in `takes NA as empty`."""


def parse_cells(
    cells: Sequence[str], *, is_text: bool = False, has_decimal_commas: bool = False
) -> Column:
    """Return a column of a CSV file. It is text unless all cells are numbers or truth values.

    A number with a leading zero or a plus is text, as is an integer beyond 64 bits.
    """
    distinct = set(cells) - {""}
    markers = {cell for cell in distinct if cell.lower() in _MISSING_NUMBERS}
    values = None if is_text else _parse_distinct(distinct - markers, has_decimal_commas)
    if not values:
        remark = "" if is_text else _explain_text(cells)
        return Column("text", [cell or None for cell in cells], remark)
    remarks = [f"takes {min(markers)} as empty"] if markers else []
    if example := min((cell for cell in values if "," in cell), default=None):
        remarks.append(f"takes {example} as {values[example]}")
    with_point = [cell for cell in values if "." in cell]
    if has_decimal_commas and with_point and all(map(_THOUSANDS.fullmatch, with_point)):
        example = min(with_point)
        remarks.append(f"takes {example} as {values[example]}, not as {example.replace('.', '')}")
    if example := min((cell for cell in with_point if f"{cell}0" in values), default=None):
        remarks.append(f"takes {example} and {example}0 as one number")
    kind = KINDS[type(next(iter(values.values())))]
    return Column(kind, list(map(values.get, cells)), " and ".join(remarks))


def _explain_text(cells: Sequence[str]) -> str:
    """Return which cell makes text of a column that has mostly numbers; else nothing."""
    filled = [cell for cell in cells if cell and cell.lower() not in _MISSING_NUMBERS]
    others = [cell for cell in filled if not _FLOAT.fullmatch(cell)]
    is_odd = 0 < 2 * len(others) <= len(filled) and not all(map(str.isdecimal, others))
    return f"is text because of {shown(others[0], 30)}" if is_odd else ""


def _parse_distinct(cells: set[str], has_decimal_commas: bool) -> dict[str, Value] | None:
    """Return the value of each cell; None if they are text."""
    if all(cell.lower() in ("true", "false") for cell in cells):
        return {cell: cell.lower() == "true" for cell in cells}
    if all(map(_INTEGER.fullmatch, cells)):
        is_small = all(abs(int(cell)) <= MAX_INTEGER for cell in cells)
        return {cell: int(cell) for cell in cells} if is_small else None
    has_commas = has_decimal_commas and not any("." in cell for cell in cells)
    values: dict[str, Value] = {}
    for cell in cells:
        number = cell.replace(",", ".") if has_commas else cell
        if not (_FLOAT.fullmatch(number) or _WRITTEN_FLOAT.fullmatch(number)):
            return None
        is_long_id = _INTEGER.fullmatch(number) and abs(int(number)) > MAX_EXACT_INTEGER
        if is_long_id or not math.isfinite(float(number)):
            return None
        values[cell] = float(number)
    return values


def convert_object(value: Any) -> Value | None:
    """Return a value of Python or JSON as an attribute; None if it is empty. Raises ValueError."""
    if getattr(value, "shape", None) == ():  # a scalar of NumPy, torch, zarr or h5py
        value = value[()]
        value = value.item() if hasattr(value, "item") else value
    if isinstance(value, bytes):
        value = value.decode()
    if isinstance(value, str):
        return check_text(str.__str__(value).replace("\r\n", "\n").replace("\r", "\n").strip())
    if value is None or (isinstance(value, float) and math.isnan(value)):
        return None
    if isinstance(value, bool):
        return value
    if isinstance(value, int) and abs(value) <= MAX_INTEGER:
        return int(value)
    if isinstance(value, float) and math.isfinite(value):
        return float(value)
    if isinstance(value, int | float):
        raise ValueError("is infinite or beyond 64 bits. Write it as text")
    raise ValueError(
        f"expected a number, a truth value or a text, got {type(value).__name__}. Convert it, as "
        "with json.dumps"
    )


def check_text(text: str) -> str | None:
    """Return a text; None if it is empty. Raises ValueError if no store can hold it."""
    if len(text) > MAX_TEXT_CHARACTERS:
        raise ValueError(
            f"has {len(text)} characters, the limit is {MAX_TEXT_CHARACTERS}. Shorten it"
        )
    if re.search("[\0\ud800-\udfff]", text):
        raise ValueError("is no valid text. Save it as UTF-8, without the character NUL")
    return text or None


def flatten_json(value: Any) -> Any:
    """Return a list or an object as its text in JSON, and any other value as it is."""
    return json.dumps(value, ensure_ascii=False) if isinstance(value, list | dict) else value


def unify_values(values: Sequence[Value | None], *, is_text: bool = False) -> Column | int:
    """Return values that have their own types as a column, or the position of one that differs."""
    first_by_kind: dict[Kind, int] = {}
    for position, value in enumerate(values):
        if value is not None:
            first_by_kind.setdefault(KINDS[type(value)], position)
    kind = "text" if is_text or not first_by_kind else join_kinds(first_by_kind)
    if kind == "text" and len(first_by_kind) > 1 and not is_text:
        return max(first_by_kind.values())
    return Column(kind, [None if value is None else convert_value(value, kind) for value in values])
