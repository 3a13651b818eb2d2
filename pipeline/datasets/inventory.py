"""For `vsodpipe datasets`: which datasets are present, missing or incomplete in the data root.

`inspect_datasets` compares the numbers of videos, frames and masks with the dataset cards. The
`describe_` functions format the result for the terminal.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from vsodpipe.datasets import card as dataset_cards
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.card import Card, CardSplit
from vsodpipe.datasets.importing.import_record import read_stride
from vsodpipe.errors import DataError, counted, shell


@dataclass(frozen=True)
class DatasetState:
    """One split of a card, or a dataset without a card, in the data root."""

    dataset: str
    card: str | None
    state: str
    """present, missing or incomplete."""
    videos: int
    """Videos found; 0 for still images."""
    frames: int
    masks: int
    expected_videos: int | None
    expected_frames: int | None
    problem: str | None = None
    """What is missing."""
    store: str | None = None
    """The path of the store, if the dataset is a store."""


def inspect_datasets(root: Path, only: str | None = None) -> list[DatasetState]:
    """Return the state of the splits of all cards, then of datasets without a card.

    With `only`, return those of this card, or this dataset. Folders are listed, but files are not
    opened; the first frame of each video must exist.
    """
    cards = dataset_cards.load_cards(root)
    states = []
    for card in cards.values():
        if only in (None, card.key):
            for name, split in card.splits.items():
                states.append(_inspect_dataset(root, card.get_dataset_name(name), card, split))
    card_names = {state.dataset for state in states} | {card.name for card in cards.values()}
    if only not in cards:
        for name in catalogue.present(root):
            if name not in card_names and only in (None, name):
                states.append(_inspect_dataset(root, name, None, CardSplit()))
    return states


def _inspect_dataset(root: Path, dataset: str, card: Card | None, split: CardSplit) -> DatasetState:
    """Count what `dataset` has, and compare it with its `split` of the card."""
    key = card.key if card else None
    is_image = card is not None and card.kind == "image"
    expected_videos = None if is_image else split.count
    expected_frames = split.count if is_image else split.frames
    expected_masks = split.masks
    if not (root / dataset).is_dir():
        return DatasetState(dataset, key, "missing", 0, 0, 0, expected_videos, expected_frames)
    try:
        stride = read_stride(root / dataset)
        if card is not None and stride not in (None, card.step):
            # The card's totals hold only for its default stride.
            counts = [n for n in split.videos.values() if n is not None]
            are_known = card.step == 1 and counts and len(counts) == len(split.videos)
            expected_frames = sum(-(-n // (stride or 1)) for n in counts) if are_known else None
            expected_masks = None
        videos = catalogue.find(dataset, root).videos
    except DataError as error:
        return DatasetState(
            dataset, key, "incomplete", 0, 0, 0, expected_videos, expected_frames, str(error)
        )
    frames = [frame for video in videos for frame in video.frames]
    mask_count = sum(frame.gt is not None for frame in frames)
    video_count = 0 if is_image else len(videos)
    video_names = {video.name for video in videos}
    problem = None
    if broken := [v.name for v in videos if not v.frames[0].img.exists()]:
        problem = f"{len(broken)} videos are broken links (first: {broken[0]})"
    elif missing := [name for name in split.videos if name not in video_names]:
        problem = f"{len(missing)} of {len(split.videos)} videos are missing"
    elif expected_videos is not None and video_count < expected_videos:
        problem = f"{expected_videos - video_count} of {expected_videos} videos are missing"
    elif expected_frames is not None and len(frames) < expected_frames:
        problem = f"{expected_frames - len(frames)} of {expected_frames} frames are missing"
    elif expected_masks is not None and mask_count < expected_masks:
        problem = f"{expected_masks - mask_count} of {expected_masks} masks are missing"
    state = "incomplete" if problem else "present"
    return DatasetState(
        dataset,
        key,
        state,
        video_count,
        len(frames),
        mask_count,
        expected_videos,
        expected_frames,
        problem,
    )


def describe_own_dataset(state: DatasetState, root: Path) -> str:
    """Describe a dataset without a card, for the user."""
    problem = f" ({state.problem})" if state.problem else ""
    location = state.store or root / state.dataset
    return (
        f"{location}: no card, {state.state}: {counted(state.videos, 'video')}, "
        f"{counted(state.frames, 'frame')}, {counted(state.masks, 'mask')}{problem}"
    )


def describe_card(card: Card, root: Path, states: Iterable[DatasetState]) -> str:
    """Describe a card and the `states` of its datasets, for the user."""
    lines = [f"{card.key}: {card.title}", f"  home        {card.home}"]
    rows = {
        "download": card.download,
        "terms": card.terms or "unknown; see the home page",
        "cite": card.citation or "unknown; see the home page",
        "kind": ", ".join((f"{card.kind}s", *card.auxiliary)),
        "masks": card.annotation,
        "mask rule": ", ".join(dict.fromkeys(layout.mask for layout in card.layouts)),
        "card": card.file and str(card.file),
        "frame step": None if card.step == 1 else f"{card.step} (import --stride)",
        "protocol": card.protocol,
    }
    lines += [f"  {name:<11} {text}" for name, text in rows.items() if text]
    lines.append(f"  import      {shell('vsodpipe', 'import', card.key, 'FOLDER_OR_ARCHIVE')}")
    lines.append("  expected files, relative to the folder or to that of a split:")
    for layout in card.layouts:
        lines.append("    " + "  ".join((layout.img, *layout.gt, *layout.maps.values())))
    lines.append(f"  in {root}:")
    for state in states:
        expected = describe_size(card.kind, state.expected_videos, state.expected_frames)
        content = describe_size(card.kind, state.videos, state.frames)
        text = "" if state.state == "missing" else f", found {content}, {state.masks} masks"
        problem = f" ({state.problem})" if state.problem else ""
        lines.append(f"    {state.dataset}: {state.state}: expected {expected}{text}{problem}")
    return "\n".join(lines)


def describe_size(kind: str, videos: int | None, frames: int | None) -> str:
    """Describe the size of a dataset; `frames` is the number of still images, too."""
    if kind == "image":
        return "unknown number" if frames is None else counted(frames, "image")
    if videos is None:
        return "unknown number"
    return counted(videos, "video") + ("" if frames is None else f", {counted(frames, 'frame')}")
