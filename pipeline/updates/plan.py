"""`plan_update`: what an update does to each video of a dataset or store. It reads no file."""

import os
from collections import Counter, defaultdict
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import count

from vsodpipe.errors import few
from vsodpipe.io.files import shorten_location
from vsodpipe.io.images import IMAGE_SUFFIXES, VIDEO_SUFFIXES
from vsodpipe.updates.recognition import has_same_frames, recognise_videos
from vsodpipe.updates.record import (
    FRAMES,
    MASKS,
    VideoEntry,
    get_file_name,
    shares_files,
    vacate_path,
)

IS_ABSENT = "is absent"
"""How the reason begins for which an absent video needs `--confirm`."""


@dataclass(frozen=True)
class UpdatePlan:
    """The differences between a result and its sources. Videos have their stored names."""

    entries: list[VideoEntry] = field(default_factory=list)
    """Each recorded video as it is after the update, in the same order."""
    added: list[str] = field(default_factory=list)
    """The paths of the new videos."""
    moved: dict[str, str] = field(default_factory=dict)
    """Name -> new path."""
    moves: dict[str, str] = field(default_factory=dict)
    """Old path -> new path; see `list_moves`."""
    replaced: list[str] = field(default_factory=list)
    """The videos whose paths have other frames."""
    changed: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """Name -> the arrays and attributes that are outdated, such as `img`, `gt` and `label`."""
    absent: list[str] = field(default_factory=list)
    """The videos whose files are gone. They keep their frames."""
    parted: dict[str, str] = field(default_factory=dict)
    """Name -> why its frames and labels may have parted, so that it needs `--confirm`."""
    still_fitting: set[str] = field(default_factory=set)
    """The parted video files of which only the frames differ. Until they are confirmed, they may be
    other recordings, so the stored frames and labels still hold."""
    files: list[str] = field(default_factory=list)
    """Changed sources that are only compared as a whole, such as archives."""
    gone: list[str] = field(default_factory=list)
    """The sources of videos, masks and maps that are wholly gone. The result keeps their data."""

    @property
    def is_empty(self) -> bool:
        return not (self.added or self.moved or self.changed or self.parted or self.files)

    def add_change(self, name: str, key: str) -> None:
        self.changed[name] = tuple(dict.fromkeys((*self.changed.get(name, ()), key)))
        self.still_fitting.discard(name)

    def list_unsettled(self, recorded: Sequence[VideoEntry]) -> set[str]:
        """Return the videos that keep no value which their present path does not give them."""
        pairs = zip(recorded, self.entries, strict=True)
        checked = (old.name for old, new in pairs if old.is_unchecked and not new.is_unchecked)
        return {*self.moved, *checked}

    def list_outdated(
        self, keys: Collection[str] | None = None, videos: Container[str] | None = None
    ) -> list[str]:
        """Return the changed `files`, and the `videos` whose frames or `keys` are outdated."""
        names = (
            name
            for name, changed in self.changed.items()
            if videos is None or name in videos
            if keys is None or not {FRAMES, *keys}.isdisjoint(changed)
        )
        return [*names, *map(shorten_location, self.files)]

    def describe(self) -> list[str]:
        """Return one line for each kind of difference."""
        kinds = {
            "new": list(map(shorten_location, self.added)),
            "moved": [f"{name} to {shorten_location(path)}" for name, path in self.moved.items()],
            "changed": [f"{name} ({', '.join(keys)})" for name, keys in self.changed.items()],
            "changed files": list(map(shorten_location, self.files)),
            "to confirm": list(self.parted),
            "absent": self.absent,
            "gone": list(map(shorten_location, self.gone)),
        }
        return [f"{kind}: {few(items)}" for kind, items in kinds.items() if items]


def plan_update(
    recorded: Sequence[VideoEntry], found: Sequence[VideoEntry], unread: Container[str] = ()
) -> UpdatePlan:
    """Compare the record of a dataset or store with the videos that a command has found.

    Args:
        recorded: The videos of the result, and those that `--remove` keeps out.
        found: The videos of the sources, each with the labels under its present path.
        unread: The recorded paths that still exist, but that the command does not name.
    """
    matches = recognise_videos(recorded, found, unread)
    found_paths = {video.path for video in found}
    matched_paths = {video.path for video in matches.values()}
    entries = []
    for position, old in enumerate(recorded):
        if position in matches:
            entries.append(_inherit_labels(old, matches[position]))
        elif old.path in found_paths:
            entries.append(replace(old, path=vacate_path(old.path, old.name), is_absent=True))
        else:
            entries.append(replace(old, is_absent=bool(old.path) and old.path not in unread))
    known_keys = {key for video in recorded for key in (*video.labels, *video.values)}
    added = [video.path for video in found if video.path not in matched_paths]
    return replace(compare_videos(recorded, entries, known_keys), added=added)


def compare_videos(
    recorded: Sequence[VideoEntry], entries: Sequence[VideoEntry], known_keys: Container[str]
) -> UpdatePlan:
    """Return the plan for `recorded` videos that are recognised already, and become `entries`.

    `known_keys` are the labels and attributes that the result has. Others are new to all videos.
    """
    plan = UpdatePlan(list(entries), moves=dict(list_moves(recorded, entries).values()))
    followed = _list_followed_by_masks(recorded, entries)
    for old, new in zip(recorded, entries, strict=True):
        if not old.is_removed:
            _compare_video(old, new, known_keys, old.name in followed, plan)
    return plan


def _list_followed_by_masks(
    recorded: Sequence[VideoEntry], entries: Sequence[VideoEntry]
) -> set[str]:
    """Return the moved videos whose new paths have more of their masks than of any other video.

    One equal file among many proves nothing, since it may be blank.
    """
    moved = [(old, new) for old, new in zip(recorded, entries, strict=True) if has_moved(old, new)]
    owners = defaultdict(list)
    for video in recorded if moved else ():
        for word in video.labels.get(MASKS, "").split():
            owners[word].append(video.name)
    followed = set()
    for old, new in moved:
        if (masks := new.labels.get(MASKS, "")) != old.labels.get(MASKS, ""):
            shared = Counter(name for word in masks.split() for name in owners[word])
            own = shared.pop(old.name, 0)
            needed = min(2, len(old.labels.get(MASKS, "").split()) // 2)
            if own >= needed and own > max(shared.values(), default=0):
                followed.add(old.name)
    return followed


def list_moves(
    recorded: Sequence[VideoEntry], entries: Sequence[VideoEntry]
) -> dict[str, tuple[str, str]]:
    """Return name -> old and new path, also of removed videos and of those that lose their path."""
    pairs = zip(recorded, entries, strict=True)
    return {old.name: (old.path, new.path) for old, new in pairs if old.path not in ("", new.path)}


def has_moved(old: VideoEntry, new: VideoEntry) -> bool:
    """Return whether a video has another path, under which it may find other labels."""
    if new.is_absent or not old.path or old.path == new.path:
        return False
    # Frames that share a folder have the path of the first one, which may have been deleted.
    is_frame = os.path.splitext(new.path)[1].lower() in IMAGE_SUFFIXES
    is_beside = os.path.dirname(old.path) == os.path.dirname(new.path)
    return not (is_frame and is_beside and old.content != new.content)


def is_renamed(old: VideoEntry, new: VideoEntry) -> bool:
    return has_moved(old, new) and get_file_name(old.path) != get_file_name(new.path)


def is_renumbered(old: VideoEntry, new: VideoEntry) -> bool:
    """Return whether a folder has the same images, but some of them under each other's names."""
    if old.content != new.content or old.has_pattern or new.has_pattern:  # which may count anew
        return False
    return any(old.images[name] != new.images[name] for name in old.images.keys() & new.images)


def _list_shifted_labels(old: VideoEntry, new: VideoEntry) -> list[str]:
    """Return the labels whose files may go to other images, since these have other positions."""
    if not old.by_position or old.content == new.content:
        return []
    before, after = (v.positions or dict(zip(v.images, count())) for v in (old, new))
    is_shifted = any(after.get(name, position) != position for name, position in before.items())
    return [key for key in old.by_position if is_shifted and shares_files(old, new, key)]


def _inherit_labels(old: VideoEntry, found: VideoEntry) -> VideoEntry:
    """Return a found video with its stored name. Unless renamed, it keeps the unread labels."""
    kept = dict.fromkeys(old.labels, "") if is_renamed(old, found) else old.labels
    labels = {**kept, **found.labels}
    pixels = {key: words for key, words in old.pixels.items() if labels.get(key)} | {**found.pixels}
    if labels.get(MASKS) == old.labels.get(MASKS):
        found = replace(found, mask_pixels=found.mask_pixels or old.mask_pixels)
    found = replace(found, is_removed=old.is_removed, left_behind=old.left_behind)
    return replace(found, name=old.name, labels=labels, pixels=pixels)


def has_same_pixels(old: VideoEntry, new: VideoEntry) -> bool:
    """Return whether the masks of two entries are known to differ at most in how they are saved."""
    return bool(old.mask_pixels and new.labels.get(MASKS)) and old.mask_pixels == new.mask_pixels


def _compare_video(
    old: VideoEntry,
    new: VideoEntry,
    known_keys: Container[str],
    is_followed: bool,
    plan: UpdatePlan,
) -> None:
    """Enter into the `plan` what becomes of one video, which may be followed by its masks."""
    name = old.name
    differing = [
        *_list_differences(old.labels, new.labels),
        *_list_differences(old.values, new.values),
    ]
    if MASKS in differing and has_same_pixels(old, new):
        differing.remove(MASKS)
    if new.is_absent:
        plan.absent.append(name)
        if MASKS in differing and new.labels.get(MASKS):
            differing.remove(MASKS)
            plan.changed[name] = (MASKS,)
        if lost := [key for key in differing if old.labels.get(key) or key in old.values]:
            plan.parted[name] = f"{IS_ABSENT}, but would get other {_name_labels(lost, old, new)}"
        return

    if has_moved(old, new):
        plan.moved[name] = new.path
    # What a moved video has is still right if its labels have only stayed behind.
    has_left = name in plan.moved or old.is_unchecked
    outdated = [key for key in differing if not has_left or new.labels.get(key) != ""]
    if old.content != new.content or is_renumbered(old, new):
        outdated.insert(0, FRAMES)
    if outdated:
        plan.changed[name] = tuple(outdated)

    if old.content != new.content and not has_same_frames(old, new):
        plan.replaced.append(name)
        kept = [key for key in old.labels if shares_files(old, new, key)]
        if old.values and old.values.keys().isdisjoint(differing):  # a row counts as one label
            kept += old.values
        if kept:
            same = "some of the same" if {*kept} & {*differing} else "the same"
            plan.parted[name] = f"has other frames, but {same} {_name_labels(kept, old, new)}"
            if not (differing or new.images) and new.path.lower().endswith(tuple(VIDEO_SUFFIXES)):
                plan.still_fitting.add(name)
    elif is_renumbered(old, new) and (
        kept := [key for key, files in old.labels.items() if files and key not in differing]
    ):
        plan.parted[name] = f"has renumbered frames, but the same {_name_labels(kept, old, new)}"
    elif shifted := _list_shifted_labels(old, new):
        labels = _name_labels(shifted, old, new)
        plan.parted[name] = f"has frames at other positions, by which its {labels} are numbered"
    elif has_left:
        other = [key for key in differing if key in known_keys]
        if other := [key for key in other if not (key == MASKS and is_followed)]:
            plan.parted[name] = (
                f"is now {shorten_location(new.path)}, and would get other "
                + _name_labels(other, old, new)
            )


def _list_differences(old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[str]:
    return (key for key in {**old, **new} if old.get(key, "") != new.get(key, ""))


def _name_labels(keys: Sequence[str], old: VideoEntry, new: VideoEntry) -> str:
    """Return words such as `masks and depth and values`."""
    attributes = {*old.values, *new.values}
    words = ("masks" if key == MASKS else "values" if key in attributes else key for key in keys)
    return " and ".join(dict.fromkeys(words))
