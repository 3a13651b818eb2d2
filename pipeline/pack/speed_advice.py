"""Telling the user of `pack` how long the flow will take, and which options would be faster.

`job` calls `propose_max_side` first, and then `summarize_dry_run` or `announce_duration`. Only RAFT
is timed; `flows.timing.advice` does the measurements.
"""

from collections.abc import Sequence
from dataclasses import asdict, replace
from typing import Any

from vsodpipe.errors import DataError
from vsodpipe.flows.timing import advice, advice_text
from vsodpipe.pack import summary
from vsodpipe.pack.estimate import estimate_pack
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.planner import workload
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.pack.writer.shard_writer import ShardTask
from vsodpipe.runtime.cluster import parse_local_workers
from vsodpipe.runtime.progress import Reporter


def propose_max_side(
    plan: PackPlan, source: PackSource[Any], reporter: Reporter, *, with_timing: bool
) -> advice_text.SizeProposal | None:
    """Print and return a `--max-side` that suits the stored size; None if there is no advice.

    `with_timing` computes a little flow, to measure the gain of RAFT.
    """
    if not plan.is_engine_new:  # the options have to match the existing flow
        return None
    engine = workload.get_engine(source)
    if engine is None or "max_side" in engine.fingerprint:
        return None
    with_timing = with_timing and advice.is_raft(engine)
    try:
        work = workload.describe_source(source, workload.SAMPLED_FRAMES if with_timing else 1)
    except DataError:
        return None  # packing reports the video, with its remedy
    proposal = advice.propose_max_side(engine, work.pending_counts, work.stored_side)
    if proposal is not None and with_timing:
        proposal = advice.time_proposal(engine, work, proposal)
    if proposal is not None:
        reporter.say(proposal.format_line())
    return proposal


def summarize_dry_run(url: str, source: PackSource[Any]) -> summary.Summary:
    """Return the estimated size and duration of a store, and for RAFT the timed alternatives."""
    timing = None
    if (engine := workload.get_raft(source)) is not None:
        timing = advice.estimate_and_advise(
            engine, workload.describe_source(source), is_dry_run=True
        )
    estimate = estimate_pack(source)
    if timing is None:
        return summary.summarize_estimate(url, estimate)
    if timing.seconds > advice_text.LONG_SECONDS:  # flow dominates; other threads encode meanwhile
        estimate = replace(estimate, seconds=timing.seconds)
    store_json, lines = summary.summarize_estimate(url, estimate)
    return {**store_json, "advice": asdict(timing)}, [*lines, *timing.format_lines()]


def announce_duration(
    source: PackSource[Any],
    cluster: str | None,
    reporter: Reporter,
    tasks: Sequence[ShardTask],
    layout: ShardLayout[Any],
) -> None:
    """Say how long RAFT takes for `tasks` on this machine, and what would be faster."""
    engine = workload.get_raft(source)
    workers = 1 if cluster is None else parse_local_workers(cluster)
    if engine is not None and workers and not reporter.quiet:
        if work := workload.describe_tasks(tasks, layout):
            advice.announce_duration(engine, work, reporter.say, workers)
