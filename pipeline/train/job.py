"""Train a network: the command `train`, `vsodpipe.fit`, the demo and A2S-v2 all start here."""

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe import models
from vsodpipe.errors import Interrupted, UsageError, VsodpipeError, shell, unknown
from vsodpipe.manifest.open import open_manifest
from vsodpipe.manifest.schema import Source
from vsodpipe.models import own_file
from vsodpipe.models.choose import choose_stages, name_cpu_stages
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime import cluster, devices, own_code
from vsodpipe.runtime.cores import loader_threads
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.pack.add_features import Compute
from vsodpipe.train import continuing, distributed, loop, next_step, run_folder
from vsodpipe.train.run_folder import Job

A2S_V2 = "a2s-v2"
"""Instead of a network: both stages of A2S-v2, see `a2s.chain`."""


@dataclass(frozen=True, kw_only=True)
class TrainOptions:
    """What to train, on what, and how: the options of `vsodpipe train`."""

    model: str
    manifest: str | Source
    stage: Sequence[str] = ()
    file: Path | None = None
    assignments: Sequence[str] = ()
    backbone_weights: str | None = None
    recipe: tuple[Stage, ...] = ()
    """Complete stages, instead of the choice by the four options above."""
    task: str | None = None
    init: Sequence[Path] = ()
    strict_data: bool = False
    run: Path | None = None
    """The run folder; if the same options have started a run there, it continues."""
    resume: Path | None = None
    from_python: bool = False
    """Whether the caller is `fit` or another job, so that remedies name no command."""
    log: Sequence[str] = ()
    compiled: bool = False
    workers: int | None = None
    cache_dir: Path | None = None
    cache_size: float = 16.0
    """Maximum size of the cache in GiB."""
    device: str = "auto"
    cluster: str | None = None
    """Where stores are packed and features computed; see `runtime.cluster`."""

    @property
    def changes_recipe(self) -> bool:
        """Whether an option says which stages to run, or how."""
        choice = (self.stage, self.file, self.assignments, self.backbone_weights, self.init)
        return any((*choice, self.recipe))

    @property
    def chooses(self) -> bool:
        """Whether an option changes the recipe or the folder of a run."""
        choice = (self.stage, self.file, self.assignments, self.backbone_weights, self.task)
        return any((*choice, self.init, self.run, self.strict_data))

    def folder(self, name: str) -> Path:
        """Return the run folder; a new one is called `name` and the time, `-2` if that is taken."""
        if chosen := self.resume or self.run:
            return chosen
        new = first = continuing.RUNS / f"{name}-{time.strftime('%Y%m%d-%H%M%S')}"
        number = 1
        while new.exists():
            number += 1
            new = first.with_name(f"{first.name}-{number}")
        return new

    def command(self, *words: str) -> str:
        """Return a command about the same manifest, ready to copy."""
        file = self.manifest.file if isinstance(self.manifest, Source) else self.manifest
        return shell("vsodpipe", *words, "--manifest", file)

    def interrupted(self, folder: Path) -> Interrupted:
        """Return the error for Ctrl-C, which says how to continue the run in `folder`."""
        return Interrupted(f"interrupted. {self.explain_resuming(folder)}")

    def explain_resuming(self, folder: Path) -> str:
        """Return a sentence that says how to continue the run in `folder`."""
        if self.from_python:
            return f"Call fit with run={str(folder)!r} to continue."
        return f"Continue with: {self.command('train', self.model)} {shell('--resume', folder)}"

    def name_interrupted(self, folder: Path, reporter: Reporter) -> None:
        """Say that a new run starts although the one in `folder` could be continued."""
        reporter.warn(
            f"starting a new run, but {folder} is an interrupted run of the same recipe and data. "
            f"{self.explain_resuming(folder)}"
        )


def run(options: TrainOptions, reporter: Reporter) -> Outcome:
    """Train a network, or continue a run; the value has the run folder and its weights.

    Raises Interrupted if the run can be continued, and the errors of `loop.train`.
    """
    if options.model == A2S_V2:
        from vsodpipe.train.a2s import chain  # it trains its stages with this function

        return chain.run(options, reporter)
    if own_code.parse(options.model) is None and options.model not in models.names():
        raise unknown("model", options.model, (*models.names(), A2S_V2))
    if options.task is not None:
        raise UsageError("--task is only for a2s-v2. Use --stage for the tasks of a network.")
    if options.resume and options.chooses:
        raise UsageError("--resume uses the saved recipe. Remove the options that change it.")
    cluster.check(options.cluster)
    device = distributed.place(devices.resolve(options.device))
    with distributed.joined(device) as ranks:
        reporter = reporter if ranks.is_main else Reporter(quiet=True)
        job, is_started = _prepare(options, device, ranks, reporter)
        try:
            weights = loop.train(job, reporter, resume=is_started)
        except KeyboardInterrupt:
            if not (job.run / "run.json").is_file():
                raise
            raise options.interrupted(job.run) from None
        except (RuntimeError, MemoryError) as error:
            if devices.is_out_of_memory(error):
                raise _explain_out_of_memory(job) from error
            if not (isinstance(error, RuntimeError) and distributed.lost(error)):
                raise
            again = options.explain_resuming(job.run)
            raise VsodpipeError(f"another process died. {again}") from error
    following = next_step.propose_test(options.model, job.stages[-1], job.source, job.run)
    value = {"run": str(job.run), "weights": str(weights)}
    return Outcome(value, (f"weights: {weights}",), following)


def _explain_out_of_memory(job: Job) -> VsodpipeError:
    """Return the error for a lack of memory that the training could not adapt to."""
    remedy = "Free the device, or use one with more memory."
    if job.ranks.world > 1:
        keep = f" and --init {shell(job.run)}" if job.last.is_file() else ""
        remedy = f"Start a new run with smaller micro-batches, such as --set accumulate=2{keep}."
    elif job.last.is_file():
        remedy += f" The run in {job.run} can be continued."
    return VsodpipeError(f"out of memory on {job.device}. {remedy}")


def _prepare(
    options: TrainOptions, device: str, ranks: distributed.Distributed, reporter: Reporter
) -> tuple[Job, bool]:
    """Return the job, and whether its run was started before."""
    name, source = own_file.find_one(options.model), options.manifest
    if isinstance(source, str):
        source = open_manifest(source, reporter)
    folder = options.folder(name)
    is_started = bool(options.resume) or (folder / "run.json").is_file()
    folder, is_started = ranks.shared((folder, is_started))
    stages = saved = run_folder.resumed(folder, name, source) if is_started else ()
    if not options.resume:
        names = _choose_stage_names(options, name, device, reporter, saved)
        choice = (names, options.assignments, options.backbone_weights, options.file)
        stages = options.recipe or choose_stages(name, *choice)
    job = Job(
        name,
        source,
        stages,
        folder,
        device,
        loader_threads(device) if options.workers is None else options.workers,
        tuple(options.init),
        ranks=ranks,
        logs=tuple(options.log),
        strict_data=options.strict_data,
        compiled=options.compiled,
        # workers choose their own device for auto
        compute=Compute(options.device if options.cluster else device, options.cluster),
        cache=options.cache_dir,
        cache_bytes=int(options.cache_size * 2**30),
    )
    if is_started and not options.resume:
        _check_same_command(options, job, saved)
        job = replace(job, stages=saved)
    elif ranks.is_main and not (options.resume or options.run):
        if (interrupted := continuing.find_interrupted(job)) is not None:
            options.name_interrupted(interrupted, reporter)
    return job, is_started


def _check_same_command(options: TrainOptions, job: Job, saved: Sequence[Stage]) -> None:
    """Raise UsageError unless the run in the folder was started with the same options."""
    difference = continuing.compare_recipes(saved, job.stages)
    if difference := difference or continuing.compare_initial_weights(job, job.run):
        resume = f", or continue it as it was with --resume {shell(job.run)}"
        raise UsageError(
            f"{job.run} has other settings ({difference}). Choose another "
            f"folder{'' if options.from_python else f' with --run{resume}'}."
        )


def _choose_stage_names(
    options: TrainOptions, model: str, device: str, reporter: Reporter, saved: Sequence[Stage] = ()
) -> Sequence[str]:
    """Return the stages of `--stage`, or the model's own for a CPU if no option says otherwise.

    A run with `saved` stages keeps its choice, also on another device.
    """
    names = name_cpu_stages(model)
    if options.changes_recipe or not names:
        return options.stage
    if saved and tuple(stage.name for stage in saved) != names:
        return options.stage
    if device != "cpu":
        return names if saved else options.stage
    stages = [word for stage in models.load(model).CHAIN for word in ("--stage", stage)]
    reporter.say(
        f"No GPU in use, so {model} trains its stage {', '.join(names)}. The paper's recipe takes "
        f"weeks on a CPU: {options.command('train', options.model, *stages)}"
    )
    return names
