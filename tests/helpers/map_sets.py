"""Tiny masks and maps with known scores: J is the share of correct columns."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.schema import Frame, Manifest, Split, Video
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.published_scores import read_published_scores

Columns = Mapping[str, Sequence[int | None]]
"""Video -> number of the object's five columns in the map of each frame; None: empty mask."""


def columns(count: int, fore: int = 255, back: int = 0) -> NDArray[np.uint8]:
    """Return an image uint8 (10, 10) whose first `count` columns are foreground."""
    image = np.full((10, 10), back, np.uint8)
    image[:, :count] = fore
    return image


def write(path: Path, image: NDArray[np.uint8]) -> None:
    if path.suffix == ".jpg":
        write_bytes(path, images.encode_jpeg(np.stack([image] * 3, axis=-1)))
    else:
        write_bytes(path, images.encode_png(image))


def make_source(root: Path, datasets: Mapping[str, Columns], name: str = "made") -> Source:
    """Write masks of five columns and a manifest; frames are named 00000, 00001..."""
    splits = []
    for dataset, videos in datasets.items():
        made = []
        for video, counts in videos.items():
            frames = []
            for t, count in enumerate(counts):
                gt = f"{dataset}/{video}/GT/{t:05d}.png"
                write(root / gt, columns(0 if count is None else 5))
                img = f"{dataset}/{video}/RGB/{t:05d}.jpg"
                frames.append(Frame(name=f"{t:05d}", img=img, gt=gt))
            made.append(Video(name=video, size=(10, 10), frames=tuple(frames)))
        splits.append(Split(dataset=dataset, videos=tuple(made)))
    file = root / f"{name}.json"
    text = Manifest(name=name, root=".", datasets=tuple(splits)).model_dump_json(exclude_none=True)
    write_bytes(file, text.encode())
    return read_manifest(file)


def write_maps(folder: Path, videos: Columns) -> None:
    """Write the maps of a dataset as `folder`/video/frame.png, black for empty masks."""
    for video, counts in videos.items():
        for t, count in enumerate(counts):
            write(folder / video / f"{t:05d}.png", columns(count or 0))


def read_quoted(file: Path, names: Sequence[str]) -> dict[str, list[dict]]:
    """Read a file of published scores for the evaluated datasets `names`."""
    source = make_source(file.parent, {name: {"a": [5]} for name in names})
    return read_published_scores(file, list_datasets(source), Reporter())
