"""No update loses a mask, a file of the user or unchanged flow, not even after a kill."""

import shlex
import shutil
from pathlib import Path

import pytest

from helpers.zygote import Fault
from sequences.painting import COMMANDS, DATASET, FORMS, Painter, play_painting, read_work

pytestmark = pytest.mark.slow
KILLS = 10


@pytest.mark.parametrize("seed", range(len(FORMS)))
def test_no_work_is_lost(seed):
    play_painting(seed)


def test_no_file_is_lost_among_saliency_maps(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    user = Painter("folders linked", 0)
    user.play(rounds=0, commands=("import", "predict"))
    (folder,) = Path("maps").glob("*_maps")
    user.leave_file(folder)
    user.update("import", [*shlex.split(COMMANDS["import"]), "--stride", "2"])
    user.update("predict", [*shlex.split(COMMANDS["predict"]), "--force"])
    assert len(list(folder.glob("*.png"))) == 2 and len(list(folder.glob("*.txt"))) == 1


def read_dataset():
    files = (file for file in DATASET.rglob("[!.]*") if file.is_file())
    return {file: file.read_bytes() for file in files if ".set-aside" not in file.parts[2:]}


@pytest.mark.parametrize("command", ["import", "flow", "pack"])
def test_no_work_is_lost_by_a_kill(tmp_path, monkeypatch, forks, command):
    (project := tmp_path / "project").mkdir()
    monkeypatch.chdir(project)
    zygote = forks.at(project, "")
    user = Painter("folders converted", 0)
    user.play(rounds=0, commands=("import", "flow", "pack"))
    user.paint(DATASET / "v0/RGB/00002.jpg")
    user.leave_file(DATASET / "v0/GT"), user.leave_file(DATASET / "v0/FLOW")
    Path("masks/v0/00000.png").unlink()
    words = shlex.split(COMMANDS[command])
    if command == "import":
        user.paint(DATASET / "v0/RGB/00001.jpg")
        words += ["--stride", "2"]
    elif command == "flow":
        (DATASET / "v0/FLOW/00001.jpg").unlink()
    else:
        user.update("import", shlex.split(COMMANDS["import"]))
        shutil.rmtree("datasets/.set-aside")
    before = read_work()
    shutil.copytree(project, tmp_path / "before", symlinks=True)
    events = zygote.run(*words, fault=Fault(str(project))).events
    expected = read_dataset()
    for moment in range(0, events, max(1, events // KILLS)):
        for path in project.iterdir():
            shutil.rmtree(path)
        shutil.copytree(tmp_path / "before", project, symlinks=True, dirs_exist_ok=True)
        zygote.run(*words, fault=Fault(str(project), moment))
        user.check(before)
        again = zygote.run(*words)
        assert again.code == 0, again.err
        user.check(before)
        assert read_dataset() == expected, moment
