"""Infer the one pattern of file names that all videos of a source follow.

The entry point is `infer_readings`. A file belongs to the frame of its number, unless some video of
the source proves another count. What the names leave open is returned as several readings.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import product
from typing import NamedTuple

from vsodpipe.datasets.naming.frame_names import DIGITS
from vsodpipe.datasets.pairing.forms import list_forms
from vsodpipe.datasets.pairing.matcher import FilesByFrame, NamedFiles, read_offset, set_offset


class Reading(NamedTuple):
    """A pattern, and what it makes of the videos that fit it."""

    pattern: str
    files: dict[int, FilesByFrame]
    """The position of each of these videos -> the files of its frames."""


def infer_readings(
    videos: Sequence[NamedFiles], stored_frames: Mapping[str, str] = {}
) -> list[Reading]:
    """Return the reading that fits the most videos; several if the evidence does not decide.

    `stored_frames` has the frame that an earlier command has given to some of the files.
    """
    readings: list[Reading] = []
    for form in list_forms(videos):
        readings += _list_numberings(videos, form, stored_frames)
    distinct: list[Reading] = []
    for reading in sorted(readings, key=lambda reading: read_offset(reading.pattern) != 0):
        if all(reading.files != other.files for other in distinct):
            distinct.append(reading)
    for measure in (_count_videos, _completes_video, _spells_frames, _counts_objects):
        # No measure speaks of where a form counts from, so its numberings stay or go together.
        forms = [set_offset(reading.pattern, 0) for reading in distinct]
        if len(set(forms)) > 1:
            scores = [measure(reading, videos) for reading in distinct]
            best = {form for form, score in zip(forms, scores, strict=True) if score == max(scores)}
            distinct = [r for r, form in zip(distinct, forms, strict=True) if form in best]
    if len(distinct) == 1 and not read_offset(distinct[0].pattern):
        return compare_with_index(videos, distinct[0], stored_frames)
    return distinct


def read_videos(videos: Sequence[NamedFiles], pattern: str) -> Reading:
    matches = enumerate(try_pattern(video, pattern) for video in videos)
    return Reading(pattern, {position: files for position, files in matches if files})


def try_pattern(video: NamedFiles, pattern: str) -> FilesByFrame:
    """Return the files of each frame; nothing if the video does not fit the `pattern`."""
    match = video.match(pattern)
    is_whole = video.is_partial or not (match.frameless or match.strays)
    return match.group_by_frame() if is_whole and not match.find_double() else {}


def list_fitting_patterns(videos: Sequence[NamedFiles]) -> list[str]:
    """Return the patterns that fit all `videos`, proven or not, and give them different pairs."""
    fitting: dict[str, str] = {}

    def add_pattern(pattern: str) -> None:
        if len(files := read_videos(videos, pattern).files) == len(videos):
            fitting.setdefault(str(files), pattern)

    forms = list_forms(videos)
    for form in forms:
        for offset in _list_offsets(videos[0]):
            if not (offset == -1 and fitting):
                add_pattern(set_offset(form, offset))
    if not (fitting or any(video.is_partial for video in videos)):
        for form, offset in product(forms, (0, 1)):
            add_pattern(set_offset(_use_index(form), offset))
    return [*fitting.values()]


def find_moved_file(files: FilesByFrame, stored_frames: Mapping[str, str]) -> str:
    """Return one of the `files` that is stored for another frame; empty if there is none."""
    pairs = ((frame, file) for frame in files for file in files[frame])
    return next((file for frame, file in pairs if stored_frames.get(file, frame) != frame), "")


def _list_offsets(video: NamedFiles) -> list[int]:
    """Return the offsets that are tried, the most usual first."""
    return list(dict.fromkeys([0, -video.frame_offset, 1, -1]))


def _list_numberings(
    videos: Sequence[NamedFiles], form: str, stored_frames: Mapping[str, str]
) -> list[Reading]:
    """Return the reading of one form that fits the most videos; two if its start is in doubt."""

    def read(offset: int) -> Reading:
        return _read_unmoved(videos, set_offset(form, offset), stored_frames)

    def is_proven(reading: Reading) -> bool:
        offset = read_offset(reading.pattern)
        matches = reading.files.items()
        return any(_proves_offset(videos[n], files, offset, stored_frames) for n, files in matches)

    def count_pairs(reading: Reading) -> tuple[int, int]:
        return len(reading.files), sum(map(len, reading.files.values()))

    plain = read(0)
    if any(_may_count_from_one(videos[n], files) for n, files in plain.files.items()):
        from_one = read(1)
        if from_one.files.keys() == plain.files.keys():
            return [plain, from_one]
    if len(plain.files) == len(videos) and not any(video.is_partial for video in videos):
        return [plain]
    shifted = filter(is_proven, map(read, _list_offsets(videos[0])[1:]))
    return [max([plain, *shifted], key=count_pairs)]


def _read_unmoved(
    videos: Sequence[NamedFiles], pattern: str, stored_frames: Mapping[str, str]
) -> Reading:
    """Return the reading of those videos in which the `pattern` moves no stored file."""
    files = read_videos(videos, pattern).files
    unmoved = (n for n in files if not find_moved_file(files[n], stored_frames))
    return Reading(pattern, {n: files[n] for n in unmoved})


def compare_with_index(
    videos: Sequence[NamedFiles], plain: Reading, stored_frames: Mapping[str, str]
) -> list[Reading]:
    """Return the `plain` reading, or that of the same numbers as positions, or both if in doubt."""
    suspects = [n for n, video in enumerate(videos) if _may_be_shifted(video)]
    # Without the names of the frames, each form has a number as its {frame}.
    forms = list_forms([replace(video, frames=None) for video in videos]) if suspects else []
    for form in (form for form in forms if read_videos(videos, form).files == plain.files):
        by_index = _read_unmoved(videos, _use_index(form), stored_frames)
        fitting = [n for n in suspects if n in by_index.files]
        if not fitting:
            continue
        signs = max(_count_index_signs(videos[n], by_index.files[n]) for n in fitting)
        if signs > 1 and by_index.files.keys() >= plain.files.keys():
            return [by_index]
        if signs and by_index.files.keys() <= plain.files.keys():  # tools may be mixed
            return [plain, by_index]
    return [plain]


def _use_index(form: str) -> str:
    return form.replace("{frame}", "{index}")


def _may_be_shifted(video: NamedFiles) -> bool:
    """Return whether files may count from 0, while the frames count from 1, as those of FFmpeg."""
    if not video.may_be_indices or not isinstance(video.frames, Sequence):
        return False
    numbered = enumerate(video.frames, 1)
    return all(video.frame_by_text.get(str(number)) == frame for number, frame in numbered)


def _count_index_signs(video: NamedFiles, files: FilesByFrame) -> int:
    """Return how many signs say that these `files`, as {index} pairs them, count from 0.

    One sign is a reason to ask, and two decide. A tracker runs to the end of its video, so masks
    whose numbers end one below that of the last frame are a sign.
    """
    assert isinstance(video.frames, Sequence)
    reaches_end = video.frames[-1] in files
    if video.is_from_cvat:
        return 1 + (reaches_end or video.frames[0] in files)
    return int(reaches_end)


def _may_count_from_one(video: NamedFiles, files: FilesByFrame) -> bool:
    """Return whether the files begin as a count from 1 would, although the frames count from 0."""
    if not video.is_video_file:
        has_frame_names = any(stem in video.frame_by_text for stem in video.stems.values())
        return video.first_number == 1 and "0" in video.frame_by_text and not has_frame_names
    if video.first_number is not None:
        return video.first_number == 1
    return "00001" in files and (len(files) == 1 or "00002" in files)


def _proves_offset(
    video: NamedFiles, files: FilesByFrame, offset: int, stored_frames: Mapping[str, str]
) -> bool:
    """Return whether files that fit an `offset` are more than strays beside an end of the video."""
    is_stored = not stored_frames.keys().isdisjoint(video.stems)
    return (
        offset == -video.frame_offset
        or _is_complete(video, files)
        or (offset == 1 and (video.is_video_file or is_stored))
    )


def _is_complete(video: NamedFiles, files: FilesByFrame) -> bool:
    """Return whether each frame of a video of several frames has a file, and none is left over."""
    frames = video.frames or 0
    length = frames if isinstance(frames, int) else len(frames)
    return 1 < len(files) == length and sum(map(len, files.values())) == len(video.stems)


def _count_videos(reading: Reading, _videos: Sequence[NamedFiles]) -> int:
    return len(reading.files)


def _completes_video(reading: Reading, videos: Sequence[NamedFiles]) -> bool:
    return any(_is_complete(videos[n], files) for n, files in reading.files.items())


def _spells_frames(reading: Reading, videos: Sequence[NamedFiles]) -> bool:
    """Return whether the files have the leading zeros of their frames, as in `00007_1`."""
    spellings = [
        (number, videos[n].stems[file])
        for n, files in reading.files.items()
        for frame in files
        for number in DIGITS.findall(frame)[-1:]
        for file in files[frame]
    ]
    has_zeros = any(number != str(int(number)) for number, _ in spellings)
    return has_zeros and all(number in DIGITS.findall(stem) for number, stem in spellings)


def _counts_objects(reading: Reading, videos: Sequence[NamedFiles]) -> bool:
    """Return whether {object} is absent, a name, or a number as small as those of objects."""
    matches = (videos[n].match(reading.pattern) for n in reading.files)
    objects = {place.object for match in matches for place in match.places.values()}
    numbers = {int(text) for text in objects if text.isdecimal()}
    return max(numbers, default=0) <= len(numbers)
