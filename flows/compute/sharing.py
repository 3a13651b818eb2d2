"""Compute videos in this process, and share them with other jobs that run the same command.

The jobs never talk to each other. All go through the videos in the same order, and skip those that
another has begun. A job returns to these last, and ends when every video is complete, so it also
finishes the video of a job that was killed.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from vsodpipe.flows import Engine
from vsodpipe.flows.compute.compute_video import WrittenFlow, compute_video_flow, keep_video_flow
from vsodpipe.flows.compute.video_plan import FlowTask, is_done
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.output.draft import count_drafted_pairs
from vsodpipe.io.files import BusyError
from vsodpipe.runtime.progress import Counter

RETRY_SECONDS = 0.25
"""Pause between two attempts at the last videos, while other jobs hold all of them."""
PROGRESS_SECONDS = 2.0
"""Interval at which the progress of other jobs is read."""


def compute_shared_videos(
    engine: Engine,
    options: FlowOptions,
    tasks: Sequence[FlowTask],
    counter: Counter,
    say: Callable[[str], None],
) -> Iterator[WrittenFlow]:
    """Yield a result for each task, whichever job has computed it."""
    progress = _JointProgress(tasks, counter)

    def finish_video(number: int) -> WrittenFlow:
        task = tasks[number]
        if not task.is_begun() and all(map(task.is_newly_done, task.pending_outputs)):
            result = keep_video_flow(task)
        else:
            advance = partial(progress.count_own_frame, number)
            result = compute_video_flow(engine, options, say, task, advance, wait=False)
        progress.finish_video(number)
        return result

    skipped = []
    for number, task in enumerate(tasks):
        try:
            if task.is_begun():  # unlike a lock, a draft is seen on every node
                skipped.append(number)
            else:
                yield finish_video(number)
        except BusyError:
            skipped.append(number)

    awaited = None
    while skipped:
        busy: dict[int, str] = {}
        for number in skipped:
            try:
                yield finish_video(number)
            except BusyError as error:
                busy[number] = str(error)
        if len(busy) == len(skipped):
            if awaited not in busy:
                awaited = skipped[0]
                say(f"waiting for {busy[awaited]}")
            time.sleep(RETRY_SECONDS)
            progress.count_other_jobs()
        skipped = list(busy)

    for task in tasks:  # This raises if a job with other settings has replaced a video meanwhile.
        for output in task.pending_outputs:
            is_done(task.video, output, made_from=task.source_digests, trust="record")


class _JointProgress:
    """Counts each frame once, whether this job or another has computed it."""

    def __init__(self, tasks: Sequence[FlowTask], counter: Counter) -> None:
        self._unfinished = dict(enumerate(tasks))
        self._counter = counter
        self._own_frames = [0] * len(tasks)
        self._counted_frames = [0] * len(tasks)
        self._read_at = time.monotonic()

    def count_own_frame(self, number: int) -> None:
        self._own_frames[number] += 1
        self._advance_to(number, self._own_frames[number])
        self.count_other_jobs()

    def finish_video(self, number: int) -> None:
        self._advance_to(number, self._unfinished[number].entry_count)
        del self._unfinished[number]

    def count_other_jobs(self) -> None:
        """Read records and journals if that is due, up to the first video that no job has begun."""
        if time.monotonic() - self._read_at < PROGRESS_SECONDS:
            return
        for number, task in self._unfinished.items():
            output = task.pending_outputs[0]
            if self._own_frames[number] or self._counted_frames[number] == task.entry_count:
                continue
            if task.is_begun():
                self._advance_to(number, count_drafted_pairs(output.target))
            elif task.has_new_record(output):
                self._advance_to(number, task.entry_count)
            else:
                break
        self._read_at = time.monotonic()

    def _advance_to(self, number: int, frames: int) -> None:
        frames = min(frames, self._unfinished[number].entry_count)
        if frames > self._counted_frames[number]:
            self._counter.advance(frames - self._counted_frames[number])
            self._counted_frames[number] = frames
