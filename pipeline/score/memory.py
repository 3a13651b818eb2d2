"""Evaluate saliency maps in memory, with the same results as `vsodpipe eval`."""

import warnings
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks.objects import MAX_ID, Objects
from vsodpipe.errors import DataError, UsageError, counted, few
from vsodpipe.io.image_arrays import quantise_maps, to_array
from vsodpipe.io.images import check_size
from vsodpipe.runtime.opencv import use_one_thread
from vsodpipe.score import objects, protocols
from vsodpipe.score.averages import average_videos
from vsodpipe.score.frames import (
    FrameTotals,
    Rules,
    evaluate_map,
    evaluate_objects,
    find_dark_videos,
)
from vsodpipe.score.results import DatasetMetrics

DAVIS_VOID = 255
"""The void label in the masks of DAVIS."""


class _VideoTotals:
    """Adds up the frames of each video; with `trims`, all but its first and last."""

    def __init__(self, trims: bool) -> None:
        self.videos: dict[str, FrameTotals] = {}
        self._trims = trims
        self._last: dict[str, FrameTotals] = {}

    def add_frame(self, video: str, frame: FrameTotals) -> None:
        total = self.videos.setdefault(video, FrameTotals())
        if not self._trims:
            total.add(frame)
        elif video not in self._last:  # skip the first frame
            self._last[video] = FrameTotals()
        else:  # and the last one: each frame waits for the next
            total.add(self._last[video])
            self._last[video] = frame


class Scores:
    """Evaluates saliency maps in memory, with the metrics of `vsodpipe eval`.

    By default, every mask that you add counts, and the metrics are averaged by video. A named
    protocol gives the same results as it does in that command. Add the frames of a video in
    order: decay compares the beginning with the end, and davis16, davsod and davis17 skip the
    first and last mask that you add.

    Args:
        protocol: davis16, davsod, pysod, a2s, fbms, ytobj or tmo; by object, davis17 or
            davis17-unsupervised. See docs/metrics.md.
        resize: Resize maps to their masks; by default, different sizes are an error.
        skip_void: Leave out the pixels that `update` gets as `ignore`, and require these. Without a
            `protocol`, they are always left out.

    Examples:
        >>> import vsodpipe as vp
        >>> scores = vp.Scores()
        >>> for sample in vp.VideoDataset("DEMO_test"):
        ...     saliency = sample["gt"]  # your prediction, in 0..1
        ...     scores.update(saliency, sample["gt"], video=sample["video"])
        >>> scores.compute()["jf"]
        1.0
    """

    def __init__(
        self, protocol: str | None = None, *, resize: bool = False, skip_void: bool = False
    ) -> None:
        # The frames of a video that lie before and after those of `update` are not known here.
        default = replace(protocols.FOR_VIDEOS, frames="all")
        chosen = default if protocol is None else protocols.get(protocol)
        self.protocol = replace(chosen, skips_void=skip_void)
        self.resize = resize
        self._rules = Rules.from_protocol(replace(chosen, skips_void=skip_void or protocol is None))
        self.reset()

    def __repr__(self) -> str:
        return f"<Scores {self.protocol.name}: {counted(len(self._totals.videos), 'video')}>"

    def reset(self) -> None:
        """Remove all frames."""
        trims = self.protocol.frames == "trim"
        self._totals = _VideoTotals(trims)
        self._binary_totals = None if self.protocol.is_by_object else _VideoTotals(trims)
        """The totals with the level 1 as foreground, as long as all maps are uint8 of 0 and 1."""
        self._has_uint8_maps = False
        self._first_objects: dict[str, frozenset[int]] = {}

    def update(
        self, preds: Any, target: Any, video: str | Sequence[str] = "video", *, ignore: Any = None
    ) -> None:
        """Add frames: arrays or tensors (H, W), (N, H, W) or (N, 1, H, W).

        Args:
            preds: Saliency as floats in 0..1 (not logits) or uint8 levels. If no level of any
                map exceeds 1, then 1 is foreground. By object: IDs, as whole numbers with 0 for the
                background.
            target: Ground-truth masks: bool, 0 and 1, or 0 and 255. By object: IDs.
            video: Name of the video, or one name per frame. It matters if there are several videos,
                as most protocols average over videos.
            ignore: Masks of the void pixels, as the key `ignore` of a sample has them. A named
                binary protocol takes them only with `skip_void`.
        """
        maps, masks = _to_stack("preds", preds), _to_stack("target", target)
        is_uint8 = maps.dtype == np.uint8
        if self.protocol.skips_void and ignore is None:
            raise UsageError("skip_void: pass the void pixels, as in ignore=sample['ignore'].")
        if self.protocol.is_by_object:
            maps, masks = _check_ids("preds", maps), _check_ids("target", masks)
        elif ignore is not None and not self._rules.skips_void:
            raise UsageError(
                f"ignore: the protocol {self.protocol.name} has no void. Remove it, or use "
                "Scores(..., skip_void=True)."
            )
        else:
            maps, masks = quantise_maps("preds", maps), _binarise_masks(masks)
        void = _check_void(ignore, masks)
        names = [video] * len(maps) if isinstance(video, str) else video
        if not isinstance(names, Iterable) or not all(isinstance(name, str) for name in names):
            raise DataError(f"video: expected one name, or one per frame, got {video!r}.")
        names = list(names)
        if not len(maps) == len(masks) == len(names):
            raise DataError(
                f"preds, target, video: got {counted(len(maps), 'map')}, "
                f"{counted(len(masks), 'mask')} and {counted(len(names), 'name')}. Pass the same "
                "number of each, or one name for all frames."
            )
        if not self.resize:
            remedy = "Resize the maps, or use Scores(..., resize=True)."
            check_size("preds", maps.shape[1:], masks.shape[1:], "like target", remedy)
        self._has_uint8_maps |= is_uint8
        if not is_uint8 or maps.max() > 1:
            self._binary_totals = None
        with use_one_thread():
            for place, (prediction, gt, name) in enumerate(zip(maps, masks, names, strict=True)):
                if not self.protocol.is_by_object:
                    skipped = None if ignore is None else void[place].view(np.bool_)
                    self._add_map(name, prediction, gt, skipped)
                    continue
                truth = Objects(gt * (void[place] == 0), void[place])
                if name not in self._first_objects:
                    self._first_objects[name] = objects.list_ids(truth.object_ids)
                self._totals.add_frame(name, evaluate_objects(prediction, truth, self._rules))

    def _add_map(
        self,
        video: str,
        prediction: NDArray[np.uint8],
        gt: NDArray[np.bool_],
        void: NDArray[np.bool_] | None,
    ) -> None:
        self._totals.add_frame(video, evaluate_map(prediction, gt, self._rules, void))
        if self._binary_totals is not None:
            binary = prediction * np.uint8(255)
            self._binary_totals.add_frame(video, evaluate_map(binary, gt, self._rules, void))

    def compute(self) -> dict[str, Any]:
        """Return the total: `videos`, `frames`, and all metrics of the protocol.

        Returns:
            The value of each metric by its name, such as `jf`, `max_f` and `mae`. Protocols that
            evaluate each object, such as `davis17`, have no metrics of saliency maps.

        Raises:
            DataError: If no frame was added, if no frame of a video counts, or if uint8 maps of 0
                and 1 are mixed with others.
        """
        return dict(self._compute_averages()["total"])

    def per_video(self) -> dict[str, dict[str, Any]]:
        """Return a dict like that of `compute` for each video, by its name."""
        return dict(self._compute_averages()["videos"])

    def per_object(self) -> dict[str, dict[str, Any]]:
        """Return the metrics of each object, under the name VIDEO_ID."""
        if not self.protocol.is_by_object:
            raise UsageError(
                f"scores: the protocol {self.protocol.name} has no objects. Use davis17."
            )
        return dict(self._compute_averages()["objects"])

    def _compute_averages(self) -> DatasetMetrics:
        totals = (self._binary_totals or self._totals).videos
        if not totals:
            raise DataError("scores: no frames yet. Call update(preds, target) first.")
        short = [video for video, part in totals.items() if not part.scored + part.empty]
        if short and self.protocol.frames == "trim":
            raise DataError(
                f"scores: {few(short)}: no frame is left, as protocol {self.protocol.name} skips "
                "the first and last frame of a video. Add all its frames under one name, or use "
                "another protocol, such as pysod."
            )
        scored = {video: part for video, part in totals.items() if part.scored}
        if not scored:
            raise DataError("target: every mask is empty. Use a protocol that counts these frames.")
        if self.protocol.is_by_object:
            first = self._first_objects
            videos = {v: objects.ObjectVideo(first[v], part.objects) for v, part in scored.items()}
            averages = objects.average_objects(videos, self.protocol)
            for remark in objects.list_remarks(videos, self.protocol):
                warnings.warn(remark, stacklevel=3)
            return averages
        if self._has_uint8_maps and (dark := find_dark_videos(scored)):
            raise DataError(
                f"preds: maps of {few(dark)} have only the levels 0 and 1, but others have more. "
                "Multiply uint8 masks by 255, or pass all maps as floats in 0..1."
            )
        return average_videos(scored, self.protocol)


def _to_stack(name: str, value: Any) -> NDArray[Any]:
    """Return an array or tensor as (N, H, W)."""
    array = to_array(value)
    if array.ndim == 4 and array.shape[1] == 1:
        array = array[:, 0]
    if array.ndim == 3 and array.shape[-1] <= 4:  # a colour image from OpenCV or PIL
        raise DataError(
            f"{name}: expected (H, W), (N, H, W) or (N, 1, H, W), got {array.shape}, which looks "
            f"like (H, W, channels). Pass one channel, such as {name}[..., 0]."
        )
    if array.ndim not in (2, 3) or not array.size:
        raise DataError(
            f"{name}: expected (H, W), (N, H, W) or (N, 1, H, W), got {array.shape}. "
            "Flatten clips with flatten(0, 1)."
        )
    return array if array.ndim == 3 else array[None]


def _check_ids(name: str, values: NDArray[Any]) -> NDArray[np.uint16]:
    """Return images of object IDs. Raises DataError for other values."""
    ids = np.nan_to_num(values).clip(0, None).astype(np.uint16)
    if not np.array_equal(ids, values):
        raise DataError(
            f"{name}: expected object IDs, whole numbers from 0 to {MAX_ID}. For scores of "
            "objects, pass their argmax."
        )
    return ids


def _check_void(ignore: Any, ids: NDArray[Any]) -> NDArray[np.uint8]:
    """Return the void pixels of `ids`. Raises DataError if they might be an object."""
    if ignore is None:
        if (ids == DAVIS_VOID).any():
            raise DataError(
                f"target: has the ID {DAVIS_VOID}. If that is void, as in DAVIS, pass "
                f"ignore=target == {DAVIS_VOID}; if it is an object, pass an ignore of zeros."
            )
        return np.zeros(ids.shape, np.uint8)
    void = _to_stack("ignore", ignore)
    if void.shape != ids.shape:
        raise DataError(f"ignore: expected the shape {ids.shape} of target, got {void.shape}.")
    return np.asarray(void != 0, np.uint8)


def _binarise_masks(masks: NDArray[Any]) -> NDArray[np.bool_]:
    if masks.dtype == np.bool_:
        return masks
    high = masks.max()
    foreground: NDArray[np.bool_] = masks == (high if high in (1, 255) else 1)
    if not (foreground | (masks == 0)).all():
        raise DataError(
            f"target: expected masks of 0 and 1, or 0 and 255, got values up to {high:.3g}. "
            "Pass the foreground, such as target > 0."
        )
    return foreground
