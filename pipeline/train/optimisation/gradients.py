"""Finding parameters that should learn, but get no gradient."""

from torch import nn

from vsodpipe.errors import counted, few

WATCHED_STEPS = 3
"""Steps after which a parameter must have had a gradient; a branch may be skipped in some."""


class GradientWatch:
    """Watches the trainable parameters of `network` in the first steps of a stage.

    It reads no values, so it never waits for a GPU.
    """

    def __init__(self, network: nn.Module) -> None:
        self._without_gradient = {
            name: parameter
            for name, parameter in network.named_parameters()
            if parameter.requires_grad
        }
        self._total = len(self._without_gradient)
        self._steps = 0

    def check_step(self, is_last: bool) -> str | None:
        """Note which parameters have a gradient. Call this after each training step.

        Args:
            is_last: Whether this is the last step of the stage, which ends the watch early.

        Returns:
            A warning, once, if some parameters had no gradient in `WATCHED_STEPS` steps; else None.
        """
        self._steps += 1
        self._without_gradient = {
            name: weight for name, weight in self._without_gradient.items() if weight.grad is None
        }
        if not self._without_gradient or (self._steps < WATCHED_STEPS and not is_last):
            return None
        names = list(self._without_gradient)
        self._without_gradient = {}
        return (
            f"{len(names)} of {counted(self._total, 'trainable parameter')} got no gradient in "
            f"{counted(self._steps, 'step')}, and will not learn: {few(names, 3)}. Check that the "
            "loss depends on them, or freeze them with --set optim.groups.MODULE.frozen=true."
        )
