"""Render the figures of the documentation from videos of DAVIS:

    python docs/make_figures.py ~/Downloads/DAVIS [WEIGHTS OF RAFT-SMALL]

`overview.webp` is an animation of frames, their RAFT flow, and the masks that `objects` predicts.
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

OVERVIEW = "horsejump-high"
OVERVIEW_FRAME_MS = 80
OVERVIEW_PANEL_SIZE = (320, 180)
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
    predict = vp.Predictor()
    videos = davis / "JPEGImages/480p"
    save_animation("overview", render_overview(predict, videos / OVERVIEW, weights))
    for name, frames in (("result", RESULTS), ("failures", FAILURES)):
        rows = [render_row(predict, videos / video, number) for video, number in frames.items()]
        save_figure(name, join_images(rows, axis=0))


def save_figure(name: str, figure: RgbImage) -> None:
    """Write a figure beside the pages."""
    Image.fromarray(figure).save(Path(__file__).parent / f"{name}.webp", quality=80, method=6)


def save_animation(name: str, figures: list[RgbImage]) -> None:
    """Write an animation beside the pages."""
    first, *others = map(Image.fromarray, figures)
    file = Path(__file__).parent / f"{name}.webp"
    first.save(file, save_all=True, append_images=others, duration=OVERVIEW_FRAME_MS, quality=65)


def render_overview(predict: vp.Predictor, video: Path, weights: str | None) -> list[RgbImage]:
    """Return each frame of a video but the last, beside its flow and its predicted mask."""
    frames = list(vp.read_frames(video))
    options = {"weights": weights} if weights else {}
    flows = vp.optical_flow(frames, engine="raft_small", max_side=640, tolerance=0.1, **options)
    masks = (np.dstack([saliency > 0.5] * 3) * np.uint8(255) for saliency in predict(frames))
    return [
        join_panels((frame, flow_to_picture(flow), mask), OVERVIEW_PANEL_SIZE)
        for frame, flow, mask in zip(frames, flows, masks, strict=False)
    ]


def render_row(predict: vp.Predictor, video: Path, number: int) -> RgbImage:
    """Return a frame, its flow, and the frame with the object tinted."""
    centre = CONTEXT_FRAMES
    clip = list(islice(vp.read_frames(video), number - centre, number + centre + 1))
    flow = list(vp.optical_flow(clip[centre : centre + 2], engine="dis"))[0]
    saliency = np.rint(255 * list(predict(clip))[centre]).astype(np.uint8)
    frame = clip[centre]
    return join_panels((frame, flow_to_picture(flow), paint_saliency(frame, saliency)))


def join_panels(panels: tuple[RgbImage, ...], size: tuple[int, int] = PANEL_SIZE) -> RgbImage:
    """Return the images side by side, each resized to `size`."""
    small = [cv2.resize(panel, size, interpolation=cv2.INTER_AREA) for panel in panels]
    return join_images([np.uint8(panel) for panel in small], axis=1)


def join_images(images: list[RgbImage], axis: int) -> RgbImage:
    """Return the images one below the other (axis 0) or side by side (1), with gaps."""
    shape = list(images[0].shape)
    shape[axis] = GAP
    gap = np.full(shape, 255, np.uint8)
    return np.concatenate([part for image in images for part in (gap, image)][1:], axis=axis)


if __name__ == "__main__":
    main(Path(sys.argv[1]).expanduser(), *sys.argv[2:])
