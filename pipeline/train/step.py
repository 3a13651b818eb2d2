"""One training step on a batch (`train_step`).

    for each scale of the recipe's `scales`:
        for each micro-batch: to the device -> autocast -> forward -> loss -> backward
        clip gradients -> optimiser step -> EMA

With --compile on CUDA, the published networks replay forward and backward; see `step_graphs`.
A step that runs out of memory is retried: without graphs, then with gradient checkpointing, then
with smaller micro-batches, whose gradients add up to those of the whole batch.
The first step in fp16 is retried until its gradients are finite, if need be in fp32.
Before its first step in a stage, the loop calls `detect_probabilities` and
`agree_on_micro_batches`.
"""

import math
from collections.abc import Callable
from contextlib import nullcontext
from copy import deepcopy
from dataclasses import replace
from functools import partial

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from vsodpipe import models
from vsodpipe.errors import UsageError, VsodpipeError, counted
from vsodpipe.models import frozen, layout, outputs
from vsodpipe.models.recipe import FLOW_FLAGS, Data, Stage
from vsodpipe.runtime import devices, torch_precision
from vsodpipe.runtime.devices import copy_to_device
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.stream import loader, transforms
from vsodpipe.stream.reading.readers import Sample
from vsodpipe.stream.transforms.clip_tensors import has_exact_values, resize_exactly
from vsodpipe.train import step_graphs
from vsodpipe.train.settings import Job, Position
from vsodpipe.train.state import MIN_LOSS_SCALE, TrainState

_BATCH_NORMS = (nn.BatchNorm1d, nn.BatchNorm2d, nn.BatchNorm3d, nn.SyncBatchNorm)
_SINGLE_VALUE_ERROR = "more than 1 value per channel"
"""Part of the error of a batch norm that gets a single pooled sample."""
TRIAL_STEPS = 3
"""Steps of a stage within which memory peaks, as the optimiser allocates its state. If one of them
runs out of memory, the batch norm statistics are restored before it is retried. CUDA graphs begin
after them."""


def train_step(job: Job, state: TrainState, batch: Sample, position: Position) -> Tensor:
    """Train on `batch`, with one optimiser step per scale; return the loss of this rank.

    The mean over the ranks is the loss of the whole batch. Reading it waits for the GPU. Check it
    before saving the weights, which a NaN ruins.
    """
    _seed_step(job, state.stage, position)
    sizes = choose_sizes(state.stage, position.epoch, position.step)
    local_term_count = count_loss_terms(job.model, state.stage, batch)
    # The mean over the ranks, because DDP also averages their gradients.
    (term_count,) = job.ranks.all_reduce_mean([local_term_count])
    losses = []
    for size in sizes:
        attempt = partial(_compute_gradients, job, state, batch, size, position.epoch, term_count)
        undo = _prepare_undo(job, state, position)
        if job.ranks.world == 1:  # other ranks would wait for the gradients of a failed attempt
            attempt = partial(retry_until_it_fits, state, len(batch["key"]), attempt, undo)
        if state.scaler.is_enabled() and state.is_fp16_usable is None:
            losses += _retry_until_finite(job, state, attempt, undo)
        else:
            losses += attempt()
        state.optimizer_step()
    state.steps_since_start += 1
    has_fitted = state.accumulate == 1 and not state.is_checkpointing
    if state.steps_since_start == TRIAL_STEPS and state.may_replay and has_fitted:
        state.graphs = step_graphs.StepGraphs(state.network)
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
    state.optimiser.zero_grad(set_to_none=True)
    if state.graphs is not None:
        return [_replay_gradients(job.model, state, state.graphs, batch, size, epoch)]
    parts = split_batch(batch, state.accumulate)
    losses = []
    for number, micro_batch in enumerate(parts, 1):
        part_term_count = count_loss_terms(job.model, state.stage, micro_batch)
        share = part_term_count / (term_count or 1)
        sample = move_to_device(micro_batch, state.device, job.model, state.stage.data)
        sample = scale_batch(sample, size, state.stage)
        if state.labels is not None:  # earlier predictions replace the labels; see `a2s.relabel`
            sample = state.labels.apply(sample)
        with (
            state.no_sync_unless_last(is_last=number == len(parts)),
            state.blocks.enable() if state.is_checkpointing else nullcontext(),
            torch_precision.convolution_precision(state.device, tf32=state.allows_tf32),
        ):
            loss = share * _compute_loss(job.model, state, sample, epoch)
            state.scaler.scale(loss).backward()
        losses.append(loss.detach())
    return losses


def _replay_gradients(
    model: str,
    state: TrainState,
    graphs: step_graphs.StepGraphs,
    batch: Sample,
    size: tuple[int, int],
    epoch: int,
) -> Tensor:
    """Compute the gradients of the whole `batch` with a CUDA graph; return the loss."""

    def backpropagate(inputs: Sample) -> Tensor:
        with torch_precision.convolution_precision(state.device, tf32=state.allows_tf32):
            loss = _compute_loss(model, state, inputs, epoch)
            loss.backward()
        return loss.detach()

    data = state.stage.data
    sample = move_to_device(batch, state.device, model, data, graphs.copy_stream)
    sample = scale_batch(sample, size, state.stage)
    keys = (*data.inputs, *data.aux_inputs, "gt", "valid")
    return graphs.run(backpropagate, {key: sample[key] for key in keys})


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


def move_to_device(
    batch: Sample,
    device: torch.device,
    model: str,
    data: Data,
    stream: torch.cuda.Stream | None = None,
) -> Sample:
    """Move the batch to `device`, with float images, as network `model` expects it.

    The added key `annotated` has the indices of the frames with a mask. They are found on the CPU,
    because `nonzero` on a GPU would block. The key `flipped` stays on the CPU. On a `stream` of
    their own, the copies run beside the work that the GPU still has.
    """
    on_host = {k: v for k, v in batch.items() if torch.is_tensor(v) and k != "flipped"}
    with nullcontext() if stream is None else torch.cuda.stream(stream):
        tensors = {key: copy_to_device(value, device) for key, value in on_host.items()}
    if stream is not None:
        computing_stream = torch.cuda.current_stream(device)
        computing_stream.wait_stream(stream)
        for tensor in tensors.values():  # or the next copy could reuse their memory too early
            tensor.record_stream(computing_stream)
    tensors |= {key: value.float() for key, value in frozen.select_features(tensors).items()}
    inputs = layout.lay_out_inputs(model, transforms.to_float(tensors, data))
    # (B, T, ...) -> (B*T, ...) if the network takes single frames
    sample = loader.to_network_input(model, {**batch, **inputs})
    annotated_indices = batch["valid"].flatten().nonzero()[:, 0]
    return {**sample, "annotated": copy_to_device(annotated_indices, device)}


def choose_sizes(stage: Stage, epoch: int, step: int) -> list[tuple[int, int]]:
    """Return the sizes (H, W) of a step: all scales under the rule "each", else a random one.

    Each size gets its own optimiser step.
    """
    sizes = [scale_size(stage.data.size, scale) for scale in stage.scales]
    if stage.scale_rule == "each":
        return sizes
    # a separate random stream from that of the samples, and the same on every rank
    rng = np.random.default_rng([stage.seed, epoch, step, 2])
    return [sizes[int(rng.integers(len(sizes)))]]


def scale_size(size: tuple[int, int], scale: float) -> tuple[int, int]:
    """Return (H, W) times `scale`, rounded to multiples of 32 unless `scale` is 1."""
    if scale == 1:
        return size
    height, width = (max(1, round(side * scale / 32)) * 32 for side in size)
    return height, width


def scale_batch(sample: Sample, size: tuple[int, int], stage: Stage) -> Sample:
    """Scale a batch by the ratio of `size`, from `choose_sizes`, to the recipe's size.

    Usually the result has exactly `size`. If the user's transform has cropped the batch, the crop
    is scaled by that ratio instead.
    """
    if size == stage.data.size:
        return sample
    loaded_size = sample["img"].shape[-2:]
    if loaded_size != stage.data.size:
        size = scale_size(loaded_size, max(size) / max(stage.data.size))
    return resize_batch(sample, size, stage)


def resize_batch(sample: Sample, size: tuple[int, int], stage: Stage) -> Sample:
    """Return the batch with all images (..., C, H, W) resized to `size`; vectors are scaled."""
    mode = "bicubic" if stage.scale_filter == "bicubic" else "bilinear"
    is_aligned = stage.scale_filter == "aligned"
    resized_arrays = {}
    for key in ({*stage.data.inputs, *stage.data.aux_inputs, "gt"} - {*FLOW_FLAGS}) & sample.keys():
        shape = sample[key].shape
        if shape[-2:] != size:
            images = sample[key].flatten(0, -4)  # (N, C, H, W)
            if has_exact_values(images) or key == "ignore":  # labels must not be blended
                images = resize_exactly(images, size)
            else:
                images = F.interpolate(images, size, mode=mode, align_corners=is_aligned)
            if shape[-3] == 2:  # flow vectors, whose unit is pixels
                u, v = images.unbind(1)
                images = torch.stack((u * size[1] / shape[-1], v * size[0] / shape[-2]), 1)
            resized_arrays[key] = images.view(*shape[:-2], *size)
    return {**sample, **resized_arrays}


def _compute_micro_batch_size(batch_size: int, accumulate: int) -> int:
    """Return the size of a micro-batch if a batch is split into `accumulate` parts."""
    return math.ceil(batch_size / accumulate)


def split_batch(batch: Sample, count: int) -> list[Sample]:
    """Split `batch` into up to `count` micro-batches."""
    total = len(batch["key"])
    size = _compute_micro_batch_size(total, min(count, total))
    return [
        {key: value[first : first + size] for key, value in batch.items()}
        for first in range(0, total, size)
    ]


def count_loss_terms(model: str, stage: Stage, batch: Sample) -> int:
    """Return how many terms the loss of `batch` averages, by which micro-batches are weighted.

    These are the annotated frames, or all samples if the network trains without labels or has its
    own `objective`. The network's module may override this with its own `count_loss_terms`.
    """
    module = models.load(model)
    if custom_counter := getattr(module, "count_loss_terms", None):
        return int(custom_counter(batch))
    if stage.data.labels and not hasattr(module, "objective"):
        return int(batch["valid"].sum())
    return len(batch["key"])


def retry_until_it_fits[T](
    state: TrainState, batch_size: int, attempt: Callable[[], T], undo: Callable[[], None]
) -> T:
    """Return `attempt()`. If memory runs out, make `state` use less memory, and try again.

    `batch_size` is the batch size of this rank. `undo` is called after each failure. Raises
    VsodpipeError if a single sample does not fit.
    """
    while True:
        try:
            return attempt()
        except (RuntimeError, MemoryError) as error:
            if not devices.is_out_of_memory(error):
                raise
            can_shrink = state.graphs is not None or state.can_start_checkpointing
            if state.accumulate >= batch_size and not can_shrink:
                reason = f"even with one sample at a time{devices.quote_ambiguous_error(error)}"
                raise _explain_too_large(state, reason) from error
        except ValueError as error:
            is_single = _compute_micro_batch_size(batch_size, state.accumulate) == 1
            has_split_further = state.accumulate != state.stage.accumulate
            if _SINGLE_VALUE_ERROR not in str(error):
                raise
            if not has_split_further:
                if not is_single:  # the network itself has taken the batch apart
                    raise
                raise _explain_single_sample(state.stage) from error
            reason = "with two samples at a time, and its batch norm cannot train on one"
            raise _explain_too_large(state, reason) from error
        # Outside of `except`, because the error's traceback keeps the activations alive.
        undo()
        if state.graphs is not None:
            state.graphs.release()
            state.graphs = None
        elif state.can_start_checkpointing:
            state.is_checkpointing = True
        else:
            state.accumulate = min(2 * state.accumulate, batch_size)
        devices.free_cache(str(state.device))
        devices.reset_peak_memory(state.device)


def _retry_until_finite(
    job: Job, state: TrainState, attempt: Callable[[], list[Tensor]], undo: Callable[[], None]
) -> list[Tensor]:
    """Return the losses of `attempt()` at a loss scale at which fp16 gives finite gradients.

    The scaler would skip the step instead, and on some GPUs every step. If no scale helps, the
    precision `auto` changes to fp32, and `fp16` raises VsodpipeError.
    """
    while True:
        losses = attempt()
        if not all(job.ranks.gather(math.isfinite(sum(losses)))):
            break
        if state.has_finite_gradients():  # the same on all ranks, as DDP has averaged them
            state.is_fp16_usable = True
            return losses
        scale = state.scaler.get_scale() / 2
        if scale < MIN_LOSS_SCALE:
            break
        undo()
        state.scaler.update(scale)
    if state.stage.precision != "auto":
        raise VsodpipeError(
            f"{describe_fp16_failure(state)}. Start a new run with "
            f"{spell_options(set='precision=fp32')}."
        )
    undo()
    state.abandon_fp16()
    return attempt()


def describe_fp16_failure(state: TrainState) -> str:
    """Return why a stage cannot train in fp16."""
    return (
        f"stage {state.stage.name}: the first step in fp16 gives NaN or infinity on {state.device}"
    )


def _explain_single_sample(stage: Stage) -> UsageError:
    """Return the error for a recipe that gives batch norm one pooled sample at a time."""
    shares = ["ranks"] if stage.batch > stage.accumulate else []
    if stage.accumulate > 1:
        shares.append("micro-batches")
    cause = f"is divided among the {' and '.join(shares)}" if shares else "is too small"
    return UsageError(
        f"stage {stage.name}: its batch norm cannot train on one sample at a time, and the batch "
        f"of {stage.batch} {cause}. Start a new run with "
        f"{spell_options(set=f'batch={2 * stage.batch}')}"
    )


def _explain_too_large(state: TrainState, reason: str) -> VsodpipeError:
    """Return the error for a step that smaller micro-batches do not make fit."""
    data = state.stage.data
    # two thirds, as a multiple of 32
    height, width = (max(32, side * 2 // 3 // 32 * 32) for side in data.size)
    shorter = ", shorter clips (data.clip)" if data.clip > 1 else ""
    return VsodpipeError(
        f"stage {state.stage.name}: out of memory on {state.device} {reason}, so a higher "
        "accumulate does not help. Use smaller frames "
        f"({spell_options(set=f'data.size=[{height},{width}]')}){shorter}, or a device with more "
        "free memory."
    )


def describe_checkpointing(state: TrainState) -> str:
    """Return a note that a stage has turned gradient checkpointing on."""
    return (
        f"stage {state.stage.name}: memory is short on {state.device}; continuing with gradient "
        "checkpointing, which is slower and does not change the result."
    )


def describe_dropped_graphs(state: TrainState) -> str:
    """Return a note that a stage has given its CUDA graphs up."""
    return (
        f"stage {state.stage.name}: memory is short on {state.device}; continuing without CUDA "
        "graphs, which is slower and does not change the result."
    )


def describe_fallback(state: TrainState, batch_size: int) -> str:
    """Return a warning on how the steps of a stage run after it ran out of memory."""
    size = _compute_micro_batch_size(batch_size, state.accumulate)
    has_norm = any(
        isinstance(module, _BATCH_NORMS) and module.training for module in state.network.modules()
    )
    return (
        f"stage {state.stage.name}: out of memory on {state.device}; continuing with micro-batches "
        f"of {counted(size, 'sample')} (accumulate={state.accumulate}). The batch size stays "
        f"{state.stage.batch}{'; batch norm sees one micro-batch at a time' if has_norm else ''}."
    )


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
        size = scale_size(stage.data.size, max(stage.scales))
        local_state = replace(state, forward=state.network)
        undo = _prepare_undo(job, state, position)
        # Reserve the two tensors per weight that the optimiser allocates in its first step.
        weights = [] if state.optimiser.state else list(state.network.parameters())
        reserved = [torch.empty_like(weight) for weight in 2 * weights if weight.requires_grad]
        attempt = partial(
            _compute_gradients, job, local_state, batch, size, position.epoch, term_count=1
        )
        retry_until_it_fits(local_state, len(batch["key"]), attempt, undo)
        del reserved
        undo()
        state.accumulate = local_state.accumulate
        state.is_checkpointing = local_state.is_checkpointing
    state.is_checkpointing = any(job.ranks.gather(state.is_checkpointing))
    state.accumulate = max(job.ranks.gather(state.accumulate))
    devices.reset_peak_memory(state.device)  # the trial may have had larger micro-batches


def detect_probabilities(
    model: str, state: TrainState, batch: Sample, say: Callable[[str], None]
) -> None:
    """Set `state.returns_probabilities` if a user's network returns those instead of logits."""
    if not models.is_own(model) or hasattr(models.load(model), "objective"):
        return
    data = state.stage.data
    network = deepcopy(state.network)  # a call would update the batch norm statistics

    def probe() -> bool:
        micro_batch = split_batch(batch, state.accumulate)[0]
        return outputs.are_probabilities(
            network,
            lambda sample: network(*(sample[key] for key in data.inputs)),
            move_to_device(micro_batch, state.device, model, data),
            say,
        )

    state.returns_probabilities = retry_until_it_fits(
        state, len(batch["key"]), probe, undo=lambda: None
    )
