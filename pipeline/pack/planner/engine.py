"""Choosing and loading the flow engine of a `pack` command.

The engine comes from `--engine`, else from the existing store, else from the dataset's flow files.
So an update computes the same kind of flow as before, without any option.

`choose_engine` makes this choice while planning, and `attach_engine` loads the engine later.
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import UsageError, few, shell
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.compute import workers
from vsodpipe.flows.engine_options import DEFAULT_ENGINE
from vsodpipe.pack import plan
from vsodpipe.pack.planner.context import PlanContext
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.pack.sources.memory.source import MemorySource
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.runtime.progress import Reporter

S = TypeVar("S", DecodedSource, MemorySource)

_ADD_ENGINE = "Add --engine, such as dis or raft_large."


def choose_engine(
    context: PlanContext, stored_settings: DecodeSettings | None, url: str
) -> tuple[PackOptions, str]:
    """Fill in the engine options that the user has left out.

    `stored_settings` are those of the existing store at `url`, if it was made by decoding.

    Returns:
        The completed options, and the origin of the engine as the plan prints it.

    Raises:
        UsageError: If flow is needed, but no engine can be inherited.
    """
    options = context.options
    if (
        stored_settings is not None
        and stored_settings.engine
        and not follows_flow_files(context, stored_settings)
    ):
        origin = plan.OPTION if options.engine_arguments else plan.STORE
        return _inherit_engine(options, stored_settings.engine, url), origin
    if options.engine is not None:
        return options, plan.OPTION
    if options.is_dataset and context.flow_files.engine is not None:
        options = _inherit_engine(options, context.flow_files.engine, options.name)
        return options, "as the flow files"
    if options.weights is not None:  # a file selects its network
        return replace(options, engine=DEFAULT_ENGINE), "by --weights"
    if options.needs_engine or context.needs_backward_flow:
        raise UsageError(f"these options are about flow. {_ADD_ENGINE}")
    if options.is_dataset and context.flow_files.exists:
        raise UsageError(
            f"{options.name}: its flow is of another program, and cannot be computed for these "
            f"options. {_ADD_ENGINE}"
        )
    if options.device != "auto" and context.stage is None:
        raise make_device_error()
    return options, ""


def follows_flow_files(context: PlanContext, stored_settings: DecodeSettings) -> bool:
    """Return whether a decoded store is to switch to the engine of its dataset's flow files.

    That happens if the store has no flow yet, or after `--force` without other options.
    """
    options = context.options
    if not options.is_dataset or options.engine_arguments:
        return False
    may_switch = stored_settings.engine is None or (options.force and not options.changes_settings)
    return may_switch and context.flow_files.has_other_images(stored_settings.engine)


def _inherit_engine(
    options: PackOptions, fingerprint: Mapping[str, Any], owner: str
) -> PackOptions:
    """Fill in the engine options with which existing flow was computed.

    Args:
        options: The user's options, which take priority. Nothing is inherited if they select
            another engine.
        fingerprint: The recorded name and settings of the engine.
        owner: The store or dataset that has this flow, for the error message.

    Raises:
        UsageError: If the engine or its weights came from a file that has to be named again.
    """
    recorded = flow_hints.read_engine(fingerprint)
    name = recorded.options.get("engine")
    if options.engine not in (None, name):
        return options
    if options.engine is None and "weights" not in recorded.options and options.weights:
        return replace(options, engine=DEFAULT_ENGINE)  # the weights then select the network
    flags = {"engine": "--engine FILE.py", "weights": "--weights FILE"}
    missing_flags = [
        flags[key] for key in recorded.missing if key == "engine" or not options.weights
    ]
    if missing_flags:
        raise UsageError(f"{owner}: its flow is of {name}, from a file. Add {few(missing_flags)}.")
    return replace(options, **{**recorded.options, **options.engine_arguments})


def list_engine_warnings(
    context: PlanContext, options: PackOptions, stored_settings: DecodeSettings | None, url: str
) -> list[str]:
    """Return warnings if the store gets no flow, or other flow than the dataset's files have."""
    if options.engine is None:
        return [f"the store gets no flow. {_ADD_ENGINE}"]
    if not options.is_dataset:
        return []
    flow_files = context.flow_files
    warnings = []
    if unsupported_options := flow_files.list_flow_only_options():
        words = shell(*flow_hints.format_settings(unsupported_options))
        warnings.append(f"the flow is computed without {words}, which the flow files have.")
    if stored_settings and stored_settings.engine and not context.options.engine_arguments:
        if follows_flow_files(context, stored_settings):
            warnings.append(f"{url}: gets the engine of the flow files instead of its own.")
        elif flow_files.has_other_images(stored_settings.engine):
            repack_options = PackOptions(
                options.name, out=options.out, data=options.data, force=True
            )
            warnings.append(
                f"{url}: keeps its engine, though the flow files of {options.name} are of "
                f"another. To store their flow: {repack_options.format_command()}"
            )
    return warnings


def to_flow_options(options: PackOptions) -> flow_job.JobOptions:
    """Return the options of `vsodpipe flow` that select the same engine, device and videos."""
    return flow_job.JobOptions(
        names=options.names,
        data=options.data,
        cluster=options.cluster,
        device=options.device,
        dry_run=options.dry_run,
        **options.engine_arguments,
    )


def attach_engine(source: S, options: PackOptions, reporter: Reporter) -> S:
    """Load the engine, and return a copy of `source` that computes flow with it."""
    engine, spec = flow_job.create_job_engine(to_flow_options(options), reporter)
    fingerprint = dict(engine.fingerprint)
    source = replace(source, settings=replace(source.settings, engine=fingerprint), engine=engine)
    if spec is None:  # no cluster, whose workers would each load the engine from `spec`
        return replace(source, get_engine=lambda: engine)
    return replace(source, get_engine=partial(workers.require_engine, spec, fingerprint))


def make_device_error() -> UsageError:
    """Return the error for a `--device` that nothing runs on."""
    return UsageError("--device is for --engine or --for. Add one, or remove --device.")
