"""Let `vsodpipe flow` without engine options continue with the engine of the existing flow.

All videos of a dataset need flow with the same settings. So when videos are added, `inherit_engine`
reads the engine and its options from an existing `flow.json`, the *record* of a flow folder.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from vsodpipe import flows
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.engine_options import DEFAULT_ENGINE, list_missing_files, read_engine
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.compute.video_plan import list_outputs
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.records.record import get_details
from vsodpipe.io import derived
from vsodpipe.runtime.progress import Reporter

_EVERY_FOLDER = FlowOptions(formats=("jpg", "flo", "kitti", "vectors"), direction="both")
"""Options whose outputs cover every folder in which flow can be."""


def inherit_engine(
    videos: Sequence[VideoFiles], options: FlowOptions, reporter: Reporter
) -> dict[str, Any]:
    """Return the engine options of the first flow that vsodpipe has computed for `videos`.

    The dict is empty if there is no such flow. The output folders of `options` are searched first.
    Raises UsageError if the engine needs a file from the user: metadata must not select code to
    run.
    """
    record = next(_read_records(videos, options), None)
    if record is None:
        return {}
    fingerprint = record.settings["engine"]
    name = fingerprint["engine"]
    files = get_details(record).get("files")
    recorded = read_engine(fingerprint, files)
    has_code_hash = "source" in fingerprint  # as the user's own function has
    if has_code_hash or name not in flows.names() or recorded.engine != name:
        raise UsageError(
            f"the existing flow is from your own engine {name}. Add --engine FILE.py to continue "
            "with it, or --force to replace that flow."
        )
    description = flow_hints.name_engine(record.settings)
    if list_missing_files(fingerprint, files):  # the weights file was not found
        raise UsageError(
            f"the existing flow is from --engine {description}. Add these options with the path of "
            "the weights to continue, or --force to replace that flow."
        )
    if description != DEFAULT_ENGINE:
        reporter.say(f"note: continuing with --engine {description}, as in the existing flow")
    return recorded.engine_arguments


def _read_records(videos: Sequence[VideoFiles], options: FlowOptions) -> Iterator[derived.Record]:
    """Yield each flow.json that names an engine: from the folders of `options`, then from all."""
    for folder_options in (options, _EVERY_FOLDER):
        for video in videos:
            for output in list_outputs(video, engine_fingerprint={}, options=folder_options):
                with suppress(DataError):  # the job reports a corrupt record if it needs the folder
                    record = derived.read_record(output.record_file)
                    if record and _names_engine(record):
                        yield record


def _names_engine(record: derived.Record) -> bool:
    engine = record.settings.get("engine")
    return isinstance(engine, dict) and engine.get("engine") not in (None, "unknown")
