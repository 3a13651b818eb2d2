"""Settle how an import reads its masks and maps, given what the dataset has recorded.

`discovery.settling` has the rules. The files of all videos are checked before anything is written.
"""

import os
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.discovery import settling, source_patterns
from vsodpipe.datasets.discovery.found import Convention, Conventions, FoundVideo, select_kept
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.discovery.matching import Matcher
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.importing.import_types import ImportSettings
from vsodpipe.datasets.masks import mask_series, source_encoding
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.errors import DataError
from vsodpipe.io import derived
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.runtime.background import map_in_threads
from vsodpipe.runtime.cores import choose_threads
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.record import VideoEntry

MASKS = "gt"
"""The key of the masks among the conventions of a dataset; a map has its own key."""


def list_recorded(
    dataset_dir: Path, videos: Sequence[VideoEntry], key: str, is_forced: bool
) -> Conventions:
    """Return the conventions of the masks or of one map that an import has to keep."""
    by_name = import_record.read_conventions(dataset_dir).get(key, {})
    paths = {video.name: video.path for video in videos}
    return select_kept({c: paths.get(name, "") for name, c in by_name.items()}, is_forced)


def settle_masks(
    videos: Sequence[FoundVideo], dataset_dir: Path, settings: ImportSettings, reporter: Reporter
) -> list[FoundVideo]:
    """Return `videos` with the conventions of their masks. Raises DataError."""
    by_name = import_record.read_conventions(dataset_dir).get(MASKS, {})
    urls = {video.name: video.url for video in videos}
    is_read_alike = settings.reads_like(import_record.read_applied_reading(dataset_dir))

    def read_stored(video: FoundVideo) -> settling.StoredMasks:
        if video.name in by_name:  # its masks came from another source
            return settling.StoredMasks()
        stored = _read_stored_masks(video, dataset_dir / video.name / "GT")
        return stored if is_read_alike and not settings.force else stored._replace(encoding="")

    records = settling.MaskRecords(
        {urls.get(name, name): convention for name, convention in by_name.items()},
        read_stored,
        settings.force,
    )
    videos = settling.settle_masks(
        videos, records, lambda v: settling.choose_options(v, settings), reporter
    )
    with_masks = [video for video in videos if video.masks is not None]
    _check_names([*map(Matcher.from_video, with_masks)], [v.convention.names for v in with_masks])
    with map_in_threads(_check_encoding, videos, choose_threads()) as checked:
        return list(checked)


def _check_encoding(video: FoundVideo) -> FoundVideo:
    """Return `video`. Raises DataError if any of its masks contradicts the encoding."""
    masks, convention = video.list_masks(), video.convention
    source_encoding.check_video(masks, convention.encoding, convention.options)
    mask_series.check_series(masks, convention.encoding, convention.options)
    return video


def _check_names(videos: Sequence[Matcher], names: Sequence[str]) -> None:
    """Raise DataError for a file that does not fit the pattern of `names` for its video."""
    for video, pattern in zip(settling.measure_videos(videos), names, strict=True):
        if video.frames and video.needs_names:
            settling.match_files(video, pattern)


def _read_stored_masks(video: FoundVideo, folder: Path) -> settling.StoredMasks:
    """Return what the record of a video's `folder` of masks tells of its present mask files."""
    with suppress(DataError, OSError, KeyError, ValueError):  # then it has no converted masks
        if record := derived.read_record(folder / record_files.CONVERTED_MASKS):
            inputs = record.inputs
            counts = Counter(inputs.values())  # equal masks, such as empty ones, tell nothing
            frame_of = {
                inputs[name]: Path(name).stem for name in inputs if counts[inputs[name]] == 1
            }
            files = video.list_masks()
            contents = compute_fingerprints({"0": file} for file in files)
            counts = Counter(contents)
            frames = {
                file: frame_of[content]
                for file, content in zip(files, contents, strict=True)
                if content in frame_of and counts[content] == 1
            }
            rule = inputs[import_record.MASK_RULE].partition(", ")[0]
            return settling.StoredMasks(frames, str(MaskEncoding.parse(rule)) if frames else "")
    return settling.StoredMasks()


def settle_map(
    folder: MapFolder,
    videos: Sequence[FoundVideo],
    dataset_dir: Path,
    is_forced: bool,
    reporter: Reporter,
) -> Convention:
    """Return the convention of a `--map`, and print it if it is new. Raises DataError."""
    key = folder.name.key
    source = os.path.realpath(folder.root)
    recorded = import_record.read_conventions(dataset_dir).get(key, {})
    known = next((c.names for c in recorded.values() if c.source == source and c.names), "")
    own = (recorded[video] for video in folder.files if video in recorded)
    others = (settling.EarlierSource.inspect(c.source, c.names) for c in own if c.source != source)
    matchers = [
        Matcher.from_video(video, folder.files[video.name], f"--map {key}=")
        for video in videos
        if video.name in folder.files
    ]
    names = settling.settle_names(
        matchers, known, is_forced=is_forced, earlier=next(others, settling.NO_EARLIER_SOURCE)
    )
    if names != known:
        reporter.say(settling.describe_map(matchers, names))
    _check_names(matchers, [names] * len(matchers))
    typed = source_patterns.extract_names(folder.source, videos[0].pattern if videos else "")
    return Convention(source, typed or names, folders=folder.folders)


def collect_conventions(
    videos: Sequence[FoundVideo], maps: Mapping[MapFolder, Convention]
) -> dict[str, dict[str, Convention]]:
    """Return the argument `conventions` of `import_record.write_record`."""
    conventions = {MASKS: {v.name: v.convention for v in videos if v.convention.source}}
    for folder, convention in maps.items():
        conventions[folder.name.key] = {
            v.name: convention for v in videos if v.name in folder.files
        }
    return conventions
