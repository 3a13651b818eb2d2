"""Warn if a stage trains on near-duplicates of its validation or test data.

Comparing them reads every frame once. So that training does not wait for that, all but small
datasets are compared after the first epoch.
"""

from vsodpipe.errors import DataError, counted, shell
from vsodpipe.manifest import current
from vsodpipe.manifest.schema import Split
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats.leaks import Leak, LeakSearch, find_named_leaks
from vsodpipe.stats.readers import DatasetReader, open_reader
from vsodpipe.train.stage_run import StageRun

MAX_FRAMES_AT_START = 5000
"""Frames that are compared before the first step if their thumbnails are kept, at most."""
MAX_UNREAD_AT_START = 200
"""Frames that are read for it before the first step, at most."""
MAX_FRAMES = 200_000
"""Frames that training compares at all; other ranks wait meanwhile."""
MAX_UNREAD = 50_000
"""Frames that training reads for it, at most."""
MAX_LISTED_LEAKS = 10
"""Leaks of a dataset that are named."""


def report_leaks(run: StageRun, *, may_defer: bool) -> bool:
    """Warn of leaks. Return whether that was deferred, as it would delay the first step."""
    training = [run.data.training.split(name) for name in run.data.datasets]
    evaluated = _list_evaluated(run)
    if not (run.job.ranks.is_main and evaluated):
        return False
    frames = sum(split.frames for split in (*training, *evaluated))
    if may_defer and frames > MAX_FRAMES_AT_START:
        return True
    reason = "there are too many frames"
    try:
        if frames <= MAX_FRAMES:
            search = LeakSearch(
                *([_open_frames(run, s) for s in side] for side in (training, evaluated))
            )
            is_quick = search.unread_frames <= MAX_UNREAD_AT_START
            if may_defer and not is_quick:
                return True
            if search.needs_network and not is_quick:
                reason = "that would download all frames"
            elif search.unread_frames <= MAX_UNREAD:
                _warn_of_leaks(run, evaluated, search.find_leaks(Reporter(quiet=True)))
                return False
    except DataError as error:
        reason = f"a frame cannot be read ({error})"
    _warn_of_leaks(run, evaluated, list(find_named_leaks(training, evaluated)))
    check = shell("vsodpipe", "manifest", "--check", run.job.source.file)
    run.reporter.say(f"note: leaks between the splits were not searched, as {reason}. Run: {check}")
    return False


def _list_evaluated(run: StageRun) -> list[Split]:
    """Return the validation data, and the manifest's other test data whose frames are at hand."""
    source = run.data.source
    used = {*run.data.datasets, *(split.dataset for split in run.data.validation)}
    further = (s for s in source.manifest.datasets if s.split in ("val", "test"))
    further = (s for s in further if s.dataset not in used)
    return [*run.data.validation, *(s for s in further if current.has_local_files(source.of(s), s))]


def _open_frames(run: StageRun, split: Split) -> DatasetReader:
    """Return a reader of the files of a dataset; of its store if only that is here."""
    source = run.data.source.of(split)
    if not current.has_local_files(source, split):
        for reader in run.clips.readers:
            if reader.dataset == split.dataset:
                return reader.open_for_statistics(split)
    return open_reader(source, split, frames_only=True)


def _warn_of_leaks(run: StageRun, evaluated: list[Split], leaks: list[Leak]) -> None:
    for split in evaluated:
        own = [leak for leak in leaks if leak.evaluated.split.dataset == split.dataset]
        if not own:
            continue
        videos = len({leak.evaluated.video for leak in own})
        lines = [str(leak) for leak in own[:MAX_LISTED_LEAKS]]
        if len(own) > MAX_LISTED_LEAKS:
            lines.append(f"and {len(own) - MAX_LISTED_LEAKS} more")
        shared = "frames" if all(leak.is_copy for leak in own) else "frames or recordings"
        run.reporter.warn(
            f"stage {run.stage.name}: {videos} of {counted(len(split.videos), 'video')} of "
            f"{split.dataset} have {shared} that are also training data, so its scores mean little:"
            + "".join(f"\n  {line}" for line in lines)
        )
