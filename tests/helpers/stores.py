"""Tiny stores, on disk and over HTTP, for the tests of packing and reading."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from helpers.web import serve_site
from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.flows import job as flow_job
from vsodpipe.manifest.schema import Manifest, Split
from vsodpipe.manifest.source import Source
from vsodpipe.pack.job import pack
from vsodpipe.pack.writer.request import PackResult
from vsodpipe.provenance import remedies
from vsodpipe.resolve.choice import choose_store
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.differences import StoreRequirements
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import reader, view
from vsodpipe.store import schema as store_schema
from vsodpipe.store.settings import PackSettings

SIZE = (32, 40)
# unordered frames, one of them twice
ORDER = [7, 2, 3, 4, 8, 0, 3]


def read_batch(opened: reader.Store, key: str = "img") -> np.ndarray:
    """Read the frames ORDER. This is not in a test so that spawned processes can import it."""
    shape, dtype = opened.frame_shape(key)
    out = np.empty((len(ORDER), *shape), dtype)
    opened.read_into(ORDER, key, out)
    return out


def use_small_shards(monkeypatch: pytest.MonkeyPatch, frames: int = 4) -> None:
    """Make shards of this many RGB frames of SIZE."""
    monkeypatch.setattr(store_schema, "SHARD_BYTES", frames * 3 * SIZE[0] * SIZE[1])


def pack_train(source: Source, target: Path | str, **options: Any) -> PackResult:
    """Pack TINY_train."""
    split = options.pop("split", source.split("TINY_train"))
    run = {key: options.pop(key) for key in ("where", "force") if key in options}
    chosen = PackSettings(**{"size": SIZE, **options})
    return pack(Dataset(source, split), target, chosen, Reporter(quiet=True), **run)


def list_masked(store: reader.Store) -> list[tuple[int, int]]:
    """Return the numbers of video and frame of all frames with ground truth."""
    videos = range(len(store.videos))
    return [(v, frame) for v in videos for frame, has in enumerate(store.annotated(v)) if has]


def open_reader(source: Source, dataset: str, kind: str, **cache: Any) -> Any:
    """Return a reader of the files or the store (`kind`) of a dataset."""
    from vsodpipe.stream.reading.readers import FileReader
    from vsodpipe.stream.reading.store_reader import StoreReader

    split = source.split(dataset)
    if kind == "store":
        choice = choose_store(
            Dataset(source, split),
            StoreRequirements(is_required=True),
            partial(reader.Store, **cache),
        )
        return StoreReader(
            view.select_frames(remedies.require_store(choice, Dataset(source, split)), split)
        )
    return FileReader(Dataset(source, split))


def add_vectors(root: Path, form: str = "vectors") -> None:
    """Write flow (u, v) of TINY_train beside its flow images."""
    engine = flows.create("dis", preset="ultrafast")
    dataset = catalogue.find("TINY_train", root)
    options = flow_job.FlowOptions(formats=(form,))
    flow_job.compute_dataset_flow(dataset, engine, options, Reporter(quiet=True))


def add_feature_array(url: Path | str, labels: bool = True) -> str:
    """Cache the features of a small encoder in a zarr store; return the name of their array."""
    import torch

    from vsodpipe.models.recipe import Data
    from vsodpipe.pack.features.add_features import ComputeResources, add_features

    encoder = torch.nn.Conv2d(3, 2, 8, stride=8)
    store = reader.Store(str(url))
    return add_features(
        store, encoder, Data(labels=labels), ComputeResources(), Reporter(quiet=True)
    ).name


def have_same_files(one: Path, two: Path) -> bool:
    """Return whether two folders have the same files."""
    return _read_files(one) == _read_files(two)


def _read_files(folder: Path) -> dict[str, bytes]:
    below = (path for path in folder.rglob("*") if path.is_file())
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in below}


@contextmanager
def serve_folder(
    folder: Path, ranges: bool = True
) -> Iterator[tuple[str, list[tuple[str, str | None]]]]:
    """Serve a folder over HTTP; yield its URL and a list of (path, range) requests.

    Without `ranges`, it sends whole files, as `python -m http.server` does.
    """
    with serve_site(folder, ranges=ranges, etags=False, listings=False) as site:
        yield site.url, site.requests


def make_dataset(name, videos, root="."):
    """Return a dataset whose files lie below `root`, with masks in white on black."""
    split = Split(dataset=name, videos=videos, masks=str(WHITE_ON_BLACK))
    manifest = Manifest(name=name, root=root, datasets=(split,))
    return Dataset(Source(manifest, name, root, is_built=True), split)
