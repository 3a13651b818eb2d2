"""Write a dataset of synthetic training clips into the data root, for `vsodpipe synthetic`.

The entry point is `render_dataset`. A clip shows moving textured shapes, or objects from still
images. Each clip becomes a numbered video folder, such as `000007/RGB` and `000007/GT`.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from vsodpipe import record_files
from vsodpipe.datasets.importing.data_folder import mark_unfinished
from vsodpipe.datasets.importing.leftovers import delete_video
from vsodpipe.datasets.importing.user_videos import check_name
from vsodpipe.datasets.naming.folders import list_entries
from vsodpipe.datasets.synthetic_from_images import SourceImages, find_images, render_clip
from vsodpipe.io import derived
from vsodpipe.io.files import remove, replace_atomically, write_bytes
from vsodpipe.io.images import encode_jpeg, encode_png
from vsodpipe.io.inventory import KEY, FileInventory, index_files
from vsodpipe.io.set_aside import FileKeeper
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
    """The number of videos in the folder."""
    drawn: int
    """The number of videos that this call has rendered. The name is a key of the JSON output."""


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
    """Render a dataset of clips, each with three frames and a mask for the middle frame.

    Existing clips are kept, so a further call resumes an interrupted one or adds more clips.

    Args:
        name: The name of the dataset.
        videos: The number of clips that the dataset should have.
        root: The data root.
        reporter: Shows the progress.
        seed: The random seed.
        images: A dataset of still images whose objects are animated; None for textured shapes.
        processes: The number of worker processes.
        force: Whether to delete the existing clips first.

    Raises:
        UsageError: If the name is taken.
        DataError: If the folder has foreign files or, unless `force`, clips of other settings.
    """
    check_name(name, root)
    source_images = None if images is None else find_images(images, root)
    settings: dict[str, int | str] = {"seed": seed}
    if source_images:
        settings["images"] = source_images.fingerprint()
    folder = root / name
    folder.mkdir(parents=True, exist_ok=True)
    with locks.hold_lock(folder, reporter.say):
        record = derived.Record("vsodpipe synthetic", settings, inputs={})
        record_file = folder / record_files.SYNTHETIC_DATASET
        # This raises for foreign files even with `force`, so that they are never deleted.
        is_reusable = derived.can_reuse_result(record_file, record, force=force)
        if force or not is_reusable:
            _delete_clips(folder, reporter)
            write_bytes(record_file, record.dump())
        existing_names = {path.name for path in _list_clips(folder)}
        missing_numbers = [
            number for number in range(videos) if f"{number:06d}" not in existing_names
        ]
        with mark_unfinished(folder, force=False):
            if missing_numbers:
                cluster_spec = f"local:{processes}" if processes > 1 else None
                with (
                    _prepare_renderer(source_images, seed, folder, reporter) as render,
                    reporter.task(
                        f"render {folder.name}", len(missing_numbers), "video"
                    ) as counter,
                ):
                    task = partial(_write_video, folder, render)
                    for _ in cluster.map_unordered(
                        task, missing_numbers, cluster_spec, say=reporter.say
                    ):
                        counter.advance()
        return SyntheticDataset(folder, len(_list_clips(folder)), len(missing_numbers))


def _list_clips(folder: Path) -> list[Path]:
    return [path for path in list_entries(folder) if path.name.isdecimal()]


def _delete_clips(folder: Path, reporter: Reporter) -> None:
    """Delete the clips with their flow, but set aside what the user has made there."""
    with FileKeeper(folder, reporter) as keeper:
        for clip in _list_clips(folder):
            delete_video(clip, keeper)


@contextmanager
def _prepare_renderer(
    source: SourceImages | None, seed: int, folder: Path, reporter: Reporter
) -> Iterator[Callable[[int], Clip]]:
    """Yield a picklable function `render(clip_number)` for the workers.

    It animates the `source` images, or else shapes, whose textures stay in `folder` meanwhile.
    """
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
        textures = np.lib.format.open_memmap(file, "w+", np.uint8, shape=BANK)
        reporter.say(f"rendering {len(textures)} textures first")
        fill_bank(textures)
        textures.flush()
        yield file.resolve()
    finally:
        remove(file)


@cache
def _load_textures(textures: Path) -> Bank:
    """Memory-map the file from `_render_textures`, once in each process."""
    bank: Bank = np.load(textures, mmap_mode="r")
    return bank


def _render_shapes(textures: Path, seed: int, number: int) -> Clip:
    """Render the clip with this `number` from shapes with the textures in the file `textures`."""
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
        # As the masks of an import have it, so that painted masks can be told from this one.
        written = FileInventory.take(index_files(partial_folder / "GT")).dump()
        record = derived.Record("vsodpipe synthetic", {}, {}, {KEY: written})
        (partial_folder / "GT" / record_files.CONVERTED_MASKS).write_bytes(record.dump())
