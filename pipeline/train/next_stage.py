"""Propose the training that follows a run which has ended before the last stage of its recipe."""

from itertools import pairwise
from pathlib import Path

from vsodpipe import models
from vsodpipe.errors import DataError
from vsodpipe.io.files import shorten_path
from vsodpipe.models import choose, recipe, variants
from vsodpipe.models.recipe_toml import list_assignments
from vsodpipe.train import continuing
from vsodpipe.train.settings import Job
from vsodpipe.train.stage_data import apply_training_inputs, select_data

_PRETRAINS = {"dpa_pretrain": "dpa"}
"""A network that is only the first stage of another one -> that network."""


def list_train_arguments(job: Job, model_argument: str) -> list[str]:
    """Return the arguments of `train` for the stage after `job`, without the manifest.

    The list is empty if no stage follows, or if the manifest has no data for it.
    """
    model = _PRETRAINS.get(job.model, job.model)
    stages = models.stages(model)
    finished = job.stages[-1]
    cpu_chain = [name for name in stages if variants.name_variant(name)]
    successors = dict([*pairwise(cpu_chain), *pairwise(models.load(model).CHAIN)])
    if finished.name not in successors:
        return []
    # SMCF joins two pretrainings, which can run in any order.
    joining = (stage for stage in stages.values() if finished.name in stage.init_from)
    stage = next(joining, stages[successors[finished.name]])
    files = {name: _find_checkpoint(job, name) for name in stage.init_from or [finished.name]}
    options = []
    if untrained := [name for name, file in files.items() if file is None]:
        stage = stages[untrained[0]]
    elif not stage.from_scratch:
        options = [word for file in files.values() for word in ("--init", str(file))]
    for assignment in _list_network_changes(job, keeps_backbone=not options):
        options += ["--set", assignment]
    try:
        (fitted,) = choose.fit_stages(model, [stage], job.source.names())
        select_data(apply_training_inputs(model, fitted), job.source)
    except DataError:
        return []
    return [_PRETRAINS.get(job.model, model_argument), "--stage", stage.name, *options]


def _find_checkpoint(job: Job, stage_name: str) -> str | None:
    """Return the final weights of a stage: those of this run, else the newest of a nearby run."""
    file: Path | None = job.last.with_name(f"{stage_name}.pt")
    if stage_name not in (stage.name for stage in job.stages):
        pattern = f"*/checkpoints/{stage_name}.pt"
        files = [*job.run.parent.glob(pattern), *continuing.RUNS.glob(pattern)]
        file = max(files, key=lambda path: path.stat().st_mtime, default=None)
    return shorten_path(file).as_posix() if file else None


def _list_network_changes(job: Job, *, keeps_backbone: bool) -> list[str]:
    """Return the values of --set without which the weights would not fit the next stage."""
    stage = job.stages[-1]
    defaults = recipe.to_dict(models.stages(job.model).get(stage.name, stage).network)
    changes = {
        f"network.{key}": value
        for key, value in recipe.to_dict(stage.network).items()
        if value != defaults[key] and (keeps_backbone or key != "backbone_weights")
    }
    return list_assignments(changes)
