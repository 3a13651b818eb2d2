"""Comparing a saved manifest with the lists, masks and attributes that decided its content."""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.errors import DataError, few
from vsodpipe.flows.records.remedy import has_unlisted_flow
from vsodpipe.manifest import freshness
from vsodpipe.manifest.source import Source
from vsodpipe.provenance import readings, selected_masks, stale_flow
from vsodpipe.provenance.change import Change
from vsodpipe.resolve import compact, source_files
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.python_call import name_option
from vsodpipe.updates.plan import UpdatePlan
from vsodpipe.updates.remedy import drop_remedy


def list_commands(dataset: Dataset) -> list[str]:
    """Return the commands that write the manifest of a dataset again, with its options."""
    manifest = dataset.source.manifest
    # Earlier releases did not record the command for a list or a published layout.
    is_recorded = manifest.made_by or manifest.converted_by or manifest.store or dataset.split.files
    return manifest_commands.list_commands(Path(dataset.source.file)) if is_recorded else []


def find_changes(dataset: Dataset) -> Iterator[Change]:
    """Yield why the command of a manifest would now list other frames of a dataset."""
    rewrite = list_commands(dataset)
    for frame_list in source_files.open_lists(dataset.source):
        if dataset.split.original_name in frame_list.names():
            yield from _compare_with_list(dataset, frame_list, rewrite)
    with suppress(DataError):  # the reader reports missing and damaged files
        reason = readings.explain_other_reading(dataset) or _explain_other_masks(dataset)
        if reason := reason or explain_other_attributes(dataset):
            yield Change(reason, rewrite)


def find_faults(dataset: Dataset) -> list[Change]:
    """Return a change if a dataset of a manifest no longer matches its files or its store."""
    if dataset.is_remote and not dataset.is_stored:
        return []
    source = dataset.source
    file = Path(source.file)
    rewrite = list_commands(dataset)
    try:
        dataset.open_store()
        fault = freshness.find_fault(source, [dataset.name]) if dataset.is_available() else None
    except DataError as error:
        return [Change(drop_remedy(str(error)), rewrite)]
    if fault:
        with suppress(DataError):  # frames that are gone have no flow to compute
            if freshness.find_flow_fault(dataset.split, dataset.root):
                lists = (Path(frame_list.file) for frame_list in source_files.open_lists(source))
                rewrite[:0] = (c for path in lists for c in stale_flow.list_flow_commands(path))
        return [Change(fault.reason.removeprefix(f"{file}: "), rewrite)]
    if dataset.split.flow is None and has_unlisted_flow(
        dataset.split.original_name, source.root, file
    ):
        return [Change("its flow is newer than the manifest", rewrite)]
    if any(compact.describe_grown_stores(source.manifest, file)):
        return [Change("it is still valid, but its store has videos that it lacks", rewrite)]
    return []


def list_selecting_keys(dataset: Dataset) -> set[str]:
    """Return the attributes by which a manifest has selected its frames, and `gt` for masks."""
    keys = set(_get_attribute_hashes(dataset))
    return keys | {"gt"} if _selects_by_masks(dataset) else keys


def explain_other_attributes(dataset: Dataset) -> str | None:
    """Return why a manifest that has used attributes may select other videos now, if it may."""
    hashes = {key: hash_ for key, hash_ in _get_attribute_hashes(dataset).items() if key != "gt"}
    if not hashes:
        return None
    table = dataset.read_attributes(hashes)
    changed = [name for name, content in hashes.items() if table.hash_column(name) != content]
    name = dataset.split.original_name
    return f"was selected by {few(changed)}, which has new values in {name}" if changed else None


def _get_attribute_hashes(dataset: Dataset) -> dict[str, str]:
    arguments = dataset.source.manifest.arguments
    return (arguments.attributes or {}).get(dataset.split.original_name, {}) if arguments else {}


def _selects_by_masks(dataset: Dataset) -> bool:
    if (arguments := dataset.source.manifest.arguments) is None:
        return False
    # An expression that has kept every frame is only among the arguments.
    expressions = [arguments.where, *(step.where for step in dataset.split.selections or ())]
    return any("mask_" in expression for expression in filter(None, expressions))


def _explain_other_masks(dataset: Dataset) -> str | None:
    changed = []
    if dataset.has_local_files and _selects_by_masks(dataset):
        current = dataset.fingerprint_videos(("gt",))
        changed = [
            video.name
            for video in dataset.videos
            if video.contents and video.contents.get("gt") != current[video.name].get("gt")
        ]
    if not changed and selected_masks.has_other_masks(dataset):
        changed = [dataset.split.original_name]
    if not changed:
        return None
    return (
        f"{name_option('where')} has selected by the masks of {few(changed)}, which have changed "
        "since"
    )


def _compare_with_list(
    dataset: Dataset, frame_list: Source, rewrite: Sequence[str]
) -> Iterator[Change]:
    """Yield a change unless a txt or CSV list has the frames of `dataset`, and no new rows."""
    split = dataset.split
    listed = Dataset.from_name(frame_list, split.original_name)
    file = Path(frame_list.file)
    original_length = split.selections[0].of_frames if split.selections else split.frames
    # One side of a hold-out split does not record the length of the whole.
    is_length_known = split.origin is None or bool(split.selections)
    has_all_frames = _collect_frame_paths(dataset) <= _collect_frame_paths(listed)
    if not has_all_frames or (is_length_known and original_length != listed.split.frames):
        commands = [*(stale_flow.list_flow_commands(file) if split.flow else ()), *rewrite]
        plan = UpdatePlan(added=[str(file)]) if has_all_frames else None
        yield Change(f"{file} has changed since", commands, plan)


def _collect_frame_paths(dataset: Dataset) -> set[tuple[str | None, str | None]]:
    """Return the full paths (image, mask) of each frame, without symbolic links to folders."""
    resolve_folder = cache(os.path.realpath)

    def resolve_file(relative_path: str | None) -> str | None:
        if not relative_path:
            return None
        path = dataset.locate_file(relative_path)
        folder, name = os.path.split(path)
        return path if "://" in path else os.path.join(resolve_folder(folder), name)

    frames = (frame for video in dataset.videos for frame in video.frames)
    return {(resolve_file(frame.img), resolve_file(frame.gt)) for frame in frames}
