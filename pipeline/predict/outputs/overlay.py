"""Draw a frame, its flow and its saliency maps side by side, with titles."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

import cv2
import numpy as np
from PIL import Image as PILImage
from PIL import ImageDraw, ImageFont

from vsodpipe.flows import Flow
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.io.image_arrays import Image
from vsodpipe.runtime.progress import escape_unprintable

MAX_WIDTH = 2576
"""Largest width of the image in pixels; larger panels are scaled down."""
MAX_HEIGHT = 1440
"""Its largest height."""
MIN_PANEL_SIDE = 256
"""Minimum of a panel's longer side in pixels, so that its title fits."""
GAP = 4
"""Pixels between panels."""
TITLE_HEIGHT = 36
"""Pixels of the strip with the title above each panel."""

_BACKGROUND_COLOUR = (22, 24, 28)
_TITLE_COLOUR = (238, 240, 243)
_NOTE_COLOUR = (150, 156, 165)
_OBJECT_COLOUR = np.array((255, 72, 50), np.float32)
"""Red for the salient object, visible on grass, water and sky."""
_OBJECT_OPACITY = 0.45
"""Share of that colour where the saliency is 1."""
_BACKGROUND_BRIGHTNESS = 0.55
"""Brightness where the saliency is 0."""


@dataclass(frozen=True)
class Grid:
    """Positions of the panels in an image, in pixels."""

    titles: tuple[str, ...]
    columns: int
    panel: tuple[int, int]
    """(height, width) of a panel."""
    bar: int
    """Height of the strip with the name above each panel."""

    @property
    def size(self) -> tuple[int, int]:
        """(height, width) of the whole image; both are even, as H.264 needs."""
        rows = -(-len(self.titles) // self.columns)
        height = rows * (self.bar + self.panel[0]) + (rows - 1) * GAP
        width = self.columns * self.panel[1] + (self.columns - 1) * GAP
        return height, width

    def locate_panel(self, number: int) -> tuple[int, int]:
        """Return (top, left) of the strip above a panel."""
        row, column = divmod(number, self.columns)
        return row * (self.bar + self.panel[0] + GAP), column * (self.panel[1] + GAP)


def make_grid(titles: Sequence[str], size: tuple[int, int]) -> Grid:
    """Return a grid with one panel per title, for frames of `size` (H, W).

    Up to three panels (six for portrait frames) are in one row, more are in two.
    """
    height, width = size
    count = len(titles)
    columns = count if count <= (3 if width > height else 6) else -(-count // 2)
    rows = -(-count // columns)
    bar = TITLE_HEIGHT
    scale = min(
        1.0,
        (MAX_WIDTH - (columns - 1) * GAP) / (columns * width),
        (MAX_HEIGHT - rows * bar - (rows - 1) * GAP) / (rows * height),
    )
    scale = max(scale, MIN_PANEL_SIDE / max(height, width)) if scale == 1.0 else scale
    panel = (_round_to_even(height * scale), _round_to_even(width * scale))
    return Grid(tuple(map(escape_unprintable, titles)), columns, panel, bar)


def _round_to_even(pixels: float) -> int:
    return max(2, 2 * round(pixels / 2))


class Canvas:
    """Draws the image for each frame of a video."""

    def __init__(self, grid: Grid) -> None:
        self.grid = grid
        self._font = ImageFont.load_default(size=20)
        blank = PILImage.new("RGB", grid.size[::-1], _BACKGROUND_COLOUR)
        draw = ImageDraw.Draw(blank)
        for number, title in enumerate(grid.titles):
            top, left = grid.locate_panel(number)
            text = self._shorten_title(draw, title, grid.panel[1] - 20)
            draw.text((left + 10, top + grid.bar // 2), text, _TITLE_COLOUR, self._font, "lm")
        self._blank = np.array(blank)
        self._note_right = grid.panel[1] - 10
        self._note_left = 10 + draw.textlength(grid.titles[0], self._font) + 20

    def _shorten_title(self, draw: ImageDraw.ImageDraw, title: str, width: int) -> str:
        """Shorten `title` to fit."""
        text = title
        while text and draw.textlength(text, self._font) > width:
            text = f"{text[:-2]}…" if len(text) > 2 else ""
        return text

    def draw_comparison(
        self, img: Image, flow: Image | Flow | None, maps: Sequence[Image], note: str
    ) -> Image:
        """Return the image of a frame, its flow and its maps, with `note` above the frame."""
        panel = self.grid.panel
        image = resize(img, panel)
        panels = [image]
        if flow is not None:
            panels.append(resize(to_flow_image(flow), panel))
        panels += [paint_saliency(image, resize(saliency, panel)) for saliency in maps]
        return self.draw(panels, note)

    def draw(self, panels: Sequence[Image], note: str) -> Image:
        """Return the image of all panels, uint8 RGB, with `note` above the first."""
        canvas = self._blank.copy()
        height, width = self.grid.panel
        for number, panel in enumerate(panels):
            top, left = self.grid.locate_panel(number)
            top += self.grid.bar
            canvas[top : top + height, left : left + width] = panel
        strip = PILImage.fromarray(canvas[: self.grid.bar, :width])
        draw = ImageDraw.Draw(strip)
        if draw.textlength(note, self._font) <= self._note_right - self._note_left:
            position = (self._note_right, self.grid.bar // 2)
            draw.text(position, note, _NOTE_COLOUR, self._font, "rm")
            canvas[: self.grid.bar, :width] = np.array(strip)
        return canvas


def to_flow_image(flow: Any) -> Image:
    """Return flow as a flow image, which it may be already."""
    return flow if flow.dtype == np.uint8 else flow_to_picture(flow)


def resize(image: Image, size: tuple[int, int]) -> Image:
    """Resize `image` to `size` (H, W)."""
    if image.shape[:2] == size:
        return image
    rule = cv2.INTER_AREA if size[0] < image.shape[0] else cv2.INTER_LINEAR
    return np.asarray(cv2.resize(image, size[::-1], interpolation=rule), np.uint8)


def paint_saliency(image: Image, saliency: Image) -> Image:
    """Return the frame (H, W, 3) dimmed, with the salient object of a map (H, W) in red."""
    light, colour = _make_lookup_tables()
    levels = cv2.merge([saliency] * 3)
    mixed = cv2.add(
        cv2.multiply(image, cv2.LUT(levels, light), scale=1 / 255), cv2.LUT(levels, colour)
    )
    result = np.asarray(mixed, np.uint8)
    mask = (saliency >= 128).astype(np.uint8)
    contours, _ = cv2.findContours(mask, cv2.RETR_LIST, cv2.CHAIN_APPROX_NONE)
    thick = max(1, round(max(saliency.shape) / 400))
    cv2.drawContours(result, contours, -1, (255, 255, 255), thick, cv2.LINE_AA)
    return result


@cache
def _make_lookup_tables() -> tuple[Image, Image]:
    """Return, by grey level of a map, how bright the frame stays and what red is added."""
    share = np.linspace(0, 1, 256)[None, :, None]
    light = (_BACKGROUND_BRIGHTNESS + (1 - _BACKGROUND_BRIGHTNESS) * share) * (
        1 - _OBJECT_OPACITY * share
    )
    return np.rint(255 * light).astype(np.uint8), np.rint(
        _OBJECT_OPACITY * share * _OBJECT_COLOUR
    ).astype(np.uint8)
