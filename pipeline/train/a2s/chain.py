"""Run all steps of A2S-v2, from unlabelled images to scores.

    RUN/stage1/        a2s, trained on the data of all given tasks (`o`, `cdot`)
    RUN/pseudo-o/      its pseudo labels for the training sets of a task
    RUN/stage2-o/      cornet (c) or midnet (d, o, t), trained on these, with its maps
    RUN/scores.json    scores of the pseudo labels and of stage 2, if there are masks
    RUN/chain.json     the options of the run

A task is a letter for the input: c (RGB), d (RGB-D), o (video with optical flow), t (RGB-T).
The entry point is `run`, and `run_parts` has the sequence. Each step gives the same result as its
separate command (train, pseudo-labels, pack, test, eval). Repeating a call resumes the run.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.arrays import USUAL_MAPS
from vsodpipe.errors import Interrupted, UsageError, VsodpipeError, WeightsError
from vsodpipe.io.files import read_json, remove, write_bytes
from vsodpipe.manifest.schema import Split, Video
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models import checkpoint, recipe
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.models.choose import check_losses_and_metric
from vsodpipe.models.networks import _a2s_tasks as a2s_tasks
from vsodpipe.pack import job as pack_job
from vsodpipe.predict import job as predict_job
from vsodpipe.provenance import remedies
from vsodpipe.provenance.outdated import require_current
from vsodpipe.resolve.choice import choose_store
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.differences import StoreRequirements
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime import devices
from vsodpipe.runtime.launcher import read_launch
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import evaluate, match_maps, protocols
from vsodpipe.score.results import MetricRow
from vsodpipe.store import view
from vsodpipe.store.settings import PackSettings
from vsodpipe.train import run_folder, run_provenance
from vsodpipe.train.a2s import pseudo_labels, task_data
from vsodpipe.train.a2s.chain_options import (
    Chain,
    ChainOptions,
    TrainNetwork,
    create_or_check_run,
    find_interrupted_chain,
    parse_options,
    read_options,
)
from vsodpipe.train.a2s.chain_recipes import (
    check_second_input,
    choose_stage1,
    choose_stage2,
    name_full_stage,
    select_tasks,
)
from vsodpipe.train.options import TrainOptions

NAME = "a2s-v2"
MOCO = "moco_v2_200ep_pretrain.pth.tar"
"""The file of the published backbone weights."""
CPU_STAGE = "cpu"
"""The stage of all three networks that runs by default without a GPU."""

TaskScores = dict[str, dict[str, MetricRow]]
"""Method ("pseudo labels" or "stage 2") -> dataset -> its total metrics."""


def run(options: TrainOptions, reporter: Reporter, train_network: TrainNetwork) -> Outcome:
    """Train both stages, or continue a run. `Outcome.value` has the run folder and all scores.

    Raises Interrupted if the run can be continued, and the errors of `run_parts`.
    """
    unsupported_options = (
        options.file,
        options.init,
        options.strict_data,
        options.compiled,
        options.cache_dir,
    )
    if any(unsupported_options):
        raise UsageError(
            "a2s-v2 does not support --recipe, --init, --strict-data, --compile or --cache-dir. To "
            "use them, train a2s and then cornet or midnet."
        )
    if read_launch().world_size > 1:
        raise UsageError(
            "a2s-v2 runs in one process. With torchrun, train a2s and then cornet or midnet."
        )
    if options.resume and options.conflicts_with_resume:
        raise UsageError("--resume uses the saved options of the run. Remove the other options.")
    settings = read_options(options.resume) if options.resume else parse_options(options)
    with options.reserve_folder(f"{NAME}-{settings.task}") as folder:
        return _run_in_folder(options, settings, folder, reporter, train_network)


def _run_in_folder(
    options: TrainOptions,
    settings: ChainOptions,
    folder: Path,
    reporter: Reporter,
    train_network: TrainNetwork,
) -> Outcome:
    device = devices.resolve_device(options.device)
    source = options.manifest
    if isinstance(source, str):
        source = open_source(source, reporter)
    if not (options.resume or options.has_explicit_stages):
        settings = _choose_default_stage(options, settings, folder, device, reporter)
    chain = Chain(
        settings,
        source,
        folder,
        device,
        options.workers,
        train_network,
        tuple(options.log),
        options.cluster,
        options.allow_outdated,
    )
    if not (options.resume or options.run) and (interrupted := find_interrupted_chain(chain)):
        options.warn_of_interrupted_run(interrupted, reporter)
    try:
        scores = run_parts(chain, reporter)
    except WeightsError as error:
        raise options.add_offline_hint(error) from error.__cause__
    except KeyboardInterrupt, Interrupted:
        if not (folder / record_files.A2S_CHAIN).is_file():
            raise
        raise options.explain_interruption(folder) from None
    return Outcome(
        {"run": str(folder), "scores": scores},
        (*describe_scores(scores), f"scores: {folder / record_files.SCORES}"),
        options.format_command("report", *map(str, sorted(folder.glob("stage2-*")))),
    )


def _choose_default_stage(
    options: TrainOptions, settings: ChainOptions, run: Path, device: str, reporter: Reporter
) -> ChainOptions:
    """Choose between the full recipe and the small `CPU_STAGE`, if the user has named no stage.

    A new run takes `CPU_STAGE` on a CPU. A started run keeps its choice on any device. Returns
    `settings` with that choice.
    """
    if (run / record_files.A2S_CHAIN).is_file():
        began_on_cpu = read_options(run).stage == CPU_STAGE
        return replace(settings, stage=CPU_STAGE) if began_on_cpu else settings
    if device != "cpu":
        return settings
    full_recipe = ("--stage", name_full_stage(settings.task), "--backbone-weights", MOCO)
    command = options.format_command("train", NAME, "--task", settings.task, *full_recipe)
    reporter.say(
        f"No GPU in use, so {NAME} trains its stage {CPU_STAGE}, behind a frozen DINOv2. The "
        f"full recipe is meant for a GPU: {command}"
    )
    return replace(settings, stage=CPU_STAGE)


def run_parts(chain: Chain, reporter: Reporter) -> dict[str, TaskScores]:
    """Run all unfinished parts; return the scores by task, method and dataset.

    A new run that fails before its first step leaves no files. Raises UsageError for a run folder
    with other contents, and DataError if the manifest lacks training data of the task or the second
    input of stage 2.
    """
    tasks = select_tasks(chain, reporter)
    stage1 = choose_stage1(chain.options, tasks)
    stage2_by_task = {letter: choose_stage2(chain.options, letter) for letter in tasks}
    check_losses_and_metric("a2s", [stage1])
    for letter, stage in stage2_by_task.items():
        check_losses_and_metric(a2s_tasks.TASKS[letter].network, [stage])
    if stage1.network.encoder == "resnet" and stage1.network.backbone_weights is None:
        reporter.warn(
            "both stages start from random weights; the paper starts from MoCo-v2: "
            f"--backbone-weights {MOCO}"
        )
    pseudo_labels.check_local_files(chain.source)
    for letter, names in tasks.items():
        check_second_input(chain, letter, names)
    _check_current(chain, tasks, reporter)
    is_new = create_or_check_run(chain)
    try:
        teacher = _train_stage(chain, "a2s", stage1, chain.source, chain.run / "stage1", reporter)
    except VsodpipeError:
        if is_new and not (chain.run / "stage1").exists():
            remove(chain.run)
        raise
    scores = {}
    for letter, names in tasks.items():
        scores[letter] = _run_task(chain, letter, names, teacher, stage2_by_task[letter], reporter)
    write_bytes(chain.run / record_files.SCORES, json.dumps(scores, indent=1).encode() + b"\n")
    return scores


def _check_current(chain: Chain, tasks: Mapping[str, Sequence[str]], reporter: Reporter) -> None:
    """Raise DataError if a new run would read outdated data. Its steps then need not check."""
    names = {name for training_sets in tasks.values() for name in training_sets}
    for letter, training_sets in tasks.items():
        names.update(task_data.list_test_sets(chain.source, letter, training_sets))
    datasets = list_datasets(chain.source, sorted(names.intersection(chain.source.names())))
    is_allowed = chain.allow_outdated or (chain.run / record_files.A2S_CHAIN).is_file()
    require_current(datasets, ("gt", "flow", *USUAL_MAPS), reporter.warn, allow_outdated=is_allowed)


def _run_task(
    chain: Chain,
    letter: str,
    training_sets: tuple[str, ...],
    teacher: Checkpoint,
    stage: recipe.Stage,
    reporter: Reporter,
) -> TaskScores:
    """Label the data of one task with `teacher`, train stage 2, and return the task's metrics."""
    datasets = [name for name in training_sets if name in chain.source.names()]
    label_dir = chain.run / f"pseudo-{letter}"
    labelled_source = _subsample_frames(chain.source, datasets, stage.data.anchor_stride)
    options = pseudo_labels.LabelOptions(
        checkpoint=teacher.file,
        manifest=labelled_source,
        out=label_dir,
        dataset=datasets,
        device=chain.device,
        allow_outdated=True,
    )
    outcome = pseudo_labels.run(options, reporter)
    pseudo_source = read_manifest(Path(outcome.value["manifest"]))

    # Only every n-th frame was labelled, so the stride must not be applied again.
    data = replace(stage.data, datasets=tuple(pseudo_source.names()), anchor_stride={})
    stage = replace(stage, data=data)
    if stage.data.source == "store":
        originals = list_datasets(chain.source, datasets)
        for original, labelled in zip(originals, list_datasets(pseudo_source), strict=True):
            _pack_pseudo_dataset(original, labelled, label_dir / f"{labelled.name}.zarr", reporter)

    model = a2s_tasks.TASKS[letter].network
    run = chain.run / f"stage2-{letter}"
    student = _train_stage(chain, model, stage, pseudo_source, run, reporter)
    return _evaluate_task(
        replace(chain, source=labelled_source), letter, datasets, student, label_dir, run, reporter
    )


def _subsample_frames(source: Source, datasets: list[str], strides: Mapping[str, int]) -> Source:
    """Return `source` with only every n-th frame of `datasets`, as stage 2 trains on no others.

    `strides` maps the name of a pseudo-labelled dataset to its n; the default is 1.
    """

    def thin_videos(split: Split) -> dict[str, tuple[Video, ...]]:
        """Return the fields of `split` to replace."""
        stride = strides.get(a2s_tasks.name_pseudo_dataset(split.dataset, datasets), 1)
        if stride == 1 or split.dataset not in datasets:
            return {}
        videos = [
            video.model_copy(update={"frames": video.frames[::stride], "contents": None})
            for video in split.videos
        ]
        return {"videos": tuple(videos)}

    return replace(source, manifest=source.manifest.updated(thin_videos))


def _train_stage(
    chain: Chain, model: str, stage: recipe.Stage, source: Source, run: Path, reporter: Reporter
) -> Checkpoint:
    """Train a stage in the folder `run`, unless it is finished, and return its checkpoint."""
    if (run / record_files.RUN).is_file():  # it may have begun with an earlier version's schedule
        begun = run_folder.read_recipe(run, model)[0]
        optim = replace(
            stage.optim, min_lr=begun.optim.min_lr, warmup_steps=begun.optim.warmup_steps
        )
        stage = replace(stage, min_steps=begun.min_steps, ema=begun.ema, optim=optim)
    options = TrainOptions(
        model=model,
        manifest=source,
        recipe=(stage,),
        run=run,
        from_python=True,
        log=chain.logs,
        workers=chain.workers,
        cluster=chain.cluster,
        device=chain.device,
        allow_outdated=True,
    )
    chain.train_network(options, reporter)
    return checkpoint.read(run, model)


def _pack_pseudo_dataset(
    original: Dataset, labelled: Dataset, store: Path, reporter: Reporter
) -> None:
    """Pack `labelled` into `store`, with the size and compression of the store of `original`."""
    choice = choose_store(original, StoreRequirements(is_required=True))
    original_store = view.select_frames(remedies.require_store(choice, original), original.split)
    video_starts = original_store.offsets[:-1].tolist()
    sizes = {original_store.stored_size(row) for row in video_starts}
    size = original_store.find_resized_size() if len(sizes) == 1 else None
    options = PackSettings(size, original_store.metadata["compression"])
    pack_job.pack(labelled, store, options, reporter)


def _evaluate_task(
    chain: Chain,
    letter: str,
    training_sets: list[str],
    student: Checkpoint,
    labels: Path,
    run: Path,
    reporter: Reporter,
) -> TaskScores:
    """Run stage 2 on the task's test sets, and score its maps and the pseudo labels.

    Datasets without masks are skipped. The result, method -> dataset -> metrics, is saved in `run`
    and reused while the weights stay the same.
    """
    source = chain.source
    scores_file = run / record_files.A2S_SCORES
    digest = run_provenance.hash_file(student.file)
    if scores_file.is_file():
        saved_result = read_json(scores_file)
        if saved_result.get("weights_sha256") == digest:
            reporter.say(f"{scores_file} is finished.")
            return dict(saved_result["scores"])
    folders = {"pseudo labels": labels / pseudo_labels.LABELS}
    tests = task_data.list_test_sets(source, letter, training_sets)
    if tests:
        folders["stage 2"] = run / "maps"
        options = predict_job.TestOptions(
            student,
            source,
            dataset=tests,
            out=run / "maps",
            device=chain.device,
            allow_outdated=True,
            owns_out=True,
        )
        predict_job.test(options, reporter)
    else:
        reporter.warn(f"{source.file}: no test set for task {letter}, so stage 2 is not tested")
    evaluation = evaluate.EvalOptions(protocol=protocols.get("a2s"))
    scores: TaskScores = {}
    for method, folder in folders.items():
        annotated_folders = [
            replace(maps, method=method)
            for maps in match_maps.find_folders([folder], [source])
            if any(frame.gt for video in maps.dataset.videos for frame in video.frames)
        ]
        if not annotated_folders:
            continue
        result = evaluate.evaluate(annotated_folders, evaluation, reporter)
        for row in result["methods"].values():
            scores[method] = {name: part["total"] for name, part in row["datasets"].items()}
    content = {"weights_sha256": digest, "scores": scores}
    write_bytes(scores_file, json.dumps(content, indent=1).encode() + b"\n")
    return scores


def describe_scores(scores: dict[str, TaskScores]) -> list[str]:
    """Return a line of metrics for each task, method and dataset in the result of `run_parts`."""
    headings = {"mean_f": "F", "adaptive_e": "E", "mae": "MAE", "s_measure": "S"}
    lines = []
    for letter, methods in scores.items():
        for method, datasets in methods.items():
            for name, total in datasets.items():
                metrics = [f"{heading} {total[key]:.3f}" for key, heading in headings.items()]
                lines.append(f"task {letter}, {method} on {name}: {', '.join(metrics)}")
    return lines
