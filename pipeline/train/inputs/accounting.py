"""Accounting for every training set of a manifest: its samples in an epoch, or why it has none."""

from typing import Any

from vsodpipe.errors import counted
from vsodpipe.flows.records import record as flow_record
from vsodpipe.manifest.schema import Split
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream import loader
from vsodpipe.train.inputs.splits import StageData, format_datasets_option, lacks_zero_flow


def account_for_datasets(
    stage: Stage, data: StageData, clips: loader.Clips
) -> dict[str, dict[str, Any]]:
    """Return the `samples` in an epoch of each training set; if none, also why it is `left_out`."""
    accounts: dict[str, dict[str, Any]] = {}
    for name, samples in zip(data.datasets, clips.count_by_dataset(), strict=True):
        split = data.training.split(name)
        accounts[name] = {"samples": samples, "weight": split.weight or 1.0}
        if not samples:
            accounts[name]["left_out"] = explain_omission(stage, data, split)
    for name in data.left_out:
        reason = explain_omission(stage, data, data.source.split(name))
        accounts[name] = {"samples": 0, "left_out": reason}
    return accounts


def explain_omission(stage: Stage, data: StageData, split: Split) -> str:
    """Return why a training set gives a stage no samples, and how to include it."""
    if stage.data.labels and not split.has_any("gt"):
        return "it has no masks. To include it, add masks, and write the manifest again"
    if split.dataset in data.datasets:
        return "its weight is too low for one sample. Raise it with vsodpipe manifest --weight"
    reasons = []
    options = []
    kinds_in_use = {data.source.split(name).split for name in data.datasets}
    if stage.data.datasets or split.split not in kinds_in_use:
        is_named = bool(stage.data.datasets)
        reasons.append("the recipe does not name it" if is_named else "it is no train split")
        options.append(format_datasets_option([*data.datasets, split.dataset]))
    flow_command = ""
    if lacks_zero_flow(stage, split):
        reasons.append("still images have no flow")
        options.append("--set data.without_flow=zero")
    elif split.flow is None and loader.needs_flow(stage, split):
        reasons.append("it has no flow")
        source = data.source.of(split)
        remedy = flow_record.format_remedy(split.original_name, source.root, "", source.local_file)
        flow_command = f", after computing its flow. {remedy}"
    return f"{', and '.join(reasons)}. To include it: {' '.join(options)}{flow_command}"


def report_datasets(stage: Stage, data: StageData, clips: loader.Clips, reporter: Reporter) -> None:
    """Print `account_for_datasets`. An omission that no recipe asks for is a warning."""
    accounts = account_for_datasets(stage, data, clips)
    counts = {name: account["samples"] for name, account in accounts.items() if account["samples"]}
    shares = ", ".join(f"{counted(count, 'sample')} of {name}" for name, count in counts.items())
    steps = counted(clips.steps(), "step")
    taken = clips.steps() * stage.batch
    use = f"; it takes {taken} of them at random" if taken < sum(counts.values()) else ""
    reporter.say(f"stage {stage.name}: an epoch has {shares}{use}, in {steps}")
    for name, account in accounts.items():
        if "left_out" in account:
            is_asked_for = bool(stage.data.datasets) and name not in stage.data.datasets
            report = reporter.say if is_asked_for else reporter.warn
            report(f"stage {stage.name}: does not use {name}: {account['left_out']}")
