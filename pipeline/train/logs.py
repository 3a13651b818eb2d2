"""Log the loss, throughput and memory of each step (`StepLog`).

They go to events.jsonl, the progress bar, and the loggers of `--log`: TensorBoard, Weights & Biases
and MLflow. Each logger needs an optional package, as in `pip install 'vsodpipe[tensorboard]'`, and
also takes images, uint8 RGB (H, W, 3).
"""

import hashlib
import importlib
import json
import re
import secrets
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

import psutil
import torch
from torch import Tensor

from vsodpipe.errors import UsageError, unknown
from vsodpipe.io.image_arrays import Image
from vsodpipe.runtime.progress import Counter
from vsodpipe.stream.loader import Sample
from vsodpipe.train import checks
from vsodpipe.train.settings import Position, StageRun
from vsodpipe.train.state import TrainState

MEAN_DECAY = 0.95
"""Decay of the running means."""


@dataclass(frozen=True)
class PendingStep:
    """A step that the GPU may still be computing."""

    position: Position
    batch: Sample
    """Must stay alive while it is copied to the GPU."""
    read_loss: Callable[[], Tensor]
    """Returns the loss. It waits until the GPU has finished this step, but not the next one."""
    measurements: dict[str, float]
    """Learning rate, time and memory."""


@dataclass
class StepLog:
    """Logs each step one step late, because reading a loss at once would stall the GPU.

    After starting a step, the loop calls `log_pending` for the previous step, and then assigns the
    new step to `pending`.
    """

    run: StageRun
    state: TrainState
    events: IO[str]
    loggers: Sequence[Logger]
    """Empty except on rank 0."""
    counter: Counter
    """The progress bar."""
    throughput: Throughput
    pending: PendingStep | None = None

    def log_pending(self) -> None:
        """Check and log the loss of the pending step, if there is one. Waits for the GPU."""
        step = self.pending
        if step is None:
            return
        self.pending = None
        run = self.run
        position = step.position
        (loss,) = run.job.ranks.all_reduce_mean([float(step.read_loss())])
        checks.check_loss(run.job, self.state, step.batch, position, loss)
        row = {"loss": loss, **step.measurements}
        self.write_event(position.epoch, position.step, row)
        for logger in self.loggers:
            logger.log_scalars(run.compute_global_step(position.epoch, position.step), row)
        note = f"loss {loss:.3f}, lr {row['lr']:.2g}, {self.throughput.describe()}"
        self.counter.advance(note=note)

    def write_event(self, epoch: int, step: int, row: dict[str, Any]) -> None:
        """Append `row` to events.jsonl."""
        position = {"stage": self.run.stage.name, "epoch": epoch, "step": step}
        self.events.write(json.dumps({**position, **row, "time": time.time()}) + "\n")


class Throughput:
    """Measures the steps of one stage.

    Iterate over `time_batches(loader)`, and call `measure_step` at the end of each step. `describe`
    formats the results.
    """

    def __init__(self, batch_size: int, device: torch.device) -> None:
        self._batch_size = batch_size
        self._device = device
        self._step_started_at = time.monotonic()
        self._wait_seconds = 0.0
        self._step_mean = 0.0
        self._wait_mean = 0.0

    def time_batches[T](self, batches: Iterable[T]) -> Iterator[T]:
        """Yield the batches, and measure the waiting time."""
        self._step_started_at = time.monotonic()
        for batch in batches:
            self._wait_seconds = time.monotonic() - self._step_started_at
            yield batch
            self._step_started_at = time.monotonic()

    def measure_step(self) -> dict[str, float]:
        """Return seconds and memory (GB) of the step that just ended."""
        seconds = time.monotonic() - self._step_started_at
        decay = MEAN_DECAY if self._step_mean else 0.0  # the first step initialises the means
        self._step_mean = decay * self._step_mean + (1 - decay) * seconds
        self._wait_mean = decay * self._wait_mean + (1 - decay) * self._wait_seconds
        return {
            "seconds": seconds,
            "data_wait": self._wait_seconds,
            "memory_gb": self._measure_peak_memory(),
        }

    def describe(self) -> str:
        """Return throughput, share of waiting time and peak memory, for the progress bar."""
        rate = self._batch_size / max(self._step_mean, 1e-9)
        share = self._wait_mean / max(self._step_mean, 1e-9)
        memory = self._measure_peak_memory()
        return f"{rate:.3g} samples/s, {share:.0%} waiting for data, {memory:.1f} GB"

    def _measure_peak_memory(self) -> float:
        """Return the peak memory in GB, of the GPU or this process."""
        if self._device.type in ("cuda", "xpu"):
            gpu = getattr(torch, self._device.type)
            return float(gpu.max_memory_allocated(self._device) / 1e9)
        if self._device.type == "mps":
            return float(torch.mps.driver_allocated_memory() / 1e9)
        try:
            import resource
        except ImportError:  # Windows
            memory = psutil.Process().memory_info()
            return float(getattr(memory, "peak_wset", memory.rss) / 1e9)
        unit = 1 if sys.platform == "darwin" else 1024  # bytes on macOS, KiB on Linux
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit / 1e9


class TensorBoard:
    """Event files in the run folder: `tensorboard --logdir runs`."""

    def __init__(self, run: Path, config: dict[str, Any]) -> None:
        tensorboard = _import_optional("torch.utils.tensorboard", "tensorboard")
        self._writer: Any = tensorboard.SummaryWriter(run)

    def log_scalars(self, step: int, values: dict[str, float]) -> None:
        for name, value in values.items():
            self._writer.add_scalar(name, value, step)

    def log_image(self, step: int, name: str, image: Image) -> None:
        self._writer.add_image(name, image, step, dataformats="HWC")

    def close(self) -> None:
        self._writer.close()


class WeightsAndBiases:
    """A run in the project vsodpipe on Weights & Biases; resumed runs continue it."""

    def __init__(self, run: Path, config: dict[str, Any]) -> None:
        self._wandb: Any = _import_optional("wandb", "wandb")
        id_file = run / "wandb.txt"  # the run ID, for resuming; it must be unique in the project
        if not id_file.is_file():
            id_file.write_text(secrets.token_hex(8), encoding="utf-8")
        self._run = self._wandb.init(
            project="vsodpipe",
            id=id_file.read_text(encoding="utf-8"),
            name=run.name,
            resume="allow",
            dir=str(run),
            config=config,
        )

    def log_scalars(self, step: int, values: dict[str, float]) -> None:
        self._run.log(values, step=step)

    def log_image(self, step: int, name: str, image: Image) -> None:
        self._run.log({name: self._wandb.Image(image)}, step=step)

    def close(self) -> None:
        self._run.finish()


class MLflow:
    """A run in the experiment vsodpipe on the MLflow server at MLFLOW_TRACKING_URI."""

    def __init__(self, run: Path, config: dict[str, Any]) -> None:
        self._mlflow: Any = _import_optional("mlflow", "mlflow")
        self._mlflow.set_experiment("vsodpipe")
        id_file = run / "mlflow.txt"  # the run ID, for resuming
        run_id = id_file.read_text(encoding="utf-8") if id_file.is_file() else None
        started = self._mlflow.start_run(run_id=run_id, run_name=run.name)
        if run_id is None:
            id_file.write_text(started.info.run_id, encoding="utf-8")
            self._mlflow.log_dict(config, "recipe.json")

    def log_scalars(self, step: int, values: dict[str, float]) -> None:
        self._mlflow.log_metrics(values, step=step)

    def log_image(self, step: int, name: str, image: Image) -> None:
        self._mlflow.log_image(image, key=_make_mlflow_key(name), step=step)

    def close(self) -> None:
        self._mlflow.end_run()


def _make_mlflow_key(name: str) -> str:
    """Return `name` with the characters that MLflow allows, and a digest if any was replaced."""
    key = re.sub(r"[^A-Za-z0-9_\-./ ]", "_", name)
    return key if key == name else f"{key}-{hashlib.sha256(name.encode()).hexdigest()[:8]}"


Logger = TensorBoard | WeightsAndBiases | MLflow

KINDS: dict[str, type[Logger]] = {
    "tensorboard": TensorBoard,
    "wandb": WeightsAndBiases,
    "mlflow": MLflow,
}


def check_installed(names: Sequence[str]) -> None:
    """Raise UsageError for unknown loggers and missing packages."""
    for name in names:
        if name not in KINDS:
            raise unknown("value of --log:", name, KINDS)
        _import_optional(name, name)


@contextmanager
def open_loggers(names: Sequence[str], run: Path, config: dict[str, Any]) -> Iterator[list[Logger]]:
    """Open the named loggers, and close them at the end."""
    check_installed(names)
    with ExitStack() as stack:
        loggers: list[Logger] = []
        for name in names:
            loggers.append(KINDS[name](run, config))
            stack.callback(loggers[-1].close)
        yield loggers


def _import_optional(module: str, extra: str) -> Any:
    try:
        return importlib.import_module(module)
    except ImportError as error:
        raise UsageError(
            f"--log {extra}: needs a package. Run: pip install 'vsodpipe[{extra}]'"
        ) from error
