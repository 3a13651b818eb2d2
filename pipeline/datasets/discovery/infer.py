"""Settle the one way in which a source of masks or maps is read: its `Convention`.

The pattern of its folders comes from `folder_forms`. `settle_masks` adds one pattern of file names
and one encoding for all videos, and `settle_names` does the former for a map. All take what an
earlier command has recorded, and infer only what has no record. `match_files` then pairs the files
of one video by that pattern alone.

A file belongs to the frame of its number, unless some video of the source proves another count. If
the files can be read in two ways, or one does not fit, a DataError has the patterns to choose from.
"""

import os
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

from vsodpipe import record_files
from vsodpipe.datasets.discovery import advice, locations, name_forms, patterns
from vsodpipe.datasets.discovery.found import (
    Convention,
    FileSet,
    FoundVideo,
    list_aliases,
    qualify_aliases,
)
from vsodpipe.datasets.discovery.matching import (
    FrameMatch,
    Matcher,
    UnfitFileError,
    try_label_pattern,
)
from vsodpipe.datasets.masks import mask_survey, source_encoding
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.naming.frame_names import DIGITS
from vsodpipe.errors import DataError, counted, shell, use_slashes
from vsodpipe.io import video as video_files
from vsodpipe.io.files import shorten_location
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
    def inspect(cls, source: str, names: str, encoding: str = "") -> "EarlierSource":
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
    recorded: dict[str, Counter[Convention]] = {}
    for convention in records.by_video.values():
        recorded.setdefault(convention.source, Counter())[convention] += 1
    sources = {video.url: source for video in videos if (source := find_source(video))}
    inspect = cache(EarlierSource.inspect)
    left = {url: c for url, c in records.by_video.items() if c.source != sources.get(url, c.source)}
    left_for = {sources[url]: c for url, c in left.items() if sources[url] not in recorded}
    parts: dict[tuple[Convention, EarlierSource], list[FoundVideo]] = {}
    for video in (video for video in videos if video.url in sources):
        wanted = Convention(sources[video.url], options=get_options(video))
        earlier = NO_EARLIER_SOURCE
        if old := left.get(video.url) or left_for.get(wanted.source):  # also for a new video there
            encoding = old.encoding if old.options == wanted.options else ""
            names = old.names or name_forms.extract_names(old.source, video.pattern)
            earlier = inspect(old.source, names, encoding)
        parts.setdefault((_recall(wanted, video, records, recorded), earlier), []).append(video)
    settled: dict[str, Convention] = {}
    new_parts = []
    for (known, earlier), members in parts.items():
        convention = _settle_part(known, earlier, members, records, is_official)
        if convention != known:
            new_parts.append((members, convention))
        for video in members:
            folders = video.masks.folder_pattern if video.masks else ""
            settled[video.url] = replace(convention, folders=folders)
    for members, convention in new_parts[:MAX_LINES]:
        reporter.say(describe_masks(members, convention))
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
    if not source and (files := list_masks(video)):
        source = locations.get_folder(files[0])
    if not source or "://" in source:
        return redact(source)
    if not (masks and masks.is_named):
        # A folder above all videos may have the name of one by chance.
        above = Path(source).parents
        top = next((p for p in video.locate_outer_path().parents if p in above), above[-1])
        below = use_slashes(os.path.relpath(source, top))
        source = str(top / name_forms.insert_video_in_path(below, video.name, video.url))
    return os.path.realpath(source)


def list_masks(video: FoundVideo) -> list[str]:
    """Return the mask files of a video: those that were found, or else those of its layout."""
    if video.masks is not None:
        return video.masks.list_files()
    return [str(frame.gt) for frame in video.frames if frame.gt]


def _recall(
    wanted: Convention,
    video: FoundVideo,
    records: MaskRecords,
    recorded: Mapping[str, Counter[Convention]],
) -> Convention:
    """Complete `wanted` from the record of the video itself, or else from that of its source."""
    candidates = [
        convention for convention, _ in recorded.get(wanted.source, Counter()).most_common()
    ]
    if (own := records.by_video.get(video.url)) and own.source == wanted.source:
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
        (make_matcher(video) for video in videos if video.masks is not None),
        known.names,
        {file: frame for masks in stored.values() for file, frame in masks.frames.items()},
        is_forced=records.is_forced,
        earlier=earlier,
    )
    samples = [
        source_encoding.VideoMasks(
            partial(list_masks, video), stored.get(video.url, StoredMasks()).encoding
        )
        for video in videos
        if not (video.masks and video.masks.is_drawn)
    ]
    is_moved = earlier.is_gone and names == earlier.names and len(samples) == len(videos)
    recorded = "" if records.is_forced else (earlier.encoding if is_moved else "") or known.encoding
    encoding = source_encoding.settle_encoding(samples, recorded, known.options, is_official)
    return replace(known, names=names, encoding=encoding)


def make_matcher(
    video: FoundVideo, files: FileSet | None = None, option: str = "--masks "
) -> Matcher:
    """Return the matcher of a video's masks or other `files`, without a video file's length."""
    frames = [frame.name for frame in video.frames] or None
    location = str(video.path) if video.frames else video.url
    files = files or video.masks or FileSet()
    return Matcher(video.name, location, files, frames, option, video.pattern)


def describe_masks(videos: Sequence[FoundVideo], convention: Convention) -> str:
    """Return the line that tells the user how the masks of these videos are read."""
    first = videos[0]
    place = find_source(first)
    if convention.names:
        matchers = [make_matcher(video) for video in videos if video.masks is not None]
        place = name_forms.format_pattern(matchers, convention.names) or place
    line = f"masks: {_shorten(place)}"
    if not convention.encoding:
        return line
    return f"{line}, {mask_survey.describe_encoding(MaskEncoding.parse(convention.encoding))}"


def describe_map(videos: Sequence[Matcher], names: str) -> str:
    """Return the line that tells the user how the files of a map are read."""
    pattern = name_forms.format_pattern([video for video in videos if video.paths], names)
    return f"{videos[0].option.removesuffix('=')}: {_shorten(pattern)}"


def _shorten(pattern: str) -> str:
    return use_slashes(redact(shorten_location(pattern)))


def settle_names(
    videos: Iterable[Matcher],
    recorded: str = "",
    stored_frames: Mapping[str, str] = {},
    *,
    is_forced: bool = False,
    earlier: EarlierSource = NO_EARLIER_SOURCE,
) -> str:
    """Return the pattern of the file names of one source; empty if no video needs one.

    It is the one that fits the most videos; `match_files` refuses the others.

    Args:
        videos: The videos with their files.
        recorded: The pattern that an earlier command has settled, if any.
        stored_frames: Some files -> the frames that have them in a result without a record.
        is_forced: Whether to replace the `recorded` pattern if it does not fit.
        earlier: The source that the videos had before. If that is gone, and its pattern fits, it
            has moved here. Otherwise its pattern is a further way to read the files.

    Raises DataError if the files can be read in two ways, or if a stored one would move.
    """
    if recorded and not (is_forced or stored_frames or earlier.names):
        return recorded
    videos = [video for video in videos if video.needs_names]
    if is_forced or earlier.names or not recorded:
        videos = measure_videos(videos)
    as_before = _read_videos(videos if earlier.names else (), earlier.names)
    names = earlier.names if earlier.is_gone and as_before.files else recorded
    if videos and (not names or (is_forced and not all(_try_names(v, names) for v in videos))):
        names = _infer_names(videos, stored_frames)
    if videos and len(as_before.files) == len(videos):
        reading = _read_videos(videos, names)
        if len(reading.files) == len(videos) and reading.files != as_before.files:
            raise _make_choice_error(videos, [as_before, reading])
    for video in videos if stored_frames else ():
        if file := _find_moved(_try_names(video, names), stored_frames):
            options = _format_options([video], _list_fitting(video)) or "a pattern"
            raise DataError(
                f"{video.format_file(file)}: is stored as frame {stored_frames[file]}, but its "
                f"source is read as {names}. Give {video.name} a command of its own, with {options}"
            )
    return names


def _infer_names(videos: Sequence[Matcher], stored_frames: Mapping[str, str]) -> str:
    readings = [
        reading
        for form in name_forms.list_forms(videos)
        for reading in _list_numberings(videos, form, stored_frames)
    ]
    best, *rivals = _keep_best(readings, videos)
    if rivals:
        raise _make_choice_error(videos, [best, *rivals])
    return best.names


class _Reading(NamedTuple):
    """A pattern of file names, and what it makes of the videos that fit it."""

    names: str
    files: dict[int, dict[str, tuple[str, ...]]]
    """The position of each of these videos -> the files of its frames."""


def _read_videos(videos: Sequence[Matcher], names: str) -> _Reading:
    matches = enumerate(_try_names(video, names) for video in videos)
    return _Reading(names, {position: files for position, files in matches if files})


def _try_names(video: Matcher, names: str) -> dict[str, tuple[str, ...]]:
    """Return the files of each frame; nothing if the video does not fit."""
    with suppress(DataError):
        return video.match(names).files
    return {}


def _find_moved(files: Mapping[str, Sequence[str]], stored_frames: Mapping[str, str]) -> str:
    """Return one of the `files` of each frame that is stored for another frame, if there is one."""
    pairs = ((frame, file) for frame in files for file in files[frame])
    return next((file for frame, file in pairs if stored_frames.get(file, frame) != frame), "")


def _list_offsets(video: Matcher) -> list[int]:
    """Return how much higher than those of the frames the numbers may be, the most usual first."""
    return list(dict.fromkeys([0, -patterns.read_offset(video.frame_pattern), 1, -1]))


def _list_numberings(
    videos: Sequence[Matcher], form: str, stored_frames: Mapping[str, str]
) -> list[_Reading]:
    """Return the reading of one form of names that fits the most videos; two if it is in doubt."""

    def read(offset: int) -> _Reading:
        names, files = _read_videos(videos, patterns.set_offset(form, offset))
        unmoved = {n: files[n] for n in files if not _find_moved(files[n], stored_frames)}
        return _Reading(names, unmoved)

    plain = read(0)
    if any(_may_count_from_one(videos[n], files) for n, files in plain.files.items()):
        from_one = read(1)
        if from_one.files.keys() == plain.files.keys():
            return [plain, from_one]
    if len(plain.files) == len(videos) and not any(video.is_partial for video in videos):
        return [plain]

    def is_proven(reading: _Reading) -> bool:
        """Return whether the files are more than strays beside the first or the last frame."""
        offset = patterns.read_offset(reading.names)
        return any(
            offset == -patterns.read_offset(videos[n].frame_pattern)
            or (videos[n].is_video_file and offset == 1)
            or _is_complete(videos[n], files)
            or (offset == 1 and not stored_frames.keys().isdisjoint(videos[n].paths))
            for n, files in reading.files.items()
        )

    def count_pairs(reading: _Reading) -> tuple[int, int]:
        return len(reading.files), sum(map(len, reading.files.values()))

    shifted = filter(is_proven, map(read, _list_offsets(videos[0])[1:]))
    return [max([plain, *shifted], key=count_pairs)]


def _may_count_from_one(video: Matcher, files: Mapping[str, Sequence[str]]) -> bool:
    """Return whether the files begin as a count from 1 would, although the frames count from 0."""
    stems = video.stems.values()
    if record_files.SET_ASIDE in next(iter(video.paths.values())).parts:  # vsodpipe has named them
        return False
    if not video.is_video_file and (
        "0" not in video.frame_by_text or any(stem in video.frame_by_text for stem in stems)
    ):
        return False
    origins = video.file_set.origins.values()
    if origins and all(origin.endswith(".txt") for origin in origins):
        # Ultralytics calls its predictions VIDEO_1.txt, VIDEO_2.txt and so on.
        ends = [stem.rpartition("_") for stem in stems]
        if all(name and number.isdecimal() and number[0] != "0" for name, _, number in ends):
            return True
    return video.is_video_file and "00001" in files and (len(files) == 1 or "00002" in files)


def _is_complete(video: Matcher, files: Mapping[str, Sequence[str]]) -> bool:
    """Return whether each frame of a video of several frames has a file, and none is left over."""
    frames = video.frames or 0
    length = frames if isinstance(frames, int) else len(frames)
    return 1 < len(files) == length and sum(map(len, files.values())) == len(video.paths)


def _keep_best(readings: Sequence[_Reading], videos: Sequence[Matcher]) -> list[_Reading]:
    """Return the different readings between which the evidence does not decide; at least one."""

    def count_videos(reading: _Reading) -> int:
        return len(reading.files)

    def completes_video(reading: _Reading) -> bool:
        return any(_is_complete(videos[n], files) for n, files in reading.files.items())

    def spells_frames(reading: _Reading) -> bool:
        """Return whether the files write their numbers as the frames do, as in `00007_1`."""
        return all(
            frame in DIGITS.findall(videos[n].stems[file]) or frame == videos[n].stems[file]
            for n, files in reading.files.items()
            for frame in files
            for file in files[frame]
        )

    def counts_objects(reading: _Reading) -> bool:
        """Return whether {object} is absent, a name, or a number as small as those of objects."""
        entries = (entry for n in reading.files for entry in videos[n].parse_names(reading.names))
        numbers = {int(entry.object) for entry in entries if entry.object.isdecimal()}
        return max(numbers, default=0) <= len(numbers)

    distinct: list[_Reading] = []
    for reading in readings:
        if all(reading.files != other.files for other in distinct):
            distinct.append(reading)
    for measure in (count_videos, completes_video, spells_frames, counts_objects):
        # No measure speaks of where a form counts from, so its numberings stay or go together.
        forms = [patterns.set_offset(reading.names, 0) for reading in distinct]
        if len(set(forms)) > 1:
            scores = list(map(measure, distinct))
            best = {form for form, score in zip(forms, scores, strict=True) if score == max(scores)}
            distinct = [r for r, form in zip(distinct, forms, strict=True) if form in best]
    return distinct


def measure_videos(videos: Sequence[Matcher]) -> list[Matcher]:
    """Return `videos` with the lengths of their video files, as far as the numbering needs them."""
    counts_from_zero = any(
        stem.isdecimal() and not int(stem) for video in videos for stem in video.stems.values()
    )
    measured = []
    is_header_exact = False
    for video in videos:
        is_costly = counts_from_zero and "://" in video.location
        if video.frames is None and video.needs_names and not is_costly:
            with suppress(DataError):  # the command reports it when it decodes the video
                file = locations.locate_file(video.location, locations.read_stamp(video.location))
                length = video_files.length(file)
                numbers = {int(n) for stem in video.stems.values() for n in DIGITS.findall(stem)}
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
        pattern = name_forms.format_pattern([video], names)
        reading = f" Its source is read as {_shorten(pattern)}." if pattern else ""
        remedy = "Rename or remove it."
        if options := _format_options([video], _list_fitting(video)):
            remedy = (
                f"Rename or remove it, or give the videos whose {video.noun}s are named like this "
                f"a command of their own, with {options}"
            )
        raise UnfitFileError(f"{error}{reading} {remedy}") from error


def _list_fitting(video: Matcher) -> list[str]:
    """Return the patterns of file names that fit one video, and give it different pairs."""
    fitting: dict[str, str] = {}
    for form in name_forms.list_forms([video]):
        for offset in _list_offsets(video):
            names = patterns.set_offset(form, offset)
            if (files := _try_names(video, names)) and not (offset == -1 and fitting):
                fitting.setdefault(str(files), names)
    return [*fitting.values()][: advice.MAX_PROPOSED]


def _format_options(videos: Sequence[Matcher], choices: Iterable[str]) -> str:
    """Return an option such as `--masks 'gt/{frame}.png'` for each of the `choices` that works."""
    files = [*{video.file_set.origins.get(url, url) for video in videos for url in video.paths}]
    paths = {video.name: Path(locations.to_path(video.location)) for video in videos}
    aliases = {v.name: list_aliases(v.name, paths[v.name], v.is_video_file) for v in videos}
    aliases = qualify_aliases(aliases, paths)
    frames = {
        v.name: () if v.frames is None or isinstance(v.frames, int) else v.frames for v in videos
    }
    options = []
    for names in choices:
        pattern = name_forms.format_pattern(videos, names)
        if videos[0].noun != "mask":  # a map has no objects
            pattern = pattern.replace("{object}", "*")
        if pattern and try_label_pattern(pattern, aliases, frames.__getitem__, files) == len(files):
            options.append(videos[0].option + advice.quote_pattern(redact(pattern)))
    return " or ".join(options)


def _make_choice_error(videos: Sequence[Matcher], readings: Sequence[_Reading]) -> DataError:
    """Return the error for files that fit several `readings`."""
    first, second = readings[:2]
    position = next((n for n in first.files if first.files[n] != second.files.get(n)), 0)
    video = videos[position]
    frames = [
        {file: frame for frame, files in reading.files.get(position, {}).items() for file in files}
        for reading in (first, second)
    ]
    file = next((f for f in video.paths if frames[0].get(f) != frames[1].get(f)), [*video.paths][0])
    numbers = (patterns.strip_zeros(frame_of.get(file, "none")) for frame_of in frames)
    cause = (
        f"{video.format_file(file)}: may belong to frame {' or '.join(numbers)} of {video.name}."
    )
    choices = [reading.names for reading in readings]
    if options := _format_options(videos, choices):
        return DataError(f"{cause} Say which, with {options}")
    if options := _format_options([video], choices):
        return DataError(f"{cause} Give that video a command of its own, with {options}")
    location = shorten_location(str(Path(video.location)))
    command = shell("ffmpeg", "-i", location, "-start_number", 1, "FRAMES/%05d.png")
    return DataError(
        f"{cause} Name the {video.noun}s like their frames. Or extract the frames with the numbers "
        f"of their {video.noun}s, starting at 1 or 0, and use that folder: {command}"
    )
