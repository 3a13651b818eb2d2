"""Choose between the full network and its small *variant*, which has stages for a CPU.

Every command that trains, or packs for a training, asks here. Without `--stage`, the variant is
that of `--init`, or else that of the device. No other option changes it.
"""

from collections.abc import Sequence
from operator import attrgetter

from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.models.optimisers import OPTIMISERS
from vsodpipe.models.recipe import Stage


def name_variant(stage: str) -> str | None:
    """Return `cpu` for a stage for a CPU, whose network is not that of the full recipe."""
    return "cpu" if stage.partition("_")[0] == "cpu" else None


def name_cpu_stages(model: str) -> tuple[str, ...]:
    """Return the stages that take the place of a model's `CHAIN` on a CPU; empty if it has none."""
    return tuple(getattr(models.load(model), "CPU_CHAIN", ()))


def format_stage_options(stages: Sequence[str]) -> list[str]:
    """Return the words of a command that select `stages`."""
    return [word for stage in stages for word in ("--stage", stage)]


def choose_stage_names(model: str, device: str, begun: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the stages of `model` that run without --stage on the resolved `device`.

    `begun` are the stages of a run that is continued, which keeps its choice on any device.
    """
    on_cpu = name_cpu_stages(model)
    full = tuple(models.load(model).CHAIN)
    if begun and tuple(begun) in (on_cpu, full):
        return tuple(begun)
    return on_cpu if on_cpu and device == "cpu" else full


def choose_stages_for_weights(model: str, device: str, trained: Sequence[str]) -> tuple[str, ...]:
    """Return the stages that run without --stage, for initial weights of the stages `trained`.

    Raises UsageError for weights of the full network on a CPU.
    """
    on_cpu = name_cpu_stages(model)
    full = tuple(models.load(model).CHAIN)
    origin = trained[0]
    if origin in on_cpu:  # only the last stage joins several weights
        return on_cpu[on_cpu.index(origin) if len(trained) == 1 else -1 :]
    if on_cpu and name_variant(origin):
        return on_cpu
    if origin in ("cpu", "debug") and not models.is_own(model) and origin in models.stages(model):
        return (origin,)
    if on_cpu and device == "cpu":
        raise UsageError(
            f"--init has weights of stage {origin}, not of the small variant that {model} trains "
            f"on a CPU. To train the full network, which takes weeks here, add: --stage {full[-1]}"
        )
    return full


def refuse_full_network_settings(
    model: str, stages: Sequence[Stage], backbone_weights: str | None
) -> None:
    """Raise UsageError if only small stages run, with a setting that only the full network uses."""
    built_in = models.stages(model)
    if not all(name_variant(stage.name) and stage.name in built_in for stage in stages):
        return
    full = models.load(model).CHAIN
    unused = set.intersection(*map(_list_unused_keys, stages))
    unused -= _list_unused_keys(built_in[full[-1]])
    settings = [
        key
        for key in sorted(unused)
        if attrgetter(key)(stages[0]) != attrgetter(key)(built_in[stages[0].name])
    ]
    if backbone_weights is not None and _has_dinov2(stages[0]):
        settings.append("--backbone-weights")
    if settings:
        raise UsageError(
            f"{settings[0]} applies only to the full network, and not to the small variant (stage "
            f"{stages[0].name}). Remove it, or train the full network, which takes weeks on a CPU, "
            f"with: {' '.join(format_stage_options(full))}"
        )


def _list_unused_keys(stage: Stage) -> set[str]:
    """Return the recipe keys that have no effect on `stage`."""
    optim = stage.optim
    keys = {f"optim.{key}" for kind in OPTIMISERS.values() for key in kind.keys}
    keys -= {f"optim.{key}" for key in OPTIMISERS[optim.kind].keys}
    if optim.schedule != "step":
        keys |= {"optim.step_epochs", "optim.step_factor"}
    if len(stage.scales) == 1:
        keys |= {"scale_rule", "scale_filter"}
    if _has_dinov2(stage) and hasattr(stage.network, "backbone"):
        keys.add("network.backbone")
    return keys


def _has_dinov2(stage: Stage) -> bool:
    return getattr(stage.network, "encoder", None) == "dinov2"
