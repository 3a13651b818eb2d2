"""What the server knows about the inputs of a job, so that a client finds the files to send.

An update also reads the masks, maps and tables that earlier commands have named. A client of
`--server` has to send their present versions before the job starts. So this module calls those
steps of `pack` and `import` that choose them.
"""

import os
from functools import partial
from pathlib import Path
from typing import Any

from vsodpipe.arrays import get_array
from vsodpipe.datasets import card
from vsodpipe.datasets.discovery import search
from vsodpipe.datasets.importing import import_record, kept_settings, update
from vsodpipe.datasets.importing.import_types import ImportSettings
from vsodpipe.io import archive
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.planner import kept_segments
from vsodpipe.pack.planner.command import PackCommand, Target
from vsodpipe.pack.sources.decoded import recordings
from vsodpipe.provenance.records import attribute_sources, mask_choices, source_list
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.removed_videos import read_removed
from vsodpipe.provenance.records.segment_tables import read_tables
from vsodpipe.provenance.records.stored_maps import read_stored_maps
from vsodpipe.runtime.option_fields import NONE
from vsodpipe.runtime.progress import SilentReporter
from vsodpipe.service.data import stores
from vsodpipe.service.input_files import ClientFiles, JobInputs, ServerVideo
from vsodpipe.service.jobs.ownership import is_target_new
from vsodpipe.service.jobs.requests import Request
from vsodpipe.service.server.settings import Settings
from vsodpipe.service.targets import list_sources, name_target


def describe_inputs(
    request: Request, settings: Settings, client: ClientFiles | None = None
) -> JobInputs:
    """Return the inputs of a `pack` or `import`. Raises VsodpipeError as the job would."""
    values = request.values
    inputs = JobInputs(
        masks=values.get("masks"),
        classes=values.get("class", []),
        maps=values.get("map", []),
        segments=[values["segments"]] if "segments" in values else [],
        attributes=[] if values.get("attributes", NONE) == NONE else [values["attributes"]],
    )
    sources = list_sources(request.kind, values)
    name = name_target(request.kind, values)
    if name is None:
        known = card.load_cards(settings.data).get(values.get("name", ""))
        inputs.card = known.file.read_text() if known and known.file else None
        return inputs
    target = settings.data / name
    inputs.is_new = is_target_new(request, settings.data)
    if request.kind == "import":
        given = ImportSettings(
            masks=inputs.masks,
            classes=tuple(inputs.classes),
            maps=inputs.maps,
        )
        calls = import_record.read_calls(target) if import_record.is_imported(target) else []
        kept = kept_settings.inherit_settings(given, target, calls, sources, SilentReporter())
        inputs.masks, inputs.classes, inputs.maps = kept.masks, [*kept.classes], [*kept.maps]
        inputs.removed_names = update.list_left_out(target, sources)
        inputs.attributes += (table.file for table in import_record.read_tables(target))
    elif stores.locate_metadata(target).is_file():
        store = Target.inspect(str(target))
        _add_kept_inputs(inputs, values, store, settings, client or ClientFiles())
    labels = [inputs.masks or "", *inputs.maps]
    own_sources = [name for name in sources if not Path(name).is_relative_to(settings.inputs)]
    if own_sources and any(str(settings.inputs) in label for label in labels):
        inputs.videos = _list_videos(own_sources, settings)
    return inputs


def _add_kept_inputs(
    inputs: JobInputs,
    values: dict[str, Any],
    target: Target,
    settings: Settings,
    client: ClientFiles,
) -> None:
    """Add to `inputs` the tables, masks and maps that a store reads again without being told."""
    options = PackOptions(
        values["name"],
        values.get("more", ()),
        classes=tuple(inputs.classes),
        data=settings.data,
        **{key: values[key] for key in ("masks", "masks_as", "segments") if key in values},
    )
    command = PackCommand(options, None, SilentReporter())
    kept_tables = attribute_sources.read_sources(target.url, target.metadata).tables
    inputs.attributes += (table.file for table in kept_tables)
    inputs.is_decoded = stores.is_decoded(Path(target.url))
    videos = source_list.load_videos(target.url) if inputs.is_decoded else []
    locate = Relocator(target.url).locate_argument

    if target.has_segments:
        is_available = partial(_is_available, settings, client)
        tables = kept_segments.choose_tables(
            command, target, is_available, lambda _: client.lacks_video_column
        )
        command = tables.command
        inputs.segments = [table.file for table in tables.tables.values()]
        inputs.sources = list(tables.added)
        unread_urls = _list_unread_recordings(target, inputs.segments)
        videos = [video for video in videos if video.segment and video.url not in unread_urls]
        inputs.recording_keys = sorted(set(map(recordings.get_search_key, videos)))
    elif not (values.get("force") or inputs.segments):  # a recording may have further rows
        removed = [video.relocate(locate) for video in read_removed(target.metadata)]
        inputs.removed = [video.url for video in removed if str(settings.inputs) in video.url]

    choice = command.choose_masks(target, mask_choices.read_choices(target.url, target.metadata))
    masks = command.locate_masks(choice)
    inputs.masks = os.path.abspath(masks) if masks and masks != mask_choices.NO_MASKS else masks
    inputs.classes = list(choice.reading.classes)
    for array, stored_map in read_stored_maps(target.metadata).items():
        inputs.maps += [f"{get_array(array).key}={locate(path)}" for path in stored_map.folders]
    sources = command.options.names
    for video in videos:
        if any(mask_choices.contains(s, video.url) or s == video.pattern for s in sources):
            inputs.stored_masks += stores.list_label_files(video.labels)


def _is_available(settings: Settings, client: ClientFiles, path: str) -> bool:
    """Return whether the job will find a file, which the client may not have sent yet."""
    if client.folder and Path(path).is_relative_to(settings.inputs / client.folder):
        return path not in {str(settings.data / gone) for gone in client.gone}
    return kept_segments.is_available(path)


def _list_unread_recordings(target: Target, tables: list[str]) -> set[str]:
    """Return the recordings of a store whose segments are in none of the job's `tables`."""
    unread = (t for t in read_tables(target.url, target.metadata) if t.file not in tables)
    return {url for table in unread for url in table.recordings or ()}


def _list_videos(names: list[str], settings: Settings) -> list[ServerVideo]:
    with archive.unpack_temporarily():
        videos = search.discover_videos(names, settings.data, SilentReporter()).videos
    return [ServerVideo(name=v.name, frames=[f.img.stem for f in v.frames]) for v in videos]
