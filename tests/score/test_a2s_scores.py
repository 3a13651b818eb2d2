"""Scores of A2S-v2, compared with its own code: tests/parity/a2s_metrics.npz (8 decimals)."""

import json
from pathlib import Path

import cv2
import numpy as np
import pytest
from numpy.typing import NDArray

from helpers import TESTS
from helpers.predictions import make_prediction
from vsodpipe.score.metrics.frame import FrameScores, a2s_f_curve, a2s_scores

FIXTURE = np.load(TESTS / "parity" / "a2s_metrics.npz")
EXPECTED = json.loads((TESTS / "parity" / "expected_eval.json").read_text())
TOLERANCE = 5e-8  # float32 in our weighted F, another eps in S


@pytest.fixture(scope="module")
def scores() -> list[FrameScores]:
    masks = [FIXTURE[f"gt{i}"] for i in range(8)]
    # its foreground is above half of the mask's maximum
    return [a2s_scores(FIXTURE[f"pred{i}"], gt > gt.max() / 2) for i, gt in enumerate(masks)]


def _curve(scores: list[FrameScores]) -> NDArray[np.float64]:
    names = ("precision", "recall")
    return a2s_f_curve(*(np.mean([getattr(s, n) for s in scores], axis=0) for n in names))


def _columns(scores: list[FrameScores]) -> list[float]:
    """Return the columns of the published script: MAE, max F, mean F, S, E, weighted F."""
    names = ("mae", "f_adaptive", "s", "e_adaptive", "f_weighted")
    mae, *others = (float(np.mean([getattr(s, n) for s in scores])) for n in names)
    return [mae, float(_curve(scores).max()), *others]


@pytest.mark.parametrize("item", range(8))
def test_scores_of_one_frame(scores: list[FrameScores], item: int) -> None:
    got = _columns([scores[item]])
    assert got == pytest.approx(FIXTURE[f"item{item}"].tolist(), abs=TOLERANCE)


@pytest.mark.parametrize(("name", "frames"), [("set_all", 8), ("set_normal", 4)])
def test_scores_of_a_set(scores: list[FrameScores], name: str, frames: int) -> None:
    assert _columns(scores[:frames]) == pytest.approx(FIXTURE[name].tolist(), abs=TOLERANCE)
    # the original lists thresholds in descending order
    curve = _curve(scores[:frames])[::-1]
    assert curve == pytest.approx(FIXTURE[f"{name}/f_curve"], abs=TOLERANCE)


@pytest.mark.slow
def test_scores_of_saved_maps(davis: Path) -> None:
    masks = sorted((davis / "Annotations" / "480p" / "car-shadow").glob("*.png"))
    if not masks:
        pytest.skip("needs the masks of car-shadow")
    found: dict[str, list[FrameScores]] = {"soft": [], "hard": []}
    for index, path in enumerate(masks):
        raw = cv2.imread(str(path), cv2.IMREAD_GRAYSCALE)
        for kind, scores in found.items():
            prediction = make_prediction(kind, raw > 128, "car-shadow", index)
            scores.append(a2s_scores(prediction, raw > 128, stretched=True))
    names = ("mae", "fm_max", "fm_adp", "sm", "em_adp", "wfm")
    for kind, scores in found.items():
        expected = [EXPECTED["a2s_flavour"][kind][name] for name in names]
        assert _columns(scores) == pytest.approx(expected, abs=1e-6), kind
