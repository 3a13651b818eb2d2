"""Training on a store that grows, or that cannot be written."""

import re
import sys
from functools import partial
from itertools import count
from pathlib import Path

import pytest
import torch

import vsodpipe as vp
from helpers import growing, write_video
from helpers.growing import add_videos, make_video
from helpers.stores import serve_folder
from vsodpipe import models
from vsodpipe.errors import RefusedError
from vsodpipe.io import remote
from vsodpipe.io.files import shorten_location
from vsodpipe.io.output import OutputFolder
from vsodpipe.models import checkpoint
from vsodpipe.pack.features.encoder_worker import FeatureWriter
from vsodpipe.store import features, schema
from vsodpipe.train import epoch_loop
from vsodpipe.train.packing import StageStore

pytestmark = pytest.mark.slow

NETWORK = """
from torch import nn

class Probe(nn.Module):
    frozen_encoder = "backbone"

    def __init__(self):
        super().__init__()
        self.backbone, self.head = nn.Conv2d(3, 5, 4, stride=4), nn.Conv2d(5, 1, 1)

    def forward(self, img, features=None):
        return self.head(self.backbone(img) if features is None else features)
"""
DISK = "datasets/lab.zarr"
BUCKET = "memory://bucket/lab.zarr"
MINE = "manifests/mine.json"


@pytest.fixture
def train(vsodpipe, monkeypatch, tmp_path):
    """Trains a run; `meanwhile` is called before its third step."""
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(features, "MAX_SHARD_FRAMES", 4)
    monkeypatch.setattr(schema, "SHARD_BYTES", growing.SHARD_BYTES)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "home"))
    Path("probe.py").write_text(NETWORK)
    train_step = epoch_loop.train_step

    def run(name, *words, manifest=MINE, code=0, meanwhile=lambda: None):
        steps = count()

        def step(*arguments, **options):
            if next(steps) == 2:
                meanwhile()
            return train_step(*arguments, **options)

        monkeypatch.setattr(epoch_loop, "train_step", step)
        settings = ("--set", "data.size=[16,24]", "--set", "epochs=2", "--set", "batch=2")
        ended, _, err = vsodpipe(
            "train", "probe.py", "--manifest", manifest, "--run", name, *settings, *words
        )
        assert ended == code, err
        return " ".join(err.split())

    yield run
    for name in [name for name in sys.modules if name.startswith("vsodpipe_own_")]:
        del sys.modules[name]


def interrupt():
    raise KeyboardInterrupt


def assert_same_weights(first, second):
    weights = [
        checkpoint.read(Path(run, "checkpoints/last.pt"), "Probe").state_dict
        for run in (first, second)
    ]
    torch.testing.assert_close(*weights, rtol=0, atol=0)


@pytest.mark.parametrize("is_rewritten", [False, True])
@pytest.mark.parametrize(
    ("url", "setting"),
    [(DISK, "data.features=false"), (DISK, "data.size=[32,40]"), (BUCKET, "data.window=2")],
)
def test_a_run_resumes_exactly_after_an_update(train, url, setting, is_rewritten):
    def select():
        vp.commands.manifest(
            url, video=["v[2-9]"], where="frame != 1", hold_out=0.25, name="mine", quiet=True
        )

    add_videos(url, 1, 2, 3, 4, 9)
    select()
    train("whole", "--set", setting)
    train("parts", "--set", setting, code=130, meanwhile=interrupt)
    size = (24, 32) if url == DISK else growing.SIZE
    vp.write_store(url, {"v7": make_video(7, size), "v8": make_video(8)}, remove=["v1"])
    if is_rewritten:
        select()
    err = train("parts", "--set", setting)
    assert ("continues on its own videos" if is_rewritten else "mine.json was selected") in err
    assert_same_weights("whole", "parts")


@pytest.mark.parametrize("selection", [{}, {"name": "late", "where": "frame > 0"}])
def test_a_run_on_files_resumes_on_its_own_videos(train, selection):
    def add_video(name, seed):
        write_video(Path("datasets/mine_train", name), seed, 4 + seed)
        vp.commands.manifest("mine_train", quiet=True, **selection)

    train = partial(train, manifest=f"manifests/{selection.get('name', 'mine')}.json")
    add_video("cat", 2)
    train("whole")
    train("parts", code=130, meanwhile=interrupt)
    add_video("bee", 1)
    assert "without bee" in train("parts")
    assert_same_weights("whole", "parts")


def test_a_run_refuses_another_selection_and_names_a_changed_video(train):
    add_videos(DISK, 2, 3)
    vp.commands.manifest(DISK, name="mine")
    train("run", code=130, meanwhile=interrupt)
    add_videos(DISK, 4)
    vp.commands.manifest(DISK, name="mine", where="frame > 0")
    assert "is not the manifest" in train("run", code=2)
    vp.write_store(DISK, {"v3": make_video(8)})
    vp.commands.manifest(DISK, name="mine")
    assert "v3 was changed" in train("run", code=2)


def test_a_run_goes_on_while_another_takes_its_features_into_the_updated_store(train):
    def update():
        add_videos(BUCKET, 1)
        with torch.random.fork_rng():
            train("colleague", manifest=BUCKET)
        assert len(OutputFolder(BUCKET).match_files("features_*/c/0/0/0/0")) == 1

    add_videos(BUCKET, 3, 4)
    train("alone", manifest=BUCKET)
    train("disturbed", manifest=BUCKET, meanwhile=update)
    assert_same_weights("alone", "disturbed")


def test_a_run_that_starts_during_an_update_puts_its_features_into_the_store(train, monkeypatch):
    provide = StageStore.provide
    add_videos(DISK, 3)
    monkeypatch.setattr(StageStore, "provide", lambda *a: (add_videos(DISK, 1), provide(*a))[1])
    assert "are kept in" not in train("run", manifest=DISK)
    assert list(Path(DISK).glob("features_*/zarr.json"))


def test_maps_and_scores_outlast_an_update(train, vsodpipe):
    def evaluate():
        assert vsodpipe("test", "probe.py", "--checkpoint", "runs/a", "--manifest", MINE)[0] == 0
        code, out, err = vsodpipe("eval", "runs/a/maps", "--manifest", MINE)
        assert code == 0, err
        return out, {file: file.stat().st_mtime_ns for file in Path("runs").rglob("*.png")}

    add_videos(DISK, 2, 3, 4)
    vp.commands.manifest(DISK, name="mine", hold_out=0.3)
    train("runs/a")
    before = evaluate()
    add_videos(DISK, 1)
    assert before[1] and evaluate() == before
    assert vsodpipe("report", "runs/a")[0] == 0
    assert "it is still valid" in " ".join(vsodpipe("trace")[1].split())


@pytest.mark.parametrize("size", ["[16,24]", "[32,40]"])
@pytest.mark.parametrize("place", ["server", "folder", "bucket"])
def test_what_is_derived_from_a_read_only_store_goes_to_the_cache(
    train, monkeypatch, tmp_path, place, size
):
    url = BUCKET if place == "bucket" else DISK
    words = ("--set", f"data.size={size}", *(("--cache-dir", "mine") if place == "server" else ()))
    folder = tmp_path / ("mine" if place == "server" else "home/vsodpipe") / "derived"
    write_shard = FeatureWriter.__call__

    def refuse(url, _):
        raise RefusedError(f"{url}: cannot be written")

    def count_computed(run, manifest):
        computed = []

        def count_and_write(writer, task, advance):
            computed.extend(frame for frame in task.frames if frame not in task.stored)
            write_shard(writer, task, advance)

        data = OutputFolder(url.rpartition("/")[0])
        files = data.measure_files()
        with monkeypatch.context() as patch:
            patch.setattr(remote, "write_file", refuse)
            patch.setattr("os.access", lambda path, *_, **__: "datasets" not in str(path))
            patch.setattr(FeatureWriter, "__call__", count_and_write)
            err = train(run, *words, manifest=manifest)
        assert data.measure_files() == files
        assert not computed or (
            "cannot be written" in err
            and shorten_location(str(folder)) in err
            and re.search(r"\d (kB|bytes)", err)
        )
        return len(computed)

    add_videos(url, 2, 7)
    with serve_folder(tmp_path) as (server, _):
        manifest = f"{server}/{url}" if place == "server" else url
        assert [count_computed(run, manifest) for run in "ab"] == [8, 0]
        add_videos(url, 1, remove=["v2"])
        assert count_computed("c", manifest) == 3
    assert len(list(folder.rglob("features_*"))) == 1
    if place == "folder":
        train("writable", *words, "--cache-dir", "empty", manifest=url)
        assert_same_weights("c", "writable")


def test_the_features_of_a_served_store_are_used(train, tmp_path):
    add_videos(DISK, 2, 3)
    train("owner", manifest=DISK)
    with serve_folder(tmp_path) as (server, _):
        assert "computing the features" not in train("guest", manifest=f"{server}/{DISK}")
