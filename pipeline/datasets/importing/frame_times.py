"""Keep the times of decoded frames beside them, where `manifest.inheritance` finds them.

A time belongs to the content of a frame, since users delete and renumber frames. So the record has
the digest of each frame too, by which `identify_frames` finds its original name.
"""

import json
import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.naming import folders
from vsodpipe.io import derived
from vsodpipe.io import video as video_files
from vsodpipe.io.files import write_bytes
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.inventory import FileInventory
from vsodpipe.io.video.recording import measure_times
from vsodpipe.io.video.video_index import read_frame_times

DIGEST_CHARACTERS = 12
"""Hexadecimal digits of a frame's digest that are recorded."""


def record_timestamps(
    frames: Iterable[tuple[float, Image]], timestamps: list[float]
) -> Iterator[Image]:
    """Yield the images of `frames`, and append their `timestamps`."""
    for timestamp, image in frames:
        timestamps.append(timestamp)
        yield image


def write_times(folder: Path, file: Path, timestamps: Sequence[float], stride: int) -> list[float]:
    """Record and return the times of every `stride`-th frame; none without timestamps.

    The shape of the pixels is recorded too, which images do not keep either.
    """
    numbers = range(0, len(timestamps), stride)
    seconds = measure_times(file, read_frame_times(timestamps, file), numbers)
    times = {f"{number:05d}": time for number, time in zip(numbers, seconds, strict=False)}
    record: dict[str, object] = {"times": times, "digests": digest_frames(folder) if times else {}}
    if (pixel_ratio := video_files.read_pixel_ratio(file)) != 1:
        record["pixel_ratio"] = pixel_ratio
    write_bytes(folder / record_files.INHERITED, json.dumps(record).encode(), b"\n")
    return seconds


def add_missing_times(folder: Path, file: Path, stride: int) -> None:
    """Record the times of frames that an earlier version has decoded from the video `file`."""
    if not (folder / record_files.INHERITED).is_file():
        write_times(folder, file, list(video_files.times(file, video_files.ignore)), stride)


def digest_frames(folder: Path) -> dict[str, str]:
    """Return the short digest of each frame in `folder` by its stem, unless it was edited.

    Only the frames that an import has decoded tell whether they are edited.
    """
    files = sorted(folders.list_images(folder))
    digests = {file: digest for file, digest in zip(files, compute_digests(files), strict=True)}
    record = derived.read_record(folder / record_files.DECODED_FRAMES)
    if written := record and FileInventory.parse(record.made):
        digests = {
            f: digest for f, digest in digests.items() if written.has_content(f.name, digest)
        }
    return {file.stem: digest[:DIGEST_CHARACTERS] for file, digest in digests.items()}


def identify_frames(
    images: Sequence[str], times: Mapping[str, float], digests: Mapping[str, str]
) -> list[str] | None:
    """Return the stem under which each of the local `images` has its time; None if that is unknown.

    `times` and `digests` are those of the record. An edited frame keeps the time of its name,
    unless other frames were renamed.
    """
    stems = [Path(image).stem for image in images]
    folder = Path(images[0]).parent
    if not digests:  # 0.8 has recorded none; frames are only renumbered after some were deleted
        names = {file.stem for file in folders.list_images(folder)}
        return stems if names >= times.keys() or names == digest_frames(folder).keys() else None
    contents = [digest[:DIGEST_CHARACTERS] for digest in compute_digests(images)]
    stems_by_content = defaultdict(list)
    for stem in sorted(digests.keys() & times.keys(), key=times.__getitem__):
        stems_by_content[digests[stem]].append(stem)
    pairs = list(zip(stems, contents, strict=True))
    if all(
        digests.get(stem) == content or content not in stems_by_content for stem, content in pairs
    ):
        return stems
    original_stems = []
    last_time = -math.inf
    for content in contents:
        candidates = stems_by_content[content]
        position = bisect_right(candidates, last_time, key=times.__getitem__)
        if position == len(candidates):
            return None
        original_stems.append(candidates[position])
        last_time = times[candidates[position]]
    return original_stems
