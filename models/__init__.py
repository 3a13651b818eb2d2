"""The networks: one file per published network, with its losses and recipes.

To add a network, add a file to `networks/`; its name is the name on the command line. Files
starting with `_` are shared code. Other packages register networks as entry points of the group
`vsodpipe.models`, which point to such a module or to the class. They are imported only when used.

The class of the network, an `nn.Module`, is enough: `vsodpipe.models.contract` provides defaults.
A file with `build` defines everything itself:

    Options     frozen, keyword-only dataclass with the documented constructor options
    build       build(options) -> nn.Module. Its forward takes tensors named like the sample keys of
                `Data.inputs` and returns a dict of logits, `saliency` first
    STAGES      tuple of vsodpipe.models.recipe.Stage, one for each recipe, such as
                `read_stages(__file__, Options)` for those in a TOML file beside the network; one
                stage is named `debug` and takes seconds on a CPU
    loss        loss(logits, sample, weights={}) -> scalar. `logits` is the output of forward in
                training mode, `sample` the batch (`gt` in 0..1, `valid` for annotated frames),
                `weights` replaces factors of the parts of the loss

and optionally:

    CHAIN       names of the stages that `vsodpipe train NAME` runs in order, each starting from the
                weights of the previous one (default: all but `debug`)
    CPU_CHAIN   the stages that it runs instead on a CPU, unless `--stage` names others
    SAMPLING    input of the network: "frame" (B,3,H,W) by default, "clip" (B,T,3,H,W),
                "references" (a frame and its reference frames)
    LOSSES      names of the parts of the loss: output heads or terms (default: saliency)
    DOWNLOADS   ids on Hugging Face of the pretrained weights that `vsodpipe download` fetches
    TAKES       names of other networks whose weights `--init` accepts
    objective   objective(network, sample, stage, epoch) -> scalar, if a training step needs more
                than forward and loss; random numbers must come from torch's generator
    count_loss_terms  count_loss_terms(batch) -> how many terms its loss is the mean of, to weight
                micro-batches and ranks (default: the annotated frames; with `objective`, samples)
    augment_batch  augment_batch(sample, stage) -> sample, for augmentation on the training device
    clip_sampler, sample_transform  choose and transform training samples; see `data_hooks`
    TRAINS_ON   inputs that training reads, if they are fewer than `Data.inputs`; or a function of
                the stage that returns them
    INFERENCE_TRAITS  an `InferenceTraits`: how to run the network on a long video
    REVISION    a number that rises when the same weights give other maps, so that none are mixed
    FLOW        the flow engine to predict with if training used no flow: its name and options
    PUBLISHED   (pattern, replacement) rules that turn our state dict keys into those of the
                published weights; those of our networks are in networks/published.toml
    PUBLISHED_UNDER  key of the state dict in the published file, if it is nested

and the functions named by `transfer` in its stages: (states, initial) -> initial state dict of a
stage, from those of earlier stages and that of a new network.

`Model` below has the types; tests/models/test_models.py checks all files.
"""

from __future__ import annotations

import hashlib
import importlib
import pkgutil
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from importlib.metadata import EntryPoint
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, Literal, Protocol, runtime_checkable

from vsodpipe.errors import UsageError, check_path, unknown
from vsodpipe.models import networks
from vsodpipe.models.recipe import Stage, from_dict
from vsodpipe.runtime import own_code, plugins

__all__ = ["create", "create_model", "names"]

if TYPE_CHECKING:  # listing names must be fast, for shell completion
    from torch import Tensor, nn

Sampling = Literal["frame", "clip", "references"]

GROUP = "vsodpipe.models"
"""Entry point group for networks of other packages."""
_registered: dict[str, Model] = {}
"""The user's own networks in this process."""


class Model(Protocol):
    """Interface of a network module."""

    Options: type[Any]
    STAGES: tuple[Stage, ...]
    CHAIN: tuple[str, ...]
    LOSSES: tuple[str, ...]
    SAMPLING: Sampling

    def build(self, options: Any) -> nn.Module:
        """Return the network on the CPU in training mode."""

    def loss(
        self,
        logits: dict[str, Tensor],
        sample: dict[str, Tensor],
        weights: Mapping[str, float] = {},
    ) -> Tensor:
        """Return the loss, a float32 scalar."""


@dataclass(frozen=True, kw_only=True)
class InferenceTraits:
    """How to run a network on a long video; a network file may define `INFERENCE_TRAITS`.

    The file may also set single fields, with the constants named below.
    """

    parallel_clips: int = 1
    """Clips that a CPU with as many cores predicts at once; each takes memory. `AT_ONCE`."""
    background_subtraction: bool = False
    """Whether that refines its saliency maps if the camera is static. `FIXED_CAMERA`."""
    any_clip_length: bool = False
    """Whether the last clip may be shorter or longer, instead of overlapping. `ANY_LENGTH`."""
    any_flow_size: bool = False
    """Whether it takes flow vectors as small as they are computed. `ANY_FLOW_SIZE`."""
    tracking: bool = False
    """Whether each clip continues from the previous one. `FOLLOWS`.

    The network is then a `Tracker`. Or its `forward` takes two futures: `before` has the state
    of the previous clip (None for the first), and `after` must be set to that of this one.
    """


_TRAIT_CONSTANTS = {
    "AT_ONCE": "parallel_clips",
    "FIXED_CAMERA": "background_subtraction",
    "ANY_LENGTH": "any_clip_length",
    "ANY_FLOW_SIZE": "any_flow_size",
    "FOLLOWS": "tracking",
}


class TrackingState(Protocol):
    """What a `Tracker` knows of a video at the end of a clip."""

    def serialise(self) -> Any:
        """Return the state as tensors and plain values; an interrupted run continues from them."""


@runtime_checkable
class Tracker(Protocol):
    """A network that tracks objects from clip to clip. Consecutive clips share one frame.

    Inference on a clip has three steps. Only `track` waits for the previous clip, so the other two
    can run in parallel threads. The network itself must keep no state.
    """

    def init_state(self, serialised: Any = ()) -> TrackingState:
        """Return the state at the start of a video, or restore a `serialised` one."""

    def detect(self, img: Tensor, flow: Tensor, is_continued: bool = False) -> Any:
        """Return what one clip shows on its own; `is_continued` is False for the first clip.

        The tensors are the inputs of `forward`, without the batch dimension.
        """

    def track(self, detections: Any, state: Any, /) -> tuple[Any, TrackingState]:
        """Return the tracks of the `detections`, and the `state` at the end of their clip."""

    def propagate(self, tracks: Any, /) -> Tensor:
        """Return the logits (T, 1, h, w) of all frames of the clip with these `tracks`."""


def names() -> tuple[str, ...]:
    """Return the sorted names of all networks, without importing them.

    Examples:
        >>> from vsodpipe import models
        >>> "dbsnet" in models.names()
        True
    """
    return tuple(sorted({*list_built_in(), *_find_plugins(), *_registered}))


def load(name: str) -> Model:
    """Return the module of network `name`, with defaults. Raises UsageError if unknown."""
    if name in _registered:
        return _registered[name]
    if name in list_built_in():
        from vsodpipe.models import contract  # imports torch, as every network does

        return contract.complete_module(importlib.import_module(f"{networks.__name__}.{name}"))
    check_name(name)
    # cached, because training calls this every step
    _registered[name] = _load_plugin(_find_plugins()[name])
    return _registered[name]


def check_name(name: str) -> None:
    """Raise UsageError unless `name` is a known network, which is not imported."""
    if name not in (known := names()):
        error = unknown("model", name, known)
        raise UsageError(f"{error} For your own network, give its file, such as my_network.py.")


def register(name: str, model: Model) -> None:
    """Register the user's network `model` as `name` in this process, replacing an earlier version.

    Raises UsageError if the name belongs to another network.
    """
    earlier = _registered.get(name)
    file = getattr(model, "__file__", None)
    earlier_file = getattr(earlier, "__file__", None)
    owner = earlier_file if file and earlier_file and file != earlier_file else None
    if name in (*list_built_in(), *_find_plugins()):
        owner = "vsodpipe or a package"
    if owner is not None:
        raise UsageError(f"network {name}: {owner} already has this name. Rename your network.")
    _registered[name] = model


def get_inference_traits(name: str) -> InferenceTraits:
    """Return how to run network `name` on a long video. Raises UsageError for invalid traits."""
    model = load(name)
    traits = getattr(model, "INFERENCE_TRAITS", InferenceTraits())
    if not isinstance(traits, InferenceTraits):
        raise UsageError(
            f"network {name}: INFERENCE_TRAITS is {traits!r}. Set it to a "
            "vsodpipe.models.InferenceTraits(...)."
        )
    constants = {
        field: getattr(model, constant)
        for constant, field in _TRAIT_CONSTANTS.items()
        if hasattr(model, constant)
    }
    return replace(traits, **constants)


def is_own(name: str) -> bool:
    """Return whether network `name` is one of the user's own."""
    return name in _registered


def code(name: str) -> dict[str, str]:
    """Return the file of the user's network `name` and its SHA-256; empty for other networks.

    If it imports modules of the user, `modules_sha256` is a hash of them.
    """
    file = getattr(_registered.get(name), "__file__", None)
    if file is None:
        return {}
    modules = own_code.list_own_imports(Path(file))
    first, *others = (hashlib.sha256(f.read_bytes()).hexdigest() for f in (Path(file), *modules))
    joined = hashlib.sha256("".join(others).encode()).hexdigest()
    return {"file": file, "sha256": first, **({"modules_sha256": joined} if others else {})}


def describe_code_change(name: str, recorded: object) -> str | None:
    """Return which code of the user's network `name` differs from a `recorded` result of `code`."""
    current_code = code(name)
    if not current_code or not isinstance(recorded, Mapping):
        return None
    if recorded.get("sha256") != current_code["sha256"]:
        return current_code["file"]
    modules = current_code.get("modules_sha256")
    if recorded.get("modules_sha256", modules) != modules:  # earlier versions recorded none
        return f"a module that {current_code['file']} imports"
    return None


def list_built_in() -> list[str]:
    """Return the names of the networks that come with vsodpipe."""
    modules = (module.name for module in pkgutil.iter_modules(networks.__path__))
    return [name for name in modules if not name.startswith("_")]


def _find_plugins() -> dict[str, EntryPoint]:
    """Map the names of other packages' networks to their entry points, without loading them."""
    return plugins.find_entry_points(GROUP, "network", list_built_in())


def _load_plugin(point: EntryPoint) -> Model:
    from vsodpipe.models import contract

    loaded = plugins.load_entry_point(point, "network")
    if isinstance(loaded, ModuleType):
        return contract.complete_module(loaded)
    if isinstance(loaded, type):
        return contract.wrap_class(loaded)
    raise plugins.make_type_error(point, "network", "the class of a network")


def create(name: str, **options: Any) -> nn.Module:
    """Return network `name` built with `options`.

    Args:
        name: One of `names()`.
        **options: The options of the network, which its recipe lists under `network`.

    Returns:
        The network. Its `forward` returns a dict of logits, of which `saliency` is the result.

    Examples:
        >>> import torch
        >>> from vsodpipe import models
        >>> network = models.create("dbsnet", backbone_weights=None)
        >>> clip = torch.rand(1, 2, 3, 64, 96)  # (B, T, 3, H, W) in 0..1
        >>> logits = network(img=clip, flow=clip)["saliency"]
    """
    model = load(name)
    return model.build(from_dict(model.Options, options))


def create_model(name: str, checkpoint_path: str | Path | None = None, **options: Any) -> nn.Module:
    """Return a network, optionally with the weights of a run, checkpoint or published file.

    Args:
        name: A network such as `dbsnet`, or your own `my_network.py` or `my_network.py:CLASS`.
        checkpoint_path: A run folder, a checkpoint, or a file of published weights.
        **options: Options of the constructor. They go with a plain state dict of your own network,
            but not with other weights, which come with their own options.

    Examples:
        >>> import vsodpipe as vp
        >>> network = vp.create_model("dbsnet", "run")
    """
    from vsodpipe.models import checkpoint, own_file

    if not isinstance(name, str):
        raise UsageError(
            f"name: expected a network's name or its file, such as 'my_network.py', got {name!r}."
        )
    if checkpoint_path is None:
        return create(own_file.register_network(name), **options)
    check_path("checkpoint_path", checkpoint_path, "a run or a checkpoint")
    first, *further = own_file.register_networks(name)
    has_own_options = UsageError(
        f"create_model: {', '.join(options)} cannot be combined with weights, which have their "
        "own. Remove them."
    )
    if options and not is_own(first):
        raise has_own_options
    saved = checkpoint.read(Path(checkpoint_path), first, further)
    if not options:
        return checkpoint.build(saved, say_defaults=False)
    if not saved.is_plain:
        raise has_own_options
    network = create(saved.model, **options)
    checkpoint.load_into(network, saved)
    return network.eval()


def stages(name: str) -> dict[str, Stage]:
    """Return the stages of network `name`, by their names."""
    return {stage.name: stage for stage in load(name).STAGES}


def published_keys(name: str, keys: Iterable[str]) -> dict[str, str] | None:
    """Map our `keys` of network `name` to the published ones; None if no weights were published."""
    rules = getattr(load(name), "PUBLISHED", ())
    if not rules:
        return None

    def rename(key: str) -> str:
        for pattern, replacement in rules:
            key = re.sub(pattern, replacement, key)
        return key

    return {key: rename(key) for key in keys}
