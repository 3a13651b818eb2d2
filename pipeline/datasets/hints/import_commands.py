"""The `vsodpipe import` that updates a dataset from its recorded sources."""

import os
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets import catalogue, given_flow
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.importing.update import spell_removals
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import few, shell
from vsodpipe.runtime.option_fields import NONE
from vsodpipe.updates.plan import UpdatePlan


def list_commands(folder: Path) -> list[str]:
    """Return the commands that import a dataset again; empty if they are not recorded."""
    calls = [call for call in import_record.read_calls(folder) if call.sources]
    if (card := import_record.read_card_key(folder)) is not None:
        return [_format_import(folder, card, *call.list_arguments()) for call in calls]
    return [_format_import(folder, "--own", folder.name)] if calls else []


def explain_update(folder: Path, plan: UpdatePlan) -> tuple[str, list[str], list[str]] | None:
    """Return why a dataset needs an update, its commands, and the videos that these remove.

    An absent video needs none, unless its frames were only links to the files that are gone.
    """
    frames = {name: folders.list_images(folder / name / "RGB") for name in plan.absent}
    lost = [name for name in frames if not any(map(os.path.exists, frames[name]))]
    commands = [] if plan.is_empty else list_commands(folder)
    if not lost:
        return None if plan.is_empty else (describe_plan(plan), commands, [])
    reason = f"the frames of {few(lost)} are links to files that are gone"
    if links := frames[lost[0]]:
        reason += f", such as {os.path.realpath(links[0])}"
    if len(lost) == len(list(folder.glob("*/RGB"))):
        return f"{reason}. Restore them, or import them from their new place.", [], []
    lost = spell_removals(folder, lost)
    removals = (word for name in lost for word in ("--remove", name))
    return reason, [_format_import(folder, "--own", folder.name, *removals), *commands], lost


def propose_dropping_flow(video_dir: Path) -> str:
    """Return the command that takes the flow of `--map` out of the dataset of an imported video."""
    words = [
        word
        for key, suffix in given_flow.FOLDER_SUFFIXES.items()
        if (video_dir / f"FLOW{suffix}" / record_files.CONVERTED_MASKS).is_file()
        for word in ("--map", f"{key}={NONE}")
    ]
    return _format_import(video_dir.parent, "--own", video_dir.parent.name, *words)


def describe_plan(plan: UpdatePlan) -> str:
    return f"differs from its sources; {'; '.join(plan.describe())}"


def _format_import(folder: Path, *words: object) -> str:
    return shell("vsodpipe", "import", *words, *catalogue.data_option(folder.parent))
