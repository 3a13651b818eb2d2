"""Tell the user how many samples each training dataset adds to an epoch, or why it adds none.

`report_datasets` prints this at the start of a training stage, and `account_for_datasets` gives the
same facts for `run.json`. So no dataset of the manifest is left out silently.
"""

from vsodpipe.errors import counted
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.manifest.schema import Split
from vsodpipe.models.provenance import DatasetUsage
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream import loader
from vsodpipe.train.inputs.splits import (
    StageData,
    format_datasets_option,
    is_unusable_still_dataset,
)


def account_for_datasets(
    stage: Stage, data: StageData, clips: loader.Clips
) -> dict[str, DatasetUsage]:
    """Return the usage of each training dataset of the manifest, by name."""
    usages: dict[str, DatasetUsage] = {}
    for name, samples in zip(data.datasets, clips.count_by_dataset(), strict=True):
        split = data.training.split(name)
        usages[name] = {"samples": samples, "weight": split.weight or 1.0}
        if not samples:
            usages[name]["left_out"] = explain_omission(stage, data, split)
    for name in data.left_out:
        reason = explain_omission(stage, data, data.source.split(name))
        usages[name] = {"samples": 0, "left_out": reason}
    return usages


def explain_omission(stage: Stage, data: StageData, split: Split) -> str:
    """Return why a training set gives a stage no samples, and how to include it."""
    if stage.data.labels and not split.has_any("gt"):
        return "it has no masks. To include it, add masks, and write the manifest again"
    if split.dataset in data.datasets:
        return "its weight is too low for one sample. Raise it with vsodpipe manifest --weight"
    reasons = []
    options = []
    used_split_names = {data.source.split(name).split for name in data.datasets}
    has_dataset_list = bool(stage.data.datasets)
    if has_dataset_list or split.split not in used_split_names:  # `split.split` is "train" or None
        reasons.append(
            "the recipe does not name it" if has_dataset_list else "it is no train split"
        )
        options.append(format_datasets_option([*data.datasets, split.dataset]))
    flow_command = ""
    if is_unusable_still_dataset(stage, split):
        reasons.append("still images have no flow")
        options.append("--set data.without_flow=zero")
    elif split.flow is None and loader.needs_flow(stage, split):
        reasons.append("it has no flow")
        source = data.source.of(split)
        remedy = format_flow_remedy(split.original_name, source.root, manifest=source.local_file)
        flow_command = f", after computing its flow. {remedy}"
    return f"{', and '.join(reasons)}. To include it: {' '.join(options)}{flow_command}"


def report_datasets(stage: Stage, data: StageData, clips: loader.Clips, reporter: Reporter) -> None:
    """Print the samples per dataset. An unused dataset is a warning, unless the recipe omits it."""
    usages = account_for_datasets(stage, data, clips)
    counts = {name: usage["samples"] for name, usage in usages.items() if usage["samples"]}
    counts_text = ", ".join(
        f"{counted(count, 'sample')} of {name}" for name, count in counts.items()
    )
    steps_text = counted(clips.steps(), "step")
    epoch_samples = clips.steps() * stage.batch
    subset_note = (
        f"; it takes {epoch_samples} of them at random"
        if epoch_samples < sum(counts.values())
        else ""
    )
    reporter.say(f"stage {stage.name}: an epoch has {counts_text}{subset_note}, in {steps_text}")
    for name, usage in usages.items():
        if "left_out" in usage:
            is_intended = bool(stage.data.datasets) and name not in stage.data.datasets
            report = reporter.say if is_intended else reporter.warn
            report(f"stage {stage.name}: does not use {name}: {usage['left_out']}")
