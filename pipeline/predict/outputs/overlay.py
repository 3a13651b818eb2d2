"""Draw a frame, its flow and its saliency maps side by side, with titles."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

import cv2
import numpy as np
from PIL import Image as Pictures
from PIL import ImageDraw, ImageFont

from vsodpipe.flows import Flow
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.io.memory import Image
from vsodpipe.runtime.progress import printable

WIDEST, HIGHEST = 2576, 1440
"""Maximum size of the picture in pixels; larger panels are scaled down."""
SMALLEST = 256
"""Minimum of a panel's longer side in pixels, so that its title fits."""
GAP = 4
"""Pixels between panels."""

_PAPER, _INK, _SOFT_INK = (22, 24, 28), (238, 240, 243), (150, 156, 165)
_COLOUR = np.array((255, 72, 50), np.float32)
"""Red for the salient object, visible on grass, water and sky."""
_TINT = 0.45
"""Share of that colour where the saliency is 1."""
_DIM = 0.55
"""Brightness where the saliency is 0."""


@dataclass(frozen=True)
class Grid:
    """Positions of the panels in a picture, in pixels."""

    titles: tuple[str, ...]
    columns: int
    panel: tuple[int, int]
    """(height, width) of a panel."""
    bar: int
    """Height of the strip with the name above each panel."""

    @property
    def size(self) -> tuple[int, int]:
        """(height, width) of the whole picture; both are even, as H.264 needs."""
        rows = -(-len(self.titles) // self.columns)
        height = rows * (self.bar + self.panel[0]) + (rows - 1) * GAP
        width = self.columns * self.panel[1] + (self.columns - 1) * GAP
        return height, width

    def corner(self, number: int) -> tuple[int, int]:
        """Return (top, left) of the strip above a panel."""
        row, column = divmod(number, self.columns)
        return row * (self.bar + self.panel[0] + GAP), column * (self.panel[1] + GAP)


def grid(titles: Sequence[str], size: tuple[int, int]) -> Grid:
    """Return a grid with one panel per title, for frames of `size` (H, W).

    Up to three panels (six for portrait frames) are in one row, more are in two.
    """
    height, width = size
    count = len(titles)
    columns = count if count <= (3 if width > height else 6) else -(-count // 2)
    rows = -(-count // columns)
    bar = 36
    scale = min(
        1.0,
        (WIDEST - (columns - 1) * GAP) / (columns * width),
        (HIGHEST - rows * bar - (rows - 1) * GAP) / (rows * height),
    )
    scale = max(scale, SMALLEST / max(height, width)) if scale == 1.0 else scale
    panel = (_even(height * scale), _even(width * scale))
    return Grid(tuple(map(printable, titles)), columns, panel, bar)


def _even(pixels: float) -> int:
    return max(2, 2 * round(pixels / 2))


class Canvas:
    """Draws the picture for each frame of a video."""

    def __init__(self, grid: Grid) -> None:
        self.grid = grid
        self._font = ImageFont.load_default(size=20)
        blank = Pictures.new("RGB", grid.size[::-1], _PAPER)
        draw = ImageDraw.Draw(blank)
        for number, title in enumerate(grid.titles):
            top, left = grid.corner(number)
            text = self._fitted(draw, title, grid.panel[1] - 20)
            draw.text((left + 10, top + grid.bar // 2), text, _INK, self._font, "lm")
        self._blank = np.array(blank)
        self._note_right = grid.panel[1] - 10
        self._note_left = 10 + draw.textlength(grid.titles[0], self._font) + 20

    def _fitted(self, draw: ImageDraw.ImageDraw, title: str, width: int) -> str:
        """Shorten `title` to fit."""
        text = title
        while text and draw.textlength(text, self._font) > width:
            text = f"{text[:-2]}…" if len(text) > 2 else ""
        return text

    def compare(
        self, img: Image, flow: Image | Flow | None, maps: Sequence[Image], note: str
    ) -> Image:
        """Return the picture of a frame, its flow and its maps, with `note` above the frame."""
        panel = self.grid.panel
        image = scaled(img, panel)
        panels = [image]
        if flow is not None:
            panels.append(scaled(flow_panel(flow), panel))
        panels += [painted(image, scaled(saliency, panel)) for saliency in maps]
        return self.draw(panels, note)

    def draw(self, panels: Sequence[Image], note: str) -> Image:
        """Return the picture of all panels, uint8 RGB, with `note` above the first."""
        picture = self._blank.copy()
        height, width = self.grid.panel
        for number, panel in enumerate(panels):
            top, left = self.grid.corner(number)
            top += self.grid.bar
            picture[top : top + height, left : left + width] = panel
        strip = Pictures.fromarray(picture[: self.grid.bar, :width])
        draw = ImageDraw.Draw(strip)
        if draw.textlength(note, self._font) <= self._note_right - self._note_left:
            place = (self._note_right, self.grid.bar // 2)
            draw.text(place, note, _SOFT_INK, self._font, "rm")
            picture[: self.grid.bar, :width] = np.array(strip)
        return picture


def flow_panel(flow: Any) -> Image:
    """Return flow as a colour picture, which it may be already."""
    return flow if flow.dtype == np.uint8 else flow_to_picture(flow)


def scaled(image: Image, size: tuple[int, int]) -> Image:
    """Resize `image` to `size` (H, W)."""
    if image.shape[:2] == size:
        return image
    rule = cv2.INTER_AREA if size[0] < image.shape[0] else cv2.INTER_LINEAR
    return np.asarray(cv2.resize(image, size[::-1], interpolation=rule), np.uint8)


def painted(image: Image, saliency: Image) -> Image:
    """Return the frame (H, W, 3) dimmed, with the salient object of a map (H, W) in red."""
    light, colour = _tables()
    levels = cv2.merge([saliency] * 3)
    mixed = cv2.add(
        cv2.multiply(image, cv2.LUT(levels, light), scale=1 / 255), cv2.LUT(levels, colour)
    )
    result = np.asarray(mixed, np.uint8)
    mask = (saliency >= 128).astype(np.uint8)
    outlines, _ = cv2.findContours(mask, cv2.RETR_LIST, cv2.CHAIN_APPROX_NONE)
    thick = max(1, round(max(saliency.shape) / 400))
    cv2.drawContours(result, outlines, -1, (255, 255, 255), thick, cv2.LINE_AA)
    return result


@cache
def _tables() -> tuple[Image, Image]:
    """Return, by grey level of a map, how bright the frame stays and what red is added."""
    share = np.linspace(0, 1, 256)[None, :, None]
    light = (_DIM + (1 - _DIM) * share) * (1 - _TINT * share)
    return np.rint(255 * light).astype(np.uint8), np.rint(_TINT * share * _COLOUR).astype(np.uint8)
