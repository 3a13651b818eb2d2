"""Continue the flow that videos already have with the engine that has computed it."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from vsodpipe import flows
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.compute.video_plan import list_outputs
from vsodpipe.flows.engine_options import DEFAULT_ENGINE
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.io import derived
from vsodpipe.runtime.progress import Reporter

_EVERY_FOLDER = FlowOptions(formats=("jpg", "flo", "kitti", "vectors"), direction="both")


def inherit_engine(
    videos: Sequence[VideoFiles], options: FlowOptions, reporter: Reporter
) -> dict[str, Any]:
    """Return the `EngineOptions` of the first flow that vsodpipe has computed for `videos`.

    They are empty if there is none. The folders that `options` write to count first. Raises
    UsageError if that engine needs a file from the user: metadata must not select code to run.
    """
    record = next(_read_records(videos, options), None)
    if record is None:
        return {}
    fingerprint = record.settings["engine"]
    name = fingerprint["engine"]
    engine = flow_hints.read_engine(fingerprint, record.made.get(flow_hints.FILES))
    if "source" in fingerprint or name not in flows.names() or engine.options["engine"] != name:
        raise UsageError(
            f"the existing flow is from your own engine {name}. Add --engine FILE.py to continue "
            "with it, or --force to replace that flow."
        )
    described = flow_hints.name_engine(record.settings)
    if engine.missing:
        raise UsageError(
            f"the existing flow is from --engine {described}. Add these options with the path of "
            "the weights to continue, or --force to replace that flow."
        )
    if described != DEFAULT_ENGINE:
        reporter.say(f"note: continuing with --engine {described}, as in the existing flow")
    return engine.options


def _read_records(videos: Sequence[VideoFiles], options: FlowOptions) -> Iterator[derived.Record]:
    """Yield the records that name an engine."""
    for wanted in (options, _EVERY_FOLDER):
        for output in (output for video in videos for output in list_outputs(video, {}, wanted)):
            with suppress(DataError):  # the job reports a corrupt record if it needs that folder
                record = derived.read_record(output.record_file)
                engine = record.settings.get("engine") if record else None
                if record and isinstance(engine, dict):
                    if engine.get("engine") not in (None, "unknown"):
                        yield record
