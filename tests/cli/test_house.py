"""Project structure: allowed imports, contents of the wheel, and the speed of --help."""

import ast
import importlib
import os
import subprocess
import sys
import types
import zipfile
from collections import deque
from collections.abc import Collection, Iterable
from functools import cache
from pathlib import Path

import click
import pytest
import typer

from helpers import ROOT
from vsodpipe.__main__ import app
from vsodpipe.cli.app import GROUPS

FOLDERS = {
    "vsodpipe": "pipeline",
    "vsodpipe.flows": "flows",
    "vsodpipe.models": "models",
    "vsodpipe.cards": "datasets/cards",
}
WHEEL_SUFFIXES = (".py", ".pyi", ".toml", ".pt", ".sql", ".typed", ".html", ".css", ".js", ".webp")
WINGS = (
    *("environment", "redaction", "errors", "synthetic", "runtime", "io", "datasets", "flows"),
    *("manifest", "models", "store", "resolve", "pack", "stats", "curate", "score", "stream"),
    *("predict", "train", "report", "run", "demo", "doctor", "cli", "commands", "service"),
    "__main__",
)
"""Sub-packages in order of the data flow; each only imports from those before it."""
PLUG_INS = {
    "vsodpipe.flows.engines": ("vsodpipe.flows", "vsodpipe.flows.interface"),
    "vsodpipe.models.networks": (
        *("vsodpipe.models", "vsodpipe.models.recipe"),
        *("vsodpipe.flows", "vsodpipe.flows.shots", "vsodpipe.synthetic"),
    ),
}
"""Packages of plug-ins, and their allowed imports besides `SHARED` and themselves."""
SHARED = (
    "vsodpipe.errors",
    "vsodpipe.runtime.devices",
    "vsodpipe.runtime.downloads",
    "vsodpipe.io.torch_file",
)


def sources() -> dict[str, Path]:
    """Map the dotted name of every module to its file; a package goes by its own name."""
    found = {}
    for package, folder in FOLDERS.items():
        for file in (ROOT / folder).rglob("*.py"):
            parts = file.relative_to(ROOT / folder).with_suffix("").parts
            found[".".join((package, *parts)).removesuffix(".__init__")] = file
    return found


@cache
def nodes(file: Path) -> list[ast.AST]:
    """Return every node of the syntax tree of `file`."""
    return list(ast.walk(ast.parse(file.read_text(encoding="utf-8"))))


def imports(file: Path, modules: Collection[str]) -> set[str]:
    """Return the modules of this project that `file` imports, as dotted names."""
    return resolve_imports(nodes(file), modules)


def resolve_imports(statements: Iterable[ast.AST], modules: Collection[str]) -> set[str]:
    """Return the modules of this project that the import statements among `statements` name."""
    found = set()
    for node in statements:
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            for alias in node.names:
                submodule = f"{node.module}.{alias.name}"
                found.add(submodule if submodule in modules else node.module)
    return {name for name in found if name.split(".")[0] == "vsodpipe"}


@pytest.mark.checkout
def test_wings_import_only_those_before_them() -> None:
    modules = sources()
    place = {wing: number for number, wing in enumerate(WINGS)}
    for name, file in modules.items():
        wing = name.split(".")[1] if "." in name else ""
        if wing in ("", "cards"):
            continue
        for other in imports(file, modules):
            if other != "vsodpipe":
                assert place[other.split(".")[1]] <= place[wing], f"{name} imports {other}"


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
    inside = ("vsodpipe.pack.planner", "vsodpipe.pack.sources")
    own = [node for name in modules if name.startswith(inside[1]) for node in nodes(modules[name])]
    classes = {node.name for node in own if isinstance(node, ast.ClassDef)}
    kinds = {name for name in classes if name.endswith("Source")}
    kinds |= {"DecodeSettings", "FileVideo", "ScannedVideo", "is_copy"}
    assert {"FileSource", "CopiedSource", "DecodedSource"} < kinds <= classes | {"is_copy"}
    for name, file in modules.items():
        if name.startswith(inside) or not any(m.startswith(inside) for m in imports(file, modules)):
            continue
        words = {getattr(node, key, "") for node in nodes(file) for key in ("id", "attr", "name")}
        assert not words & kinds, f"{name} knows {words & kinds}"


def tracked() -> list[str]:
    listed = ["git", "-C", str(ROOT), "ls-files", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(listed, capture_output=True, text=True, check=True).stdout.split()
    return [name for name in names if (ROOT / name).is_file()]


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel, built from a copy so that the checkout stays clean."""
    folder = tmp_path_factory.mktemp("wheel")
    for name in tracked():
        (folder / "tree" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "tree" / name).write_bytes((ROOT / name).read_bytes())
    build = [sys.executable, "-m", "build", "--no-isolation", "--wheel", "--outdir", str(folder)]
    subprocess.run([*build, str(folder / "tree")], check=True, capture_output=True)
    (built,) = folder.glob("*.whl")
    return built


@pytest.mark.checkout
def test_wheel_has_exactly_the_files_of_the_packages(wheel: Path) -> None:
    expected = {
        f"{package.replace('.', '/')}/{Path(name).relative_to(folder).as_posix()}"
        for package, folder in FOLDERS.items()
        for name in tracked()
        if Path(name).is_relative_to(folder) and Path(name).suffix in WHEEL_SUFFIXES
    }
    with zipfile.ZipFile(wheel) as archive:
        held = {name for name in archive.namelist() if ".dist-info/" not in name}
    assert held == expected


@pytest.mark.checkout
def test_types_of_the_wheel(wheel: Path, tmp_path: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(tmp_path / "site")
    done = subprocess.run(
        [sys.executable, "-m", "mypy", "--config-file", str(ROOT / "pyproject.toml")]
        + ["--cache-dir", str(ROOT / ".mypy_cache" / "wheel"), "-p", "vsodpipe"],
        env={**os.environ, "MYPYPATH": str(tmp_path / "site")},
        cwd=tmp_path,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.checkout
def test_ruff_is_clean() -> None:
    for command in (["check"], ["format", "--check"]):
        call = [sys.executable, "-m", "ruff", *command, "--no-cache", str(ROOT)]
        done = subprocess.run(call, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout


@pytest.mark.checkout
def test_pre_commit_uses_the_pinned_ruff() -> None:
    pins = (ROOT / "constraints.txt").read_text(encoding="utf-8").splitlines()
    (ruff,) = (pin for pin in pins if pin.startswith("ruff=="))
    assert f"[{ruff}]" in (ROOT / ".pre-commit-config.yaml").read_text(encoding="utf-8")


def test_help_imports_nothing_heavy() -> None:
    heavy = ("torch", "cv2", "zarr", "dask", "pydantic", "numpy")
    code = (
        "import sys; sys.argv = ['vsodpipe', '--help']\n"
        "from vsodpipe.__main__ import main\n"
        "try: main()\n"
        "except SystemExit: pass\n"
        f"print('HEAVY', [m for m in {heavy!r} if m in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == "HEAVY []"


def test_ctrl_c_during_the_start_ends_in_one_line(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    class Interrupted(types.ModuleType):
        def __getattr__(self, name: str) -> None:
            raise KeyboardInterrupt

    monkeypatch.delitem(sys.modules, "vsodpipe.__main__")
    monkeypatch.setitem(sys.modules, "vsodpipe.cli.main", Interrupted("main"))
    with pytest.raises(SystemExit, match="130"):
        importlib.import_module("vsodpipe.__main__")
    assert capsys.readouterr().err == "error: interrupted. Run the same command again.\n"


def commands() -> dict[str, click.Command]:
    group = typer.main.get_command(app)
    found: dict[str, click.Command] = group.commands  # type: ignore[attr-defined]
    return found


def test_help_lists_every_command_in_a_group() -> None:
    grouped = [name for names in GROUPS.values() for name in names]
    assert sorted(grouped) == sorted(commands())


@pytest.mark.parametrize("name", sorted(commands()))
def test_every_command_has_help_with_an_example(name: str) -> None:
    command = commands()[name]
    assert command.help
    assert (command.epilog or "").startswith(f"Example: vsodpipe {name}")
    for parameter in command.params:
        said = getattr(parameter, "help", None)
        assert said, f"{name}: {parameter.name} has no help"


def test_flag_list() -> None:
    """Adding an option should be a deliberate decision, so it changes this list."""
    found = {n: {o for p in c.params for o in p.opts if o[0] == "-"} for n, c in commands().items()}
    elsewhere = {name for name, flags in found.items() if "--server" in flags}
    jobs = {"run", "import", "flow", "manifest", "pack", "train", "test", "predict", "eval"}
    jobs |= {"stats", "report"}
    assert elsewhere == jobs
    found = {name: flags - {"--server"} for name, flags in found.items()}
    common = {"--data", "--force", "--json", "--quiet", "-q"}
    assert found == {
        "import": common | {"--stride", "--own", "--masks", "--masks-as", "--damaged", "--class"},
        "synthetic": common | {"--videos", "--seed", "--processes", "--images"},
        "datasets": {"--data", "--json", "--quiet", "-q"},
        "flow": common
        | {"--engine", "--weights", "--updates", "--preset", "--tail", "--colour", "--out"}
        | {"--device", "--precision", "--batch", "--compile", "--memory", "--max-side"}
        | {"--occlusion", "--color", "--tolerance"}
        | {"--direction", "--gap", "--format", "--video", "--preview", "--dry-run", "--cluster"},
        "export": {"--layout", "--out", "--data", "--json", "--quiet", "-q"},
        "manifest": {"--check", "--quick", "--root"}
        | {"--name", "--split", "--video", "--sample", "--seed", "--weight"}
        | {"--layout", "--hold-out", "--where"}
        | {"--preview", "--masks-as"}
        | {"--out", "--data", "--json", "--quiet", "-q"},
        "pack": common
        | {"--masks-as", "--for", "--stage", "--device"}
        | {"--engine", "--weights", "--updates", "--preset", "--precision", "--max-side"}
        | {"--batch", "--compile", "--memory", "--direction", "--occlusion"}
        | {"--masks", "--stride", "--fps", "--skip-bad"}
        | {"--tolerance", "--remove", "--flow-error"}
        | {"--format", "--size", "--compression", "--flow", "--out", "--dry-run", "--cluster"},
        "stats": common | {"--sort", "--reverse", "--csv", "--preview", "--masks-as", "--cluster"},
        "store": {"--preview"} | {"--check", "--data", "--json", "--quiet", "-q"},
        "unpack": {"--out", "--force", "--json", "--quiet", "-q"},
        "train": {"--manifest", "--stage", "--set", "--backbone-weights", "--init", "--run"}
        | {"--resume", "--workers", "--device", "--quiet", "-q"}
        | {"--cache-dir", "--cache-size", "--cluster"}
        | {"--recipe", "--strict-data", "--log", "--compile"}
        | {"--task"}
        | {"--json"},
        "pseudo-labels": {"--checkpoint", "--manifest", "--task", "--dataset", "--out", "--crf"}
        | {"--batch", "--device", "--force", "--quiet", "-q"}
        | {"--json"},
        "recipe": {"--stage", "--recipe", "--set"},
        "test": {"--json"}
        | {"--checkpoint", "--manifest", "--dataset", "--out", "--device", "--force"}
        | {"--network", "--crf", "--batch"}
        | {"--quiet", "-q"},
        "predict": {"--write"}
        | common
        | {"--network"}
        | {"--checkpoint", "--out", "--no-overlay", "--audio", "--fps", "--keep-flow", "--crf"}
        | {"--engine", "--weights", "--updates", "--preset", "--precision", "--max-side"}
        | {"--tolerance", "--flow-batch", "--compile", "--memory"}
        | {"--colour", "--color", "--tail", "--batch", "--device"},
        "eval": {"--manifest", "--protocol", "--frames", "--resize", "--workers", "--format"}
        | {"--truth"}
        | {"--metric", "--curves", "--attributes", "--compare", "--partial", "--masks-as"}
        | {"--json", "--quiet", "-q"},
        "inspect": {"--network", "--json"},
        "doctor": {"--json"},
        "download": {"--out", "--json", "--quiet", "-q"},
        "report": {"--quoted"}
        | {"--manifest", "--out", "--protocol", "--frames", "--resize", "--workers"}
        | {"--partial", "--json", "--quiet", "-q"},
        "run": common
        | {"--network", "--with", "--no-objects", "--stage", "--set", "--task"}
        | {"--backbone-weights"}
        | {"--engine", "--weights", "--updates", "--preset", "--precision", "--max-side"}
        | {"--tolerance", "--flow-batch", "--compile", "--memory"}
        | {"--out", "--manifests", "--dry-run", "--cluster", "--device"},
        "trace": {"--json"},
        "serve": {"--data", "--host", "--port", "--cluster", "--watch", "--jobs", "--engine"},
        "demo": {"--out", "--json", "--quiet", "-q"},
    }


VAGUE = set(
    "found made known here there wanted kept given said held one taken each some left done before "
    "now more other others shown".split()
)
"""Names that do not say what a variable holds."""
SHARE = 0.005
"""Their largest share of all local names. It may only fall."""


@pytest.mark.checkout
def test_local_names_say_what_they_hold() -> None:
    names = [
        node.id
        for file in sources().values()
        for node in nodes(file)
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
    ]
    share = sum(name in VAGUE for name in names) / len(names)
    assert share <= SHARE, "Name the thing: videos, missing, checkpoint."


@pytest.mark.checkout
def test_no_machine_paths_and_no_prints() -> None:
    for folder in FOLDERS.values():
        for file in (ROOT / folder).rglob("*.py"):
            text = file.read_text(encoding="utf-8")
            assert "/work/" not in text and "/tmp/" not in text.replace("--out /tmp/demo", "")
            calls = [node for node in nodes(file) if isinstance(node, ast.Call)]
            prints = [c for c in calls if isinstance(c.func, ast.Name) and c.func.id == "print"]
            allowed = file.stem in ("__main__", "main", "progress", "schema")
            assert allowed or not prints, f"{file} prints"
