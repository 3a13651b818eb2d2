"""The aligned block that says, before the first step of a stage, what it trains and how."""

from vsodpipe.errors import counted
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.stream.reading.readers import FileReader
from vsodpipe.train.settings import StageData, StageRun
from vsodpipe.train.state import TrainState


def format_overview(run: StageRun, state: TrainState) -> list[str]:
    """Return the lines of the block. A heading stands only before the first of its lines."""
    job = run.job
    network = f"{job.model}, stage {run.stage.name}"
    if len(job.stages) > 1:
        network += f" ({job.stages.index(run.stage) + 1} of {len(job.stages)})"
    ranks = f", {job.ranks.world} ranks" if job.ranks.world > 1 else ""
    stores = [shorten_location(r.packing.url) for r in run.clips.readers if r.packing]
    sections = {
        "network": [network],
        "device": [f"{state.device}, {_name_precision(state)}{ranks}"],
        "data": [*_describe_datasets(run), *describe_aux_inputs(run.data)],
        "store": [f"streams from {store}" for store in stores] or ["none"],
        "validation": describe_validation(run.data),
        "steps": _describe_steps(run),
        "run folder": [str(shorten_path(job.run))],
    }
    width = max(map(len, sections))
    return [
        f"{'' if index else heading:{width}}  {line}"
        for heading, lines in sections.items()
        for index, line in enumerate(lines)
    ]


def _name_precision(state: TrainState) -> str:
    """Return the precision in use, which the recipe may have left to the device."""
    if state.is_mixed_precision:
        return "fp16" if state.scaler.is_enabled() else "bf16"
    return "tf32" if state.allows_tf32 else "fp32"


def _describe_datasets(run: StageRun) -> list[str]:
    counts = zip(run.data.datasets, run.clips.count_by_dataset(), strict=True)
    lines = [f"{counted(count, 'sample')} of {name}" for name, count in counts if count]
    if run.data.missing_datasets:
        lines.append(f"not in the manifest: {', '.join(run.data.missing_datasets)}")
    return lines


def describe_aux_inputs(data: StageData) -> list[str]:
    """Return a line for each auxiliary input of the loss, with the datasets that have it."""
    lines = []
    for key in data.stage.data.aux_inputs:
        providers = [dataset.name for dataset in data.training if FileReader(dataset).provides(key)]
        lines.append(f"{key} for the loss: {', '.join(providers) or 'none'}")
    return lines


def describe_validation(data: StageData) -> list[str]:
    """Return lines that say which data chooses the best checkpoint, or how to get such data."""
    stage = data.stage
    if not data.validation:
        lines = ["none, so no best.pt"]
        can_hold_out = all(len(d.videos) > 1 and d.split.has_any("gt") for d in data.training)
        has_pseudo_labels = any(name.endswith("_pseudo") for name in data.datasets)
        if stage.validate.split == "val" and can_hold_out and not has_pseudo_labels:
            lines.append(f"to add it in a new run: {spell_options(set='validate.split=train')}")
        return lines
    if stage.validate.split == "train":
        lines = []
        for dataset in data.validation:
            count = counted(len(dataset.videos), "image" if dataset.split.is_still else "video")
            lines.append(f"holds out {count} of {dataset.name}")
    else:
        names = ", ".join(dataset.name for dataset in data.validation)
        lines = [f"{stage.name}-best.pt is chosen on {names}"]
    if len(data.validation) > 1:
        lines.append("with equal weight per dataset")
    return lines


def _describe_steps(run: StageRun) -> list[str]:
    stage = run.stage
    steps = run.clips.steps()
    lines = [
        f"{steps * stage.epochs} in {counted(stage.epochs, 'epoch')}, batch size {stage.batch}"
    ]
    if steps > run.clips.sampler.count_pass_steps():
        lines.append(f"an epoch repeats the samples, for min_steps={stage.min_steps}")
    elif steps * stage.batch < sum(run.clips.count_by_dataset()):
        lines.append(f"an epoch takes {steps * stage.batch} of the samples, at random")
    return lines
