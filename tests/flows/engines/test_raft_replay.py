"""When RAFT captures and replays graphs. Here a graph calls its function again, on the CPU.

`tests/gpus/test_raft_graphs.py` has the capture itself, which needs a real card.
"""

import copy
from types import SimpleNamespace
from unittest import mock

import pytest
import torch

from vsodpipe.flows.engines.raft import plan
from vsodpipe.flows.engines.raft.backend import Backend
from vsodpipe.flows.engines.raft.cuda import graphs
from vsodpipe.flows.engines.raft.memory import GIB


@pytest.fixture
def captured(monkeypatch):
    """The batch size of each capture."""
    sizes = []

    def capture(_, function, batches):
        sizes.append(len(batches[0]))
        inputs = [torch.zeros_like(batch) for batch in batches]
        (output,) = function(*inputs)
        graph = SimpleNamespace(replay=lambda: output.copy_(*function(*inputs)))
        return graphs._Graph(graph, inputs, [output])

    monkeypatch.setattr(graphs.Graphs, "_capture", capture)
    monkeypatch.setattr(torch.cuda, "is_current_stream_capturing", lambda: False)
    monkeypatch.setattr(torch.cuda, "current_stream", mock.Mock())
    return sizes


def subtract(first, second):
    return [first - second]


def test_a_repeated_shape_is_captured_in_powers_of_two_and_no_result_is_overwritten(captured):
    cache = graphs.Graphs()
    inputs = [torch.rand(2, count, 3) for count in (7, 7, 8, 7, 7, 4, 4, 5)]
    results = [cache.run("size", "key", subtract, batches)[0] for batches in inputs]
    assert all(found.equal(a - b) for found, (a, b) in zip(results, inputs, strict=True))
    assert captured == [4, 2, 1]


def test_each_function_has_its_graph_until_the_frame_size_changes(captured):
    cache = graphs.Graphs()
    batches = torch.rand(2, 1, 3)
    for size in ("small", "large", "small"):
        for _ in range(graphs.EAGER_RUNS + 2):
            cache.run(size, "subtract", subtract, batches)
            (total,) = cache.run(size, "add", lambda a, b: [a + b], batches)
            assert total.equal(batches.sum(0))
    assert len(captured) == 6 and not copy.deepcopy(cache)._graphs


@pytest.mark.parametrize(
    ("size", "pairs", "gib", "has_room"),
    [
        ((480, 856), None, 30, True),
        ((480, 856), None, 3, False),
        ((256, 256), 4, 30, True),
        ((480, 856), 4, 30, False),
    ],
)
def test_graphs_keep_memory_only_where_that_is_plenty(size, pairs, gib, has_room, monkeypatch):
    monkeypatch.setattr(plan, "get_memory_budget", lambda *_: gib * GIB)
    planner = plan.MemoryPlanner("raft_large", Backend("cuda"))
    request = plan.PlanRequest(size, pairs=pairs)
    assert planner.has_room_for_graphs(request, planner.choose_plan(request)) == has_room
