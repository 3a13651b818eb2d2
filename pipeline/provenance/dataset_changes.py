"""Comparing a store with the dataset folder that it was packed from.

A store records one fingerprint for each video and kind of file, under keys such as `bear/img` and
`bear/gt`. `compare_with_folder` computes these fingerprints again, and also looks for added and
removed videos. `propose_update` turns the differences into shell commands.
"""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Split, Video
from vsodpipe.provenance import remedies
from vsodpipe.provenance.records.mask_choices import read_choices
from vsodpipe.provenance.records.removed_videos import list_removed_names
from vsodpipe.provenance.records.store_record import is_copy
from vsodpipe.resolve import source_files
from vsodpipe.resolve.differences import Difference, InputHashes, Kind, compare_inputs, is_decoded
from vsodpipe.resolve.store_inputs import list_removed_videos
from vsodpipe.store import pack_record
from vsodpipe.store.reader import Store


class FolderComparison(NamedTuple):
    """How a store differs from the `folder` of its dataset."""

    folder: Path
    differences: list[Difference]
    contradicts_folder: bool
    """Whether the store lies beside the folder, and has outdated frames, masks or flow images."""


def compare_with_folder(store: Store) -> FolderComparison | None:
    """Compare a local store with its dataset folder. Return None if there is no such folder.

    The folder is searched beside the store, and then in the data root. Files that were deleted
    after packing are no difference, except masks.
    """
    if "://" in store.url or is_copy(store):
        return None
    # A hold-out split has a name of its own; its `origin` is the dataset that has the folder.
    part = inheritance.read_part(store.metadata, store.url)
    name = part.origin or store.metadata["dataset"]
    store_parent = Path(store.url).parent
    for root in (store_parent, catalogue.data_root(None)):
        if not (root / name).is_dir():
            continue
        if not pack_record.require_record(store.metadata, store.url).has_files("img"):
            return None  # the store was packed from video files
        faults: dict[str, str] = {}
        files: source_files.Files = {}
        with suppress(DataError, UsageError):  # the frames were deleted once they were packed
            files = source_files.list_dataset_files(catalogue.find(name, root, faults=faults))
        try:
            fingerprints = _fingerprint_folder(store, files, name, root)
        except DataError:  # an imported dataset may link to files that have been deleted
            files = _drop_broken_links(files)
            fingerprints = _fingerprint_folder(store, files, name, root)
        if root != store_parent and not _shares_a_video(fingerprints):
            continue  # the store was packed from another dataset of this name

        differences = [
            *compare_inputs(fingerprints),
            *_find_added_and_removed(store, files, faults),
        ]
        is_beside_folder = root == store_parent and name == store.dataset
        contradicts_folder = is_beside_folder and _has_edited_files(differences, fingerprints)
        return FolderComparison(root / name, differences, contradicts_folder)
    return None


def _shares_a_video(fingerprints: InputHashes) -> bool:
    """Return whether store and folder have the same frames for at least one video."""
    packed, current = fingerprints
    return any(packed[key] == current.get(key) for key in packed if key.endswith("/img"))


def _has_edited_files(differences: Sequence[Difference], fingerprints: InputHashes) -> bool:
    """Return whether packed files were edited, as opposed to a whole kind being added or deleted.

    For example, `bear/gt` counts only if both the store and the folder have masks of `bear`.
    """
    packed, current = fingerprints
    shared_keys = packed.keys() & current.keys()
    changes = (difference for difference in differences if difference.kind is Kind.CHANGED_FILES)
    return any(shared_keys.intersection(change.names) for change in changes)


def _drop_broken_links(files: source_files.Files) -> source_files.Files:
    """Return the `files` that still exist; empty if no frame has its image."""
    existing_files: source_files.Files = {video: {} for video in files}
    has_images = False
    for video, frames in files.items():
        for frame, paths in frames.items():
            existing_paths = {kind: path for kind, path in paths.items() if os.path.exists(path)}
            existing_files[video][frame] = existing_paths
            has_images |= "img" in existing_paths
    return existing_files if has_images else {}


def _fingerprint_folder(
    store: Store, files: source_files.Files, name: str, root: Path
) -> InputHashes:
    """Return the packed and the current fingerprints of the videos in both store and folder.

    `files` maps video -> frame -> kind -> path, for the dataset `name` in the data root `root`.
    """
    if not files:
        return InputHashes({}, {})
    # `fingerprint_files` takes a Split. It gets the paths from `files`, so video names suffice.
    videos = tuple(Video.model_construct(name=video) for video in store.videos if video in files)
    stub_split = Split.model_construct(dataset=name, files="", videos=videos)
    packed, current = source_files.fingerprint_files(store, files, stub_split, str(root))
    # Deleted files are no difference, except masks.
    packed_keys = [key for key in packed if key in current or key.endswith("/gt")]
    # A video without a recorded `VIDEO/img` did not come from this folder.
    current_keys = [key for key in current if f"{key.rpartition('/')[0]}/img" in packed]
    if any(choice.ignores_nearby for choice in read_choices(store.url, store.metadata)):
        left_out = ("/gt", "/object_ids", "/ignore")  # by --masks none
        current_keys = [key for key in current_keys if key in packed or not key.endswith(left_out)]
    return InputHashes(
        {key: packed[key] for key in packed_keys}, {key: current[key] for key in current_keys}
    )


def _find_added_and_removed(
    store: Store, files: source_files.Files, faults: Mapping[str, str]
) -> list[Difference]:
    """Return the differences in which frames and videos exist, whatever their content.

    The kinds describe the store: FEWER_FRAMES if the folder has gained frames or videos, and
    MORE_FRAMES if it has lost videos. `faults` maps each video that can no longer be listed to its
    error message; a stored video among these gives UNREADABLE.
    """
    if not files:  # all frames were deleted after packing, which is allowed
        return []
    if error_messages := tuple(faults[name] for name in store.videos if name in faults):
        return [Difference(Kind.UNREADABLE, (error_messages[0].removesuffix("."),))]
    part = inheritance.read_part(store.metadata, store.url)
    if part.origin or not inheritance.only_lowers_frame_rate(part.selections or ()):
        return []  # the store of a selection or split lacks frames on purpose
    lengths = (store.offsets[1:] - store.offsets[:-1]).tolist()
    stored_lengths = dict(zip(store.videos, lengths, strict=True))
    skipped_names = set(list_removed_names(store.metadata))  # by `--remove` or `--skip-bad`
    for entry in store.metadata.get("skipped") or ():
        skipped_names.update(Path(entry["video"]).parts[-2:])  # DATASET/VIDEO, or VIDEO/RGB

    def has_new_frames(video: str) -> bool:
        if video not in stored_lengths:
            return video not in skipped_names
        return stored_lengths[video] < len(files[video]) and not part.selections

    differences = []
    if any(map(has_new_frames, files)):
        differences.append(Difference(Kind.FEWER_FRAMES))
    if removed_videos := list_removed_videos(store, files):
        differences.append(Difference(Kind.MORE_FRAMES, removed_videos))
    return differences


def propose_update(
    store: Store, differences: Sequence[Difference], root: Path, masks: str | None = None
) -> list[str]:
    """Return the shell commands that update a store from its dataset folder.

    Args:
        store: The outdated store.
        differences: How the store differs from the folder.
        root: The data root.
        masks: The value of `--masks`, if any.

    Returns:
        The commands; empty for a selection whose manifest does not say how it was made.
    """
    dataset = store.metadata["dataset"]
    part = inheritance.read_part(store.metadata, store.url)
    # A store of decoded videos applies its `--stride` or `--fps` itself, and needs no manifest.
    is_whole = not part.selections or (
        is_decoded(store) and inheritance.only_lowers_frame_rate(part.selections)
    )
    if is_whole and not part.origin:
        return [
            remedies.format_update(
                store, differences, dataset, root, default_stem=dataset, masks=masks
            )
        ]
    # The store of a selection or split is packed from a manifest, which has to be rewritten first.
    stem = Path(store.url).stem
    manifest_name = stem.removeprefix(f"{dataset}.")  # the store is DATASET.MANIFEST.zarr
    file = manifest_commands.MANIFESTS / f"{manifest_name}.json"
    if not (rewrite := manifest_commands.format_rewrite(file)):
        return []
    return [*rewrite.split(" && "), remedies.format_update(store, differences, file, root, stem)]
