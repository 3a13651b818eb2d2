"""RAFT with a tolerance: each pair stops by itself; and what `flow` says about RAFT's work."""

import json
from dataclasses import replace
from itertools import count

import numpy as np
import pytest
import torch

from helpers.raft_clips import assert_same_flow, made_clip, network
from helpers.videos import write_file
from vsodpipe import flows
from vsodpipe.errors import UsageError
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.engines.raft import refinement
from vsodpipe.flows.engines.raft.backend import Backend
from vsodpipe.flows.engines.raft.cpu.backend import CpuBackend
from vsodpipe.flows.engines.raft.refinement import PairBatch, Refinement
from vsodpipe.flows.engines.raft.stream import StreamingRaft
from vsodpipe.flows.timing import advice, trials
from vsodpipe.runtime.progress import Reporter


@pytest.fixture(scope="module")
def state():
    return network("raft_small").state_dict()


@pytest.fixture(params=["cpu", "gpu"])
def polls(request, monkeypatch):
    """The batch size at each question to the device, which is asked as often as a CPU or a GPU."""
    if request.param == "gpu":
        monkeypatch.setattr(CpuBackend, "poll_interval", Backend.poll_interval)
    sizes = []
    poll = refinement._poll_stops
    monkeypatch.setattr(refinement, "_poll_stops", lambda x: sizes.append(len(x)) or poll(x))
    return sizes


class Targets:
    """A volume whose lookups give the way that is left to the target of each pair."""

    def __init__(self, targets):
        speeds = torch.linspace(0, 2, 12).view(3, 4)  # 1 on average
        direction = torch.tensor([[[0.6]], [[0.8]]])
        self.targets = torch.tensor(targets).view(-1, 1, 1, 1) * direction * speeds

    def lookup(self, centres, first_pair=0):
        return self.targets[first_pair : first_pair + len(centres)] - centres


def test_each_pair_stops_by_itself_and_leaves_the_batch(polls):
    """Iteration N moves a flow by its target / 2 ** N."""

    def halve(flow, hidden, correlation, context_terms):
        return flow + correlation / 2, hidden + context_terms[0]

    volume = Targets([24.0, 0.0, 1e6, 12.0, 96.0])
    gains = torch.arange(1.0, 6.0).view(5, 1, 1, 1)
    batch = PairBatch(list(range(5)), torch.zeros(5, 2, 3, 4), torch.zeros(5, 1, 1, 1), [gains])
    refine = Refinement(halve, volume, torch.zeros(1, 2, 3, 4))
    flow, hidden, counts = refine.run_until_converged(batch, 10, 1.0, CpuBackend.poll_interval)
    assert counts == [5, 3, 10, 4, 7]
    iterations = torch.tensor(counts).view(5, 1, 1, 1)
    torch.testing.assert_close(flow, volume.targets * (1 - 0.5**iterations))
    torch.testing.assert_close(hidden, gains * iterations)
    assert polls in ([5, 5, 5, 4, 3, 2, 2, 1, 1, 1], [5, 4, 2, 1])


def test_the_tolerance_is_in_pixels_of_the_frame(state, monkeypatch):
    """Steps are 8, 4, 2, 1, 0.5... px, as the network works at an eighth of the size."""

    def halve(self, flow, hidden, *_):
        return (flow + torch.tensor([[[2.0]], [[0.0]]])) / 2, hidden

    monkeypatch.setattr(StreamingRaft, "_run_iteration", halve)
    engine = flows.create("raft_small", weights=state, tolerance=1)
    (flow,) = engine.clip(made_clip(0, 2, 16, 24))
    assert engine.tally.take() == (1, 5) and np.allclose(flow, (15.5, 0))


@pytest.mark.slow
def test_flow_is_that_of_as_many_fixed_iterations_in_any_batch(state, polls):
    noise = 255 * np.random.default_rng(0).integers(0, 2, (128, 128, 3), np.uint8)
    clip = [noise, noise, 0 * noise, 0 * noise]
    # the untrained network's third step is 0.141, 0.144 and 0.151 px, and later ones are larger
    options = {"weights": state, "updates": 5, "tolerance": 0.148}
    single = flows.create("raft_small", **options, batch=1)
    counts = []
    expected = []
    for pair in zip(clip, clip[1:], strict=False):
        (flow,) = single.clip(pair)
        counts.append(single.tally.take()[1])
        expected.append(flow)
    assert counts == [3, 3, 5]
    fixed = flows.create("raft_small", weights=state, updates=3)
    assert_same_flow(*fixed.clip(clip[:2]), expected[0])
    batched = flows.create("raft_small", **options, batch=3)
    batched._network.backend.prefers_threads = False
    assert_same_flow([forward for forward, _ in batched.clip(clip, "both")], expected)


@pytest.mark.slow
def test_only_a_given_tolerance_is_in_the_fingerprint(state):
    plain = flows.create("raft_small", weights=state).fingerprint
    assert set(plain) == {"engine", "weights", "weights_sha256", "updates", "precision"}
    engine = flows.create("raft_small", weights=state, tolerance=1)
    assert json.dumps(engine.fingerprint) == json.dumps({**plain, "tolerance": 1.0})


@pytest.mark.parametrize("tolerance", [0, -0.1, float("nan"), float("inf"), "0.1", True])
def test_a_tolerance_is_a_positive_number(tolerance):
    with pytest.raises(UsageError, match="pixels above 0"):
        flows.create("raft_small", tolerance=tolerance)


@pytest.mark.slow
def test_flow_announces_its_duration_and_counts_iterations(state, tmp_path, monkeypatch, capsys):
    torch.save(state, tmp_path / "small.pth")
    write_file(tmp_path / "a.mp4", made_clip(0, 3, 48, 64))
    monkeypatch.setattr(advice, "MAX_COST", 1)
    seconds = count()
    measure_engine = trials.measure_engine
    monkeypatch.setattr(
        trials,
        "measure_engine",
        lambda *given: replace(measure_engine(*given), pair_seconds=60 if next(seconds) else 2400),
    )
    options = flow_job.JobOptions(
        names=[str(tmp_path / "a.mp4")],
        weights=str(tmp_path / "small.pth"),
        tolerance=1000,
        batch=1,
        max_side=32,
        device="cpu",
    )
    outcome = flow_job.run(options, Reporter())
    assert outcome.value["iterations"] == refinement.MIN_ITERATIONS
    assert outcome.value["record"]["engine"]["tolerance"] == 1000
    said = " ".join(capsys.readouterr().err.split())
    assert "raft_small on this CPU will take about 2 h 0 min for 3 frames." in said
    assert "--engine raft_small --max-side 448 --tolerance 0.1 takes about 3 min." in said
    assert "--engine dis needs no download, and takes about 3 min." in said
