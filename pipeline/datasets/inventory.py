"""Compare the data root with the cards, and describe cards for the user."""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from vsodpipe.datasets import card as dataset_cards
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.card import Card, CardSplit
from vsodpipe.datasets.importing.data_folder import read_stride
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
    """Its path, if the dataset is a store."""


def inspect_datasets(root: Path, only: str | None = None) -> list[DatasetState]:
    """Return the state of the splits of all cards, then of datasets without a card.

    With `only`, return those of this card, or this dataset. Folders are listed, but files are not
    opened; the first frame of each video must exist.
    """
    cards = dataset_cards.load_cards(root)
    rows = [
        _inspect_dataset(root, card.get_dataset_name(name), card, split)
        for card in cards.values()
        if only in (None, card.key)
        for name, split in card.splits.items()
    ]
    names = {state.dataset for state in rows} | {card.name for card in cards.values()}
    if only not in cards:
        own = [name for name in catalogue.present(root) if name not in names]
        rows += [
            _inspect_dataset(root, name, None, CardSplit()) for name in own if only in (None, name)
        ]
    return rows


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
            counts = [n for n in split.videos.values() if n is not None]
            are_known = card.step == 1 and counts and len(counts) == len(split.videos)
            expected_frames = sum(-(-n // (stride or 1)) for n in counts) if are_known else None
            expected_masks = None
        contents = catalogue.find(dataset, root).videos
    except DataError as error:
        return DatasetState(
            dataset, key, "incomplete", 0, 0, 0, expected_videos, expected_frames, str(error)
        )
    present = [frame for video in contents for frame in video.frames]
    masks = sum(frame.gt is not None for frame in present)
    count = 0 if is_image else len(contents)
    problem = None
    if broken := [v.name for v in contents if not v.frames[0].img.exists()]:
        problem = f"{len(broken)} videos are broken links (first: {broken[0]})"
    elif missing := [name for name in split.videos if name not in {v.name for v in contents}]:
        problem = f"{len(missing)} of {len(split.videos)} videos are missing"
    elif expected_videos is not None and count < expected_videos:
        problem = f"{expected_videos - count} of {expected_videos} videos are missing"
    elif expected_frames is not None and len(present) < expected_frames:
        problem = f"{expected_frames - len(present)} of {expected_frames} frames are missing"
    elif expected_masks is not None and masks < expected_masks:
        problem = f"{expected_masks - masks} of {expected_masks} masks are missing"
    state = "incomplete" if problem else "present"
    return DatasetState(
        dataset, key, state, count, len(present), masks, expected_videos, expected_frames, problem
    )


def describe_own_dataset(state: DatasetState, root: Path) -> str:
    """Describe a dataset without a card, for the user."""
    problem = f" ({state.problem})" if state.problem else ""
    place = state.store or root / state.dataset
    return (
        f"{place}: no card, {state.state}: {counted(state.videos, 'video')}, "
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
