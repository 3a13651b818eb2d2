"""Following flow through code that is not a v2 transform, to notice when it is moved.

torchvision's types become plain tensors in the first ordinary operation. Within the transform of a
dataset, flow becomes a `DerivedFlow` instead, which behaves like one.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from torch import Tensor

from vsodpipe.stream.transforms.clip_tensors import is_vectors

_TURNS = ("fliplr", "flipud", "rot90", "grid_sample")
_SWAPS = ("transpose", "swapaxes", "swapdims")
_EXPORTS = ("numpy", "__array__")
_COPIES = ("clone", "contiguous", "detach")
_SIGN_CHANGES = ("neg", "negative", "mul", "imul", "rmul", "multiply")


@dataclass
class TransformState:
    """State that the kernels share during one call of a transform."""

    turn_colours: bool
    """Whether flips and rotations adapt the colours of flow images."""
    normalize: bool = False
    """Whether `Normalize` applies to flow images."""
    mirror: Callable[[Tensor, int], Tensor] | None = None
    """Adapts flow that `Tensor.flip` has mirrored along axis -1 or -2; None leaves it."""
    has_vectors: bool = False
    """Whether flow vectors went into an ordinary operation."""
    has_mirrored_vectors: bool = False
    """Whether `mirror` has changed the sign of vectors."""
    untracked: str = ""
    """The operation after which the directions of the flow are unknown."""
    kept_colours: bool = False
    """Whether a flow image was flipped or rotated without a change of its colours."""
    kept_range: bool = False
    """Whether `Normalize` has left a flow image as it was."""
    mean_and_std: tuple[Tensor, Tensor] | None = None
    """What flow images have been normalised with so far, (3, 1, 1) each."""


current_state: ContextVar[TransformState | None] = ContextVar("transform_state", default=None)


@contextmanager
def use_state(state: TransformState) -> Iterator[TransformState]:
    """Make `state` the current one during the block."""
    token = current_state.set(state)
    try:
        yield state
    finally:
        current_state.reset(token)


class DerivedFlow(Tensor):
    """A tensor that was computed from flow."""

    is_flow = False
    """Whether it still has the values and axes of the flow, as a crop or a copy has."""

    @classmethod
    def __torch_function__(
        cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None
    ) -> Any:
        # without `types`, it mixes with torchvision's tensors, as a plain one does
        result = super().__torch_function__(func, (), args, kwargs)
        return trace_operation(func, args, kwargs or {}, result)

    # torch has these two only for the exact type

    def __format__(self, spec: str) -> str:
        return format(self.as_subclass(Tensor), spec)

    def __deepcopy__(self, memo: Any) -> Tensor:
        return self.clone()


def trace_operation(func: Any, args: Sequence[Any], kwargs: Mapping[str, Any], result: Any) -> Any:
    """Note what an operation on flow means for its directions; return its `result`, traced."""
    state = current_state.get()
    if state is None:
        return result
    name = getattr(func, "__name__", "")
    source = args[0] if args else kwargs.get("input")
    is_flow = False
    if isinstance(source, Tensor):
        plain = source.as_subclass(Tensor)
        is_flow = getattr(source, "is_flow", False) and plain.ndim >= 3
        state.has_vectors |= is_flow and is_vectors(plain)
        options = [*args[1:], *(value for key, value in kwargs.items() if key != "input")]
        if name == "flip":
            result = _trace_flip(state, result.as_subclass(Tensor), options, is_flow)
        elif _may_move(state, name, plain, options):
            state.untracked = "NumPy" if name in _EXPORTS else name
        elif state.has_mirrored_vectors and _is_negation(name, options):
            state.untracked = "a negation, although turn_flow=True has adapted it to the flip"
        is_flow &= name == "flip" or name in _COPIES or _is_crop(name, options, plain, result)
    if type(result) in (tuple, list) and name != "tolist":
        return type(result)(_mark(part, False) for part in result)
    return _mark(result, is_flow)


def _mark(value: Any, is_flow: bool) -> Any:
    if type(value) is Tensor:
        value = value.as_subclass(DerivedFlow)
    if isinstance(value, DerivedFlow) and is_flow:
        value.is_flow = True
    return value


def _trace_flip(state: TransformState, flipped: Tensor, dims: list[Any], is_flow: bool) -> Tensor:
    """Adapt flow that was flipped along `dims`, or note that it was not adapted."""
    for dim in dims[0] if isinstance(dims[0], Sequence) else dims:
        axis = dim - flipped.ndim if dim >= 0 else dim
        if is_flow and state.mirror is not None and axis >= -2:
            flipped = state.mirror(flipped, axis)
            state.has_mirrored_vectors |= is_vectors(flipped)
        elif flipped.ndim > 1 and axis >= -3 and flipped.shape[axis] > 3:  # not time or channels
            state.untracked = "flip"
    return flipped


def _may_move(state: TransformState, name: str, source: Tensor, options: list[Any]) -> bool:
    """Return whether an operation may change the direction or length of the motion."""
    if source.ndim < 2:
        return False
    if name in _SWAPS:
        return {dim % source.ndim - source.ndim for dim in options} == {-1, -2}
    return name in (*_TURNS, *_EXPORTS) or (name == "interpolate" and state.has_vectors)


def _is_negation(name: str, options: list[Any]) -> bool:
    is_scaling = any(isinstance(factor, (int, float)) and factor > 0 for factor in options)
    return name.strip("_") in _SIGN_CHANGES and not is_scaling


def _is_crop(name: str, options: list[Any], source: Tensor, result: Any) -> bool:
    if name != "__getitem__" or result.as_subclass(Tensor).shape[-3:-2] != source.shape[-3:-2]:
        return False
    index = options[0] if isinstance(options[0], tuple) else options
    return all(part is Ellipsis or isinstance(part, slice) for part in index)
