"""RAFT (Teed & Deng, ECCV 2020): with the weights of torchvision or the published ones.

    engine = vsodpipe.flows.create("raft_large", device="cuda", updates=20)

`weights` is the name of torchvision weights, or a state dict or its file, with the keys of
torchvision or of the published code (`raft-things.pth`). The flow equals that of torchvision's
network up to rounding; see `stream` for the optimisations and `memory` for large frames.
"""

import gc
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import AbstractContextManager, closing
from itertools import chain
from typing import Any

import torch

from vsodpipe.errors import UsageError, check_whole, unknown
from vsodpipe.flows import Image, MemoryPlan, check_clip, checked, padded
from vsodpipe.flows.engines.raft.clip import Work, apart, together
from vsodpipe.flows.engines.raft.memory import Exhausted
from vsodpipe.flows.engines.raft.plan import Plans
from vsodpipe.flows.engines.raft.stream import SCALE, StreamingRaft
from vsodpipe.flows.engines.raft.weights import Weights, find, network_of
from vsodpipe.runtime.devices import convolution_precision, free_cache

ENGINES = ("raft_large", "raft_small")

# With fewer than 16 feature pixels per side, the last pyramid level would be a single pixel and
# give NaN.
LEAST_SIDE = 128

PRECISIONS = {
    "fp32": torch.float32,
    "tf32": torch.float32,
    "bf16": torch.bfloat16,
    "fp16": torch.float16,
}


class Raft:
    """raft_large or raft_small for whole clips.

    `updates` is the number of refinement iterations. `batch` is the number of pairs processed at
    once; the default is 4 on a GPU, and on a CPU one per thread, or 1 if memory is short.
    `precision` is that of the convolutions: `fp32`, `tf32` (NVIDIA since Ampere), `bf16`, `fp16`.
    `memory` limits the working memory in GiB; the default is a share of the free memory. `compile`
    compiles the updates for each frame size, which takes tens of seconds: for many frames.
    """

    def __init__(
        self,
        name: str,
        *,
        weights: Weights | None = None,
        device: str = "cpu",
        updates: int = 20,
        batch: int | None = None,
        precision: str = "fp32",
        memory: float | None = None,
        compile: bool = False,
        untrained: bool = False,
    ) -> None:
        check_whole(f"{name} updates", updates, 1)
        check_whole(f"{name} batch", 1 if batch is None else batch, 1)
        _check_precision(precision, device)
        state, source, identity, digest = find(name, weights, untrained)
        dtype = PRECISIONS[precision]
        # torch.compile cannot trace Winograd's convolutions
        winograd = torch.device(device).type == "cpu" and dtype == torch.float32 and not compile
        self._network = StreamingRaft(network_of(name, state, source).to(device), dtype, winograd)
        if compile:
            self._network.compile()
        self._plans = Plans(name, device, batch, memory, dtype.itemsize, winograd)
        self._device = device
        self._updates = updates
        self._precision = precision
        # Device, torch version and memory plan are left out: they only change rounding. (A float16
        # volume changes the flow by thousandths of a pixel, see `volume`.)
        self.fingerprint: dict[str, object] = {
            "engine": name,
            "weights": identity,
            "weights_sha256": digest,
            "updates": updates,
            "precision": precision,
        }

    def plan(self, height: int, width: int, direction: str = "forward", gap: int = 1) -> MemoryPlan:
        """See `vsodpipe.flows.Engine.plan`. Depends on the free memory."""
        check_clip(direction, gap)
        sides = [max(LEAST_SIDE, side + -side % SCALE) for side in (height, width)]
        return self._plans.of((sides[0], sides[1]), gap)

    @property
    def say(self) -> Callable[[str], None]:
        """See `vsodpipe.flows.Engine.say`."""
        return self._plans.say

    @say.setter
    def say(self, say: Callable[[str], None]) -> None:
        self._plans.say = say

    def clip(
        self, frames: Iterable[Image], direction: str = "forward", gap: int = 1
    ) -> Iterator[Any]:
        """See `vsodpipe.flows.Engine.clip`. Reads some frames in advance."""
        check_clip(direction, gap)
        return self._clip(frames, direction, gap)

    def _clip(self, frames: Iterable[Image], direction: str, gap: int) -> Iterator[Any]:
        source = (padded(frame, LEAST_SIDE, SCALE) for frame in checked(frames))
        head = next(source, None)
        if head is None:
            return
        first, window = head
        size = (first.shape[0], first.shape[1])
        pictures = chain([first], (picture for picture, _ in source))
        plan = self._plans.announced(size, gap)
        while True:
            unfinished: deque[Image] = deque()  # frames of pairs without flow so far
            noted = _noted(pictures, unfinished)
            try:
                with closing(self._planned(plan, noted, direction, gap, window)) as flows:
                    for flow in flows:
                        unfinished.popleft()
                        yield flow
                return
            except Exhausted as error:
                failure = error.with_traceback(None)  # the traceback would keep tensors alive
            pictures = chain(unfinished, pictures)
            gc.collect()
            free_cache(self._device)
            plan = self._plans.smaller(size, gap, plan, failure)

    def _planned(
        self,
        plan: MemoryPlan,
        pictures: Iterator[Image],
        direction: str,
        gap: int,
        window: tuple[slice, slice],
    ) -> Generator[Any, None, None]:
        settings = self._network, self._device, self._updates, plan.volume
        work = Work(*settings, direction, window, self._convolutions)
        threads = self._plans.threads(plan.batch)
        if threads == 1:
            return together(work, pictures, gap, plan.batch)
        return apart(work, pictures, gap, threads)

    def _convolutions(self) -> AbstractContextManager[None]:
        """Return a context that sets the precision of convolutions."""
        return convolution_precision(self._device, tf32=self._precision == "tf32")


def _noted(pictures: Iterator[Image], seen: deque[Image]) -> Iterator[Image]:
    for picture in pictures:
        seen.append(picture)
        yield picture


create = Raft


def _check_precision(precision: str, device: str) -> None:
    if precision not in PRECISIONS:
        raise unknown("raft precision", str(precision), PRECISIONS)
    if precision == "tf32" and not has_tf32(torch.device(device)):
        raise UsageError(
            "raft precision tf32: expected an NVIDIA GPU since Ampere (CUDA compute capability 8), "
            f"got {device}. Use --precision fp32."
        )


def has_tf32(device: torch.device) -> bool:
    """Return whether `device` supports TF32."""
    if device.type != "cuda" or torch.version.hip is not None:
        return False
    return torch.cuda.get_device_capability(device) >= (8, 0)
