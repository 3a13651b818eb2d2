"""The manifest format.

A `Manifest` has a `Split` for each dataset, such as DAVIS_train. A split has `Video`s, and each
`Frame` of a video has a file path for each kind, such as img, gt or flow. Paths are relative to a
root: a folder, a URL or a store. A `CompactManifest` names ranges of frames in stores instead.

Manifests may come from strangers, so their sizes, names and paths are validated (see
`validation.py`). `source.py` reads them.
"""

import json
from abc import abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field
from itertools import compress
from typing import TYPE_CHECKING, Annotated, Any, Literal, Self

import numpy as np
from numpy.typing import NDArray
from pydantic import (
    AfterValidator,
    BaseModel,
    ConfigDict,
    FailFast,
    Field,
    SerializerFunctionWrapHandler,
    TypeAdapter,
    field_serializer,
    model_validator,
)
from pydantic.dataclasses import dataclass as pydantic_dataclass

from vsodpipe import arrays
from vsodpipe.datasets.masks.class_values import recall_reading
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.text import LIST_SUFFIXES, make_name_key, shown
from vsodpipe.io.validation import check_plain_text, check_single_name
from vsodpipe.manifest import ranges
from vsodpipe.manifest.arguments import SelectionArguments, parse_old_command
from vsodpipe.manifest.extent import Extent, Span, measure_span
from vsodpipe.manifest.validation import check_inside_root, require_unique

_FIELDS = ("img", "gt", "flow", "depth", "thermal")
"""The files that are fields of a frame in the format; all others are among its `maps`."""
MANIFEST_SUFFIXES = (".json", *LIST_SUFFIXES)
"""Endings of the files that list frames."""
MAX_BYTES = 2**29
"""Maximum size of a manifest in bytes, about 2.5 million rows."""

REWRITE = "Write the manifest again, with the command that made it."
"""The remedy if the command is unknown. A plain `vsodpipe manifest` rewrites no selection."""


def _check_map_kind(kind: str) -> str:
    if kind in _FIELDS or not arrays.is_map_kind(kind):
        raise ValueError(f"{shown(kind)} is not the kind of a map, such as edge.mask")
    return kind


Text = Annotated[str, AfterValidator(check_plain_text)]
InsidePath = Annotated[Text, AfterValidator(check_inside_root)]
Name = Annotated[Text, AfterValidator(check_single_name), AfterValidator(make_name_key)]
MapKind = Annotated[str, AfterValidator(_check_map_kind)]
Pixels = Annotated[int, Field(gt=0, le=images.MAX_PIXELS)]
Fingerprint = Annotated[str, Field(pattern=r"^[0-9a-f]{16}$")]
Row = Annotated[int, Field(ge=0, lt=2**31)]
Positions = Annotated[str, Field(pattern=ranges.PATTERN)]
FlowRecord = Annotated[
    dict[str, Any],
    AfterValidator(flow_record.validate_metadata),
    Field(json_schema_extra={"required": ["fingerprint"]}),
]
MaskEncodingText = Annotated[str, AfterValidator(lambda text: str(MaskEncoding.parse(text)))]


class _StrictModel(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


# there can be millions: slots take a third of the memory of a BaseModel
@pydantic_dataclass(config=ConfigDict(extra="forbid"), slots=True, frozen=True, kw_only=True)
class Frame:
    """One frame; paths are relative to the root of the manifest."""

    name: Name
    img: InsidePath
    gt: InsidePath | None = None
    flow: InsidePath | None = None
    depth: InsidePath | None = None
    thermal: InsidePath | None = None
    maps: dict[MapKind, InsidePath] | None = field(default=None, hash=False)
    """Further files by kind: built-in maps, as `object_ids`, and user-defined, as `edge.mask`."""

    @classmethod
    def from_files(cls, name: str, files: Mapping[str, str]) -> Frame:
        """Return the frame that has these `files`, by kind."""
        return cls(**arrange_fields(name, files))

    @property
    def has_image(self) -> bool:
        """False if the mask stands in for the image, as for `eval --truth`."""
        return self.img != self.gt

    def get_file(self, kind: str) -> str | None:
        """Return the path of the frame's file of this kind, or None."""
        return getattr(self, kind) if kind in _FIELDS else (self.maps or {}).get(kind)

    def files(self) -> dict[str, str]:
        """Return the paths of the frame's files by kind."""
        fields = {kind: path for kind in _FIELDS if (path := getattr(self, kind)) is not None}
        return fields | self.maps if self.maps else fields


def arrange_fields(name: str, files: Mapping[str, str]) -> dict[str, Any]:
    """Return the keyword arguments of `Frame` for a frame's `name` and its paths by kind.

    Kinds that are not fields of `Frame` are nested under "maps".
    """
    row: dict[str, Any] = {"name": name}
    for kind, path in files.items():
        if kind in _FIELDS:
            row[kind] = path
        else:
            row.setdefault("maps", {})[kind] = path
    return row


class FrameColumns(Sequence[Frame]):
    """A lazy sequence of frames, for stores with millions: a `Frame` is created on access."""

    __slots__ = ()

    @abstractmethod
    def list_names(self) -> list[str]:
        """See `Video.list_names`."""

    @abstractmethod
    def list_present(self, kind: str) -> NDArray[np.bool_]:
        """See `Video.list_present`."""

    @abstractmethod
    def list_kinds(self) -> tuple[str, ...]:
        """See `Video.list_kinds`."""

    @abstractmethod
    def list_rows(self) -> list[dict[str, Any]]:
        """Return the fields of each frame that are not None."""

    @abstractmethod
    def select(self, positions: Sequence[int]) -> Self:
        """Return the frames at these `positions`."""


if TYPE_CHECKING:  # `model_copy` may put in `FrameColumns`
    Frames = Sequence[Frame]
else:
    Frames = Annotated[tuple[Frame, ...], FailFast(), Field(min_length=1), require_unique("name")]


class Video(_StrictModel):
    """A video: native (height, width) in pixels and its frames in order."""

    name: Name
    size: tuple[Pixels, Pixels]
    contents: dict[str, Text] | None = None
    """Fingerprints of the files by kind (`img`, `gt`, `flow`), when the manifest was written."""
    cuts: tuple[Annotated[int, Field(gt=0)], ...] | None = None
    """Positions of the frames that begin a new shot; absent if they were not searched for."""
    ends: tuple[Name, ...] | None = None
    """In a selection: names of the original video's first and last annotated frame, if kept."""
    inner_ends: tuple[Name, ...] | None = None
    """Those of its first and last mask that lie in the middle of the original video, if any."""
    recording: Text | None = None
    """For a segment: the name of its recording. Code reads this and the next two as `extent`."""
    span: Span | None = None
    """For a segment: the number of its first frame in the recording, and that after its last."""
    recording_checksum: Text | None = None
    fingerprint: Fingerprint | None = None
    """In a store: a hash of the whole video, which tells whether an update has changed it."""
    row: Row | None = None
    """In a store: where the video began when the manifest was written, which fixes the shuffle."""
    frames: Frames

    @property
    def extent(self) -> Extent:
        """Its recording and its range of frames there."""
        if self.recording is None:
            return Extent(self.name)
        # Earlier releases have saved no span, but the frames of a segment keep their numbers.
        span = self.span or measure_span(self.list_names())
        return Extent(self.recording, span, self.recording_checksum)

    def list_names(self) -> list[str]:
        """Return the frame names in order."""
        if isinstance(self.frames, FrameColumns):
            return self.frames.list_names()
        return [frame.name for frame in self.frames]

    def list_present(self, kind: str) -> NDArray[np.bool_]:
        """Return whether each frame has a file of this kind."""
        if isinstance(self.frames, FrameColumns):
            return self.frames.list_present(kind)
        return np.array([frame.get_file(kind) is not None for frame in self.frames], bool)

    def list_kinds(self) -> tuple[str, ...]:
        """Return the kinds of files that at least one frame has."""
        if isinstance(self.frames, FrameColumns):
            return self.frames.list_kinds()
        return arrays.sort_names(kind for frame in self.frames for kind in frame.files())

    def keep_frames(self, positions: Sequence[int]) -> Self:
        """Return a copy with only the frames at `positions`. The caller updates cuts and ends."""
        if isinstance(self.frames, FrameColumns):
            return self.model_copy(update={"frames": self.frames.select(positions)})
        return self.model_copy(update={"frames": tuple(self.frames[n] for n in positions)})

    @field_serializer("frames", mode="wrap")
    def _dump_frames(self, frames: Sequence[Frame], dump: SerializerFunctionWrapHandler) -> Any:
        return frames.list_rows() if isinstance(frames, FrameColumns) else dump(frames)

    def list_ends(self) -> tuple[str, ...]:
        """Return the names of the first and last annotated frame, which some protocols skip.

        In a selection, these are the ends of the original video, as far as they were selected.
        """
        if self.ends is not None:
            return self.ends
        annotated = list(compress(self.list_names(), self.list_present("gt")))
        return tuple(dict.fromkeys(annotated[:1] + annotated[-1:]))

    def list_inner_ends(self) -> tuple[str, ...]:
        """Return those of `list_ends` that are not the first or last frame of the video."""
        names = self.list_names()
        outer = {names[0], names[-1]}.difference(self.inner_ends or ())
        return tuple(name for name in self.list_ends() if name not in outer)

    def mark_inner_ends(self, names: Sequence[str]) -> Self:
        """Return a copy that knows these frames to be in the middle of the original video."""
        inner_ends = tuple(dict.fromkeys((*(self.inner_ends or ()), *names)))
        return self.model_copy(update={"inner_ends": inner_ends or None})

    @model_validator(mode="after")
    def _check_cuts(self) -> Self:
        if self.cuts and (
            self.cuts[-1] >= len(self.frames) or [*self.cuts] != sorted({*self.cuts})
        ):
            raise ValueError("cuts: expected ascending positions of frames")
        return self


@pydantic_dataclass(config=ConfigDict(extra="forbid"), slots=True, frozen=True, kw_only=True)
class VideoReference:
    """A video of a store. `ranges` are the positions of its frames there, as in `0-49 52 60-99`."""

    name: Name
    ranges: Annotated[Positions, Field(min_length=1)]
    cuts: Positions | None = None
    """Positions of the frames that begin a new shot, counted among the referenced frames."""
    ends: tuple[Name, ...] | None = None
    inner_ends: tuple[Name, ...] | None = None
    recording: Text | None = None
    """For a segment: the name of its recording, which outlasts the segment in the store."""
    fingerprint: Fingerprint | None = None
    row: Row | None = None


class Selection(_StrictModel):
    """A step that has selected frames or videos of a dataset."""

    where: Text | None = None
    """An expression of `--where`."""
    option: Text | None = None
    """Any other option, such as `--sample 2 --seed 0`."""
    thresholds: dict[Text, Annotated[float, Field(allow_inf_nan=False)]] = {}
    """The values of the quantiles in `where`, such as `p10 of motion`."""
    of_frames: Annotated[int, Field(gt=0)]
    """Number of frames before this step."""


# The fields that `Split` and `CompactSplit` share.
class _SplitHead(_StrictModel):
    dataset: Name
    split: Text | None = None
    """Such as train, val or test."""
    origin: Name | None = None
    """The dataset that the videos came from, if its name differs, as after `--hold-out`."""
    root: Text | None = None
    """Overrides the manifest's `root` for this dataset, and has the same form."""
    store: Fingerprint | None = None
    """The fingerprint of the store, if this dataset's `root` is a store."""
    arrays: tuple[Text, ...] | None = None
    """In a store: the arrays that it had when the manifest was written."""
    flow: FlowRecord | None = None
    masks: MaskEncodingText | None = None
    """How masks are read, such as `grey background=0 foreground=255`; if absent, it is detected."""
    reading: MaskReading | None = None
    """The options that have chosen `masks`, which an update keeps; absent if there were none."""
    files: Text | None = None
    """A hash of the file names in the dataset's folder; absent for lists, layouts and stores."""
    weight: Annotated[float, Field(gt=0, allow_inf_nan=False)] | None = None
    """Sampling weight: average number of times a sample is used per epoch (default: 1)."""
    selections: tuple[Selection, ...] | None = None
    """The filters that its frames have passed, in order; absent if there were none."""

    @model_validator(mode="after")
    def _check_store(self) -> Self:
        if self.store is not None and self.root is None:
            raise ValueError("store: expected a root, the path or URL of the store")
        return self

    @property
    def chosen_reading(self) -> MaskReading:
        """The options for its masks, also if an earlier version has written the manifest."""
        return self.reading or recall_reading(self.masks)

    @property
    def original_name(self) -> str:
        """The name of the whole dataset that the videos came from."""
        return self.origin or self.dataset

    @property
    def is_filtered(self) -> bool:
        """Whether `--where` has selected its frames."""
        return any(selection.where is not None for selection in self.selections or ())


class Split(_SplitHead):
    """One dataset of the manifest, such as DAVIS_train, with the metadata of its flow."""

    videos: Annotated[tuple[Video, ...], FailFast(), Field(min_length=1), require_unique("name")]

    @property
    def frames(self) -> int:
        """Number of frames of all videos."""
        return sum(len(video.frames) for video in self.videos)

    @property
    def stated_encoding(self) -> MaskEncoding:
        """The mask encoding in the manifest, by default white on black. No mask is opened."""
        return MaskEncoding.parse(self.masks) if self.masks else WHITE_ON_BLACK

    def list_kinds(self) -> tuple[str, ...]:
        """Return the kinds of files that at least one frame has."""
        return arrays.sort_names(kind for video in self.videos for kind in video.list_kinds())

    def has_any(self, kind: str) -> bool:
        """Return whether a frame has a file of this kind."""
        return any(video.list_present(kind).any() for video in self.videos)

    @property
    def is_still(self) -> bool:
        """Whether the dataset has still images: videos of one frame, with no or zero flow."""
        has_motion = self.flow is not None and self.flow.get("tail") != "zero"
        return not has_motion and all(len(video.frames) == 1 for video in self.videos)


class CompactSplit(_SplitHead):
    """A dataset that may refer to the videos of its store, instead of listing their frames."""

    videos: Annotated[
        tuple[VideoReference | Video, ...], FailFast(), Field(min_length=1), require_unique("name")
    ]

    @property
    def frames(self) -> int:
        """Number of frames of all videos."""
        return sum(
            len(video.frames) if isinstance(video, Video) else ranges.count_positions(video.ranges)
            for video in self.videos
        )


# The fields that `Manifest` and `CompactManifest` share.
class _ManifestHead(_StrictModel):
    version: int
    name: Name
    root: Text
    store: Fingerprint | None = None
    """If `root` is a store, its fingerprint. Paths then name its frames: VIDEO/KIND/FRAME.png."""
    made_by: Text | None = None
    """The command that made a selection or mixture; absent for complete datasets."""
    made_with: SelectionArguments | None = None
    """The arguments of that command; absent in the manifests of earlier releases."""
    converted_by: Text | None = None
    """The commands that converted txt lists into this manifest."""

    @property
    def arguments(self) -> SelectionArguments | None:
        """The arguments that made a selection, also if an earlier release has written it."""
        return self.made_with or parse_old_command(self.made_by)


class Manifest(_ManifestHead):
    """The whole manifest; `root` is relative to the manifest's own file, or absolute, or a URL."""

    version: Literal[1] = 1
    datasets: Annotated[
        tuple[Split, ...], FailFast(), Field(min_length=1), require_unique("dataset")
    ]

    def updated(self, values: Callable[[Split], dict[str, Any]]) -> Self:
        """Return a copy in which each dataset has the fields that `values(split)` returns."""
        splits = (split.model_copy(update=values(split)) for split in self.datasets)
        return self.model_copy(update={"datasets": tuple(splits)})


class CompactManifest(_ManifestHead):
    """A manifest that would be too large in version 1; its stores have the names of the frames."""

    version: Literal[2]
    datasets: Annotated[
        tuple[CompactSplit, ...], FailFast(), Field(min_length=1), require_unique("dataset")
    ]


Outline = Manifest | CompactManifest
"""A manifest as saved, in either version. It names datasets and videos, but perhaps no frames."""


def dump(manifest: Outline) -> bytes:
    """Return `manifest` as the bytes of its JSON file."""
    return TypeAdapter(type(manifest)).dump_json(manifest, exclude_none=True, indent=1) + b"\n"


def schema() -> str:
    """Return the JSON Schema of a manifest; `python -m vsodpipe.manifest.schema` prints it."""
    return json.dumps(TypeAdapter(Outline).json_schema(), indent=1) + "\n"


if __name__ == "__main__":
    print(schema(), end="")
