"""No update loses or mispairs a frame, a mask or a label, also on a server and after a kill."""

import random
import shlex
import shutil
from pathlib import Path

import pytest

from helpers.serving import serving
from helpers.zygote import Fault
from sequences import numbered, shell, world
from sequences.history import DATASET, Habits, User, play_history, read_store, read_work
from sequences.world import Layout, World

SEEDS = (1, 2, 4, 5, 10, 12, 15, 18, 19)
KILLS = 8


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.sweep(3)
def test_a_history(seed):
    assert play_history(seed) == "ok"


def test_the_histories_have_every_habit():
    sampled = [Habits.sample(random.Random(f"habits {seed}")) for seed in SEEDS]
    others = [Habits.sample(random.Random(f"habits {seed}")) for seed in range(200)]

    def list_choices(habits):
        choices = ({**vars(each), **vars(each.layout), "layout": None} for each in habits)
        return {choice for each in choices for choice in each.items()}

    assert list_choices(sampled) == list_choices(others)


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "pack ./clips/one.mp4 --segments ./scenes.csv --size native --out lab.zarr",
        "import --own lab ./clips",
    ],
)
def test_no_frame_is_lost_on_a_server(tmp_path, monkeypatch, command):
    """The same table of segments, or the same folder, is used for one recording after another."""
    (root := tmp_path / "server/datasets").mkdir(parents=True)
    monkeypatch.chdir(tmp_path)
    files = World(Layout("files" if "pack" in command else "folders"), random.Random(0))
    Path("scenes.csv").write_text("start_frame,end_frame,name\n0,50,groom\n")
    recorded = set()
    with serving(root, log=tmp_path / "log") as server:
        for _ in range(3):
            world.erase(Path("clips")), world.erase(Path("masks"))
            files.add_video("one")
            recorded |= set(map(files.recordings[-1].encode, files.recordings[-1].serials))
            shell.succeed(f"{command} --confirm one --server {server.url}")
            assert recorded <= read_work(root)
        aside = [file for file in root.glob(".set-aside/*/**/*") if file.is_file()]
        assert {server.get(f"/data/{file.relative_to(root)}").status for file in aside} == {404}


@pytest.mark.slow
def test_no_file_is_lost_among_saliency_maps(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    user = User(Habits("import", Layout("folders")), 0)
    user.world.add_video("one")
    predict = "predict lab --checkpoint motion --engine dis --no-overlay --out maps"
    shell.succeed("import --own lab clips --masks masks"), shell.succeed(predict)
    (folder,) = Path("maps").glob("*_maps")
    user.leave_file(folder)
    shell.succeed("import --own lab clips --stride 4"), shell.succeed(f"{predict} --force")
    assert len(list(folder.glob("*.png"))) == 2 and len(list(folder.glob("*.txt"))) == 1


def read_results():
    files = (file for file in DATASET.rglob("[!.]*") if file.is_file())
    visible = {file: file.read_bytes() for file in files if ".set-aside" not in file.parts[2:]}
    return visible, read_store("lab.zarr"), len(list(Path().glob("**/.set-aside/old-*")))


def record_over(user):
    user.world.replace_all()
    return user.list_commands()[0]


def paint_and_import(user):
    for frame in ("00001", "00002"):
        user.paint_mask(DATASET / f"one/RGB/{frame}.jpg")
    user.leave_file(DATASET / "one/GT"), user.leave_file(DATASET / "one/FLOW")
    user.world.delete_mask()
    return user.list_commands()[0].replace("--stride 1", "--stride 2")


def delete_flow(user):
    user.leave_file(DATASET / "one/FLOW")
    (DATASET / "one/FLOW/00001.jpg").unlink()
    return user.list_commands()[1]


def delete_mask_and_pack(user):
    user.world.delete_mask()
    shell.succeed(user.list_commands()[0])
    shutil.rmtree("datasets/.set-aside")
    return user.list_commands()[-1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("habits", "edit"),
    [
        (Habits("pack", Layout("files")), record_over),
        (Habits("import", Layout("files")), record_over),
        (Habits("import", Layout("files", tables="stems"), zips_videos=True), record_over),
        (Habits("import", Layout("folders", "converted")), paint_and_import),
        (Habits("import", Layout("folders", "converted")), delete_flow),
        (Habits("import", Layout("folders", "converted")), delete_mask_and_pack),
    ],
)
@pytest.mark.sweep(2)
def test_no_work_is_lost_by_a_kill(tmp_path, monkeypatch, forks, habits, edit):
    (project := tmp_path / "project").mkdir()
    monkeypatch.chdir(project)
    zygote = forks.at(project, "")
    user = User(habits, 0)
    user.world.add_video("one")
    user.update()
    words = shlex.split(edit(user))
    before = read_work()
    shutil.copytree(project, tmp_path / "before", symlinks=True)
    events = zygote.run(*words, fault=Fault(str(project))).events
    expected = read_results()
    for moment in range(0, events, max(1, events // KILLS)):
        for path in project.iterdir():
            world.erase(path)
        shutil.copytree(tmp_path / "before", project, symlinks=True, dirs_exist_ok=True)
        zygote.run(*words, fault=Fault(str(project), moment))
        user.check_nothing_lost(before)
        again = zygote.run(*words)
        assert again.code == 0, again.err
        user.check_nothing_lost(before)
        assert read_results() == expected, moment


@pytest.mark.slow
@pytest.mark.parametrize("source", ["./clips", "./card.zip"])
def test_a_server_follows_renamed_frames_and_its_advice_works(tmp_path, monkeypatch, source):
    (root := tmp_path / "server/datasets").mkdir(parents=True)
    monkeypatch.chdir(tmp_path)

    def update(*rows, run=shell.succeed, option=""):
        numbered.write_table(*rows), shutil.make_archive("card", "zip", "clips")
        options = f"--masks ./masks --attributes ./t.csv --server {server.url}"
        return run(f"import --own lab {source} {options} {option}")

    def read_rows():
        return (root / "lab/attributes.csv").read_text().replace('"', "").split()[1:]

    for number, name in enumerate("abc", 1):
        numbered.record(name, number, is_folder=True)
    with serving(root, log=tmp_path / "log") as server:
        update("a,1", "b,2", "c,3")
        numbered.move("a", "d"), shutil.rmtree("clips/b")
        error = update("d,1", "b,5", "c,3", run=shell.refuse).error
        assert error.endswith("repeat the command with --confirm b")
        assert read_rows() == ["a,1", "b,2", "c,3"]
        update("d,1", "b,5", "c,3", option="--confirm b")
        assert read_rows() == ["a,1", "b,5", "c,3"]
