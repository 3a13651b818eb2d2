"""Find the images on the disk that are in one sequence with a listed file, listed or not."""

import posixpath
import re
from pathlib import Path

from vsodpipe.datasets.naming import flat, folders
from vsodpipe.datasets.naming.frame_names import DIGITS, parse_frame_numbers
from vsodpipe.io.images import natural_key

_TEXT_AFTER_NUMBER = re.compile(r"\D+$")


def extract_prefix(stem: str) -> str:
    """Return the text before the number of a name: `bear` for `bear_007` and `bear_007_flow`."""
    return flat.strip_number(_TEXT_AFTER_NUMBER.sub("", stem))


class NeighbourIndex:
    """Groups the images whose names differ only in their number. Each folder is listed once."""

    def __init__(self) -> None:
        self._folders: dict[str, dict[tuple[str, str], list[str]]] = {}

    def list_stems(self, path: str) -> list[str]:
        """Return the stems in the sequence of `path`, which has forward slashes, in order."""
        folder, name = posixpath.split(path)
        if folder not in self._folders:
            sequences: dict[tuple[str, str], list[str]] = {}
            for file in folders.list_images(Path(folder)):
                sequences.setdefault(_describe_form(file.name), []).append(file.stem)
            self._folders[folder] = {form: _sort_stems(stems) for form, stems in sequences.items()}
        return self._folders[folder].get(_describe_form(name), [])

    def is_inner(self, path: str) -> bool:
        """Return whether the folder has frames before and after the frame at `path`."""
        return Path(path).stem in self.list_stems(path)[1:-1]


def _sort_stems(stems: list[str]) -> list[str]:
    by_number = list(parse_frame_numbers(stems))
    return by_number if len(by_number) == len(stems) else sorted(stems, key=natural_key)


def _describe_form(name: str) -> tuple[str, str]:
    return extract_prefix(posixpath.splitext(name)[0]), DIGITS.sub("", name)
