"""Training uses a store only if it matches the files, or says how to pack it again."""

import os
import re
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from helpers.stores import SIZE, open_reader, pack_train
from vsodpipe.errors import DataError, shell
from vsodpipe.io.images import encode_png, read_image
from vsodpipe.manifest.source import Source
from vsodpipe.store.reader import Store
from vsodpipe.stream.dataset import VideoDataset


def beside(source: Source, suffix: str = ".zarr") -> Path:
    return Path(source.root) / f"TINY_train{suffix}"


def opened(source: Source) -> Store:
    return open_reader(source, "TINY_train", "store").store


def turn(file: Path) -> None:
    """Mirror a mask and save it, like a correction by the user."""
    file.write_bytes(encode_png(read_image(file)[:, ::-1].copy()))


def test_corrected_masks_have_to_be_packed(source: Source) -> None:
    pack_train(source, beside(source))
    opened(source)
    turn(beside(source, "") / "ball/GT/00001.png")
    words = "changed since packing: ball/gt. .* run: vsodpipe update .*TINY_train.zarr"
    with pytest.raises(DataError, match=words):
        opened(source)
    assert not pack_train(source, beside(source)).kept, "the store was kept without --force"
    assert not (opened(source).read(0, 1, "gt") == opened(source).read(0, 0, "gt")).all()


def test_masks_that_the_user_reads_in_another_way(source: Source) -> None:
    """Packing the dataset by name would look at its masks again, and read them as before."""
    pack_train(source, beside(source))
    masks = {"masks": "grey background=255 foreground=0"}
    black = replace(source, manifest=source.manifest.updated(lambda _: masks))
    remedy = f"reading of masks. Run: {shell('vsodpipe', 'pack', source.file)}"
    with pytest.raises(DataError, match=re.escape(remedy)):
        opened(black)


def test_added_masks_count_as_well(source: Source) -> None:
    split = source.split("TINY_train")
    first = split.videos[0]
    bare = first.model_copy(update={"frames": tuple(replace(f, gt=None) for f in first.frames)})
    less = split.model_copy(update={"videos": (bare, *split.videos[1:])})
    pack_train(source, beside(source), split=less)
    with pytest.raises(DataError, match="ball/gt"):
        opened(source)


def test_copies_and_touched_files_change_nothing(source: Source, tmp_path: Path) -> None:
    pack_train(source, beside(source))
    for file in beside(source, "").rglob("*.*"):
        os.utime(file, (1, 1))
    assert pack_train(source, beside(source)).kept
    copy = shutil.copytree(source.root, tmp_path / "copy", copy_function=shutil.copyfile)
    moved = replace(source, root=str(copy))
    opened(moved)
    assert pack_train(moved, beside(moved)).kept


def test_a_store_without_its_files_is_accepted(source: Source) -> None:
    pack_train(source, beside(source))
    shutil.rmtree(beside(source, ""))
    assert opened(source).read(0, 0, "img").shape == (*SIZE, 3)


@pytest.mark.slow
def test_the_matching_one_of_two_stores_is_used(source: Source) -> None:
    pack_train(source, beside(source))
    turn(beside(source, "") / "ball/GT/00001.png")
    pack_train(source, beside(source, ".h5"), container="hdf5")
    assert opened(source).url.endswith(".h5")
    pack_train(source, beside(source))
    assert opened(source).url.endswith(".zarr"), "expected the Zarr store of two equal ones"
    pack_train(source, beside(source, ".h5"), container="hdf5", size=(16, 20), force=True)
    with pytest.raises(DataError, match="Delete the one that you do not need"):
        opened(source)


def test_lost_shards_are_packed_again(source: Source) -> None:
    pack_train(source, beside(source))
    (beside(source) / "gt/c/0/0/0").unlink()
    assert not pack_train(source, beside(source)).kept
    assert pack_train(source, beside(source)).kept


def test_a_store_that_is_opened_alone_is_compared_with_the_files_beside_it(source: Source) -> None:
    pack_train(source, beside(source))
    assert len(VideoDataset(beside(source)))
    turn(beside(source, "") / "ball/GT/00001.png")
    with pytest.raises(DataError, match="changed since packing: ball/gt. .* run: vsodpipe update"):
        VideoDataset(beside(source))
    shutil.rmtree(beside(source, "") / "ball")
    assert len(VideoDataset(beside(source))), "a store without its files was refused"
