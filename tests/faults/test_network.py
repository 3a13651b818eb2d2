"""Unreliable object stores: S3 (moto's server in this process) behind a faulty proxy."""

import random
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest

from faults.proxy import Proxy, proxy
from helpers import s3
from helpers.slow import slow_except
from helpers.stores import have_same_files, pack_train, use_small_shards
from vsodpipe.errors import RemoteError, VsodpipeError
from vsodpipe.io.remote import retries
from vsodpipe.manifest.source import Source
from vsodpipe.store import reader

s3fs = pytest.importorskip("s3fs", reason="s3fs is not installed (pip install s3fs)")

pytestmark = pytest.mark.filterwarnings(
    "ignore::DeprecationWarning",
    "ignore::ResourceWarning",
    "ignore::pytest.PytestUnraisableExceptionWarning",
)
URL = "s3://bucket/t.zarr"


@pytest.fixture
def between(s3_server: s3.S3Server, monkeypatch: pytest.MonkeyPatch) -> Iterator[Proxy]:
    """A proxy in front of an empty bucket."""
    use_small_shards(monkeypatch)
    monkeypatch.setattr(retries, "FIRST_WAIT", 0.001)
    monkeypatch.setattr("botocore.retryhandler.delay_exponential", lambda **_: 0.01)
    with proxy(s3.HOST, s3_server.port) as started, pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ENDPOINT_URL", f"http://{s3.HOST}:{started.port}")
        s3fs.S3FileSystem.clear_instance_cache()
        yield started
        started.plan = lambda _: "pass"


def sometimes(what: str, share: float, seed: int = 0) -> dict[int, str]:
    rng = random.Random(seed)
    return {n: what for n in range(2000) if rng.random() < share}


def copied(target: Path) -> Path:
    s3fs.S3FileSystem().get("bucket/t.zarr", str(target), recursive=True)
    return target


@pytest.mark.slow
@pytest.mark.parametrize("what", slow_except(["truncate"], ["truncate", "drop", "delay", "refuse"]))
@pytest.mark.sweep(3)
def test_a_store_survives_a_bad_network(
    source: Source, tmp_path: Path, between: Proxy, what: str
) -> None:
    plain = pack_train(source, tmp_path / "t.zarr").path
    bad = sometimes(what, 0.2)
    between.plan = lambda number: bad.get(number, "pass")
    between.done.clear()
    pack_train(source, URL)
    opened, local = reader.Store(URL), reader.Store(plain)
    cached = reader.Store(URL, cache=tmp_path / "cache")
    for one in (opened, cached):
        for key in ("img", "gt"):
            for frame in range(5):
                np.testing.assert_array_equal(one.read(0, frame, key), local.read(0, frame, key))
    assert between.done.count(what) > 3, "the proxy caused too few errors"
    assert not [*(tmp_path / "cache").glob("*.partial")]
    between.plan = lambda _: "pass"
    assert have_same_files(copied(tmp_path / "copy"), Path(plain))


@pytest.mark.slow
@pytest.mark.parametrize("requests", slow_except([20], [4, 9, 16, 20, 30]))
@pytest.mark.sweep(3)
def test_pack_continues_after_a_lost_connection(
    source: Source, tmp_path: Path, between: Proxy, monkeypatch: pytest.MonkeyPatch, requests: int
) -> None:
    """The network fails after a number of requests, and works again for the next run."""
    plain = pack_train(source, tmp_path / "t.zarr").path
    quick_to_give_up(monkeypatch)
    between.done.clear()
    between.plan = lambda number: "pass" if number < requests else "drop"
    with pytest.raises(VsodpipeError, match="cannot be (written|read|listed|deleted)") as error:
        pack_train(source, URL)
    assert URL in str(error.value) and "\n" not in str(error.value)
    between.plan = lambda _: "pass"
    if requests >= 20:  # the requests before only look at the bucket, and write the plan
        assert s3fs.S3FileSystem().find("bucket/t.zarr/img"), "the frames written before are lost"
    pack_train(source, URL)
    assert have_same_files(copied(tmp_path / "copy"), Path(plain))


@pytest.mark.parametrize("requests", slow_except([5], [2, 5, 8, 11]))
@pytest.mark.slow
@pytest.mark.sweep(4)
def test_pack_with_force_continues_after_a_lost_connection(
    source: Source, tmp_path: Path, between: Proxy, monkeypatch: pytest.MonkeyPatch, requests: int
) -> None:
    plain = pack_train(source, tmp_path / "t.zarr").path
    pack_train(source, URL, compression="lossless")
    quick_to_give_up(monkeypatch)
    between.done.clear()
    between.plan = lambda number: "pass" if number < requests else "drop"
    with pytest.raises(VsodpipeError):
        pack_train(source, URL, force=True)
    between.plan = lambda _: "pass"
    pack_train(source, URL, force=True)
    assert have_same_files(copied(tmp_path / "copy"), Path(plain))


@pytest.mark.slow
def test_a_store_that_does_not_answer_gives_one_line(
    source: Source, tmp_path: Path, between: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    pack_train(source, URL)
    quick_to_give_up(monkeypatch)
    opened = reader.Store(URL)
    between.plan = lambda _: "drop"
    with pytest.raises(RemoteError, match="cannot be read after 8 attempts.*Check the connection"):
        opened.read(0, 0, "img")


def quick_to_give_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    monkeypatch.setattr(s3fs.S3FileSystem, "retries", 1)
    s3fs.S3FileSystem.clear_instance_cache()
