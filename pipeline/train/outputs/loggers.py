"""Log scalars and images to TensorBoard, Weights & Biases or MLflow.

    with loggers.open_loggers(["tensorboard"], run, config) as opened:
        for logger in opened:
            logger.log_scalars(step, {"loss": 0.3})
            logger.log_image(step, "DAVIS_val/dog", image)  # uint8 RGB (H, W, 3)

Each needs an optional package: `pip install 'vsodpipe[tensorboard]'`.
"""

import hashlib
import importlib
import re
import secrets
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from vsodpipe.errors import UsageError, unknown
from vsodpipe.io.image_arrays import Image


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
            f"--log {extra} needs a package. Run: pip install 'vsodpipe[{extra}]'"
        ) from error
