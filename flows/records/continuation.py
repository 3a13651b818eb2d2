"""Let `vsodpipe flow` keep the settings of the existing flow that the user leaves out.

All videos of a dataset need flow with the same settings. So when videos are added,
`inherit_settings` reads these from an existing `flow.json`, the *record* of a flow folder.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from vsodpipe import flows
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.engine_options import (
    RECORDED_OPTIONS,
    EngineOptions,
    list_missing_files,
    read_engine,
)
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import DataError, UsageError, shell
from vsodpipe.flows.compute.video_plan import list_outputs
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.records.record import get_details
from vsodpipe.io import derived
from vsodpipe.runtime.option_fields import format_flags, inherit_options
from vsodpipe.runtime.progress import Reporter

EVERY_FOLDER = FlowOptions(formats=("jpg", "flo", "kitti", "vectors"), direction="both")
"""Options whose outputs cover every folder in which flow can be."""


@dataclass(frozen=True, kw_only=True)
class UpdateOptions(EngineOptions, FlowOptions):
    """The options of `vsodpipe flow` that decide which settings of existing flow are kept."""

    force: bool = False
    left_out: Collection[str] = ()
    """The fields of `FlowOptions` that only have their default, and so follow existing flow."""


def inherit_settings(
    videos: Sequence[VideoFiles], options: UpdateOptions, reporter: Reporter
) -> dict[str, Any]:
    """Return the fields of `options` that follow from the flow that vsodpipe has computed.

    The folders that the job updates pass on all their settings, except under `--force`. Other
    folders pass on their engine, unless the options make an engine by themselves.
    """
    updated = None if options.force else next(_read_records(videos, options), None)
    kept = _inherit_output_settings(updated, options, reporter) if updated else {}
    lacks_engine = options.engine is None and options.preset is not None  # RAFT has no presets
    record = updated
    if lacks_engine or not (options.force or options.engine_arguments):
        record = updated or next(_read_records(videos, EVERY_FOLDER), None)
    if record and record.settings["engine"].get("precision") == "fp32":
        # One video from a CPU must not turn a dataset in TF32 to strict fp32.
        strict = record
        in_tf32 = {**strict.settings["engine"], "precision": "tf32"}
        others = _read_records(videos, options if updated else EVERY_FOLDER)
        record = next((other for other in others if other.settings["engine"] == in_tf32), strict)
    return kept | (_inherit_engine(record, options, reporter) if record else {})


def _inherit_output_settings(
    record: derived.Record, options: UpdateOptions, reporter: Reporter
) -> dict[str, Any]:
    recorded = {
        key: record.settings[key] for key in ("gap", "tail", "colour") if key in record.settings
    }
    if record.settings.get("format") == "png":
        recorded["formats"] = ("png",)
    kept = inherit_options(recorded.keys() - options.left_out, recorded)
    if unusual := {key: value for key, value in kept.items() if value != getattr(options, key)}:
        flags = shell(*format_flags(unusual))
        reporter.say(f"note: continuing with {flags}, as in the existing flow")
    return kept


def _inherit_engine(
    record: derived.Record, options: UpdateOptions, reporter: Reporter
) -> dict[str, Any]:
    """Raises UsageError if the engine needs a file of the user: no record selects code to run."""
    fingerprint = record.settings["engine"]
    name = fingerprint["engine"]
    files = get_details(record).get("files")
    recorded = read_engine(fingerprint, files)
    if "engine" in options.engine_files and "source" in fingerprint:  # the user names it again
        return options.inherit_engine(replace(recorded, engine=options.engine))
    if options.replaces_engine(recorded) or (options.weights and not recorded.weights):
        return {}
    has_code_hash = "source" in fingerprint  # as the user's own function has
    if has_code_hash or name not in flows.names() or recorded.engine != name:
        raise UsageError(
            f"the existing flow is from your own engine {name}. Add --engine FILE.py to continue "
            "with it, or --force to replace that flow."
        )
    description = flow_hints.name_engine(record.settings)
    if (
        list_missing_files(fingerprint, files) and not options.weights
    ):  # the weights file was not found
        raise UsageError(
            f"the existing flow is from --engine {description}. Add these options with the path of "
            "the weights to continue, or --force to replace that flow."
        )
    kept = options.inherit_engine(recorded)
    is_repeated = options.engine_arguments.items() <= recorded.engine_arguments.items()
    if is_repeated and any(value not in (RECORDED_OPTIONS[k], "fp32") for k, value in kept.items()):
        reporter.say(f"note: continuing with --engine {description}, as in the existing flow")
    return kept


def _read_records(videos: Sequence[VideoFiles], options: FlowOptions) -> Iterator[derived.Record]:
    """Yield each flow.json in the output folders of `options` that names an engine."""
    for video in videos:
        for output in list_outputs(video, engine_fingerprint={}, options=options):
            with suppress(DataError):  # the job reports a corrupt record if it needs the folder
                record = derived.read_record(output.record_file)
                if record and _names_engine(record):
                    yield record


def _names_engine(record: derived.Record) -> bool:
    engine = record.settings.get("engine")
    return isinstance(engine, dict) and engine.get("engine") not in (None, "unknown")
