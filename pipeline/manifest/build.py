"""Build manifests: the img, gt and flow files of every video, as JSON and as txt rows.

    davis.json         every split of DAVIS, sizes, provenance; what the other commands read
    davis_train.txt    one row `img gt flow` per frame, for other data loaders (`-`: no file)

Paths are relative to the manifest's root and cannot leave it.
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
from vsodpipe.datasets.importing import data_folder
from vsodpipe.errors import DataError, UsageError, shell, unwritable, use_slashes
from vsodpipe.flows.foreign import adoption as flow_others
from vsodpipe.flows.foreign import alignment, conversion
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.files import make_relative, replace_atomically, write_bytes
from vsodpipe.io.sync import make_folders
from vsodpipe.io.text import make_name_key
from vsodpipe.manifest import current, inheritance, mask_reading, schema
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
    """train or test, if known from elsewhere than its name."""
    flow: dict[str, Any] | None = None
    """The metadata of its flow; None if it has none."""
    imported: bool = False
    """Whether its masks are known to be white on black."""
    listed: bool = False
    """Whether it comes from a txt list. Then frames may lack flow, and few files are opened."""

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
            warn_of_lost(manifests[group], out, reporter)
    return manifests


def describe_folders(
    name: str, datasets: Sequence[str], root: Path, reporter: Reporter, masks_as: str | None
) -> schema.Manifest:
    """Return the manifest `name` of these folders of the data root; its root is absolute."""
    splits = tuple(split_of(catalogue.find(d, root), root, reporter, masks_as) for d in datasets)
    with schema.valid(f"manifest of {name}", "Rename the folders."):
        return schema.Manifest(name=name, root=os.path.realpath(root), datasets=splits)


def select_datasets(
    names: Sequence[str], root: Path, reporter: Reporter, stores: Collection[str] = ()
) -> dict[str, list[str]]:
    """Return the requested datasets by group, in order and without duplicates.

    `stores` are the names of the datasets in the data root that are not folders.
    """
    cards = catalogue.load_cards(root)
    downloads = {card.name.lower(): card for card in cards.values()}
    present = {name: group_in(cards, name) for name in (*catalogue.present(root), *stores)}
    groups: dict[str, set[str]] = {}
    for dataset, (group, _) in present.items():
        if dataset.lower() not in downloads or dataset in stores:
            groups.setdefault(make_name_key(group), set()).add(dataset)
        elif not names:
            key = downloads[dataset.lower()].key
            reporter.say(
                f"note: {root / dataset} is skipped: it has no split. If it is the official "
                f"download, run: {shell('vsodpipe', 'import', key, root / dataset)}"
            )
    chosen: dict[str, set[str]] = {} if names else groups
    for name in (name.rstrip("/") for name in names):
        group = make_name_key(name)
        if group in groups:
            chosen.setdefault(group, set()).update(groups[group])
            continue
        dataset = catalogue.in_root(name, root).name
        if dataset not in present or not catalogue.is_bare(name):
            catalogue.find(name, root)  # raises a more specific error for an unknown name
            raise _outside_root_error(name, root)
        chosen.setdefault(make_name_key(present[dataset][0]), set()).add(dataset)
    if not chosen:
        raise UsageError(
            f"no dataset in {root}. Add one with: vsodpipe import davis FOLDER. "
            f"{catalogue.DEMO_HINT}"
        )
    return {
        group: sorted(datasets, key=lambda name: (rank_split(present[name][1]), name))
        for group, datasets in chosen.items()
    }


def rank_split(split: str | None) -> int:
    """Return the position of a split in a manifest: train, val, test, then others."""
    return [*catalogue.SPLITS, split].index(split)


def warn_of_lost(manifest: schema.Manifest, out: Path, reporter: Reporter) -> None:
    """Warn if `manifest` replaces one in `out` with more datasets."""
    file = out / f"{manifest.name}.json"
    names = {split.dataset for split in manifest.datasets}
    with suppress(DataError):  # no readable manifest yet
        lost = [s.dataset for s in schema.read_outline(file).datasets if s.dataset not in names]
        if lost:
            reporter.warn(f"{file} no longer contains {', '.join(lost)}")


def _outside_root_error(name: str | Path, root: Path) -> UsageError:
    return UsageError(
        f"{name}: not a dataset in the data root {root}. "
        f"Import it with: {shell('vsodpipe', 'import', '--own', 'NAME', name)}"
    )


def write_manifest(
    manifest: schema.Manifest, out: Path, root: Path | str, data: bytes | None = None
) -> list[Path]:
    """Write a txt per split and `NAME.json` to folder `out`; return the paths, JSON first.

    The paths in the txt files start with `root`, the folder or URL of the files of `manifest`.
    A store has no files that other loaders could open, and so gets no txt. `data` is the JSON,
    if it is encoded already.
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
        frames = sum(split.frames for split in manifest.datasets)
        raise UsageError(
            f"{file}: {frames} frames are too many for a manifest, which holds "
            f"{schema.MAX_BYTES // 2**20} MB. Select fewer, or pack those that are files, and "
            "name their stores."
        )
    files = row_files(manifest, out)
    for split in (split for split in manifest.datasets if split.dataset in files):
        rows = _format_rows(split, schema.resolve_root(split.root, file) if split.root else root)
        with replace_atomically(files[split.dataset]) as partial, open(partial, "wb") as opened:
            opened.writelines(row.encode(errors="surrogateescape") for row in rows)
    write_bytes(file, data)
    return [file, *files.values()]


def row_files(manifest: schema.Outline, out: Path) -> dict[str, Path]:
    """Return the txt file in `out` of each dataset that is not a store.

    Those of selections and mixtures start with their name (`mix.davis_train.txt`). They are in
    lower case, unless names such as Toy_train and toy_train only differ in that.
    """
    names = [s.dataset for s in manifest.datasets if not (s.store if s.root else manifest.store)]
    name_counts = Counter(map(str.lower, names))
    prefix = f"{manifest.name}." if manifest.made_by else ""
    stems = {name: name if name_counts[name.lower()] > 1 else name.lower() for name in names}
    return {name: out / f"{prefix}{stem}.txt" for name, stem in stems.items()}


def _format_rows(split: schema.Split, root: Path | str) -> Iterator[str]:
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
    """Return the manifest of `source` for the folder `out`: its local roots are relative to it."""

    def describe_root(part: schema.Source) -> dict[str, str | None]:
        location = part.location
        root = location if "://" in location else relative_root(Path(location), out)
        return {"root": root, "store": part.store[1] if part.store else None}

    def describe_own_root(split: schema.Split) -> dict[str, str | None]:
        part = source.of(split)
        return {"root": None, "store": None} if part.root == source.root else describe_root(part)

    return source.manifest.updated(describe_own_root).model_copy(update=describe_root(source))


def split_of(
    dataset: catalogue.Dataset, root: Path, reporter: Reporter, masks_as: str | None = None
) -> schema.Split:
    """Return the manifest entry of a `dataset` in the data root `root`; see `entry`.

    Raises UsageError for video files and folders outside the data root, and DataError for files
    that do not match, such as flow of other frames.
    """
    base = Path(os.path.abspath(root))
    for video in dataset.videos:
        if video.file or base not in Path(os.path.abspath(dataset.root)).parents:
            raise _outside_root_error(video.file or dataset.root, root)
    flow = flow_others.find_existing_flow(dataset, reporter)
    record = flow_record.get_common_metadata(dataset.name, flow.records, root)
    if record and flow.repeated:
        record = {**record, "tail": "repeat"}
        _report_repeated_flow(dataset.name, flow.repeated, reporter)
    files = replace(list_files(flow.dataset, root), flow=record)
    for video in flow.dataset.videos:
        # with --tail none the last frame has no flow
        end = -1 if record and record.get("tail") == "none" else None
        missing = [frame.name for frame in video.frames[:end] if frame.flow is None]
        if record and missing:
            raise DataError(
                f"{dataset.name}/{video.name}: frame {missing[0]} has no flow. "
                f"{flow_record.format_remedy(dataset.name, root)}"
            )
    frame_folder = dataset.videos[0].frames[0].img.parent
    if not files.paths("gt") and (unused := NearbyMasks().list_sources(frame_folder)):
        command = shell("vsodpipe", "import", "--own", "NAME", dataset.root)
        reporter.warn(f"{dataset.name} has no masks; {unused[0]} is not used. To use it: {command}")
    importing = ("import", "--own", "NAME", dataset.root)
    user_maps.note_unused_folders(frame_folder, dataset.root, (), importing, reporter)
    cuts = {make_name_key(v.name): flow_record.read_cuts(v) or () for v in dataset.videos}
    names_hash = current.hash_file_names(dataset)
    place = str(dataset.root)
    del dataset, flow  # their paths take twice the memory of the entry, which can now reuse it
    with schema.valid(place, "Rename the files."):
        split = entry(files, base, catalogue.load_cards(root), reporter, masks_as)
    videos = tuple(inheritance.add_cuts(video, cuts[video.name]) for video in split.videos)
    split = split.model_copy(update={"videos": videos, "files": names_hash})
    if fault := current.find_flow_fault(split, root):
        raise DataError(fault)
    return split


def list_files(dataset: catalogue.Dataset, root: Path) -> DatasetFiles:
    """Return the files of a `dataset`, relative to the data root `root`."""
    base = Path(os.path.abspath(root))
    files = DatasetFiles(dataset.name, imported=data_folder.is_imported(dataset.root))

    @cache  # by folder, since a path keeps its text in memory once it is asked for it
    def locate_folder(folder: Path) -> Path:
        return Path(os.path.abspath(folder)).relative_to(base)

    for video in dataset.videos:
        own = files.videos[video.name] = {}
        for frame in video.frames:
            for kind, file in frame.files().items():
                path = (locate_folder(file.parent) / file.name).as_posix()
                own.setdefault(kind, {})[frame.name] = path
    return files


def _report_repeated_flow(dataset: str, videos: int, reporter: Reporter) -> None:
    reporter.say(
        f"note: {dataset}: {videos} videos have N - 1 flows for N frames; one frame reuses the "
        "nearest flow"
    )


def with_published_flow(
    dataset: DatasetFiles, root: Path, unknown: Mapping[str, Any], reporter: Reporter
) -> DatasetFiles:
    """Return `dataset` with the flow of every frame, and the metadata of that flow.

    The metadata is the flow.json beside the files below `root`, also through links, or else
    `unknown`. With N - 1 flows for N frames, one frame reuses the nearest. Raises DataError if flow
    is missing, unless the dataset is `listed`.
    """
    folders = {posixpath.dirname(path): path for path in dataset.paths("flow")}
    if not folders:
        return dataset
    aligned = _adapt_foreign_flow(dataset, root, reporter)
    videos = {}
    complete = {}
    repeated = 0
    for video, files in dataset.videos.items():
        flow = aligned.get(video, files.get("flow", {}))
        filled = flow_others.fill_end_frame([*files["img"]], flow)
        missing = [path for frame, path in files["img"].items() if frame not in filled]
        if missing and not dataset.listed:
            raise DataError(
                f"{root}: {dataset.name}/{video}: {len(missing)} frames have no flow (first: "
                f"{missing[0]}). Add it, or remove all flow."
            )
        repeated += len(filled) > len(flow)
        videos[video] = {**files, "flow": flow} if flow else files
        complete[video] = {**files, "flow": filled}
    published = {**unknown, **({"tail": "repeat"} if repeated else {})}
    records = {
        folder: flow_record.read_beside(root / path) or published
        for folder, path in folders.items()
    }
    record = flow_record.get_common_metadata(dataset.name, records, root)
    if repeated and record and record.get("tail") == "repeat":
        _report_repeated_flow(dataset.name, repeated, reporter)
        videos = complete
    return replace(dataset, videos=videos, flow=record)


def _adapt_foreign_flow(
    dataset: DatasetFiles, root: Path, reporter: Reporter
) -> dict[str, dict[str, str]]:
    """Return video -> frame -> flow image at its size, for the videos without a flow.json."""
    videos = {}
    for name, files in dataset.videos.items():
        key, first = next(iter(files.get("flow", {}).items()), ("", ""))
        if not first:
            continue
        # A list may have millions of rows, which need not become paths.
        if dataset.listed and not conversion.has_other_size(root / first, root / files["img"][key]):
            continue
        if flow_record.read_beside(root / first) is None:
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


def entry(
    dataset: DatasetFiles,
    root: Path,
    cards: Mapping[str, dataset_card.Card],
    reporter: Reporter,
    masks_as: str | None,
) -> schema.Split:
    """Return the manifest entry of a dataset with files below `root`.

    The headers of all images are read, or only of the first one of each video if it is `listed`.
    Raises DataError for a video with files of different sizes; such still images are left out.
    `cards` are the dataset cards by key, and `masks_as` says how to read ambiguous masks.
    """
    videos = []
    skipped = 0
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
                skipped += 1
            else:
                frames = tuple(_build_frame(frame, files) for frame in files["img"])
                videos.append(schema.Video(name=name, size=size, frames=frames))
            counter.advance(len(files["img"]))
    if skipped:
        reporter.say(
            f"note: {dataset.name}: {skipped} images are skipped: their masks have another size"
        )
    owner = dataset_card.find_card_among(dataset.name, cards)
    card = owner[0] if owner else None
    split = schema.Split(
        dataset=dataset.name,
        split=group_in(cards, dataset.name)[1] or dataset.split,
        flow=dataset.flow,
        masks=mask_reading.choose_encoding(videos, root, masks_as, card, imported=dataset.imported),
        videos=tuple(videos),
    )
    keys = Counter(arrays.get_file_array(kind).key for kind in split.list_kinds())
    if twice := [key for key, count in keys.items() if count > 1]:
        raise DataError(
            f"{dataset.name}: has folders of the map {twice[0]} with different roles. Import it "
            f"again with one of them, as in --map {twice[0]}:scalar=FOLDER."
        )
    return inheritance.apply_records(split, root)


def _build_frame(name: str, files: Files) -> schema.Frame:
    paths = {kind: by_frame[name] for kind, by_frame in files.items() if name in by_frame}
    return schema.Frame.from_files(name, paths)
