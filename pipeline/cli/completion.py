"""Shell completion of names: datasets, cards, networks, stages, engines, metrics.

    model: Annotated[str, Argument(autocompletion=completion.suggest_models)]

Completion must be fast and silent: nothing here imports torch, and errors complete nothing.
"""

import json
import os
import tomllib
from collections.abc import Callable, Iterable
from importlib import import_module, resources
from pathlib import Path

import typer

from vsodpipe.runtime import environment

Completion = Callable[[typer.Context, str], list[str]]

RAFT_WEIGHTS = {
    "raft_large": (
        *("C_T_V1", "C_T_V2", "C_T_SKHT_V1", "C_T_SKHT_V2"),
        *("C_T_SKHT_K_V1", "C_T_SKHT_K_V2"),
    ),
    "raft_small": ("C_T_V1", "C_T_V2"),
}
"""Names of torchvision's weights for each engine."""
MAX_MANIFEST_BYTES = 32 * 2**20
"""Larger manifests, in bytes, are not read for completion."""


def make_completer(values: Callable[[typer.Context], Iterable[str]]) -> Completion:
    """Turn `values`, which lists all candidates, into a callback that completes a prefix."""

    def complete(ctx: typer.Context, incomplete: str) -> list[str]:
        try:
            return [value for value in values(ctx) if value.startswith(incomplete)]
        except Exception:  # a message would appear in the middle of the command line
            return []

    return complete


def suggest_values(*values: str) -> Completion:
    """Return a callback that completes one of `values`."""
    return make_completer(lambda _: values)


@make_completer
def suggest_datasets(ctx: typer.Context) -> list[str]:
    """Return the folders of the data root that may be datasets."""
    folders = (entry.name for entry in os.scandir(_find_data_root(ctx)) if entry.is_dir())
    ignored = ("cards", "__pycache__")
    return sorted(
        name
        for name in folders
        if name not in ignored and not name.startswith(".") and not name.endswith(".zarr")
    )


@make_completer
def suggest_stores(ctx: typer.Context) -> list[str]:
    """Return the paths of the stores in the data root."""
    root = _find_data_root(ctx)
    return sorted(str(path) for suffix in ("zarr", "h5") for path in root.glob(f"*.{suffix}"))


@make_completer
def suggest_cards(ctx: typer.Context) -> list[str]:
    """Return the names of all dataset cards, built-in and private."""
    built_in = [entry.name for entry in resources.files("vsodpipe.cards").iterdir()]
    private = [path.name for path in _find_data_root(ctx).glob("cards/*.toml")]
    files = [name for name in (*built_in, *private) if name.endswith(".toml")]
    return sorted({name.removesuffix(".toml") for name in files})


@make_completer
def suggest_manifest_datasets(ctx: typer.Context) -> list[str]:
    """Return the datasets of the manifest given by --manifest, else those of the data root."""
    manifest = ctx.params.get("manifest")
    file = Path(manifest if isinstance(manifest, str) else "")
    if not (file.suffix == ".json" and file.is_file() and file.stat().st_size < MAX_MANIFEST_BYTES):
        return suggest_datasets(ctx, "")
    return [split["dataset"] for split in json.loads(file.read_bytes())["datasets"]]


@make_completer
def suggest_stages(ctx: typer.Context) -> tuple[str, ...]:
    """Return the training stages of the network on the command line."""
    # while an option is being completed, the words before it may still be in ctx.args
    arguments = (ctx.params.get("model"), *ctx.args)
    if "a2s-v2" in arguments:
        return "msra", "debug"
    networks = list(_import_names("models", "list_built_in"))
    network = next(word for word in arguments if word in networks)
    recipes = resources.files("vsodpipe.models") / f"networks/{network}.toml"
    # a file with only the class of its network has no recipes, and one stage
    return tuple(tomllib.loads(recipes.read_text())) if recipes.is_file() else ("train",)


def _import_names(module: str, name: str) -> Iterable[str]:
    """Import `module` and return its attribute `name`: a list of names, or a function for one."""
    names = getattr(import_module(f"vsodpipe.{module}"), name)
    return list(names() if callable(names) else names)


suggest_cards_and_datasets = make_completer(
    lambda ctx: [*suggest_cards(ctx, ""), *suggest_datasets(ctx, "")]
)
suggest_models = make_completer(lambda _: _import_names("models", "names"))
suggest_trainable_models = make_completer(lambda _: [*_import_names("models", "names"), "a2s-v2"])
suggest_downloads = make_completer(
    lambda _: [*_import_names("models", "list_built_in"), *RAFT_WEIGHTS]
)
suggest_engines = make_completer(lambda _: _import_names("flows", "names"))
suggest_raft_weights = make_completer(
    lambda ctx: RAFT_WEIGHTS.get(ctx.params.get("engine") or "raft_large", ())
)
suggest_metrics = make_completer(lambda _: _import_names("score.metrics.table", "METRICS"))


def _find_data_root(ctx: typer.Context) -> Path:
    folder = ctx.params.get("data")
    return Path(folder or environment.DATA.read() or "datasets").expanduser()
