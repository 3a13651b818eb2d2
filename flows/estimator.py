"""The public `vsodpipe.FlowEstimator`: any engine as a function of torch tensors.

An engine with the method `clip_tensors`, which RAFT has, gets the tensors on their device. Any
other engine gets uint8 arrays through `Engine.clip`.
"""

import math
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import deepcopy
from typing import TYPE_CHECKING, Any, Literal, Never, overload

import numpy as np
import torch
from torch import Tensor

from vsodpipe import flows
from vsodpipe.errors import UsageError, VsodpipeError, WeightsError
from vsodpipe.flows import tensor_frames
from vsodpipe.flows.engines.resized import Resized, fit_size, unwrap_engine
from vsodpipe.flows.function import Function
from vsodpipe.runtime import devices


class FlowEstimator:
    """Estimates the optical flow of batches of tensors, as torchvision's RAFT is called.

    It pads and normalises the frames itself, and splits a batch that does not fit into memory. It
    is no `torch.nn.Module`, so a module that has it as an attribute gains no parameters.

    Args:
        engine: raft_large, raft_small, dis, FILE.py, or a function of two frames, as for
            `optical_flow`. Engines other than RAFT get the frames as uint8 arrays.
        value_range: The values of black and white in float frames; uint8 always has 0 and 255.
            The first call with floats refuses values far outside.
        **options: Options of the engine, such as `weights`, `updates`, `tolerance` or `max_side`.
            RAFT runs on the device of the frames, unless `device` names another one.

    Raises:
        UsageError: If the engine, an option or the range is invalid.

    Examples:
        >>> import torch
        >>> import vsodpipe as vp
        >>> estimate = vp.FlowEstimator("dis")
        >>> estimate(torch.rand(4, 3, 48, 64), torch.rand(4, 3, 48, 64)).shape
        torch.Size([4, 2, 48, 64])
    """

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

    def __getstate__(self) -> dict[str, Any]:  # a copy, as in a worker, loads its own network
        return {**vars(self), "_engine": None, "_copies": {}}

    if not TYPE_CHECKING:  # to which every attribute would seem to exist

        def __getattr__(self, name: str) -> Never:
            advice = " Leave this call out: it is no module, and follows the device of the frames."
            is_of_module = name in ("to", "cuda", "cpu", "eval", "half", "requires_grad_")
            raise AttributeError(f"FlowEstimator has no {name!r}.{advice if is_of_module else ''}")

    def __repr__(self) -> str:
        return f"<FlowEstimator {self._get_engine().fingerprint.get('engine', '')}>"

    @overload
    def __call__(
        self,
        first: Tensor,
        second: Tensor | None = None,
        *,
        direction: Literal["forward", "backward"] = "forward",
    ) -> Tensor: ...
    @overload
    def __call__(
        self, first: Tensor, second: Tensor | None = None, *, direction: Literal["both"]
    ) -> tuple[Tensor, Tensor]: ...
    def __call__(
        self, first: Tensor, second: Tensor | None = None, *, direction: str = "forward"
    ) -> Tensor | tuple[Tensor, Tensor]:
        """Return the flow of pairs of frames, or of the consecutive frames of clips.

        Args:
            first: The first frame of each pair, (..., 3, H, W). Without `second`, clips
                (..., T, 3, H, W), of which each frame is encoded only once. Frames are RGB, or
                grey with one channel.
            second: The second frame of each pair, with the shape of `first`.
            direction: `forward` leads from the first frame of each pair to the second, and
                `backward` from the second to the first. `both` returns these two.

        Returns:
            Vectors (u, v) in pixels, to the right and down: float32 (..., 2, H, W), or
            (..., T - 1, 2, H, W) for clips. They are on the device of the frames, and have no
            gradient.

        Raises:
            UsageError: If the frames have another type, shape or range.

        Examples:
            >>> import torch
            >>> import vsodpipe as vp
            >>> clips = torch.rand(2, 5, 3, 48, 64)
            >>> forward, backward = vp.FlowEstimator("dis")(clips, direction="both")
            >>> backward.shape
            torch.Size([2, 4, 2, 48, 64])
        """
        estimate = self._estimate
        if torch.compiler.is_compiling():  # threads and generators cannot be traced
            estimate = torch.compiler.disable(estimate)
        return estimate(first, second, direction)

    def _estimate(
        self, first: Tensor, second: Tensor | None, direction: str
    ) -> Tensor | tuple[Tensor, Tensor]:
        flows.check_clip(direction, 1)
        inputs = tensor_frames.check_frames(first, second)
        floats = [frames for frames in inputs if frames.is_floating_point() and frames.numel()]
        if floats and not self._has_checked_floats:
            tensor_frames.check_range(floats, self.value_range)
            self._has_checked_floats = True

        *leading, _, height, width = first.shape
        clips: list[Iterable[Tensor]]
        if second is None:
            clips = [inputs[0][index] for index in np.ndindex(*leading[:-1])]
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
        return (results[0], results[1]) if direction == "both" else results[0]

    def _fill_results(
        self, results: list[Tensor], clips: Sequence[Iterable[Tensor]], direction: str
    ) -> None:
        """Write the flow of all pairs of `clips` into `results`, which has each direction."""
        size = (results[0].shape[-2], results[0].shape[-1])
        engine = self._get_engine()
        if hasattr(unwrap_engine(engine), "clip_tensors"):
            fields = self._run_on_tensors(engine, clips, size, results[0].device, direction)
        else:
            fields = self._run_on_arrays(engine, clips, direction)
        slots = [result.view(-1, 2, *size) for result in results]
        for number, pair_fields in zip(range(len(slots[0])), fields, strict=True):
            for slot, flow in zip(slots, pair_fields, strict=True):
                slot[number] = flow
        if not self._has_checked_flow:
            if not all(slot[0].isfinite().all() for slot in slots):
                raise VsodpipeError(
                    "optical flow: expected finite numbers, got NaN or infinity. Check the "
                    "engine's weights and precision."
                )
            self._has_checked_flow = True

    def _run_on_tensors(
        self,
        engine: flows.Engine,
        clips: Sequence[Iterable[Tensor]],
        size: tuple[int, int],
        device: torch.device,
        direction: str,
    ) -> Iterator[list[Tensor]]:
        """Yield the flow of each pair in each direction, from an engine that takes tensors."""
        fitted_size = fit_size(*size, engine.max_side) if isinstance(engine, Resized) else size

        def prepare_frame(frame: Tensor) -> Tensor:
            return tensor_frames.shrink_frame(self._scale_values(frame), fitted_size)

        prepared = [map(prepare_frame, clip) for clip in clips]
        raft = self._place_engine(unwrap_engine(engine), device)
        for result in raft.clip_tensors(prepared, fitted_size, direction):
            fields = result if direction == "both" else [result]
            yield [tensor_frames.enlarge_flow(flow, size) for flow in fields]

    def _run_on_arrays(
        self, engine: flows.Engine, clips: Sequence[Iterable[Tensor]], direction: str
    ) -> Iterator[list[Tensor]]:
        """Yield the flow of each pair in each direction, from an engine that takes arrays."""
        for clip in clips:
            images = (tensor_frames.to_image(self._scale_values(frame)) for frame in clip)
            for result in engine.clip(images, direction, 1):
                fields = result if direction == "both" else [result]
                yield [torch.from_numpy(np.array(flow)).permute(2, 0, 1) for flow in fields]

    def _scale_values(self, frame: Tensor) -> Tensor:
        """Return a frame with three channels, as uint8 or as float32 in 0..1."""
        if frame.is_floating_point():
            black, white = self.value_range
            frame = (frame.float() - black) / (white - black)
        return frame.expand(3, -1, -1)

    def _create_engine(self) -> flows.Engine:
        if isinstance(self._choice, flows.Engine):
            return self._choice
        options = self._options
        # Only a GPU may have this precision, and RAFT checks that before it has seen a frame.
        if options.get("precision", "fp32") != "fp32" and "device" in flows.options(self._choice):
            options = {"device": devices.find_best_device(), **options}
        return flows.create(self._choice, **options)

    def _get_engine(self) -> flows.Engine:
        if self._engine is None:
            engine = self._create_engine()
            if engine.fingerprint.get("weights_sha256") != self._weights_sha256:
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
