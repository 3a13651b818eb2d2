"""Detect from pixels that file names gave a wrong frame order, or paired masks with wrong frames.

Consecutive frames should look alike, and a mask's contour should lie on edges of its frame.
`warn_of_dataset` checks a sample of the videos, and `judge_each_video` checks all.
`require_own_masks` stops a command for swapped masks, the fault whose evidence is strongest.
The rules are in `judge_videos`. Only a few frames of a video, its *probes*, are examined.

A naming fault affects a whole dataset, and a false alarm is worse than a miss. So a few videos
vote, and a single video needs stronger evidence. The thresholds were chosen on DAVIS_train, and the
quorum for shifted masks also with DAVIS's validation videos.
"""

import hashlib
import json
import os
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from vsodpipe import __version__, record_files
from vsodpipe.datasets.pixels import pixel_measures
from vsodpipe.datasets.pixels.pixel_measures import (
    MIN_CONTOURS,
    MIN_FRAMES,
    CheckedVideo,
    Fit,
    SampledVideo,
)
from vsodpipe.errors import DataError, few
from vsodpipe.io.fingerprints import locate_cache
from vsodpipe.runtime.opencv import use_one_thread
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.stamps import read_stamp
from vsodpipe.updates.confirmation import require_confirmation

SAMPLED_VIDEOS = 6
"""Videos that vote for a dataset, or that are compared with each other."""
PIXEL_BUDGET = 10**8
"""Pixels of JPEG frames that are decoded for a dataset; fewer videos vote if they have more."""
MIN_VOTERS = 3
"""Fewer videos than this are judged one by one."""
MIN_DIFFERENCE = 2.0
"""Levels by which neighbours differ at least in a wrong order; less may be noise."""
MIN_NEIGHBOUR_RATIO = 0.8
"""In a wrong order, neighbours differ at least this much, relative to distant frames."""
MAX_NEAREST_RATIO = 0.7
"""In a wrong order, the most similar frames differ at most this much, relative to neighbours."""
MIN_ALIGNMENT = 2.2
"""On an edge, the gradient across a contour is at least this many times that along it."""
MAX_CHANCE_ALIGNMENT = 1.5
"""A contour that has nothing to do with a frame stays below this ratio."""
MIN_OWNER_ALIGNMENT = 1.8
"""The ratio at which a contour that fits no frame of its own video belongs to another one.

Small frames have blurred edges, so it lies below `MIN_ALIGNMENT`."""
MIN_VOTE_LEAD = 1.1
"""A video votes for a shift if the gradient across its contours is this many times larger there."""
MIN_SINGLE_LEAD = 1.4
"""The same for a video that is judged alone, and for the frames of another video."""
MAX_SUSPECTS = 3
"""Videos whose masks are tried on the frames of the others."""
MIN_SWAPPED = 2
"""Videos of a sample whose masks must fit the frames of another one."""


class Finding(NamedTuple):
    """What the pixels show about some videos, and the remedy."""

    videos: list[str]
    text: str


def require_own_masks(
    result: str,
    count: int,
    open_video: Callable[[int], CheckedVideo | None],
    confirmed: Collection[str],
) -> None:
    """Raise UnconfirmedError if several videos of a sample have masks that fit another's frames.

    Callers pass the videos whose frames or masks they are about to write. So a repeated command
    stops again, and a confirmation holds until these change.

    Args:
        result: The path of the dataset or store.
        count: The number of videos.
        open_video: Returns a video by its index, or None if it needs no check.
        confirmed: The values of `--confirm`.
    """
    if count < MIN_SWAPPED:
        return
    owners = {}
    with suppress(DataError), use_one_thread():  # the writer reports unreadable files
        sample = map(SampledVideo, filter(None, map(open_video, _choose_numbers(count))))
        owners = _find_owners([video for video in sample if video.contours], MAX_SUSPECTS)
    if len(owners) >= MIN_SWAPPED:
        reasons = {
            video.name: f"has masks that fit the frames of {owner.name} better than its own"
            for video, owner in owners.items()
        }
        require_confirmation(result, reasons, confirmed, lambda _: ())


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


def _choose_numbers(count: int) -> list[int]:
    """Return the indices of up to `SAMPLED_VIDEOS` of `count` videos.

    They form two groups of consecutive videos, since masks are mostly swapped between neighbours.
    """
    group_size = SAMPLED_VIDEOS // 2
    starts = (
        (0, group_size)
        if count <= SAMPLED_VIDEOS
        else (max(0, count // 3 - group_size), count // 2)
    )
    return [n for start in starts for n in range(start, min(start + group_size, count))]


def _choose_sample(count: int, open_video: Callable[[int], CheckedVideo]) -> list[SampledVideo]:
    """Return the videos of `_choose_numbers` that are within `PIXEL_BUDGET`."""
    sample = []
    budget = PIXEL_BUDGET
    for number in _choose_numbers(count):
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
        if files.pixels:
            parts.append(files.pixels.fingerprint)
            continue
        paths = (file_list[n] for n in video.positions for file_list in (files.frames, files.masks))
        for path in filter(None, paths):
            parts += [path, read_stamp(path)]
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


def judge_videos(videos: Sequence[SampledVideo], by_vote: bool) -> Iterator[Finding]:
    """Look for four faults: masks taken for a video, wrong order, shifted and swapped masks.

    With `by_vote`, a fault gives one finding, and only if enough videos show it. Otherwise each
    affected video gets its own finding.
    """
    yield from _apply_quorum(list(_find_mask_videos(videos)), quorum=1, by_vote=by_vote)
    long_videos = [video for video in videos if video.length >= MIN_FRAMES]
    order_findings = [finding for video in long_videos if (finding := _judge_order(video))]
    yield from _apply_quorum(order_findings, quorum=len(long_videos) / 2, by_vote=by_vote)
    masked_videos = [video for video in long_videos if video.contours]
    yield from _judge_shifts(masked_videos, by_vote)
    yield from _judge_swaps(masked_videos, by_vote)


def _judge_shifts(videos: Sequence[SampledVideo], by_vote: bool) -> Iterator[Finding]:
    """Yield findings for masks that fit the previous or the next frame better than their own."""
    has_voters = by_vote and len(videos) >= MIN_VOTERS
    lead = MIN_VOTE_LEAD if has_voters else MIN_SINGLE_LEAD
    # a video with little motion fits all three frames alike, and abstains
    votes_against = sum(_fits_best_at_offset(video, 0, MIN_VOTE_LEAD) for video in videos)
    quorum = max(len(videos) / 2, 2 * votes_against)
    for offset in (-1, 1):
        shifted_videos = [video for video in videos if _fits_best_at_offset(video, offset, lead)]
        findings = [_make_shift_finding(video, offset) for video in shifted_videos]
        yield from _apply_quorum(findings, quorum, by_vote)


def _judge_swaps(videos: Sequence[SampledVideo], by_vote: bool) -> list[Finding]:
    """Return findings for masks that fit the frames of another video instead of their own."""
    findings = []
    for video, owner in _find_owners(videos, MAX_SUSPECTS if by_vote else None).items():
        position = next(iter(video.contours))
        text = (
            f"the masks seem to belong to another video: {video.files.masks[position]} fits "
            f"{owner.files.frames[position]} better than its own frame. Name each folder of masks "
            "after its video."
        )
        findings.append(Finding([video.name], text))
    return _apply_quorum(findings, MIN_SWAPPED, by_vote)


def _find_owners(
    videos: Sequence[SampledVideo], limit: int | None
) -> dict[SampledVideo, SampledVideo]:
    """Return video -> the other video whose frames its masks fit, for up to `limit` videos."""
    suspects = [video for video in videos if _fits_no_frame(video)]
    suspects.sort(key=lambda video: _compute_alignment(video.fits[0]))  # the worst fit first
    return {video: owner for video in suspects[:limit] if (owner := _find_owner(video, suspects))}


def _apply_quorum(findings: list[Finding], quorum: float, by_vote: bool) -> list[Finding]:
    """In a vote, merge the findings into one if they reach `quorum`, and else drop them."""
    if not by_vote or not findings:
        return findings
    videos = [finding.videos[0] for finding in findings]
    return [Finding(videos, findings[0].text)] if len(findings) >= quorum else []


def _find_mask_videos(videos: Sequence[SampledVideo]) -> Iterator[Finding]:
    """Yield a finding for each video whose frames look like the masks of another video."""
    for video in videos:
        if video.has_two_levels and not any(video.files.masks):
            twins = [v for v in videos if v.length == video.length and not v.has_two_levels]
            if twins:
                twin = max(twins, key=lambda v: len(os.path.commonprefix([v.name, video.name])))
                yield Finding(
                    [video.name],
                    f"{video.name} has two levels and as many frames as {twin.name}, so it seems "
                    f"to be its masks (see {video.files.frames[video.probes[0]]}). Move it to "
                    f"masks/{twin.name} beside the videos, and import them as a new dataset.",
                )


def _judge_order(video: SampledVideo) -> Finding | None:
    """Return a finding if consecutive frames differ like distant ones, while others are alike."""
    import_record = os.path.join(
        os.path.dirname(video.files.frames[0]), record_files.DECODED_FRAMES
    )
    if video.files.is_file or os.path.isfile(import_record):
        return None
    order = pixel_measures.measure_order({n: video.read_frame(n) for n in video.positions})
    is_far = order.neighbours >= max(MIN_DIFFERENCE, MIN_NEIGHBOUR_RATIO * order.distant)
    if not is_far or order.nearest > MAX_NEAREST_RATIO * order.neighbours:
        return None
    first, second = video.files.frames[video.probes[0] :][:2]
    return Finding(
        [video.name],
        "neighbouring frames differ as much as distant ones, so the order is wrong, or several "
        f"videos are mixed (see {first} and {os.path.basename(second)}). Give each video a folder, "
        "and number its frames in temporal order.",
    )


def _compute_alignment(fit: Fit) -> float:
    """Return the gradient across a contour relative to that along it, which is high on an edge."""
    return fit.across / max(fit.along, 1.0)


def _fits_best_at_offset(video: SampledVideo, offset: int, lead: float) -> bool:
    """Return whether mask n lies on edges of frame n + `offset`.

    These edges must be stronger, by the factor `lead`, than those at the other two offsets.
    """
    best = video.fits[offset]
    # a dilated mask fits both neighbours better than its own frame
    runner_up = max(
        fit.across for other_offset, fit in video.fits.items() if other_offset != offset
    )
    return best.across >= lead * runner_up and _compute_alignment(best) >= MIN_ALIGNMENT


def _make_shift_finding(video: SampledVideo, offset: int) -> Finding:
    position = next(iter(video.contours))
    side, change = ("after", "Add 1 to") if offset > 0 else ("before", "Subtract 1 from")
    return Finding(
        [video.name],
        f"the masks fit the frame {side} their own better, so they seem to be shifted (see "
        f"{video.files.masks[position]} on {video.files.frames[position + offset]}). {change} "
        "their numbers.",
    )


def _fits_no_frame(video: SampledVideo) -> bool:
    """Return whether the masks lie on edges of neither their own frames nor the adjacent ones."""
    # Right masks fit their own frames, so that no adjacent frame has to be decoded.
    fits = (video.measure_fit(video, list(video.contours), offset) for offset in (0, -1, 1))
    return all(_compute_alignment(fit) < MAX_CHANCE_ALIGNMENT for fit in fits)


def _find_owner(video: SampledVideo, suspects: Sequence[SampledVideo]) -> SampledVideo | None:
    """Return the one of the other `suspects` whose frames the masks of `video` fit, if any."""
    probes = list(video.contours)[:MIN_CONTOURS]
    baseline_fit = video.measure_fit(video, probes)
    for candidate in suspects:
        if candidate is video or candidate.length <= probes[-1]:
            continue
        fit = video.measure_fit(candidate, probes)
        if (
            _compute_alignment(fit) >= MIN_OWNER_ALIGNMENT
            and fit.across >= MIN_SINGLE_LEAD * baseline_fit.across
        ):
            return candidate
    return None
