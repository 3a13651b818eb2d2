"""A user who overwrites, moves and deletes sources, and reuses the names of files and tables.

No command may lose a frame: what was stored before it is afterwards in the result, in a source or
set aside, unless the user gave it up. Each frame shows its own number, as black and white bars.
"""

import random
import shlex
import shutil
import tempfile
from collections.abc import Callable, Iterable
from contextlib import chdir
from itertools import count
from pathlib import Path

import av
import cv2
import numpy as np

from helpers.videos import write_file
from sequences import shell
from sequences.model import require
from vsodpipe.io.files import remove
from vsodpipe.store.reader import Store

BITS = 12
LENGTH = 4
FORMS = (
    "pack files",
    "pack folders",
    "pack segments",
    "import files",
    "import folders",
    "import zip",
)


def draw_frame(number: int) -> np.ndarray:
    bars = np.array([40 + 170 * (number >> bit & 1) for bit in range(BITS)], np.uint8).repeat(8)
    return np.tile(bars[None, :, None], (16, 1, 3))


def read_numbers(frames: Iterable[np.ndarray]) -> set[int]:
    return {int((frame[8, 4::8, 0] > 125) @ (1 << np.arange(BITS))) for frame in frames}


def read_files(folder: Path) -> set[int]:
    """Return the frames of all images and videos below a folder, without unfinished ones."""
    numbers = set()
    for file in folder.rglob("*"):
        if not file.exists() or any(part[0] == "." for part in file.relative_to(folder).parts):
            continue
        if file.suffix == ".jpg":
            numbers |= read_numbers([cv2.imread(str(file))])
        elif file.suffix == ".mp4":
            with av.open(str(file)) as video:
                numbers |= read_numbers(f.to_ndarray(format="rgb24") for f in video.decode())
    return numbers


def read_result(path: Path) -> dict[str, set[int]]:
    """Return the frames of each video of a store or dataset."""
    if path.suffix != ".zarr" or not path.exists():
        return {video.name: read_files(video / "RGB") for video in path.glob("[!.]*/")}
    store = Store(str(path))
    return {name: read_numbers(store.read_clip(name, slice(None), "img")) for name in store.videos}


def run_here(words: list[str]) -> str:
    return shell.run_command(words).text


class Tidier:
    """Works in the current folder. `root` is the data root, and `server` its URL, if it has one."""

    def __init__(
        self,
        form: str,
        seed: int,
        root: Path = Path("datasets"),
        server: str = "",
        run: Callable[[list[str]], str] = run_here,
    ) -> None:
        self.command, self.kind = form.split()
        self.chance = random.Random(f"{form} {seed}")
        self.result = root / ("lab.zarr" if self.command == "pack" else "lab")
        self.server = server
        self.run = run
        self.log = [form]
        self._starts = count(1, LENGTH)

    def list_sources(self) -> list[Path]:
        return sorted(Path("sources").glob("*/*"))

    def choose_place(self) -> Path:
        suffix = ".mp4" if self.kind in ("files", "segments") else ""
        folder = self.chance.choice(("card", "card", "card", "shelf"))
        return Path("sources", folder, self.chance.choice(("C1", "C2", "C3")) + suffix)

    def record(self, path: Path | None = None) -> None:
        path = path or self.choose_place()
        self.log.append(f"# record {path}")
        start = next(self._starts)
        frames = [draw_frame(start + n) for n in range(LENGTH)]
        remove(path)
        if path.suffix:
            write_file(path, frames)
            return
        path.mkdir(parents=True)
        for number, frame in enumerate(frames):
            cv2.imwrite(str(path / f"{number:05d}.jpg"), frame)

    def overwrite(self) -> None:
        self.record(self.chance.choice(self.list_sources()))

    def move(self) -> None:
        source, target = self.chance.choice(self.list_sources()), self.choose_place()
        self.log.append(f"# move {source} to {target}")
        if source != target:
            remove(target)
            target.parent.mkdir(exist_ok=True)
            source.rename(target)

    def delete(self) -> None:
        path = self.chance.choice(self.list_sources())
        if len(frames := sorted(path.glob("*"))) > 2 and self.chance.random() < 0.5:
            path = frames[0]
        self.log.append(f"# delete {path}")
        remove(path)
        if not self.list_sources():
            self.record()

    def choose_words(self) -> list[str]:
        video = self.chance.choice(self.list_sources())
        source = f"./{video.parent}"
        if self.kind == "zip":
            source = shutil.make_archive("card", "zip", source)
        if self.command == "import":
            return ["import", "--own", "lab", source]
        options = ["--size", "native", "--out", "lab.zarr" if self.server else str(self.result)]
        if self.kind != "segments":
            return ["pack", source, *options]
        start = self.chance.randrange(LENGTH - 1)
        table = f"start_frame,end_frame,name\n{start},{start + 2},groom\n"
        if self.chance.random() < 0.3:
            table = f"video,start_frame,end_frame\n{video},{start},{start + 2}\n"
        self.log.append(f"# {table!r}")
        Path("scenes.csv").write_text(table)
        return ["pack", f"./{video}", "--segments", "./scenes.csv", *options]

    def read_aside(self) -> set[int]:
        results = map(read_result, self.result.parent.glob(".set-aside/[!.]*"))
        return set().union(*(frames for result in results for frames in result.values()))

    def update(self) -> None:
        """Run the command, and check that it has lost nothing."""
        stored = read_result(self.result)
        words = self.choose_words() + ["--server", self.server] * bool(self.server)
        if len(stored) > 1 and self.chance.random() < 0.1:
            words += ["--remove", name := self.chance.choice(sorted(stored))]
            del stored[name]
        before = self.read_aside().union(*stored.values())
        self.log += [shlex.join(words), self.run(words)]
        after = self.read_aside().union(*read_result(self.result).values())
        sent = self.result.parent / ".sources"
        lost = before - after - read_files(Path("sources")) - read_files(sent)
        require(not lost, "lost frames", "\n".join([*self.log, str(lost)]))

    def play(self, rounds: int) -> None:
        self.record()
        self.update()
        require(self.result.exists(), "refused", "\n".join(self.log))
        for _ in range(rounds):
            edits = (self.record, self.overwrite, self.move, self.delete)
            for edit in self.chance.choices(edits, k=self.chance.randint(1, 3)):
                edit()
            self.update()


def play_tidying(seed: int) -> None:
    """Play the sequence of a seed on this machine. Raises Fault."""
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        Tidier(FORMS[seed % len(FORMS)], seed).play(rounds=8)
