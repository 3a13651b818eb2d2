"""Measuring the frames of a video.

Every video is measured at about the same number of pixels, in its own aspect ratio, and without
its letterbox bars. So values can be compared between videos of any resolution.
"""

import math
from collections.abc import Callable
from typing import Any, NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.flows import Flow, shots, warping
from vsodpipe.flows.engines.dis import MIN_SIDE
from vsodpipe.io import images
from vsodpipe.io.video import bars
from vsodpipe.manifest.schema import Video
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.stats.columns import EVIDENCE, MEASURES

VERSION = 2
"""Changes whenever the same frames would give other values; kept results are then made again."""
WORKING_PIXELS = 176 * 99
"""Pixels at which motion and masks are compared; the distances below are in these pixels."""
MAX_WORKING_SIDE = 320
"""Longest side at that size, which only a panorama reaches."""
BAR_SAMPLES = 5
"""Frames of a video in which letterbox bars are looked for."""
SMOOTHING = 0.7
"""Sigma of the blur before frames are compared: aliasing of fine patterns looks like motion."""
GRID_SPACING = 6
"""Spacing of the points that the camera's motion is fitted to."""
MAX_INLIER_RESIDUAL = 0.3
"""Largest residual of a point of the background."""
WINDOW = 5
"""Side of the square in which texture and photometric errors are measured."""
MIN_TEXTURE = 2.0
"""Standard deviation in that square, in grey levels, from which the flow can be trusted."""
MIN_TEXTURED_SHARE = 0.002
"""Share of textured pixels below which a frame is flat, and has no motion that can be seen."""
MIN_FIT_SHARE = 0.25
"""Share of textured pixels from which the camera is fitted to them alone."""
MIN_SCENE_SHARE = 0.5
"""Share of textured pixels below which an object on a plain ground may pass for the scene."""
MIN_ERROR_RATIO = 1.3
"""Factor by which the flow of an object explains the next frame better than the camera's does."""
MIN_ERROR_GAIN = 0.75
"""Grey levels by which it does on top of that."""
BORDER = 4
"""Margin that is unreliable: pixels enter and leave the frame, and a bar may leave an edge."""
OBJECT_QUANTILE = 0.99
"""Quantile of the residual flow that is `object_motion`: an object counts from 1 % of the area."""
ALIGNMENT_TOLERANCE = 0.15
"""Share of the contrast in 3x3 pixels by which a frame may differ from the next one, warped by the
camera's motion. It allows for a misalignment of about 0.3 pixels."""
MIN_RELATIVE_UNION = 0.5
"""Share of a video's median mask area that the union of two masks counts as, at least. Else the
last few pixels of an object that leaves the view would jump as much as a wrong mask."""

Arrays = dict[str, NDArray[Any]]
"""A value for each frame of a video, by column, and its `thumbnails`."""
Grey = NDArray[np.uint8]


class SceneView:
    """Crops the bars from the frames, masks and flow of a video, and resizes them."""

    def __init__(self, dataset: Dataset, video: Video) -> None:
        first = dataset.read_image(video.frames[len(video.frames) // 2], size=video.size)
        colour = bars.find_bar_colour(first)
        frames = images.sample_evenly(range(len(video.frames)), BAR_SAMPLES)
        samples = (dataset.read_image(video.frames[frame], size=video.size) for frame in frames)
        self._bars = None if colour is None else bars.find_bars(samples, colour)
        shares = np.divide(self.crop(first).shape[:2], first.shape[:2])
        native = shares * video.size
        sides = native * math.sqrt(WORKING_PIXELS / native.prod())
        height, width = np.rint(sides.clip(MIN_SIDE, MAX_WORKING_SIDE)).astype(int).tolist()
        self.size = (height, width)
        """The working size."""
        self.percent_per_pixel = (100 * native / self.size / math.hypot(*native))[::-1].tolist()
        """Percent of the scene's diagonal that one working pixel spans, along x and y."""

    def scale_image(self, image: NDArray[np.uint8]) -> tuple[Grey, Grey]:
        """Return a frame in grey at twice the working size, and at the working size."""
        grey = image[..., 0] if image.shape[2] == 1 else cv2.cvtColor(image, cv2.COLOR_RGB2GRAY)
        detailed = resize_array(self.crop(grey), (2 * self.size[0], 2 * self.size[1]))
        return detailed, resize_array(detailed, self.size)

    def scale_mask(self, mask: NDArray[np.bool_]) -> Grey:
        """Return a cropped mask at the working size, with soft edges from 0 to 255."""
        return resize_array(mask.view(np.uint8) * np.uint8(255), self.size)

    def scale_flow(self, flow: Flow) -> Flow:
        """Return flow at the working size, in its pixels."""
        scene = self.crop(flow)
        ratios = np.divide(self.size, scene.shape[:2])[::-1].astype(np.float32)
        return np.asarray(resize_array(scene, self.size) * ratios, np.float32)

    def crop(self, array: NDArray[Any]) -> NDArray[Any]:
        """Return a frame, mask or flow without the bars."""
        return array if self._bars is None else self._bars.crop(array)


class _ScaledFrame(NamedTuple):
    grey: Grey
    mask: Grey | None


def make_thumbnails(dataset: Dataset, video: Video, advance: Callable[[], None]) -> Arrays:
    """Return only the `thumbnails` of `measure_video`, which takes less time."""
    view = SceneView(dataset, video)
    thumbnails = np.empty((len(video.frames), *shots.THUMBNAIL), np.uint8)
    for number in range(len(video.frames)):
        entry = video.frames[number]
        _, grey = view.scale_image(dataset.read_image(entry, size=video.size, luma=True))
        thumbnails[number] = resize_array(grey, shots.THUMBNAIL)
        advance()
    return {"thumbnails": thumbnails}


def measure_video(
    dataset: Dataset, video: Video, advance: Callable[[], None], *, has_vectors: bool = False
) -> Arrays:
    """Return the measures and grey `thumbnails` of all frames; NaN where one is undefined.

    Those of two frames belong to the first, and ignore cuts. `advance` is called for each frame.
    Unless the dataset `has_vectors` that fit, a quick DIS flow is computed.
    """
    view = SceneView(dataset, video)
    count = len(video.frames)
    columns = {name: np.full(count, np.nan, np.float32) for name in (*MEASURES, *EVIDENCE, "union")}
    thumbnails = np.empty((count, *shots.THUMBNAIL), np.uint8)
    dis = _create_dis()
    previous = None
    first = None
    for number in range(len(video.frames)):
        entry = video.frames[number]
        detailed, grey = view.scale_image(dataset.read_image(entry, size=video.size, luma=True))
        thumbnails[number] = resize_array(grey, shots.THUMBNAIL)
        columns["brightness"][number] = cv2.mean(grey)[0]
        inner = detailed[2 * BORDER : -2 * BORDER, 2 * BORDER : -2 * BORDER]
        columns["sharpness"][number] = cv2.meanStdDev(cv2.Laplacian(inner, cv2.CV_16S))[1].item()
        levels = cv2.GaussianBlur(detailed.astype(np.float32), (0, 0), 2 * SMOOTHING)
        first = levels if first is None else first
        columns["change_from_first"][number] = _measure_change(first, levels)
        mask = dataset.read_mask(entry, size=video.size) if entry.gt else None
        if mask is not None:
            mask = view.crop(mask)
            columns["mask_area"][number] = np.count_nonzero(mask) / mask.size
        smooth = np.asarray(cv2.GaussianBlur(grey, (0, 0), SMOOTHING), np.uint8)
        frame = _ScaledFrame(smooth, None if mask is None else view.scale_mask(mask))
        if previous is not None:
            if has_vectors:
                flow = view.scale_flow(dataset.read_vectors(video, video.frames[number - 1]))
            else:
                flow = dis.calc(previous.grey, frame.grey, None)
            for name, value in _compare_frames(previous, frame, flow, view).items():
                columns[name][number - 1] = value
        previous = frame
        advance()
    unions = columns.pop("union")
    if len(areas := columns["mask_area"][columns["mask_area"] > 0]):
        columns["mask_jump"] *= np.minimum(1, unions / (MIN_RELATIVE_UNION * np.median(areas)))
    return {**columns, "thumbnails": thumbnails}


def _create_dis() -> Any:
    """Return a DIS that keeps all detail of the small frames, and skips the costly refinement."""
    dis = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_ULTRAFAST)
    dis.setFinestScale(0)
    return dis


def _measure_change(first: NDArray[Any], second: NDArray[Any]) -> float:
    """Return the largest difference of two frames, apart from a change of their exposure."""
    gain = (cv2.mean(first)[0] + 1) / (cv2.mean(second)[0] + 1)
    return float(cv2.norm(first, second * gain, cv2.NORM_INF))


def _compare_frames(
    first: _ScaledFrame, second: _ScaledFrame, flow: Flow, view: SceneView
) -> dict[str, float]:
    """Return the measures of a pair of frames that are defined, and the `union` of their masks."""
    targets = warping.make_pixel_grid(*view.size) + flow
    is_inside = warping.is_inside(targets)
    errors = cv2.absdiff(first.grey, warping.warp_image(second.grey, targets))
    values = _measure_motion(first.grey, second.grey, targets, errors, view)
    if is_inside.any():
        values["warp_error"] = cv2.mean(errors, is_inside.view(np.uint8))[0]
    if first.mask is not None and second.mask is not None:
        pair = (first.mask, warping.warp_image(second.mask, targets))
        if union := cv2.sumElems(cv2.max(*pair))[0]:
            values["mask_jump"] = 1 - cv2.sumElems(cv2.min(*pair))[0] / union
            values["union"] = union / (255 * first.mask.size)
    return values


def _measure_motion(
    grey: Grey, following: Grey, targets: warping.Positions, errors: NDArray[Any], view: SceneView
) -> dict[str, float]:
    """Return the measures of motion; none if either frame is flat.

    `errors` are the differences from the `following` frame at the `targets`.
    """
    has_texture = _find_texture(grey)
    textured_share = np.count_nonzero(has_texture) / has_texture.size
    if textured_share < MIN_TEXTURED_SHARE or cv2.meanStdDev(following)[1].item() < MIN_TEXTURE:
        return {}
    points = np.zeros_like(has_texture)
    points[GRID_SPACING // 2 :: GRID_SPACING, GRID_SPACING // 2 :: GRID_SPACING] = True
    if textured_share >= MIN_FIT_SHARE:
        points &= has_texture
    by_camera = warping.fit_camera(targets, points, MAX_INLIER_RESIDUAL)
    grid = warping.make_pixel_grid(*view.size)

    def measure_lengths(vectors: NDArray[Any]) -> NDArray[Any]:
        u, v = cv2.split(vectors)
        return cv2.magnitude(u * view.percent_per_pixel[0], v * view.percent_per_pixel[1])

    values = {
        "motion": cv2.mean(measure_lengths(targets - grid))[0],
        "camera_motion": cv2.mean(measure_lengths(by_camera - grid))[0],
    }
    # flow also differs from the camera's where it is wrong, as along edges
    camera_errors = cv2.absdiff(grey, warping.warp_image(following, by_camera))
    camera_error, flow_error = (
        cv2.boxFilter(error_map, cv2.CV_32F, (WINDOW, WINDOW))
        for error_map in (camera_errors, errors)
    )
    is_reliable = has_texture & (camera_error > MIN_ERROR_RATIO * flow_error + MIN_ERROR_GAIN)
    is_inner = warping.is_inside(by_camera, BORDER) & warping.is_inside(grid, BORDER)
    is_reliable &= is_inner
    contrast = cv2.morphologyEx(grey, cv2.MORPH_GRADIENT, np.ones((3, 3), np.uint8))
    excess = cv2.addWeighted(camera_errors, 1, contrast, -ALIGNMENT_TOLERANCE, 0)
    change = cv2.minMaxLoc(excess, is_inner.view(np.uint8))[1]
    values["change_beside_camera"] = change if textured_share >= MIN_SCENE_SHARE else math.inf
    residuals = measure_lengths(targets - by_camera) * is_reliable
    rank = int(OBJECT_QUANTILE * residuals.size)
    return {**values, "object_motion": float(np.partition(residuals.ravel(), rank)[rank])}


def _find_texture(grey: Grey) -> NDArray[np.bool_]:
    window = (WINDOW, WINDOW)
    mean = cv2.boxFilter(grey, cv2.CV_32F, window)
    variance = cv2.sqrBoxFilter(grey, cv2.CV_32F, window) - mean * mean
    return np.asarray(variance > MIN_TEXTURE**2)


def resize_array(array: NDArray[Any], size: tuple[int, int]) -> NDArray[Any]:
    """Return an array at `size`. An axis that shrinks is averaged, also if the other one grows."""
    smaller = (min(size[0], array.shape[0]), min(size[1], array.shape[1]))
    for step, interpolation in ((smaller, cv2.INTER_AREA), (size, cv2.INTER_LINEAR)):
        if array.shape[:2] != step:
            array = cv2.resize(array, step[::-1], interpolation=interpolation)
    return array
