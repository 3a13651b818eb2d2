"""The folder layouts that published code expects, loaded from `layouts.toml` into `LAYOUTS`.

A `Layout` has a `PathScheme` for each kind of dataset, with path patterns such as
`{set}/RGB/{video}/{frame}.jpg`. `{set}` is the folder of a dataset, `{video}` (with `{class}`, if
any) the name of a video, and `{frame}` a file's stem. "The loader" is the data loader of the
published code. `vsodpipe manifest` reads these layouts, and `vsodpipe export` writes them.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from pydantic import ConfigDict, TypeAdapter, with_config

from vsodpipe.io.text import read_toml

MaskReading = Literal["grey", "indices"]
"""How a loader reads a mask. grey: as 8-bit grey levels, of which white is the foreground.
indices: as palette indices, of which 0 is the background and 255 void."""


@with_config(ConfigDict(extra="forbid"))
@dataclass(frozen=True, slots=True)
class PathScheme:
    """Where a layout keeps one kind of dataset, such as training videos, and what it requires."""

    img: str
    """The path pattern of the images. `gt` and `flow` are those of masks and flow images."""
    gt: str
    masks: MaskReading
    flow: str | None = None
    maps: Mapping[str, str] = field(default_factory=dict)
    """The patterns of further files that every frame has, by kind."""
    stills: bool = False
    """Whether the scheme is for still images instead of videos."""
    train: bool | None = None
    """True if the scheme is only for training sets, False if only for others, None if for all."""
    folders: Mapping[str, str] = field(default_factory=dict)
    """Dataset -> folder name for `{set}`, where that is neither the dataset's nor the card's."""
    full_names: bool = False
    """`{set}` is the full name (DAVIS_train), not that of the card (DAVIS)."""
    only_listed: bool = False
    """The scheme applies only to the datasets in `folders`."""
    numbered: bool = False
    """Files are named VIDEO_NUMBER even in a folder per video."""
    bare_numbers: bool = False
    """The loader opens each frame by its number alone, with five digits."""
    every_mask: bool = True
    """The loader needs a mask for every frame."""
    min_frames: int = 1
    """The loader fails on a video with fewer frames."""
    rows: str | None = None
    """The path pattern of a txt file whose rows `img gt flow` define the dataset, if any."""
    lists: Mapping[str, str] = field(default_factory=dict)
    """Split -> file with its list of videos."""
    still_copies: tuple[str, str] | None = None
    """Patterns (img, gt), if the loader expects each video frame among the still images, too."""
    has_video_frames: bool = False
    """The folder mixes still images and video frames."""
    note: str | None = None
    """Note shown after an export."""

    @property
    def is_flat(self) -> bool:
        """Whether all videos share one folder, with files named VIDEO_NUMBER."""
        return not self.stills and "{video}" not in self.img

    def patterns(self) -> dict[str, str]:
        """Return the patterns of all file kinds."""
        patterns = {"img": self.img, "gt": self.gt}
        if self.flow:
            patterns["flow"] = self.flow
        patterns.update(self.maps)
        return patterns


@with_config(ConfigDict(extra="forbid"))
@dataclass(frozen=True, slots=True)
class Layout:
    """The layout of one code base. A dataset is exported by the first scheme that fits."""

    title: str
    example: str
    """Example paths for error messages."""
    schemes: tuple[PathScheme, ...]
    forbidden_in_videos: str = ""
    """Characters that the loader does not support in video names."""
    forbidden_in_frames: str = ""
    """Characters that the loader does not support in file names."""
    why_forbidden: str = ""
    """Why the loader does not support these characters, for the note about renamed videos."""
    lists_all_files: bool = False
    """The loader takes every file in a folder of frames for a frame, even a hidden one."""


_TABLE = read_toml(Path(__file__).with_name("layouts.toml"))
LAYOUTS = TypeAdapter(dict[str, Layout]).validate_python(_TABLE["layouts"])
ALIASES: dict[str, list[str]] = _TABLE["aliases"]
"""A folder name in published code -> the datasets that such a folder can contain."""
