"""One training step on a batch (`train_step`).

    for each scale:
        for each micro-batch: to the device -> autocast -> forward -> loss -> backward
        clip gradients -> optimiser step -> EMA

Before its first step in a stage, the loop calls `detect_probabilities` and
`agree_on_micro_batches`.
"""

from collections.abc import Callable
from contextlib import nullcontext
from copy import deepcopy
from dataclasses import replace
from functools import partial

import numpy as np
import torch
from torch import Tensor

from vsodpipe import models
from vsodpipe.models import frozen, outputs
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime import devices
from vsodpipe.stream.loader import Sample
from vsodpipe.train.inputs import stage_data as train_data
from vsodpipe.train.optimisation import micro_batches, multiscale
from vsodpipe.train.optimisation.state import TrainState
from vsodpipe.train.settings import Job, Position

TRIAL_STEPS = 3
"""Steps of a stage within which memory peaks, as the optimiser allocates its state. If one of them
runs out of memory, the batch norm statistics are restored before it is retried."""


def train_step(job: Job, state: TrainState, batch: Sample, position: Position) -> Tensor:
    """Train on `batch`, with one optimiser step per scale; return the loss of this rank.

    The mean over the ranks is the loss of the whole batch. Reading it waits for the GPU. Check it
    before saving the weights, which a NaN ruins.
    """
    _seed_step(job, state.stage, position)
    sizes = multiscale.choose_sizes(state.stage, position.epoch, position.step)
    local_term_count = micro_batches.count_loss_terms(job.model, state.stage, batch)
    # The mean over the ranks, because DDP also averages their gradients.
    (term_count,) = job.ranks.all_reduce_mean([local_term_count])
    losses = []
    for size in sizes:
        attempt = partial(_compute_gradients, job, state, batch, size, position.epoch, term_count)
        if job.ranks.world == 1:
            undo = _prepare_undo(job, state, position)
            losses += micro_batches.retry_until_it_fits(state, len(batch["key"]), attempt, undo)
        else:  # the other ranks wait for these gradients, so the step cannot be retried
            losses += attempt()
        state.optimizer_step()
    state.steps_since_start += 1
    if state.labels is not None:
        state.labels.commit(job.ranks)
    return torch.stack(losses).sum() / len(sizes)


def _compute_gradients(
    job: Job, state: TrainState, batch: Sample, size: tuple[int, int], epoch: int, term_count: float
) -> list[Tensor]:
    """Accumulate the gradients of `batch`, resized to `size`; return the micro-batches' losses.

    `term_count` is the number of terms that the loss of a rank's whole batch averages, usually its
    annotated frames. Each micro-batch's loss is weighted by its share, so the sum is that mean.
    """
    parts = micro_batches.split_batch(batch, state.accumulate)
    state.optimiser.zero_grad(set_to_none=True)
    losses = []
    for number, micro_batch in enumerate(parts, 1):
        part_term_count = micro_batches.count_loss_terms(job.model, state.stage, micro_batch)
        share = part_term_count / (term_count or 1)
        sample = train_data.move_to_device(micro_batch, state.device, job.model, state.stage.data)
        sample = multiscale.scale_batch(sample, size, state.stage)
        if state.labels is not None:  # earlier predictions replace the labels; see `a2s.relabel`
            sample = state.labels.apply(sample)
        with (
            state.no_sync_unless_last(is_last=number == len(parts)),
            state.blocks.enable() if state.is_checkpointing else nullcontext(),
            devices.convolution_precision(state.device, tf32=state.allows_tf32),
        ):
            loss = share * _compute_loss(job.model, state, sample, epoch)
            state.scaler.scale(loss).backward()
        losses.append(loss.detach())
    return losses


def _compute_loss(model: str, state: TrainState, sample: Sample, epoch: int) -> Tensor:
    """Run the network and return its loss, from the model's `objective` if it has one."""
    module = models.load(model)
    stage = state.stage
    if objective := getattr(module, "objective", None):
        with state.autocast:
            loss: Tensor = objective(state.forward, sample, stage, epoch)
        return loss
    if augment_batch := getattr(module, "augment_batch", None):
        sample = augment_batch(sample, stage)
    cached_features = frozen.select_features(sample)
    with state.autocast:
        output = state.forward(*(sample[key] for key in stage.data.inputs), **cached_features)
    if state.labels is not None and epoch >= state.labels.start:
        logits = outputs.extract_logits(output, len(sample["gt"]), state.returns_probabilities)
        state.labels.collect(sample, logits)
    sample = {**sample, "probabilities": state.returns_probabilities}
    return module.loss(output, sample, stage.loss_weights)


def _seed_step(job: Job, stage: Stage, position: Position) -> None:
    """Seed torch per step, so that resuming needs no saved random state."""
    sequence = np.random.SeedSequence([stage.seed, position.epoch, position.step, job.ranks.rank])
    torch.manual_seed(int(sequence.generate_state(1, np.uint64)[0]))


def _prepare_undo(job: Job, state: TrainState, position: Position) -> Callable[[], None]:
    """Return a function that reverts an attempt at this step, so that it can be repeated.

    The function resets gradients, collected labels and the seed; within `TRIAL_STEPS`, also the
    batch norm statistics.
    """
    is_trial = state.steps_since_start < TRIAL_STEPS
    buffers = [(buffer, buffer.clone()) for buffer in state.network.buffers()] if is_trial else []

    def undo() -> None:
        state.optimiser.zero_grad(set_to_none=True)
        for buffer, saved_buffer in buffers:
            buffer.detach().copy_(saved_buffer)
        if state.labels is not None:
            state.labels.discard()
        _seed_step(job, state.stage, position)

    return undo


def agree_on_micro_batches(job: Job, state: TrainState, batch: Sample, position: Position) -> None:
    """Choose gradient checkpointing and micro-batches that fit into the memory of every rank.

    Each rank tries a step without DDP, and reverts it. A single process adapts in `train_step`.
    """
    if job.ranks.world == 1:
        return
    stage = state.stage
    if not stage.sync_bn:  # with it, no rank can run the network alone
        size = multiscale.scale_size(stage.data.size, max(stage.scales))
        local_state = replace(state, forward=state.network)
        undo = _prepare_undo(job, state, position)
        # Reserve the two tensors per weight that the optimiser allocates in its first step.
        weights = [] if state.optimiser.state else list(state.network.parameters())
        reserved = [torch.empty_like(weight) for weight in 2 * weights if weight.requires_grad]
        attempt = partial(
            _compute_gradients, job, local_state, batch, size, position.epoch, term_count=1
        )
        micro_batches.retry_until_it_fits(local_state, len(batch["key"]), attempt, undo)
        del reserved
        undo()
        state.accumulate = local_state.accumulate
        state.is_checkpointing = local_state.is_checkpointing
    state.is_checkpointing = any(job.ranks.gather(state.is_checkpointing))
    state.accumulate = max(job.ranks.gather(state.accumulate))


def detect_probabilities(
    model: str, state: TrainState, batch: Sample, say: Callable[[str], None]
) -> None:
    """Set `state.returns_probabilities` if a user's network returns those instead of logits."""
    if not models.is_own(model) or hasattr(models.load(model), "objective"):
        return
    data = state.stage.data
    network = deepcopy(state.network)  # a call would update the batch norm statistics

    def probe() -> bool:
        micro_batch = micro_batches.split_batch(batch, state.accumulate)[0]
        return outputs.are_probabilities(
            network,
            lambda sample: network(*(sample[key] for key in data.inputs)),
            train_data.move_to_device(micro_batch, state.device, model, data),
            say,
        )

    state.returns_probabilities = micro_batches.retry_until_it_fits(
        state, len(batch["key"]), probe, undo=lambda: None
    )
