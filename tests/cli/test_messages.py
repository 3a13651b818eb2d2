"""Commands print a fact once, and end with the next step."""

import shutil

import cv2
import pytest

from vsodpipe.runtime.progress import Reporter

ENCODING = "masks: black on white"


@pytest.fixture
def say(vsodpipe):
    def run(*words):
        code, _, err = vsodpipe(*words)
        assert code == 0, err
        return err

    return run


@pytest.mark.slow
def test_the_command_that_detects_an_encoding_reports_it(say, data_root, tmp_path):
    dice = data_root / "TINY_test/dice"
    assert "masks:" not in say("manifest", "TINY_test"), "white on black needs no word"
    shutil.copytree(dice / "GT", tmp_path / "maps/dice")
    for file in (dice / "GT").iterdir():
        cv2.imwrite(str(file), 255 - cv2.imread(str(file), cv2.IMREAD_GRAYSCALE))
    shutil.copytree(dice / "RGB", tmp_path / "frames/dice")
    shutil.copytree(dice / "GT", tmp_path / "painted/dice")
    assert ENCODING in say("import", "--own", "mine_test", "frames", "--masks", "painted")
    assert ENCODING not in say("manifest", "mine_test")
    assert ENCODING in say("manifest", "TINY_test")

    first, *_, last = sorted((tmp_path / "maps/dice").iterdir())
    for file in (tmp_path / "maps/dice").glob("0000[1-3].png"):
        shutil.copy(first if file.stem == "00003" else last, file)
    assert ENCODING not in say("eval", "maps", "--manifest", "manifests/tiny.json")
    assert ENCODING in say("eval", "maps", "--manifest", "TINY_test")
    assert ENCODING in say("eval", "maps", "--manifest", "manifests/tiny_test.txt")


@pytest.mark.parametrize(
    "command", ["import --own pets frames", "pack frames --size 16 --out pets.zarr"]
)
def test_an_update_names_its_changes_and_a_repetition_takes_one_line(
    say, data_root, tmp_path, command
):
    def add_video(name):
        shutil.copytree(data_root / f"TINY_train/{name}/RGB", tmp_path / f"frames/{name}")
        shutil.copytree(data_root / f"TINY_train/{name}/GT", tmp_path / f"painted/{name}")

    words = (*command.split(), "--masks", "painted")
    add_video("ball")
    assert len(say(*words).splitlines()) <= 5
    add_video("cube")
    first, *_, last = sorted((tmp_path / "painted/ball").iterdir())
    shutil.copy(last, first)
    lines = say(*words).splitlines()
    assert "; new: cube; changed: ball" in lines[0] and lines[-1].startswith("Next: ")
    assert not any("recreating" in line for line in lines)
    (line,) = say(*words).splitlines()
    assert "up to date" in line


def test_flow_leads_on_to_the_split_that_the_user_has_made(say, data_root):
    for name in ("TINY_train", "TINY_test"):
        say("flow", name, "--engine", "dis")
    say("manifest", "TINY_train", "--hold-out", "0.5", "--name", "split")
    say("manifest")
    proposals = {}
    for name in ("TINY_train", "TINY_test"):
        proposals[name] = say("flow", name, "--engine", "dis", "--gap", "2", "--force")
    assert proposals["TINY_test"].endswith("Next: vsodpipe manifest\n")
    command = proposals["TINY_train"].partition("Next: vsodpipe ")[2]
    assert command.startswith("manifest TINY_train ") and "--hold-out 0.5" in command
    assert say(*command.split()).endswith("--manifest manifests/split.json\n")


def test_a_repeated_flow_or_manifest_takes_one_line(say, data_root):
    for words in (("flow", "TINY_test", "--engine", "dis"), ("manifest", "TINY_test")):
        assert say(*words).splitlines()[-1].startswith("Next: ")
        (line,) = say(*words).splitlines()
        assert "up to date" in line


def test_manifest_names_the_command_for_missing_flow_once(say, data_root):
    err = say("manifest")
    assert (
        "warning: TINY_train, TINY_test: has no flow yet.\n" in err
        and err.count("vsodpipe flow") == 1
    )
    assert err.splitlines()[-1].startswith("Next: vsodpipe flow TINY_train TINY_test")
    assert "Run: vsodpipe flow TINY_test" in say("manifest", "--quiet")


@pytest.mark.slow
def test_flow_and_manifest_name_what_they_count(say, data_root):
    err = say("flow", "TINY_train", "--engine", "dis")
    assert "and 1 more folder: 9 frames of 2 videos, flow from dis\n" in err
    assert "2 videos, 9 frames, flow from dis\n" in say("manifest", "TINY_train")


def test_a_dry_run_says_that_it_leaves_out_maps(say, with_flow, tmp_path):
    shutil.copytree(with_flow / "TINY_test/dice/GT", tmp_path / "edges/dice")
    call = ("pack", "TINY_test", "--size", "32", "--dry-run")
    assert "--map" not in say(*call)
    assert say(*call, "--map", "edge=edges").count("leaves out the maps of --map") == 1


def test_paths_below_the_working_directory_are_relative(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    kept = f"{tmp_path} {tmp_path}2/a /copy{tmp_path}/a file://{tmp_path}/a {tmp_path}/-a"
    Reporter().say(f"{tmp_path}/a.zarr: '{tmp_path}/b c' flow={tmp_path}/d {kept}")
    assert capsys.readouterr().err == f"a.zarr: 'b c' flow=d {kept}\n"
