"""Select parts of manifests and combine several manifests, for `vsodpipe manifest --name`.

A selection has some of the videos (`select_split`, `select_videos`, `sample_videos`). A mixture has
the datasets of several manifests (`join_sources`, `apply_weights`). The `check_name` functions keep
both from overwriting the manifest of complete datasets. No image is opened.
"""

import hashlib
import math
import posixpath
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import get_group_and_split
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import UsageError, few, shell, unknown, use_slashes
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io.text import make_name_key
from vsodpipe.io.validation import valid
from vsodpipe.manifest.schema import Frame, Manifest, Selection, Split, Video
from vsodpipe.manifest.source import Source, read_outline


def select_split(manifest: Manifest, name: str) -> Manifest:
    """Return the datasets of split `name` (train, val, test). Raises UsageError for none."""
    splits = [split for split in manifest.datasets if split.split == name]
    if not splits:
        raise unknown("split", name, {split.split for split in manifest.datasets if split.split})
    return _replace_splits(manifest, splits)


def select_videos(
    manifest: Manifest, patterns: Sequence[str], may_skip: Callable[[str], bool] = lambda _: False
) -> Manifest:
    """Return the videos that match any of the `patterns`; drops datasets without a match.

    A pattern is a name or glob for videos (`bear`, `car-*`), or for dataset and video
    (`DAVIS_train/*`). Raises UsageError for a pattern without a match, unless others match and
    `may_skip` allows it.
    """
    patterns = [make_name_key(pattern) for pattern in patterns]
    used_patterns: set[str] = set()

    def is_selected(split: Split, video: Video) -> bool:
        matches = []
        for pattern in patterns:
            name = f"{split.dataset}/{video.name}" if "/" in pattern else video.name
            if name == pattern or fnmatchcase(name, pattern):
                matches.append(pattern)
        used_patterns.update(matches)
        return bool(matches)

    videos_by_split = []
    for split in manifest.datasets:
        videos = [video for video in split.videos if is_selected(split, video)]
        videos_by_split.append((split, videos))
    for pattern in patterns:
        if pattern not in used_patterns and not (used_patterns and may_skip(pattern)):
            names = {video.name for split in manifest.datasets for video in split.videos}
            raise unknown("video", pattern, names)
    option = f"--video {few([shell(pattern) for pattern in patterns])}"
    return _replace_splits(
        manifest,
        [keep_videos(split, videos, option) for split, videos in videos_by_split if videos],
    )


def keep_videos(split: Split, videos: Sequence[Video], option: str) -> Split:
    """Return `split` reduced to `videos`.

    If any video is dropped, `option` is recorded as the cause in `Split.selections`. It is the text
    of a command-line option, such as `--sample 2 --seed 0`.
    """
    if len(videos) == len(split.videos):
        return split
    selections = (*(split.selections or ()), Selection(option=option, of_frames=split.frames))
    return split.model_copy(update={"videos": tuple(videos), "selections": selections})


def sample_videos(manifest: Manifest, count: int, seed: int) -> Manifest:
    """Return a random sample of `count` videos per dataset, in manifest order.

    Selection depends only on the seed and the names of the videos, and a larger sample with the
    same seed includes the smaller one. Raises UsageError if a dataset has fewer videos.
    """

    def sample_split(split: Split) -> Split:
        if not 1 <= count <= len(split.videos):
            raise UsageError(
                f"--sample {count}: expected 1 to {len(split.videos)}, the number of videos of "
                f"{split.dataset}."
            )
        name_by_hash = {
            hashlib.sha256(f"{seed}/{split.dataset}/{video.name}".encode()).hexdigest(): video.name
            for video in split.videos
        }
        names = {name_by_hash[digest] for digest in sorted(name_by_hash)[:count]}
        videos = [video for video in split.videos if video.name in names]
        return keep_videos(split, videos, f"--sample {count} --seed {seed}")

    return _replace_splits(manifest, [sample_split(split) for split in manifest.datasets])


def apply_weights(manifest: Manifest, weights: Mapping[str, float]) -> Manifest:
    """Return the manifest with sampling `weights` for its datasets.

    Raises UsageError for an unknown dataset.
    """
    names = [split.dataset for split in manifest.datasets]
    for name in weights:
        if name not in names:
            raise unknown("dataset in --weight", name, names)
    return manifest.updated(lambda split: {"weight": weights.get(split.dataset, split.weight)})


def parse_weights(texts: Sequence[str]) -> dict[str, float]:
    """Return {"DAVIS_train": 2.0} for `DAVIS_train=2`. Raises UsageError for anything else."""
    weights: dict[str, float] = {}
    for text in texts:
        name, _, number = text.partition("=")
        try:
            weight = float(number)
        except ValueError:
            weight = 0.0
        if not name or not weight > 0 or math.isinf(weight):
            raise UsageError(f"--weight {text}: expected DATASET=NUMBER above 0: DAVIS_train=2.")
        if name in weights:
            raise UsageError(f"--weight {text}: {name} already has a weight. Give it only one.")
        weights[name] = weight
    return weights


def join_sources(parts: Sequence[Source], name: str) -> Source:
    """Combine manifests into one called `name`. Before saving, call `saving.relocate_manifest`.

    The new root is the common parent folder or URL of all files; each store remains a separate
    root. Stores with the same dataset name are renamed after their files. Raises UsageError if a
    dataset occurs twice, or the files have no common parent.
    """
    members = _collect_datasets(parts)
    file_roots = [part.root for part, _ in members if part.store is None]
    if file_roots:
        shared_root = _find_common_root(file_roots)
    else:
        first_part, _ = members[0]
        shared_root = first_part.root
    roots = {}
    splits = []
    for part, split in members:
        if part.store:
            prefix = ""
            roots[split.dataset] = part.root
        else:  # if the root changes from /data/a to /data, the paths get the prefix `a`
            prefix = use_slashes(part.root)[len(shared_root) :].strip("/")
            roots[split.dataset] = shared_root
        splits.append(_prefix_split(split, prefix).model_copy(update={"root": None, "store": None}))
    with valid(f"manifest {name}", "Choose another name."):
        manifest = Manifest(name=name, root=shared_root, datasets=tuple(splits))
    file = " and ".join(dict.fromkeys(str(part.file) for part in parts))
    has_one_root = set(roots.values()) == {shared_root}
    return Source(manifest, file, shared_root, {} if has_one_root else roots, is_built=True)


def _collect_datasets(parts: Sequence[Source]) -> list[tuple[Source, Split]]:
    """Return each dataset of `parts` with its source, under a unique name. Raises UsageError."""
    pairs = [(part.of(split), split) for part in parts for split in part.manifest.datasets]
    locations: dict[str, set[str]] = {}
    for part, split in pairs:
        locations.setdefault(split.dataset, set()).add(part.location)
    members: dict[str, tuple[Source, Split]] = {}
    for part, split in pairs:
        if part.store and len(locations[split.dataset]) > 1:
            split = _rename_after_store(split, part.location)
        if split.dataset in members:
            first, _ = members[split.dataset]
            can_rename = (first.store or part.store) and first.location != part.location
            raise UsageError(
                f"{split.dataset} is in {first.file} and in {part.file}. Remove one of them"
                f"{', or rename a store' if can_rename else ''}."
            )
        members[split.dataset] = part, split
    return list(members.values())


def _rename_after_store(split: Split, location: str) -> Split:
    """Rename a dataset after its store at `location`: to `cars` for `data/cars.zarr`.

    A store that is only a copy for a selection or a training stage, such as `NAME.small.zarr` or
    `NAME.352x352.zarr`, leaves the name unchanged.
    """
    name = posixpath.basename(use_slashes(location).partition("?")[0])
    suffix = next((suffix for suffix in folders.STORE_SUFFIXES if name.endswith(suffix)), "")
    name = make_name_key(name.removesuffix(suffix))
    has_size_in_name = re.search(r"\.\d+x\d+", name)
    is_derived = split.selections or split.origin or has_size_in_name
    is_copy = is_derived and name.startswith(f"{split.dataset}.")
    if is_copy or name in ("", split.dataset, split.original_name):
        return split
    return split.model_copy(update={"dataset": name, "origin": split.original_name})


def _find_common_root(roots: Sequence[str]) -> str:
    """Return the deepest folder or URL that contains all `roots`. Raises UsageError for none."""
    # commonpath would merge the slashes of a URL
    url_parts = [
        root.partition("://") if "://" in root else ("", "", use_slashes(root)) for root in roots
    ]
    common = ""
    with suppress(ValueError):  # different drives, or relative and absolute paths
        common = posixpath.commonpath([path for _, _, path in url_parts])
    if not common or len({scheme for scheme, _, _ in url_parts}) > 1:
        raise UsageError(
            f"the roots of the manifests have no common parent: {few([*dict.fromkeys(roots)])}. "
            "Move the data below one folder or URL."
        )
    scheme, separator, _ = url_parts[0]
    return scheme + separator + common


def _prefix_split(split: Split, prefix: str) -> Split:
    """Return `split` with `prefix` in front of every path."""
    if not prefix:
        return split

    def prefix_paths(frame: Frame) -> Frame:
        paths = {kind: f"{prefix}/{path}" for kind, path in frame.files().items()}
        return Frame.from_files(frame.name, paths)

    videos = [
        video.model_copy(update={"frames": tuple(prefix_paths(frame) for frame in video.frames)})
        for video in split.videos
    ]
    return _replace_videos(split, videos)


def describe_mixed_flow(manifest: Manifest) -> str | None:
    """Return a warning if the datasets have flow with different settings, else None."""
    datasets_by_settings: dict[str, list[str]] = {}
    flows = {split.dataset: split.flow for split in manifest.datasets if split.flow is not None}
    for dataset, flow in flows.items():
        settings = flow_record.describe_distinctly(flow, flows.values())
        datasets_by_settings.setdefault(settings, []).append(dataset)
    if len(datasets_by_settings) < 2:
        return None
    details = "; ".join(
        f"{settings} in {few(names)}" for settings, names in datasets_by_settings.items()
    )
    return (
        f"{manifest.name} mixes flow with {len(datasets_by_settings)} different settings: {details}"
    )


def check_name(name: str) -> None:
    """Raise UsageError unless `name` is a valid file name for a manifest."""
    if not re.fullmatch(r"\w[\w.-]*", name):
        raise UsageError(f"--name {name!r}: expected letters, digits, _, - and dots.")


def check_name_is_free(name: str, out: Path) -> None:
    """Raise UsageError if a selection or mixture `name` would replace a complete manifest."""
    file = out / f"{name}.json"
    if file.exists() and read_outline(file).made_by is None:
        raise UsageError(
            f"--name {name}: {file} has complete datasets and would be overwritten. "
            "Choose another name."
        )


def check_name_is_not_reserved(manifest: Manifest, root: Path) -> None:
    """Raise UsageError if a selection takes the name of its complete manifest, such as davis."""
    cards = catalogue.load_cards(root)
    for split in manifest.datasets:
        if get_group_and_split(cards, split.dataset)[0] == manifest.name:
            raise UsageError(
                f"--name {manifest.name}: reserved for the complete manifest of {split.dataset}. "
                "Choose another name."
            )


def _replace_videos(split: Split, videos: Sequence[Video]) -> Split:
    return split.model_copy(update={"videos": tuple(videos)})


def _replace_splits(manifest: Manifest, splits: Sequence[Split]) -> Manifest:
    return manifest.model_copy(update={"datasets": tuple(splits)})


def drop_cuts(manifest: Manifest) -> Manifest:
    """Return `manifest` as `--cuts none` makes it. The gaps of an earlier selection stay cuts."""

    def drop_from_split(split: Split) -> Split:
        videos = [
            video.model_copy(update={"cuts": (split.is_filtered and video.cuts) or ()})
            for video in split.videos
        ]
        return _replace_videos(split, videos)

    return _replace_splits(manifest, list(map(drop_from_split, manifest.datasets)))
