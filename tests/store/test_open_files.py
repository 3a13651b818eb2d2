"""The files that a process keeps open are bounded over all of its stores."""

import psutil
import pytest

from helpers.stores import pack_train, read_batch
from helpers.systems import needs_posix
from vsodpipe.store import fetch
from vsodpipe.store.reader import Store


@needs_posix("preadv")
@pytest.mark.parametrize(
    "name, container", [("t.zarr", "zarr"), pytest.param("t.h5", "hdf5", marks=pytest.mark.slow)]
)
def test_stores_share_one_bound(source, tmp_path, monkeypatch, name, container):
    def count_open_files():
        return sum(str(tmp_path / name) in file.path for file in psutil.Process().open_files())

    pack_train(source, tmp_path / name, container=container)
    monkeypatch.setattr(fetch, "MAX_OPEN_FILES", 3)
    stores = [Store(str(tmp_path / name)) for _ in range(8)]
    assert len({read_batch(store).tobytes() for store in stores * 2}) == 1
    assert count_open_files() == 3
    stores.clear()
    assert count_open_files() == 0
