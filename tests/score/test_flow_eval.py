"""`vsodpipe eval --truth`: errors of optical flow, the pairing of files, and what is refused."""

import csv
import io
import json

import cv2
import numpy as np
import pytest

from vsodpipe.flows.files import write_flo, write_kitti
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.score.metrics.flow_error import measure_flow_error

ENGINE = """
import numpy as np

def flow(frame, following):
    return np.full((*frame.shape[:2], 2), (following.mean() - frame.mean(), 0), np.float32)
"""


def uniform(u, v=0.0, size=(4, 6)):
    return np.full((*size, 2), (u, v), np.float32)


def write_all(root, motions):
    for name, motion in motions.items():
        write = write_kitti if name.endswith(".png") else write_flo
        write(root / name, uniform(motion) if np.isscalar(motion) else motion)


@pytest.fixture
def evaluate(vsodpipe, tmp_path):
    def run(*words, flow="flow", truth="truth"):
        return vsodpipe("eval", tmp_path / flow, "--truth", tmp_path / truth, *words)

    return run


def scores(ended):
    code, out, err = ended
    assert code == 0, err
    (method,) = json.loads(out)["methods"].values()
    return method


def refusal(ended):
    code, out, err = ended
    assert (code, out) == (2, "")
    return " ".join(err.split())


@pytest.fixture
def compute(vsodpipe, tmp_path):
    """Run `flow` on two videos that move by 1, 2 and 3 px."""
    (tmp_path / "engine.py").write_text(ENGINE)
    for video in "ab":
        for number, level in enumerate((0, 1, 3, 6)):
            image = images.encode_png(np.full((4, 6, 3), level, np.uint8))
            write_bytes(tmp_path / f"frames/{video}/frame{number + 10}.png", image)
        write_all(tmp_path / "truth", {f"{video}/flow{n + 10}.flo": n + 1.5 for n in range(3)})

    def run(*words):
        code, _, err = vsodpipe("flow", tmp_path / "frames", "--engine", "engine.py", *words)
        assert code == 0, err

    return run


@pytest.mark.parametrize(
    ("true", "found", "outlier"), [(0, 3, 0), (0, 3.1, 1), (100, 104.9, 0), (100, 105.1, 1)]
)
def test_outliers_follow_the_rule_of_kitti(true, found, outlier):
    assert measure_flow_error(uniform(found), uniform(true)).outliers == 24 * outlier


def test_unknown_pixels_and_totals(evaluate, tmp_path):
    half = uniform(0)
    half[:2, :, 1] = 1.6e9
    write_all(tmp_path / "truth", {"a/1.flo": half, "b/1.png": 0, "b/2.png": 0})
    sparse = cv2.imread(str(tmp_path / "truth/b/2.png"), cv2.IMREAD_UNCHANGED)
    sparse[1:, :, 0] = 0
    cv2.imwrite(str(tmp_path / "truth/b/2.png"), sparse)
    wild = uniform(50)
    wild[0] = 0, 2
    write_all(tmp_path / "flow", {"a/1.flo": uniform(3, 4), "b/1.flo": 1, "b/2.flo": wild})
    result = scores(evaluate("--json"))
    assert result["videos"] == {
        "a": {"epe": 5, "outlier_percent": 100, "frames": 1, "pixels": 12},
        "b": {"epe": 1.5, "outlier_percent": 0, "frames": 2, "pixels": 30},
    }
    assert result["total"]["epe"] == pytest.approx(8 / 3)
    assert result["total"]["outlier_percent"] == pytest.approx(100 * 12 / 42)
    assert "unknown or not finite at 12 pixels" in refusal(evaluate(flow="truth", truth="flow"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "words",
    [
        ("--format", "flo", "--out", "flow"),
        ("--format", "kitti", "--out", "flow", "--tail", "none"),
        ("--format", "vectors", "--out", "flow"),
        ("--format", "vectors", "--format", "jpg", "--format", "flo", "--out", "flow"),
        ("--format", "flo", "--direction", "both"),
    ],
)
def test_flow_is_found_as_the_command_writes_it(compute, evaluate, words):
    compute(*words)
    result = scores(evaluate("--json", flow="flow" if "--out" in words else "frames"))
    assert list(result["videos"]) == ["a", "b"]
    assert (result["total"]["epe"], result["total"]["frames"]) == (0.5, 6)


def test_entries_of_the_tail_and_other_pairs_do_not_count(compute, evaluate, tmp_path):
    compute("--format", "flo", "--out", "flow")
    compute("--format", "flo", "--out", "far", "--gap", "2")
    compute("--format", "flo", "--out", "back", "--direction", "backward")
    assert scores(evaluate("--json", truth="flow"))["total"]["frames"] == 6
    assert "same --direction and --gap" in refusal(evaluate(truth="far"))
    assert "gap of 2" in " ".join(evaluate(flow="far")[2].split())
    assert "do not line up" in refusal(evaluate(flow="back"))
    write_all(tmp_path / "later", {f"a/{n}.flo": 0 for n in (11, 12, 13)})
    assert "do not line up" in refusal(evaluate(truth="later"))


@pytest.mark.parametrize(
    ("flow", "truth", "message"),
    [
        (["a/1.flo"], ["a/1.flo", "a/2.flo"], "no flow for 1 of 2 frames"),
        (["a/1.flo"], ["a/1.flo", "b/1.flo"], "no flow for 1 of 2 frames"),
        (["a/1.flo"], ["b/1.flo"], "no flow matches"),
        (["a/1.flo"], ["a/2.flo"], "no flow matches"),
        (["000003_10.png"], ["000004_10.png"], "no flow matches"),
        (["a/0.flo", "a/1.flo"], ["a/1.flo", "a/2.flo"], "do not line up"),
        (["clean/a/1.flo", "final/a/1.flo"], ["a/1.flo"], "Name one of their folders"),
        (["a/1.flo"], ["noc/a/1.flo", "occ/a/1.flo"], "fits several videos"),
        (["a/1.flo", "a/1.png"], ["a/1.flo"], "two flow files"),
        ([], ["a/1.flo"], "expected a folder of flow"),
    ],
)
def test_files_that_do_not_pair(evaluate, tmp_path, flow, truth, message):
    write_all(tmp_path / "flow", dict.fromkeys(flow, 0))
    write_all(tmp_path / "truth", dict.fromkeys(truth, 0))
    assert message in refusal(evaluate())


def test_partial_flow_is_paired_by_number_and_marked(evaluate, tmp_path):
    write_all(tmp_path / "truth", {f"a/frame_{n:04d}.flo": n for n in (1, 2, 10)})
    write_all(tmp_path / "flow", {"480p/a/10.flo": 10, "480p/a/2.flo": 2})
    total = scores(evaluate("--partial", "--json"))["total"]
    assert (total["epe"], total["frames"], total["missing_frames"]) == (0, 2, 1)
    assert "2 of 3 frames" in evaluate("--partial", "--format", "markdown")[1]


def test_images_sizes_and_options_are_refused(compute, evaluate, vsodpipe, tmp_path):
    for form in ("jpg", "png"):
        compute("--format", form, "--out", form)
        assert "which have no vectors" in refusal(evaluate(flow=form))
    write_all(tmp_path / "flow", {"a/flow10.flo": uniform(0, size=(6, 4))})
    assert "expected 6x4 like" in refusal(evaluate("--partial"))
    for words in (["--resize"], ["--manifest", "m.json"], ["--protocol", "davis16"]):
        assert f"{words[0]} is for saliency maps" in refusal(evaluate(*words))
    assert "unknown metric of flow" in refusal(evaluate("--metric", "mae"))
    assert "--truth" in refusal(vsodpipe("eval", tmp_path / "flow"))


def test_two_methods_in_every_format(evaluate, tmp_path):
    for folder, motion in (("truth", 0), ("flow", 4), ("good_one", 1)):
        write_all(tmp_path / folder, {"=a&b/1.flo": motion})
    second = tmp_path / "good_one"
    assert "all videos" in evaluate(second)[1]
    assert evaluate(second, "--format", "json")[1] == evaluate(second, "--json")[1]
    markdown = evaluate(second, "--format", "markdown")[1]
    assert "| =a\\&b | 4.000 | 100.000 |\n| **total** | 4.000 | 100.000 |" in markdown
    assert "| good_one | **1.000** | **0.000** |" in markdown
    assert r"good\_one & \textbf{1.000} \\" in evaluate(second, "--format=latex", "--metric=EPE")[1]
    rows = list(csv.DictReader(io.StringIO(evaluate(second, "--format", "csv")[1])))
    assert [(row["video"], float(row["epe"])) for row in rows] == [
        *(("'=a&b", 4), ("total", 4)),
        *(("'=a&b", 1), ("total", 1)),
    ]
