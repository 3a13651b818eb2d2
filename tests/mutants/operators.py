"""List the mutants of the files in `files.txt`, and draw some by lot."""

import ast
import hashlib
import re
from collections import Counter
from copy import copy
from dataclasses import dataclass
from pathlib import Path

MESSAGE = re.compile(
    r"(^|[._])(say|warn|warning|log|note|report|reporter|describe|explain|announce|advise|propose"
    r"|suggest|summarise|estimate|progress|advance|check|refuse|repr)($|[._])|Error$"
)
"""Names of functions that only check or tell. Their bodies and their calls are left out."""
UNSAFE = re.compile(
    r"unlink|rmtree|rmdir|\.rm$|remove($|_)|finalize|delete|discard_|create_engine|flows\.create|download"
)
"""A function that makes such a call is left out as a whole."""


def _both_ways(*pairs):
    return dict(pairs) | {second: first for first, second in pairs}


OPERATORS = {ast.FloorDiv: ast.Mult, ast.Mod: ast.FloorDiv} | _both_ways(
    (ast.Add, ast.Sub),
    (ast.Mult, ast.Div),
    (ast.BitAnd, ast.BitOr),
    (ast.And, ast.Or),
    (ast.Lt, ast.LtE),
    (ast.Gt, ast.GtE),
    (ast.Eq, ast.NotEq),
    (ast.In, ast.NotIn),
    (ast.Is, ast.IsNot),
)
FUNCTIONS = {"sorted": "list", "reversed": "list", "round": "int"} | _both_ways(
    ("any", "all"),
    ("min", "max"),
    ("minimum", "maximum"),
    ("argmin", "argmax"),
    ("floor", "ceil"),
    ("zeros", "ones"),
)
NOT_SWAPPED = {"min", "max", "minimum", "maximum", "isinstance", "getattr", "hasattr", "cast"}
"""Functions for which swapped arguments change nothing, or can only raise a TypeError."""
IDLE_KEYWORDS = {"strict", "device", "non_blocking", "inplace", "copy"}
"""Arguments that change no valid result on a CPU."""


@dataclass(frozen=True)
class Mutant:
    name: str
    """A hash that stays the same when other functions change."""
    file: str
    span: tuple[int, int, int, int]
    """First line and column, last line and column, as in `ast`."""
    before: str
    after: str

    def apply(self, source):
        """Return the bytes `source` of the file with this fault."""
        lines = source.splitlines(keepends=True)
        first, start, last, end = self.span
        changed = lines[first - 1][:start] + self.after.encode() + lines[last - 1][end:]
        return b"".join([*lines[: first - 1], changed, *lines[last:]])


def list_files(root):
    files = []
    for line in Path(__file__).with_name("files.txt").read_text().splitlines():
        folder, _, modules = line.partition("#")[0].partition(":")
        for module in modules.split():
            found = sorted(root.glob(f"{folder}/{module}.py"))
            assert found, f"files.txt names {folder}/{module}.py, which does not exist"
            files += [file.relative_to(root).as_posix() for file in found]
    return files


def list_mutants(file, source):
    seen = Counter()
    for function, node in _walk(ast.parse(source), None):
        for changed in _mutate(node):
            before, after = ast.unparse(node), ast.unparse(changed)
            if before == after:
                continue
            key = (file, function, before, after)
            seen[key] += 1
            span = (node.lineno, node.col_offset, node.end_lineno, node.end_col_offset)
            text = f"({after})" if isinstance(changed, ast.expr) else after
            yield Mutant(_hash(key, seen[key])[:10], file, span, before, text)


def draw_mutants(mutants, seed, count):
    return sorted(mutants, key=lambda mutant: _hash(seed, mutant.name))[:count]


def _hash(*values):
    return hashlib.sha256(repr(values).encode()).hexdigest()


def _walk(node, function):
    """Yield the nodes within the bodies of functions, each with the name of its function."""
    if isinstance(node, ast.FunctionDef):
        calls = (ast.unparse(call.func) for call in ast.walk(node) if isinstance(call, ast.Call))
        if not MESSAGE.search(node.name) and not any(map(UNSAFE.search, calls)):
            for statement in node.body:
                yield from _walk(statement, node.name)
    elif not _is_left_out(node):
        if function:
            yield function, node
        for child in ast.iter_child_nodes(node):
            if child is not getattr(node, "annotation", None):
                yield from _walk(child, function)


def _is_left_out(node):
    match node:
        case ast.Raise() | ast.Assert() | ast.JoinedStr() | ast.pattern():
            return True
        case ast.Call(func=function) | ast.Expr(ast.Call(func=function)):
            return bool(MESSAGE.search(ast.unparse(function)))
        case ast.If(body=[*_, ast.Raise()], orelse=[]):
            return True
        case ast.If(body=body, orelse=[]):
            return all(map(_is_left_out, body))
        case ast.keyword(arg=name):
            return name in IDLE_KEYWORDS
    return False


def _mutate(node):
    """Yield the faulty versions of `node`."""
    match node:
        case ast.BinOp() | ast.BoolOp() | ast.AugAssign() if type(node.op) in OPERATORS:
            yield _replace(node, op=OPERATORS[type(node.op)]())
        case ast.Compare(ops=[first, *others]):
            yield _replace(node, ops=[OPERATORS[type(first)](), *others])
        case ast.UnaryOp():
            yield node.operand
        case ast.Constant(bool(value)):
            yield ast.Constant(not value)
        case ast.Constant(int(value) | float(value)):
            yield ast.Constant(value + 1)
        case ast.IfExp():
            yield from (node.body, node.orelse)
        case ast.Subscript(slice=ast.Name("index" | "frame" | "row" | "number"), ctx=ast.Load()):
            yield _replace(node, slice=ast.BinOp(node.slice, ast.Sub(), ast.Constant(1)))
        case ast.Continue():
            yield ast.Break()
        case ast.Expr(ast.Call()):
            yield ast.Pass()
        case ast.Call():
            yield from _mutate_call(node)


def _mutate_call(call):
    field = "id" if isinstance(call.func, ast.Name) else "attr"
    name = getattr(call.func, field, "")
    if name in FUNCTIONS:
        yield _replace(call, func=_replace(call.func, **{field: FUNCTIONS[name]}))
    if len(call.args) > 1 and name not in NOT_SWAPPED:
        yield _replace(call, args=[*call.args[:-2], call.args[-1], call.args[-2]])
    for keyword in call.keywords:
        if keyword.arg not in IDLE_KEYWORDS:
            yield _replace(call, keywords=[kept for kept in call.keywords if kept is not keyword])


def _replace(node, **fields):
    changed = copy(node)
    vars(changed).update(fields)
    return changed
