"""What the importers share: their settings, a frame to import, and the summary of the result."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets import user_maps
from vsodpipe.datasets.frame_selection import FrameSelection
from vsodpipe.datasets.masks.mask_options import MaskOptions, MaskReading
from vsodpipe.io import images


@dataclass(frozen=True, kw_only=True)
class ImportSettings(FrameSelection, MaskOptions):
    """How to import a dataset. A benchmark takes only `stride`, the reading and `force`.

    The stride is the distance between frame numbers, and by default that of the card.
    """

    maps: Sequence[str] = ()
    """Further maps of the frames, each as `KEY[:ROLE]=FOLDER`."""
    damaged: bool = False
    """Accept video files with corrupt frames."""
    remove: Sequence[str] = ()
    """Videos to take out of the dataset; `*` stands for any text."""
    confirm: Sequence[str] = ()
    """Videos whose labels are right, although they may have parted from their frames."""
    force: bool = False
    """Import all videos again, with the recorded settings."""

    @property
    def dropped_keys(self) -> set[str]:
        return user_maps.list_dropped_keys(self.masks, self.maps or ())

    def __post_init__(self) -> None:
        self.require_stride()
        # The command line gives a path and a list, which are compared with recorded values.
        object.__setattr__(self, "masks", None if self.masks is None else str(self.masks))
        reading = MaskReading(**self.reading_arguments)
        object.__setattr__(self, "classes", reading.classes)
        object.__setattr__(self, "void", reading.void)


class ImportCommand(NamedTuple):
    """Some sources of videos, with the settings that were given or recorded for them."""

    sources: Sequence[str]
    settings: ImportSettings
    typed: ImportSettings = ImportSettings()
    """The settings that the user has given."""


@dataclass(frozen=True, slots=True)
class ImportFrame:
    """A frame or still image to import."""

    img: Path
    masks: tuple[Path, ...] = ()
    """One mask, or one for each object; in FBMS, the mask and the index of its regions."""
    maps: Mapping[str, Path] = field(default_factory=dict)
    """Further files by kind, such as depth."""
    name: str = ""
    """The frame's name in the dataset; by default the stem of `img`."""
    object_ids: tuple[int, ...] = ()
    """The ID of the object in each of the `masks`, if a pattern gives it."""
    is_empty: bool = False
    """Whether to write an empty mask for this frame, which has no `masks`."""

    @property
    def stem(self) -> str:
        """The name of its files in the dataset, without their suffix."""
        return self.name or self.img.stem

    def describe_size_mismatch(self) -> str | None:
        """Describe a mask that differs in size from the frame; None if there is none."""
        masks = [mask for mask in self.masks if mask.suffix != ".dat"]  # FBMS's index
        height, width = images.image_size(self.img) if masks else (0, 0)
        for mask in masks:
            mask_height, mask_width = images.image_size(mask)
            if (mask_height, mask_width) != (height, width):
                return (
                    f"{mask}: mask of {mask_width}x{mask_height} for a frame of "
                    f"{width}x{height} ({self.img})"
                )
        return None


@dataclass(frozen=True)
class ImportedDataset:
    """An imported dataset."""

    dataset: str
    folder: Path
    videos: int
    """0 for still images."""
    frames: int
    notes: tuple[str, ...]
    """Differences from the card, and what was assumed."""
    written: tuple[str, ...] = field(default=(), compare=False)
    """The videos of this import."""
    added: tuple[str, ...] = field(default=(), compare=False)
    """The `written` videos that the dataset did not have before."""
    changes: Mapping[str, Sequence[str]] | None = field(default=None, compare=False)
    """The `new`, `changed` and `removed` videos of an update; None for a first import."""


DEFAULT_SETTINGS = ImportSettings()
