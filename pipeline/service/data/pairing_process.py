"""Pairing uploaded videos and masks with the code of `pack`; in a process, as decoders may crash.

python -m vsodpipe.service.data.pairing_process    reads a `PairingRequest`, prints a `Pairing`
"""

import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from pydantic import BaseModel

from vsodpipe.datasets.discovery import locations, settling
from vsodpipe.datasets.discovery.found import FileSet, FoundVideo
from vsodpipe.datasets.discovery.mask_source import MaskRequest
from vsodpipe.datasets.discovery.matching import Matcher
from vsodpipe.datasets.importing.annotations.annotation_masks import OverlappingExportsError
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import video as video_files
from vsodpipe.io.video import recording
from vsodpipe.provenance.video_search import discover_sources
from vsodpipe.runtime.progress import Reporter


class VideoLength(BaseModel):
    """The frames of a video file with this `stamp`, and those that its recording has dropped."""

    stamp: str
    frames: int
    dropped: int


class PairingRequest(BaseModel):
    """The data root, the two arguments of `pack`, and the `lengths` of an earlier pairing."""

    root: Path
    videos: str
    masks: str | None
    lengths: dict[str, VideoLength]
    recorded_names: str = ""
    """The pattern of file names by which the store has read these masks."""


class PairedVideo(BaseModel):
    """A video as `pack` would read it."""

    path: Path
    frames: int | None = None
    """None if it cannot be read."""
    masks: int | None = 0
    """The frames that have a mask; None if its masks do not fit."""
    files: list[Path] = []
    """Its mask images, or the labels from which they are drawn."""
    problem: str | None = None


class Pairing(BaseModel):
    """All videos of a dataset, and what `pack` would say of them."""

    videos: list[PairedVideo] = []
    problem: str | None = None
    overlap: list[Path] = []
    """Two exports that label the same frame, if that is the `problem`."""
    warnings: list[str] = []
    lengths: dict[str, VideoLength] = {}


class _WarningList(Reporter):
    def __init__(self, warnings: list[str]) -> None:
        super().__init__(quiet=True)
        self._warnings = warnings

    def warn(self, text: str) -> None:
        self._warnings.append(text)


def pair_uploads(request: PairingRequest) -> Pairing:
    """Return the frames and masks of each video. Masks are matched by name, and not decoded."""
    pairing = Pairing(lengths=request.lengths)
    videos: list[FoundVideo] = []
    with tempfile.TemporaryDirectory(prefix="vsodpipe-labels-") as temporary:
        work = Path(temporary)
        try:
            reporter = _WarningList(pairing.warnings)
            discovery = discover_sources([request.videos], request.root, reporter)
            videos = discovery.videos
            if request.masks is not None:
                masks = MaskRequest(request.masks, work, lambda file: work / file.name)
                videos = discovery.find_masks(masks)
        except VsodpipeError as error:
            pairing.problem = str(error)
            pairing.overlap = [*error.files] if isinstance(error, OverlappingExportsError) else []
        names = _settle_names(videos, request.recorded_names, pairing)
        pairing.videos = [_pair_video(video, names, pairing) for video in videos]
    return pairing


def _settle_names(videos: Sequence[FoundVideo], recorded: str, pairing: Pairing) -> str | None:
    """Return the pattern of the names of all masks; None after adding a problem to `pairing`."""
    matchers = []
    for video in (video for video in videos if video.masks is not None):
        with suppress(DataError):  # `_pair_video` reports it
            matchers.append(_make_matcher(video, pairing))
    try:
        return settling.settle_names(matchers, recorded)
    except DataError as error:
        pairing.problem = str(error)
        return None


def _make_matcher(video: FoundVideo, pairing: Pairing) -> Matcher:
    matcher = Matcher.from_video(video)
    if video.frames:
        return matcher
    length = _measure_length(video.url, pairing.lengths)
    return replace(matcher, frames=length.frames, dropped=length.dropped)


def _pair_video(video: FoundVideo, names: str | None, pairing: Pairing) -> PairedVideo:
    """Return one video, and add its length and its warning to the `pairing`.

    `names` is the result of `_settle_names`.
    """
    paired = PairedVideo(path=video.path)
    try:
        if video.masks is not None:
            paired.files, paired.masks = _list_uploaded_files(video.masks), None
        paired.frames = len(video.frames) or _measure_length(video.url, pairing.lengths).frames
        if video.masks is not None and names is not None:
            match = settling.match_files(_make_matcher(video, pairing), names)
            paired.masks = len(match.files)
            pairing.warnings += filter(None, [match.doubt])
    except DataError as error:
        paired.problem = str(error)
    return paired


def _list_uploaded_files(masks: FileSet) -> list[Path]:
    return sorted(masks.label_files or map(Path, masks.list_files()))


def _measure_length(file: str, lengths: dict[str, VideoLength]) -> VideoLength:
    """Return the length of a video file, and keep it in `lengths`. Most need no decoding."""
    stamp = locations.read_stamp(file)
    if file not in lengths or lengths[file].stamp != stamp:
        video_files.check_end(file)
        times = recording.read_exact_times(file).tolist() or list(video_files.times(file))
        dropped = recording.read_dropped_frames(file)
        lengths[file] = VideoLength(stamp=stamp, frames=len(times), dropped=dropped)
    return lengths[file]


if __name__ == "__main__":
    result = pair_uploads(PairingRequest.model_validate_json(sys.stdin.read()))
    sys.stdout.write(result.model_dump_json())
