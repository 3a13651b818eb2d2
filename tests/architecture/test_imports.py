"""Which module may import which, and what --help loads."""

import ast
import subprocess
import sys
from collections import deque
from collections.abc import Collection, Iterable
from pathlib import Path

import numpy as np
import pytest

import vsodpipe as vp
from helpers.package import nodes, sources

WINGS = (
    *("redaction", "errors", "arrays", "record_files"),
    *("attribute_names", "attribute_table"),
    *("synthetic", "runtime", "io", "updates", "datasets", "flows", "raft"),
    *("manifest", "score.metrics", "models"),
    *("store", "resolve", "provenance", "stats", "curate", "score"),
    *("stream", "predict", "pack", "train", "report", "run", "cli", "commands"),
    *("service", "__main__"),
)
"""Sub-packages in order of the data flow; each only imports from those before it."""
PLUG_INS = {
    "vsodpipe.flows.engines": (
        "vsodpipe.flows",
        "vsodpipe.flows.interface",
        "vsodpipe.flows.pipeline",
        "vsodpipe.io.files",
        "vsodpipe.runtime.cuda",
    ),
    "vsodpipe.models.networks": (
        *("vsodpipe.models", "vsodpipe.models.recipe"),
        *("vsodpipe.flows", "vsodpipe.flows.shots", "vsodpipe.synthetic"),
    ),
}
"""Packages of plug-ins, and their allowed imports besides `SHARED` and themselves."""
SHARED = (
    "vsodpipe.errors",
    "vsodpipe.runtime.cores",
    "vsodpipe.runtime.devices",
    "vsodpipe.runtime.downloads",
    "vsodpipe.runtime.products",
    "vsodpipe.runtime.python_call",
    "vsodpipe.runtime.torch_precision",
    "vsodpipe.runtime.torch_threads",
    "vsodpipe.io.torch_file",
)
IMPORTERS = ("import_module", "__import__", "resolve_name", "run_module")
"""The functions that import a module by its name."""
COMPUTED_IMPORTS = {
    "vsodpipe": "its public names",
    "vsodpipe.flows": "its engines",
    "vsodpipe.models": "its networks",
    "vsodpipe.models.optimisers": "classes of other libraries",
    "vsodpipe.train.logs": "other libraries",
    "vsodpipe.cli.app": "the `job` of a command, which counts where it is declared",
    "vsodpipe.cli.completion": "lists of names from the layers before it",
}
"""The modules that compute the name to import, which no test can follow, and what they load."""


def imports(file: Path, modules: Collection[str]) -> set[str]:
    """Return the modules of this project that `file` imports, as dotted names."""
    return resolve_imports(nodes(file), modules)


def resolve_imports(statements: Iterable[ast.AST], modules: Collection[str]) -> set[str]:
    """Return the modules of this project that `statements` import, also by name."""
    found = set()
    for node in statements:
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            for alias in node.names:
                submodule = f"{node.module}.{alias.name}"
                found.add(submodule if submodule in modules else node.module)
                if node.module == "vsodpipe" and alias.name in vp._MODULES:
                    found.add(vp._MODULES[alias.name])
        elif is_import_call(node):
            found.add(read_imported_name(node))
        elif isinstance(node, ast.keyword) and node.arg == "job":
            if isinstance(job := getattr(node.value, "value", None), str):
                found.add(f"vsodpipe.{job.partition(':')[0]}")
    return {name for name in found if name.split(".")[0] == "vsodpipe"}


def is_import_call(node: ast.AST) -> bool:
    function = getattr(node, "func", None)
    return getattr(function, "id", getattr(function, "attr", "")) in IMPORTERS


def read_imported_name(call: ast.Call) -> str:
    """Return the module that a call imports; empty if its name is computed or relative."""
    match call.args:
        case [ast.Constant(str(name)), *_] if not name.startswith("."):
            return name.partition(":")[0]
    return ""


@pytest.mark.parametrize(
    "code",
    [
        "import_module('vsodpipe.cli.write_store')",
        "importlib.import_module('vsodpipe.cli.write_store')",
        "__import__('vsodpipe.cli.write_store')",
        "pkgutil.resolve_name('vsodpipe.cli.write_store:write_store')",
        "app.command(job='cli.write_store:write_store')",
        "from vsodpipe import write_store",
    ],
)
def test_imports_by_name_are_found(code: str) -> None:
    assert "vsodpipe.cli.write_store" in resolve_imports(ast.walk(ast.parse(code)), ())


@pytest.mark.checkout
def test_only_known_modules_compute_what_they_import() -> None:
    computing = {
        name
        for name, file in sources().items()
        if any(is_import_call(node) and not read_imported_name(node) for node in nodes(file))
    }
    assert computing == COMPUTED_IMPORTS.keys()


@pytest.mark.checkout
def test_wings_import_only_those_before_them() -> None:
    modules = sources()

    def find_place(module: str) -> int:
        parts = module.split(".")
        inner = ".".join(parts[1:3])
        return WINGS.index(inner if inner in WINGS else parts[1])

    for name, file in modules.items():
        if name == "vsodpipe" or name.startswith("vsodpipe.cards"):
            continue
        for other in imports(file, modules) - {"vsodpipe"}:
            assert find_place(other) <= find_place(name), f"{name} imports {other}"


def build_import_graph(modules: dict[str, Path]) -> dict[str, set[str]]:
    """Map each module to those that it imports, also in functions and under TYPE_CHECKING.

    There is one exception. A package's `__init__.py` is its public API and has to load without
    torch, so its deferred imports of the package's own modules do not count.
    """
    graph = {}
    for name, file in modules.items():
        graph[name] = imports(file, modules)
        if file.name == "__init__.py":
            top_level = ast.parse(file.read_text(encoding="utf-8")).body
            deferred = graph[name] - resolve_imports(top_level, modules)
            graph[name] -= {other for other in deferred if other.startswith(f"{name}.")}
    return graph


def find_cycles(graph: dict[str, set[str]]) -> list[str]:
    """Return the shortest cycle through each edge of `graph` that is on one, as `a -> b -> a`."""
    cycles = set()
    for start in graph:
        for second in graph[start] - {start}:
            if path := find_shortest_path(graph, second, start):
                first = path.index(min(path))
                cycles.add(" -> ".join([*path[first:], *path[: first + 1]]))
    return sorted(cycles)


def find_shortest_path(graph: dict[str, set[str]], start: str, end: str) -> list[str] | None:
    """Return the nodes from `start` to `end`, or None if no path leads there."""
    paths = deque([[start]])
    visited = {start}
    while paths:
        path = paths.popleft()
        if path[-1] == end:
            return path
        successors = graph.get(path[-1], set()) - visited
        visited |= successors
        paths.extend([*path, node] for node in sorted(successors))
    return None


@pytest.mark.checkout
def test_no_import_cycles() -> None:
    cycles = find_cycles(build_import_graph(sources()))
    assert not cycles, "\n".join(["Move what they share into a module of its own:", *cycles])


def test_hidden_and_long_cycles_are_found(tmp_path: Path) -> None:
    texts = {
        "__init__": "import vsodpipe.d\ndef load():\n    import vsodpipe.a",
        "a": "import vsodpipe\ndef read():\n    import vsodpipe.b",
        "b": "if TYPE_CHECKING:\n    from vsodpipe.c import Image",
        "c": "from vsodpipe import a",
        "d": "from vsodpipe import e, load",
        "e": "import os",
    }
    modules = {}
    for stem, text in texts.items():
        file = tmp_path / f"{stem}.py"
        file.write_text(text)
        modules[f"vsodpipe.{stem}".removesuffix(".__init__")] = file
    assert find_cycles(build_import_graph(modules)) == [
        "vsodpipe -> vsodpipe.d -> vsodpipe",
        "vsodpipe.a -> vsodpipe.b -> vsodpipe.c -> vsodpipe.a",
    ]


@pytest.mark.checkout
@pytest.mark.parametrize("package", PLUG_INS)
def test_plug_ins_only_import_shared_modules(package: str) -> None:
    modules = sources()
    allowed = {*SHARED, *PLUG_INS[package]}
    for name, file in modules.items():
        if name.startswith(package):
            others = {m for m in imports(file, modules) if not m.startswith(package)}
            assert others <= allowed, f"{name} imports {others - allowed}"


@pytest.mark.checkout
def test_only_the_planner_knows_the_kinds_of_sources() -> None:
    modules = sources()
    inside = ("vsodpipe.pack.planner", "vsodpipe.pack.sources", "vsodpipe.provenance")
    own = [node for name in modules if name.startswith(inside[1:]) for node in nodes(modules[name])]
    classes = {node.name for node in own if isinstance(node, ast.ClassDef)}
    kinds = {name for name in classes if name.endswith("Source")}
    kinds |= {"DecodeSettings", "FileVideo", "ScannedVideo", "is_copy"}
    assert {"FileSource", "CopiedSource", "DecodedSource"} < kinds <= classes | {"is_copy"}
    for name, file in modules.items():
        if name.startswith(inside) or not any(m.startswith(inside) for m in imports(file, modules)):
            continue
        words = {getattr(node, key, "") for node in nodes(file) for key in ("id", "attr", "name")}
        assert not words & kinds, f"{name} knows {words & kinds}"


@pytest.mark.slow
def test_a_missing_manifest_is_reported_without_torch(tmp_path) -> None:
    code = (
        "import sys; sys.argv = ['vsodpipe', 'train', 'dbsnet', '--manifest', 'gone.json']\n"
        "from vsodpipe.__main__ import main\n"
        "try: main()\n"
        "except SystemExit as end: print(end.code, 'torch' in sys.modules)"
    )
    program = [sys.executable, "-c", code]
    done = subprocess.run(program, capture_output=True, text=True, cwd=tmp_path)
    assert done.stdout == "2 False\n" and "gone.json: no such file" in done.stderr


@pytest.mark.slow
def test_the_status_of_a_project_needs_neither_torch_nor_zarr() -> None:
    code = "import sys, vsodpipe.report.status; print({'torch', 'zarr'} & {*sys.modules})"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "set()\n"


@pytest.mark.slow
def test_reading_a_store_imports_nothing_of_the_writer(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    videos = {"cat": {"img": np.zeros((2, 16, 16, 3), np.uint8)}}
    vp.write_store("cats.zarr", videos, size=16, quiet=True)
    code = (
        "import sys, vsodpipe as vp\n"
        "batch = next(iter(vp.VideoLoader(vp.VideoDataset('cats.zarr'), 2)))\n"
        "print(len(batch['img']), [m for m in sys.modules if m.startswith('vsodpipe.pack')])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "2 []\n"
    code = (
        "import sys, vsodpipe as vp\n"
        "frames = vp.Store('cats.zarr').read_clip('cat', slice(None), 'img')\n"
        "heavy = ('torch', 'vsodpipe.flows', 'vsodpipe.manifest', 'vsodpipe.datasets')\n"
        "print(len(frames), [m for m in heavy if m in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "2 []\n"


def test_help_imports_nothing_heavy() -> None:
    heavy = ("torch", "cv2", "zarr", "dask", "pydantic", "numpy", "httpx2")
    code = (
        "import sys; sys.argv = ['vsodpipe', '--help']\n"
        "from vsodpipe.__main__ import main\n"
        "try: main()\n"
        "except SystemExit: pass\n"
        f"print('HEAVY', [m for m in {heavy!r} if m in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == "HEAVY []"


@pytest.mark.parametrize("folder", ["benchmarks", "examples"])
def test_no_script_hides_a_module_of_python_from_its_neighbours(folder: str) -> None:
    names = {script.stem for script in (Path(__file__).parents[2] / folder).glob("*.py")}
    assert names and names.isdisjoint(sys.stdlib_module_names)
