"""Match folders of saliency maps, in common published layouts, to the frames of a manifest.

    MAPS/METHOD/DATASET/...   MAPS/DATASET/...   DATASET/...   or the videos of a dataset

Maps are named `video/frame.png`, `video_frame.png`, or `frame.png` if that is unique. Case, `-`
versus `_`, and the suffix (.png, .jpg, .bmp) do not matter, and names may follow the frame, its
image or its mask. `frame_pairing.match_names` adds variants such as `0000` and `00000_sal`.
Masks of single objects, `video/001/frame.png` or `video/frame_1.png`, are merged.
Any other names take a pattern, such as `out/{video}-{frame+1}.png`.
"""

import os
import re
import shutil
import tempfile
import weakref
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path, PurePosixPath

from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.card import Card
from vsodpipe.datasets.discovery import advice, matching, patterns
from vsodpipe.datasets.discovery.locations import is_object_folder
from vsodpipe.datasets.naming import file_tree, folders
from vsodpipe.datasets.naming.file_tree import Tree
from vsodpipe.errors import DataError, UsageError, few, shell
from vsodpipe.io import images
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source
from vsodpipe.provenance.object_names import read_object_names
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import archives, map_names, object_maps
from vsodpipe.score.dataset_names import index_by_folder_name, normalise_dataset_name
from vsodpipe.score.map_names import Title, normalise_name


@dataclass(frozen=True)
class Folder:
    """The maps of one method for one dataset."""

    method: str
    root: Path
    """Folder of the method, or its pattern."""
    path: Path
    """Folder of its maps for the dataset, or their pattern."""
    dataset: Dataset

    @property
    def cards(self) -> Path:
        """Data root with the user's own cards."""
        return catalogue.cards_root(self.dataset.root)

    @cached_property
    def card(self) -> Card | None:
        """The card of the dataset, None if it has none."""
        owner = card.find_card(self.dataset.split.original_name, self.cards)
        return owner[0] if owner else None

    @cached_property
    def matched(self) -> Matched:
        """The maps, matched to frames."""
        if patterns.is_pattern(self.path):
            pattern = patterns.PathPattern(self.path)
            object_names = read_object_names(self.dataset) if pattern.has("object") else {}
            return _match_pattern(pattern, self.dataset.split, object_names)
        return match_frames(self.path, self.dataset.split, card.load_cards(self.cards))


@dataclass(frozen=True)
class Matched:
    """Maps matched to frames by name."""

    files: dict[Title, Path]
    extra: tuple[str, ...]
    """Maps without a matching frame."""
    assumed: str = ""
    """A note on how a map was matched, if names of maps have more text than video and frame."""


def find_folders(
    paths: Sequence[Path], sources: Sequence[Source], reporter: Reporter | None = None
) -> list[Folder]:
    """Return the folders of maps below `paths`, for the datasets of the manifests `sources`.

    A path may be an archive, which is unpacked. Methods are named by their folder (for `RUN/maps`,
    that of the run) or archive, with parent folders if needed to distinguish them. Raises DataError
    for no maps, or two folders for a dataset.
    """
    datasets = [dataset for source in sources for dataset in list_datasets(source)]
    ((name, count),) = Counter(dataset.name for dataset in datasets).most_common(1)
    if count > 1:
        raise DataError(f"{name} is in {count} manifests. Choose one with --manifest.")
    names = index_by_folder_name(datasets)
    by_place: dict[tuple[Path, str], Folder] = {}
    for path in paths:
        if patterns.is_pattern(path):
            folder = _choose_dataset(path, datasets)
            by_place[folder.root, folder.dataset.name] = folder
            continue
        if not path.exists():
            raise DataError(f"{path}: no such folder or archive. Create maps with vsodpipe test.")
        top = path if path.is_dir() else archives.unpack(path, reporter or Reporter(quiet=True))
        below = list(_find_map_folders(top, datasets, names))
        while not below and top != path:
            inner = _list_subfolders(top)
            if len(inner) != 1:
                break
            top = inner[0]  # most archives have all in one folder
            below = list(_find_map_folders(top, datasets, names))
        if not below:
            pattern = propose_pattern(top, [dataset.split for dataset in datasets])
            raise DataError(f"{path}: {_describe_expected(top, datasets)}{pattern}")
        for folder in below:
            _check_no_frames(folder)
            first = by_place.setdefault((folder.root, folder.dataset.name), folder)
            if not os.path.samefile(first.path, folder.path):
                raise DataError(
                    f"{folder.root}: {first.path.name} and {folder.path.name} both hold maps of "
                    f"{folder.dataset.name}. Move one of them away."
                )
    methods = _name_methods({root for root, _ in by_place})
    return [replace(folder, method=methods[folder.root]) for folder in by_place.values()]


def _describe_expected(top: Path, datasets: Sequence[Dataset]) -> str:
    """Return which maps the folder `top` should have had, and the remedy."""
    first = datasets[0]
    frame = first.videos[0].frames[0]
    if not frame.has_image:
        expected = f"expected maps that are named like the masks, such as {frame.gt}"
        for below in _list_subfolders(top):
            if any(_find_map_folders(below, [first], {})):
                return f"{expected}. Name their folder, as in {shell(below)}."
        return f"{expected}. Name their folder."
    names = ", ".join(dataset.name for dataset in datasets)
    return (
        f"expected maps for one of the datasets {names} of {first.source.file}. Create them with "
        "vsodpipe test."
    )


def propose_pattern(folder: Path, splits: Sequence[Split]) -> str:
    """Return a sentence with a pattern for the maps in `folder`; nothing if there is none."""
    videos = {video.name for split in splits for video in split.videos}

    def works(text: str) -> bool:
        """Return whether the pattern has maps of one dataset, and none beyond its frames."""
        with suppress(DataError, UsageError):
            pattern = patterns.PathPattern(text)
            possible = [s for s in splits if pattern.has("video") or _needs_no_video(s)]
            fitting = [split for split in possible if _assign_maps(pattern, split).files]
            if len(fitting) == 1:
                extra = _match_pattern(pattern, fitting[0]).extra
                return len(extra) == len(_assign_maps(pattern, fitting[0]).unused)
        return False

    pattern = advice.propose_label_pattern(folder, videos, images.IMAGE_SUFFIXES, works)
    return f" A pattern can name other files: {pattern}" if pattern else ""


def _choose_dataset(path: Path, datasets: Sequence[Dataset]) -> Folder:
    """Return the maps of the pattern `path`. Raises DataError unless they are of one dataset."""
    pattern = patterns.PathPattern(path)
    possible = [d for d in datasets if pattern.has("video") or _needs_no_video(d.split)]
    fitting = [d for d in possible or datasets if _assign_maps(pattern, d.split).files]
    if not fitting:
        raise pattern.make_no_video_error([video.name for d in datasets for video in d.videos])
    if len(fitting) > 1:
        raise _make_ambiguity_error(pattern, fitting)
    return Folder("", Path(pattern.text), path, fitting[0])


def _needs_no_video(split: Split) -> bool:
    """Return whether {frame} alone names a frame: of the only video, or a still image."""
    return len(split.videos) == 1 or all(v.list_names() == [v.name] for v in split.videos)


def _assign_maps(pattern: patterns.PathPattern, split: Split) -> patterns.Assignment:
    """Return the files of a pattern by the name of their video; a still image is a video."""
    frames = {video.name: video.list_names() for video in split.videos}
    if len(frames) > 1 and not pattern.has("video") and _needs_no_video(split):
        pattern = patterns.PathPattern(pattern.text.replace("{frame}", "{video}"))
    return pattern.assign_to_videos({name: [name] for name in frames}, frames.__getitem__)


def _match_pattern(
    pattern: patterns.PathPattern, split: Split, object_names: Mapping[str, Mapping[str, int]] = {}
) -> Matched:
    """Match maps to frames as a pattern says. Raises DataError if it cannot tell frames apart.

    `object_names` has the IDs of the ground truth, by video and text of {object}.
    """
    files_of, unused = _assign_maps(pattern, split)
    files: dict[Title, list[Path]] = {}
    ids: dict[Path, int] = {}
    assumed: dict[str, int] = {}
    if _are_numbered_by_id(files_of, object_names):
        object_names = {}
    for video in (video for video in split.videos if video.name in files_of):
        names = video.list_names()
        if len(names) > 1 and not pattern.has("frame"):
            raise DataError(f"{pattern}: {video.name} has {len(names)} frames. Add {{frame}}.")
        entries = [entry._replace(frame=entry.frame or names[0]) for entry in files_of[video.name]]
        match, frameless = matching.assign_pattern_files(entries, names)
        unused += (entry.file for entry in frameless)
        files |= {(video.name, name): list(map(Path, match.files[name])) for name in match.files}
        if video.name in object_names:
            id_of = _add_unknown_objects(object_names[video.name], match.object_names)
        else:
            id_of = match.object_names
            assumed |= {text: number for text, number in id_of.items() if text != str(number)}
        ids |= {Path(entry.file): id_of[entry.object] for entry in entries if entry.object}
    extra = tuple(pattern.files[file] for file in unused)
    if not (ids and files):
        return Matched({title: paths[0] for title, paths in files.items()}, extra)
    return _merge_objects(files, ids, extra, assumed)


def _are_numbered_by_id(
    files_of: Mapping[str, Sequence[patterns.PatternFile]],
    object_names: Mapping[str, Mapping[str, int]],
) -> bool:
    """Return whether the maps call their objects by ID, and not as the files of the masks do.

    The maps of the objects `1` and `2` do so if the masks call them `0` and `1`.
    """
    texts = {entry.object for entries in files_of.values() for entry in entries}
    known_texts = {text for names in object_names.values() for text in names}
    return all(map(str.isdecimal, texts)) and "0" not in texts and not texts <= known_texts


def _add_unknown_objects(known: Mapping[str, int], texts: Collection[str]) -> dict[str, int]:
    """Return the `known` IDs, and the next free ones for objects that only the maps have."""
    unknown = enumerate(sorted(set(texts) - known.keys()), max(known.values()) + 1)
    return {**known, **{text: number for number, text in unknown}}


def _check_no_frames(folder: Folder) -> None:
    """Raise DataError if a folder is the dataset itself, not maps of it."""
    dataset = folder.dataset
    frame = dataset.videos[0].frames[0]
    image = Path(os.path.abspath(dataset.source.path(frame.img)))
    if frame.has_image and Path(os.path.abspath(folder.path)) in image.parents:
        raise DataError(
            f"{folder.path}: holds the frames of {dataset.name}, not saliency maps. Name the "
            "folder of the maps, such as RUN/maps."
        )


def match_frames(folder: Path, split: Split, cards: Mapping[str, Card] | None = None) -> Matched:
    """Match the maps below `folder` to frames. The `cards` are by default the built-in ones.

    Raises DataError if several maps match a frame, such as a .png and a .jpg, and if maps are
    numbered from 1 but frames from 0.
    """
    described = card.find_card_among(split.dataset, cards or card.load_cards(None))
    official = described[0].get_official_name if described else str
    videos = {normalise_name(video.name) for video in split.videos}

    def make_key(name: str) -> str:
        key = map_names.make_key(name, official)
        path = PurePosixPath(name)
        if key.rpartition("/")[0] in videos or not is_object_folder(path.parent.name):
            return key
        shorter = map_names.make_key(str(path.parent.with_name(path.name)), official)
        return shorter if shorter.rpartition("/")[0] in videos else key

    names = {
        name: make_key(name)
        for name in _list_images(file_tree.scan_folder(folder))
        if os.path.isfile(folder / name)  # no pipes or broken links
    }
    matched: dict[Title, str] = {}
    used: dict[str, Title] = {}
    for candidates in map_names.group_by_video(split, names):
        for name, title in map_names.pair_with_frames(folder, candidates):
            first = matched.setdefault(title, name)
            if first != name and not object_maps.are_of_objects(folder / first, folder / name):
                raise DataError(
                    f"{folder}: {first} and {name} both match frame {'/'.join(title)}. "
                    "Remove one of them."
                )
            if used.setdefault(name, title) != title:
                raise DataError(
                    f"{folder}: {name} matches both {'/'.join(used[name])} and {'/'.join(title)}. "
                    "Use one folder per video."
                )
    extra = tuple(name for name in names if name not in used)
    files = {title: folder / name for title, name in matched.items()}
    if len(used) == len(files):
        return Matched(files, extra, _describe_assumption(matched, names))
    object_files: dict[Title, list[Path]] = {}
    for name, title in used.items():
        object_files.setdefault(title, []).append(folder / name)
    return _merge_objects(object_files, object_maps.guess_ids(object_files), extra)


def _merge_objects(
    files: Mapping[Title, Sequence[Path]],
    ids: Mapping[Path, int],
    extra: tuple[str, ...],
    assumed: Mapping[str, int] = {},
) -> Matched:
    """Return one map for each frame, given the `files` of its objects and their `ids`.

    `assumed` has the IDs of names that the ground truth does not confirm.
    """
    temporary = Path(tempfile.mkdtemp(prefix="vsodpipe-objects-"))
    note = f"the masks of up to {max(map(len, files.values()))} objects per frame are merged"
    if assumed:
        pairs = few([f"{text} is the ID {number}" for text, number in assumed.items()], 3)
        note += (
            f"; in every video, {pairs}. If an earlier version read the masks by {{object}}, "
            "import or pack them again"
        )
    merged = Matched({}, extra, note)
    weakref.finalize(merged, shutil.rmtree, temporary, ignore_errors=True)
    merged.files.update(object_maps.merge_maps(files, ids, temporary))
    return merged


def _describe_assumption(matched: Mapping[Title, str], keys: Mapping[str, str]) -> str:
    """Return a note on the first map whose name has more letters than its video and frame."""
    for (video, frame), name in matched.items():
        if video == frame:  # a still image
            continue
        prefix = normalise_name(video)
        rest = keys[name].replace(normalise_name(frame), "")
        if not rest.startswith(f"{prefix}/") and re.search("[a-z]", rest.removeprefix(prefix)):
            return f"{name} is taken as the map of {video}/{frame}"
    return ""


def describe_missing(matched: Matched, wanted: Collection[Title]) -> str:
    """Return a message on missing maps for `wanted` frames, or an empty text."""
    lacking = [title for title in wanted if title not in matched.files]
    total = Counter(video for video, _ in wanted)
    gone = Counter(video for video, _ in lacking)
    names = dict.fromkeys(
        f"{video} (all {gone[video]})" if gone[video] == total[video] > 1 else f"{video}/{name}"
        for video, name in lacking
    )
    return f"{len(lacking)} of {len(wanted)} maps are missing: {few([*names])}" if lacking else ""


def find_shifted_videos(matched: Matched, split: Split) -> list[str]:
    """Return the videos in which only the first frame has no map.

    These may be maps made from flow, which has one frame less, and numbered from 1.
    """
    late = []
    for video in split.videos:
        lacking = tuple(f for f in video.frames if (video.name, f.name) not in matched.files)
        if len(video.frames) > 2 and lacking == video.frames[:1]:
            late.append(video.name)
    return late


def _find_map_folders(
    path: Path, datasets: Sequence[Dataset], names: Mapping[str, Dataset]
) -> Iterator[Folder]:
    """Yield the folders of maps in `path`, still without the names of their methods."""

    def find_dataset(folder: Path) -> Dataset | None:
        return names.get(normalise_dataset_name(folder.absolute().name))

    def find_dataset_folders(root: Path) -> list[Folder]:
        pairs = ((below, find_dataset(below)) for below in _list_subfolders(root))
        return [Folder("", root.absolute(), below, hit) for below, hit in pairs if hit]

    if hits := find_dataset_folders(path):
        yield from hits
    elif hit := find_dataset(path):
        yield Folder("", path.absolute().parent, path, hit)
    elif hits := [
        folder for below in _list_subfolders(path) for folder in find_dataset_folders(below)
    ]:
        yield from hits
    else:  # a folder with the videos of a dataset, or with its still images
        inside = {normalise_name(below.name) for below in _list_subfolders(path)}
        fits = [
            hit for hit in datasets if any(normalise_name(v.name) in inside for v in hit.videos)
        ]
        if not fits and folders.list_images(path):
            stills = (hit for hit in datasets if all(len(v.frames) == 1 for v in hit.videos))
            fits = [hit for hit in stills if match_frames(path, hit.split).files]
        if len(fits) > 1:
            raise _make_ambiguity_error(path, fits)
        yield from (Folder("", path.absolute(), path, hit) for hit in fits)


def _make_ambiguity_error(maps: object, datasets: Sequence[Dataset]) -> DataError:
    names = [dataset.name for dataset in datasets]
    return DataError(
        f"{maps}: has maps of {few(names)}. Evaluate one at a time, as with "
        f"{shell('--manifest', names[-1])}."
    )


def _list_subfolders(folder: Path) -> list[Path]:
    return sorted(filter(Path.is_dir, folders.list_entries(folder)))


def _name_methods(roots: Collection[Path]) -> dict[Path, str]:
    """Return a unique name for each method."""
    origins = {root: archives.find_origin(root) for root in roots}
    counts = Counter(origins.values())
    # an archive with a single method is named by itself, not by a folder such as `results`
    packed = {root: origin for root, origin in origins.items() if origin and counts[origin] == 1}
    bases = {root: Path(patterns.locate_base(str(root))) for root in roots}
    places = {
        root: (packed.get(root) or folders.find_run_folder(root) or bases[root]).parts
        for root in roots
    }
    if len(set(places.values())) < len(places):  # such as a.zip beside a
        places = {root: root.parts for root in roots}
    names: dict[Path, str] = {}
    for length in range(1, max(map(len, places.values())) + 1):
        names = {root: "/".join(parts[-length:]) for root, parts in places.items()}
        if len(set(names.values())) == len(roots):
            break
    return names


def _list_images(tree: Tree) -> list[str]:
    """Return the paths of all images in a tree of files, in order."""
    paths = (folder + name for folder, names in tree.items() for name in names)
    return [path for path in paths if os.path.splitext(path)[1].lower() in images.IMAGE_SUFFIXES]
