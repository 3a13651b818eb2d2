"""The options that decide which flow is computed, and the file formats in which it is stored."""

from dataclasses import dataclass
from typing import Literal, get_args

from vsodpipe.errors import UsageError, unknown
from vsodpipe.flows import DIRECTIONS

JPEG_QUALITY = 95
VECTORS = "vectors"
"""What users call the format that has the key `raw`."""

Tail = Literal["backward", "repeat", "zero", "none"]
Cuts = Literal["auto", "none"]
Way = Literal["forward", "backward"]


@dataclass(frozen=True)
class FlowFormat:
    """Name and location of a file format."""

    folder_suffix: str
    """Suffix of the FLOW folder; empty for flow images."""
    extension: str
    """File extension; empty if all frames are in one store."""
    description: str
    """The description of the format that is saved in flow.json."""

    @property
    def is_flow_image(self) -> bool:
        """Whether the format stores flow images, not vectors."""
        return not self.folder_suffix


FLOW_FORMATS = {
    "jpg": FlowFormat("", ".jpg", f"jpeg {JPEG_QUALITY} 4:4:4"),
    "png": FlowFormat("", ".png", "png"),
    "flo": FlowFormat("_FLO", ".flo", "flo float32"),
    "kitti": FlowFormat("_KITTI", ".png", "kitti png 16 bit, 1/64 px"),
    "raw": FlowFormat("_RAW", "", "zarr int16, 1/64 px"),
}
"""The formats of flow."""

SIXTEEN_BIT_FORMATS = ("kitti", "raw")
"""The formats that hold motion only up to 512 px."""
OCCLUSION = "occlusion"
OUTPUT_FORMATS = {
    **FLOW_FORMATS,
    OCCLUSION: FlowFormat("_OCCLUSION", ".png", "occlusion png, 255 = occluded"),
}
"""Everything that `vsodpipe flow` can write."""


def get_display_name(key: str) -> str:
    """Return what help and messages call the format with this `key`."""
    return VECTORS if key == "raw" else key


@dataclass(frozen=True)
class FlowOptions:
    """What to compute and how to write it. Raises UsageError for invalid values."""

    tail: Tail = "backward"
    """Flow of frames that have no target frame: `backward` (to the previous frame), `repeat`
    (the nearest flow), `zero` or `none`."""
    colour: str = "frame"
    """Where colours saturate: at the largest motion of the `frame` or `video`, or `radius:N` px."""
    formats: tuple[str, ...] = ("jpg",)
    """File formats: `jpg` or `png` (the flow image), `flo`, `kitti`, `vectors` (kept as `raw`)."""
    direction: str = "forward"
    """`forward` (t to t+gap), `backward` (t to t-gap) or `both`."""
    gap: int = 1
    """Distance between the two frames of a pair."""
    occlusion: bool = False
    """Whether to write occlusion masks, too."""
    cuts: Cuts | None = None
    """Whether cuts are detected, and recorded beside the flow; by default as for existing flow."""

    def __post_init__(self) -> None:
        keys = tuple("raw" if form == VECTORS else form for form in self.formats)
        object.__setattr__(self, "formats", keys)
        names = [get_display_name(form) for form in keys]
        known_names = [get_display_name(form) for form in FLOW_FORMATS]
        if self.tail not in get_args(Tail):
            raise unknown("tail rule", self.tail, get_args(Tail))
        if self.direction not in DIRECTIONS:
            raise unknown("flow direction", self.direction, DIRECTIONS)
        for name in names:
            if name not in known_names:
                raise unknown("flow format", name, known_names)
        self.parse_radius()  # raises for an invalid colour rule
        if not self.formats or len(set(self.formats)) < len(self.formats):
            formats = ", ".join(names)
            raise UsageError(f"expected one or more flow formats, none twice, got {formats!r}.")
        if sum(FLOW_FORMATS[form].is_flow_image for form in self.formats) > 1:
            raise UsageError("flow images are either jpg or png. Choose one.")
        if self.gap < 1:
            raise UsageError(f"expected a gap of 1 frame or more, got {self.gap}.")

    def parse_radius(self) -> float | None:
        """Return N of `radius:N`; None for the other rules."""
        if self.colour in ("frame", "video"):
            return None
        rule, _, number = self.colour.partition(":")
        try:
            radius = float(number)
        except ValueError:
            radius = 0.0
        if rule != "radius" or not 0 < radius < float("inf"):
            raise UsageError(
                f"unknown colour rule {self.colour!r}. Known: frame, video, radius:N (px)."
            )
        return radius

    @property
    def engine_files(self) -> dict[str, str]:
        """Engine options that name a file, for flow.json. Empty here; see `EngineOptions`."""
        return {}

    @property
    def is_flow_image(self) -> bool:
        """Whether the first format is a flow image, not vectors."""
        return FLOW_FORMATS[self.formats[0]].is_flow_image

    @property
    def output_forms(self) -> tuple[str, ...]:
        """The format keys to write, in the order flow images, vectors, occlusion masks."""
        forms = sorted(self.formats, key=lambda form: not FLOW_FORMATS[form].is_flow_image)
        return (*forms, OCCLUSION) if self.occlusion else tuple(forms)

    @property
    def directions(self) -> tuple[Way, ...]:
        """The directions to compute."""
        ways: tuple[Way, ...] = get_args(Way)
        return tuple(way for way in ways if self.direction in (way, "both"))
