"""The two lines that say, before the first step of a stage, what it trains and on which data."""

from vsodpipe.errors import counted
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.stream.reading.readers import FileReader
from vsodpipe.train.settings import StageData, StageRun
from vsodpipe.train.state import TrainState


def format_overview(run: StageRun, state: TrainState) -> list[str]:
    """Return a line on the network and its schedule, and one on the data."""
    job = run.job
    stage = run.stage
    network = f"{job.model}, stage {stage.name}"
    if len(job.stages) > 1:
        network += f" ({job.stages.index(stage) + 1} of {len(job.stages)})"
    ranks = f", {job.ranks.world} ranks" if job.ranks.world > 1 else ""
    steps = counted(run.clips.steps() * stage.epochs, "step")
    stores = [shorten_location(r.packing.url) for r in run.clips.readers if r.packing]
    data = [
        *_describe_datasets(run),
        *describe_aux_inputs(run.data),
        *(f"streams from {store}" for store in stores),
        describe_validation(run.data),
    ]
    return [
        f"{shorten_path(job.run)}: trains {network}, on {state.device}, {_name_precision(state)}"
        f"{ranks}: {steps} in {counted(stage.epochs, 'epoch')}, batch size {stage.batch}",
        f"data: {'; '.join(data)}",
    ]


def _name_precision(state: TrainState) -> str:
    """Return the precision in use, which the recipe may have left to the device."""
    if state.is_mixed_precision:
        return "fp16" if state.scaler.is_enabled() else "bf16"
    return "tf32" if state.allows_tf32 else "fp32"


def _describe_datasets(run: StageRun) -> list[str]:
    counts = zip(run.data.datasets, run.clips.count_by_dataset(), strict=True)
    clauses = [f"{counted(count, 'sample')} of {name}" for name, count in counts if count]
    if run.data.missing_datasets:
        clauses.append(f"not in the manifest: {', '.join(run.data.missing_datasets)}")
    return clauses


def describe_aux_inputs(data: StageData) -> list[str]:
    """Return a clause for each auxiliary input of the loss, with the datasets that have it."""
    clauses = []
    for key in data.stage.data.aux_inputs:
        providers = [dataset.name for dataset in data.training if FileReader(dataset).provides(key)]
        clauses.append(f"{key} for the loss: {', '.join(providers) or 'none'}")
    return clauses


def describe_validation(data: StageData) -> str:
    """Return which data chooses the best checkpoint."""
    if not data.validation:
        return "no validation"
    if data.stage.validate.split != "train":
        names = ", ".join(dataset.name for dataset in data.validation)
        return f"{data.stage.name}-best.pt is chosen on {names}"
    parts = (
        f"{counted(len(d.videos), 'image' if d.split.is_still else 'video')} of {d.name}"
        for d in data.validation
    )
    return f"holds out {', '.join(parts)}"
