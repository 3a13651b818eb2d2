"""The pixels of the model's videos, with their exact masks and flow. Nothing here uses vsodpipe.

A frame has three layers: a background that pans or stands, two reddish objects that move at their
own speeds, and on top a bar code that names the recording and the time.
"""

from functools import cache

import cv2
import numpy as np

from sequences.model import CUT_FRAME, Video

CELL = 4
"""The side of one bit of the bar code, in pixels."""
RECORDING_BITS = 7
TIME_BITS = 4
FPS = 25
VOID = 255
"""The label of pixels that belong neither to an object nor to the background."""
FLOW_ACROSS_A_CUT = (3, -2)
"""What the engine returns for frames of different shots."""


def locate_objects(video: Video, frame: int) -> dict[int, tuple[int, int, int]]:
    """Return left, top and side of each object by its ID. Neither moves at a constant speed."""
    time = video.start + frame
    return {
        1: (2 + 2 * time - time % 2, 4 + 6 * (video.recording % 3), 12),
        2: (40 - time - 3 * (time // 3), 24 - time, 6),
    }


def locate_camera(video: Video, frame: int) -> int:
    """Return the column of the background that is at the left edge of a frame."""
    pans = video.recording % 2 and not video.has_cut
    return video.start + frame if pans else 0


def find_shot(video: Video, frame: int) -> int:
    """Return the number of the shot that a frame belongs to."""
    return int(video.has_cut and frame >= CUT_FRAME)


@cache
def _render_texture(seed: int, size: tuple[int, int], red: tuple[int, int]) -> np.ndarray:
    shape = (size[0] // 6 + 1, size[1] // 6 + 1, 3)
    cells = np.random.default_rng(seed).integers((red[0], 0, 0), (red[1], 256, 256), shape)
    return cv2.resize(cells.astype(np.uint8), size[::-1], interpolation=cv2.INTER_CUBIC)


def _render_layers(video: Video, frame: int) -> np.ndarray:
    """Return the ID of the object that each pixel shows; 0 is the background."""
    layers = np.zeros(video.size, np.uint8)
    for number, (left, top, side) in locate_objects(video, frame).items():
        layers[top : top + side, left : left + side] = number
    return layers


def render_image(video: Video, frame: int) -> np.ndarray:
    """Return a frame, uint8 RGB (H, W, 3)."""
    height, width = video.size
    scenery = _render_texture(video.recording, (height, width + 2**TIME_BITS), (0, 150))
    camera = locate_camera(video, frame)
    image = scenery[:, camera : camera + width].copy()
    if find_shot(video, frame):
        image = np.uint8((150, 255, 255)) - np.minimum(image, np.uint8((150, 255, 255)))
    for number, (left, top, side) in locate_objects(video, frame).items():
        texture = _render_texture(video.recording + 1000 * number, (side, side), (190, 256))
        image[top : top + side, left : left + side] = texture
    code = f"{video.recording:0{RECORDING_BITS}b}{video.start + frame:0{TIME_BITS}b}"
    for position, bit in enumerate(f"{code}{video.has_cut:b}"):
        image[:CELL, CELL * position : CELL * (position + 1)] = 160 if bit == "1" else 32
    return np.minimum(image, 255 - video.brightness) + np.uint8(video.brightness)


def read_bar_code(image: np.ndarray) -> tuple[Video, int]:
    """Return the whole recording that a frame is from, and its time. JPEG does not change them."""
    cells = image[1:3, 1 : CELL * (RECORDING_BITS + TIME_BITS + 1) : CELL].mean(axis=(0, 2))
    bits = "".join("1" if level > 96 else "0" for level in cells)
    video = Video(int(bits[:RECORDING_BITS], 2), has_cut=bits[-1] == "1", size=image.shape[:2])
    return video, int(bits[RECORDING_BITS:-1], 2)


def render_labels(video: Video, frame: int) -> np.ndarray:
    """Return the annotation of a frame, uint8 (H, W): 0, the IDs of the objects, and VOID."""
    if frame in video.empty_masks:
        return np.zeros(video.size, np.uint8)
    labels = _render_layers(video, frame) * np.uint8(not video.is_only_void)
    labels[-1, :8] = VOID
    return labels


def render_mask(video: Video, frame: int) -> np.ndarray:
    """Return the mask of all objects of a frame, uint8 (H, W) of 0 and 255."""
    labels = render_labels(video, frame)
    return np.where((labels > 0) & (labels != VOID), np.uint8(255), np.uint8(0))


def render_depth(video: Video, frame: int) -> np.ndarray:
    """Return a depth map, uint8 (H, W)."""
    slope = np.arange(video.size[0], dtype=np.uint8)[:, None]
    return 20 + 2 * slope + 70 * _render_layers(video, frame)


def render_own_maps(video: Video, frame: int) -> dict[str, np.ndarray]:
    """Return a user's own maps (H, W): one of 16 bits, and edges, which the frame 2 lacks."""
    layers = _render_layers(video, frame)
    maps = {"height": 250 * render_depth(video, frame).astype(np.uint16) + np.uint16(frame)}
    edge = np.uint8(255) * (layers != np.roll(layers, 2, axis=1))
    return maps if frame == 2 else maps | {"edge": edge}


def render_flow(video: Video, frame: int, target: int) -> np.ndarray:
    """Return the exact flow from one frame to another, float32 (H, W, 2)."""
    flow = np.zeros((*video.size, 2), np.float32)
    if find_shot(video, frame) != find_shot(video, target):
        return flow + np.float32(FLOW_ACROSS_A_CUT)
    flow[CELL:, :, 0] = locate_camera(video, frame) - locate_camera(video, target)
    layers = _render_layers(video, frame)
    ends = locate_objects(video, target)
    for number, (left, top, _) in locate_objects(video, frame).items():
        flow[layers == number] = ends[number][0] - left, ends[number][1] - top
    return flow
