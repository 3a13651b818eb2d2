"""Evaluate saliency maps against the ground truth of manifests, under named protocols.

    source = open_source("manifests/davis.json")
    folders = match_maps.find_folders([Path("runs/RUN/maps")], [source])
    result = evaluate(folders, EvalOptions(), reporter)
    result["methods"]["RUN"]["datasets"]["DAVIS_test"]["total"]["jf"]

Results have all metrics in `METRICS` that the protocol defines, and null for undefined
values, such as decay over the frames of several videos.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.masks import mask_survey
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.datasets.masks.mask_values import compute_stats
from vsodpipe.errors import DataError, counted, few, use_slashes
from vsodpipe.io.images import sample_evenly
from vsodpipe.manifest.schema import Frame, Video
from vsodpipe.provenance import readings
from vsodpipe.provenance.outdated import require_current
from vsodpipe.redaction import redact
from vsodpipe.runtime.cores import choose_processes
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import frames as score_frames
from vsodpipe.score import match_maps, object_files, objects, protocols, saved
from vsodpipe.score.averages import average_videos
from vsodpipe.score.frames import FrameToScore, FrameTotals, Rules
from vsodpipe.score.map_names import Title
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.protocols import Frames, Protocol
from vsodpipe.score.results import (
    DatasetDetails,
    DatasetRemarks,
    DatasetResult,
    EvalResult,
    MethodResult,
)

PROCESS_BYTES = 60 * 2**20
"""Memory of a process that evaluates frames, without these frames."""
PROCESS_BYTES_PER_PIXEL = 30
"""Further memory of such a process for each pixel of a frame."""


@dataclass(frozen=True)
class EvalOptions:
    """Options of an evaluation. None means the default of the dataset's protocol."""

    protocol: Protocol | str | None = None
    """A protocol or its name; by default, that of `protocols.choose_protocol`."""
    frames: Frames | None = None
    """Which frames count; see `Protocol.frames`."""
    resize: bool = False
    """Resize maps to their masks; by default, the protocol decides."""
    workers: int | None = 1
    """Number of processes; None for one per core, if the memory allows it."""
    partial: bool = False
    """Evaluate only the existing maps if some are missing."""
    skip_void: bool = False
    """Leave void pixels out; by default, the protocol decides."""
    allow_outdated: bool = False

    @property
    def words(self) -> list[str]:
        """The options on the command line that affect the results."""
        protocol = self.protocol.name if isinstance(self.protocol, Protocol) else self.protocol
        return [
            *(["--protocol", protocol] if protocol else []),
            *(["--frames", self.frames] if self.frames else []),
            *(["--resize"] if self.resize else []),
            *(["--partial"] if self.partial else []),
            *(["--skip-void"] if self.skip_void else []),
            *(["--allow-outdated"] if self.allow_outdated else []),
        ]

    def mark(self, scores: DatasetResult) -> DatasetResult:
        """Return `scores` with a note if the ground truth was not compared with its sources."""
        if not self.allow_outdated:
            return scores
        notes = dict.fromkeys([*scores.get("notes", ()), "with --allow-outdated"])
        return {**scores, "notes": list(notes)}

    def of(self, folder: Folder) -> Protocol:
        """Return the protocol for a `folder` of maps. Raises UsageError for an unknown one."""
        named = protocols.get(self.protocol) if isinstance(self.protocol, str) else self.protocol
        protocol = protocols.choose_protocol(folder.dataset, named)
        sizes = "bilinear" if self.resize else protocol.sizes
        return replace(
            protocol,
            frames=self.frames or protocol.frames,
            sizes=sizes,
            skips_void=self.skip_void or protocol.skips_void,
        )


def require_current_masks(
    folders: Sequence[Folder], options: EvalOptions, reporter: Reporter, *attributes: str
) -> None:
    """Raise DataError if the ground truth of `folders`, or one of the `attributes`, is outdated."""
    datasets = {folder.dataset.name: folder.dataset for folder in folders}.values()
    for dataset in datasets:
        readings.require_recorded_reading(dataset)
    keys = ("gt", *attributes)
    require_current(datasets, keys, reporter.warn, allow_outdated=options.allow_outdated)


def evaluate(folders: Sequence[Folder], options: EvalOptions, reporter: Reporter) -> EvalResult:
    """Return the metrics of all `folders` of saliency maps; `reporter` gets progress and warnings.

    Each annotated frame that the protocol counts needs a map, unless `options.partial`. Maps must
    have the size of their masks, unless they are resized. Results include `coverage` if maps or
    masks are missing, `notes` with further remarks, and a `record` of the files. Raises DataError
    before evaluating if maps are missing, are copies of the ground truth, or are of other frames.
    """
    return collected(folders, by_folder(folders, options, reporter), reporter)


def collected(
    folders: Sequence[Folder], scored: Mapping[Path, DatasetResult], reporter: Reporter
) -> EvalResult:
    """Return the result of `evaluate` from `scored`, the result of `by_folder` for `folders`."""
    manifests = (redact(use_slashes(str(folder.dataset.source.file))) for folder in folders)
    result: EvalResult = {"manifests": list(dict.fromkeys(manifests)), "methods": {}}
    for folder in folders:
        empty: MethodResult = {"maps": folder.root.as_posix(), "datasets": {}}
        method = result["methods"].setdefault(folder.method, empty)
        method["datasets"][folder.dataset.name] = scored[folder.path]
    for folder in {folder.dataset.name: folder for folder in folders}.values():
        if count := saved.count_official_videos(folder):
            dataset = folder.dataset.name
            is_manifest = Path(folder.dataset.source.file).name != dataset
            holder = f"{dataset}: {folder.dataset.source.file}" if is_manifest else dataset
            items = "images" if folder.dataset.split.is_still else "videos"
            reporter.warn(f"{holder} has {len(folder.dataset.videos)} of its {count} {items}.")
    return result


def by_folder(
    folders: Sequence[Folder], options: EvalOptions, reporter: Reporter
) -> dict[Path, DatasetResult]:
    """Return the metrics of each of the `folders` by its path; arguments as for `evaluate`."""
    details: dict[Path, DatasetDetails] = {}
    queue: list[tuple[Path, FrameToScore]] = []
    for folder in folders:
        frames, details[folder.path] = _list_frames(folder, options, reporter)
        queue += [(folder.path, frame) for frame in frames]
    for folder in {folder.dataset.name: folder for folder in folders}.values():
        folder.dataset.report_masks(reporter, is_known=folder.dataset.is_encoding_known())
    totals = _sum_videos(folders, queue, options.workers or _choose_workers(folders), reporter)
    for dataset, path in {folder.dataset.name: folder.path for folder in folders}.items():
        empty = [name for name, part in totals[path].items() if part.scored and not part.full]
        if empty:
            reporter.warn(
                f"{dataset}: every mask of {few(empty)} is empty. See vsodpipe manifest --check."
            )
    _report_void(folders, totals, options, reporter)
    results = {}
    for folder in folders:
        parts = totals[folder.path]
        _check_maps(folder, parts, reporter)
        results[folder.path] = options.mark(
            _summarise_folder(parts, options.of(folder), folder, details[folder.path], reporter)
        )
    return results


def _report_void(
    folders: Sequence[Folder],
    totals: Mapping[Path, Mapping[str, FrameTotals]],
    options: EvalOptions,
    reporter: Reporter,
) -> None:
    """Say once that void pixels count as background."""
    with_void = (f for f in folders if any(part.with_void for part in totals[f.path].values()))
    used = {folder.dataset.name: options.of(folder) for folder in with_void}
    if names := [name for name, rule in used.items() if not (rule.is_by_object or rule.skips_void)]:
        reporter.say(
            f"note: the void pixels of {few(sorted(names))} count as background, as the protocol "
            "has it. To leave them out, add --skip-void."
        )


def _choose_workers(folders: Sequence[Folder]) -> int:
    """Return one process per core, as far as the memory allows for the largest frames."""
    sizes = (video.size for folder in folders for video in folder.dataset.videos)
    pixels = max((height * width for height, width in sizes), default=0)
    return choose_processes(PROCESS_BYTES + PROCESS_BYTES_PER_PIXEL * pixels)


def _sum_videos(
    folders: Sequence[Folder],
    queue: Sequence[tuple[Path, FrameToScore]],
    workers: int,
    reporter: Reporter,
) -> dict[Path, dict[str, FrameTotals]]:
    """Evaluate the frames in `queue`; return the path of their folder -> video -> totals."""
    totals: dict[Path, dict[str, FrameTotals]] = {folder.path: {} for folder in folders}
    title = "eval " + (folders[0].dataset.name if len(folders) == 1 else f"{len(folders)} folders")
    scored = score_frames.run([frame for _, frame in queue], workers)
    with reporter.task(title, len(queue), "frame") as counter:
        for (path, frame), part in zip(queue, scored, strict=True):
            totals[path].setdefault(frame.video, FrameTotals()).add(part)
            counter.advance()
    return totals


def _list_frames(
    folder: Folder, options: EvalOptions, reporter: Reporter
) -> tuple[list[FrameToScore], DatasetDetails]:
    """Return the frames of a folder to evaluate, and additional fields of its result.

    Raises DataError if maps are missing, unless `options.partial`.
    """
    split = folder.dataset.split
    source = folder.dataset.source
    protocol = options.of(folder)
    if protocol.frames in ("trim", "inner"):
        _require_known_ends(folder)
    masks = {
        title: frame
        for video in split.videos
        for title, frame in _list_counted_masks(folder, video, protocol.frames)
    }
    if not masks and any(video.ends for video in split.videos):
        raise DataError(
            f"{split.dataset}: the annotated frames of {source.file} are all the first or last of "
            "their video, which the protocol skips. Use --frames all."
        )
    if not masks:
        raise DataError(
            f"{split.dataset}: no frame of {source.file} has a mask. Evaluation needs ground truth."
        )
    masks = _select_masks_with_maps(folder, masks, options.partial, reporter)
    _report_matching(folder, reporter)
    matched = folder.matched
    rules = Rules.from_protocol(protocol)
    dataset = folder.dataset.extract(())
    are_ours = bool(saved.read_records(folder))
    if protocol.is_by_object:
        rules = object_files.choose_rules(folder, rules, reporter, are_ours=are_ours)
    else:
        maps = _survey_maps(list(matched.files.values()), are_ours)
        mask_survey.report_saliency_maps(str(folder.path), maps, reporter, are_ours=are_ours)
        rules = replace(rules, maps=maps.encoding)
    frames = [
        FrameToScore(dataset, title[0], frame, str(matched.files[title]), rules)
        for title, frame in masks.items()
    ]
    _refuse_ground_truth(folder, frames)
    return frames, _collect_details(folder, protocol, masks, reporter)


def _survey_maps(files: Sequence[Path], are_ours: bool) -> mask_survey.Survey:
    """Return the encoding and foreground of maps. Those of `test` are grey, however faint."""
    if not are_ours:
        return mask_survey.survey_masks(files, maps=True)
    stats = [compute_stats(file) for file in sample_evenly(files, mask_survey.SAMPLE_SIZE)]
    return mask_survey.measure_sample(stats, len(files), WHITE_ON_BLACK)


def _collect_details(
    folder: Folder, protocol: Protocol, scored_frames: Collection[Title], reporter: Reporter
) -> DatasetDetails:
    """Return the remarks on the evaluation of a folder, and the provenance of its metrics."""
    split = folder.dataset.split
    card_protocol = protocols.choose_protocol(folder.dataset).name
    remarks: DatasetRemarks = {}
    if coverage := saved.measure_coverage(folder, protocol.frames, scored_frames):
        remarks["coverage"] = coverage
    if card_protocol != protocol.name:
        remarks["card_protocol"] = card_protocol
    if official_count := saved.count_official_videos(folder):
        remarks["of_videos"] = official_count
    if split.selections:
        remarks["selections"] = [step.model_dump() for step in split.selections]
        remarks["selected_frames"] = split.frames
    if variant := saved.read_variant(folder):
        remarks["variant"] = variant
    if notes := saved.collect_notes(folder, reporter):
        remarks["notes"] = notes
    return {**remarks, "record": saved.build_record(folder)}


def _require_known_ends(folder: Folder) -> None:
    """Raise DataError for a selection of a release that did not record the ends of its videos."""
    dataset = folder.dataset
    if dataset.split.is_filtered and all(video.ends is None for video in dataset.videos):
        command = manifest_commands.format_command(Path(dataset.source.file))
        raise DataError(
            f"{dataset.source.file}: does not say where its videos begin and end, so the protocol "
            f"would skip other frames. Use --frames all, or select again"
            + (f": {command}" if command else ".")
        )


def _select_masks_with_maps(
    folder: Folder, masks: dict[Title, Frame], partial: bool, reporter: Reporter
) -> dict[Title, Frame]:
    """Return the `masks` that have a map. Raises DataError if some have none, unless `partial`."""
    matched = folder.matched
    lacking = match_maps.describe_missing(matched, masks)
    if not lacking:
        return masks
    present = {title: frame for title, frame in masks.items() if title in matched.files}
    if partial and present:
        reporter.warn(f"{folder.path}: {lacking}. They are not included in the scores.")
        return present
    has_other_names = matched.extra and (_expects_no_extra(folder) or not present)
    if has_other_names and patterns.is_pattern(folder.path):
        remedy = f"{matched.extra[0]} is of no frame. Correct the pattern, or use --partial."
    elif has_other_names:
        usual = "/".join(next(iter(masks)))
        remedy = f"Found {matched.extra[0]}, expected names such as {usual}.png."
        remedy += match_maps.propose_pattern(folder.path, [folder.dataset.split])
    elif present:
        remedy = "Create them, or evaluate only the existing ones with --partial."
    else:
        remedy = "Create them."
    raise DataError(f"{folder.path}: {lacking}. {remedy}")


def _expects_no_extra(folder: Folder) -> bool:
    """Return False if the dataset leaves out frames: a selection, or masks of videos alone."""
    video = folder.dataset.videos[0]
    lists_all_frames = video.frames[0].has_image or video.list_names() == [video.name]
    return lists_all_frames and not folder.dataset.split.selections


def _report_matching(folder: Folder, reporter: Reporter) -> None:
    """Report what was assumed in matching maps to frames, and what looks wrong."""
    matched = folder.matched
    if matched.assumed:
        reporter.say(f"note: {folder.path}: {matched.assumed}")
    if late := match_maps.find_shifted_videos(matched, folder.dataset.split):
        reporter.warn(
            f"{folder.path}: {few(late)}: only the first frame has no map. If the maps "
            "are numbered from 1 and the frames from 0, these scores are wrong."
        )
    if matched.extra and _expects_no_extra(folder):
        names = few(matched.extra)
        reporter.warn(
            f"{folder.path}: {counted(len(matched.extra), 'map', 'have')} no frame: {names}."
        )


def _list_counted_masks(
    folder: Folder, video: Video, frames: Frames
) -> Iterator[tuple[Title, Frame]]:
    """Yield name and entry of the annotated frames that the protocol counts."""
    annotated = [((video.name, f.name), f) for f in video.frames if f.gt is not None]
    ends = protocols.list_skipped_frames(folder.dataset, video, frames)
    kept = [(title, frame) for title, frame in annotated if title[1] not in ends]
    if annotated and not kept and video.ends is None:
        counted_frames = counted(len(annotated), "annotated frame")
        raise DataError(
            f"{folder.dataset.name}/{video.name}: has only {counted_frames}, and "
            "the protocol skips the first and the last. Use --frames all."
        )
    yield from kept


def _refuse_ground_truth(folder: Folder, frames: Sequence[FrameToScore]) -> None:
    """Raise DataError if every map equals its mask; usually, the first map settles this."""
    judged = (copy for copy in map(score_frames.is_ground_truth, frames) if copy is not None)
    if next(judged, False) and all(judged):
        raise DataError(
            f"{folder.path}: all maps equal their masks, so these are the ground truth of "
            f"{folder.dataset.name}, not predictions. Choose the folder of the maps."
        )


def _check_maps(folder: Folder, parts: Mapping[str, FrameTotals], reporter: Reporter) -> None:
    """Raise DataError for maps of 0 and 1 among others, and warn about copies of masks."""
    dark = score_frames.find_dark_videos(parts)
    if dark and not saved.read_records(folder):
        raise DataError(
            f"{folder.path}: maps of {few(dark)} have only the levels 0 and 1, but others have "
            "up to 255. Write foreground as 255 in all of them, and background as 0."
        )
    perfect = [video for video, part in parts.items() if 0 < part.full == part.perfect]
    if perfect:
        reporter.warn(
            f"{folder.path}: all maps of {counted(len(perfect), 'video')} equal their masks "
            f"({few(perfect)}). Are they copies of the ground truth?"
        )


def _summarise_folder(
    parts: Mapping[str, FrameTotals],
    protocol: Protocol,
    folder: Folder,
    details: DatasetDetails,
    reporter: Reporter,
) -> DatasetResult:
    """Return the result of one folder from `parts`, the totals of its videos."""
    skipped = [video for video, part in parts.items() if not part.scored]
    if len(skipped) == len(parts):
        raise DataError(f"{folder.dataset.name}: every mask is empty. Use --frames all.")
    if skipped:
        reporter.warn(f"{folder.dataset.name}: skipped videos without foreground: {few(skipped)}.")
    scored = {video: part for video, part in parts.items() if part.scored}
    has_classes = folder.card is not None and folder.card.key == "ytobj"
    if protocol.is_by_object:
        first = object_files.read_first_objects(folder)
        videos = {name: objects.ObjectVideo(first[name], scored[name].objects) for name in scored}
        for remark in objects.list_remarks(videos, protocol):
            reporter.warn(f"{folder.path}: {remark}")
        skipped += [name for name, video in videos.items() if not video.objects]
        averages = objects.average_objects(videos, protocol)
    else:
        averages = average_videos(scored, protocol, classes=has_classes)
    return {
        "protocol": protocol.facts(),
        "maps": folder.path.as_posix(),
        **averages,
        "skipped_videos": skipped,
        "empty_masks": sum(part.empty for part in scored.values()),
        "resized_maps": sum(part.resized for part in scored.values()),
        **details,
    }
