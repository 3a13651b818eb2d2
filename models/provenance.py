"""The types of the *provenance* of a training: the data and weights that it started from.

`train.run_provenance` builds it, and both `run.json` and each checkpoint hold it as a plain
dict. Published weights have no provenance, and earlier versions wrote fewer keys, so all keys are
optional.
"""

from pathlib import Path
from typing import Any, NotRequired, TypedDict, cast

from vsodpipe import record_files
from vsodpipe.io.files import read_json

INIT_STAGE = "initial weights"
"""The stage under which `trained_on` lists the training data of the weights from --init."""

VideoHashes = dict[str, str | None]
"""Video -> the fingerprint of its frames; None if unknown."""
SegmentExtents = dict[str, dict[str, dict[str, Any]]]
"""Dataset -> segment -> the fields of its `Extent`. Any other video is its own recording."""


class DatasetUsage(TypedDict):
    """How a stage uses one dataset."""

    samples: int
    """Samples per epoch."""
    weight: NotRequired[float]
    left_out: NotRequired[str]
    """If there are no samples: the reason, and how to include the dataset."""


class WeightsFile(TypedDict):
    """A file of initial weights. It has either `file` or `pretrained`."""

    file: NotRequired[str]
    """The path of a checkpoint from --init."""
    pretrained: NotRequired[str]
    """The name of weights that come with vsodpipe."""
    sha256: str


InitialWeights = WeightsFile | list[WeightsFile] | str
"""One or several files; else the recipe's `backbone_weights`, or "random"."""


class ManifestHashes(TypedDict, total=False):
    """The hashes of the manifest and of its entries, from `train.data_hashes`."""

    manifest_sha256: str
    training_data_sha256: str
    """The hash of the entries of all datasets that the stages may train on."""
    validation_data_sha256: str
    has_compact_hashes: bool
    """Whether the entries of stores were hashed in their compact encoding."""


class FlowProvenance(TypedDict, total=False):
    """The flow of the training datasets. Datasets of still images are left out."""

    flow: dict[str, str]
    """Dataset -> the fingerprint of its flow settings."""
    flow_records: dict[str, dict[str, Any]]
    """Dataset -> these settings, as in the manifest or the store."""
    frame_rates: dict[str, str]
    """Dataset -> the options that lowered its frame rate, such as `--stride 3`; else empty."""
    cuts: NotRequired[str]
    """`none` if all training data was made with `--cuts none`; else the key is missing."""
    flow_stops_at_cuts: bool
    """Whether the flow of all datasets is known to stop at cuts between shots."""
    flow_crosses_cuts: bool
    """Whether the flow of any video is known to cross a cut."""


class TrainingProvenance(ManifestHashes, FlowProvenance, total=False):
    """What a network was trained on."""

    network: dict[str, str]
    """The file of the user's own network, and its hashes; see `models.code`."""
    manifest: str
    """The path or URL of the manifest."""
    initial_weights: InitialWeights
    trained_on: dict[str, dict[str, VideoHashes]]
    """Stage -> dataset -> its training videos. Those of --init are under `INIT_STAGE`."""
    segments: dict[str, SegmentExtents]
    """Stage -> the segments among its videos of `trained_on` and `validated_on`."""
    training_sets: dict[str, dict[str, DatasetUsage]]
    """Stage -> dataset -> how many samples it gave."""
    frames_and_masks: dict[str, str]
    """Dataset -> the hash of its images and masks, unless these files were gone."""
    mask_readings: dict[str, str]
    """Dataset -> the hash of the encoding of its masks and of its void pixels."""
    stores: dict[str, str]
    """Dataset -> the image size and lossy compression of the store that it was read from."""
    has_lanes: bool
    """Whether the samples have the order of `shuffle_in_lanes`. Older runs keep theirs."""
    skips_void: bool
    """Set if a loss reads the void pixels. Older runs of built-in networks go on without them."""
    keeps_bars: bool
    """Whether the network was trained on frames with letterbox bars, so inference keeps them."""
    stages_from_files: list[str]
    """The stages that read no store."""
    features: dict[str, dict[str, Any]]
    """Dataset -> the description of the cached features in its store."""
    recipe_also_names: dict[str, list[str]]
    """Stage -> the datasets of its recipe that the manifest lacks."""
    validated_on: dict[str, dict[str, VideoHashes]]
    """Stage -> dataset -> the videos that select the best checkpoint."""
    best_chosen_on: dict[str, dict[str, list[str]]]
    """The names of the same videos, without hashes."""
    not_validated_on: dict[str, dict[str, list[str]]]
    """Stage -> dataset -> its further videos, which overlap training data."""
    vsodpipe: str
    """The version of vsodpipe. This and the next key are added on saving."""
    torch: str


class RunRecord(TrainingProvenance, total=False):
    """The content of `run.json`."""

    model: str
    """The name of the network."""
    stages: list[str]
    device: str
    processes: int
    """The number of DDP ranks."""
    listed: dict[str, Any]
    """The manifest's name and its datasets in stores, from `train.own_videos`."""
    accumulate_after_out_of_memory: dict[str, int]
    """Stage -> the number of micro-batches with which it continued after running out of memory."""
    initial_metrics: dict[str, float]
    """The validation metrics before the first step, if the run starts from trained weights."""


def read_run_json(run: Path) -> RunRecord:
    """Return the `run.json` of a run folder. Raises DataError if it is missing or no JSON.

    The content is not validated: a damaged file may not even hold a dict.
    """
    return cast(RunRecord, read_json(run / record_files.RUN))


def find_run_checkpoint(run: Path) -> Path | None:
    """Return the best checkpoint of a run's last stage, or the latest if it has no validation."""
    files = [run / "checkpoints" / "last.pt"]
    metadata = read_run_json(run) if (run / record_files.RUN).is_file() else {}
    stages = metadata.get("stages") if isinstance(metadata, dict) else None
    if isinstance(stages, list) and stages:
        files.insert(0, files[0].with_name(f"{Path(str(stages[-1])).name[:200]}-best.pt"))
    return next(filter(Path.is_file, files), None)
