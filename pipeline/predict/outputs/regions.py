"""The objects in a saliency map, as boxes and masks for other programs."""

from dataclasses import dataclass
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray
from pycocotools import mask as coco_mask

from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.image_arrays import quantise_maps, to_array

MIN_AREA = 1 / 2000
"""Share of the frame below which a region is noise."""


@dataclass(frozen=True)
class Region:
    """A connected component of a saliency map above 0.5."""

    box: tuple[int, int, int, int]
    """Left, top, width and height in pixels."""
    mask: NDArray[np.bool_]
    """(H, W), of the whole frame."""
    score: float
    """Mean saliency."""

    def to_coco(self) -> dict[str, Any]:
        """Return the region as in COCO, with compressed RLE."""
        counts = coco_mask.encode(np.asfortranarray(self.mask, np.uint8))["counts"]
        rle = {"size": list(self.mask.shape), "counts": counts.decode()}
        geometry = {"segmentation": rle, "area": int(self.mask.sum()), "bbox": list(self.box)}
        return {**geometry, "category_id": 1, "iscrowd": 0, "score": round(self.score, 4)}


def find_regions(saliency: NDArray[np.uint8]) -> list[Region]:
    """Return the regions of a map, uint8 (H, W), largest first."""
    count, labels, boxes, _ = cv2.connectedComponentsWithStats((saliency >= 128).astype(np.uint8))
    order = sorted(range(1, count), key=lambda label: -boxes[label][cv2.CC_STAT_AREA])
    parts = []
    for label in order:
        if boxes[label][cv2.CC_STAT_AREA] >= MIN_AREA * saliency.size:
            left, top, width, height, _ = boxes[label].tolist()
            mask = labels == label
            score = float(saliency[mask].mean()) / 255
            parts.append(Region((left, top, width, height), mask, score))
    return parts


def detections(saliency: Any) -> Any:
    """Return the connected components of a saliency map as `supervision.Detections`.

    Each has a box, a mask and a confidence. This function needs the package supervision.

    Args:
        saliency: A saliency map (H, W), as floats in 0..1 or as uint8 levels.

    Examples:
        >>> import numpy as np
        >>> import vsodpipe as vp
        >>> saliency = np.zeros((40, 60))
        >>> saliency[10:30, 20:50] = 0.9
        >>> len(vp.detections(saliency))
        1
    """
    try:
        import supervision
    except ImportError as error:
        raise UsageError(
            "detections need supervision: pip install 'vsodpipe[detections]'"
        ) from error
    array = to_array(saliency)
    if array.ndim != 2:
        raise DataError(f"saliency: expected one map (H, W), got {array.shape}.")
    parts = find_regions(quantise_maps("saliency", array))
    if not parts:
        return supervision.Detections.empty()
    corners = [(x, y, x + width, y + height) for x, y, width, height in (p.box for p in parts)]
    return supervision.Detections(
        xyxy=np.array(corners, np.float32),
        mask=np.stack([part.mask for part in parts]),
        confidence=np.array([part.score for part in parts], np.float32),
        class_id=np.zeros(len(parts), int),
    )
