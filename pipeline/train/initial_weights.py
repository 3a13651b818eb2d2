"""Initial weights of a stage: random ones, those of `--init`, or those of earlier stages.

A stage's `transfer` names a function of the model's file,

    function(states, initial) -> state dict of the stage's network

called with the state dicts of the stages in `init_from` (default: the previous stage) and that of
its own network with random weights.
"""

import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

import torch
from torch import Tensor, nn

from vsodpipe import models
from vsodpipe.errors import UsageError, unknown
from vsodpipe.io import torch_file
from vsodpipe.models import checkpoint, frozen, recipe
from vsodpipe.models.choose import name_cpu_stages
from vsodpipe.models.networks import _downloads
from vsodpipe.models.networks._dinov2_features import NetworkWithDino
from vsodpipe.train.outputs import run_folder
from vsodpipe.train.parallel import nodes

StateDict = Mapping[str, Tensor]

Transfer = Callable[[Sequence[StateDict], StateDict], StateDict]


def check_transfers(job: run_folder.Job) -> None:
    """Raise UsageError if the weights cannot be passed on between stages.

    Also raised for label refinement of a network that trains without labels.
    """
    built = [recipe.without_backbone_weights(stage.network) for stage in job.stages]
    for number, stage in enumerate(job.stages):
        if stage.relabel_from is not None and hasattr(models.load(job.model), "objective"):
            raise UsageError(f"recipe key relabel_from: {job.model} does not use labels.")
        if stage.transfer:
            _find_transfer(job.model, stage)
        elif number and not stage.from_scratch and built[number] != built[number - 1]:
            raise UsageError(
                f"stage {stage.name} has another network than stage {job.stages[number - 1].name}, "
                "so the weights cannot be passed on. Run the stages separately."
            )


def initialise_network(job: run_folder.Job, number: int, before: StateDict | None) -> nn.Module:
    """Return the initial network of stage `number`; `before` has the weights of the previous stage.

    Rank 0 reads the checkpoints, so all ranks must call this together. Raises UsageError if
    required weights are missing, and WeightsError for those of another.
    """
    stage = job.stages[number]
    transfer = stage.transfer
    states: list[StateDict] = []
    is_plain = False
    if stage.init_from and {item.name for item in job.stages[:number]}.issuperset(stage.init_from):
        files = [job.last.with_name(f"{name}.pt") for name in stage.init_from]
        saved = nodes.share_checkpoints(
            job.ranks, lambda: [checkpoint.read(file, job.model) for file in files]
        )
        states = [item.state_dict for item in saved]
    elif number == 0 and job.init:
        saved = nodes.share_checkpoints(job.ranks, lambda: _read_init(job))
        _check_init_stages(stage, saved)
        states = [item.state_dict for item in saved]
        is_plain = saved[0].is_plain
        if [(item.model, item.stage.name) for item in saved] == [(job.model, stage.name)]:
            transfer = ""  # weights of this stage itself
    elif before is not None and not stage.from_scratch:
        states = [before]
    remedy = "Use the recipe they were trained with."
    pretrained = None if states else checkpoint.locate_pretrained(stage)
    if pretrained is not None:
        states = [checkpoint.read(pretrained, job.model).state_dict]
        remedy = "To train another network from random weights: --set from_scratch=true."
    if not states and not stage.from_scratch:
        _check_may_start_untrained(job.model, stage)
    network = _build_network(job.model, stage, initial=not states)
    if states:
        state = states[0]
        if is_plain:
            state = torch_file.align_keys(state, network)
            remedy = "Give the network their settings, as in --set network.width=16."
        if transfer:
            state = _find_transfer(job.model, stage)(states, network.state_dict())
        what = f"the weights for stage {stage.name} do not fit the network"
        torch_file.load_checked_state_dict(network, state, what, remedy)
    return network


def fetch_other_weights(job: run_folder.Job, number: int, network: nn.Module) -> None:
    """Get the pretrained weights that the run needs besides the initial ones of stage `number`.

    These are those of the frozen encoder of its `network`, and the backbones of later stages.
    Raises WeightsError.
    """
    if isinstance(network, NetworkWithDino) and network.has_dinov2:
        _downloads.fetch_weights(_downloads.DINO)
    first = job.stages[number]
    for stage in job.stages[number + 1 :]:
        if stage.from_scratch and (job.init or stage.network != first.network):
            _build_network(job.model, stage, initial=True)


def _read_init(job: run_folder.Job) -> list[checkpoint.Checkpoint]:
    """Return the checkpoints of `--init`, without their state for resuming."""
    others = getattr(models.load(job.model), "TAKES", ())
    files = run_folder.locate_initial_weights(job)
    return [replace(checkpoint.read(file, job.model, others), training={}) for file in files]


def restore_network(job: run_folder.Job, number: int, saved: checkpoint.Checkpoint) -> nn.Module:
    """Return the network of the unfinished stage `number` with the weights of `saved`."""
    network = _build_network(job.model, job.stages[number], initial=False)
    checkpoint.load_into(network, saved)
    return network


def build_encoder(
    job: run_folder.Job, number: int, saved: checkpoint.Checkpoint | None
) -> nn.Module:
    """Return the frozen encoder of stage `number`, before the run starts or resumes from `saved`.

    Raises UsageError if the network has none, or if an earlier stage would change its weights.
    """
    stages = job.stages
    first = max(n for n in range(number + 1) if n == 0 or stages[n].from_scratch)
    if any(stage.transfer for stage in stages[first + 1 : number + 1]):
        encoder = frozen.require_encoder(_build_network(job.model, stages[number], initial=False))
        if not encoder.state_dict():  # its weights are no part of a checkpoint
            return encoder
        raise UsageError(
            f"recipe key data.features: the encoder of stage {stages[number].name} comes from an "
            "earlier stage. Run the stages separately."
        )
    names = [stage.name for stage in stages[first : number + 1]]
    if saved is not None and saved.stage.name in names:
        return frozen.require_encoder(restore_network(job, number, saved))
    return frozen.require_encoder(initialise_network(job, first, None))


def _check_init_stages(stage: recipe.Stage, saved: Sequence[checkpoint.Checkpoint]) -> None:
    """Raise UsageError unless `saved` are of the stages in `init_from`, or of `stage` itself."""
    if not stage.init_from or (len(saved) == 1 and saved[0].stage.name == stage.name):
        return
    names = stage.init_from if len(saved) == len(stage.init_from) else (stage.name,)
    for name, part in zip(names, saved, strict=True):
        # published files do not name their stage
        if part.provenance and part.stage.name != name:
            raise UsageError(
                f"{part.file}: has weights of stage {part.stage.name}, but stage {stage.name} "
                f"needs {', '.join(stage.init_from)}. Name their run with --init, or each "
                "checkpoint with its own --init in this order."
            )


def _build_network(model: str, stage: recipe.Stage, *, initial: bool) -> nn.Module:
    options = stage.network
    if not initial:  # no backbone download if trained weights are loaded next
        options = recipe.without_backbone_weights(options)
    torch.manual_seed(stage.seed)
    network = models.load(model).build(options)
    takes = inspect.signature(network.forward)
    try:
        takes.bind(*stage.data.inputs)
    except TypeError:
        words = ", ".join(takes.parameters)
        raise UsageError(f"recipe key inputs: {model} takes {words}.") from None
    return network


def _check_may_start_untrained(model: str, stage: recipe.Stage) -> None:
    """Raise UsageError if `stage` has no initial weights, but is meant to follow another."""
    chain = models.load(model).CHAIN
    cpu_chain = name_cpu_stages(model)
    if stage.name in cpu_chain[1:]:
        previous = cpu_chain[cpu_chain.index(stage.name) - 1]
        raise UsageError(
            f"stage {stage.name} starts from the weights of stage {previous}. Use --init RUN, or "
            f"run all stages: {' '.join(f'--stage {name}' for name in cpu_chain)}."
        )
    if stage.name in chain[1:] and getattr(stage.network, "backbone_weights", None) is None:
        previous = chain[chain.index(stage.name) - 1]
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
