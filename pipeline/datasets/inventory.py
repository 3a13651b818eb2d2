"""For `vsodpipe datasets`: which datasets are present, missing or incomplete in the data root.

`inspect_datasets` compares the numbers of videos, frames and masks with the dataset cards. The
`describe_` functions format the result for the terminal.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe.datasets import card as dataset_cards
from vsodpipe.datasets import catalogue, file_model
from vsodpipe.datasets.card import Card, CardSplit
from vsodpipe.datasets.importing.import_record import read_stride
from vsodpipe.errors import DataError, counted, shell


@dataclass(frozen=True)
class DatasetState:
    """The found and the expected size of one dataset. All numbers are counts; None is unknown."""

    dataset: str
    card: str | None
    """The key of the dataset's card, such as `davis`; None without a card."""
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
    """Return the state of every split of every card, and then of the datasets without a card.

    Files are counted but not opened. Only the first frame of a video is checked for a broken link.

    Args:
        root: The data root.
        only: Restricts the result to the card with this key, or to this dataset without a card.
    """
    cards = dataset_cards.load_cards(root)
    states = []
    for card in cards.values():
        if only in (None, card.key):
            for name, split in card.splits.items():
                states.append(_inspect_dataset(root, card.get_dataset_name(name), card, split))
    card_names = {state.dataset for state in states} | {card.name for card in cards.values()}
    if only not in cards:
        for name in catalogue.list_datasets(root):
            if name not in card_names and only in (None, name):
                states.append(_inspect_dataset(root, name, None, CardSplit()))
    return states


def _inspect_dataset(root: Path, dataset: str, card: Card | None, split: CardSplit) -> DatasetState:
    """Count the videos, frames and masks of a dataset, and compare them with its card's `split`."""
    has_stills = card is not None and card.kind == "image"
    state = DatasetState(
        dataset,
        card=card.key if card else None,
        state="missing",
        videos=0,
        frames=0,
        masks=0,
        expected_videos=None if has_stills else split.count,
        expected_frames=split.count if has_stills else split.frames,
    )
    if not (root / dataset).is_dir():
        return state

    expected_masks = split.masks
    try:
        stride = read_stride(root / dataset)
        if card is not None and stride not in (None, card.step):
            # The card's totals hold only for its default stride.
            state = replace(state, expected_frames=_count_strided_frames(card, split, stride or 1))
            expected_masks = None
        videos = catalogue.find(dataset, root).videos
    except DataError as error:
        return replace(state, state="incomplete", problem=str(error))

    frames = [frame for video in videos for frame in video.frames]
    state = replace(
        state,
        videos=0 if has_stills else len(videos),
        frames=len(frames),
        masks=sum(frame.gt is not None for frame in frames),
    )
    problem = _describe_missing_videos(videos, split) or _describe_shortfall(state, expected_masks)
    return replace(state, state="incomplete" if problem else "present", problem=problem)


def _count_strided_frames(card: Card, split: CardSplit, stride: int) -> int | None:
    """Return how many frames `import --stride` keeps; None unless all full lengths are known."""
    lengths = [length for length in split.videos.values() if length is not None]
    if card.step != 1 or not lengths or len(lengths) != len(split.videos):
        return None
    return sum((length + stride - 1) // stride for length in lengths)  # rounded up


def _describe_missing_videos(
    videos: Sequence[file_model.VideoFiles], split: CardSplit
) -> str | None:
    """Describe broken links to videos, or else the card's missing videos; None if neither."""
    if broken := [video.name for video in videos if not video.frames[0].img.exists()]:
        return f"{counted(len(broken), 'video', 'have')} broken links (first: {broken[0]})"
    if missing := split.videos.keys() - {video.name for video in videos}:
        return f"{len(missing)} of {len(split.videos)} videos are missing"
    return None


def _describe_shortfall(state: DatasetState, expected_masks: int | None) -> str | None:
    """Describe the first count that is lower than expected; None if there is none."""
    for noun, count, expected_count in (
        ("videos", state.videos, state.expected_videos),
        ("frames", state.frames, state.expected_frames),
        ("masks", state.masks, expected_masks),
    ):
        if expected_count is not None and count < expected_count:
            return f"{expected_count - count} of {expected_count} {noun} are missing"
    return None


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
        "card": str(card.file) if card.file else None,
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
        text = (
            "" if state.state == "missing" else f", found {content}, {counted(state.masks, 'mask')}"
        )
        problem = f" ({state.problem})" if state.problem else ""
        lines.append(f"    {state.dataset}: {state.state}: expected {expected}{text}{problem}")
    return "\n".join(lines)


def describe_size(kind: str, videos: int | None, frames: int | None) -> str:
    """Format counts as `30 videos, 2079 frames`; a count of None is unknown.

    If the card's `kind` is `image`, `frames` is the number of still images.
    """
    if kind == "image":
        return "unknown number" if frames is None else counted(frames, "image")
    if videos is None:
        return "unknown number"
    return counted(videos, "video") + ("" if frames is None else f", {counted(frames, 'frame')}")
