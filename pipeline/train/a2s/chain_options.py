"""The options of an A2S-v2 run (a *chain* of two trainings; see `chain.py`), and their record.

`parse_options` takes them from the command. `create_or_check_run` saves them as `RUN/chain.json`,
from which `read_options` and `find_interrupted_chain` resume a run.
"""

from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.errors import DataError, UsageError, shell
from vsodpipe.io import derived
from vsodpipe.io.files import read_bytes, write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import continuing, run_folder
from vsodpipe.train.options import TrainOptions

TrainNetwork = Callable[[TrainOptions, Reporter], Outcome]
"""`job.run`, which starts a chain and also trains each of its networks."""


@dataclass(frozen=True)
class ChainOptions:
    """Options of a run, besides the manifest."""

    task: str
    """Task letters; several train stage 1 jointly."""
    stage: str | None = None
    """Replaces the stage of the task, as cpu, msra and debug do; cdot is that of each task."""
    assignments: tuple[str, ...] = ()
    """Recipe changes for both stages, as for --set."""
    backbone_weights: str | None = None
    """MoCo-v2 weights for both stages."""


@dataclass(frozen=True)
class Chain:
    """Everything that the steps of one A2S-v2 run share: options, manifest, folder and device."""

    options: ChainOptions
    source: Source
    run: Path
    device: str
    workers: int | None
    train_network: TrainNetwork
    logs: tuple[str, ...] = ()
    cluster: str | None = None
    """Where the stages pack their stores and compute features."""
    allow_outdated: bool = False


def parse_options(options: TrainOptions) -> ChainOptions:
    """Extract the options of a new A2S-v2 run from those of `vsodpipe train`."""
    if len(options.stage) > 1:
        stages = ", ".join(options.stage)
        raise UsageError(f"--stage: a2s-v2 takes one stage, such as cpu, got {stages}.")
    if options.task is None:
        raise UsageError(
            "a2s-v2 needs --task: c (RGB), d (RGB-D), o (video), t (RGB-T), or cdot for all."
        )
    weights = options.backbone_weights
    if weights:
        file = Path(weights).expanduser()
        if file.is_file():
            weights = str(file.absolute())  # --resume may run in another folder
    stage = next(iter(options.stage), None)
    return ChainOptions(options.task, stage, tuple(options.assignments), weights)


def read_options(run: Path) -> ChainOptions:
    """Return the saved options of a run folder. Raises DataError if it is not one of a2s-v2."""
    try:
        record = derived.read_record(run / record_files.A2S_CHAIN)
        values = record.settings if record else {}
        return ChainOptions(**{**values, "assignments": tuple(values["assignments"])})
    except (TypeError, KeyError) as error:
        raise DataError(
            f"{run / record_files.A2S_CHAIN} is corrupt. Start a new run with --run."
        ) from error


def find_interrupted_chain(chain: Chain) -> Path | None:
    """Return the latest unfinished run with the same options and manifest."""
    record = _make_run_record(chain).dump()
    for run in continuing.list_idle_runs(record_files.A2S_CHAIN):
        is_finished = (run / record_files.SCORES).exists()
        if not is_finished and read_bytes(run / record_files.A2S_CHAIN) == record:
            return run
    return None


def create_or_check_run(chain: Chain) -> bool:
    """Save the options of a new run, or check those of an old one; return whether it is new."""
    record_file = chain.run / record_files.A2S_CHAIN
    record = _make_run_record(chain)
    if record_file.is_file():
        saved = derived.read_record(record_file)
        if saved and saved.inputs != record.inputs:
            raise UsageError(
                f"{chain.run} has a run with another manifest. Name the manifest that it began "
                "with, or choose another folder with --run."
            )
        if read_bytes(record_file) != record.dump():
            raise UsageError(
                f"{chain.run} has a run with other options. "
                "Choose another folder with --run, or continue it with: --resume "
                f"{shell(chain.run)}"
            )
        return False
    run_folder.check_new(chain.run)
    write_bytes(record_file, record.dump())
    return True


def _make_run_record(chain: Chain) -> derived.Record:
    inputs = {"manifest": chain.source.sha256()}
    return derived.Record("vsodpipe train a2s-v2", asdict(chain.options), inputs)
