"""The command after `Next:` works on the data that it was proposed for."""

import re
import shlex
import shutil
from pathlib import Path

import pytest
import torch
from torchvision.models.optical_flow import raft_small

from helpers import write_video
from vsodpipe.errors import shell, use_slashes
from vsodpipe.runtime import hints

ENGINE = """
import numpy as np
def flow(frame, following):
    return np.full((*frame.shape[:2], 2), 2.0)
"""


@pytest.fixture(autouse=True)
def without_a_gpu(monkeypatch):
    monkeypatch.setattr(hints, "has_gpu", lambda: False)


@pytest.fixture
def propose(vsodpipe):
    """Run a command, and return the words of the one that it proposes."""

    def run(*words):
        code, _, err = vsodpipe(*words)
        assert code == 0, err
        (hint,) = re.findall(r"^Next: vsodpipe (.*)", err, re.MULTILINE)
        return [use_slashes(word) for word in shlex.split(hint)]

    return run


def write_clips(folder, *names):
    for seed, name in enumerate(names):
        write_video(folder / name, seed, 3, (32, 32))


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        ["--weights", "small.pth", "--updates", "1"],
        ["--engine", "dis", "--preset", "fast", "--format", "png", "--colour", "video"],
        ["--engine", "still.py"],
    ],
)
def test_new_videos_get_the_flow_of_the_others(vsodpipe, propose, tmp_path, options):
    """The weights file alone chooses raft_small."""
    torch.manual_seed(0)
    torch.save(raft_small().state_dict(), tmp_path / "small.pth")
    (tmp_path / "still.py").write_text(ENGINE)
    write_clips(tmp_path, "a", "b", "c")
    assert propose("import", "--own", "mine_train", "a") == [
        "flow",
        "mine_train",
        "--engine",
        "dis",
    ]
    propose("flow", "mine_train", *options)
    following = propose("import", "--own", "mine_train", "b")
    warning = use_slashes(vsodpipe("manifest")[2]).replace('"', "")
    assert shell(*following).replace('"', "") in warning.replace(f"{Path.cwd().as_posix()}/", "")
    assert propose(*following) == ["manifest"]
    other_split = propose("import", "--own", "mine_test", "c")
    assert propose("manifest") == other_split == ["flow", "mine_test", *following[2:]]
    propose(*other_split)
    assert propose("manifest") == ["train", "dbsnet", "--manifest", "manifests/mine.json"]


def test_flow_of_one_video_is_followed_by_the_rest(propose, tmp_path):
    write_clips(tmp_path / "datasets/mine", "a", "b")
    rest = propose("flow", "mine", "--engine", "dis", "--preset", "fast", "--video", "b")
    assert propose(*propose(*rest))[:2] == ["train", "dbsnet"]


@pytest.mark.parametrize(("name", "has_masks"), [("mine_train", False), ("mine_test", True)])
def test_no_training_without_ground_truth_for_it(propose, tmp_path, name, has_masks):
    write_clips(tmp_path / "else where" / name, "a")
    if not has_masks:
        shutil.rmtree(tmp_path / "else where" / name / "a/GT")
    following = propose(*propose("flow", name, "--engine", "dis", "--data", "else where"))
    assert following == ["predict", name, "--out", f"maps/{name}", "--data", "else where"]


def test_the_report_gets_the_options_of_eval(vsodpipe, propose, tmp_path):
    write_clips(tmp_path / "datasets/mine_test", "a")
    write_video(tmp_path / "small", 7, 3, (48, 48))
    shutil.copytree(tmp_path / "small/GT", tmp_path / "maps/a")
    propose("manifest")
    report = propose("eval", "maps", "--manifest", "manifests/mine.json", "--resize")
    assert vsodpipe(*report)[0] == 0
