"""Let `vsodpipe flow` keep the settings of the existing flow that the user leaves out.

All videos of a dataset need flow with the same settings. So when videos are added,
`inherit_settings` reads these from an existing `flow.json`, the *record* of a flow folder.
A network needs the same flow in the test as in the training, so `inherit_from_training` gives the
other splits of a dataset the settings of its training split.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from vsodpipe import flows
from vsodpipe.datasets import catalogue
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
from vsodpipe.flows.records.record import get_details, says_no_cuts
from vsodpipe.io import derived
from vsodpipe.runtime.option_fields import format_flags, inherit_options
from vsodpipe.runtime.progress import Reporter

EVERY_FOLDER = FlowOptions(formats=("jpg", "flo", "kitti", "vectors"), direction="both")
"""Options whose outputs cover every folder in which flow can be."""


@dataclass(frozen=True, kw_only=True)
class UpdateOptions(EngineOptions, FlowOptions):
    """The options of `vsodpipe flow` that decide which settings of existing flow are kept."""

    left_out: Collection[str] = ()
    """The fields of `FlowOptions` that only have their default, and so follow existing flow."""


def inherit_settings(
    videos: Sequence[VideoFiles], options: UpdateOptions, reporter: Reporter
) -> dict[str, Any]:
    """Return the fields of `options` that follow from the flow that vsodpipe has computed.

    The folders that the job updates pass on all their settings, also under `--force`. Other
    folders pass on their engine, unless the options make an engine by themselves.
    """
    updated = next(_read_records(videos, options), None)
    kept = _inherit_output_settings(updated, options, reporter) if updated else {}
    lacks_engine = options.engine is None and options.preset is not None  # RAFT has no presets
    record = updated
    if lacks_engine or not options.engine_arguments:
        record = updated or next(_read_records(videos, EVERY_FOLDER), None)
    if record and record.settings["engine"].get("precision") == "fp32":
        # One video from a CPU must not turn a dataset in TF32 to strict fp32.
        strict = record
        in_tf32 = {**strict.settings["engine"], "precision": "tf32"}
        others = _read_records(videos, options if updated else EVERY_FOLDER)
        record = next((other for other in others if other.settings["engine"] == in_tf32), strict)
    return kept | (_inherit_engine(record, options, reporter) if record else {})


def inherit_from_training(
    folder: Path, videos: Sequence[VideoFiles], options: UpdateOptions, reporter: Reporter
) -> dict[str, Any]:
    """Return the fields of `options` that follow from the flow of DAVIS_train, for DAVIS_test.

    `folder` is the dataset of the `videos`. There are no such fields if these have flow already, or
    if the user has chosen an engine.
    """
    training = _locate_training_split(folder)
    if training is None or options.engine_arguments.keys() & RECORDED_OPTIONS:
        return {}
    record = flow_hints.read_first_record(training)
    if record is None or next(_read_records(videos, EVERY_FOLDER), None):
        return {}
    origin = f"the flow of {training.name}"
    _require_engine_files(record, options, origin, alternative="name another --engine")
    engine = read_engine(record.settings["engine"], get_details(record).get("files"))
    kept = _list_output_settings(record, options)
    if says_no_cuts(record) and not options.cuts:
        kept["cuts"] = "none"
    description = f"--engine {flow_hints.name_engine(record.settings)} {_spell_new(kept, options)}"
    reporter.say(f"note: using {description.rstrip()}, as in {origin}")
    return kept | options.inherit_engine(engine)


def _locate_training_split(folder: Path) -> Path | None:
    """Return the folder DAVIS_train beside DAVIS_test or another split; else None."""
    root = folder.parent
    cards = catalogue.load_cards(root)
    group, split = catalogue.get_group_and_split(cards, folder.name)
    if split in (None, "train"):
        return None
    names = catalogue.list_group(group, root)
    training = (name for name in names if catalogue.get_group_and_split(cards, name)[1] == "train")
    return next((root / name for name in training), None)


def _inherit_output_settings(
    record: derived.Record, options: UpdateOptions, reporter: Reporter
) -> dict[str, Any]:
    kept = _list_output_settings(record, options)
    if flags := _spell_new(kept, options):
        reporter.say(f"note: continuing with {flags}, as in the existing flow")
    return kept


def _list_output_settings(record: derived.Record, options: UpdateOptions) -> dict[str, Any]:
    """Return the settings of a record, besides its engine, that the user has left out."""
    recorded = {
        key: record.settings[key] for key in ("gap", "tail", "colour") if key in record.settings
    }
    if record.settings.get("format") == "png":
        recorded["formats"] = ("png",)
    return inherit_options(recorded.keys() - options.left_out, recorded)


def _spell_new(settings: dict[str, Any], options: UpdateOptions) -> str:
    """Return the flags of those `settings` that differ from the `options`."""
    new = {key: value for key, value in settings.items() if value != getattr(options, key)}
    return shell(*format_flags(new))


def _inherit_engine(
    record: derived.Record, options: UpdateOptions, reporter: Reporter
) -> dict[str, Any]:
    fingerprint = record.settings["engine"]
    recorded = read_engine(fingerprint, get_details(record).get("files"))
    if "engine" in options.engine_files and "source" in fingerprint:  # the user names it again
        return options.inherit_engine(replace(recorded, engine=options.engine))
    if options.replaces_engine(recorded) or (options.weights and not recorded.weights):
        return {}
    _require_engine_files(
        record, options, "the existing flow", "another --engine with --force to replace that flow"
    )
    description = flow_hints.name_engine(record.settings)
    kept = options.inherit_engine(recorded)
    is_repeated = options.engine_arguments.items() <= recorded.engine_arguments.items()
    if is_repeated and any(value not in (RECORDED_OPTIONS[k], "fp32") for k, value in kept.items()):
        reporter.say(f"note: continuing with --engine {description}, as in the existing flow")
    return kept


def _require_engine_files(
    record: derived.Record, options: UpdateOptions, origin: str, alternative: str
) -> None:
    """Raise UsageError if the engine needs a file of the user: no record selects code to run."""
    fingerprint = record.settings["engine"]
    name = fingerprint["engine"]
    files = get_details(record).get("files")
    has_code_hash = "source" in fingerprint  # as the user's own function has
    if has_code_hash or name not in flows.names() or read_engine(fingerprint, files).engine != name:
        raise UsageError(
            f"{origin} is from your own engine {name}. Add --engine FILE.py to continue with it, "
            f"or {alternative}."
        )
    if list_missing_files(fingerprint, files) and not options.weights:
        raise UsageError(
            f"{origin} is from --engine {flow_hints.name_engine(record.settings)}. Add these "
            f"options with the path of the weights to continue, or {alternative}."
        )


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
