"""`scores.json` of a run: its metrics, their provenance, and whether they are outdated.

`vsodpipe test` writes a record beside the maps of each video. Maps from elsewhere have none.
"""

import json
import os
from collections.abc import Collection, Iterator, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import cast

from vsodpipe import __version__, record_files
from vsodpipe.arrays import get_file_array
from vsodpipe.datasets import card
from vsodpipe.datasets.naming.folders import find_run_folder
from vsodpipe.errors import DataError, VsodpipeError, few, format_share
from vsodpipe.flows.records.record import has_fingerprint
from vsodpipe.io import derived, fingerprints
from vsodpipe.io.derived import Record
from vsodpipe.io.files import read_json, resolve_recorded_path, write_bytes
from vsodpipe.io.precision import are_equivalent
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter, escape_unprintable
from vsodpipe.score import match_maps, tables
from vsodpipe.score.map_names import Title
from vsodpipe.score.map_records import VECTOR_INPUT, MapDetails, get_details, get_settings
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.metrics.table import METRICS
from vsodpipe.score.predicted_maps import check_predicted_videos
from vsodpipe.score.protocols import Frames, Protocol, list_skipped_frames
from vsodpipe.score.results import Coverage, DatasetResult, EvalRecord, EvalResult
from vsodpipe.score.training_videos import refuse_training_videos


def read_result(file: Path) -> EvalResult:
    """Return the result of `vsodpipe eval` in a JSON file. Its keys are not validated."""
    return cast(EvalResult, read_json(file))


def save(result: EvalResult) -> list[Path]:
    """Write scores.json to the run folder of each method; return the files."""
    written = []
    for method, scores in result["methods"].items():
        if (run := find_run_folder(Path(scores["maps"]))) is not None:
            run_result: EvalResult = {**result, "methods": {method: scores}}
            run_result.pop("comparison", None)
            text = json.dumps(run_result, indent=1)
            write_bytes(run / record_files.SCORES, text.encode() + b"\n")
            written.append(run / record_files.SCORES)
    return written


def load(folder: Folder, protocol: Protocol, reporter: Reporter) -> DatasetResult | None:
    """Return the saved metrics of `folder`, None if maps, masks or protocol have changed.

    Raises DataError if the frames have changed since the maps were made.
    """
    run = find_run_folder(folder.root)
    file = run / record_files.SCORES if run else None
    if file is None or not file.is_file():
        return None
    try:
        (of_method,) = read_result(file)["methods"].values()
        scores = of_method["datasets"][folder.dataset.name]
        is_same_protocol = scores["protocol"] == json.loads(json.dumps(protocol.facts()))
        details = scores["objects"] if protocol.is_by_object else scores["curves"]
        is_complete = all((scores["total"], scores["videos"], details, scores["record"]["inputs"]))
        is_complete &= all(
            m.key in scores["total"] for m in METRICS.values() if protocol.defines(m)
        )
        json.dumps(scores, allow_nan=False)  # raises for NaN
    except DataError, KeyError, TypeError, ValueError, AttributeError:
        return None
    if not is_same_protocol or not is_complete or scores["record"] != build_record(folder):
        return None
    return {**scores, "notes": collect_notes(folder, reporter)}


def compare_with_files(
    result: EvalResult, file: Path
) -> Iterator[tuple[str, DatasetResult, Folder, list[str]]]:
    """Yield method, scores, maps, and which of maps and masks have changed since the evaluation.

    `result` is what `vsodpipe eval` wrote into `file`. Raises DataError if either is missing.
    """
    sources = [open_source(resolve_recorded_path(name, file)) for name in result["manifests"]]
    for dataset, methods in tables.group_by_dataset(result).items():
        for method, scored in methods.items():
            folders = match_maps.find_folders(
                [resolve_recorded_path(scored["maps"], file)], sources
            )
            (folder,) = (candidate for candidate in folders if candidate.dataset.name == dataset)
            inputs = build_record(folder)["inputs"]
            yield (
                method,
                scored,
                folder,
                derived.list_changed_keys(scored["record"]["inputs"], inputs),
            )


def find_outdated(file: Path) -> dict[tuple[str, str], str]:
    """Return (method, dataset) -> why the scores in a scores.json are outdated.

    Raises DataError if maps or manifest are missing.
    """
    outdated = {}
    for method, scored, folder, changed in compare_with_files(read_result(file), file):
        key = method, folder.dataset.name
        records = read_records(folder)
        if changed:
            videos = {video.name for video in folder.dataset.videos}
            if records and (videos - records.keys() or scored["videos"].keys() - videos):
                outdated[key] = "videos were added or removed: test again"
            else:
                outdated[key] = f"{' and '.join(changed)} have changed: run vsodpipe eval again"
            continue
        if records and _find_newer_weights(folder, records):
            outdated[key] = "the weights have changed since the maps were made: test again"
            continue
        try:
            _check_records(folder, records)
        except DataError:
            outdated[key] = "frames have changed since the maps were made: test again"
    return outdated


def build_record(folder: Folder) -> EvalRecord:
    """Return the provenance of the metrics of `folder`, as JSON values.

    Mask files at a URL are not read, so these metrics are always computed again.
    """
    masks = {
        f"{video.name}/{frame.name}": folder.dataset.locate_file(frame.gt)
        for video in folder.dataset.videos
        for frame in video.frames
        if frame.gt is not None
    }
    masks |= {
        f"{video.name}/{frame.name}/{kind}": folder.dataset.locate_file(file)
        for video in folder.dataset.videos
        for frame in video.frames
        for kind, file in (frame.maps or {}).items()
        if get_file_array(kind).origin == "objects"
    }
    inputs: dict[str, str] = {}
    maps = {"/".join(title): file for title, file in folder.matched.files.items()}
    if folder.dataset.is_stored:
        (maps_digest,) = fingerprints.compute_fingerprints([maps])
        inputs = {"maps": maps_digest, "masks": folder.dataset.hash_stored_videos()}
    elif folder.dataset.has_local_files:
        groups = [maps, {name: Path(file) for name, file in masks.items()}]
        inputs = dict(
            zip(("maps", "masks"), fingerprints.compute_fingerprints(groups), strict=True)
        )
    settings = {"version": __version__, "masks": folder.dataset.split.masks}
    return cast(EvalRecord, asdict(Record("vsodpipe eval", settings, inputs)))


def measure_coverage(folder: Folder, rule: Frames, scored: Collection[Title]) -> Coverage | None:
    """Return how many videos and frames were `scored` out of all, or None if none is missing.

    All frames count, unless the card says that only some have masks.
    """
    sparse = folder.card is not None and folder.card.annotation != "dense"
    sizes = []
    for video in folder.dataset.videos:
        masked = sum(frame.gt is not None for frame in video.frames)
        count = masked if sparse else len(video.frames)
        if masked or folder.card is None or not folder.card.masked_only:
            skipped = len(list_skipped_frames(folder.dataset, video, rule))
            if video.ends is None and rule in ("trim", "inner"):  # with or without masks
                skipped = 2 - (len(video.inner_ends or ()) if rule == "inner" else 0)
            sizes.append(max(0, count - skipped))
    counts: Coverage = {
        "videos": len({video for video, _ in scored}),
        "of_videos": len(sizes),
        "frames": len(scored),
        "of_frames": sum(sizes),
    }
    # a selection may have only frames of a video that the protocol skips
    expected = len(sizes) - (sizes.count(0) if folder.dataset.split.selections else 0)
    complete = counts["videos"] >= expected and counts["frames"] >= counts["of_frames"]
    return None if complete else counts


def count_official_videos(folder: Folder) -> int | None:
    """Return the number of videos on the card, None if none is missing here."""
    described = card.find_card(folder.dataset.name, folder.cards)
    count = described[0].splits[described[1]].count if described else None
    return count if count and count > len(folder.dataset.videos) else None


def read_records(folder: Folder) -> dict[str, Record]:
    """Return the records of the maps, by video."""
    names = [video.name for video in folder.dataset.videos]
    by_video = {name: derived.read_record(folder.path / name / record_files.MAPS) for name in names}
    return {name: entry for name, entry in by_video.items() if entry is not None}


def read_variant(folder: Folder) -> str | None:
    """Return `cpu` if the maps are of the small variant of a network, else None."""
    first = derived.read_record(folder.path / folder.dataset.videos[0].name / record_files.MAPS)
    return "cpu" if first is not None and get_details(first).get("variant") == "cpu" else None


def _check_records(folder: Folder, by_video: Mapping[str, Record]) -> None:
    """Raise DataError if the maps come from different weights, or their frames have changed."""
    if not by_video:
        return
    first = next(iter(by_video.values()))
    again = "Run vsodpipe test again."
    odd = [
        name
        for name, entry in by_video.items()
        if not are_equivalent(entry.settings, first.settings)
    ]
    if odd:
        raise DataError(
            f"{folder.path}: the maps of {few(odd)} have other weights or settings than those "
            f"of {next(iter(by_video))}. {again}"
        )
    if changed := _find_changed_videos(folder, by_video):
        raise DataError(
            f"{folder.path}: the frames of {few(changed)} have changed since these maps were made. "
            f"{again}"
        )


def collect_notes(folder: Folder, reporter: Reporter) -> list[str]:
    """Return remarks on the results, from the records of the maps.

    Raises DataError if the maps come from different weights, if the frames or the weights of their
    run have changed since, or if a validation or test split has training videos.
    """
    by_video = read_records(folder)
    if not by_video:
        return list(
            _describe_seen_videos(folder, check_predicted_videos(folder, reporter), reporter)
        )
    _check_records(folder, by_video)
    first = next(iter(by_video.values()))
    details = {name: get_details(record) for name, record in by_video.items()}
    unfinished = (entry.get("unfinished") for entry in details.values())
    remarks = [escape_unprintable(str(part)) for part in unfinished if part]
    remarks += _describe_seen_videos(folder, details, reporter)
    if any("other_flow" in entry for entry in details.values()):
        remarks.append("other flow than in training")
    if any("changed_code" in entry for entry in details.values()):
        remarks.append("code changed since the training")
    remarks += _describe_resizing(folder)
    flow_record = folder.dataset.find_flow_record(of_vectors=VECTOR_INPUT in first.inputs)
    used_flows = [entry["flow"] for entry in details.values() if "flow" in entry]
    if flow_record and not all(has_fingerprint(flow_record, used) for used in used_flows):
        remarks.append("made with other flow")
    if file := _find_newer_weights(folder, by_video):
        if find_run_folder(folder.root):  # its scores would stand for the run
            raise DataError(
                f"{folder.path}: {file} has changed since these maps were made. Run vsodpipe test "
                "with --force, or rename the folder maps to evaluate the earlier weights."
            )
        remarks.append("made by earlier weights")
    return list(dict.fromkeys(remarks))


def _describe_seen_videos(
    folder: Folder, details: Mapping[str, MapDetails], reporter: Reporter
) -> Iterator[str]:
    """Yield remarks on the videos that the training knew. Raises DataError unless it may."""

    def list_videos(flag: str) -> list[str]:
        return [name for name, entry in details.items() if entry.get(flag)]

    def count_videos(videos: Collection[str]) -> str:
        scored = {video for video, _ in folder.matched.files}.union(videos)
        return format_share(len(videos), len(scored), "video")

    trained, related = list_videos("trained_on"), list_videos("trained_on_recording")
    refuse_training_videos(folder.dataset, {*trained, *related})
    if trained:
        yield f"trained on {count_videos(trained)}"
    if related:
        yield f"trained on the recordings or subjects of {count_videos(related)}, so optimistic"
    if doubtful := list_videos("maybe_trained_on_recording"):
        reporter.warn(
            f"{folder.path}: the network may have been trained on copies or parts of the "
            f"recordings of {few(doubtful)}."
        )
    if selecting := list_videos("chosen_on"):
        yield f"checkpoint chosen on {count_videos(selecting)}, so optimistic"


def _describe_resizing(folder: Folder) -> list[str]:
    """Return a remark if the masks come from a store that has resized them."""
    store = folder.dataset.open_store()
    if store is None:
        return []
    sizes = {v.size for n, v in enumerate(folder.dataset.videos) if v.size != store.size(n)}
    return [f"at the store's {height}x{width} px" for height, width in sorted(sizes)]


def _find_newer_weights(folder: Folder, by_video: Mapping[str, Record]) -> Path | None:
    """Return the checkpoint of the maps if its weights have changed since.

    It is only loaded if the file has changed. A missing file is ignored.
    """
    name, first = next(iter(by_video.items()))
    file = Path(
        os.path.normpath(folder.path / name / str(get_details(first).get("checkpoint", "")))
    )
    if not file.is_file():
        return None
    if get_details(first).get("checkpoint_digest") == fingerprints.compute_digests([file])[0]:
        return None
    from vsodpipe.models import checkpoint, trained  # torch takes seconds to import

    try:
        digest = trained.weights_sha256(checkpoint.read_without_code(file).state_dict)
    except VsodpipeError:  # no longer a checkpoint
        return file
    return None if digest == get_settings(first).get("weights_sha256") else file


def _find_changed_videos(folder: Folder, by_video: Mapping[str, Record]) -> list[str]:
    """Return the videos whose frames have changed since the maps were made."""
    is_store = folder.dataset.is_stored
    if folder.dataset.is_remote and not is_store:
        return []
    videos = [v for v in folder.dataset.videos if v.name in by_video and v.frames[0].has_image]
    present = [
        v for v in videos if is_store or Path(folder.dataset.locate_file(v.frames[0].img)).is_file()
    ]
    if not present:  # masks are enough for evaluation
        return []
    part = folder.dataset.select_videos(present)
    return [
        name
        for name, frames in part.hash_images_per_frame().items()
        if any(
            by_video[name].inputs.get(frame, digest) != digest for frame, digest in frames.items()
        )
    ]
