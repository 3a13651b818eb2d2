"""The options of `vsodpipe train`, for one network and for A2S-v2."""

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
    file: Path | None = None
    assignments: Sequence[str] = ()
    backbone_weights: str | None = None
    recipe: tuple[Stage, ...] = ()
    """Complete stages; replaces `stage`, `file`, `assignments` and `backbone_weights`."""
    task: str | None = None
    init: Sequence[Path] = ()
    strict_data: bool = False
    run: Path | None = None
    """The run folder; if the same options have started a run there, it continues."""
    resume: Path | None = None
    from_python: bool = False
    """Whether the caller is `fit` or another job, so that remedies name no command."""
    log: Sequence[str] = ()
    compiled: bool = False
    workers: int | None = None
    cache_dir: Path | None = None
    cache_size: float = 16.0
    """Maximum size of the cache in GiB."""
    device: str = "auto"
    cluster: str | None = None
    """Where stores are packed and features computed; see `runtime.cluster`."""

    @property
    def names_stages(self) -> bool:
        """Whether an option says which stages to run."""
        return any((self.stage, self.file, self.recipe))

    @property
    def recipe_option(self) -> str:
        """The first option that addresses the full recipe, unless --stage is given; or empty."""
        values = {
            "--backbone-weights": self.backbone_weights,
            "--set": self.assignments,
            "--init": self.init,
        }
        return next((option for option, value in values.items() if value), "")

    def list_changes(self) -> list[str]:
        """Return the options that also apply to the stages for a CPU, as words of a command."""
        values = {"--set": self.assignments, "--init": self.init, "--run": filter(None, [self.run])}
        return [str(word) for flag in values for value in values[flag] for word in (flag, value)]

    @property
    def changes_run(self) -> bool:
        """Whether an option changes the recipe or the run folder, which `resume` does not allow."""
        choice = (self.stage, self.file, self.assignments, self.backbone_weights, self.task)
        return any((*choice, self.init, self.run, self.strict_data))

    def choose_folder(self, name: str) -> Path:
        """Return the run folder; the default is runs/NAME-TIME, numbered if that exists."""
        if chosen := self.resume or self.run:
            return chosen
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

    def add_offline_training(self, error: WeightsError) -> WeightsError:
        """Return `error`; if a download has failed, with a training that needs none."""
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
