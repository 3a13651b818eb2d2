"""Detect from pixels that file names gave a wrong frame order, or paired masks with wrong frames.

Consecutive frames should look alike, and a mask's contour should lie on edges of its frame.
`warn_of_dataset` checks a sample of the videos, and `judge_each_video` checks all.
This file chooses the videos and caches the warnings; the rules are in `pixel_faults`.
"""

import hashlib
import json
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

from vsodpipe import __version__, record_files
from vsodpipe.datasets.pixels.pixel_faults import Finding, judge_videos
from vsodpipe.datasets.pixels.sampled_video import CheckedVideo, SampledVideo
from vsodpipe.errors import DataError, few
from vsodpipe.io.fingerprints import locate_cache
from vsodpipe.runtime.opencv import use_one_thread
from vsodpipe.runtime.progress import Reporter

SAMPLED_VIDEOS = 6
"""Videos that vote for a dataset, or that are compared with each other."""
PIXEL_BUDGET = 10**8
"""Pixels of JPEG frames that are decoded for a dataset; fewer videos vote if they have more."""


def warn_of_dataset(
    dataset: str, count: int, open_video: Callable[[int], CheckedVideo], reporter: Reporter
) -> None:
    """Warn if a sample of a dataset has frames in a wrong order, or masks of other frames.

    Args:
        dataset: The name or path of the dataset.
        count: The number of videos.
        open_video: Returns a video by its index. Only a few videos are opened.
        reporter: Receives the warnings, which are cached until a sampled file changes.
    """
    with suppress(DataError):  # unreadable files are reported by the commands that need them
        sample = _choose_sample(count, open_video)
        key = _hash_sample(sample)
        cache_name = hashlib.sha256(os.fsencode(os.path.abspath(dataset))).hexdigest()[:16]
        texts = _read_cached(cache_name, key)
        if texts is None:
            with use_one_thread():
                findings = judge_videos(sample, by_vote=True)
                texts = [f"{few(finding.videos)}: {finding.text}" for finding in findings]
            _write_cached(cache_name, key, texts)
        for text in texts:
            reporter.warn(f"{dataset}: {text}")


def judge_each_video(count: int, open_video: Callable[[int], CheckedVideo]) -> Iterator[Finding]:
    """Yield what the pixels show about each video; see `warn_of_dataset`. Raises DataError."""
    for start in range(0, count, SAMPLED_VIDEOS):
        # the last group overlaps the one before, so that its videos have others to compare with
        stop = min(start + SAMPLED_VIDEOS, count)
        numbers = range(max(0, stop - SAMPLED_VIDEOS), stop)
        group = [SampledVideo(open_video(number)) for number in numbers]
        new_names = {video.name for video in group[start - numbers[0] :]}
        findings = judge_videos(group, by_vote=False)
        yield from (finding for finding in findings if finding.videos[0] in new_names)


def _choose_sample(count: int, open_video: Callable[[int], CheckedVideo]) -> list[SampledVideo]:
    """Return up to `SAMPLED_VIDEOS` of the `count` videos, within `PIXEL_BUDGET`.

    They form two groups of consecutive videos, since masks are mostly swapped between neighbours.
    """
    group_size = SAMPLED_VIDEOS // 2
    starts = (
        (0, group_size)
        if count <= SAMPLED_VIDEOS
        else (max(0, count // 3 - group_size), count // 2)
    )
    numbers = [n for start in starts for n in range(start, min(start + group_size, count))]
    sample = []
    budget = PIXEL_BUDGET
    for number in numbers:
        video = SampledVideo(open_video(number))
        if video.probes and video.cost <= budget:
            budget -= video.cost
            sample.append(video)
    return sample


def _hash_sample(sample: Sequence[SampledVideo]) -> str:
    """Return a key that changes with the sampled files, or with their store."""
    parts: list[object] = [__version__]
    for video in sample:
        files = video.files
        parts += [files.name, video.length, str(files.encoding)]
        if files.stored:
            parts.append(files.stored.fingerprint)
            continue
        paths = (file_list[n] for n in video.positions for file_list in (files.frames, files.masks))
        for path in filter(None, paths):
            parts.append(path)
            with suppress(OSError):
                state = os.stat(path)
                parts += [state.st_size, state.st_ino, state.st_mtime_ns, state.st_ctime_ns]
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()


def _read_cached(name: str, key: str) -> list[str] | None:
    """Return the warnings in the cache file `name`; None unless it has the sample's hash `key`."""
    with suppress(OSError, RuntimeError, ValueError, KeyError, TypeError):
        file = locate_cache() / record_files.PIXEL_CACHE / name
        return [str(text) for text in json.loads(file.read_bytes())[key]]
    return None


def _write_cached(name: str, key: str, texts: Sequence[str]) -> None:
    """Keep the warnings if that is possible. A torn file is no JSON, so it counts as missing."""
    with suppress(OSError, RuntimeError):
        folder = locate_cache() / record_files.PIXEL_CACHE
        folder.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(json.dumps({key: texts}))
