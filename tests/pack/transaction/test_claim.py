"""Two jobs on one store in a bucket, and the requests that adding a video takes."""

from collections import Counter

import pytest

from helpers.stores import add_feature_array
from helpers.videos import read_store, render_shot, write_file
from vsodpipe.io import remote
from vsodpipe.io.output import OutputFolder
from vsodpipe.io.remote import url_listing
from vsodpipe.pack.sources.decoded.scan import Scanner
from vsodpipe.pack.transaction import commit
from vsodpipe.pack.writer.shard_writer import ShardWriter
from vsodpipe.provenance.records import store_record

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")


@pytest.fixture
def pack(vsodpipe, tmp_path, monkeypatch):
    monkeypatch.setattr(store_record, "MAX_SHARD_FRAMES", 2)
    for seed, name in enumerate("ab"):
        write_file(tmp_path / f"{name}.mp4", render_shot(seed, 3))
    return lambda name, url: vsodpipe("pack", name, "--size", "32x40", "--out", url)


def read_files(url):
    output = OutputFolder(url)
    names = output.list_files()
    return dict(zip(names, output.read_many(names), strict=True))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "step", "scheme"),
    [
        (Scanner, "__call__", "memory"),
        (ShardWriter, "write_files", "memory"),
        (remote, "create_file", "memory"),  # the claim has been read, and the upload is under way
        pytest.param(remote, "create_file", "s3", marks=pytest.mark.slow),
        (commit, "commit_store", "memory"),
        (commit, "finish_commit", "memory"),
    ],
)
def test_a_job_that_is_overtaken_does_not_harm_the_store(
    pack, request, monkeypatch, owner, step, scheme
):
    if scheme == "s3":
        request.getfixturevalue("s3_server")
    url = f"{scheme}://bucket/s.zarr"
    real = getattr(owner, step)
    finished = {}

    def overtake(*arguments):
        if step == "finish_commit" and not arguments[0].output.read(".pack/commit.json"):
            return real(*arguments)
        monkeypatch.setattr(owner, step, real)
        assert pack("b.mp4", url)[0] == 0
        finished.update(read_files(url))
        return real(*arguments)

    monkeypatch.setattr(owner, step, overtake)
    code, _, err = pack("a.mp4", url)
    files = read_files(url)
    assert code == (0 if step == "finish_commit" else 1), err
    if step == "__call__":  # it had no claim yet, and keeps its scans for the next run
        files = {name: data for name, data in files.items() if not name.startswith(".pack/")}
    assert files == finished and (code == 0 or "another process" in err)
    assert pack("a.mp4", url)[0] == 0 and sorted(read_store(url)) == ["a", "b"]


@pytest.mark.slow
def test_adding_a_video_takes_the_same_requests_in_a_larger_store(pack, monkeypatch):
    costs = []
    for frames in (3, 41):
        url = f"memory://bucket/{frames}.zarr"
        assert pack(write_file("first.mp4", render_shot(4, frames)), url)[0] == 0
        features = add_feature_array(url)
        cost = Counter()

        def count(request, *arguments, cost=cost, retry=remote.retry):
            result = retry(request, *arguments)
            cost["requests"] += 1
            cost["listed files"] += len(result) if "listed" in arguments else 0
            return result

        with monkeypatch.context() as patch:
            patch.setattr(remote, "retry", count)
            patch.setattr(url_listing, "retry", count)
            assert pack("a.mp4", url)[0] == 0
        costs.append(cost)
        assert any(name.startswith(f"{features}/c/") for name in OutputFolder(url).list_files())
    assert costs[0] == costs[1]
