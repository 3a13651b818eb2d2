"""Chain stored flow vectors, so that they fit a clip that skips or reorders frames.

A store has the flow from frame t to t + gap, usually with a gap of 1. For the clip (0, 3, 6), the
flow 0 -> 3 is composed of 0 -> 1, 1 -> 2 and 2 -> 3. Flow stays within a shot, between two cuts.

Shapes: T frames of a clip, H W rows and columns.
"""

import math
from collections.abc import Sequence

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import UsageError
from vsodpipe.stream.reading.readers import Reader
from vsodpipe.stream.sampling.clip_samplers import find_shot

Vectors = NDArray[np.float32]


class FlowComposer:
    """Composes the flow vectors of the video with index `video` in a store.

    Use `compose_over_step` for evenly spaced frames, and `compose_to_neighbours` for any others.
    Both take these arguments:

        key: "flow" or "flow_backward".
        frames: The indices of the clip's frames in the video.
        flow: The stored flow of these frames, (T, 2, H, W). It is overwritten with the result.
    """

    def __init__(self, reader: Reader, video: int) -> None:
        self._reader = reader
        self._video = video
        packing = reader.packing
        assert packing is not None, "only stores have flow vectors"
        record = packing.flow_records["vectors"] or {}
        self._gap: int = record.get("gap", 1)
        self._strides = {"flow": -self._gap if record.get("direction") == "backward" else self._gap}
        """For each key of the store, the signed number of frames that its vectors span."""
        if reader.holds("flow_backward"):
            self._strides["flow_backward"] = -self._gap

    def compose_over_step(self, key: str, frames: Sequence[int], step: int, flow: Vectors) -> None:
        """Make the flow of every frame span `step` frames.

        If the shot ends earlier, or `step` is not a multiple of the flow's gap, the motion is
        extrapolated linearly.
        """
        stride = self._strides[key]
        shot = self._find_shot(frames[0])
        for frame, field in zip(frames, flow, strict=True):
            field_count = math.ceil(step / self._gap)
            later_frames = [frame + stride * number for number in range(1, field_count)]
            later_frames = [later for later in later_frames if later + stride in shot]
            fields = np.concatenate([field[None], self._read_fields(key, later_frames)])
            spanned_frames = len(fields) * self._gap
            field[...] = compose_vectors(fields) * np.float32(step / spanned_frames)

    def compose_to_neighbours(self, key: str, frames: Sequence[int], flow: Vectors) -> None:
        """Make forward flow lead to the next of `frames`, and backward flow to the previous one.

        The frame without such a neighbour keeps its stored flow. Raises UsageError if the stored
        flow does not connect two neighbours.
        """
        stride = self._strides[key]
        for position, frame in enumerate(frames):
            neighbour = position + 1 if stride > 0 else position - 1
            if not 0 <= neighbour < len(frames):
                continue
            target = frames[neighbour]
            if target == frame:  # a repeated frame has no motion
                flow[position] = 0
                continue
            stored_key = self._choose_key(frame, target)
            if target - frame != stride:  # otherwise the stored flow already fits
                path = range(frame, target, self._strides[stored_key])
                flow[position] = compose_vectors(self._read_fields(stored_key, path))

    def _choose_key(self, frame: int, target: int) -> str:
        """Return the key, "flow" or "flow_backward", whose fields lead from `frame` to `target`.

        Raises UsageError if no chain of stored fields connects the two frames.
        """
        distance = target - frame
        keys = [key for key, stride in self._strides.items() if stride * distance > 0]
        if target not in self._find_shot(frame):
            problem = "a cut lies between them. Keep the frames within one shot"
        elif distance % self._gap:
            problem = f"the stored flow spans {self._gap} frames. Use multiples of that as gaps"
        elif not keys:
            direction = "forward" if distance > 0 else "backward"
            problem = f"the store has no {direction} flow. Pack it with --direction both"
        else:
            return keys[0]
        video = f"{self._reader.dataset}/{self._reader.videos[self._video]}"
        raise UsageError(
            f"compose_flow: no flow leads from frame {frame} to frame {target} of {video}, as "
            f"{problem}, or remove compose_flow for the stored flow."
        )

    def _find_shot(self, frame: int) -> range:
        frame_count = len(self._reader.frames(self._video))
        return find_shot(self._reader.cuts(self._video), frame, frame_count)

    def _read_fields(self, key: str, frames: Sequence[int]) -> Vectors:
        """Read the stored flow of some frames, (len(frames), 2, H, W)."""
        fields = np.empty((len(frames), 2, *self._reader.stored_size(self._video)), np.float32)
        if frames:
            self._reader.read_clips([(self._video, frames)], {key: fields}, "vectors")
        return fields


def compose_vectors(fields: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return the flow (2, H, W) over consecutive flow fields, (T, 2, H, W).

    Each pixel is tracked from field to field. Outside the image, the flow of the border applies.
    """
    height, width = fields.shape[-2:]
    columns = np.arange(width, dtype=np.float32)
    rows = np.arange(height, dtype=np.float32)[:, None]
    total: NDArray[np.float32] = fields[0].copy()
    for field in fields[1:]:
        x = columns + total[0]
        y = rows + total[1]
        for component, plane in zip(total, field, strict=True):
            component += cv2.remap(plane, x, y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    return total
