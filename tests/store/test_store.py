"""The format of stores: other tools can read it, and other files are refused in one line."""

import json
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import cv2
import numpy as np
import pytest
import zarr

import vsodpipe as vp
from helpers.stores import add_vectors, pack_train, use_small_shards
from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.store import jpeg_codec, reader, zarr_format
from vsodpipe.store import schema as store_schema
from vsodpipe.store.fetch import Files


@pytest.mark.slow
@pytest.mark.parametrize("compression", ["raw", "lossless", "jpeg", "small"])
def test_zarr_reads_the_same_frames(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, compression: str
) -> None:
    use_small_shards(monkeypatch)
    zarr.registry.register_codec(jpeg_codec.JPEG, jpeg_codec.JpegCodec)
    add_vectors(Path(source.root))
    path = pack_train(source, tmp_path / "t.zarr", compression=compression, flow="both").path
    ours = reader.Store(path)
    group = zarr.open_group(path, mode="r")
    assert ours.arrays == ("img", "gt", "flow", "flow_picture")
    for key in ours.arrays:
        theirs = group[key]
        assert isinstance(theirs, zarr.Array)
        shape, dtype = ours.frame_shape(key)
        assert theirs.shards == (4, *shape)
        out = np.empty((9, *shape), dtype)
        ours.read_into(range(9), key, out)
        np.testing.assert_array_equal(out, np.asarray(theirs[:]))
        assert out.any()
    for name, (dtype, _) in store_schema.TABLES.items():
        if name in ("cut", "time", "flow_status"):  # optional, and not known of these images
            continue
        values = group[name]
        assert isinstance(values, zarr.Array) and values.dtype == np.dtype(dtype)


@pytest.mark.parametrize("configuration", [{}, {"level": 80, "subsampling": "444"}])
def test_the_codec_keeps_its_configuration(configuration):
    metadata = {"name": jpeg_codec.JPEG, "configuration": configuration}
    assert jpeg_codec.JpegCodec.from_dict(metadata).to_dict() == metadata


def write_foreign_jpeg(folder, image, **configuration):
    """Write an array as imagecodecs does: one chunk, without an axis for frames."""
    zarr.registry.register_codec(jpeg_codec.JPEG, jpeg_codec.REGISTERED_CODEC)
    zarr.create_array(folder, data=image, chunks=image.shape, compressors=None)
    about = json.loads((folder / "zarr.json").read_text())
    about["codecs"] = [{"name": jpeg_codec.JPEG, "configuration": configuration}]
    (folder / "zarr.json").write_text(json.dumps(about))
    (folder / f"c{'/0' * image.ndim}").write_bytes(cv2.imencode(".jpg", image)[1].tobytes())
    return zarr.open_array(folder)


@pytest.mark.parametrize("shape", [(16, 24), (16, 24, 3)])
def test_jpeg_arrays_of_others_are_read(tmp_path, shape):
    image = np.full(shape, 100, np.uint8)
    array = write_foreign_jpeg(tmp_path / "a", image, level=80, subsampling="444")
    np.testing.assert_array_equal(array[:], image)


def test_imagecodecs_keeps_its_codec(tmp_path, monkeypatch):
    class Jpeg:
        def _encode_sync(self, chunk, spec):
            return b"jpeg"

    monkeypatch.setitem(sys.modules, "imagecodecs.zarr", SimpleNamespace(Jpeg=Jpeg))
    codec = jpeg_codec.choose_codec_class()()
    assert codec._encode_sync(None, SimpleNamespace(fill_value=0)) == b"jpeg"
    with pytest.raises(ValueError, match="append only your new variables"):
        codec._encode_sync(None, SimpleNamespace(fill_value=173))
    monkeypatch.setitem(sys.modules, "imagecodecs.zarr", None)
    assert jpeg_codec.choose_codec_class() is jpeg_codec.JpegCodec
    array = write_foreign_jpeg(tmp_path / "a", np.ones((8, 8), np.uint8), colorspace_data="YCbCr")
    with pytest.raises(ValueError, match="colorspace_data.*pip install imagecodecs"):
        array[:]


@pytest.mark.slow
def test_xarray_names_dimensions_and_scales_flow(source: Source, tmp_path: Path) -> None:
    xarray = pytest.importorskip("xarray", reason="xarray is not installed")
    add_vectors(Path(source.root))
    path = pack_train(source, tmp_path / "t.zarr", flow="raw").path
    with xarray.open_zarr(path, chunks=None) as opened:
        assert opened["img"].dims == ("frame", "y", "x", "channel")
        assert opened["flow"].dims == ("frame", "component", "y", "x")
        assert opened["flow"].attrs["units"] == "px"
        steps = reader.Store(path).read(0, 1, "flow")
        np.testing.assert_allclose(opened["flow"][1].values, steps / 64.0)


def write_sizes(path, count):
    """Write a store of videos with `count` sizes; only the second of two frames has a mask."""
    images = [np.full((8, 8 + n, 3), n, np.uint8) for n in range(count)]
    videos = {
        f"v{n}": {"img": [image, image + 50], "gt": {1: np.eye(8, 8 + n, dtype=bool)}}
        for n, image in enumerate(images)
    }
    vp.write_store(path, videos, size="native", quiet=True)


@pytest.mark.parametrize("sizes", [1, 3])
def test_zarr_reads_the_tables_and_the_consolidated_metadata(tmp_path, sizes):
    path = tmp_path / "t.zarr"
    write_sizes(path, sizes)
    listed = dict(zarr.open_group(path, mode="r", use_consolidated=True).members(max_depth=None))
    found = dict(zarr.open_group(path, mode="r", use_consolidated=False).members(max_depth=None))
    assert listed.keys() == found.keys()
    for name, node in found.items():
        assert isinstance(node, zarr.Group) or node.metadata == listed[name].metadata
    assert listed["video_size"][:].tolist() == [[8, 8 + n] for n in range(sizes)]
    assert listed["has_gt"][:].tolist() == [False, True] * sizes
    for name, table in zarr_format.load(Files(str(path), None, 0)).tables.items():
        np.testing.assert_array_equal(listed[name][:], table, strict=True)
        assert [*listed[name].metadata.dimension_names] == store_schema.table_kind(name)[1]


def test_an_update_keeps_the_attributes_of_users_and_the_files_of_other_sizes(tmp_path):
    path = tmp_path / "t.zarr"
    write_sizes(path, 3)
    zarr.open_group(path, mode="r+").attrs.update(licence="CC0", has_lossy_source=False)
    untouched = {file: file.stat().st_ino for file in (path / "size_8x8").rglob("*")}
    vp.write_store(path, {}, remove=[vp.Store(str(path)).videos[1]], quiet=True)
    root = zarr.open_group(path, mode="r")
    assert root.attrs["licence"] == "CC0" and "has_lossy_source" not in root.attrs
    assert root["size_8x10/order"][:].tolist() == [2, 3]
    assert untouched and untouched == {file: file.stat().st_ino for file in untouched}


def test_more_sizes_do_not_parse_the_root_more_often(tmp_path):
    """The root grows with the videos, so the time would be quadratic."""
    counts = []
    for sizes in (2, 6):
        with mock.patch.object(json, "loads", wraps=json.loads) as loads:
            write_sizes(tmp_path / f"{sizes}.zarr", sizes)
        counts.append(sum('"groups"' in str(call.args[0]) for call in loads.call_args_list))
    assert counts[0] == counts[1] > 0


def test_shards_are_near_64_mb() -> None:
    found = {
        s: store_schema.shard_frames(("img", "gt"), s) for s in ((384, 384), (512, 512), (480, 854))
    }
    assert found == {(384, 384): 128, (512, 512): 64, (480, 854): 64}


@pytest.mark.parametrize("make", ["nothing", "folder", "group", "no json", "list"])
def test_files_that_are_not_stores(tmp_path: Path, make: str) -> None:
    path = tmp_path / "x.zarr"
    if make == "folder":
        write_bytes(path / "file", b"x")
    if make == "group":
        zarr.create_group(path)
    if make in ("no json", "list"):
        write_bytes(path / "zarr.json", b"{" if make == "no json" else b"[]")
    with pytest.raises(DataError, match=r"x\.zarr"):
        reader.Store(str(path))


def _set(place: list[Any], value: Any) -> Callable[[dict[str, Any]], None]:
    def change(root: dict[str, Any]) -> None:
        node: Any = root
        for step in place[:-1]:
            node = node[step]
        node[place[-1]] = value

    return change


@pytest.mark.parametrize(
    "change",
    [
        _set(["attributes", "groups"], []),
        _set(["attributes", "groups", 0, "frames"], 10**9),
        _set(["attributes", "groups", 0, "shard"], -1),
        _set(["attributes", "groups", 0, "size"], ["a", 2]),
        _set(["attributes", "groups", 0, "path"], "../../etc"),
        _set(["attributes", "groups", 0, "bytes"], {}),
        _set(["attributes", "groups", 0, "bytes", "img"], [-5]),
        _set(["attributes", "videos"], ["one"]),
        _set(["attributes", "arrays"], ["img", "../gt"]),
        _set(["attributes", "compression"], "gzip"),
    ],
)
def test_hostile_metadata_give_one_line(
    packed: Path, change: Callable[[dict[str, Any]], None]
) -> None:
    root = json.loads((packed / "zarr.json").read_bytes())
    change(root)
    (packed / "zarr.json").write_text(json.dumps(root))
    with pytest.raises(DataError, match=r"t\.zarr.*[Rr]e-pack it") as caught:
        reader.Store(str(packed))
    assert "\n" not in str(caught.value)


def test_a_store_of_another_format_version(packed: Path) -> None:
    root = json.loads((packed / "zarr.json").read_bytes())
    root["attributes"]["schema"]["version"] = 2
    (packed / "zarr.json").write_text(json.dumps(root))
    with pytest.raises(DataError, match="version 2, expected 1. Re-pack it"):
        reader.Store(str(packed))
