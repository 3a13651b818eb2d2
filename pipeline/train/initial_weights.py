"""Build the network of a training stage with its initial weights (`initialise_network`).

A run trains the stages of a recipe in order. A stage starts from `--init`, from earlier stages,
from a pretrained checkpoint, or from random weights. If the architecture changes between stages,
the recipe key `transfer` names a function in the network's file that converts the weights:

    function(states, initial) -> state dict of the stage's network

`states` are the state dicts of the stages in `init_from` (default: the previous stage), and
`initial` is the state dict of the new network with random weights.
"""

import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import torch
from torch import Tensor, nn

from vsodpipe import models
from vsodpipe.errors import UsageError, unknown
from vsodpipe.io import torch_file
from vsodpipe.models import checkpoint, frozen, recipe, weights_io
from vsodpipe.models.networks import _downloads
from vsodpipe.models.networks._dinov2_features import NetworkWithDino
from vsodpipe.models.variants import name_cpu_stages
from vsodpipe.runtime.own_code import read_signature
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.train import (
    distributed,
)
from vsodpipe.train.settings import Job

StateDict = Mapping[str, Tensor]


Transfer = Callable[[Sequence[StateDict], StateDict], StateDict]


def load_network(job: Job, stage_index: int, saved: checkpoint.Checkpoint | None) -> nn.Module:
    """Return the network with which a run starts, or resumes from the checkpoint `saved`."""
    if saved is None:
        return initialise_network(job, stage_index=0, previous_weights=None)
    if saved.stage.name != job.stages[stage_index].name:  # between two stages
        return initialise_network(job, stage_index, saved.state_dict)
    return restore_network(job, stage_index, saved)


def initialise_network(job: Job, stage_index: int, previous_weights: StateDict | None) -> nn.Module:
    """Return the network of a stage with its initial weights.

    The first source that applies is used: the stages in `init_from`, `--init`, the previous stage,
    the recipe's pretrained checkpoint, and finally random weights with any backbone weights.
    Rank 0 reads the checkpoints, so all ranks must call this together.

    Raises:
        UsageError: If required weights are missing.
        WeightsError: If the weights belong to another network.
    """
    stage = job.stages[stage_index]
    transfer = stage.transfer
    states: list[StateDict] = []
    is_plain = False  # a bare state dict from other code, whose keys may need aligning
    earlier_names = {earlier_stage.name for earlier_stage in job.stages[:stage_index]}
    if stage.init_from and earlier_names.issuperset(stage.init_from):
        files = [job.last.with_name(f"{name}.pt") for name in stage.init_from]
        checkpoints = distributed.share_checkpoints(
            job.ranks, lambda: [checkpoint.read(file, job.model) for file in files]
        )
        states = [item.state_dict for item in checkpoints]
    elif stage_index == 0 and job.init:
        checkpoints = distributed.share_checkpoints(job.ranks, lambda: read_init_checkpoints(job))
        _check_init_stages(stage, checkpoints)
        states = [item.state_dict for item in checkpoints]
        is_plain = checkpoints[0].is_plain
        origins = [(item.model, item.stage.name) for item in checkpoints]
        if origins == [(job.model, stage.name)]:
            transfer = ""  # weights of this very stage need no conversion
    elif previous_weights is not None and not stage.from_scratch:
        states = [previous_weights]
    remedy = "Use the recipe they were trained with."
    pretrained = None if states else checkpoint.locate_pretrained(stage)
    if pretrained is not None:
        states = [checkpoint.read(pretrained, job.model).state_dict]
        remedy = (
            "To train another network from random weights: "
            f"{spell_options(set='from_scratch=true')}."
        )
    if not states and not stage.from_scratch:
        _check_may_start_untrained(job.model, stage)
    network = _build_network(job.model, stage, load_backbone=not states)
    if states:
        state = states[0]
        if is_plain:
            state = torch_file.align_keys(state, network)
            remedy = (
                f"Give the network their settings, as in {spell_options(set='network.width=16')}."
            )
        if transfer:
            state = _find_transfer(job.model, stage)(states, network.state_dict())
        problem = f"the weights for stage {stage.name} do not fit the network"
        torch_file.load_checked_state_dict(network, state, problem, remedy)
    return network


def check_transfers(job: Job) -> None:
    """Raise UsageError if the weights cannot be passed on between stages.

    Also raised for label refinement of a network that trains without labels.
    """
    architectures = [recipe.without_backbone_weights(stage.network) for stage in job.stages]
    for stage_index, stage in enumerate(job.stages):
        if stage.relabel_from is not None and hasattr(models.load(job.model), "objective"):
            raise UsageError(f"recipe key relabel_from: {job.model} does not use labels.")
        if stage.transfer:
            _find_transfer(job.model, stage)  # raises if the function is missing
            continue
        inherits_weights = stage_index > 0 and not stage.from_scratch
        if inherits_weights and architectures[stage_index] != architectures[stage_index - 1]:
            raise UsageError(
                f"stage {stage.name} has another network than stage "
                f"{job.stages[stage_index - 1].name}, so the weights cannot be passed on. Run the "
                "stages separately."
            )


def check_init_is_kept(job: Job, initial: Sequence[checkpoint.Checkpoint]) -> None:
    """Raise UsageError if a later stage starts from scratch, and so drops weights of `--init`."""
    first, *later = job.stages
    restarting = [stage.name for stage in later if stage.from_scratch]
    is_joined_later = any(first.name in stage.init_from for stage in later)
    if is_joined_later and [saved.stage.name for saved in initial] == [first.name]:
        return  # these weights lack the part that starts from scratch
    if initial and restarting:
        raise UsageError(
            f"--init applies to stage {first.name}, but stage {restarting[0]} would start again "
            f"without those weights. To fine-tune them, run only: --stage {later[-1].name}"
        )


def prefetch_later_weights(job: Job, stage_index: int, network: nn.Module) -> None:
    """Download the pretrained weights that are needed later, so that a failure comes early.

    These are the frozen encoder of `network`, and the backbones of the stages after `stage_index`.
    Raises WeightsError.
    """
    if isinstance(network, NetworkWithDino) and network.has_dinov2:
        _downloads.fetch_weights(_downloads.DINO)
    current_stage = job.stages[stage_index]
    for stage in job.stages[stage_index + 1 :]:
        if stage.from_scratch and (job.init or stage.network != current_stage.network):
            _build_network(job.model, stage, load_backbone=True)  # only for its download


def read_init_checkpoints(job: Job) -> list[checkpoint.Checkpoint]:
    """Return the checkpoints from which the first stage starts."""
    return [read_init(job.model, file) for file in locate_initial_weights(job)]


def read_init(model: str, path: Path) -> checkpoint.Checkpoint:
    """Return a checkpoint of `--init`, without its state for resuming."""
    compatible_models = getattr(models.load(model), "TAKES", ())
    return replace(checkpoint.read(path, model, compatible_models), training={})


def restore_network(job: Job, stage_index: int, saved: checkpoint.Checkpoint) -> nn.Module:
    """Return the network of the unfinished stage `stage_index` with the weights of `saved`."""
    network = _build_network(job.model, job.stages[stage_index], load_backbone=False)
    checkpoint.load_into(network, saved)
    return network


def build_encoder(
    job: Job, stage_index: int, saved: checkpoint.Checkpoint | None
) -> nn.Module | None:
    """Return the frozen encoder of a stage that caches features; None for other stages.

    `saved` is the checkpoint that the run resumes from, if any. Raises UsageError if the network
    has no frozen encoder, or if an earlier stage would change the encoder's weights.
    """
    stages = job.stages
    if not stages[stage_index].data.features:
        return None
    # The encoder's weights date from the last stage that does not inherit any.
    origin_index = max(n for n in range(stage_index + 1) if n == 0 or stages[n].from_scratch)
    if any(stage.transfer for stage in stages[origin_index + 1 : stage_index + 1]):
        encoder = frozen.require_encoder(
            _build_network(job.model, stages[stage_index], load_backbone=False)
        )
        if not encoder.state_dict():  # its weights are no part of a checkpoint
            return encoder
        raise UsageError(
            f"recipe key data.features: the encoder of stage {stages[stage_index].name} comes from "
            "an earlier stage. Run the stages separately."
        )
    names = [stage.name for stage in stages[origin_index : stage_index + 1]]
    if saved is not None and saved.stage.name in names:
        return frozen.require_encoder(restore_network(job, stage_index, saved))
    return frozen.require_encoder(initialise_network(job, origin_index, None))


def _check_init_stages(stage: recipe.Stage, checkpoints: Sequence[checkpoint.Checkpoint]) -> None:
    """Raise UsageError unless the checkpoints come from `stage.init_from`, or from `stage`."""
    if not stage.init_from or (len(checkpoints) == 1 and checkpoints[0].stage.name == stage.name):
        return
    names = stage.init_from if len(checkpoints) == len(stage.init_from) else (stage.name,)
    for name, init_checkpoint in zip(names, checkpoints, strict=True):
        # published files do not name their stage
        if init_checkpoint.provenance and init_checkpoint.stage.name != name:
            raise UsageError(
                f"{init_checkpoint.file}: has weights of stage {init_checkpoint.stage.name}, but "
                f"stage {stage.name} needs {', '.join(stage.init_from)}. Name their run with "
                "--init, or each checkpoint with its own --init in this order."
            )


def _build_network(model: str, stage: recipe.Stage, *, load_backbone: bool) -> nn.Module:
    """Build the network with the stage's seed, and check that it accepts the recipe's inputs."""
    options = stage.network
    if not load_backbone:  # no backbone download if trained weights are loaded next
        options = recipe.without_backbone_weights(options)
    torch.manual_seed(stage.seed)
    network = models.load(model).build(options)
    signature = read_signature(network.forward)
    try:
        signature.bind(*stage.data.inputs)
    except TypeError:
        words = ", ".join(signature.parameters)
        raise UsageError(f"recipe key inputs: {model} takes {words}.") from None
    return network


def _check_may_start_untrained(model: str, stage: recipe.Stage) -> None:
    """Raise UsageError if `stage` has no initial weights, but is meant to follow another."""
    default_stages = models.load(model).CHAIN
    cpu_stages = name_cpu_stages(model)
    if stage.name in cpu_stages[1:]:
        previous = cpu_stages[cpu_stages.index(stage.name) - 1]
        raise UsageError(
            f"stage {stage.name} starts from the weights of stage {previous}. Use --init RUN, or "
            f"run all stages: {' '.join(f'--stage {name}' for name in cpu_stages)}."
        )
    if (
        stage.name in default_stages[1:]
        and getattr(stage.network, "backbone_weights", None) is None
    ):
        previous = default_stages[default_stages.index(stage.name) - 1]
        raise UsageError(
            f"stage {stage.name} starts from the weights of stage {previous}. Use "
            "--init RUN, or start from --backbone-weights imagenet."
        )


def _find_transfer(model: str, stage: recipe.Stage) -> Transfer:
    """Return the function that the recipe key `transfer` names."""
    module = models.load(model)
    function = getattr(module, stage.transfer, None)
    if not inspect.isfunction(function):
        functions = [n for n, f in vars(module).items() if inspect.isfunction(f) and n[0] != "_"]
        raise unknown(f"function of {model} for recipe key transfer:", stage.transfer, functions)
    return function


def locate_initial_weights(job: Job) -> list[Path]:
    """Resolve the paths of `--init` to checkpoint files.

    Usually there is one. If the first stage merges several stages (`init_from`), the user gives a
    path for each in order, one run folder with all of them, or one checkpoint of the stage itself.
    A run folder that has trained the stage itself stands for its result, as for any other stage.

    Raises UsageError for any other number of paths, and WeightsError for a missing file.
    """
    init_stages = job.stages[0].init_from
    paths = job.init
    if init_stages and len(paths) == 1 and paths[0].is_dir():
        if result := _find_result_of_stage(paths[0], job.stages[0].name):
            return [result]
        paths *= len(init_stages)  # the same run folder for each stage
    if len(paths) > 1 and len(paths) != len(init_stages):
        needs = f"needs {', '.join(init_stages)}" if init_stages else "takes one"
        raise UsageError(f"--init: got {len(paths)}, but stage {job.stages[0].name} {needs}.")
    if len(paths) == 1:
        return [weights_io.locate(paths[0])]
    files = []
    for path, stage_name in zip(paths, init_stages, strict=True):
        file = path / "checkpoints" / f"{stage_name}.pt" if path.is_dir() else path
        files.append(weights_io.locate(file))
    return files


def _find_result_of_stage(run: Path, stage_name: str) -> Path | None:
    """Return the best checkpoint of a stage in `run`, else its latest; None before that stage."""
    folder = run / "checkpoints"
    for file in (folder / f"{stage_name}-best.pt", folder / f"{stage_name}.pt"):
        if file.is_file():
            return file
    last = folder / "last.pt"  # the run may have been interrupted within the stage
    if last.is_file() and checkpoint.read_without_code(last).stage.name == stage_name:
        return last
    return None
