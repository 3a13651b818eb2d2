"""pack, store and unpack on the command line."""

import json
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from helpers.stores import add_feature_array, add_vectors, pack_train
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.io import images
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.store import reader

Command = Callable[..., tuple[int, str, str]]


def test_pack_show_check_unpack(vsodpipe: Command, source: Source, tmp_path: Path) -> None:
    root = Path(source.root)
    add_vectors(root)
    options = ("--data", root, "--size", "32x40", "--flow", "both")
    code, out, _ = vsodpipe("pack", "TINY_train", *options, "--dry-run", "--json")
    assert code == 0 and json.loads(out)["frames"] == 9
    assert not (root / "TINY_train.zarr").exists()
    code, out, _ = vsodpipe("pack", "TINY_train", *options, "--compression", "lossless", "--json")
    assert code == 0
    path = json.loads(out)["path"]
    code, out, err = vsodpipe("store", path, "--check", "--data", root, "--json")
    about = json.loads(out)
    assert code == 0 and about["check"] == {"chunks": 36, "sources": 36, "faults": []}
    assert about["arrays"]["flow"] == {"frames": 9, "codec": "lz4hc-shuffle"}
    assert "9 frames (height x width): 9 of 32x40" in err
    assert vsodpipe("unpack", path, "--out", "again")[0] == 0
    assert vsodpipe("manifest", "--data", "again", "--out", "m", "-q")[0] == 0
    split = read_manifest(tmp_path / "m" / "tiny.json").split("TINY_train")
    assert [v.size for v in split.videos] == [(32, 40)] * 2 and split.flow is not None
    opened = reader.Store(path)
    folder = tmp_path / "again" / "TINY_train" / "cube"
    np.testing.assert_array_equal(
        images.read_image(folder / "RGB" / "11.png"), opened.read(1, 3, "img")
    )
    np.testing.assert_array_equal(
        mask_decoding.read_mask(folder / "GT" / "11.png", WHITE_ON_BLACK),
        opened.read(1, 3, "gt") == 1,
    )
    code, _, err = vsodpipe("unpack", path, "--out", "again")
    assert code == 0 and "already exists, from the same store" in err
    (tmp_path / "again" / "TINY_train" / ".store.json").unlink()
    code, _, err = vsodpipe("unpack", path, "--out", "again")
    assert code == 2 and "holds files that vsodpipe unpack did not write" in err
    # packing the unpacked files gives the same pixels
    code, out, _ = vsodpipe(
        "pack", "m/tiny.json", "--size", "native", "--flow", "both", "--out", "b.zarr", "-q"
    )
    assert code == 0
    back = reader.Store("b.zarr")
    for key in opened.arrays:
        np.testing.assert_array_equal(
            back.read_clip(0, range(5), key), opened.read_clip(0, range(5), key)
        )


def test_a_check_names_what_has_changed(vsodpipe: Command, source: Source, tmp_path: Path) -> None:
    root = Path(source.root)
    path = pack_train(source, tmp_path / "t.zarr").path
    for kind, name, words in (
        ("GT", "png", "TINY_train/cube/11: gt has changed since packing"),
        ("RGB", "jpg", "the flow of TINY_train/cube was made from other frames"),
    ):
        folder = root / "TINY_train/cube" / kind
        (folder / f"11.{name}").write_bytes((folder / f"10.{name}").read_bytes())
        code, _, err = vsodpipe("store", path, "--check", "--data", root, "-q")
        assert code == 2 and words in err
    shard = tmp_path / "t.zarr/img/c/0/0/0/0"
    data = bytearray(shard.read_bytes())
    data[3] ^= 1
    shard.write_bytes(data)
    code, _, err = vsodpipe("store", path, "--check", "--data", tmp_path / "none", "-q")
    assert code == 2 and "checksum mismatch in frame 00000" in err
    assert "checking only the store" in err and "1 fault." in err


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("--format", "hdf5", "--out", "x.zarr"), "HDF5 can only be written to a local file"),
        (("--out", "x.h5"), "HDF5 suffix"),
        (("--out", "nosuch://x/y.zarr"), "Protocol not known: nosuch"),
    ],
)
def test_wrong_options_give_one_line(
    vsodpipe: Command, data_root: Path, arguments: tuple[str, ...], said: str
) -> None:
    code, _, err = vsodpipe("pack", "TINY_test", "--data", data_root, "-q", *arguments)
    assert code == 2 and said in err and err.count("\n") == 1


@pytest.mark.slow
def test_new_frames_are_reported_to_delete_the_features(vsodpipe, data_root):
    words = ("pack", "TINY_train", "--size", "32x40")
    assert vsodpipe(*words)[0] == 0
    name = add_feature_array(data_root / "TINY_train.zarr")
    assert "cached features" not in vsodpipe(*words)[2]
    for video in ("ball", "cube"):
        first, second = sorted(data_root.glob(f"TINY_train/{video}/RGB/*"))[:2]
        first.write_bytes(second.read_bytes())
    code, _, err = vsodpipe(*words)
    assert code == 0 and f"cached features ({name}) were deleted" in " ".join(err.split())
    assert not (data_root / "TINY_train.zarr" / name).exists()
