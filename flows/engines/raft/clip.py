"""Process the frame pairs of clips: in batches, or in a batch for each CPU thread.

Every frame is encoded only once. The frames come as one stream, in which None ends a clip, so a
batch may have the pairs of several clips. `process_clips` is the entry point.
"""

import gc
import math
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import Future
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import Any

import torch

from vsodpipe.flows import IterationTally, MemoryPlan
from vsodpipe.flows.engines.raft.memory import OutOfMemoryError, detect_out_of_memory
from vsodpipe.flows.engines.raft.plan import MemoryPlanner, PlanRequest
from vsodpipe.flows.engines.raft.stream import EncodedFrame, StreamingRaft
from vsodpipe.flows.engines.raft.transfer import Transfer
from vsodpipe.flows.engines.raft.volume import CorrelationVolume
from vsodpipe.runtime.devices import free_cache, select_device
from vsodpipe.runtime.torch_precision import convolution_precision
from vsodpipe.runtime.torch_threads import torch_thread_pool

Pair = tuple[EncodedFrame, EncodedFrame]
Frames = Iterator[Any]
"""Frames as a `Transfer` takes them, with None between two clips."""


@dataclass(frozen=True)
class PairProcessor:
    """Runs the network on frames of one size, and on pairs of them."""

    network: StreamingRaft
    device: str
    transfer: Transfer
    iterations: int
    tolerance: float | None = None
    direction: str = "forward"
    tally: IterationTally = field(default_factory=IterationTally)
    keeps_iterations: bool = False
    """Whether a pair gives a tuple with the flow of each iteration; not with a `tolerance`."""
    volume_kind: str = "full"
    """The kind of the correlation volume: "full" or "on demand"."""
    encoder_batch: int = 1
    """Frames that an encoder takes at once."""

    # around each step, not around the generators, whose callers would run in these modes too
    @contextmanager
    def _computing(self) -> Iterator[None]:
        no_autocast = torch.autocast(torch.device(self.device).type, enabled=False)
        precision = convolution_precision(self.device, self.network.backend.tf32)
        current = select_device(self.device)
        with torch.inference_mode(), no_autocast, detect_out_of_memory(), precision, current:
            yield

    def encode(self, images: Sequence[Any]) -> list[EncodedFrame]:
        """Return the features of frames."""
        frames = []
        with self._computing():
            for part in _split_batch(images, self.encoder_batch):
                frames += self.network.encode(self.transfer.load_images(part, self.device))
        return frames

    def allocate_volume(self, pairs: int, like: EncodedFrame) -> CorrelationVolume:
        """Allocate the correlation volume of that many pairs."""
        with self._computing():
            return self.network.allocate_volume(pairs, like, self.volume_kind)

    def compute_flows(self, pairs: list[Pair], volume: CorrelationVolume) -> list[Any]:
        """Return the flow of each of the `pairs`."""
        if self.direction == "backward":
            pairs = [(target, source) for source, target in pairs]
        with self._computing():
            volume.fill(pairs)
            flows = self._refine([pair[0] for pair in pairs], volume)
            if self.direction != "both":
                return flows
            volume.reverse(pairs)
            reverse = self._refine([pair[1] for pair in pairs], volume)
        return list(zip(flows, reverse, strict=True))

    def _refine(self, sources: list[EncodedFrame], volume: CorrelationVolume) -> list[Any]:
        for part in _split_batch(sources, self.encoder_batch):
            self.network.add_contexts(part)
        if self.keeps_iterations:
            all_flows = self.network.compute_flows_after(sources, volume, (1,) * self.iterations)
            return list(zip(*map(self.transfer.deliver_flows, all_flows), strict=True))
        flows, counts = self.network.compute_flow(sources, volume, self.iterations, self.tolerance)
        self.tally.add(counts)
        return self.transfer.deliver_flows(flows)


def process_clips(
    processor: PairProcessor, planner: MemoryPlanner, request: PlanRequest, images: Frames
) -> Generator[Any]:
    """Yield the flows of the pairs of `images`. If memory runs out, shrink the plan."""
    plan = planner.start_plan(request)
    while True:
        unfinished: deque[Any] = deque()  # frames of pairs without flow so far
        tracked = _track_frames(images, unfinished)
        try:
            with closing(_run_plan(processor, planner, request, plan, tracked)) as flows:
                for flow in flows:
                    forget_pair(unfinished, request.gap)
                    yield flow
            return
        except OutOfMemoryError as error:
            failure = error.with_traceback(None)  # the traceback would keep tensors alive
        images = chain(unfinished, images)
        processor.network.backend.drop_graphs()
        gc.collect()
        free_cache(processor.device)
        plan = planner.reduce_plan(request, plan, failure)


def _run_plan(
    processor: PairProcessor,
    planner: MemoryPlanner,
    request: PlanRequest,
    plan: MemoryPlan,
    images: Frames,
) -> Generator[Any]:
    encoder_batch = planner.choose_encoder_batch(request, plan.batch, plan.volume)
    processor = replace(processor, volume_kind=plan.volume, encoder_batch=encoder_batch)
    if planner.has_room_for_graphs(request, plan):
        processor = replace(processor, network=processor.network.with_graphs())
    threads = planner.count_threads(plan.batch)
    batch = planner.count_pairs_per_thread(request.size, plan.batch)
    if threads == 1:
        return process_in_batches(processor, images, request.gap, batch)
    return process_per_thread(processor, images, request.gap, threads, batch)


def process_in_batches(
    processor: PairProcessor, images: Frames, gap: int, batch: int
) -> Generator[Any]:
    """Yield the flows of the pairs of `images`, `batch` pairs at once."""
    volume = None
    waiting: dict[Future[EncodedFrame], Any] = {}  # frames that are read, but not yet encoded

    def defer_encoding(image: Any) -> Future[EncodedFrame]:
        future: Future[EncodedFrame] = Future()
        waiting[future] = image
        return future

    def encode_next_pairs() -> list[Pair]:
        futures = list(islice(all_pairs, batch))
        for future, frame in zip(waiting, processor.encode(list(waiting.values())), strict=True):
            future.set_result(frame)
        waiting.clear()
        return [(source.result(), target.result()) for source, target in futures]

    all_pairs = _pair_frames(images, gap, defer_encoding)
    while pairs := encode_next_pairs():
        volume = volume or processor.allocate_volume(len(pairs), pairs[0][0])
        flows = processor.compute_flows(pairs, volume)
        pairs.clear()  # before the next frames are encoded
        yield from flows


def process_per_thread(
    processor: PairProcessor, images: Frames, gap: int, threads: int, batch: int = 1
) -> Generator[Any]:
    """Yield the flows of the pairs of `images`, with `batch` pairs at once in each thread.

    Up to three batches per thread are queued, of which one has its volume in memory. If the last
    pairs would keep less than half of the threads busy, all threads work on each of them.
    """
    queued_flows: deque[Future[list[Any]]] = deque()
    free_volumes: list[CorrelationVolume] = []

    def encode_frame(image: Any) -> EncodedFrame:
        return processor.encode([image])[0]

    def compute_batch(futures: list[tuple[Future[EncodedFrame], Future[EncodedFrame]]]) -> Any:
        # no deadlock: the pool starts the frames of a pair before the pair
        pairs = [(source.result(), target.result()) for source, target in futures]
        try:
            volume = free_volumes.pop()
        except IndexError:
            volume = processor.allocate_volume(batch, pairs[0][0])
        flows = processor.compute_flows(pairs, volume)
        free_volumes.append(volume)
        return flows

    with torch_thread_pool(threads, "raft") as pool:
        all_pairs = _pair_frames(images, gap, lambda image: pool.submit(encode_frame, image))
        group = list(islice(all_pairs, threads * batch))
        while 2 * len(group) > threads:
            share = math.ceil(len(group) / threads)
            while group:
                queued_flows.append(pool.submit(compute_batch, group[:share]))
                del group[:share]
            while len(queued_flows) > 2 * threads:
                yield from queued_flows.popleft().result()
            group = list(islice(all_pairs, threads * batch))
        while queued_flows:
            yield from queued_flows.popleft().result()
        if group:
            group[-1][1].result()  # the pool would drop frames that it has not begun
    del free_volumes[1:]
    while group:
        yield from compute_batch([group.pop(0)])


def forget_pair(unfinished: deque[Any], gap: int) -> None:
    """Take the frames from the start of a stream that only its first pair has needed."""
    while any(image is None for image in islice(unfinished, gap + 1)):
        unfinished.popleft()
    unfinished.popleft()


def _track_frames(images: Frames, seen: deque[Any]) -> Frames:
    """Yield `images`, and append each to `seen`."""
    for image in images:
        seen.append(image)
        yield image


def _split_batch[T](items: Sequence[T], size: int) -> list[Sequence[T]]:
    return [items[start : start + size] for start in range(0, len(items), size)]


def _pair_frames[T](images: Frames, gap: int, encode: Callable[[Any], T]) -> Iterator[tuple[T, T]]:
    """Yield the encoded frames t and t + gap of each clip."""
    recent: deque[T] = deque()
    for image in images:
        if image is None:
            recent.clear()
            continue
        recent.append(encode(image))
        if len(recent) > gap:
            yield recent.popleft(), recent[-1]
