"""Describing the flow that `pack` is going to compute, so that its duration can be estimated.

A `Workload` has the number of frames by size, and a few shots on which `flows.timing.advice` times
the engine.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any

from vsodpipe.flows import Engine, Image
from vsodpipe.flows.timing import advice, trials
from vsodpipe.flows.timing.trials import Workload
from vsodpipe.io.images import sample_evenly
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.decoded.decode import ComputedRows
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.pack.sources.memory.source import MemorySource
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.pack.writer.shard_writer import ShardTask
from vsodpipe.store.settings import PackSettings, Size

SAMPLED_FRAMES = 64
"""Frames of a video from which a dry run may take its clips."""


def get_engine(source: PackSource[Any]) -> Engine | None:
    """Return the flow engine of `source`; None if it computes no flow."""
    return source.engine if isinstance(source, (DecodedSource, MemorySource)) else None


def get_raft(source: PackSource[Any]) -> Engine | None:
    """Return the flow engine of `source` if it is RAFT; else None."""
    engine = get_engine(source)
    return engine if engine is not None and advice.is_raft(engine) else None


def describe_source(source: PackSource[Any], frames: int = SAMPLED_FRAMES) -> Workload:
    """Return the workload of packing all of `source`, estimated from a sample. Raises DataError.

    The sample has so many `frames` of a video, on which an engine can be timed.
    """
    sample = source.take_sample(frames)
    shots = [reader.decode_frames for reader in sample.readers if isinstance(reader, ComputedRows)]
    return _make_workload(source.context.settings, sample.frame_counts, {}, sample.size, shots)


def describe_tasks(tasks: Sequence[ShardTask], layout: ShardLayout[Any]) -> Workload | None:
    """Return the workload of the missing shards; None if they need no flow.

    `tasks` write these shards, and `layout` describes the whole store.
    """
    readers: list[tuple[Size, ComputedRows]] = []
    for task in tasks:
        for segment in task.segments:
            for reader in segment.readers:
                if isinstance(reader, ComputedRows) and reader.arrays != ("img",):
                    readers.append((segment.native_size, reader))
    if not readers:
        return None
    missing_frames: Counter[Size] = Counter()
    for size, reader in readers:
        missing_frames[size] += sum(part.count for part in reader.parts)
    all_frames: Counter[Size] = Counter()
    for video in layout.videos:
        all_frames[video.size] += video.count
    ((usual_size, _),) = missing_frames.most_common(1)
    sampled_readers = sample_evenly(
        [reader for size, reader in readers if size == usual_size], trials.MAX_CLIPS
    )
    shots = [partial(_read_longest_shot, reader) for reader in sampled_readers]
    return _make_workload(
        layout.settings, missing_frames, all_frames - missing_frames, usual_size, shots
    )


def _read_longest_shot(reader: ComputedRows) -> Iterator[Image]:
    """Return the frames of the longest shot among those that `reader` decodes."""
    lengths = [part.decoded_count for part in reader.parts]
    longest = lengths.index(max(lengths))
    start = sum(lengths[:longest])
    return islice(reader.decode_frames(), start, start + lengths[longest])


def _make_workload(
    settings: PackSettings,
    frames: Mapping[Size, float],
    finished: Mapping[Size, float],
    size: Size,
    shots: Sequence[Callable[[], Iterator[Image]]],
) -> Workload:
    """Return a workload for a store with these `settings`.

    `frames` and `finished` count the missing and the stored frames by native size. Each of the
    `shots` is a function that decodes sample frames of `size`.
    """
    has_reverse = {"occlusion", "flow_backward"} & set(settings.computed_arrays)
    return Workload(
        pending_counts=frames,
        finished_counts=finished,
        size=size,
        frame_readers=shots,
        direction="both" if has_reverse else "forward",
        stored_side=max(max(settings.choose_size(native)) for native in frames),
    )
