"""Process the frame pairs of clips: in batches, or in a batch for each CPU thread.

Every frame is encoded only once. The frames come as one stream, in which None ends a clip, so a
batch may have the pairs of several clips.
"""

import math
from collections import deque
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from itertools import islice
from typing import Any, TypeVar

import torch
from torch import Tensor

from vsodpipe.flows import IterationTally
from vsodpipe.flows.engines.raft.memory import detect_out_of_memory
from vsodpipe.flows.engines.raft.stream import EncodedFrame, StreamingRaft
from vsodpipe.flows.engines.raft.transfer import Transfer
from vsodpipe.flows.engines.raft.volume import CorrelationVolume
from vsodpipe.runtime.devices import torch_thread_pool

T = TypeVar("T")

Pair = tuple[EncodedFrame, EncodedFrame]
Frames = Iterator[Any]
"""Frames as a `Transfer` takes them, with None between two clips."""


@dataclass(frozen=True)
class PairProcessor:
    """Runs the network on frames of one size, and on pairs of them."""

    network: StreamingRaft
    device: str
    iterations: int
    tolerance: float | None
    tally: IterationTally
    volume_kind: str
    """One of `volume.KINDS`."""
    direction: str
    transfer: Transfer
    precision_context: Callable[[], AbstractContextManager[None]]
    """Returns a context that sets the precision of convolutions."""

    # around each step, not around the generators, whose callers would run in these modes too
    @contextmanager
    def _computing(self) -> Iterator[None]:
        no_autocast = torch.autocast(torch.device(self.device).type, enabled=False)
        with torch.inference_mode(), no_autocast, detect_out_of_memory(), self.precision_context():
            yield

    def encode(self, image: Any) -> EncodedFrame:
        """Return the features of a frame."""
        with self._computing():
            return self.network.encode(self.transfer.load_image(image, self.device))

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
            flows = self.transfer.deliver_flows(self._refine([pair[0] for pair in pairs], volume))
            if self.direction != "both":
                return flows
            volume.reverse(pairs)
            reverse = self.transfer.deliver_flows(self._refine([pair[1] for pair in pairs], volume))
        return list(zip(flows, reverse, strict=True))

    def _refine(self, sources: list[EncodedFrame], volume: CorrelationVolume) -> Tensor:
        flows, counts = self.network.compute_flow(sources, volume, self.iterations, self.tolerance)
        self.tally.add(counts)
        return flows


def process_in_batches(
    processor: PairProcessor, images: Frames, gap: int, batch: int
) -> Generator[Any, None, None]:
    """Yield the flows of the pairs of `images`, `batch` pairs at once."""
    volume = None
    all_pairs = _pair_frames(images, gap, processor.encode)
    while pairs := list(islice(all_pairs, batch)):
        volume = volume or processor.allocate_volume(len(pairs), pairs[0][0])
        flows = processor.compute_flows(pairs, volume)
        pairs.clear()  # before the next frames are encoded
        yield from flows


def process_per_thread(
    processor: PairProcessor, images: Frames, gap: int, threads: int, batch: int = 1
) -> Generator[Any, None, None]:
    """Yield the flows of the pairs of `images`, with `batch` pairs at once in each thread.

    Up to three batches per thread are queued, of which one has its volume in memory. If the last
    pairs would keep less than half of the threads busy, all threads work on each of them.
    """
    queued_flows: deque[Future[list[Any]]] = deque()
    free_volumes: list[CorrelationVolume] = []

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
        all_pairs = _pair_frames(images, gap, lambda image: pool.submit(processor.encode, image))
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


def _pair_frames(images: Frames, gap: int, encode: Callable[[Any], T]) -> Iterator[tuple[T, T]]:
    """Yield the encoded frames t and t + gap of each clip."""
    recent: deque[T] = deque()
    for image in images:
        if image is None:
            recent.clear()
            continue
        recent.append(encode(image))
        if len(recent) > gap:
            yield recent.popleft(), recent[-1]
