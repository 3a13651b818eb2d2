"""What a store remembers of the options `--masks` and `--unlabelled`.

After `pack clips --masks 'labels/{video}/{frame}.png'`, a plain `pack clips` has to use the same
pattern, and `trace` has to notice new mask files. So the store keeps a `MaskChoice` for each such
command. `pack` calls `inherit_choice` before it searches for masks, and `add_choice` afterwards.
"""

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
"""The value of `--masks` that switches off the search for masks."""

RECORD_KEY = "mask_choices"
"""The key of the choices in the store attribute `packed_from.made`."""


class MaskChoice(BaseModel):
    """The mask options of one `pack` command."""

    sources: list[str]
    """The video arguments of the command, as absolute paths or URLs."""
    pattern: str | None = None
    export: str | None = None
    """The export of a labelling tool. Unlike a pattern, an update has to name the export again."""
    unlabelled: str | None = None
    ignores_nearby: bool = False
    """Whether the command had `--masks none`."""
    file_count: int = 0
    """The number of local files that the pattern has matched."""
    names_hash: str = ""
    """A hash of the names of the matched files."""

    def covers(self, sources: Sequence[str]) -> bool:
        """Return whether each of `sources` was an argument of the command, or lies within one."""
        if self.pattern is not None and "{video}" not in self.pattern:
            return self.sources == sources
        new_sources = set(sources).difference(self.sources)
        if not new_sources:
            return True
        containers = [source for source in self.sources if not os.path.isfile(source)]
        return all(any(contains(old, new) for old in containers) for new in new_sources)

    def is_extended_by(self, sources: Sequence[str]) -> bool:
        """Return whether `sources` add videos to those of the command, as a shell's glob does."""
        return "{video}" in (self.pattern or "") and set(self.sources) <= set(sources)

    def has_other_files(self) -> bool:
        """Return whether the pattern matches other files now. No match at all is no change."""
        count, names_hash = _list_matches(self.pattern)
        return count > 0 and names_hash != self.names_hash


def contains(source: str, path: str) -> bool:
    """Return whether `path` is the video argument `source`, lies below it, or matches its glob."""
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
    stored_choices: Sequence[MaskChoice],
    names: Sequence[str],
    masks: str | None,
    unlabelled: str | None,
) -> MaskChoice:
    """Return the choice of a command, with omitted options from the last command for these videos.

    `names` are the video arguments. `masks` and `unlabelled` are the options, None if omitted.
    """
    sources = sorted(redact(name) if "://" in name else os.path.abspath(name) for name in names)
    choice = MaskChoice(sources=sources, ignores_nearby=masks == NO_MASKS)
    related_choices = [
        old for old in stored_choices if old.covers(sources) or old.is_extended_by(sources)
    ]
    earlier_choice = related_choices[-1] if related_choices else choice
    if masks is None or masks == NO_MASKS:
        choice.pattern = earlier_choice.pattern
        choice.export = earlier_choice.export
    elif patterns.is_pattern(masks) and redact(masks) == masks:  # no password is stored
        choice.pattern = patterns.PathPattern(masks).text
    choice.unlabelled = unlabelled or earlier_choice.unlabelled
    choice.file_count, choice.names_hash = _list_matches(choice.pattern)
    return choice


def add_choice(
    stored_choices: Sequence[MaskChoice], choice: MaskChoice, videos: Sequence[FoundVideo]
) -> list[MaskChoice]:
    """Return the choices to record, in which `choice` replaces the earlier ones that it covers.

    `videos` are the result of the command's search, and show whether an export was converted.
    """
    named = (video.masks for video in videos if video.masks and video.masks.is_named)
    export = next((masks.source for masks in named if masks.origins), None)
    if export is not None and choice.pattern is None:
        choice = choice.model_copy(update={"export": os.path.abspath(export)})
    if choice in stored_choices:
        return list(stored_choices)
    choices = [old for old in stored_choices if not choice.covers(old.sources)]
    has_options = choice != MaskChoice(sources=choice.sources)
    if has_options:
        choices.append(choice)
    return choices


def _list_matches(pattern: str | None) -> tuple[int, str]:
    """Return the number of files of a local pattern, and a hash of their names."""
    if pattern is None or "://" in pattern:
        return 0, ""
    names = patterns.PathPattern(pattern).files.values()
    return len(names), source_record.hash_names(names)
