"""Process the frame pairs of a clip: in batches, or one pair per CPU thread.

Every frame is encoded only once.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager
from dataclasses import dataclass
from itertools import islice
from typing import Any

import torch

from vsodpipe.flows import Flow, Image, IterationTally, crop_flow
from vsodpipe.flows.engines.raft.memory import detect_out_of_memory
from vsodpipe.flows.engines.raft.stream import EncodedFrame, StreamingRaft
from vsodpipe.flows.engines.raft.volume import CorrelationVolume
from vsodpipe.runtime.devices import copy_to_device, torch_thread_pool

Pair = tuple[EncodedFrame, EncodedFrame]


@dataclass(frozen=True)
class PairProcessor:
    """Runs the network on padded frames of one size, and on pairs of them."""

    network: StreamingRaft
    device: str
    iterations: int
    tolerance: float | None
    tally: IterationTally
    volume_kind: str
    """One of `volume.KINDS`."""
    direction: str
    window: tuple[slice, slice]
    """Where the frame is in the padded one."""
    precision_context: Callable[[], AbstractContextManager[None]]
    """Returns a context that sets the precision of convolutions."""

    # on these methods, not on the generators, whose callers would run in inference mode too
    @torch.inference_mode()
    def encode(self, image: Image) -> EncodedFrame:
        """Return the features of a padded frame."""
        with detect_out_of_memory(), self.precision_context():
            return self.network.encode(copy_to_device(torch.from_numpy(image), self.device))

    def allocate_volume(self, pairs: int, like: EncodedFrame) -> CorrelationVolume:
        """Allocate the correlation volume of that many pairs."""
        with detect_out_of_memory():
            return self.network.allocate_volume(pairs, like, self.volume_kind)

    @torch.inference_mode()
    def compute_flows(self, pairs: list[Pair], volume: CorrelationVolume) -> list[Any]:
        """Return the flow of each of the `pairs`."""
        flows_by_direction: list[list[Flow]] = []
        if self.direction == "backward":
            pairs = [(target, source) for source, target in pairs]
        with detect_out_of_memory(), self.precision_context():
            volume.fill(pairs)
            for source_index in range(2 if self.direction == "both" else 1):
                if source_index == 1:
                    volume.reverse(pairs)
                sources = [pair[source_index] for pair in pairs]
                flows, counts = self.network.compute_flow(
                    sources, volume, self.iterations, self.tolerance
                )
                self.tally.add(counts)
                # reordered on the device, which would idle while the host does that
                arrays = flows.permute(0, 2, 3, 1).contiguous().cpu().numpy()
                flows_by_direction.append([crop_flow(flow, self.window) for flow in arrays])
        if self.direction == "both":
            return list(zip(*flows_by_direction, strict=True))
        return flows_by_direction[0]


def process_in_batches(
    processor: PairProcessor,
    images: Iterator[Image],
    gap: int,
    batch: int,
    previous: Sequence[EncodedFrame] = (),
    volume: CorrelationVolume | None = None,
) -> Generator[Any, None, None]:
    """Yield the flows of the pairs of `images`, `batch` pairs at once.

    To continue a clip, pass its last frames (at most `gap`) as `previous`, and its `volume`.
    """
    encoded = deque(previous, gap)
    pairs: list[Pair] = []

    def compute_batch() -> list[Any]:
        nonlocal volume
        volume = volume or processor.allocate_volume(len(pairs), pairs[0][0])
        return processor.compute_flows(pairs, volume)

    for image in images:
        target = processor.encode(image)
        if len(encoded) == gap:
            pairs.append((encoded[0], target))
        encoded.append(target)
        if len(pairs) == batch:
            yield from compute_batch()
            pairs.clear()
    if pairs:
        yield from compute_batch()


def process_per_thread(
    processor: PairProcessor, images: Iterator[Image], gap: int, threads: int
) -> Generator[Any, None, None]:
    """Yield the flows of the pairs of `images`, with one pair per thread.

    Up to three pairs per thread are queued, of which one has its volume in memory. If the last
    pairs would keep less than half of the threads busy, all threads work on each of them.
    """
    last_frames: deque[Future[EncodedFrame]] = deque(maxlen=gap)
    queued_flows: deque[Future[Any]] = deque()
    free_volumes: list[CorrelationVolume] = []

    def compute_pair(source: Future[EncodedFrame], target: Future[EncodedFrame]) -> Any:
        # no deadlock: the pool starts the frames of a pair before the pair
        pair = source.result(), target.result()
        try:
            volume = free_volumes.pop()
        except IndexError:
            volume = processor.allocate_volume(1, pair[0])
        flows = processor.compute_flows([pair], volume)
        free_volumes.append(volume)
        return flows[0]

    with torch_thread_pool(threads, "raft") as pool:
        last_frames.extend(pool.submit(processor.encode, image) for image in islice(images, gap))
        group = list(islice(images, threads))
        while 2 * len(group) > threads:
            for image in group:
                target = pool.submit(processor.encode, image)
                queued_flows.append(pool.submit(compute_pair, last_frames[0], target))
                last_frames.append(target)
            while len(queued_flows) > 2 * threads:
                yield queued_flows.popleft().result()
            group = list(islice(images, threads))
        while queued_flows:
            yield queued_flows.popleft().result()
        encoded = [frame.result() for frame in last_frames]
    volume = free_volumes.pop() if free_volumes else None
    free_volumes.clear()
    yield from process_in_batches(processor, iter(group), gap, 1, encoded, volume)
