"""The plans of `vsodpipe.write_store`, whose videos are arrays or another store of such arrays."""

from dataclasses import replace
from pathlib import PurePath
from typing import Any

from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.errors import UsageError, counted
from vsodpipe.pack import plan
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.plan import ChosenSettings, PackPlan, settings_to_dict
from vsodpipe.pack.planner import review
from vsodpipe.pack.planner.command import PackCommand, Target
from vsodpipe.pack.planner.engine import attach_engine
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.memory.recorder import Recorder
from vsodpipe.pack.sources.memory.source import (
    MemorySource,
    load_memory_videos,
    locate_chunks,
    make_two_flows_error,
)
from vsodpipe.pack.transaction import destination
from vsodpipe.provenance.records.store_record import (
    MemorySettings,
    parse_settings,
)
from vsodpipe.provenance.records.stored_maps import read_stored_maps
from vsodpipe.redaction import redact
from vsodpipe.runtime.cluster import check_scheduler
from vsodpipe.store.reader import Store


def plan_arrays(command: PackCommand, recorder: Recorder) -> PackPlan:
    """Return the plan that writes the videos of `recorder` to the store `options.out`."""
    options, given = command.options, recorder.given
    target = Target.inspect(str(options.out))
    destination.check_name(target.url, options.container)
    stored = target.settings if isinstance(target.settings, MemorySettings) else None
    dataset, split = _name_dataset(command, target)
    if options.cluster and not options.dry_run and given.has_iterators:
        check_scheduler(options.cluster)

    def choose_settings(is_given: bool) -> tuple[PackOptions, str, ChosenSettings, MemorySettings]:
        with_engine, origin = command.choose_engine(None if is_given else stored, target.url)
        has_engine = with_engine.engine is not None
        chosen = command.choose_decode_settings(target, has_engine or is_given)
        settings = MemorySettings(
            **chosen.values, engine={} if has_engine else None, has_given_flow=is_given
        )
        review.check_settings(command, settings, target)
        return with_engine, origin, chosen, settings

    # The user passes the flow under the key `flow`, or an engine computes it.
    asks_for_engine = options.engine is not None or options.needs_engine
    if asks_for_engine and not given.is_iterator and (name := given.find_given_flow()):
        raise make_two_flows_error(name)
    if stored is not None and not options.force:
        is_given = stored.has_given_flow  # `MemorySource` later refuses a video that does not fit
    elif asks_for_engine:
        is_given = False
    else:
        if given.is_iterator:  # only the first video tells, so check all else before it is drawn
            *_, settings = choose_settings(not (options.stride or (stored and stored.stride)))
            review.check_before_recording(options, target, dataset, settings)
            recorder.check_folder()
        is_given = given.find_given_flow() is not None
    options, engine_origin, chosen, settings = choose_settings(is_given)
    has_engine = options.engine is not None
    has_flow = has_engine or is_given

    def open_arrays() -> PackSource[Any]:
        source = MemorySource(
            dataset=dataset,
            split=split,
            videos=given.mapping,
            settings=settings,
            skip_bad=options.skip_bad,
        )
        source = attach_engine(source, options, command.reporter)
        if given.has_iterators and options.dry_run:
            source = replace(source, videos=given.sample_videos(options.skip_bad))
        elif given.has_iterators:
            review.check_before_recording(options, target, dataset, source.settings)
            if not given.is_iterator:
                review.check_removal(options, target, given.names)
            is_update = stored is not None and not options.force
            store = Store(target.url, allow_damage=True) if is_update else None
            source = recorder.record_videos(source, store)
        if not (list(source.videos.keys()) or source.scanned or options.remove):
            raise UsageError("videos: expected at least one video, got none.")
        return source

    flow_origin = f"computed by {options.engine} ({engine_origin})" if has_engine else "as given"
    count = "an iterator" if given.is_iterator else counted(len(given.names), "video")
    return PackPlan(
        source=f"the arrays of {count}",
        url=target.url,
        settings=chosen,
        flow=flow_origin if has_flow else "",
        open_source=open_arrays,
        remove=options.remove,
        is_engine_new=has_engine
        and not target.has_flow
        and (options.dry_run or not given.has_iterators),
    )


def plan_addition(command: PackCommand, store: Store) -> PackPlan:
    """Return the plan that copies the videos of `store`, such as one that was set aside."""
    options = command.options
    settings = parse_settings(store.metadata, store.url)
    if not isinstance(settings, MemorySettings) or read_stored_maps(store.metadata):
        raise UsageError(
            f"videos: {store.url} was not made by write_store alone. Join stores in a manifest."
        )
    if options.changes_settings or options.engine_arguments or options.dry_run:
        raise UsageError("videos: a store is added as it is. Leave out the other arguments.")
    target = Target.inspect(str(options.out))
    destination.check_name(target.url, settings.container)
    dataset, split = _name_dataset(command, target)
    table = store.read_attribute_table()
    videos = {
        video.name: replace(
            video,
            stored_masks=None,
            chunks=locate_chunks(store, video.name),
            attributes={name: column.get(video.name) for name, column in table.columns.items()}
            or None,
        )
        for video in load_memory_videos(store)
    }
    chosen = ChosenSettings()
    chosen.override(plan.SOURCE, settings_to_dict(settings))
    source = MemorySource(
        dataset=dataset, split=split, videos={}, settings=settings, scanned=videos
    )
    return PackPlan(
        source=store.url,
        url=target.url,
        settings=chosen,
        flow="copied" if store.metadata["flow"] else "",
        open_source=lambda: source,
        remove=options.remove,
    )


def _name_dataset(command: PackCommand, target: Target) -> tuple[str, str | None]:
    """Return the dataset and the split of a store that is named after its file."""
    dataset = clean_name(PurePath(redact(target.url)).stem)
    return dataset, catalogue.get_group_and_split(card.load_cards(command.root), dataset)[1]
