"""Compute videos in this process, and share them with other jobs that run the same command.

The jobs never talk to each other. All go through the videos in the same order, and skip those that
another has begun. A job returns to these last, and ends when every video is complete, so it also
finishes the video of a job that was killed.
"""

import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import CancelledError
from contextlib import contextmanager
from functools import partial
from itertools import count

from vsodpipe.flows import Engine
from vsodpipe.flows.compute.compute_video import (
    VideoReader,
    VideoWriter,
    WrittenFlow,
    compute_video_flow,
    explain_lost_draft,
    keep_video_flow,
    launch_video_flow,
)
from vsodpipe.flows.compute.video_plan import FlowTask, is_done
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.output.draft import DraftLostError, count_drafted_pairs
from vsodpipe.io.files import BusyError
from vsodpipe.runtime.progress import Counter

RETRY_SECONDS = 0.25
"""Pause between two attempts at the last videos, while other jobs hold all of them."""
READ_NEXT_FRAMES = 12
"""Frames before the end of a video at which the next one is hashed, and begins to be decoded."""
PROGRESS_SECONDS = 2.0
"""Interval at which the progress of other jobs is read."""


def compute_shared_videos(
    engine: Engine,
    options: FlowOptions,
    tasks: Sequence[FlowTask],
    counter: Counter,
    say: Callable[[str], None],
) -> Iterable[WrittenFlow]:
    """Return a result for each task, whichever job has computed it."""
    job = _SharingJob(engine, options, tasks, _JointProgress(tasks, counter), say)
    job.compute_free_videos()
    job.await_other_videos()
    for task in tasks:  # This raises if a job with other settings has replaced a video meanwhile.
        for output in task.pending_outputs:
            is_done(task.video, output, made_from=task.source_digests, trust="record")
    return job.results.values()


class _SharingJob:
    """The videos of one job, which are numbered like its `tasks`."""

    def __init__(
        self,
        engine: Engine,
        options: FlowOptions,
        tasks: Sequence[FlowTask],
        progress: _JointProgress,
        say: Callable[[str], None],
    ) -> None:
        self._launch = partial(launch_video_flow, engine, options, say, wait=False)
        self._compute = partial(compute_video_flow, engine, options, say, wait=False)
        self._tasks = tasks
        self._progress = progress
        self._say = say
        self._writers: deque[tuple[int, VideoWriter]] = deque()
        """The videos whose flow is launched, but perhaps not yet published."""
        self._readers: dict[int, VideoReader] = {}
        """Those of the current and the next video. They hold no lock, so other jobs may take it."""
        self._lost: set[int] = set()
        """The videos whose draft another job has taken."""
        self.results: dict[int, WrittenFlow] = {}

    def compute_free_videos(self) -> None:
        """Compute the videos that no other job has begun, each while the last one is published."""
        try:
            for number, task in enumerate(self._tasks):
                # unlike a lock, a draft is seen on every node
                if not task.is_begun() and not self._keep_if_done(number):
                    self._launch_video(number)
                    self._collect_writers(keep=1)
                if reader := self._readers.pop(number, None):
                    reader.close()
            self._collect_writers(keep=0)
        except Exception:
            self._collect_writers(keep=0)  # an earlier video is finished, or its error counts
            raise
        finally:
            for _, writer in self._writers:
                writer.cancel()
            for reader in self._readers.values():
                reader.close()

    def await_other_videos(self) -> None:
        """Wait until other jobs have finished the remaining videos, or have left them."""
        remaining = [number for number in range(len(self._tasks)) if number not in self.results]
        awaited = None
        while remaining:
            busy: dict[int, str] = {}
            for number in remaining:
                try:
                    if not self._keep_if_done(number):
                        self._compute_video(number)
                except BusyError as error:
                    busy[number] = str(error)
            if len(busy) == len(remaining):
                if awaited not in busy:
                    awaited = remaining[0]
                    self._say(f"waiting for {busy[awaited]}")
                time.sleep(RETRY_SECONDS)
                self._progress.count_other_jobs()
            remaining = list(busy)

    def _keep_if_done(self, number: int) -> bool:
        task = self._tasks[number]
        is_finished = not task.is_begun() and all(map(task.is_newly_done, task.pending_outputs))
        if is_finished:
            self._add_result(number, keep_video_flow(task))
        return is_finished

    def _compute_video(self, number: int) -> None:
        advance = partial(self._progress.count_own_frame, number)
        takes_over = number not in self._lost
        self._add_result(number, self._compute(self._tasks[number], advance, takes_over=takes_over))

    def _launch_video(self, number: int) -> None:
        task = self._tasks[number]
        frames_to_go = count(max(0, task.entry_count - READ_NEXT_FRAMES), -1)

        def advance() -> None:
            self._progress.count_own_frame(number)
            if next(frames_to_go) == 0:
                self._read_next_video(number)
            for _, writer in self._writers:
                if writer.error and not isinstance(writer.error, DraftLostError):
                    raise CancelledError  # not that error, which would count as this video's

        with self._leave_to_other_job(number):
            writer = self._launch(task, advance, takes_over=True, reader=self._readers.get(number))
            self._writers.append((number, writer))

    def _read_next_video(self, current: int) -> None:
        for number in range(current + 1, len(self._tasks)):
            task = self._tasks[number]
            if not (task.is_begun() or any(map(task.has_new_record, task.pending_outputs))):
                if number not in self._readers:
                    self._readers[number] = VideoReader(task.video)
                return

    def _collect_writers(self, keep: int) -> None:
        while len(self._writers) > keep:
            number, writer = self._writers.popleft()
            with self._leave_to_other_job(number):
                self._add_result(number, writer.wait())

    @contextmanager
    def _leave_to_other_job(self, number: int) -> Iterator[None]:
        """Leave a video for `await_other_videos` if another job has it."""
        try:
            yield
        except BusyError:
            pass
        except DraftLostError as error:
            self._say(explain_lost_draft(error))
            self._lost.add(number)

    def _add_result(self, number: int, result: WrittenFlow) -> None:
        self.results[number] = result
        self._progress.finish_video(number)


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
