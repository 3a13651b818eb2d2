"""Creating or updating a store from any source; see `pack_store`.

The steps are in `_StoreUpdate.run`: read the existing store, list the videos of the source, assign
their frames to shards, check that nothing is lost, write the missing shards, and commit. The
journal, a hidden folder in the store, lets an interrupted job resume.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Generic

from vsodpipe.datasets.removal import Removal
from vsodpipe.errors import DataError, UsageError, VsodpipeError, counted, few, shell
from vsodpipe.io import derived
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.features import feature_index
from vsodpipe.pack.maintenance import damage, ledger
from vsodpipe.pack.source import ListContext, Listing, V
from vsodpipe.pack.sources.added_maps import add_maps
from vsodpipe.pack.transaction import claim, commit, destination
from vsodpipe.pack.transaction import journal as journal_files
from vsodpipe.pack.transaction.destination import Destination
from vsodpipe.pack.transaction.journal import PackJournal
from vsodpipe.pack.writer import overwrite_check, stored_state
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.pack.writer.request import PackRequest, PackResult
from vsodpipe.pack.writer.shard_writer import ShardWriter
from vsodpipe.pack.writer.stored_state import StoredState
from vsodpipe.pack.writer.tasks import TaskPlanner, split_tasks
from vsodpipe.provenance.records import store_record
from vsodpipe.provenance.records.store_record import check_settings
from vsodpipe.runtime.cluster import Cluster
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.settings import check_frame_count, format_size
from vsodpipe.store.zarr_format import COMMIT

MAX_SHARDS_PER_TASK = 4
"""Maximum shards that one task writes. A worker uploads one while it computes the next."""
MAX_CLIENT_FRAMES = 2_500_000
"""Frames up to which the client builds the tables of a store; for more, a worker does."""


def pack_store(request: PackRequest[V], cluster: Cluster, reporter: Reporter) -> PackResult:
    """Create or update a store, so that it has the videos of its source.

    Only the missing frames are read, and an interrupted job continues.

    Raises:
        DataError: For a bad video, for a store with other settings unless `force`, for videos that
            would be lost, and for a path that holds something other than a store.
    """
    container = request.source.context.settings.container
    with destination.hold_destination(request.url.rstrip("/"), container, reporter.say) as target:
        return _StoreUpdate(request, target, cluster, reporter).run()


class _StoreUpdate(Generic[V]):
    """One update of a locked store. The constructor finishes an interrupted commit."""

    def __init__(
        self, request: PackRequest[V], target: Destination, cluster: Cluster, reporter: Reporter
    ) -> None:
        self._request = request
        self._settings = request.source.context.settings
        self._target = target
        self._cluster = cluster
        self._reporter = reporter
        self._journal = PackJournal(target.output)
        self._files = self._journal.list_files()
        if COMMIT in self._files:
            commit.finish_commit(PackJournal(claim.claim_store(target.output)))
            self._files = self._journal.list_files()
        if request.is_disposable:  # other stores were repaired while they were planned
            damage.restore_metadata(target.output, reporter.say)
        self._attributes = self._read_attributes()
        self._source = add_maps(
            request.source, request.maps, target.name, self._attributes, reporter
        )
        self._removal = Removal(request.remove)

    def run(self) -> PackResult:
        """Bring the store up to date with its source."""
        stored_videos, stored = self._load_stored()
        stored_names = overwrite_check.list_stored_names(self._attributes)
        removed = [name for name in stored_names if self._removal.is_removed(name)]
        listing = self._list_videos(stored_videos, is_rebuilt=not stored.layout.videos)
        self._removal.check_used(self._target.name, stored_names)
        layout = self._lay_out(listing, stored)

        remaining_names = sorted(set(stored_names) - set(removed))
        dropped = overwrite_check.find_dropped(remaining_names, stored_videos, layout)
        if not self._request.is_disposable:
            self._check_nothing_is_lost(dropped, stored_videos, stored, layout)
        removed += dropped

        # At a URL, listing all shards takes many requests; so do it only if no video has changed.
        compare_sizes = listing.is_stored or self._target.output.is_local
        stored = self._find_damage(stored, compare_sizes)
        has_all_arrays = layout.arrays == stored.layout.arrays  # older stores lack object IDs
        is_up_to_date = listing.is_stored and has_all_arrays and not stored.damage.shards
        if is_up_to_date:
            attributes = self._attributes
            self._remove_leftovers()
        else:
            ledger.check_not_being_read(self._target.name)
            if self._request.remove:
                self._report_rewrite(removed, stored, layout)
            attributes = self._write_and_commit(listing, layout, stored)

        old_videos = {(v.name, v.hash_arrays(self._settings)["img"]) for v in stored.layout.videos}
        new_videos = {(v.name, v.hash_arrays(self._settings)["img"]) for v in layout.videos}
        new_count = len(new_videos - old_videos)
        path = self._target.name
        self._source.report_videos(layout.videos, self._reporter)
        return PackResult(path, attributes, layout, listing, new_count, removed, is_up_to_date)

    def _remove_leftovers(self) -> None:
        """Delete the journal, shards and empty folders that an interrupted job has left."""
        if any(map(journal_files.is_journal_file, self._files)):
            commit.abandon_work(self._claim_store(), self._attributes)
        elif not self._target.is_hdf5 and self._target.output.is_local:
            with suppress(OSError):
                self._journal.discard()

    def _read_attributes(self) -> dict[str, Any]:
        """Return the attributes of the store; empty if it is new, or has lost them."""
        target = self._target
        try:
            return target.read_attributes(self._files)
        except DataError:
            if not target.has_store_tables():
                raise
        problem = f"{target.name}: its zarr.json is corrupt, so its videos and settings are unknown"
        if not (self._request.force or self._request.is_disposable):
            raise DataError(f"{problem}. Name all of them, and add --force to pack them again.")
        self._reporter.warn(f"{problem}. It gets only those of this command.")
        return {}

    def _report_rewrite(
        self, removed: Sequence[str], stored: StoredState[V], layout: ShardLayout[V]
    ) -> None:
        """Say how much `--remove` copies, if that is more than the rest of one shard."""
        names = {video.name for video in stored.layout.videos}
        shards = [shard for shard in layout.shards if shard.key not in stored.shards]
        spans = (span for shard in shards for span in shard.spans)
        frames = sum(s.stop - s.start for s in spans if layout.videos[s.video].name in names)
        if removed and frames and len(shards) > 1:
            self._reporter.say(
                overwrite_check.describe_rewrite(
                    self._target.name, self._attributes, removed, frames
                )
            )

    def _load_stored(self) -> tuple[list[V], StoredState[V]]:
        """Return the videos of the existing store, and the state that the update builds on.

        With `force`, the state is empty, and the videos only serve to check what would be lost.
        """
        name = self._target.name
        url = self._target.url
        attributes = self._attributes
        empty_state: StoredState[V] = stored_state.describe_stored(
            url, attributes, [], self._settings
        )
        if not attributes:
            return [], empty_state
        if not self._request.force:
            check_settings(name, attributes, self._source.dataset, self._settings)
        videos: list[V] = []
        try:
            videos = self._source.load_stored(url)
            if not self._request.force:
                return videos, stored_state.describe_stored(url, attributes, videos, self._settings)
        except DataError:
            if not self._request.force:
                if not self._source.is_cheap:
                    raise
                self._reporter.say(f"{name}: recreating it, because it is damaged.")
        return videos, empty_state

    def _find_damage(self, stored: StoredState[V], compare_sizes: bool) -> StoredState[V]:
        """Return `stored` with its damaged shards marked, and tell the user about them.

        This verifies the shards that `store --check` has reported; with `compare_sizes`, also those
        whose files are missing or have a wrong size.
        """
        if not stored.shards:
            return stored
        wrong_size_files = set()
        if compare_sizes:
            sizes = self._target.output.measure_files()
            wrong_size_files = damage.find_wrong_sizes(self._attributes, stored.layout, sizes)
        suspects = self._journal.load_damaged() if journal_files.DAMAGED in self._files else set()
        faults = damage.verify_shards(stored.url, stored.layout, wrong_size_files, suspects)
        if faults.shards:
            sources = f" from the sources of {few(list(faults.videos))}" if faults.videos else ""
            shards = counted(len(faults.shards), "damaged shard")
            self._reporter.say(f"{self._target.name}: rebuilding {shards}{sources}.")
        return replace(stored, damage=faults)

    def _claim_store(self) -> PackJournal:
        """Take ownership of the store, and return a journal that stops writing if that is lost.

        Raises VsodpipeError if another job has changed the store since this job read it.
        """
        journal = PackJournal(claim.claim_store(self._target.output))
        if "://" in self._target.url:  # a URL has no lock, so another job may have written there
            commit.finish_commit(journal)
            if (store_record.read_attributes(self._target.url) or {}) != self._attributes:
                raise VsodpipeError(
                    f"{self._target.name}: another process has packed it meanwhile. Run again."
                )
        return journal

    def _list_videos(self, stored_videos: Sequence[V], is_rebuilt: bool) -> Listing[V]:
        context = ListContext(
            attributes=self._attributes,
            stored=stored_videos,
            is_rebuilt=is_rebuilt,
            is_removed=self._removal.is_removed,
            journal=self._journal,
            files=self._files,
            cluster=self._cluster,
            reporter=self._reporter,
        )
        return self._source.list_videos(context)

    def _lay_out(self, listing: Listing[V], stored: StoredState[V]) -> ShardLayout[V]:
        """Assign the frames to shards. Raises if there are no videos, or too many frames."""
        if not listing.videos:
            name = self._target.name
            if listing.skipped:
                count = counted(len(listing.skipped), "video")
                raise DataError(f"none of {count} can be packed: {listing.skipped[0].reason}")
            raise UsageError(f"{name}: would have no videos left. Delete the store instead.")
        layout = ShardLayout(listing.videos, self._settings, stored.layout.capacities)
        check_frame_count(layout.offsets[-1])
        return layout

    def _check_nothing_is_lost(
        self,
        dropped: list[str],
        stored_videos: list[V],
        stored: StoredState[V],
        layout: ShardLayout[V],
    ) -> None:
        """Raise DataError if the update would delete the only copy of a video or an array.

        `dropped` names the stored videos that `layout` lacks, except those of `--remove`.
        """
        request = self._request
        if dropped:
            dataset = str(self._attributes.get("dataset"))
            # The videos of another dataset count as recoverable only with `--force`.
            root = request.root if request.force or dataset == self._source.dataset else None
            overwrite_check.check_recoverable(self._target.name, dropped, dataset, root)
        if request.force:
            self._check_forced_losses(stored_videos, layout)
        else:
            overwrite_check.check_arrays(self._target.name, stored.layout, layout)

    def _check_forced_losses(self, stored_videos: list[V], layout: ShardLayout[V]) -> None:
        """Warn of the arrays that `--force` drops.

        Raises DataError instead if the settings change too: the user has then given `--force` for
        the new settings, and has not agreed to the loss.
        """
        lost_arrays = overwrite_check.find_lost_arrays(self._attributes, stored_videos, layout)
        if not lost_arrays:
            return
        name = self._target.name
        settings = self._settings
        lost_content = f"all its {' and '.join(lost_arrays)}, whose files are gone"
        try:
            check_settings(name, self._attributes, self._source.dataset, settings)
        except DataError:
            options = ("--size", format_size(settings.size), "--compression", settings.compression)
            copy_command = shell("vsodpipe", "pack", name, *options, "--out", "NEW.zarr")
            raise DataError(
                f"{name}: would lose {lost_content}. Restore them, or give the new settings to a "
                f"copy of the store: {copy_command}"
            ) from None
        self._reporter.warn(f"{name}: loses {lost_content}.")

    def _write_and_commit(
        self, listing: Listing[V], layout: ShardLayout[V], stored: StoredState[V]
    ) -> dict[str, Any]:
        """Write the missing shards and commit them; return the new attributes."""
        output = self._target.output
        provenance = self._source.describe(listing)
        if "gt" in stored.layout.arrays and not self._attributes.get("keeps_soft_masks"):
            # Masks are copied from an older store, which may have lost their grey levels.
            provenance = replace(provenance, keeps_soft_masks=False)
        if stored.layout.videos:
            inputs = self._attributes["packed_from"]["inputs"]
            if changed := derived.list_changed_keys(inputs, provenance.record.inputs):
                self._reporter.say(
                    f"{self._target.name}: updating it, because the input has changed: "
                    f"{few(changed)}."
                )
        feature_arrays = feature_index.read_array_metadata(output)
        is_resumed = any(map(journal_files.is_journal_file, self._files))
        journal = self._claim_store()
        try:
            self._write_shards(journal, layout, stored)
            self._source.check_unchanged(self._target.name)
        except DataError:
            if self._source.is_cheap:  # no flow was computed, so the shards are not worth keeping
                with suppress(VsodpipeError, OSError):
                    is_zarr = self._settings.container == "zarr"
                    commit.abandon_work(journal, self._attributes if is_zarr else {})
            raise
        pending_commit = commit.Commit(journal, layout, provenance, stored, is_resumed)
        if layout.offsets[-1] > MAX_CLIENT_FRAMES:
            list(self._cluster.map_unordered(commit.commit_store, [pending_commit]))
        else:
            commit.commit_store(pending_commit)
        feature_index.register_kept_arrays(output, feature_arrays)
        store = OutputFolder(self._target.name)
        feature_index.report_dropped_arrays(store, feature_arrays, self._reporter)
        return store_record.read_attributes(self._target.url) or {}

    def _write_shards(
        self, journal: PackJournal, layout: ShardLayout[V], stored: StoredState[V]
    ) -> None:
        """Write the shards that neither the store nor an interrupted job has."""
        shard_by_note = {
            journal.locate_note(s.key): s for s in layout.shards if s.key not in stored.shards
        }
        finished_notes = set(journal.output.list_files(journal_files.NOTES))
        # A note marks a shard as finished. The shards of an abandoned plan will be overwritten.
        if outdated := sorted(finished_notes - shard_by_note.keys()):
            journal.output.remove(outdated)
        planner = TaskPlanner(self._source, layout, stored)
        missing = [shard for note, shard in shard_by_note.items() if note not in finished_notes]
        tasks = [planner.plan_task(shard) for shard in missing]
        if self._request.announce is not None:
            self._request.announce(tasks, layout)
        has_workers = self._cluster.has_workers
        # Within a batch, a shard is encoded while the one before it is written and synced.
        batches = split_tasks(tasks, MAX_SHARDS_PER_TASK) if has_workers else [tasks]
        writer = ShardWriter(journal, self._source.context, layout.arrays, has_workers)
        total = layout.offsets[-1]
        finished_frames = total - sum(shard.frames for shard in missing)
        title = f"pack {self._source.dataset}"
        with self._reporter.task(title, total, "frame", finished_frames) as counter:
            # Workers must be able to read this file, so a local store has to be shared with them.
            owner = f"{journal.output.url}/{claim.OWNER}"
            for _ in self._cluster.map_unordered(
                writer, batches, advance=counter.advance, list_files=lambda _: [owner]
            ):
                pass
