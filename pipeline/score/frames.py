"""Evaluate saliency maps frame by frame, in one or several processes, with identical results.

One frame per process is in memory at a time. Results come in the order of the frames, so that sums
do not depend on the number of workers.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from dataclasses import dataclass, field, replace
from multiprocessing import get_context
from typing import Any, Self

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe import arrays
from vsodpipe.datasets import array_files
from vsodpipe.datasets.masks import mask_decoding as masks
from vsodpipe.datasets.masks import objects
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.errors import VsodpipeError
from vsodpipe.io.images import check_size
from vsodpipe.manifest.schema import Frame
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.global_state import hide_main_script
from vsodpipe.runtime.opencv import use_one_thread
from vsodpipe.runtime.signals import end_with_parent, ignore_interrupt
from vsodpipe.score.metrics.boundary import binarise
from vsodpipe.score.metrics.frame import ALL, OF_MASKS, a2s_scores, frame_scores
from vsodpipe.score.metrics.objects import ObjectScores, measure_objects
from vsodpipe.score.metrics.table import METRICS, Metric, ScoredFrame
from vsodpipe.score.protocols import Protocol

CURVES = ("f_curve", "e_curve", "precision", "recall")
"""Curves over the thresholds; A2S-v2 only has precision and recall."""
_COUNTS = ("scored", "empty", "full", "perfect", "resized", "ones", "soft", "with_void")
"""The fields of `FrameTotals` that count frames."""
FRAMES_PER_TASK = 8
"""Frames that a process takes at once."""
MIN_PARALLEL_FRAMES = 128
"""With fewer frames, starting more processes would take longer than the evaluation."""


@dataclass(frozen=True, slots=True)
class Rules:
    """How a protocol evaluates a frame."""

    skip_empty: bool = False
    resize: bool = False
    a2s: bool = False
    """Whether to use the definitions of the A2S-v2 script."""
    maps: MaskEncoding = WHITE_ON_BLACK
    """How the files of saliency maps are read."""
    is_by_object: bool = False
    assigns_proposals: bool = False
    skips_void: bool = False
    has_binary_maps: bool = False
    """By object: whether predictions are saliency maps, whose foreground is the object 1."""

    @classmethod
    def from_protocol(cls, protocol: Protocol) -> Self:
        """Return the rules of a protocol."""
        return cls(
            skip_empty=protocol.frames == "non-empty",
            resize=protocol.sizes == "bilinear",
            a2s=protocol.flavour == "a2s",
            is_by_object=protocol.is_by_object,
            assigns_proposals=protocol.assigns_proposals,
            skips_void=protocol.skips_void or protocol.assigns_proposals,
        )


@dataclass(frozen=True, slots=True)
class FrameToScore:
    """A frame to evaluate, with the name of its video and the path of its saliency map."""

    dataset: Dataset
    """Reads the ground truth. It is sent to the workers, so it should list no videos."""
    video: str
    entry: Frame
    map: str
    rules: Rules = Rules()


@dataclass(slots=True)
class FrameTotals:
    """Metrics of a frame, or totals over frames of a video."""

    values: dict[str, list[float]] = field(default_factory=dict)
    """The value of each frame, by the key of the metric."""
    curves: dict[str, NDArray[np.float64]] = field(default_factory=dict)
    """Sums over the frames."""
    scored: int = 0
    """Frames that count."""
    empty: int = 0
    """Frames with an empty mask, whether they count or not."""
    full: int = 0
    """Frames with foreground in the mask."""
    perfect: int = 0
    """Those whose map equals the mask."""
    resized: int = 0
    """Frames whose map was resized to its mask."""
    ones: int = 0
    """Frames whose map has only the levels 0 and 1."""
    soft: int = 0
    """Frames whose map has levels between 1 and 255."""
    with_void: int = 0
    """Frames with void pixels."""
    objects: list[ObjectScores] = field(default_factory=list)
    """By object, the metrics of each frame, in place of `values` and `curves`."""

    @classmethod
    def from_frame(cls, frame: ScoredFrame, metrics: Iterable[Metric]) -> Self:
        """Return the curves of a frame, and its values of `metrics`."""
        return cls(
            {metric.key: [metric.of_frame(frame)] for metric in metrics if metric.of_frame},
            {name: curve for name in CURVES if (curve := getattr(frame.scores, name)) is not None},
            scored=1,
        )

    def add(self, other: Self) -> None:
        """Add the metrics of the following frames."""
        for name, values in other.values.items():
            self.values.setdefault(name, []).extend(values)
        self.objects += other.objects
        for name, total in other.curves.items():
            self.curves[name] = self.curves.get(name, 0.0) + total
        for name in _COUNTS:
            setattr(self, name, getattr(self, name) + getattr(other, name))


def find_dark_videos(videos: Mapping[str, FrameTotals]) -> list[str]:
    """Return the videos with maps of the levels 0 and 1, of which 1 may mean foreground.

    Among soft maps, such a map is just faint, as for a video in which a network finds nothing.
    """
    has_soft_maps = any(video.soft for video in videos.values())
    return [] if has_soft_maps else [name for name, video in videos.items() if video.ones]


def run(frames: Sequence[FrameToScore], workers: int) -> Iterator[FrameTotals]:
    """Yield the metrics of each frame, in order, computed by up to `workers` processes.

    Raises the first DataError of a frame and cancels the others.
    """
    if workers < 2 or len(frames) < MIN_PARALLEL_FRAMES:
        with use_one_thread():  # the last digits of some metrics depend on their number
            yield from map(evaluate_frame, frames)
        return
    # spawn, as a forked child would inherit locks held by other threads
    with ProcessPoolExecutor(workers, get_context("spawn"), _init_worker) as pool:
        try:
            with hide_main_script():  # `map` starts the workers
                results = pool.map(evaluate_frame, frames, chunksize=FRAMES_PER_TASK)
            yield from results
        except BrokenProcessPool as error:
            raise VsodpipeError(
                "eval: a worker died; it may be out of memory. Use fewer --workers."
            ) from error
        finally:
            pool.shutdown(wait=False, cancel_futures=True)


def _init_worker() -> None:
    ignore_interrupt(0)
    end_with_parent()
    cv2.setNumThreads(1)


def evaluate_frame(frame: FrameToScore) -> FrameTotals:
    """Return the metrics of `frame`. Raises DataError if its files are unsuitable."""
    if frame.rules.is_by_object:
        proposals = _read_proposals(frame)
        truth = read_objects(frame.dataset, frame.entry, with_void=frame.rules.skips_void)
        _check_map_size(frame, proposals.shape, truth.object_ids.shape)
        return evaluate_objects(proposals, truth, frame.rules)
    return evaluate_map(*read_pair(frame), frame.rules, frame.dataset.read_void(frame.entry))


def is_ground_truth(frame: FrameToScore) -> bool | None:
    """Return whether a map equals its mask, None if the mask is empty."""
    if frame.rules.is_by_object:
        totals = evaluate_frame(frame)
        return bool(totals.perfect) if totals.full else None
    prediction, gt = read_pair(frame)
    if not gt.any():
        return None
    scores = frame_scores(resize_map(prediction, gt.shape), gt, frozenset({"mae", "j"}))
    return scores.mae == 0 or scores.j == 1


def evaluate_map(
    prediction: NDArray[np.uint8],
    gt: NDArray[np.bool_],
    rules: Rules,
    void: NDArray[np.bool_] | None = None,
) -> FrameTotals:
    """Return the metrics of a map (H, W) against its mask (H, W), to whose size it is resized.

    `void` marks the mask's unlabelled pixels, if it has any.
    """
    skipped = void if rules.skips_void else None
    if skipped is not None:
        if skipped.all():
            return FrameTotals(with_void=1)
        gt = gt & ~skipped
    empty = not gt.any()
    if empty and rules.skip_empty:
        return FrameTotals(empty=1)
    peak = int(prediction.max())
    is_soft = bool(((prediction > 1) & (prediction < 255)).any())
    resized = prediction.shape != gt.shape
    prediction = resize_map(prediction, gt.shape)
    if skipped is not None:
        prediction = prediction * ~skipped
    scores = frame_scores(prediction, gt, OF_MASKS if rules.a2s else ALL, skipped)
    if rules.a2s:
        scores = replace(
            a2s_scores(prediction, gt, void=skipped), j=scores.j, f_boundary=scores.f_boundary
        )
    return replace(
        FrameTotals.from_frame(ScoredFrame(prediction, gt, scores), METRICS.values()),
        empty=int(empty),
        full=int(not empty),
        perfect=int(not empty and (scores.mae == 0 or scores.j == 1)),
        resized=int(resized),
        ones=int(peak == 1),
        soft=int(is_soft),
        with_void=int(void is not None),
    )


def evaluate_objects(proposals: NDArray[Any], truth: objects.Objects, rules: Rules) -> FrameTotals:
    """Return the metrics of an image of IDs (H, W); it is resized by nearest neighbour."""
    ids = truth.object_ids
    is_resized = proposals.shape != ids.shape
    if is_resized:
        proposals = cv2.resize(proposals, ids.shape[::-1], interpolation=cv2.INTER_NEAREST_EXACT)
    has_void = truth.ignore.any()
    if rules.skips_void and has_void:
        proposals, ids = (image * (truth.ignore == 0) for image in (proposals, ids))
    scores = measure_objects(proposals, ids, only_equal_ids=not rules.assigns_proposals)
    if not scores.objects and rules.skip_empty:
        return FrameTotals(empty=1)
    is_copied = scores.objects == scores.proposals
    is_copied = is_copied and all(
        scores.j.get((object_id, object_id)) == 1 for object_id in scores.objects
    )
    return FrameTotals(
        scored=1,
        empty=int(not scores.objects),
        full=int(bool(scores.objects)),
        perfect=int(is_copied and bool(scores.objects)),
        resized=int(is_resized),
        with_void=int(has_void),
        objects=[scores],
    )


def read_objects(dataset: Dataset, frame: Frame, *, with_void: bool = False) -> objects.Objects:
    """Return the ground truth of a frame by object. Only `with_void` is its `ignore` map read."""
    if frame.get_file("object_ids") is None:
        truth = dataset.read_objects(frame)
    else:
        ids = np.asarray(dataset.read_map(frame, arrays.TABLE["object_ids"]))
        truth = objects.Objects(ids, np.zeros(ids.shape, np.uint8))
    if frame.get_file("ignore") is None or not with_void:
        return truth
    return truth._replace(ignore=np.asarray(dataset.read_map(frame, arrays.TABLE["ignore"])))


def _read_proposals(frame: FrameToScore) -> NDArray[np.uint16]:
    if frame.rules.has_binary_maps:
        return binarise(masks.read_soft_mask(frame.map, frame.rules.maps)).astype(np.uint16)
    return array_files.read_array(arrays.TABLE["object_ids"], frame.map)


def _check_map_size(frame: FrameToScore, size: tuple[int, ...], wanted: tuple[int, ...]) -> None:
    if not frame.rules.resize:
        remedy = "Write maps at the original size, or use --resize."
        check_size(frame.map, size, wanted, "pixels like its mask", remedy)


def read_pair(frame: FrameToScore) -> tuple[NDArray[np.uint8], NDArray[np.bool_]]:
    """Return map and mask. Raises DataError if their sizes differ, unless maps are resized."""
    rules = frame.rules
    prediction = masks.read_soft_mask(frame.map, rules.maps)
    gt = frame.dataset.read_mask(frame.entry)
    _check_map_size(frame, prediction.shape, gt.shape)
    return prediction, gt


def resize_map(prediction: NDArray[np.uint8], size: tuple[int, ...]) -> NDArray[np.uint8]:
    """Return a map at `size` (H, W), resized bilinearly if necessary."""
    if prediction.shape == size:
        return prediction
    # in floating point, which is more precise than OpenCV's 8-bit version
    smooth = cv2.resize(prediction.astype(np.float32), size[::-1])
    return np.clip(np.rint(smooth), 0, 255).astype(np.uint8)
