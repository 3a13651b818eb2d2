"""What `added_maps` does differently for `--map flow`, `flow_backward` and `occlusion`.

Given flow replaces that of the source, fills both the vectors and the flow images, and has to be
complete. `datasets.given_flow` has the rules that `import` and `write_store` share.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

from vsodpipe.arrays import Array, get_array
from vsodpipe.datasets import given_flow
from vsodpipe.datasets.discovery.found import FileSet
from vsodpipe.datasets.naming import frame_names
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.flows import shot_ends
from vsodpipe.pack.source import PackSource, PackVideo, Provenance
from vsodpipe.pack.sources.dataset.file_source import FileSource
from vsodpipe.pack.writer.rows import ReadContext
from vsodpipe.provenance.records.store_record import describe_given_flow
from vsodpipe.provenance.records.stored_maps import StoredMap
from vsodpipe.resolve.store_inputs import read_given_flow
from vsodpipe.store.settings import PackSettings


def drop_replaced(stored: Mapping[str, StoredMap], context: ReadContext) -> dict[str, StoredMap]:
    """Return the maps of a store, without the flow that its new engine or settings rule out."""
    dropped: Sequence[str] = ()
    if context.get_engine is not None:
        dropped = given_flow.KEYS
    elif context.settings.flow == "picture":
        dropped = ("flow_backward",)
    return {name: entry for name, entry in stored.items() if get_array(name).key not in dropped}


def hide_own_flow(source: PackSource[Any]) -> PackSource[Any]:
    """Return `source` without the flow of its dataset or store."""
    return replace(source, with_flow=False) if isinstance(source, FileSource) else source


def choose_array(of_files: Array, settings: PackSettings) -> Array:
    """Return the first array that a store fills from files of vectors or of flow images."""
    if of_files.name == "flow_backward":
        if settings.flow == "picture":
            raise UsageError("--map flow_backward: is stored as vectors. Use --flow both.")
        return of_files
    if not of_files.is_vectors and settings.flow != "picture":
        raise UsageError(
            "--map flow: has images, and no vectors. Name these, or use --flow images."
        )
    return get_array(settings.flow_arrays[0])


def require_all_videos(key: str, videos_without: Sequence[str]) -> None:
    if videos_without:
        raise DataError(
            f"--map {key}: has no files of {few(videos_without)}. Add them, name their place with "
            f"--map {key}=FOLDER, or leave these videos out with --remove."
        )


def complete_files(
    key: str, video: PackVideo, paired: Mapping[str, Path], files: FileSet
) -> list[Path]:
    """Return the file of each stored frame. Raises DataError if the flow does not connect them."""
    names = video.list_names()
    numbers = frame_names.parse_frame_numbers(names).values()
    gaps = {position for position, (a, b) in enumerate(pairwise(numbers), 1) if b - a > 1}
    if gaps.difference(video.cuts or ()) and len(files.list_files()) > len(names):
        raise DataError(f"{video.name}: {given_flow.SKIPS_FRAMES}")
    return given_flow.complete_files(key, video.name, names, paired)


def classify_end(key: str, video: PackVideo, paths: Sequence[str | None]) -> int:
    """Return the status of the vectors that the end of a video has in `paths`; 0 without any.

    Of a flow image there, nothing is known.
    """
    files = [paths[n] or "" for n in shot_ends.list_end_frames(key, video.count, video.cuts or ())]
    if not (files and all(files) and given_flow.detect_format(Path(files[0]))):
        return 0
    return shot_ends.classify_supplied_end(*(read_given_flow(file, video.size) for file in files))


def describe(provenance: Provenance, arrays: Collection[str], settings: PackSettings) -> Provenance:
    """Return the metadata of a store whose `--map` fills these `arrays`."""
    vectors = describe_given_flow("raw") if "flow" in arrays else None
    flow = describe_given_flow("png") if "flow_picture" in arrays else vectors
    if flow is None:
        return provenance
    return replace(
        provenance,
        flow=flow,
        vectors=vectors,
        flow_error=settings.flow_error,
        is_colored_first=False,
    )
