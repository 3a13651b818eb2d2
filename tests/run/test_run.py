"""`vsodpipe run` with tiny networks: results, interruption, failure, and what does not fit."""

import json
import re
import shutil
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from helpers import write_video
from helpers.map_sets import read_quoted
from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.flows import colour
from vsodpipe.io import images
from vsodpipe.manifest.source import Source
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.run import baselines, papers, training
from vsodpipe.run.datasets import find_splits
from vsodpipe.run.options import Network, RunOptions
from vsodpipe.runtime.progress import Reporter

Run = Callable[..., tuple[int, str, str]]

NETWORK = """
import os
from torch import nn

class {name}(nn.Module):
    backbone_name = "one layer"

    def __init__(self):
        super().__init__()
        self.stem = nn.Conv2d(3, 2, 1).requires_grad_(False)
        self.head = nn.Conv2d(2, 1, 3, padding=1)

    def forward(self, img, flow):
        {fault}
        return self.head(self.stem(img + flow))
"""
CTRL_C = """self.calls = getattr(self, "calls", 0) + 1
        if self.calls == 4 and os.path.exists("ctrl-c"):
            os.remove("ctrl-c")
            __import__("signal").raise_signal(2)"""
SMALL = ("--no-objects", "--set", "data.size=[16, 16]", "--set", "batch=2", "--set", "epochs=2")
FIRST = ("run", "tiny", "--network", "first.py", *SMALL)
BOTH = (*FIRST, "--network", "second.py")
BASELINES = ["all foreground", "centre blob", "flow magnitude"]


@pytest.fixture(autouse=True)
def networks(data_root: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Three networks beside the data root: one works, one can be interrupted, one fails."""
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr("vsodpipe.score.evaluate.choose_processes", lambda _: 1)
    for name, fault in (("First", ""), ("Second", CTRL_C), ("Broken", "1 / 0")):
        (tmp_path / f"{name.lower()}.py").write_text(NETWORK.format(name=name, fault=fault))


def run_json(vsodpipe: Run, *words: object) -> dict:
    code, out, err = vsodpipe(*words, "--json")
    assert code == 0, err
    return json.loads(out)


def get_states(result: dict) -> dict[str, str]:
    return {step["name"]: step["state"] for step in result["plan"]}


def list_times(*folders: str) -> dict[Path, int]:
    files = (file for folder in folders for file in Path(folder).rglob("*") if file.is_file())
    # a `.run` file says that a training needs a store, and goes when the training ends
    return {file: file.stat().st_mtime_ns for file in files if file.suffix != ".run"}


@pytest.mark.slow
def test_an_interrupted_comparison_continues_to_the_same_result(vsodpipe: Run) -> None:
    Path("ctrl-c").touch()
    code, _, err = vsodpipe(*BOTH)
    assert code == 130 and err.endswith("Run the same command again to continue.\n"), err
    assert "raft_large takes hours on a CPU" in err
    finished = list_times("runs/tiny/First", "datasets", "manifests")

    result = run_json(vsodpipe, *BOTH)
    states = get_states(result)
    assert [states[step] for step in ("flow TINY_train", "manifest", "test First")] == ["done"] * 3
    assert (states["train First"], states["train Second"]) == ("done", "begun")
    assert list_times("runs/tiny/First", "datasets", "manifests") == finished
    assert [row["method"] for row in result["rows"]] == ["First", "Second", *BASELINES]
    second = result["rows"][1]
    assert (second["trained_parameters"], second["frozen_parameters"]) == (19, 8)
    assert second["training_seconds"] > 0 and second["frames_per_second"] > 0
    assert f"| Second | one layer | {second['scores']['j_mean']:.3f} |" in (
        Path("runs/tiny/table.md").read_text()
    )
    page = re.search('id="data">(.*)</script>', Path("runs/tiny/report.html").read_text())
    assert page and json.loads(page[1])["methods"] == ["First", "Second", *BASELINES]
    assert "--allow-outdated" not in page[1]

    straight = run_json(vsodpipe, "run", "tiny", "--network", "second.py", *SMALL, "--out", "once")
    assert straight["rows"][0]["scores"] == second["scores"]

    everything = list_times("runs/tiny/Second", "runs/tiny/baselines", "runs/tiny/scores")
    again = run_json(vsodpipe, *BOTH)
    assert [step for step, state in get_states(again).items() if state != "done"] == ["report"]
    assert again["rows"] == result["rows"]
    assert list_times("runs/tiny/Second", "runs/tiny/baselines", "runs/tiny/scores") == everything


@pytest.mark.slow
def test_a_network_that_fails_does_not_stop_the_others(vsodpipe: Run) -> None:
    code, out, err = vsodpipe("run", "tiny", "--network", "broken.py", *FIRST[2:])
    last = err.splitlines()[-1]
    assert code == 1 and last.startswith("error: Broken failed:") and "ZeroDivisionError" in last
    assert "First" in out and "Broken" not in out and Path("runs/tiny/report.html").is_file()


@pytest.mark.slow
def test_a_network_that_lacks_its_data_is_an_error_of_data(vsodpipe: Run) -> None:
    code, out, err = vsodpipe("run", "tiny", "--network", "a2s-v2", "--task", "d", "--no-objects")
    assert code == 2 and "--with NAME" in err.splitlines()[-1] and "centre blob" in out


@pytest.mark.parametrize(
    ("given", "stages"),
    [
        ({}, ["cpu"]),
        ({"assignments": ("epochs=1",)}, ["cpu"]),
        ({"backbone_weights": "resnet.pth", "stage": ("debug",)}, ["debug"]),
    ],
)
def test_a_cpu_takes_its_stages_unless_others_are_named(
    source: Source, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, given, stages
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("resnet.pth").touch()
    jobs = []
    monkeypatch.setattr(training.train_job, "run", lambda job, _: jobs.append(job))
    options = RunOptions(name="tiny", network=("ianet", "a2s-v2"), no_objects=True, **given)
    for network in training.choose_networks(options, find_splits(options, Path(source.root))):
        training.train(network, source, options, Reporter(quiet=True))
    ianet, a2s = jobs
    assert [stage.name for stage in ianet.recipe] == stages and a2s.stage == given.get("stage", ())
    assert a2s.backbone_weights == given.get("backbone_weights")


@pytest.mark.parametrize("network", ["ianet", "a2s-v2"])
def test_a_backbone_is_refused_for_a_small_variant(source: Source, network: str) -> None:
    options = RunOptions(name="tiny", network=(network,), backbone_weights="imagenet")
    with pytest.raises(UsageError, match="applies only to the full network"):
        training.choose_networks(options, find_splits(options, Path(source.root)))


@pytest.mark.slow
def test_results_of_the_single_commands_are_kept_and_never_replaced(vsodpipe: Run) -> None:
    write_video(Path("datasets/MORE_train/cone"), 4, 4)
    names = ("MORE_train", "TINY_train", "TINY_test")
    manifest = ("--manifest", "manifests/mine.json")
    for words in (
        *(("flow", name, "--engine", "dis", "--preset", "ultrafast") for name in names),
        ("manifest", *names, "--name", "mine"),
        ("train", "first.py", *manifest, *SMALL[1:], "--run", "runs/tiny/First"),
        ("test", "first.py", *manifest, "--checkpoint", "runs/tiny/First"),
    ):
        assert vsodpipe(*words)[0] == 0
    folders = ("datasets", "manifests", "runs/tiny/First/checkpoints", "runs/tiny/First/maps")
    times = list_times(*folders)
    result = run_json(vsodpipe, *FIRST, "--with", "more")
    assert result["manifest"] == "manifests/mine.json"
    assert [s for s, state in get_states(result).items() if state != "done"] == ["eval", "report"]
    for options, words in (
        ((), "was trained on other datasets"),
        (("--with", "more", "--set", "epochs=3"), "has other settings (epochs 2 instead of 3)"),
        (("--with", "more", "--engine", "dis", "--preset", "fast"), "--force"),
    ):
        code, _, err = vsodpipe(*FIRST, *options)
        assert code == 2 and words in err, err
    assert list_times(*folders) == times


@pytest.mark.slow
def test_a_dry_run_times_a_download_and_writes_nothing(vsodpipe: Run) -> None:
    for seed, video in enumerate(("bear", "dog")):
        write_video(Path("clips", video), seed, 5)
        shutil.copytree(f"clips/{video}/RGB", f"DAVIS/JPEGImages/480p/{video}")
        shutil.copytree(f"clips/{video}/GT", f"DAVIS/Annotations/480p/{video}")
    times = list_times(".")
    plan = run_json(vsodpipe, "run", "davis", "DAVIS", *FIRST[2:], "--dry-run")["plan"]
    assert {step["state"] for step in plan} == {"to do"}
    timed = [step["name"] for step in plan if step["seconds"]]
    assert timed == ["import", "flow DAVIS_train", "flow DAVIS_test", "train First", "test First"]
    assert {file for file in list_times(".") if file.suffix != ".pyc"} == set(times)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["davis"], "vsodpipe run davis DOWNLOAD"),
        (["tinny"], "Did you mean tiny?"),
        (["tiny", "--with", "duts"], "vsodpipe import duts DOWNLOAD"),
        (["tiny", "--with", "TINY_test"], "not a training split"),
        (["tiny", "--network", "a2s-v3"], "Did you mean a2s-v2?"),
        (["tiny", "--task", "o"], "--task is only for a2s-v2"),
    ],
)
def test_wrong_usage_ends_before_any_work(vsodpipe: Run, words: list[str], message: str) -> None:
    times = list_times(".")
    code, _, err = vsodpipe("run", *words)
    assert code == 2 and message in err and err.count("\n") == 1, err
    assert list_times(".") == times


@pytest.mark.slow
def test_kept_maps_do_not_count_as_throughput(
    vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert vsodpipe(*FIRST)[0] == 0
    monkeypatch.setenv("VSODPIPE_PROGRESS", "json")
    lines = [line for line in vsodpipe(*FIRST)[2].splitlines() if '"test First' in line]
    last = json.loads(lines[-1])["progress"]
    assert (last["done"], last["resumed_at"], last["rate"]) == (5, 5, 0)


def test_the_flow_baseline_is_the_magnitude_of_the_flow(source: Source, tmp_path: Path) -> None:
    split = source.split("TINY_test")
    (video,) = split.videos
    y, x = np.mgrid[: video.size[0], : video.size[1]]
    flow = np.stack([x - 20, y - 30], axis=-1).astype(np.float32)
    frame = video.frames[0]
    Path(source.path(str(frame.flow))).write_bytes(images.encode_jpeg(colour.flow_to_picture(flow)))
    baselines.write_maps(
        baselines.BASELINES[2], Dataset(source, split), tmp_path / "maps", Reporter(True)
    )
    saliency = images.read_map(tmp_path / "maps/TINY_test" / video.name / f"{frame.name}.png")
    magnitude = np.hypot(flow[..., 0], flow[..., 1])
    assert np.abs(saliency / 255 - magnitude / magnitude.max()).mean() < 0.02


def test_papers_are_quoted_for_their_own_task_and_dataset(tmp_path: Path) -> None:
    video = Network(name="a2s-v2", model="a2s-v2", task="o", maps=tmp_path)
    ianet = Network(name="ianet", model="ianet", maps=tmp_path)
    assert papers.find_quote(video, "ECSSD_test") is None
    quotes = [papers.find_quote(network, "DAVIS_test") for network in (video, ianet)]
    (tmp_path / "papers.csv").write_text(papers.format_csv(quotes))
    first, second = read_quoted(tmp_path / "papers.csv", ["DAVIS_test"])["DAVIS_test"]
    assert first["total"] == {"adaptive_f": 0.751, "adaptive_e": 0.913, "mae": 0.042}
    assert second["total"]["s_measure"] == 0.927 and "table 1" in second["source"]
