"""Loading Python files that the user names (never files named by data), and calling their code."""

import ast
import importlib.util
import inspect
import re
import sys
import traceback
import warnings
from annotationlib import Format
from collections.abc import Callable, Iterator, Sequence
from functools import cache, lru_cache
from pathlib import Path
from types import ModuleType

from vsodpipe.errors import UsageError
from vsodpipe.runtime.stamps import read_stamp

_FILE_SPEC = re.compile(r"(?P<file>.+\.py)(?::(?P<name>\w*))?")
_PREFIX = "vsodpipe_own_"
"""Prefix of their module names, so that a file json.py does not replace the json module."""
_MAX_PACKAGE_DEPTH = 4
"""Folders that a relative import can reach: that of the file, and three above it."""
_CACHED_SOURCES = 1024
"""Files whose imports are remembered, since a command asks for them several times."""
_added_folders: list[str] = []
"""Folders in `sys.path` for the last file."""
_local_modules: set[str] = set()
"""Modules that the last file imports from them."""


def parse_file_spec(word: str) -> tuple[Path, str | None] | None:
    """Return the file and name if `word` is `FILE.py` or `FILE.py:NAME`, else None."""
    match = _FILE_SPEC.fullmatch(word)
    return (Path(match["file"]), match["name"] or None) if match else None


def make_spec_absolute(word: str) -> str:
    """Make the path in `FILE.py` or `FILE.py:NAME` absolute; return other words unchanged."""
    parsed = parse_file_spec(word)
    if parsed is None:
        return word
    file, name = parsed
    return f"{file.absolute()}:{name}" if name else str(file.absolute())


def is_own_module(name: str) -> bool:
    """Return whether a module is one of the user's files, which other processes cannot import."""
    return name.startswith(_PREFIX) or name.partition(".")[0] in _local_modules


def import_file(file: Path) -> ModuleType:
    """Run a file and return it as a module, with the imports of its repository.

    It can import the modules beside it, relatively or not, and those of the folders above it. It
    runs once, and again after a change of any of them. Raises UsageError, with the line, if that
    fails.
    """
    if not file.is_file():
        raise UsageError(f"{file}: no such file. Check the path.", path=file)
    files = (file.resolve(), *list_own_imports(file))
    return _import_file_cached(file, files, tuple(map(read_stamp, files)))


def forget_files(files: Sequence[Path]) -> None:
    """Have `import_file` run these `files` again, which are resolved paths, even if unchanged."""
    _import_file_cached.cache_clear()
    _unload_local_modules()
    names = {file.name for file in files}
    for name, module in list(sys.modules.items()):
        file = getattr(module, "__dict__", {}).get("__file__")
        if isinstance(file, str) and Path(file).name in names and Path(file).resolve() in files:
            if name != "__main__":
                del sys.modules[name]
    importlib.invalidate_caches()


def list_own_imports(file: Path) -> list[Path]:
    """Return the user's modules that a file imports, directly or not, and also inside functions.

    They lie in its folder or in one above it. Installed packages are not among them.
    """
    start = file.resolve()
    found = {start}
    waiting = [start]
    while waiting:
        new = set(_find_imported_files(waiting.pop(), start.parents)) - found
        found |= new
        waiting += new
    return sorted(found - {start})


def _find_imported_files(file: Path, folders: Sequence[Path]) -> Iterator[Path]:
    """Yield the files that the imports of `file` run; absolute ones are looked up in `folders`."""
    try:
        imports = _parse_imports(file.read_bytes())
    except OSError, SyntaxError, ValueError:  # which importing it reports, too
        return
    for level, name in imports:
        parts = name.strip(".").split(".")
        bases: Sequence[Path]
        if level:
            bases = file.parents[level - 1 : level]
        elif parts[0] in sys.stdlib_module_names or parts[0] == "vsodpipe":
            continue
        else:
            bases = [folder for folder in folders if _has_module(folder, parts[:1])][:1]
        for base in (base for base in bases if "site-packages" not in base.parts):
            paths = [base.joinpath(*parts[:count]) for count in range(not level, len(parts) + 1)]
            modules = (path.with_name(f"{path.name}.py") for path in paths if path != base)
            yield from filter(Path.is_file, (*modules, *(p / "__init__.py" for p in paths)))


@lru_cache(maxsize=_CACHED_SOURCES)
def _parse_imports(source: bytes) -> tuple[tuple[int, str], ...]:
    """Return the level (0 if absolute) and the dotted name of everything that `source` imports."""
    with warnings.catch_warnings(action="ignore"):  # importing it shows them
        tree = ast.parse(source)
    imports: list[tuple[int, str]] = []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            imports += [(0, alias.name) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            imports += [(node.level, f"{node.module or ''}.{alias.name}") for alias in node.names]
    return tuple(imports)


@cache
def _import_file_cached(file: Path, files: tuple[Path, ...], _stamps: object) -> ModuleType:
    """Import a user's file, the first of `files`; their stamps are only part of the cache key."""
    path = files[0]
    _unload_local_modules()
    for name in [name for name in sys.modules if name.startswith(_PREFIX)]:
        if getattr(sys.modules[name], "__file__", None) in [*map(str, files)]:  # relative imports
            del sys.modules[name]
    earlier = {*sys.modules}
    try:
        is_relative = _extend_sys_path(path)
        name = (
            f"{_import_parent_packages(path.parent)}.{path.stem}"
            if is_relative
            else _PREFIX + path.stem
        )
        if name in sys.modules and name not in earlier:  # its package imports it
            return sys.modules[name]
        return _exec_module(name, path)
    except (Exception, SystemExit) as error:
        raise UsageError(
            f"{file}{_format_error_line(error, file)}: {_describe_import_error(error)}"
        ) from error
    finally:
        names = {name.partition(".")[0] for name in sys.modules.keys() - earlier}
        names |= _name_top_modules(files[1:]) - earlier  # which a function may import later
        _local_modules.update(
            n for n in names if any(_has_module(Path(f), [n]) for f in _added_folders)
        )


def _name_top_modules(files: Sequence[Path]) -> set[str]:
    """Return the first parts of the names under which the added folders offer these files."""
    return {
        file.relative_to(folder).parts[0].removesuffix(".py")
        for file in files
        for folder in _added_folders
        if file.is_relative_to(folder)
    }


def _exec_module(name: str, path: Path, folders: list[str] | None = None) -> ModuleType:
    """Run a file, if it exists, as module `name`; with `folders` it is a package."""
    spec = importlib.util.spec_from_file_location(name, path, submodule_search_locations=folders)
    assert spec is not None and spec.loader is not None
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    try:
        if path.is_file():
            spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[name]
        raise
    return module


def _extend_sys_path(path: Path) -> bool:
    """Add the folders to `sys.path` from which a file imports modules of its repository.

    Returns whether it also imports relatively, as in `from .blocks import`.
    """
    nodes = [*ast.walk(ast.parse(path.read_bytes(), str(path)))]
    names = [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    from_imports = [node for node in nodes if isinstance(node, ast.ImportFrom)]
    names += [node.module for node in from_imports if node.module and not node.level]
    _added_folders.append(str(path.parent))
    for parts in (name.split(".") for name in names):
        if not _is_installed(parts):
            _added_folders.extend(
                [str(folder) for folder in path.parents if _has_module(folder, parts)][:1]
            )
    sys.path[:0] = _added_folders
    return any(node.level for node in from_imports)


def _unload_local_modules() -> None:
    """Forget the modules of the last file, because another repository may use the same names."""
    for name in [name for name in sys.modules if name.partition(".")[0] in _local_modules]:
        del sys.modules[name]
    for folder in _added_folders:
        if folder in sys.path:
            sys.path.remove(folder)
    _local_modules.clear()
    _added_folders.clear()


def _is_installed(parts: list[str]) -> bool:
    """Return whether Python finds a module, given by the parts of its name, without our help."""
    if parts[0] in sys.stdlib_module_names:
        return True
    loaded = sys.modules.get(parts[0])
    spec = None if loaded else importlib.util.find_spec(parts[0])
    folders = getattr(loaded, "__path__", None) or (spec and spec.submodule_search_locations) or ()
    if len(parts) == 1:
        return bool(loaded or spec)
    return any(_has_module(Path(folder), parts[1:]) for folder in folders)


def _has_module(folder: Path, parts: list[str]) -> bool:
    """Return whether a folder has the module with these parts of its name."""
    path = folder.joinpath(*parts)
    return path.is_dir() or path.with_name(f"{path.name}.py").is_file()


def _import_parent_packages(folder: Path) -> str:
    """Import a folder and those above it as packages, for relative imports; return its name."""
    name = ""
    for part in [*reversed(folder.parents), folder][-_MAX_PACKAGE_DEPTH:]:
        # a name of its own, because many repositories call their packages models or utils
        if name:
            name += f".{part.name.replace('.', '_')}"
        else:
            name = f"{_PREFIX}{part}".replace(".", "_")
        if name not in sys.modules:
            _exec_module(name, part / "__init__.py", [str(part)])
    return name


def _describe_import_error(error: BaseException) -> str:
    if isinstance(error, ModuleNotFoundError):
        return f"{error}. Install it, or put it beside the file."
    if isinstance(error, SystemExit):
        return 'exits when imported. Move the code to run below if __name__ == "__main__".'
    words = error.msg if isinstance(error, SyntaxError) else str(error)
    return f"{type(error).__name__}: {words}. Fix the file."


def _format_error_line(error: BaseException, file: Path) -> str:
    """Return `, line N` for the line of `file` that caused an error, if known."""
    if isinstance(error, SyntaxError) and error.filename == str(file.resolve()):
        return f", line {error.lineno}"
    frames = traceback.extract_tb(error.__traceback__)
    lines = [frame.lineno for frame in frames if frame.filename == str(file.resolve())]
    return f", line {lines[-1]}" if lines else ""


def call_in_loop[R](name: str, function: Callable[..., R], *arguments: object) -> R:
    """Call the user's function `name`; its StopIteration becomes a RuntimeError, as in a generator.

    Otherwise a loop over a DataLoader or a `map` would take that error for its own end.
    """
    try:
        return function(*arguments)
    except StopIteration as error:
        raise RuntimeError(f"{name} raised StopIteration") from error


def locate_error(error: BaseException) -> str:
    """Return "FILE, line N" for the innermost frame of `error` in a user's file, else ""."""
    if isinstance(error, RuntimeError) and isinstance(error.__cause__, StopIteration):
        error = error.__cause__
    user_files = {
        getattr(m, "__file__", None) for n, m in sys.modules.items() if n.startswith(_PREFIX)
    }
    frames = [
        frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename in user_files
    ]
    return f"{frames[-1].filename}, line {frames[-1].lineno}" if frames else ""


def read_signature(function: Callable[..., object]) -> inspect.Signature:
    """Return the signature of a user's function, whose annotations may name undefined types."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)
