"""Save and read checkpoints: the weights of a network with its recipe and training state.

`weights_io` loads the file itself, and `published_weights` translates the authors' files.
"""

import logging
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any, cast

import torch
from torch import nn

from vsodpipe import __version__, models
from vsodpipe.errors import UsageError, WeightsError, few, shell, unknown
from vsodpipe.io import torch_file
from vsodpipe.io.torch_file import plain_state
from vsodpipe.models import recipe
from vsodpipe.models.provenance import TrainingProvenance
from vsodpipe.models.published_weights import (
    examine_published,
    load_published,
    published_names,
    save_published,
    translate_keys,
)
from vsodpipe.models.weights_io import SHIPPED, Write, load, locate, what, write_atomically
from vsodpipe.runtime.devices import use_meta_device
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.runtime.python_call import name_option, spell_options

__all__ = ["load_published", "save_published"]

log = logging.getLogger(__name__)

FORMAT = "vsodpipe-checkpoint"
VERSION = 1


@dataclass(frozen=True)
class Checkpoint:
    """A loaded checkpoint: network, recipe, weights and training state."""

    file: Path
    model: str
    stage: recipe.Stage
    state_dict: dict[str, torch.Tensor]
    training: dict[str, Any]
    """State for resuming: position, optimiser, scaler; and `progress`, see `trained`."""
    provenance: TrainingProvenance
    """What the network was trained on; empty for published weights."""
    is_plain: bool = False
    """Whether this is only a state dict of the user's own network; `stage` then has defaults."""
    trained_as: str | None = None
    """The network that was trained, if `model` is another one that its weights fit."""


def save(
    file: Path,
    model: str,
    stage: recipe.Stage,
    network: nn.Module,
    training: dict[str, Any],
    provenance: TrainingProvenance,
    write: Write = write_atomically,
) -> None:
    """Write the weights of `network` to `file`, by atomic rename.

    `model` is the name of the network and `stage` its recipe. See `Checkpoint` for `training` and
    `provenance`.
    """
    content = {
        "format": FORMAT,
        "version": VERSION,
        "model": model,
        "stage": recipe.to_dict(stage),
        "state_dict": network.state_dict(),
        "training": training,
        "provenance": {**provenance, "vsodpipe": __version__, "torch": str(torch.__version__)},
    }
    write(content, file)


def end(file: Path) -> None:
    """Note in `file`, the best checkpoint of a stage, that the stage has finished."""
    content = load(file)
    content["training"]["progress"]["ended"] = True
    write_atomically(content, file)


def locate_pretrained(stage: recipe.Stage) -> Path | None:
    """Return the file of the `pretrained` weights of `stage`, None if it starts without.

    Raises UsageError if no such weights come with vsodpipe.
    """
    if not stage.pretrained or stage.from_scratch:
        return None
    files = {file.stem: file for file in SHIPPED.glob("*.pt")}
    if stage.pretrained not in files:
        raise unknown("value of recipe key pretrained:", stage.pretrained, files)
    return files[stage.pretrained]


def read(path: Path, model: str | None, others: Sequence[str] = ()) -> Checkpoint:
    """Read the checkpoint of network `model` (or one of `others`) from a file or run folder.

    `path` is as for `locate`. Without `model`, any network is accepted. Published weights, and a
    plain state dict of the user's own network, get the recipe of the last stage. Only tensors and
    plain values are loaded. One of the user's networks among `model` and `others` also takes the
    run of another network, if the weights fit. Raises WeightsError for other files and networks.
    """
    file = locate(path)
    content = load(file)
    is_native = isinstance(content, dict) and content.get("format") == FORMAT
    trained = content.get("model") if is_native else None
    named = [name for name in (model, *others) if name is not None]
    if isinstance(trained, str) and trained not in (named if model else models.names()):
        if own_networks := list(filter(models.is_own, named)):
            return _adopt_checkpoint(file, content, own_networks)
    if isinstance(trained, str) and trained not in models.names():
        raise WeightsError(
            f"{file}: was trained with your own network {trained[:100]}. Add its file with "
            f"{name_option('network')}, such as "
            f"{spell_options(network=_find_network_file(content))}"
        )
    state = None if is_native else plain_state(content)
    plain_checkpoint = None if state is None else _read_own_state_dict(file, state, model, others)
    if plain_checkpoint is not None:
        return plain_checkpoint
    if model is None or others:
        report = examine_published(state) if state else None
        owner = str(trained) if is_native else report.model if report else ""
        if model is None and owner not in models.names():
            raise WeightsError(
                f"{file}: {what(content)}, expected a checkpoint of vsodpipe train or published "
                f"weights. For your own network, add {spell_options(network='FILE.py')}. For "
                f"details: {shell('vsodpipe', 'inspect', file)}"
            )
        model = owner if model is None or owner in others else model
    if is_native:
        return _parse_checkpoint(file, content, model)
    stage = _get_default_stage(model)
    if state is None or published_names(model) is None:
        raise WeightsError(f"{file}: {what(content)}, expected a checkpoint of vsodpipe train.")
    state, _ = translate_keys(model, state, str(file))
    return Checkpoint(file, model, stage, state, {}, {})


def read_without_code(path: Path) -> Checkpoint:
    """Read any checkpoint as `read` does; of the user's own network, only the name of its stage."""
    file = locate(path)
    content = load(file)
    is_native = isinstance(content, dict) and content.get("format") == FORMAT
    if not is_native or content.get("model") in models.names():
        return read(file, None)
    try:
        stage = recipe.Stage(name=content["stage"]["name"], network=None, data=recipe.Data())
        state = dict(content["state_dict"])
        training = dict(content["training"])
        provenance = _copy_provenance(content)
        return Checkpoint(file, str(content["model"]), stage, state, training, provenance)
    except (KeyError, TypeError, ValueError) as error:
        raise WeightsError(f"{file}: invalid checkpoint ({error}).") from error


def _copy_provenance(content: Mapping[str, Any]) -> TrainingProvenance:
    """Return the provenance in the `content` of a checkpoint file. Its keys are not validated."""
    return cast(TrainingProvenance, dict(content["provenance"]))


def _get_default_stage(model: str) -> recipe.Stage:
    """Return the recipe for weights that have none: the last stage, without backbone weights."""
    stage = models.stages(model)[models.load(model).CHAIN[-1]]
    return replace(stage, network=recipe.without_backbone_weights(stage.network))


def _parse_checkpoint(file: Path, content: dict[str, Any], model: str) -> Checkpoint:
    """Return the `content` that `save` wrote as a Checkpoint of `model`. Raises WeightsError."""
    module = models.load(model)
    version = content.get("version")
    if not isinstance(version, int) or version != VERSION:
        raise WeightsError(
            f"{file}: checkpoint version {version} is not supported, only {VERSION}. Use the "
            "version of vsodpipe that wrote it."
        )
    saved = str(content.get("model"))
    if saved != model:
        raise WeightsError(
            f"{file}: has weights of {saved}, expected {model}. Use {saved}, or another checkpoint."
        )
    try:
        stage = recipe.stage_from_dict(content["stage"], module.Options)
        stage = replace(stage, network=recipe.without_backbone_weights(stage.network))
        state = {key: value.detach() for key, value in content["state_dict"].items()}
        return Checkpoint(
            file, model, stage, state, dict(content["training"]), _copy_provenance(content)
        )
    except (KeyError, TypeError, ValueError, AttributeError, RuntimeError, UsageError) as error:
        raise WeightsError(
            f"{file}: invalid recipe or weights for this version of vsodpipe ({error})."
        ) from error


def _adopt_checkpoint(file: Path, content: dict[str, Any], names: Sequence[str]) -> Checkpoint:
    """Return the `content` that `save` wrote as a checkpoint of another network.

    Raises WeightsError unless the weights fit exactly one of the user's networks `names`.
    """
    trained = content["model"][:100]
    try:
        options = dict(content["stage"]["network"])
    except (KeyError, TypeError, ValueError, IndexError) as error:
        raise WeightsError(f"{file}: invalid checkpoint ({error}).") from error
    fitting = []
    problem = ""
    for name in names:
        try:
            keys = {option.name for option in fields(models.load(name).Options)}
            stage = {**content["stage"], "network": {k: options[k] for k in options if k in keys}}
            saved = _parse_checkpoint(file, {**content, "model": name, "stage": stage}, name)
            saved = replace(saved, trained_as=trained)
            build(saved)
            fitting.append(saved)
        except (UsageError, WeightsError) as error:  # a file also defines the parts of its network
            problem = str(error).removeprefix(f"{file}: ")
    if not fitting:
        raise WeightsError(f"{file}: has weights of {trained}, expected {names[-1]}: {problem}")
    saved = fitting[-1]
    if len(fitting) > 1:
        raise WeightsError(
            f"{file}: has weights of {trained}, which fit {few([c.model for c in fitting])}. "
            f"Name the class, as in FILE.py:{saved.model}."
        )
    if dropped := [f"{k}={v}" for k, v in options.items() if k not in vars(saved.stage.network)]:
        warning = (
            f"{file} was trained as {trained}, with options that {saved.model} does not take: "
            f"{', '.join(dropped)}"
        )
        log.warning(escape_unprintable(warning))
    return saved


def _read_own_state_dict(
    file: Path, state: dict[str, torch.Tensor], model: str | None, others: Sequence[str]
) -> Checkpoint | None:
    """Return a state dict as the checkpoint of one of the user's own networks; else None.

    Among several networks, the one that it fits is chosen. Raises WeightsError unless exactly one
    fits.
    """
    candidates = models.names() if model is None else (model, *others)
    names = [name for name in candidates if models.is_own(name) and published_names(name) is None]
    if not names:
        return None
    fitting = names
    if len(names) > 1 or model is None:
        fitting = [name for name in names if _is_state_dict_of(file, state, name)]
    if not fitting and model is None and examine_published(state) is not None:
        return None
    if len(fitting) != 1 and len(names) > 1:
        raise WeightsError(
            f"{file}: is a plain state dict that fits {' and '.join(fitting) or 'none'} of the "
            f"networks {', '.join(names)}. Name the class, as in FILE.py:{(fitting or names)[-1]}."
        )
    return _wrap_state_dict(file, state, (fitting or names)[0])


def _wrap_state_dict(file: Path, state: dict[str, torch.Tensor], model: str) -> Checkpoint:
    return Checkpoint(file, model, _get_default_stage(model), state, {}, {}, is_plain=True)


def _is_state_dict_of(file: Path, state: dict[str, torch.Tensor], model: str) -> bool:
    with suppress(UsageError, WeightsError):  # a file also defines the parts of its network
        build(_wrap_state_dict(file, state, model), say_defaults=False)
        return True
    return False


def _find_network_file(content: Mapping[str, Any]) -> str:
    """Return the file name of a user's network from its checkpoint, for an error message."""
    try:
        return str(content["provenance"]["network"]["file"])[:1000]
    except KeyError, TypeError, IndexError:
        return "my_network.py"


def load_into(network: nn.Module, checkpoint: Checkpoint) -> None:
    """Load the weights of `checkpoint` into `network` strictly. Raises WeightsError."""
    state = checkpoint.state_dict
    if checkpoint.is_plain:
        state = torch_file.align_keys(state, network)
    torch_file.load_checked_state_dict(network, state, *_describe_mismatch(checkpoint))


def _describe_mismatch(checkpoint: Checkpoint) -> tuple[str, str]:
    """Return start and end of the error for weights that do not fit their recipe."""
    what = f"{checkpoint.file}: does not fit {checkpoint.model}"
    if checkpoint.is_plain:
        return what, "A state dict has no settings: make them the defaults of __init__."
    if checkpoint.trained_as:
        return what, f"Use {checkpoint.trained_as}, or another checkpoint."
    return what, "Use the recipe of the checkpoint."


def build(checkpoint: Checkpoint, *, say_defaults: bool = True) -> nn.Module:
    """Return the network of `checkpoint` with its weights, ready for inference.

    With `say_defaults`, a warning names the input that is assumed for a plain state dict. Raises
    WeightsError if the weights do not fit the recipe.
    """
    make = models.load(checkpoint.model).build
    if not models.is_own(checkpoint.model):  # whose __init__ may need real tensors
        with use_meta_device():  # a corrupt recipe may describe a network of terabytes
            empty = make(checkpoint.stage.network)
            torch_file.check_state_dict(
                empty, checkpoint.state_dict, *_describe_mismatch(checkpoint)
            )
    with torch.random.fork_rng(devices=[]):  # its random weights are replaced at once
        network = make(checkpoint.stage.network)
    load_into(network, checkpoint)
    if checkpoint.is_plain and say_defaults:
        data = checkpoint.stage.data
        is_normalised = any(data.mean) or any(value != 1 for value in data.std)
        levels = "normalised as in its recipe" if is_normalised else "in 0..1, not normalised"
        log.warning(
            f"{checkpoint.file}: a plain state dict has no recipe, so {checkpoint.model} gets RGB "
            f"frames of {data.size[1]}x{data.size[0]} px, {levels}. If it was trained otherwise, "
            "resize and normalise in its forward."
        )
    return network.eval()
