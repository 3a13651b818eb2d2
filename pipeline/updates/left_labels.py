"""Keep the masks and maps that a removed video leaves behind from a new video of its name.

Sources name a video only by its file, so another `dog.mp4` would find the labels of the old one.
"""

from collections.abc import Iterable, Iterator, Sequence

from vsodpipe.io.images import sample_evenly
from vsodpipe.updates.record import FRAMES, MASKS, VideoEntry, get_file_name

KEPT_IMAGES = 16
"""The images by which a removed folder is recognised after it has gained or lost some."""


def describe_left(video: VideoEntry) -> dict[str, str]:
    """Return the `VideoEntry.left_behind` of a video that is being removed."""
    labels = {
        key: " ".join(_list_words(video, key)) for key, files in video.labels.items() if files
    }
    images = sample_evenly(list(video.images.values()), KEPT_IMAGES)
    return {FRAMES: " ".join([video.content, *images]), **labels} if labels else {}


def list_heirs(removed: Sequence[VideoEntry], arriving: Iterable[VideoEntry]) -> dict[str, str]:
    """Return name -> reason for the `arriving` videos that find labels of a `removed` namesake."""
    by_file_name: dict[str, list[VideoEntry]] = {}
    for video in removed:
        by_file_name.setdefault(get_file_name(video.path), []).append(video)
    heirs = {}
    for new in arriving:
        for old in by_file_name.get(get_file_name(new.path), ()):
            if keys := [*_list_inherited(old, new)]:
                labels = " and ".join("masks" if key == MASKS else key for key in keys)
                heirs[new.name] = f"has other frames than the removed {old.name}, but its {labels}"
    return heirs


def _list_inherited(old: VideoEntry, new: VideoEntry) -> Iterator[str]:
    """Yield the keys of the labels that `new` shares with `old`, unless it is the same video."""
    words = {key: set(text.split()) for key, text in old.left_behind.items()}
    if words.pop(FRAMES, set()).isdisjoint([new.content, *new.images.values()]):
        yield from (key for key in words if not words[key].isdisjoint(_list_words(new, key)))


def _list_words(video: VideoEntry, key: str) -> list[str]:
    return [*video.labels.get(key, "").split(), *video.pixels.get(key, "").split()]
