"""Train one network: turn the options of `vsodpipe train` into a `Job`, and call `loop.train`.

The entry point is `train_network`. It chooses the run folder and the stages of the recipe, checks
that a resumed run has the same settings, and adds remedies to errors. Without a GPU, a built-in
network trains its small "CPU stages" by default, instead of the full recipe.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from vsodpipe import models, record_files
from vsodpipe.datasets.hints import next_step
from vsodpipe.errors import UsageError, VsodpipeError, WeightsError, shell
from vsodpipe.manifest import progress
from vsodpipe.manifest.schema import Source
from vsodpipe.models import checkpoint, choose, own_file
from vsodpipe.models.recipe import Stage
from vsodpipe.pack.features.add_features import ComputeResources
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime import cluster, cuda, devices
from vsodpipe.runtime.cores import choose_loader_threads
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream import loader
from vsodpipe.train import loop
from vsodpipe.train.options import TrainOptions
from vsodpipe.train.outputs import continuing
from vsodpipe.train.parallel import distributed, nodes
from vsodpipe.train.settings import Job


def train_network(options: TrainOptions, reporter: Reporter) -> Outcome:
    """Train the network `options.model`, or resume its run.

    Raises Interrupted if the run can be resumed, and the errors of `loop.train`.
    """
    if options.task is not None:
        raise UsageError("--task is only for a2s-v2. Use --stage for the tasks of a network.")
    if options.resume and options.conflicts_with_resume:
        raise UsageError("--resume uses the saved recipe. Remove the options that change it.")
    cluster.check_cluster(options.cluster)
    device = distributed.assign_device(devices.resolve_device(options.device))
    with distributed.join_process_group(device) as ranks:
        cuda.prevent_spilling(device)
        reporter = reporter if ranks.is_main else Reporter(quiet=True)
        try:
            job, is_started = _prepare_job(options, device, ranks, reporter)
        except RuntimeError as error:
            if not distributed.is_communication_error(error):
                raise
            raise distributed.explain_communication_error(error) from error
        try:
            weights = loop.train(job, reporter, resume=is_started)
        except KeyboardInterrupt:
            if ranks.is_main and not (job.run / record_files.RUN).is_file():
                raise  # there is nothing to resume yet
            raise options.explain_interruption(job.run) from None
        except WeightsError as error:
            if is_started or options.from_python or not _has_offline_stage(job):
                raise
            raise options.add_offline_hint(error) from error.__cause__
        except (RuntimeError, MemoryError) as error:
            if devices.is_out_of_memory(error):
                raise _explain_out_of_memory(job, error) from error
            if not distributed.is_communication_error(error):
                raise
            remedy = options.explain_resuming(job.run)
            raise distributed.explain_communication_error(error, remedy) from error
    return _summarise_run(options.model, job, weights)


def _summarise_run(model: str, job: Job, weights: Path) -> Outcome:
    """Return the paths of run folder and weights, as a dict and as text, and the next command."""
    next_command = _propose_test(model, job)
    value = {"run": str(job.run), "weights": str(weights)}
    summary = [f"weights: {weights}"]
    if job.last.is_file():
        best_weights = checkpoint.locate(job.run)
        if best_weights != job.last:
            summary.append(f"best weights, which test and predict load: {best_weights}")
    return Outcome(value, tuple(summary), next_command)


def _has_offline_stage(job: Job) -> bool:
    """Return whether the stage `debug` is worth proposing as a way to train without downloads."""
    is_built_in = not models.is_own(job.model) and "debug" in models.stages(job.model)
    return is_built_in and job.model != "objects" and job.stages[0].name != "debug"


def _explain_out_of_memory(job: Job, cause: BaseException) -> VsodpipeError:
    """Return the error for a lack of memory that the training could not adapt to."""
    remedy = "Free the device, or use one with more memory."
    if job.ranks.world > 1:
        init_option = f" and --init {shell(job.run)}" if job.last.is_file() else ""
        remedy = (
            f"Start a new run with --set gradient_checkpointing=true, or with smaller "
            f"micro-batches, such as --set accumulate=2{init_option}."
        )
    elif job.last.is_file():
        remedy += f" The run in {job.run} can be continued."
    return VsodpipeError(
        f"out of memory on {job.device}{devices.quote_ambiguous_error(cause)}. {remedy}"
    )


def _prepare_job(
    options: TrainOptions, device: str, ranks: distributed.Distributed, reporter: Reporter
) -> tuple[Job, bool]:
    """Return the job, and whether its run was started before.

    The run folder and `--init` are those of rank 0.
    """
    name = ranks.run_on_each(lambda: own_file.register_network(options.model))
    source = ranks.run_on_each(lambda: _open_data(options, reporter))
    folder, is_started = ranks.run_on_main(lambda: _find_run(options, name))
    saved_stages = nodes.share_saved_stages(ranks, folder, name, source) if is_started else ()
    stages = ranks.run_on_each(
        lambda: _build_recipe(options, name, source, device, reporter, saved_stages)
    )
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
        strict_data=options.strict_data,
        compiled=options.compiled,
        # workers choose their own device for auto
        compute=ComputeResources(options.device if options.cluster else device, options.cluster),
        cache=options.cache_dir,
        cache_bytes=int(options.cache_size * 2**30),
    )
    nodes.check_same_recipe(job)
    if is_started:
        ranks.run_on_main(lambda: _check_same_command(options, job, saved_stages))
        return replace(job, stages=saved_stages), True
    if ranks.is_main and not options.run:
        if (interrupted := continuing.find_interrupted(job)) is not None:
            options.warn_of_interrupted_run(interrupted, reporter)
    return job, False


def _open_data(options: TrainOptions, reporter: Reporter) -> Source:
    source = options.manifest
    return open_source(source, reporter) if isinstance(source, str) else source


def _find_run(options: TrainOptions, model: str) -> tuple[Path, bool]:
    """Return the run folder, and whether a run was started in it."""
    folder = options.choose_folder(model)
    return folder, bool(options.resume) or (folder / record_files.RUN).is_file()


def _build_recipe(
    options: TrainOptions,
    model: str,
    source: Source,
    device: str,
    reporter: Reporter,
    saved_stages: tuple[Stage, ...],
) -> tuple[Stage, ...]:
    """Return the stages to train, with all their settings.

    --resume takes `saved_stages`, which is empty for a new run. Otherwise the stages follow from
    the options and, without --strict-data, are adapted to the datasets of the manifest.
    """
    if options.resume:
        return saved_stages
    names = _choose_stage_names(options, model, device, reporter, saved_stages)
    stages = options.recipe or choose.choose_stages(
        model, names, options.assignments, options.backbone_weights, options.file
    )
    if device == "cpu" and not saved_stages:
        _warn_of_full_recipe(options, model, reporter)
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


def _choose_stage_names(
    options: TrainOptions,
    model: str,
    device: str,
    reporter: Reporter,
    saved_stages: Sequence[Stage] = (),
) -> Sequence[str]:
    """Return the names from --stage, or else the default for the device; announce CPU stages.

    A run that has `saved_stages` keeps its choice, also on another device.
    """
    cpu_stages = choose.name_cpu_stages(model)
    if options.has_explicit_stages or not cpu_stages:
        return options.stage
    is_changed = bool(options.recipe_option)
    saved_names = [stage.name for stage in saved_stages]
    names = choose.choose_stage_names(model, device, is_changed=is_changed, begun=saved_names)
    if device == "cpu" and names == cpu_stages:
        full_command = options.format_command(
            "train", options.model, *_format_stage_options(models.load(model).CHAIN)
        )
        reporter.say(
            f"No GPU in use, so {model} trains its stage {', '.join(names)}. The full recipe takes "
            f"weeks on a CPU: {full_command}"
        )
    return names


def _warn_of_full_recipe(options: TrainOptions, model: str, reporter: Reporter) -> None:
    """Warn if an option has selected the full recipe for a new run on a CPU."""
    cpu_stages = choose.name_cpu_stages(model)
    if cpu_stages and options.recipe_option and not options.has_explicit_stages:
        words = (
            "train",
            options.model,
            *_format_stage_options(cpu_stages),
            *options.list_changes(),
        )
        command = options.format_command(*words)
        choose.warn_of_full_recipe(options.recipe_option, model, command, reporter)


def _format_stage_options(stages: Sequence[str]) -> list[str]:
    return [word for stage in stages for word in ("--stage", stage)]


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
    manifest = progress.inspect_manifest(job.source)
    return next_step.propose_command(datasets, manifest, network=[model], run=job.run)
