"""Before a long job, `flow` and `pack` try faster settings of RAFT; here with planted times."""

from dataclasses import dataclass, field, replace
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from helpers import fake_gpu
from helpers.raft_clips import network
from helpers.videos import render_shot, write_file
from vsodpipe import commands, flows
from vsodpipe.errors import VsodpipeError
from vsodpipe.flows.engines.raft import backend as raft_backend
from vsodpipe.flows.engines.raft import engine as raft_engine
from vsodpipe.flows.engines.raft.engine import Raft
from vsodpipe.flows.timing import advice, trials
from vsodpipe.store.reader import Store

SIZE = (16, 24)
WARM_UP_SECONDS = 0.5


@dataclass
class Machine:
    """A clock that only RAFT moves. A tolerance halves the time, and adds to the error."""

    seconds: dict = field(
        default_factory=lambda: {"fp32": 0.2, "tf32": 0.1, "bf16": 0.04, "fp16": 0.05}
    )
    errors: dict = field(default_factory=lambda: {"fp32": 0, "tf32": 0, "bf16": 0.3, "fp16": 0.02})
    tolerance_error: float = 0.03
    is_chaotic: bool = False
    """Another precision ruins the flow to a bright frame. Whether noise does so too."""
    now: float = 0.0

    def clip(self, engine, frames, direction="forward", gap=1):
        precision = engine.fingerprint["precision"]
        has_tolerance = "tolerance" in engine.fingerprint
        if self.errors[precision] is None:
            raise VsodpipeError("optical flow: got NaN. Check the engine's weights.")
        if getattr(engine, "warm", None) is not engine:
            engine.warm = engine
            self.now += WARM_UP_SECONDS
        for frame in list(frames)[gap:]:
            self.now += self.seconds[precision] / (1 + has_tolerance)
            flow = np.zeros((*frame.shape[:2], 2), np.float32)
            flow[..., 0] = self.errors[precision] + self.tolerance_error * has_tolerance
            flow[0, 0, 0] *= 2
            is_noisy = frame.std() > 0
            is_changed = precision != "fp32" or (is_noisy and self.is_chaotic)
            flow[..., 1] = 33 * (frame.min() > 200 and is_changed)
            yield flow


@pytest.fixture
def machine(monkeypatch):
    machine = Machine()
    clock = SimpleNamespace(perf_counter=lambda: machine.now)
    monkeypatch.setattr(advice, "time", clock)
    monkeypatch.setattr(trials, "time", clock)
    monkeypatch.setattr(Raft, "clip", lambda *given: machine.clip(*given))
    monkeypatch.setattr(raft_engine, "build_network", lambda *_: torch.nn.Identity())
    monkeypatch.setattr(raft_engine, "StreamingRaft", lambda *_: None)
    monkeypatch.setattr(torch.cuda, "empty_cache", lambda: None)
    monkeypatch.setattr(torch.backends.cudnn, "allow_tf32", False)
    monkeypatch.setattr(raft_backend, "_VIDEO_PIXELS", 0)  # the batches of full-size frames
    with fake_gpu.computing():
        yield machine


def create(**options):
    weights = {"a": torch.zeros(1)}
    return flows.create("raft_large", **{"weights": weights, "device": "cuda", **options})


def plan_work(frames=30_000, finished=0, size=SIZE, **more):
    clip = [np.zeros((*size, 3), np.uint8)] * 20
    sizes = {"pending_counts": {size: frames}, "finished_counts": {size: finished}, "size": size}
    return trials.Workload(frame_readers=[lambda: clip], **sizes, **more)


def announce(engine, work, workers=1):
    said = []
    advice.announce_duration(engine, work, said.append, workers)
    return said


def list_trials(engine, work=None):
    found = advice.estimate_and_advise(engine, work or plan_work(), is_dry_run=True)
    return {trial.options: trial for trial in found.trials}


def test_one_line_names_the_fastest_setting_with_the_same_flow(machine):
    engine = create()
    assert announce(engine, plan_work()) == [
        "raft_large on this GPU will take about 1 h 40 min for 30000 frames. --precision fp16 "
        "--tolerance 0.1 is 8.0 times as fast; on some of these frames, the flow differs by 0.050 "
        "px on average and 0.10 px at most."
    ]
    assert engine.fingerprint == create().fingerprint


def test_errors_that_add_up_to_too_much_are_not_proposed(machine):
    machine.tolerance_error = 0.09
    assert "--precision fp16 is 4.0 times as fast" in announce(create(), plan_work())[0]


def test_nothing_is_proposed_without_a_gain(machine):
    machine.seconds = dict.fromkeys(machine.seconds, 0.2)
    assert announce(create(tolerance=0.2), plan_work(60_000))[0].endswith("60000 frames.")


@pytest.mark.parametrize("pair_seconds", [0.2, 1, 2, 5, 20])
@pytest.mark.parametrize("duration", [601, 1000, 6000])
def test_measuring_costs_three_per_cent_at_most(machine, pair_seconds, duration):
    machine.seconds = dict.fromkeys(machine.seconds, pair_seconds)
    announce(create(), plan_work(duration / pair_seconds))
    assert machine.now <= 0.03 * duration + WARM_UP_SECONDS


def test_a_short_job_only_times_its_own_setting(machine):
    assert announce(create(), plan_work(2500)) == []
    assert machine.now <= WARM_UP_SECONDS + 12 * 0.2 + 1e-6


@pytest.mark.parametrize(
    ("capability", "precisions"),
    [((8, 6), ["tf32", "bf16", "fp16"]), ((7, 5), ["fp16"]), ((6, 1), [])],
)
def test_only_the_precisions_of_the_device_are_tried(machine, monkeypatch, capability, precisions):
    with monkeypatch.context() as patch:
        patch.setattr(torch.cuda, "get_device_capability", lambda *_: capability)
        tried = [options.split() for options in list_trials(create())]
    assert [words[1] for words in tried if len(words) == 2] == [*precisions, "0.1"]


@pytest.mark.parametrize("has_bf16", [True, False])
def test_a_cpu_tries_bf16_if_it_has_the_instructions(machine, monkeypatch, has_bf16):
    monkeypatch.setattr(raft_engine, "has_cpu_bf16", lambda: has_bf16)
    monkeypatch.setattr(advice._TrialRunner, "_try_other_flow", lambda _: [])
    machine.errors["bf16"] = 0.02
    (line,) = announce(create(device="cpu"), plan_work())
    assert ("--precision bf16 --tolerance 0.1 is 10.0 times as fast" in line) == has_bf16


@pytest.mark.parametrize(
    ("bright", "is_chaotic", "gap", "is_proposed"),
    [
        ([8], True, 1, True),
        ([8], True, 2, True),
        ([8], False, 1, False),
        (range(20), True, 1, False),
    ],
)
def test_an_unstable_pair_is_reported_apart(machine, bright, is_chaotic, gap, is_proposed):
    machine.is_chaotic = is_chaotic
    clip = [np.full((*SIZE, 3), 255 * (n in bright), np.uint8) for n in range(20)]
    work = replace(plan_work(gap=gap), frame_readers=[lambda: clip])
    trial = list_trials(create(), work)["--precision fp16"]
    assert trial.is_accurate == is_proposed
    words = "0.020 px on average and 0.04 px at most, apart from 1 unstable pair (up to 33.0 px"
    assert (words in trial.format_line()) == is_proposed


def test_tf32_is_not_tried_as_the_default_and_replaces_no_flow(machine, monkeypatch):
    trial = list_trials(create(), plan_work(finished=30_000))["--precision tf32"]
    assert trial.factor == pytest.approx(2)
    monkeypatch.setattr(torch.backends.cudnn, "allow_tf32", True)
    assert list(list_trials(create()))[:2] == ["--precision bf16", "--precision fp16"]


def test_a_chosen_precision_stays(machine):
    assert list(list_trials(create(precision="tf32"))) == ["--tolerance 0.1"]


def test_a_setting_that_fails_is_shown_as_such(machine):
    machine.errors["fp16"] = None
    line = list_trials(create())["--precision fp16"].format_line()
    assert line == "--precision fp16: fails (optical flow: got NaN)"


def test_random_weights_give_times_but_no_errors(machine):
    engine = create()
    engine.is_trained = False
    lines = advice.estimate_and_advise(engine, plan_work(), is_dry_run=True).format_lines()
    assert lines[0].endswith("frames.") and len(lines) == 4
    assert all("error is unknown" in line for line in lines[1:])


def test_finished_flow_counts_against_another_setting(machine):
    machine.seconds["tf32"] = 0.2  # which would keep the finished flow
    (line,) = announce(create(), plan_work(finished=90_000))
    assert "--precision fp16 --tolerance 0.1 --force is 2.0 times as fast" in line


def test_a_smaller_size_is_tried_for_a_store(machine):
    tried = list_trials(create(), plan_work(size=(8, 1920), stored_side=384))
    assert tried["--max-side 960"].format_line().endswith("other flow")


def test_idle_gpus_are_named(machine, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(torch.cuda, "device_count", lambda: 4)
        (alone,) = announce(create(), plan_work())
        (together,) = announce(create(), plan_work(), workers=4)
        (named,) = announce(create(device="cuda:0"), plan_work())
    assert alone.endswith("most. --cluster local:4 uses all 4 GPUs.")
    assert "on 4 GPUs will take about 25 min" in together and "--cluster" not in together
    assert named.endswith("--device cuda --cluster local:4 uses all 4 GPUs.")


@pytest.mark.slow
@pytest.mark.parametrize("command", ["flow", "pack"])
def test_commands_advise_and_keep_their_setting(machine, tmp_path, monkeypatch, capsys, command):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(advice, "MAX_COST", 10)
    machine.seconds = {name: 200 * seconds for name, seconds in machine.seconds.items()}
    torch.save(network("raft_small").state_dict(), "raft.pth")
    write_file("a.mp4", render_shot(0, 30))

    def run(**options):
        value = getattr(commands, command)("a.mp4", weights="raft.pth", out="out.zarr", **options)
        printed = capsys.readouterr()
        return value, " ".join((printed.err + printed.out).split())

    value, said = run(dry_run=True)
    assert len(value["advice"]["trials"]) == 5
    assert "precision='bf16': 4 min, 5.0 times as fast; the flow differs by 0.300 px" in said
    value, said = run()
    assert "raft_small on this GPU will take about 20 min for 30 frames. precision='fp16'" in said
    record = value["record"] if command == "flow" else Store("out.zarr").metadata["flow"]
    assert record["engine"]["precision"] == "fp32" and "tolerance" not in record["engine"]
    assert "will take" not in run()[1]
