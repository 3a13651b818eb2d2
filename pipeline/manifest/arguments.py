"""The arguments of the `vsodpipe manifest` command that has made a selection, as typed fields.

A manifest has them as `made_with`. Its `made_by` is the same command as text, for users to run.
Only the manifests of earlier releases, which have nothing but that text, are parsed.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import fields
from itertools import pairwise, takewhile
from pathlib import Path
from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.runtime.option_fields import name_flag


class SelectionArguments(BaseModel):
    """The arguments on which later commands depend, named as in `vsodpipe.commands.manifest`."""

    model_config = ConfigDict(frozen=True)

    names: tuple[str, ...] = ()
    video: tuple[str, ...] = ()
    where: str | None = None
    sample: int | None = None
    hold_out: Annotated[float | str, Field(union_mode="left_to_right")] | None = None
    """A fraction, or an expression."""
    by: str | None = None
    seed: int = 0
    reading: MaskReading = MaskReading()
    """The options for masks that the command was given, without those of its inputs."""
    attributes: dict[str, dict[str, str]] | None = None
    """Dataset -> a hash of each attribute by which this command or an earlier one has selected."""

    def list_input_manifests(self) -> list[Path]:
        return manifest_commands.find_manifests(self.names)


def read_arguments(file: Path) -> SelectionArguments | None:
    """Return the arguments of the selection in `file`; None for any other file."""
    head = manifest_commands.read_head(file)
    if "made_with" in head:
        with suppress(ValidationError):  # the commands that read the manifest report this
            return SelectionArguments.model_validate(head["made_with"])
    return parse_old_command(head.get("made_by"))


def parse_old_command(made_by: str | None) -> SelectionArguments | None:
    """Return the arguments of the last command in `made_by`; None if there is no valid one."""
    commands = manifest_commands.split_commands(made_by)
    if not commands:
        return None
    words = commands[-1][2:]
    names = tuple(takewhile(lambda word: not word.startswith("--"), words))
    defaults = {name: field.default for name, field in SelectionArguments.model_fields.items()}
    reading = _parse_options(words, {field.name: field.default for field in fields(MaskReading)})
    values = _parse_options(words, defaults) | {"names": names, "reading": reading}
    with suppress(ValidationError):
        return SelectionArguments.model_validate(values)
    return None


def _parse_options(words: Sequence[str], defaults: dict[str, Any]) -> dict[str, Any]:
    """Return the options among `words` that have `defaults`. Those with () may be repeated."""
    options: dict[str, Any] = {}
    for name, default in defaults.items():
        if values := tuple(value for flag, value in pairwise(words) if flag == name_flag(name)):
            options[name] = values if default == () else values[-1]
    return options
