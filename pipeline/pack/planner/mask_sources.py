"""Keep apart the sources of masks that several commands have given to the videos of one store."""

from collections.abc import Callable, Container, Sequence
from dataclasses import replace

from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.pack.planner.command import PackCommand
from vsodpipe.pack.sources.decoded.recordings import locate_recordings
from vsodpipe.provenance.records import mask_choices
from vsodpipe.provenance.records.mask_choices import MaskChoice
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.redaction import redact
from vsodpipe.updates.confirmation import KEEPS_READING, require_confirmation

LoadVideos = Callable[[], Sequence[ScannedVideo]]
"""Returns the stored videos, which is slow for a large store."""


def follow_moved_videos(
    command: PackCommand,
    choice: MaskChoice,
    stored_choices: Sequence[MaskChoice],
    load_stored: LoadVideos,
) -> MaskChoice:
    """Return the `choice` for new sources, completed from that of the videos that moved there."""
    if not stored_choices or any(old.covers(choice.sources) for old in stored_choices):
        return choice
    gone = [video for video in load_stored() if video.place.is_gone]
    moves = locate_recordings(gone, command.discovery.videos).moves
    moved = [video for video in gone if redact(video.url) in moves]
    former = next((c for c in reversed(stored_choices) if all(map(c.has_video, moved))), None)
    if not moved or former is None:
        return choice
    options = command.options
    kept = choice if options.masks or not former.masks else former
    unlabelled = options.unlabelled or former.unlabelled
    reading = options.complete_from(former.reading)
    changes = {"sources": choice.sources, "unlabelled": unlabelled, "reading": reading}
    return kept.model_copy(update=changes)


def apply_choice(
    command: PackCommand,
    choice: MaskChoice,
    stored_choices: Sequence[MaskChoice],
    videos: list[FoundVideo],
    load_stored: LoadVideos,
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
    stored = load_stored()
    if command.options.masks and not command.turn.is_recalled:
        given = {video.url for video in videos if video.masks or choice.ignores_nearby}
        used = {mask_choices.get_mask_source(video) for video in stored if video.url not in given}
        return videos, mask_choices.add_choice(stored_choices, choice, used)
    overruled = mask_choices.list_overruled(stored_choices, stored, choice.mask_source)
    if command.turn.is_recalled:  # another command reads them
        videos = [video for video in videos if video.url not in overruled]
    return _withhold_masks(videos, overruled), mask_choices.renew_choices(stored_choices, choice)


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
    """Raise UnconfirmedError for the absent videos that a changed reading cannot reach."""
    related = (old.reading for old in stored_choices if old.covers(choice.sources))
    is_given = bool(command.options.reading_arguments or command.options.masks_as)
    replaced = [old for old in related if is_given and not old.reads_like(choice.reading)]
    parted = {
        video.name: KEEPS_READING
        for video in (load_stored() if replaced else ())
        if "gt" in video.labels.arrays and video.place.is_gone
        if any(map(video.labels.chosen_reading.reads_like, replaced))
    }
    require_confirmation(url, parted, command.options.confirm, lambda _: ())
