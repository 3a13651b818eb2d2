"""`store --check`: verifying the checksums of a store, and comparing it with its source files."""

from dataclasses import dataclass
from pathlib import Path

from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import remote
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack import damage
from vsodpipe.pack.journal import PackJournal
from vsodpipe.pack.sources.originals import Originals, SourceComparison
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store


@dataclass
class CheckResult(SourceComparison):
    """Result of a check."""

    chunks: int = 0
    """Frames checked in the store, over all arrays."""


def check_store(store: Store, root: Path, reporter: Reporter) -> tuple[CheckResult, str]:
    """Verify the checksums of all frames, and those of the source files on this machine.

    Returns the result, and the remedy if there are faults. `root` is the data root. Damaged shards
    are noted in the store, for the next `pack`.
    """
    result = CheckResult()
    originals = Originals(store, root, reporter)
    damaged: set[str] = set()
    with reporter.task(f"check {store.url}", len(store), "frame") as counter:
        for number in range(len(store.videos)):
            originals.compare_video(number, result)
            for index in range(store.offsets[number], store.offsets[number + 1]):
                for array in store.arrays:
                    try:
                        result.chunks += store.chunk(index, array) is not None
                    except DataError as error:
                        result.faults.append(str(error))
                        damaged.add(damage.name_shard_file(store, index, array))
                counter.advance()
    result.faults = list(dict.fromkeys(result.faults))  # the frames of a shard share its fault
    return result, _prepare_repair(store, damaged, reporter) if result.faults else ""


def _prepare_repair(store: Store, damaged: set[str], reporter: Reporter) -> str:
    """Note the `damaged` files in the store, and return the remedy for its faults."""
    if not damaged:
        return "Run its vsodpipe pack command again: it updates the store."
    if store.container == "zarr" and not remote.is_web_url(store.url):
        try:
            PackJournal(OutputFolder(store.url)).save_damaged(damaged)
            return (
                "Run its vsodpipe pack command again: it rebuilds the damaged shards. So does "
                "train, for a store of its own."
            )
        except VsodpipeError as error:
            reporter.warn(f"the damaged shards are not noted for pack: {error}")
    return "Copy it again, or re-pack it with --force."
