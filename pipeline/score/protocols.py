"""Evaluation protocols: which frames count, how metrics are averaged, and which are shown.

    protocol = protocols.get("davsod")            # or protocols.choose_protocol(dataset)

They are described in docs/metrics.md.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Literal, cast

from vsodpipe.datasets import card, catalogue
from vsodpipe.errors import UsageError, unknown
from vsodpipe.io.text import read_toml
from vsodpipe.manifest.schema import Video
from vsodpipe.provenance.import_facts import read_import_facts
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.score.metrics.table import Metric
from vsodpipe.score.results import ProtocolFacts

Frames = Literal["trim", "inner", "all", "non-empty"]
Average = Literal["frame", "video", "class", "object"]

OBJECT_METRICS = ("jf", "j_mean", "j_recall", "j_decay", "f_mean", "f_recall", "f_decay")
"""The metrics of a protocol that evaluates by object."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Protocol:
    """Which frames count and how metrics are averaged; stored in every result."""

    name: str
    used_by: str
    """The benchmarks or papers that use it."""
    headline: tuple[str, ...]
    """Keys of METRICS shown in tables, in order; results have the others as well."""
    frames: Frames
    """trim: all annotated frames of a video but the first and last of them. inner: all
    annotated frames but the first and last frame of the video. non-empty: frames with foreground in
    the mask; videos without any are skipped."""
    average: Average
    """frame: over all frames of the dataset. video: per video, then over videos. class: per video,
    then over the videos of a class, then over classes. object: per object of a video, then over
    all objects; predictions are then images of object IDs."""
    saliency: str = "each map stretched to 0..1 by its own minimum and maximum"
    threshold: str = "J and boundary F: 8-bit value >= 128, not stretched"
    curves: str = "256 thresholds, >=; averaged first, then maximum and mean"
    sizes: Literal["refused", "bilinear"] = "refused"
    """What happens to maps that differ in size from their masks: an error, or resizing."""
    flavour: Literal["pysod", "a2s", "ids", "proposals"] = "pysod"
    """Definitions of S, F, E and MAE: those of PySODMetrics or of the A2S-v2 script. By object:
    whether a prediction has the ID of its object, or is assigned to one."""
    skips_void: bool = False
    """Whether void pixels are left out, which otherwise count as background."""

    @property
    def is_by_object(self) -> bool:
        """Whether it evaluates each object, and not the foreground."""
        return self.average == "object"

    @property
    def assigns_proposals(self) -> bool:
        """Whether predicted objects have IDs of their own, and void pixels are left out."""
        return self.flavour == "proposals"

    def defines(self, metric: Metric) -> bool:
        """Return whether results have this `metric`; A2S-v2 has no E curve."""
        if self.is_by_object:
            return metric.key in OBJECT_METRICS
        return self.flavour == "pysod" or metric.key not in ("max_e", "mean_e")

    def facts(self) -> ProtocolFacts:
        """Return the protocol as JSON values."""
        facts = cast(ProtocolFacts, asdict(self))
        if not self.skips_void:  # so that the scores of earlier versions stay valid
            del facts["skips_void"]
        return facts


PROTOCOLS: Mapping[str, Protocol] = {
    name: Protocol(name=name, **{**table, "headline": tuple(table["headline"])})
    for name, table in read_toml(Path(__file__).with_suffix(".toml")).items()
}
"""All protocols by name."""

FOR_VIDEOS = replace(PROTOCOLS["davis16"], frames="inner")
"""The default for the user's own videos. It is `davis16` if every frame has a mask."""
FOR_IMAGES = PROTOCOLS["a2s"]
"""The default for the user's own still images."""


def get(name: str) -> Protocol:
    """Return the protocol `name`. Raises UsageError."""
    if not isinstance(name, str) or name not in PROTOCOLS:
        raise unknown("protocol", name, PROTOCOLS)
    return PROTOCOLS[name]


def of(dataset: str, root: Path | None = None) -> Protocol:
    """Return the protocol on the card of `dataset`; `FOR_VIDEOS` without one.

    `root` is the data root with the user's own cards. Raises UsageError for an unknown protocol.
    """
    on_card = card.find_card(dataset, root)
    if on_card is None or not (name := on_card[0].protocol):
        return FOR_VIDEOS
    if name not in PROTOCOLS:
        raise unknown(f"protocol in {on_card[0].file}:", name, PROTOCOLS)
    return PROTOCOLS[name]


def choose_protocol(dataset: Dataset, named: Protocol | None = None) -> Protocol:
    """Return the protocol for a dataset: the `named` one, that on its card, or the default.

    It leaves out the void pixels of a dataset if the user has named them. The default leaves out
    detected void too, which published protocols count. Raises UsageError for an invalid card.
    """
    protocol = named or of(dataset.split.original_name, catalogue.cards_root(dataset.root))
    is_default = protocol is FOR_VIDEOS
    if is_default and _has_only_images(dataset):
        protocol = FOR_IMAGES
    skips_void = "ignore" in dataset.maps and (is_default or _has_named_void(dataset))
    return replace(protocol, skips_void=True) if skips_void else protocol


def _has_named_void(dataset: Dataset) -> bool:
    """Return whether `--void` was given to this command, or to its manifest, store or import."""
    return bool(dataset.mask_encoding.named_void) or read_import_facts(dataset).has_named_void


def _has_only_images(dataset: Dataset) -> bool:
    """Return whether each video is a still image, and not one frame that was selected of many."""
    return all(
        len(video.frames) == 1
        and (video.frames[0].gt is None or bool(list_skipped_frames(dataset, video, "inner")))
        for video in dataset.videos
    )


def list_skipped_frames(dataset: Dataset, video: Video, rule: str) -> tuple[str, ...]:
    """Return the names of the annotated frames that a `rule` of `Protocol.frames` leaves out."""
    if rule == "inner":
        inner_ends = dataset.list_inner_ends(video)
        return tuple(name for name in video.list_ends() if name not in inner_ends)
    return video.list_ends() if rule == "trim" else ()


def class_of(video: str) -> str:
    """Return the class of a YouTube-Objects `video`: the part before the first underscore."""
    name = video.partition("_")[0]
    if not name:
        raise UsageError(
            f"{video}: no class in this name. Use a protocol that averages over videos."
        )
    return name
