"""Before a command opens a store: finishing an interrupted update, and restoring its metadata."""

from collections.abc import Callable
from contextlib import suppress

from vsodpipe.errors import DataError
from vsodpipe.io import remote
from vsodpipe.pack.maintenance import damage
from vsodpipe.pack.transaction import commit, destination
from vsodpipe.pack.transaction.journal import PackJournal
from vsodpipe.store.spare_metadata import DamagedMetadataError
from vsodpipe.store.updates import COMMIT, UnfinishedUpdateError, refuse_unfinished


def open_after_finishing[T](open_stores: Callable[[], T], say: Callable[[str], None]) -> T:
    """Return `open_stores()`, after repairing any store that makes it fail.

    If it fails on an interrupted update or on damaged metadata, that store is repaired and the call
    is repeated. The error is raised if the same store fails again, or is at a read-only web URL.
    `say` prints what was repaired.
    """
    repaired_urls = set()
    while True:
        try:
            with refuse_unfinished():
                return open_stores()
        except (UnfinishedUpdateError, DamagedMetadataError) as error:
            if error.url in repaired_urls or remote.is_web_url(error.url):
                raise
            url = error.url
        with destination.hold_destination(url, "zarr", say) as target:
            if target.output.read(COMMIT) is not None:  # else its own job has finished it meanwhile
                commit.finish_commit(PackJournal(destination.claim_store(target.output)))
                say(f"{url}: finished its interrupted update.")
            damage.restore_metadata(target.output, say)
            with suppress(DataError):  # `open_stores` reports what is wrong beyond this
                damage.restore_empty_frames(target.output, say)
        repaired_urls.add(url)
