"""What deserves a look in a table of frames."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.stats.columns import LOWEST_FIRST
from vsodpipe.stats.table import FrameTable, format_ranges

MIN_OBJECT_MOTION = 0.15
"""Median `object_motion` below which no object seems to move."""
MIN_CAMERA_MOTION = 0.05
"""Median `camera_motion` from which the camera moves; noise and objects explain less."""
MAX_STILL_CHANGE = 8
"""Grey levels by which any place of a still video differs from its first frame, at most."""
MAX_CAMERA_CHANGE = 12
"""The same from each frame to the next, after the camera's motion, if only the camera moves."""
MIN_BRIGHTNESS = 20
"""`brightness` below which a frame is dark; black in video levels is 16."""
MIN_RELATIVE_SHARPNESS = 0.4
"""Share of its video's median `sharpness` below which a frame is blurred."""
MAX_MASK_JUMP = 0.8
"""`mask_jump` above which a mask does not follow from its neighbour."""
MAX_WARP_ERROR = 15
"""Median `warp_error` above which the flow does not explain a video."""

KINDS = {
    "duplicate": "Copies",
    "still": "Nothing moves",
    "camera": "Only the camera moves",
    "mask_jump": "Masks that jump",
    "empty_mask": "Empty masks",
    "cut": "Cuts",
    "dark": "Dark frames",
    "blurred": "Blurred frames",
    "flow": "Flow that explains little",
}
"""The kinds of findings and their titles, the most important first."""


@dataclass(frozen=True)
class VideoFinding:
    """Something about one video; `row` is a frame that shows it."""

    kind: str
    row: int
    text: str


def list_findings(table: FrameTable) -> list[VideoFinding]:
    """Return the findings of all videos, in the order of `KINDS`."""
    findings = [*_list_copies(table), *_examine_videos(table), *_examine_frames(table)]
    return sorted(findings, key=lambda finding: list(KINDS).index(finding.kind))


def rank_rows(values: NDArray[Any], column: str, *, reverse: bool = False) -> NDArray[Any]:
    """Return the positions of `values` of a column, the worst first and the undefined last."""
    is_ascending = (column in LOWEST_FIRST) != reverse
    return np.argsort(values if is_ascending else -values, kind="stable")


def _list_copies(table: FrameTable) -> Iterator[VideoFinding]:
    """Yield the overlaps, but for those that only repeat frames of an earlier finding."""
    is_listed = np.zeros(len(table), bool)
    for overlap in table.overlaps:
        rows = table.offsets[overlap.video] + overlap.frames
        if is_listed[rows].all():
            continue
        is_listed[rows] = True
        frames = format_ranges(table.videos[overlap.video][1], overlap.frames)
        earlier = format_ranges(table.videos[overlap.earlier_video][1], overlap.earlier_frames)
        name = table.name_video(overlap.earlier_video, overlap.video)
        yield VideoFinding("duplicate", int(rows[0]), f"{frames} = {name}, {earlier}")


def _examine_videos(table: FrameTable) -> Iterator[VideoFinding]:
    motion = table.compute_medians("motion")
    object_motion = table.compute_medians("object_motion")
    # A median hides short events, and `object_motion` small objects. So every frame has to agree.
    has_no_objects = object_motion < MIN_OBJECT_MOTION
    is_still = table.compute_maxima("change_from_first") <= MAX_STILL_CHANGE
    is_panned = table.compute_maxima("change_beside_camera") <= MAX_CAMERA_CHANGE
    is_panned &= table.compute_medians("camera_motion") >= MIN_CAMERA_MOTION
    warp_error = table.compute_medians("warp_error")
    middles = ((table.offsets[:-1] + table.offsets[1:]) // 2).tolist()
    for video in np.flatnonzero(has_no_objects & (is_still | is_panned)):
        kind = "camera" if is_panned[video] else "still"
        text = f"motion {motion[video]:.2f}, object_motion {object_motion[video]:.2f}"
        yield VideoFinding(kind, middles[video], text)
    for video in np.flatnonzero(warp_error > MAX_WARP_ERROR):
        yield VideoFinding("flow", middles[video], f"warp_error {warp_error[video]:.0f}")


def _examine_frames(table: FrameTable) -> Iterator[VideoFinding]:
    columns = table.columns
    is_dark = columns["brightness"] < MIN_BRIGHTNESS
    usual_sharpness = table.compute_medians("sharpness")[table.video_of_row]
    rows_by_kind = {
        "mask_jump": columns["mask_jump"] > MAX_MASK_JUMP,
        "empty_mask": columns["mask_area"] == 0,
        "cut": columns["cut"],
        "dark": is_dark,
        "blurred": (columns["sharpness"] < MIN_RELATIVE_SHARPNESS * usual_sharpness) & ~is_dark,
    }
    for kind, is_affected in rows_by_kind.items():
        for video in np.unique(table.video_of_row[is_affected]).tolist():
            rows = table.get_rows(video)
            frames = np.flatnonzero(is_affected[rows])
            text = format_ranges(table.videos[video][1], frames)
            yield VideoFinding(kind, rows.start + int(frames[0]), text)
