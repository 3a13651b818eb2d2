"""The setting `--cuts` of `vsodpipe flow`. It changes no flow file, but only their records."""

from collections.abc import Sequence
from contextlib import suppress

from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.errors import DataError
from vsodpipe.flows.compute.compute_video import find_video_cuts
from vsodpipe.flows.compute.video_plan import list_outputs
from vsodpipe.flows.flow_options import Cuts
from vsodpipe.flows.records.continuation import EVERY_FOLDER
from vsodpipe.flows.records.record import read_cuts, says_no_cuts, set_cuts
from vsodpipe.io import derived
from vsodpipe.io.files import lock_path, write_bytes


def read_cut_rule(videos: Sequence[VideoFiles]) -> Cuts:
    """Return `none` if all of these videos that have flow got it with `--cuts none`."""
    rule: Cuts = "auto"
    for video in videos:
        with suppress(DataError):  # the job reports a corrupt record if it needs the folder
            if (recorded := read_cuts(video)).frames is not None:
                if not recorded.has_no_cuts:
                    return "auto"
                rule = "none"
    return rule


def update_cut_rule(videos: Sequence[VideoFiles], rule: Cuts) -> dict[str, list[str]]:
    """Rewrite the records that have another `rule`. Return the cuts of each of their videos."""
    cuts_by_video: dict[str, list[str]] = {}
    for video in videos:
        for output in list_outputs(video, {}, EVERY_FOLDER):
            record = derived.read_record(output.record_file)
            if record is None or says_no_cuts(record) == (rule == "none"):
                continue
            if video.name not in cuts_by_video:
                cuts_by_video[video.name] = find_video_cuts(video) if rule == "auto" else []
            with lock_path(output.target):
                if record := derived.read_record(output.record_file):
                    set_cuts(record, cuts_by_video[video.name], rule)
                    write_bytes(output.record_file, record.dump())
    return cuts_by_video
