"""Scores, compared with the reference in tests/parity/expected_eval.json."""

import hashlib
import json
import math

import cv2
import numpy as np
import pytest
from numpy.typing import NDArray
from PIL import Image

import helpers
from helpers import TESTS
from helpers.predictions import make_prediction
from helpers.slow import slow_except
from vsodpipe.errors import DataError
from vsodpipe.score.metrics.boundary import (
    Statistics,
    boundary_f,
    davis_statistics,
    dilate_boundary,
    region_similarity,
)
from vsodpipe.score.metrics.flow_error import measure_flow_error
from vsodpipe.score.metrics.frame import ALL, FrameScores, frame_scores
from vsodpipe.score.metrics.grey_levels import count_levels, mae

EXPECTED = json.loads((TESTS / "parity" / "expected_eval.json").read_text())
MASKS = "davis/Annotations/480p"
TOLERANCE = 1e-6  # tolerance of the fixture, whose values are rounded to 6 decimals
KINDS = tuple(EXPECTED["results"])
VIDEOS = ("blackswan", "car-shadow", "dog")
Mask = NDArray[np.bool_]
Map = NDArray[np.uint8]


def list_masks(video):
    return sorted(helpers.require_sample(f"{MASKS}/{video}").glob("*.png"))


def scores_of(kind: str, videos: tuple[str, ...]) -> dict[str, list[FrameScores]]:
    """Return video -> scores of its frames, for one kind of predictions in the fixture."""
    out: dict[str, list[FrameScores]] = {video: [] for video in videos}
    for video in videos:
        digest = hashlib.sha256()
        for index, path in enumerate(list_masks(video)):
            with Image.open(path) as image:
                mask = np.asarray(image) > 128
            prediction = make_prediction(kind, mask, video, index)
            digest.update(prediction.tobytes())
            out[video].append(frame_scores(prediction, mask))
        assert digest.hexdigest() == EXPECTED["sha256"][kind][video]
    return out


def _summary(videos: list[list[FrameScores]]) -> dict[str, float | dict[str, float]]:
    """Average over the frames of each video, then over the videos."""

    def mean(values: list[list[float]]) -> float:
        return float(np.mean([np.mean(video) for video in values]))

    def curves(name: str) -> NDArray[np.float64]:
        return np.stack([np.mean([getattr(f, name) for f in video], axis=0) for video in videos])

    f_curves, e_curves = curves("f_curve"), curves("e_curve")
    return {
        "mae": mean([[f.mae for f in video] for video in videos]),
        "sm": mean([[f.s for f in video] for video in videos]),
        "wfm": mean([[f.f_weighted for f in video] for video in videos]),
        "fm": {
            "adp": mean([[f.f_adaptive for f in video] for video in videos]),
            "mean": float(f_curves.mean()),
            "max": float(f_curves.reshape(-1, 256).mean(axis=0).max()),
        },
        "em": {
            "adp": mean([[f.e_adaptive for f in video] for video in videos]),
            "mean": float(e_curves.mean()),
            "max": float(e_curves.mean(axis=0).max()),
        },
    }


def _davis(videos: list[list[FrameScores]]) -> dict[str, float | dict[str, float]]:
    out: dict[str, float | dict[str, float]] = {}
    for name, field in (("J", "j"), ("F", "f_boundary")):
        each = [davis_statistics([getattr(f, field) for f in video]) for video in videos]
        out[name] = {
            key: float(np.mean([getattr(statistics, key) for statistics in each]))
            for key in ("mean", "recall", "decay")
        }
    out["JF_mean"] = (out["J"]["mean"] + out["F"]["mean"]) / 2  # type: ignore[index]
    return out


def _assert_close(got: object, expected: object, where: str) -> None:
    if isinstance(expected, dict):
        assert isinstance(got, dict)
        for key, value in expected.items():
            _assert_close(got[key], value, f"{where}/{key}")
    else:
        assert got == pytest.approx(expected, abs=TOLERANCE), where


SHORT = [("soft", ("car-shadow",)), ("hard", ("car-shadow",))]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "names"), slow_except(SHORT, [*SHORT, *((kind, VIDEOS) for kind in KINDS)])
)
@pytest.mark.sweep(3)
def test_scores_of_the_davis_fixture(kind: str, names: tuple[str, ...]) -> None:
    scores, expected = scores_of(kind, names), EXPECTED["results"][kind]
    for choice, frames in (("all", slice(None)), ("trim", slice(1, -1))):
        videos = {video: scores[video][frames] for video in names}
        for video, one in videos.items():
            where, numbers = f"{kind}/{video}/{choice}", expected["videos"][video]
            _assert_close(_summary([one]), numbers["saliency"][choice], where)
            if "davis" in numbers:
                _assert_close(_davis([one]), numbers["davis"][choice], where)
        if names != VIDEOS:
            continue
        total = expected["total"]
        pooled = [[frame for one in videos.values() for frame in one]]
        saliency = total["saliency"][choice]
        _assert_close(_summary(pooled), saliency["frame_mean"], f"{kind}/{choice}/frame_mean")
        separate = list(videos.values())
        _assert_close(_summary(separate), saliency["video_mean"], f"{kind}/{choice}/video_mean")
        if "davis" in total:
            _assert_close(_davis(separate), total["davis"][choice], f"{kind}/{choice}/total")


@pytest.mark.parametrize(
    "name", ["bmx-trees_060_soft", "car-shadow_013_dim", "car-shadow_013_soft"]
)
def test_scores_of_the_matlab_toolboxes(name: str) -> None:
    """DAVSOD's toolbox and davis-matlab, run under Octave; E with >=."""
    video, index, kind = name.split("_")
    files = list_masks(video)
    with Image.open(files[int(index)]) as image:
        mask = np.asarray(image) > 128
    got = frame_scores(make_prediction(kind, mask, video, int(index)), mask)
    found = {"mae": got.mae, "sm": got.s, "J": got.j, "F": got.f_boundary}
    found |= {"fm_adp": got.f_adaptive, "fm_max": got.f_curve.max(), "em_adp": got.e_adaptive}
    if kind != "dim":  # MATLAB misses equalities of floats there (section 1.6)
        found["fm_mean"] = got.f_curve.mean()
    expected = EXPECTED["matlab_check"]["frames"][name]
    assert found == pytest.approx({key: expected[key] for key in found}, abs=TOLERANCE)


def _grey(*boxes: tuple[slice, slice], value: int = 255) -> Map:
    out = np.zeros((24, 32), np.uint8)
    for box in boxes:
        out[box] = value
    return out


_ALL, _LEFT = np.s_[:, :], np.s_[:, :16]
_PIXEL, _CORNER = np.s_[5:6, 7:8], np.s_[23:, 31:]
_RECT, _BORDER, _BOTTOM = np.s_[8:16, 10:20], np.s_[:8, :12], np.s_[16:, 20:]
_EVEN = np.add.outer(np.arange(24), np.arange(32)) % 2 == 0
EDGE_CASES: dict[str, tuple[Map, Map]] = {  # name -> mask, prediction
    "empty_gt_zero_pred": (_grey(), _grey()),
    "empty_gt_full_pred": (_grey(), _grey(_ALL)),
    "empty_gt_flat_pred": (_grey(), _grey(_ALL, value=77)),
    "empty_gt_left_half": (_grey(), _grey(_LEFT)),
    "full_gt_zero_pred": (_grey(_ALL), _grey()),
    "full_gt_full_pred": (_grey(_ALL), _grey(_ALL)),
    "full_gt_left_half": (_grey(_ALL), _grey(_LEFT)),
    "one_pixel_same": (_grey(_PIXEL), _grey(_PIXEL)),
    "one_pixel_corner_zero_pred": (_grey(_CORNER), _grey()),
    "one_pixel_corner_same": (_grey(_CORNER), _grey(_CORNER)),
    "rect_shifted": (_grey(_RECT), _grey(np.s_[10:18, 12:22])),
    "rect_flat_pred": (_grey(_RECT), _grey(_ALL, value=77)),
    "border_rect_same": (_grey(_BORDER), _grey(_BORDER)),
    "border_rect_vs_inner": (_grey(_BORDER), _grey(np.s_[1:9, 1:13])),
    "bottom_right_rect_same": (_grey(_BOTTOM), _grey(_BOTTOM)),
    "ramp_right_half": (
        _grey(np.s_[:, 16:]),
        np.tile(8 * np.arange(32, dtype=np.uint8), (24, 1)),
    ),
    "gt_128_129_checker": (
        np.where(_EVEN, 129, 128).astype(np.uint8),
        np.where(_EVEN, 255, 0).astype(np.uint8),
    ),
}


@pytest.mark.parametrize("case", EXPECTED["edge_cases"], ids=lambda case: case["name"])
def test_edge_cases(case: dict) -> None:
    mask, prediction = EDGE_CASES[case["name"]]
    got = frame_scores(prediction, mask > 128)
    saliency = dict(case["saliency"])
    if saliency["sm"] is None:  # the reference returns NaN: its block of weight 0 counts as 0 here
        assert 0.0 <= got.s <= 1.0
        del saliency["sm"]
    _assert_close(_summary([[got]]), saliency, case["name"])
    _assert_close({"J": got.j, "F": got.f_boundary}, case["davis"], case["name"])


def test_edge_cases_are_all_there() -> None:
    assert [case["name"] for case in EXPECTED["edge_cases"]] == list(EDGE_CASES)


def test_centre_in_the_last_pixel_gives_the_score_of_the_other_blocks() -> None:
    mask, prediction = EDGE_CASES["one_pixel_corner_same"]
    # the object part is 1, and the only block is the whole frame and equal: (1 + 1) / 2
    assert frame_scores(prediction, mask > 128).s == pytest.approx(1.0)


def test_mae_and_curve_equal_the_plain_formulas() -> None:
    rng = np.random.default_rng(3)
    gt = rng.random((37, 53)) < 0.3
    value = rng.integers(9, 201, gt.shape)
    p = (value - value.min()) / (value.max() - value.min())
    level = (value - value.min()) * 255 // (value.max() - value.min())
    counts = count_levels(value.astype(np.uint8), gt)
    assert mae(counts) == pytest.approx(np.abs(p - gt).mean(), abs=1e-14)
    scores = frame_scores(value.astype(np.uint8), gt)
    for threshold in (0, 1, 100, 254, 255):
        binary = level >= threshold
        precision = (binary & gt).sum() / binary.sum()
        recall = (binary & gt).sum() / gt.sum()
        f = 1.3 * precision * recall / (0.3 * precision + recall)
        curves = (scores.f_curve, scores.precision, scores.recall)
        assert [curve[threshold] for curve in curves] == pytest.approx([f, precision, recall])


def test_one_pixel_is_enough_for_full_precision_and_recall():
    mask, prediction = EDGE_CASES["one_pixel_same"]
    scores = frame_scores(prediction, mask > 0)
    assert scores.precision[255] == scores.recall[255] == 1


def test_levels_are_counted_for_every_pixel_and_kept_for_constant_maps() -> None:
    gt = np.zeros((6, 8), bool)
    gt[2:, 3:] = True
    counts = count_levels(np.full((6, 8), 77, np.uint8), gt)
    assert (counts.offset, counts.span) == (0, 255)
    assert counts.foreground[77] == gt.sum() and counts.background[77] == (~gt).sum()
    counts = count_levels(np.where(gt, 90, 20).astype(np.uint8), gt)
    assert (counts.offset, counts.span) == (20, 70)
    assert counts.foreground[70] == gt.sum() and counts.background[0] == (~gt).sum()


def test_boundary_f_equals_the_distance_rule() -> None:
    """Section 2.2: a pixel is in the dilated ground truth if its Euclidean distance is <= r."""
    rng = np.random.default_rng(1)
    base, change = (cv2.GaussianBlur(n, (0, 0), 6) for n in rng.standard_normal((2, 130, 170)))
    mask, gt = base > 0.01, base + 0.7 * change > 0.01
    mask[:20] = gt[:20] = False

    def points(a: Mask) -> NDArray[np.int64]:
        b = np.zeros_like(a)
        b[:-1, :-1] = (a[:-1, :-1] != a[:-1, 1:]) | (a[:-1, :-1] != a[1:, :-1])
        b[:-1, :-1] |= a[:-1, :-1] != a[1:, 1:]
        b[-1, :-1] = a[-1, :-1] != a[-1, 1:]
        b[:-1, -1] = a[:-1, -1] != a[1:, -1]
        return np.argwhere(b)

    radius = math.ceil(0.008 * math.hypot(130, 170))
    ours, theirs = points(mask), points(gt)
    square = ((ours[:, None] - theirs[None]) ** 2).sum(axis=-1)
    precision = (square.min(axis=1) <= radius**2).mean()
    recall = (square.min(axis=0) <= radius**2).mean()
    assert 0.05 < precision < 0.95
    expected = 2 * precision * recall / (precision + recall)
    assert boundary_f(mask, gt) == pytest.approx(expected, abs=1e-12)


def test_statistics() -> None:
    got = davis_statistics([1.0, 0.8, 0.6, 0.5, 0.4, 0.2])
    # edges 1, 2.25, 3.5, 4.75, 6 -> 1, 2, 4, 5, 6
    assert got.mean == pytest.approx(3.5 / 6)
    assert got.recall == pytest.approx(0.5)  # 0.5 itself does not count
    assert got.decay == pytest.approx(0.9 - 0.3)


def test_statistics_of_more_than_256_frames() -> None:
    values = np.linspace(1.0, 0.0, 1001)
    # 250 steps in each bin, both ends inside: means 0.875 and 0.125
    assert davis_statistics(values).decay == pytest.approx(0.75)


def test_statistics_of_few_frames_and_of_nan() -> None:
    assert davis_statistics([0.7]) == Statistics(0.7, 1.0, 0.0)
    assert davis_statistics([0.7, 0.2]).decay == pytest.approx(0.5)
    assert davis_statistics([0.7, 0.5, 0.2]).decay == pytest.approx(0.4)
    with_gap = davis_statistics([math.nan, 0.8, 0.4, 0.2])
    assert with_gap.mean == pytest.approx(1.4 / 3)
    assert with_gap.recall == pytest.approx(1 / 3)
    assert with_gap.decay == pytest.approx(0.8 - 0.3)
    for nothing in ([], [math.nan]):
        got = davis_statistics(nothing)
        assert math.isnan(got.mean) and math.isnan(got.recall) and math.isnan(got.decay)


def test_only_what_is_wanted_is_computed() -> None:
    mask, prediction = EDGE_CASES["rect_shifted"]
    every = frame_scores(prediction, mask > 128)
    for name in ALL:
        one = frame_scores(prediction, mask > 128, frozenset({name}))
        for other in ALL:
            value = getattr(one, other)
            if other == name:
                assert np.array_equal(value, getattr(every, name))
            else:
                assert value is None
    with pytest.raises(DataError, match=r"got \['s_mesure'\]"):
        frame_scores(prediction, mask > 128, frozenset({"s_mesure"}))


def test_end_point_error() -> None:
    truth = np.zeros((4, 5, 2), np.float32)
    flow = truth + np.array([3, 4], np.float32)
    flow[0] = 0
    assert measure_flow_error(flow, truth).epe == pytest.approx(5 * 3 / 4)
    valid = np.ones((4, 5), bool)
    valid[0] = False
    assert measure_flow_error(flow, truth, valid).epe == pytest.approx(5)
    assert math.isnan(measure_flow_error(flow, truth, np.zeros((4, 5), bool)).epe)
    with pytest.raises(DataError, match=r"\(4, 5, 2\) and \(4, 4, 2\)"):
        measure_flow_error(flow, truth[:, :4])
    with pytest.raises(DataError, match=r"bool \(4, 5\), got bool \(5, 4\)"):
        measure_flow_error(flow, truth, valid.T)


@pytest.mark.parametrize(
    ("prediction", "gt"),
    [
        (np.zeros((4, 5), np.uint8), np.zeros((5, 4), bool)),
        (np.zeros((4, 5), np.float32), np.zeros((4, 5), bool)),
        (np.zeros((4, 5), np.uint8), np.zeros((4, 5), np.uint8)),
        (np.zeros((4, 5, 3), np.uint8), np.zeros((4, 5, 3), bool)),
        (np.zeros((0, 5), np.uint8), np.zeros((0, 5), bool)),
    ],
)
def test_arrays_that_cannot_be_compared_are_refused(prediction: Map, gt: Mask) -> None:
    with pytest.raises(DataError) as caught:
        frame_scores(prediction, gt)
    assert str(prediction.shape) in str(caught.value) and str(gt.shape) in str(caught.value)


def test_masks_of_different_sizes_are_refused() -> None:
    for score in (region_similarity, boundary_f):
        with pytest.raises(DataError, match=r"\(4, 5\) and bool \(5, 4\)"):
            score(np.zeros((4, 5), bool), np.zeros((5, 4), bool))


@pytest.mark.parametrize(("size", "radius"), [((75, 100), 1), ((76, 100), 2), ((480, 854), 8)])
def test_the_tolerance_is_a_disk(size, radius):
    y, x = np.mgrid[-10:11, -12:13]
    near = dilate_boundary(np.uint8((y == 0) & (x == 0)), size)
    np.testing.assert_array_equal(near, np.hypot(y, x) <= radius)


@pytest.mark.parametrize(
    ("motion", "error", "outliers"), [(1, 3, 0), (1, 3.25, 1), (80, 4, 0), (80, -4.25, 1)]
)
def test_an_outlier_is_more_than_3_px_and_5_percent_off(motion, error, outliers):
    truth = np.float32([[(0, motion), (7, 2), (1, 1)]])
    flow = truth + [(error, 0), (0, 0), (50, 50)]
    measured = measure_flow_error(flow, truth, np.bool_([[1, 1, 0]]))
    assert (measured.epe, measured.outliers, measured.pixels) == (abs(error) / 2, outliers, 2)


def test_the_histogram_of_a_large_frame_is_counted_in_parts(monkeypatch):
    monkeypatch.setattr("vsodpipe.score.metrics.grey_levels._MAX_EXACT_COUNT", 7)
    levels = np.random.default_rng(0).integers(0, 256, (9, 13), np.uint8)
    counts = count_levels(levels, levels % 3 == 0, stretched=False)
    assert counts.foreground.tolist() == np.bincount(levels[levels % 3 == 0], None, 256).tolist()
