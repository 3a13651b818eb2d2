"""Checks of saliency maps against a folder of masks, for faults that frames would have shown."""

import re
from collections import defaultdict
from pathlib import Path

import numpy as np

from vsodpipe.datasets.discovery import advice, patterns
from vsodpipe.errors import DataError, few
from vsodpipe.io import images
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.score.match_maps import Folder

SAMPLED_FRAMES = 8
"""Frames whose masks and maps are compared by their grey levels."""
MAX_MASK_LEVELS = 16
"""Grey levels above which a mask has no labels, but is soft or anti-aliased."""
MAX_SOFT_SHARE = 0.2
"""Fraction of a mask's object that may be grey. Anti-aliased edges stay below it."""
_LAST_NUMBER = re.compile(r"\d+(?=\D*$)")

Series = tuple[Path, str]
"""What the maps of one video share: their folder, and their name without the number."""


def check_maps(folder: Folder, reporter: Reporter) -> None:
    """Raise DataError if the maps can be paired in two ways, or seem to be the masks."""
    first = folder.dataset.videos[0]
    are_stills = first.list_names() == [first.name]
    if not (patterns.is_pattern(folder.path) or are_stills):
        by_series = _group_maps(folder)
        series_of = {video: _name_series(file) for (video, _), file in folder.matched.files.items()}
        _refuse_unknown_start(folder, {v: by_series[series] for v, series in series_of.items()})
        unmatched = sorted(by_series.keys() - set(series_of.values()))
        if names := [stem or parent.name for parent, stem in unmatched]:
            reporter.warn(f"{folder.path}: no masks, so not in the scores: {few(names)}.")
    if not folder.dataset.split.chosen_reading.masks_as and _seem_swapped(folder):
        raise DataError(
            f"{folder.path} is binary, whereas {folder.dataset.source.file} is soft like saliency "
            "maps, so the two seem to be swapped. Pass the masks as --truth. If they really are "
            f"soft, add {spell_options(masks_as='white')}."
        )


def _name_series(file: Path) -> Series:
    stem = _LAST_NUMBER.sub("", file.stem).strip("_- ")
    return file.parent, stem


def _group_maps(folder: Folder) -> dict[Series, list[Path]]:
    """Return all maps, with or without a mask, by video."""
    by_series = defaultdict(list)
    extra = (folder.path / name for name in folder.matched.extra)
    for file in (*folder.matched.files.values(), *extra):
        by_series[_name_series(file)].append(file)
    return by_series


def _read_number(name: str) -> int:
    match = _LAST_NUMBER.search(name)
    return int(match[0]) if match else -1


def _refuse_unknown_start(folder: Folder, maps_by_video: dict[str, list[Path]]) -> None:
    """Raise DataError if all maps count from 1, and the masks may count from 0.

    A mask with the number of the last map proves that both count alike.
    """
    videos = [video for video in folder.dataset.videos if video.name in maps_by_video]
    for video in videos:
        numbers = sorted(_read_number(file.stem) for file in maps_by_video[video.name])
        counts_from_one = numbers == list(range(1, len(numbers) + 1))
        if not counts_from_one or _read_number(video.frames[-1].name) >= numbers[-1]:
            return
    if not videos:
        return
    files = [str(file) for maps in maps_by_video.values() for file in maps]
    template = advice.build_template(files, set(maps_by_video), str(folder.path))
    same, shifted = (
        advice.quote_pattern(template.format(template.guess_frame_column(), shift))
        for shift in (0, 1)
    )
    raise DataError(
        f"{folder.path}: the maps are numbered from 1, and the masks do not show where they count "
        f"from. If they count from 0, name the maps as {shifted}; if from 1, as {same}"
    )


def _seem_swapped(folder: Folder) -> bool:
    """Return whether a sample has only binary maps, and masks that are soft all over."""
    frames = {(v.name, frame.name): frame for v in folder.dataset.videos for frame in v.frames}
    grey = foreground = 0
    for title, file in images.sample_evenly([*folder.matched.files.items()], SAMPLED_FRAMES):
        if len(np.unique(images.read_map(file))) > 2:
            return False
        mask = folder.dataset.read_soft_mask(frames[title])
        if len(np.unique(mask)) > MAX_MASK_LEVELS:
            grey += int(np.count_nonzero((mask >= 16) & (mask < 240)))
        foreground += int(np.count_nonzero(mask >= 16))
    return grey > MAX_SOFT_SHARE * foreground
