"""`vsodpipe manifest --hold-out`: split datasets by video into training and validation data.

A *side* is train or val. A *unit* is a set of videos that must be on the same side: those of one
recording or of one *subject* (`--by`), and whole videos whose pixels show that they are *copies* or
*pieces* of each other.

`split_source` is the entry point. It finds the related videos, lets a `Splitter` pick the
validation videos of each dataset, and builds the new manifest. The side of a unit follows from a
hash of the seed and its recording's name, so it does not depend on unrelated videos, or on the rows
of a table of segments. In return, the held-out share only approximates the fraction.
"""

import hashlib
import math
import re
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise

from vsodpipe.errors import DataError, UsageError, counted, few
from vsodpipe.manifest import subset
from vsodpipe.manifest.extent import Extent
from vsodpipe.manifest.schema import Outline, Split
from vsodpipe.manifest.source import Source
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats.duplicates import connect_items
from vsodpipe.stats.leaks import RelatedVideos, find_related
from vsodpipe.stats.recordings import Relation, group_videos, name_recording, place_video
from vsodpipe.stats.subjects import VideoKey

MAX_NAMED_VIDEOS = 6
"""Maximum number of videos of one unit that a message names."""
SEEDS_TRIED = 20
"""Seeds among which a better one is proposed if the held-out share is far from the fraction."""


@dataclass(frozen=True)
class Sides:
    """Name -> whether it is held out, for the videos and the recordings of one dataset."""

    videos: Mapping[str, bool] = field(default_factory=dict)
    recordings: Mapping[str, bool] = field(default_factory=dict)
    """Without those that lie on both sides."""

    def find_side(self, video: str, extent: Extent) -> bool | None:
        """Return the side of a video's recording. Its own name may since have gone to another."""
        if extent.recording in self.recordings:
            return self.recordings[extent.recording]
        # The manifest knows the recording by this name if it is whole, or from an earlier release.
        is_own_recording = not extent.is_segment or video in self.recordings
        return self.videos.get(video) if is_own_recording else None


@dataclass(frozen=True)
class HoldOut:
    """The settings of a split. `fraction` is the share of videos for validation."""

    fraction: float
    seed: int = 0
    earlier: Mapping[str, Sides] = field(default_factory=dict)
    """Dataset -> its sides in an earlier split with these settings."""
    by: str | None = None
    """The attribute of `--by`."""
    subjects: Mapping[VideoKey, str] = field(default_factory=dict)
    """Its value for each video. Videos of one subject are never parted."""

    def format_options(self) -> str:
        by = f" --by {self.by}" if self.by else ""
        return f"--hold-out {self.fraction:g}{by} --seed {self.seed}"


def parse_option(value: float | str | None) -> float | str | None:
    """Return the fraction or the expression of `--hold-out`. Raises UsageError."""
    if value is None:
        return None
    try:
        fraction = float(value)
    except ValueError:
        if re.search(r"[^\W\d]", str(value)):
            return " ".join(str(value).splitlines())
        fraction = math.nan
    if not 0 < fraction < 1:
        shown = value if math.isnan(fraction) else f"{fraction:g}"
        raise UsageError(f"--hold-out {shown}: expected a fraction between 0 and 1, as 0.2.")
    return fraction


def name_train_and_val(dataset: str) -> tuple[str, str]:
    """Return the names (train, val): lab_train and lab_val, for a dataset lab or lab_train."""
    if dataset.lower().endswith("_train"):
        return dataset, f"{dataset[: -len('_train')]}_val"
    return f"{dataset}_train", f"{dataset}_val"


def read_sides(manifest: Outline) -> dict[str, Sides]:
    """Return dataset -> which of its videos and recordings are validation data in `manifest`."""
    videos: dict[str, dict[str, bool]] = {}
    recordings: dict[str, dict[str, set[bool]]] = {}
    for split in manifest.datasets:
        name, is_val = split.original_name, split.split == "val"
        for video in split.videos:
            videos.setdefault(name, {})[video.name] = is_val
            recording = video.recording or video.name  # a reference to a store has no extent
            recordings.setdefault(name, {}).setdefault(recording, set()).add(is_val)
    return {
        name: Sides(videos[name], {r: all(s) for r, s in by_recording.items() if len(s) == 1})
        for name, by_recording in recordings.items()
    }


def split_source(
    source: Source,
    hold_out: HoldOut,
    reporter: Reporter,
    format_command: Callable[[int], str],
    only: str | None = None,
) -> Source:
    """Return the manifest with each training dataset split into NAME_train and NAME_val.

    The videos of a recording stay on one side, and so do copies of whole videos, also if they are
    in different datasets.

    Args:
        source: The manifest. Datasets without a split count as training data.
        hold_out: The fraction and the seed.
        reporter: Is told how many videos are held out.
        format_command: Returns the user's command with another seed.
        only: The one dataset to split.

    Raises UsageError without training data and if a new name is taken, and DataError for a dataset
    that is too small.
    """
    training = list_training_data(source, only)
    related = find_related([Dataset(source, split) for split in training], reporter)
    splitter = Splitter(training, related, hold_out.subjects)
    _report_related(splitter.related, reporter, has_several_datasets=len(training) > 1)
    held_out = splitter.choose_all(hold_out, reporter)
    _warn_of_parted_copies(related, held_out, reporter)
    for split in training:
        _warn_of_moved_segments(split, held_out[split.dataset], hold_out, reporter)
    result = apply_split(
        source, held_out, hold_out.format_options(), f" (seed {hold_out.seed})", reporter
    )
    _warn_if_far_from_fraction(splitter, held_out, hold_out, format_command, reporter)
    return result


def list_training_data(source: Source, only: str | None = None) -> list[Split]:
    """Return the datasets to split. Raises UsageError if there is none, or a new name is taken."""
    training = [s for s in source.manifest.datasets if s.split in ("train", None)]
    training = [split for split in training if only in (None, split.dataset)]
    if not training:
        raise UsageError(
            f"--hold-out splits training data, and there is only {', '.join(source.names())}. "
            "Name a training dataset."
        )
    for split in training:
        _check_names_are_free(split.dataset, source)
    return training


def apply_split(
    source: Source,
    held_out: Mapping[str, Collection[str]],
    option: str,
    remark: str,
    reporter: Reporter,
) -> Source:
    """Return the manifest in which the videos `held_out` of each dataset are validation data.

    The manifest records `option` as the cause, and the message on each dataset has the `remark`.
    """
    splits: list[Split] = []
    roots: dict[str, str] = {}
    for dataset in list_datasets(source):
        split = dataset.split
        parts: Sequence[Split] = [split]
        if (videos := held_out.get(split.dataset)) is not None:
            parts = _split_dataset(split, videos, option)
            names = few(sorted(videos)) if videos else "none"
            masks = ", ".join(map(_describe_masks, parts))
            reporter.say(
                f"{split.dataset}: {len(videos)} of {counted(len(split.videos), 'video')} held out "
                f"as {name_train_and_val(split.dataset)[1]}{remark}: {names}; {masks}"
            )
        splits += parts
        roots |= {part.dataset: dataset.root for part in parts}
    manifest = source.manifest.model_copy(update={"datasets": tuple(splits)})
    return replace(source, manifest=manifest, roots=roots if source.roots else {})


def _describe_masks(side: Split) -> str:
    """Return a text such as `val has 3 masks in 1 video`."""
    counts = [int(video.list_present("gt").sum()) for video in side.videos]
    if not any(counts):
        return f"{side.split} has no masks"
    videos = counted(sum(map(bool, counts)), "video")
    return f"{side.split} has {counted(sum(counts), 'mask')} in {videos}"


def choose_videos(
    dataset: str,
    has_masks: Mapping[str, bool],
    hold_out: HoldOut,
    groups: Iterable[Collection[str]],
    reporter: Reporter,
    *,
    extents: Mapping[str, Extent],
    pieces: Iterable[Collection[str]] = (),
    decided: Mapping[str, bool] | None = None,
    subjects: Mapping[str, str] = {},
) -> set[str]:
    """Return the videos to hold out.

    Each side gets at least one video, with masks if the dataset has any, unless all are `decided`.
    Raises DataError if the dataset has too few for that.

    Args:
        dataset: The original name of the dataset.
        has_masks: Whether each video has ground truth.
        hold_out: The fraction and the seed.
        groups: Videos that share frames, a recording or a subject, and are never parted.
        reporter: Is warned if videos that only seem to be of one recording have to be parted.
        extents: The extent of each video.
        pieces: Videos of one recording, besides those whose extents or names say so.
        decided: Whether a video is held out, if a related one in another dataset decides that.
        subjects: The value of `--by` of each video, whose hash then decides its side.
    """
    groups = list(groups)
    decided = decided or {}
    is_usable = has_masks if any(has_masks.values()) else dict.fromkeys(has_masks, True)
    placements = [(video, place_video(dataset, extents[video])) for video in has_masks]

    def list_usable(units: Iterable[frozenset[str]]) -> list[frozenset[str]]:
        """Return the units that have masks; all units if the dataset has no masks."""
        return [unit for unit in units if any(is_usable[video] for video in unit)]

    # Keep as much together as still allows a split.
    for relation in (Relation.NAME, Relation.RECORDING):
        relatives = [*groups, *group_videos(placements, relation)]
        units = _merge_groups(
            has_masks, [*relatives, *(pieces if relation is Relation.NAME else ())]
        )
        has_conflict = any(len({decided[v] for v in unit if v in decided}) > 1 for unit in units)
        if not has_conflict and (len(list_usable(units)) > 1 or decided):
            break
    if len(list_usable(units)) < 2 and not decided:
        raise _make_too_few_error(dataset, has_masks, units, hold_out.by)
    if relation is not Relation.NAME:
        reporter.warn(
            f"{dataset}: by their names or frames, all videos are shots of one. They are split."
        )

    ranks = {
        unit: _rank_name(min(subjects[video] for video in unit), hold_out.seed)
        if subjects
        else _rank_unit(dataset, unit, extents, relation, hold_out.seed)
        for unit in units
    }
    earlier = hold_out.earlier.get(dataset, Sides())
    val_units = set()
    for unit in units:
        remembered = [earlier.find_side(video, extents[video]) for video in unit]
        # Precedence: relatives in other datasets, then an earlier hold-out, then the hash.
        sides = [decided[video] for video in unit if video in decided]
        sides = sides or [side for side in remembered if side is not None]
        hash_value, _ = ranks[unit]
        is_held_out = all(sides) if sides else hash_value < hold_out.fraction
        if is_held_out:
            val_units.add(unit)

    # If a side has no usable unit, it gets the one whose hash is nearest.
    usable_units = sorted(list_usable(units), key=ranks.__getitem__)
    movable_units = [unit for unit in usable_units if unit.isdisjoint(decided)]
    moved_unit: frozenset[str] = frozenset()
    if len(usable_units) > 1 and movable_units:
        if val_units.isdisjoint(usable_units):
            val_units.add(moved_unit := movable_units[0])
        elif val_units.issuperset(usable_units):
            val_units.remove(moved_unit := movable_units[-1])
    moved_recordings = {extents[v].recording for v in moved_unit if extents[v].is_segment}
    if moved_recordings:
        side = "val" if moved_unit in val_units else "train"
        reporter.say(
            f"note: {dataset}: no recording falls to {side}, so it gets "
            f"{few(sorted(moved_recordings))}. Keep the --name when you add recordings, or that "
            "may change."
        )
    return {video for unit in val_units for video in unit}


def _check_names_are_free(dataset: str, source: Source) -> None:
    for name in name_train_and_val(dataset):
        if name != dataset and name in source.names():
            raise UsageError(
                f"--hold-out would make {name} from {dataset}, but there is one already. Name only "
                f"{dataset}, or remove --hold-out."
            )


def _report_related(related: RelatedVideos, reporter: Reporter, has_several_datasets: bool) -> None:
    """Tell the user which videos stay on one side, and why."""
    for pairs, description in (
        (related.copies, "videos that share frames"),
        (related.pieces, "videos that continue each other"),
    ):
        keys = dict.fromkeys(key for pair in pairs for key in pair)
        groups = [sorted(group) for group in _merge_groups(keys, pairs)]
        if not groups:
            continue
        labels = []
        for group in groups:
            names = [
                f"{dataset}/{video}" if has_several_datasets else video for dataset, video in group
            ]
            labels.append(_join_names(names))
        first_dataset, _ = groups[0][0]
        title = "" if has_several_datasets else f"{first_dataset}: "
        reporter.say(f"{title}{description} stay on one side: {few(labels)}")
    if related.common:
        reporter.say(
            f"note: {counted(len(related.common), 'video')} have some frames in common, as of an "
            f"intro ({related.common[0]}). That does not keep them on one side."
        )


def _join_names(names: Sequence[str]) -> str:
    """Return `a + b + 3 more`, with at most `MAX_NAMED_VIDEOS` names."""
    rest = [f"{len(names) - MAX_NAMED_VIDEOS} more"] if len(names) > MAX_NAMED_VIDEOS else []
    return " + ".join([*names[:MAX_NAMED_VIDEOS], *rest])


class Splitter:
    """Runs `choose_videos` on each dataset, and keeps units that span datasets on one side."""

    def __init__(
        self, splits: Sequence[Split], related: RelatedVideos, subjects: Mapping[VideoKey, str] = {}
    ) -> None:
        self.splits = splits
        self._subjects = subjects
        self._extents = {s.dataset: {v.name: v.extent for v in s.videos} for s in splits}
        placements = [
            ((s.dataset, video), place_video(s.original_name, extent)._replace(dataset=s.dataset))
            for s in splits
            for video, extent in self._extents[s.dataset].items()
        ]
        keys = [key for key, _ in placements]
        # The pixels of a segment change with its row, and so must not decide its side.
        segments = {key for key, placement in placements if placement.extent.is_segment}
        self.related = replace(
            related,
            copies=[pair for pair in related.copies if segments.isdisjoint(pair)],
            pieces=[pair for pair in related.pieces if segments.isdisjoint(pair)],
        )
        """The relations by pixels that keep videos on one side."""
        by_subject: dict[str, list[VideoKey]] = {}
        for key, subject in subjects.items():
            by_subject.setdefault(subject, []).append(key)
        copies = [
            *self.related.copies,
            *group_videos(placements, Relation.RECORDING),
            *by_subject.values(),
        ]
        relatives = [*copies, *self.related.pieces, *group_videos(placements, Relation.NAME)]
        self._copy_units = [unit for unit in _merge_groups(keys, copies) if len(unit) > 1]
        self._recording_units = [unit for unit in _merge_groups(keys, relatives) if len(unit) > 1]

    def choose_all(
        self, hold_out: HoldOut, reporter: Reporter, drawn: Mapping[str, Sides] | None = None
    ) -> dict[str, set[str]]:
        """Return the videos to hold out of each dataset. Raises as `choose_videos`.

        `drawn` has sides that the caller has chosen for whole videos, with or without masks.
        """
        is_held_out: dict[VideoKey, bool] = {}
        held_out = {}
        for split in self.splits:
            extents = self._extents[split.dataset]
            has_masks = {v.name: bool(v.list_present("gt").any()) for v in split.videos}
            if drawn and not any(extent.is_segment for extent in extents.values()):
                has_masks = dict.fromkeys(has_masks, False)
            # Videos with relatives in an earlier dataset follow these, if those all agree.
            decided: dict[str, bool] = {}
            for unit in (*self._recording_units, *self._copy_units):
                unit_sides = {is_held_out[key] for key in unit if key in is_held_out}
                if len(unit_sides) == 1:
                    decided |= dict.fromkeys(_list_videos(unit, split), unit_sides.pop())
            val_videos = choose_videos(
                split.original_name,
                has_masks,
                replace(hold_out, earlier={split.original_name: drawn[split.dataset]})
                if drawn
                else hold_out,
                [_list_videos(unit, split) for unit in self._copy_units],
                reporter,
                extents=extents,
                pieces=[_list_videos(unit, split) for unit in self._recording_units],
                decided=decided,
                subjects={v: s for (d, v), s in self._subjects.items() if d == split.dataset},
            )
            held_out[split.dataset] = val_videos
            is_held_out |= {(split.dataset, video): video in val_videos for video in has_masks}
        return held_out


def _list_videos(unit: Iterable[VideoKey], split: Split) -> list[str]:
    """Return the names of the videos of `unit` that belong to the dataset `split`."""
    return [video for dataset, video in unit if dataset == split.dataset]


def _split_dataset(split: Split, held_out: Collection[str], option: str) -> list[Split]:
    """Return NAME_train, and NAME_val with the videos `held_out`. An empty side is left out."""
    train_name, val_name = name_train_and_val(split.dataset)
    train = subset.keep_videos(split, [v for v in split.videos if v.name not in held_out], option)
    val = subset.keep_videos(split, [v for v in split.videos if v.name in held_out], option)
    # The name NAME_val already tells of the hold-out. So it is listed among the selections only
    # if there are earlier ones.
    val_selections = val.selections if split.selections else split.selections
    val = val.model_copy(update={"weight": None, "selections": val_selections})
    parts = []
    for part, name, side in ((train, train_name, "train"), (val, val_name, "val")):
        origin = split.original_name if name != split.original_name else None
        if part.videos:
            parts.append(part.model_copy(update={"dataset": name, "split": side, "origin": origin}))
    return parts


def _warn_of_parted_copies(
    related: RelatedVideos, held_out: Mapping[str, Collection[str]], reporter: Reporter
) -> None:
    """Warn of segments that look like a video of another recording on the other side."""
    parted = [
        f"{first} and {second}"
        for (first_dataset, first), (second_dataset, second) in related.copies
        if (first in held_out[first_dataset]) != (second in held_out[second_dataset])
    ]
    if parted:
        reporter.warn(
            f"these videos seem to share frames, but lie on different sides: {few(parted, 3)}. If "
            "they are copies, delete the rows of one from the table of segments."
        )


def _warn_of_moved_segments(
    split: Split, held_out: Collection[str], hold_out: HoldOut, reporter: Reporter
) -> None:
    """Warn of segments that change their side, as when all recordings of the other one are gone."""
    earlier = hold_out.earlier.get(split.original_name, Sides())
    moved = []
    for video in (video for video in split.videos if video.extent.is_segment):
        was_held_out = earlier.recordings.get(
            video.extent.recording, earlier.videos.get(video.name)
        )
        if was_held_out not in (None, video.name in held_out):
            moved.append(video.name)
    if moved:
        reporter.warn(
            f"{split.dataset}: {few(moved)} changed between train and val, so do not score earlier "
            "runs on this split."
        )


def _warn_if_far_from_fraction(
    splitter: Splitter,
    held_out: Mapping[str, Collection[str]],
    hold_out: HoldOut,
    format_command: Callable[[int], str],
    reporter: Reporter,
) -> None:
    """Warn of datasets whose held-out share is far from the fraction, and propose a better seed."""
    fraction = hold_out.fraction
    target_counts = {s.dataset: max(1, round(fraction * len(s.videos))) for s in splitter.splits}

    def measure_deviation(videos: Mapping[str, Collection[str]]) -> int:
        return sum(abs(len(videos[name]) - target) for name, target in target_counts.items())

    off_target = [
        name for name, n in target_counts.items() if abs(len(held_out[name]) - n) > max(1, n / 2)
    ]
    if not off_target:
        return
    silent = Reporter(quiet=True)
    silent.console.quiet = True
    best_deviation, seed = min(
        (measure_deviation(splitter.choose_all(HoldOut(fraction, seed), silent)), seed)
        for seed in range(SEEDS_TRIED)
        if seed != hold_out.seed  # with which the manifest keeps its earlier sides
    )
    advice = (
        f" {format_command(seed)} comes closer."
        if best_deviation < measure_deviation(held_out)
        else ""
    )
    reporter.warn(
        f"{few(off_target)}: the held-out share is far from {fraction:.0%}, as each "
        f"{hold_out.by or 'video'}'s side is chosen independently.{advice}"
    )


def _make_too_few_error(
    dataset: str, has_masks: Mapping[str, bool], units: Iterable[Collection[str]], by: str | None
) -> DataError:
    what = "videos with masks" if any(has_masks.values()) else "videos"
    copies = max(units, key=len)
    shared = f"frames, a recording or their {by}" if by else "frames or a recording"
    reason = f", and these share {shared}: {few(sorted(copies))}" if len(copies) > 1 else ""
    return DataError(
        f"{dataset}: a hold-out needs at least two different {what}, one for each side{reason}. "
        "Add videos, or train without validation."
    )


def _merge_groups[T: Hashable](
    videos: Iterable[T], groups: Iterable[Collection[T]]
) -> list[frozenset[T]]:
    """Merge overlapping groups into connected components.

    The videos a, b, c, d with the groups (a, b) and (b, c) give {a, b, c} and {d}.
    """
    index_of = {video: index for index, video in enumerate(videos)}
    edges: list[tuple[int, int]] = []
    for group in groups:
        edges += pairwise(index_of[video] for video in group if video in index_of)
    component_ids = connect_items(len(index_of), edges)
    components: dict[int, list[T]] = {}
    for video, component_id in zip(index_of, component_ids, strict=True):
        components.setdefault(component_id, []).append(video)
    return [frozenset(component) for component in components.values()]


def _rank_unit(
    dataset: str,
    unit: Collection[str],
    extents: Mapping[str, Extent],
    relation: Relation,
    seed: int,
) -> tuple[float, str]:
    """Return (hash from 0 to 1, first name) of a unit. The name breaks ties in sorting.

    `relation` has formed the units. The hash is that of the name which their videos share.
    """
    first = min(extents[video].recording for video in unit)
    is_exact = relation is Relation.RECORDING and any(extents[v].is_segment for v in unit)
    name = first if is_exact else name_recording(dataset, first)
    return _rank_name(name, seed)[0], first


def _rank_name(name: str, seed: int) -> tuple[float, str]:
    digest = hashlib.sha256(f"{seed}/{name}".encode()).digest()
    return int.from_bytes(digest[:6], "big") / 2**48, name
