"""Predict the saliency maps of one video.

The video is split into `groups` of consecutive frames, and several groups form a batch. Networks
with references also get frames spread over the video. Threads read the next batch, and a GPU gets
it before the saliency maps of the last one are awaited.

Legend: B groups, T frames per group, N references, H x W pixels.
"""

import math
import statistics
import threading
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager, closing, contextmanager
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import partial
from operator import call
from typing import Any, Protocol, runtime_checkable

import numpy as np
import torch
import torch.nn.functional as F
from numpy.typing import NDArray
from torch import Tensor, nn

from vsodpipe import models
from vsodpipe.errors import VsodpipeError
from vsodpipe.io.image_arrays import Image
from vsodpipe.models import flops, layout, outputs
from vsodpipe.models.recipe import Data, Maps, Stage
from vsodpipe.predict import crf as dense_crf
from vsodpipe.predict.inference.batches import Batch, Sample, load_sample, make_batches
from vsodpipe.predict.inference.groups import (
    Group,
    Reach,
    append_next_frame,
    split_into_full_groups,
    split_into_uneven_groups,
)
from vsodpipe.predict.inference.tracking_state import StateRelay, track_clip
from vsodpipe.runtime.background import map_ahead, map_lazily, postpone_error
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.cuda import propose_free_gpu
from vsodpipe.runtime.devices import (
    Stopwatch,
    copy_to_device,
    free_cache,
    is_out_of_memory,
    quote_ambiguous_error,
    select_device,
    start_copy_to_host,
)
from vsodpipe.runtime.pinned_memory import pin_tensor
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.runtime.torch_precision import convolution_precision
from vsodpipe.runtime.torch_threads import torch_thread_pool
from vsodpipe.score.map_records import InferenceCost
from vsodpipe.stream import transforms
from vsodpipe.stream.reading.readers import ClipReader
from vsodpipe.stream.sampling import clip_samplers

Saliency = NDArray[np.float32]
BatchMaps = NDArray[np.float32]
"""The saliency maps of a batch, (frames, H, W)."""
PendingMaps = Callable[[], BatchMaps]
"""Waits for the saliency maps of a batch, and returns them."""
Forward = Callable[[Sample], outputs.Output]
"""Maps a batch on the device to logits."""
Load = Callable[[], tuple[Group, Sample]]
"""Reads the sample of a group."""

FRAMES_ON_GPU = 8
"""Default number of frames per batch on a GPU; on the CPU it is one group."""
MEMORY_MARGIN = 1.5
"""A network's memory as a multiple of its tensors, for workspaces and fragmentation."""


@runtime_checkable
class ReferenceEncoder(Protocol):
    """A network that encodes references (1, N, 3, H, W) once for all frames of a video."""

    def remember(self, *references: Tensor) -> Any: ...
    def segment(self, *given: Any) -> outputs.Output: ...


class ImageReader(Protocol):
    """Anything that reads the images of videos, such as a `Reader`."""

    def read(self, video: int, frame: int, key: str) -> NDArray[Any]: ...


class Stopped(VsodpipeError):
    """Prediction was stopped, because another device failed or on Ctrl-C."""


@dataclass(frozen=True)
class _RunningBatch:
    batch: Batch
    wait_for_maps: PendingMaps


class _MapCollector:
    """Holds saliency maps until their frame cannot come again: groups may overlap or interleave."""

    def __init__(self, keeps_first: bool) -> None:
        self._keeps_first = keeps_first
        self._maps: dict[int, list[Saliency]] = {}

    def add(self, running: _RunningBatch) -> None:
        """Wait for a batch, and keep its saliency maps."""
        for frame, saliency in zip(running.batch.frames, running.wait_for_maps(), strict=True):
            self._maps.setdefault(frame, []).append(saliency)

    def release(self, before: float) -> Iterator[tuple[int, Saliency]]:
        """Yield the frames `before` this one in order, each with its first map or their mean."""
        for frame in sorted(frame for frame in self._maps if frame < before):
            maps = self._maps.pop(frame)
            takes_first = self._keeps_first or len(maps) == 1
            # a view would keep the pinned memory of its batch
            yield frame, maps[0].copy() if takes_first else np.mean(maps, axis=0)


@dataclass
class FramePredictor:
    """A network on its device, with the settings for inference."""

    model: str
    network: nn.Module
    stage: Stage
    device: str
    batch: int
    """Groups per batch; 0 chooses by device, and 1 for live frames. Halved if memory runs out."""
    crf: str | None
    """Name of the parameters of the dense CRF that refines the maps."""
    stop: threading.Event
    """Set this to stop."""
    say: Callable[[str], None]
    """Called with a message when the batch is halved."""
    stretches: bool = True
    """Stretch maps to 0..1 if the paper does so. In videos without an object, this would create one
    from noise."""
    is_in_training: bool = False
    """Whether the network is trained afterwards; see `eval_mode`."""
    keeps_bars: bool = False
    """Whether the network was trained with letterbox bars, so that they are not cropped for it."""
    is_strict: bool = False
    """Whether the user has asked for fp32 here, whatever the precision of the recipe."""
    detects_cuts: bool = True
    """False if the user has said that the videos have no cuts."""
    _returns_probabilities: bool | None = field(default=None, init=False)
    """Whether the network returns probabilities instead of logits; None before the first batch."""
    _batches_live_frames: bool = field(default=False, init=False)
    """Whether the user has chosen the batch size, for which live frames then wait."""
    rates: list[float] = field(default_factory=list, init=False)
    """Frames per second of the network in each batch but the first, which is a warm-up."""

    def __post_init__(self) -> None:
        self._batches_live_frames = self.batch > 0
        if self.follows:
            if self.batch > 1:
                self.say(f"{self.model} takes one clip after the other, not {self.batch} at once.")
            self.batch = 1
        elif self.batch == 0:
            frames = FRAMES_ON_GPU if self.device != "cpu" else 1
            self.batch = max(1, frames // group_length(self.stage.data))

    @property
    def maps(self) -> Maps:
        """How logits are converted to maps."""
        steps = self.stage.maps.steps
        if not self.stretches:
            steps = tuple(step for step in steps if step != "min-max")
        return replace(self.stage.maps, steps=steps)

    @property
    def fixed_camera(self) -> bool:
        """Whether background subtraction refines the saliency maps if the camera is static."""
        return self._traits.background_subtraction

    @property
    def follows(self) -> bool:
        """Whether the network tracks: each clip continues from the state of the previous one."""
        return self._traits.tracking

    @property
    def has_spare_cores(self) -> bool:
        """Whether the cores are free for reading and writing, as the network runs on a GPU."""
        return self.device != "cpu"

    @property
    def _is_cuda(self) -> bool:
        return self.device.startswith("cuda")

    @property
    def _traits(self) -> models.InferenceTraits:
        return models.get_inference_traits(self.model)

    def _use_precision(self) -> AbstractContextManager[None]:
        """Let convolutions follow torch's setting for TF32, unless the precision is fp32."""
        is_strict = self.is_strict or self.stage.precision == "fp32"
        return convolution_precision(self.device, tf32=False if is_strict else None)

    def cost(self) -> InferenceCost:
        """Return parameters, device and, if measured, frames per second since the last call."""
        weights = (weight for part in self._load_networks() for weight in part.parameters())
        figures: InferenceCost = {
            "parameters": sum(weight.numel() for weight in weights),
            "device": torch.cuda.get_device_name(self.device) if self._is_cuda else self.device,
        }
        if self.rates:
            figures["frames_per_second"] = round(statistics.median(self.rates), 2)
            self.rates.clear()
        return figures

    def measure_memory(self) -> float:
        """Return the bytes that inference needs besides the weights, from a trial on one group.

        The result is infinite if unknown, as for a tracker, whose work depends on the video.
        """
        if self.follows:
            return math.inf
        data = self.stage.data
        frames = group_length(data) if models.load(self.model).SAMPLING == "clip" else None
        self._load_networks()
        try:
            # It uses internals of torch, whose changes must not stop inference.
            from vsodpipe.runtime.peak_memory import PeakMemory

            # The user's network may keep a state between calls.
            network = deepcopy(self.network) if models.is_own(self.model) else self.network
            with (
                torch.random.fork_rng(devices=[]),
                eval_mode(network, self.is_in_training),
                PeakMemory() as memory,
            ):
                inputs = (flops.make_input(key, data, frames, {}) for key in data.inputs)
                network(*(value.to(self.device) for value in inputs))
        except Exception:  # if real frames fail too, the first batch reports that
            return math.inf
        samples = self.batch * (1 if frames else group_length(data))
        return MEMORY_MARGIN * memory.peak * samples * self._count_parallel_batches()

    def _load_networks(self) -> tuple[nn.Module, ...]:
        """Return the network, and the frozen networks that it uses."""
        # of the class, as a layer of the user's own network may have this name
        frozen = getattr(type(self.network), "fixed_networks", lambda _: ())
        return self.network, *frozen(self.network)

    def _count_parallel_batches(self) -> int:
        """Return how many batches a CPU predicts at once, each in a thread of its own.

        That is faster than sharing every operation, but takes memory.
        """
        if self.device != "cpu" or self.network.training:
            return 1
        return min(self._traits.parallel_clips, torch.get_num_threads())

    def _count_readers(self, native: tuple[int, int]) -> int:
        """Return how many threads read frames of a `native` size."""
        if not self.has_spare_cores:
            return 1
        pixels = max(math.prod(native), math.prod(self.stage.data.size))
        return choose_threads(THREAD_BYTES_PER_PIXEL * pixels * group_length(self.stage.data))

    def span(self, step: int) -> int:
        """Return the number of frames that groups with a distance of `step` cover together."""
        return max(1, group_length(self.stage.data) // step) * step

    def video(
        self,
        files: ClipReader,
        video: int,
        step: int = 1,
        reach: Reach | None = None,
        start: int = 0,
        relay: StateRelay | None = None,
        reads_ahead: bool = True,
    ) -> Generator[tuple[int, Saliency]]:
        """Yield (frame, saliency map) for each frame of a video in order, for `finished`.

        Only a few batches are in memory.

        Args:
            files: Reads the frames and their flow.
            video: Index of the video in `files`.
            step: Distance between the frames of a group, like the gap of their flow.
            reach: Needed for a video of unknown length. It is called in this thread.
            start: First frame, a multiple of `span`.
            relay: The tracking states. A network that `follows` needs them restored at `start`.
            reads_ahead: Whether threads read `files` in advance, which would delay live frames.

        Raises DataError for a frame that cannot be decoded, after the maps that are complete
        without it, and Stopped.
        """
        assert relay or not (start and self.follows), "it would wait for the clip before forever"
        readers = self._count_readers(files.size(video)) if reads_ahead else 0
        reach = reach or partial(min, len(files.frames(video)))
        parallel = self._count_parallel_batches()
        queued = 2 if reads_ahead and self._is_cuda else parallel
        predict = partial(
            self._predict_batch,
            forward=self._bind_forward(files, video),
            relay=relay or StateRelay(),
            size=self._choose_map_size(files.size(video)),
            parallel=parallel,
        )
        self._load_networks()  # the frozen ones together, and before several threads do
        reader = _run_loads(self._plan_loads(files, video, step, reach, start), readers, self.batch)
        collector = _MapCollector(keeps_first=self.stage.maps.twice == "first")
        running: deque[_RunningBatch] = deque()
        is_batched = reads_ahead or self._batches_live_frames
        with (
            _open_executor(predict, parallel) as submit,
            reader as all_loaded,
            postpone_error(all_loaded) as loaded,
        ):
            complete_before = start  # a group that cannot be loaded may have later frames too
            for batch in make_batches(loaded, lambda: self.batch if is_batched else 1):
                complete_before = batch.groups[-1].first
                first_pending = running[0].batch.first if running else batch.first
                yield from collector.release(before=first_pending)
                if self.stop.is_set():
                    raise Stopped("stopped.")
                running.append(_RunningBatch(batch, submit(batch)))
                if len(running) >= queued:
                    collector.add(running.popleft())
            while running:
                yield from collector.release(before=running[0].batch.first)
                collector.add(running.popleft())
            yield from collector.release(before=complete_before)
        yield from collector.release(before=math.inf)

    def _plan_loads(
        self, files: ClipReader, video: int, step: int, reach: Reach, start: int
    ) -> Iterator[Load]:
        """Yield the function that reads each group; the arguments are those of `video`."""
        traits = self._traits

        def load_group(group: Group, frames: Sequence[int]) -> tuple[Group, Sample]:
            sample = load_sample(files, video, frames, self.stage.data, traits.any_flow_size)
            if self._is_cuda:
                with select_device(self.device):  # a network without weights has no context yet
                    sample = {key: pin_tensor(tensor) for key, tensor in sample.items()}
            return group, sample

        split = split_into_uneven_groups if traits.any_clip_length else split_into_full_groups
        for group in split(reach, self.span(step) // step, step, start):
            frames = append_next_frame(group.frames, reach) if traits.tracking else group.frames
            yield partial(load_group, group, frames)

    def _choose_map_size(self, native: tuple[int, int]) -> tuple[int, int]:
        """Return the `native` size of the frames, unless the CRF works at the input size."""
        if self.crf and not dense_crf.find(self.crf).native:
            return self.stage.data.size
        return native

    def _bind_forward(self, files: ClipReader, video: int) -> Forward:
        """Return a function that runs the network on a batch of this video.

        All frames have the same references. A `ReferenceEncoder` encodes them only once, here;
        other networks get them again with each batch.
        """
        data = self.stage.data
        network = self.network
        frame_keys = [key for key in data.inputs if not key.startswith("ref_")]
        reference_keys = [key for key in data.inputs if key.startswith("ref_")]
        if not reference_keys:
            return lambda batch: network(*(batch[key] for key in frame_keys))
        frames = clip_samplers.select_even_references(len(files.frames(video)), data.references)
        sample = load_sample(files, video, frames, data)
        references = {
            key: sample[key.removeprefix("ref_")].to(self.device)[None] for key in reference_keys
        }
        references = layout.lay_out_inputs(self.model, references)
        if isinstance(network, ReferenceEncoder):
            try:
                with eval_mode(network, self.is_in_training), self._use_precision():
                    memory = network.remember(*references.values())
            except RuntimeError as error:
                if not is_out_of_memory(error):
                    raise
                raise self._make_memory_error(error) from error
            return lambda batch: network.segment(*(batch[key] for key in frame_keys), memory)

        def forward(batch: Sample) -> outputs.Output:
            count = len(batch["img"])
            expanded = {k: v.expand(count, -1, -1, -1, -1) for k, v in references.items()}
            expanded = layout.lay_out_inputs(self.model, expanded)
            return network(*({**batch, **expanded}[key] for key in data.inputs))

        return forward

    def _predict_batch(
        self,
        batch: Batch,
        forward: Forward,
        relay: StateRelay,
        size: tuple[int, int],
        parallel: int,
    ) -> PendingMaps:
        """Launch a `batch`. Waiting for it notes the throughput of `parallel` of them."""
        is_warm_up = self._returns_probabilities is None
        stopwatch = Stopwatch(self.device)
        if self.follows:
            with relay.exchange(batch.groups[0].frames) as (before, after):
                track = partial(track_clip, self.network, before=before, after=after)
                pending = self._predict_or_split(batch.samples, stopwatch.wrap(track), size)
        else:
            pending = self._predict_or_split(batch.samples, stopwatch.wrap(forward), size)

        def wait_for_maps() -> BatchMaps:
            maps = pending()[: len(batch.frames)]  # a tracker's last frame belongs to the next clip
            if not is_warm_up and (seconds := stopwatch.seconds) > 0:
                self.rates.append(parallel * len(maps) / seconds)
            return maps

        return wait_for_maps

    def _predict_or_split(
        self, samples: Sequence[Sample], forward: Forward, size: tuple[int, int]
    ) -> PendingMaps:
        """Launch some `samples`; halves the batch size if memory runs out."""
        try:
            return self._predict_samples(samples, forward, size)
        except RuntimeError as error:
            if not is_out_of_memory(error):
                raise
            if len(samples) == 1:
                raise self._make_memory_error(error) from error
        free_cache(self.device)
        half = len(samples) // 2
        if half < self.batch:
            self.batch = half
            self.say(f"{self.device}: out of memory; continuing with batch size {self.batch}")
        halves = (samples[:half], samples[half:])
        parts = [self._predict_or_split(part, forward, size)() for part in halves]
        return partial(np.concatenate, parts)

    def _make_memory_error(self, cause: RuntimeError) -> VsodpipeError:
        height, width = self.stage.data.size
        remedy = f"{propose_free_gpu()}, or use {spell_options(device='cpu')}."
        if self.device == "cpu":
            remedy = "Free some memory."
        problem = f"not enough memory for one group of frames at {width}x{height}"
        problem += quote_ambiguous_error(cause)
        return VsodpipeError(f"{self.device}: {problem}. {remedy}")

    def _predict_samples(
        self, samples: Sequence[Sample], forward: Forward, size: tuple[int, int]
    ) -> PendingMaps:
        batch = {
            key: _stack([copy_to_device(sample[key], self.device) for sample in samples])
            for key in samples[0]
        }
        batch = layout.lay_out_inputs(self.model, batch)
        if models.load(self.model).SAMPLING != "clip":
            batch = {key: value.flatten(0, 1) for key, value in batch.items()}
        with eval_mode(self.network, self.is_in_training), self._use_precision():
            if self._returns_probabilities is None:
                self._returns_probabilities = self._gives_probabilities(forward, batch)
            frames = len(batch["img"].flatten(0, -4))
            logits = outputs.extract_logits(forward(batch), frames, self._returns_probabilities)
            maps = to_maps(logits, self.maps, size)
        wait_for_copy = start_copy_to_host(maps[:, 0])
        return lambda: wait_for_copy().numpy()

    def _gives_probabilities(self, forward: Forward, batch: Sample) -> bool:
        """Return whether the network ends with a sigmoid, as only those of users may."""
        if not models.is_own(self.model):
            return False

        def probe(inputs: Sample) -> outputs.Output:
            if self.follows:  # a trial must not hand its state over
                return track_clip(self.network, inputs, None, Future())
            return forward(inputs)

        first = {key: value[:1] for key, value in batch.items()}
        return outputs.are_probabilities(self.network, probe, first, self.say)

    def finished(self, files: ImageReader, video: int, frame: int, saliency: Saliency) -> Image:
        """Return the `saliency` of a `frame` as uint8 (H, W), refined by the CRF if there is one.

        The CRF reads the image from this `video` in `files`.
        """
        if self.crf is None:
            return np.rint(saliency * 255).astype(np.uint8)
        data = self.stage.data
        img = files.read(video, frame, "img")
        if dense_crf.find(self.crf).native:
            return (dense_crf.refine(img, saliency, self.crf) * 255).astype(np.uint8)
        clip = {"img": torch.from_numpy(img.copy()).permute(2, 0, 1)[None]}  # it may be read-only
        small = transforms.resize(clip, data.size, data.resize)["img"][0].permute(1, 2, 0).numpy()
        pixels = dense_crf.restored(small, data.mean, data.std)
        return dense_crf.mask(dense_crf.refine(pixels, saliency, self.crf), img.shape[:2])


@contextmanager
def _run_loads(
    loads: Iterator[Load], threads: int, batch: int
) -> Iterator[Iterator[tuple[Group, Sample]]]:
    """Yield the results of `loads` in order; so many `threads` run them, a `batch` ahead."""
    if threads <= 1:
        with closing(map_lazily(call, loads, threads, batch, "read")) as samples:
            yield samples
    else:
        with (
            torch_thread_pool(threads, "read") as pool,
            closing(map_ahead(call, loads, pool, batch + threads)) as samples,
        ):
            yield samples


@contextmanager
def _open_executor(
    predict: Callable[[Batch], PendingMaps], parallel: int
) -> Iterator[Callable[[Batch], PendingMaps]]:
    """Yield a function that starts `predict`, in one of `parallel` threads if there are several."""
    if parallel == 1:
        yield predict
        return
    with torch_thread_pool(parallel, "clips", torch.get_num_threads() // parallel) as pool:
        yield lambda batch: pool.submit(lambda: predict(batch)()).result


def _stack(tensors: list[Tensor]) -> Tensor:
    """Return tensors as one batch; a single one is not copied."""
    return torch.stack(tensors) if len(tensors) > 1 else tensors[0][None]


@contextmanager
def eval_mode(network: nn.Module, is_in_training: bool = False) -> Iterator[nn.Module]:
    """Switch the network to eval mode without gradients during the block.

    A training avoids inference mode, as it could not use the tensors that the network caches there.
    """
    training = [part for part in network.modules() if part.training]
    network.eval()
    try:
        with torch.no_grad() if is_in_training else torch.inference_mode():
            yield network
    finally:
        for part in training:
            part.training = True


def group_length(data: Data) -> int:
    """Return how many consecutive frames are predicted together."""
    return data.predict_frames or data.clip


def to_maps(logits: Tensor, options: Maps, size: tuple[int, int]) -> Tensor:
    """Convert `logits` (frames, 1, h, w) to saliency maps in 0..1 of this `size`."""
    maps = logits
    for step in options.steps:
        if step == "sigmoid":
            maps = maps.sigmoid()
        elif step == "resize":
            if maps.shape[-2:] != size:
                maps = F.interpolate(maps, size, mode="bilinear", align_corners=options.aligned)
        else:
            low = maps.amin((-1, -2), keepdim=True)
            high = maps.amax((-1, -2), keepdim=True)
            maps = (maps - low) / (high - low + 1e-8)
    return maps
