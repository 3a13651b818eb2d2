"""One training step, and the state that it changes."""

from contextlib import ExitStack
from copy import deepcopy
from dataclasses import replace
from types import SimpleNamespace

import pytest
import torch
import torch.nn.functional as F
from torch import nn

from vsodpipe import models
from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.models import contract, recipe
from vsodpipe.train import checks, step
from vsodpipe.train import state as train_state
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.settings import Position
from vsodpipe.train.state import CheckpointedBlocks
from vsodpipe.train.step import move_to_device

JOB = SimpleNamespace(model="Noisy", ranks=Distributed())


class Noisy(nn.Module):
    """Has statistics and random numbers, and memory for `fits` samples."""

    fits = 4

    def __init__(self):
        super().__init__()
        self.body = nn.Sequential(nn.BatchNorm2d(3), nn.Dropout(), nn.Conv2d(3, 1, 1))

    def forward(self, img):
        logits = self.body(img)
        if len(img) > self.fits:
            raise MemoryError
        return logits


@pytest.fixture(autouse=True)
def own_network():
    models.register("Noisy", contract.wrap_class(Noisy))


@pytest.fixture
def batch():
    return {
        "img": torch.rand(4, 3, 32, 32),
        "gt": torch.rand(4, 1, 32, 32).round(),
        "valid": torch.ones(4, dtype=torch.bool),
        "flipped": torch.zeros(4, dtype=torch.bool),
        "key": [("set", "video", frame) for frame in "abcd"],
    }


def make_state(*changes, **attributes):
    torch.manual_seed(0)
    network = Noisy()
    vars(network).update(attributes)
    stage = recipe.override(models.stages("Noisy")["train"], ["data.size=[32,32]", *changes])
    return train_state.create_state(network, stage, "cpu", Distributed())


def record_outputs(state):
    outputs = []
    state.network.register_forward_hook(lambda _, inputs, output: outputs.append(output))
    return outputs


def assert_same_weights(*networks):
    torch.testing.assert_close(*(network.state_dict() for network in networks), rtol=0, atol=0)


def test_each_scale_takes_a_step_and_the_loss_is_their_mean(batch):
    state = make_state("scales=[1.0,2.0]", "ema=0.5")
    outputs = record_outputs(state)
    loss = step.train_step(JOB, state, batch, Position())
    masks = batch["gt"], F.interpolate(batch["gt"], 64, mode="bilinear")
    assert loss.allclose(
        sum(map(F.binary_cross_entropy_with_logits, outputs, masks, strict=True)) / 2
    )
    assert (state.ema_updates, state.steps_since_start) == (2, 1)
    assert state.ema_network.body[0].running_mean.equal(state.network.body[0].running_mean)


@pytest.mark.parametrize("scale, size", [(1, (20, 500)), (0.5, (32, 256)), (3, (64, 1504))])
def test_scaled_sizes_are_multiples_of_32(scale, size):
    assert step.scale_size((20, 500), scale) == size


def test_a_crop_is_scaled_by_the_ratio_of_its_step_and_labels_stay_exact():
    stage = make_state("data.size=[96,128]", 'data.aux_inputs=["object_ids","ignore"]').stage
    labels = torch.randint(2, (2, 1, 32, 64))
    crop = {"img": torch.rand(2, 3, 32, 64), "object_ids": 7 * labels, "ignore": labels.float()}
    scaled = step.scale_batch(crop, (192, 256), stage)
    torch.testing.assert_close(
        scaled["img"], F.interpolate(crop["img"], (64, 128), mode="bilinear")
    )
    for key in ("object_ids", "ignore"):
        assert scaled[key].equal(crop[key].repeat_interleave(2, -1).repeat_interleave(2, -2))


@pytest.mark.parametrize(("epoch", "count"), [(1, 0), (2, 4)])
def test_labels_are_refined_from_their_epoch_on(batch, epoch, count):
    state = make_state("relabel_from=2")
    step.train_step(JOB, state, batch, Position(epoch=epoch))
    assert len(state.labels) == count


@pytest.mark.parametrize("are_probabilities", [False, True])
def test_the_loss_knows_probabilities_from_logits(batch, are_probabilities):
    state = make_state()
    state.network.body.append(nn.Sigmoid() if are_probabilities else nn.Identity())
    before = deepcopy(state.network)
    step.detect_probabilities("Noisy", state, batch, print)
    assert_same_weights(state.network, before)
    outputs = record_outputs(state)
    loss = step.train_step(JOB, state, batch, Position())
    saliency = outputs[0] if are_probabilities else outputs[0].sigmoid()
    assert loss.allclose(F.binary_cross_entropy(saliency, batch["gt"]), atol=1e-4)


def test_a_frozen_encoder_keeps_its_weights_and_statistics(batch, monkeypatch):
    monkeypatch.setattr(Noisy, "frozen_encoder", "encoder", raising=False)
    monkeypatch.setattr(Noisy, "encoder", property(lambda self: self.body[0]), raising=False)
    state = make_state()
    before = deepcopy(state.network)
    step.train_step(JOB, state, batch, Position())
    assert_same_weights(state.network.encoder, before.encoder)
    assert not state.network.body[2].weight.equal(before.body[2].weight)


def test_the_loss_takes_the_augmented_batch(batch):
    inverted = {**batch, "gt": 1 - batch["gt"]}
    expected = step.train_step(JOB, make_state(), inverted, Position())
    models.load("Noisy").augment_batch = lambda sample, stage: inverted
    assert step.train_step(JOB, make_state(), batch, Position()) == expected


def test_a_batch_on_the_device_has_floats_and_lists_its_annotated_frames(batch):
    batch |= {"img": torch.full((4, 3, 2, 2), 51).byte(), "features": torch.ones(4, 1).half()}
    batch["valid"][1] = False
    sample = move_to_device(batch, torch.device("cpu"), "Noisy", recipe.Data())
    assert sample["img"].eq(0.2).all() and sample["features"].dtype == torch.float32
    assert sample["annotated"].tolist() == [0, 2, 3]


@pytest.mark.parametrize("fits", [2, 1])
def test_a_retried_step_equals_one_with_micro_batches(batch, fits):
    retried, planned = make_state(fits=fits), make_state(f"accumulate={4 // fits}")
    losses = [step.train_step(JOB, state, batch, Position()) for state in (retried, planned)]
    assert losses[0] == losses[1] and retried.accumulate == planned.accumulate
    assert_same_weights(retried.network, planned.network)


@pytest.mark.parametrize("steps, counted", [(step.TRIAL_STEPS - 1, 2), (step.TRIAL_STEPS, 3)])
def test_only_the_first_steps_undo_their_statistics(batch, steps, counted):
    state = make_state(fits=2)
    state.steps_since_start = steps
    step.train_step(JOB, state, batch, Position())
    assert state.network.body[0].num_batches_tracked == counted


@pytest.mark.parametrize("fits, other, agreed", [(2, 0, (True, 2)), (4, 4, (True, 4))])
def test_ranks_agree_on_micro_batches_and_undo_the_trial(batch, fits, other, agreed):
    ranks = SimpleNamespace(rank=0, world=2, gather=lambda own: [own, other])
    state = make_state("relabel_from=0", "scales=[1.0,2.0]", fits=fits, checkpoint_blocks="body")
    outputs = record_outputs(state)
    state.forward = None  # DDP would wait for the other ranks
    job = SimpleNamespace(model="Noisy", ranks=ranks)
    step.agree_on_micro_batches(job, state, batch, Position())
    assert (state.is_checkpointing, state.accumulate) == agreed and outputs[0].shape[-1] == 64
    state.labels.commit(Distributed())
    assert not state.labels and all(weight.grad is None for weight in state.network.parameters())
    assert_same_weights(state.network, make_state().network)


@pytest.mark.parametrize(
    "accumulate, shape, error",
    [(1, (1, 3), ValueError), (2, (3,), ValueError), (2, (1, 3), VsodpipeError)],
)
def test_batch_norm_on_one_sample_is_blamed_on_memory_only_after_a_retry(accumulate, shape, error):
    state = make_state()
    state.accumulate = accumulate
    norm = nn.BatchNorm1d(3)
    with pytest.raises(error):
        step.retry_until_it_fits(state, 2, lambda: norm(torch.ones(shape)), print)


def test_checkpointing_runs_a_block_twice_and_restores_its_method(batch):
    network = make_state(checkpoint_blocks="body.*").network
    calls = []
    network.body[1].forward = own = lambda x: calls.append(x) or x.tanh()
    with CheckpointedBlocks(network).enable():
        network(batch["img"]).sum().backward()
    assert len(calls) == 2 and network.body[0].num_batches_tracked == 1
    assert network.body[1].forward is own and "forward" not in vars(network.body[0])


def test_a_loaded_state_goes_on_like_the_saved_one(batch):
    saved, loaded = states = [make_state("ema=0.9", "relabel_from=0") for _ in range(2)]
    for state in states:
        state.scaler = torch.amp.GradScaler("cpu", 4, growth_interval=1)
    saved.best_metric, saved.accumulate, saved.is_checkpointing = 0.5, 2, True
    step.train_step(JOB, saved, batch, Position())
    loaded.ema_network.load_state_dict(saved.eval_network.state_dict())
    loaded.load_state_dict(deepcopy(saved.state_dict()))
    assert (loaded.best_metric, loaded.is_checkpointing, loaded.scaler.get_scale()) == (
        0.5,
        True,
        8,
    )
    for state in states:
        step.train_step(JOB, state, batch, Position(step=1))
    assert_same_weights(saved.eval_network, loaded.eval_network)


@pytest.mark.parametrize(("has_bf16", "other_has"), [(False, True), (True, True), (True, False)])
def test_gpus_take_bf16_if_all_have_it_or_else_scaled_fp16(monkeypatch, has_bf16, other_has):
    with pytest.raises(UsageError, match="fp16 needs CUDA"):
        make_state("precision=fp16")
    monkeypatch.setattr(
        torch.cuda, "is_bf16_supported", lambda including_emulation: has_bf16 or including_emulation
    )
    monkeypatch.setattr(torch, "autocast", lambda device, dtype, **_: dtype)
    monkeypatch.setattr(torch.amp, "GradScaler", lambda device, enabled: enabled)
    expected = (torch.bfloat16, False) if has_bf16 and other_has else (torch.float16, True)
    ranks = SimpleNamespace(gather=lambda value: [value, other_has])
    assert train_state._set_up_precision("auto", torch.device("cuda"), ranks) == expected


def test_the_state_of_ranks_on_gpus_has_ddp_and_synchronised_batch_norm(monkeypatch):
    stage = make_state("sync_bn=true", "find_unused_parameters=true", "precision=fp32").stage
    monkeypatch.setattr(Noisy, "to", lambda network, device: network)
    monkeypatch.setattr(train_state, "DistributedDataParallel", lambda network, **options: options)
    state = train_state.create_state(Noisy().eval(), stage, "cuda:1", Distributed(1, 2))
    assert isinstance(state.network.body[0], nn.SyncBatchNorm) and state.network.training
    assert state.forward == {"device_ids": [torch.device("cuda:1")], "find_unused_parameters": True}


def make_fp16_state(loss_factor=1.0, max_scale=torch.inf):
    """Return a state with a scaler, whose gradients overflow above `max_scale` while that is on."""
    state = make_state()
    state.scaler = torch.amp.GradScaler("cpu")
    state.autocast = ExitStack()  # counts as mixed precision

    def corrupt(module, inputs, logits):
        if not state.is_mixed_precision:
            return logits
        if state.scaler.get_scale() > max_scale:
            logits.register_hook(lambda gradient: gradient * torch.inf)
        return logits * loss_factor

    state.network.register_forward_hook(corrupt)
    return state


@pytest.mark.parametrize(
    ("fault", "scale"),
    [({"max_scale": 600}, 512), ({"max_scale": 0}, 1), ({"loss_factor": torch.nan}, 1)],
)
def test_the_first_step_in_fp16_is_never_skipped(batch, fault, scale):
    state = make_fp16_state(**fault)
    reference = make_state()
    losses = [step.train_step(JOB, each, batch, Position()) for each in (state, reference)]
    assert losses[0] == losses[1]
    assert_same_weights(state.network, reference.network)
    resumed = make_fp16_state()
    resumed.load_state_dict(state.state_dict())
    for each in (state, resumed):
        assert each.scaler.get_scale() == scale
        assert each.is_mixed_precision == each.is_fp16_usable == (scale > 1)


def test_fp16_that_the_user_chose_is_not_replaced(batch):
    state = make_fp16_state(max_scale=0)
    state.stage = replace(state.stage, precision="fp16")
    with pytest.raises(VsodpipeError, match="first step in fp16.*precision=fp32"):
        step.train_step(JOB, state, batch, Position())


def test_steps_that_are_skipped_later_stop_the_run(batch):
    state = make_fp16_state(max_scale=0)
    state.is_fp16_usable = True
    state.scaler = torch.amp.GradScaler("cpu", train_state.MIN_LOSS_SCALE)
    job = SimpleNamespace(run="run")
    checks.check_weights(job, state)
    step.train_step(JOB, state, batch, Position())
    with pytest.raises(VsodpipeError, match="steps are skipped.*precision=fp32"):
        checks.check_weights(job, state)
    healthy = make_fp16_state()
    healthy.scaler = state.scaler
    step.train_step(JOB, healthy, batch, Position())
    checks.check_weights(job, healthy)  # a small scale alone skips nothing


def test_the_peak_memory_forgets_failed_attempts(batch, monkeypatch):
    state = make_state(fits=1)
    sizes = []
    state.network.register_forward_pre_hook(lambda _, inputs: sizes.append(len(inputs[0])))
    monkeypatch.setattr(step.devices, "reset_peak_memory", lambda _: sizes.clear())
    step.train_step(JOB, state, batch, Position())
    assert sizes == [1] * 4
