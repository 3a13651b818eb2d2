"""Estimate files, bytes, memory and time of `vsodpipe flow`."""

import itertools
import math
import time
from dataclasses import dataclass
from typing import Any

from rich import filesize

from vsodpipe.datasets.catalogue import Dataset, VideoFiles
from vsodpipe.errors import counted
from vsodpipe.flows import Engine, record
from vsodpipe.flows.video import FlowOptions, outputs, survey
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.runtime.progress import duration

PIXEL_BYTES = {
    "jpg": 32e3 / (480 * 854),
    "png": 160e3 / (480 * 854),
    "kitti": 420e3 / (480 * 854),
    "flo": 8.0,
    "raw": 4.0,
    "occlusion": 4e3 / (480 * 854),
}
"""Bytes per pixel: measured at 480p; exact for flo, an upper limit for raw, which is compressed."""
FLO_HEADER = 12


@dataclass
class FormatEstimate:
    """Output size of one format and direction."""

    files: int = 0
    bytes: int = 0
    """Approximate size."""


@dataclass(frozen=True)
class FlowEstimate:
    """Estimate of a whole run."""

    videos: int
    frames: int
    """Flow fields per format."""
    computed: int
    """Flow fields still to compute."""
    kept: int
    """Finished videos."""
    written: dict[str, FormatEstimate]
    """By format and direction, such as `jpg forward`."""
    memory: int | None
    """Peak working memory of the engine in bytes; None if there is nothing to compute."""
    batch: int | None
    volume: str | None
    """How correlations are stored, see `vsodpipe.flows.MemoryPlan`."""
    seconds: float | None
    """Estimated time in one process, from a few timed pairs; None if nothing is to be computed."""
    measured: int
    """Pairs that were timed."""


def estimate(
    dataset: Dataset, engine: Engine, options: FlowOptions, *, force: bool
) -> FlowEstimate:
    """Estimate `job.compute`, with the same checks.

    The time is measured on the first pairs of the first unfinished video.
    """
    _complete(engine.fingerprint, dataset, options)
    works = survey(dataset, engine, options, force=force)
    todo = [work for work in works if work.todo]
    written: dict[str, FormatEstimate] = {}
    pixels = {work.video.name: _size(work.video) for work in todo}
    for work in todo:
        height, width = pixels[work.video.name]
        for output in work.todo:
            form = written.setdefault(f"{output.form} {output.way}", FormatEstimate())
            header = FLO_HEADER if output.form == "flo" else 0
            form.files += work.entries if output.form != "raw" else 1
            form.bytes += work.entries * round(height * width * PIXEL_BYTES[output.form] + header)
    direction, gap = _engine_direction(options), options.gap
    plans = [engine.plan(*size, direction, gap) for size in set(pixels.values())]
    largest = max(plans, key=lambda plan: plan.bytes, default=None)
    seconds, measured = None, 0
    if todo:
        first = todo[0].video
        height, width = pixels[first.name]
        batch = engine.plan(height, width, direction, gap).batch
        pair, measured = _time(first, engine, options, batch)
        if measured:
            scale = sum(w.entries * math.prod(pixels[w.video.name]) for w in todo)
            seconds = pair * scale / (height * width)
    return FlowEstimate(
        videos=len(works),
        frames=sum(work.entries for work in works),
        computed=sum(work.entries for work in todo),
        kept=len(works) - len(todo),
        written=written,
        memory=largest.bytes if largest else None,
        batch=largest.batch if largest else None,
        volume=largest.volume if largest else None,
        seconds=seconds,
        measured=measured,
    )


def _complete(fingerprint: dict[str, Any], dataset: Dataset, options: FlowOptions) -> None:
    """Complete the hash of weights that are not on this machine from existing flow made with them.

    Else that flow would seem to have other settings.
    """
    names = ("engine", "weights")
    start = str(fingerprint.get("weights_sha256", ""))
    if len(start) in (0, 64):
        return
    for video in dataset.videos:
        for output in outputs(video, fingerprint, options):
            engine = (record.read(output.folder) or {}).get("engine", {})
            digest = str(engine.get("weights_sha256"))
            if digest.startswith(start) and all(engine[n] == fingerprint[n] for n in names):
                fingerprint["weights_sha256"] = digest
                return


def _engine_direction(options: FlowOptions) -> str:
    """Return the direction that the engine computes; occlusion masks need both."""
    return "both" if options.occlusion else options.direction


def _size(video: VideoFiles) -> tuple[int, int]:
    return video_files.size(video.file) if video.file else images.image_size(video.frames[0].img)


def _time(video: VideoFiles, engine: Engine, options: FlowOptions, batch: int) -> tuple[float, int]:
    """Return seconds per pair and the number of timed pairs, after a warm-up batch if possible."""
    frames = list(itertools.islice(video.images(video_files.ignore), 2 * batch + options.gap))
    started, warm, count = time.perf_counter(), 0, 0
    for count, _ in enumerate(engine.clip(frames, _engine_direction(options), options.gap), 1):
        if count == batch and len(frames) > batch + options.gap:
            started, warm = time.perf_counter(), batch
    timed = count - warm
    return (time.perf_counter() - started) / max(timed, 1), timed


def lines(plan: FlowEstimate) -> list[str]:
    """Return the estimate as lines of text."""
    text = [
        f"{counted(plan.videos, 'video')}, {counted(plan.frames, 'frame')}: "
        f"{plan.computed} to compute"
    ]
    if plan.kept:
        text[0] += f", {plan.kept} videos are already done"
    for kind, form in plan.written.items():
        text.append(f"{kind}: {counted(form.files, 'file')}, about {filesize.decimal(form.bytes)}")
    if plan.memory is not None:
        volume = "" if plan.volume == "none" else f", correlation {plan.volume}"
        text.append(
            f"working memory: about {filesize.decimal(plan.memory)} (batch {plan.batch}{volume})"
        )
    if plan.seconds is not None:
        took = f"the first {plan.measured} pairs" if plan.measured > 1 else "one pair"
        text.append(f"flow: about {duration(plan.seconds)} in one process (measured on {took})")
    return text
