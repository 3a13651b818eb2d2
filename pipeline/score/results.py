"""The types of the result of `vsodpipe eval`, which is also the content of `scores.json`.

    EvalResult -> "methods" -> MethodResult -> "datasets" -> DatasetResult -> "total" -> MetricRow

All of them are plain dicts with JSON values.
"""

from collections.abc import Mapping
from typing import Any, NotRequired, TypedDict

MetricRow = dict[str, Any]
"""Key of a metric in `METRICS` -> its value, None if undefined. A row also has counts such as
`frames`. The protocol decides which keys exist."""


class ProtocolFacts(TypedDict):
    """The fields of a `protocols.Protocol`, which explains them."""

    name: str
    used_by: str
    headline: tuple[str, ...] | list[str]
    frames: str
    average: str
    saliency: str
    threshold: str
    curves: str
    sizes: str
    flavour: str
    skips_void: NotRequired[bool]


class GroupMeans(TypedDict, total=False):
    """The metrics under each way of averaging. An evaluation by object has none of these."""

    frame_mean: MetricRow
    """The mean over all frames of the dataset."""
    video_mean: MetricRow
    """The mean over the videos."""
    class_mean: MetricRow
    """The mean over the classes, if the videos have classes."""
    classes: dict[str, MetricRow]
    """Class -> the mean over its videos."""


class DatasetMetrics(GroupMeans):
    """All metrics of one method on one dataset."""

    total: MetricRow
    """The average that the protocol reports, with the number of `videos`."""
    videos: dict[str, MetricRow]
    objects: NotRequired[dict[str, MetricRow]]
    """VIDEO_ID -> the metrics of that object; only in an evaluation by object."""
    curves: dict[str, list[float]]
    """Name, such as `precision` -> its value at each of 256 thresholds. Empty by object."""


class Coverage(TypedDict):
    """How many videos and frames were evaluated, and how many the dataset has."""

    videos: int
    of_videos: int
    frames: int
    of_frames: int


class EvalRecord(TypedDict):
    """The provenance of metrics: the fields of a `derived.Record`."""

    made_by: str
    settings: dict[str, Any]
    inputs: dict[str, str]
    """The fingerprints of the `maps` and the `masks`. Empty if the masks are files at a URL."""
    made: dict[str, Any]


class DatasetRemarks(TypedDict, total=False):
    """What is unusual about an evaluation. Keys that do not apply are left out."""

    coverage: Coverage
    """Present only if saliency maps or masks are missing."""
    card_protocol: str
    """The dataset's usual protocol, if another one was used."""
    of_videos: int
    """The number of videos on the dataset's card, if the manifest has fewer."""
    selections: list[dict[str, Any]]
    """The steps that have filtered the dataset, each with the fields of a `schema.Selection`."""
    selected_frames: int
    """The number of frames that these steps have left."""
    variant: str
    """`cpu` for the small variant of a network."""
    notes: list[str]
    """Remarks for a reader of the metrics, such as `epoch 2 of 400`."""


class DatasetDetails(DatasetRemarks):
    """The part of a result that is known before any metric is computed."""

    record: EvalRecord


class DatasetResult(DatasetMetrics, DatasetDetails):
    """The evaluation of one method on one dataset."""

    protocol: ProtocolFacts
    maps: str
    """The folder with the saliency maps of this dataset."""
    skipped_videos: list[str]
    """Videos that do not count, because they have no foreground or no object."""
    empty_masks: int
    """The number of ground-truth masks without foreground."""
    resized_maps: int
    """The number of saliency maps that were resized to their masks."""
    attributes: NotRequired[dict[str, MetricRow]]
    """With --attributes: attribute -> the mean over the videos that have it."""


ResultsByMethod = Mapping[str, DatasetResult]
"""Method -> its evaluation, all on the same dataset."""


class MethodResult(TypedDict):
    """The evaluations of one method."""

    maps: str
    """The folder with the saliency maps of all its datasets."""
    datasets: dict[str, DatasetResult]


class MetricComparison(TypedDict):
    """One metric of two methods, compared on the videos for which both have a value."""

    metric: str
    heading: str
    videos: int
    first: float
    """The mean of the first method."""
    other: float
    difference: float
    """`first` minus `other`."""
    better: int
    """The number of videos on which the first method is better."""
    worse: int
    p: float
    """The p-value of a paired permutation test."""


class MethodComparison(TypedDict):
    """The significance tests between two methods on one dataset."""

    first: str
    other: str
    rows: list[MetricComparison]


class RunComparison(TypedDict):
    """What differs between two training runs."""

    first: str
    other: str
    rows: list[dict[str, str]]
    """Each has the fields of a `run_differences.RunDifference`."""


class EvalResult(TypedDict):
    """The evaluation of all methods on all datasets. A `scores.json` has only one method."""

    manifests: list[str]
    methods: dict[str, MethodResult]
    comparison: NotRequired[dict[str, list[MethodComparison]]]
    """With --compare: dataset -> the first method against each other one."""
    differences: NotRequired[list[RunComparison]]
    """With --compare: the first run against each other one."""
    wide: NotRequired[dict[str, Any]]
    """With --wide: the fields of a `wide_table.WideTable`."""


class FlowMethodResult(TypedDict):
    """The errors of the optical flow in one folder."""

    folder: str
    videos: dict[str, MetricRow]
    """Video -> `epe`, `outlier_percent`, and the numbers of `frames` and `pixels`."""
    total: MetricRow
    """The same over all frames, with the numbers of `videos` and `missing_frames`."""


class FlowEvalResult(TypedDict):
    """The result of `vsodpipe eval --truth`, which evaluates optical flow."""

    truth: str
    """The folder of the ground-truth flow."""
    methods: dict[str, FlowMethodResult]
