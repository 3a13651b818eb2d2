"""Predict saliency maps for a manifest: `maps/DATASET/VIDEO/FRAME.png`, 8-bit, at frame size.

The folder of a video appears only when complete, with metadata of weights, settings and source
files. Maps that match their metadata are kept, so an interrupted run continues, and changed frames
get new maps. Several devices share the videos.
"""

import json
import math
import threading
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from itertools import compress
from pathlib import Path
from typing import Any

from vsodpipe import models, record_files
from vsodpipe.arrays import VECTOR_ARRAYS
from vsodpipe.datasets.catalogue import VideoFiles, data_option, data_root
from vsodpipe.datasets.file_model import FrameFiles
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError, counted, few, format_share, shell
from vsodpipe.flows.records.record import is_given
from vsodpipe.flows.records.remedy import explain_unlisted_flow
from vsodpipe.io import derived, images
from vsodpipe.io.derived import Record
from vsodpipe.io.files import make_relative, remove
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.set_aside import FileKeeper
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint, flops, trained, variants
from vsodpipe.models.networks import _a2s_tasks as a2s_tasks
from vsodpipe.models.recipe import FLOW_KEYS
from vsodpipe.predict.flow import settings as flow_settings
from vsodpipe.predict.flow import stored
from vsodpipe.predict.inference import frame_predictor, video_pass
from vsodpipe.predict.inference.batches import load_sample
from vsodpipe.predict.inference.frame_pass import NetworkTask
from vsodpipe.predict.inputs import scene, video_source
from vsodpipe.predict.inputs.scene_check import SceneLog
from vsodpipe.predict.predictor import Predictor
from vsodpipe.provenance import remedies
from vsodpipe.provenance.outdated import require_current
from vsodpipe.redaction import redact
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime import devices, locks, torch_threads
from vsodpipe.runtime.background import check_cancelled, map_in_threads, run_behind
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads, use_cores
from vsodpipe.runtime.progress import Counter, Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.score import seen_videos
from vsodpipe.score.map_records import VECTOR_INPUT, MapDetails, get_details
from vsodpipe.score.training_videos import refuse_training_videos
from vsodpipe.stream import loader
from vsodpipe.stream.reading.readers import FileReader, find_sparse_maps, is_zero_flow

CRF_BYTES_PER_PIXEL = 750
"""Memory of a thread that refines a saliency map with the CRF."""


def choose_datasets(source: Source, names: list[str]) -> list[str]:
    """Return the datasets to predict: the `names`, else all of the manifest except training sets.

    Names may also be two-letter codes of A2S-v2 (`de`), which stand for several datasets.
    """
    chosen = []
    for name in names:
        coded = [] if name in source.names() else a2s_tasks.expand_dataset_code(name)
        chosen += [n for n in coded if n in source.names()] or [source.split(name).dataset]
    chosen = chosen or [s.dataset for s in source.manifest.datasets if s.split != "train"]
    if not chosen:
        raise UsageError(f"{source.file}: has no test data. Choose a dataset with --dataset.")
    return chosen


def predict(
    saved: checkpoint.Checkpoint,
    source: Source,
    datasets: list[str],
    out: Path,
    device: str,
    reporter: Reporter,
    *,
    batch: int = 0,
    crf: str | None = None,
    force: bool = False,
    anew: bool = False,
    allow_outdated: bool = False,
) -> dict[Path, int]:
    """Write the maps of `datasets` to folders in `out`; return the number of new videos in each.

    `device` may be several, separated by commas. `batch` is the number of clips (or frames)
    predicted at once; 0 chooses by device. `crf` is the name of parameters in
    `vsodpipe.predict.crf`. Existing maps are kept if frames, flow and code are unchanged, unless
    `anew`.

    Raises DataError if the data is outdated, if the network would misread its flow or was
    trained on a test video, if a folder has other files or, unless `force`, maps of other weights,
    and for frames that cannot be decoded.
    """
    for dataset in list_datasets(source, datasets):
        _check_manifest(saved, dataset)
        keys = set(saved.stage.data.input_arrays)
        if not (dataset.is_stored or loader.needs_flow(saved.stage, dataset.split)):
            keys -= set(VECTOR_ARRAYS)  # its flow files are not read
        require_current([dataset], keys, reporter.warn, allow_outdated=allow_outdated)
    seen = {d.name: _find_seen_videos(saved, d, reporter) for d in list_datasets(source, datasets)}
    if changed_code := _describe_code_change(saved):
        reporter.warn(
            f"{changed_code} has changed since the training. If it now computes something else, "
            "restore that code, or train again."
        )
    names = device.split(",")
    if sum(not devices.is_thread_safe(name) for name in names) > 1:
        raise UsageError(f"--device {device}: Apple's GPU cannot be shared. Name it once.")
    predictors = [Predictor(saved, device=name, crf=crf, batch_size=batch) for name in names]
    for predictor in predictors:
        predictor.stop = predictors[0].stop
        predictor.say = reporter.warn
        predictor.stretches = True
    frames = predictors[0].batch * frame_predictor.group_length(saved.stage.data)
    torch_threads.use_threads(frames * math.prod(saved.stage.data.size))
    readers = {name: _open_reader(saved, Dataset.from_name(source, name)) for name in datasets}
    for files in readers.values():
        _check_flow(saved, files)
    pretrained = predictors[0].pretrained_weights
    out.mkdir(parents=True, exist_ok=True)
    with locks.hold_lock(out, reporter.say):
        todo = {}
        for name, files in readers.items():
            records = _make_records(predictors[0], files, seen[name], out / name, reporter)
            if pretrained:
                for record in records.values():
                    get_details(record)["pretrained_weights"] = pretrained
            todo[name] = _find_missing(records, source.split(name), out / name, force, reporter.say)
            if anew:
                todo[name] = records
            elif _computes_flow(saved, files):
                existing = {video: r for video, r in records.items() if video not in todo[name]}
                todo[name] |= _find_outdated(existing, files, out / name, reporter.say)
        _record_flops(predictors[0], readers, todo)
        for name, missing in todo.items():
            split = source.split(name)
            files = readers[name]
            _report_reuse(split, len(missing), reporter)
            kept = sum(len(video.frames) for video in split.videos if video.name not in missing)
            title = f"test {saved.model} on {name}"
            with (
                FileKeeper(out / name, reporter) as keeper,
                reporter.task(title, split.frames, "frame", kept) as counter,
            ):
                rules = {"keeper": keeper, "keeps_edits": not (force or anew)}
                _predict_dataset(predictors, files, out / name, missing, counter, rules)
            if saved.stage.data.takes_flow and not (_computes_flow(saved, files) or split.is_still):
                _warn_of_misleading_flow(files, missing, predictors[0].keeps_bars, reporter)
    return {out / name: len(todo[name]) for name in datasets}


def _describe_code_change(saved: checkpoint.Checkpoint) -> str | None:
    """Return which code of the user's network has changed since the training, if any."""
    if saved.trained_as:
        return None
    return models.describe_code_change(saved.model, saved.provenance.get("network"))


def _record_flops(
    predictor: Predictor, readers: Mapping[str, FileReader], todo: Mapping[str, dict[str, Record]]
) -> None:
    """Note the FLOPs of the network beside the new maps, where the report finds them."""
    files = next((readers[name] for name, records in todo.items() if records), None)
    if files is None:
        return
    example = {}
    if models.is_own(predictor.model) and not _computes_flow(predictor.saved, files):
        video = files.videos.index(next(iter(todo[files.dataset])))
        example = load_sample(files, video, [0], replace(predictor.stage.data, keep_shape=False))
    cost = flops.measure_flops(predictor.model, predictor.stage, predictor.network, example)
    for records in todo.values():
        for record in records.values():
            record.made.update(cost)


def _report_reuse(split: Split, new_videos: int, reporter: Reporter) -> None:
    """Say if a dataset keeps maps, as not every edit that would change them can be noticed."""
    if kept := len(split.videos) - new_videos:
        videos = counted(len(split.videos), "image" if split.is_still else "video")
        reporter.say(
            f"{split.dataset}: reusing the maps of {kept} of {videos}. To predict them again, use "
            "--force."
        )


def _check_manifest(saved: checkpoint.Checkpoint, dataset: Dataset) -> None:
    """Raise DataError if required flow is missing, or a store has changed since its manifest."""
    source, split = dataset.source, dataset.split
    if source.store is not None and not dataset.is_remote:
        dataset.open_store()
    if loader.needs_flow(saved.stage, split):
        if split.flow is None and not split.is_still:
            remedy = explain_unlisted_flow(split.original_name, source.root, source.local_file)
            remedy = remedy or _suggest_flow_commands(saved, source, split.original_name)
            if remedy:
                raise DataError(f"{dataset.name} has no flow in its manifest. {remedy}")
        dataset.require_flow()


def _suggest_flow_commands(
    saved: checkpoint.Checkpoint,
    source: Source,
    dataset: str,
    conflicts: Sequence[flow_settings.FlowConflict] = (),
) -> str:
    """Return the commands that give a dataset the flow of the training; empty if unknown.

    `conflicts` are the settings of existing flow, which has to be replaced.
    """
    roots = (Path(source.root), data_root(None))
    root = next((folder for folder in roots if (folder / dataset).is_dir()), None)
    if root is None or not (options := flow_settings.format_flow_options(saved, root)):
        return ""
    data = data_option(root)
    flow = shell("vsodpipe", "flow", dataset, *data)
    update = shell("vsodpipe", "manifest", *data)
    if source.local_file is not None:
        update = manifest_commands.format_command(source.local_file) or update
    for option, _, wanted in conflicts:  # `flow` would keep the old value in place of a default
        if f"--{option} " not in options:
            options += f" {shell(f'--{option}', wanted)}"
    return f"Run: {flow}{options}{' --force' if conflicts else ''}, then {update}"


def _check_flow(saved: checkpoint.Checkpoint, files: FileReader) -> None:
    """Raise DataError if the network would misread the existing flow of a dataset."""
    dataset = files.origin
    flow = _get_read_flow(saved, files)
    if not flow or dataset.split.is_still:
        return
    if conflicts := flow_settings.find_training_conflicts(saved, flow):
        remedy = ""
        if not (dataset.is_stored or isinstance(files, stored.VectorReader) or is_given(flow)):
            name = dataset.split.original_name
            remedy = _suggest_flow_commands(saved, dataset.source, name, conflicts)
        options = spell_options(**{conflict.option: conflict.wanted for conflict in conflicts})
        remedy = remedy or f"Test on a dataset whose flow was computed with {options}."
        raise DataError(
            f"{dataset.name}: its flow has {flow_settings.describe_conflicts(conflicts)} as in the "
            f"training, so the network would misread it. {remedy}"
        )


def _get_read_flow(saved: checkpoint.Checkpoint, files: FileReader) -> Mapping[str, Any] | None:
    """Return the record of the existing flow that the network reads, if it reads any."""
    if isinstance(files, stored.VectorReader):
        return files.get_record(saved.stage.data.flow)
    if _computes_flow(saved, files) or not saved.stage.data.takes_flow:
        return None
    return files.split.flow


def _describe_flow_changes(
    saved: checkpoint.Checkpoint, files: FileReader, record: Mapping[str, Any]
) -> str:
    """Return how the flow of a dataset, which has this `record`, differs from the training's."""
    rate = flow_settings.name_frame_rate(files.origin)
    differences = [flow_settings.describe_difference(saved, record, rate)]
    if not _computes_flow(saved, files):  # otherwise each video with cuts gets a warning of its own
        differences.append(flow_settings.describe_cut_difference(saved, files.read_flow_at_cuts()))
    return ", ".join(filter(None, differences))


def _make_records(
    predictor: Predictor,
    files: FileReader,
    seen: seen_videos.SeenVideos,
    folder: Path,
    reporter: Reporter,
) -> dict[str, Record]:
    """Return the record for the maps of each video: weights, settings and source files.

    Warns if training is unfinished, or had other flow, which is also recorded.
    """
    saved = predictor.saved
    dataset = files.origin
    source, split = dataset.source, dataset.split
    settings = predictor.settings.copy()
    inputs = {key.removeprefix("ref_") for key in saved.stage.data.inputs} - {"img"}
    flow = _get_read_flow(saved, files)
    vectors: dict[str, str] = {}
    if isinstance(files, stored.VectorReader):
        vectors = files.fingerprint_clips(inputs)
    elif _computes_flow(saved, files) and predictor.flow is not None:
        settings["engine"] = dict(predictor.flow.engine.fingerprint)
    if saved.stage.data.needs_vectors:
        inputs -= set(FLOW_KEYS)
    frames = dataset.hash_images_per_frame()
    for array in find_sparse_maps([files], sorted(inputs)).values():
        inputs |= {array.kind, "gt"} if array.origin == "objects" else {array.kind}
    contents = dataset.fingerprint_videos(sorted(inputs))
    provenance: MapDetails = {"checkpoint_digest": compute_digests([saved.file])[0]}
    if recorded := files.record if isinstance(files, stored.VectorReader) else flow:
        provenance["flow"] = recorded["fingerprint"]
    if "engine" in settings and predictor.flow is not None:
        flow = predictor.flow.record
    if flow and (differences := _describe_flow_changes(saved, files, flow)):
        provenance["other_flow"] = differences
        reporter.warn(
            f"{split.dataset}: its flow was computed with other settings than in training: "
            f"{differences}."
        )
    unfinished = trained.describe_unfinished(saved)
    if unfinished:
        provenance["unfinished"] = unfinished
        reporter.warn(f"{saved.file}: unfinished training: {unfinished}.")
    if _describe_code_change(saved):
        provenance["changed_code"] = True
    selecting = seen_videos.find_selection_videos(saved, dataset)
    own_vectors = dataset.fingerprint_vectors() if vectors else {}
    records = {}
    for video in split.videos:
        other_inputs = {f"{key} pictures": value for key, value in contents[video.name].items()}
        if vectors:
            other_inputs[VECTOR_INPUT] = vectors[video.name]
        # relative to the maps, so that the whole project can be moved
        checkpoint_path = make_relative(saved.file, folder / video.name)
        manifest = redact(str(source.file))
        if isinstance(source.file, Path):
            manifest = make_relative(source.file, folder / video.name)
        origin: MapDetails = {
            "frames": len(video.frames),
            "checkpoint": checkpoint_path,
            "manifest": manifest,
            **provenance,
            **seen.mark_video(video.name, selecting),
        }
        if own_vectors:
            origin["vectors"] = own_vectors[video.name]
        if variant := variants.name_variant(saved.stage.name):
            origin["variant"] = variant
        records[video.name] = Record(
            "vsodpipe test", settings, frames[video.name] | other_inputs, dict(origin)
        )
    return records


def _find_seen_videos(
    saved: checkpoint.Checkpoint, dataset: Dataset, reporter: Reporter
) -> seen_videos.SeenVideos:
    """Return the videos that a checkpoint was trained on. Raises DataError for a test split."""
    seen = seen_videos.find_seen_videos(saved, dataset)
    refuse_training_videos(dataset, {*seen.trained, *seen.related})
    if overlapping := [*seen.trained, *seen.related]:
        share = format_share(len(overlapping), len(dataset.videos), "video")
        reporter.say(
            f"note: {dataset.name}: the network was trained on the frames, recording or subject of "
            f"{share} ({few(overlapping)})."
        )
    if seen.doubtful:
        reporter.warn(
            f"{dataset.name}: the recordings of {few(seen.doubtful)} resemble training recordings "
            "in name or checksum. If they are copies or parts of these, the scores are optimistic."
        )
    return seen


def _find_missing(
    records: Mapping[str, Record],
    split: Split,
    folder: Path,
    force: bool,
    say: Callable[[str], None],
) -> dict[str, Record]:
    """Return the `records` of the videos that need new maps. Raises DataError as `predict`."""
    if folders.list_images(folder):  # `eval` would take them for maps
        raise DataError(f"{folder}: has files that vsodpipe test did not write. Use --out FOLDER.")
    missing: dict[str, Record] = {}
    for video in split.videos:
        video_dir = folder / video.name
        names = {frame.name for frame in video.frames}

        def is_whole(_: Record, video_dir: Path = video_dir, names: set[str] = names) -> bool:
            return {file.stem for file in video_dir.glob("*.png")} >= names

        record = records[video.name]
        metadata_file = video_dir / record_files.MAPS
        has_new_code = _has_only_new_code(derived.read_record(metadata_file), record)
        if has_new_code:
            say(f"note: {video_dir}: recreating, because the network's code has changed.")
        is_reusable = derived.can_reuse_result(
            metadata_file,
            record,
            force=force or has_new_code,
            is_whole=is_whole,
            say=say,
        )
        if not is_reusable:
            missing[video.name] = record
    return missing


def _has_only_new_code(found: Record | None, wanted: Record) -> bool:
    """Return whether maps were made with the wanted settings, but with other code of the user."""
    settings = json.loads(json.dumps(wanted.settings))
    changed = derived.list_changed_keys(found.settings, settings) if found else ()
    return bool(changed) and set(changed) <= {"code_sha256", "modules_sha256"}


def _find_outdated(
    records: Mapping[str, Record], files: FileReader, folder: Path, say: Callable[[str], None]
) -> dict[str, Record]:
    """Return the `records` of the videos whose existing maps were misled by bars or repeats."""
    unchecked = {n for n in records if scene.is_unchecked(folder / n / record_files.MAPS)}
    outdated = {name: records[name] for name in _select_misleading(files, unchecked)}
    if outdated:
        say(f"{folder}: recreating the maps of {few(list(outdated))}, {scene.OUTDATED}.")
    return outdated


def _warn_of_misleading_flow(
    files: FileReader, names: Container[str], keeps_bars: bool, reporter: Reporter
) -> None:
    """Name the videos with bars or repeats. Stored flow is used as it is, as benchmarks do."""
    misleading = _select_misleading(files, names, keeps_bars)
    if misleading:
        cause = "repeated frames" if keeps_bars else "bars or repeated frames"
        reporter.warn(
            f"{files.dataset}: {cause} in {few(misleading)} distort the stored "
            "flow, so these maps may be wrong. vsodpipe predict computes the flow without them."
        )


def _select_misleading(
    files: FileReader, names: Container[str], keeps_bars: bool = False
) -> list[str]:
    """Return those of these videos that have repeated frames or, unless `keeps_bars`, bars."""
    check_video = scene.has_repeats if keeps_bars else scene.has_bars_or_repeats

    def is_misleading(video: int) -> bool:
        return check_video(partial(_read_images, files, video))

    videos = [video for video, name in enumerate(files.videos) if name in names]
    pixels = max((math.prod(files.size(video)) for video in videos), default=1)
    threads = choose_threads(THREAD_BYTES_PER_PIXEL * pixels)
    with map_in_threads(is_misleading, videos, threads) as results:
        return [files.videos[video] for video in compress(videos, results)]


def _read_images(files: FileReader, video: int) -> Iterator[Image]:
    for frame in range(len(files.frames(video))):
        check_cancelled()
        yield files.read(video, frame, "img")


def _predict_dataset(
    predictors: Sequence[Predictor],
    files: FileReader,
    folder: Path,
    records: Mapping[str, Record],
    counter: Counter,
    rules: Mapping[str, Any],
) -> None:
    """Write the maps of the videos in `records`; `rules` are arguments of `build_result`."""
    missing = [number for number, title in enumerate(files.videos) if title in records]
    run = folders.find_run_folder(folder.parent) if missing else None
    if run:
        remove(run / record_files.SCORES)  # these scores are from the old maps
    videos = iter(missing)
    lock = threading.Lock()

    def count_frame() -> None:
        with lock:
            counter.advance()

    def work(predictor: Predictor) -> None:
        with devices.select_device(predictor.device):
            for video in videos:  # shared by the threads
                if predictor.stop.is_set():
                    return
                title = files.videos[video]
                _predict_video(
                    predictor, files, video, folder / title, records[title], count_frame, rules
                )

    if len(predictors) == 1:
        work(predictors[0])
        return
    share = max(1, choose_threads() // len(predictors))
    with use_cores(share), ThreadPoolExecutor(len(predictors), "device") as pool:
        running = [pool.submit(work, predictor) for predictor in predictors]
        try:
            wait(running, return_when=FIRST_EXCEPTION)
        finally:  # after an error or Ctrl-C, the other devices stop after their batch
            if not all(future.done() and not future.exception() for future in running):
                predictors[0].stop.set()
    errors = filter(None, (future.exception() for future in running))
    # raise the original error, not that of a stopped device
    for error in sorted(errors, key=lambda error: isinstance(error, frame_predictor.Stopped)):
        raise error


def _predict_video(
    predictor: Predictor,
    files: FileReader,
    video: int,
    folder: Path,
    record: Record,
    count_frame: Callable[[], None],
    rules: Mapping[str, Any],
) -> None:
    """Write the maps of one video; refining, encoding and writing run in threads."""
    names = files.frames(video)
    threads = 1
    if predictor.crf or predictor.has_spare_cores:
        pixel_bytes = CRF_BYTES_PER_PIXEL if predictor.crf else THREAD_BYTES_PER_PIXEL
        threads = choose_threads(pixel_bytes * math.prod(files.size(video)))
    metadata_file = folder / record_files.MAPS
    with derived.build_result(
        metadata_file, record, lambda: record.inputs, anew=True, **rules
    ) as draft:
        assert draft is not None

        def write(
            reader: frame_predictor.ImageReader, frame: int, saliency: frame_predictor.Saliency
        ) -> None:
            image = predictor.finished(reader, video, frame, saliency)
            (draft / f"{names[frame]}.png").write_bytes(images.encode_png(image))
            count_frame()

        with run_behind(threads, 2 * threads) as run:
            if _computes_flow(predictor.saved, files):
                task = NetworkTask(
                    predictor, predictor.flow, log=SceneLog(metadata=get_details(record))
                )
                source = _open_video(files, video)
                frames = video_pass.predict_video(source, [task], Reporter(quiet=True))
                with closing(frames):
                    for frame in frames:
                        run(partial(write, frame, frame.number, frame.maps[0]))
            else:
                for number, saliency in predictor.video(files, video):
                    run(partial(write, files, number, saliency))
        record.made.update(predictor.cost())


def _open_reader(saved: checkpoint.Checkpoint, dataset: Dataset) -> FileReader:
    """Return the reader of a dataset, with stored flow vectors if the network reads those.

    Raises DataError if there are none, and computing them takes a file of the user.
    """
    data = saved.stage.data
    if not stored.needs_vectors(dataset.split, data) or flow_settings.chooses_own_flow(saved):
        return FileReader(dataset)
    vectors = stored.open_vectors(dataset, data)
    if vectors is None and flow_settings.needs_own_file(saved):
        trained_flow = flow_settings.locate_trained_flow(saved, Path(dataset.root))
        remedy = remedies.propose_vectors(dataset, trained_flow)
        raise DataError(
            f"{dataset.name}: has no store with flow vectors, and those of the training need your "
            f"file of the engine or its weights. {remedy}"
        )
    return vectors or FileReader(dataset)


def _computes_flow(saved: checkpoint.Checkpoint, files: FileReader) -> bool:
    """Return whether flow is computed on the fly, because no stored vectors are read."""
    data = saved.stage.data
    if is_zero_flow("flow", files, data) and not flow_settings.chooses_own_flow(saved):
        return False
    return data.flow == "vectors" and not isinstance(files, stored.VectorReader)


@dataclass(frozen=True)
class _ReadFrames:
    """The frames of a video in a store or at a URL, which can be read several times."""

    files: FileReader
    video: int

    def __iter__(self) -> Iterator[Image]:
        return _read_images(self.files, self.video)


def _open_video(files: FileReader, video: int) -> video_source.VideoSource:
    """Return a video of a manifest."""
    frames = files.split.videos[video].frames
    if not files.origin.has_local_files:
        name = VideoFiles(files.videos[video], Path(files.videos[video]))
        rate = video_source.DEFAULT_FPS
        return video_source.VideoSource(name, len(frames), rate, _ReadFrames(files, video))
    images = tuple(
        FrameFiles(frame.name, Path(files.origin.locate_file(frame.img))) for frame in frames
    )
    return video_source.open_video(
        VideoFiles(files.videos[video], Path(files.videos[video]), frames=images)
    )
