"""From the options of `vsodpipe pack` to its requests: a source, its settings and a place.

A store keeps the kind of source that it was made from, and the settings that are not given.
"""

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import fields, replace
from functools import partial
from pathlib import Path, PurePath, PurePosixPath
from typing import Any, Literal

from vsodpipe import flows
from vsodpipe.datasets import card, catalogue
from vsodpipe.errors import DataError, UsageError, counted, few
from vsodpipe.flows import job as flow_job
from vsodpipe.flows import workers
from vsodpipe.flows.engine_options import EngineOptions
from vsodpipe.manifest.schema import MANIFEST_SUFFIXES, Source, Split
from vsodpipe.models.recipe import Stage
from vsodpipe.pack import destination, for_stage
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.rows import ReadContext
from vsodpipe.pack.settings import PackSettings, parse_settings, parse_size
from vsodpipe.pack.sources import dataset_flow, listing, mask_search, naming
from vsodpipe.pack.sources.files import FileSource, find_vectors
from vsodpipe.pack.sources.labels import MaskSettings
from vsodpipe.pack.sources.listing import ListedVideo
from vsodpipe.pack.sources.remainder import RemainderSource
from vsodpipe.pack.sources.videos import DecodedSource
from vsodpipe.pack.write import PackRequest
from vsodpipe.redaction import redact
from vsodpipe.resolve import names
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import hdf5_format, schema
from vsodpipe.store.reader import Store


def plan_requests(
    options: PackOptions, stage: Stage | None, reporter: Reporter
) -> list[PackRequest[Any]]:
    """Return a request for each store to write. Flow files that a dataset lacks are computed."""
    if options.size is not None:
        parse_size(options.size)
    if options.remove and not options.more and options.out is None:
        if (store := _find_store(options)) is not None:
            return [_request_removal(options, store)]
    if _is_decoded(options, stage, reporter):
        requests = [_request_videos(options, stage, reporter)]
    else:
        requests = _request_files(options, stage, reporter)
    if options.flow_error is not None:
        for request in requests:
            _check_flow_error(request.source.context.settings)
    return requests


def _check_flow_error(settings: PackSettings) -> None:
    """Raise UsageError unless a store with these settings has vectors for `--flow-error`."""
    if settings.compression != "video":
        raise UsageError("--flow-error is for --compression video. Add that, or remove it.")
    if not settings.has_vectors:
        raise UsageError(
            "--flow-error: the store gets no flow vectors. Add --engine, such as dis or "
            "raft_large, and --flow vectors; or remove --flow-error."
        )


def _find_store(options: PackOptions) -> Store | None:
    """Open the store that is named instead of a source, if there is one that can be written."""
    if options.name.lower().endswith(".zip") or listing.is_video_argument(options.name):
        return None
    return names.find_store(options.name, options.data)


def _read_settings(url: str) -> PackSettings | None:
    """Return the settings of the store at `url`; None if there is none, or a corrupt one."""
    with suppress(DataError):
        return parse_settings(destination.read_attributes(url) or {}, url)
    return None


def _is_decoded(options: PackOptions, stage: Stage | None, reporter: Reporter) -> bool:
    """Return whether videos are decoded. If a dataset's files serve, complete its flow files."""
    if not options.is_dataset:
        has_engine = options.engine is not None or options.needs_engine
        return options.needs_decoding or has_engine or listing.is_video_argument(options.name)
    if options.needs_decoding:
        return True
    stored = None
    if not options.force and options.container == "zarr":
        usual = f"{catalogue.data_root(options.data)}/{options.name}.zarr"
        stored = _read_settings(options.out or usual)
    is_stored_decoded = stored is not None and stored.source == "videos"
    if options.engine is None:
        if stored is not None and is_stored_decoded:
            is_for_stage = stage is None or _serves_stage(stored, stage)
            return is_for_stage and not dataset_flow.has_other_flow(options, stored.engine)
        return options.needs_engine
    if is_stored_decoded:
        return True
    flow = _choose_settings(options, stage, stored, "files").flow
    completion = dataset_flow.plan_completion(options, flow, reporter)
    if completion is None:
        return True
    if completion.videos:
        reporter.say(
            f"note: the flow files of {options.name} lack {counted(completion.videos, 'video')}; "
            "the missing flow will be written beside them"
        )
    if options.dry_run:
        return completion.videos > 0  # there are no files yet to measure
    for job in completion.jobs:
        flow_job.run(job, reporter)
    return False


def _serves_stage(stored: PackSettings, stage: Stage) -> bool:
    wanted = for_stage.choose_options(stage.data)
    # flow images can be rendered from vectors
    return stored.size == wanted.size and (wanted.flow == "picture" or stored.flow != "picture")


def _choose_settings(
    options: PackOptions,
    stage: Stage | None,
    stored: PackSettings | None,
    source: Literal["files", "videos"],
    files: tuple[Split, str] | None = None,
) -> PackSettings:
    """Return the settings that are given, else those of the store, else the defaults.

    `files` are a dataset and its root, which may have flow vectors.
    """
    if stored is None or stored.source != source:
        is_computed = source == "videos" and options.engine is not None
        # the engine computes the vectors anyway
        settings = PackSettings(source=source, flow="both" if is_computed else "picture")
    else:
        settings = stored
    changes: dict[str, Any] = {"container": options.container}
    if stage is not None and not (settings is stored and _serves_stage(settings, stage)):
        wanted = for_stage.choose_options(stage.data)
        changes |= {"size": wanted.size, "flow": wanted.flow}
    if options.size is not None:
        changes["size"] = parse_size(options.size)
    if options.stride is not None or options.fps is not None:
        changes |= {"stride": None if options.stride == 1 else options.stride, "fps": options.fps}
    for key in ("compression", "occlusion"):
        if value := getattr(options, key):
            changes[key] = value
    if options.flow_error is not None:
        changes["flow_error"] = options.flow_error
    if options.stored_flow is not None:
        changes["flow"] = options.stored_flow
    elif options.compression == "video" and settings.compression != "video":
        if options.engine is not None or (files is not None and _has_vectors(*files)):
            changes["flow"] = "raw"  # flow images are rendered from them
    return replace(settings, **changes)


def _has_vectors(split: Split, root: str) -> bool:
    """Return whether all videos of a dataset have the vectors that its flow images show."""
    try:
        return schema.is_same_flow(split.flow, find_vectors(split, root).record)
    except DataError:
        return False


def _request_removal(options: PackOptions, named: Store) -> PackRequest[Any]:
    """Return the request of `vsodpipe pack STORE --remove NAME`."""
    plain = PackOptions(
        options.name, remove=options.remove, cluster=options.cluster, data=options.data
    )
    if replace(options, more=(), container="zarr") != plain:
        raise UsageError(
            f"{options.name}: is a store, from which --remove only removes videos. Leave out the "
            "other options, or name the videos to pack and the store with --out."
        )
    store = Store(named.url)  # with the name of its dataset, not of its file
    context = ReadContext(parse_settings(store.attributes, store.url))
    if context.settings.source == "files":
        return PackRequest(RemainderSource(store, context), store.url, remove=options.remove)
    split = store.attributes.get("split")
    source = DecodedSource(dataset=store.dataset, split=split, videos=(), context=context)
    return PackRequest(source, store.url, remove=options.remove)


def _request_files(
    options: PackOptions, stage: Stage | None, reporter: Reporter
) -> list[PackRequest[Any]]:
    """Return a request for each dataset of a manifest."""
    if options.device != "auto" and options.engine is None and stage is None:
        raise _make_device_error()
    whole = names.open_source(options.name, reporter, data=options.data, masks_as=options.masks_as)
    splits = whole.manifest.datasets
    if stage is not None:
        splits = for_stage.select_training_splits(splits)
    for flag, value in (("--out", options.out), ("--remove", options.remove)):
        if value and len(splits) > 1:
            raise UsageError(
                f"{flag}: {options.name} has {len(splits)} datasets. Pack them one by one."
            )
    is_disposable = stage is not None and options.out is None
    requests: list[PackRequest[Any]] = []
    for split in splits:
        source = whole.of(split)
        url = _choose_target(options, source, split, stage)
        destination.check_name(url, options.container)
        if source.store is not None and os.path.realpath(url) == os.path.realpath(source.store[0]):
            raise UsageError(f"{url}: is the store to read from. Name another one with --out.")
        stored = None if options.force else _read_settings(url)
        settings = _choose_settings(options, stage, stored, "files", (split, source.root))
        files = FileSource(split, source.root, settings, options.skip_bad)
        root = None if "://" in source.root else Path(source.root)
        requests.append(PackRequest(files, url, options.force, options.remove, root, is_disposable))
    return requests


def _choose_target(options: PackOptions, source: Source, split: Split, stage: Stage | None) -> str:
    """Return the path or URL of the store of a dataset."""
    if options.out is not None:
        return options.out.rstrip("/")
    # a selection of frames must not take the place of its dataset's store
    name = f"{split.dataset}.{source.manifest.name}" if split.selections else split.dataset
    if options.container == "hdf5":
        return f"{for_stage.locate_stores(source)}/{name}.h5"
    if stage is None and source.store is not None:
        raise UsageError(f"{source.file}: is a store already. Name the new one with --out.")
    if stage is None:
        return f"{source.root}/{name}.zarr"
    settings = _choose_settings(options, stage, None, "files", (split, source.root))
    return for_stage.choose_target(source, split, stage.data, settings)


def _request_videos(
    options: PackOptions, stage: Stage | None, reporter: Reporter
) -> PackRequest[Any]:
    """Return the request that decodes videos and computes their flow, without files in between."""
    _check_video_options(options)
    root = catalogue.data_root(options.data)
    videos = listing.find_sources(options.names, root, reporter)
    is_dataset = options.is_dataset
    url = (options.out or f"{root}/{_name_store(options, videos, is_dataset)}.zarr").rstrip("/")
    dataset = options.name if is_dataset else naming.clean_name(PurePosixPath(url).stem)
    stored = None if options.force else _read_settings(url)
    if stage is not None and options.out is None and stored is not None:
        if stored.source != "videos" or not _serves_stage(stored, stage):
            url = for_stage.name_decoded_store(url, stage.data)
            stored = _read_settings(url)
    is_official = is_dataset and card.find_card(dataset, root) is not None
    source = DecodedSource(
        dataset=dataset,
        split=catalogue.group_in(card.load_cards(root), dataset)[1],
        videos=mask_search.attach_masks(videos, options.masks, root, reporter),
        context=_create_context(options, stage, stored, url, reporter),
        masks=MaskSettings(options.masks_as, is_official),
        keep_unlisted=not is_dataset,
        skip_bad=options.skip_bad,
        default_url=url if options.out is None and not is_dataset else None,
    )
    return PackRequest(source, url, options.force, options.remove, root)


def _check_video_options(options: PackOptions) -> None:
    for name in options.names:
        if name.endswith(MANIFEST_SUFFIXES) and not listing.is_video_argument(name):
            raise UsageError(f"{name}: a manifest is packed as it is. Name its dataset instead.")
    if options.container != "zarr" or (options.out or "").endswith(hdf5_format.SUFFIXES):
        raise UsageError("videos are packed into zarr stores only. Use --out NAME.zarr.")
    if options.stride is not None and options.fps is not None:
        raise UsageError("--stride and --fps both select frames. Remove one.")


def _make_device_error() -> UsageError:
    return UsageError("--device is for --engine or --for. Add one, or remove --device.")


def _name_store(options: PackOptions, videos: Sequence[ListedVideo], is_dataset: bool) -> str:
    """Return the name of the dataset, the archive, list or only video, or else of their folder."""
    if is_dataset:
        return options.name
    if not options.more and not any(sign in options.name for sign in "*?["):
        name = redact(options.name).rstrip("/")
        return naming.clean_name(Path(name if "://" in name else os.path.abspath(name)).stem)
    folders = [PurePath(redact(source.url)).parent.parts for source in videos]
    shared = os.path.commonprefix([min(folders), max(folders)])
    return naming.clean_name(shared[-1] if len(shared) > 1 else "videos")


def _create_context(
    options: PackOptions,
    stage: Stage | None,
    stored: PackSettings | None,
    url: str,
    reporter: Reporter,
) -> ReadContext:
    """Return the settings for decoded videos, and a function that gives each worker its engine."""
    if stored is not None and stored.engine is not None:
        options = _inherit_engine(options, stored.engine, url)
    settings = _choose_settings(options, stage, stored, "videos")
    if options.engine is None:
        if options.needs_engine:
            raise UsageError(
                "these options are about flow. Add --engine, such as dis or raft_large."
            )
        if options.device != "auto" and stage is None:
            raise _make_device_error()
        reporter.warn("the store gets no flow. Add --engine, such as dis or raft_large.")
        return ReadContext(settings)
    engine, spec = options.create_engine(reporter)
    fingerprint = dict(engine.fingerprint)
    settings = replace(settings, engine=fingerprint)
    if spec is None:
        return ReadContext(settings, lambda: engine)
    return ReadContext(settings, partial(workers.require_engine, spec, fingerprint))


def _inherit_engine(options: PackOptions, fingerprint: Any, url: str) -> PackOptions:
    """Return `options` with the store's engine and its options, as far as they are not given.

    Raises UsageError if that takes a file, which only the user can name.
    """
    name = fingerprint.get("engine")
    if options.engine not in (None, name):
        return options
    values = {f.name: fingerprint[f.name] for f in fields(EngineOptions) if f.name in fingerprint}
    needed = ["--engine FILE.py"] if name not in flows.names() else []
    is_published = re.fullmatch("[A-Z0-9_]*", str(values.get("weights", "")))  # as C_T_V2
    if not is_published and options.weights is None:
        needed.append("--weights FILE")
    if needed:
        raise UsageError(f"{url}: its flow is of {name}, from a file. Add {few(needed)}.")
    return replace(options, **{**values, **options.engine_arguments})
