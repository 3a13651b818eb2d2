"""Lock and open the output folders of one video for `compute_video_flow`; see `open_drafts`.

There is a folder per file format and direction (`way`), with an *entry* per frame. Each is written
as a temporary *draft*, and appears only when complete. A journal in the draft has checkpoints, at
which an interrupted run resumes.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.errors import DataError
from vsodpipe.flows.compute import pairs as flow_pairs
from vsodpipe.flows.compute.video_plan import (
    Output,
    hash_sources,
    is_intact,
)
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.output import shared_folder
from vsodpipe.flows.output.formats import FlowWriter
from vsodpipe.flows.output.writers import create_writer
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.journal import Checkpoint, Journal
from vsodpipe.io import derived
from vsodpipe.io.files import remove


@dataclass(frozen=True)
class OpenOutput:
    """An output folder that this process writes."""

    output: Output
    draft: Path
    """Where its files are until it is complete."""
    record: derived.Record
    journal: Journal
    writer: FlowWriter
    start: Checkpoint
    """The checkpoint that an interrupted run has left; empty for a new folder."""

    def needs(self, result: flow_pairs.FrameFlow) -> bool:
        """Return whether `result` has to be written to this folder."""
        is_new = result.pair is None or result.pair >= self.start.pairs
        return is_new and result.way == self.output.way


def open_drafts(
    video: VideoFiles,
    options: FlowOptions,
    todo: Sequence[Output],
    stack: ExitStack,
    say: Callable[[str], None],
) -> list[OpenOutput]:
    """Open a draft of each folder still to be written. Closing `stack` publishes the drafts."""
    source_digests = hash_sources(video)
    open_outputs = []
    # in the same order in all processes, or they could deadlock
    for output in sorted(todo, key=lambda output: output.folder):
        record = flow_record.make_derived_record({**output.metadata, "source": source_digests})
        if options.engine_files:
            flow_record.get_details(record)["files"] = options.engine_files
        hash_inputs = partial(hash_sources, video)
        is_whole = partial(is_intact, video, output, force=True)
        record_file = output.record_file
        if output.shared_video_name:  # all videos have their flow images in one folder
            draft_context = shared_folder.build_result(
                record_file, output.shared_video_name, record, hash_inputs, is_whole, say
            )
        else:  # with force, since `plan_tasks` has checked the existing flow
            draft_context = derived.build_result(
                record_file,
                record,
                hash_inputs,
                force=True,
                resume=True,
                is_whole=is_whole,
                say=say,
            )
        draft = stack.enter_context(draft_context)
        if draft is None:  # the folder is already complete
            continue
        stack.enter_context(_remove_unless_resumable(draft))
        journal = Journal(draft)
        if damaged_file := journal.restore():
            say(
                f"{output.folder}: starting again, as {damaged_file} of the interrupted run is "
                "damaged."
            )
        relation = f"t -> t{'+' if output.way == 'forward' else '-'}{options.gap}"
        writer = create_writer(
            output.format_name,
            draft,
            options.colour,
            options.parse_radius(),
            relation,
            options.tail,
            journal,
        )
        if journal.last.pairs:
            writer.load_state(journal.last.state)
        open_outputs.append(OpenOutput(output, draft, record, journal, writer, journal.last))
    return open_outputs


@contextmanager
def _remove_unless_resumable(folder: Path) -> Iterator[None]:
    """Delete an unfinished folder after an error before its first checkpoint."""
    try:
        yield
    except DataError:  # `derived.build_result` deletes it
        raise
    except BaseException:
        with suppress(OSError):  # after two Ctrl-C, threads may still write
            if not (folder / record_files.JOURNAL).exists():
                remove(folder)
        raise
