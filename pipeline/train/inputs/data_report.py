"""Tell the user which data a training stage uses, and warn of missing datasets and unusual masks.

The functions are independent of each other. `StageData` holds the datasets that
`stage_data.select_data` has chosen from the manifest.
"""

from collections.abc import Sequence

from vsodpipe import models
from vsodpipe.errors import counted, shell
from vsodpipe.manifest import mask_encodings
from vsodpipe.manifest.schema import Split
from vsodpipe.models import choose
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.reading.file_reader import FileReader
from vsodpipe.train.inputs.splits import (
    StageData,
)
from vsodpipe.train.settings import Job

FEW_VIDEOS = 500
"""Videos or still images below which a recipe that lacks some of its datasets gets a warning."""


def describe_data(stage: Stage, data: StageData, stores: Sequence[str] = ()) -> list[str]:
    """Return a line that describes the data of a stage, and a line per doubtful setting.

    `stores` are the names of the stores that the stage reads.
    """
    lacking = (
        f" (not in the manifest: {', '.join(data.missing_datasets)})"
        if data.missing_datasets
        else ""
    )
    facts = [f"trains on {', '.join(data.datasets)}{lacking}"]
    if stores:
        facts.append(f"streams from {', '.join(stores)}")
    for key in stage.data.aux_inputs:
        splits = [data.training.split(name) for name in data.datasets]
        providers = [s.dataset for s in splits if FileReader(data.training, s).provides(key)]
        facts.append(f"{key} for the loss: {', '.join(providers) or 'none'}")
    notes = []
    drops = stage.optim.step_epochs if stage.optim.schedule == "step" else ()
    if max(drops, default=0) >= stage.epochs:
        notes.append(
            f"optim.step_epochs={list(drops)} is after its {stage.epochs} epochs, so the learning "
            "rate will not drop there"
        )
    if data.validation:
        facts.append(_describe_validation(stage, data.validation))
    elif stage.validate.split == "val":
        facts.append("no validation data, so no best.pt (--set validate.split=train adds it)")
    return [f"stage {stage.name}: {note}" for note in ("; ".join(facts), *notes)]


def report_missing_datasets(job: Job, data: Sequence[StageData], reporter: Reporter) -> None:
    """Say if built-in stages lack datasets of their recipe; warn if little data is left."""
    built_in = models.stages(job.model)
    recipe_datasets: dict[str, None] = {}  # an ordered set
    for stage in job.stages:
        if stage.name in built_in:
            default_datasets = built_in[stage.name].data.datasets
            if stage.data.datasets in ((), default_datasets):  # not chosen by the user
                recipe_datasets |= dict.fromkeys(default_datasets)
    used_datasets = dict.fromkeys(name for stage_data in data for name in stage_data.datasets)
    lacking = ", ".join(name for name in recipe_datasets if name not in used_datasets)
    if not lacking:
        return
    if recipe_datasets.keys().isdisjoint(job.source.names()):
        reporter.say(
            f"note: the manifest has none of the recipe's datasets ({lacking}), so {job.model} "
            f"trains on {', '.join(used_datasets)}"
        )
    video_count = sum(len(job.source.split(name).videos) for name in used_datasets)
    cpu_stages = choose.name_cpu_stages(job.model)
    if (
        cpu_stages
        and video_count < FEW_VIDEOS
        and job.stages[0].name in models.load(job.model).CHAIN
    ):
        epochs = counted(sum(stage.epochs for stage in job.stages), "epoch")
        flags = [word for name in cpu_stages for word in ("--stage", name)]
        command = shell("vsodpipe", "train", job.model, *flags, "--manifest", job.source.file)
        reporter.warn(
            f"the recipe of {job.model} is meant for more data: without {lacking}, it runs "
            f"{epochs} on {counted(video_count, 'video')}, and may overfit. For few videos, the "
            f"measured choice is its small variant, on a GPU too: {command}"
        )


def report_masks(stage: Stage, clips: Clips, data: StageData, reporter: Reporter) -> None:
    """Warn of unusual masks, and say how masks are read if no earlier command has."""
    if not stage.data.labels:
        return
    for reader in clips.readers:
        split = data.training.split(reader.dataset)
        is_known = mask_encodings.is_encoding_known(data.training, split)
        reader.report_masks(split, reporter, is_known=is_known)


def _describe_validation(stage: Stage, splits: Sequence[Split]) -> str:
    names = ", ".join(split.dataset for split in splits)
    is_held_out = stage.validate.split == "train"
    if is_held_out:
        text = f"validation holds out {' and '.join(map(_count_videos, splits))}"
    else:
        text = f"{stage.name}-best.pt is chosen on {names}"
    if len(splits) > 1:
        text += ", with equal weight per dataset"
    if not is_held_out and any(split.split == "test" for split in splits):
        text += " (this is test data, so its test scores will be biased)"
    return text


def _count_videos(split: Split) -> str:
    """Return a text such as `3 videos of DAVIS_train` or `50 images of DUTS_train`."""
    count = counted(len(split.videos), "image" if split.is_still else "video")
    return f"{count} of {split.dataset}"
