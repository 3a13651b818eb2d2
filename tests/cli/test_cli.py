"""The command line for users: typical commands, one-line errors, results on stdout."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
import torch

from helpers import files_below
from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.run import demo
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.train import job as train_job

Run = Callable[..., tuple[int, str, str]]
TINY = ["--stage", "debug", "--set", 'data.datasets=["TINY_train"]', "--set", "data.size=[32,32]"]


def refused(result: tuple[int, str, str], *words: str) -> None:
    """Check for exit code 2, one line on stderr starting with `error:`, and an empty stdout."""
    code, out, err = result
    assert code == 2 and out == ""
    lines = err.splitlines()
    assert len(lines) == 1 and lines[0].startswith("error: ")
    for word in words:
        assert word in lines[0]


@pytest.mark.slow
def test_the_commands_of_the_readme(vsodpipe: Run, data_root: Path, tmp_path: Path) -> None:
    for name in ("TINY_train", "TINY_test"):
        assert vsodpipe("flow", name, "--engine", "dis")[0] == 0
    code, out, err = vsodpipe("manifest")
    assert code == 0 and out == "" and "wrote manifests/tiny.json" in err
    assert vsodpipe("pack", "TINY_train", "--size", "32")[0] == 0
    call = ("train", "dbsnet", "--manifest", "manifests/tiny.json", *TINY, "--run", "runs/a")
    code, _, err = vsodpipe(*call, "--set", "data.source=store")
    assert code == 0 and "4 steps in " in err
    call = ("test", "dbsnet", "--checkpoint", "runs/a", "--manifest", "manifests/tiny.json")
    assert vsodpipe(*call)[0] == 0
    code, out, _ = vsodpipe("eval", "runs/a/maps", "--manifest", "manifests/tiny.json")
    assert code == 0 and "dice" in out and "total" in out
    code, out, _ = vsodpipe("eval", "runs/a/maps", "--manifest", "manifests/tiny.json", "--json")
    result = json.loads(out)
    (method,) = result["methods"].values()
    assert method["datasets"]["TINY_test"]["protocol"]["name"] == "davis16"
    assert json.loads((tmp_path / "runs/a/scores.json").read_text()) == result
    call = ("train", "dbsnet", "--manifest", "manifests/tiny.json", "--resume", "runs/a")
    code, _, err = vsodpipe(*call)
    assert code == 0 and "is finished" in err


@pytest.mark.slow
def test_a_real_data_set(vsodpipe: Run, davis: Path, tmp_path: Path) -> None:
    code, out, err = vsodpipe("import", "davis", davis, "--json")
    assert code == 0
    assert json.loads(out)["DAVIS_test"] == {"videos": 2, "frames": 110}
    assert "18 of the 20 official videos are missing" in err
    for name in ("blackswan", "dog"):
        for file in sorted((tmp_path / "datasets/DAVIS_test" / name / "RGB").iterdir())[4:]:
            file.unlink()
            (tmp_path / "datasets/DAVIS_test" / name / "GT" / f"{file.stem}.png").unlink()
    code, out, _ = vsodpipe("flow", "DAVIS_test", "--engine", "dis", "--json", "-q")
    assert code == 0 and json.loads(out)["frames"] == 8
    assert vsodpipe("manifest", "DAVIS_test", "-q")[0] == 0
    (split,) = read_manifest(tmp_path / "manifests" / "davis.json").manifest.datasets
    assert [(v.name, v.size, len(v.frames)) for v in split.videos] == [
        ("blackswan", (480, 854), 4),
        ("dog", (480, 854), 4),
    ]


def test_results_beside_the_videos(vsodpipe: Run, data_root: Path, tmp_path: Path) -> None:
    """The shell also puts those of an earlier run in place of `*`."""
    shutil.copytree(data_root / "TINY_train/ball/RGB", tmp_path / "ball")
    (tmp_path / "ball.vsod.mp4").touch()
    for results in ((), ("ball_FLOW", "ball.vsod.mp4")):
        code, out, err = vsodpipe("flow", "ball", *results, "--engine", "dis", "--json")
        assert code == 0 and json.loads(out)["videos"] == 1
        assert all(name in err for name in results)


def test_missing_and_unknown_names(vsodpipe: Run, data_root: Path, tmp_path: Path) -> None:
    before = files_below(tmp_path)
    refused(vsodpipe("flow", "TINY_trian"), "Did you mean TINY_train?", "In datasets:")
    refused(vsodpipe("flow", "DAVIS_train"), "vsodpipe import davis")
    refused(vsodpipe("flow", "TINY_train", "--engine", "dsi"), "Did you mean dis?")
    refused(vsodpipe("flow", "TINY_train", "--engine", "dis", "--updates", "3"), "'updates'")
    refused(vsodpipe("flow", "TINY_train", "--engine", "dis", "--device", "cuda"), "CPU only")
    dis = ("flow", "TINY_train", "--engine", "dis")
    for option in ("--precision=bf16", "--batch=2", "--compile", "--memory=2"):
        refused(vsodpipe(*dis, option), "unknown dis option", "Known: ")
    for option in ("--tail", "--format"):
        code, _, err = vsodpipe(*dis, option, "x")
        assert code == 2 and f"Invalid value for '{option}'" in err
    refused(vsodpipe(*dis, "--video", "bal"), "Did you mean ball?")
    refused(vsodpipe(*dis, "--cluster", "local:0"), "expected local:N")
    refused(vsodpipe(*dis, "--preview", "a.png", "--format", "flo"), "--preview needs flow")
    refused(vsodpipe("flow", "none/*.mp4", "--engine", "dis"), "no video or folder matches")
    refused(vsodpipe("train", "dbsnt", "--manifest", "TINY_train"), "Did you mean dbsnet?")
    refused(vsodpipe("train", "dbsnet", "--manifest", "m.json"), "m.json: no such file")
    refused(vsodpipe("import", "davis", tmp_path / "none"), "none: does not exist")
    refused(vsodpipe("pack", "TINY_train", "--size", "big", "-q"), "expected N, HEIGHTxWIDTH")
    assert files_below(tmp_path) == before, "nothing was written"


@pytest.mark.slow
def test_flow_options(vsodpipe: Run, data_root: Path, tmp_path: Path) -> None:
    before = files_below(tmp_path)
    call = ("flow", "TINY_train", "TINY_test", "--engine", "dis", "--format", "jpg")
    call = (*call, "--format", "flo", "--direction", "both")
    code, out, err = vsodpipe(*call, "--dry-run", "--json")
    assert code == 0 and json.loads(out)["written"]["flo backward"]["files"] == 14
    assert "3 videos, 14 frames: 14 to compute" in err and "(measured on " in err
    assert files_below(tmp_path) == before, "a dry run writes nothing"
    only = ("--video", "ball", "--video", "dice", "--max-side", "40", "--out", "o")
    code, out, err = vsodpipe(*call, *only, "--json", "--preview", "look.png")
    assert code == 0, err
    assert json.loads(out)["videos"] == 2 and (tmp_path / "look.png").is_file()
    assert {p.name for p in (tmp_path / "o").iterdir()} == {
        f"FLOW{way}{form}" for way in ("", "_BACKWARD") for form in ("", "_FLO")
    }
    assert {p.name for p in (tmp_path / "o/FLOW").iterdir()} == {"ball", "dice"}
    code, _, err = vsodpipe(*call, *only)
    assert code == 0 and "10 frames of 2 videos (up to date)" in err and "Next:" not in err


def test_no_weights_and_no_network(
    vsodpipe: Run, data_root: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise OSError("no network")

    monkeypatch.setattr("httpx2.get", fail)
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    result = vsodpipe("flow", "TINY_train")
    refused(result, "raft_large_C_T_SKHT_V2-ff5fadd5.pth", "--weights FILE", "--engine dis")
    assert not (data_root / "TINY_train/ball/FLOW").exists()


def test_empty_folders_and_single_frames(vsodpipe: Run, data_root: Path, tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    refused(vsodpipe("flow", "empty", "--engine", "dis"), "no videos found")
    (tmp_path / "one").mkdir()
    frame = data_root / "TINY_train/ball/RGB/00000.jpg"
    (tmp_path / "one/00000.jpg").write_bytes(frame.read_bytes())
    refused(vsodpipe("flow", "one", "--engine", "dis", "-q"), "expected at least 2 frames")
    assert not (tmp_path / "one_FLOW").exists()


def test_checkpoints_and_manifests_from_elsewhere(
    vsodpipe: Run, source: Source, tmp_path: Path
) -> None:
    torch.save({"conv.weight": torch.ones(1)}, tmp_path / "other.pt")
    call = ("test", "dbsnet", "--manifest", source.file, "--out", "maps", "--checkpoint")
    refused(vsodpipe(*call, "other.pt"), "other.pt: a bare state dict")
    refused(vsodpipe(*call, "none.pt"), "no such checkpoint")
    text = source.file.read_text().replace("TINY_test/dice/RGB/00001.png", "../../secret.jpg")
    source.file.write_text(text)
    refused(vsodpipe("train", "dbsnet", "--manifest", source.file), "leaves the manifest's root")
    assert not (tmp_path / "maps").exists() and not (tmp_path / "runs").exists()


def test_train_options(vsodpipe: Run, source: Source, tmp_path: Path) -> None:
    call = ("train", "dbsnet", "--manifest", source.file)
    refused(vsodpipe(*call, "--set", "optim.lrr=1"), "Did you mean optim.lr?")
    refused(vsodpipe(*call, "--set", "epochs=many"), "expected int, got 'many'")
    refused(vsodpipe(*call, "--stage", "debgu"), "Did you mean debug?")
    refused(
        vsodpipe(*call, "--resume", "x", "--set", "epochs=2"), "Remove the options that change it"
    )
    refused(vsodpipe(*call, "--device", "gpu"), "unknown device 'gpu'")
    refused(vsodpipe(*call, "--device", "cuda:77"), "CUDA devices")
    refused(
        vsodpipe(*call, "--stage", "pretrain", "--strict-data"),
        "needs one of YouTubeVOS_train, DAVIS_train, FBMS_train",
    )
    refused(vsodpipe("eval", "maps", "--manifest", source.file), "no such folder")
    assert not (tmp_path / "runs").exists()


def test_unexpected_errors_are_one_line_too(
    vsodpipe: Run, data_root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from vsodpipe.datasets import catalogue

    def broken(*_: object) -> None:
        raise RuntimeError("boom")

    monkeypatch.setattr(catalogue, "find", broken)
    code, _, err = vsodpipe("flow", "TINY_train", "--engine", "dis")
    assert code == 1 and len(err.splitlines()) == 1 and "RuntimeError: boom" in err


def test_torch_and_torchvision_of_different_builds(
    vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    def mismatch(*_: object) -> None:
        raise RuntimeError("operator torchvision::nms does not exist")

    monkeypatch.setattr(demo, "run", mismatch)
    code, _, err = vsodpipe("demo")
    assert code == 1 and "torch and torchvision do not fit together" in err


def test_ctrl_c_shows_how_to_continue(
    vsodpipe: Run, data_root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from vsodpipe.flows import job as flow_job

    def interrupted(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(flow_job, "compute_dataset_flow", interrupted)
    code, _, err = vsodpipe("flow", "TINY_train", "--engine", "dis")
    assert code == 130 and "Run the same command again" in err


def test_unwritable_places(vsodpipe: Run, data_root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    from vsodpipe.datasets import catalogue

    def refuse(*_: object) -> None:
        raise PermissionError(13, "Permission denied", "/somewhere")

    monkeypatch.setattr(catalogue, "find", refuse)
    refused(vsodpipe("flow", "TINY_train", "--engine", "dis"), "/somewhere: Permission denied")


def test_names_that_leave_no_room_for_a_suffix(tmp_path: Path) -> None:
    with pytest.raises(DataError, match=r"File name too long\. Give the input a shorter name"):
        write_bytes(tmp_path / ("x" * 250), b"")


@pytest.mark.slow
def test_an_interrupted_training_shows_how_to_continue(
    vsodpipe: Run, source: Source, monkeypatch: pytest.MonkeyPatch
) -> None:
    from vsodpipe.train import epoch_loop

    def interrupted(*_: object) -> float:
        raise KeyboardInterrupt

    monkeypatch.setattr(epoch_loop, "train_step", interrupted)
    code, _, err = vsodpipe("train", "dbsnet", "--manifest", source.file, *TINY, "--run", "r")
    assert code == 130
    assert f"vsodpipe train dbsnet --manifest {source.file} --resume r" in err.splitlines()[-1]


def test_trainings_of_the_same_second_have_folders_of_their_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("time.strftime", lambda *_: "now")
    options = train_job.TrainOptions(model="dbsnet", manifest="tiny.json")
    with options.reserve_folder("dbsnet") as first, options.reserve_folder("dbsnet") as second:
        assert (first, second) == (Path("runs/dbsnet-now"), Path("runs/dbsnet-now-2"))
    assert not Path("runs").exists()


@pytest.mark.slow
def test_demo(vsodpipe: Run, made: Path, tmp_path: Path) -> None:
    """`environments/check_demo.py` checks the scores of the whole demo."""
    result = json.loads((made / "printed.json").read_text())
    scores = result["scores"]
    assert set(scores) == {
        "motion",
        "dbsnet (debug)",
        "all foreground",
        "centre blob",
        "flow magnitude",
    }
    assert result["end_point_error"] < 0.5 < result["motion"]
    assert all((made / path).exists() for path in result["written"].values())
    # the folder was renamed after the demo
    assert len(VideoDataset(made / "demo/manifests/demo_test.txt")) == 2 * 11
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine/file").write_text("x")
    refused(vsodpipe("demo", "--out", "mine"), "is not a demo folder")
    assert (tmp_path / "mine/file").exists()


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["flow", "x", "--tail", "middle"], "'--tail': 'middle' is not one of 'backward'"),
        (["flow"], "Missing argument '"),
        (["flwo"], "No such command 'flwo'"),
        (["flow", "x", "--bogus"], "No such option: --bogus"),
        (["flow", "x", "--gap", "0"], "'--gap'"),
    ],
)
def test_wrong_usage_is_one_line(vsodpipe: Run, arguments: list[str], words: str) -> None:
    code, out, err = vsodpipe(*arguments)
    assert code == 2 and out == "" and err.count("\n") == 1
    assert err.startswith("error: ") and words in err and "--help" in err
