"""The subjects of videos: the values of the attribute of `manifest --by`, such as patients."""

import re
import unicodedata
from collections.abc import Iterable

from vsodpipe.attribute_table import format_value
from vsodpipe.manifest.schema import Split
from vsodpipe.stats.video_attributes import VideoAttributes

VideoKey = tuple[str, str]
"""The names of a dataset and of one of its videos."""


def find_subjects(
    splits: Iterable[Split], name: str, attributes: VideoAttributes
) -> dict[VideoKey, str]:
    """Return the subject of each video that has the attribute `name`.

    Spellings such as P01 and p1 are one subject, which is named by the first in sorted order.
    """
    spellings = {}
    for key in ((split.dataset, video.name) for split in splits for video in split.videos):
        value = attributes.get_value(name, *key)
        if value is not None:
            is_whole = isinstance(value, float) and value.is_integer()
            spellings[key] = format_value(int(value) if is_whole else value)
    subjects: dict[str, str] = {}
    for spelling in sorted(set(spellings.values())):
        subjects.setdefault(_simplify_spelling(spelling), spelling)
    return {key: subjects[_simplify_spelling(spelling)] for key, spelling in spellings.items()}


def _simplify_spelling(subject: str) -> str:
    """Return a text without its letter case, its Unicode form, and the leading zeros of numbers."""
    return re.sub(r"(?<![0-9.])0+(?=[0-9])", "", unicodedata.normalize("NFKC", subject).casefold())
