"""Render the figures of the documentation from videos of DAVIS:

    python docs/make_figures.py ~/Downloads/DAVIS [WEIGHTS OF RAFT-SMALL]

`overview.webp` has a frame, its RAFT flow and its ground truth.
`result.webp` has frames, their optical flow, and the segmentation by `objects`;
`failures.webp` shows where it fails.
"""

import sys
from itertools import islice
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image

import vsodpipe as vp
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.predict.outputs.overlay import paint_saliency

RgbImage = NDArray[np.uint8]
"""(H, W, 3) RGB."""

OVERVIEW = ("horsejump-high", 20)
RESULTS = {"car-shadow": 20, "dog": 20}
FAILURES = {"motocross-jump": 18, "kite-surf": 20, "bmx-trees": 40}
"""Video -> frame."""
CONTEXT_FRAMES = 14
"""Frames before and after it that are part of the network's input."""
PANEL_SIZE = (400, 225)
"""Width and height of one panel, in pixels."""
GAP = 6
"""Distance between two panels, in pixels."""


def main(davis: Path, weights: str | None = None) -> None:
    save_figure("overview", render_overview(davis, weights))
    predict = vp.Predictor()
    videos = davis / "JPEGImages/480p"
    for name, frames in (("result", RESULTS), ("failures", FAILURES)):
        rows = [render_row(predict, videos / video, number) for video, number in frames.items()]
        save_figure(name, join_images(rows, axis=0))


def save_figure(name: str, figure: RgbImage) -> None:
    """Write a figure beside the pages."""
    Image.fromarray(figure).save(Path(__file__).parent / f"{name}.webp", quality=80, method=6)


def render_overview(davis: Path, weights: str | None) -> RgbImage:
    """Return the three columns of a manifest: a frame, its flow and its ground truth."""
    video, number = OVERVIEW
    pair = list(islice(vp.read_frames(davis / "JPEGImages/480p" / video), number, number + 2))
    options = {"weights": weights} if weights else {}
    flow = list(vp.optical_flow(pair, engine="raft_small", **options))[0]
    mask = cv2.imread(f"{davis}/Annotations/480p/{video}/{number:05d}.png")
    return join_panels((pair[0], flow_to_picture(flow), mask))


def render_row(predict: vp.Predictor, video: Path, number: int) -> RgbImage:
    """Return a frame, its flow, and the frame with the object tinted."""
    centre = CONTEXT_FRAMES
    clip = list(islice(vp.read_frames(video), number - centre, number + centre + 1))
    flow = list(vp.optical_flow(clip[centre : centre + 2], engine="dis"))[0]
    saliency = np.rint(255 * list(predict(clip))[centre]).astype(np.uint8)
    frame = clip[centre]
    return join_panels((frame, flow_to_picture(flow), paint_saliency(frame, saliency)))


def join_panels(panels: tuple[RgbImage, ...]) -> RgbImage:
    """Return the images side by side, each at PANEL_SIZE."""
    small = [cv2.resize(panel, PANEL_SIZE, interpolation=cv2.INTER_AREA) for panel in panels]
    return join_images([np.uint8(panel) for panel in small], axis=1)


def join_images(images: list[RgbImage], axis: int) -> RgbImage:
    """Return the images one below the other (axis 0) or side by side (1), with gaps."""
    shape = list(images[0].shape)
    shape[axis] = GAP
    gap = np.full(shape, 255, np.uint8)
    return np.concatenate([part for image in images for part in (gap, image)][1:], axis=axis)


if __name__ == "__main__":
    main(Path(sys.argv[1]).expanduser(), *sys.argv[2:])
