"""The plan for `vsodpipe.write_store`, whose videos are arrays of a Python program.

The flow is either *given* by the user under the key `flow`, or computed by an engine.
"""

from pathlib import PurePath
from typing import Any

from vsodpipe.datasets import card, catalogue
from vsodpipe.errors import UsageError, counted
from vsodpipe.io.text import make_name_key
from vsodpipe.pack import plan
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner.context import PlanContext, inspect_target
from vsodpipe.pack.planner.engine import attach_engine, choose_engine
from vsodpipe.pack.planner.inherit import check_settings, choose_decode_settings
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.decoded.naming import clean_name
from vsodpipe.pack.sources.memory.columns import Videos, is_mapping
from vsodpipe.pack.sources.memory.scan import collect_columns
from vsodpipe.pack.sources.memory.source import MemorySource, make_two_flows_error
from vsodpipe.pack.transaction import destination
from vsodpipe.provenance.records.store_record import MemorySettings
from vsodpipe.redaction import redact
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import check_video_count


def plan_arrays(context: PlanContext, videos: Videos) -> PackPlan:
    """Return the plan that writes `videos` (name -> key -> frames) to the store `options.out`.

    Raises UsageError for invalid names, and for options that contradict the given flow.
    """
    options = context.options
    names = _list_names(videos)
    if not names and not options.remove:
        raise UsageError("videos: expected at least one video, got none.")
    target = inspect_target(str(options.out))
    destination.check_name(target.url, options.container)
    stored_settings = target.settings if isinstance(target.settings, MemorySettings) else None

    has_given_flow = bool(names) and "flow" in collect_columns(videos, names[0])
    if has_given_flow and (options.engine is not None or options.needs_engine):
        raise make_two_flows_error(names[0])
    if stored_settings is not None and not options.force:
        # The existing store decides. `MemorySource` later refuses a video that does not fit.
        has_given_flow = stored_settings.has_given_flow
    options, engine_origin = choose_engine(
        context, None if has_given_flow else stored_settings, target.url
    )
    has_engine = options.engine is not None
    has_flow = has_engine or has_given_flow

    settings = choose_decode_settings(context, target, has_flow)
    memory_settings = MemorySettings(
        **plan.strip_origins(settings),
        engine={} if has_engine else None,  # `attach_engine` fills in the fingerprint
        has_given_flow=has_given_flow,
    )
    check_settings(context, memory_settings)
    if has_given_flow and memory_settings.stride:
        raise UsageError(
            "stride: the given flow would lead to frames that are left out. Pass only the frames "
            "to keep, with the flow between them, and stride=1."
        )
    dataset = clean_name(PurePath(redact(target.url)).stem)

    def open_source() -> PackSource[Any]:
        _, split_name = catalogue.get_group_and_split(card.load_cards(context.root), dataset)
        source = MemorySource(
            dataset=dataset,
            split=split_name,
            videos=videos,
            settings=memory_settings,
            skip_bad=options.skip_bad,
        )
        return attach_engine(source, options, context.reporter) if has_engine else source

    flow_origin = f"computed by {options.engine} ({engine_origin})" if has_engine else "as given"
    no_flow = "the store gets no flow. Pass the key flow, or an engine such as engine='dis'."
    return PackPlan(
        source=f"the arrays of {counted(len(names), 'video')}",
        url=target.url,
        settings=settings,
        flow=flow_origin if has_flow else "",
        open_source=open_source,
        remove=options.remove,
        warnings=[] if has_flow else [no_flow],
        is_engine_new=has_engine and not target.has_flow,
    )


def open_stored_arrays(store: Store, settings: MemorySettings) -> MemorySource:
    """Return a source without videos, with which `pack --remove` updates a store of arrays."""
    split = store.attributes.get("split")
    return MemorySource(dataset=store.dataset, split=split, videos={}, settings=settings)


def _list_names(videos: Videos) -> list[str]:
    """Return the names of the videos. Raises UsageError for a name that a store cannot have."""
    if not is_mapping(videos):
        raise UsageError(
            "videos: expected a mapping, as in {'cat': {'img': frames}}, got "
            f"{type(videos).__name__}."
        )
    names = list(videos.keys())
    check_video_count(len(names))
    seen = set()
    for name in names:
        cleaned = clean_name(str(name))
        if not isinstance(name, str) or cleaned != make_name_key(name):
            raise UsageError(f"video {name!r}: expected a file name as text, such as {cleaned!r}.")
        if cleaned in seen:
            raise UsageError(f"video {name!r}: is given twice, in two Unicode forms. Rename one.")
        seen.add(cleaned)
    return names
