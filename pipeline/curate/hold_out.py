"""Split datasets by video into training and validation data.

The side of a video follows from a hash of the seed and its name. It thus depends neither on the
other videos nor on the form of the dataset, and the held-out share only approaches the fraction.
"""

import hashlib
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from vsodpipe.errors import DataError, UsageError, counted, few, shell
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats.leaks import group_duplicates

SEEDS_TRIED = 20
"""Seeds among which a better one is proposed if the held-out share is far from the fraction."""
_SHOT_NUMBER = re.compile(r"(?<=.)[-_ .](shot|scene)[-_ .]?\d+$", re.IGNORECASE)
"""The end of the name of one shot of a video, as in `race_shot2` or `race-Scene-002`."""
_SHOT_PATTERNS = {"YouTube-Objects": re.compile(r"_\d+$")}
"""The same for published datasets, by their name."""


@dataclass(frozen=True)
class HoldOut:
    """How to split."""

    fraction: float
    seed: int = 0
    earlier: Mapping[str, Mapping[str, bool]] = field(default_factory=dict)
    """Dataset -> video -> whether an earlier split with these settings has held it out."""


def check_fraction(fraction: float) -> None:
    """Raise UsageError unless `fraction` leaves videos on both sides."""
    if not 0 < fraction < 1:
        raise UsageError(f"--hold-out {fraction:g}: expected a fraction between 0 and 1, as 0.2.")


def name_sides(dataset: str) -> tuple[str, str]:
    """Return the names of the two parts of a dataset: lab_train and lab_val for either lab."""
    if dataset.lower().endswith("_train"):
        return dataset, f"{dataset[: -len('_train')]}_val"
    return f"{dataset}_train", f"{dataset}_val"


def read_sides(source: Source) -> dict[str, dict[str, bool]]:
    """Return `HoldOut.earlier` from a manifest that was split."""
    sides: dict[str, dict[str, bool]] = {}
    for split in source.manifest.datasets:
        videos = sides.setdefault(split.original_name, {})
        videos |= {video.name: split.split == "val" for video in split.videos}
    return sides


def split_source(
    source: Source,
    hold_out: HoldOut,
    reporter: Reporter,
    only: str | None = None,
) -> Source:
    """Return the manifest with each training dataset split into NAME_train and NAME_val.

    Videos that share frames stay on one side, and so do the shots of a video.

    Args:
        source: The manifest. Datasets without a split count as training data.
        hold_out: The fraction and the seed.
        reporter: Is told how many videos are held out.
        only: The one dataset to split.

    Raises UsageError without training data and if a new name is taken, and DataError for a dataset
    that is too small.
    """
    training = [s.dataset for s in source.manifest.datasets if s.split in ("train", None)]
    training = [name for name in training if only in (None, name)]
    if not training:
        raise UsageError(
            f"--hold-out splits training data, and there is only {', '.join(source.names())}. "
            "Name a training dataset."
        )
    splits: list[Split] = []
    roots: dict[str, str] = {}
    for split in source.manifest.datasets:
        parts: Sequence[Split] = [split]
        if split.dataset in training:
            _check_names_are_free(split.dataset, source)
            groups = group_duplicates(source, split, reporter)
            parts = _split_dataset(split, hold_out, groups, reporter)
        splits += parts
        roots |= {part.dataset: source.of(split).root for part in parts}
    manifest = source.manifest.model_copy(update={"datasets": tuple(splits)})
    return replace(source, manifest=manifest, roots=roots if source.roots else {})


def _check_names_are_free(dataset: str, source: Source) -> None:
    for name in name_sides(dataset):
        if name != dataset and name in source.names():
            raise UsageError(
                f"--hold-out would make {name} from {dataset}, but there is one already. Name only "
                f"{dataset}, or remove --hold-out."
            )


def _split_dataset(
    split: Split, hold_out: HoldOut, groups: Sequence[Collection[str]], reporter: Reporter
) -> list[Split]:
    has_masks = {video.name: any(frame.gt for frame in video.frames) for video in split.videos}
    held_out = choose_videos(split.original_name, has_masks, hold_out, groups, reporter)
    parts = []
    for name, side in zip(name_sides(split.dataset), ("train", "val"), strict=True):
        videos = tuple(v for v in split.videos if (v.name in held_out) == (side == "val"))
        origin = split.original_name if name != split.original_name else None
        weight = split.weight if side == "train" else None
        values = {"dataset": name, "split": side, "origin": origin, "weight": weight}
        parts.append(split.model_copy(update={**values, "videos": videos}))
    reporter.say(
        f"{split.dataset}: {len(held_out)} of {counted(len(split.videos), 'video')} held out as "
        f"{parts[1].dataset} (seed {hold_out.seed})"
    )
    if groups:
        copies = few([" + ".join(group) for group in groups])
        reporter.say(f"{split.dataset}: videos that share frames stay on one side: {copies}")
    target = max(1, round(hold_out.fraction * len(has_masks)))
    if abs(len(held_out) - target) > max(1, target / 2):
        silent = Reporter(quiet=True)
        silent.console.quiet = True

        def measure_miss(seed: int) -> int:
            settings = HoldOut(hold_out.fraction, seed)
            videos = choose_videos(split.original_name, has_masks, settings, groups, silent)
            return abs(len(videos) - target)

        seed = min(range(SEEDS_TRIED), key=measure_miss)
        is_closer = measure_miss(seed) < abs(len(held_out) - target)
        command = shell(
            "vsodpipe", "manifest", split.dataset, "--hold-out", hold_out.fraction, "--seed", seed
        )
        reporter.warn(
            f"{split.dataset}: that is far from {hold_out.fraction:.0%}, as each video's side is "
            f"chosen by itself.{f' {command} comes closer.' if is_closer else ''}"
        )
    return parts


def choose_videos(
    dataset: str,
    has_masks: Mapping[str, bool],
    hold_out: HoldOut,
    groups: Iterable[Collection[str]],
    reporter: Reporter,
) -> set[str]:
    """Return the videos to hold out; `has_masks` says of each whether it has ground truth.

    Each side gets at least one video, with masks if the dataset has any. Raises DataError if the
    dataset has too few for that.
    """
    groups = list(groups)
    is_usable = has_masks if any(has_masks.values()) else dict.fromkeys(has_masks, True)

    def list_usable(units: Iterable[frozenset[str]]) -> list[frozenset[str]]:
        return [unit for unit in units if any(is_usable[video] for video in unit)]

    units = _merge_groups(has_masks, [*groups, *_group_shots(dataset, has_masks)])
    if len(list_usable(units)) < 2:
        units = _merge_groups(has_masks, groups)
        if len(list_usable(units)) < 2:
            what = "videos with masks" if any(has_masks.values()) else "videos"
            raise DataError(
                f"{dataset}: a hold-out needs at least two different {what}, one for each side. "
                "Add videos, or train without validation."
            )
        reporter.warn(f"{dataset}: by their names, all videos are shots of one. They are split.")
    ranks = {unit: _rank_unit(dataset, unit, hold_out.seed) for unit in units}
    earlier = hold_out.earlier.get(dataset, {})
    chosen = set()
    for unit in units:
        sides = [earlier[video] for video in unit if video in earlier]
        if all(sides) if sides else ranks[unit][0] < hold_out.fraction:
            chosen.add(unit)
    usable = sorted(list_usable(units), key=ranks.__getitem__)
    if chosen.isdisjoint(usable):
        chosen.add(usable[0])
    elif chosen.issuperset(usable):
        chosen.remove(usable[-1])
    return {video for unit in chosen for video in unit}


def _name_whole_video(dataset: str, video: str) -> str:
    """Return the name of the video that `video` is a shot of; its own if it is none."""
    return _SHOT_PATTERNS.get(dataset.rpartition("_")[0], _SHOT_NUMBER).sub("", video)


def _group_shots(dataset: str, videos: Iterable[str]) -> Iterator[list[str]]:
    shots: dict[str, list[str]] = {}
    for video in videos:
        shots.setdefault(_name_whole_video(dataset, video), []).append(video)
    yield from shots.values()


def _merge_groups(videos: Iterable[str], groups: Iterable[Collection[str]]) -> list[frozenset[str]]:
    """Return the sets of videos that `groups` connect; a video in none is a set of its own."""
    unit_of = {video: frozenset([video]) for video in videos}
    for group in groups:
        unit = frozenset[str]().union(*{unit_of[video] for video in group if video in unit_of})
        unit_of |= dict.fromkeys(unit, unit)
    return list(dict.fromkeys(unit_of.values()))


def _rank_unit(dataset: str, unit: Collection[str], seed: int) -> tuple[float, str]:
    """Return a number from 0 to 1 that depends on the seed and on the first name of `unit`.

    That name follows it, to order equal numbers.
    """
    first = min(unit)
    digest = hashlib.sha256(f"{seed}/{_name_whole_video(dataset, first)}".encode()).digest()
    return int.from_bytes(digest[:6], "big") / 2**48, first
