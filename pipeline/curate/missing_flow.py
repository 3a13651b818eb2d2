"""Tell the user of `vsodpipe manifest` which datasets lack flow, and how to compute it.

The job calls `list_missing_flow` for each written manifest, and `warn_of_missing_flow` once at the
end. Datasets from txt lists (a row of paths per frame) need other commands than folders, which
`propose_flow_of_lists` builds.
"""

import os
import shlex
from collections.abc import Sequence
from pathlib import Path

from vsodpipe.curate.options import ManifestOptions, build_command
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.errors import shell
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.manifest import progress, saving
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime.progress import Reporter


def list_missing_flow(source: Source, options: ManifestOptions) -> list[tuple[Split, str]]:
    """Return (dataset, advice on computing flow) for each video dataset that has no flow."""
    if isinstance(source.file, Path) and source.file.is_dir():
        return []  # a folder that is read in place, into which no flow is written
    root = catalogue.data_root(options.data)
    missing = []
    for dataset in list_datasets(source):
        split = dataset.split
        if split.flow is not None:
            continue
        state = progress.inspect_dataset(source, split)
        if state.has_videos and state.flow == "none":
            displayed_root = root if dataset.root == os.path.realpath(root) else dataset.root
            remedy = format_flow_remedy(split.original_name, displayed_root)
            if command := propose_flow_of_lists([dataset], options):
                remedy = f"Run: {command}"
            missing.append((split, remedy))
    return missing


def warn_of_missing_flow(
    missing: Sequence[tuple[Split, str]], next_step: str, reporter: Reporter
) -> None:
    """Warn of each dataset without flow, without repeating advice.

    Args:
        missing: The result of `list_missing_flow`. Advice has the form
            `[ADVICE ON ENGINES] Run: COMMAND`, whose first part is shown only once.
        next_step: The command that is printed after the warnings, which therefore omit it.
        reporter: Receives the warnings.
    """
    first_command, _, _ = next_step.partition(" && ")
    words = shlex.split(first_command)
    next_flow_args = words[2:] if words[:2] == ["vsodpipe", "flow"] else []
    has_offered_engines = False
    for split, remedy in missing:
        if "Run: " in remedy:
            engine_advice, _, command = remedy.partition("Run: ")
            remedy = "" if has_offered_engines else engine_advice
            has_offered_engines |= bool(engine_advice)
            is_next_step = command == next_step or split.original_name in next_flow_args
            if not is_next_step:
                remedy += f"Run: {command}"
        reporter.warn(f"{split.dataset} has no flow yet. {remedy}".rstrip())


def propose_flow_of_lists(datasets: Sequence[Dataset], options: ManifestOptions) -> str:
    """Return `vsodpipe flow LIST && vsodpipe manifest ...` for txt lists whose videos lack flow.

    Returns "" if none of the `datasets`, which share a manifest, is such a list.
    """
    input_lists = {Path(name).stem.lower(): Path(name) for name in options.names if is_list(name)}
    output_lists = saving.locate_txt_lists(datasets[0].source.manifest, options.out)
    lists = []
    for split in (dataset.split for dataset in datasets):
        input_list = input_lists.get(split.original_name.lower())
        if split.flow is None and input_list is not None and not split.is_still:
            # `flow` has no --root (`options.start`). If the user's list needs that option, name
            # the list that was just written, whose paths are complete.
            lists.append(output_lists[split.dataset] if options.start else input_list)
    if not lists:
        return ""
    flow_options = flow_hints.propose_options("", lists[0])
    flow_command = shell("vsodpipe", "flow", *dict.fromkeys(lists), *flow_options)
    out_option = manifest_commands.list_out_option(options.out)
    return f"{flow_command} && {shell(*build_command(options), *out_option)}"
