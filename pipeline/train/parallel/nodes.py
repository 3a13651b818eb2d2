"""Multi-node training without a shared disk.

Only rank 0 has the run folder, so the `share_*` functions broadcast its recipe and checkpoints. The
`check_same_*` functions stop all ranks if a node has another recipe or other data. Stages are sent
as dicts, because the module of a user's network may have another name on each node.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from vsodpipe import __version__, models
from vsodpipe.errors import UsageError, few
from vsodpipe.io import derived
from vsodpipe.manifest.schema import Source
from vsodpipe.models import recipe
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.stream.loader import Clips
from vsodpipe.train.inputs.splits import StageData
from vsodpipe.train.outputs import run_folder, run_provenance
from vsodpipe.train.parallel.distributed import Distributed
from vsodpipe.train.settings import Job, Position


def share_saved_stages(
    ranks: Distributed, run: Path, model: str, source: Source
) -> tuple[recipe.Stage, ...]:
    """Return the stages in the run folder of rank 0; see `run_folder.read_saved_stages`."""
    payloads = ranks.run_on_main(
        lambda: [recipe.to_dict(s) for s in run_folder.read_saved_stages(run, model, source)]
    )
    return tuple(_parse_stage(model, values) for values in payloads)


def share_checkpoints(
    ranks: Distributed, read: Callable[[], Sequence[Checkpoint]]
) -> list[Checkpoint]:
    """Call `read` on rank 0 only, and return its checkpoints on every rank."""
    if ranks.world == 1:
        return list(read())
    payloads = ranks.run_on_main(
        lambda: [{**vars(saved), "stage": recipe.to_dict(saved.stage)} for saved in read()]
    )
    for values in payloads:
        values["stage"] = _parse_stage(values["model"], values["stage"])
    return [Checkpoint(**values) for values in payloads]


def _parse_stage(model: str, values: Mapping[str, Any]) -> recipe.Stage:
    return recipe.stage_from_dict(values, models.load(model).Options)


def check_same_recipe(job: Job) -> None:
    """Raise UsageError on all ranks unless they have the same program, network and stages."""
    if job.ranks.world == 1:
        return
    program = {
        "vsodpipe": __version__,
        "network": job.model,
        "SHA-256 of its file": models.code(job.model).get("sha256"),
        "SHA-256 of its modules": models.code(job.model).get("modules_sha256"),
        "stages": ", ".join(stage.name for stage in job.stages),
    }
    remedy = "Start every node with the same command, version and files."
    _check_agreement(job.ranks, "recipe", program, remedy)
    for stage in job.stages:
        values = recipe.to_dict(stage)
        values["network"].pop("backbone_weights", None)  # each node may keep them elsewhere
        _check_agreement(job.ranks, f"recipe of stage {stage.name}", values, remedy)


def check_same_data(job: Job, data: Sequence[StageData]) -> None:
    """Raise UsageError on all ranks unless their datasets have the same content."""
    if job.ranks.world == 1:
        return
    values = job.ranks.run_on_each(lambda: run_provenance.identify_data(job, data))
    _check_agreement(job.ranks, "data", values, _SAME_DATA)


def check_same_position(job: Job, clips: Sequence[Clips], position: Position) -> None:
    """Raise UsageError on all ranks unless the same samples come next, from the same stores."""
    if job.ranks.world == 1:
        return
    values: dict[str, Any] = {**asdict(position), **run_provenance.describe_stores(clips)}
    for stage, stage_clips in zip(job.stages, clips, strict=True):
        values[f"samples of stage {stage.name}"] = stage_clips.state(epoch=0, step=0).order
    _check_agreement(job.ranks, "position in the data", values, _SAME_DATA)


_SAME_DATA = "Give every node the same manifest, files and stores, or name one store by its URL."


def _check_agreement(
    ranks: Distributed, subject: str, local_values: dict[str, Any], remedy: str
) -> None:
    """Raise UsageError on all ranks if the `local_values` of any rank differ from rank 0's."""
    main_values, *other_values = ranks.gather(local_values)
    for rank, values in enumerate(other_values, 1):
        if changed_keys := derived.list_changed_keys(values, main_values):
            changes = few(
                [derived.describe_change(key, values, main_values) for key in changed_keys]
            )
            raise UsageError(
                f"rank {rank} differs from rank 0 in the {subject}: {changes}. {remedy}"
            )
