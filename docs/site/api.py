"""Format the Python reference from the docstrings of the public names; `reference.py` writes it.

Types are read from the source, because their text at run time depends on the versions of Python
and of the libraries.
"""

import ast
import builtins
import inspect
import re
import runpy
import textwrap
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path
from typing import Any

from vsodpipe import commands

HERE = Path(__file__).resolve().parent
PUBLIC = runpy.run_path(str(HERE / "public.py"))
WIDTH = 88
"""The columns of a signature; longer lines would scroll on GitHub."""
KNOWN_TYPES = {
    *dir(builtins),
    *("Any", "Callable", "Iterable", "Literal", "Mapping", "Sequence", "SupportsIndex"),
    *("os", "Path", "np", "NDArray", "torch", "nn", "Tensor", "Store", "VideoDataset"),
}
"""A type is shown if it has only these names. Our own aliases would tell a reader nothing."""
INTRODUCTION = """\
# Python reference

This page has every public name. For an introduction, read [Loading in PyTorch](python.md) and \
[Flow in Python](python_flow.md). `import vsodpipe as vp` gives the main names and `vp.commands`. \
Any other module needs its own import, such as `from vsodpipe import raft`.

The examples run in the folder that `vsodpipe demo` writes, with `vp`, `np` and `torch` imported. \
In shapes, B is the batch size, T the frames of a clip, C the channels, and H and W the height and \
width. An invalid argument raises `UsageError`, bad data `DataError`, and bad weights \
`WeightsError`. All three are subclasses of [`VsodpipeError`](#vsodpipeerror)."""
USUAL_IMPORTS = re.compile(r">>> import (?:vsodpipe as vp|numpy as np|torch)\n")


def format_page() -> str:
    """Return the page: an index, the names of each module, and the commands."""
    names = dict(PUBLIC["list_public_names"]())
    main_names = [name for name in names if name.count(".") == 1]
    modules = dict.fromkeys(name.rpartition(".")[0] for name in names if name not in main_names)
    links = (
        f"[`{module}`](#{module.replace('.', '')})" for module in (*modules, commands.__name__)
    )
    blocks = [
        INTRODUCTION,
        f"The main names are {', '.join(map(format_link, main_names))}.",
        f"The further modules are {', '.join(links)}.",
    ]
    for module, members in groupby(names, lambda name: name.rpartition(".")[0]):
        blocks += [f"## {module}", PUBLIC["MODULES"][module]]
        for name in members:
            value = names[name]
            blocks += [f"### `{name.removeprefix('vsodpipe.')}`", *format_entry(name, value)]
            for method in PUBLIC["METHODS"].get(value.__name__, ()):
                title = f"{value.__name__}.{method}"
                blocks += [f"#### `{title}`", *format_entry(title, getattr(value, method))]
    return "\n\n".join([*blocks, *format_commands()]) + "\n"


def format_link(name: str) -> str:
    """Return a link to the entry of a main name."""
    short_name = name.removeprefix("vsodpipe.")
    return f"[`{short_name}`](#{short_name.lower()})"


def format_entry(name: str, value: Any) -> Iterator[str]:
    """Yield the signature and the docstring of a class, function or method."""
    title = f"class {name}" if inspect.isclass(value) else name
    if parameters := PUBLIC["INHERITED_PARAMETERS"].get(value.__name__):
        yield format_signature(title, parameters)
        yield from format_docstring(value, {})
    else:
        yield format_signature(title, list_parameters(value))
        yield from format_docstring(value, read_types(value))


def format_commands() -> Iterator[str]:
    """Yield the section of `vsodpipe.commands`, with links to the tables of their options."""
    yield "## vsodpipe.commands"
    links = (
        f"[`{name}`](commands.md#{name.rstrip('_').replace('_', '-')})" for name in commands.__all__
    )
    summary, *details = format_docstring(commands, {})
    yield from (summary, f"The functions are {', '.join(links)}.", *details)


def list_parameters(value: Any) -> list[str]:
    """Return the parameters with their defaults, without types and `self`."""
    parameters: list[str] = []
    for parameter in inspect.signature(value).parameters.values():
        has_star = any(text.startswith("*") for text in parameters)
        if parameter.kind is parameter.KEYWORD_ONLY and not has_star:
            parameters.append("*")
        if parameter.name != "self":
            parameters.append(str(parameter.replace(annotation=parameter.empty)).replace("'", '"'))
    return parameters


def format_signature(title: str, parameters: list[str]) -> str:
    """Return a code block, in which lines break only between parameters."""
    text = f"{title}({', '.join(parameters)})"
    if len(text) > WIDTH:
        lines = [f"{title}(", "   "]
        for parameter in parameters:
            if len(f"{lines[-1]} {parameter},") > WIDTH:
                lines.append("   ")
            lines[-1] += f" {parameter},"
        text = "\n".join([*lines, ")"])
    return f"```python\n{text}\n```"


def read_types(value: Any) -> dict[str, str]:
    """Return the types that are worth showing, by parameter, as the source spells them."""
    if hasattr(value, "__dataclass_fields__"):
        fields = [node for node in parse_source(value).body if isinstance(node, ast.AnnAssign)]
        annotations = {ast.unparse(field.target): field.annotation for field in fields}
    else:
        arguments = parse_source(value.__init__ if inspect.isclass(value) else value).args
        annotations = {arg.arg: arg.annotation for arg in arguments.args + arguments.kwonlyargs}
    types = {}
    for parameter, annotation in annotations.items():
        if annotation is not None:
            names = {node.id for node in ast.walk(annotation) if isinstance(node, ast.Name)}
            if names <= KNOWN_TYPES and names != {"Any"}:
                types[parameter] = ast.unparse(annotation).replace("'", '"')
    return types


def parse_source(value: Any) -> Any:
    """Return the syntax tree of a function or class."""
    return ast.parse(textwrap.dedent(inspect.getsource(value))).body[0]


def format_docstring(value: Any, types: dict[str, str]) -> Iterator[str]:
    """Yield a docstring in Google's style as blocks of Markdown."""
    description, *sections = re.split(r"(?m)^(\w+):$", inspect.cleandoc(value.__doc__))
    yield format_prose(description)
    for title, indented in zip(sections[::2], sections[1::2], strict=True):
        text = textwrap.dedent(indented).strip()
        if title == "Examples":
            example = re.sub(r" +# doctest:.*", "", USUAL_IMPORTS.sub("", text))
            yield f"**Example:**\n\n```pycon\n{example}\n```"
        elif title in ("Args", "Attributes", "Raises"):
            yield "**Arguments:**" if title == "Args" else f"**{title}:**"
            item_types = types if title == "Args" else {}
            yield "\n".join(format_item(item, item_types) for item in re.split(r"\n(?=\S)", text))
        else:
            yield f"**{title}:** {format_prose(text)}"


def format_item(item: str, types: dict[str, str]) -> str:
    """Return `name: description` as an item of a list; the description may end with a list."""
    name, _, description = item.partition(": ")
    label = f"**`{name}`** (`{types[name]}`)" if name in types else f"**`{name}`**"
    return f"- {label}: " + "\n    - ".join(map(join_lines, re.split(r"\n +- ", description)))


def format_prose(text: str) -> str:
    """Return paragraphs and items of lists on one line each, and indented lines as code."""
    blocks = []
    for block in text.strip().split("\n\n"):
        if block.startswith("    "):
            blocks.append(f"```python\n{textwrap.dedent(block)}\n```")
        else:
            blocks.append("\n".join(map(join_lines, re.split(r"\n(?=- )", block))))
    return "\n\n".join(blocks)


def join_lines(text: str) -> str:
    """Return the text on one line, in which a page such as docs/flow.md is a link."""
    return re.sub(r"docs/(\w+\.md)", r"[\g<0>](\1)", " ".join(text.split()))
