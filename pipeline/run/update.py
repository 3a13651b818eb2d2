"""`vsodpipe update`: carry out the plan that `trace` prints, with its recorded commands.

The commands are `import`, `flow`, `manifest` and `pack`. What one of them writes can reveal more
work, such as a video that has left a selection, so the plan is made again until it is empty.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, chdir, nullcontext
from dataclasses import dataclass
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.hints.manifest_commands import MANIFESTS, find_other_project, read_head
from vsodpipe.datasets.importing.import_record import is_imported
from vsodpipe.errors import DataError, UsageError, few, shell, split_shell
from vsodpipe.io.files import locate_project, shorten_location
from vsodpipe.provenance.change import Change
from vsodpipe.provenance.results import Result, sort_inputs_first
from vsodpipe.report import status as project_status
from vsodpipe.report.trace import Status, explain_update, trace_provenance
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.confirmation import describe_gone, split_remedy
from vsodpipe.updates.name_patterns import NamePatterns
from vsodpipe.updates.remedy import format_remedy, format_update

RunCommand = Callable[[Sequence[str]], None]
"""Runs the words after `vsodpipe`, and prints their summary."""


@dataclass(frozen=True)
class UpdateOptions:
    """What to update."""

    path: str | None
    """A result, as for `trace`; None for the project in the working directory."""
    confirm: Sequence[str]
    dry_run: bool


def run(options: UpdateOptions, run_command: RunCommand, reporter: Reporter) -> Outcome:
    """Update results, inputs first. One that fails holds up only those that are made from it."""
    updater = _Updater(options, run_command)
    status = updater.trace()
    if options.dry_run and status.updates:
        reasons = _explain_updates(status.updates, {})
        place = f" in {updater.project}" if updater.project else ""
        lines = (*reasons, *status.format_plan(f"An update would run{place}:"))
        return Outcome({"commands": status.commands, "outdated": reasons}, lines)

    errors: dict[str, str] = {}
    while updater.run_plan(status.updates, errors):
        status = updater.trace()
        for location in errors.keys() - {result.location for result in status.updates}:
            reporter.warn(errors.pop(location))  # it is valid as it is, and holds up nothing

    value = {"commands": updater.finished, "outdated": []}
    if reasons := _explain_updates(status.updates, errors):
        *others, last = reasons
        for reason in others:
            reporter.warn(reason)
        return Outcome(value, fault=last)
    for step in status.steps:
        if step.fault:  # maps and scores, which need a network or the user's options
            reporter.say(f"note: {step.what} {step.place}: {step.fault}")
    return Outcome(value, (_summarize(options.path, status, bool(updater.finished)),))


def _trace(path: str | None) -> Status:
    status = project_status.trace_data() if path is None else trace_provenance(path)
    if not status.results:
        raise UsageError(
            f"{path or 'this folder'}: found no dataset, manifest or store to update. Name one, or "
            "run update without a path in the folder of your project."
        )
    return status


class _Updater:
    """Runs the commands of successive plans."""

    def __init__(self, options: UpdateOptions, run_command: RunCommand) -> None:
        self.finished: list[str] = []
        """The commands that have succeeded."""
        self.project: Path | None = None
        """The folder in which the commands run, unless that is the working directory."""
        self._options = options
        self._run_command = run_command
        self._tried: set[tuple[str, ...]] = set()

    def trace(self) -> Status:
        """Return the present plan, as it is in the project of the result."""
        path = self._options.path
        if path is not None and _is_project(Path(path)):
            self.project, path = Path(os.path.realpath(path)), None
        if self.project is None:
            status = _trace(path)
            self.project = _choose_project(status) if path and status.updates else None
            if self.project is None:
                return status
        location = path if path is None or "://" in path else os.path.abspath(path)
        with self._enter_project():
            return _trace(location)

    def run_plan(self, updates: Mapping[Result, Change], errors: dict[str, str]) -> bool:
        """Run the updates that no earlier plan had; return whether a command has succeeded.

        `errors` has why the last update of a result has failed, by its location.
        """
        start = len(self.finished)
        for result, change in updates.items():
            attempt = (result.location, change.reason, *change.commands)
            if attempt in self._tried or _has_failed_input(result, errors):
                continue
            self._tried.add(attempt)
            errors.pop(result.location, None)
            try:
                self._check_update(result, change)
                for command in change.commands:
                    if command not in self.finished[start:]:
                        with self._enter_project():
                            self._run_confirmed(split_shell(command)[1:])
                        self.finished.append(command)
            except (DataError, UsageError) as error:
                errors[result.location] = self._reword_error(str(error))
        return len(self.finished) > start

    def _enter_project(self) -> AbstractContextManager[None]:
        return chdir(self.project) if self.project else nullcontext()

    def _check_update(self, result: Result, change: Change) -> None:
        """Raise DataError if the commands could read other data, or remove videos unasked."""
        with self._enter_project():
            if project := _find_other_project(result):
                raise DataError(f"{result.location}: belongs to {project}. Run update there.")
        confirmed = NamePatterns(self._options.confirm)
        if lost := [video for video in change.lost if not confirmed.matches(video)]:
            remedy = format_remedy(self._options.path, [*self._options.confirm, *lost])
            raise DataError(f"{result.location}: {change.reason}. {remedy}")

    def _run_confirmed(self, words: Sequence[str]) -> None:
        """Run a command, with `--confirm` only if it asks for it: that also restores videos."""
        try:
            self._run_command(words)
        except DataError as error:
            if " --" in str(error) and "vsodpipe " not in str(error):
                step = shell("vsodpipe", *words)
                raise DataError(f"{error} Such options are for this step: {step}") from error
            if not (self._options.confirm and split_remedy(str(error))[1]):
                raise
            self._run_command([*words, *(f"--confirm={video}" for video in self._options.confirm)])

    def _reword_error(self, message: str) -> str:
        """Return the error of a command, with `update` as the command that confirms videos."""
        start, videos = split_remedy(message)
        confirmed = list(dict.fromkeys([*self._options.confirm, *videos]))
        return start + format_update(self._options.path, confirmed) if videos else message


def _is_project(folder: Path) -> bool:
    is_result = is_imported(folder) or (folder / record_files.RUN).is_file()
    return not is_result and any((folder / name).is_dir() for name in (MANIFESTS, "datasets"))


def _choose_project(status: Status) -> Path | None:
    """Return the project that has all results, unless that is the working directory."""
    if project := next(filter(None, map(_find_other_project, status.updates)), None):
        return project
    paths = [Path(os.path.realpath(result.location)) for result in status.results]
    project = locate_project(paths[-1])
    if project is None or os.path.realpath(project / MANIFESTS) == os.path.realpath(MANIFESTS):
        return None
    # The recorded commands of a manifest that `_find_other_project` has passed work only here.
    heads = (read_head(path) for path in paths if path.suffix == ".json")
    is_bound = any("made_by" in head or "converted_by" in head for head in heads)
    return project if not is_bound and all(p.is_relative_to(project) for p in paths) else None


def _find_other_project(result: Result) -> Path | None:
    return find_other_project(Path(result.location)) if result.kind == "manifest" else None


def _has_failed_input(result: Result, errors: Mapping[str, str]) -> bool:
    *inputs, _ = sort_inputs_first([result])
    return any(source.location in errors for source in inputs)


def _explain_updates(updates: Mapping[Result, Change], errors: Mapping[str, str]) -> list[str]:
    """Return why each result is outdated, except for those that wait for a failed one."""
    reasons = (
        errors.get(result.location) or f"{result.location}: {explain_update(change)}"
        for result, change in updates.items()
        if not _has_failed_input(result, errors)
    )
    return list(dict.fromkeys(reasons))


def _summarize(path: str | None, status: Status, has_updated: bool) -> str:
    """Return the last line, which names the sources that are gone, and so were not compared."""
    kept = [
        f"{result.location} {describe_gone([*map(shorten_location, plan.gone)])}"
        if plan.gone
        else f"{result.location} keeps {few(plan.absent)}, whose sources are gone"
        for result in status.results
        if (plan := result.plan).gone or plan.absent
    ]
    if kept:
        return "; ".join(["updated" if has_updated else "nothing to update", *kept])
    subject = "the project" if path is None else f"the data of {path}"
    return f"{subject} is {'now ' if has_updated else ''}up to date"
