"""The table of sizes in docs/stores.md: kB a frame of whole stores, for each compression.

    python benchmarks/store_sizes.py DAVIS [--videos NAME ...]

DAVIS is the folder of the download. Each store is what `vsodpipe pack FRAMES --masks MASKS --engine
dis --compression NAME` writes, with and without `--flow images`. It takes a few minutes.
"""

import argparse
import shutil
import tempfile
from pathlib import Path
from typing import Any, get_args

import vsodpipe as vp
from vsodpipe.cli.choices import Compression

VIDEOS = ("blackswan", "bmx-trees", "car-shadow", "dog")


def measure_store(folder: Path, **options: Any) -> float:
    """Pack the frames and masks in `folder`, and return the kB that the store takes for a frame."""
    store = folder / "clips.zarr"
    vp.commands.pack(
        folder / "frames", masks=folder / "masks", engine="dis", out=store, quiet=True, **options
    )
    size = sum(file.stat().st_size for file in store.rglob("*") if file.is_file())
    shutil.rmtree(store)
    return size / 1e3 / len(list(folder.glob("frames/*/*")))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("davis", type=Path)
    parser.add_argument("--videos", nargs="+", default=VIDEOS)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch)
        for video in options.videos:
            for name, source in {"frames": "JPEGImages", "masks": "Annotations"}.items():
                shutil.copytree(options.davis / source / "480p" / video, folder / name / video)
        print(f"{len(list(folder.glob('frames/*/*')))} frames of {', '.join(options.videos)}")
        print("| `--compression` | kB a frame | with `--flow images` |")
        for compression in get_args(Compression):
            default = measure_store(folder, compression=compression)
            images = measure_store(folder, compression=compression, flow="images")
            print(f"| `{compression}` | {default:,.0f} | {images:,.0f} |", flush=True)


if __name__ == "__main__":
    main()
