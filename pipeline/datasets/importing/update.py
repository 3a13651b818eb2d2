"""Update an imported dataset: keep the settings of its earlier imports, and remove videos."""

import os
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing import data_folder, source_record
from vsodpipe.datasets.importing.data_folder import ImportCall, ImportSettings
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.removal import Removal
from vsodpipe.errors import UsageError, few, shell
from vsodpipe.io.files import remove_atomically
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Reporter

Settings = TypeVar("Settings", bound=ImportSettings)


def inherit_settings(
    settings: Settings, folder: Path, places: Sequence[str], reporter: Reporter
) -> Settings:
    """Return `settings` with those of the dataset in `folder` that are not given, and say which.

    The stride holds for all videos. Masks, maps and `--damaged` belong to the `places` that they
    were given with, and `--class`, `--masks-as` and `--unlabelled` to their masks. `--force` starts
    anew.
    """
    if settings.force or not data_folder.is_imported(folder):
        return settings
    calls = data_folder.read_calls(folder)
    repeated = [call for call in calls if call.has_sources(places)]
    # Sources that are gone are no fault: the dataset keeps what it has of them.
    masks = next((call.masks for call in reversed(repeated) if call.masks), None)
    masks = masks if settings.masks is None and masks and source_record.exists(masks) else None
    maps = {_get_map_key(text): text for call in repeated for text in call.maps}
    given = set(map(_get_map_key, settings.maps or ()))
    same_masks = [call for call in calls if _has_masks(call, settings.masks or masks, repeated)]
    reading = same_masks[-1] if same_masks else ImportCall()
    stride = data_folder.read_stride(folder) if settings.stride is None else None
    kept = ImportCall(
        masks=masks,
        classes=() if settings.classes else reading.classes,
        masks_as=None if settings.masks_as else reading.masks_as,
        unlabelled=None if settings.unlabelled else reading.unlabelled,
        stride=None if stride == 1 else stride,
        damaged=not settings.damaged and any(call.damaged for call in repeated),
        maps=tuple(
            text
            for key, text in maps.items()
            if key not in given and source_record.exists(text.partition("=")[2])
        ),
    )
    if words := kept.list_arguments():
        reporter.say(f"note: {folder} keeps {shell(*words)}; --force starts anew")
    return replace(
        settings,
        masks=Path(masks) if masks else settings.masks,
        classes=settings.classes or kept.classes,
        masks_as=settings.masks_as or kept.masks_as,
        unlabelled=settings.unlabelled or kept.unlabelled,
        stride=settings.stride or kept.stride,
        damaged=settings.damaged or kept.damaged,
        maps=(*kept.maps, *(settings.maps or ())),
    )


def _get_map_key(text: str) -> str:
    return text.partition("=")[0].partition(":")[0]


def _has_masks(call: ImportCall, masks: Path | str | None, repeated: Sequence[ImportCall]) -> bool:
    """Return whether `call` has read `masks`; None stands for those beside the same videos."""
    if masks is None or call.masks is None:
        return masks is None and call.masks is None and call in repeated
    return os.path.realpath(masks) == os.path.realpath(call.masks)


def list_videos(folder: Path) -> list[str]:
    """Return the names of the videos of an imported dataset."""
    return catalogue.video_names(folder, catalogue.LAYOUTS[0])


def choose_removed(folder: Path, patterns: Sequence[str], offered: Sequence[str]) -> list[str]:
    """Return the videos that `--remove` names: of the dataset, and of those `offered` to it.

    Raises UsageError for a pattern without a match, for a video that no import has written, and if
    none would be left.
    """
    present = list_videos(folder)
    calls = data_folder.read_calls(folder) if data_folder.is_imported(folder) else []
    names = list(dict.fromkeys([*present, *offered]))
    removal = Removal(patterns)
    removed = [name for name in names if removal.is_removed(make_name_key(name))]
    for name in (name for call in calls for name in call.removed):
        removal.is_removed(make_name_key(name))  # so that a command can be repeated
    removal.check_used(str(folder), names)
    if removed and len(removed) == len(names):
        raise UsageError(f"--remove: {folder} would have no videos. Delete the folder instead.")
    for name in removed:
        if name in present and not any(c.videos is None or name in c.videos for c in calls):
            raise UsageError(
                f"--remove {name}: was not imported, so {folder / name} may be its only copy. "
                "Move or delete that folder yourself."
            )
    return removed


def list_left_out(folder: Path, places: Sequence[str], offered: Collection[str]) -> list[str]:
    """Return the videos at `places` that an earlier command has removed from the dataset."""
    calls = (call for call in data_folder.read_calls(folder) if call.has_sources(places))
    return sorted({name for call in calls for name in call.removed if name in offered})


def remove_videos(folder: Path, names: Collection[str], reporter: Reporter) -> None:
    """Delete videos of an imported dataset with their flow, and forget their sources."""
    if present := [name for name in list_videos(folder) if name in names]:
        _delete_videos(folder, present)
        reporter.say(f"{folder}: removed {few(present)}")


def undo_videos(folder: Path, names: Sequence[str]) -> None:
    """Delete videos that were just imported, and the dataset if it has nothing else."""
    _delete_videos(folder, names, stay_out=False)
    if [path.name for path in folders.list_entries(folder)] == [data_folder.RECORD]:
        remove_atomically(folder)


def _delete_videos(folder: Path, present: Sequence[str], stay_out: bool = True) -> None:
    """Delete videos, also from the records. If they `stay_out`, further imports skip them."""
    for name in present:
        remove_atomically(folder / name)
    calls = []
    dropped = []
    for call in data_folder.read_calls(folder):
        own = [name for name in present if call.videos is None or name in call.videos]
        videos = call.videos and tuple(name for name in call.videos if name not in own)
        if own and videos == ():
            dropped += call.list_paths()
        else:
            removed = (*call.removed, *own) if stay_out else call.removed
            calls.append(replace(call, videos=videos, removed=removed))
    kept = [path for call in calls for path in call.list_paths()]
    source_record.forget_videos(folder, present, dropped, kept)
    data_folder.replace_calls(folder, calls)


def warn_of_differences(folder: Path, call: ImportCall, reporter: Reporter) -> None:
    """Warn if `call` leaves the dataset with videos that a fresh import would not have like this.

    These have left their source, or were imported with other settings.
    """
    new = set(call.videos or ())
    others = [name for name in list_videos(folder) if name not in new]
    calls = data_folder.read_calls(folder) if data_folder.is_imported(folder) else []
    known = (name for c in calls if c.has_sources(call.sources) for name in c.videos or ())
    if gone := sorted(set(known).intersection(others)):
        words = [word for name in gone for word in ("--remove", name)]
        data = catalogue.data_option(folder.parent)
        reporter.warn(
            f"{folder} keeps {few(gone)}, which its sources no longer have. To change that: "
            f"{shell('vsodpipe', 'import', '--own', folder.name, *words, *data)}"
        )
    stride = call.stride or 1
    strides = {name: c.stride or 1 for c in calls for name in c.videos or ()}
    if unlike := [name for name in others if strides.get(name, stride) != stride]:
        reporter.warn(
            f"{folder}: these videos have --stride {stride}, and {few(unlike)} another one. "
            "Import those again with this stride, or use two datasets."
        )
    has_masks = any(folders.list_images(folder / name / "GT") for name in new)
    chosen = {name: c.classes for c in calls for name in c.videos or ()}
    classes = sorted({label for name in others for label in chosen.get(name, ())})
    if classes and has_masks and not call.classes:
        reporter.warn(
            f"{folder}: earlier masks have only the class {few(classes)}, and these have all. To "
            "read them alike, add --class."
        )
