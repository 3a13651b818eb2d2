"""Pair files that are read where they lie, and so have no record of their pattern.

`FolderPairing` is for the masks, maps or flow of a dataset folder, all of which have to fit.
`match_files` and `match_names` are for published data and saliency maps: they take one video, and
return what does not fit. Without a record, deleting the file that proves an offset would move all
others. So an offset is refused, except in an official download and in flow, which has to be whole.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePath

from vsodpipe.datasets.naming.frame_names import DIGITS
from vsodpipe.datasets.pairing.inference import Reading, infer_readings
from vsodpipe.datasets.pairing.matcher import NamedFiles, read_offset
from vsodpipe.errors import DataError, counted
from vsodpipe.io.text import make_name_key


@dataclass(frozen=True)
class FramesByName:
    """Names matched to frames."""

    frames: dict[str, str]
    """Name -> frame."""
    extra: tuple[str, ...]
    """Names without a matching frame."""
    shift: int = 0
    """1 if the names are numbered from 1 and the frames from 0, -1 if vice versa, else 0."""


@dataclass(frozen=True)
class FileMatch[P: PurePath]:
    """Files of one kind, such as masks or flow, matched to the frames of a video."""

    files: dict[str, tuple[P, ...]]
    """Frame -> its files."""
    extra: tuple[P, ...] = ()
    """Files without a matching frame."""
    shift: int = 0
    """See `FramesByName`."""

    def require_one_per_frame(self) -> dict[str, P]:
        """Return the file of each frame. Raises DataError if a frame has two."""
        for frame, files in self.files.items():
            if len(files) > 1:
                raise DataError(
                    f"{files[1]}: frame {frame} has two files (also {files[0].name}). Remove one."
                )
        return {frame: files[0] for frame, files in self.files.items()}

    def describe_shift(self, kind: str) -> str:
        """Describe the `shift` between the numbers of the files, such as 'mask', and the frames."""
        first, second = ("1", "0") if self.shift > 0 else ("0", "1")
        return f"the {kind}s are numbered from {first} and the frames from {second}"

    def check_numbers(self, kind: str, alternative: str = ".") -> None:
        """Raise DataError if the files are numbered from 1 and the frames from 0, or vice versa."""
        if self.shift and self.files:
            folder = next(iter(self.files.values()))[0].parent
            raise DataError(
                f"{folder}: {self.describe_shift(kind)}. Use the same numbers{alternative}"
            )


class FolderPairing[P: PurePath]:
    """The files of one kind in a dataset folder, which are read by one pattern.

    Args:
        videos: The name of each video -> the names of its frames, and its files.
        noun: What messages call a file, such as `mask`.
        alternative: The end of a remedy, which may offer another way than to rename the files.
    """

    def __init__(
        self,
        videos: Mapping[str, tuple[Collection[str], Sequence[P]]],
        noun: str,
        alternative: str = ".",
    ) -> None:
        self._noun = noun
        self._alternative = alternative
        self._patterns: list[str] = []
        """Those between which the names do not decide; none if all are the names of frames."""
        if any(file.stem not in frames for frames, files in videos.values() for file in files):
            named = [_name_files(name, *video) for name, video in videos.items() if video[1]]
            self._patterns = [reading.pattern for reading in infer_readings(named)]

    def pair(self, video: str, frames: Collection[str], files: Sequence[P]) -> dict[str, P]:
        """Return the file of each frame of one of the videos that has one.

        Raises DataError for a file without a frame or with two possible ones, for two files of one
        frame, and for files that count from another number than the frames.
        """
        if not self._patterns:
            own_names = {file.stem: file.stem for file in files}
            return _group_files(files, own_names).require_one_per_frame()
        named = _name_files(video, frames, files)
        match, *rivals = (_group_files(files, *_apply(named, p)) for p in self._patterns)
        if any(rival.files != match.files for rival in rivals):
            raise DataError(
                f"{min(files)}: either of two numbers may be that of the frame. Name the "
                f"{self._noun}s like their frames{self._alternative}"
            )
        match.check_numbers(self._noun, self._alternative)
        if match.extra:
            raise DataError(
                f"{min(match.extra)}: {counted(len(match.extra), self._noun, 'match')} no frame by "
                f"number. Expected names like that of frame {next(iter(frames))}. Rename or remove "
                "them."
            )
        return match.require_one_per_frame()


def pair_files[P: PurePath](frames: Collection[str], files: Sequence[P], noun: str) -> dict[str, P]:
    """Return the result of `FolderPairing.pair` for a video that is a source by itself."""
    return FolderPairing({"": (frames, files)}, noun).pair("", frames, files)


def match_files[P: PurePath](frames: Iterable[str], files: Iterable[P]) -> FileMatch[P]:
    """Match files of one kind to frames; see `match_names`."""
    files = list(files)
    match = match_names(frames, (file.stem for file in files))
    return _group_files(files, match.frames, match.shift)


def match_names(
    frames: Iterable[str], names: Iterable[str], *, stills: bool = False
) -> FramesByName:
    """Match the `names` of masks, flow or maps to the frames of one video, or to still images.

    Beside names that are those of frames, all with other text are extra. Of several readings, the
    one that reaches the most frames counts, and without such a one, all names are extra.
    """
    frame_of = {make_name_key(frame): frame for frame in frames}
    stems = {name: make_name_key(name) for name in names}
    pairs = {name: frame_of[stem] for name, stem in stems.items() if stem in frame_of}
    shift = 0
    has_one_text = len({DIGITS.sub("", stem) for stem in stems.values()}) == 1
    if len(pairs) < len(stems) and (has_one_text or not pairs):
        video = NamedFiles(stems, [*frame_of.values()], is_partial=True, are_stills=stills)
        best, *rivals = sorted(infer_readings([video]), key=_count_frames, reverse=True)
        if all(_count_frames(rival) < _count_frames(best) for rival in rivals):
            pairs, shift = _apply(video, best.pattern)
    return FramesByName(pairs, tuple(name for name in stems if name not in pairs), shift)


def _count_frames(reading: Reading) -> int:
    return sum(map(len, reading.files.values()))


def _name_files(video: str, frames: Collection[str], files: Iterable[PurePath]) -> NamedFiles:
    stems = {file.stem: make_name_key(file.stem) for file in files}
    return NamedFiles(stems, list(frames), (video,))


def _apply(video: NamedFiles, pattern: str) -> tuple[dict[str, str], int]:
    """Return the frame of each name that has one by a `pattern`, and the offset of that."""
    places = video.match(pattern).places
    return {name: place.frame for name, place in places.items()}, read_offset(pattern)


def _group_files[P: PurePath](
    files: Sequence[P], frame_of: Mapping[str, str], shift: int = 0
) -> FileMatch[P]:
    """Return the `files` by frame, given the frame of each stem that has one."""
    by_frame: dict[str, tuple[P, ...]] = {}
    for file in files:
        if frame := frame_of.get(file.stem):
            by_frame[frame] = (*by_frame.get(frame, ()), file)
    return FileMatch(by_frame, tuple(f for f in files if f.stem not in frame_of), shift)
