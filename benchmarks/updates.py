"""The bytes that updates write, relative to the size of the store, beside Lance.

    pip install pylance
    python benchmarks/updates.py DAVIS

Both get up to nine videos at 384x384, uncompressed. Lance gets its masks as packed bits. After each
update, the script checks that both have the same frames and masks.
"""

import argparse
import tempfile
from collections.abc import Callable
from contextlib import chdir
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any

import cv2
import lance
import numpy as np
import pyarrow as pa

import vsodpipe as vp

MAX_VIDEOS = 9
SIZE = (384, 384)
TABLE = "table.lance"
STORE = "store.zarr"
Videos = dict[str, dict[str, np.ndarray]]


def read_video(davis: Path, name: str) -> dict[str, np.ndarray]:
    """Return the frames and masks of a video."""

    def read_images(kind: str, mode: int, interpolation: int) -> np.ndarray:
        files = sorted((davis / kind / "480p" / name).iterdir())
        images = (cv2.imread(str(file), mode) for file in files)
        return np.stack([cv2.resize(image, SIZE, interpolation=interpolation) for image in images])

    return {
        "img": read_images("JPEGImages", cv2.IMREAD_COLOR_RGB, cv2.INTER_AREA),
        "gt": read_images("Annotations", cv2.IMREAD_GRAYSCALE, cv2.INTER_NEAREST) > 0,
    }


def make_table(videos: Videos, *keys: str) -> Any:
    """Return a row for each frame, with its ID and the columns `keys`."""
    ids = [f"{name}/{n:05d}" for name, video in videos.items() for n in range(len(video["img"]))]
    columns = {"id": pa.array(ids)}
    for key in keys:
        frames = (frame for video in videos.values() for frame in video[key])
        cells = [(np.packbits(frame) if key == "gt" else frame).tobytes() for frame in frames]
        columns[key] = pa.array(cells, pa.large_binary())
    return pa.table(columns)


def measure_share(folder: str, update: Callable[[], object]) -> float:
    """Return the bytes of the files that `update` writes, divided by those of all earlier files."""

    def measure_files() -> dict[tuple[Path, int, int], int]:
        statuses = {file: file.stat() for file in Path(folder).rglob("*") if file.is_file()}
        return {(file, s.st_ino, s.st_mtime_ns): s.st_size for file, s in statuses.items()}

    before = measure_files()
    update()
    written = sum(size for file, size in measure_files().items() if file not in before)
    return written / sum(before.values())


def check_equal() -> None:
    store = vp.Store(STORE)
    videos = {
        name: {key: store.read_clip(name, slice(None), key) for key in ("img", "gt")}
        for name in store.videos
    }
    expected = make_table(videos, "img", "gt").sort_by("id")
    assert lance.dataset(TABLE).to_table(["id", "img", "gt"]).sort_by("id").equals(expected)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("davis", type=Path)
    davis = parser.parse_args().davis
    names = sorted(folder.name for folder in (davis / "JPEGImages/480p").iterdir())[:MAX_VIDEOS]
    videos = {name: read_video(davis, name) for name in names}
    added = {names[-1]: videos.pop(names[-1])}
    corrected = {names[1]: {**videos[names[1]], "gt": ~videos[names[1]]["gt"]}}
    write = partial(vp.write_store, STORE, size="native", manifest=False, quiet=True)
    updates: dict[str, tuple[Callable[[Any], object], Callable[[], object]]] = {
        "the first masks of all frames": (
            lambda table: table.merge(make_table(videos, "gt"), "id"),
            lambda: write(videos),
        ),
        "corrected masks of one video": (
            lambda table: (
                table.merge_insert("id")
                .when_matched_update_all()
                .write_mode("rewrite_columns")  # by default, it would copy the frames too
                .execute(make_table(corrected, "gt"))
            ),
            lambda: write(corrected),
        ),
        "one more video": (
            lambda table: table.insert(make_table(added, "img", "gt")),
            lambda: write(added),
        ),
        "removing the first video": (
            lambda table: table.delete(f"id LIKE '{names[0]}/%'"),
            lambda: vp.commands.pack(STORE, remove=[names[0]], quiet=True),
        ),
    }
    print(f"{sum(len(video['img']) for video in videos.values())} frames of {len(videos)} videos")
    print(f"{'written, % of the store':32} Lance {version('pylance')}   vsodpipe {vp.__version__}")
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        lance.write_dataset(make_table(videos, "img"), TABLE)
        write({name: {"img": video["img"]} for name, video in videos.items()})
        for title, (update_table, update_store) in updates.items():
            theirs = measure_share(TABLE, partial(update_table, lance.dataset(TABLE)))
            ours = measure_share(STORE, update_store)
            check_equal()
            print(f"{title:32} {100 * theirs:11.2f} {100 * ours:16.2f}")


if __name__ == "__main__":
    main()
