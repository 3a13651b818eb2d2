"""What `vsodpipe predict` and `vsodpipe test` do: maps of any videos, and of a manifest."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import DatasetFolder
from vsodpipe.datasets.discovery.found import warn_of_conversion
from vsodpipe.datasets.discovery.search import discover_videos
from vsodpipe.datasets.naming.folders import find_run_folder
from vsodpipe.errors import UsageError, counted, few, shell, unknown
from vsodpipe.flows import job as flow_job
from vsodpipe.flows import review
from vsodpipe.io.video import video_writer
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint as checkpoints
from vsodpipe.models import own_file, trained
from vsodpipe.predict import default, manifest_maps, networks, video_maps
from vsodpipe.predict.options import PredictOptions
from vsodpipe.predict.outputs.exports import FORMS_WITH_AUDIO, SUFFIXES
from vsodpipe.predict.predictor import Predictor
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime import devices
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.score import run_inputs


def run(options: PredictOptions, reporter: Reporter) -> Outcome:
    """Write saliency maps, and an overlay video, for any videos."""
    device = devices.resolve_device(options.device)
    dataset = _find_videos(options, reporter)
    warn_of_conversion(dataset.videos, reporter)
    names = options.checkpoint or [default.fetch_network(spell_options(checkpoint=default.OFFLINE))]
    predictors = networks.load_predictors(names, device, reporter, options)
    jobs = video_maps.make_jobs(dataset.videos, predictors, _parse_forms(options), options)
    for job in jobs:
        job.check()  # before hours of work
    if options.keep_flow:
        _keep_flow(dataset, predictors.values(), options, reporter)
    elif any(predictor.flow for predictor in predictors.values()):
        review.warn_of_gaps(dataset.videos, reporter)
    results = _run_jobs(jobs, reporter)
    value = {"videos": results}
    maps = _describe_maps(results)
    if not any(result["computed"] for result in results):
        return Outcome(value, (maps,))
    paths_by_form = defaultdict(list)
    for export in (export for job in jobs for export in job.exports):
        paths_by_form[export.form].append(str(export.path))
    lines = (f"{form}: {few(paths, 3)}" for form, paths in paths_by_form.items())
    videos = [e.path for e in jobs[0].exports if e.path.suffix in (".mp4", ".webm", ".mov")]
    return Outcome(value, (maps, *lines), f"play {videos[0]}" if videos else "")


def _run_jobs(jobs: Sequence[video_maps.VideoJob], reporter: Reporter) -> list[dict[str, Any]]:
    """Return the result of each job. Several show their progress together, as each may be short."""
    if len(jobs) == 1:
        return [jobs[0].run(reporter)]
    results = []
    with reporter.task("predict", len(jobs), "video") as counter:
        for job in jobs:
            results.append(job.run(reporter))
            counter.advance()
    return results


def _describe_maps(results: Sequence[dict[str, Any]]) -> str:
    folders = [folder for result in results for folder in result["maps"].values()]
    frames = counted(sum(result["frames"] for result in results), "frame")
    line = f"maps: {few(folders, 3)}, {frames}"
    kept = sum(not result["computed"] for result in results)
    if kept == len(results):
        return f"{line} (done before)"
    return f"{line} ({counted(kept, 'video')} done before)" if kept else line


def _parse_forms(options: PredictOptions) -> list[str]:
    """Return what to write besides the maps. Raises UsageError for an unknown word."""
    words = dict.fromkeys(filter(None, map(str.strip, options.write.split(","))))
    for word in words:
        if word not in ("maps", *SUFFIXES):
            raise unknown("result of --write:", word, ("maps", *SUFFIXES))
    unwanted = ("maps", "overlay") if options.no_overlay else ("maps",)
    forms = [word for word in words if word not in unwanted]
    if any(SUFFIXES[form].endswith(".mp4") for form in forms):
        video_writer.find_h264_encoder()
    if options.audio and not set(forms) & set(FORMS_WITH_AUDIO):
        raise UsageError("--audio is only for overlay and tint. Add one to --write.")
    return forms


def _find_videos(options: PredictOptions, reporter: Reporter) -> DatasetFolder:
    """Return the videos to predict. Raises UsageError for options that do not fit them."""
    root = catalogue.data_root(options.data)
    dataset = discover_videos(options.names, root, reporter).dataset
    if options.fps is not None and all(video.file for video in dataset.videos):
        raise UsageError("--fps is only for folders of frames. Remove it for video files.")
    if options.out is None or not options.keep_flow:
        return dataset
    videos = (  # with the flow in folders named as next to the videos
        replace(
            video,
            flow_base=options.out / f"{video.name}_FLOW",
            flow_inner="",
            flow_is_here=False,
            is_flat=False,
        )
        for video in dataset.videos
    )
    return replace(dataset, videos=tuple(videos))


def _keep_flow(
    dataset: DatasetFolder,
    predictors: Iterable[Predictor],
    options: PredictOptions,
    reporter: Reporter,
) -> None:
    """Write the flow as `vsodpipe flow` does; the networks then read it."""
    # The files are the same, whether or not a network takes their flow across cuts.
    flows = {replace(p.flow, stops_at_cuts=False) for p in predictors if p.flow}
    if not flows:
        raise UsageError("--keep-flow: none of these networks uses flow. Remove it.")
    if len(flows) > 1:
        raise UsageError(
            "--keep-flow: the networks use different flow. Predict with one at a time."
        )
    (flow,) = flows
    summary = flow_job.compute_dataset_flow(
        dataset, flow.engine, flow.options, reporter, force=options.force
    )
    reporter.say(f"flow: {summary.folders[0]}")


@dataclass(frozen=True)
class TestOptions:
    """Which network to test on which data."""

    __test__ = False  # not a class of tests

    checkpoint: Path | checkpoints.Checkpoint | None = None
    manifest: str | Source | None = None
    """By default that of the run."""
    model: str | None = None
    """Name or file of the network that the checkpoint must have; without a checkpoint, a run."""
    dataset: Sequence[str] = ()
    """By default all but the training sets."""
    out: Path | None = None
    """Folder for the maps; by default in the run folder."""
    crf: str | None = None
    batch: int = 0
    device: str = "auto"
    """May be several GPUs, separated by commas."""
    network: Sequence[str] = ()
    """Python files of the user's own networks."""
    force: bool = False
    allow_outdated: bool = False
    owns_out: bool = False
    """Whether maps of other weights in `out` may go, as in a folder of a run."""


def test(options: TestOptions, reporter: Reporter) -> Outcome:
    """Write the saliency maps of a network for the datasets of a manifest."""
    device = ",".join(devices.resolve_device(name.strip()) for name in options.device.split(","))
    weights, model = _name_weights(options)
    path = weights if isinstance(weights, Path) else weights.file
    saved = _read_checkpoint(path, model, options.network) if isinstance(weights, Path) else weights
    source = options.manifest or run_inputs.require_default_manifests([path])[0]
    if not isinstance(source, Source):
        source = open_source(source, reporter)
    out = options.out
    if out is None and path.is_dir():
        # the maps of another class or of a CRF must not replace those of the run itself
        other_class = saved.model if saved.trained_as else None
        out = path / "-".join(filter(None, ("maps", other_class, options.crf)))
    if out is None:
        raise UsageError("--checkpoint is a file: name a folder for the maps with --out.")
    datasets = manifest_maps.choose_datasets(source, list(options.dataset))
    trained.check_inference_recipe(saved)
    new_videos = manifest_maps.predict(
        saved,
        source,
        datasets,
        out,
        device,
        reporter,
        batch=options.batch,
        crf=options.crf,
        force=options.force or options.owns_out or options.out is None,
        anew=options.force,
        allow_outdated=options.allow_outdated,
    )
    value = {"maps": str(out), "weights": str(saved.file), "datasets": datasets}
    if not any(new_videos.values()):
        return Outcome(value)
    lines = (f"maps: {few([*map(str, new_videos)])}, from {saved.file}",)
    frames = (f for name in datasets for video in source.split(name).videos for f in video.frames)
    if all(frame.gt is None for frame in frames):
        return Outcome(value, (*lines, "These videos have no masks to evaluate the maps with."))
    arguments = (find_run_folder(out) or out, *run_inputs.list_manifest_option(out, source))
    return Outcome(value, lines, shell("vsodpipe", "eval", *arguments))


def _name_weights(options: TestOptions) -> tuple[Path | checkpoints.Checkpoint, str | None]:
    """Return the checkpoint, and the network if the user has named it beside the checkpoint."""
    if options.checkpoint is not None:
        return options.checkpoint, options.model
    if options.model and Path(options.model).is_dir():
        return Path(options.model), None
    problem = f"{options.model}: no such run folder" if options.model else "missing argument RUN"
    raise UsageError(f"{problem}. Name a run, or a file of weights with --checkpoint.")


def _read_checkpoint(path: Path, model: str | None, files: Sequence[str]) -> checkpoints.Checkpoint:
    """Read a checkpoint. Only the code that the user names is run, never that named by a run."""
    own_networks = own_file.register_files(files)
    names = own_file.register_networks(model) if model else ()
    return checkpoints.read(path, names[0] if names else None, names[1:] if names else own_networks)
