"""The options of `vsodpipe train`, the `Job` that follows from them, and messages that quote them.

`prepare_job` chooses the run folder and the stages of the recipe, and checks that a resumed run has
the same settings. Without a GPU, a built-in network trains its small "CPU stages" by default,
instead of the full recipe. `explain_errors` and `summarise_run` propose the next command.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path

from vsodpipe import models, record_files
from vsodpipe.datasets.hints import next_step
from vsodpipe.errors import Interrupted, UsageError, VsodpipeError, WeightsError, shell, unwritable
from vsodpipe.io import sync
from vsodpipe.manifest import progress
from vsodpipe.manifest.source import Source
from vsodpipe.models import choose, own_file, variants, weights_io
from vsodpipe.models.recipe import Stage
from vsodpipe.pack.features.add_features import ComputeResources
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime import cuda, devices, own_code
from vsodpipe.runtime.cores import choose_loader_threads
from vsodpipe.runtime.downloads import DownloadError
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.score import run_inputs
from vsodpipe.stream import loader
from vsodpipe.train import (
    checks,
    continuing,
    distributed,
    initial_weights,
    next_stage,
    run_folder,
)
from vsodpipe.train.settings import Job


@dataclass(frozen=True, kw_only=True)
class TrainOptions:
    """What to train, on what, and how: the options of `vsodpipe train`."""

    model: str
    manifest: str | Source
    stage: Sequence[str] = ()
    """Names of the recipe's stages to run; by default the network's usual sequence."""
    file: Path | None = None
    """The recipe file of --recipe."""
    assignments: Sequence[str] = ()
    """Changes to the recipe from --set, such as "optim.lr=1e-4"."""
    backbone_weights: str | None = None
    recipe: tuple[Stage, ...] = ()
    """Complete stages; replaces `stage`, `file` and `backbone_weights`."""
    task: str | None = None
    """Only for A2S-v2: its task letters, such as "o" for video."""
    init: Sequence[Path] = ()
    """Runs or checkpoints with the initial weights."""
    strict_data: bool = False
    """Whether to fail if the manifest lacks a dataset of the recipe."""
    run: Path | None = None
    """The run folder; if the same options have started a run there, it continues."""
    resume: Path | None = None
    """A run folder to continue with its saved recipe."""
    from_python: bool = False
    """Whether the caller is `fit` or another job, so that remedies name no command."""
    log: Sequence[str] = ()
    """Names of loggers, such as "tensorboard"."""
    compiled: bool = False
    workers: int | None = None
    cache_dir: Path | None = None
    cache_size: float = 16.0
    """Maximum size of the cache in GiB."""
    device: str = "auto"
    cluster: str | None = None
    """Where stores are packed and features computed; see `runtime.cluster`."""
    allow_outdated: bool = False

    @property
    def names_datasets(self) -> bool:
        """Whether the user has set `data.datasets`, all of which the manifest then has to have."""
        return any(text.partition("=")[0].strip() == "data.datasets" for text in self.assignments)

    @property
    def has_explicit_stages(self) -> bool:
        """Whether an option says which stages to run."""
        return any((self.stage, self.file, self.recipe))

    @property
    def conflicts_with_resume(self) -> bool:
        """Whether an option changes the recipe or the run folder, which `resume` does not allow."""
        recipe_options = (self.stage, self.file, self.assignments, self.backbone_weights, self.task)
        return any((*recipe_options, self.init, self.run, self.strict_data))

    @contextmanager
    def reserve_folder(self, name: str) -> Iterator[Path]:
        """Yield the run folder; the default is runs/NAME-TIME, numbered if that exists.

        The default is created at once, so that no other job takes it. It is removed at the end if
        it is still empty.
        """
        if named_folder := self.resume or self.run:
            yield named_folder
            return
        is_first_run = not continuing.RUNS.exists()
        folder = _create_numbered_folder(f"{name}-{time.strftime('%Y%m%d-%H%M%S')}")
        try:
            yield folder
        finally:
            with suppress(OSError):
                folder.rmdir()
                if is_first_run:
                    continuing.RUNS.rmdir()

    def format_command(self, *words: str) -> str:
        """Return the shell command `vsodpipe WORDS` with the same manifest."""
        file = self.manifest.file if isinstance(self.manifest, Source) else self.manifest
        return shell("vsodpipe", *words, "--manifest", file)

    def add_offline_hint(self, error: WeightsError) -> WeightsError:
        """Return `error`. After a failed download, add a command that trains without downloads."""
        if not isinstance(error.__cause__, DownloadError):
            return error
        task = ("--task", self.task) if self.task else ()
        command = self.format_command("train", self.model, *task, "--stage", "debug")
        return WeightsError(f"{error} A tiny version trains without a download: {command}")

    def explain_interruption(self, folder: Path) -> Interrupted:
        """Return the error for Ctrl-C, which says how to continue the run in `folder`."""
        return Interrupted(f"interrupted. {self.explain_resuming(folder)}")

    def explain_resuming(self, folder: Path) -> str:
        """Return a sentence that says how to continue the run in `folder`."""
        if self.from_python:
            return f"Call fit with run={str(folder)!r} to continue."
        return (
            f"Continue with: {self.format_command('train', self.model)} {shell('--resume', folder)}"
        )

    def warn_of_interrupted_run(self, folder: Path, reporter: Reporter) -> None:
        """Warn that a new run starts although the one in `folder` could be continued."""
        reporter.warn(
            f"starting a new run, but {folder} is an interrupted run of the same recipe and data. "
            f"{self.explain_resuming(folder)}"
        )


def _create_numbered_folder(stem: str) -> Path:
    """Create the first of runs/STEM, runs/STEM-2 and so on that is free. This needs no lock."""
    try:
        sync.make_folders(continuing.RUNS)
        for number in count(1):
            folder = continuing.RUNS / (stem if number == 1 else f"{stem}-{number}")
            with suppress(FileExistsError):
                folder.mkdir(parents=True)
                break
        sync.sync_path(continuing.RUNS)
    except OSError as error:
        raise unwritable(continuing.RUNS, error) from error
    return folder


def prepare_job(
    options: TrainOptions,
    device: str,
    ranks: distributed.Distributed,
    reporter: Reporter,
    reservation: ExitStack,
) -> tuple[Job, bool]:
    """Return the job, and whether its run was started before.

    The run folder and `--init` are those of rank 0. Closing `reservation` releases the folder.
    """
    with ranks.fail_together():
        name = own_file.register_network(options.model)
    with ranks.fail_together():
        manifest = options.manifest
        source = open_source(manifest, reporter) if isinstance(manifest, str) else manifest
    folder, is_started = ranks.run_on_main(lambda: _find_run(options, name, reservation))
    saved_stages: tuple[Stage, ...] = ()
    if is_started:
        saved_stages, source = run_folder.share_saved_run(ranks, folder, name, source, reporter)
    trained = ranks.run_on_main(lambda: [] if is_started else _list_init_stages(options, name))
    with ranks.fail_together():
        names = _choose_stage_names(options, name, device, saved_stages, trained)
        stages = _build_recipe(options, name, source, names, saved_stages)
    if device == "cpu" and names and not (options.stage or options.init or is_started):
        _announce_small_variant(options, name, names, reporter)
    job = Job(
        name,
        source,
        stages,
        run=folder,
        device=device,
        workers=choose_loader_threads(device) if options.workers is None else options.workers,
        init=ranks.run_on_main(lambda: tuple(options.init)),
        ranks=ranks,
        logs=tuple(options.log),
        strict_data=options.strict_data or (options.names_datasets and not is_started),
        compiled=options.compiled,
        allow_outdated=options.allow_outdated,
        # workers choose their own device for auto
        compute=ComputeResources(options.device if options.cluster else device, options.cluster),
        cache=options.cache_dir,
        cache_bytes=int(options.cache_size * 2**30),
    )
    checks.check_same_recipe(job)
    if is_started:
        ranks.run_on_main(lambda: _check_same_command(options, job, saved_stages))
        return replace(job, stages=saved_stages), True
    if ranks.is_main and not options.run:
        if (interrupted := continuing.find_interrupted(job)) is not None:
            options.warn_of_interrupted_run(interrupted, reporter)
    return job, False


def _find_run(options: TrainOptions, model: str, reservation: ExitStack) -> tuple[Path, bool]:
    """Return the run folder, and whether a run was started in it."""
    folder = reservation.enter_context(options.reserve_folder(model))
    return folder, bool(options.resume) or (folder / record_files.RUN).is_file()


def _build_recipe(
    options: TrainOptions,
    model: str,
    source: Source,
    names: Sequence[str],
    saved_stages: tuple[Stage, ...],
) -> tuple[Stage, ...]:
    """Return the stages to train, with all their settings.

    --resume takes `saved_stages`, which is empty for a new run. Otherwise the stages follow from
    the options and, without --strict-data, are adapted to the datasets of the manifest.
    """
    if options.resume:
        return saved_stages
    if options.recipe:
        stages = choose.change_stages(model, options.recipe, options.assignments, saved_stages)
    else:
        stages = choose.choose_stages(
            model, names, options.assignments, options.backbone_weights, options.file, saved_stages
        )
    if options.strict_data:
        return stages
    return choose.fit_stages(model, stages, source.names())


def _check_same_command(options: TrainOptions, job: Job, saved_stages: Sequence[Stage]) -> None:
    """Raise UsageError unless the run in the folder was started with the same options."""
    if options.resume:
        return
    difference = continuing.describe_recipe_mismatch(saved_stages, job.stages)
    difference = difference or continuing.describe_initial_weights_mismatch(job, job.run)
    if not difference:
        return
    remedy = "Choose another folder"
    if not options.from_python:
        remedy += f" with --run, or continue it as it was with --resume {shell(job.run)}"
    raise UsageError(f"{job.run} has other settings ({difference}). {remedy}.")


def _list_init_stages(options: TrainOptions, model: str) -> list[str]:
    """Return the stages that have trained the weights of --init, if they choose the variant."""
    has_variants = variants.name_cpu_stages(model) or not models.is_own(model)
    if options.has_explicit_stages or not has_variants:
        return []
    return [initial_weights.read_init(model, path).stage.name for path in options.init]


def _choose_stage_names(
    options: TrainOptions,
    model: str,
    device: str,
    saved_stages: Sequence[Stage] = (),
    trained: Sequence[str] = (),
) -> Sequence[str]:
    """Return the names from --stage, or else those for --init or the device.

    A run that has `saved_stages` keeps its choice, also on another device. `trained` are the
    stages that the weights of --init come from.
    """
    if options.has_explicit_stages or options.resume:
        return options.stage
    saved_names = [stage.name for stage in saved_stages]
    if options.init and saved_names:  # a started run no longer needs the files of --init
        return saved_names
    if trained:
        return variants.choose_stages_for_weights(model, device, trained)
    return variants.choose_stage_names(model, device, saved_names)


def _announce_small_variant(
    options: TrainOptions, model: str, names: Sequence[str], reporter: Reporter
) -> None:
    if names == variants.name_cpu_stages(model):
        full_stages = variants.format_stage_options(models.load(model).CHAIN)
        reporter.say(
            f"No GPU in use, so {model} trains its stage {', '.join(names)}. The full recipe takes "
            f"weeks on a CPU: {options.format_command('train', options.model, *full_stages)}"
        )


@contextmanager
def explain_errors(options: TrainOptions, job: Job, is_started: bool) -> Iterator[None]:
    """Add a remedy to an interruption, a failed download, a lack of memory, and the like."""
    try:
        yield
    except KeyboardInterrupt:
        if job.ranks.is_main and not (job.run / record_files.RUN).is_file():
            raise  # there is nothing to resume yet
        raise options.explain_interruption(job.run) from None
    except WeightsError as error:
        if is_started or options.from_python or not _has_offline_stage(job):
            raise
        raise options.add_offline_hint(error) from error.__cause__
    except KeyError as error:  # a function of the network's file may have looked into a sample
        keys = [key for key in error.args if isinstance(key, str)]
        checks.refuse_attributes(list_datasets(job.source), keys)
        raise
    except (RuntimeError, MemoryError) as error:
        if devices.is_out_of_memory(error):
            raise _explain_out_of_memory(job, error) from error
        if not distributed.is_communication_error(error):
            raise
        remedy = options.explain_resuming(job.run)
        raise distributed.explain_communication_error(error, remedy) from error


def _has_offline_stage(job: Job) -> bool:
    """Return whether the stage `debug` is worth proposing as a way to train without downloads."""
    is_built_in = not models.is_own(job.model) and "debug" in models.stages(job.model)
    return is_built_in and job.model != "objects" and job.stages[0].name != "debug"


def _explain_out_of_memory(job: Job, cause: BaseException) -> VsodpipeError:
    """Return the error for a lack of memory that the training could not adapt to."""
    remedy = "Free the device, or use one with more memory."
    if job.device != "cpu":
        remedy = f"{cuda.propose_free_gpu()}, or use {spell_options(device='cpu')}."
    if job.ranks.world > 1:
        init_option = f" and --init {shell(job.run)}" if job.last.is_file() else ""
        remedy = (
            f"Start a new run with {spell_options(set='gradient_checkpointing=true')}, or with "
            f"smaller micro-batches, such as {spell_options(set='accumulate=2')}{init_option}."
        )
    elif job.last.is_file():
        remedy += f" The run in {job.run} can be continued."
    return VsodpipeError(
        f"out of memory on {job.device}{devices.quote_ambiguous_error(cause)}. {remedy}"
    )


def summarise_run(options: TrainOptions, job: Job, weights: Path) -> Outcome:
    """Return the paths of run folder and weights, as a dict and as text, and the next command."""
    # A recipe of the user's own need not continue as the built-in one does.
    has_own_recipe = options.file or options.recipe
    arguments = [] if has_own_recipe else next_stage.list_train_arguments(job, options.model)
    if arguments:
        next_command = options.format_command("train", *arguments)
    else:
        next_command = _propose_test(options.model, job)
    title = "weights"
    if job.last.is_file() and (best_weights := weights_io.locate(job.run)) != job.last:
        title, weights = "best weights, which test and predict load", best_weights
    value = {"run": str(job.run), "weights": str(weights)}
    return Outcome(value, (f"{title}: {weights}",), next_command)


def _propose_test(model: str, job: Job) -> str:
    """Return the commands that write the saliency maps of a finished run."""
    stage = job.stages[-1]
    # the recipe's training sets first
    splits = sorted(
        job.source.manifest.datasets, key=lambda s: s.dataset not in stage.data.datasets
    )
    datasets = []
    for split in splits:
        dataset = progress.inspect_dataset(job.source, split)
        if not loader.needs_flow(stage, split):
            dataset = replace(dataset, flow="images")  # so that no `flow` command is proposed
        datasets.append(dataset)
    network = ("--network", model) if own_code.parse_file_spec(model) else ()
    arguments = (job.run, *network, *run_inputs.list_manifest_option(job.run, job.source))
    return next_step.propose_test(
        datasets, job.source.local_file, shell("vsodpipe", "test", *arguments)
    )
