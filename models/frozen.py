"""The frozen encoder of a network, whose features a store can cache.

A network names it in the class attribute `frozen_encoder`. That submodule maps frames (N, 3, H, W)
to features (N, C, h, w). With the recipe key `data.features`, training passes them to `forward` as
`features`, and those of reference frames as `ref_features`; without them, as in inference,
`forward` calls the encoder itself.
"""

from collections.abc import Mapping
from typing import Any

from torch import Tensor, nn

from vsodpipe.errors import UsageError
from vsodpipe.models.trained import weights_sha256
from vsodpipe.runtime.own_code import read_signature
from vsodpipe.runtime.python_call import spell_options


def select_features(sample: Mapping[str, Any]) -> dict[str, Tensor]:
    """Return the cached features in `sample`, as keyword arguments of `forward`."""
    return {key: sample[key] for key in ("features", "ref_features") if key in sample}


def find_encoder(network: nn.Module) -> nn.Module | None:
    """Return the frozen encoder of `network`, None if it has none."""
    name = getattr(type(network), "frozen_encoder", None)
    encoder = getattr(network, name, None) if isinstance(name, str) else None
    return encoder if isinstance(encoder, nn.Module) else None


def require_encoder(network: nn.Module) -> nn.Module:
    """Return the frozen encoder of `network`. Raises UsageError if it cannot take features."""
    title = type(network).__name__
    encoder = find_encoder(network)
    if encoder is None:
        raise UsageError(
            f"recipe key data.features: this {title} has no frozen encoder. Use "
            f"{spell_options(set='data.features=false')}, or name a submodule in its class: "
            'frozen_encoder = "backbone".'
        )
    argument = read_signature(network.forward).parameters.get("features")
    if argument is None or argument.default is not None:
        raise UsageError(
            f"{title}.forward: needs the argument features=None for cached features. Add it, and "
            "call the frozen encoder if it is None."
        )
    return encoder


def freeze_encoder(network: nn.Module) -> None:
    """Put the frozen encoder of `network`, if any, in eval mode without gradients."""
    if (encoder := find_encoder(network)) is not None:
        encoder.eval().requires_grad_(False)


def describe_encoder(encoder: nn.Module) -> dict[str, Any]:
    """Return what identifies `encoder`: its class, its weights, and its `provenance`."""
    state = {key: value.cpu() for key, value in encoder.state_dict().items()}
    weights = {"weights_sha256": weights_sha256(state)} if state else {}
    return {"encoder": type(encoder).__name__, **weights, **getattr(encoder, "provenance", {})}
