"""Packing to S3 and reading from it, with moto's server in this process."""

from pathlib import Path

import numpy as np
import pytest

from helpers.stores import pack_train, use_small_shards
from vsodpipe.errors import DataError
from vsodpipe.io.output import OutputFolder
from vsodpipe.manifest.source import Source
from vsodpipe.store import reader

s3fs = pytest.importorskip("s3fs", reason="s3fs is not installed (pip install s3fs)")


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")
@pytest.mark.usefixtures("s3_server")
def test_a_store_on_s3(source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    use_small_shards(monkeypatch)
    monkeypatch.setenv("MOTO_S3_DEFAULT_MAX_KEYS", "5")  # listings come in pages
    url = "s3://bucket/sets/t.zarr"
    with pytest.raises(DataError, match="not a store"):
        reader.Store(url)
    assert not pack_train(source, url).kept
    assert pack_train(source, url).kept
    local = reader.Store(pack_train(source, tmp_path / "t.zarr").path)
    names = OutputFolder(url).list_files()
    assert len(names) > 5 and names == OutputFolder(str(tmp_path / "t.zarr")).list_files()
    remote = reader.Store(url)
    for key in local.arrays:
        shape, dtype = local.frame_shape(key)
        one, two = (np.empty((9, *shape), dtype) for _ in range(2))
        local.read_into(range(9), key, one)
        remote.read_into(range(9), key, two)
        np.testing.assert_array_equal(one, two)
    cached = reader.Store(url, cache=tmp_path / "cache")
    np.testing.assert_array_equal(cached.read(1, 3, "img"), local.read(1, 3, "img"))
    s3fs.S3FileSystem().rm("bucket/sets/t.zarr/img/c/1/0/0/0")
    with pytest.raises(DataError, match="no such file"):
        reader.Store(url).read(1, 0, "img")
