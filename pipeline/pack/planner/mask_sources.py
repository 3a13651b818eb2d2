"""Keep apart the sources of masks that several commands have given to the videos of one store."""

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import replace

from vsodpipe.datasets.discovery.found import FileSet, FoundVideo
from vsodpipe.pack.planner.command import PackCommand, Target
from vsodpipe.pack.sources.decoded.label_exports import find_lasting_masks
from vsodpipe.pack.sources.decoded.recordings import list_moves, locate_recordings
from vsodpipe.provenance import video_search
from vsodpipe.provenance.records import mask_choices
from vsodpipe.provenance.records.mask_choices import MaskChoice
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.removed_videos import read_removed
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.source_arguments import read_arguments
from vsodpipe.redaction import redact
from vsodpipe.updates.confirmation import refuse_second_reading
from vsodpipe.updates.record import is_vacated

LoadVideos = Callable[[], Sequence[ScannedVideo]]
"""Returns the stored videos, which is slow for a large store."""


def find_moves(command: PackCommand, target: Target, load_stored: LoadVideos) -> dict[str, str]:
    """Return old URL -> new URL of the videos of a store, if some have a command of their own."""
    choices = mask_choices.read_choices(target.url, target.metadata)
    if not any(mask_choices.mark_inner(choices, read_arguments(target.url, target.metadata))):
        return {}
    locate = Relocator(target.url).locate
    removed = [video.relocate(locate) for video in read_removed(target.metadata)]
    return list_moves(load_stored(), command.discovery.videos, removed)


def hand_over_choice(
    command: PackCommand,
    choice: MaskChoice,
    stored_choices: Sequence[MaskChoice],
    load_stored: LoadVideos,
) -> list[MaskChoice]:
    """Return the choices, in which new sources have that of the videos which moved there."""
    choices, sources = list(stored_choices), choice.sources
    if not choices or any(old.covers(sources) for old in choices):
        return choices
    gone = [video for video in load_stored() if video.place.is_gone]
    moves = locate_recordings(gone, command.discovery.videos).moves
    moved = [video for video in gone if redact(video.url) in moves]
    position = max((n for n, c in enumerate(choices) if all(map(c.has_video, moved))), default=-1)
    if moved and position >= 0:
        former = choices[position]
        lost = {} if former.masks else {"export": None}
        choices.insert(position + 1, former.model_copy(update={"sources": sources, **lost}))
    return choices


def apply_choice(
    command: PackCommand,
    choice: MaskChoice,
    stored_choices: Sequence[MaskChoice],
    videos: list[FoundVideo],
    load_stored: LoadVideos,
    moves: Mapping[str, str],
) -> tuple[list[FoundVideo], list[MaskChoice]]:
    """Return the `videos` as the command is to read them, and the choices to record.

    Only masks that the user names replace those of a later choice.
    """
    if choice.mask_source and not choice.masks:  # it is gone, and nearby masks do not replace it
        own = {
            v.url for v in load_stored() if mask_choices.get_mask_source(v) == choice.mask_source
        }
        videos = _withhold_masks(videos, own)
    if all(old.mask_source in (None, choice.mask_source) for old in stored_choices):
        return videos, mask_choices.add_choice(stored_choices, choice)
    stored = [replace(video, url=moves.get(video.url, video.url)) for video in load_stored()]
    if command.options.masks and not command.turn.is_recalled:
        given = {video.url for video in videos if video.masks or choice.ignores_nearby}
        used = {mask_choices.get_mask_source(video) for video in stored if video.url not in given}
        return videos, mask_choices.add_choice(stored_choices, choice, used)
    overruled = mask_choices.list_overruled(stored_choices, stored, choice.mask_source)
    moved = overruled.intersection(moves.values())
    own_masks = _find_own_masks(command, stored_choices, stored, moved)
    videos = [replace(v, masks=own_masks[v.url]) if v.url in own_masks else v for v in videos]
    overruled -= moved
    if command.turn.is_recalled:  # another command reads them
        videos = [video for video in videos if video.url not in overruled]
    return _withhold_masks(videos, overruled), mask_choices.renew_choices(stored_choices, choice)


def _find_own_masks(
    command: PackCommand,
    choices: Sequence[MaskChoice],
    stored: Sequence[ScannedVideo],
    urls: Container[str],
) -> dict[str, FileSet | None]:
    """Return the masks that the videos at these new `urls` have in their own sources, if any."""
    masks: dict[str, FileSet | None] = {}
    moved = [video for video in stored if video.url in urls and not is_vacated(video.url)]
    for choice in choices:
        own = [
            video
            for video in moved
            if mask_choices.get_mask_source(video) == choice.mask_source and choice.has_video(video)
        ]
        if own and choice.ignores_nearby:
            masks |= dict.fromkeys(video.url for video in own)
        elif own and choice.masks:
            names = list({video_search.locate_argument(v.url, v.pattern): None for v in own})
            discovery = video_search.discover_sources(names, command.root, command.reporter)
            others = {video.url for video in stored} - {video.url for video in discovery.videos}
            found = find_lasting_masks(
                replace(discovery, absent_paths=sorted(others)),
                choice.masks,
                command.root,
                choice.reading.classes,
                is_required=False,
                conventions={v.labels.convention: v.url for v in own if v.labels.convention},
            )
            masks |= {video.url: video.masks for video in found if video.masks}
    return masks


def _withhold_masks(videos: Sequence[FoundVideo], urls: Container[str]) -> list[FoundVideo]:
    """Return `videos`, of which those at the `urls` bring no masks, and so keep the stored ones."""
    return [replace(video, masks=None) if video.url in urls else video for video in videos]


def check_new_reading(
    command: PackCommand,
    url: str,
    choice: MaskChoice,
    stored_choices: Sequence[MaskChoice],
    load_stored: LoadVideos,
) -> None:
    """Raise DataError for the absent videos that a changed reading cannot reach."""
    related = (old.reading for old in stored_choices if old.covers(choice.sources))
    is_given = bool(command.options.reading_arguments or command.options.masks_as)
    replaced = [old for old in related if is_given and not old.reads_like(choice.reading)]
    absent = [
        video.name
        for video in (load_stored() if replaced else ())
        if "gt" in video.labels.arrays and video.place.is_gone
        if any(map(video.labels.chosen_reading.reads_like, replaced))
    ]
    refuse_second_reading(url, absent)
