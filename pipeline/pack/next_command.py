"""Choosing the command that `vsodpipe pack` suggests at its end, such as `vsodpipe train ...`.

`job` calls `describe_packed_store` for each store, and passes the results to `propose_next`.
"""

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
    """A store that the command has written."""

    plan: PackPlan
    progress: next_step.DatasetProgress
    """What the store has: videos, masks and flow."""
    manifest: str
    """The value for `train --manifest`: a manifest, or the store if no manifest has its content."""


def describe_packed_store(
    plan: PackPlan, dataset: str, result: PackResult, new_manifest: Path | None, *, has_maps: bool
) -> PackedStore:
    """Return what the choice of the next command needs to know about a store.

    `new_manifest` is the manifest that was written for the store, if any. `has_maps` says whether
    `--map` was given.
    """
    if not plan.manifest:
        manifest_argument = str(new_manifest or result.path)
    elif has_maps:  # the manifest of the source files does not list these maps
        manifest_argument = plan.url
    else:
        manifest_argument = plan.manifest
    arrays = result.layout.arrays
    progress = next_step.DatasetProgress(
        dataset,
        result.metadata["split"],
        has_videos=result.frames > len(result.layout.videos),  # a still image has one frame
        has_masks="gt" in arrays,
        flow="images" if {"flow", "flow_picture"} & set(arrays) else "none",
        store=result.path,
    )
    return PackedStore(plan, progress, use_slashes(manifest_argument))


def propose_next(
    options: PackOptions, packed_stores: list[PackedStore], stage: Stage | None
) -> str:
    """Return the command to run next: a training, a manifest for it, or else a preview."""
    train_arguments = []
    if stage is not None:
        from vsodpipe.pack.features import for_network

        network = str(options.network)
        train_arguments = [network]
        if options.stage:
            train_arguments += for_network.list_stage_flags(network, stage)
    # A training on several datasets needs one manifest. If the original manifest lacks content of
    # a training store, suggest a manifest of the stores; but missing flow has to be computed first.
    stores_without_manifest = [
        store
        for store in packed_stores
        if store.progress.split in ("train", None)
        and store.progress.has_videos
        and store.manifest == store.plan.url
    ]
    if len(packed_stores) > 1 and stores_without_manifest:
        without_flow = [store for store in stores_without_manifest if store.progress.lacks_flow]
        if not without_flow:
            return _format_manifest_command(packed_stores, f"{Path(options.name).stem}-stores")
        packed_stores = without_flow
    for store in packed_stores:
        command = next_step.propose_command(
            [store.progress], next_step.ManifestProgress(store.manifest), network=train_arguments
        )
        if command:
            return command
    return ""


def _format_manifest_command(packed_stores: list[PackedStore], name: str) -> str:
    """Return the command that writes a manifest of the stores, with their sampling weights."""
    words = [shorten_location(store.plan.url) for store in packed_stores]
    for store in packed_stores:
        if store.plan.weight is not None:
            words += ["--weight", f"{store.progress.name}={store.plan.weight}"]
    return shell("vsodpipe", "manifest", *words, "--name", name)
