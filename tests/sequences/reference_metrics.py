"""The metrics and protocols, straight from their definitions. Nothing here uses vsodpipe."""

import math
from itertools import permutations

import numpy as np
from scipy.spatial.distance import cdist

EPS = np.spacing(1)
PROTOCOLS = {
    "davis16": ("trim", "video"),
    "davsod": ("trim", "video"),
    "pysod": ("all", "frame"),
    "a2s": ("all", "frame"),
    "fbms": ("all", "video"),
    "ytobj": ("non-empty", "class"),
    "tmo": ("non-empty", "video"),
}
"""The frames that count, and what the total is the mean of."""

Metrics = dict[str, float | np.ndarray]


def measure_frame(saliency: np.ndarray, gt: np.ndarray, protocol: str) -> Metrics:
    """Return the metrics and curves of a saliency map, uint8 (H, W), against a bool mask."""
    metrics = measure_mask(saliency >= 128, gt) | {"dice": measure_dice(saliency >= 128, gt)}
    if protocol == "a2s":  # its other metrics have definitions of their own, and tests of parity
        return metrics | {"mae": np.abs(saliency / 255 - gt).mean()}
    low, span = (int(saliency.min()), int(np.ptp(saliency))) if np.ptp(saliency) else (0, 255)
    soft = (saliency - low) / span
    levels = (saliency.astype(int) - low) * 255 // span
    f_curve, e_curve = measure_thresholds(levels, gt, np.arange(256))
    adaptive_f, adaptive_e = measure_thresholds(soft, gt, np.array([min(2 * soft.mean(), 1)]))
    return metrics | {
        "mae": np.abs(soft - gt).mean(),
        "s_measure": measure_structure(soft, gt),
        "weighted_f": measure_weighted_f(soft, gt),
        "adaptive_f": adaptive_f[0],
        "adaptive_e": adaptive_e[0],
        "f": f_curve,
        "e": e_curve,
    }


def measure_mask(mask: np.ndarray, gt: np.ndarray) -> Metrics:
    """Return the metrics of DAVIS for two bool masks."""
    j = (mask & gt).sum() / (mask | gt).sum() if (mask | gt).any() else 1.0
    f = measure_boundary(mask, gt)
    return {"j_mean": j, "j_recall": j > 0.5, "f_mean": f, "f_recall": f > 0.5, "jf": (j + f) / 2}


def measure_dice(mask: np.ndarray, gt: np.ndarray) -> float:
    """Return the Dice coefficient of two bool masks."""
    return 2 * (mask & gt).sum() / (mask.sum() + gt.sum()) if (mask | gt).any() else 1.0


def measure_objects(pairs: list[tuple], objects: list[int], proposals: list[int]) -> list[Metrics]:
    """Return the metrics of the `objects` of a video, from its (predicted IDs, true IDs).

    Each gets the prediction with its ID; with `proposals`, those that are best together.
    """
    rows = {
        (own, other): average_video([measure_mask(a == other, b == own) for a, b in pairs])
        for own in objects
        for other in proposals or [own]
    }
    choices = permutations(proposals, len(objects)) if proposals else [objects]
    assignments = ([rows[pair] for pair in zip(objects, c, strict=True)] for c in choices)
    return max(assignments, key=lambda own: sum(row["jf"] for row in own))


def measure_boundary(mask: np.ndarray, gt: np.ndarray) -> float:
    """Return the boundary F of DAVIS (Perazzi et al., 2016)."""

    def find_boundary(image: np.ndarray) -> np.ndarray:
        wider = np.pad(image, ((0, 1), (0, 1)), "edge")
        neighbours = np.stack([wider[:-1, 1:], wider[1:, :-1], wider[1:, 1:]])
        return np.argwhere((neighbours != image).any(0))

    found, true = find_boundary(mask), find_boundary(gt)
    if not len(found) or not len(true):
        return float(len(found) == len(true))
    is_near = _square_distances(found, true) <= math.ceil(0.008 * math.hypot(*gt.shape)) ** 2
    precision, recall = is_near.any(1).mean(), is_near.any(0).mean()
    return 2 * precision * recall / (precision + recall + EPS)


def _square_distances(points: np.ndarray, others: np.ndarray) -> np.ndarray:
    return cdist(points, others, "sqeuclidean")


def measure_thresholds(values: np.ndarray, gt: np.ndarray, thresholds: np.ndarray) -> tuple:
    """Return the F-measure and the E-measure (Fan et al., 2018) of `values` >= each threshold."""
    hits = gt.sum() - np.searchsorted(np.sort(values[gt]), thresholds)
    alarms = (~gt).sum() - np.searchsorted(np.sort(values[~gt]), thresholds)
    f = 1.3 * hits / (0.3 * gt.sum() + hits + alarms + EPS)
    if not gt.any():
        return f, (gt.size - alarms) / (gt.size - 1)
    counts = {(1, 1): hits, (1, 0): alarms, (0, 1): gt.sum() - hits, (0, 0): (~gt).sum() - alarms}
    e = 0
    for (found, true), count in counts.items():
        a, b = found - (hits + alarms) / gt.size, true - gt.mean()
        e += count * (2 * a * b / (a**2 + b**2 + EPS) + 1) ** 2 / 4
    return f, e / (gt.size - 1)


def measure_structure(soft: np.ndarray, gt: np.ndarray) -> float:
    """Return the S-measure (Fan et al., 2017)."""
    if not gt.any():
        return 1 - soft.mean()

    def rate_object(values: np.ndarray) -> float:
        return 2 * values.mean() / (values.mean() ** 2 + 1 + values.std(ddof=1))

    def rate_block(x: np.ndarray, y: np.ndarray) -> float:
        (variance_x, covariance), (_, variance_y) = np.cov(x.ravel(), y.ravel())
        a = 4 * x.mean() * y.mean() * covariance
        b = (x.mean() ** 2 + y.mean() ** 2) * (variance_x + variance_y)
        return x.size * (a / (b + EPS) if a else float(b == 0))

    objects = gt.mean() * rate_object(soft[gt]) + (~gt).mean() * rate_object(1 - soft[~gt])
    row, column = np.argwhere(gt).mean(0).round().astype(int) + 1
    blocks = [(r, c) for r in np.s_[:row, row:] for c in np.s_[:column, column:]]
    regions = sum(rate_block(soft[block], gt[block]) for block in blocks) / gt.size
    return max(0, (objects + regions) / 2)


def measure_weighted_f(soft: np.ndarray, gt: np.ndarray) -> float:
    """Return the weighted F (Margolin et al., 2014), up to the choice among equally near pixels."""
    if not gt.any():
        return 0
    error = np.abs(soft - gt)
    distances = _square_distances(np.argwhere(~gt), np.argwhere(gt))
    spread = error.copy()
    spread[~gt] = error[gt][distances.argmin(1)]
    bell = np.exp(-(np.arange(-3, 4) ** 2) / 50)
    windows = np.lib.stride_tricks.sliding_window_view(np.pad(spread, 3), (7, 7))
    missed = np.minimum(error[gt], windows[gt] @ bell @ bell / bell.sum() ** 2)
    alarms = error[~gt] * (2 - 0.5 ** (np.sqrt(distances.min(1)) / 5))
    hits = (1 - missed).sum()
    precision, recall = hits / (hits + alarms.sum() + EPS), hits / gt.sum()
    return 2 * precision * recall / (precision + recall + EPS)


def average(rows: list[Metrics]) -> Metrics:
    """Return the mean of each metric and curve."""
    return {key: np.mean([row[key] for row in rows], axis=0) for key in rows[0]}


def average_video(frames: list[Metrics]) -> Metrics:
    """Return the means of a video, and the decay from its first quarter to its last."""
    edges = np.floor(np.linspace(0, len(frames) - 1, 5) + 0.5).astype(int)
    first, last = average(frames[: edges[1] + 1]), average(frames[edges[3] :])
    decay = {f"{key}_decay": first[f"{key}_mean"] - last[f"{key}_mean"] for key in "jf"}
    return average(frames) | decay


def average_dataset(videos: dict[str, list[Metrics]], protocol: str) -> Metrics:
    """Return the total of a protocol. The class of a video is the start of its name."""
    if PROTOCOLS[protocol][1] == "frame":
        return average([frame for frames in videos.values() for frame in frames])
    groups: dict[str, list[Metrics]] = {}
    for name, frames in videos.items():
        group = name.partition("_")[0] if PROTOCOLS[protocol][1] == "class" else name
        groups.setdefault(group, []).append(average_video(frames))
    return average([average(members) for members in groups.values()])


def summarise_curves(metrics: Metrics) -> dict[str, float]:
    """Return averaged metrics with the maximum and the mean of each curve in place of the curve."""
    row = {key: float(value) for key, value in metrics.items() if key not in "fe"}
    for key in metrics.keys() & {"f", "e"}:
        row |= {f"max_{key}": metrics[key].max(), f"mean_{key}": metrics[key].mean()}
    return row
