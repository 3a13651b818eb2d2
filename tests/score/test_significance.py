"""The paired permutation test, compared with all patterns of signs and with the sign test."""

import math
from itertools import product

import numpy as np
import pytest

from vsodpipe.score import significance
from vsodpipe.score.metrics.table import METRICS


@pytest.mark.parametrize("tenths", [(1,), (1, 3, -1), (0, 0), (-1, -2, 3, -7, 4, -6, -3)])
def test_p_is_the_share_of_signs_with_as_large_a_sum(tenths):
    sums = np.array(list(product((1, -1), repeat=len(tenths)))) @ tenths
    expected = np.mean(np.abs(sums) >= abs(sum(tenths)))
    assert significance.compute_p_value(np.array(tenths) / 10) == expected


@pytest.mark.parametrize(("count", "tolerance"), [(20, 1e-12), (21, 0.004)])
def test_equal_differences_give_the_sign_test(count, tolerance):
    differences = np.where(np.arange(count) < 7, -0.1, 0.1)
    expected = 2 * sum(math.comb(count, losses) for losses in range(8)) / 2**count
    p = significance.compute_p_value(differences)
    assert p == pytest.approx(expected, abs=tolerance)
    assert p == significance.compute_p_value(differences)


def test_a_sampled_p_is_never_zero():
    assert significance.compute_p_value(np.ones(40)) == 1 / 100_001


@pytest.mark.parametrize(("key", "better", "worse"), [("j_mean", 2, 1), ("mae", 1, 2)])
def test_only_videos_with_both_values_are_compared(key, better, worse):
    def make_method(**values):
        videos = {video: {key: value} for video, value in values.items()}
        return {"datasets": {"A_test": {"videos": videos, "total": {key: 0}}}}

    methods = {
        "ours": make_method(a=0.9, b=0.5, c=0.2, d=0.4, e=None, f=0.1, g=0.3),
        "theirs": make_method(d=0.4, c=0.3, b=0.2, a=0.3, e=0.8, f=None, h=0.6),
    }
    comparison = significance.compare_methods({"methods": methods}, [METRICS[key]])
    (row,) = comparison["A_test"][0]["rows"]
    assert (row["videos"], row["better"], row["worse"], row["p"]) == (4, better, worse, 0.5)
    assert (row["first"], row["other"], row["difference"]) == pytest.approx((0.5, 0.3, 0.2))
    (table,) = significance.format_tables(comparison, "table", percent=False)
    cells = [next(iter(column.cells)) for column in table.columns[1:]]
    assert cells == ["0.500", "0.300", "0.200", str(better), str(worse)], "four videos need no p"
    row["videos"] = 6
    (table,) = significance.format_tables(comparison, "table", percent=False)
    assert [*table.columns[-1].cells] == ["0.5000"]
