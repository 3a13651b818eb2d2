"""Creating or updating a store from any source. `_update_store` lists the steps.

The journal, a hidden folder in the store, lets an interrupted job resume.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from functools import partial
from itertools import product
from pathlib import Path
from posixpath import dirname
from typing import Any

from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets import keeping
from vsodpipe.datasets.attributes import kept_tables
from vsodpipe.errors import DataError, VsodpipeError, counted, few
from vsodpipe.flows.compute.engine_errors import EngineError
from vsodpipe.flows.records.record import is_given
from vsodpipe.flows.still_frames import StillFrames
from vsodpipe.io import derived
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.features import feature_index
from vsodpipe.pack.maintenance import damage, ledger
from vsodpipe.pack.source import ListContext, Listing, PackVideo, Provenance
from vsodpipe.pack.sources.added_maps import add_maps
from vsodpipe.pack.sources.decoded.cut_rule import require_confirmed_cuts
from vsodpipe.pack.sources.old_sources import OldSources
from vsodpipe.pack.space_check import StoreContent, warn_of_full_disk
from vsodpipe.pack.transaction import commit, destination, user_arrays
from vsodpipe.pack.transaction import journal as journal_files
from vsodpipe.pack.transaction.destination import Destination
from vsodpipe.pack.transaction.journal import PackJournal
from vsodpipe.pack.writer import copy_notice, review
from vsodpipe.pack.writer.attribute_update import AttributeUpdate, plan_attributes
from vsodpipe.pack.writer.given_vectors import GivenVectors
from vsodpipe.pack.writer.layout import ShardChange, ShardLayout, StoredState, describe_stored
from vsodpipe.pack.writer.outgoing import copy_aside, list_outgoing, release_edited_files
from vsodpipe.pack.writer.outgoing_labels import list_dropped_labels, release_labels, report_labels
from vsodpipe.pack.writer.request import PackRequest, PackResult
from vsodpipe.pack.writer.shard_writer import ShardWriter, plan_task
from vsodpipe.pack.writer.turnover import Turnover
from vsodpipe.provenance.records import removed_videos, store_record
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.store_record import check_settings
from vsodpipe.redaction import redact
from vsodpipe.runtime.cluster import Cluster, split_tasks
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import optional_tables, pack_record, video_attributes, view
from vsodpipe.store.settings import Size, check_frame_count
from vsodpipe.store.updates import COMMIT
from vsodpipe.updates.confirmation import UnconfirmedError
from vsodpipe.updates.name_patterns import NamePatterns

MAX_SHARDS_PER_TASK = 4
"""Maximum shards that one task writes. A worker uploads one while it computes the next."""
MAX_CLIENT_FRAMES = 2_500_000
"""Frames up to which the client builds the tables of a store; for more, a worker does."""
MAX_ENGINE_FAILURES = 20
"""Videos on which the engine may fail while no shard is finished, before the job stops.

A failure that the store has recorded already does not count.
"""


def pack_store[V: PackVideo](
    request: PackRequest[V], cluster: Cluster, reporter: Reporter
) -> PackResult:
    """Create or update a store, so that it has the videos of its source.

    Only the missing frames are read, and an interrupted job continues.

    Raises:
        DataError: For a bad video, for a store with other settings unless `force`, for arrays that
            would be lost, and for a path that holds something other than a store.
        EngineError: If the flow engine fails on a video, unless `skip_bad`.
    """
    name = request.url.rstrip("/")
    settings = request.source.context.settings
    with destination.hold_destination(name, settings.container, reporter.say) as target:
        failed: dict[str, str] = {}
        fruitless_attempts = 0
        finished_notes: set[str] = set()
        known_reasons: set[str] | None = None
        while True:
            try:
                return _update_store(request, target, failed, cluster, reporter)
            except EngineError as error:
                # Without that video, the later frames move, so the shards are planned again.
                notes = journal_files.select_notes(target.output.list_files(journal_files.NOTES))
                if not request.skip_bad:
                    error.propose_skipping()
                    raise
                if known_reasons is None:
                    known_reasons = _read_skip_reasons(target)
                if not notes <= finished_notes:
                    fruitless_attempts = 0
                fruitless_attempts += redact(error.reason) not in known_reasons
                finished_notes = notes
                if fruitless_attempts == MAX_ENGINE_FAILURES or error.video in failed:
                    others = counted(len(failed), "other video")
                    error.args = (f"{error} It has failed on {others} too, so check the engine.",)
                    raise
                failed[error.video] = error.reason


def _read_skip_reasons(target: Destination) -> set[str]:
    """Return why the existing store has skipped videos. The reason of an engine names its video."""
    metadata = store_record.read_metadata(target.url) or {}
    return {redact(entry["reason"]) for entry in metadata.get("skipped", ())}


def _update_store[V: PackVideo](
    request: PackRequest[V],
    target: Destination,
    failed: Mapping[str, str],
    cluster: Cluster,
    reporter: Reporter,
) -> PackResult:
    """Do the work of `pack_store` in its locked `target`; `failed` is as in `ListContext`."""
    name = target.name
    settings = request.source.context.settings
    # Read the existing store, list the videos that it is to have, and assign them to shards.
    update = _StoreUpdate(request, target, failed, cluster, reporter)
    metadata = update.metadata
    review.check_recorded_options(request, metadata, reporter)
    stored_videos, stored = update.load_stored()
    listing = update.list_videos(stored_videos, is_rebuilt=not stored.layout.videos)
    layout = ShardLayout(listing.videos, settings, stored.layout.capacities)
    with update.discard_scans_if_unconfirmed():
        turnover = Turnover(request, target.url, stored_videos, listing)
        if not listing.videos:  # all rows may have stayed behind
            turnover.require_confirmed(AttributeTable(), AttributeTable(), {}, (), reporter)
        review.check_not_empty(name, listing)
        given = update.source.collect_attributes(listing.videos, reporter)
        table = plan_attributes(
            request, target.url, metadata, given, turnover, layout.arrays, reporter
        )
        require_confirmed_cuts(name, metadata, layout, request.confirm)
        if request.check_masks is not None:
            request.check_masks(update.source, _select_relabelled(stored_videos, layout))
    check_frame_count(layout.offsets[-1])
    sources = OldSources(request, metadata)
    outgoing = list_outgoing(sources, stored_videos, layout)
    planned_names = {video.name for video in layout.videos}
    removed = [video.name for video in outgoing if video.name not in planned_names]
    if not request.is_disposable:
        review.check_lost_arrays(request, metadata, stored_videos, layout, outgoing, reporter)
        user_arrays.check_rows_stay(name, target.output, metadata, stored_videos, layout)

    # At a URL, listing all shards takes many requests; so do it only if no video has changed.
    stored = update.find_damage(stored, compare_sizes=listing.is_stored or target.output.is_local)
    has_all_arrays = layout.arrays == stored.layout.arrays  # older stores lack object IDs
    needs_repair = stored.damage.shards or optional_tables.is_from_earlier_version(metadata)
    has_frames = listing.is_stored and has_all_arrays and not needs_repair
    is_up_to_date = has_frames and table.is_stored
    changes = [] if has_frames else stored.plan_changes(layout)
    if is_up_to_date:
        update.remove_leftovers(layout)
    elif has_frames and target.is_hdf5:
        metadata = update.replace_hdf5_attributes(layout, table)
    else:
        if not has_frames:
            ledger.check_not_being_read(name)
        copy_notice.report_copies(name, metadata, stored, layout, changes, reporter)
        dropped_labels = []
        if not request.is_disposable:
            dropped_labels = list_dropped_labels(sources, stored_videos, layout, outgoing)
        copies = update.describe_copies(stored_videos, listing) if listing.copied else stored
        provenance = update.describe_source(listing, copies)
        if _has_unchecked_vectors(request, provenance):
            GivenVectors(update.source, layout, stored).check(name, reporter)
        with update.commit_afterwards(layout, provenance, stored, changes, table) as journal:
            update.write_shards(journal, layout, copies, changes)
            write_copy = partial(pack_store, cluster=cluster, reporter=reporter)
            set_aside = partial(copy_aside, name, write_copy)
            keeping.release_videos(name, outgoing, set_aside, reporter)
            aside_labels = release_labels(sources, dropped_labels, reporter)
            release_edited_files(sources, stored, reporter)
        if aside_labels is not None:
            report_labels(sources, aside_labels, reporter)
        metadata = store_record.read_metadata(target.url) or {}

    kept_tables.report_changes(name, table.old, table.new, reporter)
    update.source.report_videos(layout.videos, reporter)
    old = {video.name: video.hash_arrays(settings) for video in stored.layout.videos}
    new = {video.name: video.hash_arrays(settings) for video in layout.videos}
    new_count = sum(new[video]["img"] != old.get(video, {}).get("img") for video in new)
    return PackResult(
        name,
        metadata,
        layout,
        listing,
        new_count,
        removed,
        is_up_to_date,
        update.still_frames,
        added=[video for video in new if video not in old],
        changed=[video for video in new if old.get(video, new[video]) != new[video]],
    )


def _select_relabelled[V: PackVideo](stored_videos: Sequence[V], layout: ShardLayout[V]) -> list[V]:
    """Return the videos of `layout` whose frames and masks the store does not have yet."""

    def hash_pair(video: V) -> tuple[str, str | None]:
        hashes = video.hash_arrays(layout.settings)
        return hashes["img"], hashes.get("gt")

    stored_pairs = set(map(hash_pair, stored_videos))
    return [video for video in layout.videos if hash_pair(video) not in stored_pairs]


def _has_unchecked_vectors[V: PackVideo](request: PackRequest[V], provenance: Provenance) -> bool:
    """Return whether a user gives vectors to this store, and not to a dataset or store before."""
    record = provenance.vectors or {}
    is_from_files = "made_from" in record or "store" in record
    is_copied = store_record.COPY_OF in provenance.record.made and not request.maps
    return is_given(record) and not (is_from_files or is_copied)


class _StoreUpdate[V: PackVideo]:
    """One update of a locked store. The constructor finishes an interrupted commit."""

    def __init__(
        self,
        request: PackRequest[V],
        target: Destination,
        failed: Mapping[str, str],
        cluster: Cluster,
        reporter: Reporter,
    ) -> None:
        self._request = request
        self._settings = request.source.context.settings
        self._target = target
        self._failed = failed
        self._cluster = cluster
        self._reporter = reporter
        self.still_frames = StillFrames()
        self._journal = PackJournal(target.output)
        self._files = self._journal.list_files()
        if COMMIT in self._files:
            commit.finish_commit(PackJournal(destination.claim_store(target.output)))
            self._files = self._journal.list_files()
        if request.is_disposable:  # other stores were repaired while they were planned
            damage.restore_metadata(target.output, reporter.say)
        self.metadata = self._read_metadata()
        self.source = add_maps(
            request.source,
            request.maps,
            request.arguments,
            request.dropped_keys,
            target.name,
            self.metadata,
            reporter,
        )

    def _read_metadata(self) -> dict[str, Any]:
        """Return the metadata of the store; empty if it is new, or has lost it."""
        target = self._target
        try:
            return target.read_metadata(self._files)
        except DataError:
            if not target.has_store_tables():
                raise
        problem = f"{target.name}: its zarr.json is corrupt, so its videos and settings are unknown"
        if not (self._request.force or self._request.is_disposable):
            raise DataError(f"{problem}. Name all of them, and add --force to pack them again.")
        self._reporter.warn(f"{problem}. It gets only those of this command.")
        return {}

    def load_stored(self) -> tuple[list[V], StoredState[V]]:
        """Return the videos of the existing store, and the state that the update builds on.

        With `force`, the state is empty, since only absent videos are copied.
        """
        name = self._target.name
        url = self._target.url
        metadata = self.metadata
        empty_state: StoredState[V] = describe_stored(url, metadata, [], self._settings)
        if not metadata:
            return [], empty_state
        if not self._request.force:
            check_settings(name, metadata, self.source.dataset, self._settings)
        videos: list[V] = []
        try:
            videos = self.source.load_stored(url, metadata)
            if not self._request.force:
                return videos, describe_stored(url, metadata, videos, self._settings)
        except DataError:
            if not self._request.force:
                if not self.source.is_cheap:
                    raise
                self._reporter.say(f"{name}: recreating it, because it is damaged.")
        return videos, empty_state

    def list_videos(self, stored_videos: Sequence[V], is_rebuilt: bool) -> Listing[V]:
        removal = NamePatterns(self._request.remove)
        stored_names = store_record.list_stored_names(self.metadata)
        removed = self._read_removed()
        # A pattern counts as used if it matches a stored video, or one that it has removed before.
        for name in (*stored_names, *(video.name for video in removed)):
            removal.matches(name)
        context = ListContext(
            metadata=self.metadata,
            stored=stored_videos,
            is_rebuilt=is_rebuilt,
            can_copy=is_rebuilt and bool(stored_videos) and self._has_stored_settings(),
            is_removed=removal.matches,
            # The store of a training has to have all videos of its dataset.
            removed_earlier=set() if self._request.is_disposable else removed,
            is_forced=self._request.force,
            confirmed=self._request.confirm,
            failed=self._failed,
            journal=self._journal,
            files=self._files,
            cluster=self._cluster,
            reporter=self._reporter,
        )
        listing = self.source.list_videos(context)
        removal.check_used(self._target.name, stored_names)
        return replace(listing, is_stored=listing.is_stored and set(listing.removed) == removed)

    def _has_stored_settings(self) -> bool:
        try:
            check_settings(self._target.name, self.metadata, self.source.dataset, self._settings)
        except DataError:
            return False
        return True

    def describe_copies(self, stored_videos: list[V], listing: Listing[V]) -> StoredState[V]:
        """Return the state from which a rebuilt store copies the videos that it cannot read."""
        state = describe_stored(self._target.url, self.metadata, stored_videos, self._settings)
        return replace(state, copied=listing.copied)

    def _read_removed(self) -> set[RemovedVideo]:
        """Return the videos that earlier commands have removed, with their current paths."""
        locate = Relocator(self._target.name).locate
        videos = removed_videos.read_removed(self.metadata)
        return {video.relocate(locate) for video in videos}

    @contextmanager
    def discard_scans_if_unconfirmed(self) -> Iterator[None]:
        """Leave the store exactly as it was if the block stops for `--confirm`."""
        try:
            yield
        except UnconfirmedError:
            if not any(map(journal_files.is_journal_file, self._files)):
                self._journal.discard()
            raise

    def find_damage(self, stored: StoredState[V], compare_sizes: bool) -> StoredState[V]:
        """Return `stored` with its damaged shards marked, and tell the user about them.

        This verifies the shards that `store --check` has reported; with `compare_sizes`, also those
        whose files are missing or have a wrong size.
        """
        if not stored.shards:
            return stored
        wrong_size_files = set()
        if compare_sizes:
            sizes = self._target.output.measure_files()
            wrong_size_files = damage.find_wrong_sizes(self.metadata, stored.layout, sizes)
        if wrong_size_files and not self._target.is_hdf5:
            restored = damage.restore_empty_frames(self._target.output, self._reporter.say)
            wrong_size_files.difference_update(restored)
        suspects = self._journal.load_damaged() if journal_files.DAMAGED in self._files else set()
        faults = damage.verify_shards(stored.url, stored.layout, wrong_size_files, suspects)
        if faults.shards:
            sources = f" from the sources of {few(list(faults.videos))}" if faults.videos else ""
            shards = counted(len(faults.shards), "damaged shard")
            self._reporter.say(f"{self._target.name}: rebuilding {shards}{sources}.")
        return replace(stored, damage=faults)

    def remove_leftovers(self, layout: ShardLayout[V]) -> None:
        """Delete the journal and empty folders, unless they have the work of another command."""
        own_keys = {shard.key for shard in layout.shards}
        notes = journal_files.select_notes(self._files)
        other_notes = [note for note in notes if journal_files.read_shard_key(note) not in own_keys]
        if self._failed:  # the journal is that of this job's earlier attempt
            commit.abandon_work(self._claim_store(), self.metadata)
        elif other_notes:
            self._reporter.say(
                f"note: {self._target.name} keeps the work of an interrupted pack "
                f"({self._journal.describe_notes(other_notes)}). Repeat that command to finish it."
            )
        elif journal_files.ORDER in self._files:
            return  # that command has scanned its videos
        elif any(map(journal_files.is_journal_file, self._files)):
            commit.abandon_work(self._claim_store(), self.metadata)
        elif not self._target.is_hdf5 and self._target.output.is_local:
            with suppress(OSError):
                self._journal.discard()

    def describe_source(self, listing: Listing[V], stored: StoredState[V]) -> Provenance:
        """Return what the store records of its source, and say which inputs have changed."""
        provenance = self.source.describe(listing)
        details = dict(provenance.record.made)
        details.pop(removed_videos.RECORD_KEY, None)
        if listing.removed:
            details[removed_videos.RECORD_KEY] = list(map(asdict, sorted(listing.removed)))
        provenance = replace(provenance, record=replace(provenance.record, made=details))
        if "gt" in stored.layout.arrays and not self.metadata.get("keeps_soft_masks"):
            # Masks are copied from an older store, which may have lost their grey levels.
            provenance = replace(provenance, keeps_soft_masks=False)
        if stored.layout.videos and self._request.is_disposable:  # `pack` has its own summary
            inputs = pack_record.read_record(self.metadata).inputs
            if changed := derived.list_changed_keys(inputs, provenance.record.inputs):
                self._reporter.say(
                    f"{self._target.name}: updating it, because the input has changed: "
                    f"{few(changed)}."
                )
        return provenance

    def write_shards(
        self,
        journal: PackJournal,
        layout: ShardLayout[V],
        stored: StoredState[V],
        changes: Sequence[ShardChange],
    ) -> None:
        """Write those of the `changes` that no interrupted job has finished."""
        change_by_note = {journal.locate_note(change.key): change for change in changes}
        finished_notes = journal_files.select_notes(journal.output.list_files(journal_files.NOTES))
        # A note marks a shard as finished. The shards of an abandoned plan will be overwritten.
        outdated = sorted(finished_notes - change_by_note.keys())
        if outdated and not self._failed:
            self._reporter.warn(
                f"{self._target.name}: discards {counted(len(outdated), 'finished shard')} of an "
                f"interrupted pack ({journal.describe_notes(outdated)}), whose videos or settings "
                "were not those of this one."
            )
        journal.output.remove(outdated)
        missing = [change for note, change in change_by_note.items() if note not in finished_notes]
        tasks = [plan_task(self.source, layout, stored, change) for change in missing]
        frame_counts: dict[str, Counter[Size]] = defaultdict(Counter)
        for change in missing:
            for array, span in product(change.arrays, change.shard.spans):
                frame_counts[array][layout.videos[span.video].size] += span.stop - span.start
        content = StoreContent(self._settings, frame_counts)
        warn_of_full_disk(self._target.name, content, self._reporter)
        if self._request.announce is not None:
            self._request.announce(tasks, layout)
        has_workers = self._cluster.has_workers
        # Within a batch, a shard is encoded while the one before it is written and synced.
        batches = split_tasks(tasks, MAX_SHARDS_PER_TASK) if has_workers else [tasks]
        writer = ShardWriter(journal, self.source.context, has_workers)
        total = layout.offsets[-1]
        finished_frames = total - sum(change.shard.frames for change in missing)
        title = f"pack {self.source.dataset}"
        with self._reporter.task(title, total, "frame", finished_frames) as counter:
            # Workers must be able to read this file, so a local store has to be shared with them.
            owner = f"{journal.output.url}/{journal_files.OWNER}"
            for still_frames in self._cluster.map_unordered(
                writer, batches, advance=counter.advance, list_files=lambda _: [owner]
            ):
                self.still_frames.add(still_frames)

    @contextmanager
    def commit_afterwards(
        self,
        layout: ShardLayout[V],
        provenance: Provenance,
        stored: StoredState[V],
        changes: Sequence[ShardChange],
        table: AttributeUpdate,
    ) -> Iterator[PackJournal]:
        """Claim the store, and commit the shards that the block writes, unless it fails."""
        output = self._target.output
        nodes = feature_index.read_nodes(output)
        feature_arrays = feature_index.select_feature_arrays(nodes)
        user_nodes = user_arrays.select_user_nodes(output, nodes, self.metadata)
        entries, arrays = table.encode([video.name for video in layout.videos])
        if not self._target.is_hdf5:
            paths = [*video_attributes.list_paths(entries), *map(dirname, provenance.files)]
            user_arrays.check_names_free(self._target.name, output, self.metadata, layout, paths)
        is_resumed = any(map(journal_files.is_journal_file, self._files))
        journal = self._claim_store()
        try:
            yield journal
            self.source.check_unchanged(self._target.name)
        except DataError:
            if self.source.is_cheap:  # no flow was computed, so the shards are not worth keeping
                with suppress(VsodpipeError, OSError):
                    is_zarr = self._settings.container == "zarr"
                    commit.abandon_work(journal, self.metadata if is_zarr else {})
            raise
        pending_commit = commit.Commit(
            journal,
            layout,
            provenance,
            stored,
            changes,
            is_resumed,
            self.metadata,
            user_nodes,
            entries,
            arrays,
        )
        if layout.offsets[-1] > MAX_CLIENT_FRAMES:
            list(self._cluster.map_unordered(commit.commit_store, [pending_commit]))
        else:
            commit.commit_store(pending_commit)
        view.forget_stores()  # other times leave the fingerprint as it is
        feature_index.register_kept_arrays(output, feature_arrays)
        store = OutputFolder(self._target.name)
        feature_index.report_dropped_arrays(store, feature_arrays, self._reporter)

    def replace_hdf5_attributes(
        self, layout: ShardLayout[V], table: AttributeUpdate
    ) -> dict[str, Any]:
        """Change only the attributes of the videos of an HDF5 store; return its new root."""
        entries, arrays = table.encode([video.name for video in layout.videos])
        file = Path(self._target.url)
        commit.commit_hdf5_attributes(self._claim_store(), file, self.metadata, entries, arrays)
        view.forget_stores()
        return store_record.read_metadata(self._target.url) or {}

    def _claim_store(self) -> PackJournal:
        """Take ownership of the store, and return a journal that stops writing if that is lost.

        Raises VsodpipeError if another job has changed the store since this job read it.
        """
        journal = PackJournal(destination.claim_store(self._target.output))
        if "://" in self._target.url:  # a URL has no lock, so another job may have written there
            commit.finish_commit(journal)
            if (store_record.read_metadata(self._target.url) or {}) != self.metadata:
                raise VsodpipeError(
                    f"{self._target.name}: another process has packed it meanwhile. Run again."
                )
        return journal
