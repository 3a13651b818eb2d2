"""The steps of `vsodpipe pack --for NETWORK` that need torch.

That option packs a store as one training stage of the network reads it. `choose_stage` finds the
stage, and `pack_features` caches the features of its frozen encoder. `list_stage_flags` serves the
`train` command that is suggested afterwards.
"""

import torch

from vsodpipe import models
from vsodpipe.errors import UsageError, shell
from vsodpipe.models import checkpoint, frozen, own_file
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.recipe import Stage
from vsodpipe.models.variants import choose_stage_names, format_stage_options, name_cpu_stages
from vsodpipe.pack.features.add_features import ComputeResources, add_features
from vsodpipe.runtime import devices
from vsodpipe.runtime.global_state import keep_global_state
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store


def choose_stage(network: str, stage: str | None, device: str) -> Stage:
    """Return the named stage of `network`, or else the last one that `train` runs on `device`."""
    model = own_file.register_network(network)
    stages = [stage] if stage else choose_stage_names(model, devices.resolve_device(device))
    return choose_stages(model, stages, (), None)[-1]


def list_stage_flags(network: str, stage: Stage) -> list[str]:
    """Return the `--stage` options with which `train` runs `stage`.

    If the stage continues from earlier stages, these come first: `--stage first --stage second`.
    """
    model = own_file.register_network(network)
    names: tuple[str, ...] = (stage.name,)
    # A chain is a sequence of stages: the network's default one, or the one for a CPU.
    for chain in (models.load(model).CHAIN, name_cpu_stages(model)):
        if stage.name in chain and not (stage.from_scratch or stage.pretrained):
            names = chain[: chain.index(stage.name) + 1]
    return format_stage_options(names)


@keep_global_state()
def pack_features(
    url: str, network: str, stage: Stage, compute: ComputeResources, reporter: Reporter
) -> str:
    """Add the features of a stage's frozen encoder to a zarr store; return the array's name."""
    model = own_file.register_network(network)
    pretrained = checkpoint.locate_pretrained(stage)
    if pretrained is not None:
        module = checkpoint.build(checkpoint.read(pretrained, model))
    else:
        torch.manual_seed(stage.seed)  # as in training, in case the encoder has random weights
        module = models.load(model).build(stage.network)
    if compute.cluster is None:
        compute = ComputeResources(devices.resolve_device(compute.device))
    encoder = frozen.require_encoder(module)
    return add_features(Store(url), encoder, stage.data, compute, reporter).name


def check_container(container: str, network: str, stage: Stage) -> None:
    """Raise UsageError if the stage needs features, which only zarr stores hold."""
    if stage.data.features and container != "zarr":
        raise UsageError(
            f"--format {container}: stage {stage.name} of {shell(network)} needs cached features, "
            "which only zarr stores hold. Remove --format."
        )
