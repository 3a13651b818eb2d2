"""Keep the times of decoded frames beside them, where `manifest.inheritance` finds them."""

import json
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.io import video as video_files
from vsodpipe.io.files import write_bytes
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.video.recording import measure_times
from vsodpipe.io.video.video_index import order_times


def record_timestamps(
    frames: Iterable[tuple[float, Image]], timestamps: list[float]
) -> Iterator[Image]:
    """Yield the images of `frames`, and append their `timestamps`."""
    for timestamp, image in frames:
        timestamps.append(timestamp)
        yield image


def write_times(folder: Path, file: Path, timestamps: Sequence[float], stride: int) -> list[float]:
    """Record and return the times of every `stride`-th frame; none without timestamps."""
    numbers = range(0, len(timestamps), stride)
    seconds = measure_times(file, order_times(timestamps), numbers)
    times = {f"{number:05d}": time for number, time in zip(numbers, seconds, strict=False)}
    write_bytes(folder / record_files.INHERITED, json.dumps({"times": times}).encode(), b"\n")
    return seconds


def add_missing_times(folder: Path, file: Path, stride: int) -> None:
    """Record the times of frames that an earlier version has decoded from the video `file`."""
    if not (folder / record_files.INHERITED).is_file():
        write_times(folder, file, list(video_files.times(file, video_files.ignore)), stride)
