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
from vsodpipe.flows.engines.raft.refinement import PairBatch, Refinement
from vsodpipe.flows.engines.raft.volume import KINDS, create_volume
from vsodpipe.flows.timing import advice, trials
from vsodpipe.runtime.progress import Reporter


@pytest.fixture(scope="module")
def state():
    return network("raft_small").state_dict()


@pytest.fixture(params=["cpu", "gpu"])
def polls(request, monkeypatch):
    """The batch size at each question to the device, which is asked as often as a CPU or a GPU."""
    if request.param == "gpu":
        monkeypatch.setattr(refinement, "CPU_POLL_INTERVAL", refinement.GPU_POLL_INTERVAL)
    sizes = []
    poll = refinement._poll_stops
    monkeypatch.setattr(refinement, "_poll_stops", lambda x: sizes.append(len(x)) or poll(x))
    return sizes


class Targets:
    """A volume whose lookups give the way that is left to the target of each pair."""

    def __init__(self, targets):
        self.targets = torch.tensor(targets).view(-1, 1, 1, 1) * torch.tensor([[[0.6]], [[0.8]]])

    def lookup(self, centres, first_pair=0):
        return self.targets[first_pair : first_pair + len(centres)] - centres


def test_each_pair_stops_by_itself_and_leaves_the_batch(polls):
    """Iteration N moves a flow by its target / 2 ** N."""

    def halve(flow, hidden, correlation, context_terms):
        return flow + correlation / 2, hidden + context_terms[0]

    volume = Targets([24.0, 0.0, 1e6, 12.0, 96.0])
    gains = torch.arange(1.0, 6.0).view(5, 1, 1, 1)
    batch = PairBatch(list(range(5)), torch.zeros(5, 2, 1, 1), torch.zeros(5, 1, 1, 1), [gains])
    refine = Refinement(halve, volume, torch.zeros(1, 2, 1, 1))
    flow, hidden, counts = refine.run_until_converged(batch, 10, 1.0)
    assert counts == [5, 3, 10, 4, 7]
    iterations = torch.tensor(counts).view(5, 1, 1, 1)
    torch.testing.assert_close(flow, volume.targets * (1 - 0.5**iterations))
    torch.testing.assert_close(hidden, gains * iterations)
    assert polls in ([5, 5, 5, 4, 3, 2, 2, 1, 1, 1], [5, 4, 2, 1])


@pytest.mark.parametrize("kind", KINDS)
def test_a_volume_looks_up_any_of_its_pairs(kind):
    torch.manual_seed(0)
    frames = [
        type("Frame", (), {"levels": [torch.randn(n, 8) for n in (64, 16)]}) for _ in range(4)
    ]
    volume = create_volume(kind, 3, (8, 8), 2, 1, frames[0].levels[0])
    volume.fill(list(zip(frames, frames[1:], strict=False)))
    centres = 7 * torch.rand(3, 2, 8, 8)
    torch.testing.assert_close(volume.lookup(centres[1:], 1), volume.lookup(centres)[1:])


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
    batched._planner._prefers_threads = False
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
    assert "3.0 iterations per pair on average, of at most 20" in outcome.lines
    said = " ".join(capsys.readouterr().err.split())
    assert "raft_small on this CPU will take about 2 h 0 min for 3 frames." in said
    assert "--engine raft_small --max-side 448 --tolerance 0.1 takes about 3 min." in said
    assert "--engine dis needs no download, and takes about 3 min." in said
