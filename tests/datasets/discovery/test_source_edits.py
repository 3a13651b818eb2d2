"""`trace` notices the same edits for a store as for an import, and its commands repair both."""

import os
import re
import shlex
import shutil
from pathlib import Path

import pytest

from helpers.layouts import (
    IMPORT,
    PACK,
    READERS,
    list_labelled,
    read_dataset,
    read_store,
    render_frame,
    write_masks,
    write_videos,
)
from helpers.moving_discs import save_image

pytestmark = pytest.mark.slow

FORMS = {
    "folders": ("clips/{v}/{n}.png", "sam/{v}/{n}.png", "clips --masks sam"),
    "nearby": ("clips/{v}/images/{n}.png", "clips/{v}/masks/{n}.png", "clips --stride 1"),
    "layout": ("set/{v}/RGB/{n}.png", "set/{v}/GT/{n}.png", "set --stride 1"),
    "flat": ("set/RGB/{v}_{n}.png", "set/GT/{v}_{n}.png", "set --stride 1"),
    "export": ("clips/{v}/{n}.png", "sam/{v}/{n}.txt", "clips --masks sam"),
    "patterns": (
        "a/{n}/{v}.png",
        "b/{m}{v}.png",
        "a/{frame}/{video}.png --masks b/{frame+1}{video}.png",
    ),
}


@pytest.fixture
def repair(vsodpipe, run):
    def follow_trace() -> None:
        _, out, err = vsodpipe("trace")
        commands = re.findall(r"^\s+vsodpipe (.+)$", out + err, re.M)
        assert "OUTDATED" in out + err and commands, out + err
        for command in commands:
            run(shlex.join(shlex.split(command, comments=True)))
        assert "OUTDATED" not in run("trace")

    return follow_trace


@pytest.mark.parametrize("command", READERS)
@pytest.mark.parametrize("form", FORMS)
def test_edits_are_noticed_and_repaired(run, repair, form, command):
    frames, masks, arguments = FORMS[form]
    write_videos(frames)
    write_masks(masks, [1], ["cat"])
    run(f"{command} {arguments}")
    assert "OUTDATED" not in run("trace")

    save_image(Path(frames.format(v="cat", n=4)), render_frame(0, 4))
    repair()
    assert len(READERS[command]()["cat"]) == 5

    os.remove(masks.format(v="cat", n=1, m=2))
    write_masks(masks, [2], ["cat"])
    repair()
    assert list_labelled(command) == [[2], []]

    write_masks(masks, [0], ["dog"])
    repair()
    assert list_labelled(command) == [[2], [0]]

    run(f"{IMPORT if command == IMPORT else 'pack s.zarr'} --remove dog")
    write_videos(frames, ["cat", "dog", "eel"])
    repair()
    assert list(READERS[command]()) == ["cat", "eel"] and list_labelled(command) == [[2], []]


def test_a_pattern_is_repaired_without_a_removed_video(run, repair):
    write_videos("{v}.mp4")
    write_masks("sam/{n}{v}.png", [0])
    run(PACK + " cat.mp4 dog.mp4 --masks sam/{frame}{video}.png")
    run("pack s.zarr --remove dog")
    write_masks("sam/{n}{v}.png", [2])
    repair()
    assert list_labelled(PACK) == [[0, 2]]


@pytest.mark.parametrize("command", READERS)
@pytest.mark.parametrize("form", ["folders", "layout", "patterns"])
def test_an_edit_that_discovery_refuses_is_noticed(run, vsodpipe, form, command):
    frames, masks, arguments = FORMS[form]
    write_videos(frames)
    write_masks(masks)
    run(f"{command} {arguments}")
    second_file = Path(frames.format(v="cat", n="01"))
    if form != "patterns":
        second_file = second_file.with_name("1.jpg")
    save_image(second_file, render_frame(0, 1))
    later = os.path.getmtime(second_file) + 10  # file times are coarse
    for folder in second_file.parents[:2]:
        os.utime(folder, (later, later))
    assert "OUTDATED" in "".join(vsodpipe("trace")[1:])


def test_ignored_masks_are_no_change(run):
    write_videos("clips/{v}.mp4")
    write_masks("masks/{v}/{n}.png")
    run(f"{PACK} clips --masks none")
    assert "OUTDATED" not in run("trace")


@pytest.mark.parametrize(
    ("moves", "videos"),
    [
        ({"src/clips/dog": None, "src/sam/dog": None}, ["cat"]),
        ({"src/clips/dog": "src/clips/pup", "src/sam/dog": "src/sam/pup"}, ["cat", "dog"]),
    ],
)
def test_deleted_and_renamed_folders_are_repaired(run, repair, moves, videos):
    write_videos("src/clips/{v}/{n}.png")
    write_masks("src/sam/{v}/{n}.png")
    run(f"{IMPORT} src/clips --masks src/sam")
    for command in ("flow mine --engine dis", "manifest", "pack mine --size native"):
        run(command)
    for old, new in moves.items():
        os.rename(old, new) if new else shutil.rmtree(old)
    repair()
    assert list(read_dataset()) == list(read_store("datasets/mine.zarr")) == videos
    assert list_labelled(IMPORT)[0] == [0, 1, 2, 3]
    if "src/clips/pup" in moves.values():  # a renamed video keeps its name and its masks
        assert list_labelled(IMPORT)[1] == [0, 1, 2, 3]


def test_a_folder_with_the_same_names_is_not_taken_for_the_lost_one(run, vsodpipe):
    write_videos("clips/{v}/{n}.png")
    write_masks("other/{v}/{n}.png")
    run(f"{IMPORT} clips")
    shutil.rmtree("clips")
    said = " ".join(" ".join(vsodpipe("trace")[1:]).split())
    assert "Restore them" in said and "mine other" not in said
