"""Train one network: turn the options into a `Job`, run it, and explain failures."""

from collections.abc import Sequence
from dataclasses import replace

from vsodpipe import models
from vsodpipe.datasets import next_step
from vsodpipe.errors import UsageError, VsodpipeError, shell
from vsodpipe.manifest import progress
from vsodpipe.models import choose, own_file
from vsodpipe.models.recipe import Stage
from vsodpipe.pack.features.add_features import Compute
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime import cluster, devices
from vsodpipe.runtime.cores import choose_loader_threads
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream import loader
from vsodpipe.train import continuing, distributed, loop, run_folder
from vsodpipe.train.options import TrainOptions
from vsodpipe.train.run_folder import Job


def train_network(options: TrainOptions, reporter: Reporter) -> Outcome:
    """Train the network `options.model`, or resume its run; the value has run folder and weights.

    Raises Interrupted if the run can be resumed, and the errors of `loop.train`.
    """
    if options.task is not None:
        raise UsageError("--task is only for a2s-v2. Use --stage for the tasks of a network.")
    if options.resume and options.changes_run:
        raise UsageError("--resume uses the saved recipe. Remove the options that change it.")
    cluster.check_cluster(options.cluster)
    device = distributed.assign_device(devices.resolve_device(options.device))
    with distributed.join_process_group(device) as ranks:
        reporter = reporter if ranks.is_main else Reporter(quiet=True)
        job, is_started = _prepare_job(options, device, ranks, reporter)
        try:
            weights = loop.train(job, reporter, resume=is_started)
        except KeyboardInterrupt:
            if not (job.run / "run.json").is_file():
                raise
            raise options.explain_interruption(job.run) from None
        except (RuntimeError, MemoryError) as error:
            if devices.is_out_of_memory(error):
                raise _explain_out_of_memory(job) from error
            if not distributed.is_rank_lost(error):
                raise
            remedy = options.explain_resuming(job.run)
            raise VsodpipeError(f"another process died. {remedy}") from error
    next_command = _propose_test(options.model, job)
    value = {"run": str(job.run), "weights": str(weights)}
    return Outcome(value, (f"weights: {weights}",), next_command)


def _explain_out_of_memory(job: Job) -> VsodpipeError:
    """Return the error for a lack of memory that the training could not adapt to."""
    remedy = "Free the device, or use one with more memory."
    if job.ranks.world > 1:
        keep = f" and --init {shell(job.run)}" if job.last.is_file() else ""
        remedy = f"Start a new run with smaller micro-batches, such as --set accumulate=2{keep}."
    elif job.last.is_file():
        remedy += f" The run in {job.run} can be continued."
    return VsodpipeError(f"out of memory on {job.device}. {remedy}")


def _prepare_job(
    options: TrainOptions, device: str, ranks: distributed.Distributed, reporter: Reporter
) -> tuple[Job, bool]:
    """Return the job, and whether its run was started before."""
    name = own_file.register_network(options.model)
    source = options.manifest
    if isinstance(source, str):
        source = open_source(source, reporter)
    folder = options.choose_folder(name)
    is_started = bool(options.resume) or (folder / "run.json").is_file()
    folder, is_started = ranks.broadcast((folder, is_started))
    saved = run_folder.read_saved_stages(folder, name, source) if is_started else ()
    stages = saved
    if not options.resume:
        names = _choose_stage_names(options, name, device, reporter, saved)
        stages = options.recipe or choose.choose_stages(
            name, names, options.assignments, options.backbone_weights, options.file
        )
        if device == "cpu" and not saved:
            _warn_of_full_recipe(options, name, reporter)
        if not options.strict_data:
            stages = tuple(choose.fit_debug_stage(name, s, source.names()) for s in stages)
    job = Job(
        name,
        source,
        stages,
        run=folder,
        device=device,
        workers=choose_loader_threads(device) if options.workers is None else options.workers,
        init=tuple(options.init),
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
            options.warn_of_interrupted_run(interrupted, reporter)
    return job, is_started


def _check_same_command(options: TrainOptions, job: Job, saved: Sequence[Stage]) -> None:
    """Raise UsageError unless the run in the folder was started with the same options."""
    difference = continuing.compare_recipes(saved, job.stages)
    difference = difference or continuing.compare_initial_weights(job, job.run)
    if not difference:
        return
    remedy = "Choose another folder"
    if not options.from_python:
        remedy += f" with --run, or continue it as it was with --resume {shell(job.run)}"
    raise UsageError(f"{job.run} has other settings ({difference}). {remedy}.")


def _choose_stage_names(
    options: TrainOptions, model: str, device: str, reporter: Reporter, saved: Sequence[Stage] = ()
) -> Sequence[str]:
    """Return the stages to run, and say so if a CPU has changed the choice.

    A run with `saved` stages keeps its choice, also on another device.
    """
    on_cpu = choose.name_cpu_stages(model)
    if options.names_stages or not on_cpu:
        return options.stage
    is_changed = bool(options.recipe_option)
    begun = [stage.name for stage in saved]
    names = choose.choose_stage_names(model, device, is_changed=is_changed, begun=begun)
    if device == "cpu" and names == on_cpu:
        full = options.format_command(
            "train", options.model, *_list_flags(models.load(model).CHAIN)
        )
        reporter.say(
            f"No GPU in use, so {model} trains its stage {', '.join(names)}. The full recipe takes "
            f"weeks on a CPU: {full}"
        )
    return names


def _warn_of_full_recipe(options: TrainOptions, model: str, reporter: Reporter) -> None:
    """Warn if an option has selected the full recipe for a new run on a CPU."""
    on_cpu = choose.name_cpu_stages(model)
    if on_cpu and options.recipe_option and not options.names_stages:
        words = ("train", options.model, *_list_flags(on_cpu), *options.list_changes())
        command = options.format_command(*words)
        choose.warn_of_full_recipe(options.recipe_option, model, command, reporter)


def _list_flags(stages: Sequence[str]) -> list[str]:
    return [word for stage in stages for word in ("--stage", stage)]


def _propose_test(model: str, job: Job) -> str:
    """Return the commands that write the saliency maps of a finished run."""
    stage = job.stages[-1]
    splits = sorted(
        job.source.manifest.datasets, key=lambda s: s.dataset not in stage.data.datasets
    )
    datasets = []
    for split in splits:
        dataset = progress.describe_dataset(job.source, split)
        datasets.append(
            dataset if loader.needs_flow(stage, split) else replace(dataset, flow="images")
        )
    manifest = progress.describe_manifest(job.source)
    return next_step.propose_command(datasets, manifest, network=[model], run=job.run)
