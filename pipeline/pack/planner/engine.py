"""Load the flow engine of a plan, with the options of `vsodpipe flow` that `pack` shares."""

from dataclasses import replace
from functools import partial

from vsodpipe.flows import job as flow_job
from vsodpipe.flows.compute import workers
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.pack.sources.memory.source import (
    MemorySource,
)
from vsodpipe.runtime.progress import Reporter


def attach_engine[S: (DecodedSource, MemorySource)](
    source: S, options: PackOptions, reporter: Reporter
) -> S:
    """Load the engine, if any. Its fingerprint replaces the empty one in the source's settings."""
    if options.engine is None:
        return source
    engine, spec = flow_job.create_job_engine(to_flow_options(options), reporter)
    fingerprint = dict(engine.fingerprint)
    source = replace(source, settings=replace(source.settings, engine=fingerprint), engine=engine)
    if spec is None:  # no cluster, whose workers would each load the engine from `spec`
        return replace(source, get_engine=lambda: engine)
    return replace(source, get_engine=partial(workers.require_engine, spec, fingerprint))


def to_flow_options(options: PackOptions) -> flow_job.JobOptions:
    return flow_job.JobOptions(
        names=options.names,
        data=options.data,
        cluster=options.cluster,
        device=options.device,
        dry_run=options.dry_run,
        **options.engine_arguments,
    )
