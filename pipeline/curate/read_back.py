"""Read an imported dataset as `vsodpipe manifest` will, and take out the new videos that fail.

So an import needs no list of what a manifest refuses. Flow is left aside: it comes later.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import Dataset
from vsodpipe.datasets.importing import update
from vsodpipe.datasets.importing.data_folder import ImportedDataset
from vsodpipe.errors import DataError, few
from vsodpipe.io.text import make_name_key
from vsodpipe.manifest import build, schema
from vsodpipe.runtime.progress import Reporter


def check_dataset(imported: ImportedDataset) -> None:
    """Raise DataError if no manifest can be made of a dataset, after removing the cause if new."""
    folder = imported.folder
    faults: dict[str, str] = {}
    try:
        dataset = catalogue.find(folder.name, folder.parent, faults=faults)
        found = {*faults, *(video.name for video in dataset.videos)}
        keys = set(map(make_name_key, found))
        for name in (name for name in imported.added if make_name_key(name) not in keys):
            faults[name] = f"{folder / name} is not read as a video. Give it another name."
        faults |= _find_faults(dataset, imported.written)
    except DataError as error:
        faults = dict.fromkeys(imported.added or ("",), str(error))
    if not faults:
        return
    removed = [name for name in imported.added if name in faults]
    if not removed:
        raise DataError(next(iter(faults.values())))
    update.undo_videos(folder, removed)
    cause = faults[removed[0]]
    rest = " The other videos are." if folder.exists() else ""
    raise DataError(f"{few(removed)}: not imported, as no manifest could list it: {cause}{rest}")


def _find_faults(dataset: Dataset, written: Collection[str]) -> dict[str, str]:
    """Return the faults of the `written` videos by name; without any names, of all still images.

    Raises DataError for a fault that they only have together.
    """
    names = set(written)
    videos = [video for video in dataset.videos if video.name in names or not names]
    try:
        _describe_videos(dataset, videos)
    except DataError:
        faults = {}
        for video in videos:
            try:
                _describe_videos(dataset, [video])
            except DataError as error:
                faults[video.name] = str(error)
        if not faults:
            raise
        return faults
    return {}


def _describe_videos(dataset: Dataset, videos: Sequence[catalogue.VideoFiles]) -> None:
    if not videos:
        return
    root = dataset.root.parent
    files = build.list_files(replace(dataset, videos=tuple(videos)), root)
    for own in files.videos.values():
        own.pop("flow", None)
    with schema.valid(str(dataset.root), "Rename the files."):
        build.entry(files, root, catalogue.load_cards(root), Reporter(quiet=True), None)
