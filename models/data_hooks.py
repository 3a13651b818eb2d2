"""The functions with which a network chooses and transforms its training samples.

They are the attributes `clip_sampler` and `sample_transform` of its class, or else names at the top
level of its file. A file with `build` has only the latter. Validation and inference use neither.
"""

import inspect
from collections.abc import Callable
from typing import Any, NamedTuple

from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.own_code import read_signature
from vsodpipe.runtime.python_call import spell_options

ARGUMENTS = {"clip_sampler": ("anchor", "rng"), "sample_transform": ("sample",)}
"""The arguments of each hook."""


class DataHooks(NamedTuple):
    """The `clip_sampler` and the `transform` of `VideoDataset`, as a network defines them."""

    clip_sampler: Callable[..., Any] | None = None
    sample_transform: Callable[..., Any] | None = None


NO_HOOKS = DataHooks()


def get_data_hooks(name: str, stage: Stage) -> DataHooks:
    """Return the hooks of network `name`. Raises UsageError if `stage` cannot use them."""
    model = models.load(name)
    functions = {hook: getattr(model, hook, None) for hook in ARGUMENTS}
    for hook, arguments in ARGUMENTS.items():
        if functions[hook] is not None and not can_call(functions[hook], len(arguments)):
            raise UsageError(
                f"{name}.{hook}: expected a function of ({', '.join(arguments)}). In the class, "
                "define it with @staticmethod, and without self."
            )
    hooks = DataHooks(**functions)
    if hooks.clip_sampler is not None:
        _check_sampling(name, stage)
    if hooks.sample_transform is not None:
        _check_cached_data(name, stage)
    return hooks


def _check_sampling(name: str, stage: Stage) -> None:
    if stage.data.sample != "clip":
        raise UsageError(
            f"{name}.clip_sampler: needs clips, but data.sample is {stage.data.sample}. Give the "
            "class frames_per_clip, the number of frames that the sampler returns."
        )
    if stage.data.frame_steps:
        raise UsageError(
            f"recipe key data.frame_steps: {name}.clip_sampler chooses the frames. Remove one of "
            "the two."
        )


def _check_cached_data(name: str, stage: Stage) -> None:
    if stage.data.features:
        raise UsageError(
            f"{name}.sample_transform: cached features cannot follow it. To run the encoder in "
            f"every step instead: {spell_options(set='data.features=false')}."
        )
    if stage.relabel_from is not None:
        raise UsageError(
            f"recipe key relabel_from: refined labels cannot follow {name}.sample_transform. "
            "Remove one of the two."
        )


def refuse_unused_hooks(name: str, network: Any, stage: Stage) -> None:
    """Raise UsageError if a built `network` has a hook, or takes references, without effect."""
    model = models.load(name)
    remedy = "at the top level of the file" if inspect.ismodule(model) else "in or beside the class"
    for hook in ARGUMENTS:
        if callable(getattr(network, hook, None)) and getattr(model, hook, None) is None:
            raise UsageError(f"{name}: training would not use its {hook}. Define that {remedy}.")
    if getattr(model, "has_default_loss", False):
        for hook in ("loss", "objective"):
            if callable(getattr(type(network), hook, None)):
                raise UsageError(
                    f"{name}: training would not use its {hook}. Define that beside the class, "
                    "or rename it."
                )
    arguments = read_signature(network.forward).parameters
    for key in ("ref_img", "ref_flow"):
        if stage.data.references and key in arguments and key not in stage.data.inputs:
            raise UsageError(
                f"{name}.forward: would not get {key}. Remove the default of that argument."
            )


def can_call(function: object, argument_count: int) -> bool:
    """Return whether `function` can be called with so many positional arguments."""
    if not callable(function):
        return False
    try:
        read_signature(function).bind(*range(argument_count))
    except TypeError:
        return False
    except ValueError:  # a compiled function has no signature
        pass
    return True
