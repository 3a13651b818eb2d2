"""Manifests and readers outlast the updates of their store."""

import errno
import json
import os
import pickle
import random
import shlex
import signal
import time
from contextlib import ExitStack
from pathlib import Path

import numpy as np
import pytest

import vsodpipe as vp
from helpers import growing
from helpers.growing import add_videos, check_video, make_video
from helpers.serving import serving
from helpers.systems import needs_posix
from helpers.web import serve_site
from vsodpipe.errors import DataError
from vsodpipe.io.output import OutputFolder
from vsodpipe.resolve import compact
from vsodpipe.store import schema, updates, zarr_format
from vsodpipe.store.cache import ShardCache
from vsodpipe.store.reader import Store
from vsodpipe.stream.sampling import shard_window

DISK = "datasets/lab.zarr"
BUCKET = "memory://bucket/lab.zarr"
MINE = "manifests/mine.json"


@pytest.fixture(autouse=True)
def small_shards(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(schema, "SHARD_BYTES", growing.SHARD_BYTES)
    monkeypatch.setattr(shard_window, "REMOTE_WINDOW", 2)


def select_videos(url, monkeypatch, version=1):
    """Write a store of four videos, and a manifest without the first."""
    add_videos(url, 1, 2, 3, 4)
    with monkeypatch.context() as patch:
        patch.setattr(compact, "_may_fit", lambda _: version == 1)
        vp.commands.manifest(url, video=["v[2-9]"], name="mine", quiet=True)
    assert json.loads(Path(MINE).read_text())["version"] == version


def read_epoch(**options):
    loader = vp.VideoLoader(vp.VideoDataset(MINE, **options), batch_size=2, shuffle=True)
    return [{key: np.asarray(value).tolist() for key, value in b.items()} for b in loader]


@pytest.mark.slow
@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("url", [DISK, BUCKET])
def test_a_manifest_gives_the_same_batches_whatever_other_videos_do(
    vsodpipe, monkeypatch, url, version
):
    select_videos(url, monkeypatch, version)
    expected = read_epoch(), read_epoch(keys=["img", "object_ids"])
    unusual = make_video(6, (24, 32))
    unusual |= {"object_ids": unusual["gt"] * np.uint8(2), "depth": unusual["img"][..., 0]}
    for update in (
        lambda: add_videos(url, 5),
        lambda: vp.write_store(url, {"v1": make_video(11)}),
        lambda: vp.commands.pack(url, remove=["v1"]),
        lambda: vp.write_store(url, {"unusual": unusual}),
    ):
        update()
        assert (read_epoch(), read_epoch(keys=["img", "object_ids"])) == expected
    code, _, err = vsodpipe("stats", MINE)
    (note,) = (line for line in err.splitlines() if "lacks: v5." in line)  # as --video chooses
    assert code == 0 and vsodpipe(*shlex.split(note.partition("run: vsodpipe")[2]))[0] == 0
    assert len(vp.VideoDataset(MINE)) == 4 + 5 + 6 + 2
    assert "lacks" not in vsodpipe("stats", MINE)[2]


@pytest.mark.parametrize(
    ("key", "version"),
    [
        ("gt", 1),
        *(pytest.param(*case, marks=pytest.mark.slow) for case in [("img", 2), ("flow", 1)]),
    ],
)
def test_a_changed_video_is_named_and_never_read(monkeypatch, key, version):
    select_videos(DISK, monkeypatch, version)
    store = Store(DISK)
    check_video(store, "v3")
    vp.write_store(DISK, {"v3": make_video(3) | {key: make_video(8)[key]}}, remove=["v2"])
    with pytest.raises(DataError, match="v3 was changed, and v2 was removed. To update it, "):
        vp.VideoDataset(MINE)
    for name, change in (("v3", "has changed"), ("v2", "was removed")):
        with pytest.raises(DataError, match=f"its video {name} {change}"):
            check_video(store, name)
    check_video(store, "v4")
    assert store.chunk(len(store) - 1, "img") == Store(DISK).chunk(len(store) - 5, "img")


@pytest.mark.parametrize("url", [DISK, pytest.param(BUCKET, marks=pytest.mark.slow)])
def test_an_open_store_stops_only_at_the_changed_array_of_a_frame(url):
    video = make_video(3)
    masks = video["gt"]
    vp.write_store(url, {"v3": video | {"gt": {0: masks[0], 1: masks[1]}}}, size="native")
    store = Store(url)
    vp.write_store(url, {"v3": video | {"gt": {0: masks[0], 1: masks[2], 2: masks[2]}}})
    with pytest.raises(DataError, match="its video v3 has changed in gt"):
        store.read("v3", 1, "gt")
    np.testing.assert_array_equal(store.read_clip("v3", slice(None), "img"), video["img"])
    read_masks = np.ones((2, *growing.SIZE), np.uint8)
    store.read_into([0, 2], "gt", read_masks)
    np.testing.assert_array_equal(read_masks[0], masks[0])
    assert not read_masks[1].any() and store.chunk(2, "gt") is None, "it had no mask when opened"


@pytest.mark.slow
def test_rendered_flow_images_follow_the_flow_of_their_whole_video():
    video = make_video(3)
    vp.write_store(DISK, {"v3": video, "v4": make_video(4)}, size="native", flow="vectors")
    store = Store(DISK)
    expected = store.read("v4", 0, "flow_picture")
    video["flow"][1] *= 2
    vp.write_store(DISK, {"v3": video, "v4": make_video(4) | {"gt": make_video(9)["gt"]}})
    np.testing.assert_array_equal(store.read("v4", 0, "flow_picture"), expected)
    store.read("v3", 0, "flow")
    with pytest.raises(DataError, match="v3 has changed in flow_picture"):
        store.read("v3", 0, "flow_picture")


@pytest.mark.slow
def test_an_open_store_reads_no_frame_of_the_next_video():
    video = make_video(3)
    shortened = {key: frames[:-1] for key, frames in video.items()}
    following = {key: frames[-1:] for key, frames in video.items()}
    vp.write_store(DISK, {"a": video}, size="native")
    store = Store(DISK)
    vp.write_store(DISK, {"a": shortened, "b": following})
    np.testing.assert_array_equal(store.read("a", 0, "img"), video["img"][0])
    with pytest.raises(DataError, match="a has changed its length"):
        store.read("a", -1, "img")


@pytest.mark.slow
def test_a_manifest_without_fingerprints_of_videos_ends_with_an_update(monkeypatch):
    select_videos(DISK, monkeypatch)
    expected = read_epoch()
    manifest = json.loads(Path(MINE).read_text())
    del manifest["datasets"][0]["arrays"]
    for video in manifest["datasets"][0]["videos"]:
        del video["fingerprint"], video["row"]
    Path(MINE).write_text(json.dumps(manifest))
    assert read_epoch() == expected
    add_videos(DISK, 5)
    with pytest.raises(DataError, match="of an earlier release .* run: vsodpipe update"):
        read_epoch()


@pytest.mark.slow
@pytest.mark.parametrize("url", [DISK, BUCKET])
@pytest.mark.parametrize("remove", [None, ["v1"]])
def test_a_store_is_readable_after_each_move_of_a_commit(monkeypatch, url, remove):
    add_videos(url, 1, 2, 4, compression="raw")
    first = Store(url)
    check_video(first, "v4")
    pickled = pickle.dumps(first)  # it has verified the frames, and has no open files
    stores = [first]

    def move_and_read(output, pairs):
        for pair in pairs:
            output.move(*pair)
            stores.append(Store(url))
            check_video(stores[-1], "v3")
            for store in (*stores, pickle.loads(pickled)):
                check_video(store, "v4")

    monkeypatch.setattr(OutputFolder, "move_many", move_and_read)
    add_videos(url, 3, remove=remove)
    assert len(stores) > 15


@pytest.mark.slow
@pytest.mark.parametrize("url", [DISK, BUCKET])
def test_opening_never_mixes_the_old_root_with_new_tables(monkeypatch, url):
    add_videos(url, 1, compression="raw")
    read_tables = zarr_format._read_tables

    def correct_and_read(*arguments):
        monkeypatch.setattr(zarr_format, "_read_tables", read_tables)
        vp.write_store(url, {"v1": make_video(6)})  # every file keeps its size
        return read_tables(*arguments)

    monkeypatch.setattr(zarr_format, "_read_tables", correct_and_read)
    assert Store(url).fingerprint == Store(url).fingerprint


@pytest.mark.slow
def test_the_cache_keeps_unchanged_shards(tmp_path, caplog):
    counts = []
    for numbers in ((4, 1), (5,)):
        add_videos(BUCKET, *numbers)
        store = Store(BUCKET, tmp_path / "shards")
        for name in store.videos:
            check_video(store, name)
        counts.append(len(list(tmp_path.glob("shards/*.shard"))))
    assert counts == [3 * 3, 3 * 4], "only the last shard of each array is downloaded again"
    assert "damaged" not in caplog.text


def label_frames(*frames):
    video = make_video(3)
    masks = {frame: video["gt"][frame] for frame in frames}
    vp.write_store(BUCKET, {"v3": video | {"gt": masks}}, size="native", compression="raw")
    return video["gt"]


@pytest.mark.parametrize("cache", ["shards", pytest.param(None, marks=pytest.mark.slow)])
def test_a_reverted_update_leaves_nothing_in_a_cache(cache, caplog):
    masks = label_frames(0, 2)
    earlier = Store(BUCKET, cache)
    root = OutputFolder(BUCKET).read("zarr.json")
    label_frames(0, 1)
    earlier.read("v3", 0, "gt")  # which gets the new shard, of the same size
    label_frames(0, 2)
    np.testing.assert_array_equal(Store(BUCKET, cache).read("v3", 2, "gt"), masks[2])
    assert "damaged" not in caplog.text
    assert OutputFolder(BUCKET).read("zarr.json") == root
    with pytest.MonkeyPatch.context() as patch:  # as on S3, where equal files have equal ETags
        patch.setattr(updates, "read_revision", lambda *_: earlier._files.revision)
        np.testing.assert_array_equal(earlier.read("v3", 2, "gt"), masks[2])


@pytest.mark.slow
def test_a_cached_shard_of_another_version_is_replaced_with_its_index(caplog):
    """Version 0.9.0 could leave such a copy."""
    label_frames(0, 1)
    other_shard = OutputFolder(BUCKET).read("gt/c/0/0/0")
    masks = label_frames(0, 2)
    Store(BUCKET, "shards").read("v3", 0, "gt")
    (copy,) = Path("shards").iterdir()
    copy.write_bytes(other_shard)
    np.testing.assert_array_equal(Store(BUCKET, "shards").read("v3", 2, "gt"), masks[2])
    assert "is damaged; downloading it again" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("compression", schema.COMPRESSIONS)
def test_a_downloaded_shard_is_kept_under_the_tag_that_readers_look_for(compression, monkeypatch):
    videos = {
        "a": make_video(3) | {"gt": {1: make_video(3)["gt"][1]}},
        "b": make_video(4, (24, 32)),
    }
    vp.write_store(BUCKET, videos, size="native", compression=compression)

    def read_all():
        store = Store(BUCKET, "shards")
        return store.read_chunks(dict.fromkeys(store.arrays, range(len(store))))

    expected = read_all()
    monkeypatch.delattr(ShardCache, "_download")
    assert read_all() == expected


@needs_posix("preadv")
def test_readers_on_nfs_follow_an_update(monkeypatch):
    add_videos(DISK, 4)
    reading, idle = Store(DISK), Store(DISK)
    check_video(reading, "v4")
    remembered = {str(file): file.stat() for file in Path(DISK).absolute().rglob("*")}
    add_videos(DISK, 1)
    stat, preadv = os.stat, os.preadv

    def stat_from_cache(path, **options):
        return remembered.get(os.path.abspath(path)) or stat(path, **options)

    def read_unless_replaced(descriptor, *arguments):
        if os.fstat(descriptor).st_nlink == 0:
            raise OSError(errno.ESTALE, "Stale file handle")
        return preadv(descriptor, *arguments)

    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", stat_from_cache)
        patch.setattr(os, "preadv", read_unless_replaced)
        check_video(reading, "v4")
        check_video(idle, "v4")
        check_video(Store(DISK), "v1")


@pytest.mark.parametrize(
    ("obeyed", "folder"),
    [
        ("header", None),
        *(
            pytest.param(*case, marks=pytest.mark.slow)
            for case in [("query", None), ("header", Path("shards")), ("query", Path("shards"))]
        ),
    ],
)
def test_readers_behind_an_http_cache_follow_an_update(tmp_path, obeyed, folder):
    add_videos(DISK, 4)
    with serve_site(tmp_path, cache=obeyed) as site:
        url = f"{site.url}/{DISK}"
        earlier = Store(url, folder)
        Store(url).read_clip(0, range(6), "img")  # the cache gets the images, and no masks
        add_videos(DISK, 1)
        check_video(earlier, "v4")
        if obeyed == "query":  # its copies expire at different times
            del site.cached[f"/{DISK}/zarr.json"]
        for name in ("v1", "v4"):
            check_video(Store(url, folder), name)
        site.misses.clear()
        later = Store(url, folder)
        for name in later.videos:
            check_video(later, name)
        assert not [address for address in site.misses if "/img/" in address]
        assert len([address for address in site.cached if "/img/c/0/" in address]) == 1


@pytest.mark.slow
def test_a_cache_that_obeys_nothing_is_named(tmp_path):
    add_videos(DISK, 4)
    with serve_site(tmp_path, cache="query") as site:
        url = f"{site.url}/{DISK}?signature=1"
        Store(url).read_clip(0, range(6), "img")
        add_videos(DISK, 1)
        with pytest.raises(DataError, match="behind a cache or a CDN, purge"):
            check_video(Store(url), "v4")


@pytest.mark.slow
@needs_posix("fork")
@pytest.mark.parametrize("place", ["disk", "http", "s3"])
def test_four_readers_outlive_a_writer_that_is_sometimes_killed(place, forks, tmp_path, request):
    """VSODPIPE_TEST_UPDATES sets the number of updates."""
    update_count = int(os.environ.get("VSODPIPE_TEST_UPDATES", 1 if place == "s3" else 3))
    environment = request.getfixturevalue("s3_server").environment if place == "s3" else {}
    url = "s3://bucket/lab.zarr" if place == "s3" else DISK
    add_videos(url, 0, 1, 2)
    vp.commands.manifest(url, name="mine", quiet=True)

    def start(function, *arguments):
        tests = str(Path(__file__).parents[1])
        code = f"import sys; sys.path.append({tests!r}); from helpers import growing; "
        code += f"growing.{function}(*{arguments!r})"
        return forks.start(code=code, cwd=tmp_path, env=environment)

    with ExitStack() as stack:
        prefix = ""
        if place == "http":
            server = stack.enter_context(serving(tmp_path / "datasets", log=tmp_path / "log"))
            prefix = server.url.rstrip("/") + "/"
        readers = [start("run_reader", prefix + MINE, prefix + url, n) for n in range(4)]
        try:
            deadline = time.monotonic() + 120
            while len(list(tmp_path.glob("ready*"))) < 4:
                messages = "".join(map(forks.said, readers))
                assert time.monotonic() < deadline and "Traceback" not in messages, messages
                time.sleep(0.05)
            rng = random.Random(0)
            for number in range(3, 3 + update_count):
                if number % 3 != 2:  # in the commit, or before it
                    method = "write" if number % 3 else "move"
                    killed = forks.wait(start("run_writer", url, number, method, rng.randrange(20)))
                    assert killed.code == -signal.SIGKILL, killed.err
                    assert len(Store(prefix + url).videos) == number + (method == "move")
                writer = forks.wait(start("run_writer", url, number))
                assert writer.code == 0, writer.err
        finally:
            Path("stop").touch()
            results = [forks.wait(reader) for reader in readers]
    for number, result in enumerate(results):
        assert result.code == 0, result.err[-4000:]
        epochs, videos = map(int, result.out.split())
        assert epochs > 1 and videos == 3 + update_count * (number % 2)
