"""The command that `vsodpipe pack` suggests at its end: a training, or else a preview."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets.hints import next_step
from vsodpipe.errors import shell, use_slashes
from vsodpipe.io.files import shorten_location
from vsodpipe.models.recipe import Stage
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.writer.request import PackResult


class PackedStore(NamedTuple):
    """A store that the command has written, or found up to date."""

    plan: PackPlan
    result: PackResult
    new_manifest: Path | None
    """The manifest that was written for it, if any was."""


def propose_next(options: PackOptions, stage: Stage | None, stores: Sequence[PackedStore]) -> str:
    """Return the next command; empty if none fits, or if nothing has changed."""
    if stage is None and all(store.result.kept for store in stores):
        return ""
    manifests = [_choose_manifest(options, store) for store in stores]
    datasets = [_inspect_store(store.result) for store in stores]
    training = [n for n, d in enumerate(datasets) if d.split in ("train", None) and d.has_videos]
    # A training on several datasets needs one manifest that lists all that their stores have.
    has_no_manifest = any(manifests[n] == stores[n].plan.url for n in training)
    if len(stores) > 1 and has_no_manifest and not any(datasets[n].lacks_flow for n in training):
        return _propose_manifest(stores, f"{Path(options.name).stem}-stores")
    network = _list_network_arguments(options, stage)
    commands = (
        next_step.propose_command([dataset], use_slashes(manifest), network=network)
        for dataset, manifest in zip(datasets, manifests, strict=True)
    )
    return next(filter(None, commands), "")


def _choose_manifest(options: PackOptions, store: PackedStore) -> str:
    """Return the value for `train --manifest`: the store itself if no manifest has its content."""
    if store.plan.manifest and options.maps:  # the manifest of the source files does not list these
        return store.plan.url
    return store.plan.manifest or str(store.new_manifest or store.result.path)


def _inspect_store(result: PackResult) -> next_step.DatasetProgress:
    arrays = result.layout.arrays
    return next_step.DatasetProgress(
        result.metadata["dataset"],
        result.metadata["split"],
        has_videos=result.frames > len(result.layout.videos),  # a still image has one frame
        has_masks="gt" in arrays,
        flow="images" if {"flow", "flow_picture"} & set(arrays) else "none",
        store=result.path,
    )


def _propose_manifest(stores: Sequence[PackedStore], name: str) -> str:
    """Return the command that writes a manifest of the stores, with their sampling weights."""
    words = [shorten_location(store.plan.url) for store in stores]
    for plan, result, _ in stores:
        if plan.weight is not None:
            words += ["--weight", f"{result.metadata['dataset']}={plan.weight}"]
    return shell("vsodpipe", "manifest", *words, "--name", name)


def _list_network_arguments(options: PackOptions, stage: Stage | None) -> list[str]:
    """Return the arguments of `train` that correspond to `--for` and `--stage`."""
    if stage is None:
        return []
    from vsodpipe.pack.features import for_network  # imports torch

    network = str(options.network)
    return [network, *(for_network.list_stage_flags(network, stage) if options.stage else ())]
