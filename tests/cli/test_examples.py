"""Every program in examples/ runs on the results of `vsodpipe demo`."""

import ast
import json
import runpy
import shlex
import socket
import subprocess
import sys
import tomllib
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pytest
import torch

from helpers import ROOT, guides
from vsodpipe import Store, VideoDataset, flows, models
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.recipe import without_backbone_weights

PROGRAMS = {
    "own_training_loop": "loss of the last batch",
    "augment_and_resume": "4 of 14 batches were left",
    "temporal_consistency": "consistency loss of the last batch: 0.",
    "classify_clips": "accuracy on other scenes: 100%",
    "record_episodes": "pull the door: actions [20, 30, 40, 50]",
    "flow_of_a_video": "px right",
    "predict_a_video": "of the frame is salient",
    "score_in_memory": "s_measure",
    "my_network": "",
    "my_engine": "10 flows",
    "draw_a_frame": "",
}
"""Program -> a part of its output."""
LAUNCHED = {
    "train_with_lightning": ("lightning", (), "trained for 13 steps"),
    "train_with_accelerate": (
        "accelerate",
        ("-m", "torch.distributed.run", "--nproc-per-node=2"),
        "trained for 3 epochs",
    ),
}
"""Program of two processes -> its library, the arguments of Python, and a part of its output."""
TABLE_SCRIPTS = ("label_class_folders", "label_kinetics", "make_folds")
"""Programs with arguments, whose docstrings show their commands."""
SMALLER = {"(96, 144)": "(24, 36)", "[96,144]": "[24,36]", "epochs=3": "epochs=1"}
"""Sizes and epochs in programs -> those in the tests."""


def smaller(text: str) -> str:
    for one, other in SMALLER.items():
        text = text.replace(one, other)
    return text


def test_every_program_is_listed() -> None:
    files = {file.stem for file in (ROOT / "examples").glob("*.py")}
    others = ("ptlflow_engine", "augment_with_albumentations", "propagate_objects")
    assert files == {*PROGRAMS, *LAUNCHED, *TABLE_SCRIPTS, *others}
    table = (ROOT / "examples/README.md").read_text(encoding="utf-8")
    assert all(f"({name}.py)" in table for name in files)


def test_the_recipe_has_two_stages_of_one_full_network() -> None:
    stages = choose_stages("dbsnet", [], [], None, ROOT / "examples/dbsnet_convnext.toml")
    first, second = (without_backbone_weights(stage.network) for stage in stages)
    assert first == second and first.backbone == "convnext_tiny.fb_in1k"
    assert first.use_prop and first.use_refine and first.use_codga


SHORT_RECIPES = {
    *(ROOT / "examples").glob("*_short.toml"),
    *(ROOT / "examples").glob("smcf_*.toml"),
}


@pytest.mark.parametrize("path", sorted(SHORT_RECIPES), ids=lambda p: p.stem)
def test_a_short_recipe_keeps_the_published_width_and_losses(path: Path) -> None:
    network = path.stem.partition("_")[0]
    names = list(tomllib.loads(path.read_text(encoding="utf-8")))
    short = choose_stages(network, names, [], None, path)
    published = choose_stages(network, names, [], None, None)
    assert [stage.name for stage in short] == names
    for ours, theirs in zip(short, published, strict=True):
        assert without_backbone_weights(ours.network) == without_backbone_weights(theirs.network)
        assert ours.loss_weights == theirs.loss_weights
    assert f"({path.name})" in (ROOT / "examples/README.md").read_text(encoding="utf-8")


@pytest.mark.slow
@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_runs(
    name: str,
    made: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    (tmp_path / "demo").symlink_to(made / "demo")
    monkeypatch.chdir(tmp_path)
    text = (ROOT / "examples" / f"{name}.py").read_text(encoding="utf-8")
    (tmp_path / f"{name}.py").write_text(smaller(text), encoding="utf-8")
    runpy.run_path(f"{name}.py", run_name="__main__")
    assert PROGRAMS[name] in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("name", LAUNCHED)
def test_a_program_of_two_processes_runs_and_continues(name, made, tmp_path):
    library, launcher, words = LAUNCHED[name]
    if find_spec(library) is None:
        pytest.skip(f"{library} is not installed")
    (tmp_path / "demo").symlink_to(made / "demo")
    text = (ROOT / "examples" / f"{name}.py").read_text(encoding="utf-8")
    (tmp_path / f"{name}.py").write_text(smaller(text), encoding="utf-8")
    for is_continued in (False, True):
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        address = ("--master-addr=127.0.0.1", f"--master-port={port}") if launcher else ()
        call = [sys.executable, *launcher, *address, f"{name}.py"]
        ended = subprocess.run(call, cwd=tmp_path, capture_output=True, text=True)
        assert ended.returncode == 0 and words in ended.stdout, ended.stdout + ended.stderr
        assert is_continued or "each of the 2 ranks" in ended.stderr


@pytest.fixture
def follow_script(vsodpipe, monkeypatch):
    """Return a function that runs the commands in the docstring of one of `TABLE_SCRIPTS`."""

    def follow(name):
        script = ROOT / "examples" / f"{name}.py"
        docstring = ast.get_docstring(ast.parse(script.read_text(encoding="utf-8")))
        (block,) = guides.blocks(docstring)
        call, *commands = (shlex.split(line)[1:] for line in block.text.splitlines())
        assert call[0] == script.name
        monkeypatch.setattr(sys, "argv", call)
        runpy.run_path(str(script), run_name="__main__")
        for command in commands:
            code, _, errors = vsodpipe(*command)
            assert code == 0, errors

    return follow


@pytest.mark.slow
def test_the_clips_of_kinetics_get_their_labels(follow_script, tmp_path):
    guides.write_mp4(tmp_path / "k400/-a_1_000417_000427.mp4", 30)
    guides.write_mp4(tmp_path / "k400/b2_000000_000010.mp4", 31)
    (tmp_path / "val.csv").write_text(
        "label,youtube_id,time_start,time_end,split\n"
        "juggling balls,b2,0,10,val\nsurfing,-a_1,417,427,val\n"
    )
    follow_script("label_kinetics")
    assert Store("k400.zarr").read_attributes()["label"] == ["surfing", "juggling balls"]


@pytest.mark.slow
def test_class_folders_get_labels_and_a_stratified_split(follow_script, tmp_path):
    (tmp_path / "actions").mkdir()
    for seed, name in enumerate(("jump/1", "jump/2", "jump/3", "run/1", "run/2"), 20):
        guides.write_mp4(tmp_path / f"actions/{name}.mp4", seed)
    follow_script("label_class_folders")
    follow_script("make_folds")
    assert Store("actions.zarr").read_attributes()["label"] == [0, 0, 0, 1, 1]
    for split in ("train", "val"):
        clips = VideoDataset("manifests/stratified.json", split, keys=("img", "label"))
        assert set(clips.read_attributes()["label"]) == {0, 1}


@pytest.mark.slow
def test_flow_follows_albumentations(made, monkeypatch):
    monkeypatch.setenv("NO_ALBUMENTATIONS_UPDATE", "1")  # or its import asks PyPI
    pytest.importorskip("albumentations")
    program = str(ROOT / "examples/augment_with_albumentations.py")
    augment = runpy.run_path(program)["augment"]
    gt = np.zeros((80, 120, 1), np.uint8)
    gt[30:40, 45:55] = 1
    gt[42:52, 61:71] = 2  # where the first square goes
    vectors = np.full((80, 120, 2), (16, 12), np.float32)

    def run(flow, seed):
        np.random.seed(seed)
        sample = {"img": gt.repeat(3, 2), "flow": flow, "gt": gt}
        return augment({key: torch.from_numpy(a).permute(2, 0, 1) for key, a in sample.items()})

    for seed in range(12):
        moved = run(vectors, seed)
        start, end = (np.argwhere(moved["gt"][0] == label).mean(0)[::-1] for label in (1, 2))
        np.testing.assert_allclose(moved["flow"][:, 40, 60], end - start, atol=1)
        image = run(flow_to_picture(vectors), seed)["flow"].transpose(1, 2, 0).astype(int)
        np.testing.assert_allclose(image, flow_to_picture(moved["flow"].transpose(1, 2, 0)), atol=5)
    ended = subprocess.run([sys.executable, program], cwd=made, capture_output=True, text=True)
    assert "augmented frames" in ended.stdout and "transform" not in ended.stderr, ended.stderr


def test_an_estimator_of_ptlflow(tmp_path: Path) -> None:
    pytest.importorskip("ptlflow")
    text = (ROOT / "examples/ptlflow_engine.py").read_text(encoding="utf-8")
    small = text.replace('"sea_raft_s", "things"', '"raft_small", None')  # nothing to download
    assert small != text
    (tmp_path / "small.py").write_text(small, encoding="utf-8")
    frames = np.random.default_rng(0).integers(0, 256, (2, 160, 200, 3), np.uint8)
    (flow,) = flows.create(str(tmp_path / "small.py")).clip(frames)
    assert flow.shape == (160, 200, 2)


@pytest.mark.checkout
def test_the_quickstart_notebook_goes_from_videos_to_metrics(tmp_path, monkeypatch) -> None:
    """To save new outputs, run `jupyter execute --inplace` on a copy in an empty folder."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    cells = json.loads((ROOT / "examples/quickstart.ipynb").read_text(encoding="utf-8"))["cells"]
    names = {}
    for number, cell in enumerate((cell for cell in cells if cell["cell_type"] == "code"), 1):
        assert cell["execution_count"] == number, "the saved outputs are not those of one run"
        first, *rest = cell["source"]
        if first.startswith("%%writefile "):
            Path(first.split()[1]).write_text("".join(rest), encoding="utf-8")
        else:
            exec("".join(cell["source"]), names)
    (method,) = names["result"]["methods"].values()
    assert method["datasets"]["clips_val"]["total"]["jf"] > 0.3
    assert (tmp_path / "report.html").is_file()
