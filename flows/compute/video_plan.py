"""Plan `vsodpipe flow`: list the output folders of each video, and find those still to compute.

`plan_tasks` returns a `FlowTask` per video. A folder has one file format and direction
(`way`), and an *entry* per frame. The folder is done if its *record*, `flow.json`, has the
requested settings and the hashes of the current frames, and if its files are intact.
The *tail rule* decides the flow of frames without a target frame, such as the last frame.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Literal

from vsodpipe import record_files
from vsodpipe.datasets.catalogue import DatasetFolder, VideoFiles
from vsodpipe.datasets.hints.import_commands import propose_dropping_flow
from vsodpipe.datasets.importing.download_flow import has_linked_flow
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.video_layouts import get_class_path
from vsodpipe.errors import DataError, counted, few, shell
from vsodpipe.flows import Engine
from vsodpipe.flows.compute import pairs as flow_pairs
from vsodpipe.flows.files import read_flo, read_kitti
from vsodpipe.flows.flow_options import OUTPUT_FORMATS, FlowOptions, Way
from vsodpipe.flows.output import shared_folder
from vsodpipe.flows.output.draft import count_other_work
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.record import FlowMetadata, FlowSettings
from vsodpipe.io import derived, images
from vsodpipe.io import video as video_files
from vsodpipe.io.files import is_being_made, shorten_path
from vsodpipe.io.fingerprints import compute_digests, compute_fingerprints, read_fingerprint

RecordStamp = tuple[int, int] | None
"""The inode and the modification time in nanoseconds of a record; None if there is no record."""
Trust = Literal["content", "times", "record"]
"""What shows that flow files are intact: their hash, that they have not changed since their record
was written, or the record alone."""


@dataclass(frozen=True)
class Output:
    """One flow folder of a video: one format and direction, with its record."""

    format_name: str
    way: Way
    folder: Path
    metadata: FlowMetadata
    shared_video_name: str = ""
    """The name of the video if all videos share the folder; otherwise empty."""

    @property
    def record_file(self) -> Path:
        """The file with the provenance of the flow, which appears when that is complete."""
        prefix = f"{self.shared_video_name}." if self.shared_video_name else ""
        return self.folder / f"{prefix}{record_files.FLOW}"

    @property
    def target(self) -> Path:
        """What a job locks and replaces: the folder, or in a shared folder the record."""
        if self.shared_video_name:
            return self.record_file
        return self.folder if self.folder.name else self.folder.absolute()

    def plan_record(self, source_digests: Mapping[str, str]) -> derived.Record:
        """Return the record that this flow has for frames with these digests, without details."""
        return flow_record.make_derived_record({**self.metadata, "source": source_digests})

    def read_stamp(self) -> RecordStamp:
        """Return a value that changes whenever a job publishes this output."""
        try:
            status = self.record_file.stat()
        except OSError:
            return None
        return status.st_ino, status.st_mtime_ns


@dataclass(frozen=True)
class FlowTask:
    """The work for one video."""

    video: VideoFiles
    outputs: tuple[Output, ...]
    pending_outputs: tuple[Output, ...]
    """The outputs that still have to be written."""
    entry_count: int
    """The number of flow fields per folder; only an estimate for a video file."""
    force: bool = False
    """Whether flow with other settings, or of another video, may be replaced."""
    source_digests: Mapping[str, str] | None = None
    """The result of `hash_sources` at the planning, if there is work to do."""
    stamps: Mapping[Path, RecordStamp] = field(default_factory=dict)
    """The stamp of each output's record at the planning."""

    def is_begun(self) -> bool:
        """Return whether a job works on the video, or was interrupted there."""
        return any(is_being_made(output.target) for output in self.pending_outputs)

    def has_new_record(self, output: Output) -> bool:
        """Return whether a job has published `output` since the planning."""
        return output.read_stamp() not in (None, self.stamps.get(output.record_file))

    def is_newly_done(self, output: Output) -> bool:
        """Return whether another job has finished `output`. Raises as `is_done`."""
        return self.has_new_record(output) and is_done(
            self.video, output, force=self.force, made_from=self.source_digests, trust="record"
        )


def plan_tasks(
    dataset: DatasetFolder,
    engine: Engine,
    options: FlowOptions,
    *,
    force: bool,
    say: Callable[[str], None] = lambda _: None,
) -> list[FlowTask]:
    """Return the tasks of all videos; see `job.compute_dataset_flow` for the errors.

    `say` is called with the reason when existing flow is computed again.
    """
    outputs_per_video = [list_outputs(v, engine.fingerprint, options) for v in dataset.videos]
    digests_per_video = hash_all_sources(dataset.videos)
    # A job that joins others does not read all that these have written so far.
    is_joining = any(is_being_made(o.target) for outputs in outputs_per_video for o in outputs)
    trust: Trust = "times" if is_joining and not force else "content"
    tasks = []
    for video, outputs, digests in zip(
        dataset.videos, outputs_per_video, digests_per_video, strict=True
    ):
        stamps = {output.record_file: output.read_stamp() for output in outputs}
        is_complete = partial(is_done, video, force=force, made_from=digests, trust=trust, say=say)
        todo = tuple(
            output
            for output in outputs
            if not is_complete(output) or _has_leftovers(output, digests)
        )
        frame_count = video_files.length(video.file) if video.file else len(video.frames)
        entry_count = count_entries(frame_count, options)
        tasks.append(
            FlowTask(video, outputs, todo, entry_count, force, digests if todo else None, stamps)
        )
    for task in tasks:
        # The length of a video file is only known once it has been read.
        if task.pending_outputs and task.video.file is None:
            check_length(task.video, len(task.video.frames), options)
    return tasks


def list_outputs(
    video: VideoFiles, engine_fingerprint: Mapping[str, Any], options: FlowOptions
) -> tuple[Output, ...]:
    """Return the output folders for `options`, flow images first."""
    outputs = []
    for way in options.directions:
        for form in options.output_forms:
            settings: FlowSettings = {
                "version": 1,
                "engine": dict(engine_fingerprint),
                "direction": way,
                "gap": options.gap,
                "tail": options.tail,
                "colour": options.colour,
                "format": OUTPUT_FORMATS[form].description,
            }
            if not OUTPUT_FORMATS[form].is_flow_image:
                del settings["colour"]
            suffix = ("_BACKWARD" if way == "backward" else "") + OUTPUT_FORMATS[form].folder_suffix
            metadata: FlowMetadata = {
                **settings,
                "fingerprint": flow_record.hash_settings(settings),
            }
            shared_video_name = video.flow_inner if video.is_flat and not suffix else ""
            outputs.append(
                Output(form, way, video.flow_beside(suffix), metadata, shared_video_name)
            )
    return tuple(outputs)


def redirect_flow(dataset: DatasetFolder, out: Path, several: bool = False) -> DatasetFolder:
    """Return `dataset` with its flow folders below `out`, for the option --out.

    Args:
        dataset: The videos. With only one video, the level VIDEO below is left out.
        out: The output folder. Flow goes to `out`/VIDEO, or to `out`/CLASS/VIDEO if the frames
            are in several folders JPEGImages/CLASS.
        several: Whether there are several formats or directions. Flow then goes to
            `out`/FLOW/VIDEO, `out`/FLOW_FLO/VIDEO and so on.
    """
    paths = [get_class_path(v.frames[0].img.parent) if v.frames else "" for v in dataset.videos]
    has_classes = all(paths) and len({path.partition("/")[0] for path in paths}) > 1
    if not has_classes or len(set(paths)) < len(paths):
        paths = [video.name for video in dataset.videos]
    videos = (
        replace(
            video,
            flow_base=out / "FLOW" if several else out,
            flow_inner=path if len(paths) > 1 else "",
            flow_is_here=not several,
            flow_is_elsewhere=True,
            is_flat=False,
        )
        for video, path in zip(dataset.videos, paths, strict=True)
    )
    return replace(dataset, videos=tuple(videos))


def count_entries(frame_count: int, options: FlowOptions) -> int:
    """Return the number of flow fields per folder for a video of `frame_count` frames."""
    return max(0, frame_count - (options.gap if options.tail == "none" else 0))


def check_length(video: VideoFiles, frame_count: int, options: FlowOptions) -> None:
    """Raise DataError if the video has too few frames for the tail rule."""
    min_frames = {"backward": 2 * options.gap, "repeat": options.gap + 1}.get(options.tail, 0)
    if frame_count < min_frames:
        gap_text = f" at a gap of {options.gap}" if options.gap > 1 else ""
        raise DataError(
            f"video {video.name}: expected at least {min_frames} frames for flow{gap_text}, "
            f"got {frame_count}. Add frames, or remove the video. "
            "The commands flow and predict also take --tail zero (zero flow)."
        )


def hash_all_sources(videos: Sequence[VideoFiles]) -> list[dict[str, str]]:
    """Hash many videos in one pass; return the result of `hash_sources` for each."""
    files_per_video = []
    for video in videos:
        if video.file:
            files_per_video.append({video.file.name: video.file})
        else:
            files_per_video.append({frame.name: frame.img for frame in video.frames})
    digests = iter(
        compute_digests([file for by_name in files_per_video for file in by_name.values()])
    )
    return [{name: next(digests) for name in by_name} for by_name in files_per_video]


def hash_sources(video: VideoFiles) -> dict[str, str]:
    """Return frame name -> hash of its image. A video file gives a single item, by file name."""
    return hash_all_sources([video])[0]


def _has_leftovers(output: Output, source_digests: Mapping[str, str]) -> bool:
    """Return whether a killed run has completed an output, but left its temporary files."""
    if not (is_being_made(output.target) and os.access(output.target.parent, os.W_OK)):
        return False
    return not count_other_work(output.target, output.plan_record(source_digests))


def is_done(
    video: VideoFiles,
    output: Output,
    *,
    force: bool = False,
    made_from: Mapping[str, str] | None = None,
    trust: Trust = "content",
    say: Callable[[str], None] = lambda _: None,
) -> bool:
    """Return whether the folder of `output` has complete flow of the current frames.

    Flow with other settings raises DataError, or gives False with `force`. `made_from` is the
    result of `hash_sources`, if already known. `say` prints why existing flow is not reused.
    """
    made_from = hash_sources(video) if made_from is None else made_from
    wanted = output.plan_record(made_from)

    def is_whole(record: derived.Record) -> bool:
        if trust == "record" or (trust == "times" and _is_untouched(video, output, record)):
            return True
        return is_intact(video, output, record, force=force, say=say)

    while True:
        stamp = output.read_stamp()
        try:
            if output.shared_video_name and stamp is None:
                shared_folder.check_is_free(output.record_file, output.shared_video_name)
                return False
            if stamp is None and has_linked_flow(video, output.folder):
                if force:
                    return False
                raise DataError(
                    f"{output.folder}: links to the flow of the download, which is ready to use. "
                    "To replace the links, run vsodpipe flow with your engine and with --force."
                )
            if stamp is None and (output.folder / record_files.CONVERTED_MASKS).is_file():
                raise DataError(
                    f"{output.folder}: has imported flow, which is ready to use. To compute flow "
                    f"instead, first run: {propose_dropping_flow(output.folder.parent)}"
                )
            return derived.can_reuse_result(
                output.record_file,
                wanted,
                force=force,
                chosen=video.flow_is_elsewhere,
                is_whole=is_whole,
                say=say,
            )
        except derived.OtherInputsError as error:
            if video.flow_inner:  # the video has its own folder already
                raise
            raise _propose_own_folder(video, output) from error
        except DataError, OSError:
            if output.read_stamp() == stamp:  # else another job has published during the check
                raise


def _propose_own_folder(video: VideoFiles, output: Output) -> DataError:
    """Return the error for a single video whose --out holds the flow of another."""
    out = video.flow_base if video.flow_is_here else video.flow_base.parent
    name = video.name
    if video.frames and folders.guess_kind(Path(name)) == "img":  # such as bear/RGB
        name = video.frames[0].img.absolute().parent.parent.name
    # not inside `out`, which is replaced as a whole when its own video changes
    own_folder = shorten_path(Path(f"{os.path.abspath(out)}-{name}"))
    return DataError(
        f"{output.folder}: holds results for other inputs. Choose another folder for each "
        f"video, such as {shell('--out', own_folder)}, or use --force to replace them."
    )


def _is_untouched(video: VideoFiles, output: Output, record: derived.Record) -> bool:
    """Return whether all flow files exist, and were last changed before their record."""
    written_at = output.record_file.stat().st_mtime_ns
    files = index_video_flow_files(video, output.format_name, output.folder).values()
    is_older = all(max(s.st_mtime_ns, s.st_ctime_ns) < written_at for s in map(os.stat, files))
    return is_older and _has_all_entries(video, output, record, say=lambda _: None)


def is_intact(
    video: VideoFiles,
    output: Output,
    record: derived.Record,
    *,
    force: bool,
    say: Callable[[str], None] = lambda _: None,
) -> bool:
    """Return whether the flow files of `output` can be kept, given its flow.json `record`.

    Missing or undecodable files give False. Other changes may be the user's edits, so they give
    False only with `force`, which also rereads files whose size and times are unchanged.
    """
    if not _has_all_entries(video, output, record, say):
        return False
    files = index_video_flow_files(video, output.format_name, output.folder)
    recorded_hash = flow_record.get_details(record).get("content")
    if recorded_hash is None:  # the record has no hash of the files
        if force or any(file.stat().st_size == 0 for file in files.values()):
            return _is_decodable(output.folder, output.format_name, files)
        return True
    if force:
        return read_fingerprint(files) == recorded_hash
    if compute_fingerprints([files]) != [recorded_hash]:
        if not _is_decodable(output.folder, output.format_name, files):
            return False
        say(f"note: {video.name}: the flow was edited or damaged; --force computes it again.")
    return True


def index_video_flow_files(video: VideoFiles, form: str, folder: Path) -> dict[str, Path]:
    """Return the existing flow files of a video, by their path relative to `folder`.

    A video file has no frame names, so all its numbered files are listed. The format "raw" is
    a zarr store, of which all files but hidden ones are listed.
    """
    suffix = OUTPUT_FORMATS[form].extension
    if form == "raw":
        paths = list(folder.glob("*.zarr/**/[!.]*"))
    elif video.frames:
        paths = [folder / f"{frame.name}{suffix}" for frame in video.frames]
    else:
        paths = list(folder.glob(f"[0-9]*{suffix}"))
    return {path.relative_to(folder).as_posix(): path for path in paths if path.is_file()}


def _has_all_entries(
    video: VideoFiles, output: Output, record: derived.Record, say: Callable[[str], None]
) -> bool:
    """Return whether the folder of `output`, whose flow.json is `record`, has all its entries."""
    if output.format_name == "raw" and record.made:
        from vsodpipe.flows.output import raw  # zarr takes half a second to import

        return raw.is_complete(output.folder)
    stems = {
        file.stem for file in output.folder.glob(f"*{OUTPUT_FORMATS[output.format_name].extension}")
    }
    if video.file:
        return len(stems) >= flow_record.get_details(record).get("entries", 0)
    first, last = flow_pairs.get_frame_range(
        len(video.frames), output.way, output.metadata["gap"], output.metadata["tail"]
    )
    if missing := [frame.name for frame in video.frames[first:last] if frame.name not in stems]:
        say(f"{output.folder}: brings back {counted(len(missing), 'deleted file')}: {few(missing)}")
    return not missing


def _is_decodable(folder: Path, form: str, files: Mapping[str, Path]) -> bool:
    """Return whether all flow in these `files` of a folder can be read."""
    try:
        if form == "raw" and files:
            from vsodpipe.flows.output import raw  # zarr takes half a second to import

            names, array = raw.open_raw_flow(folder)
            for number in range(len(names)):
                raw.read_entry(folder, array, number)
        else:
            for file in files.values():
                if form == "flo":
                    read_flo(file)
                elif form == "kitti":
                    read_kitti(file)
                else:
                    images.read_image(file)
    except DataError:
        return False
    return True
