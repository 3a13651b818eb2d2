"""Give the masks of an only video a folder of its name when a second video is uploaded.

`pack` stops at masks that name none of several videos, and a user of the page cannot move files.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.service.data.pairing import index_packed_uploads, list_videos
from vsodpipe.service.data.sorting import get_stem
from vsodpipe.service.server.settings import MASKS, Settings


@contextmanager
def keep_loose_masks(dataset: str, settings: Settings) -> Iterator[None]:
    """Move the loose masks that the store has, if the block adds a second video to the uploads."""
    folder = settings.sources / dataset
    videos = list_videos(folder)
    files = [path for path in folders.list_entries(folder / MASKS) if path.is_file()]
    yield
    if len(videos) != 1 or not files or len(list_videos(folder)) == 1:
        return
    with suppress(DataError):  # the list of datasets reports a damaged store
        stored = index_packed_uploads(dataset, settings).get(videos[0].name)
        if stored and stored.convention.is_nameless:
            target = folder / MASKS / get_stem(videos[0])
            target.mkdir(exist_ok=True)
            for file in (file for file in files if not (target / file.name).exists()):
                file.rename(target / file.name)
