"""The public `vsodpipe.FlowEstimator`: any engine as a function of tensors or arrays.

An engine with the method `clip_tensors`, which RAFT has, gets the tensors on their device. Any
other engine gets uint8 arrays through `Engine.clip`.
"""

import math
import os
from collections.abc import Iterator, Mapping, Sequence
from copy import deepcopy
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Literal, Never, Self, overload

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from vsodpipe import flows
from vsodpipe.errors import UsageError, VsodpipeError, WeightsError
from vsodpipe.flows import tensor_frames
from vsodpipe.flows.engines.resized import Resized, fit_size, unwrap_engine
from vsodpipe.flows.function import Function
from vsodpipe.runtime import devices
from vsodpipe.runtime.python_call import name_keywords, use_keywords

_PRECISION_ADVICE = "For 16 bits, create the FlowEstimator with precision='bf16' or 'fp16'."


class FlowEstimator:
    """Estimates the optical flow of pairs or clips, which are tensors or NumPy arrays.

    It pads and normalises the frames itself, and splits a batch that does not fit into memory. It
    is no `torch.nn.Module`, so a module that has it as an attribute gains no parameters.

    Args:
        engine: The name of an engine, FILE.py, or a function of two frames, as for
            `optical_flow`. Engines other than RAFT get the frames as uint8 arrays.
        value_range: The values of black and white in float frames; uint8 always has 0 and 255.
            The first call with floats refuses values far outside.
        **options: Options of the engine, such as `weights`, `updates`, `tolerance` or `max_side`.
            RAFT runs on the device of the frames, unless `device` names another one. It takes
            weights as torchvision names them, or as a file or a state dict.

    Examples:
        >>> import torch
        >>> import vsodpipe as vp
        >>> estimate = vp.FlowEstimator("dis")
        >>> estimate(torch.rand(4, 3, 48, 64), torch.rand(4, 3, 48, 64)).shape
        torch.Size([4, 2, 48, 64])
    """

    @name_keywords(advises_command=True)
    def __init__(
        self,
        engine: str | Function | flows.Engine = "raft_large",
        *,
        value_range: tuple[float, float] = (0, 1),
        **options: Any,
    ) -> None:
        self.value_range = tensor_frames.parse_range(value_range)
        if isinstance(engine, flows.Engine) and options:
            raise UsageError(
                f"{', '.join(options)}: the engine is already created. Pass its name instead."
            )
        device = options.pop("device", None)
        if device is not None:
            options["device"] = devices.resolve_device(device)
        if engine in ("raft_large", "raft_small") and options.get("pretrained") is True:
            del options["pretrained"]  # torchvision's older name for our default weights
        weights = options.get("weights")
        if isinstance(weights, Mapping):  # the caller may go on to train these tensors
            options["weights"] = deepcopy(weights)
        elif isinstance(weights, str | os.PathLike) and os.path.isfile(weights):
            options["weights"] = os.path.abspath(weights)  # a copy may load it from another folder
        self._choice = engine
        self._options = options
        self._engine: flows.Engine | None = self._create_engine()
        self._weights_sha256 = self._engine.fingerprint.get("weights_sha256")
        self._copies: dict[torch.device, Any] = {}
        """RAFT on each device that frames have come from."""
        self._has_checked_floats = False
        self._has_checked_flow = False

    def __getstate__(self) -> dict[str, Any]:  # a copy, as in a worker, builds its own network
        state: dict[str, Any] = {**vars(self), "_engine": None, "_copies": {}}
        if self._engine is not None and (raft := _find_raft(self._engine)):
            state["_options"] = {**self._options, "weights": raft.state}
            state["_weights_sha256"] = None  # there is no file that could change
        return state

    @name_keywords(advises_command=True)
    def to(
        self,
        device: str | int | torch.device,
        dtype: torch.dtype | None = None,
        non_blocking: bool = False,
    ) -> Self:
        """Let RAFT compute on `device`, as that option does. The flow still follows the frames.

        Args:
            device: A torch device. Engines without the option `device`, such as DIS, ignore it.
            dtype: Only float32 is accepted; see the option `precision`.
            non_blocking: Accepted as in `Module.to`. The weights are always copied at once.

        Returns:
            This estimator, as do `cuda()`, `cpu()` and `eval()`.
        """
        if isinstance(device, torch.dtype) or dtype not in (None, torch.float32):
            raise UsageError(f"to: expected a device, got {dtype or device}. {_PRECISION_ADVICE}")
        name = devices.resolve_device(f"cuda:{device}" if isinstance(device, int) else device)
        if name == self._options.get("device"):
            return self
        # A loaded copy has no engine yet, and this machine may lack its earlier device.
        engine = self._choice if isinstance(self._choice, flows.Engine) else self._engine
        if engine is not None and (raft := _find_raft(engine)):
            moved = raft if raft.device == name else raft.copy_to(name)
            self._engine = Resized(moved, engine.max_side) if isinstance(engine, Resized) else moved
            if isinstance(self._choice, flows.Engine):
                self._choice = self._engine
        elif not isinstance(self._choice, flows.Engine) and "device" in flows.options(self._choice):
            self._engine = None
        else:
            return self
        self._options = {**self._options, "device": name}
        self._copies = {}
        return self

    def cuda(self, device: int | torch.device | None = None) -> Self:
        """Do the same as `to` for a CUDA device."""
        return self.to("cuda" if device is None else device)

    def cpu(self) -> Self:
        """Do the same as `to` for the CPU."""
        return self.to("cpu")

    def eval(self) -> Self:
        """Return this estimator, which is always in eval mode."""
        return self

    if not TYPE_CHECKING:  # to which every attribute would seem to exist

        def __getattr__(self, name: str) -> Never:
            advice = ""
            if name in ("half", "bfloat16"):
                advice = f" {_PRECISION_ADVICE}"
            elif name in ("parameters", "requires_grad_", "train"):
                advice = " Leave this call out: it is no module, and its weights are frozen."
            raise AttributeError(f"FlowEstimator has no {name!r}.{advice}")

    def __repr__(self) -> str:
        return f"<FlowEstimator {self._get_engine().fingerprint.get('engine', '')}>"

    @overload
    def __call__[Frames: (Tensor, NDArray[Any])](
        self,
        first: Frames,
        second: Frames | None = None,
        *,
        direction: Literal["forward", "backward"] = "forward",
    ) -> Frames: ...
    @overload
    def __call__[Frames: (Tensor, NDArray[Any])](
        self, first: Frames, second: Frames | None = None, *, direction: Literal["both"]
    ) -> tuple[Frames, Frames]: ...
    def __call__[Frames: (Tensor, NDArray[Any])](
        self, first: Frames, second: Frames | None = None, *, direction: str = "forward"
    ) -> Frames | tuple[Frames, Frames]:
        """Return the flow of pairs of frames, or of the consecutive frames of clips.

        Args:
            first: The first frame of each pair, (..., 3, H, W). Without `second`, clips
                (..., T, 3, H, W), of which each frame is encoded only once. Frames are RGB, or
                grey with one channel. NumPy arrays have their channels last, (..., H, W, 3).
            second: The second frame of each pair, with the shape of `first`.
            direction: `forward` leads from the first frame of each pair to the second, and
                `backward` from the second to the first. `both` returns these two.

        Returns:
            Vectors (u, v) in pixels, to the right and down: float32 (..., 2, H, W), or
            (..., T - 1, 2, H, W) for clips. They are on the device of the frames, and have no
            gradient. For NumPy frames, they are an array (..., H, W, 2).

        Raises:
            UsageError: If the frames have another type, shape or range, or require a gradient.
        """
        estimate = self._estimate
        if torch.compiler.is_compiling():  # threads and generators cannot be traced
            estimate = torch.compiler.disable(estimate)
        return estimate(first, second, direction)

    def _estimate(self, first: Any, second: Any, direction: str) -> Any:
        flows.check_clip(direction, 1)
        inputs = tensor_frames.check_frames(first, second)
        _refuse_gradient(first, second)
        self._check_first_floats(inputs)
        with use_keywords():  # a decorator of `__call__` would be traced by torch.compile
            results: list[Any] = self._compute_results(self._match_dtypes(inputs), direction)
        self._check_first_flow(inputs, results)
        if isinstance(first, np.ndarray):
            results = [flow.movedim(-3, -1).contiguous().numpy() for flow in results]
        return tuple(results) if direction == "both" else results[0]

    def _check_first_floats(self, inputs: list[Tensor]) -> None:
        floats = [frames for frames in inputs if frames.is_floating_point() and frames.numel()]
        if floats and not self._has_checked_floats:
            tensor_frames.check_range(floats, self.value_range)
            self._has_checked_floats = True

    def _check_first_flow(self, inputs: list[Tensor], results: list[Tensor]) -> None:
        """Raise VsodpipeError if finite frames give no finite flow in the first call."""
        if self._has_checked_flow or not results[0].numel():
            return
        if all(map(_is_finite, results)):
            self._has_checked_flow = True
        elif all(map(_is_finite, inputs)):
            raise VsodpipeError(
                "optical flow: expected finite numbers, got NaN or infinity. Check the "
                "engine's weights and precision."
            )

    def _match_dtypes(self, inputs: list[Tensor]) -> list[Tensor]:
        """Return the first and second frames in one dtype, so that they can share a batch."""
        if inputs[0].dtype == inputs[-1].dtype:
            return inputs
        black, white = self.value_range
        step = (white - black) / 255
        return [x.float() if x.is_floating_point() else black + step * x.float() for x in inputs]

    def _compute_results(self, inputs: list[Tensor], direction: str) -> list[Tensor]:
        """Return the flow in each direction, for clips or for the first and second frames."""
        first = inputs[0]
        *leading, _, height, width = first.shape
        clips: list[Sequence[Tensor]]
        if len(inputs) == 1:
            clips = [first[index].unbind() for index in np.ndindex(*leading[:-1])]
            leading[-1] = max(0, leading[-1] - 1)
        else:
            clips = [(inputs[0][index], inputs[1][index]) for index in np.ndindex(*leading)]
        with torch.inference_mode(False):  # a loss could not save an inference tensor
            results = [
                torch.empty(*leading, 2, height, width, dtype=torch.float32, device=first.device)
                for _ in range(2 if direction == "both" else 1)
            ]
        if math.prod(leading):
            self._fill_results(results, clips, direction)
        return results

    def _fill_results(
        self, results: list[Tensor], clips: Sequence[Sequence[Tensor]], direction: str
    ) -> None:
        """Write the flow of all pairs of `clips` into `results`, which has each direction."""
        size = (results[0].shape[-2], results[0].shape[-1])
        engine = self._get_engine()
        if _find_raft(engine):
            fields = self._run_on_tensors(engine, clips, size, results[0].device, direction)
        else:
            fields = self._run_on_arrays(engine, clips, direction)
        slots = [result.view(-1, 2, *size) for result in results]
        for number, pair_fields in zip(range(len(slots[0])), fields, strict=True):
            for slot, flow in zip(slots, pair_fields, strict=True):
                slot[number] = flow

    def _run_on_tensors(
        self,
        engine: flows.Engine,
        clips: Sequence[Sequence[Tensor]],
        size: tuple[int, int],
        device: torch.device,
        direction: str,
    ) -> Iterator[list[Tensor]]:
        """Yield the flow of each pair in each direction, from an engine that takes tensors."""
        fitted_size = fit_size(*size, engine.max_side) if isinstance(engine, Resized) else size

        def prepare_frames(frames: Tensor) -> Tensor:
            return tensor_frames.shrink_frames(self._scale_values(frames), fitted_size)

        raft = self._place_engine(unwrap_engine(engine), device)
        for result in raft.clip_tensors(clips, fitted_size, direction, prepare_frames):
            fields = result if direction == "both" else [result]
            yield [tensor_frames.enlarge_flow(flow, size) for flow in fields]

    def _run_on_arrays(
        self, engine: flows.Engine, clips: Sequence[Sequence[Tensor]], direction: str
    ) -> Iterator[list[Tensor]]:
        """Yield the flow of each pair in each direction, from an engine that takes arrays."""
        for clip in clips:
            frames = map(self._scale_values, clip)
            results = engine.clip(map(tensor_frames.to_image, frames), direction, 1)
            for pair, result in zip(pairwise(clip), results, strict=True):
                fields = np.array(result if direction == "both" else [result], np.float32)
                if not all(map(_is_finite, pair)):  # the engine has seen arbitrary levels
                    fields[:] = np.nan
                yield list(torch.from_numpy(fields).movedim(-1, -3))

    def _scale_values(self, frames: Tensor) -> Tensor:
        """Return frames with three channels, as uint8 or as float32 in 0..1."""
        if frames.is_floating_point():
            black, white = self.value_range
            frames = (frames.float() - black).div_(white - black)
        return frames.expand(*frames.shape[:-3], 3, -1, -1)

    def _create_engine(self) -> flows.Engine:
        if isinstance(self._choice, flows.Engine):
            return self._choice
        options = self._options
        # Only a GPU may have this precision, and RAFT checks that before it has seen a frame.
        is_portable = options.get("precision") in (None, "fp32")
        if not is_portable and "device" in flows.options(self._choice):
            options = {"device": devices.find_best_device(), **options}
        return flows.create(self._choice, **options)

    def _get_engine(self) -> flows.Engine:
        if self._engine is None:
            engine = self._create_engine()
            if self._weights_sha256 not in (None, engine.fingerprint.get("weights_sha256")):
                raise WeightsError(
                    f"weights: {self._options.get('weights')} has changed since the FlowEstimator "
                    "was created, so this copy would give other flow. Create a new FlowEstimator."
                )
            self._engine = engine
        return self._engine

    def _place_engine(self, raft: Any, device: torch.device) -> Any:
        """Return RAFT on the device that the user has chosen for it, or else on `device`."""
        is_placed = "device" in self._options or isinstance(self._choice, flows.Engine)
        if is_placed or torch.device(raft.device) == device:
            return raft
        if device not in self._copies:
            self._copies[device] = raft.copy_to(devices.resolve_device(device))
        return self._copies[device]


def _refuse_gradient(*arguments: object) -> None:
    """Raise UsageError for frames through which a loss on the flow would train nothing."""
    needs_gradient = any(isinstance(x, Tensor) and x.requires_grad for x in arguments)
    if needs_gradient and torch.is_grad_enabled():
        raise UsageError(
            "frames: require a gradient, but the flow of a FlowEstimator has none. If you need "
            "none, pass frames.detach(). For gradients through RAFT, use "
            "vsodpipe.raft.raft_large(weights='DEFAULT').eval()."
        )


def _find_raft(engine: flows.Engine) -> Any:
    """Return the RAFT that does the work of `engine`; None for any other engine."""
    inner = unwrap_engine(engine)
    return inner if hasattr(inner, "clip_tensors") else None


def _is_finite(tensor: Tensor) -> bool:
    return not tensor.is_floating_point() or bool(torch.stack(tensor.aminmax()).isfinite().all())
