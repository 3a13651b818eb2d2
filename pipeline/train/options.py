"""`TrainOptions`: the options of `vsodpipe train`, and the messages that quote its command line."""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from vsodpipe.errors import Interrupted, WeightsError, shell
from vsodpipe.manifest.schema import Source
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.downloads import DownloadError
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train.outputs import continuing


@dataclass(frozen=True, kw_only=True)
class TrainOptions:
    """What to train, on what, and how: the options of `vsodpipe train`."""

    model: str
    manifest: str | Source
    stage: Sequence[str] = ()
    """Names of the recipe's stages to run; by default the network's usual sequence."""
    file: Path | None = None
    """The recipe file of --recipe."""
    assignments: Sequence[str] = ()
    """Changes to the recipe from --set, such as "optim.lr=1e-4"."""
    backbone_weights: str | None = None
    recipe: tuple[Stage, ...] = ()
    """Complete stages; replaces `stage`, `file`, `assignments` and `backbone_weights`."""
    task: str | None = None
    """Only for A2S-v2: its task letters, such as "o" for video."""
    init: Sequence[Path] = ()
    """Runs or checkpoints with the initial weights."""
    strict_data: bool = False
    """Whether to fail if the manifest lacks a dataset of the recipe."""
    run: Path | None = None
    """The run folder; if the same options have started a run there, it continues."""
    resume: Path | None = None
    """A run folder to continue with its saved recipe."""
    from_python: bool = False
    """Whether the caller is `fit` or another job, so that remedies name no command."""
    log: Sequence[str] = ()
    """Names of loggers, such as "tensorboard"."""
    compiled: bool = False
    workers: int | None = None
    cache_dir: Path | None = None
    cache_size: float = 16.0
    """Maximum size of the cache in GiB."""
    device: str = "auto"
    cluster: str | None = None
    """Where stores are packed and features computed; see `runtime.cluster`."""

    @property
    def has_explicit_stages(self) -> bool:
        """Whether an option says which stages to run."""
        return any((self.stage, self.file, self.recipe))

    @property
    def recipe_option(self) -> str:
        """The first of --backbone-weights, --set and --init that was given; empty if none.

        Without --stage, such an option selects the full recipe even on a CPU.
        """
        values = {
            "--backbone-weights": self.backbone_weights,
            "--set": self.assignments,
            "--init": self.init,
        }
        return next((option for option, value in values.items() if value), "")

    def list_changes(self) -> list[str]:
        """Return --set, --init and --run with their values, to repeat in a proposed command."""
        words = []
        for assignment in self.assignments:
            words += ["--set", assignment]
        for path in self.init:
            words += ["--init", str(path)]
        if self.run:
            words += ["--run", str(self.run)]
        return words

    @property
    def conflicts_with_resume(self) -> bool:
        """Whether an option changes the recipe or the run folder, which `resume` does not allow."""
        recipe_options = (self.stage, self.file, self.assignments, self.backbone_weights, self.task)
        return any((*recipe_options, self.init, self.run, self.strict_data))

    def choose_folder(self, name: str) -> Path:
        """Return the run folder; the default is runs/NAME-TIME, numbered if that exists."""
        if named_folder := self.resume or self.run:
            return named_folder
        stem = f"{name}-{time.strftime('%Y%m%d-%H%M%S')}"
        folder = continuing.RUNS / stem
        number = 1
        while folder.exists():
            number += 1
            folder = continuing.RUNS / f"{stem}-{number}"
        return folder

    def format_command(self, *words: str) -> str:
        """Return the shell command `vsodpipe WORDS` with the same manifest."""
        file = self.manifest.file if isinstance(self.manifest, Source) else self.manifest
        return shell("vsodpipe", *words, "--manifest", file)

    def add_offline_hint(self, error: WeightsError) -> WeightsError:
        """Return `error`. After a failed download, add a command that trains without downloads."""
        if not isinstance(error.__cause__, DownloadError):
            return error
        task = ("--task", self.task) if self.task else ()
        command = self.format_command("train", self.model, *task, "--stage", "debug")
        return WeightsError(f"{error} A tiny version trains without a download: {command}")

    def explain_interruption(self, folder: Path) -> Interrupted:
        """Return the error for Ctrl-C, which says how to continue the run in `folder`."""
        return Interrupted(f"interrupted. {self.explain_resuming(folder)}")

    def explain_resuming(self, folder: Path) -> str:
        """Return a sentence that says how to continue the run in `folder`."""
        if self.from_python:
            return f"Call fit with run={str(folder)!r} to continue."
        return (
            f"Continue with: {self.format_command('train', self.model)} {shell('--resume', folder)}"
        )

    def warn_of_interrupted_run(self, folder: Path, reporter: Reporter) -> None:
        """Warn that a new run starts although the one in `folder` could be continued."""
        reporter.warn(
            f"starting a new run, but {folder} is an interrupted run of the same recipe and data. "
            f"{self.explain_resuming(folder)}"
        )
