"""The expressions of `--where`, which select rows of the table of frames.

    video.object_motion > 0.3 and not duplicate
    p10 < motion < p99.5 or video == 'bear'
    label == 'cat' and fold != 2 and has_caption

The syntax is a small part of Python's, and so its parser reads it. Nothing is ever executed: the
tree is checked and translated node by node. A comparison with an undefined value is false.

`pandas.query` would run code, and the server takes these expressions from a URL.
"""

import ast
import operator
import re
import warnings
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache, reduce
from itertools import pairwise
from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from vsodpipe.attribute_table import MAX_EXACT_INTEGER, Kind
from vsodpipe.datasets.naming import frame_names
from vsodpipe.errors import DataError, UsageError, few, similar, unknown
from vsodpipe.io.text import make_name_key
from vsodpipe.stats.columns import COLUMNS, FLAGS, MEASURES, TEXTS
from vsodpipe.stats.table import FrameTable
from vsodpipe.stats.video_attributes import VideoAttributes

MAX_LENGTH = 2000
"""Longest expression, in characters."""
MAX_DEPTH = 50
"""Deepest nesting of `and`, `or` and `not`."""
EXAMPLE = "motion > p10 and not duplicate"

_COMPARISONS: dict[type[ast.cmpop], Callable[[Any, Any], Any]] = {
    ast.Lt: operator.lt,
    ast.LtE: operator.le,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
    ast.Eq: operator.eq,
    ast.NotEq: operator.ne,
}
_QUOTED = "|".join(rf"{quote}(?:\\.|[^\\])*?{quote}" for quote in ("'''", '"""', "'", '"'))
"""A text as Python reads it: in any quotes, and with escaped ones in it."""
_DECIMAL_QUANTILE = re.compile(rf"({_QUOTED})|\b(p\d+)\.(?=\d)")
"""Matches `p99.` of `p99.5` outside of quotes, which becomes the name `p99_5`."""
_KEYWORD = re.compile(rf"({_QUOTED})|\b(class|from|global|pass|return|break|with|as|del|try)\b")
"""Words of Python that are likely titles of columns. The parser gets as many underscores."""
_QUANTILE = re.compile(r"p([0-9]+(?:_[0-9]+)?)")

Rows = NDArray[np.bool_]
"""Whether each row of the table is selected."""


@dataclass(frozen=True)
class _Operand:
    kind: Literal["column", "median", "attribute", "quantile", "number", "text"]
    value: Any
    attribute_kind: Kind | None = None

    @property
    def is_column(self) -> bool:
        return self.kind in ("column", "median", "attribute")

    def __str__(self) -> str:
        return f"video.{self.value}" if self.kind == "median" else str(self.value)


@dataclass(frozen=True)
class _Comparison:
    left: _Operand
    compare: Callable[[Any, Any], Any]
    right: _Operand


@dataclass(frozen=True)
class _Combination:
    kind: Literal["and", "or", "not"]
    parts: tuple[_Comparison | _Combination, ...]


_Condition = _Comparison | _Combination


@dataclass(frozen=True)
class Expression:
    """A checked expression."""

    text: str
    terms: tuple[tuple[str, _Condition], ...]
    """The parts that `and` joins at the top, with their texts."""
    option: str = "--where"
    """The option that has given it."""
    attributes: tuple[str, ...] = ()
    """The attributes that it names, and `has_NAME`."""
    values: VideoAttributes | None = None


@dataclass(frozen=True)
class TermResult:
    """What one term selects by itself."""

    text: str
    rows: Rows
    undefined: Rows
    """The rows in which one of its columns is undefined."""
    thresholds: dict[str, float]
    """The values of its quantiles, such as `p10 of motion`."""


@dataclass(frozen=True)
class Range:
    """The values of one measure that a term allows; None for a side without a limit."""

    operand: str
    """The measure, such as `motion` or `video.motion`."""
    low: float | None = None
    high: float | None = None


def parse_expression(
    text: str,
    open_attributes: Callable[[], VideoAttributes] | None = None,
    option: str = "--where",
) -> Expression:
    """Return the expression in `text`. Raises UsageError if it is none.

    `open_attributes` is called only for a name that is no column of the table of frames.
    """
    text = " ".join(make_name_key(text).strip().splitlines())
    if len(text) > MAX_LENGTH:
        raise UsageError(f"{option}: has {len(text)} characters, the limit is {MAX_LENGTH}.")
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # of escape sequences in names
            source = _DECIMAL_QUANTILE.sub(lambda match: match[1] or f"{match[2]}_", text)
            source = _KEYWORD.sub(lambda match: match[1] or "_" * len(match[2]), source)
            if "#" in re.sub(_QUOTED, "", text):
                raise ValueError("Python would ignore the rest")
            tree = ast.parse(source, mode="eval").body
    except (SyntaxError, ValueError, RecursionError, MemoryError) as error:
        offset = getattr(error, "offset", None)
        position = f" at character {offset}" if offset else ""
        example = EXAMPLE if option == "--where" else "fold == 2"
        raise UsageError(
            f"{option} {text!r}: cannot be read{position}. It takes < <= > >= == !=, and, or, not, "
            f"brackets, and names in quotes: {option} '{example}'"
        ) from error
    translator = _Translator(text, option, open_attributes)
    is_joined = isinstance(tree, ast.BoolOp) and isinstance(tree.op, ast.And)
    nodes = tree.values if isinstance(tree, ast.BoolOp) and is_joined else [tree]
    terms = tuple((translator.quote(node), translator.translate(node, 0)) for node in nodes)
    names = tuple(translator.attributes)
    return Expression(
        text, terms, option, names, open_attributes() if open_attributes and names else None
    )


class _Translator:
    """Turns the nodes that are allowed into conditions, and refuses all others."""

    def __init__(
        self, text: str, option: str, open_attributes: Callable[[], VideoAttributes] | None
    ) -> None:
        self._text = text
        self._option = option
        self._open_attributes = open_attributes
        self.attributes: dict[str, Kind] = {}

    def quote(self, node: ast.AST) -> str:
        return ast.get_source_segment(self._text, node) or self._text

    def translate(self, node: ast.AST, depth: int) -> _Condition:
        if depth > MAX_DEPTH:
            raise UsageError(
                f"{self._option}: is nested more than {MAX_DEPTH} levels deep. Simplify it."
            )
        if isinstance(node, ast.BoolOp):
            parts = tuple(self.translate(value, depth + 1) for value in node.values)
            return _Combination("and" if isinstance(node.op, ast.And) else "or", parts)
        if isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not):
            return _Combination("not", (self.translate(node.operand, depth + 1),))
        if isinstance(node, ast.Compare):
            operands = map(self._translate_operand, (node.left, *node.comparators))
            pairs = zip(pairwise(operands), node.ops, strict=True)
            return _Combination("and", tuple(self._compare(node, *two, op) for two, op in pairs))
        operand = self._translate_operand(node)
        if not (operand.is_column and (operand.value in FLAGS or operand.attribute_kind == "bool")):
            raise self._refuse(node, "is no condition. Compare it, as in: motion > 0.5")
        return _Comparison(operand, operator.ge, _Operand("number", 0.5))

    def _translate_operand(self, node: ast.AST) -> _Operand:
        match node:
            case ast.Constant(str(text)):
                return _Operand("text", text)
            case ast.Constant(int(number) | float(number)) if abs(number) < 1e300:
                return _Operand("number", float(number))
            case ast.UnaryOp(ast.USub(), ast.Constant(int(number) | float(number))):
                return _Operand("number", -float(min(number, 1e300)))
            case ast.Attribute(ast.Name("video"), column):
                if column not in (*MEASURES, "duplicate"):
                    raise unknown("median in --where: video.", column, [*MEASURES, "duplicate"])
                return _Operand("median", column)
            case ast.Name(name) if quantile := _QUANTILE.fullmatch(name):
                percent = float(quantile[1].replace("_", "."))
                if percent > 100:
                    raise self._refuse(node, "is no quantile. Use p0 to p100")
                return _Operand("quantile", percent)
            case ast.Name(name) if name in COLUMNS:
                return _Operand("column", name)
            case ast.Name():
                return self._translate_attribute(self.quote(node))
        raise self._refuse(node, f"is not a column, number, quantile or name. Example: {EXAMPLE}")

    def _translate_attribute(self, name: str) -> _Operand:
        attributes = self._open_attributes() if self._open_attributes else None
        kind = attributes.find_kind(name) if attributes else None
        if kind is None and name in ("true", "false"):
            return _Operand("number", float(name == "true"))
        if kind is None:
            known = [*(attributes.list_names() if attributes else ()), *COLUMNS]
            raise UsageError(
                f"{self._option}: unknown column {name!r}.{similar(name, known)} Known: "
                f"{few(known, 40)}. Names of videos need quotes."
            )
        self.attributes[name] = kind
        return _Operand("attribute", name, kind)

    def _compare(self, node: ast.AST, left: _Operand, right: _Operand, op: ast.cmpop) -> _Condition:
        if type(op) not in _COMPARISONS:
            raise self._refuse(node, "is no comparison. Use < <= > >= == or !=")
        if not (left.is_column or right.is_column):
            raise self._refuse(node, "compares no column. Name one, as in: motion > p10")
        column, operand = (left, right) if left.is_column else (right, left)
        if _compares_names(left, right):
            if column.attribute_kind not in (None, "text"):
                reason = f"compares text with {column}, which is {column.attribute_kind}"
                raise self._refuse(node, f"{reason}. Remove the quotes")
            if not (_is_name(column) and _is_name(operand)):
                raise self._refuse(node, "compares a name with a number. Put names in quotes")
            if not isinstance(op, (ast.Eq, ast.NotEq)):
                raise self._refuse(node, "compares names. Use == or !=")
        return _Comparison(left, _COMPARISONS[type(op)], right)

    def _refuse(self, node: ast.AST, reason: str) -> UsageError:
        return UsageError(f"{self._option}: {self.quote(node)!r} {reason}.")


def _is_name(operand: _Operand) -> bool:
    is_text = "text" in (operand.kind, operand.attribute_kind)
    return is_text or (operand.kind == "column" and operand.value in TEXTS)


def _compares_names(*operands: _Operand) -> bool:
    """Return whether there is a name among them; `frame` can also be its number."""
    return any(_is_name(operand) and operand != _Operand("column", "frame") for operand in operands)


def evaluate_terms(expression: Expression, table: FrameTable) -> Iterator[TermResult]:
    """Yield what each term selects. Raises DataError for a column that no frame has."""
    for text, condition in expression.terms:
        evaluator = _Evaluator(table, expression)
        rows = evaluator.evaluate(condition)
        yield TermResult(text, rows, evaluator.undefined, evaluator.thresholds)


def needs_measures(expression: Expression) -> bool:
    """Return whether an expression has a column besides attributes and the names of frames."""
    columns = {name for _, condition in expression.terms for name in _list_columns(condition)}
    return not columns <= {"dataset", "video", "frame", *expression.attributes}


def is_about_videos(expression: Expression) -> bool:
    """Return whether an expression gives the same result for all frames of a video."""
    columns = {name for _, condition in expression.terms for name in _list_columns(condition)}
    return columns <= {"dataset", "video", *expression.attributes}


def needs_duplicates(expression: Expression) -> bool:
    """Return whether an expression has a column for which all videos have to be compared."""
    columns = {name for _, condition in expression.terms for name in _list_columns(condition)}
    return not columns.isdisjoint({"duplicate", "duplicate_of"})


def _list_columns(condition: _Condition) -> list[str]:
    if isinstance(condition, _Combination):
        return [name for part in condition.parts for name in _list_columns(part)]
    return [side.value for side in (condition.left, condition.right) if side.is_column]


def enclose_term(text: str, condition: _Condition) -> str:
    """Return the text of a term in a form that `and` can join with others."""
    is_choice = isinstance(condition, _Combination) and condition.kind == "or"
    return f"({text})" if is_choice else text


def find_range(condition: _Condition, thresholds: Mapping[str, float]) -> Range | None:
    """Return the range of a term such as `1 < motion <= p90`; None if it is anything else.

    `thresholds` are those of its `TermResult`.
    """
    if not isinstance(condition, _Combination) or condition.kind != "and":
        return None
    operands = set()
    limits: dict[str, float] = {}
    for part in condition.parts:
        if not isinstance(part, _Comparison) or part.compare in (operator.eq, operator.ne):
            return None
        column, limit = (part.left, part.right) if part.left.is_column else (part.right, part.left)
        is_above = (part.compare in (operator.gt, operator.ge)) == part.left.is_column
        side = "low" if is_above else "high"
        if column.value not in MEASURES or limit.is_column or side in limits:
            return None
        operands.add(str(column))
        is_quantile = limit.kind == "quantile"
        limits[side] = thresholds[_name_quantile(limit, column)] if is_quantile else limit.value
    return Range(operands.pop(), **limits) if len(operands) == 1 else None


def _name_quantile(quantile: _Operand, column: _Operand) -> str:
    return f"p{quantile.value:g} of {column}"


class _Evaluator:
    """Evaluates a condition, and notes its thresholds and undefined values on the way."""

    def __init__(self, table: FrameTable, expression: Expression) -> None:
        self._table = table
        self._option = expression.option
        self._attributes = expression.values
        self.undefined = np.zeros(len(table), bool)
        self.thresholds: dict[str, float] = {}

    def evaluate(self, condition: _Condition) -> Rows:
        if isinstance(condition, _Combination):
            parts = map(self.evaluate, condition.parts)
            if condition.kind == "not":
                return ~next(parts)
            return reduce(operator.and_ if condition.kind == "and" else operator.or_, parts)
        pairs = ((condition.left, condition.right), (condition.right, condition.left))
        if _compares_names(condition.left, condition.right):
            left, right = (self._read_names(*pair) for pair in pairs)
            is_undefined = np.equal(left, None) | np.equal(right, None)
        else:
            left, right = (self._read_numbers(*pair) for pair in pairs)
            is_undefined = np.isnan(left) | np.isnan(right)
        self.undefined |= is_undefined
        return np.asarray(condition.compare(left, right) & ~is_undefined, bool)

    def _read_attribute(self, name: str) -> list[Any]:
        """Return a value or None for each video."""
        assert self._attributes is not None
        videos = self._table.videos
        values = (self._attributes.get_value(name, d.name, video.name) for d, video in videos)
        return [make_name_key(value) if isinstance(value, str) else value for value in values]

    def _read_names(self, operand: _Operand, opposite: _Operand) -> Any:
        if operand.kind == "attribute":
            return np.array(self._read_attribute(operand.value), object)[self._table.video_of_row]
        if operand.is_column:
            return np.array(self._table.list_texts(operand.value), object)
        if opposite.value != "duplicate_of":  # a typo would select nothing, or everything
            if self._attributes and opposite.kind == "attribute":
                names = {
                    make_name_key(str(v)) for v in self._attributes.list_values(opposite.value)
                }
            else:
                names = set(self._table.list_texts(opposite.value))
            if operand.value not in names:
                raise unknown(f"{opposite.value} in {self._option}:", operand.value, names)
        return np.array(operand.value, object)

    def _read_numbers(self, operand: _Operand, opposite: _Operand) -> Any:
        if operand.kind == "number":
            return operand.value
        if operand.kind == "quantile":
            threshold = float(np.nanpercentile(self._read_column(opposite), operand.value))
            self.thresholds[_name_quantile(operand, opposite)] = threshold
            return threshold
        values = self._read_column(operand)
        return values[self._table.video_of_row] if operand.kind != "column" else values

    def _read_column(self, operand: _Operand) -> NDArray[Any]:
        """Return a value for each row; of a median or an attribute, for each video."""
        table = self._table
        if operand.kind == "attribute":
            return self._read_numeric_attribute(operand.value)
        if operand.kind == "median":
            values = table.compute_medians(operand.value)
        elif operand.value == "frame":
            values = np.concatenate([_number_frames(*v.list_names()) for _, v in table.videos])
        else:
            values = table.columns[operand.value].astype(np.float64)
        if np.isnan(values).all():
            needs = "masks" if operand.value.startswith("mask") else "videos with texture"
            needs = "numbers in the names of frames" if operand.value == "frame" else needs
            raise DataError(
                f"--where: {operand} is undefined for all frames, as it needs {needs}. Remove it."
            )
        return values

    def _read_numeric_attribute(self, name: str) -> NDArray[Any]:
        values = self._read_attribute(name)
        if any(isinstance(value, int) and abs(value) > MAX_EXACT_INTEGER for value in values):
            raise DataError(
                f"{self._option}: {name} has integers that are too long to compare as numbers. "
                f"Make it text, with the title {name}:text in its table."
            )
        return np.array([np.nan if value is None else value for value in values], np.float64)


@lru_cache(maxsize=256)  # the frames of many videos have the same names
def _number_frames(*names: str) -> NDArray[Any]:
    numbers = frame_names.parse_frame_numbers(names)
    return np.array([numbers.get(name, np.nan) for name in names])
