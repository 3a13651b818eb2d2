"""Tell the videos for which an import has nothing to do, without opening a frame or a mask.

An import records for each video a hash of its sources, its options, and the files that the video
then has. While `hash_state` returns the same, the import would write the same again.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import filterfalse
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets import given_flow
from vsodpipe.datasets.discovery.found import FileSet
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.importing.dataset_plan import FoundSource, ImportPlan
from vsodpipe.io.files import is_leftover
from vsodpipe.updates.hashes import hash_texts
from vsodpipe.updates.plan import has_same_pixels
from vsodpipe.updates.record import MASKS


def find_unchanged(
    dataset: Path, sources: Mapping[str, FoundSource], import_plan: ImportPlan
) -> dict[str, str]:
    """Return name -> state, for those found videos that have their recorded state."""
    conventions = import_record.read_conventions(dataset).get(MASKS, {})
    states = {}
    for video in import_plan.recorded:
        name = video.name
        if not video.written or name not in sources or name in import_plan.plan.changed:
            continue
        source = before = sources[name]
        if source.entry.labels != video.labels and has_same_pixels(video, source.entry):
            labels = {**source.entry.labels, MASKS: video.labels[MASKS]}
            before = replace(source, entry=replace(source.entry, labels=labels))
        is_settled = name in conventions or not video.labels.get(MASKS)
        if is_settled and video.written == hash_state(dataset, name, before):
            states[name] = video.written if source is before else hash_state(dataset, name, source)
    return states


def hash_state(dataset: Path, name: str, source: FoundSource) -> str:
    """Return `VideoEntry.written`; empty for a video that every import has to read.

    Converted masks may change by their object IDs alone, and given flow is rendered afterwards.
    """
    entry, video, settings = source.entry, source.video, source.finding.command.settings
    if (video.masks and video.masks.origins) or not entry.labels.keys().isdisjoint(given_flow.KEYS):
        return ""
    options = [settings.reading_arguments, settings.unlabelled, settings.damaged]
    map_names = sorted(text.partition("=")[0] for text in settings.maps or ())
    given = [*options, settings.require_stride(), map_names, sorted(settings.dropped_keys)]
    labels = sorted(item for item in entry.labels.items() if item[1])
    found = [entry.content, entry.images, labels, *_name_sources(dataset, source)]
    # The ID of a named object depends on the objects of the other videos too.
    objects = {f"{f.object}={f.object_id}" for f in (video.masks or FileSet()).placed if f.object}
    return hash_texts([repr(given), repr(found), *objects, *_list_files(dataset / name)])


def _name_sources(dataset: Path, source: FoundSource) -> Iterator[str]:
    """Yield the paths and patterns of a video and its labels, wherever the project lies."""
    video = source.video
    maps = source.finding.map_files.values()
    label_sets = filter(None, [video.masks, *(files.get(video.name) for files in maps)])
    for path in filter(None, [source.entry.path, video.pattern, *(s.source for s in label_sets)]):
        # Windows has no relative path to another drive.
        is_on_drive = Path(path).drive == dataset.absolute().drive
        yield os.path.relpath(path, dataset) if is_on_drive else path
    for files in source.label_files.values():  # their folders and names may tell the objects
        yield from ("/".join(file.rsplit(os.sep, 2)[-2:]) for file in files)


def _list_files(video_dir: Path) -> Iterator[str]:
    """Yield the name and size of each file of a video, but for computed flow and leftovers."""
    for folder, _, names in os.walk(video_dir):
        if record_files.FLOW in names or is_leftover(os.path.basename(folder)):
            continue
        for name in filterfalse(is_leftover, names):
            with suppress(OSError):  # a broken link counts as missing
                size = os.path.getsize(os.path.join(folder, name))
                yield f"{os.path.basename(folder)}/{name} {size}"
