"""A dataset of synthetic training clips in the data root: `vsodpipe synthetic`."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from vsodpipe import record_files
from vsodpipe.datasets.importing.data_folder import mark_unfinished
from vsodpipe.datasets.importing.user_videos import check_name
from vsodpipe.datasets.naming.folders import list_entries
from vsodpipe.datasets.synthetic_from_images import SourceImages, find_images, render_clip
from vsodpipe.io import derived
from vsodpipe.io.files import remove, remove_atomically, replace_atomically, write_bytes
from vsodpipe.io.images import encode_jpeg, encode_png
from vsodpipe.runtime import cluster, locks
from vsodpipe.runtime.progress import Reporter
from vsodpipe.synthetic.textures import BANK, Bank, fill_bank
from vsodpipe.synthetic.training import training_clip

Clip = tuple[NDArray[np.uint8], NDArray[np.bool_]]
"""Three frames, and the mask of the middle one."""


@dataclass(frozen=True)
class SyntheticDataset:
    """Result of `render_dataset`."""

    folder: Path
    videos: int
    """Videos in the folder."""
    drawn: int
    """Videos rendered by this run. The name is a key of the JSON output."""


def render_dataset(
    name: str,
    videos: int,
    root: Path,
    reporter: Reporter,
    *,
    seed: int = 0,
    images: str | None = None,
    processes: int = 1,
    force: bool = False,
) -> SyntheticDataset:
    """Render `videos` training clips as the dataset `name` in the data root `root`.

    Each clip has three frames, and a mask for the middle one. With `images`, the name of a dataset,
    its objects move through the clips. `processes` is the number of workers. Existing clips are
    kept, so the same call continues an interrupted one or adds more. Raises UsageError if the name
    is taken, and DataError if the folder has other files or, unless `force`, clips of another seed
    or of other images.
    """
    check_name(name, root)
    source = None if images is None else find_images(images, root)
    settings: dict[str, int | str] = {"seed": seed}
    if source:
        settings["images"] = source.fingerprint()
    folder = root / name
    folder.mkdir(parents=True, exist_ok=True)
    with locks.hold_lock(folder, reporter.say):
        record = derived.Record("vsodpipe synthetic", settings, {})
        if (
            not derived.can_reuse_result(
                folder / record_files.SYNTHETIC_DATASET, record, force=force
            )
            or force
        ):
            for path in list_entries(folder):
                remove_atomically(path)
            write_bytes(folder / record_files.SYNTHETIC_DATASET, record.dump())
        existing = {path.name for path in list_entries(folder)}
        missing = [number for number in range(videos) if f"{number:06d}" not in existing]
        with mark_unfinished(folder, force=False):
            if missing:
                cluster_spec = f"local:{processes}" if processes > 1 else None
                with (
                    _prepare_renderer(source, seed, folder, reporter) as render,
                    reporter.task(f"render {folder.name}", len(missing), "video") as counter,
                ):
                    task = partial(_write_video, folder, render)
                    for _ in cluster.map_unordered(task, missing, cluster_spec, say=reporter.say):
                        counter.advance()
        return SyntheticDataset(folder, len(list_entries(folder)), len(missing))


@contextmanager
def _prepare_renderer(
    source: SourceImages | None, seed: int, folder: Path, reporter: Reporter
) -> Iterator[Callable[[int], Clip]]:
    """Yield a function that renders the clip of a number, in any process."""
    if source is not None:
        yield partial(render_clip, source, seed)
        return
    with _render_textures(folder, reporter) as textures:
        yield partial(_render_shapes, textures, seed)


@contextmanager
def _render_textures(folder: Path, reporter: Reporter) -> Iterator[Path]:
    """Yield a file with the textures, which all processes share, and remove it afterwards."""
    file = folder / ".textures.partial"
    try:
        bank = np.lib.format.open_memmap(file, "w+", np.uint8, BANK)
        reporter.say(f"rendering {len(bank)} textures first")
        fill_bank(bank)
        bank.flush()
        yield file.resolve()
    finally:
        remove(file)


@cache
def _load_textures(textures: Path) -> Bank:
    bank: Bank = np.load(textures, mmap_mode="r")
    return bank


def _render_shapes(textures: Path, seed: int, number: int) -> Clip:
    return training_clip(seed, number, _load_textures(textures))


def _write_video(folder: Path, render: Callable[[int], Clip], number: int) -> None:
    """Write one video; its folder appears only when complete."""
    frames, mask = render(number)
    with replace_atomically(folder / f"{number:06d}") as partial_folder:
        (partial_folder / "RGB").mkdir(parents=True)
        (partial_folder / "GT").mkdir()
        for t, frame in enumerate(frames):
            (partial_folder / "RGB" / f"{t:05d}.jpg").write_bytes(encode_jpeg(frame))
        (partial_folder / "GT" / "00001.png").write_bytes(encode_png(mask.astype(np.uint8) * 255))
