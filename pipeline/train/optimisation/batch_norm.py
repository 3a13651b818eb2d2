"""Freeze the running statistics of batch norm, or tell the user that they still change.

Freezing the weights of a module does not stop its batch norm from updating mean and variance. The
recipe key `optim.groups.MODULE.frozen_batch_norm` does; a *group* is such a module with its
settings.
"""

from torch import nn

from vsodpipe.errors import few
from vsodpipe.models.optimisers import find_group, find_group_module
from vsodpipe.models.recipe import Optim


def freeze_statistics(network: nn.Module, options: Optim) -> None:
    """Put the batch norm layers of the groups with `frozen_batch_norm` into eval mode."""
    for name, layer in _find_updating_layers(network).items():
        if find_group(name, options).frozen_batch_norm:
            layer.eval()


def describe_changing_statistics(
    network: nn.Module, options: Optim, *, is_built_in: bool = False
) -> str | None:
    """Return a note if frozen layers still update their statistics, with the keys that stop it.

    In a built-in network, only the recipe's groups count. Its constructor freezes just those
    layers of the published checkpoints that `forward` never calls.
    """
    modules = []
    for name, layer in _find_updating_layers(network).items():
        if find_group(name, options).frozen or (_is_frozen(layer) and not is_built_in):
            modules.append(_find_frozen_parent(network, name, options))
    modules = list(dict.fromkeys(modules))
    if not modules:
        return None
    settings = " ".join(f"--set optim.groups.{name}.frozen_batch_norm=true" for name in modules)
    return (
        f"the batch norm of {few(modules)} is frozen, but its running statistics still change. To "
        f"keep them: {settings}"
    )


def _find_updating_layers(network: nn.Module) -> dict[str, nn.Module]:
    """Return the normalisation layers that update running statistics, by their names."""
    return {
        name: layer
        for name, layer in network.named_modules()
        if layer.training and getattr(layer, "track_running_stats", False)
    }


def _is_frozen(module: nn.Module) -> bool:
    """Return whether `module` has parameters, none of which is trainable."""
    return {weight.requires_grad for weight in module.parameters()} == {False}


def _find_frozen_parent(network: nn.Module, layer_name: str, options: Optim) -> str:
    """Return the module to name in the note about a frozen layer.

    For "encoder.layer1.bn", this is "encoder" if all its batch norm weights are frozen, else
    "encoder.layer1", else the layer itself. The search does not go above the layer's group.
    """
    group_module = find_group_module(layer_name, options)
    if find_group(layer_name, options).frozen:
        return group_module
    parts = layer_name.split(".")
    group_depth = 1 + group_module.count(".")
    for depth in range(group_depth, len(parts)):
        name = ".".join(parts[:depth])
        layers = _find_updating_layers(network.get_submodule(name))
        if all(_is_frozen(layer) for layer in layers.values()):
            return name
    return layer_name
