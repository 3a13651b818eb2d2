"""Find the columns in a table of segments, by the spellings that datasets and tools publish."""

import re
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from vsodpipe.datasets.discovery.locations import is_video_file
from vsodpipe.errors import DataError

_WORDS = (("start", "begin", "from"), ("end", "stop", "to"))
"""What stands for `{}` in the spellings of a start, and of an end."""
SPELLINGS = {
    "seconds": (
        "{}",
        "{}s",  # BORIS: Start (s), beside variables of the user such as Start time
        *("{}time", "{}seconds", "{}sec", "{}secs", "{}times", "time{}", "{}timestamp"),
        "{}realigned",  # How2Sign
        *("{}timeseconds", "{}timecode"),  # PySceneDetect
        *("{}timessmsec", "{}timehhmmssms"),  # ELAN: Begin Time - ss.msec
    ),
    "milliseconds": ("{}ms", "{}msec", "{}timems", "{}timemsec"),
    "frames": ("{}frame", "frame{}"),
    "video": (
        *("video", "videopath", "videofile", "videoname", "mediafilename", "mediafile"),
        *("mediafilepath", "filepath", "filename", "file", "path", "recording"),
        *("videoid", "youtubeid"),  # EPIC-KITCHENS, Kinetics
        *("videouid", "ytid", "recordingname", "recordingid"),
    ),
}
"""The names of columns without case, blanks and punctuation. An earlier one is preferred."""
NEEDED_HEADER = "video,start,end"


class Columns(NamedTuple):
    """The positions of the columns that are read."""

    times: tuple[int, int] | None
    frames: tuple[int, int] | None
    is_in_milliseconds: bool = False
    video: int | None = None
    name: int | None = None

    def list_positions(self) -> list[int]:
        positions = (*(self.times or ()), *(self.frames or ()), self.video, self.name)
        return [position for position in positions if position is not None]

    def describe(self, header: Sequence[str]) -> str | None:
        """Return which columns are taken; None if the table has only our own names."""
        start, end = self.times or self.frames or (None, None)
        roles = {"video": self.video, "start": start, "end": end, "name": self.name}
        taken = {role: header[n] for role, n in roles.items() if n is not None}
        unit = "" if self.times else "frame"
        is_usual = all(normalise(text) in (role, role + unit) for role, text in taken.items())
        if is_usual and not (self.times and self.frames):
            return None
        text = ", ".join(f"{title!r} as {role}" for role, title in taken.items())
        return (
            f"{text}; frame numbers only in rows without times"
            if self.times and self.frames
            else text
        )


def normalise(title: str) -> str:
    return re.sub(r"[\W_]", "", title.lower())


def find_columns(file: str, header: Sequence[str]) -> Columns | None:
    """Return the columns except the video; None without a start and an end. Raises DataError."""
    titles = list(map(normalise, header))
    find = partial(find_title, file, titles)

    def find_bounds(unit: str) -> tuple[int, int] | None:
        forms = SPELLINGS[unit]
        start, end = (find([f.format(word) for f in forms for word in words]) for words in _WORDS)
        return None if start is None or end is None else (start, end)

    seconds, frames = find_bounds("seconds"), find_bounds("frames")
    times = seconds or find_bounds("milliseconds")
    if not (times or frames):
        return None
    return Columns(times, frames, seconds is None, name=find(["name"]))


def find_video_columns(
    file: str, header: Sequence[str], first_row: Sequence[str]
) -> tuple[int | None, int | None]:
    """Return the `video` and the `file_column` of a `VideoTable`. Raises DataError."""
    titles = list(map(normalise, header))
    # Among the titles that name a video, one with file names comes before one with IDs.
    files = [n for n, cell in enumerate(first_row[: len(titles)]) if is_video_file(cell)]
    file_titles = [title for title in SPELLINGS["video"] if title in (titles[n] for n in files)]
    video = find_title(file, titles, ["video", *file_titles, *SPELLINGS["video"]])
    file_column = files[0] if files else None
    if video is None:
        return file_column, None
    if video in files or titles[video] == "video":
        return video, None
    return video, file_column


def find_title(file: str, titles: Sequence[str], spellings: Sequence[str]) -> int | None:
    """Return the position of the first of the `spellings` among normalised `titles`, if any."""
    title = next((spelling for spelling in spellings if spelling in titles), None)
    if title is not None and titles.count(title) > 1:
        raise DataError(f"{file}: has the column {title} twice. Rename one.")
    return None if title is None else titles.index(title)
