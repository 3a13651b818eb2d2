"""Draws the pictures of the documentation from videos of DAVIS:

    python docs/make_pictures.py ~/Downloads/DAVIS

`result.webp` has frames, their optical flow, and what the network `objects` marks;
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
from vsodpipe.predict.outputs.overlay import painted

Picture = NDArray[np.uint8]
"""(H, W, 3) RGB."""

RESULTS = {"car-shadow": 20, "dog": 20}
FAILURES = {"motocross-jump": 18, "kite-surf": 20, "bmx-trees": 40}
"""Video -> frame."""
NEAR = 14
"""Frames before and after it that the network sees too."""
WIDTH, HEIGHT, GAP = 400, 225, 6
"""Of one picture, and the distance between two, in pixels."""


def main(davis: Path) -> None:
    predict, folder = vp.Predictor(), Path(__file__).parent
    for name, chosen in (("result", RESULTS), ("failures", FAILURES)):
        rows = [row(predict, davis / "JPEGImages/480p" / video, t) for video, t in chosen.items()]
        sheet = Image.fromarray(joined(rows, axis=0))
        sheet.save(folder / f"{name}.webp", quality=80, method=6)


def row(predict: vp.Predictor, video: Path, number: int) -> Picture:
    """Return a frame, its flow, and the frame with the object in colour."""
    clip = list(islice(vp.read_frames(video), number - NEAR, number + NEAR + 1))
    flow = list(vp.optical_flow(clip[NEAR : NEAR + 2], engine="dis"))[0]
    levels = np.rint(255 * list(predict(clip))[NEAR]).astype(np.uint8)
    panels = (clip[NEAR], flow_to_picture(flow), painted(clip[NEAR], levels))
    size, rule = (WIDTH, HEIGHT), cv2.INTER_AREA
    return joined([np.uint8(cv2.resize(panel, size, interpolation=rule)) for panel in panels], 1)


def joined(pictures: list[Picture], axis: int) -> Picture:
    """Return the pictures one below the other (axis 0) or side by side (1), with gaps."""
    shape = list(pictures[0].shape)
    shape[axis] = GAP
    gap = np.full(shape, 255, np.uint8)
    return np.concatenate([part for each in pictures for part in (gap, each)][1:], axis=axis)


if __name__ == "__main__":
    main(Path(sys.argv[1]).expanduser())
