"""The command that `vsodpipe pack` suggests at its end: a training, or else a preview."""

from pathlib import Path

from vsodpipe.datasets.hints import next_step
from vsodpipe.errors import use_slashes
from vsodpipe.models.recipe import Stage
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.writer.request import PackResult


def propose_next(
    options: PackOptions,
    stage: Stage | None,
    plan: PackPlan,
    result: PackResult,
    new_manifest: Path | None,
) -> str:
    """Return the next command for one store. `new_manifest` was written for it, if any was."""
    manifest = plan.manifest or str(new_manifest or result.path)
    if plan.manifest and options.maps:  # the manifest of the source files does not list these
        manifest = plan.url
    arrays = result.layout.arrays
    progress = next_step.DatasetProgress(
        result.metadata["dataset"],
        result.metadata["split"],
        has_videos=result.frames > len(result.layout.videos),  # a still image has one frame
        has_masks="gt" in arrays,
        flow="images" if {"flow", "flow_picture"} & set(arrays) else "none",
        store=result.path,
    )
    network = _list_network_arguments(options, stage)
    return next_step.propose_command([progress], use_slashes(manifest), network=network)


def _list_network_arguments(options: PackOptions, stage: Stage | None) -> list[str]:
    """Return the arguments of `train` that correspond to `--for` and `--stage`."""
    if stage is None:
        return []
    from vsodpipe.pack.features import for_network  # imports torch

    network = str(options.network)
    return [network, *(for_network.list_stage_flags(network, stage) if options.stage else ())]
