"""Chain stored flow vectors, so that they fit a clip that skips or reorders frames.

A store has the flow from frame t to t + gap, usually with a gap of 1. For the clip (0, 3, 6), the
flow 0 -> 3 is composed of 0 -> 1, 1 -> 2 and 2 -> 3. Flow stays within a shot, between two cuts.
A pixel of `occlusion` is marked if it is hidden or leaves the frame in any of these steps.

Shapes: T frames of a clip, H W rows and columns.
"""

import math
from collections.abc import Iterator, Sequence
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import UsageError
from vsodpipe.flows import warping
from vsodpipe.flows.occlusion import find_occlusion
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.stream.reading.readers import Reader
from vsodpipe.stream.sampling.clip_samplers import find_shot

Vectors = NDArray[np.float32]


class FlowComposer:
    """Composes the flow vectors of the video with index `video` in a store.

    Use `compose_over_step` for evenly spaced frames, and `compose_to_neighbours` for any others.
    Both take these arguments:

        key: "flow", "flow_backward", or "occlusion", which follows "flow".
        frames: The indices of the clip's frames in the video.
        values: What is stored for these frames, (T, 2, H, W) or (T, H, W, 1) for masks. It is
            overwritten with the result.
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

    def compose_over_step(
        self, key: str, frames: Sequence[int], step: int, values: NDArray[Any]
    ) -> None:
        """Make the flow of every frame span `step` frames.

        If the shot ends earlier, or `step` is not a multiple of the flow's gap, the motion is
        extrapolated linearly.
        """
        stride = self._strides["flow" if key == "occlusion" else key]
        shot = self._find_shot(frames[0])
        for frame, field in zip(frames, values, strict=True):
            field_count = math.ceil(step / self._gap)
            later_frames = [frame + stride * number for number in range(1, field_count)]
            later_frames = [later for later in later_frames if later + stride in shot]
            scale = np.float32(step / ((1 + len(later_frames)) * self._gap))
            if key == "occlusion":
                field[..., 0] = self._compose_occlusion(
                    "flow", [frame, *later_frames], float(scale)
                )
            else:
                fields = np.concatenate([field[None], self._read_fields(key, later_frames)])
                field[...] = compose_vectors(fields) * scale

    def compose_to_neighbours(self, key: str, frames: Sequence[int], values: NDArray[Any]) -> None:
        """Make forward flow lead to the next of `frames`, and backward flow to the previous one.

        The frame without such a neighbour keeps its stored flow. Raises UsageError if the stored
        flow does not connect two neighbours.
        """
        stride = self._strides["flow" if key == "occlusion" else key]
        for position, frame in enumerate(frames):
            neighbour = position + 1 if stride > 0 else position - 1
            if not 0 <= neighbour < len(frames):
                continue
            target = frames[neighbour]
            if target == frame:  # a repeated frame has no motion
                values[position] = 0
                continue
            stored_key = self._choose_key(frame, target)
            if target - frame != stride:  # otherwise the stored flow already fits
                path = range(frame, target, self._strides[stored_key])
                if key == "occlusion":
                    values[position, ..., 0] = self._compose_occlusion(stored_key, path)
                else:
                    values[position] = compose_vectors(self._read_fields(stored_key, path))

    def flag_over_step(self, key: str, frames: Sequence[int], step: int) -> list[bool]:
        """Return for which frames `compose_over_step` extrapolates nothing."""
        shot = self._find_shot(frames[0])
        distance = step if self._strides[key] > 0 else -step
        return [step % self._gap == 0 and frame + distance in shot for frame in frames]

    def flag_to_neighbours(self, key: str, frames: Sequence[int], flags: NDArray[np.bool_]) -> None:
        """Adapt the `flags` of the stored flow to `compose_to_neighbours`, in place.

        Composed flow is measured, but the zero flow of a repeated frame is not.
        """
        with_neighbour = flags[:-1] if self._strides[key] > 0 else flags[1:]
        with_neighbour[:] = np.diff(frames) != 0

    def _compose_occlusion(
        self, key: str, path: Sequence[int], scale: float = 1
    ) -> NDArray[np.bool_]:
        """Return the pixels (H, W) that are lost along the flow `key` of the frames in `path`.

        `scale` extrapolates the motion, for the pixels that it carries out of the frame.
        """
        fields = self._read_fields(key, path)
        size = fields.shape[2:]
        masks = np.zeros((len(path), *size, 1), np.uint8)
        if key == "flow":
            self._reader.read_clips([(self._video, path)], {"occlusion": masks}, "vectors")
        else:  # a store has no masks for this direction, so the same check is made here
            reverse = self._read_fields("flow", [frame + self._strides[key] for frame in path])
            for mask, *pair in zip(masks, fields, reverse, strict=True):
                there, back = (np.ascontiguousarray(field.transpose(1, 2, 0)) for field in pair)
                mask[..., 0] = find_occlusion(there, back)
        grid = warping.make_pixel_grid(*size)
        is_lost: NDArray[np.bool_] = masks[0, ..., 0] > 0
        for number, total in enumerate(_track_pixels(fields), 1):
            motion = total.transpose(1, 2, 0) * np.float32(scale if number == len(path) else 1)
            targets = np.ascontiguousarray(grid + motion)
            is_lost |= ~warping.is_inside(targets, margin=-0.5)
            if number < len(path):
                x, y = cv2.split(targets)
                is_lost |= cv2.remap(masks[number], x, y, cv2.INTER_NEAREST) > 0
        return is_lost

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
            problem = (
                f"the store has no {direction} flow. Pack it with {spell_options(direction='both')}"
            )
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
    *_, total = _track_pixels(fields)
    return total


def _track_pixels(fields: Vectors) -> Iterator[Vectors]:
    """Yield the flow so far after each field, always in the same array."""
    height, width = fields.shape[-2:]
    columns = np.arange(width, dtype=np.float32)
    rows = np.arange(height, dtype=np.float32)[:, None]
    total: NDArray[np.float32] = fields[0].copy()
    yield total
    for field in fields[1:]:
        x = columns + total[0]
        y = rows + total[1]
        for component, plane in zip(total, field, strict=True):
            component += cv2.remap(plane, x, y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
        yield total
