"""Shell completion of names: data sets, cards, networks, stages, engines, metrics.

    model: Annotated[str, Argument(autocompletion=completion.models)]

Completion must be fast and silent: nothing here imports torch, and errors complete nothing.
"""

import json
import os
import tomllib
from collections.abc import Callable, Iterable
from importlib import import_module, resources
from pathlib import Path

import typer

Completion = Callable[[typer.Context, str], list[str]]

RECORDS = {
    "raft_large": (
        *("C_T_V1", "C_T_V2", "C_T_SKHT_V1", "C_T_SKHT_V2"),
        *("C_T_SKHT_K_V1", "C_T_SKHT_K_V2"),
    ),
    "raft_small": ("C_T_V1", "C_T_V2"),
}
"""Names of torchvision's weights for each engine."""
DOWNLOADS = (
    *("objects", "raft_large", "raft_small", "dbsnet", "ianet", "smcf"),
    *("dpa", "dpa_pretrain", "a2s", "cornet", "midnet"),
)
"""Networks and engines that have pretrained weights to download."""
LARGEST = 32 * 2**20
"""Larger manifests, in bytes, are not read for completion."""


def suggests(values: Callable[[typer.Context], Iterable[str]]) -> Completion:
    """Make a function that returns all words one that completes the beginning of a word."""

    def complete(ctx: typer.Context, incomplete: str) -> list[str]:
        try:
            return [value for value in values(ctx) if value.startswith(incomplete)]
        except Exception:  # a message would appear in the middle of the command line
            return []

    return complete


def words(*values: str) -> Completion:
    """Complete fixed words."""
    return suggests(lambda _: values)


@suggests
def present(ctx: typer.Context) -> list[str]:
    """Return the folders of the data root that may be data sets."""
    folders = (entry.name for entry in os.scandir(_data_root(ctx)) if entry.is_dir())
    ignored = ("cards", "__pycache__")
    return sorted(n for n in folders if n[0] != "." and n not in ignored and n[-5:] != ".zarr")


@suggests
def stores(ctx: typer.Context) -> list[str]:
    """Return the paths of the stores in the data root."""
    root = _data_root(ctx)
    return sorted(str(path) for suffix in ("zarr", "h5") for path in root.glob(f"*.{suffix}"))


@suggests
def cards(ctx: typer.Context) -> list[str]:
    """Return the names of all data set cards, built-in and private."""
    built_in = [entry.name for entry in resources.files("vsodpipe.cards").iterdir()]
    private = [path.name for path in _data_root(ctx).glob("cards/*.toml")]
    return sorted({name[:-5] for name in (*built_in, *private) if name.endswith(".toml")})


@suggests
def of_manifest(ctx: typer.Context) -> list[str]:
    """Return the data sets of the manifest given by --manifest, else those of the data root."""
    named = ctx.params.get("manifest")
    file = Path(named if isinstance(named, str) else "")
    if not (file.suffix == ".json" and file.is_file() and file.stat().st_size < LARGEST):
        return present(ctx, "")
    return [split["dataset"] for split in json.loads(file.read_bytes())["datasets"]]


@suggests
def stages(ctx: typer.Context) -> tuple[str, ...]:
    """Return the training stages of the network on the command line."""
    # while an option is being completed, the words before it may still be in ctx.args
    words = (ctx.params.get("model"), *ctx.args)
    if "a2s-v2" in words:
        return "msra", "debug"
    recipes = (resources.files("vsodpipe.models") / f"networks/{word}.toml" for word in words)
    return next(tuple(tomllib.loads(file.read_text())) for file in recipes if file.is_file())


def _named(module: str, name: str) -> Iterable[str]:
    """Return the names that a module has, or a function of it returns; it is imported only now."""
    names = getattr(import_module(f"vsodpipe.{module}"), name)
    return list(names() if callable(names) else names)


known = suggests(lambda ctx: [*cards(ctx, ""), *present(ctx, "")])
models = suggests(lambda _: _named("models", "names"))
trainable = suggests(lambda _: [*_named("models", "names"), "a2s-v2"])
engines = suggests(lambda _: _named("flows", "names"))
records = suggests(lambda ctx: RECORDS.get(ctx.params.get("engine") or "raft_large", ()))
metrics = suggests(lambda _: _named("score.protocols", "METRICS"))


def _data_root(ctx: typer.Context) -> Path:
    folder = ctx.params.get("data")
    return Path(folder or os.environ.get("VSODPIPE_DATA") or "datasets").expanduser()
