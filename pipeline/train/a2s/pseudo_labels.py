"""`vsodpipe pseudo-labels` (`run`): save the predictions of an a2s network as a labelled dataset.

OUT/labels/DUTS_train/      the labels, as from `vsodpipe test --crf`
OUT/DUTS_pseudo/            a dataset: links to the images, and to the labels as masks
OUT/pseudo.json             its manifest
OUT/provenance.json         their origin: checkpoint, CRF and source data
"""

import hashlib
import os
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path

from vsodpipe import __version__, record_files
from vsodpipe.arrays import FILE_KINDS, USUAL_MAPS
from vsodpipe.datasets.lookup_errors import make_store_error
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.errors import UsageError, few, shell
from vsodpipe.io import derived
from vsodpipe.io.derived import Record
from vsodpipe.io.files import link_or_copy, read_bytes, replace_atomically
from vsodpipe.manifest.saving import write_into_locked_folder
from vsodpipe.manifest.schema import Frame, Manifest, Split, Video
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models import checkpoint
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.models.networks import _a2s_tasks as a2s_tasks
from vsodpipe.predict import crf
from vsodpipe.predict import job as predict_job
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train.a2s import task_data

LABELS = "labels"
NAME = "pseudo"
FOLDERS = {kind: FILE_KINDS[kind].folder for kind in ("img", "flow", *USUAL_MAPS)}
"""Kind of input file -> its subfolder in a video of the new dataset."""


@dataclass(frozen=True, kw_only=True)
class LabelOptions:
    """What to label, and how: the options of `vsodpipe pseudo-labels`."""

    checkpoint: Path
    manifest: str | Source
    out: Path
    task: str | None = None
    """Task letters, which select training sets: c (RGB), d (RGB-D), o (video), t (RGB-T)."""
    dataset: Sequence[str] = ()
    """Datasets of the manifest, instead of those of `task`."""
    crf: str = "a2s"
    batch: int = 0
    device: str = "auto"
    force: bool = False
    allow_outdated: bool = False


def run(options: LabelOptions, reporter: Reporter) -> Outcome:
    """Label training data with a trained a2s network, and write a manifest of the labels.

    Finished labels are kept, and unfinished ones are continued. Raises UsageError for data at a
    URL, and DataError if the folder has other files, or labels of other weights without `force`.
    """
    task = options.task
    source = options.manifest
    has_task = task is not None
    if has_task == bool(options.dataset):  # both or neither
        raise UsageError("choose what to label with either --task or --dataset.")
    teacher = checkpoint.read(options.checkpoint, "a2s")
    if not isinstance(source, Source):
        source = open_source(source, reporter)
    check_local_files(source)
    names = _choose_datasets(options, source)
    manifest_file = options.out / f"{NAME}.json"
    with derived.build_result(
        options.out / record_files.PSEUDO_LABELS,
        describe_provenance(teacher, source, names, options.crf),
        partial(_hash_inputs, source, names),
        force=options.force,
        resume=True,
        is_whole=lambda _: manifest_file.is_file() and _has_all_labels(options.out),
        say=reporter.say,
    ) as draft:
        if draft is None:
            reporter.say(f"{options.out} is finished.")
            _warn_of_unused_corrections(options.out, names, reporter)
        else:
            _write_labels(options, teacher, source, names, draft, reporter)
    frame_counts = {
        split.dataset: split.frames for split in read_manifest(manifest_file).manifest.datasets
    }
    student_network = a2s_tasks.TASKS[task].network if task in a2s_tasks.TASKS else "midnet"
    return Outcome(
        {"manifest": str(manifest_file), "frames": frame_counts},
        (f"manifest: {manifest_file}",),
        shell("vsodpipe", "train", student_network, "--manifest", manifest_file),
    )


def check_local_files(source: Source) -> None:
    """Raise unless all datasets are local files, to which the new dataset can link."""
    for dataset in list_datasets(source):
        if dataset.is_stored:
            raise make_store_error(dataset.location)
        if not dataset.has_local_files:
            raise UsageError(f"{dataset.root}: pseudo labels need local data.")


def _choose_datasets(options: LabelOptions, source: Source) -> list[str]:
    """Return the names from --dataset, or the training sets of --task that the manifest has."""
    if options.task is None:
        return [source.split(name).dataset for name in options.dataset]
    tasks = task_data.choose_training_sets(source, task_data.list_published_sets(options.task))
    return [name for names in tasks.values() for name in names if name in source.names()]


def _write_labels(
    options: LabelOptions,
    teacher: Checkpoint,
    source: Source,
    names: list[str],
    draft: Path,
    reporter: Reporter,
) -> None:
    """Write labels, datasets and manifest into the folder `draft`, which later becomes OUT."""
    test_options = predict_job.TestOptions(
        teacher,
        source,
        dataset=names,
        out=draft / LABELS,
        crf=options.crf,
        batch=options.batch,
        device=options.device,
        allow_outdated=options.allow_outdated,
        owns_out=True,
    )
    predict_job.test(test_options, reporter)
    splits = tuple(
        _write_dataset(dataset, names, draft) for dataset in list_datasets(source, names)
    )
    inputs = ("--checkpoint", teacher.file, "--manifest", source.file)
    command = shell("vsodpipe", "pseudo-labels", *inputs, "--out", options.out)
    manifest = Manifest(name=NAME, root=".", made_by=command, datasets=splits)
    write_into_locked_folder(manifest, draft, options.out)


def describe_provenance(
    teacher: Checkpoint, source: Source, datasets: list[str], crf_name: str
) -> Record:
    """Return everything that affects the labels: weights, CRF and image contents."""
    settings = {
        "model": teacher.model,
        "stage": teacher.stage.name,
        "checkpoint_sha256": hashlib.sha256(teacher.file.read_bytes()).hexdigest(),
        "size": list(teacher.stage.data.size),
        "resize": teacher.stage.data.resize,
        "crf": {"name": crf_name, **asdict(crf.find(crf_name))},
        "datasets": {name: a2s_tasks.name_pseudo_dataset(name, datasets) for name in datasets},
    }
    origin = {
        "checkpoint": str(teacher.file),
        "manifest": str(source.file),
        "vsodpipe": __version__,
    }
    return Record("vsodpipe pseudo-labels", settings, _hash_inputs(source, datasets), origin)


def _hash_inputs(source: Source, datasets: list[str]) -> dict[str, str]:
    """Return the digests of all images of the datasets."""
    hashes = {}
    for name in datasets:
        video_digests = Dataset.from_name(source, name).fingerprint_videos(tuple(FOLDERS))
        for video, digests in video_digests.items():
            for kind, digest in digests.items():
                hashes[f"{name}/{video}/{kind}"] = digest
    return hashes


def _write_dataset(dataset: Dataset, names: list[str], draft: Path) -> Split:
    """Write a labelled copy of one of the datasets `names`: links to images and labels."""
    labels = draft / LABELS / dataset.name
    target = draft / a2s_tasks.name_pseudo_dataset(dataset.name, names)
    with replace_atomically(target) as temporary_dir:
        videos = [
            _write_video(dataset, v, labels, temporary_dir, target.name) for v in dataset.videos
        ]
    changes = {"dataset": target.name, "split": "train", "files": None, "videos": tuple(videos)}
    # The ground truth may have another encoding, or none, which would then be guessed.
    return dataset.split.model_copy(update={**changes, "masks": str(WHITE_ON_BLACK)})


def _write_video(
    original: Dataset, video: Video, label_dir: Path, dataset_dir: Path, dataset_name: str
) -> Video:
    """Link the labels and the input files of a video into `dataset_dir`.

    Returns the video's entry for the new manifest, whose paths start with `dataset_name`.
    """
    frames = []
    for frame in video.frames:
        paths = {"gt": f"{video.name}/GT/{frame.name}.png"}
        label = label_dir / video.name / f"{frame.name}.png"
        _link_label(label, _create_parent(dataset_dir / paths["gt"]))
        for kind, subfolder in FOLDERS.items():
            if (relative := frame.get_file(kind)) is not None:
                file = Path(original.locate_file(relative)).resolve()
                paths[kind] = f"{video.name}/{subfolder}/{frame.name}{file.suffix}"
                link_or_copy(file, _create_parent(dataset_dir / paths[kind]))
        frames.append(
            Frame.from_files(frame.name, {k: f"{dataset_name}/{v}" for k, v in paths.items()})
        )
    return video.model_copy(update={"frames": tuple(frames), "contents": None})


def _link_label(label: Path, link: Path) -> None:
    """Make a relative link, which stays valid when the draft gets its final name."""
    try:
        link.symlink_to(os.path.relpath(label, link.parent))
    except OSError:  # the file system has no links
        link.write_bytes(read_bytes(label))


def _has_all_labels(out: Path) -> bool:
    return all(link.exists() for link in out.glob("*/*/GT/*.png"))


def _warn_of_unused_corrections(out: Path, names: list[str], reporter: Reporter) -> None:
    """Warn of edited labels whose dataset has a copy, as earlier releases made them."""
    finished = (out / record_files.PSEUDO_LABELS).stat().st_mtime_ns
    unused = []
    for name in names:
        dataset = out / a2s_tasks.name_pseudo_dataset(name, names)
        for label in sorted((out / LABELS / name).glob("*/*.png")):
            mask = dataset / label.parent.name / "GT" / label.name
            modified = label.stat().st_mtime_ns
            is_newer = mask.exists() and modified > max(mask.stat().st_mtime_ns, finished)
            if is_newer and read_bytes(label) != read_bytes(mask):
                unused.append(f"{label} to {mask}")
    if unused:
        reporter.warn(f"the training reads no corrections in {out / LABELS}. Copy {few(unused, 3)}")


def _create_parent(file: Path) -> Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    return file
