"""Defaults for network files that only define an `nn.Module`.

Files with `build` define everything themselves, see `vsodpipe.models`. In others, these parts are
used:

    forward           its argument names select the inputs: img, flow, depth, thermal, and the flags
                      flow_valid and flow_backward_valid (B,); without a default also ref_img and
                      ref_flow (B, data.references, 3, H, W), object_ids, ignore, or a map of your
                      own. A single argument with another name gets img
    frames_per_clip   class attribute for clips (B, T, 3, H, W) instead of frames (B, 3, H, W)
    clip_sampler, sample_transform   class attributes, or names in the same file, that choose and
                      transform the frames of training samples; see `vsodpipe.models.data_hooks`
    frozen_encoder    class attribute that names a submodule whose features training caches; see
                      `vsodpipe.models.frozen`
    __init__          arguments with a default are the options `network.*` of the recipe
    loss              function loss(logits, gt) -> scalar in the same file. Further arguments
                      without a default get the keys of the batch by name, such as a map
    objective         function objective(network, sample, stage, epoch) -> scalar in the same file,
                      which replaces the call of forward and loss; with further arguments alike
    augment_batch, count_loss_terms   functions in the same file, as in `vsodpipe.models`

A training is refused if the file has other names of that interface, and does not use them itself.

Legend: B batch size, T frames per clip, N annotated frames in a batch, H W height and width.
"""

from __future__ import annotations

import inspect
import symtable
import sys
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import field, make_dataclass, replace
from functools import cache, cached_property, partial, wraps
from types import ModuleType, UnionType
from typing import TYPE_CHECKING, Any, cast

from torch import Tensor, nn, stack
from torch.nn.functional import binary_cross_entropy_with_logits, interpolate

from vsodpipe import arrays
from vsodpipe.errors import UsageError, unknown
from vsodpipe.models import data_hooks, outputs
from vsodpipe.models.networks._losses import average_over_annotated, bce
from vsodpipe.models.recipe import FLOW_FLAGS, FLOW_KEYS, Data, Stage
from vsodpipe.runtime.own_code import read_signature
from vsodpipe.runtime.python_call import spell_options

if TYPE_CHECKING:
    from vsodpipe.models import Model, Sampling

INPUT_KEYS = ("img", *FLOW_KEYS, *arrays.USUAL_MAPS)
"""Inputs of a network, besides sparse maps."""
REFERENCE_KEYS = ("ref_img", "ref_flow")
"""Inputs with other frames of the same video."""
RECIPE_TYPES = (bool, int, float, str)
"""Types supported in recipes."""

HOOKS = {
    "objective": ("network", "sample", "stage", "epoch"),
    "augment_batch": ("sample", "stage"),
    "count_loss_terms": ("batch",),
    **data_hooks.ARGUMENTS,
}
"""The optional functions of a file, and their arguments."""
BUILD_NAMES = (
    *("STAGES", "CHAIN", "CPU_CHAIN", "SAMPLING", "LOSSES", "TAKES", "TRAINS_ON"),
    *("INFERENCE_TRAITS", "REVISION", "FLOW", "PUBLISHED", "PUBLISHED_UNDER"),
)
"""Constants that only count in a file with `build`."""
CLASS_NAMES = ("frames_per_clip", "returns_probabilities", "checkpoint_blocks", "frozen_encoder")
"""Constants that only count in the class of a network."""

Loss = Callable[..., Tensor]


class ModuleModel:
    """Implements `vsodpipe.models.Model` for the class of a network.

    The class is inspected on first use, because a file can have other modules too.
    """

    CHAIN = ("train",)
    LOSSES: tuple[str, ...] = ()
    _objective_keys: tuple[str, ...] = ()

    def __init__(
        self,
        network: type[nn.Module],
        criterion: Loss | None = None,
        module: ModuleType | None = None,
    ) -> None:
        self.network = network
        self.criterion = criterion
        self.__file__ = getattr(module, "__file__", None)
        self._module = module
        self.clip_sampler = getattr(network, "clip_sampler", None)
        self.sample_transform = getattr(network, "sample_transform", None)

    def use_objective(self, objective: Callable[..., Tensor]) -> None:
        """Train with the function `objective` of the network's file."""
        names = self._objective_keys = _list_further_arguments(objective, 4)

        @wraps(getattr(objective, "forward", objective))  # for its signature
        def call(network: nn.Module, sample: Mapping[str, Any], stage: Stage, epoch: int) -> Tensor:
            return objective(network, sample, stage, epoch, **_select_keys(sample, names))

        self.objective = call

    def list_unused_names(self) -> list[str]:
        """Return a message for each hook or constant that its file defines without effect."""
        if self._module is None:
            return []
        problems = list(_explain_unused_names(self._module))
        has_both = self.criterion is not None and hasattr(self, "objective")
        if has_both and not _reads_name(self._module, "loss"):
            problems.append(
                f"{self.__file__}: loss would not be used, as objective takes its place. Call it "
                "there, or remove one of the two."
            )
        return problems

    @property
    def has_default_loss(self) -> bool:
        """Whether it has neither a `loss` nor an `objective` of its own."""
        return self.criterion is None and not hasattr(self, "objective")

    @property
    def _loss_keys(self) -> tuple[str, ...]:
        return _list_further_arguments(self.criterion, 2) if self.criterion else ()

    @cached_property
    def SAMPLING(self) -> Sampling:
        return "frame" if self._frames_per_clip is None else "clip"

    @cached_property
    def Options(self) -> type[Any]:
        return _make_options_class(self.network)

    @property
    def STAGES(self) -> tuple[Stage, ...]:
        inputs = _find_inputs(self.network)
        data = Data(
            inputs=inputs,
            sample="frame" if self._frames_per_clip is None else "clip",
            clip=self._frames_per_clip or 1,
            references=1 if any(key in REFERENCE_KEYS for key in inputs) else 0,
        )
        loss_keys = (*self._loss_keys, *self._objective_keys)
        named = (FLOW_FLAGS.get(key, key.removeprefix("has_")) for key in loss_keys)
        aux_inputs = dict.fromkeys(key for key in named if key not in (*inputs, "img", "gt"))
        data = replace(data, aux_inputs=tuple(aux_inputs))
        if isinstance(getattr(self.network, "frozen_encoder", None), str):
            data = replace(data, features=True)
        return (Stage(name="train", network=self.Options(), data=data, epochs=10, batch=8),)

    @property
    def _frames_per_clip(self) -> int | None:
        clip = getattr(self.network, "frames_per_clip", None)
        if clip is None or (isinstance(clip, int) and clip > 0):
            return clip
        raise UsageError(
            f"{self.network.__name__}.frames_per_clip: expected a number of frames, got {clip!r}."
        )

    def build(self, options: Any) -> nn.Module:
        return self.network(**vars(options))

    def loss(
        self, output: outputs.Output, sample: Mapping[str, Any], weights: Mapping[str, float] = {}
    ) -> Tensor:
        """Return the loss of the annotated frames.

        A `loss` function in the file gets the output of `forward`, resized to the masks: both are
        (N, 1, H, W). The default is binary cross-entropy, summed over all maps, of the pixels that
        are not `ignore`. `probabilities` in the sample says that the maps hold no logits.
        """
        name = self.network.__name__
        if "gt" not in sample:
            raise UsageError(
                f"recipe key data.labels: {name} needs masks. Remove data.labels=false."
            )
        gt = sample["gt"].flatten(0, -4)
        valid = sample["valid"].flatten()
        maps = {
            key: interpolate(outputs.as_maps(value, len(gt), key), gt.shape[-2:], mode="bilinear")
            for key, value in outputs.name_heads(output).items()
        }
        if self.criterion is None:
            are_probabilities = bool(sample.get("probabilities"))
            maps = {key: outputs.as_logits(value, are_probabilities) for key, value in maps.items()}
            criterion = bce
            if "ignore" in sample:
                criterion = partial(
                    _compute_weighted_bce, weights=1 - sample["ignore"].flatten(0, -4)
                )
            return average_over_annotated(
                criterion, maps, {"gt": gt, "valid": valid}, dict.fromkeys(maps, 1.0)
            )
        # select annotated frames, because the user's function may not support `valid`
        annotated = sample["annotated"] if "annotated" in sample else valid.nonzero()[:, 0]
        maps = {key: value.index_select(0, annotated) for key, value in maps.items()}
        gt = gt.index_select(0, annotated)
        if not len(gt):
            return stack([value.sum() for value in maps.values()]).sum()  # 0, with a gradient
        values: Any = tuple(maps.values())
        if isinstance(output, Tensor | Mapping):
            values = maps if isinstance(output, Mapping) else values[0]
        further = {
            key: value.flatten(0, sample["valid"].ndim - 1).index_select(0, annotated)
            for key, value in _select_keys(sample, self._loss_keys).items()
        }
        loss = self.criterion(values, gt, **further)
        if not isinstance(loss, Tensor) or loss.numel() != 1:
            got = tuple(loss.shape) if isinstance(loss, Tensor) else type(loss).__name__
            raise UsageError(
                f"loss of {name}: expected a scalar tensor, got {got}. Return its mean()."
            )
        return loss


def _compute_weighted_bce(logits: Tensor, mask: Tensor, weights: Tensor) -> Tensor:
    """Return the mean binary cross-entropy of each frame, with `weights` for its pixels."""
    losses = binary_cross_entropy_with_logits(logits.float(), mask.float(), reduction="none")
    return (losses * weights).flatten(1).sum(1) / weights.flatten(1).sum(1).clamp_min(1)


def _list_further_arguments(function: Callable[..., Any], usual: int) -> tuple[str, ...]:
    """Return the arguments without a default that follow the first `usual` ones."""
    further = _list_parameters(function)[usual:]
    named = (p for p in further if p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY))
    return tuple(p.name for p in named if p.default is p.empty)


def list_optional_arguments(function: Callable[..., Any]) -> list[str]:
    """Return the arguments with a default, of a function or of the `forward` of a module."""
    return [p.name for p in _list_parameters(function) if p.default is not p.empty]


def _list_parameters(function: Callable[..., Any]) -> list[inspect.Parameter]:
    try:
        return list(read_signature(getattr(function, "forward", function)).parameters.values())
    except ValueError:  # a built-in function
        return []


def _select_keys(sample: Mapping[str, Any], keys: Sequence[str]) -> dict[str, Tensor]:
    for key in (key for key in keys if key not in sample):
        raise UsageError(f"the loss takes {key}, which is not read. Add it to data.aux_inputs.")
    return {key: sample[key] for key in keys}


@cache
def complete_module(module: ModuleType) -> Model:
    """Return a network module with defaults filled in."""
    if not hasattr(module, "build"):
        source = module.__name__.rpartition(".")[2]
        networks = find_networks(module, source)
        return wrap_class(networks[require_single(source, tuple(networks))], module)
    for key in ("Options", "STAGES", "loss"):
        if not hasattr(module, key):
            raise UsageError(f"{module.__file__}: has build but no {key}. Add it, or remove build.")
    chain = [stage.name for stage in module.STAGES if stage.name != "debug"]
    defaults = {"SAMPLING": "frame", "LOSSES": ("saliency",), "CHAIN": tuple(chain) or ("debug",)}
    for key, value in defaults.items():
        if not hasattr(module, key):
            setattr(module, key, value)
    return cast("Model", module)


def wrap_class(
    network: type[nn.Module], module: ModuleType | None = None, loss: Loss | None = None
) -> Model:
    """Return the complete interface for the class of a network.

    The loss is `loss`, or else that of `module` (default: the module that defines the class).
    """
    if module is None and network.__module__ != "__main__":
        module = sys.modules.get(network.__module__)
    module_loss = getattr(module, "loss", None)
    loss = loss or (module_loss if callable(module_loss) else None)
    model = ModuleModel(network, loss, module)
    for name, function in (_find_hooks(module) if module else {}).items():
        if name == "objective":
            model.use_objective(function)
        elif getattr(model, name, None) is None:  # a hook in the class comes first
            setattr(model, name, function)
    return cast("Model", model)


def _find_hooks(module: ModuleType) -> dict[str, Callable[..., Any]]:
    """Return the HOOKS of a file without `build` that take the right arguments."""
    return {
        name: function
        for name, function, signature in _list_named_functions(module)
        if _takes_arguments(signature, len(HOOKS[name]), may_take_more=name == "objective")
    }


def _list_named_functions(
    module: ModuleType,
) -> Iterator[tuple[str, Callable[..., Any], inspect.Signature]]:
    """Yield the functions of a file that are named like HOOKS."""
    for name in HOOKS:
        function = getattr(module, name, None)
        if callable(function) and not isinstance(function, type):
            yield name, function, read_signature(getattr(function, "forward", function))


def _explain_unused_names(module: ModuleType) -> Iterator[str]:
    """Yield a message for the hooks and constants that neither training nor the file uses."""
    source = getattr(module, "__file__", module.__name__)
    hooks = _find_hooks(module)
    for name, _, signature in _list_named_functions(module):
        is_of_search = list(signature.parameters) == ["trial"]  # a search of hyperparameters
        if not (name in hooks or is_of_search or _reads_name(module, name)):
            yield (
                f"{source}: {name} would not be used, as it does not take "
                f"({', '.join(HOOKS[name])}). Give it these arguments, or another name."
            )
    for name in CLASS_NAMES:
        if hasattr(module, name) and not _reads_name(module, name):
            yield f"{source}: {name} would not be used beside the class. Move it into the class."
    unused = [n for n in BUILD_NAMES if hasattr(module, n) and not _reads_name(module, n)]
    if unused and not hasattr(module, "build"):
        yield (
            f"{source}: has no build, so these would not be used: {', '.join(unused)}. Add build, "
            "Options, STAGES and loss, or choose other names."
        )


def _reads_name(module: ModuleType, name: str) -> bool:
    """Return whether the code of `module` uses `name`, which then has a purpose of its own."""

    def reads_name(scope: symtable.SymbolTable) -> bool:
        is_local = isinstance(scope, symtable.Function) and name not in scope.get_globals()
        is_read = name in scope.get_identifiers() and scope.lookup(name).is_referenced()
        return (is_read and not is_local) or any(map(reads_name, scope.get_children()))

    return reads_name(symtable.symtable(inspect.getsource(module), module.__name__, "exec"))


def _takes_arguments(signature: inspect.Signature, count: int, may_take_more: bool) -> bool:
    bind = signature.bind_partial if may_take_more else signature.bind
    try:
        bind(*range(count))
    except TypeError:
        return False
    return True


def find_networks(
    module: ModuleType, source: object, name: str | None = None
) -> dict[str, type[nn.Module]]:
    """Return the networks that a module defines, except names starting with `_`.

    With `name`, return only that one, which the module may import. `source` names the module in
    messages. Raises UsageError if there is no network.
    """
    networks = {
        key: value
        for key, value in vars(module).items()
        if isinstance(value, type) and issubclass(value, nn.Module)
    }
    defined_here = {
        k: v for k, v in networks.items() if v.__module__ == module.__name__ and k[0] != "_"
    }
    if name:
        if name not in networks:
            raise unknown(f"network of {source}:", name, defined_here)
        return {name: networks[name]}
    if not defined_here:
        raise UsageError(
            f"{source}: defines no network. Add a subclass of torch.nn.Module, or name an imported "
            f"one: {source}:CLASS."
        )
    return defined_here


def require_single(source: object, names: Sequence[str]) -> str:
    """Return the name of the only network. Raises UsageError if there are several."""
    if len(names) > 1:
        raise UsageError(
            f"{source}: defines {', '.join(names)}. Choose one, such as "
            f"{source}:{names[-1]}, or start the names of the others with _."
        )
    return names[0]


def _find_inputs(network: type[nn.Module]) -> tuple[str, ...]:
    """Return the sample keys that `forward` takes, in the order of its arguments."""
    forward_parameters = list(read_signature(network.forward).parameters.values())[1:]
    named = [
        p for p in forward_parameters if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)
    ]
    needed = [p.name for p in named if p.default is p.empty]
    inputs = tuple(p.name for p in named if p.name in INPUT_KEYS)
    if len(needed) == 1 and not inputs:
        return ("img",)
    maps = [name for name in needed if inputs and arrays.is_sparse_key(name)]
    references = [name for name in needed if name in REFERENCE_KEYS]
    flags = [p.name for p in named if FLOW_FLAGS.get(p.name) in inputs]
    inputs = tuple(p.name for p in named if p.name in (*inputs, *maps, *references, *flags))
    for name in needed:
        if name in FLOW_FLAGS and name not in inputs:
            raise UsageError(
                f"{network.__name__}.forward: {name} marks {FLOW_FLAGS[name]}. Take that too."
            )
        if name not in inputs:
            raise UsageError(
                f"{network.__name__}.forward: unknown input {name!r}. Name the arguments after "
                f"inputs: {', '.join((*INPUT_KEYS, *REFERENCE_KEYS))}, and maps; give others a "
                "default. Attributes need your own loop, as in examples/classify_clips.py."
            )
    if not inputs or tuple(p.name for p in named[: len(inputs)]) != inputs:
        words = ", ".join(p.name for p in named) or "nothing"
        raise UsageError(
            f"{network.__name__}.forward: takes {words}; expected {', '.join(INPUT_KEYS)}, or "
            "some of them, before other arguments."
        )
    return inputs


def _make_options_class(network: type[nn.Module]) -> type[Any]:
    """Return the arguments of `__init__` as a frozen dataclass, for the recipe."""
    try:
        hints = typing.get_type_hints(network.__init__)
    except Exception:  # names imported only for type checking
        hints = {}
    fields = []
    for argument in list(read_signature(network.__init__).parameters.values())[1:]:
        if argument.kind in (argument.VAR_POSITIONAL, argument.VAR_KEYWORD):
            continue
        if argument.default is argument.empty:
            raise UsageError(
                f"{network.__name__}.__init__: {argument.name} needs a default, such as "
                f"{argument.name}=8. {spell_options(set=f'network.{argument.name}=16')} changes it."
            )
        if _is_recipe_value(argument.default):
            kind = _infer_option_type(hints.get(argument.name), argument.default)
            default = argument.default
            if type(default) is list:
                default = field(default_factory=partial(list, default))
            fields.append((argument.name, kind, default))
    options = make_dataclass("Options", fields, frozen=True, kw_only=True)
    options.__module__ = __name__
    return options


def _is_recipe_value(value: object) -> bool:
    if isinstance(value, list | tuple):
        return all(map(_is_recipe_value, value))
    return value is None or type(value) in RECIPE_TYPES


def _infer_option_type(hint: Any, default: object) -> Any:
    """Return the type of an option: its annotation if supported, else that of the default."""
    origin = typing.get_origin(hint)
    inside = typing.get_args(hint)
    if hint in RECIPE_TYPES or origin in (tuple, typing.Literal):
        return hint
    if origin in (typing.Union, UnionType) and len(inside) == 2 and type(None) in inside:
        (plain,) = (kind for kind in inside if kind is not type(None))
        if plain in RECIPE_TYPES:
            return plain | None
    if default is None or origin in (typing.Union, UnionType):
        return Any
    return tuple[Any, ...] if isinstance(default, tuple) else type(default)
