"""Videos of a disc that moves over a drifting texture, and a reporter that keeps its lines."""

from pathlib import Path

import cv2
import numpy as np

from helpers.videos import measure_motion
from vsodpipe.runtime.progress import Reporter


class KeptLines(Reporter):
    def __init__(self) -> None:
        super().__init__(quiet=True)
        self.notes: list[str] = []
        self.warnings: list[str] = []

    def say(self, text: str) -> None:
        self.notes.append(text)

    def warn(self, text: str) -> None:
        self.warnings.append(text)


def render_discs(
    seed: int, count: int = 16, size: tuple[int, int] = (100, 160)
) -> list[tuple[np.ndarray, np.ndarray]]:
    """Return pairs of a frame and its mask; each seed has another path, pace and background."""
    height, width = size
    cells = np.random.default_rng(seed).integers(0, 160, (6, 9, 3), dtype=np.uint8)
    distance = measure_motion(seed, seed + count)
    ground = cv2.resize(cells, (width + distance // 2, height), interpolation=cv2.INTER_CUBIC)
    pairs = []
    for n in range(count):
        moved = measure_motion(seed, seed + n)
        x = width // 5 + moved * width // 2 // distance
        centre = (width - x if seed % 2 else x, height // 4 + seed % 3 * height // 4)
        mask = cv2.circle(np.zeros(size, np.uint8), centre, height // 6, 255, -1)
        frame = ground[:, moved // 2 : moved // 2 + width].copy()
        frame[mask > 0] = (250, 240, 230)
        pairs.append((frame, mask))
    return pairs


def save_image(path: Path, image: np.ndarray) -> str:
    path.parent.mkdir(parents=True, exist_ok=True)
    assert cv2.imwrite(str(path), image)
    return str(path)
