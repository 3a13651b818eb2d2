"""Build manifests from dataset folders (`build_manifests`), and save them (`write_manifest`).

    davis.json         every split of DAVIS, sizes, provenance; what the other commands read
    davis_train.txt    one row `img gt flow` per frame, for other data loaders (`-`: no file)

A group is the datasets that share a manifest, such as DAVIS_train and DAVIS_test. The steps are:

1. `select_datasets` turns the user's names into groups of datasets.
2. `split_of` collects the paths of one dataset as `DatasetFiles`, and checks its flow.
3. `build_split` checks the image sizes, and makes the dataset's entry in the manifest. The readers
of txt lists and of published layouts call this step, too.
"""

import os
import posixpath
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import Any

from vsodpipe import arrays
from vsodpipe.datasets import card as dataset_card
from vsodpipe.datasets import catalogue, user_maps
from vsodpipe.datasets.catalogue import group_in as group_in
from vsodpipe.datasets.discovery.nearby_masks import NearbyMasks
from vsodpipe.datasets.importing import import_record
from vsodpipe.errors import DataError, UsageError, shell, unwritable, use_slashes
from vsodpipe.flows.foreign import adoption as flow_others
from vsodpipe.flows.foreign import alignment, conversion
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.cuts import read_cuts
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.io import images
from vsodpipe.io.files import make_relative, replace_atomically, write_bytes
from vsodpipe.io.sync import make_folders
from vsodpipe.io.text import make_name_key
from vsodpipe.manifest import freshness, hashing, inheritance, mask_reading, schema
from vsodpipe.runtime import locks
from vsodpipe.runtime.progress import Reporter

Files = dict[str, dict[str, str]]
"""Kind, such as img and gt -> frame -> path relative to the root; `img` has all frames in order."""


@dataclass(frozen=True)
class DatasetFiles:
    """The files of a dataset, in any layout."""

    name: str
    videos: dict[str, Files] = field(default_factory=dict)
    stills: bool = False
    """Whether these are still images, each a video of its own."""
    split: str | None = None
    """train or test, if the folder layout says so. The dataset's name takes precedence."""
    flow: dict[str, Any] | None = None
    """The flow metadata, as in flow.json; None for a dataset without flow."""
    imported: bool = False
    """Whether `vsodpipe import` wrote the dataset, so that the masks are white on black."""
    listed: bool = False
    """Whether a txt list names the files. Then frames may lack flow, and few files are opened."""

    def paths(self, kind: str) -> list[str]:
        """Return the paths of all files of a kind, such as img."""
        return [path for files in self.videos.values() for path in files.get(kind, {}).values()]


def build_manifests(
    names: list[str],
    root: Path,
    out: Path,
    reporter: Reporter,
    *,
    name: str | None = None,
    masks_as: str | None = None,
) -> dict[str, schema.Manifest]:
    """Return one manifest per group of datasets (DAVIS_train and DAVIS_test are `davis`).

    Every image header is read: frame, mask and flow must have the same size, and flow must be
    complete and uniform, or absent.

    Args:
        names: Datasets or groups of the data root; empty for all.
        root: The data root.
        out: The folder that the manifests are for. Warns if one in it would lose datasets.
        reporter: Receives progress, notes and warnings.
        name: Put all datasets into one manifest of this name.
        masks_as: How to read ambiguous masks, a value of `--masks-as`.
    """
    groups = select_datasets(names, root, reporter)
    if name is not None:
        groups = {name: [dataset for datasets in groups.values() for dataset in datasets]}
    manifests = {}
    for group, datasets in groups.items():
        manifest = describe_folders(group, datasets, root, reporter, masks_as)
        manifests[group] = manifest.model_copy(update={"root": relative_root(root, out)})
        if name is None:
            warn_of_dropped_datasets(manifests[group], out, reporter)
    return manifests


def describe_folders(
    name: str, datasets: Sequence[str], root: Path, reporter: Reporter, masks_as: str | None
) -> schema.Manifest:
    """Build one manifest called `name` from `datasets` in the data root, with an absolute root."""
    splits = tuple(
        split_of(catalogue.find(dataset, root), root, reporter, masks_as) for dataset in datasets
    )
    with schema.valid(f"manifest of {name}", "Rename the folders."):
        return schema.Manifest(name=name, root=os.path.realpath(root), datasets=splits)


def select_datasets(
    names: Sequence[str], root: Path, reporter: Reporter, stores: Collection[str] = ()
) -> dict[str, list[str]]:
    """Resolve the names of datasets and groups. Raises UsageError if no dataset is found.

    Args:
        names: Datasets or groups of the data root; empty for all.
        root: The data root.
        reporter: Is told of skipped folders.
        stores: Names of the datasets that exist as stores instead of folders.

    Returns:
        The datasets by group, such as `{"davis": ["DAVIS_train", "DAVIS_test"]}`.
    """
    cards = catalogue.load_cards(root)
    cards_by_name = {card.name.lower(): card for card in cards.values()}
    group_and_split = {name: group_in(cards, name) for name in (*catalogue.present(root), *stores)}
    groups: dict[str, set[str]] = {}
    for dataset, (group, _) in group_and_split.items():
        # A folder named like a benchmark but without a split, as DAVIS, is not imported yet.
        lacks_split = dataset.lower() in cards_by_name and dataset not in stores
        if not lacks_split:
            groups.setdefault(make_name_key(group), set()).add(dataset)
        elif not names:
            key = cards_by_name[dataset.lower()].key
            reporter.say(
                f"note: {root / dataset} is skipped: it has no split. If it is the official "
                f"download, run: {shell('vsodpipe', 'import', key, root / dataset)}"
            )
    selected: dict[str, set[str]] = {} if names else groups
    for name in names:
        name = name.rstrip("/")
        group = make_name_key(name)
        if group in groups:
            selected.setdefault(group, set()).update(groups[group])
            continue
        dataset = catalogue.in_root(name, root).name
        if dataset not in group_and_split or not catalogue.is_bare(name):
            catalogue.find(name, root)  # raises a more specific error for an unknown name
            raise _outside_root_error(name, root)
        group, _ = group_and_split[dataset]
        selected.setdefault(make_name_key(group), set()).add(dataset)
    if not selected:
        raise UsageError(
            f"no dataset in {root}. Add one with: vsodpipe import davis FOLDER. "
            f"{catalogue.DEMO_HINT}"
        )
    return {
        group: sorted(datasets, key=lambda name: (rank_split(group_and_split[name][1]), name))
        for group, datasets in selected.items()
    }


def rank_split(split: str | None) -> int:
    """Return the position of a split in a manifest: train, val, test, then others."""
    return [*catalogue.SPLITS, split].index(split)


def warn_of_dropped_datasets(manifest: schema.Manifest, out: Path, reporter: Reporter) -> None:
    """Warn if the file in `out` that `manifest` replaces has datasets that `manifest` lacks."""
    file = out / f"{manifest.name}.json"
    names = {split.dataset for split in manifest.datasets}
    with suppress(DataError):  # no readable manifest yet
        old_splits = schema.read_outline(file).datasets
        dropped = [split.dataset for split in old_splits if split.dataset not in names]
        if dropped:
            reporter.warn(f"{file} no longer contains {', '.join(dropped)}")


def _outside_root_error(name: str | Path, root: Path) -> UsageError:
    return UsageError(
        f"{name}: not a dataset in the data root {root}. "
        f"Import it with: {shell('vsodpipe', 'import', '--own', 'NAME', name)}"
    )


def write_manifest(
    manifest: schema.Manifest, out: Path, root: Path | str, data: bytes | None = None
) -> list[Path]:
    """Save a manifest as `NAME.json`, plus a txt list for each dataset that is not a store.

    Args:
        manifest: The manifest to save.
        out: The output folder, which is created, and locked while writing.
        root: The folder or URL that is put before the paths in the txt lists.
        data: The manifest as JSON, if the caller has serialised it already.

    Returns:
        The written files, the JSON file first.
    """
    try:
        make_folders(out)
    except OSError as error:
        raise unwritable(out, error) from error
    with locks.hold_lock(out):
        return write_files(manifest, out, root, data)


def write_files(
    manifest: schema.Manifest, out: Path, root: Path | str, data: bytes | None = None
) -> list[Path]:
    """Do the same as `write_manifest` for a folder that this process has locked."""
    file = out / f"{manifest.name}.json"
    data = data or schema.dump(manifest)
    if len(data) > schema.MAX_BYTES:
        frame_count = sum(split.frames for split in manifest.datasets)
        raise UsageError(
            f"{file}: {frame_count} frames are too many for a manifest, which holds "
            f"{schema.MAX_BYTES // 2**20} MB. Select fewer, or pack those that are files, and "
            "name their stores."
        )
    txt_files = locate_txt_lists(manifest, out)
    for split in manifest.datasets:
        if split.dataset not in txt_files:
            continue
        split_root = schema.resolve_root(split.root, file) if split.root else root
        rows = _format_rows(split, split_root)
        with replace_atomically(txt_files[split.dataset]) as partial, open(partial, "wb") as opened:
            opened.writelines(row.encode(errors="surrogateescape") for row in rows)
    write_bytes(file, data)
    return [file, *txt_files.values()]


def locate_txt_lists(manifest: schema.Outline, out: Path) -> dict[str, Path]:
    """Return the path of the txt list in `out` for each dataset that is not a store.

    The lists of selections and mixtures start with the manifest's name (`mix.davis_train.txt`).
    Dataset names are in lower case, unless two differ only by case, as Toy_train and toy_train.
    """
    names = []
    for split in manifest.datasets:
        store = split.store if split.root else manifest.store
        if not store:
            names.append(split.dataset)
    name_counts = Counter(map(str.lower, names))
    prefix = f"{manifest.name}." if manifest.made_by else ""
    stems = {name: name if name_counts[name.lower()] > 1 else name.lower() for name in names}
    return {name: out / f"{prefix}{stem}.txt" for name, stem in stems.items()}


def _format_rows(split: schema.Split, root: Path | str) -> Iterator[str]:
    """Yield a line `img gt flow` per frame; separated by tabs if any path has a space."""
    prefix = use_slashes(os.path.join(root, ""))
    rows = [(f.img, f.gt, f.flow) for video in split.videos for f in video.frames]
    has_blanks = " " in prefix or any(" " in path for row in rows for path in row if path)
    for row in rows:
        paths = (prefix + path if path else "-" for path in row)
        yield ("\t" if has_blanks else " ").join(paths) + "\n"


def relative_root(root: Path, out: Path) -> str:
    """Return the data root relative to the manifest's folder, so that both can move together."""
    # resolve() would raise for circular links
    return make_relative(os.path.realpath(root), os.path.realpath(out))


def relocate(source: schema.Source, out: Path) -> schema.Manifest:
    """Return the manifest of `source` with local roots made relative to the folder `out`."""

    def describe_root(split_source: schema.Source) -> dict[str, str | None]:
        location = split_source.location
        root = location if "://" in location else relative_root(Path(location), out)
        return {
            "root": root,
            "store": split_source.store.fingerprint if split_source.store else None,
        }

    def describe_split_root(split: schema.Split) -> dict[str, str | None]:
        split_source = source.of(split)
        return (
            {"root": None, "store": None}
            if split_source.root == source.root
            else describe_root(split_source)
        )

    return source.manifest.updated(describe_split_root).model_copy(update=describe_root(source))


def split_of(
    dataset: catalogue.Dataset, root: Path, reporter: Reporter, masks_as: str | None = None
) -> schema.Split:
    """Build the manifest entry of a dataset folder in the data root `root`, with flow and cuts.

    Raises UsageError for video files and folders outside the data root, and DataError for files
    that do not match, such as flow of other frames.
    """
    absolute_root = Path(os.path.abspath(root))
    for video in dataset.videos:
        if video.file or absolute_root not in Path(os.path.abspath(dataset.root)).parents:
            raise _outside_root_error(video.file or dataset.root, root)
    flow = flow_others.find_existing_flow(dataset, reporter)
    flow_metadata = flow_record.get_common_metadata(dataset.name, flow.records, root)
    if flow_metadata and flow.repeating_video_count:
        flow_metadata = {**flow_metadata, "tail": "repeat"}
        _report_repeated_flow(dataset.name, flow.repeating_video_count, reporter)
    files = replace(list_files(flow.dataset, root), flow=flow_metadata)
    if flow_metadata:
        _check_flow_is_complete(flow.dataset, flow_metadata, root)
    _report_unused_folders(dataset, reporter, has_masks=bool(files.paths("gt")))
    cuts = {make_name_key(v.name): read_cuts(v) or () for v in dataset.videos}
    names_hash = hashing.hash_file_names(dataset)
    dataset_dir = str(dataset.root)
    del dataset, flow  # their paths take twice the memory of the entry, which can now reuse it
    with schema.valid(dataset_dir, "Rename the files."):
        split = build_split(files, absolute_root, catalogue.load_cards(root), reporter, masks_as)
    videos = tuple(inheritance.add_cuts(video, cuts[video.name]) for video in split.videos)
    split = split.model_copy(update={"videos": videos, "files": names_hash})
    if fault := freshness.find_flow_fault(split, root):
        raise DataError(fault)
    return split


def _check_flow_is_complete(
    dataset: catalogue.Dataset, flow_metadata: Mapping[str, Any], root: Path
) -> None:
    """Raise DataError for a frame without flow. After `--tail none`, last frames need none."""
    for video in dataset.videos:
        frames = video.frames[:-1] if flow_metadata.get("tail") == "none" else video.frames
        for frame in frames:
            if frame.flow is None:
                raise DataError(
                    f"{dataset.name}/{video.name}: frame {frame.name} has no flow. "
                    f"{format_flow_remedy(dataset.name, root)}"
                )


def _report_unused_folders(
    dataset: catalogue.Dataset, reporter: Reporter, *, has_masks: bool
) -> None:
    """Tell the user of masks and maps beside the frames that only an import would pick up."""
    frame_folder = dataset.videos[0].frames[0].img.parent
    import_args = ("import", "--own", "NAME", dataset.root)
    if not has_masks and (unused := NearbyMasks().list_sources(frame_folder)):
        command = shell("vsodpipe", *import_args)
        reporter.warn(f"{dataset.name} has no masks; {unused[0]} is not used. To use it: {command}")
    user_maps.note_unused_folders(frame_folder, dataset.root, (), import_args, reporter)


def list_files(dataset: catalogue.Dataset, root: Path) -> DatasetFiles:
    """Return the files of a `dataset`, relative to the data root `root`."""
    base = Path(os.path.abspath(root))
    files = DatasetFiles(dataset.name, imported=import_record.is_imported(dataset.root))

    @cache  # by folder, since a path keeps its text in memory once it is asked for it
    def locate_folder(folder: Path) -> Path:
        return Path(os.path.abspath(folder)).relative_to(base)

    for video in dataset.videos:
        video_files = files.videos[video.name] = {}
        for frame in video.frames:
            for kind, file in frame.files().items():
                path = (locate_folder(file.parent) / file.name).as_posix()
                video_files.setdefault(kind, {})[frame.name] = path
    return files


def _report_repeated_flow(dataset: str, video_count: int, reporter: Reporter) -> None:
    reporter.say(
        f"note: {dataset}: {video_count} videos have N - 1 flows for N frames; one frame reuses "
        "the nearest flow"
    )


def attach_published_flow(
    dataset: DatasetFiles, root: Path, default_metadata: Mapping[str, Any], reporter: Reporter
) -> DatasetFiles:
    """Return `dataset` with its existing flow images paired with frames, and with their metadata.

    Args:
        dataset: The files of a txt list or a published layout. If a video has N - 1 flows for N
            frames, one frame reuses the nearest flow.
        root: The folder that the paths are relative to.
        default_metadata: Used where no flow.json lies beside the images or their link targets.
        reporter: Receives notes.

    Raises DataError if some frames lack flow, unless the dataset comes from a txt list.
    """
    flow_by_folder = {posixpath.dirname(path): path for path in dataset.paths("flow")}
    if not flow_by_folder:
        return dataset
    adapted_flows = _adapt_foreign_flow(dataset, root, reporter)
    videos = {}
    filled_videos = {}
    filled_count = 0
    for video, files in dataset.videos.items():
        flow = adapted_flows.get(video, files.get("flow", {}))
        filled_flow = flow_others.fill_end_frame([*files["img"]], flow)
        missing = [path for frame, path in files["img"].items() if frame not in filled_flow]
        if missing and not dataset.listed:
            raise DataError(
                f"{root}: {dataset.name}/{video}: {len(missing)} frames have no flow (first: "
                f"{missing[0]}). Add it, or remove all flow."
            )
        filled_count += len(filled_flow) > len(flow)
        videos[video] = {**files, "flow": flow} if flow else files
        filled_videos[video] = {**files, "flow": filled_flow}
    fallback_metadata = dict(default_metadata)
    if filled_count:
        fallback_metadata["tail"] = "repeat"
    metadata_by_folder = {
        folder: flow_record.read_metadata_of_image(root / path) or fallback_metadata
        for folder, path in flow_by_folder.items()
    }
    metadata = flow_record.get_common_metadata(dataset.name, metadata_by_folder, root)
    if filled_count and metadata and metadata.get("tail") == "repeat":
        _report_repeated_flow(dataset.name, filled_count, reporter)
        videos = filled_videos
    return replace(dataset, videos=videos, flow=metadata)


def _adapt_foreign_flow(
    dataset: DatasetFiles, root: Path, reporter: Reporter
) -> dict[str, dict[str, str]]:
    """Pair flow from other tools (without a flow.json) with the frames, and resize it to fit.

    Returns:
        Video -> frame -> path of the flow image, relative to `root`.
    """
    videos = {}
    for name, files in dataset.videos.items():
        first_frame, first_flow = next(iter(files.get("flow", {}).items()), ("", ""))
        if not first_flow:
            continue
        # A list may have millions of rows, which need not become paths.
        if dataset.listed and not conversion.has_other_size(
            root / first_flow, root / files["img"][first_frame]
        ):
            continue
        if flow_record.read_metadata_of_image(root / first_flow) is None:
            frames = {frame: root / path for frame, path in files.get("img", {}).items()}
            flows = {frame: root / path for frame, path in files["flow"].items()}
            videos[name] = alignment.VideoFlow(frames, flows)
    adapted = {}
    if not dataset.listed:  # in a list, the user has paired flow and frames
        adapted = alignment.align_flow_files(dataset.name, videos, reporter)
        videos = {name: replace(videos[name], flows=flows) for name, flows in adapted.items()}
    adapted |= conversion.fit_flow_images(dataset.name, videos, reporter)
    return {
        name: {frame: file.relative_to(root).as_posix() for frame, file in flows.items()}
        for name, flows in adapted.items()
    }


def build_split(
    dataset: DatasetFiles,
    root: Path,
    cards: Mapping[str, dataset_card.Card],
    reporter: Reporter,
    masks_as: str | None,
) -> schema.Split:
    """Check the image sizes of a dataset, and return its manifest entry.

    All image headers are read; for a txt list, only the first of each video. Files of different
    sizes raise DataError in a video, while such still images are left out.

    Args:
        dataset: The paths of all files.
        root: The folder that the paths are relative to.
        cards: The dataset cards by key.
        reporter: Receives progress and notes.
        masks_as: How to read ambiguous masks, a value of `--masks-as`.
    """
    videos = []
    skipped_count = 0
    with reporter.task(f"check {dataset.name}", len(dataset.paths("img")), "frame") as counter:
        for name, files in dataset.videos.items():
            paths = [path for by_frame in files.values() for path in by_frame.values()]
            to_open = paths[:1] if dataset.listed else paths
            sizes = {path: images.image_size(root / path) for path in to_open}
            size = sizes[paths[0]]
            mismatched = [path for path in to_open if sizes[path] != size]
            if mismatched and not dataset.stills:
                file = root / mismatched[0]
                like = f"like the first frame of {name}"
                images.check_size(file, sizes[mismatched[0]], size, like, "Resize the file.")
            if mismatched:
                skipped_count += 1
            else:
                frames = tuple(_build_frame(frame, files) for frame in files["img"])
                videos.append(schema.Video(name=name, size=size, frames=frames))
            counter.advance(len(files["img"]))
    if skipped_count:
        reporter.say(
            f"note: {dataset.name}: {skipped_count} images are skipped: their masks have "
            "another size"
        )
    card_and_split = dataset_card.find_card_among(dataset.name, cards)
    card = card_and_split[0] if card_and_split else None
    split = schema.Split(
        dataset=dataset.name,
        split=group_in(cards, dataset.name)[1] or dataset.split,
        flow=dataset.flow,
        masks=mask_reading.choose_encoding(videos, root, masks_as, card, imported=dataset.imported),
        videos=tuple(videos),
    )
    key_counts = Counter(arrays.get_file_array(kind).key for kind in split.list_kinds())
    if repeated_keys := [key for key, count in key_counts.items() if count > 1]:
        raise DataError(
            f"{dataset.name}: has folders of the map {repeated_keys[0]} with different roles. "
            f"Import it again with one of them, as in --map {repeated_keys[0]}:scalar=FOLDER."
        )
    return inheritance.apply_records(split, root)


def _build_frame(name: str, files: Files) -> schema.Frame:
    paths = {kind: by_frame[name] for kind, by_frame in files.items() if name in by_frame}
    return schema.Frame.from_files(name, paths)
