"""Say why an imported dataset is outdated, and which command updates it."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing import dataset_plan, import_record
from vsodpipe.errors import shell
from vsodpipe.runtime.time_limit import NO_LIMIT, TimeLimit


class Repair(NamedTuple):
    reason: str
    commands: list[str]
    removed: Sequence[str] = ()


def plan_repair(folder: Path, limit: TimeLimit = NO_LIMIT) -> Repair | None:
    """Return the repair of the imported dataset in `folder`; None if its sources are unchanged."""
    plan = dataset_plan.plan_dataset(folder)
    removed = [v for v in plan.absent if not any(map(Path.exists, (folder / v).glob("RGB/*")))]
    if plan.is_empty and not removed:
        return None
    words: list[object] = ["--own", folder.name]
    if card := import_record.read_card_key(folder):
        words = [card, *import_record.read_calls(folder)[-1].list_arguments()]
    words += [word for video in removed for word in ("--remove", video)]
    reason = f"its sources have changed since the import: {'; '.join(plan.describe())}"
    command = shell("vsodpipe", "import", *words, *catalogue.data_option(folder.parent))
    return Repair(reason, [command], removed)
