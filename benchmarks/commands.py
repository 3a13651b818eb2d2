"""The CPU time of every command and main class, beside a plain script, as a Markdown table.

    vsodpipe download ianet
    python benchmarks/commands.py DAVIS [--rows flow test] [--inputs small] [--work FOLDER]

DAVIS is the unpacked download of DAVIS-2016. Some of its videos become mp4 files of mixed sizes,
with masks. commands.toml lists the rows. Each side of a row runs once, as a process of its own on
one core, and its time includes its start and its child processes. Nothing is downloaded.
"""

import argparse
import os
import platform
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Sequence
from contextlib import chdir
from dataclasses import asdict, dataclass
from pathlib import Path
from string import Template
from urllib.request import Request, urlopen

HERE = Path(__file__).resolve().parent
TOKEN = "token-of-the-benchmark"


@dataclass(frozen=True)
class Project:
    """An input. The rows can name these fields."""

    train: Sequence[tuple[int, int]]
    """The width and height of each training video."""
    test: Sequence[tuple[int, int]]
    frames: int
    """The frames of each video."""
    listed: str
    """The dataset for commands that only list files. DAVIS is imported if it is named here."""
    epochs: int
    """How often a store is read."""
    pairs: int
    """The frame pairs for RAFT, and the videos to render."""
    network: str = f"{HERE / 'plain_torch.py'}:Tiny"


PROJECTS = {
    "small": Project([(320, 180), (180, 320), (480, 270)], [(320, 180)], 10, "own_train", 1, 1),
    "large": Project(
        [(1920, 1080), (720, 1280), (640, 480), (640, 360), (360, 640), (426, 240), (320, 240)],
        [(1280, 720), (480, 854), (640, 360)],
        frames=30,
        listed="DAVIS_train",
        epochs=5,
        pairs=8,
    ),
}


@dataclass(frozen=True)
class Row:
    """A table of commands.toml. One without `plain` and `floor` only prepares other rows."""

    command: str = ""
    python: str = ""
    plain: str = ""
    floor: str = ""
    makes: Sequence[str] = ()
    needs: Sequence[str] = ()
    takes_no_data: bool = False
    reads_user_cache: bool = False


def write_inputs(project: Project, davis: Path) -> None:
    """Write the folders `train`, `test` and `masks`."""
    import cv2
    from feeding import write_video

    import plain_data

    videos = iter(sorted((davis / "JPEGImages/480p").iterdir())[::-2])
    for split, sizes in (("train", project.train), ("test", project.test)):
        Path(split).mkdir()
        for size, video in zip(sizes, videos, strict=False):
            files = plain_data.list_images(video)[: project.frames]
            frames = (cv2.imread(file, cv2.IMREAD_COLOR_RGB) for file in files)
            write_video(f"{split}/{video.name}.mp4", frames, size)
            mask_files = plain_data.list_images(davis / "Annotations/480p" / video.name)
            masks = (cv2.imread(file, cv2.IMREAD_GRAYSCALE) for file in mask_files[: len(files)])
            masks = (cv2.resize(mask, size, interpolation=cv2.INTER_NEAREST) for mask in masks)
            plain_data.write_images(Path("masks", video.name), masks, ".png")
    if project.listed.startswith("DAVIS"):
        shutil.copytree(davis, "DAVIS")  # hard links need one file system
        time_python(["-m", "vsodpipe", "import", "davis", "DAVIS"])
    Path("plain").mkdir()


def download_store(module: str, arguments: str, prefix: str, rounds: int) -> None:
    """Start a server on a free port of this machine, and download the files of a store from it."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    files = [file for file in Path("stores/clips.zarr").rglob("*") if file.is_file()]
    with subprocess.Popen([sys.executable, "-m", module, *arguments.split(), str(port)]) as server:
        try:
            while server.poll() is None and not is_listening(port):
                time.sleep(0.1)
            for file in rounds * files:
                url = f"http://127.0.0.1:{port}/{prefix}{file.relative_to('stores')}"
                with urlopen(Request(url, headers={"Authorization": f"Bearer {TOKEN}"})) as answer:
                    answer.read()
        finally:
            server.terminate()


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def time_python(arguments: list[str], reads_user_cache: bool = False) -> float:
    """Return the CPU time of a Python process and its children. Exits if the process fails."""
    variables = {
        "PYTHONPATH": str(HERE),
        "OMP_NUM_THREADS": "1",
        "HF_HUB_OFFLINE": "1",
        "VSODPIPE_TOKEN": TOKEN,
    }
    if not reads_user_cache:
        variables["XDG_CACHE_HOME"] = os.path.abspath("cache")
    start = sum(os.times()[2:4])
    done = subprocess.run(
        [sys.executable, *arguments], env=os.environ | variables, capture_output=True, text=True
    )
    if done.returncode:
        sys.exit(f"python {shlex.join(arguments)}\n{done.stderr}")
    return sum(os.times()[2:4]) - start


def run_row(name: str, rows: dict[str, Row], project: Project) -> tuple[float, float]:
    """Return the CPU time of both sides of a row, after running the missing rows that it needs."""

    def fill(text: str) -> str:
        return Template(text).substitute(asdict(project))

    row = rows[name]
    for needed in row.needs:
        if not all(any(Path().glob(pattern)) for pattern in rows[needed].makes):
            run_row(needed, rows, project)
    for path in [path for pattern in row.makes for path in Path().glob(pattern)]:
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()
    arguments = ["-c", fill(row.python)]
    if row.command:
        arguments = ["-m", "vsodpipe", *map(fill, shlex.split(row.command))]
    ours = time_python(arguments, row.reads_user_cache)
    return ours, time_python(["-c", fill(row.plain or row.floor)])


def print_table(names: list[str], rows: dict[str, Row], folders: dict[str, Path]) -> None:
    print("| CPU s | beside |", *(f"{size} | other | ratio |" for size in folders))
    print("| --- | --- |" + " ---: |" * 3 * len(folders))
    for name in names:
        cells = [name, "script" if rows[name].plain else "start"]
        for size, folder in folders.items():
            if rows[name].takes_no_data and size != "small":
                cells += ["", "", ""]
                continue
            with chdir(folder):
                ours, other = run_row(name, rows, PROJECTS[size])
            cells += [f"{ours:.1f}", f"{other:.1f}", f"{ours / other:.1f}"]
        print("|", " | ".join(cells), "|", flush=True)


def main() -> None:
    tables = tomllib.loads((HERE / "commands.toml").read_text())
    rows = {name: Row(**table) for name, table in tables.items()}
    names = [name for name, row in rows.items() if row.plain or row.floor]
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("davis", type=Path)
    parser.add_argument("--rows", nargs="+", choices=names, default=names, metavar="ROW")
    parser.add_argument("--inputs", nargs="+", choices=PROJECTS, default=PROJECTS)
    parser.add_argument("--work", type=Path, help="keep the projects here, for the next run")
    chosen = parser.parse_args()
    davis = chosen.davis.resolve()
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    print(f"{platform.machine()}, one core, load {os.getloadavg()[0]:.1f}\n")
    with tempfile.TemporaryDirectory() as temporary:
        folders = {size: Path(chosen.work or temporary, size) for size in chosen.inputs}
        for size, folder in folders.items():
            if not folder.exists():
                folder.mkdir(parents=True)
                with chdir(folder):
                    write_inputs(PROJECTS[size], davis)
        print_table(chosen.rows, rows, folders)


if __name__ == "__main__":
    main()
