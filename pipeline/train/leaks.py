"""Warn of leaks: training frames that are near-duplicates of validation or test frames.

The training loop calls `report_leaks`. The search compares cached thumbnails, and must first read
every frame that has none (an *unread* frame). So that the start is not delayed, large datasets are
searched after the first epoch, and very large datasets are compared only by name.
"""

from vsodpipe.errors import DataError, counted, shell
from vsodpipe.manifest.schema import Split
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats.leaks import Leak, LeakSearch, find_named_leaks
from vsodpipe.stream.reading.store_reader import StoreReader
from vsodpipe.train.settings import StageRun

MAX_FRAMES_AT_START = 5000
"""With more frames than this, the search waits until after the first epoch."""
MAX_UNREAD_AT_START = 200
"""With more unread frames than this, the search waits until after the first epoch."""
MAX_FRAMES = 200_000
"""With more frames than this, the search is skipped, since the other ranks wait meanwhile."""
MAX_UNREAD = 50_000
"""With more unread frames than this, the search is skipped."""
MAX_LISTED_LEAKS = 10
"""Maximum number of leaks that the warning lists per dataset."""


def report_leaks(run: StageRun, *, may_defer: bool) -> bool:
    """Search for leaks on rank 0, and warn of them.

    Returns:
        True if `may_defer` is set and the search would delay the first step. The caller must then
        call again later, without `may_defer`.
    """
    training_splits = [dataset.split for dataset in run.data.training]
    evaluated = _list_evaluated(run)
    evaluation_splits = [dataset.split for dataset in evaluated]
    if not (run.job.ranks.is_main and evaluation_splits):
        return False
    frame_count = sum(split.frames for split in (*training_splits, *evaluation_splits))
    if may_defer and frame_count > MAX_FRAMES_AT_START:
        return True
    skip_reason = "there are too many frames"
    try:
        if frame_count <= MAX_FRAMES:
            search = LeakSearch(
                [_locate_frames(run, dataset) for dataset in run.data.training],
                [_locate_frames(run, dataset) for dataset in evaluated],
            )
            is_quick = search.unread_frames <= MAX_UNREAD_AT_START
            if may_defer and not is_quick:
                return True
            if search.needs_network and not is_quick:
                skip_reason = "that would download all frames"
            elif search.unread_frames <= MAX_UNREAD:
                _warn_of_leaks(run, evaluation_splits, search.find_leaks(Reporter(quiet=True)))
                return False
    except DataError as error:
        skip_reason = f"a frame cannot be read ({error})"
    _report_by_name(run, training_splits, evaluation_splits, skip_reason)
    return False


def _report_by_name(
    run: StageRun, training_splits: list[Split], evaluation_splits: list[Split], reason: str
) -> None:
    """Fall back to comparing names, and print the `reason` why no frames were compared."""
    leaks = list(find_named_leaks(training_splits, evaluation_splits))
    _warn_of_leaks(run, evaluation_splits, leaks)
    check = shell("vsodpipe", "manifest", "--check", run.job.source.file)
    run.reporter.say(f"note: leaks between the splits were not searched, as {reason}. Run: {check}")


def _list_evaluated(run: StageRun) -> list[Dataset]:
    """Return the validation data, and the manifest's other val and test data that still exists."""
    used_names = {dataset.name for dataset in (*run.data.training, *run.data.validation)}
    datasets = list(run.data.validation)
    for dataset in list_datasets(run.job.source):
        is_candidate = dataset.split.split in ("val", "test") and dataset.name not in used_names
        if is_candidate and dataset.is_available():
            datasets.append(dataset)
    return datasets


def _locate_frames(run: StageRun, dataset: Dataset) -> Dataset:
    """Return `dataset`, read from its training store if its files are gone."""
    if not dataset.is_available():
        for reader in run.clips.readers:
            if reader.dataset == dataset.name and isinstance(reader, StoreReader):
                return dataset.switch_to_store(reader.store)
    return dataset


def _warn_of_leaks(run: StageRun, evaluation_splits: list[Split], leaks: list[Leak]) -> None:
    for split in evaluation_splits:
        split_leaks = [leak for leak in leaks if leak.evaluated.split.dataset == split.dataset]
        if not split_leaks:
            continue
        videos = len({leak.evaluated.video for leak in split_leaks})
        lines = [str(leak) for leak in split_leaks[:MAX_LISTED_LEAKS]]
        if len(split_leaks) > MAX_LISTED_LEAKS:
            lines.append(f"and {len(split_leaks) - MAX_LISTED_LEAKS} more")
        shared = "frames" if all(leak.is_copy for leak in split_leaks) else "frames or recordings"
        run.reporter.warn(
            f"stage {run.stage.name}: {videos} of {counted(len(split.videos), 'video')} of "
            f"{split.dataset} have {shared} that are also training data, so its scores mean little:"
            + "".join(f"\n  {line}" for line in lines)
        )
