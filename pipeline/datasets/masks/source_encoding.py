"""Find the one encoding of a source of masks, and check that each video fits it.

`settle_encoding` pools the masks of several videos, so that one without an object or with a large
one needs no encoding of its own. `survey_video` and `check_video` compare a video with the result.
What a video shows by itself is only evidence against the encoding, and never replaces it.
If the videos disagree, the most usual kind of masks counts, so that errors name the others.
"""

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets.masks import class_values, mask_survey
from vsodpipe.datasets.masks.encoding_detection import UnclearMasksError
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.masks.mask_survey import SAMPLE_SIZE, Survey, survey_masks
from vsodpipe.datasets.masks.mask_values import MAX_MASK_COLOURS, MaskStats, compute_stats
from vsodpipe.errors import DataError, few
from vsodpipe.io import images
from vsodpipe.io.files import shorten_location
from vsodpipe.redaction import redact
from vsodpipe.runtime.python_call import name_option, spell_options

SAMPLED_VIDEOS = 12
"""Videos with objects whose masks decide the encoding of a source."""
FEW_MASKS = 4
"""Masks that are examined of each video, if there are many videos."""
COMPARED_VIDEOS = 200
"""Videos whose kinds of masks are counted, once two are seen to differ."""
MAX_DIFFERENCE = 0.2
"""Fraction of the foreground by which two encodings of one video may differ, as at soft edges."""
_WHITES = (255, 2**16 - 1)


class VideoMasks(NamedTuple):
    """The masks of one video of a source."""

    name: str
    list_files: Callable[[], Sequence[str]]
    is_new: bool = True
    """Whether it has not been read from this source before."""
    stored_encoding: str = ""
    """The encoding by which a result has stored them, if it has no record of the source."""


class MixedSourceError(mask_survey.MixedMasksError):
    """Some videos of a source have another kind of masks, and one `--masks-as` reads all."""


class _VideoSample(NamedTuple):
    video: VideoMasks
    stats: list[MaskStats]
    encoding: MaskEncoding
    """That which these masks have by themselves."""


def settle_encoding(
    videos: Sequence[VideoMasks], recorded: str, options: MaskReading | None, is_official: bool
) -> str:
    """Return the encoding of a source as text; empty if its masks are blank, or may be cut-outs.

    It is the `recorded` one, or else that on which the stored videos agree, or else inferred.
    Raises UnclearMasksError if it is ambiguous, or if it would change the masks of a stored video.
    """
    stored = {video.stored_encoding for video in videos} - {""}
    is_named = is_official or (options and (options.masks_as or options.classes))
    may_differ = len(videos) > 1 and not is_named
    encoding, agreed = recorded, ""
    if not recorded:
        agreed = stored.pop() if len(stored) == 1 else ""
        try:
            inferred = _infer_encoding(videos, options, is_official)
        except UnclearMasksError as error:
            # The stored masks tell the background, but not what grey levels mean.
            if not agreed or isinstance(error.__cause__, mask_survey.MixedMasksError):
                if may_differ:
                    _follow_majority(videos, (), agreed, options)
                raise
            inferred = None
        encoding = agreed or str(inferred or "")
    new_videos = images.sample_evenly([v for v in videos if v.is_new], SAMPLED_VIDEOS)
    if may_differ and (odd := [v for v in new_videos if _contradicts(v, encoding, options)]):
        encoding = _follow_majority(videos, odd, recorded or agreed, options) or encoding
    for video in videos:
        if encoding and video.stored_encoding not in ("", encoding):
            sample = _read_sample(video.list_files(), SAMPLE_SIZE)
            own = MaskEncoding.parse(video.stored_encoding)
            _compare(sample, own, MaskEncoding.parse(encoding), options)
    return encoding


def _contradicts(video: VideoMasks, encoding: str, options: MaskReading | None) -> bool:
    try:
        check_video(video.list_files(), encoding, options)
    except DataError as error:  # the command reports a bad video when it reads it
        return isinstance(error, UnclearMasksError)
    return False


def _follow_majority(
    videos: Sequence[VideoMasks],
    suspects: Sequence[VideoMasks],
    known: str,
    options: MaskReading | None,
) -> str:
    """Return the `known` encoding, or else that of the most usual kind of masks among `videos`.

    It is empty if there is only one kind. Raises MixedSourceError if some videos do not fit it, but
    one `--masks-as` reads all. The `suspects` are among the videos that are compared.
    """
    samples = []
    for video in dict.fromkeys([*images.sample_evenly(videos, COMPARED_VIDEOS), *suspects]):
        with suppress(DataError):
            stats = _read_sample(video.list_files(), FEW_MASKS)
            if any(map(_is_painted, stats)):
                samples.append(_VideoSample(video, stats, _survey_stats(stats, options).encoding))
    by_kind = _group_by_kind(samples)
    encoding = known
    if not known and len(by_kind) > 1:
        with suppress(UnclearMasksError):
            encoding = str(_infer_encoding(max(by_kind.values(), key=len), options, False) or "")
    minority = [sample for sample in samples if _contradicts(sample.video, encoding, options)]
    if minority and (choice := _find_common_choice(videos, samples, options)):
        kinds = " and ".join(
            f"those of {few([video.name for video in group])} are {kind}"
            for kind, group in _group_by_kind(minority).items()
        )
        usual = mask_survey.describe_encoding(MaskEncoding.parse(encoding))
        raise MixedSourceError(
            f"{redact(shorten_location(minority[0].stats[0].file))}: the masks of this source are "
            f"{usual}, but {kinds}. To read all of them, add {spell_options(masks_as=choice)}."
        )
    return encoding


def _group_by_kind(samples: Sequence[_VideoSample]) -> dict[str, list[VideoMasks]]:
    """Return the videos by the description of their encoding."""
    by_kind: dict[str, list[VideoMasks]] = {}
    for sample in samples:
        by_kind.setdefault(mask_survey.describe_encoding(sample.encoding), []).append(sample.video)
    return by_kind


def _find_common_choice(
    videos: Sequence[VideoMasks], samples: Sequence[_VideoSample], options: MaskReading | None
) -> str:
    """Return the `--masks-as` that keeps the objects of each sample; empty if there is none."""

    def keeps_objects(sample: _VideoSample, encoding: MaskEncoding) -> bool:
        own, common = (
            sum(mask.measure_foreground(each) for mask in sample.stats)
            for each in (sample.encoding, encoding)
        )
        has_soft_edges = sample.encoding.foreground is not None
        return math.isclose(own, common, rel_tol=MAX_DIFFERENCE if has_soft_edges else 1e-9)

    for choice in ("objects", "white", "black"):
        with suppress(UnclearMasksError):
            chosen = replace(options or MaskReading(), masks_as=choice)
            encoding = _infer_encoding(videos, chosen, False)
            if encoding and all(keeps_objects(sample, encoding) for sample in samples):
                return choice
    return ""


def _infer_encoding(
    videos: Sequence[VideoMasks], options: MaskReading | None, is_official: bool
) -> MaskEncoding | None:
    samples = _sample_videos(videos, options)
    stats = {mask.file: mask for sample in samples for mask in sample}
    if not any(map(_is_painted, stats.values())):
        return None
    try:
        survey = survey_masks(
            [*stats],
            reading=options,
            expected=WHITE_ON_BLACK if is_official else None,
            official=is_official,
            sample_size=len(stats),
            read_stats=stats.__getitem__,
        )
        if not is_official:
            mask_survey.refuse_grey_labels(survey, [*stats][0])
    except DataError as error:
        if _may_be_cut_outs([*stats.values()]) or not isinstance(error, UnclearMasksError):
            return None  # each video is compared with its frames, or is refused
        remedy = f" If the videos differ, {_advise_parts()}" if len(samples) > 1 else ""
        raise UnclearMasksError(f"{error}{remedy}") from error
    return survey.encoding


def _sample_videos(
    videos: Sequence[VideoMasks], options: MaskReading | None
) -> list[list[MaskStats]]:
    """Return some masks of evenly spaced videos, and of further ones until an object is seen."""
    count = max(FEW_MASKS, SAMPLE_SIZE // max(1, len(videos)))
    samples = []

    def add_sample(video: VideoMasks, count: int) -> bool:
        with suppress(DataError):  # the command reports a bad video when it reads it
            sample = _read_sample(video.list_files(), count)
            if len(videos) > 1 and not _may_be_cut_outs(sample):
                with suppress(UnclearMasksError):
                    _survey_stats(sample, options)
            samples.append(sample)
            return any(map(_is_painted, sample))
        return False

    spaced_videos = images.sample_evenly(videos, SAMPLED_VIDEOS)
    if not sum(add_sample(video, count) for video in spaced_videos):
        for video in videos:
            if add_sample(video, 4 * SAMPLE_SIZE):
                break
    return samples


def _read_sample(files: Sequence[str | Path], count: int) -> list[MaskStats]:
    return [compute_stats(file) for file in images.sample_evenly(files, count)]


def _survey_stats(stats: Sequence[MaskStats], options: MaskReading | None) -> Survey:
    by_file = {mask.file: mask for mask in stats}
    return survey_masks([*by_file], reading=options, read_stats=by_file.__getitem__)


def _is_painted(mask: MaskStats) -> bool:
    return len(mask.values.codes) > 1 or len(mask.get_histogram("alpha").codes) > 1


def _may_be_cut_outs(stats: Sequence[MaskStats]) -> bool:
    return any(mask.is_coloured and len(mask.values.codes) > MAX_MASK_COLOURS for mask in stats)


def survey_video(
    files: Sequence[str | Path],
    encoding: str,
    options: MaskReading | None,
    image_files: Sequence[str | Path] = (),
    *,
    is_official: bool = False,
    is_drawn: bool = False,
    is_part: bool = False,
) -> Survey:
    """Return the survey of a video's masks under the `encoding` of their source.

    Args:
        files: The masks.
        encoding: That of the source as text. If it has none, the video is a source by itself.
        options: The user's options.
        image_files: The frame of each mask, which shows whether the mask is a cut-out of it.
        is_official: Whether the masks are those of a published dataset.
        is_drawn: Whether vsodpipe has drawn them from shapes.
        is_part: Whether this is a segment, whose recording has passed `check_video`.

    Raises DataError if the masks do not fit, or are no masks.
    """
    read_stats = cache(compute_stats)
    own = None
    try:
        own = survey_masks(
            files,
            reading=options,
            expected=WHITE_ON_BLACK if is_official else None,
            official=is_official or is_drawn,
            image_files=image_files,
            read_stats=read_stats,
        )
    except mask_survey.MixedMasksError:
        if not (encoding and is_part):
            raise
    except UnclearMasksError:  # the other videos show which value is the background
        if not encoding:
            raise
    if own and files and not (is_official or is_drawn):
        mask_survey.refuse_grey_labels(own, files[0])
    if own and (own.is_cut_out or not encoding or not files):
        return own
    settled = MaskEncoding.parse(encoding)
    stats = [read_stats(file) for file in images.sample_evenly(files, SAMPLE_SIZE)]
    if own and not is_part:
        _compare(stats, own.encoding, settled, options)
    if own and own.encoding.by == settled.by:  # this is a fact about the files of one video
        settled = replace(settled, has_varying_palettes=own.encoding.has_varying_palettes)
    if own and (own.encoding == settled or not class_values.drop_void(stats, settled.named_void)):
        return replace(own, encoding=settled)
    return mask_survey.measure_sample(stats, len(files), settled)


def check_video(files: Sequence[str | Path], encoding: str, options: MaskReading | None) -> None:
    """Raise UnclearMasksError if the masks of a video contradict the `encoding` of their source."""
    if not encoding or (options and options.classes):  # named values cannot be contradicted
        return
    try:
        _check_sample(files, FEW_MASKS, encoding, options)
    except UnclearMasksError:  # so few may be unlike the others
        _check_sample(files, SAMPLE_SIZE, encoding, options)


def _check_sample(
    files: Sequence[str | Path], count: int, encoding: str, options: MaskReading | None
) -> None:
    try:
        stats = _read_sample(files, count)
        own = _survey_stats(stats, options)
    except DataError:  # `survey_video` reports these faults, for the masks that are used
        return
    if stats and not _may_be_cut_outs(stats):
        _compare(stats, own.encoding, MaskEncoding.parse(encoding), options)


def _compare(
    stats: Sequence[MaskStats],
    own: MaskEncoding,
    settled: MaskEncoding,
    options: MaskReading | None,
) -> None:
    """Raise UnclearMasksError if a video has other objects by its `own` encoding."""
    painted = [*filter(_is_painted, class_values.drop_void(stats, settled.named_void))]
    if own == settled or settled.classes or not painted:
        return
    values = {int(code) for mask in painted for code in mask.get_histogram(settled.by).codes}
    if settled.void not in _WHITES and values <= {settled.background, settled.void}:
        return  # unlike white, that value is never an object
    shares = [(mask.measure_foreground(own), mask.measure_foreground(settled)) for mask in painted]
    if options and options.masks_as:
        differs = any(first for first, _ in shares) and not any(second for _, second in shares)
    else:
        difference = sum(abs(first - second) for first, second in shares)
        loses_objects = (
            len(values) > 2 and own.foreground is None and settled.foreground is not None
        )
        differs = (
            own.by != settled.by
            or loses_objects
            or difference > MAX_DIFFERENCE * sum(map(max, shares))
        )
    if differs:
        missed = (mask for mask in painted if not mask.measure_foreground(settled))
        raise _make_mixture_error(next(missed, painted[0]).file, own, settled, values)


def _make_mixture_error(
    file: str, own: MaskEncoding, settled: MaskEncoding, values: set[int]
) -> UnclearMasksError:
    if (
        own.by == "colour"
        and own.foreground
        and replace(own, foreground=settled.foreground) == settled
    ):
        return UnclearMasksError(
            f"{redact(shorten_location(file))}: the objects of this video have another contrast "
            "than those of other videos, so their blurred edges would get another width. Give it a "
            f"command of its own, or accept that with {spell_options(masks_as='objects')}."
        )
    if values <= {settled.background, settled.void}:
        remedy = (
            f"If white is void, add {class_values.format_option([str(settled.void)], 'void')}; if "
            f"it is an object, {spell_options(masks_as='objects')}."
        )
    elif (own.background, own.foreground) == (settled.foreground, settled.background):
        choice = "white" if settled.background < own.background else "black"
        remedy = (
            f"If its object fills the frame, add {spell_options(masks_as=choice)}. Otherwise, "
            f"{_advise_parts()}"
        )
    else:
        remedy = f"Convert them, or {_advise_parts()}"
    return UnclearMasksError(
        f"{redact(shorten_location(file))}: the masks of this video look like "
        f"{mask_survey.describe_encoding(own)}, but their source is read as "
        f"{mask_survey.describe_encoding(settled)}. {remedy}"
    )


def _advise_parts() -> str:
    options = f"{name_option('masks_as')} or {name_option('class_')}"
    return f"give the videos of each kind a command of their own, with {options}."
