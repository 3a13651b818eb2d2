"""Example images for a report: the best, the worst and the most different videos.

A strip shows one video: frame, mask, flow, and the map and errors of each method, as small WebP
images. The `MAX_` constants limit the size of the page, which says what it omits.
The entry point is `build_strips`. J is the region similarity (IoU) of the DAVIS benchmark.
"""

import base64
import io
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image as PILImage
from rich import filesize

from vsodpipe import record_files
from vsodpipe.datasets.masks import mask_survey
from vsodpipe.errors import counted
from vsodpipe.io import images
from vsodpipe.io.image_arrays import Image
from vsodpipe.report.scores import collect_video_scores, rank_videos
from vsodpipe.runtime.progress import Reporter, escape_unprintable
from vsodpipe.score import match_maps, tables
from vsodpipe.score.frames import FrameToScore, Rules, read_pair, resize_map
from vsodpipe.score.metrics.boundary import binarise, region_similarity
from vsodpipe.score.metrics.table import METRICS
from vsodpipe.score.protocols import list_skipped_frames
from vsodpipe.score.results import EvalResult, ResultsByMethod

BEST_VIDEOS = 2
"""Videos with the best headline metric that are shown per dataset."""
WORST_VIDEOS = 3
"""Videos with the worst headline metric that are shown per dataset."""
DIFFERENT_VIDEOS = 2
"""Videos on which the methods differ most that are shown per dataset."""
MAX_STRIPS = 24
"""Strips per page, over all datasets."""
FRAMES_PER_STRIP = 20
"""Evenly spaced frames per strip, in addition to the one shown first."""
MAX_PLOTTED_FRAMES = 200
"""Evenly spaced frames per video for the plot of J."""
MAX_METHODS = 6
"""Methods whose maps are shown."""
MAX_THUMBNAIL_BYTES = 16_000_000
"""Size limit of all thumbnails on a page, base64-encoded."""
THUMBNAIL_SIZE = (320, 200)
"""Maximum width and height of a thumbnail in pixels."""
WEBP_QUALITY = 62
"""Quality of thumbnails, from 0 to 100."""

FALSE_POSITIVE = (255, 122, 26)
"""Orange (RGB)."""
FALSE_NEGATIVE = (40, 150, 255)
"""Blue (RGB). The two colours can be distinguished with any colour vision."""


@dataclass(frozen=True)
class ChosenVideo:
    """A video to show, with the reasons."""

    dataset: str
    video: str
    reasons: tuple[str, ...]
    """`best`, `worst`, `most different`; the first one decides which frame is shown first."""


def build_strips(
    result: EvalResult, folders: Sequence[match_maps.Folder], reporter: Reporter
) -> tuple[list[dict[str, Any]], list[list[list[str]]], list[str]]:
    """Choose example videos, and render their thumbnails. Raises DataError for unreadable images.

    Args:
        result: The metrics, in the JSON form of `vsodpipe eval`.
        folders: The saliency maps of each method on each dataset.
        reporter: Shows progress.

    Returns:
        The data of each strip for `report.js`; the thumbnails as base64 WebP, indexed by strip,
        frame and layer (image, mask, ...); and notes on what is omitted.
    """
    choices, omitted_videos = choose_videos(result, folders)
    notes = []
    if omitted_videos:
        limit = f"{MAX_STRIPS} per page"
        notes.append(f"{counted(omitted_videos, 'more video', 'are')} not shown (limit: {limit}).")
    folders_by_dataset: dict[str, list[match_maps.Folder]] = {}
    for folder in folders:
        folders_by_dataset.setdefault(folder.dataset.name, []).append(folder)
    omitted_methods = max(map(len, folders_by_dataset.values()), default=0) - MAX_METHODS
    if omitted_methods > 0:
        notes.append(
            f"Only the first {MAX_METHODS} methods have images; {omitted_methods} more have scores."
        )
    strips = []
    thumbnails = []
    total_bytes = 0
    scores = tables.group_by_dataset(result)
    if any(
        "objects" in evaluation for methods in scores.values() for evaluation in methods.values()
    ):
        notes.append("The images, and the J of their frames, take all objects as one foreground.")
    with reporter.task("report: images", len(choices), "video") as counter:
        for number, choice in enumerate(choices):
            methods = scores[choice.dataset]
            video_folders = [  # partial results lack some videos
                folder
                for folder in folders_by_dataset[choice.dataset][:MAX_METHODS]
                if choice.video in methods[folder.method]["videos"]
            ]
            reader = _VideoReader(choice, video_folders, methods) if video_folders else None
            if reader is None or not reader.frames:
                counter.advance()
                continue
            strip, strip_thumbnails = _build_strip(choice, methods, video_folders, reader)
            strip_bytes = sum(len(text) for frame in strip_thumbnails for text in frame)
            if total_bytes + strip_bytes > MAX_THUMBNAIL_BYTES:
                remaining = len(choices) - number
                limit = f"{filesize.decimal(MAX_THUMBNAIL_BYTES)} per page"
                notes.append(
                    f"{counted(remaining, 'more video', 'are')} not shown (limit: {limit})."
                )
                break
            total_bytes += strip_bytes
            strips.append(strip)
            thumbnails.append(strip_thumbnails)
            counter.advance()
    return strips, thumbnails, notes


def choose_videos(
    result: EvalResult, folders: Sequence[match_maps.Folder]
) -> tuple[list[ChosenVideo], int]:
    """Return the videos to show, and the number of others omitted because of `MAX_STRIPS`.

    Videos are ranked by the first metric of the protocol, averaged over the methods, and by its
    range over the methods; baselines do not count. The limit is shared among the datasets in
    round-robin order.
    """
    scores = tables.group_by_dataset(result)
    per_dataset = []
    for dataset, methods in scores.items():
        own_folders = [folder for folder in folders if folder.dataset.name == dataset]
        ranking_methods = {f.method: methods[f.method] for f in _drop_baselines(own_folders)}
        per_dataset.append(_choose_in_dataset(dataset, ranking_methods))
    candidates: list[ChosenVideo] = []
    for one_per_dataset in zip_longest(*per_dataset):
        candidates += filter(None, one_per_dataset)
    dataset_order = list(scores)
    choices = sorted(
        candidates[:MAX_STRIPS], key=lambda choice: dataset_order.index(choice.dataset)
    )
    return choices, len(candidates) - len(choices)


def _drop_baselines(folders: Sequence[match_maps.Folder]) -> Sequence[match_maps.Folder]:
    """Return the folders that are not of a trivial baseline; all if there are no others."""
    return [f for f in folders if not (f.path / record_files.BASELINE).is_file()] or folders


def _choose_in_dataset(dataset: str, methods: ResultsByMethod) -> list[ChosenVideo]:
    """Return the worst, best and most different videos of a dataset, interleaved in that order."""
    metric = next(iter(methods.values()))["protocol"]["headline"][0]
    ranking = rank_videos(methods, metric)
    spread = {video: np.ptp(collect_video_scores(methods, video, metric)) for video in ranking}
    differing_videos = [video for video in ranking if spread[video] > 0]
    differing_videos.sort(key=lambda video: -spread[video])
    # "worst" and "best" each take at most half of the ranking, so that they never overlap.
    videos_by_reason = {
        "worst": ranking[::-1][: min(WORST_VIDEOS, (len(ranking) + 1) // 2)],
        "best": ranking[: min(BEST_VIDEOS, len(ranking) // 2)],
        "most different": differing_videos[:DIFFERENT_VIDEOS],
    }
    reasons: dict[str, list[str]] = {}
    for one_per_reason in zip_longest(*videos_by_reason.values()):
        for reason, video in zip(videos_by_reason, one_per_reason, strict=True):
            if video is not None:
                reasons.setdefault(video, []).append(reason)
    return [ChosenVideo(dataset, video, tuple(reasons[video])) for video in reasons]


class _VideoReader:
    """Reads the images, masks and saliency maps of one video.

    `frames` are the frames that the protocol scores and every method has a map for. A `frame_index`
    refers to these, and a `method_index` to `folders`.
    """

    def __init__(
        self, choice: ChosenVideo, folders: Sequence[match_maps.Folder], methods: ResultsByMethod
    ) -> None:
        self._dataset = folders[0].dataset
        (video,) = (video for video in self._dataset.videos if video.name == choice.video)
        frames = [frame for frame in video.frames if frame.gt is not None]
        self._choice = choice
        self._maps = [folder.matched.files for folder in folders]
        protocol = methods[folders[0].method]["protocol"]
        self._skips_void = protocol.get("skips_void", False)
        ends = list_skipped_frames(self._dataset, video, protocol["frames"])
        frames = [frame for frame in frames if frame.name not in ends]
        for map_files in self._maps:
            frames = [frame for frame in frames if (video.name, frame.name) in map_files]
        self.frames = frames
        self.has_flow = any(frame.flow is not None for frame in self.frames)
        map_surveys = (
            mask_survey.survey_masks(list(files.values()), maps=True) for files in self._maps
        )
        self._rules = [Rules(resize=True, maps=survey.encoding) for survey in map_surveys]

    def read_pair(self, method_index: int, frame_index: int) -> tuple[Image, NDArray[np.bool_]]:
        """Return a method's saliency map and the ground truth of a frame, at the same size."""
        frame = self.frames[frame_index]
        video = self._choice.video
        file = str(self._maps[method_index][video, frame.name])
        prediction, gt = read_pair(
            FrameToScore(self._dataset, video, frame, file, self._rules[method_index])
        )
        prediction = resize_map(prediction, gt.shape)
        void = self._dataset.read_void(frame) if self._skips_void else None
        return (prediction, gt) if void is None else (prediction * ~void, gt & ~void)

    def compute_j(self, method_index: int, frame_index: int) -> float:
        """Return J of a frame, as `vsodpipe eval` defines it."""
        prediction, gt = self.read_pair(method_index, frame_index)
        return float(region_similarity(binarise(prediction), gt))

    def encode_layers(self, frame_index: int) -> Iterator[str]:
        """Yield frame, mask, flow if there is any, and map and errors of each method."""
        frame = self.frames[frame_index]
        image = self._dataset.read_image(frame)
        yield _encode_thumbnail(image)
        pairs = [self.read_pair(method, frame_index) for method in range(len(self._maps))]
        yield _encode_thumbnail(pairs[0][1].astype(np.uint8) * 255)
        if self.has_flow:
            yield _encode_thumbnail(self._dataset.read_image(frame, "flow")) if frame.flow else ""
        for prediction, gt in pairs:
            yield _encode_thumbnail(prediction)
            yield _encode_thumbnail(render_errors(image, binarise(prediction), gt))


def _build_strip(
    choice: ChosenVideo,
    methods: ResultsByMethod,
    folders: Sequence[match_maps.Folder],
    reader: _VideoReader,
) -> tuple[dict[str, Any], list[list[str]]]:
    """Return the data of one strip for `report.js`, and its thumbnails by frame and layer."""
    metric = methods[folders[0].method]["protocol"]["headline"][0]
    plotted_frames = images.sample_evenly(range(len(reader.frames)), MAX_PLOTTED_FRAMES)
    j_by_method = [
        [reader.compute_j(method_index, frame) for frame in plotted_frames]
        for method_index in range(len(folders))
    ]
    # Only some points of the plot get thumbnails. A point is an index into `plotted_frames`.
    ranking_j = [j_by_method[folders.index(folder)] for folder in _drop_baselines(folders)]
    opening_point = _choose_first_frame(choice.reasons[0], np.array(ranking_j, np.float64))
    shown_points = sorted(
        {opening_point, *images.sample_evenly(range(len(plotted_frames)), FRAMES_PER_STRIP)}
    )
    thumbnails = [list(reader.encode_layers(plotted_frames[index])) for index in shown_points]
    layers = ["frame", "mask", *(["flow"] if reader.has_flow else [])]
    strip = {
        "dataset": escape_unprintable(choice.dataset),
        "video": escape_unprintable(choice.video),
        "reasons": choice.reasons,
        "metric": metric,
        "heading": METRICS[metric].heading,
        "layers": layers,
        "methods": [
            {
                "name": escape_unprintable(folder.method),
                "value": methods[folder.method]["videos"].get(choice.video, {}).get(metric),
                "j": [round(value, 4) for value in values],
            }
            for folder, values in zip(folders, j_by_method, strict=True)
        ],
        "names": [escape_unprintable(reader.frames[frame].name) for frame in plotted_frames],
        "shown": shown_points,
        "opens": shown_points.index(opening_point),
        "frames": len(reader.frames),
    }
    return strip, thumbnails


def _choose_first_frame(reason: str, j: NDArray[np.float64]) -> int:
    """Return the index of the frame that is best, worst or most different, as `reason` says.

    `j` has the shape (methods, frames).
    """
    if reason == "most different":
        return int(np.argmax(j.max(axis=0) - j.min(axis=0)))
    mean = j.mean(axis=0)
    return int(mean.argmin() if reason == "worst" else mean.argmax())


def render_errors(image: Image, prediction: NDArray[np.bool_], gt: NDArray[np.bool_]) -> Image:
    """Return the frame (H, W, 3) in grey, with false positives orange and false negatives blue.

    Correct foreground is bright, the background dark.
    """
    if image.shape[:2] != gt.shape:
        image = cv2.resize(image, (gt.shape[1], gt.shape[0])).astype(np.uint8, copy=False)
    grey = cv2.cvtColor(image, cv2.COLOR_RGB2GRAY).astype(np.float32)[..., None]
    is_true_positive = (prediction & gt)[..., None]
    brightness = np.where(is_true_positive, 90 + 0.65 * grey, 0.4 * grey)
    painted = np.repeat(brightness, 3, axis=2)
    for wrong, colour in ((prediction & ~gt, FALSE_POSITIVE), (gt & ~prediction, FALSE_NEGATIVE)):
        painted[wrong] = 0.25 * painted[wrong] + 0.75 * np.array(colour, np.float32)
    return np.clip(np.rint(painted), 0, 255).astype(np.uint8)


def _encode_thumbnail(image: Image) -> str:
    """Return a small version of an RGB or grey image as base64 WebP."""
    thumbnail = PILImage.fromarray(image).convert("RGB")
    thumbnail.thumbnail(THUMBNAIL_SIZE, PILImage.Resampling.BOX)
    data = io.BytesIO()
    thumbnail.save(data, "WEBP", quality=WEBP_QUALITY)
    return base64.b64encode(data.getvalue()).decode()
