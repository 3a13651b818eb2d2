"""Saliency maps of trivial methods, which every network should beat."""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from vsodpipe import record_files
from vsodpipe.io import derived, images
from vsodpipe.manifest.schema import Frame, Video
from vsodpipe.manifest.source import require_flow
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter

BLOB_RADIUS = 0.25
"""Distance from the centre at which the blob has fallen to 1/e, in image heights and widths."""


@dataclass(frozen=True)
class Baseline:
    """A method without training."""

    name: str
    render: Callable[[Dataset, Video, Frame], bytes]
    """Returns the saliency map of a frame as a PNG file."""
    needs_flow: bool = False

    def locate_maps(self, folder: Path) -> Path:
        """Return the folder of its maps, below the `folder` of a comparison."""
        return folder / "baselines" / self.name.replace(" ", "-")


def _encode_map(saliency: NDArray[np.floating]) -> bytes:
    return images.encode_png(np.rint(255 * saliency).astype(np.uint8))


@lru_cache(maxsize=16)
def _render_foreground(size: tuple[int, int]) -> bytes:
    return _encode_map(np.ones(size))


@lru_cache(maxsize=16)
def _render_blob(size: tuple[int, int]) -> bytes:
    height, width = size
    y, x = np.ogrid[:height, :width]
    distance = np.hypot((y + 0.5) / height - 0.5, (x + 0.5) / width - 0.5)
    return _encode_map(np.exp(-((distance / BLOB_RADIUS) ** 2)))


def _render_flow_magnitude(dataset: Dataset, _: Video, frame: Frame) -> bytes:
    """Return the magnitude of the flow that the networks get, relative to the frame's largest.

    Every hue of the colour wheel has a channel at zero, and fades linearly to white with the
    magnitude. So the darkest channel of a flow image holds the magnitude.
    """
    magnitude = 255.0 - dataset.read_image(frame, "flow").min(axis=2)
    return _encode_map(magnitude / max(float(magnitude.max()), 1.0))


BASELINES = (
    Baseline("all foreground", lambda _dataset, video, _frame: _render_foreground(video.size)),
    Baseline("centre blob", lambda _dataset, video, _frame: _render_blob(video.size)),
    Baseline("flow magnitude", _render_flow_magnitude, needs_flow=True),
)


def choose_baselines(*, has_flow: bool) -> list[Baseline]:
    """Return the baselines for test data with or without flow."""
    return [baseline for baseline in BASELINES if has_flow or not baseline.needs_flow]


def write_maps(baseline: Baseline, dataset: Dataset, maps: Path, reporter: Reporter) -> None:
    """Write the saliency maps of `baseline` to `maps`/DATASET, unless they are there."""
    split = dataset.split
    if baseline.needs_flow:
        require_flow(split, dataset.root)
    folder = maps / dataset.name
    record = derived.Record("vsodpipe run", {}, _hash_inputs(baseline, dataset))
    with derived.build_result(
        folder / record_files.BASELINE,
        record,
        lambda: _hash_inputs(baseline, dataset),
        is_whole=lambda _: sum(1 for _ in folder.glob("*/*.png")) == split.frames,
        say=reporter.say,
    ) as draft:
        if draft is None:
            return
        with reporter.task(f"{baseline.name} on {dataset.name}", split.frames, "frame") as counter:
            for video in dataset.videos:
                (draft / video.name).mkdir()
                for frame in video.frames:
                    file = draft / video.name / f"{frame.name}.png"
                    file.write_bytes(baseline.render(dataset, video, frame))
                    counter.advance()


def _hash_inputs(baseline: Baseline, dataset: Dataset) -> dict[str, str]:
    """Return video -> hash of what its maps depend on: size, frame names, and flow if used."""
    flow = dataset.fingerprint_videos(("flow",) if baseline.needs_flow else ())
    hashes = {}
    for video in dataset.videos:
        inputs = (video.size, [frame.name for frame in video.frames], flow[video.name])
        hashes[video.name] = hashlib.sha256(ascii(inputs).encode()).hexdigest()[:16]
    return hashes
