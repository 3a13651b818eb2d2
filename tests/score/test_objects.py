"""Evaluation by object, in memory; `tests/sequences` compares `eval` with a reference."""

import numpy as np
import pytest

import vsodpipe as vp
from vsodpipe.errors import DataError
from vsodpipe.score.metrics.boundary import boundary_f, region_similarity
from vsodpipe.score.metrics.objects import measure_objects

TRUTH = np.zeros((4, 40, 60), np.uint8)
TRUTH[:, 5:15, 5:15] = 1
TRUTH[:, 20:30, 30:50] = 3


def evaluate(protocol, preds, target=TRUTH, **options):
    scores = vp.Scores(protocol)
    scores.update(preds, target, "v", **options)
    return scores


@pytest.mark.parametrize("seed", range(6))
def test_all_objects_at_once_equal_each_pair_of_masks(seed):
    rng = np.random.default_rng(seed)
    cell = (3, 7, 20, 200)[seed % 4]  # the largest fills the frame
    first, second = (
        rng.integers(0, 4, (60, 60))[np.ix_(np.arange(n, n + 110) // cell, np.arange(170) // cell)]
        for n in (0, 2)
    )
    scores = measure_objects(first, second, only_equal_ids=False)
    for own, proposal in np.ndindex(4, 4):
        masks = first == proposal + 1, second == own + 1
        expected = region_similarity(*masks), boundary_f(*masks)
        assert scores.get_metrics(own + 1, proposal + 1) == pytest.approx(expected)


def test_equal_ids_count_and_a_missing_object_is_empty():
    scores = evaluate("davis17", TRUTH * (TRUTH == 1))
    assert {name: row["jf"] for name, row in scores.per_object().items()} == {"v_1": 1, "v_3": 0}
    assert (scores.compute()["jf"], scores.compute()["frames"]) == (0.5, 2)


def test_proposals_are_assigned_and_void_is_left_out():
    preds = np.uint8([0, 7, 0, 2])[TRUTH]
    void = np.zeros_like(TRUTH)
    void[0::2, 35:], void[1::2, :, 56:] = 1, 1
    preds[void == 1] = 7
    rows = evaluate("davis17-unsupervised", preds, ignore=void).per_object()
    assert [(row["proposal"], row["jf"]) for row in rows.values()] == [(7, 1), (2, 1)]
    # The core of object 3 has the higher J, and its outline the higher sum of J and F.
    preds[:, 21:29, 31:49] = np.pad(np.full((6, 16), 5), 1)
    rows = evaluate("davis17-unsupervised", preds).per_object()
    assert rows["v_1"]["j_mean"] == pytest.approx((100 / 400 + 100 / 260) / 2)
    assert (rows["v_3"]["proposal"], rows["v_3"]["j_mean"]) == (2, 56 / 200)


def test_objects_and_ids_that_do_not_count_are_named():
    target = TRUTH.copy()
    target[2:, 35:] = 4
    with pytest.warns(UserWarning) as said:
        assert evaluate("davis17", 2 * TRUTH, target).compute()["objects"] == 2
    assert [str(warning.message)[:8] for warning in said] == ["v_4: not", "v_2, v_6"]


@pytest.mark.parametrize(
    ("preds", "target", "error"),
    [
        (TRUTH / 4, TRUTH, "preds: expected object IDs"),
        (TRUTH, 85 * TRUTH, "has the ID 255"),
        (np.arange(TRUTH.size).reshape(TRUTH.shape) % 22, TRUTH, "has 21 proposals"),
        (TRUTH, 0 * TRUTH, "the first mask has no object"),
    ],
)
def test_what_is_not_ids_is_refused(preds, target, error):
    with pytest.raises(DataError, match=error):
        evaluate("davis17-unsupervised", preds, target).compute()


@pytest.mark.parametrize(("number", "proposal"), [(1, 1), (2, None), (20, None), (21, 21)])
def test_skipped_ids_up_to_20_are_empty_proposals(number, proposal):
    """An empty proposal is the best one for an object that only the first of 4 frames has."""
    target = np.uint8(TRUTH == 1)
    target[1:] = 0
    row = evaluate("davis17-unsupervised", number * (TRUTH == 3), target).per_object()["v_1"]
    assert (row["proposal"], row["jf"]) == (proposal, 0 if proposal else 3 / 4)


@pytest.mark.parametrize("kept", [0, 3])
def test_objects_may_outnumber_the_proposals(kept):
    preds = np.uint8((TRUTH == kept) & (TRUTH > 0))
    rows = evaluate("davis17-unsupervised", preds).per_object().values()
    assert [(row["proposal"], row["jf"]) for row in rows] == [
        (None, 0),
        (1, 1) if kept else (None, 0),
    ]


@pytest.mark.parametrize(
    ("proposals", "objects", "j", "f"),
    [
        ([2, 2], [1, 1], 1, 1),
        ([0, 0], [1, 1], 0, 1),
        ([2, 2], [0, 0], 0, 1),
        ([2, 2], [1, 0], 0.5, 0),
    ],
)
def test_what_fills_the_frame_has_no_boundary(proposals, objects, j, f):
    scores = measure_objects(np.uint8([proposals]), np.uint8([objects]), only_equal_ids=False)
    assert scores.get_metrics(1, 2) == (j, f)
