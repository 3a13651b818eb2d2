"""The settings that an import takes from the earlier ones, each of which is an `ImportCall`.

`list_commands` returns all that one `import --own` has to read.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import source_paths, user_maps
from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.importing.annotations.annotation_masks import LABEL_SUFFIXES
from vsodpipe.datasets.importing.import_record import ImportCall
from vsodpipe.datasets.importing.import_types import ImportCommand, ImportSettings
from vsodpipe.errors import shell
from vsodpipe.io.set_aside import FileKeeper
from vsodpipe.runtime.option_fields import NONE, collect_given, format_flags, inherit_options
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.arguments import follow_arguments, list_inner
from vsodpipe.updates.record import MASKS, is_vacated


def list_commands(
    folder: Path,
    sources: Sequence[str],
    settings: ImportSettings,
    reporter: Reporter,
    calls: Sequence[ImportCall],
) -> list[ImportCommand]:
    """Return the commands to carry out: without `sources`, the recorded `calls`.

    A changed `--class` applies to all videos that had the old one, so their commands are repeated.
    The first one for new videos is theirs alone, since a source may mix encodings. Without
    `--masks`, the commands follow that have given single videos other masks or maps.
    """
    if not sources:
        return list_recorded_commands(calls, settings)
    inherited = inherit_settings(settings, folder, calls, sources, reporter)
    command = ImportCommand(sources, inherited, settings)
    exceptions = [] if settings.masks else _list_exceptions(calls, sources)
    later = [repeated for call in exceptions if (repeated := _repeat_call(call, settings)).sources]
    earlier = next((call for call in reversed(calls) if call.contains(sources)), None)
    if not settings.classes or earlier is None or set(earlier.classes) == set(settings.classes):
        return [command, *later]
    new_class = ImportSettings(classes=settings.classes)
    others = [
        repeated
        for call in calls
        if not call.has_sources(sources) and call not in exceptions
        if call.reads_like(earlier) and _has_masks(folder, call)
        if _name_kind_of_masks(call.masks) == _name_kind_of_masks(earlier.masks)
        if (repeated := _repeat_call(call, new_class)).sources
    ]
    return [*others, command, *later]


def follow_videos(
    calls: Sequence[ImportCall], moves: Mapping[str, tuple[str, str]], sources: Sequence[str] = ()
) -> list[ImportCall]:
    """Return the `calls` as they would be if the videos had always had their new paths.

    New `sources` take over the call of the videos that have moved there.
    """
    followed = list(calls)
    moved = {name for name, (_, path) in moves.items() if not is_vacated(path)}
    others = set(moved)
    outer = []
    for position, is_inner in enumerate(list_inner([c.sources for c in calls]) if moves else ()):
        call = calls[position]
        own = {name: moves[name] for name in (*(call.videos or ()), *call.removed) if name in moves}
        if is_inner:
            names = follow_arguments(call.sources, dict(own.values()))
            followed[position] = replace(call, sources=tuple(names))
            others -= own.keys()
        elif own:
            outer.append((position, own))
    position = max((n for n, own in outer if others <= own.keys()), default=-1)
    if sources and moved and position >= 0 and not any(c.has_sources(sources) for c in followed):
        former = followed[position]
        staying = [former] if any(map(source_paths.has_match, former.sources)) else []
        named = ImportCall.from_settings(sources, ImportSettings()).sources
        followed[position : position + 1] = [*staying, replace(former, sources=named)]
    return followed


def _list_exceptions(calls: Sequence[ImportCall], sources: Sequence[str]) -> list[ImportCall]:
    """Return the calls since the last one for `sources` that gave some of their videos labels."""
    own_calls = _list_extended(calls, sources) or [c for c in calls if c.contains(sources)]
    later = calls[calls.index(own_calls[-1]) + 1 :] if own_calls else ()
    command = ImportCall(sources=tuple(sources))
    return [call for call in later if call.is_exception_to(command)]


def _list_extended(calls: Sequence[ImportCall], sources: Sequence[str]) -> list[ImportCall]:
    """Return the calls with most of the `sources`: `clips/*.mp4` grows once a video is added."""
    extended = [call for call in calls if call.is_extended_by(sources)]
    size = max((len({*call.sources}) for call in extended), default=0)
    return [call for call in extended if len({*call.sources}) == size]


def list_recorded_commands(
    calls: Sequence[ImportCall], settings: ImportSettings
) -> list[ImportCommand]:
    """Return the earlier imports whose sources still exist, with the options of `settings`.

    If some of them had `--class`, a new one is for these alone.
    """
    plain = replace(settings, classes=()) if any(call.classes for call in calls) else settings
    commands = (_repeat_call(call, settings if call.classes else plain) for call in calls)
    return [command for command in commands if command.sources]


def _repeat_call(call: ImportCall, settings: ImportSettings) -> ImportCommand:
    given_keys = set(map(user_maps.get_key, settings.maps or ()))
    kept_maps = (text for text in call.maps if user_maps.get_key(text) not in given_keys)
    repeated = replace(
        settings,
        masks=settings.masks or _find_earlier_masks([call]),
        unlabelled=settings.unlabelled or call.unlabelled,
        stride=settings.stride or call.stride,
        damaged=settings.damaged or call.damaged,
        maps=(*filter(_has_map_files, kept_maps), *(settings.maps or ())),
        **settings.inherit_from(call),
    )
    return ImportCommand(tuple(filter(source_paths.has_any_file, call.sources)), repeated, settings)


def _has_masks(folder: Path, call: ImportCall) -> bool:
    return any((folder / video / "GT").is_dir() for video in call.videos or ())


def _has_map_files(text: str) -> bool:
    return source_paths.has_any_file(text.partition("=")[2])


def inherit_settings[Settings: ImportSettings](
    settings: Settings,
    folder: Path,
    calls: Sequence[ImportCall],
    sources: Sequence[str],
    reporter: Reporter,
) -> Settings:
    """Return `settings` with unset options taken from earlier imports into `folder`; report these.

    New sources take the last stride. That, masks, maps and `--damaged` come from imports of the
    same `sources`; masks and maps also from the import of a folder in which these lie.
    `--unlabelled` comes from imports of the same masks. So does the reading, which new masks take
    from the last import of their kind.
    """
    same_source_calls = [call for call in calls if call.has_sources(sources)]
    # The labels of an only video may lie in no folder of its name, and so would fit any video.
    outer_calls = [
        call
        for call in calls
        if call.contains(sources) and len({*(call.videos or ()), *call.removed}) > 1
    ]
    extended_calls = same_source_calls or [
        _drop_own_labels(folder, c) for c in _list_extended(calls, sources)
    ]
    masks = _find_earlier_masks(extended_calls or outer_calls) if settings.masks is None else None
    maps = {user_maps.get_key(text): text for c in extended_calls or outer_calls for text in c.maps}
    explicit_map_keys = set(map(user_maps.get_key, settings.maps or ()))
    same_mask_calls = [
        call for call in calls if _used_same_masks(call, settings.masks or masks, same_source_calls)
    ]
    mask_call = same_mask_calls[-1] if same_mask_calls else ImportCall()
    kind = _name_kind_of_masks(settings.masks or masks)
    alike_calls = [call for call in calls if _name_kind_of_masks(call.masks) == kind]
    reading_calls = (
        same_mask_calls or [c for c in alike_calls if c in same_source_calls] or alike_calls
    )
    stride = import_record.read_stride(folder) if settings.stride is None else None
    if settings.stride is None and same_source_calls:
        stride = same_source_calls[-1].stride
    recorded = {
        "masks": masks,
        "unlabelled": mask_call.unlabelled,
        "stride": None if stride == 1 else stride,
        "damaged": any(call.damaged for call in same_source_calls),
    }

    # Collect only the inherited options, so that the note can show them as arguments.
    inherited = ImportCall(
        **inherit_options(collect_given(settings, ImportSettings), recorded),
        **settings.inherit_from(reading_calls[-1] if reading_calls else ImportCall()),
        maps=tuple(filter(_has_map_files, inherit_options(explicit_map_keys, maps).values())),
    )
    if words := inherited.list_arguments():
        reporter.say(f"note: {folder} keeps {shell(*words)}")
    return replace(
        settings,
        **inherited.mask_arguments,
        **inherited.frame_arguments,
        damaged=settings.damaged or inherited.damaged,
        maps=(*inherited.maps, *(settings.maps or ())),
    )


def _drop_own_labels(folder: Path, call: ImportCall) -> ImportCall:
    """Return a call without the masks and maps whose files name no video, and so suit no other."""
    conventions = import_record.read_conventions(folder)

    def suits_any_video(key: str, source: str) -> bool:
        own = (conventions.get(key, {}).get(video) for video in call.videos or ())
        is_nameless = patterns.is_pattern(source) and "{video}" not in source
        return not (is_nameless or any(convention.is_nameless for convention in own if convention))

    maps = (t for t in call.maps if suits_any_video(user_maps.get_key(t), t.partition("=")[2]))
    masks = call.masks if suits_any_video(MASKS, call.masks or "") else None
    return replace(call, masks=masks, maps=tuple(maps))


def inherit_reading[Settings: ImportSettings](
    settings: Settings, folder: Path, reporter: Reporter
) -> Settings:
    """Do the same for a benchmark, whose masks all come from one command."""
    kept = settings.inherit_from(import_record.read_applied_reading(folder))
    if not kept:
        return settings
    reporter.say(f"note: {folder} keeps {shell(*format_flags(kept))}")
    return replace(settings, **kept)


def note_changed_settings(folder: Path, call: ImportCall, keeper: FileKeeper) -> None:
    """Tell the `keeper` if `call` reads masks otherwise than the last import of its sources."""
    calls = import_record.read_calls(folder) if import_record.is_imported(folder) else []
    earlier = next((old for old in reversed(calls) if old.has_sources(call.sources)), None)
    if earlier is None:
        return
    has_same_files = (earlier.masks, earlier.unlabelled) == (call.masks, call.unlabelled)
    if not (has_same_files and earlier.reads_like(call)):
        keeper.note_other_setting()


def _name_kind_of_masks(masks: str | None) -> str:
    """Tell exports with names of classes from masks with values, which share no reading."""
    return "export" if str(masks).lower().endswith(LABEL_SUFFIXES) else "images"


def _find_earlier_masks(calls: Sequence[ImportCall]) -> str | None:
    """Return the latest `--masks` of these imports; None if there is none, or its path is gone."""
    for call in reversed(calls):
        if call.masks:
            # A missing source is no error: the dataset keeps the masks that it has.
            return (
                call.masks if call.masks == NONE or source_paths.has_any_file(call.masks) else None
            )
    return None


def _used_same_masks(
    call: ImportCall, masks: Path | str | None, same_source_calls: Sequence[ImportCall]
) -> bool:
    """Return whether an earlier import read the same masks as the new `--masks`.

    Without that option (None), masks are searched near the videos. They are then the same if the
    earlier import had no `--masks` either, and is one of the `same_source_calls`.
    """
    if masks is None or call.masks is None:
        return masks is None and call.masks is None and call in same_source_calls
    return os.path.realpath(masks) == os.path.realpath(call.masks)
