"""Match video names against the patterns of `--remove`, for `import` and `pack`.

Call `Removal.is_removed` for each video, and then `check_used` to catch misspelt patterns.
"""

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path

from vsodpipe.errors import DataError, UsageError, few, similar
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Reporter


class Removal:
    """The videos that `--remove` names; `*` stands for any text."""

    def __init__(self, patterns: Iterable[str]) -> None:
        # `make_name_key` normalises Unicode, which macOS spells differently.
        self._patterns = {make_name_key(pattern) for pattern in patterns}
        # Pattern -> its form for fnmatch, in which `[[]` matches a literal bracket.
        self._globs = {p: p.replace("[", "[[]") for p in self._patterns if "*" in p}
        self._used: set[str] = set()

    def is_removed(self, name: str) -> bool:
        """Return whether a pattern matches the video `name`, and mark such patterns as used."""
        matches = {pattern for pattern, glob in self._globs.items() if fnmatchcase(name, glob)}
        if name in self._patterns:
            matches.add(name)
        self._used |= matches
        return bool(matches)

    def check_used(self, holder: str, names: Sequence[str]) -> None:
        """Raise UsageError if a pattern has matched no video in any call of `is_removed`.

        Args:
            holder: The name of the dataset or store, for the message.
            names: The names of its videos, which the message suggests.
        """
        unused_patterns = self._patterns - self._used
        if unused_patterns:
            pattern = min(unused_patterns)
            raise UsageError(
                f"--remove {pattern}: {holder} has no such video.{similar(pattern, names)} It has "
                f"{few(names) or 'none'}."
            )


def describe_changed(result: str, names: Sequence[str], remedy: str) -> str:
    """Return the warning for removed videos whose paths have other frames now."""
    return (
        f"{result} stays without {few(sorted(names))}, although the source has changed since "
        f"--remove, and may be another recording. To add it, {remedy}. To leave it out without "
        "this warning, add --remove."
    )


def sample_masks(files: Iterable[Path | str]) -> str:
    """Return a fingerprint by which the masks of a removed video are known again; or empty.

    It is that of the largest local file, since many videos have the same empty mask.
    """
    with suppress(DataError, OSError, ValueError):
        return compute_fingerprints([{"0": max(files, key=os.path.getsize)}])[0]
    return ""


def has_mask(files: Iterable[Path | str], sample: str) -> bool:
    """Return whether one of `files` has the fingerprint of `sample_masks`."""
    return sample in compute_fingerprints({"0": file} for file in filter(os.path.isfile, files))


def warn_of_inherited_masks(names: Sequence[str], reporter: Reporter) -> None:
    """Only warn, since a video that was removed for a fault often returns as a new export."""
    if names:
        reporter.warn(
            f"the masks of {few(names)} are those of a removed video of that name. If this is "
            "another video, replace or delete these masks, and repeat the command."
        )
