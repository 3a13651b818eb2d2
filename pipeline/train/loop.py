"""The training loop. Stages run in order, each starting from the weights of the previous one.

    data -> autocast -> loss -> backward -> clip -> step -> schedule -> log

`checkpoints/last.pt` has everything needed to resume. Samples and random numbers depend only on
seed, epoch and step, so a resumed run gives the same result, with any number of workers.
"""

import json
import math
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, nullcontext
from copy import deepcopy
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import IO, Any

import numpy as np
import torch
from torch import Tensor, nn

from vsodpipe import models
from vsodpipe.errors import VsodpipeError, few, shell
from vsodpipe.io.files import write_bytes
from vsodpipe.models import checkpoint, frozen, outputs, recipe, trained
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime import devices
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.signals import stopping
from vsodpipe.stream.loader import Clips, Sample, StreamState, loader
from vsodpipe.train import data as train_data
from vsodpipe.train import (
    distributed,
    initial_weights,
    loggers,
    micro_batches,
    multiscale,
    optimisers,
    run_folder,
    stores,
    validate,
)
from vsodpipe.train import state as train_state
from vsodpipe.train.run_folder import Job, Position
from vsodpipe.train.state import TrainState
from vsodpipe.train.throughput import Throughput

SAVE_SECONDS = 300.0
"""Maximum time between two saves of last.pt."""
TRIAL_STEPS = 3
"""Steps of a stage within which memory peaks, as the optimiser allocates its state. If one of them
runs out of memory, the statistics of batch norm are restored before it is made again."""


def train(job: Job, reporter: Reporter, *, resume: bool = False) -> Path:
    """Run the stages of `job`; return the last checkpoint.

    With `resume`, continue from `checkpoints/last.pt`. Raises UsageError if the run folder exists
    or is in use, and VsodpipeError if the loss becomes NaN or infinite. A new run that fails before
    its first step leaves no files.
    """
    if not resume:
        run_folder.check_new(job.run)
        initial_weights.check(job)
    loggers.check(job.logs)
    read = [train_data.as_read(job.model, stage) for stage in job.stages]
    feeds = [train_data.stage_data(s, job.source, strict=job.strict_data) for s in read]
    train_data.check_current(job.source, feeds)
    saved = checkpoint.read(job.last, job.model) if resume else None
    position = Position(**saved.training["position"]) if saved else Position()
    if saved is not None:
        run_folder.check_recipe(job, saved, reporter)
        if position.stage >= len(job.stages):
            if changed := run_folder.find_changed_data(job, feeds, saved.provenance):
                reporter.warn(f"frames or masks of {few(changed)} have changed since this run.")
            reporter.say(f"{job.run} is finished. To train again, choose another run folder.")
            return job.last
    clips = [
        _open_clips(job, number, stage, data, saved, reporter)
        for number, (stage, data) in enumerate(zip(read, feeds, strict=True))
    ]
    if saved is not None:
        run_folder.check_unchanged(job, feeds, clips, saved.provenance)
        reporter.say(
            f"{job.run}: continuing stage {job.stages[position.stage].name} at epoch "
            f"{position.epoch + 1}, step {position.step + 1}"
        )
    # before anything is written, so that missing weights leave no files
    state = _begin(job, position, saved)
    if saved is not None and "stream" in saved.training:  # raises if the sample order differs
        clips[position.stage].resume(StreamState(**saved.training["stream"]))
    origin = saved.provenance if saved else run_folder.provenance(job, feeds, clips)
    logs: list[loggers.Logger] = []
    runs: list[_Run] = []
    steps = [part.steps() * stage.epochs for stage, part in zip(job.stages, clips, strict=True)]
    for number, (stage, data, part) in enumerate(zip(job.stages, feeds, clips, strict=True)):
        earlier, later = sum(steps[:number]), sum(steps[number + 1 :])
        runs.append(_Run(job, data, part, origin, reporter, logs, earlier, stage, later))
    with ExitStack() as stack:
        stack.enter_context(run_folder.held(job))
        if job.ranks.is_main and not resume:
            # save before the first step, so that a run killed there can be resumed
            run_folder.check_new(job.run)  # again, now that the folder is locked
            _save(runs[0], Position(), state)
            run_folder.start(job, origin)
        job.ranks.wait()
        if job.ranks.is_main:
            config = {stage.name: recipe.to_dict(stage) for stage in job.stages}
            logs += stack.enter_context(loggers.opened(job.logs, job.run, config))
            if resume:
                run_folder.cut_events(job.run, [stage.name for stage in job.stages], position)
        try:
            _run_stages(runs, position, state)
        except Exception as error:
            lost = isinstance(error, RuntimeError) and distributed.lost(error)
            if job.ranks.is_main and not (resume or lost):
                run_folder.remove_unless_begun(job.run)
            raise
    return job.last


@dataclass(frozen=True)
class _Run:
    """Everything a running stage needs."""

    job: Job
    data: train_data.StageData
    clips: Clips
    origin: dict[str, Any]
    reporter: Reporter
    logs: list[loggers.Logger]
    first_step: int
    """Total steps of earlier stages, for continuous curves."""
    stage: Stage
    later_steps: int
    """Total steps of the stages that follow."""


def _open_clips(
    job: Job,
    number: int,
    stage: Stage,
    data: train_data.StageData,
    saved: checkpoint.Checkpoint | None,
    reporter: Reporter,
) -> Clips:
    """Return the training samples of stage `number`; its stores are packed first if need be."""
    began_with_files = saved.provenance.get("stages_from_files", ()) if saved else ()
    return train_data.clips(
        stage,
        data,
        job,
        job.ranks,
        reporter,
        encoder=initial_weights.build_encoder(job, number, saved) if stage.data.features else None,
        avoid_stores=stage.name in began_with_files,
    )


def _begin(job: Job, position: Position, saved: checkpoint.Checkpoint | None) -> TrainState:
    """Return the training state at `position`: new, within a stage, or between two stages."""
    if saved is None:
        return _start(job, 0, initial_weights.begin(job, 0, None))
    if saved.stage.name != job.stages[position.stage].name:
        network = initial_weights.begin(job, position.stage, saved.state_dict)
        return _start(job, position.stage, network)
    state = _start(job, position.stage, initial_weights.resumed(job, position.stage, saved))
    state.restore(saved.training)
    return state


def _start(job: Job, number: int, network: nn.Module) -> TrainState:
    stage = job.stages[number]
    devices.use_threads(stage.batch * stage.data.clip * math.prod(stage.data.size))
    return train_state.start(network, stage, job.device, job.ranks, compiled=job.compiled)


def _run_stages(runs: Sequence[_Run], position: Position, state: TrainState) -> None:
    """Run the stages from `position` on, for which `state` is ready."""
    for number, run in enumerate(runs[position.stage :], position.stage):
        job = run.job
        if number > position.stage:
            job.ranks.wait()  # until the checkpoints of earlier stages are written
            network = initial_weights.begin(job, number, state.delivered.state_dict())
            position, state = Position(number), _start(job, number, network)
        lines = train_data.describe(run.stage, run.data)
        for line in (*lines, *stores.describe_readers(run.stage, run.clips.readers)):
            run.reporter.say(line)
        train_data.tell_masks(run.stage, run.clips, run.data, run.reporter)
        _run_stage(run, position, state)


def _run_stage(run: _Run, position: Position, state: TrainState) -> None:
    job, stage, steps = run.job, state.stage, run.clips.steps()
    total, start_at = steps * stage.epochs, position.epoch * steps + position.step
    pictures = validate.fixed_samples(job, stage, run.data, run.reporter) if run.logs else []
    throughput, saved_at = Throughput(stage.batch, state.device), time.monotonic()
    with (
        run.reporter.task(f"train {job.model} {stage.name}", total, "step", start_at) as counter,
        open(job.events, "a", encoding="utf-8") as events,
        stopping(run.reporter.say) as stop,
    ):
        # keeps the batch alive while it is copied to the GPU
        unsettled: list[tuple[Position, Sample, Tensor, dict[str, float]]] = []

        def settle() -> None:
            """Check and log the loss of the last step, which waits for the GPU."""
            while unsettled:
                place, batch, value, figures = unsettled.pop()
                (loss,) = job.ranks.mean([float(value)])
                _check_loss(job, state, batch, place, loss)
                row = {"loss": loss, **figures}
                _write(events, stage, place.epoch, place.step, row)
                for log in run.logs:
                    log.numbers(run.first_step + place.epoch * steps + place.step, row)
                note = f"loss {loss:.3f}, lr {row['lr']:.2g}, {throughput.describe()}"
                counter.advance(note=note)
                if forecast := throughput.forecast(total - counter.done, run.later_steps):
                    run.reporter.say(f"stage {stage.name}: {forecast}")

        for epoch in range(position.epoch, stage.epochs):
            start = position.step if epoch == position.epoch else 0
            batches = throughput.waiting(loader(run.clips, epoch, start, job.workers))
            for step, batch in enumerate(batches, start):
                at, place = epoch * steps + step, Position(position.stage, epoch, step)
                rate = optimisers.rate_of(stage.optim, at, total, epoch)
                optimisers.set_rate(state.optimiser, rate, epoch)
                accumulate = state.accumulate
                if at == start_at:
                    _examine(run, state, batch)
                    _rehearse(job, state, batch, place)
                loss = _step(job, state, batch, place)
                settle()  # of the previous step, while the GPU computes this one
                if state.accumulate != accumulate:
                    run.reporter.warn(micro_batches.describe(state, len(batch["key"])))
                    run_folder.note_accumulate(job, stage, state.accumulate)
                figures = {"lr": rate, **throughput.step()}
                if state.accumulate != stage.accumulate:
                    figures["accumulate"] = state.accumulate
                unsettled.append((place, batch, loss, figures))
                saved_below = step + 1 == steps and not _due(run, epoch)
                late = time.monotonic() - saved_at > SAVE_SECONDS and not saved_below
                # all processes must agree
                asked, late = (share > 0 for share in job.ranks.mean([stop.requested, late]))
                if asked or late:
                    settle()
                    _save(run, _following(run, place), state, events)
                    saved_at = time.monotonic()
                if asked:
                    raise KeyboardInterrupt
            settle()
            if _due(run, epoch):
                _write(events, stage, epoch, steps, {"proxy": _validate(run, state, epoch)})
            for name, sample in pictures:
                at = run.first_step + (epoch + 1) * steps - 1
                picture = validate.picture(job.model, state, sample)
                for log in run.logs:
                    log.picture(at, name, picture)
            _save(run, _next_epoch(stage, position.stage, epoch), state, events)
            saved_at = time.monotonic()
            is_over = epoch + 1 == stage.epochs and not run.later_steps
            if not is_over and job.ranks.mean([stop.requested])[0] > 0:  # during the validation
                raise KeyboardInterrupt


def _step(job: Job, state: TrainState, batch: Sample, place: Position) -> Tensor:
    """Train on `batch`, with one step per size; return the mean loss of this process.

    Reading the loss waits for the GPU. Check it before saving the weights, which a NaN ruins.
    """
    _seed(job, state.stage, place)
    sizes = multiscale.of_step(state.stage, place.epoch, place.step)
    losses = []
    for size in sizes:
        attempt = partial(_compute_gradients, job, state, batch, size, place.epoch)
        if job.ranks.world == 1:
            undo = _prepare_undo(job, state, place)
            losses += micro_batches.run_fitting(state, len(batch["key"]), attempt, undo)
        else:  # the other ranks wait for these gradients, so the step cannot be made again
            losses += attempt()
        state.finish()
    state.steps_here += 1
    if state.labels is not None:
        state.labels.keep(job.ranks)
    return torch.stack(losses).sum() / len(sizes)


def _compute_gradients(
    job: Job, state: TrainState, batch: Sample, size: tuple[int, int], epoch: int
) -> list[Tensor]:
    """Compute the gradients of `batch` at `size`; return each micro-batch's share of the loss."""
    parts = train_data.parts(batch, state.accumulate)
    state.optimiser.zero_grad(set_to_none=True)
    is_mixed = not isinstance(state.autocast, nullcontext)  # fp32 means exact, not TF32
    losses = []
    for number, (share, part) in enumerate(parts, 1):
        sample = train_data.on_device(part, state.device, job.model, state.stage.data)
        sample = multiscale.resized(sample, size, state.stage)
        if state.labels is not None:
            sample = state.labels.put(sample)
        with (
            state.alone(last=number == len(parts)),
            devices.convolution_precision(state.device, tf32=is_mixed),
        ):
            loss = share * _loss(job.model, state, sample, epoch)
            state.scaler.scale(loss).backward()
        losses.append(loss.detach())
    return losses


def _prepare_undo(job: Job, state: TrainState, place: Position) -> Callable[[], None]:
    """Return a function that takes back what `_compute_gradients` does from now on."""
    is_trial = state.steps_here < TRIAL_STEPS
    buffers = [(buffer, buffer.clone()) for buffer in state.network.buffers()] if is_trial else []

    def undo() -> None:
        state.optimiser.zero_grad(set_to_none=True)
        for buffer, before in buffers:
            buffer.detach().copy_(before)
        if state.labels is not None:
            state.labels.discard()
        _seed(job, state.stage, place)

    return undo


def _rehearse(job: Job, state: TrainState, batch: Sample, place: Position) -> None:
    """Let the ranks agree on micro-batches that fit, by a step that each tries alone and undoes."""
    stage = state.stage
    if job.ranks.world == 1:
        return
    if not stage.sync_bn:  # with it, no rank can run the network alone
        size = multiscale.scaled(stage.data.size, max(stage.scales))
        alone = replace(state, forward=state.network)
        undo = _prepare_undo(job, state, place)
        # as much as the optimiser will allocate in its first step
        weights = [] if state.optimiser.state else list(state.network.parameters())
        reserved = [torch.empty_like(weight) for weight in 2 * weights if weight.requires_grad]
        attempt = partial(_compute_gradients, job, alone, batch, size, place.epoch)
        micro_batches.run_fitting(alone, len(batch["key"]), attempt, undo)
        del reserved
        undo()
        state.accumulate = alone.accumulate
    state.accumulate = max(job.ranks.gather(state.accumulate))


def _loss(model: str, state: TrainState, sample: Sample, epoch: int) -> Tensor:
    """Return the loss of the network, from the model's `objective` if it has one."""
    module, stage = models.load(model), state.stage
    if objective := getattr(module, "objective", None):
        with state.autocast:
            loss: Tensor = objective(state.forward, sample, stage, epoch)
        return loss
    if augment_batch := getattr(module, "augment_batch", None):
        sample = augment_batch(sample, stage)
    cached = frozen.select_features(sample)
    with state.autocast:
        logits = state.forward(*(sample[key] for key in stage.data.inputs), **cached)
    if state.labels is not None and epoch >= state.labels.start:
        state.labels.take(sample, outputs.saliency(logits, len(sample["gt"]), state.probabilities))
    sample = {**sample, "probabilities": state.probabilities}
    return module.loss(logits, sample, stage.loss_weights)


def _examine(run: _Run, state: TrainState, batch: Sample) -> None:
    """Find out what the user's own network returns, before its first step."""
    model, stage = run.job.model, run.stage
    if not models.is_own(model) or hasattr(models.load(model), "objective"):
        return
    network = deepcopy(state.network)  # batch norm counts every call

    def probe() -> bool:
        _, part = train_data.parts(batch, state.accumulate)[0]
        return outputs.are_probabilities(
            network,
            lambda sample: network(*(sample[key] for key in stage.data.inputs)),
            train_data.on_device(part, state.device, model, stage.data),
            run.reporter.say,
        )

    state.probabilities = micro_batches.run_fitting(state, len(batch["key"]), probe, lambda: None)


def _seed(job: Job, stage: Stage, place: Position) -> None:
    """Seed torch per step, so that resuming needs no saved random state."""
    sequence = np.random.SeedSequence([stage.seed, place.epoch, place.step, job.ranks.rank])
    torch.manual_seed(int(sequence.generate_state(1, np.uint64)[0]))


def _check_loss(job: Job, state: TrainState, batch: Sample, place: Position, loss: float) -> None:
    """Raise VsodpipeError if the loss is NaN or infinite; saves the names of the samples."""
    if math.isfinite(loss):
        return
    stage = state.stage
    keys = ["/".join(key) for part in job.ranks.gather(batch["key"]) for key in part]
    file = job.run / "bad_batch.json"
    note = {"stage": stage.name, "epoch": place.epoch, "step": place.step, "loss": str(loss)}
    if job.ranks.is_main:
        write_bytes(file, json.dumps({**note, "keys": keys}, indent=1).encode() + b"\n")
    raise VsodpipeError(
        f"stage {stage.name}: the loss is {loss} for {keys[0]} (all samples: {file}). "
        f"{_remedy(job, state, begun=place.epoch + place.step > 0)}"
    )


def _check_weights(job: Job, state: TrainState) -> None:
    """Raise VsodpipeError for NaN or infinite weights, which a finite loss can cause too."""
    finite = [value.isfinite().all() for value in state.delivered.state_dict().values()]
    if not torch.stack(finite).all():
        raise VsodpipeError(
            f"stage {state.stage.name}: the weights became NaN or infinite and are not saved. "
            f"{_remedy(job, state, begun=True)}"
        )


def _remedy(job: Job, state: TrainState, *, begun: bool) -> str:
    """Return the remedy for a NaN loss, which resuming would not fix."""
    exact = isinstance(state.autocast, nullcontext)
    if exact and not begun:  # before any step, so the learning rate is not the cause
        return "This was the first step: check these frames and the initial weights."
    lower = f"--set optim.lr={state.stage.optim.lr / 3:.1g}"
    precise = "" if exact else ", or with --set precision=fp32"
    return (
        f"Start again with a lower learning rate, such as {lower}{precise}; to keep its weights, "
        f"add --stage {state.stage.name} --init {shell(job.run)}."
    )


def _write(events: IO[str], stage: Stage, epoch: int, step: int, row: dict[str, Any]) -> None:
    place = {"stage": stage.name, "epoch": epoch, "step": step}
    events.write(json.dumps({**place, **row, "time": time.time()}) + "\n")


def _due(run: _Run, epoch: int) -> bool:
    """Return whether to validate after this epoch."""
    every, epochs = run.stage.validate.every, run.stage.epochs
    return bool(run.data.validation) and ((epoch + 1) % every == 0 or epoch + 1 == epochs)


def _following(run: _Run, place: Position) -> Position:
    """Return the position after a step."""
    if place.step + 1 < run.clips.steps() or _due(run, place.epoch):
        return replace(place, step=place.step + 1)
    return _next_epoch(run.stage, place.stage, place.epoch)


def _next_epoch(stage: Stage, number: int, epoch: int) -> Position:
    return Position(number, epoch + 1) if epoch + 1 < stage.epochs else Position(number + 1)


def _validate(run: _Run, state: TrainState, epoch: int) -> dict[str, float]:
    """Validate after an epoch, and save the weights if they are the best."""
    job, stage = run.job, state.stage
    scores = validate.scores(job, state, run.data.validation, run.reporter.say)
    best = validate.better(stage, scores, state.best)
    at = run.first_step + (epoch + 1) * run.clips.steps() - 1
    for log in run.logs:
        log.numbers(at, {f"proxy_{key}": value for key, value in scores.items()})
    words = ", ".join(f"{key} {value:.3f}" for key, value in scores.items())
    run.reporter.say(f"epoch {epoch + 1}: proxy {words}{' (best so far)' if best else ''}")
    if best:
        state.best = scores[stage.validate.metric]
        if job.ranks.is_main:
            file = job.last.with_name(f"{stage.name}-best.pt")
            progress = _progress(run, Position(epoch=epoch + 1), ended=False)
            note = {"epoch": epoch, "proxy": scores, "progress": progress}
            checkpoint.save(file, job.model, stage, state.delivered, note, run.origin)
            write_bytes(job.last.with_name("best.pt"), file.read_bytes())
    return scores


def _save(run: _Run, following: Position, state: TrainState, events: IO[str] | None = None) -> None:
    """Write last.pt, and STAGE.pt at the end of a stage."""
    if events is not None:
        events.flush()
    job, stage = run.job, state.stage
    if not job.ranks.is_main:
        return
    _check_weights(job, state)
    ended = following.stage > [item.name for item in job.stages].index(stage.name)
    progress = _progress(run, Position(epoch=stage.epochs) if ended else following, ended=ended)
    training: dict[str, Any] = {"position": asdict(following), "progress": progress}
    if not ended:
        stream = run.clips.state(following.epoch, following.step)
        training |= {"stream": asdict(stream), **state.state()}
    # last, because it marks the stage as finished
    file = job.last.with_name(f"{stage.name}.pt") if ended else job.last
    checkpoint.save(file, job.model, stage, state.delivered, training, run.origin)
    if ended:
        best = job.last.with_name(f"{stage.name}-best.pt")
        if best.is_file():
            checkpoint.end(best)
            write_bytes(job.last.with_name("best.pt"), best.read_bytes())
        write_bytes(job.last, file.read_bytes())


def _progress(run: _Run, place: Position, *, ended: bool) -> dict[str, Any]:
    """Return the training progress at `place`, for the checkpoint."""
    names = [stage.name for stage in run.job.stages]
    following = names[names.index(run.stage.name) + 1 :]
    epoch = place.epoch + place.step / run.clips.steps()
    return trained.progress(epoch, run.stage.epochs, following, ended=ended)
