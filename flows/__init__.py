"""Optical flow: engines by name, flow visualisation (`colour`) and flow files (`files`).

    engine = vsodpipe.flows.create("dis", preset="fast", max_side=960)
    for flow in engine.clip(frames):  # float32 (H, W, 2), one per pair of consecutive frames
        ...

To add an engine, add a file to `engines/` with a literal `ENGINES` of its names and a function
`create(name, *, <its options>) -> Engine`. Other packages register theirs as entry points of the
group `vsodpipe.engines`, which point to `create` or its module. Engines are imported only when
used. Help texts, advice and the server know them through `names`, `describe_engines` and
`uses_device`.

A function of two frames works too: `create(function)`, or `create("my_engine.py")`.

Read `interface.py` first for engines, and `job.py` for the command `vsodpipe flow`.
"""

import ast
from collections.abc import Callable
from functools import cache
from importlib import import_module
from importlib.metadata import EntryPoint
from pathlib import Path
from typing import Any, NamedTuple

from vsodpipe.errors import VsodpipeError, unknown
from vsodpipe.flows import engines
from vsodpipe.flows.function import create_from_function, load_factory
from vsodpipe.flows.interface import DIRECTIONS as DIRECTIONS
from vsodpipe.flows.interface import Engine as Engine
from vsodpipe.flows.interface import Flow as Flow
from vsodpipe.flows.interface import Image as Image
from vsodpipe.flows.interface import IterationTally as IterationTally
from vsodpipe.flows.interface import MemoryPlan, pairwise, silent
from vsodpipe.flows.interface import check_clip as check_clip
from vsodpipe.flows.interface import crop_flow as crop_flow
from vsodpipe.flows.interface import pad_frame as pad_frame
from vsodpipe.runtime import own_code, plugins
from vsodpipe.runtime.own_code import read_signature

__all__ = ["MemoryPlan", "create", "pairwise", "silent"]

GROUP = "vsodpipe.engines"
"""Entry point group for engines of other packages."""


class _EngineFile(NamedTuple):
    """What a file in `engines/` declares, which is known without importing it."""

    module: str
    descriptions: dict[str, str]
    """Its `ENGINES`: a few words on each, by name."""
    uses_device: bool


def names() -> tuple[str, ...]:
    """Return the sorted names of all flow engines, without importing them."""
    return tuple(sorted((*_find_builtin_engines(), *_find_plugins())))


def describe_engines() -> dict[str, str]:
    """Return a few words on each engine, in the order of `names`; they may be empty."""
    descriptions = {name: file.descriptions[name] for name, file in _find_builtin_engines().items()}
    for name, point in _find_plugins().items():
        descriptions[name] = f"from {plugins.get_package_name(point)}"
    return dict(sorted(descriptions.items()))


def format_engines() -> str:
    """Return all engines as text, such as `dis (fast on a CPU) or still`."""
    described = describe_engines().items()
    *others, last = (f"{name} ({words})" if words else name for name, words in described)
    return f"{', '.join(others)} or {last}"


def uses_device(name: str) -> bool:
    """Return whether the engine `name`, one of `names`, has the option `device`.

    The engine is imported for the answer, unless its file says `USES_DEVICE = True`.
    """
    file = _find_builtin_engines().get(name)
    return (file is not None and file.uses_device) or "device" in options(name)


def options(name: str | Callable[..., Any]) -> tuple[str, ...]:
    """Return the option names of flow engine `name`."""
    parameters = read_signature(_find_factory(name)).parameters
    # A factory's first parameter, `name` or `_`, receives the engine's name and is no option.
    factory_options = [option for option in parameters if option not in ("name", "_")]
    return (*factory_options, "max_side")  # `create` implements max_side for all engines


def create(
    name: str | Callable[[Image, Image], Any], max_side: int | None = None, **chosen: Any
) -> Engine:
    """Return a flow engine.

    Args:
        name: An engine that `vsodpipe flow --help` lists, FILE.py, FILE.py:FUNCTION, or a function
            of two frames.
        max_side: Frames with a longer side (px) are downscaled for the engine, and their flow is
            upscaled to the original size.
        **chosen: Options of the engine, such as `weights` or `preset`; see docs/flow.md.

    Returns:
        An engine. Its method `clip(frames, direction="forward", gap=1)` yields the flow of each
        pair of frames, float32 (H, W, 2) in pixels, and `plan(height, width)` returns its
        `MemoryPlan`. It passes messages about memory to its attribute `say`.

    Examples:
        >>> import vsodpipe as vp
        >>> from vsodpipe import flows
        >>> engine = flows.create("dis", preset="fast", max_side=960)
        >>> first = next(engine.clip(vp.read_frames("video.mp4")))  # float32 (H, W, 2)
    """
    title = name if isinstance(name, str) else "function"
    allowed = options(name)
    for option in chosen:
        if option not in allowed:
            # Random weights only serve estimates, and must not be proposed for `pretrained`.
            raise unknown(f"{title} option", option, set(allowed) - {"untrained"})
    engine = _find_factory(name)(title, **chosen)
    if max_side is None:
        return engine
    # imported here because it imports OpenCV, which listing the names does not need
    from vsodpipe.flows.engines.resized import Resized

    return Resized(engine, max_side)


def _find_builtin_engines() -> dict[str, _EngineFile]:
    """Map the names of the engines in `engines/` to their files."""
    files: dict[str, _EngineFile] = {}
    for folder in map(Path, engines.__path__):
        for path in (*sorted(folder.glob("*.py")), *sorted(folder.glob("*/engine.py"))):
            file = _parse_engine_file(folder, path)
            files |= dict.fromkeys(file.descriptions, file)
    return files


@cache
def _parse_engine_file(folder: Path, path: Path) -> _EngineFile:
    """Read `ENGINES` and `USES_DEVICE` from the file at `path` in `folder`."""
    declared: dict[str, Any] = {"ENGINES": {}, "USES_DEVICE": False}
    for node in ast.parse(path.read_text(encoding="utf-8"), path.name).body:
        match node:
            case (
                ast.Assign(targets=[ast.Name(id=constant)], value=value)
                | ast.AnnAssign(target=ast.Name(id=constant), value=ast.expr() as value)
            ) if constant in declared:
                try:
                    declared[constant] = ast.literal_eval(value)
                except ValueError:
                    raise VsodpipeError(
                        f"{path}: {constant} is read without an import. Write it as a literal."
                    ) from None
    listed = declared["ENGINES"]
    descriptions = listed if isinstance(listed, dict) else dict.fromkeys(listed, "")
    module = ".".join(path.relative_to(folder).with_suffix("").parts)
    return _EngineFile(module, descriptions, declared["USES_DEVICE"])


def _find_plugins() -> dict[str, EntryPoint]:
    """Map the names of other packages' engines to their entry points, without loading them."""
    return plugins.find_entry_points(GROUP, "flow engine", _find_builtin_engines())


def _find_factory(name: str | Callable[[Image, Image], Any]) -> Callable[..., Engine]:
    """Return the function that creates engine `name`."""
    if not isinstance(name, str):
        return lambda _: create_from_function(name)
    if file_and_function := own_code.parse_file_spec(name):
        return load_factory(*file_and_function)
    files = _find_builtin_engines()
    if name in files:
        return import_module(f"{engines.__name__}.{files[name].module}").create
    plugins_by_name = _find_plugins()
    if name not in plugins_by_name:
        raise unknown("flow engine", name, (*files, *plugins_by_name))
    loaded = plugins.load_entry_point(plugins_by_name[name], "flow engine")
    factory = getattr(loaded, "create", loaded)
    if not callable(factory):
        expected = "a function create(name, ...)"
        raise plugins.make_type_error(plugins_by_name[name], "flow engine", expected)
    return factory
