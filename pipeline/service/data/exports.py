"""Which videos the uploaded exports label, and so what is lost with an export.

An export is never edited. If it stays after one of its videos was removed, a record keeps those
labels from going to another video of that name. `folder` has the uploads of a dataset.
"""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.importing.annotations import label_files
from vsodpipe.datasets.importing.annotations.annotation_masks import LABEL_SUFFIXES
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, counted
from vsodpipe.io.files import read_json, write_bytes
from vsodpipe.io.text import make_name_key
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.service.server.settings import MASKS

Labelled = dict[str, set[str]]
"""The name of a video -> the numbers of its labelled frames. The video need not be an upload."""


def is_export(file: Path) -> bool:
    """Return whether a file has the suffix of a labelling tool's export."""
    return file.suffix.lower() in LABEL_SUFFIXES


def list_labelled_frames(file: Path) -> set[str]:
    """Return the names of the frames in an export; none for labels of other kinds."""
    if is_export(file):
        with suppress(DataError):  # which the pairing reports
            return {str(name) for name, _ in label_files.read_export(file, LabelReview(()))}
    return set()


def make_video_finder(videos: Collection[str]) -> Callable[[str], str | None]:
    """Return a function that tells which of the `videos` a folder or a file is named after."""
    by_key = {make_name_key(video): video for video in videos}
    names = VideoNames({video: [video] for video in videos})
    return cache(lambda text: by_key.get(names.find_name(text)))


def group_by_video(paths: Iterable[str], videos: Collection[str]) -> Labelled:
    """Sort paths such as `cat/00000` or `cat_00000` by the video that they name.

    A path that names none of the `videos` goes under its folder, else to an only video, else to "".
    """
    find_video = make_video_finder(videos)
    labelled: Labelled = defaultdict(set)
    for path in paths:
        stem, *parents = reversed(path.split("/"))
        named = [*filter(None, map(find_video, (*parents, stem)))]
        named += [name for name in parents if not folders.guess_kind(Path(name))]
        video = named[0] if named else min(videos) if len(videos) == 1 else ""
        labelled[video].add(re.sub(r".*?0*([0-9]+)$", r"\1", stem))
    return dict(labelled)


def index_labels(exports: Mapping[Path, Path], folder: Path, videos: Collection[str]) -> Labelled:
    """Return what some exports label together. Each has its place among the masks of `folder`."""
    paths = (
        name if "/" in name else (place.relative_to(folder / MASKS).parent / name).as_posix()
        for file, place in exports.items()
        for name in list_labelled_frames(file)
    )
    return group_by_video(paths, videos)


def describe_losses(before: Labelled, after: Labelled) -> list[str]:
    """Return a sentence for each video with frames that are only labelled `before`."""
    sentences = []
    for video, frames in sorted(before.items()):
        if lost := frames - after.get(video, set()):
            part = f"the labels of {counted(len(lost), 'frame')}"
            loss = part if video in after else "all its labels"
            sentences.append(f"{video or 'A video'} loses {loss}.")
    return sentences


def read_orphans(folder: Path) -> dict[str, dict[str, str]]:
    """Return export -> each removed video that it still labels -> the hash of that video."""
    file = folder / record_files.ORPHANED_LABELS
    orphans = read_json(file) if file.is_file() else {}
    return {name: videos for name, videos in orphans.items() if (folder / MASKS / name).is_file()}


def write_orphans(folder: Path, orphans: Mapping[str, Mapping[str, str]]) -> None:
    """Save what `read_orphans` returns."""
    file = folder / record_files.ORPHANED_LABELS
    if orphans or file.is_file():
        write_bytes(file, json.dumps(orphans).encode())


def hash_video(files: Sequence[Path]) -> str:
    """Return what tells a video file, or the frames of a video, from another of the same name."""
    return "".join(hash_file(str(file)) for file in sorted({min(files), max(files)}))


def check_orphans(
    folder: Path, videos: Mapping[str, Sequence[Path]], renewed: Collection[Path]
) -> dict[str, dict[str, str]]:
    """Return the orphans that are left once `videos` are added, with the `renewed` labels.

    Raises DataError if one of the videos would get the labels of a removed one.
    """
    by_key = {make_name_key(name): name for name in videos}
    orphans = read_orphans(folder)
    for export, hashes in orphans.items():
        file = folder / MASKS / export
        for removed in list(hashes):
            if (name := by_key.get(make_name_key(removed))) is None:
                continue
            if hashes.pop(removed) == hash_video(videos[name]) or file in renewed:
                continue
            if not is_export(file) or name in index_labels({file: file}, folder, [name]):
                raise DataError(
                    f"{name}: {export} still has the labels of another video of this name, which "
                    f"was removed. Rename this video, or drop it together with a new {export}."
                )
    return orphans
