"""Settle the one way in which a source of masks or maps is read: its `Convention`.

`settle_masks` decides one pattern of file names and one encoding for all videos of a source, and
`settle_names` does the former for a map. Both take what an earlier command has recorded, and ask
`pairing.inference` and `source_encoding` only for what has no record. `match_files` then pairs the
files of one video by that pattern alone.

If the files can be read in two ways, or one does not fit, a DataError has the patterns to choose
from.
"""

import os
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets.discovery import locations, patterns, source_patterns
from vsodpipe.datasets.discovery.found import Convention, FoundVideo
from vsodpipe.datasets.discovery.matching import FrameMatch, Matcher, UnfitFileError
from vsodpipe.datasets.discovery.source_patterns import format_pattern, shorten_pattern
from vsodpipe.datasets.masks import mask_survey, source_encoding
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.naming.frame_names import DIGITS
from vsodpipe.datasets.pairing import inference
from vsodpipe.datasets.pairing.matcher import has_index, read_offset, set_offset
from vsodpipe.errors import DataError, counted, use_slashes
from vsodpipe.io import video as video_files
from vsodpipe.io.video.recording import count_dropped_frames, read_exact_times
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter

MAX_LINES = 5
"""Sources whose conventions are printed."""
HEADER_TOLERANCE = 2
"""Frames by which the length in the header of a video file may be off."""


class StoredMasks(NamedTuple):
    """What a result without a recorded convention has made of the present masks of a video."""

    frames: Mapping[str, str] = {}
    """A mask file -> the frame that has it."""
    encoding: str = ""


class EarlierSource(NamedTuple):
    """How some videos were read from another path, whose files may have been moved or copied."""

    names: str = ""
    encoding: str = ""
    is_gone: bool = False

    @classmethod
    def inspect(cls, source: str, names: str, encoding: str = "") -> EarlierSource:
        """Return the reading of a path or pattern. A URL is not asked whether it is gone."""
        if "://" in source:
            return cls(names, encoding)
        is_pattern = patterns.is_pattern(source)
        exists = patterns.PathPattern(source).files if is_pattern else os.path.exists(source)
        return cls(names, encoding, not exists)


NO_EARLIER_SOURCE = EarlierSource()


@dataclass(frozen=True)
class MaskRecords:
    """What a dataset or store knows of its masks from earlier commands."""

    by_video: Mapping[str, Convention] = field(default_factory=dict)
    """The URL of each of its videos -> the convention by which its masks were read."""
    read_stored: Callable[[FoundVideo], StoredMasks] = lambda _: StoredMasks()
    """Returns the evidence of a video that has no convention for its present source."""
    is_forced: bool = False
    """Whether a convention may be replaced, if the files no longer fit it."""


def settle_masks(
    videos: Sequence[FoundVideo],
    records: MaskRecords,
    get_options: Callable[[FoundVideo], MaskReading | None],
    reporter: Reporter,
    *,
    is_official: bool = False,
) -> list[FoundVideo]:
    """Return `videos` with their conventions, and print each new one. Raises DataError.

    Args:
        videos: The videos of a command, with their masks.
        records: The dataset or store that the command writes.
        get_options: Returns the options for the values in a video's masks.
        reporter: Receives a line for each source that has no record.
        is_official: Whether the masks are those of a published dataset.
    """
    settled: dict[str, Convention] = {}
    new_parts = []
    for (known, earlier), members in _group_by_record(videos, records, get_options).items():
        convention = _settle_part(known, earlier, members, records, is_official)
        if convention != known:
            new_parts.append((members, convention))
        for video in members:
            folders = video.masks.folder_pattern if video.masks else ""
            settled[video.url] = replace(convention, folders=folders)
    for members, convention in new_parts[:MAX_LINES]:
        reporter.say(_describe_masks(members, convention))
    if len(new_parts) > MAX_LINES:
        reporter.say(f"masks: {counted(len(new_parts) - MAX_LINES, 'more source')}")
    return [replace(v, convention=settled[v.url]) if v.url in settled else v for v in videos]


def choose_options(video: FoundVideo, reading: MaskReading) -> MaskReading | None:
    """Return the options for the values of a video's masks. A labelling tool has applied others."""
    has_values = not (video.masks and video.masks.has_class_names)
    return (reading if has_values else MaskReading(masks_as=reading.masks_as)).reading


def find_source(video: FoundVideo) -> str:
    """Return the path, URL or pattern that a video's masks come from; empty without masks.

    The masks beside each video, as in `VIDEO/GT`, form one source.
    """
    masks = video.masks
    source = masks.source if masks else ""
    if not source and (files := video.list_masks()):
        source = locations.get_folder(files[0])
    if not source or "://" in source:
        return redact(source)
    if not (masks and masks.is_named):
        # A folder above all videos may have the name of one by chance.
        above = Path(source).parents
        top = next((p for p in video.locate_outer_path().parents if p in above), above[-1])
        below = use_slashes(os.path.relpath(source, top))
        source = str(top / source_patterns.insert_video_in_path(below, video.name, video.url))
    return os.path.realpath(source)


def _group_by_record(
    videos: Sequence[FoundVideo],
    records: MaskRecords,
    get_options: Callable[[FoundVideo], MaskReading | None],
) -> dict[tuple[Convention, EarlierSource], list[FoundVideo]]:
    """Return the videos with masks, by what is on record of their present and earlier sources."""
    recorded: dict[str, Counter[Convention]] = {}
    for convention in records.by_video.values():
        recorded.setdefault(convention.source, Counter())[convention] += 1
    sources = {video.url: source for video in videos if (source := find_source(video))}
    old_by_video = {
        url: old
        for url, old in records.by_video.items()
        if sources.get(url, old.source) != old.source
    }
    # A new video at the new place of a source follows the videos that have moved there.
    old_by_source = {
        sources[url]: old for url, old in old_by_video.items() if sources[url] not in recorded
    }
    inspect = cache(EarlierSource.inspect)
    parts: dict[tuple[Convention, EarlierSource], list[FoundVideo]] = {}
    for video in (video for video in videos if video.url in sources):
        wanted = Convention(sources[video.url], options=get_options(video))
        earlier = NO_EARLIER_SOURCE
        if old := old_by_video.get(video.url) or old_by_source.get(wanted.source):
            encoding = old.encoding if old.options == wanted.options else ""
            names = old.names or source_patterns.extract_names(old.source, video.pattern)
            earlier = inspect(old.source, names, encoding)
        others = recorded.get(wanted.source, Counter())
        known = _recall(wanted, records.by_video.get(video.url), others)
        parts.setdefault((known, earlier), []).append(video)
    return parts


def _recall(wanted: Convention, own: Convention | None, others: Counter[Convention]) -> Convention:
    """Complete `wanted` from a video's `own` record, or else from the `others` of its source."""
    candidates = [convention for convention, _ in others.most_common()]
    if own and own.source == wanted.source:
        candidates.insert(0, own)
    encodings = (c.encoding for c in candidates if c.encoding and c.options == wanted.options)
    names = next((c.names for c in candidates if c.names), "")
    return replace(wanted, names=names, encoding=next(encodings, ""))


def _settle_part(
    known: Convention,
    earlier: EarlierSource,
    videos: Sequence[FoundVideo],
    records: MaskRecords,
    is_official: bool,
) -> Convention:
    """Return the convention of some videos of one source, of which `known` is on record."""
    unrecorded = (
        v for v in videos if records.by_video.get(v.url, Convention()).source != known.source
    )
    stored = {video.url: records.read_stored(video) for video in unrecorded}
    names = settle_names(
        (Matcher.from_video(video) for video in videos if video.masks is not None),
        known.names,
        {file: frame for masks in stored.values() for file, frame in masks.frames.items()},
        is_forced=records.is_forced,
        earlier=earlier,
    )
    if names and names == known.names and not (read_offset(names) or has_index(names)):
        added = (v for v in videos if v.url in stored and not stored[v.url].frames)
        _check_added_videos(added, names)
    samples = [
        source_encoding.VideoMasks(
            video.name,
            video.list_masks,
            video.url in stored,
            stored.get(video.url, StoredMasks()).encoding,
        )
        for video in videos
        if not (video.masks and video.masks.is_drawn)
    ]
    is_moved = earlier.is_gone and names == earlier.names and len(samples) == len(videos)
    recorded = "" if records.is_forced else (earlier.encoding if is_moved else "") or known.encoding
    encoding = source_encoding.settle_encoding(samples, recorded, known.options, is_official)
    return replace(known, names=names, encoding=encoding)


def _check_added_videos(videos: Iterable[FoundVideo], names: str) -> None:
    """Raise DataError if the masks of new folders may count from 0, as a first run would."""
    matchers = (Matcher.from_video(v) for v in videos if v.frames and v.masks is not None)
    added = [video for video in matchers if video.needs_names]
    named = [video.named_files for video in added]
    plain = inference.read_videos(named, names)
    *_, rival = inference.compare_with_index(named, plain, {})
    if rival is not plain and len(plain.files) == len(added):
        raise source_patterns.make_choice_error(added, [plain, rival], has_earlier_videos=True)


def _describe_masks(videos: Sequence[FoundVideo], convention: Convention) -> str:
    """Return the line that tells the user how the masks of these videos are read."""
    first = videos[0]
    place = find_source(first)
    if convention.names:
        matchers = [Matcher.from_video(video) for video in videos if video.masks is not None]
        place = format_pattern(matchers, convention.names) or place
    line = f"masks: {shorten_pattern(place)}"
    if not convention.encoding:
        return line
    return f"{line}, {mask_survey.describe_encoding(MaskEncoding.parse(convention.encoding))}"


def describe_map(videos: Sequence[Matcher], names: str) -> str:
    """Return the line that tells the user how the files of a map are read."""
    pattern = format_pattern([video for video in videos if video.paths], names)
    return f"{videos[0].option.removesuffix('=')}: {shorten_pattern(pattern)}"


def settle_names(
    videos: Iterable[Matcher],
    recorded: str = "",
    stored_frames: Mapping[str, str] = {},
    *,
    is_forced: bool = False,
    earlier: EarlierSource = NO_EARLIER_SOURCE,
) -> str:
    """Return the pattern of the file names of one source; empty if no video needs one.

    It is the one that fits the most videos; `match_files` refuses the others. If another pattern
    would fit all, but nothing proves it, a DataError offers that.

    Args:
        videos: The videos with their files.
        recorded: The pattern that an earlier command has settled, if any.
        stored_frames: Some files -> the frames that have them in a result without a record.
        is_forced: Whether to infer the pattern again. If the `recorded` one still fits, the two
            have to agree.
        earlier: The source that the videos had before. If that is gone, and its pattern fits, it
            has moved here. Otherwise its pattern is a further way to read the files.

    Raises DataError if the files can be read in two ways, or if a stored one would move.
    """
    if recorded and not (is_forced or stored_frames or earlier.names):
        return recorded
    videos = [video for video in videos if video.needs_names]
    if is_forced or earlier.names or not recorded:
        videos = measure_videos(videos)
    named = [video.named_files for video in videos]
    as_before = inference.read_videos(named if earlier.names else (), earlier.names)
    names = earlier.names if earlier.is_gone and as_before.files else recorded
    if not videos:
        return names
    if not names or (is_forced and not all(inference.try_pattern(v, names) for v in named)):
        best, *rivals = inference.infer_readings(named, stored_frames)
        if rivals:
            raise source_patterns.make_choice_error(videos, [best, *rivals])
        names = best.pattern
        if len(best.files) < len(videos) and not stored_frames:
            _offer_other_patterns(videos, names)
    elif is_forced:
        kept, inferred = inference.read_videos(named, names), inference.infer_readings(named)
        if len(inferred[0].files) == len(videos) and all(r.files != kept.files for r in inferred):
            raise source_patterns.make_choice_error(videos, [kept, inferred[0]])
    if len(as_before.files) == len(videos):
        reading = inference.read_videos(named, names)
        if len(reading.files) == len(videos) and reading.files != as_before.files:
            raise source_patterns.make_choice_error(videos, [as_before, reading])
    for video in videos if stored_frames else ():
        _check_stored_frames(video, names, stored_frames)
    return names


def _offer_other_patterns(videos: Sequence[Matcher], names: str) -> None:
    """Raise DataError if a file does not fit `names`, but another pattern fits all `videos`."""
    options = source_patterns.format_fitting_options(videos)
    if not options or (len(videos) == 1 and not has_index(options)):  # `match_files` offers them
        return
    for video in videos:
        try:
            video.match(names)
        except UnfitFileError as error:
            numbering = " The numbers may be the positions of frames." if has_index(options) else ""
            raise DataError(
                f"{error}{numbering or _describe_numbering(video, names)} If all {video.noun}s are "
                f"named in this way, say so with {options}"
            ) from error


def _describe_numbering(video: Matcher, names: str) -> str:
    """Return a sentence if the files of a video differ from `names` only in their first number."""
    offsets = (0, 1, -1)
    fitting = (n for n in offsets if inference.try_pattern(video.named_files, set_offset(names, n)))
    if (offset := next(fitting, None)) is None:
        return ""
    first = 0
    if video.frame_names and not has_index(names):
        first = min(map(int, filter(str.isdecimal, video.named_files.frame_by_text)), default=0)
    return (
        f" The {video.noun}s of {video.name} seem to count from {first + offset}, but their source "
        f"counts from {first + read_offset(names)}."
    )


def _check_stored_frames(video: Matcher, names: str, stored_frames: Mapping[str, str]) -> None:
    """Raise DataError if the pattern `names` would move a stored file of a video."""
    files = inference.try_pattern(video.named_files, names)
    if file := inference.find_moved_file(files, stored_frames):
        options = source_patterns.format_fitting_options([video]) or "a pattern"
        raise DataError(
            f"{video.format_file(file)}: is stored as frame {stored_frames[file]}, but its "
            f"source is read as {names}. Give {video.name} a command of its own, with {options}"
        )


def measure_videos(videos: Sequence[Matcher]) -> list[Matcher]:
    """Return `videos` with the lengths of their video files, as far as the numbering needs them.

    The length in the header serves, unless the number of some file comes near it.
    """
    stems = [[path.stem for path in video.paths.values()] for video in videos]
    counts_from_zero = any(stem.isdecimal() and not int(stem) for stem in chain(*stems))
    measured = []
    is_header_exact = False
    for video, own_stems in zip(videos, stems, strict=True):
        is_costly = counts_from_zero and "://" in video.location
        if video.frames is None and video.needs_names and not is_costly:
            with suppress(DataError):  # the command reports it when it decodes the video
                file = locations.locate_file(video.location, locations.read_stamp(video.location))
                length = video_files.length(file)
                numbers = {int(n) for stem in own_stems for n in DIGITS.findall(stem)}
                lowest = length + 1 if is_header_exact else length - HEADER_TOLERANCE
                if not length or any(lowest <= number <= 2 * length for number in numbers):
                    times = read_exact_times(file).tolist() or list(video_files.times(file))
                    is_header_exact = len(times) == length
                    video = replace(video, frames=len(times), dropped=count_dropped_frames(times))
                else:
                    video = replace(video, frames=length)
        measured.append(video)
    return measured


def match_files(video: Matcher, names: str) -> FrameMatch:
    """Return `video.match(names)`. The error for an unfit file has the patterns that would fit."""
    try:
        return video.match(names)
    except UnfitFileError as error:
        if not video.needs_names:
            raise
        pattern = format_pattern([video], names)
        reading = f" Its source is read as {shorten_pattern(pattern)}." if pattern else ""
        numbering = _describe_numbering(video, names)
        remedy = "Rename or remove it."
        if options := source_patterns.format_fitting_options([video]):
            remedy = (
                f"Rename or remove it, or give the videos whose {video.noun}s are named like this "
                f"a command of their own, with {options}"
            )
        if has_index(options):  # without this file, others would go to wrong frames
            remedy = f"If the numbers are positions, read {video.name} by itself, with {options}"
        raise UnfitFileError(f"{error}{numbering}{reading} {remedy}") from error
