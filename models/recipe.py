"""Recipes: the settings of one training stage as a frozen dataclass.

Legend: H W are height and width, T the frames per clip. Make variants with `dataclasses.replace` or
`override(stage, ["optim.lr=1e-4"])`, which checks names and types.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from numbers import Integral
from pathlib import Path
from typing import Any, Literal

from vsodpipe import arrays
from vsodpipe.errors import UsageError
from vsodpipe.io.text import read_toml
from vsodpipe.models.optimisers import Optim as Optim
from vsodpipe.models.optimisers import ParameterGroup as ParameterGroup
from vsodpipe.models.recipe_toml import check_not_negative
from vsodpipe.models.recipe_toml import from_dict as from_dict
from vsodpipe.models.recipe_toml import override as override
from vsodpipe.models.recipe_toml import positive as positive
from vsodpipe.models.recipe_toml import to_dict as to_dict
from vsodpipe.models.recipe_toml import to_toml as to_toml
from vsodpipe.models.recipe_toml import update as update
from vsodpipe.runtime.python_call import spell_options

FLOW_KEYS = arrays.VECTOR_ARRAYS
"""The keys of a sample with the flow to the next frame, and to the previous one."""
FLOW_FLAGS = {f"{key}_valid": key for key in FLOW_KEYS}
"""The keys that say which frames have measured flow, each with the key of that flow."""


def is_size(value: object) -> bool:
    """Return whether `value` is a valid (height, width) in pixels."""
    if not isinstance(value, Sequence) or len(value) != 2:
        return False
    return all(isinstance(number, Integral) and int(number) > 0 for number in value)


@dataclass(frozen=True, kw_only=True)
class Data:
    """Training data and sample format."""

    datasets: tuple[str, ...] = ()
    """Training datasets, such as DAVIS_train; missing ones are skipped. Empty: the train splits of
    the manifest."""
    inputs: tuple[str, ...] = ("img", "flow")
    """Inputs of the network, in the order of its arguments; keys can be repeated."""
    aux_inputs: tuple[str, ...] = ()
    """Auxiliary inputs of the loss (flow, or maps such as depth); zeros for datasets without
    them."""
    labels: bool = True
    """Load ground truth; false for unsupervised training."""
    masks: Literal["binary", "soft"] = "binary"
    """Ground truth. binary: 0 or 1, resized by nearest neighbour; soft: values in 0..1, resized
    like images."""
    source: Literal["auto", "files", "store"] = "auto"
    """Read image files, or stores; auto: stores, which `train` packs if it can."""
    features: bool = False
    """Feature caching: run the network's frozen encoder once, and keep its features in a store."""
    size: tuple[int, int] = (384, 384)
    """Input resolution: height and width of a sample in pixels."""
    keep_shape: bool = False
    """In inference, keep the aspect ratio; `size` then only gives the number of pixels."""
    resize: Literal["bilinear", "bicubic"] = "bilinear"
    """Antialiased interpolation of images: bilinear, or Pillow's bicubic before augmentation."""
    sample: Literal["clip", "frame", "group"] = "clip"
    """Temporal sampling. clip: T frames around an anchor frame; frame: one frame, without the
    T axis; group: T consecutive frames, where each frame is used once per epoch."""
    clip: int = 1
    """Clip length: frames per sample (T)."""
    references: int = 0
    """Number of reference frames of the same video, as ref_img and ref_flow."""
    flow: Literal["picture", "vectors"] = "picture"
    """picture: the flow image (colour wheel); vectors: (u, v) in pixels, which needs a store."""
    predict_frames: int = 0
    """Frames per forward pass in inference; 0: as in training."""
    frame_steps: dict[str, tuple[int, ...]] = field(default_factory=dict)
    """Dataset -> temporal strides within a clip; one is sampled per clip (default: 1)."""
    anchor_stride: dict[str, int] = field(default_factory=dict)
    """Dataset -> stride between the anchor frames of clips (default: 1)."""
    clips_per_video: int = 0
    """Samples of each video per epoch, evenly spaced from a random start; 0: one for each anchor
    frame."""
    balanced: dict[str, str] = field(default_factory=dict)
    """Dataset -> other dataset: use at most as many samples per epoch as the other one has,
    resampled each epoch."""
    window: int | None = None
    """Shuffle only about twice this many files (shards) of a store at a time, so that a download
    can keep up; 0: shuffle all samples together. none: 8 for a remote store, but 0 for a local
    one, and for an exact store that fits into the cache."""
    repeat_after: int = 0
    """Epochs after which the same batches repeat (0: never)."""
    uint8: bool = False
    """Load images as uint8 and convert them on the device. Automatic for training on a GPU."""
    mean: tuple[float, float, float] = (0.0, 0.0, 0.0)
    """Normalisation: mean per RGB channel, of values in 0..1 (ImageNet: 0.485, 0.456, 0.406)."""
    std: tuple[float, float, float] = (1.0, 1.0, 1.0)
    """Normalisation: standard deviation per RGB channel (ImageNet: 0.229, 0.224, 0.225)."""
    normalise_flow: bool = False
    """Normalise flow images like RGB frames; otherwise they stay in 0..1."""
    without_flow: Literal["refuse", "zero"] = "refuse"
    """Flow of still images: refuse needs flow files; zero uses 0 after normalisation. Videos
    always need flow."""

    @property
    def takes_flow(self) -> bool:
        """Whether the network uses flow."""
        return any(key.removeprefix("ref_") in FLOW_KEYS for key in self.inputs)

    @property
    def input_arrays(self) -> tuple[str, ...]:
        """The arrays that are read for the inputs; references and flags need no others."""
        keys = (key.removeprefix("ref_") for key in self.inputs if key not in FLOW_FLAGS)
        return tuple(dict.fromkeys(keys))

    @property
    def takes_backward_flow(self) -> bool:
        """Whether the network uses the flow to the previous frame."""
        return "flow_backward" in self.inputs

    @property
    def needs_vectors(self) -> bool:
        """Whether flow images do not suffice: backward flow is stored only as vectors."""
        return self.takes_backward_flow or (self.takes_flow and self.flow == "vectors")

    def __post_init__(self) -> None:
        positive(self, "clip")
        check_not_negative(
            self, "references", "predict_frames", "window", "repeat_after", "clips_per_video"
        )
        for key in self.aux_inputs:
            if (
                not (key in ("flow", *arrays.MAP_KINDS) or arrays.is_own_key(key))
                or key in self.inputs
            ):
                raise UsageError(
                    f"recipe key aux_inputs: expected flow, {', '.join(arrays.MAP_KINDS)} or a map "
                    f"of your own, and no network input, got {key}."
                )
        for flag, key in FLOW_FLAGS.items():
            if flag in self.inputs and key not in self.inputs:
                raise UsageError(f"recipe key inputs: {flag} marks {key}. Take {key} too.")
        if not self.references and any(key.startswith("ref_") for key in self.inputs):
            raise UsageError(
                "recipe key references: expected at least 1, because the inputs use references."
            )
        if self.features and (self.source == "files" or self.masks == "soft"):
            raise UsageError(
                "recipe key features: needs a store and binary masks. To run the encoder in every "
                f"step instead: {spell_options(set='data.features=false')}."
            )
        if self.features and "img" not in self.inputs:
            raise UsageError(
                "recipe key features: they are those of img, which is not in data.inputs. Use "
                f"{spell_options(set='data.features=false')}."
            )
        if self.sample == "frame" and self.clip != 1:
            raise UsageError(f"recipe key clip: expected 1 for sample=frame, got {self.clip}.")
        if not is_size(self.size):
            raise UsageError(f"recipe key size: expected [height, width] > 0, got {self.size}.")
        for dataset, steps in self.frame_steps.items():
            if not steps or min(steps) < 1:
                raise UsageError(f"recipe key frame_steps.{dataset}: expected numbers above 0.")
        for dataset, stride in self.anchor_stride.items():
            if stride < 1:
                raise UsageError(f"recipe key anchor_stride.{dataset}: expected a number above 0.")


@dataclass(frozen=True, kw_only=True)
class Augment:
    """Data augmentation, applied in this order, with the same random values for a whole clip."""

    crop: int = 0
    """Random crop: maximum pixels (of the original frame) removed from each side."""
    flip: float = 0.0
    """Probability of a horizontal flip."""
    rotate: float = 0.0
    """Random rotation: maximum angle in degrees."""
    rotate_probability: float = 0.5
    """Probability of a rotation."""
    turn_flow: bool = True
    """Adapt the colours of flow images to flips and rotations. Most published recipes do not."""
    brightness: tuple[float, float] = (1.0, 1.0)
    """Colour jitter of RGB frames: range of the brightness factor."""
    contrast: tuple[float, float] = (1.0, 1.0)
    """Colour jitter: range of the contrast factor."""
    saturation: tuple[float, float] = (1.0, 1.0)
    """Colour jitter: range of the saturation factor; 0 is grey."""
    sharpness: tuple[float, float] = (1.0, 1.0)
    """Range of the sharpness factor; 0 is blurred."""

    def __post_init__(self) -> None:
        check_not_negative(self, "crop", "rotate")
        for name in ("flip", "rotate_probability"):
            if not 0 <= getattr(self, name) <= 1:
                raise UsageError(f"recipe key {name}: expected a probability in 0..1.")
        for name in ("brightness", "contrast", "saturation", "sharpness"):
            low, high = getattr(self, name)
            if not 0 <= low <= high:
                raise UsageError(f"recipe key {name}: expected [low, high] with 0 <= low <= high.")


@dataclass(frozen=True, kw_only=True)
class Validate:
    """Validation, which selects the checkpoint `best.pt`. Use `vsodpipe eval` for final results."""

    split: str = "val"
    """Validation data: val (the val splits of the manifest), the name of a dataset, train
    (`held_out` training videos) or none."""
    held_out: float = 0.1
    """Fraction of the training videos held out for split train, at least one per dataset."""
    metric: str = "j"
    """Metric that selects the best checkpoint: any that `eval --metric` takes, such as jf, max_f,
    dice or mae."""
    every: int = 1
    """Validate every N epochs, and after the last one."""

    def __post_init__(self) -> None:
        positive(self, "every")
        if not 0 < self.held_out < 1:
            raise UsageError("recipe key held_out: expected a value between 0 and 1.")


@dataclass(frozen=True, kw_only=True)
class Maps:
    """Post-processing: how `vsodpipe test` turns logits into saliency maps."""

    twice: Literal["mean", "first"] = "mean"
    """For frames predicted twice, in the last group of a video: mean, or the first."""
    steps: tuple[Literal["sigmoid", "min-max", "resize"], ...] = ("sigmoid", "resize")
    """Steps from logits to maps, in order; resize: to frame size; min-max: stretch to 0..1."""
    aligned: bool = False
    """Align corners when resizing maps."""

    def __post_init__(self) -> None:
        if "".join(step[0] for step in self.steps) not in ("sr", "rs", "smr", "srm", "rsm"):
            raise UsageError(
                "recipe key steps: expected sigmoid and resize, each once, and min-max anywhere "
                f"after sigmoid, got {', '.join(self.steps) or 'none'}."
            )


@dataclass(frozen=True, kw_only=True)
class Stage:
    """All settings of one training stage, as run by `vsodpipe train MODEL --stage NAME`."""

    name: str
    """Name for --stage."""
    network: Any
    """Constructor options of the network."""
    data: Data
    """Training data and sample format."""
    augment: Augment = Augment()
    """Data augmentation."""
    optim: Optim = Optim()
    """Optimiser and learning rate schedule."""
    validate: Validate = Validate()
    """Validation and selection of the best checkpoint."""
    maps: Maps = Maps()
    """Post-processing in inference."""
    epochs: int = 1
    """Number of epochs."""
    batch: int = 1
    """Global batch size in samples (clips); in multi-GPU training (DDP), the ranks share it."""
    accumulate: int = 1
    """Gradient accumulation: split a batch into this many micro-batches, to save memory."""
    gradient_checkpointing: bool | None = None
    """Compute activations again in the backward pass: less memory, more time, the same result.
    none: only after running out of memory."""
    steps_per_epoch: int = 0
    """Maximum steps per epoch, with a random subset of the samples; 0: all."""
    min_steps: int = 0
    """Minimum steps of the stage: an epoch repeats a small dataset, up to `steps_per_epoch`. It
    scales with `epochs`, unless you set it too."""
    scales: tuple[float, ...] = (1.0,)
    """Multi-scale training: factors of `data.size`, rounded to multiples of 32."""
    scale_rule: Literal["each", "draw"] = "each"
    """each: one step at every scale per batch; draw: one random scale per batch."""
    scale_filter: Literal["bilinear", "aligned", "bicubic"] = "bilinear"
    """Interpolation in multi-scale training, without antialiasing; aligned: bilinear with aligned
    corners."""
    relabel_from: int | None = None
    """Online label refinement: replace labels by predictions from this epoch on, counted from 0
    (none: off). Label files stay unchanged."""
    loss_weights: dict[str, float] = field(default_factory=dict)
    """Loss term -> weight, to change the defaults."""
    precision: Literal["auto", "torch", "fp32", "tf32", "bf16", "fp16"] = "auto"
    """Mixed precision (AMP): bf16, or fp16 with loss scaling; fp32: off; tf32: off, but with TF32
    convolutions; torch: one of these two, as PyTorch is set. auto: bf16 on CUDA, fp16 on GPUs
    without bf16, and fp32 on other devices."""
    sync_bn: bool = False
    """Synchronised batch norm across the ranks of multi-GPU training (DDP, CUDA only)."""
    find_unused_parameters: bool = False
    """For multi-GPU training (DDP) of a network in which some parameters get no gradient."""
    ema: float = 0.0
    """Decay of the exponential moving average (EMA) of the weights; 0: off. It warms up as
    (1 + n) / (10 + n) at step n. The running statistics of batch norm are copied, not averaged."""
    ema_from_start: bool = False
    """No warm-up of the EMA decay, so that the initial weights keep a share in the average. The
    running statistics of batch norm are then averaged too, which reduces their noise."""
    from_scratch: bool = False
    """Start from random weights instead of those of the previous stage."""
    init_from: tuple[str, ...] = ()
    """Stages to take the initial weights from (default: the previous stage)."""
    transfer: str = ""
    """Function in the model's file that converts these weights; empty: none."""
    pretrained: str = ""
    """Pretrained weights that come with vsodpipe; used if there is no --init or previous stage."""
    seed: int = 0
    """Random seed."""

    @property
    def min_epoch_steps(self) -> int:
        """The steps that an epoch needs for `min_steps`."""
        return math.ceil(self.min_steps / self.epochs)

    def __post_init__(self) -> None:
        positive(self, "epochs", "batch", "accumulate")
        check_not_negative(self, "steps_per_epoch", "min_steps", "seed", "relabel_from")
        if not self.scales or min(self.scales) <= 0:
            raise UsageError("recipe key scales: expected numbers above 0, such as [0.75, 1.0].")
        if not 0 <= self.ema < 1:
            raise UsageError(f"recipe key ema: expected a decay in 0..1, got {self.ema}.")
        if self.relabel_from is not None:
            is_warped = self.augment.crop or self.augment.rotate
            if not self.data.labels or self.data.clip != 1 or is_warped:
                raise UsageError(
                    "recipe key relabel_from: needs labels, single frames (data.clip=1), and no "
                    "crop or rotation (augment.crop=0, augment.rotate=0)."
                )
        if self.data.features and (self.augment.crop or self.augment.rotate or self.scales != (1,)):
            raise UsageError(
                "recipe key features: cached features cannot be cropped, rotated or scaled. To run "
                f"the encoder in every step instead: {spell_options(set='data.features=false')}."
            )
        if self.init_from and not self.transfer:
            raise UsageError("recipe key init_from: needs transfer, to combine the weights.")
        if self.batch % self.accumulate:
            raise UsageError(
                f"recipe key accumulate: cannot split {self.batch} samples into {self.accumulate} "
                "equal parts. Choose a divisor of the batch size."
            )


def without_backbone_weights(options: Any) -> Any:
    """Return the network `options` without backbone weights, as a checkpoint is loaded next."""
    has_weights = any(option.name == "backbone_weights" for option in fields(options))
    return replace(options, backbone_weights=None) if has_weights else options


def stage_from_dict(values: Mapping[str, Any], options: type) -> Stage:
    """Build a Stage from `values` as of `to_dict`; its `network` is the dataclass `options`."""
    network: Any = from_dict(options, values["network"], "network.")
    return from_dict(Stage, {**values, "network": network})


def read_stages(module: str, options: type) -> tuple[Stage, ...]:
    """Return the recipes of a network, from the TOML file beside its `module`, one table each.

    `module` is its `__file__`, and `options` the dataclass of its constructor options. Missing keys
    have their defaults; with `like`, the values of that earlier stage.
    """
    stages: dict[str, Stage] = {}
    for name, table in read_toml(Path(module).with_suffix(".toml")).items():
        if like := table.pop("like", None):
            stages[name] = update(stages[like], {**table, "name": name})
        else:
            stages[name] = stage_from_dict({"network": {}, **table, "name": name}, options)
    return tuple(stages.values())


def read_rules(module: str) -> tuple[tuple[str, str], ...]:
    """Return the rules, in order, that turn the weight keys of `module` into the published ones."""
    file = Path(module)
    rules = read_toml(file.with_name("published.toml"))[file.stem]["rules"]
    return tuple((pattern, replacement) for pattern, replacement in rules)
