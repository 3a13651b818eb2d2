"""The labels of a removed video never go to a new video of its name."""

import shlex
import shutil
from pathlib import Path

import pytest

from helpers.layouts import IMPORT, LENGTH, PACK, READERS, render_frame, write_masks, write_videos
from helpers.videos import write_file

BOTH = pytest.mark.parametrize("command", [IMPORT, PACK], ids=["import", "pack"])


@pytest.fixture
def run(vsodpipe, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_videos("clips/{v}.mp4")

    def run_line(line, code=0):
        actual, out, err = vsodpipe(*shlex.split(line))
        assert actual == code, f"{line}: {out}{err}"
        return out + err

    return run_line


def write_other_dog():
    write_file("clips/dog.mp4", [render_frame(7, n) for n in range(LENGTH)])


def list_masked(command):
    return [frame.ids is not None for frame in READERS[command]()["dog"]]


@BOTH
@pytest.mark.parametrize("suffix", ["txt", pytest.param("png", marks=pytest.mark.slow)])
def test_a_new_video_does_not_get_the_masks_of_a_deleted_one(run, command, suffix):
    write_masks(f"labels/{{v}}/{{n}}.{suffix}", [0, 2])
    run(f"{command} clips --masks labels")
    Path("clips/dog.mp4").unlink()
    run(f"{command} clips --remove dog")
    write_other_dog()
    said = run(f"{command} clips", 2)
    assert "dog has other frames than the removed dog, but its masks" in said
    assert [*READERS[command]()] == ["cat"]
    shutil.rmtree("labels/dog")
    write_masks(f"labels/{{v}}/{{n}}.{suffix}", [0], ["dog"], part=1)
    run(f"{command} clips")
    assert list_masked(command) == [True, False, False, False]


@BOTH
def test_an_overwritten_video_returns_with_its_masks_only_if_confirmed(run, command):
    write_masks("labels/{v}/{n}.png", [0, 2])
    run(f"{command} clips --masks labels")
    run(f"{command} clips --remove dog")
    write_other_dog()
    write_masks("labels/{v}/{n}.png", [3], ["cat"])
    run(f"{command} clips")
    said = run(f"{command} clips/dog.mp4 --masks labels", 2)
    run(said.rpartition("as they are: vsodpipe ")[2])
    assert list_masked(command) == [True, False, True, False]


@BOTH
def test_the_same_video_returns_unasked(run, command):
    write_masks("labels/{v}/{n}.png", [0, 2])
    run(f"{command} clips --masks labels")
    run(f"{command} clips --remove dog")
    run(f"{command} clips/dog.mp4 --masks labels")
    assert list_masked(command) == [True, False, True, False]
