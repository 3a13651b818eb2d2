"""The errors, warnings and notes of `pack` about scanned videos and their masks.

The `check_` functions stop an update that would lose masks, or give them to the wrong video. The
`report_` functions only tell the user. Throughout, `videos` are the videos that the store is to
have, and `stored_videos` are the videos that it has now.

`video.labels` describes the masks of a video. `frames.content` and `labels.content` are hashes of
its frames and masks, which stay the same when files are moved.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from vsodpipe.arrays import get_file_array
from vsodpipe.datasets.discovery import locations, matching, recognition
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.found_labels import make_sharing_error
from vsodpipe.datasets.left_out import ArrayCount
from vsodpipe.datasets.masks import mask_survey, objects
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.datasets.uneven_steps import VARYING_RATE, has_uneven_steps, note_uneven_steps
from vsodpipe.errors import DataError, UsageError, few, shell
from vsodpipe.flows import review as flow_review
from vsodpipe.io.files import shorten_location
from vsodpipe.pack.sources.decoded.recordings import has_unchanged_source
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.confirmation import describe_absent
from vsodpipe.updates.name_patterns import spell_for_removal
from vsodpipe.updates.record import is_vacated


def check_masks(
    videos: Sequence[ScannedVideo], stored_videos: Sequence[ScannedVideo], is_forced: bool
) -> None:
    """Raise DataError if a video would lose its masks, or share them with a different video."""
    stored_by_name = {video.name: video for video in stored_videos}
    stored_labels = {video.name: video.labels for video in stored_videos}
    has_new_masks = any(v.labels.arrays and stored_labels.get(v.name) != v.labels for v in videos)
    video_by_first_mask: dict[str, ScannedVideo] = {}
    for video in videos:
        labels = video.labels
        if "gt" not in labels.arrays:
            _check_no_masks_lost(video, stored_by_name.get(video.name), is_forced)
            continue
        if not has_new_masks or is_vacated(video.url):  # its masks are no longer read
            continue
        first_mask = str(next(filter(None, labels.list_files()["gt"])))
        owner = video_by_first_mask.setdefault(first_mask, video)
        is_new = any(stored_labels.get(v.name) != v.labels for v in (owner, video))
        if is_new and owner.url != video.url and owner.frames.content != video.frames.content:
            raise make_sharing_error(owner.url, video.url, first_mask)


def _check_no_masks_lost(video: ScannedVideo, old: ScannedVideo | None, is_forced: bool) -> None:
    """Raise DataError if a video that now has no masks was stored with masks.

    That is allowed if the masks lay beside its frames, if `--stride` or `--fps` skips them all, or
    if the old video is going to be set aside with them.
    """
    if old is None or "gt" not in old.labels.arrays:
        return
    is_replaced = old.frames.content != video.frames.content and not has_unchanged_source(old)
    if is_replaced and not is_forced:
        return
    if not old.labels.has_layout_masks and not video.labels.left_out:
        raise DataError(
            f"{video.url}: its stored masks would be lost. Name their folder with --masks, "
            "or first take the video out with --remove."
        )


def warn_of_lost_masks(
    videos: Sequence[ScannedVideo], stored_videos: Sequence[ScannedVideo], reporter: Reporter
) -> None:
    """Warn of each path that had masks, and now has other frames without any."""
    by_url = {video.url: video for video in stored_videos if "gt" in video.labels.arrays}
    if unlabelled := [
        video.name
        for video in videos
        if "gt" not in video.labels.arrays
        and (earlier := by_url.get(video.url))
        and earlier.frames.content != video.frames.content
    ]:
        reporter.warn(f"the new frames of {few(unlabelled)} have no masks. Name any with --masks.")


def report_absent(
    url: str, names: Sequence[str], videos: Sequence[ScannedVideo], reporter: Reporter
) -> None:
    """Name the stored videos whose files are gone."""
    if names:
        store = redact(shorten_location(url))
        names = spell_for_removal(names, {v.name: v.url for v in videos if not v.segment})
        reporter.say(f"note: {describe_absent(store, names, ('vsodpipe', 'pack', store))}")


def check_related(
    url: str, videos: Sequence[ScannedVideo], stored_videos: Sequence[ScannedVideo]
) -> None:
    """Raise UsageError if no video shares a folder or its content with the stored videos.

    This guards the default name of a store: `train/videos` and `val/videos` both give
    `videos.zarr`.
    """
    if not videos or not stored_videos:
        return
    folders = {locations.to_path(video.url).parent for video in stored_videos}
    contents = {video.frames.content for video in stored_videos}
    if any(
        locations.to_path(v.url).parent in folders or v.frames.content in contents for v in videos
    ):
        return
    raise UsageError(
        f"{url}: holds other videos, such as {stored_videos[0].url}. Name another store with "
        f"--out, or add these to it with {shell('--out', url)}."
    )


def report_changes(
    videos: Sequence[ScannedVideo], stored_videos: Sequence[ScannedVideo], reporter: Reporter
) -> None:
    """Report moved and distorted videos, and new copies of a video."""
    stored_by_name = {video.name: video for video in stored_videos}
    moved = []
    for video in videos:
        old = stored_by_name.get(video.name)
        if old and old.url != video.url and old.frames.content == video.frames.content:
            moved.append(video.name)
    recognition.note_moved_videos(moved, reporter)
    names_by_distortion: dict[str, list[str]] = {}
    for video in videos:
        if video.frames.distortion and video.name not in stored_by_name:
            names_by_distortion.setdefault(video.frames.distortion, []).append(video.name)
    for distortion, names in names_by_distortion.items():
        reporter.say(f"note: {few(names)}: {distortion}")
    first_name_by_content: dict[object, str] = {}
    copies = []
    for video in videos:
        original = first_name_by_content.setdefault(
            (video.frames.content, video.frames.span), video.name
        )
        if original != video.name and video.name not in stored_by_name:
            copies.append(f"{video.name} of {original}")
    if copies:
        reporter.warn(
            f"the store gets identical copies of videos: {few(copies)}. To keep one, delete the "
            "file of the other, and use --remove."
        )


def warn_of_gaps(
    videos: Sequence[ScannedVideo],
    stored_videos: Sequence[ScannedVideo],
    discovered_by_url: Mapping[str, FoundVideo],
    reporter: Reporter,
) -> None:
    """Warn of jumps in the frame numbers of new folders. Those of a selection are cuts already."""
    stored_contents = {video.frames.content for video in stored_videos}
    names_by_video = {
        video.name: [source.frames[number].name for number in video.frames.candidates]
        for video in videos
        if video.frames.files and not video.frames.record
        if video.frames.content not in stored_contents
        and (source := discovered_by_url.get(video.url))
    }
    if warning := flow_review.describe_gaps(names_by_video):
        reporter.warn(f"{warning} Restore the frames, or give each stretch a row in --segments.")


def report_uneven_steps(
    videos: Sequence[ScannedVideo],
    stored_videos: Sequence[ScannedVideo],
    settings: DecodeSettings,
    reporter: Reporter,
) -> None:
    """Say if the flow of new frames spans different times, so that steady motion pulses."""
    stored = {(video.frames.content, video.frames.numbers) for video in stored_videos}
    new_videos = (v for v in videos if (v.frames.content, v.frames.numbers) not in stored)
    uneven = [video for video in new_videos if has_uneven_steps(video.frames.list_times())]
    if not uneven:
        return
    video = uneven[0]
    cause = VARYING_RATE
    strides = np.diff(video.frames.list_numbers())
    if settings.fps and np.ptp(strides):
        stride = int(strides.mean() + 0.5)
        rate = strides.sum() / np.ptp(video.frames.list_times()) / stride
        remedy = (
            f"For steps of equally many frames, at {rate:.3g} fps, use --stride {stride} --force "
            f"in place of --fps {settings.fps:g}."
        )
        cause = f"{cause} {remedy}" if video.frames.dropped else remedy
    note_uneven_steps(((v.name, v.frames.list_times()) for v in uneven), reporter, cause)


def count_arrays(
    videos: Sequence[ScannedVideo], discovered_by_url: Mapping[str, FoundVideo]
) -> Iterator[ArrayCount]:
    """Yield the counts of masks, and of the maps beside the frames, where frames are skipped."""
    for video in (
        video for video in videos if video.count < video.frames.total and not video.segment
    ):
        stored = Counter({k: sum(map(bool, f)) for k, f in video.labels.list_files().items()})
        yield ArrayCount(video.name, "gt", stored["gt"] + video.labels.left_out, stored["gt"])
        frames = discovered_by_url[video.url].frames if video.url in discovered_by_url else ()
        for kind, count in Counter(kind for frame in frames for kind in frame.maps).items():
            if (array := get_file_array(kind)).origin == "files":
                yield ArrayCount(video.name, array.key, count, stored[kind])


def report_kept_masks(
    videos: Sequence[ScannedVideo],
    discovered_by_url: Mapping[str, FoundVideo],
    masks: str,
    reporter: Reporter,
) -> None:
    """Name the videos of this command that have masks, although `--masks` gave them none."""
    without_new = {
        url for url, v in discovered_by_url.items() if not (v.masks and v.masks.is_named)
    }
    if names := [v.name for v in videos if v.url in without_new and "gt" in v.labels.arrays]:
        reporter.say(
            f"note: {shell('--masks', redact(masks))} gives {few(names)} no masks, so the store "
            "keeps the earlier ones. To drop them, pack these videos with --masks none."
        )


def report_masks(dataset: str, videos: Sequence[ScannedVideo], reporter: Reporter) -> None:
    """Say how the masks of decoded videos were read and matched."""
    all_labels = [video.labels for video in videos if "gt" in video.labels.arrays]
    surveys = [
        mask_survey.Survey(
            MaskEncoding.parse(labels.reading),
            labels.foreground,
            file_count=1,
            is_complete=False,
            doubtful_levels=labels.doubtful_levels,
            shares=labels.shares,
            filling_values=labels.filling_values,
        )
        for labels in all_labels
    ]
    mask_survey.report_surveys(dataset, surveys, reporter)
    for video in videos:
        if video.labels.note:
            reporter.say(f"note: {video.name}: {video.labels.note}")


def report_pairing(
    videos: Sequence[ScannedVideo],
    discovered_by_url: Mapping[str, FoundVideo],
    unlabelled: str | None,
    reporter: Reporter,
) -> None:
    """Warn of doubtful pairs and of overlapping objects.

    Only the videos of this command count, which `discovered_by_url` holds. `unlabelled` is the
    value of `--unlabelled`.
    """
    labelled = []
    for video in videos:
        masks = discovered_by_url[video.url].masks if video.url in discovered_by_url else None
        if masks and "gt" in video.labels.arrays:
            labelled.append((video, masks))
    matching.report_doubts((video.labels.doubt for video, _ in labelled), reporter)
    if overlapping := [video.name for video, _ in labelled if video.labels.has_overlap]:
        reporter.warn(objects.describe_overlap(overlapping))
    omitted = sum(v.list_present("gt").count(False) for v, masks in labelled if masks.omits_empty)
    if omitted and unlabelled is None:
        reporter.say(f"note: {matching.describe_unlabelled(omitted)}")
    if unlabelled == "empty" and not any(video.labels.is_filled for video in videos):
        reporter.say("note: --unlabelled empty applies only to videos with masks; add --masks")
