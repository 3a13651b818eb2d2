"""The caller's own code runs as it would without us. `test_reference` checks each public name."""

import gc
import random
import shutil
from pathlib import Path

import av
import numpy as np
import pytest
import torch

import vsodpipe as vp
from helpers import process_state
from helpers.process_state import read_process_state
from helpers.videos import render_shot, write_file
from vsodpipe.cli import functions

FRAMES = render_shot(0, 3, (64, 64))
ENGINE = """
import numpy as np
from helpers import process_state

def flow(frame, following):
    process_state.visit()
    return np.zeros((*frame.shape[:2], 2), np.float32)
"""


def draw_frames():
    for frame in FRAMES:
        process_state.visit()
        yield frame


class LazyFrames:
    def __len__(self):
        return len(FRAMES)

    def __getitem__(self, index):
        process_state.visit()
        return FRAMES[index]


def loop_over_batches():
    vp.write_store("a.zarr", {"a": {"img": FRAMES}}, size=16)
    for _ in vp.VideoLoader(vp.VideoDataset("a.zarr"), shuffle=True):
        process_state.visit()


CALLS = {
    "iterator": lambda: vp.write_store("a.zarr", {"a": {"img": draw_frames()}}, engine="dis"),
    "reader": lambda: vp.write_store("a.zarr", {"a": {"img": LazyFrames()}}, engine="dis"),
    "engine": lambda: vp.write_store("a.zarr", {"a": {"img": FRAMES}}, engine="visits.py"),
    "read_frames": lambda: list(vp.read_frames(draw_frames())),
    "optical_flow": lambda: list(vp.optical_flow(draw_frames(), "dis")),
    "Predictor": lambda: list(vp.Predictor("motion")(draw_frames())),
    "VideoLoader": loop_over_batches,
    "flow": lambda: vp.commands.flow("a.mp4", engine="visits.py"),
    "pack": lambda: vp.commands.pack("a.mp4", engine="visits.py"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", CALLS)
def test_own_code_sees_the_process_and_keeps_its_effects(name, tmp_path, monkeypatch, two_threads):
    monkeypatch.chdir(tmp_path)
    Path("visits.py").write_text(ENGINE)
    write_file("a.mp4", FRAMES)
    av.logging.set_level(None)
    left, found = [read_process_state()], []

    def visit():
        found.append(read_process_state())
        random.random(), np.random.random(), torch.rand(())
        left.append(read_process_state())

    monkeypatch.setattr(process_state, "visit", visit, raising=False)
    CALLS[name]()
    assert found
    for now, expected in zip([*found, read_process_state()], left, strict=True):
        assert now == expected


@pytest.mark.slow
def test_commands_that_restore_nothing_change_nothing(made, tmp_path, monkeypatch, two_threads):
    shutil.copytree(made / "demo", tmp_path, symlinks=True, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    write_file("a.mp4", FRAMES)
    calls = [
        ("doctor", (), {}),
        ("datasets", (), {}),
        ("eval", ("run/maps",), {"manifest": "manifests/demo.json"}),
        ("report", ("run",), {"manifest": "manifests/demo.json"}),
        ("trace", ("run",), {}),
        ("import_", ("Mine", "a.mp4"), {"own": True}),
        ("flow", ("a.mp4",), {"engine": "dis", "cluster": "local:1"}),
        ("manifest", ("DEMO_train",), {"name": "part"}),
        ("pack", ("a.mp4",), {"engine": "dis", "size": 32, "out": "a.zarr"}),
        ("store", ("a.zarr",), {"check": True}),
        ("stats", ("a.zarr",), {}),
        ("update", ("a.zarr",), {}),
        ("unpack", ("a.zarr",), {"out": "unpacked"}),
        ("predict", ("a.mp4",), {"checkpoint": "run"}),
        ("synthetic", ("Made_train",), {"videos": 1}),
    ]
    restoring = {name.replace("-", "_") for name in functions._RUN_NETWORKS}
    assert {call[0] for call in calls} | restoring == set(functions.build_functions())
    for name, arguments, options in calls:
        before = read_process_state()
        getattr(vp.commands, name)(*arguments, **options)
        assert read_process_state() == before, name


def test_the_logging_of_pyav_returns_after_a_video(tmp_path, monkeypatch):
    gc.collect()
    write_file(tmp_path / "a.mp4", FRAMES)
    monkeypatch.setattr("vsodpipe.io.video._log_levels", [])  # other tests may have open videos
    av.logging.set_level(av.logging.ERROR)
    try:
        assert len(list(vp.read_frames(tmp_path / "a.mp4"))) == 3
        assert av.logging.get_level() == av.logging.ERROR
    finally:
        av.logging.set_level(None)


def test_opening_a_store_by_its_path_lists_no_dataset(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    vp.write_store("a.zarr", {"a": {"img": FRAMES}}, size=16)
    monkeypatch.setattr("vsodpipe.datasets.catalogue.list_datasets", None)
    assert len(vp.VideoDataset("a.zarr")) == 3
