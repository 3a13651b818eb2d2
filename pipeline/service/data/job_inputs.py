"""What the server knows about the inputs of a job, so that a client finds the files to send.

An update reads the masks, maps and tables that its dataset keeps. They come from the same metadata
as in a local run.
"""

from pathlib import Path

from vsodpipe.arrays import get_array
from vsodpipe.datasets import card
from vsodpipe.datasets.discovery import search
from vsodpipe.datasets.importing import update
from vsodpipe.datasets.importing.import_types import ImportSettings
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.io import archive
from vsodpipe.provenance.records import mask_choices, source_list
from vsodpipe.provenance.records.removed_videos import read_removed
from vsodpipe.provenance.records.segment_tables import read_tables
from vsodpipe.provenance.records.source_arguments import read_arguments
from vsodpipe.provenance.records.stored_maps import read_stored_maps
from vsodpipe.provenance.video_search import SilentReporter
from vsodpipe.service.data import stores
from vsodpipe.service.input_files import JobInputs, ServerVideo
from vsodpipe.service.jobs.ownership import is_target_new
from vsodpipe.service.jobs.requests import Request
from vsodpipe.service.server.settings import Settings
from vsodpipe.service.targets import list_sources, name_target


def describe_inputs(request: Request, settings: Settings) -> JobInputs:
    """Return the inputs of a `pack` or `import`. Raises VsodpipeError as the job would."""
    values = request.values
    inputs = JobInputs(
        masks=values.get("masks"),
        classes=values.get("class", []),
        maps=values.get("map", []),
        segments=[values["segments"]] if "segments" in values else [],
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
            force="force" in values,
        )
        kept = update.inherit_settings(given, target, sources, SilentReporter())
        inputs.masks, inputs.classes, inputs.maps = kept.masks, [*kept.classes], [*kept.maps]
    elif stores.locate_metadata(target).is_file():
        _add_kept_by_store(inputs, target, sources)
        if not (values.get("force") or inputs.segments):  # a recording may have further rows
            removed = read_removed(stores.open_store(target).attributes)
            inputs.removed = [v.url for v in removed if str(settings.inputs) in v.url]
    labels = [inputs.masks or "", *inputs.maps]
    own_sources = [name for name in sources if not Path(name).is_relative_to(settings.inputs)]
    if own_sources and any(str(settings.inputs) in label for label in labels):
        inputs.videos = _list_videos(own_sources, settings)
    return inputs


def _add_kept_by_store(inputs: JobInputs, store: Path, sources: list[str]) -> None:
    url, attributes = str(store), stores.open_store(store).attributes
    choice = mask_choices.inherit_choice(
        mask_choices.read_choices(url, attributes),
        sources,
        inputs.masks,
        None,
        MaskReading(classes=tuple(inputs.classes)),
        read_arguments(url, attributes),
    )
    tables = read_tables(url, attributes)
    table_masks = next((table.masks for table in reversed(tables) if table.masks), None)
    kept_masks = mask_choices.NO_MASKS if choice.ignores_nearby else choice.pattern or table_masks
    inputs.masks = inputs.masks or kept_masks
    inputs.classes = list(choice.reading.classes)
    inputs.segments = inputs.segments or [table.file for table in tables]
    for array, stored_map in read_stored_maps(attributes).items():
        inputs.maps += [f"{get_array(array).key}={folder}" for folder in stored_map.folders]
    inputs.is_decoded = stores.is_decoded(store)
    if inputs.is_decoded:
        for video in source_list.load_videos(url):
            if any(
                mask_choices.contains(source, video.url) or source == video.pattern
                for source in sources
            ):
                inputs.stored_masks += stores.list_label_files(video.labels)


def _list_videos(names: list[str], settings: Settings) -> list[ServerVideo]:
    with archive.unpack_temporarily():
        videos = search.discover_videos(names, settings.data, SilentReporter()).videos
    return [ServerVideo(name=v.name, frames=[f.img.stem for f in v.frames]) for v in videos]
