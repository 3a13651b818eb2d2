"""Render the figures of the documentation from videos of DAVIS:

    python docs/make_figures.py ~/Downloads/DAVIS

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

RESULTS = {"car-shadow": 20, "dog": 20}
FAILURES = {"motocross-jump": 18, "kite-surf": 20, "bmx-trees": 40}
"""Video -> frame."""
CONTEXT_FRAMES = 14
"""Frames before and after it that are part of the network's input."""
PANEL_SIZE = (400, 225)
"""Width and height of one panel, in pixels."""
GAP = 6
"""Distance between two panels, in pixels."""


def main(davis: Path) -> None:
    predict = vp.Predictor()
    videos = davis / "JPEGImages/480p"
    for name, frames in (("result", RESULTS), ("failures", FAILURES)):
        rows = [render_row(predict, videos / video, number) for video, number in frames.items()]
        figure = Image.fromarray(join_images(rows, axis=0))
        figure.save(Path(__file__).parent / f"{name}.webp", quality=80, method=6)


def render_row(predict: vp.Predictor, video: Path, number: int) -> RgbImage:
    """Return a frame, its flow, and the frame with the object tinted."""
    centre = CONTEXT_FRAMES
    clip = list(islice(vp.read_frames(video), number - centre, number + centre + 1))
    flow = list(vp.optical_flow(clip[centre : centre + 2], engine="dis"))[0]
    saliency = np.rint(255 * list(predict(clip))[centre]).astype(np.uint8)
    panels = (clip[centre], flow_to_picture(flow), paint_saliency(clip[centre], saliency))
    small = [cv2.resize(panel, PANEL_SIZE, interpolation=cv2.INTER_AREA) for panel in panels]
    return join_images([np.uint8(panel) for panel in small], axis=1)


def join_images(images: list[RgbImage], axis: int) -> RgbImage:
    """Return the images one below the other (axis 0) or side by side (1), with gaps."""
    shape = list(images[0].shape)
    shape[axis] = GAP
    gap = np.full(shape, 255, np.uint8)
    return np.concatenate([part for image in images for part in (gap, image)][1:], axis=axis)


if __name__ == "__main__":
    main(Path(sys.argv[1]).expanduser())
