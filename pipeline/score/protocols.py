"""Evaluation protocols: which frames count, how metrics are averaged, and which are shown.

    protocol = protocols.get("davsod")            # or protocols.of("DAVSOD_easy35"), from its card

They are described in docs/metrics.md.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal, cast, get_args

from vsodpipe.datasets import card
from vsodpipe.errors import UsageError, unknown
from vsodpipe.io.text import read_toml
from vsodpipe.score.metrics.table import METRICS as METRICS
from vsodpipe.score.metrics.table import Metric, get_metric
from vsodpipe.score.results import ProtocolFacts

Frames = Literal["trim", "all", "non-empty"]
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
    """trim: all annotated frames of a video but the first and last. non-empty: frames with
    foreground in the mask; videos without any are skipped."""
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
    """Whether `--skip-void` leaves void pixels out, which otherwise count as background."""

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

WITHOUT_CARD = "davis16"
"""Protocol of datasets without a card."""


def get(name: str) -> Protocol:
    """Return the protocol `name`. Raises UsageError."""
    if not isinstance(name, str) or name not in PROTOCOLS:
        raise unknown("protocol", name, PROTOCOLS)
    return PROTOCOLS[name]


def of(dataset: str, root: Path | None = None) -> Protocol:
    """Return the protocol on the card of `dataset`, `davis16` if there is no card.

    `root` is the data root with the user's own cards. Raises UsageError for an unknown protocol.
    """
    on_card = card.find_card(dataset, root)
    name = on_card[0].protocol or WITHOUT_CARD if on_card else WITHOUT_CARD
    if on_card and name not in PROTOCOLS:
        raise unknown(f"protocol in {on_card[0].file}:", name, PROTOCOLS)
    return get(name)


def class_of(video: str) -> str:
    """Return the class of a YouTube-Objects `video`: the part before the first underscore."""
    name = video.partition("_")[0]
    if not name:
        raise UsageError(
            f"{video}: no class in this name. Use a protocol that averages over videos."
        )
    return name


def frames_rule(text: str) -> Frames:
    """Return `text` as a rule for frames. Raises UsageError for an unknown one."""
    if text not in get_args(Frames):
        raise unknown("value of --frames:", text, get_args(Frames))
    return cast(Frames, text)


metric = get_metric  # the name under which it was released
