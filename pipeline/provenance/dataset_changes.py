"""Comparing a store with the folder of the dataset that it was packed from."""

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
from vsodpipe.provenance.records.store_record import is_copy
from vsodpipe.resolve import source_files
from vsodpipe.resolve.differences import Difference, Inputs, Kind, compare_inputs, is_decoded
from vsodpipe.resolve.store_inputs import list_removed_videos
from vsodpipe.store.reader import Store


class Comparison(NamedTuple):
    """How a store differs from the `folder` of its dataset."""

    folder: Path
    differences: list[Difference]
    is_wrong: bool
    """Whether it lies beside the folder, and has old versions of frames, masks or flow images."""


def compare_with_folder(store: Store) -> Comparison | None:
    """Compare a local store with its dataset, beside it or in the data root; None without that.

    Files that were deleted after packing are no difference, except masks.
    """
    if "://" in store.url or is_copy(store):
        return None
    name = inheritance.read_part(store.attributes, store.url).origin or store.attributes["dataset"]
    beside = Path(store.url).parent
    for root in (root for root in (beside, catalogue.data_root(None)) if (root / name).is_dir()):
        if not any(key.endswith("/img") for key in store.attributes["packed_from"]["inputs"]):
            return None  # it was packed from video files
        faults: dict[str, str] = {}
        files: source_files.Files = {}
        with suppress(DataError, UsageError):  # the frames were deleted once they were packed
            files = source_files.list_dataset_files(catalogue.find(name, root, faults=faults))
        try:
            packed, current = _fingerprint_folder(store, files, name, root)
        except DataError:
            files = _drop_broken_links(files)
            packed, current = _fingerprint_folder(store, files, name, root)
        is_same = (packed[key] == current.get(key) for key in packed if key.endswith("/img"))
        if root != beside and not any(is_same):
            continue  # it was packed from another dataset of this name
        found = [*compare_inputs(Inputs(packed, current)), *_compare_frames(store, files, faults)]
        changed = (key for own in found if own.kind is Kind.CHANGED_FILES for key in own.names)
        is_wrong = any(key in packed and key in current for key in changed)
        return Comparison(root / name, found, is_wrong and root == beside and name == store.dataset)
    return None


def _drop_broken_links(files: source_files.Files) -> source_files.Files:
    """Return the `files` that can be read; none if the sources of all frames are gone."""
    kept: source_files.Files = {
        video: {
            frame: {kind: path for kind, path in own.items() if os.path.exists(path)}
            for frame, own in frames.items()
        }
        for video, frames in files.items()
    }
    has_frames = any("img" in own for frames in kept.values() for own in frames.values())
    return kept if has_frames else {}


def _fingerprint_folder(store: Store, files: source_files.Files, name: str, root: Path) -> Inputs:
    if not files:
        return Inputs({}, {})
    videos = tuple(Video.model_construct(name=video) for video in store.videos if video in files)
    outline = Split.model_construct(dataset=name, files="", videos=videos)
    packed, current = source_files.fingerprint_files(store, files, outline, str(root))
    kept = {key: value for key, value in packed.items() if key in current or key.endswith("/gt")}
    from_folder = {k: v for k, v in current.items() if f"{k.rpartition('/')[0]}/img" in packed}
    return Inputs(kept, from_folder)


def _compare_frames(
    store: Store, files: source_files.Files, faults: Mapping[str, str]
) -> list[Difference]:
    """Return whether frames or videos were added to the folder, or videos removed from it.

    `faults` has the errors of the videos that can no longer be listed.
    """
    if not files:  # they link to sources that are gone
        return []
    if broken := tuple(faults[name] for name in store.videos if name in faults):
        return [Difference(Kind.UNREADABLE, (broken[0].removesuffix("."),))]
    part = inheritance.read_part(store.attributes, store.url)
    if part.origin or not inheritance.is_only_rate(part.selections or ()):
        return []
    counts = dict(zip(store.videos, (store.offsets[1:] - store.offsets[:-1]).tolist(), strict=True))
    skipped = {bad["video"] for bad in store.attributes.get("skipped") or ()}
    bad = {name for place in skipped for name in Path(place).parts[-2:]}
    is_grown = any(
        counts[name] < len(frames) and not part.selections if name in counts else name not in bad
        for name, frames in files.items()
    )
    found = [Difference(Kind.FEWER_FRAMES)] if is_grown else []
    if gone := list_removed_videos(store, files):
        found.append(Difference(Kind.MORE_FRAMES, gone))
    return found


def propose_update(
    store: Store, differences: Sequence[Difference], root: Path, masks: str | None = None
) -> list[str]:
    """Return the commands that update a store from its dataset in `root`; none if unknown."""
    dataset = store.attributes["dataset"]
    part = inheritance.read_part(store.attributes, store.url)
    is_whole = not part.selections or (
        is_decoded(store) and inheritance.is_only_rate(part.selections)
    )
    if is_whole and not part.origin:
        return [remedies.format_update(store, differences, dataset, root, dataset, masks)]
    stem = Path(store.url).stem
    file = manifest_commands.MANIFESTS / f"{stem.removeprefix(f'{dataset}.')}.json"
    if not (rewrite := manifest_commands.format_rewrite(file)):
        return []
    return [*rewrite.split(" && "), remedies.format_update(store, differences, file, root, stem)]


def format_commands(commands: Sequence[str]) -> str:
    """Return the advice to run `commands`; without any, to repeat the one that made a store."""
    return f"Run: {' && '.join(commands)}" if commands else "Pack it again as you did before."
