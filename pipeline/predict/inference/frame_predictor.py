"""Predict the saliency maps of one video.

The video is split into `groups` of consecutive frames, and several groups form a batch. Networks
with references also get frames spread over the video. A thread reads the next batch.

Legend: B groups, T frames per group, N references, H x W pixels.
"""

import math
import statistics
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Protocol, TypeVar, runtime_checkable

import numpy as np
import torch
import torch.nn.functional as F
from numpy.typing import NDArray
from torch import Tensor, nn

from vsodpipe import models
from vsodpipe.errors import VsodpipeError
from vsodpipe.io.memory import Image
from vsodpipe.models import outputs
from vsodpipe.models.recipe import Data, Maps, Stage
from vsodpipe.predict import crf as predict_crf
from vsodpipe.predict.inference.batches import Sample, load_sample
from vsodpipe.predict.inference.groups import (
    Group,
    Reach,
    batches,
    full_groups,
    uneven_groups,
    with_next,
)
from vsodpipe.predict.inference.tracking_state import Relay
from vsodpipe.runtime.background import read_ahead
from vsodpipe.runtime.devices import (
    convolution_precision,
    free_cache,
    is_out_of_memory,
    send,
    torch_thread_pool,
)
from vsodpipe.stream import sampling, transforms
from vsodpipe.stream.readers import Reader

T = TypeVar("T")
R = TypeVar("R")
Saliency = NDArray[np.float32]
Ask = Callable[[Sample], outputs.Output]
"""Maps a batch on the device to logits."""

FRAMES_ON_GPU = 8
"""Default number of frames per batch on a GPU; on the CPU it is one group."""


@runtime_checkable
class Remembering(Protocol):
    """A network that encodes references (1, N, 3, H, W) once for all frames of a video."""

    def remember(self, *references: Tensor) -> Any: ...
    def segment(self, *given: Any) -> outputs.Output: ...


class Images(Protocol):
    """What has the images of videos, such as a `Reader`."""

    def read(self, video: int, frame: int, key: str) -> NDArray[Any]: ...


Batch = list[tuple[Group, Sample]]


class Stopped(VsodpipeError):
    """Prediction was stopped, because another device failed or on Ctrl-C."""


@dataclass
class FramePredictor:
    """A network on its device, with the settings for prediction."""

    model: str
    network: nn.Module
    stage: Stage
    device: str
    batch: int
    """Groups per batch; 0 chooses by device. Halved if memory runs out."""
    crf: str | None
    """Name of the parameters of the dense CRF that refines the maps."""
    stop: threading.Event
    """Set this to stop."""
    say: Callable[[str], None]
    """Called with a message when the batch is halved."""
    stretches: bool = True
    """Stretch maps to 0..1 if the paper does so. In videos without an object, this would create one
    from noise."""
    _probabilities: bool | None = field(default=None, init=False)
    """Whether the network returns these instead of logits; None before the first batch."""
    rates: list[float] = field(default_factory=list, init=False)
    """Frames per second of the network in each batch but the first, which prepares the device."""

    def __post_init__(self) -> None:
        if self.follows:
            if self.batch > 1:
                self.say(f"{self.model} takes one clip after the other, not {self.batch} at once.")
            self.batch = 1
        elif self.batch == 0:
            most = FRAMES_ON_GPU if self.device != "cpu" else 1
            self.batch = max(1, most // group_length(self.stage.data))

    @property
    def maps(self) -> Maps:
        """How logits are converted to maps."""
        steps = self.stage.maps.steps
        plain = steps if self.stretches else tuple(step for step in steps if step != "min-max")
        return replace(self.stage.maps, steps=plain)

    @property
    def fixed_camera(self) -> bool:
        """Whether maps are corrected where the camera stands still."""
        return self._has("FIXED_CAMERA")

    @property
    def follows(self) -> bool:
        """Whether each clip goes on from the one before it."""
        return self._has("FOLLOWS")

    def _has(self, trait: str) -> bool:
        return getattr(models.load(self.model), trait, False)

    def cost(self) -> dict[str, Any]:
        """Return parameters, device and, if measured, frames per second since the last call."""
        cuda = self.device.startswith("cuda")
        weights = (weight for part in self._parts() for weight in part.parameters())
        about = {
            "parameters": sum(weight.numel() for weight in weights),
            "device": torch.cuda.get_device_name(self.device) if cuda else self.device,
        }
        if self.rates:
            about["frames_per_second"] = round(statistics.median(self.rates), 2)
            self.rates.clear()
        return about

    def _parts(self) -> tuple[nn.Module, ...]:
        """Return the network, and those whose results it gets."""
        # of the class, as a layer of the user's own network may have this name
        fixed = getattr(type(self.network), "fixed_networks", lambda _: ())
        return self.network, *fixed(self.network)

    def _at_once(self) -> int:
        """Return how many batches a CPU predicts at once, each in a thread of its own.

        That is faster than sharing every operation, but takes memory.
        """
        if self.device != "cpu" or self.network.training:
            return 1
        return min(getattr(models.load(self.model), "AT_ONCE", 1), torch.get_num_threads())

    def span(self, step: int) -> int:
        """Return the number of frames that groups with a distance of `step` cover together."""
        return max(1, group_length(self.stage.data) // step) * step

    def video(
        self,
        files: Reader,
        video: int,
        step: int = 1,
        reach: Reach | None = None,
        start: int = 0,
        relay: Relay | None = None,
        reads_ahead: bool = True,
    ) -> Generator[tuple[int, Saliency]]:
        """Yield (frame, map) for each frame of a video in order; pass the maps to `finished`.

        The frames of a group are `step` apart, like the gap of their flow. `reach` is needed for a
        video of unknown length. `start`, a multiple of `span`, skips the frames before; a network
        that `follows` then needs a restored `relay`. With `reads_ahead`, a thread reads `files`. A
        few batches are in memory. Raises DataError for a frame that cannot be decoded, and Stopped.
        """
        assert relay or not (start and self.follows), "it would wait for the clip before forever"
        data = self.stage.data
        if reach is None:
            count = len(files.frames(video))
            reach = partial(min, count)
        split = uneven_groups if self._has("ANY_LENGTH") else full_groups
        groups = split(reach, self.span(step) // step, step, start)
        refined = predict_crf.find(self.crf) if self.crf else None
        size = files.size(video)
        target = size if refined is None or refined.native else data.size
        ask, relay = self._asker(files, video), relay or Relay()
        waiting: dict[int, list[NDArray[np.float32]]] = {}

        def ready(first: float) -> Iterator[tuple[int, Saliency]]:
            for frame in sorted(frame for frame in waiting if frame < first):
                maps = waiting.pop(frame)
                once = self.stage.maps.twice == "first"
                yield frame, maps[0] if once else np.mean(maps, axis=0)

        at_once = self._at_once()

        def predicted(batch: Batch) -> NDArray[np.float32]:
            is_first, begun = self._probabilities is None, time.perf_counter()
            if self.follows:
                maps = self._followed(*batch[0], relay, target)
            else:
                maps = self._maps([sample for _, sample in batch], ask, target)
            if not is_first:
                self.rates.append(at_once * len(maps) / (time.perf_counter() - begun))
            return maps

        def collect() -> None:
            batch, maps = running.popleft()
            frames = [frame for group, _ in batch for frame in group.frames]
            for frame, saliency in zip(frames, maps.result(), strict=True):
                waiting.setdefault(frame, []).append(saliency)

        def sample(group: Group) -> tuple[Group, Sample]:
            frames = with_next(group.frames, reach) if self.follows else group.frames
            return group, load_sample(files, video, frames, data, self._has("ANY_FLOW_SIZE"))

        samples = map(sample, groups)
        running: deque[tuple[Batch, Future[NDArray[np.float32]]]] = deque()
        reader = read_ahead(samples, self.batch) if reads_ahead else nullcontext(samples)
        with self._starter(predicted, at_once) as begin, reader as ahead:
            for batch in batches(ahead, lambda: self.batch):
                yield from ready((running[0][0] if running else batch)[0][0].first)
                if self.stop.is_set():
                    raise Stopped("stopped.")
                running.append((batch, begin(batch)))
                if len(running) >= at_once:
                    collect()
            while running:
                collect()
                if running:
                    yield from ready(running[0][0][0][0].first)
        yield from ready(math.inf)

    @contextmanager
    def _starter(self, work: Callable[[T], R], at_once: int) -> Iterator[Callable[[T], Future[R]]]:
        """Yield a function that starts `work`, in one of `at_once` threads if there are several."""
        self._parts()  # loads the fixed ones together, and before several threads do
        if at_once == 1:

            def start(item: T) -> Future[R]:
                done: Future[R] = Future()
                done.set_result(work(item))
                return done

            yield start
            return
        threads = torch.get_num_threads() // at_once
        with torch_thread_pool(at_once, "clips", threads) as pool:
            yield lambda item: pool.submit(work, item)

    def _asker(self, files: Reader, video: int) -> Ask:
        """Return a function that runs the network on a batch of this video.

        All frames have the same references. Networks with the methods `remember` and `segment`
        encode them only once, here; others get them again with each batch.
        """
        data, network = self.stage.data, self.network
        own = [key for key in data.inputs if not key.startswith("ref_")]
        beside = [key for key in data.inputs if key.startswith("ref_")]
        if not beside:
            return lambda batch: network(*(batch[key] for key in own))
        frames = sampling.even_references(len(files.frames(video)), data.references)
        sample = load_sample(files, video, frames, data)
        references = {k: sample[k.removeprefix("ref_")].to(self.device)[None] for k in beside}
        if isinstance(network, Remembering):
            try:
                with evaluating(network), convolution_precision(self.device):
                    memory = network.remember(*references.values())
            except RuntimeError as error:
                if not is_out_of_memory(error):
                    raise
                raise self._too_small() from error
            return lambda batch: network.segment(*(batch[key] for key in own), memory)

        def ask(batch: Sample) -> outputs.Output:
            count = len(batch["img"])
            expanded = {k: v.expand(count, -1, -1, -1, -1) for k, v in references.items()}
            return network(*({**batch, **expanded}[key] for key in data.inputs))

        return ask

    def _maps(
        self, samples: Sequence[Sample], ask: Ask, target: tuple[int, int]
    ) -> NDArray[np.float32]:
        """Return the maps (frames, H, W) of some groups; tries half of them if memory runs out."""
        try:
            return self._forward(samples, ask, target)
        except RuntimeError as error:
            if not is_out_of_memory(error):
                raise
            if len(samples) == 1:
                raise self._too_small() from error
        free_cache(self.device)
        half = len(samples) // 2
        if half < self.batch:
            self.batch = half
            self.say(f"{self.device}: out of memory; continuing with --batch {self.batch}")
        return np.concatenate(
            [self._maps(part, ask, target) for part in (samples[:half], samples[half:])]
        )

    def _followed(
        self, group: Group, sample: Sample, relay: Relay, target: tuple[int, int]
    ) -> NDArray[np.float32]:
        """Return the maps (frames, H, W) of a group that goes on from the one before it."""
        with relay.clip(group.frames) as (before, after):
            network = partial(self.network, before=before, after=after)
            maps = self._maps([sample], lambda batch: network(**batch), target)
        return maps[: len(group.frames)]

    def _too_small(self) -> VsodpipeError:
        height, width = self.stage.data.size
        remedy = "Use a larger device, or --device cpu."
        if self.device == "cpu":
            remedy = "Free some memory."
        problem = f"not enough memory for one group of frames at {width}x{height}"
        return VsodpipeError(f"{self.device}: {problem}. {remedy}")

    def _forward(
        self, samples: Sequence[Sample], ask: Ask, target: tuple[int, int]
    ) -> NDArray[np.float32]:
        batch = {
            key: send(_stacked([sample[key] for sample in samples]), self.device)
            for key in samples[0]
        }
        if models.load(self.model).SAMPLING != "clip":
            batch = {key: value.flatten(0, 1) for key, value in batch.items()}
        with evaluating(self.network), convolution_precision(self.device):
            if self._probabilities is None:
                own, first = models.is_own(self.model), {k: v[:1] for k, v in batch.items()}
                self._probabilities = own and outputs.are_probabilities(
                    self.network, ask, first, self.say
                )
            frames = len(batch["img"].flatten(0, -4))
            logits = outputs.saliency(ask(batch), frames, self._probabilities)
            maps = to_maps(logits, self.maps, target)
        return maps[:, 0].cpu().numpy()

    def finished(self, files: Images, video: int, frame: int, saliency: Saliency) -> Image:
        """Return a map as uint8 (H, W), refined by the CRF if there is one."""
        if self.crf is None:
            return np.rint(saliency * 255).astype(np.uint8)
        data, img = self.stage.data, files.read(video, frame, "img")
        if predict_crf.find(self.crf).native:
            return (predict_crf.refine(img, saliency, self.crf) * 255).astype(np.uint8)
        clip = {"img": torch.from_numpy(img).permute(2, 0, 1)[None]}
        small = transforms.resize(clip, data.size, data.resize)["img"][0].permute(1, 2, 0).numpy()
        pixels = predict_crf.restored(small, data.mean, data.std)
        return predict_crf.mask(predict_crf.refine(pixels, saliency, self.crf), img.shape[:2])


def _stacked(tensors: list[Tensor]) -> Tensor:
    """Return tensors as one batch; a single one is not copied."""
    return torch.stack(tensors) if len(tensors) > 1 else tensors[0][None]


@contextmanager
def evaluating(network: nn.Module) -> Iterator[nn.Module]:
    """Switch the network to eval mode without gradients during the block."""
    training = [part for part in network.modules() if part.training]
    network.eval()
    try:
        with torch.inference_mode():
            yield network
    finally:
        for part in training:
            part.training = True


def group_length(data: Data) -> int:
    """Return how many consecutive frames are predicted together."""
    return data.predict_frames or data.clip


def to_maps(logits: Tensor, options: Maps, size: tuple[int, int]) -> Tensor:
    """Convert logits (frames, 1, h, w) to maps (frames, 1, H, W) in 0..1."""
    maps = logits
    for step in options.steps:
        if step == "sigmoid":
            maps = maps.sigmoid()
        elif step == "resize":
            if maps.shape[-2:] != size:
                maps = F.interpolate(maps, size, mode="bilinear", align_corners=options.aligned)
        else:
            low, high = maps.amin((-1, -2), keepdim=True), maps.amax((-1, -2), keepdim=True)
            maps = (maps - low) / (high - low + 1e-8)
    return maps
