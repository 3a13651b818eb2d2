"""The flow engine that `vsodpipe run` chooses on a CPU."""

import pytest

from vsodpipe.run.datasets import find_splits
from vsodpipe.run.flow import choose_flow
from vsodpipe.run.options import RunOptions


@pytest.mark.parametrize(
    ("settings", "engine"),
    [({}, "dis"), ({"max_side": 64}, "dis"), ({"tolerance": 0.1, "memory": 2.0}, "raft_large")],
)
def test_only_an_option_of_raft_selects_it(data_root, settings, engine):
    options = RunOptions(name="tiny", data=data_root, device="cpu", **settings)
    jobs = choose_flow(options, find_splits(options, data_root), data_root).jobs
    assert jobs
    assert all(job.engine_arguments == {"engine": engine, **settings} for job in jobs)
