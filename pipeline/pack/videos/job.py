"""`vsodpipe pack` for videos: from its options to the job, and from the result to a summary."""

import os
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Any

from vsodpipe.datasets import card, catalogue, mask_survey
from vsodpipe.datasets.masks import MaskEncoding
from vsodpipe.errors import DataError, UsageError, counted, few, shell
from vsodpipe.flows import Engine, workers
from vsodpipe.flows import job as flow_job
from vsodpipe.io import archive, images, video
from vsodpipe.manifest.build import group_in
from vsodpipe.manifest.open import FILES
from vsodpipe.pack.options import JobOptions
from vsodpipe.pack.settings import PackSettings
from vsodpipe.pack.videos import manifest, naming, scan, sources
from vsodpipe.pack.videos.labels import MaskSource
from vsodpipe.pack.videos.pack import PackedVideos, VideoPack, pack_videos
from vsodpipe.pack.videos.settings import Settings
from vsodpipe.pack.videos.sources import VideoSource
from vsodpipe.runtime.cluster import Cluster
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import hdf5_format, schema

MEASURED_VIDEOS = 16
"""Videos whose headers a dry run reads."""
LISTED_FAULTS = 10
"""Skipped videos that the summary names; the store has all."""


def run(options: JobOptions, how: PackSettings, reporter: Reporter) -> Outcome:
    """Pack the named videos with their flow, or estimate it. See `pack_videos` for the errors."""
    _check_options(options)
    root = catalogue.data_root(options.data)
    videos = sources.find_sources(options.names, root, reporter)
    is_dataset = options.is_dataset
    url = (options.out or f"{root}/{_name_store(options, videos, is_dataset)}.zarr").rstrip("/")
    dataset = options.name if is_dataset else naming.clean_name(PurePosixPath(url).stem)
    fingerprint, get_engine = _create_engine(options, reporter)
    settings = Settings(
        size=how.size,
        compression=how.compression,
        flow=how.flow,
        engine=fingerprint,
        occlusion=options.occlusion,
        stride=None if options.stride == 1 else options.stride,
        fps=options.fps,
    )
    if options.dry_run:
        return _estimate(url, videos, settings)
    is_official = is_dataset and card.find_card(dataset, root) is not None
    job = VideoPack(
        url=url,
        dataset=dataset,
        split=group_in(card.load_cards(root), dataset)[1],
        sources=videos,
        settings=settings,
        masks=MaskSource(
            _locate_masks(options, reporter), len(videos) == 1, options.masks_as, is_official
        ),
        get_engine=get_engine,
        keep_unlisted=not is_dataset,
        skip_bad=options.skip_bad,
        force=options.force,
    )
    with Cluster(options.cluster, reporter.say) as cluster:
        packed = pack_videos(job, cluster, reporter)
    return _summarize(job, packed, reporter)


def _check_options(options: JobOptions) -> None:
    for name in options.names:
        if name.endswith(FILES) and not sources.is_video_argument(name):
            raise UsageError(f"{name}: a manifest is packed as it is. Name its dataset instead.")
    if options.container != "zarr" or (options.out or "").endswith(hdf5_format.SUFFIXES):
        raise UsageError("videos are packed into zarr stores only. Use --out NAME.zarr.")
    if options.stride is not None and options.fps is not None:
        raise UsageError("--stride and --fps both select frames. Remove one.")
    if options.engine is None and options.needs_engine:
        raise UsageError("these options are about flow. Add --engine, such as dis or raft_large.")


def _name_store(options: JobOptions, videos: Sequence[VideoSource], is_dataset: bool) -> str:
    """Return the name of the dataset, the archive, list or only video, or else of their folder."""
    if is_dataset:
        return options.name
    if not options.more and not any(sign in options.name for sign in "*?["):
        name = options.name.rstrip("/")
        return naming.clean_name(Path(name if "://" in name else os.path.abspath(name)).stem)
    folders = [PurePosixPath(source.url).parent.parts for source in videos]
    shared = os.path.commonprefix([min(folders), max(folders)])
    return naming.clean_name(shared[-1] if len(shared) > 1 else "videos")


def _create_engine(
    options: JobOptions, reporter: Reporter
) -> tuple[dict[str, Any] | None, Callable[[], Engine] | None]:
    """Return the fingerprint of the engine, and a function that gives each worker its own."""
    if options.engine is None:
        reporter.warn("the store gets no flow. Add --engine, such as dis or raft_large.")
        return None, None
    engine, spec = flow_job.create_engine(options.flow_options(), reporter)
    engine.say = reporter.say
    fingerprint = dict(engine.fingerprint)
    if spec is None:
        return fingerprint, lambda: engine
    return fingerprint, partial(workers.require_engine, spec, fingerprint)


def _locate_masks(options: JobOptions, reporter: Reporter) -> str | None:
    """Return the folder of `--masks` for any worker; an archive is unpacked beside itself."""
    if options.masks is None or "://" in options.masks:
        return options.masks and options.masks.rstrip("/")
    path = Path(options.masks).absolute()
    if path.is_file() and archive.is_archive(path):
        folder = path.with_name(f"{path.name}_FILES")
        archive.extract_archive(path, folder, reporter)
        wrapper = folder / archive.strip_suffixes(path)
        return str(wrapper if wrapper.is_dir() else folder)
    if not path.is_dir():
        raise DataError(
            f"--masks {options.masks}: expected a folder with a folder of images for each video. "
            "For the exports of labelling tools, use vsodpipe import --own, then pack its dataset."
        )
    return str(path)


def _estimate(url: str, videos: Sequence[VideoSource], settings: Settings) -> Outcome:
    """Return the frames and bytes of a new store, from the headers of a few videos."""
    sample = videos[:: -(-len(videos) // MEASURED_VIDEOS)]
    frames = size = 0.0
    for source in sample:
        count, native = _measure_video(source, settings)
        kinds = (schema.KINDS[array] for array in settings.computed_arrays)
        frames += count * len(videos) / len(sample)
        frame_bytes = sum(kind.frame_bytes(settings.size or native) for kind in kinds)
        size += count * frame_bytes * len(videos) / len(sample)
    line = (
        f"{url}: about {counted(round(frames), 'frame')} of {counted(len(videos), 'video')}, "
        f"{size / 1e6:.0f} MB before compression (from the headers of {len(sample)})"
    )
    return Outcome({"videos": len(videos), "frames": round(frames), "bytes": round(size)}, (line,))


def _measure_video(source: VideoSource, settings: Settings) -> tuple[float, tuple[int, int]]:
    """Return the approximate number of frames to store, and their native size."""
    if source.frames:
        count = len(source.frames) / (settings.stride or 1)
        return count, images.image_size(source.frames[0].img)
    location = scan.locate_file(source.url, source.stamp or sources.read_stamp(source.url))
    share = min(1, settings.fps / video.rate(location)) if settings.fps else 1
    return video.length(location) * share / (settings.stride or 1), video.size(location)


def _summarize(job: VideoPack, packed: PackedVideos, reporter: Reporter) -> Outcome:
    layout = packed.layout
    attributes = packed.attributes
    frames = layout.offsets[-1]
    size = sum(sum(sizes) for group in attributes["groups"] for sizes in group["bytes"].values())
    cuts = sum(len(video.frames.cuts) for video in layout.videos)
    _report_masks(job, packed, reporter)
    for bad in packed.skipped[:LISTED_FAULTS]:
        reporter.warn(f"skipped: {bad.reason}")
    lines = [
        f"{job.url}: {counted(frames, 'frame')} of {counted(len(layout.videos), 'video')}, "
        f"{len(packed.computed)} of them new; {counted(cuts, 'cut')}; {size / 1e6:.0f} MB of "
        f"{', '.join(layout.arrays)}"
    ]
    if packed.unlisted:
        lines.append(f"kept {counted(packed.unlisted, 'video')} of the store not named this time")
    if packed.skipped:
        listing = shell("vsodpipe", "store", job.url)
        lines.append(f"skipped {counted(len(packed.skipped), 'bad video')}; {listing} lists all")
    file = None
    if frames <= manifest.MAX_FRAMES:
        file = manifest.write_manifest(job.url, attributes, layout)
        lines.append(f"wrote {file}")
    else:
        lines.append(f"no manifest, as it has over {manifest.MAX_FRAMES} frames: use VideoDataset")
    value = {
        "path": job.url,
        "manifest": file,
        "videos": len(layout.videos),
        "frames": frames,
        "shards": len(layout.shards),
        "bytes": size,
        "cuts": cuts,
        "computed": len(packed.computed),
        "kept": not packed.computed,
        "skipped": attributes["skipped"],
    }
    return Outcome(value, tuple(lines), _propose_next(job, packed, file))


def _report_masks(job: VideoPack, packed: PackedVideos, reporter: Reporter) -> None:
    videos = packed.layout.videos
    labels = [video.labels for video in videos if "gt" in video.labels.arrays]
    surveys = [
        mask_survey.Survey(MaskEncoding.parse(x.reading), x.foreground, 1, False) for x in labels
    ]
    mask_survey.report_surveys(job.dataset, surveys, reporter)
    for note in dict.fromkeys(x.note for x in labels if x.note):
        reporter.say(f"note: {few([v.name for v in videos if v.labels.note == note])}: {note}")
    unlabelled = [video.name for video in videos if "gt" not in video.labels.arrays]
    if labels and unlabelled:
        reporter.warn(f"no masks for {counted(len(unlabelled), 'video')}: {few(unlabelled)}.")


def _propose_next(job: VideoPack, packed: PackedVideos, file: Path | None) -> str:
    can_train = "gt" in packed.layout.arrays and job.settings.engine is not None
    if file is not None and can_train and job.split in ("train", None):
        return shell("vsodpipe", "train", "dbsnet", "--manifest", file)
    return shell("vsodpipe", "store", job.url, "--preview", f"{job.dataset}.jpg")
