"""A replacement for `torchvision.models.optical_flow` that infers with the RAFT of vsodpipe.

    from vsodpipe.raft import Raft_Large_Weights, raft_large

    model = raft_large(weights=Raft_Large_Weights.DEFAULT).eval()
    with torch.no_grad():
        flow = model(first, second)[-1]

For clips, frames of any size and other engines, use `vsodpipe.FlowEstimator`.
"""

import os
from collections.abc import Callable, Mapping
from typing import Any, Self

from torch import Tensor
from torchvision.models import optical_flow
from torchvision.models.optical_flow import Raft_Large_Weights as Raft_Large_Weights
from torchvision.models.optical_flow import Raft_Small_Weights as Raft_Small_Weights

from vsodpipe.flows.engines.raft import adapter, equivalence
from vsodpipe.flows.engines.raft.weights import NETWORKS, build_network, load_weights

__all__ = ["RAFT", "Raft_Large_Weights", "Raft_Small_Weights", "raft_large", "raft_small"]


class RAFT(optical_flow.RAFT):
    """torchvision's RAFT, with its parameters, errors, and list of the flow after each iteration.

    In eval mode, when no gradient is needed, a call runs the engine of vsodpipe, which gives the
    same flow up to rounding. The engine has a rearranged copy of the weights. Each call compares
    the weights by value, and renews that copy after any change.

    A call runs torchvision's own `forward` in these cases:

    - The model or one of its parts is in training mode.
    - Gradients are enabled, and a frame or a parameter requires one.
    - The call is compiled, exported, traced, scripted, or transformed by `torch.func`.
    - A part has a hook, was replaced, or has other settings or patched methods. This includes the
      replicas that `DataParallel` makes for several GPUs.
    - Frames or weights are not plain float32 tensors, or autocast is on.
    - torchvision refuses the arguments, or there is no pair or no iteration.

    In eval mode, a warning in the log names the reason once, unless a frame needs a gradient or the
    call is compiled or transformed.

    Build a model with `raft_large` or `raft_small`. The constructor is torchvision's, and takes the
    parts of the network as modules. The engine does not fill `corr_block.corr_pyramid`.

    Examples:
        >>> import torch
        >>> from vsodpipe.raft import raft_small
        >>> model = raft_small().eval()  # with random weights
        >>> first, second = torch.rand(2, 1, 3, 128, 160) * 2 - 1
        >>> with torch.no_grad():
        ...     flows = model(first, second, num_flow_updates=3)
        >>> len(flows), flows[-1].shape
        (3, torch.Size([1, 2, 128, 160]))
    """

    def forward(self, image1: Tensor, image2: Tensor, num_flow_updates: int = 12) -> list[Tensor]:
        """Return the flow after each iteration. Call the model itself, as with any module.

        Args:
            image1: The first frame of each pair, RGB (B, 3, H, W) in -1..1.
            image2: The second frame of each pair, with the same shape.
            num_flow_updates: The number of iterations.

        Returns:
            A list of flows (B, 2, H, W) in pixels, of which the last is the result.

        Raises:
            ValueError: If the sides of the frames differ, are below 128, or are not divisible by 8.
        """
        if equivalence.can_use_engine(self, image1, image2, num_flow_updates):
            return adapter.compute_flows(self, image1, image2, num_flow_updates)
        return super().forward(image1, image2, num_flow_updates)

    def __prepare_scriptable__(self) -> optical_flow.RAFT:  # torch.jit.script compiles the result
        plain = optical_flow.RAFT(**equivalence.get_parts(self))
        plain.training = self.training
        return plain

    def _apply(self, fn: Callable[[Tensor], Tensor], recurse: bool = True) -> Self:
        super()._apply(fn, recurse)
        adapter.release_if_moved(self)  # programs call `cpu()` to free the GPU
        return self


def raft_large(
    weights: Raft_Large_Weights | str | os.PathLike[str] | Mapping[str, Tensor] | None = None,
    progress: bool = True,
    **kwargs: Any,
) -> RAFT:
    """Return RAFT-large in training mode, as torchvision's function of this name does.

    Args:
        weights: Weights of torchvision, their name, or a checkpoint of torchvision or of RAFT's
            authors, such as `raft-things.pth`. As in torchvision, None gives random weights.
            A state dict needs the keys of torchvision.
        progress: Whether a download shows a progress bar.
        **kwargs: Further arguments of torchvision's function.

    Examples:
        >>> from vsodpipe.raft import raft_large
        >>> model = raft_large(weights="DEFAULT").eval()  # doctest: +SKIP
    """
    return _build_model("raft_large", weights, progress=progress, **kwargs)


def raft_small(
    weights: Raft_Small_Weights | str | os.PathLike[str] | Mapping[str, Tensor] | None = None,
    progress: bool = True,
    **kwargs: Any,
) -> RAFT:
    """Return RAFT-small in training mode, as torchvision's function of this name does.

    Args:
        weights: As for `raft_large`.
        progress: Whether a download shows a progress bar.
        **kwargs: Further arguments of torchvision's function.

    Examples:
        >>> from vsodpipe.raft import raft_small
        >>> model = raft_small(weights="raft-small.pth").eval()  # doctest: +SKIP
    """
    return _build_model("raft_small", weights, progress=progress, **kwargs)


def _build_model(name: str, weights: Any, **options: Any) -> RAFT:
    is_own = isinstance(weights, Mapping) or _names_file(weights)
    if weights is not None and not is_own:  # torchvision refuses None beside `pretrained`
        options["weights"] = weights
    network = NETWORKS[name](**options)
    if isinstance(weights, Mapping):  # which torchvision would take for `pretrained=True`
        network.load_state_dict(weights)
    elif is_own:
        state, source, _, _ = load_weights(name, os.fspath(weights))
        network.load_state_dict(build_network(name, state, source).state_dict())
    return RAFT(**equivalence.get_parts(network))


def _names_file(weights: object) -> bool:
    """Return whether `weights` is a path. A misspelt name gets torchvision's error."""
    if not isinstance(weights, str):
        return isinstance(weights, os.PathLike)
    member = weights.removeprefix("Raft_Large_Weights.").removeprefix("Raft_Small_Weights.")
    return not member.isidentifier() or os.path.isfile(weights)
