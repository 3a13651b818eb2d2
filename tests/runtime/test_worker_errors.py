"""A worker tells which file it lacks, whatever the message of its error."""

from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from vsodpipe.errors import DataError, WeightsError
from vsodpipe.io import video
from vsodpipe.io.files import read_bytes
from vsodpipe.runtime.worker_errors import run_checked


def load_weights(path):
    try:
        Path(path).read_bytes()
    except OSError as error:
        raise WeightsError("weights: expected a file") from error


def fail(path):
    raise DataError(f"{path}: is only the name of a dataset")


@pytest.mark.parametrize("read", [read_bytes, video.length, load_weights, fail])
def test_the_missing_path_is_a_field(monkeypatch, tmp_path, read):
    monkeypatch.setattr("dask.distributed.get_worker", lambda: SimpleNamespace(name="0"))
    path = str(tmp_path / "day 1: walk.mp4")
    assert run_checked(partial(read, path), ()).missing == (None if read is fail else path)
