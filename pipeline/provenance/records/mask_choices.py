"""What a store remembers of `--masks` and `--unlabelled`, for its updates and for `trace`."""

import os
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

from pydantic import BaseModel, TypeAdapter, ValidationError

from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.importing import source_record
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.redaction import redact

NO_MASKS = "none"
"""The value of `--masks` with which none are looked for."""

RECORD_KEY = "mask_choices"
"""Their entry in what the record of a store has `made`."""


class MaskChoice(BaseModel):
    """How one command has read the masks of its `sources`."""

    sources: list[str]
    pattern: str | None = None
    export: str | None = None
    """The labels that it has converted. Unlike a pattern, an update has to name them again."""
    unlabelled: str | None = None
    ignores_nearby: bool = False
    """Whether it had `--masks none`."""
    file_count: int = 0
    """The number of local files that the pattern has matched."""
    names_hash: str = ""

    def covers(self, sources: Sequence[str]) -> bool:
        """Return whether `sources` are those of the command, or videos among these."""
        if self.pattern is not None and "{video}" not in self.pattern:
            return self.sources == sources
        new_sources = set(sources).difference(self.sources)
        containers = [old for old in self.sources if not os.path.isfile(old)] if new_sources else []
        return all(any(contains(old, new) for old in containers) for new in new_sources)

    def is_extended_by(self, sources: Sequence[str]) -> bool:
        """Return whether `sources` add videos to those of the command, as a shell's glob does."""
        return "{video}" in (self.pattern or "") and set(self.sources) <= set(sources)

    def has_other_files(self) -> bool:
        """Return whether the pattern matches other local files by now, and any at all."""
        count, names_hash = _list_matches(self.pattern)
        return count > 0 and names_hash != self.names_hash


def contains(source: str, path: str) -> bool:
    """Return whether a `source` of videos, such as a folder or a glob, has the one at `path`."""
    return path == source or path.startswith(os.path.join(source, "")) or fnmatchcase(path, source)


def read_choices(url: str, attributes: Mapping[str, Any]) -> list[MaskChoice]:
    """Return the choices of the store at `url`, the latest last."""
    try:
        entries = attributes["packed_from"]["made"][RECORD_KEY]
        choices = TypeAdapter(list[MaskChoice]).validate_python(entries)
    except (KeyError, TypeError, ValidationError):
        return []
    locate = Relocator(url).locate_argument
    for choice in choices:
        choice.sources = list(map(locate, choice.sources))
        choice.pattern = choice.pattern and locate(choice.pattern)
        choice.export = choice.export and locate(choice.export)
    return choices


def inherit_choice(
    stored: Sequence[MaskChoice], names: Sequence[str], masks: str | None, unlabelled: str | None
) -> MaskChoice:
    """Return the choice of a command with what it inherits from the `stored` ones."""
    sources = sorted(redact(name) if "://" in name else os.path.abspath(name) for name in names)
    choice = MaskChoice(sources=sources, ignores_nearby=masks == NO_MASKS)
    related = [old for old in stored if old.covers(sources) or old.is_extended_by(sources)]
    earlier = related[-1] if related else choice
    if masks is None or masks == NO_MASKS:
        choice.pattern = earlier.pattern
        choice.export = earlier.export
    elif patterns.is_pattern(masks) and redact(masks) == masks:  # no password is stored
        choice.pattern = patterns.PathPattern(masks).text
    choice.unlabelled = unlabelled or earlier.unlabelled
    choice.file_count, choice.names_hash = _list_matches(choice.pattern)
    return choice


def add_choice(
    stored: Sequence[MaskChoice], choice: MaskChoice, videos: Sequence[FoundVideo]
) -> list[MaskChoice]:
    """Return the choices of a store after a command has found these `videos` by `choice`."""
    named = (video.masks for video in videos if video.masks and video.masks.is_named)
    export = next((masks.source for masks in named if masks.origins), None)
    if export is not None and choice.pattern is None:
        choice = choice.model_copy(update={"export": os.path.abspath(export)})
    if choice in stored:
        return list(stored)
    choices = [old for old in stored if not choice.covers(old.sources)]
    if choice != MaskChoice(sources=choice.sources):
        choices.append(choice)
    return choices


def _list_matches(pattern: str | None) -> tuple[int, str]:
    """Return the number of files of a local pattern, and a hash of their names."""
    if pattern is None or "://" in pattern:
        return 0, ""
    names = patterns.PathPattern(pattern).files.values()
    return len(names), source_record.hash_names(names)
