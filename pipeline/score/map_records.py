"""The types of `maps.json`, the record beside the saliency maps of one video.

`vsodpipe test` and `vsodpipe predict` write it as a `derived.Record`. `get_settings` and
`get_details` give typed access to two sections of that record. Records of earlier versions lack
some keys, so all keys are optional.
"""

from typing import Any, TypedDict, cast

from vsodpipe.io.derived import Record

VECTOR_INPUT = "store of flow vectors"
"""The input of maps that were made from existing flow vectors, be these in a store or in files."""


class MapSettings(TypedDict, total=False):
    """The section `settings`: what affects the saliency maps, besides the input files."""

    model: str
    """The name of the network."""
    weights_sha256: str
    """The hash of the tensors, which does not depend on the rest of the checkpoint file."""
    code_sha256: str
    """The hash of the network's file, if that is the user's own."""
    modules_sha256: str
    """The hash of the user's modules that this file imports."""
    revision: Any
    """The `REVISION` in the network's module, if it has one."""
    network: dict[str, Any]
    """The table `network` of the recipe."""

    # These eight are the keys of the same name in the recipe's table `data`.
    size: list[int]
    resize: str
    inputs: list[str]
    references: int
    flow: str
    normalise_flow: bool
    mean: list[float]
    std: list[float]

    keep_shape: bool
    fixed_camera: bool
    cuts: str
    frames: int
    """The number of frames that the network takes at once."""
    maps: dict[str, Any]
    """How the network's output becomes an 8-bit saliency map."""
    crf: str | None
    """The name of the CRF parameters; None without a CRF."""
    engine: dict[str, Any]
    """From `test`: the fingerprint of the flow engine, if flow was computed during inference."""
    flow_kind: str | None
    """From `predict`: the fingerprint of the flow settings; None for a network without flow."""


class SceneFindings(TypedDict):
    """What `predict.inputs.scene_check` has found in a video."""

    bars: dict[str, Any] | None
    """The fields of the `Bars` that were cropped, such as those of a letterbox."""
    repeated_frames: int
    guessed_frames: list[list[str]]
    """The first and last frame of each range in which the segmented object does not move."""


class InferenceCost(TypedDict, total=False):
    """The size and the speed of a network."""

    parameters: int
    device: str
    frames_per_second: float
    """The throughput of the network alone, on this video."""


class MapDetails(InferenceCost, total=False):
    """The section `made`: facts about the saliency maps that are no settings."""

    frames: int
    """The number of saliency maps."""
    checkpoint: str
    """The path of the checkpoint, relative to the folder of the maps."""
    checkpoint_digest: str
    """The hash of the whole checkpoint file."""
    manifest: str
    """The path of the manifest, relative to the folder of the maps; or its URL."""
    flow: str
    """The fingerprint of the settings of the stored flow that the network has read."""
    other_flow: str
    """How that flow differs from the training's, such as in its engine."""
    vectors: str
    """The result of `Dataset.fingerprint_vectors`, if the network has read vectors."""
    unfinished: str
    """How far an unfinished training had got, such as `epoch 2 of 400`."""
    changed_code: bool
    """Present if the code of the user's network has changed since the training."""
    trained_on: bool
    """Present if the network was trained on this video."""
    trained_on_recording: bool
    """Present if it was trained only on other videos of the same recording or subject."""
    maybe_trained_on_recording: bool
    """Present if that recording only resembles a training recording in name or checksum."""
    chosen_on: bool
    """Present if this video was among the validation data that selected the checkpoint."""
    variant: str
    """`cpu` for the small variant of a network."""
    flops: int
    """The FLOPs for one frame. This key and the next three come from `flops.measure_flops`."""
    flops_input: str
    """The input for which the FLOPs were counted, such as `352x352 px`."""
    flops_left_out: str
    """The layers that the FLOPs do not include, such as `deform_conv2d`."""
    flops_problem: str
    """Why the FLOPs could not be counted."""
    pretrained_weights: dict[str, str]
    """The id of each downloaded network that this one uses -> its SHA-256."""
    scene: SceneFindings
    """Present if the video was checked for bars and repeated frames."""


def get_settings(record: Record) -> MapSettings:
    """Return the section `settings` of a maps.json."""
    return cast(MapSettings, record.settings)


def get_details(record: Record) -> MapDetails:
    """Return the section `made` of a maps.json. It is no copy, so a writer can fill it in."""
    return cast(MapDetails, record.made)
