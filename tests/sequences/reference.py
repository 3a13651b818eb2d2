"""What every frame, sample, network input and saliency map has to be. Nothing here uses vsodpipe.

A video is a list of `Frame`s, and each step of the pipeline is a function from such a list to
another. All arrays are float (H, W, C): images in 0..255, masks in 0..1, and vectors in pixels.
"""

import hashlib
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import groupby

import cv2
import numpy as np
from PIL import Image

from sequences import footage
from sequences.model import Video

Size = tuple[int, int]
MASKS = ("gt", "occlusion", "object_ids", "ignore", "edge")
VECTORS = ("vectors", "backward_vectors")


@dataclass(frozen=True)
class Frame:
    """A frame of a dataset."""

    number: int
    """Its number in the original video."""
    shot: int
    """Equal for the frames between two cuts, or between two gaps of a selection."""
    arrays: dict[str, np.ndarray]
    """`img`, and some of `depth`, `height`, `flow` (the image), the MASKS and the VECTORS."""
    as_read: Frame | None = None
    """The same frame before it was resized for a network."""
    ends: dict[str, str] = field(default_factory=dict)
    """For those of the VECTORS that have no target in the shot: what `correct_ends` does."""

    def add(self, **arrays: np.ndarray) -> Frame:
        """Return the frame with more arrays."""
        return replace(self, arrays=self.arrays | arrays)


def record_video(video: Video, keys: tuple[str, ...], stride: int = 1) -> list[Frame]:
    """Return every `stride`-th frame of a video, with those of the arrays `keys` that it has."""
    frames = []
    for number in video.frames[::stride]:
        arrays = _render_arrays(video, number)
        wanted = {key: array.copy() for key, array in arrays.items() if key in keys}
        frames.append(Frame(number, footage.find_shot(video, number), wanted))
    return frames


@cache
def _render_arrays(video: Video, number: int) -> dict[str, np.ndarray]:
    arrays = {"img": footage.render_image(video, number).astype(np.float32)}
    arrays["depth"] = np.dstack([footage.render_depth(video, number)] * 3).astype(np.float32)
    for key, own in footage.render_own_maps(video, number).items():
        arrays[key] = own[..., None] / np.float32(255 if key == "edge" else 1)
    if number in video.annotated:
        labels = footage.render_labels(video, number)[..., None].astype(np.float32)
        arrays["ignore"] = np.float32(labels == footage.VOID)
        arrays["object_ids"] = labels * (1 - arrays["ignore"])
        arrays["gt"] = footage.render_mask(video, number)[..., None] / np.float32(255)
    return arrays


def split_into_shots(frames: list[Frame]) -> list[list[Frame]]:
    """Return the frames of each shot."""
    return [list(shot) for _, shot in groupby(frames, lambda frame: frame.shot)]


def select_frames(frames: list[Frame], numbers: list[int]) -> list[Frame]:
    """Return the frames with these `numbers`. A rejected frame ends a shot, as a cut does."""
    return [
        replace(frame, shot=frame.shot + sum(f.number not in numbers for f in frames[:position]))
        for position, frame in enumerate(frames)
        if frame.number in numbers
    ]


def sample_videos(dataset: str, videos: list[str], count: int, seed: int) -> list[str]:
    """Return the videos of `--sample`. The rule must stay, or users' commands select others."""
    chosen = sorted(videos, key=lambda video: _rank(f"{seed}/{dataset}/{video}"))[:count]
    return [video for video in videos if video in chosen]


def hold_out_videos(videos: dict[str, Video], fraction: float, seed: int) -> list[str]:
    """Return the videos of `--hold-out`: whole recordings, at least one, and never all."""
    ranks: dict[int, float] = {}
    for name in sorted(videos):
        ranks.setdefault(videos[name].recording, _rank(f"{seed}/{name}"))
    count = sum(rank < fraction for rank in ranks.values())
    recordings = sorted(ranks, key=ranks.get)[: np.clip(count, 1, len(ranks) - 1)]
    return [name for name, video in videos.items() if video.recording in recordings]


def _rank(text: str) -> float:
    return int(hashlib.sha256(text.encode()).hexdigest(), 16) / 2**256


# Flow


def add_flow(
    video: Video, frames: list[Frame], gap: int = 1, tail: str = "backward"
) -> list[Frame]:
    """Give frames the flow to the frame `gap` later, its occlusion, and the flow `gap` back."""
    forward = _compute_flows(video, frames, gap, tail)
    backward = _compute_flows(video, frames[::-1], gap, tail)[::-1]
    return [
        replace(frame, ends=_describe_ends(frames, position, gap, tail)).add(
            vectors=flow, occlusion=find_occlusion(flow, reverse), backward_vectors=back
        )
        for position, (frame, (flow, reverse), (back, _)) in enumerate(
            zip(frames, forward, backward, strict=True)
        )
    ]


def _describe_ends(frames: list[Frame], position: int, gap: int, tail: str) -> dict[str, str]:
    def is_in_shot(other: int) -> bool:
        return 0 <= other < len(frames) and frames[other].shot == frames[position].shot

    ends = {}
    for key, stride in zip(VECTORS, (gap, -gap), strict=True):
        if not is_in_shot(position + stride):
            is_filled = not 0 <= position + stride < len(frames) and is_in_shot(position - stride)
            ends[key] = {"backward": "negate"}.get(tail, "keep") if is_filled else "replace"
    return ends


def mark_given_flow(frames: list[Frame]) -> list[Frame]:
    """Return frames whose flow a user has supplied. Nobody knows that it stops at cuts."""
    own_ends = {"vectors": frames[-1].number, "backward_vectors": frames[0].number}
    return [
        replace(f, ends={k: f.ends[k] if own_ends[k] == f.number else "replace" for k in f.ends})
        for f in frames
    ]


def overlook_cuts(frames: list[Frame]) -> list[Frame]:
    """Return the frames as one shot, whose flow ends only with the video."""
    own_ends = {"vectors": frames[-1].number, "backward_vectors": frames[0].number}
    return [
        replace(f, shot=0, ends={k: f.ends[k] for k in f.ends if own_ends[k] == f.number})
        for f in frames
    ]


def correct_ends(shot: list[Frame], gap: int) -> list[Frame]:
    """Return a shot with the vectors of its samples, which are never reversed and cross no cut."""

    def correct(position: int, key: str) -> np.ndarray:
        action = shot[position].ends[key]
        if action != "replace":
            return shot[position].arrays[key] * np.float32(-1 if action == "negate" else 1)
        others = shot[:position][::-1] if key == "vectors" else shot[position + 1 :]
        others = [other for other in others[:gap] if other.shot == shot[position].shot]
        measured = (other.arrays[key] for other in others if key not in other.ends)
        return next(measured, 0 * shot[position].arrays[key])

    corrected = [
        frame.add(**{key: correct(position, key) for key in frame.ends})
        for position, frame in enumerate(shot)
    ]
    if shot[0].as_read is None:
        return corrected
    as_read = correct_ends([frame.as_read for frame in shot], gap)
    return [replace(frame, as_read=own) for frame, own in zip(corrected, as_read, strict=True)]


def is_measured(shot: list[Frame], position: int, step: int, gap: int, key: str) -> bool:
    """Return whether the flow of a frame over `step` frames needs no extrapolation."""
    if position >= len(shot) or key in shot[position].ends:
        return False
    target = position + (-step if key == "backward_vectors" else step)
    return step == 1 or (step % gap == 0 and 0 <= target < len(shot))


def _compute_flows(
    video: Video, frames: list[Frame], gap: int, tail: str
) -> list[tuple[np.ndarray, np.ndarray]]:
    """Return the flow from each frame to its target, and from there back."""
    numbers = [frame.number for frame in frames]
    pairs = list(zip(numbers, numbers[gap:], strict=False))
    for position in range(len(pairs), len(numbers)):  # the last frames have no later one
        still = numbers[position], numbers[position]
        back = (numbers[position], numbers[position - gap]) if position >= gap else still
        pairs.append({"backward": back, "zero": still}.get(tail) or pairs[-1])
    return [(footage.render_flow(video, a, b), footage.render_flow(video, b, a)) for a, b in pairs]


def look_up(array: np.ndarray, flow: np.ndarray) -> np.ndarray:
    """Return the values of `array` at the places to which `flow` leads."""
    y, x = np.indices(flow.shape[:2], np.float32)
    targets = x + flow[..., 0], y + flow[..., 1]
    return cv2.remap(array, *targets, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)


def find_occlusion(flow: np.ndarray, reverse: np.ndarray) -> np.ndarray:
    """Return 1 where a pixel leaves the frame, or does not come back (Sundaram et al., 2010)."""
    height, width = flow.shape[:2]
    y, x = np.indices((height, width)) + flow.transpose(2, 0, 1)[::-1]
    leaves = (x < 0) | (x > width - 1) | (y < 0) | (y > height - 1)
    back = look_up(reverse, flow)
    misses = ((flow + back) ** 2).sum(2) > 0.01 * (flow**2 + back**2).sum(2) + 0.5
    return (leaves | misses)[..., None].astype(np.float32)


def colour_flow(flow: np.ndarray, radius: float | None = None) -> np.ndarray:
    """Return the flow image of Baker et al. (2011); by default, the longest vector is saturated."""
    length = np.hypot(flow[..., :1], flow[..., 1:])
    saturation = np.minimum(length / (radius or length.max() or 1), 1)
    position = 27 * (1 + np.arctan2(-flow[..., 1], -flow[..., 0]) / np.pi)
    corners = (0, 15, 21, 25, 36, 49, 55)  # red, yellow, green, cyan, blue, magenta, red
    channels = (1, 1, 0, 0, 0, 1, 1), (0, 1, 1, 1, 0, 0, 0), (0, 0, 0, 1, 1, 1, 0)
    hue = np.dstack([np.interp(position, corners, channel) for channel in channels])
    return (255 * (1 - saturation * (1 - hue))).astype(np.float32)


def add_flow_images(frames: list[Frame], rule: str, native: Size | None = None) -> list[Frame]:
    """Give frames the images of their vectors, by a rule of `--colour`.

    The colours of resized frames are those of the motion at the `native` size.
    """
    size = frames[0].arrays["img"].shape[:2]
    flows = [frame.arrays["vectors"] * np.divide(native or size, size)[::-1] for frame in frames]
    radius = float(rule.removeprefix("radius:")) if rule.startswith("radius:") else None
    if rule == "video":
        radius = np.linalg.norm(flows, axis=-1).max()
    images = [colour_flow(flow, radius) for flow in flows]
    return [frame.add(flow=image) for frame, image in zip(frames, images, strict=True)]


def compose_flow(shot: list[Frame], position: int, step: int, gap: int, key: str) -> np.ndarray:
    """Return the vectors of a frame over `step` frames; beyond the shot, they are extrapolated."""
    stride = -gap if key == "backward_vectors" else gap
    size = shot[position].arrays[key].shape[:2]
    shot = [frame.as_read or frame for frame in shot]
    flow = shot[position].arrays[key]
    covered = gap
    while covered < step and 0 <= position + 2 * stride < len(shot):
        position += stride
        flow = flow + look_up(shot[position].arrays[key], flow)
        covered += gap
    composed = shot[position].add(**{key: flow * np.float32(step / covered)})
    return resize_for_network([composed], size)[0].arrays[key]


# Sizes


def resize_for_store(frames: list[Frame], size: Size) -> list[Frame]:
    """Return frames as a store has them: averaged over areas, or enlarged bilinearly."""

    def interpolate(array: np.ndarray) -> np.ndarray:
        shrinks = size[0] <= array.shape[0] and size[1] <= array.shape[1]
        rule = cv2.INTER_AREA if shrinks else cv2.INTER_LINEAR
        return np.atleast_3d(cv2.resize(array, size[::-1], interpolation=rule))

    return [_resize(frame, size, interpolate) for frame in frames]


def round_vectors(frames: list[Frame]) -> list[Frame]:
    """Return frames with flow in steps of 1/64 pixel. The colour wheel jumps where v is 0."""
    steps = [np.rint(frame.arrays["vectors"] * 64).astype(np.int16) for frame in frames]
    return [f.add(vectors=flow / np.float32(64)) for f, flow in zip(frames, steps, strict=True)]


def resize_for_network(frames: list[Frame], size: Size) -> list[Frame]:
    """Return frames as a network gets them: resized bilinearly, with antialiasing."""

    def interpolate(array: np.ndarray) -> np.ndarray:
        planes = (Image.fromarray(plane) for plane in array.transpose(2, 0, 1))
        return np.dstack([plane.resize(size[::-1], Image.Resampling.BILINEAR) for plane in planes])

    return [replace(_resize(frame, size, interpolate), as_read=frame) for frame in frames]


def _resize(frame: Frame, size: Size, interpolate) -> Frame:
    height, width = frame.arrays["img"].shape[:2]
    if (height, width) == size:
        return frame
    rows = (2 * np.arange(size[0]) + 1) * height // (2 * size[0])
    columns = (2 * np.arange(size[1]) + 1) * width // (2 * size[1])
    arrays = {}
    for key, array in frame.arrays.items():
        if key in MASKS:  # the pixel under the centre of the new one
            arrays[key] = array[np.ix_(rows, columns)]
        elif key in VECTORS:
            arrays[key] = interpolate(array) * np.float32((size[1] / width, size[0] / height))
        else:
            arrays[key] = interpolate(array)
    return replace(frame, arrays=arrays)


def flip_array(key: str, array: np.ndarray) -> np.ndarray:
    """Return an array after a horizontal flip. Flow images keep their colours."""
    return array[..., ::-1, :] * (np.float32((-1, 1)) if key in VECTORS else 1)


# Samples, as positions in a shot


def select_clip(count: int, start: int, length: int, step: int) -> list[int]:
    """Return a clip of a shot of `count` frames. It is shifted back, or closed up, until it fits.

    Positions past the end of a shot that is too short stand for repeats of its last frame.
    """
    while step > 1 and (length - 1) * step >= count:
        step -= 1
    start = max(0, min(start, count - 1 - (length - 1) * step))
    return list(range(start, start + length * step, step))


def list_training_clips(shot: list[Frame], anchor: int, length: int, step: int) -> list[list[int]]:
    """Return the clips that an annotated frame may give. With sparse masks, it is anywhere."""
    if all("gt" in frame.arrays for frame in shot):
        return [select_clip(len(shot), anchor, length, step)]
    return [select_clip(len(shot), anchor - offset, length, 1) for offset in range(length)]


def split_into_groups(count: int, length: int) -> list[range]:
    """Return groups of consecutive frames that cover `count`; the last one is shifted back."""
    length = min(length, count)
    starts = [*range(0, count - length, length), count - length]
    return [range(start, start + length) for start in starts]


def select_test_references(count: int, number: int) -> list[int]:
    """Return the reference frames of a whole video in inference."""
    return [position * (count // number) for position in range(number)]


# Inference


def compute_logits(inputs: dict[str, np.ndarray], position: int, bias: float) -> np.ndarray:
    """Return what the network of `probe.py` makes of the frame at `position` of a group, (H, W)."""
    red = inputs["img"][position, ..., 0]
    motion = inputs["flow"][position, ..., 0]
    context = inputs["ref_img"].mean() if "ref_img" in inputs else 0
    return 12 * (red - red.mean() - 0.2) + 0.3 * motion + 0.5 * position + context + bias


def convert_to_map(logits: np.ndarray, steps: list[str], size: Size, aligned: bool) -> np.ndarray:
    """Return the saliency map in 0..1 that the `steps` of a recipe make of logits."""
    values = logits.astype(np.float64)
    for step in steps:
        if step == "sigmoid":
            values = 1 / (1 + np.exp(-values))
        elif step == "min-max":
            values = (values - values.min()) / np.ptp(values)
        else:
            values = resize_bilinearly(values, size, aligned)
    return values


def resize_bilinearly(plane: np.ndarray, size: Size, aligned: bool = False) -> np.ndarray:
    """Return `plane` (H, W) at `size`, with the centres of its corner pixels `aligned` or not."""
    for new in size[::-1]:  # the columns, and after transposing, the rows
        old = plane.shape[1]
        places = (np.arange(new) + 0.5) * old / new - 0.5
        places = np.linspace(0, old - 1, new) if aligned else places
        plane = np.array([np.interp(places, np.arange(old), row) for row in plane]).T
    return plane
