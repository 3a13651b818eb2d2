"""`vsodpipe update` carries out the plan of `trace`, and gives up nothing unasked."""

import json
import shutil
from pathlib import Path

import pytest
from sequences.numbered import IMPORT, PACK, ROADS, delete, paint, record
from sequences.shell import refuse, succeed

import vsodpipe as vp
from vsodpipe.errors import DataError, shell, split_shell

SPLIT = "manifest lab --hold-out \"video == 'dog'\" --name split"
ENGINE = """import numpy as np
def flow(frame, following): return np.ones((*frame.shape[:2], 2), np.float32)
"""


@pytest.fixture(autouse=True)
def clips(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    record("cat", 1), record("dog", 2)


def name(command):
    return "lab" if command == IMPORT else "lab.zarr"


def count_foreground(name, video):
    return int(vp.VideoDataset(name, keys=["gt"]).read(video, [1])["gt"].sum())


def record_over(name, number):
    """Give a video other frames, and leave its masks as they are."""
    Path("masks").rename("kept")
    record(name, number)
    shutil.rmtree("masks"), Path("kept").rename("masks")


def test_a_project_is_updated_as_trace_plans_it():
    succeed(IMPORT), succeed("flow lab --engine dis"), succeed(SPLIT)
    succeed("pack manifests/split.json --size native")
    paint("cat", 1, 9), record("eel", 3)
    status = succeed("trace").value
    places = [step["place"] for step in status["steps"]]
    assert places.count("manifests/split.json") == 1 and len(places) == len(set(places))
    assert succeed("update --dry-run").value["commands"] == status["commands"]
    assert succeed("trace").value == status

    done = succeed("update")
    assert done.value["commands"] == status["commands"] and "Next:" not in done.text
    assert count_foreground("datasets/lab_train.split.zarr", "cat") == 18
    assert vp.VideoDataset("datasets/lab_train.split.zarr").read("eel")["flow"].any()
    again = succeed("update")
    assert again.value["commands"] == [] and again.text == "the project is up to date\n"


def test_a_path_updates_one_result_with_its_inputs():
    succeed(IMPORT), succeed(PACK), succeed("pack lab --size native --out copy.zarr")
    paint("cat", 1, 9)
    commands = vp.commands.update("copy.zarr", quiet=True)["commands"]
    assert commands == ["vsodpipe import --own lab", "vsodpipe pack copy.zarr"]
    assert count_foreground("copy.zarr", "cat") == 18
    with pytest.raises(DataError, match="cat"):
        vp.VideoDataset("lab.zarr")


def test_a_manifest_that_no_longer_opens_is_updated_after_its_store():
    succeed(PACK), succeed("manifest lab.zarr --video cat --name part")
    paint("cat", 1, 9), succeed("pack lab.zarr"), paint("cat", 1, 7)
    succeed("update manifests/part.json")
    assert count_foreground("manifests/part.json", "cat") == 14


@ROADS
def test_parted_videos_need_confirmation(command):
    succeed(command), succeed(f"manifest {name(command)} --video cat --name part")
    record_over("cat", 5)
    assert refuse("update").error.endswith("right as they are: vsodpipe update --confirm cat")
    refuse("update --confirm dog")
    succeed("update --confirm cat")
    frame = vp.VideoDataset("manifests/part.json", keys=["img"]).read("cat", [0])["img"]
    assert abs(255 * frame.median() - 100) < 5
    assert succeed("trace").value["fits"]


def test_a_stop_holds_up_only_the_results_that_are_made_from_it():
    succeed(IMPORT), succeed("pack lab --size native --out copy.zarr")
    succeed("pack clips/dog.mp4 --masks masks --size native --out dog.zarr")
    record_over("cat", 5), paint("dog", 1, 9)
    stop = refuse("update")
    assert "--confirm cat" in stop.error and "copy.zarr" not in stop.text
    assert count_foreground("dog.zarr", "dog") == 18


def test_a_confirmation_restores_no_video_of_another_result():
    succeed(IMPORT), succeed(PACK), succeed("pack lab.zarr --remove cat")
    record_over("cat", 5), paint("dog", 1, 9)
    succeed("update --confirm cat")
    assert list(vp.Store("lab.zarr").videos) == ["dog"]


def test_linked_frames_that_are_gone_are_removed_only_if_confirmed():
    record("eel", 3, is_folder=True)
    succeed(IMPORT)
    Path("clips/eel").rename("unmounted")
    assert refuse("update").error.endswith("vsodpipe update --confirm eel")
    assert Path("datasets/lab/eel/GT").is_dir()
    succeed("update --confirm eel")
    assert vp.VideoDataset("lab").videos == ["lab/cat", "lab/dog"]


@ROADS
def test_an_absent_video_is_named_and_kept(command):
    succeed(command), delete("cat")
    (line,) = succeed("update").text.splitlines()
    assert "cat" in line and "up to date" not in line
    assert len(vp.VideoDataset(name(command)).videos) == 2


@ROADS
def test_masks_that_are_wholly_gone_are_named(command):
    succeed(command), shutil.rmtree("masks")
    (line,) = succeed("update").text.splitlines()
    assert "masks, which is gone" in line and "up to date" not in line


def test_a_manifest_gets_flow_that_is_newer_than_itself():
    succeed(IMPORT), succeed("manifest lab"), succeed("flow lab --engine dis")
    assert succeed("update").value["commands"] == ["vsodpipe manifest lab"]
    assert "flow" in vp.VideoDataset("manifests/lab.json", keys=["flow"])[0]


def test_no_step_of_a_local_update_goes_to_a_server(monkeypatch):
    succeed(IMPORT), paint("cat", 1, 9)
    monkeypatch.setenv("VSODPIPE_SERVER", "no address")
    succeed("update --server ''")
    assert count_foreground("lab", "cat") == 18


def test_a_selection_of_another_project_is_updated_from_its_own_data():
    succeed(IMPORT), succeed(SPLIT), succeed("pack manifests/split.json --size native")
    shutil.copytree(".", "../copy", symlinks=True), shutil.move("../copy", "copy")
    paint("cat", 1, 9), paint("cat", 1, 7, folder="copy/masks")
    succeed("update copy/datasets/lab_train.split.zarr")
    assert count_foreground("copy/datasets/lab_train.split.zarr", "cat") == 14
    assert vp.VideoDataset("copy/manifests/split.json", "train").read("cat", [1])["gt"].sum() == 14
    assert vp.Store("datasets/lab_train.split.zarr").read("cat", 1, "gt").sum() == 4


def test_new_videos_get_flow_from_the_engine_file_of_the_others():
    Path("engines").mkdir()
    Path("engines/mine.py").write_text(ENGINE)
    succeed(IMPORT), succeed("flow lab --engine engines/mine.py")
    record("eel", 3)
    succeed("update")
    assert Path("datasets/lab/eel/FLOW").is_dir()


def test_flow_that_a_new_stride_has_deleted_is_computed_with_its_settings():
    succeed(IMPORT), succeed("flow lab --engine dis --preset ultrafast")
    succeed("pack lab --size native"), succeed(f"{IMPORT} --stride 2 --force")
    assert (
        "vsodpipe flow lab --engine dis --preset ultrafast" in succeed("update").value["commands"]
    )
    assert len(vp.VideoDataset("datasets/lab.zarr", keys=["flow"]).read("cat")["flow"]) == 2


@pytest.mark.parametrize("path", ["project", "project/lab.zarr"])
def test_a_project_is_updated_from_outside(path, monkeypatch):
    succeed(PACK), paint("cat", 1, 9)
    monkeypatch.chdir("..")
    succeed(f"update {path}")
    assert count_foreground("project/manifests/lab.json", "cat") == 18
    assert not Path("manifests").exists()


def test_advice_on_options_names_their_command():
    succeed(PACK)
    Path("clips/bad.mp4").write_bytes(b"no video")
    error = refuse("update").error
    assert "--skip-bad" in error and error.endswith("this step: vsodpipe pack lab.zarr")


def test_the_copy_of_a_selection_does_not_overwrite_its_original():
    succeed(IMPORT), succeed("manifest lab --video cat --name part")
    shutil.copy("manifests/part.json", "manifests/zz.json")
    succeed("manifest lab --video dog --name part")
    Path("masks/cat/00001.png").unlink()
    assert "manifests/zz.json" in refuse("update").error
    assert vp.VideoDataset("manifests/part.json").videos == ["lab/dog"]


@pytest.mark.parametrize("option", ["--out elsewhere", "--out=elsewhere", "--name=elsewhere"])
def test_a_recorded_command_writes_only_its_own_manifest(option):
    succeed(IMPORT), succeed("manifest lab --video cat --name part")
    manifest = json.loads(Path("manifests/part.json").read_text())
    manifest["made_by"] = f"vsodpipe manifest lab --video cat {option}"
    Path("manifests/part.json").write_text(json.dumps(manifest))
    Path("masks/cat/00001.png").unlink()
    refuse("update")
    assert not list(Path().rglob("elsewhere*"))


def test_an_interrupted_import_is_finished():
    succeed(IMPORT)
    Path("datasets/lab/.unfinished").touch()
    succeed("update")
    assert len(vp.VideoDataset("lab").videos) == 2


@pytest.mark.parametrize("path", ["", "clips/cat.mp4", "missing"])
def test_nothing_is_called_up_to_date_without_a_result(path):
    error = refuse(f"update {path}").error
    assert (path or "this folder") in error and "up to date" not in error


@pytest.mark.parametrize("word", ["it's $'a' \"b\"", "a\tb\\c'é", "$", "a$'", "", "&&"])
def test_a_printed_command_gives_its_words_back(word):
    assert split_shell(shell("pack", word, word)) == ["pack", word, word]
