"""Dataset cards: a TOML file for each published dataset, with its download, layouts and splits.

`load_cards` returns the built-in cards of `vsodpipe.cards`, and the user's private cards from the
folder `cards` of the data root. A card's key is its file name, such as `davis`. Each split becomes
a dataset such as DAVIS_train, whose card `find_card` returns. `parse_card` validates one card, and
`read_video_list` reads the files in which a download lists the videos of a split.
"""

import re
import tomllib
from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass, field, fields
from functools import cache
from importlib import resources
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, ConfigDict, Field, TypeAdapter, ValidationError, with_config

from vsodpipe import arrays
from vsodpipe.datasets.user_maps import MapName
from vsodpipe.errors import DataError, UsageError, unknown
from vsodpipe.io.table_rows import split_line, split_lines
from vsodpipe.io.text import make_name_key, parse_toml, read_text

OVERRIDABLE_CARDS = ("davis17", "davis17u")
"""Built-in cards that private cards may override, as earlier versions left these names free."""
MaskRule = Literal["objects", "soft", "half", "maximum", "union", "lossy", "fbms"]
"""The mask rules, described in `importing/mask_rules.py`."""
PRIVATE_FOLDER = "cards"
"""Folder of the data root with private cards."""
_RESERVED_FIELDS = {"key", "file"}
"""Fields of `Card` that come from its file name, not from its text."""


@with_config(ConfigDict(extra="forbid"))
@dataclass(frozen=True, slots=True)
class DownloadLayout:
    """One layout of the official download: path patterns below the folder of a split.

    `{frame}` is the stem of an image, `{object}` the folder of one of its objects, `{root}` the
    name of the split's folder. Other placeholders are parts of the video's name. `.*` matches any
    image extension, `*` any single folder.
    """

    img: str
    gt: Annotated[tuple[str, ...], BeforeValidator(lambda x: (x,) if type(x) is str else x)] = ()
    """The patterns of the masks. A card may give a single one as a plain string."""
    maps: Mapping[str, str] = field(default_factory=dict)
    """The pattern of each map, by `KEY` or `KEY:ROLE` as in `--map`. Built-in ones, such as depth,
    may also be fields of their own."""
    mask: MaskRule = "objects"
    """How the masks are converted on import."""


@with_config(ConfigDict(extra="forbid"))
@dataclass(frozen=True, slots=True)
class CardSplit:
    """A split: its folder in the download, and its expected content as far as known."""

    lists: tuple[str, ...] = ()
    """Files of the download that list its videos; the first one found is used."""
    roots: tuple[str, ...] = ("",)
    """Possible folders of the split; an empty name is the base folder, shared by all splits."""
    videos: Mapping[str, int | None] = field(default_factory=dict)
    """Videos by name, with their number of frames if known."""
    count: int | None = None
    """Number of videos, or of still images."""
    frames: int | None = None
    """Number of frames in all videos."""
    masks: int | None = None
    """Number of annotated frames."""
    exclude: tuple[str, ...] = ()
    unsure: bool = False
    """Whether `count` is uncertain, because copies in circulation differ."""


@with_config(ConfigDict(extra="forbid"))
@dataclass(frozen=True, slots=True)
class Card:
    """What is known about a dataset; unknown fields are None or empty."""

    key: str
    """The card's file name without `.toml`, such as `davis`."""
    name: str
    """The first part of the names of its datasets, such as `DAVIS`."""
    title: str
    home: str
    layouts: Annotated[tuple[DownloadLayout, ...], Field(min_length=1)]
    splits: Annotated[dict[str, CardSplit], Field(min_length=1)]
    download: str | None = None
    terms: str | None = None
    citation: str | None = None
    kind: Literal["video", "image"] = "video"
    annotation: str = "dense"
    """`dense`, or a description of the frames that have a mask."""
    protocol: str | None = None
    """The name of the evaluation protocol."""
    step: Annotated[int, Field(ge=1)] = 1
    """Import every Nth frame by default."""
    folders: tuple[str, ...] = ()
    """Other names of the unpacked folder."""
    pattern: str | None = None
    """Regular expression for video names, for splits without a list of videos."""
    masked_only: bool = False
    """Whether to leave out videos without any mask."""
    rename: Mapping[str, str] = field(default_factory=dict)
    """Regular expressions for the video names in re-packed copies -> official names."""
    includes: tuple[str, ...] = ()
    """Other cards that the same download may have, and that are imported with it."""
    file: Path | None = None
    """Path of a private card; None for a built-in one."""

    def get_dataset_name(self, split: str) -> str:
        """Return the name of the folder in the data root, such as DAVIS_train."""
        return f"{self.name}_{split}"

    def get_official_name(self, video: str) -> str:
        """Return the official name of a video in a re-packed copy."""
        for pattern, name in self.rename.items():
            if match := re.fullmatch(pattern, video):
                return match.expand(name)
        return video

    def list_videos(self) -> set[str]:
        """Return the listed videos of all splits."""
        return {video for split in self.splits.values() for video in split.videos}

    @property
    def auxiliary(self) -> tuple[str, ...]:
        """The names of the dataset's maps besides images and masks, such as depth."""
        return tuple(sorted({name for layout in self.layouts for name in layout.maps}))


_CARD_ADAPTER = TypeAdapter(Card)


def read_video_list(file: Path, videos: Collection[str]) -> list[str]:
    """Return the names of the videos in a split's list `file`, without duplicates.

    A row is a name (`bear`) or the path of a frame (`JPEGImages/bear/00000.jpg`), and may have
    further columns. Names get the spelling of the known `videos`, whatever their case. A row that
    matches no video is returned unchanged, unless it begins with `#`.
    """
    video_by_key = {make_name_key(video).casefold(): video for video in videos}
    video_by_key |= {make_name_key(video): video for video in videos}
    names = []
    for _, row in split_lines(read_text(file)):
        # The separator is unknown, so try the whole row, and its first cell under each separator.
        first_cells = [row, *(split_line(row, separator)[0] for separator in "\t;, ")]
        paths = [cell.replace("\\", "/").strip("/").split("/") for cell in first_cells]
        # In the path of a frame, the parent folder names the video.
        keys = [make_name_key(path[-2] if len(path) > 1 else path[0]) for path in paths]
        keys += [key.casefold() for key in keys]
        video = next((video_by_key[key] for key in keys if key in video_by_key), None)
        if not row.startswith("#"):
            names.append(video or row)
        elif video and video.startswith("#") and row.startswith(video):
            names.append(video)
    return list(dict.fromkeys(names))


def parse_card(key: str, text: str, origin: str, file: Path | None = None) -> Card:
    """Parse and validate a card. Raises DataError that names the invalid field.

    Args:
        key: The card's key, such as `davis`.
        text: The TOML text.
        origin: What error messages call the file.
        file: The path of a private card; None for a built-in one.
    """
    values = parse_toml(text, origin)
    try:
        if reserved_fields := values.keys() & _RESERVED_FIELDS:
            reserved = next(iter(reserved_fields))
            raise DataError(f"{origin}: not a valid card: unknown field {reserved}. Remove it.")
        if isinstance(splits := values.get("splits"), dict):
            values["splits"] = {name: _complete_split(split) for name, split in splits.items()}
        if isinstance(values.get("layouts"), list):
            values["layouts"] = list(map(_gather_maps, values["layouts"]))
        card = _CARD_ADAPTER.validate_python({**values, "key": key, "file": file})
    except ValidationError as error:
        raise DataError(
            f"{origin}: not a valid card: {_describe_validation_error(error)}. Fix the file."
        ) from error
    except (ValueError, RecursionError) as error:  # also an int of 5000 digits
        raise DataError(f"{origin}: not a valid card ({error}). Fix the file.") from error
    if problem := _find_invalid_value(card):
        raise DataError(f"{origin}: not a valid card: {problem}. Fix the file.")
    return card


def _gather_maps(values: Any) -> Any:
    """Move built-in maps of a layout's TOML table, such as `depth = ...`, into its table `maps`.

    A malformed table is returned unchanged, for pydantic to report.
    """
    if not isinstance(values, dict) or not isinstance(values.get("maps", {}), dict):
        return values
    maps = {kind: values.pop(kind) for kind in arrays.MAP_KINDS if kind in values}
    return {**values, "maps": maps | values.get("maps", {})}


def _complete_split(values: Any) -> Any:
    """Fill in `count` and `frames` of a split's TOML table from its `videos`.

    `videos` is a table name -> number of frames, or a list of names, which becomes such a table. A
    malformed table is returned unchanged, for pydantic to report.
    """
    videos = values.get("videos", {}) if isinstance(values, dict) else None
    if isinstance(videos, list) and all(isinstance(name, str) for name in videos):
        videos = dict.fromkeys(videos)
    if not isinstance(videos, dict):
        return values
    count = values.get("count", len(videos) or None)
    frames = values.get("frames")
    if frames is None and videos and all(isinstance(n, int) for n in videos.values()):
        frames = sum(videos.values())
    return {**values, "videos": videos, "count": count, "frames": frames}


def _describe_validation_error(error: ValidationError) -> str:
    """Return one fault with its place in the file; a misspelt field comes before a missing one."""
    faults = error.errors(include_url=False, include_input=False)
    fault = min(faults, key=lambda fault: fault["type"] == "missing")
    field_path = ".".join(str(step) for step in fault["loc"])
    if fault["type"] == "missing":
        return f"{field_path} is missing"
    if fault["type"] == "unexpected_keyword_argument":
        *parent_keys, name = fault["loc"]
        if "layouts" in parent_keys:
            names = {field.name for field in fields(DownloadLayout)} | set(arrays.MAP_KINDS)
        elif "splits" in parent_keys:
            names = {field.name for field in fields(CardSplit)}
        else:
            names = {field.name for field in fields(Card)} - _RESERVED_FIELDS
        hint = str(unknown("field", str(name), names))
        return f"at {field_path}: {hint.rstrip('.')}"
    return f"at {field_path}: {fault['msg']}"


def _find_invalid_value(card: Card) -> str | None:
    """Describe the first invalid value of a card; None if all are valid."""
    for layout in card.layouts:
        try:
            for name in layout.maps:
                MapName.parse(name)
        except UsageError as error:
            return str(error).rstrip(".")
    for split in card.splits:
        folder = card.get_dataset_name(split)
        if any(char in folder for char in "/\\\0") or card.name.startswith("."):
            return f"name and split give {folder!r}, which is not a valid folder name"
    for name, pattern in (("pattern", card.pattern or ""), *(("rename", p) for p in card.rename)):
        try:
            re.compile(pattern)
        except re.error as error:
            return f"{name} {pattern!r} is not a valid regular expression ({error})"
    for name in card.rename.values():
        if "/" in name or name.startswith("."):
            return f"rename: {name!r} is not a valid folder name"
    return None


@cache
def _load_built_in_cards() -> dict[str, tuple[Card, str]]:
    """Return key -> (card, TOML text) for the built-in cards."""
    known_cards = {}
    for entry in resources.files("vsodpipe.cards").iterdir():
        key, dot, suffix = entry.name.rpartition(".")
        if suffix == "toml" and dot:
            text = entry.read_text(encoding="utf-8")
            known_cards[key] = parse_card(key, text, entry.name), text
    return dict(sorted(known_cards.items()))


def _differs_from_built_in(key: str, text: str) -> bool:
    """Return whether `text` says something else than a built-in card; comments do not count."""
    _, built_in_text = _load_built_in_cards()[key]
    try:
        return text != built_in_text and tomllib.loads(text) != tomllib.loads(built_in_text)
    except tomllib.TOMLDecodeError:
        return True


def load_cards(root: Path | None = None) -> dict[str, Card]:
    """Return all cards by key (their file name), including the private ones in `root`/cards.

    Raises DataError for an invalid card, for a private card with the name of a built-in one, and
    for two cards of the same dataset.
    """
    by_key = {key: card for key, (card, _) in _load_built_in_cards().items()}
    private_files = sorted(root.glob(f"{PRIVATE_FOLDER}/*.toml")) if root is not None else []
    for file in private_files:
        text = read_text(file)
        if file.stem in _load_built_in_cards():
            if not _differs_from_built_in(file.stem, text):
                continue  # in a git checkout, this folder holds the built-in cards themselves
            if file.stem not in OVERRIDABLE_CARDS:
                raise DataError(
                    f"{file}: {file.stem} is the name of a built-in card. Rename the file, or "
                    "install the version of vsodpipe that it belongs to."
                )
        private_card = parse_card(file.stem, text, str(file), file)
        by_key[file.stem] = private_card
        # A private card also overrides a card that has another key, but the same dataset name.
        for key in OVERRIDABLE_CARDS:
            if key != file.stem and key in by_key and by_key[key].name == private_card.name:
                del by_key[key]
    if any(card.file for card in by_key.values()):  # only private cards can conflict
        _check_unique_datasets(by_key.values())
    return dict(sorted(by_key.items()))


def _check_unique_datasets(cards: Collection[Card]) -> None:
    """Raise DataError if two cards define the same dataset. Private cards must come last."""
    card_by_dataset: dict[str, Card] = {}
    for card in cards:
        for dataset in map(card.get_dataset_name, card.splits):
            first = card_by_dataset.setdefault(dataset, card)
            if first is not card:
                raise DataError(
                    f"{card.file}: {dataset} is already defined by card {first.key}. Choose "
                    "another name."
                )


def find_card(dataset: str, root: Path | None = None) -> tuple[Card, str] | None:
    """Return the card and the split of `dataset`, None if it has no card."""
    return find_card_among(dataset, load_cards(root))


def find_card_among(dataset: str, cards: Mapping[str, Card]) -> tuple[Card, str] | None:
    """Return the card and the split of `dataset` among `cards`; None if it has no card."""
    for card in cards.values():
        for split in card.splits:
            if card.get_dataset_name(split) == dataset:
                return card, split
    return None


def card_to_dict(card: Card) -> dict[str, Any]:
    """Return the known fields of a card as JSON values."""
    return {key: value for key, value in asdict(card).items() if value not in (None, (), {})}
