"""A user who paints, corrects and deletes masks, and leaves files in every kind of result.

No command may lose what the user has made and not replaced, nor flow whose frames are unchanged,
nor any version of a manifest or of a mask that the dataset has as a file.
As in `tidying`, each mask shows its own number as bars.
"""

import hashlib
import json
import random
import shlex
import shutil
import tempfile
from collections import defaultdict
from collections.abc import Callable
from contextlib import chdir
from itertools import count
from pathlib import Path

import cv2
import numpy as np

from helpers.videos import write_file
from sequences import shell
from sequences.model import require
from sequences.tidying import BITS, LENGTH, draw_frame, run_here
from vsodpipe.io.files import is_leftover, remove
from vsodpipe.store.reader import Store

FORMS = ("files linked", "files converted", "folders linked", "folders converted", "files zipped")
"""How the videos are given, and what the import does with their masks."""
DATASET = Path("datasets/lab")
COMMANDS = {
    "import": "import --own lab clips --masks masks",
    "flow": "flow lab --engine dis",
    "manifest": "manifest lab",
    "pack": "pack lab --size native --out lab.zarr",
    "unpack": "unpack lab.zarr --out copy --force",
    "predict": "predict lab --checkpoint motion --engine dis --no-overlay --out maps",
}
RESULTS = (DATASET, Path("lab.zarr"), Path("copy"), Path("maps"))


def draw_mask(number: int, level: int) -> np.ndarray:
    """Return a mask whose bars lie in its middle rows, so that most of it is background."""
    mask = np.zeros((16, 8 * BITS), np.uint8)
    mask[6:10] = level * (draw_frame(number)[0, :, 0] > 125)
    return mask


def read_mask(mask: np.ndarray) -> int:
    return int((mask[8, 4::8] > 0) @ (1 << np.arange(BITS)))


def list_files(pattern: str) -> list[Path]:
    """Return the files of the project that a user can find, also those that are set aside."""
    files = sorted(Path().rglob(pattern))
    return [f for f in files if f.is_file() and not any(map(is_leftover, f.parts))]


def read_work() -> set[object]:
    """Return the numbers of all masks, the texts of the user's files, and the hashes of flow."""
    masks = [file for file in list_files("*.png") if file.parts[0] not in ("copy", "maps")]
    work: set[object] = {read_mask(cv2.imread(str(file), 0)) for file in masks}
    if Path("lab.zarr/zarr.json").exists():
        store = Store("lab.zarr")
        for video in range(len(store.videos)):
            frames = np.flatnonzero(store.annotated(video)).tolist()
            work |= {read_mask(store.read(video, frame, "gt")) for frame in frames}
    work |= {file.read_text() for file in (*list_files("*.txt"), *list_files("lab.json"))}
    copies = (f for f in masks if f.parts[0] == "datasets" and ".sources" not in f.parts)
    work |= {file.read_bytes().hex() for file in copies if not file.is_symlink()}
    flow = (f for f in list_files("*.jpg") if f.parts[0] == "datasets" and f.parent.name == "FLOW")
    return work | {hashlib.sha256(file.read_bytes()).digest() for file in flow}


class Painter:
    """Works in the current folder."""

    def __init__(self, form: str, seed: int, run: Callable[[list[str]], str] = run_here) -> None:
        self.has_files = form.startswith("files")
        self.level = 1 if form.endswith("converted") else 255
        self.is_zipped = form.endswith("zipped")
        self.chance = random.Random(f"{form} {seed}")
        self.run = run
        self.log = [form]
        self.videos: list[str] = []
        self.stride = 1
        self.given_up: set[object] = set()
        self._numbers = count(1)
        self._sourced: dict[tuple[str, str], list[int]] = defaultdict(list)
        self._painted: dict[tuple[str, str], int] = {}

    def record(self) -> None:
        name = f"v{len(self.videos)}"
        self.videos.append(name)
        frames = [draw_frame(next(self._numbers)) for _ in range(LENGTH)]
        if self.has_files:
            write_file(f"clips/{name}.mp4", frames)
        for number, frame in enumerate(frames):
            if not self.has_files:
                self._save(Path(f"clips/{name}/{number:05d}.jpg"), frame)
            if number != 2:
                self.correct((name, f"{number:05d}"))

    def _save(self, file: Path, image: np.ndarray) -> None:
        self.log.append(f"# save {file}")
        file.parent.mkdir(parents=True, exist_ok=True)
        if not self.is_zipped:  # whose masks may be saved in place
            remove(file)  # as editors do, so that no link is followed
        cv2.imwrite(str(file), image)

    def correct(self, frame: tuple[str, str] | None = None) -> None:
        """Write a mask into the imported folder."""
        frame = frame or (self.chance.choice(self.videos), f"{self.chance.randrange(LENGTH):05d}")
        self.given_up.update(self._sourced[frame])
        self._sourced[frame].append(number := next(self._numbers))
        self._save(Path("masks", frame[0], f"{frame[1]}.png"), draw_mask(number, self.level))

    def paint(self, image: Path | None = None) -> None:
        """Write a mask into the dataset."""
        image = image or self.chance.choice(sorted(DATASET.glob("*/RGB/*.jpg")))
        frame = image.parts[-3], image.stem
        self.given_up.update([*self._sourced[frame], self._painted.get(frame)])
        self._painted[frame] = next(self._numbers)
        self._save(DATASET / frame[0] / f"GT/{frame[1]}.png", draw_mask(self._painted[frame], 255))

    def delete(self) -> None:
        """Delete a mask of the source or of the dataset, or all source masks of a video."""
        paths = [*Path("masks").glob("*/*"), *Path("masks").glob("*"), *DATASET.glob("*/GT/*.png")]
        path = self.chance.choice(sorted(paths))
        self.log.append(f"# delete {path}")
        if path.is_relative_to(DATASET):
            self.given_up.add(self._painted.get((path.parts[-3], path.stem)))
        remove(path)
        if path.parent.parent == Path("masks") and not any(path.parent.iterdir()):
            path.parent.rmdir()
        if not any(Path("masks").iterdir()):
            self.record()

    def prune_manifest(self) -> None:
        """Delete a row of the txt list, or a frame of the JSON file."""
        file = Path("manifests", self.chance.choice(["lab.txt", "lab.json"]))
        self.log.append(f"# prune {file}")
        if file.suffix == ".txt":
            file.write_text("".join(file.read_text().splitlines(keepends=True)[:-1]))
        else:
            content = json.loads(file.read_text())
            del content["datasets"][0]["videos"][0]["frames"][-1:]
            file.write_text(json.dumps(content))

    def leave_file(self, folder: Path | None = None) -> None:
        folders = [path for result in RESULTS for path in sorted(result.glob("**/"))]
        visible = [path for path in folders if not any(part[0] == "." for part in path.parts)]
        file = (folder or self.chance.choice(visible)) / f"note{next(self._numbers)}.txt"
        self.log.append(f"# write {file}")
        file.write_text(file.name)

    def list_words(self, command: str) -> list[str]:
        words = shlex.split(COMMANDS[command])
        if command == "import" and self.is_zipped:
            words[-1] = shutil.make_archive("drawn", "zip", "masks")
        return words

    def choose_words(self, command: str) -> list[str]:
        words = self.list_words(command)
        if command == "import" and self.chance.random() < 0.3:
            self.stride = 3 - self.stride
            words += ["--stride", str(self.stride)] + ["--force"] * self.has_files
        elif command in ("flow", "pack") and self.chance.random() < 0.2:
            words += ["--force"]
        return words

    def update(self, command: str, words: list[str] | None = None) -> None:
        """Run a command, and check that it has lost nothing."""
        words = words or self.choose_words(command)
        before = read_work()
        self.log += [shlex.join(words), self.run(words)]
        self.check(before, gives_up_flow="--force" in words)

    def check(self, before: set[object], gives_up_flow: bool = False) -> None:
        lost = before - read_work() - self.given_up
        lost = {item for item in lost if not (gives_up_flow and isinstance(item, bytes))}
        require(not lost, "lost work", "\n".join([*self.log, str(lost)]))

    def play(self, rounds: int, commands: tuple[str, ...] = tuple(COMMANDS)[:-1]) -> None:
        self.record()
        for command in commands:
            self.log.append(shell.succeed(shlex.join(self.list_words(command))).text)
        for _ in range(rounds):
            edits = (self.record, self.correct, self.paint, self.delete, self.leave_file)
            for edit in self.chance.choices(edits, (1, 2, 3, 3, 4), k=self.chance.randint(2, 5)):
                edit()
            if "manifest" in commands and self.chance.random() < 0.5:
                self.prune_manifest()
            for command in commands:
                self.update(command)


def play_painting(seed: int) -> None:
    """Play the sequence of a seed on this machine. Raises Fault."""
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        Painter(FORMS[seed % len(FORMS)], seed).play(rounds=6)
