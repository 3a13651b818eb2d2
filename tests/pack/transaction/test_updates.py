"""Growing, shrinking, replacing and interrupting a store: alike for both sources and all places."""

import itertools
import json
import re
import shlex
import shutil
from pathlib import Path

import cv2
import fsspec
import numpy as np
import pytest
import torch

from helpers.stores import add_feature_array, have_same_files, use_small_shards
from helpers.videos import read_store, render_shot, write_file, write_masks
from helpers.web import serve_site
from vsodpipe import write_store
from vsodpipe.errors import DataError
from vsodpipe.io.output import OutputFolder
from vsodpipe.manifest.source import read_manifest
from vsodpipe.pack.features import encoder_worker
from vsodpipe.pack.sources.dataset import file_rows
from vsodpipe.pack.sources.decoded import decode
from vsodpipe.pack.transaction import commit
from vsodpipe.stats import measure
from vsodpipe.store import features
from vsodpipe.store.reader import Store
from vsodpipe.store.updates import refuse_unfinished

NATIVE = (24, 32)
FIRST_SHARD = "img/c/0/0/0/0"


class Project:
    """Videos `a` (5 frames) and `b` (6) with masks, and their store, whose shards have 4 frames."""

    def __init__(self, source, url, vsodpipe):
        self.source = source
        self.url = url
        self.vsodpipe = vsodpipe
        self.frames_read = []
        """The video of each frame that was read from its source."""
        self.add("a", 5)
        self.add("b", 6)

    def add(self, name, frames, seed=None):
        shot = render_shot(2 * ord(name) if seed is None else seed, frames, NATIVE)
        if self.source == "videos":
            write_file(f"clips/{name}.mp4", shot)
            write_masks(f"truth/{name}", [0], NATIVE)
            if seed is not None:  # other frames with the same mask would need --confirm
                mask = f"truth/{name}/00000.png"
                cv2.imwrite(mask, np.roll(cv2.imread(mask, 0), 1 + seed, axis=1))
            return
        folder = Path("datasets/clips", name)
        shutil.rmtree(folder, ignore_errors=True)
        write_masks(folder / "GT", [0], NATIVE)
        (folder / "RGB").mkdir()
        for number, frame in enumerate(shot):
            cv2.imwrite(str(folder / f"RGB/{number:05d}.png"), frame)

    def delete(self, name):
        if self.source == "videos":
            Path(f"clips/{name}.mp4").unlink()
        else:
            shutil.rmtree(f"datasets/clips/{name}")

    def run(self, *words, code=0):
        self.frames_read.clear()
        ended, out, err = self.vsodpipe("pack", *words, "--json")
        assert ended == code, err
        return json.loads(out) if code == 0 else " ".join(err.split())

    def pack(self, *words, out=None, code=0):
        own = ("--masks", "truth") if self.source == "videos" else ()
        return self.run("clips", *own, "--out", out or self.url, *words, code=code)

    def create(self, *words, out=None, code=0):
        own = ("--engine", "dis", "--preset", "ultrafast") if self.source == "videos" else ()
        return self.pack("--size", "32x40", *own, *words, out=out, code=code)

    def read_files(self, url=None):
        """Return the content of each file of a store."""
        folder = OutputFolder(url or self.url)
        return {name: folder.read(name) for name in folder.list_files()}

    def assert_fresh(self, *words):
        """Assert that the store has the files of a new one."""
        shutil.rmtree("fresh", ignore_errors=True)
        self.create(*words, out="fresh/s.zarr")
        assert self.read_files() == self.read_files("fresh/s.zarr")


@pytest.fixture(params=itertools.product(["files", "videos"], ["disk", "bucket"]), ids="-".join)
def project(request, vsodpipe, tmp_path, monkeypatch):
    source, place = request.param
    use_small_shards(monkeypatch)
    # The fresh store lies elsewhere, so no relative path is equal in both.
    monkeypatch.setattr("vsodpipe.provenance.store_origin._relate_to_store", lambda *_: None)
    monkeypatch.setattr("vsodpipe.provenance.records.relocation.locate_project", lambda _: None)
    bucket = f"memory://{tmp_path.name}"
    project = Project(source, "s.zarr" if place == "disk" else f"{bucket}/s.zarr", vsodpipe)
    make_row = decode.DecodedRows._make_row
    read_image = file_rows.FileRows._read_image

    def count_decoded(self, *rest, **options):
        project.frames_read.append(Path(self.url).stem)
        return make_row(self, *rest, **options)

    def count_file(self, file, array, *rest):
        if array == "img":
            project.frames_read.append(Path(file).parents[1].name)
        return read_image(self, file, array, *rest)

    monkeypatch.setattr(decode.DecodedRows, "_make_row", count_decoded)
    monkeypatch.setattr(file_rows.FileRows, "_read_image", count_file)
    yield project
    if fsspec.filesystem("memory").exists(bucket):
        fsspec.filesystem("memory").rm(bucket, recursive=True)


EACH_SOURCE = pytest.mark.parametrize(
    "project", [("files", "disk"), ("videos", "bucket")], indirect=True, ids="-".join
)


def interrupt_after(monkeypatch, method, count, pattern=""):
    """Interrupt the job after it has written or moved `count` files with `pattern` in the name."""
    real = getattr(OutputFolder, method)
    calls = itertools.count(1)

    def call(self, name, *rest):
        real(self, name, *rest)
        if pattern in name and next(calls) == count:
            raise KeyboardInterrupt

    monkeypatch.setattr(OutputFolder, method, call)


@pytest.mark.slow
def test_only_new_and_changed_videos_are_read(project, monkeypatch):
    project.create()
    assert project.pack()["kept"] and not project.frames_read
    reader = Store(project.url)
    project.add("c", 3)
    written = []
    write = OutputFolder.write
    with monkeypatch.context() as patch:
        patch.setattr(OutputFolder, "write", lambda *a: (written.append(a[1]), write(*a)))
        summary = project.pack()  # with the size and the engine of the store
    assert summary["computed"] == 1 and project.frames_read == ["c"] * 3
    assert "img/c/2/0/0/0" in written and FIRST_SHARD not in written
    assert (reader.read(1, 5, "img") == Store(project.url).read(1, 5, "img")).all()
    project.add("a", 2, seed=0)
    project.pack()
    assert project.frames_read == ["a"] * 2
    project.assert_fresh()


def watch_frame_shards(monkeypatch):
    """Return a list of the shards of frames and flow that are written, moved or copied from."""
    touched = []

    def watch(owner, method, list_names):
        real = getattr(owner, method)

        def call(self, first, *rest):
            names = list_names(first)
            touched.extend(name for name in names if re.search(r"\b(img|flow\w*)(/c/|$)", name))
            return real(self, first, *rest)

        monkeypatch.setattr(owner, method, call)

    watch(OutputFolder, "write", lambda name: [name])
    watch(OutputFolder, "move", lambda name: [name])
    watch(Store, "read_chunks", list)
    return touched


@pytest.mark.slow
@EACH_SOURCE
def test_masks_and_maps_are_added_without_touching_frames_or_flow(project, monkeypatch):
    folder = "truth/{}" if project.source == "videos" else "datasets/clips/{}/GT"
    for name in "ab":
        shutil.rmtree(folder.format(name))
    flow = ("--engine", "dis", "--preset", "ultrafast") if project.source == "videos" else ()
    project.run("clips", "--size", "32x40", *flow, "--out", project.url)
    ramp = np.indices(NATIVE)[1].astype(np.uint8) * 8
    maps = ()
    steps = [
        lambda: write_masks(folder.format("b"), [0, 4], NATIVE),
        lambda: cv2.imwrite(f"{folder.format('b')}/00004.png", 255 * (ramp > 99).view(np.uint8)),
        lambda: write_masks(folder.format("a"), [1], NATIVE),
        lambda: write_masks("edges/a", range(5), NATIVE),
    ]
    for step in steps:
        step()
        maps = ("--map", "edge=edges") if Path("edges").exists() else ()
        with monkeypatch.context() as patch:
            touched = watch_frame_shards(patch)
            assert not project.pack(*maps)["kept"]
        assert not touched and not project.frames_read
        project.assert_fresh(*maps)


@pytest.mark.parametrize("wrap", [np.asarray, pytest.param(iter, marks=pytest.mark.slow)])
def test_write_store_adds_labels_without_touching_frames_or_flow(vsodpipe, monkeypatch, wrap):
    use_small_shards(monkeypatch)
    shots = {"a": np.stack(render_shot(1, 5, (32, 40))), "b": np.stack(render_shot(2, 6, (32, 40)))}

    def write(url, **labels):
        videos = {name: {"img": wrap(shot)} | labels.get(name, {}) for name, shot in shots.items()}
        write_store(url, videos, size="native", manifest=False, quiet=True)

    write("s.zarr")
    ids = shots["b"][..., 0] // 100
    for number, labels in enumerate([{"gt": ids > 0}, {"object_ids": ids}]):
        with monkeypatch.context() as patch:
            touched = watch_frame_shards(patch)
            write("s.zarr", b=labels)
        assert not touched
        write(f"{number}/s.zarr", b=labels)
        assert have_same_files(Path("s.zarr"), Path(f"{number}/s.zarr"))


def test_grey_levels_stay_if_only_the_frames_of_their_shard_change(vsodpipe):
    ramp = np.indices((48, 64))[1].astype(np.uint8) * 4
    for seed in (2, 4):
        for kind, images in {"RGB": render_shot(seed, 2), "GT": [ramp, ramp]}.items():
            Path("datasets/soft/a", kind).mkdir(parents=True, exist_ok=True)
            for number, image in enumerate(images):
                cv2.imwrite(f"datasets/soft/a/{kind}/{number:05d}.png", image)
        code, _, err = vsodpipe("pack", "soft", "--size", "native", "--masks-as", "white")
        assert code == 0, err
        assert np.array_equal(Store("datasets/soft.zarr").read("a", 1, "gt.soft"), ramp)


def test_an_iterator_repairs_a_damaged_shard(vsodpipe):
    shot = render_shot(1, 3, (32, 40))
    write_store("s.zarr", {"a": {"img": shot}}, size="native", quiet=True)
    shard = Path("s.zarr/img/c/0/0/0/0")
    shard.write_bytes(b"\xff" * 9 + shard.read_bytes()[9:])
    assert vsodpipe("store", "s.zarr", "--check")[0] != 0
    write_store("s.zarr", {"a": {"img": iter(shot)}}, size="native", quiet=True)
    assert np.array_equal(Store("s.zarr").read_clip("a", slice(None), "img"), shot)


def test_a_video_that_is_gone_is_named_and_keeps_its_masks(vsodpipe):
    for seed, name in enumerate("ab"):
        write_file(f"clips/{name}.mp4", render_shot(seed, 2)), write_masks(f"masks/{name}", [0])
    words = ("pack", "clips", "--masks", "masks", "--size", 16, "--out", "s.zarr")
    assert vsodpipe(*words)[0] == 0
    Path("clips/b.mp4").unlink()
    fingerprint = Store("s.zarr").fingerprint
    Path("masks/b/00000.png").unlink()
    assert "vsodpipe pack s.zarr --remove b" in vsodpipe(*words)[2]
    assert Store("s.zarr").fingerprint == fingerprint


@pytest.mark.slow
@pytest.mark.parametrize("project", [("files", "bucket")], indirect=True, ids="-".join)
def test_grey_levels_come_and_go_with_the_masks_alone(project, monkeypatch):
    project.create()
    ramp = np.indices(NATIVE)[1].astype(np.uint8) * 8
    hard = 255 * (ramp > 99).view(np.uint8)
    for name, mask in [("a", ramp), ("b", hard), ("b", ramp), ("a", hard), ("b", hard)]:
        cv2.imwrite(f"datasets/clips/{name}/GT/00003.png", mask)
        with monkeypatch.context() as patch:
            touched = watch_frame_shards(patch)
            project.pack("--masks-as", "white")
        assert not touched
        assert mask is hard or "gt.soft" in Store(project.url).arrays
        project.assert_fresh("--masks-as", "white")


@pytest.mark.slow
@EACH_SOURCE
def test_an_interrupted_update_of_masks_is_readable_and_continues(project, monkeypatch):
    project.create()
    folder = "truth/b" if project.source == "videos" else "datasets/clips/b/GT"
    own = ("--masks", "truth") if project.source == "videos" else ()
    for count, (method, pattern) in enumerate(
        [("write", "gt/c"), ("write", "notes"), ("move", "")]
    ):
        before = read_store(project.url)
        write_masks(folder, [count + 1, 5], NATIVE)
        with monkeypatch.context() as patch:
            interrupt_after(patch, method, 1, pattern)
            assert project.vsodpipe("pack", "clips", *own, "--out", project.url)[0] == 130
        between = read_store(project.url)
        project.pack()
        assert between == (read_store(project.url) if method == "move" else before)
        project.assert_fresh()


@pytest.mark.slow
def test_cached_features_survive(project, monkeypatch):
    encoded = []
    encode_frames = encoder_worker.encode_frames

    def count(encoder, store, frames, data, device):
        encoded.extend(frames)
        return encode_frames(encoder, store, frames, data, device)

    def cache_features(url):
        torch.manual_seed(0)
        encoded.clear()
        name = add_feature_array(url, labels=False)
        return {file: data for file, data in project.read_files(url).items() if name in file}

    monkeypatch.setattr(features, "MAX_SHARD_FRAMES", 4)
    monkeypatch.setattr(encoder_worker, "encode_frames", count)
    project.create()
    cache_features(project.url)
    project.add("c", 3)
    project.pack()
    grown = cache_features(project.url)
    assert encoded == [0, 11, 12, 13], "the first frame shows that it is that encoder"
    project.create(out="fresh.zarr")
    assert grown == cache_features("fresh.zarr")
    project.add("a", 2, seed=0)
    project.add("ab", 1, seed=2)
    project.pack()
    project.pack("--remove", "ab")
    shifted = cache_features(project.url)
    assert encoded == [0, 2, 0, 1], "the first frames are compared, and the changed video is new"
    project.create("--force", "--remove", "ab", out="fresh.zarr")
    assert shifted == cache_features("fresh.zarr")


@pytest.mark.slow
def test_videos_are_removed_by_name_without_reading_any(project):
    project.add("c", 3)
    project.create()
    assert "has no such video" in project.run(project.url, "--remove", "z", code=2)
    assert "no videos left" in project.run(project.url, "--remove", "*", code=2)
    project.delete("a")
    assert project.run(project.url, "--remove", "a")["removed"] == ["a"]
    assert not project.frames_read
    project.create(out="fresh.zarr")  # whose metadata lacks the removed video
    assert read_store(project.url) == read_store("fresh.zarr")
    assert project.pack("--remove", "c")["videos"] == 1 and not project.frames_read


@pytest.mark.slow
def test_force_sets_aside_videos_that_it_cannot_rebuild(project):
    project.create()
    before = read_store(project.url)
    jpeg = ("--compression", "jpeg")
    assert '"raw" instead of "jpeg". Use --force' in project.pack(*jpeg, code=2)
    project.delete("a")
    assert read_store(project.url) == before
    project.create(*jpeg, "--force")
    files, pattern = fsspec.url_to_fs(project.url.replace("s.zarr", ".set-aside/old-*"))
    (aside,) = files.glob(pattern)
    assert Store(files.unstrip_protocol(aside)).videos == ["a"]
    project.assert_fresh(*jpeg)


def test_a_new_store_continues_after_two_interruptions(project, monkeypatch):
    for _ in range(2):
        with monkeypatch.context() as patch:
            interrupt_after(patch, "write", 1, "notes/")
            project.create(code=130)
    with pytest.raises(DataError, match="not a store"):
        Store(project.url)
    project.create()
    assert len(project.frames_read) <= 7, "the first shard is kept"
    project.assert_fresh()


@pytest.mark.slow
def test_a_store_stays_readable_until_it_is_replaced(project, monkeypatch):
    project.create()
    before = read_store(project.url)
    words = ("--compression", "jpeg", "--force")
    with monkeypatch.context() as patch:
        interrupt_after(patch, "write", 3, "notes/")
        project.create(*words, code=130)
    assert read_store(project.url) == before
    with monkeypatch.context() as patch:
        interrupt_after(patch, "move", 5)
        project.create(*words, code=130)
    assert not project.frames_read
    project.create(*words[:2])
    assert not project.frames_read
    project.assert_fresh(*words[:2])


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["again", "check"])
def test_an_interrupted_update_is_readable_and_can_be_finished(project, monkeypatch, remedy):
    project.create()
    opened = Store(project.url)
    project.add("a", 5, seed=0)  # as many frames, so that old and new files would fit together
    with monkeypatch.context() as patch:
        interrupt_after(patch, "move", 1, f"staged/{FIRST_SHARD}")
        project.pack(code=130)
    content = read_store(project.url)
    with pytest.raises(DataError, match="its video a has changed"):
        opened.read(0, 0, "img")
    with pytest.raises(DataError, match="an update was interrupted") as caught, refuse_unfinished():
        Store(project.url)
    if remedy == "check":
        command = shlex.split(str(caught.value).rpartition(": vsodpipe ")[2])
        code, _, err = project.vsodpipe(*command)
        assert code == 0 and "finished its interrupted update" in err
    else:
        project.pack()
    assert read_store(project.url) == content
    project.assert_fresh()


@EACH_SOURCE
def test_an_interrupted_removal_is_finished_by_the_same_command(project, monkeypatch):
    project.create()
    with monkeypatch.context() as patch:
        interrupt_after(patch, "move", 2)
        project.run(project.url, "--remove", "a", code=130)
    project.vsodpipe("pack", project.url, "--remove", "a")
    assert Store(project.url).videos == ["b"]


@pytest.mark.slow
def test_shards_of_an_abandoned_plan_do_not_enter_the_store(project, monkeypatch):
    project.create()

    def interrupt(_):
        raise KeyboardInterrupt

    project.add("a", 5, seed=0)
    with monkeypatch.context() as patch:
        patch.setattr(commit, "commit_store", interrupt)
        project.pack(code=130)
    project.add("a", 5)
    project.add("c", 3)
    project.pack()
    project.assert_fresh()


@pytest.mark.slow
@pytest.mark.parametrize("method", ["write", "move"])
@pytest.mark.sweep(3)
def test_an_update_continues_from_every_step(project, monkeypatch, method):
    project.create()
    for count in itertools.count(1):
        project.add("a", 2 + count % 2, seed=2 * count)
        with monkeypatch.context() as patch:
            interrupt_after(patch, method, count)
            own = ("--masks", "truth") if project.source == "videos" else ()
            code = project.vsodpipe("pack", "clips", *own, "--out", project.url)[0]
        project.pack()
        project.assert_fresh()
        if code == 0:
            break
    assert count > 10


@EACH_SOURCE
def test_a_bad_video_is_skipped_on_request(project):
    project.add("c", 3)
    file = Path("clips/c.mp4" if project.source == "videos" else "datasets/clips/c/RGB/00001.png")
    file.write_bytes(file.read_bytes()[:100])
    assert file.name in project.create(code=2)
    summary = project.create("--skip-bad")
    assert summary["videos"] == 2 and file.name in summary["skipped"][0]["reason"]
    assert project.pack("--skip-bad")["kept"]
    assert project.pack("--skip-bad", "--dry-run")["seconds"] > 0


@EACH_SOURCE
def test_the_short_side_keeps_the_aspect_ratio(project):
    words = ("pack", "clips", "--out", project.url)
    err = project.vsodpipe(*words, "--size", "16")[2]
    assert "at 16x16" in err and "2 videos stretched from 24x32" in err
    err = project.vsodpipe(*words, "--size", "short:12", "--force")[2]
    assert "at 12x16" in err and "stretched" not in err
    assert np.shape(Store(project.url).read(0, 0, "img")) == (12, 16, 3)


@pytest.mark.slow
@pytest.mark.parametrize("project", [("videos", "disk")], indirect=True, ids="-".join)
def test_a_web_server_that_answers_every_path_has_no_interrupted_update(project, monkeypatch):
    project.create()
    with serve_site(Path.cwd()) as site:
        url = f"{site.url}/{project.url}"
        site.fault = lambda request: 200 if "/.pack/" in request.path else None
        assert len(Store(url)) == len(Store(project.url))
        site.fault = lambda request: None
        project.add("a", 5, seed=0)
        interrupt_after(monkeypatch, "move", 1, f"staged/{FIRST_SHARD}")
        project.pack(code=130)
        assert read_store(url) == read_store(project.url)


@pytest.mark.slow
def test_remove_says_what_it_copies_and_how_to_do_without(vsodpipe, monkeypatch):
    use_small_shards(monkeypatch)
    project = Project("videos", "s.zarr", vsodpipe)
    project.pack("--size", "32x40")
    shutil.copytree("s.zarr", "copy.zarr")
    code, _, err = vsodpipe("pack", "s.zarr", "--remove", "a")
    assert code == 0 and "s.zarr: this update writes 6 of 11 frames again, about " in err
    command = err.partition("out of a manifest instead: ")[2].splitlines()[0]
    monkeypatch.delattr(measure, "measure_video")
    assert vsodpipe(*shlex.split(command.replace("s.zarr", "copy.zarr"))[1:])[0] == 0
    (split,) = read_manifest("manifests/selection.json").manifest.datasets
    assert [video.name for video in split.videos] == ["b"]
