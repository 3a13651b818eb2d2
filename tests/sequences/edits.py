"""Random edits of a project: a command gives what a fresh one would, or says how to get that."""

import hashlib
import io
import logging
import os
import random
import re
import shlex
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, chdir, contextmanager, redirect_stderr
from dataclasses import replace
from functools import cache
from itertools import count
from pathlib import Path
from typing import Any
from unittest import mock

import vsodpipe as vp
from sequences import seen, shell
from sequences.model import require
from sequences.project import NAME, Project, make_footage
from vsodpipe.runtime import hints, plugins
from vsodpipe.store import view
from vsodpipe.stream.reading import sources

EDITS_PER_SEQUENCE = 3
MAX_REMEDIES = 5
"""Times that a user follows the advice of one command, as each step may outdate the next."""
TRAIN = "train net.py --device cpu --workers 0 --set batch=1 --set data.size=[16,24]"
_REMEDY = re.compile(r"(?:Run|run|change that): (vsodpipe .*?)\.?$", re.MULTILINE)
_find_entry_points = cache(plugins.entry_points)


def hash_sample(sample: dict[str, Any], keys: tuple[str, ...]) -> tuple[str, ...]:
    """Return a digest of each of these tensors."""
    return tuple(hashlib.sha256(sample[key].numpy().tobytes()).hexdigest()[:6] for key in keys)


class User:
    """Somebody who works on the `project` in the working directory."""

    def __init__(self, project: Project, chance: random.Random, log: list[str]) -> None:
        self.project = project
        self.chance = chance
        self.log = log
        self.said = ""
        """What the commands have printed since it was last emptied."""
        self._numbers = count(3)

    def type(self, line: str) -> Any:
        """Run a command as a new process would, and return its value; None if it stops."""
        self.log.append(f"vsodpipe {line}")
        sys.modules.pop("layers", None)
        view.forget_stores()
        with mock.patch.object(vp.models, "_registered", {}):
            result = shell.run_command(shlex.split(line))
        self.log += re.findall("^(?:warning|error): .*", result.text, re.MULTILINE)
        self.said += result.text
        return result.value

    def prepare(self) -> None:
        """Write the project, and run its commands."""
        self.project.write()
        for line in self.project.list_commands():
            require(self.type(line) is not None, "refused", self.said)

    # What the user looks at. Each returns None if a command stops.

    def load(self) -> Any:
        """Return the samples of a VideoDataset."""
        keys = ("img", "gt", "flow", *["edge"] * self.project.has_map)
        self.log.append(f"VideoDataset({self.project.target!r})")
        sources._warn_once.cache_clear()
        with _record_warnings() as said:
            try:
                dataset = vp.VideoDataset(self.project.target, keys=keys)
                samples = sorted(hash_sample(sample, keys) for sample in dataset)
            except vp.VsodpipeError as error:
                said.append(str(error))
                samples = None
        self.log += said
        self.said += "".join(f"{line}\n" for line in said)
        return samples

    def train(self, run: str = "", meanwhile: Callable[[], None] | None = None) -> Any:
        """Return the samples of a new training; `meanwhile` is called in its first step."""
        samples = set()

        def note_batch(batch: dict[str, Any]) -> None:
            if meanwhile is not None and not samples:
                meanwhile()
            samples.add(hash_sample(batch, ("img", "gt", "flow")))

        run = run or f"runs/{next(self._numbers)}"
        epochs = f"--set epochs={1 if meanwhile is None else 2}"
        with mock.patch.object(seen, "batch_observers", [note_batch]):
            value = self.type(f"{TRAIN} {epochs} --manifest {self.project.target} --run {run}")
        return value and sorted(samples)

    def evaluate(self) -> Any:
        """Return the metrics of the first training."""
        if not os.path.exists("runs/first") and self.train("runs/first") is None:
            return None
        data = f"--manifest {self.project.target}"
        dataset = self.project.dataset
        test = f"test net.py --checkpoint runs/first {data} --dataset {dataset} --device cpu"
        value = self.type(test) and self.type(
            f"eval runs/first/maps {data} --frames all --workers 1"
        )
        if not value:
            return None
        ((scored,),) = (method["datasets"].values() for method in value["methods"].values())
        return {k: round(v, 6) for k, v in scored["total"].items() if isinstance(v, int | float)}

    # What the user changes.

    def _pick_video(self) -> str:
        return self.chance.choice(sorted(self.project.videos))

    def correct_mask(self) -> None:
        name = self._pick_video()
        masks = self.project.videos[name].masks
        frame = self.chance.choice(sorted(masks))
        masks[frame] += 1
        self.project.write_mask(name, frame)

    def add_mask(self) -> None:
        name = self._pick_video()
        own = self.project.videos[name]
        for frame in [frame for frame in own.video.frames if frame not in own.masks][:1]:
            own.masks[frame] = 0
            self.project.write_mask(name, frame)

    def remove_mask(self) -> None:
        name = self._pick_video()
        masks = self.project.videos[name].masks
        if len(masks) > 2:
            frame = max(masks)
            del masks[frame]
            self.project.locate("GT", name, frame).unlink()

    def correct_frames(self) -> None:
        name = self._pick_video()
        own = self.project.videos[name]
        own.video = replace(own.video, brightness=own.video.brightness + 8)
        self.project.write_frames(name, own.video.frames)

    def add_frame(self) -> None:
        name = self._pick_video()
        own = self.project.videos[name]
        frame = len(own.video.frames)
        own.video = replace(own.video, frames=(*own.video.frames, frame))
        own.masks[frame] = 0
        self.project.write_frames(name, (frame,))
        self.project.write_mask(name, frame)

    def remove_frame(self) -> None:
        name = self._pick_video()
        frames = self.project.videos[name].video.frames
        if len(frames) > 3:
            self.project.delete_frame(name, frames[-1])

    def add_video(self) -> None:
        number = next(self._numbers)
        name = f"v{number}"
        own = self.project.videos[name] = make_footage(number)
        self.project.write_frames(name, own.video.frames)
        for frame in own.masks:
            self.project.write_mask(name, frame)

    def remove_video(self) -> None:
        """Delete a video. A source that is gone is no fault, so this takes `--remove`, too."""
        if "v2" in self.project.videos:
            self.project.delete_video("v2")
            if self.project.form.startswith("imported"):
                self.type(f"import --own {NAME} --remove v2")
            elif self.project.form.startswith("packed videos"):
                self.type(f"pack {self.project.first_store} --remove v2")

    def correct_map(self) -> None:
        self.project.map_version += 1
        self.project.write_map("v1", 0)

    def edit_module(self) -> None:
        self.project.code_version += 1
        self.project.write_module()

    def copy_project(self) -> None:
        copy = f"../copy{next(self._numbers)}"
        shutil.copytree(".", copy, symlinks=True, copy_function=shutil.copy)
        os.chdir(copy)

    def move_project(self) -> None:
        here = Path.cwd()
        os.chdir("..")
        os.chdir(here.rename(f"moved{next(self._numbers)}"))

    def start_two_trainings(self) -> None:
        """Correct a mask and train again, while a training runs."""
        begun = []

        def train_again() -> None:
            begun.append(True)
            self.correct_mask()
            self.train()

        has_ended = self.train(meanwhile=train_again) is not None
        require(has_ended or not begun, "the second training kills the first", self.said)

    EDITS = (
        *(correct_mask, correct_mask, add_mask, remove_mask, correct_frames, add_frame),
        *(remove_frame, add_video, remove_video, correct_map, edit_module),
        *(copy_project, move_project, start_two_trainings),
    )

    def follow_status(self) -> None:
        """Run the commands that `trace` lists, after which nothing may be outdated."""
        self._follow(self.type("trace")["commands"])
        status = self.type("trace")
        require(status["fits"], "outdated after the commands of trace", str(status["steps"]))

    def follow_advice(self, look: Callable[[User], Any]) -> Any:
        """Return what `look` gives once it no longer names a remedy."""
        for _ in range(MAX_REMEDIES):
            self.said = ""
            result = look(self)
            remedies = list(dict.fromkeys(_REMEDY.findall(self.said)))
            if not remedies:
                require(result is not None, "an error without a remedy", self.said)
                return result
            self._follow(re.split(" && |, then ", remedies[0]))
        require(False, "the remedies do not end", self.said)

    def _follow(self, commands: list[str]) -> None:
        for command in commands:
            self.said = ""
            if self.type(command.removeprefix("vsodpipe ")) is None:
                # it may name a step that has to come first
                further = _REMEDY.findall(self.said)
                require(bool(further), "a remedy fails", self.said)
                for step in re.split(" && |, then ", further[-1]):
                    require(self.type(step.removeprefix("vsodpipe ")), "a remedy fails", self.said)


@contextmanager
def _record_warnings() -> Iterator[list[str]]:
    lines: list[str] = []
    printed = io.StringIO()
    with (
        mock.patch.object(logging.Logger, "warning", lambda _, text, *__: lines.append(text)),
        redirect_stderr(printed),
    ):
        yield lines
    lines[:0] = printed.getvalue().splitlines()


def play_edits(seed: int) -> None:
    """Play the sequence of a seed. Raises Fault, with its commands and edits as a note."""
    chance = random.Random(seed)
    project = Project.sample(chance)
    log = [f"{project.form}, {project.encoding} masks, read by {project.reading}"]
    with ExitStack() as stack:
        folder = Path(os.path.realpath(stack.enter_context(tempfile.TemporaryDirectory())))
        (folder / "project").mkdir()
        stack.enter_context(chdir(folder / "project"))
        stack.enter_context(mock.patch.dict(os.environ, XDG_CACHE_HOME=str(folder / "cache")))
        os.environ.pop("VSODPIPE_DATA", None)
        stack.enter_context(mock.patch.object(hints, "has_gpu", lambda: False))
        stack.enter_context(mock.patch.object(plugins, "entry_points", _find_entry_points))
        stack.enter_context(shell.keep_parser())
        stack.enter_context(mock.patch.object(sys, "dont_write_bytecode", True))
        stack.enter_context(mock.patch.object(sys, "path", list(sys.path)))
        stack.enter_context(mock.patch.object(os, "fsync", lambda _: None))
        stack.callback(sys.modules.pop, "layers", None)
        try:
            _edit_and_compare(User(project, chance, log), folder)
        except Exception as error:
            error.add_note("\n".join(log))
            raise


def _edit_and_compare(user: User, folder: Path) -> None:
    look = user.chance.choice((User.load, User.train, User.evaluate))
    user.prepare()
    user.said = ""
    require(look(user) and not _REMEDY.search(user.said), "a fresh project is outdated", user.said)
    for edit in user.chance.sample(User.EDITS, EDITS_PER_SEQUENCE):
        user.log.append(f"# {edit.__name__}")
        edit(user)
        user.project.write_lists()
    if user.chance.random() < 0.3:
        user.follow_status()
    result = user.follow_advice(look)
    (folder / "fresh").mkdir()
    with chdir(folder / "fresh"):
        newcomer = User(user.project, user.chance, [])
        newcomer.prepare()
        expected = look(newcomer)
    require(result == expected, "a silent difference", f"{result}\n{expected}")
