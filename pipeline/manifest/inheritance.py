"""Carry the metadata that pixels do not show from a manifest to copies of a dataset, and back.

- selections: the options, such as `--where`, that chose these frames from the whole dataset.
- cuts: the frames that begin a new shot.
- ends: the first and last annotated frame of the whole video, which some protocols do not score.
- extent: the recording of a segment, and its range of frames there.
- times: the second of each frame in its recording. No manifest lists them; see `find_times`.

There are three kinds of copies:

- A store keeps a `StoredPart` in its metadata: see `make_stored_part` and `read_part`.
- A folder from `unpack` or `export` has a `FolderRecord` beside its frames. `make_folder_record`
  makes the record, and `apply_records` restores the metadata when the folder's manifest is built.
  The times have a record of their own; see `list_time_folders`.
- A txt list gets the metadata from its manifest: see `copy_inherited_metadata`.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path, PurePath, PurePosixPath
from typing import Any, Self
from urllib.parse import unquote

from pydantic import BaseModel, ConfigDict, Field, FiniteFloat

from vsodpipe import record_files
from vsodpipe.arrays import TABLE
from vsodpipe.datasets.importing import frame_times
from vsodpipe.datasets.naming.neighbours import NeighbourIndex
from vsodpipe.io import remote
from vsodpipe.io.files import read_json
from vsodpipe.io.validation import valid
from vsodpipe.manifest.extent import Extent, Span, measure_span
from vsodpipe.manifest.schema import Frame, Name, Selection, Split, Text, Video
from vsodpipe.runtime.python_call import spell_options

METADATA_KEY = "part"
"""The key in the metadata of a store that holds only a part of a dataset."""
_RATE_OPTIONS = ("--stride", "--fps")


class StoredPart(BaseModel):
    """Which part of a dataset a store holds. The fields are those of `Split` and `Video`."""

    model_config = ConfigDict(frozen=True)

    origin: Name | None = None
    """The name of the whole dataset, if the part has another name."""
    selections: tuple[Selection, ...] | None = None
    ends: dict[Name, tuple[Name, ...]] = {}
    """Video name -> names of its ends."""
    inner_ends: dict[Name, tuple[Name, ...]] = {}
    recordings: dict[Name, Text] = {}
    """This and the next two hold the extent of each segment, by its name."""
    spans: dict[Name, Span] = {}
    checksums: dict[Name, Text] = {}

    def add_extents(self, extents: Mapping[str, Extent]) -> Self:
        """Return a copy that holds the `extents` of these videos."""
        segments = [(name, extent) for name, extent in extents.items() if extent.is_segment]
        fields = {
            "recordings": {name: extent.recording for name, extent in segments},
            "spans": {name: extent.span for name, extent in segments},
            "checksums": {name: extent.checksum for name, extent in segments if extent.checksum},
        }
        return self.model_copy(update=fields)

    def find_extent(self, video: str, list_names: Callable[[], Sequence[str]]) -> Extent:
        """Return the extent of a video. In stores of earlier releases, its frames tell the span."""
        if video not in self.recordings:
            return Extent(video)
        span = self.spans.get(video) or measure_span(list_names())
        return Extent(self.recordings[video], span, self.checksums.get(video))

    def keep_videos(self, names: Sequence[str]) -> Self:
        """Return a copy without the entries of other videos."""
        tables = {key: table for key, table in self if isinstance(table, dict)}
        kept = {key: {n: table[n] for n in names if n in table} for key, table in tables.items()}
        return self.model_copy(update=kept)

    def as_metadata(self) -> dict[str, Any] | None:
        """Return its entry in the metadata of a store; None if it holds a whole dataset."""
        return self.model_dump(mode="json", exclude_defaults=True) or None


def make_stored_part(split: Split) -> StoredPart:
    """Return the origin, selections, ends and extents of `split`, to be saved in a store."""
    ends = {video.name: video.ends for video in split.videos if video.ends is not None}
    inner_ends = {video.name: video.inner_ends for video in split.videos if video.inner_ends}
    part = StoredPart(
        origin=split.origin, selections=split.selections, ends=ends, inner_ends=inner_ends
    )
    return part.add_extents({video.name: video.extent for video in split.videos})


def read_part(metadata: Mapping[str, Any], url: str) -> StoredPart:
    """Return which part of a dataset the store at `url` holds. Raises DataError."""
    with valid(f"{url}: corrupt store", f"Pack it again with {spell_options(force=True)}."):
        return StoredPart.model_validate(metadata.get(METADATA_KEY) or {})


def only_lowers_frame_rate(steps: Sequence[Selection]) -> bool:
    """Return whether all selection steps only lower the frame rate (`--stride`, `--fps`).

    Such a dataset still counts as whole. True if there are no steps.
    """
    return all(str(step.option).startswith(_RATE_OPTIONS) for step in steps)


class FolderRecord(BaseModel):
    """The inherited metadata of a folder of frames. `cuts` and `ends` hold file stems."""

    model_config = ConfigDict(frozen=True)

    split: Text | None = None
    """Such as test, if the name of the dataset does not tell it."""
    selections: tuple[Selection, ...] | None = None
    cuts: tuple[Text, ...] = ()
    ends: tuple[Text, ...] | None = None
    inner_ends: tuple[Text, ...] = ()
    extent: Extent | None = None
    """That of the folder's video, if this is a segment."""
    extent_by_stem: dict[Text, Extent] = {}
    """If several videos share the folder: the extent for each frame of a segment."""
    recording: Text | None = None
    """What earlier releases have written in place of `extent`."""
    times: dict[str, FiniteFloat] = {}
    """The seconds from the first frame of the recording to each frame, by its stem."""
    digests: dict[str, str] = {}
    """The content of the frames that have these times; see `importing.frame_times`."""
    pixel_ratio: float = Field(default=1, gt=0, allow_inf_nan=False)
    """The width / height of a pixel, if `import` has decoded the frames."""

    @property
    def has_extents(self) -> bool:
        return bool(self.extent or self.extent_by_stem or self.recording)

    def find_extent(self, stems: Sequence[str]) -> Extent | None:
        """Return the extent of the video that has these frames; None unless it is a segment."""
        if self.recording:
            return Extent(self.recording, measure_span(stems))
        return self.extent or self.extent_by_stem.get(stems[0])

    def dump(self) -> str:
        """Return the record as JSON; an empty string if all fields have their defaults."""
        is_empty = not self.model_dump(exclude_defaults=True)
        return "" if is_empty else self.model_dump_json(exclude_defaults=True, indent=1) + "\n"


def make_folder_record(
    split: Split, videos: Sequence[tuple[Video, Mapping[str, str]]]
) -> FolderRecord:
    """Return the record for a folder into which some videos of `split` are written.

    Args:
        split: The dataset that is copied.
        videos: Pairs of a video and frame name -> new file stem, for the frames that are written.
    """
    cuts: list[str] = []
    ends = []
    inner_ends = []
    has_ends = False
    extent_by_stem: dict[str, Extent] = {}
    for video, stems in videos:
        if (extent := video.extent).is_segment:
            extent_by_stem |= dict.fromkeys(stems.values(), extent)
        for cut in video.cuts or ():
            # If the frame at a cut is left out, the next written frame begins the shot.
            later_stems = (stems[frame.name] for frame in video.frames[cut:] if frame.name in stems)
            first_stem = next(later_stems, None)
            if first_stem:
                cuts.append(first_stem)
        ends += [stems[name] for name in video.list_ends() if name in stems]
        inner_ends += [stems[name] for name in video.inner_ends or () if name in stems]
        has_ends |= video.ends is not None
    return FolderRecord(
        selections=split.selections,
        cuts=tuple(cuts),
        ends=tuple(ends) if has_ends else None,
        inner_ends=tuple(inner_ends),
        extent=next(iter(extent_by_stem.values()), None) if len(videos) == 1 else None,
        extent_by_stem=extent_by_stem if len(videos) > 1 else {},
    )


def read_folder_record(folder: Path | str) -> FolderRecord:
    """Return the record of a folder of frames; an empty one if it has none. Raises DataError."""
    file = f"{folder}/{record_files.INHERITED}"
    if not remote.is_visible_file(file):
        return FolderRecord()
    with valid(f"{file}: corrupt", "Delete it."):
        return FolderRecord.model_validate(read_json(file, "Delete it."))


def list_time_folders(image: str) -> list[str]:
    """Return the folders whose record may have the time of an image, given as a path or URL.

    `import` keeps the times with the frames that it decodes. `unpack` and `export` write them one
    level above a folder such as `RGB`, since other programs take each of its entries for a frame.
    """
    folder = os.path.dirname(image)
    video_folder, name = os.path.split(folder)
    return [folder, video_folder or "."] if name.lower() in TABLE["img"].folder_names else [folder]


def find_times(
    images: Sequence[str], read_record: Callable[[str], FolderRecord] = read_folder_record
) -> list[float] | None:
    """Return the seconds of the frames of a video, given as paths or URLs; None if unknown.

    They are recorded for these files, or for the files that they link to.
    """

    def find_record(image: str) -> FolderRecord | None:
        return next((r for r in map(read_record, list_time_folders(image)) if r.times), None)

    record = find_record(images[0])
    if not record and os.path.islink(images[0]):  # as after `import`
        images = [os.path.realpath(image) for image in images]
        record = find_record(images[0])
    if not record:
        return None
    stems: list[str] | None = [PurePath(unquote(image)).stem for image in images]
    if "://" not in images[0]:
        stems = frame_times.identify_frames(images, record.times, record.digests)
    if stems is None or not record.times.keys() >= set(stems):
        return None
    return [record.times[stem] for stem in stems]


def find_pixel_ratio(
    image: str, read_record: Callable[[str], FolderRecord] = read_folder_record
) -> float:
    """Return the width / height of a pixel that is recorded for an image, or what it links to."""
    ratio = read_record(os.path.dirname(image)).pixel_ratio
    if ratio == 1 and os.path.islink(image):
        return read_record(os.path.dirname(os.path.realpath(image))).pixel_ratio
    return ratio


def apply_records(split: Split, root: Path) -> Split:
    """Return `split` with the metadata from the records in its frame folders below `root`."""
    read_once = cache(read_folder_record)

    def find_record(frame: Frame) -> FolderRecord:
        """An export keeps it with the masks if its loader would take it for a frame."""
        record = read_once((root / frame.img).parent)
        is_elsewhere = frame.gt and not record.model_fields_set
        return read_once((root / str(frame.gt)).parent) if is_elsewhere else record

    records = [find_record(video.frames[0]) for video in split.videos]
    videos = tuple(
        _apply_record(_restore_extent(video, root, record, read_once), record)
        for video, record in zip(split.videos, records, strict=True)
    )
    recorded_split = next((record.split for record in records if record.split), None)
    selections = next((record.selections for record in records if record.selections), None)
    return split.model_copy(
        update={"videos": videos, "split": split.split or recorded_split, "selections": selections}
    )


def _restore_extent(
    video: Video, root: Path, record: FolderRecord, read_record: Callable[[Path], FolderRecord]
) -> Video:
    """Return `video` with the extent that its folder records, or the folder that it links to."""
    if not record.has_extents and len(video.frames) > 1:  # still images are too many to follow
        image = root / video.frames[0].img
        if os.path.islink(image):  # as after `import`
            record = read_record(Path(os.path.realpath(image)).parent)
    if not record.has_extents:
        return video
    extent = record.find_extent([PurePosixPath(frame.img).stem for frame in video.frames])
    return video.model_copy(update=extent.as_fields()) if extent else video


def _apply_record(video: Video, record: FolderRecord) -> Video:
    """Return `video` with the cuts and ends of `record`, translated from stems to frame names."""
    if not (record.cuts or record.inner_ends) and record.ends is None:
        return video
    name_by_stem = {PurePosixPath(frame.img).stem: frame.name for frame in video.frames}
    if record.ends is not None:
        ends = tuple(name_by_stem[stem] for stem in record.ends if stem in name_by_stem)
        video = video.model_copy(update={"ends": ends})
    inner = tuple(name_by_stem[stem] for stem in record.inner_ends if stem in name_by_stem)
    video = video.model_copy(update={"inner_ends": inner or None})
    return add_cuts(video, [name_by_stem[stem] for stem in record.cuts if stem in name_by_stem])


def copy_inherited_metadata(split: Split, copy: Split) -> Split:
    """Return `copy` with the cuts, ends, extents and selections of `split`.

    Both datasets have the same frames in the same order, perhaps under different names.
    """
    videos = []
    for video, copied_video in zip(split.videos, copy.videos, strict=True):
        new_names = {
            old.name: new.name for old, new in zip(video.frames, copied_video.frames, strict=True)
        }
        ends = None
        if video.ends is not None:
            ends = tuple(new_names[name] for name in video.ends if name in new_names)
        inner = tuple(new_names[name] for name in video.inner_ends or () if name in new_names)
        fields = {"cuts": video.cuts, "ends": ends, "inner_ends": inner or copied_video.inner_ends}
        fields |= video.extent.as_fields()
        videos.append(copied_video.model_copy(update=fields))
    return copy.model_copy(update={"videos": tuple(videos), "selections": split.selections})


def add_inner_ends(video: Video, root: str, neighbours: NeighbourIndex) -> Video:
    """Return `video` with the inner ends that the unlisted frames of its local folder show."""
    first, last = video.frames[0], video.frames[-1]
    if len(video.frames) == 1 and video.name == first.name:  # a still image
        return video
    inner = [
        frame.name
        for frame in (first, last)
        if frame.gt and neighbours.is_inner(Path(root, frame.img).as_posix())
    ]
    return video.mark_inner_ends(inner)


def add_cuts(video: Video, frame_names: Sequence[str]) -> Video:
    """Return `video` with further cuts at the named `frame_names`; unknown names are ignored."""
    if not frame_names:
        return video
    names = set(frame_names)
    positions = {index for index, frame in enumerate(video.frames) if frame.name in names}
    positions.discard(0)  # the start of a video is not a cut
    cuts = tuple(sorted(positions.union(video.cuts or ())))
    return video.model_copy(update={"cuts": cuts}) if positions else video
