"""The share of a command's CPU time that cannot run in parallel, and what follows for more cores.

    python benchmarks/cores.py DAVIS [--videos 30] [--only pack engine test]

`pack` packs image files with their flow images at 384x640. `engine` is `pack --engine` of an mp4
file, and `test` runs a network on image files. A stand-in replaces the GPU in both: an engine that
returns one flow field, and a network that returns a part of its input. So only the host counts.

A timer samples the process by its CPU time, so other load on the machine does not count. Serial is
all that the main thread and the thread that reads a video do, and what other threads do under the
GIL. That is an upper bound, as these overlap in part. The throughput on more cores is extrapolated
by Amdahl's law, which leaves out the disk and the memory's bandwidth. Needs Linux and a C compiler.
"""

import argparse
import ctypes
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import chdir
from functools import partial
from pathlib import Path

import av
import cv2

import vsodpipe as vp
from vsodpipe.io import images
from vsodpipe.runtime import allocator

DATASET = "D"
SIZE = "384x640"
SAMPLE_SECONDS = 0.004
SERIAL_THREAD = "read-ahead"
EXTRAPOLATED_CORES = (8, 16)

SAMPLER = """
#include <signal.h>
#include <stdatomic.h>

int PyGILState_Check(void);
atomic_long counts[3]; /* serial threads, others under the GIL, the rest */
static __thread int is_serial __attribute__((tls_model("initial-exec")));

static void count_sample(int number) { counts[is_serial ? 0 : PyGILState_Check() ? 1 : 2]++; }
void mark_serial(void) { is_serial = 1; }
void install(void) {
    struct sigaction action = {.sa_handler = count_sample, .sa_flags = SA_RESTART};
    sigaction(SIGPROF, &action, 0);
}
"""
"""A handler in Python would not run in the interrupted thread, and would take the GIL itself."""
ENGINE = """
import cv2
import numpy as np

COARSE = np.random.default_rng(0).normal(0, 5, (12, 20, 2)).astype(np.float32)
FIELDS = {}


def flow(first, second):
    size = first.shape[1::-1]
    if size not in FIELDS:
        FIELDS[size] = cv2.resize(COARSE, size, interpolation=cv2.INTER_CUBIC)
    return FIELDS[size].copy()  # as from the GPU
"""
NETWORK = """
import torch
from torch import nn


class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.gain = nn.Parameter(torch.ones(1))

    def forward(self, img, flow):
        return self.gain * flow[:, :1, ::16, ::16]
"""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("davis", type=Path)
    parser.add_argument("--videos", type=int, default=30)
    parser.add_argument("--only", nargs="+", choices=COMMANDS, default=list(COMMANDS))
    return parser.parse_args()


def write_dataset(davis: Path, videos: int) -> int:
    """Write a dataset with flow and its manifest here; return the number of frames."""
    for folder in sorted((davis / "JPEGImages/480p").iterdir())[:videos]:
        shutil.copytree(folder, f"datasets/{DATASET}/{folder.name}/RGB")
        masks = davis / "Annotations/480p" / folder.name
        shutil.copytree(masks, f"datasets/{DATASET}/{folder.name}/GT")
    vp.commands.flow(DATASET, engine="dis", preset="ultrafast", quiet=True)
    vp.commands.manifest(DATASET, name="d", quiet=True)
    return len(list_frames())


def list_frames() -> list[Path]:
    return sorted(Path("datasets", DATASET).glob("*/RGB/*.jpg"))


def prepare_pack() -> Callable[[], object]:
    return prepare_packing(DATASET)


def prepare_packing(name: str, **options: str) -> Callable[[], object]:
    pack = partial(vp.commands.pack, name, size=SIZE, out="store.zarr", quiet=True, **options)
    shutil.rmtree("store.zarr", ignore_errors=True)
    pack(dry_run=True)  # for the imports
    return pack


def prepare_engine() -> Callable[[], object]:
    Path("engine.py").write_text(ENGINE)
    with av.open("video.mp4", "w") as container:
        stream = container.add_stream("libx264", 24, {"preset": "ultrafast"}, width=854, height=480)
        for file in list_frames():
            frame = av.VideoFrame.from_ndarray(images.read_image(file), "rgb24")
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    return prepare_packing("video.mp4", engine="engine.py")


def prepare_test() -> Callable[[], object]:
    import torch

    from vsodpipe.predict.inference import frame_predictor

    Path("net.py").write_text(NETWORK)
    settings = ["epochs=1", "steps_per_epoch=1", "batch=1", "data.size=[384,640]"]
    settings += ["data.source=files", f"data.datasets=['{DATASET}']", "validate.split=none"]
    given = {"manifest": "manifests/d.json", "device": "cpu", "quiet": True}
    vp.commands.train("net.py", run="run", set=settings, **given)

    def resize_on_gpu(logits: torch.Tensor, _: object, size: tuple[int, int]) -> torch.Tensor:
        """Stand for the GPU's sigmoid and resizing; the copy of their result is the host's work."""
        if size not in maps:
            maps[size] = torch.nn.functional.interpolate(
                logits[:1], size, mode="bilinear"
            ).sigmoid()
        return maps[size].repeat(len(logits), 1, 1, 1)

    maps: dict[tuple[int, int], torch.Tensor] = {}
    frame_predictor.to_maps = resize_on_gpu
    frame_predictor.FramePredictor.has_spare_cores = True
    frames = frame_predictor.FRAMES_ON_GPU
    return partial(vp.commands.test, "net.py", checkpoint="run", batch=frames, **given)


COMMANDS = {"pack": prepare_pack, "engine": prepare_engine, "test": prepare_test}


def install_sampler() -> ctypes.CDLL:
    """Compile the handler of the timer, and tell it which threads are serial."""
    compiler = ["cc", "-shared", "-fPIC", "-O2", "-x", "c", "-o", "sampler.so", "-"]
    subprocess.run(compiler, input=SAMPLER, text=True, check=True)
    sampler = ctypes.CDLL("./sampler.so")
    sampler.install()
    sampler.mark_serial()

    def mark_thread(*_: object) -> None:
        sys.setprofile(None)
        if threading.current_thread().name.startswith(SERIAL_THREAD):
            sampler.mark_serial()

    threading.setprofile(mark_thread)
    return sampler


def measure_command(name: str, frames: int, sampler: ctypes.CDLL) -> str:
    """Return the row of a command."""
    run = COMMANDS[name]()
    counts = (ctypes.c_long * 3).in_dll(sampler, "counts")
    counts[:] = 0, 0, 0
    process_start = time.process_time()
    main_start = time.thread_time()
    signal.setitimer(signal.ITIMER_PROF, SAMPLE_SECONDS, SAMPLE_SECONDS)
    try:
        run()
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
    milliseconds = 1000 * (time.process_time() - process_start) / frames
    in_main = 1000 * (time.thread_time() - main_start) / frames
    one_thread, under_gil, _ = (count / sum(counts) for count in counts)
    serial = one_thread + under_gil
    rates = (1000 / milliseconds / (serial + (1 - serial) / n) for n in EXTRAPOLATED_CORES)
    cells = [name, f"{milliseconds:.1f}", f"{in_main:.1f}", f"{one_thread:.1%}", f"{under_gil:.1%}"]
    return f"| {' | '.join([*cells, *(f'{rate:.0f}' for rate in rates)])} |"


def main() -> None:
    chosen = parse_arguments()
    davis = chosen.davis.resolve()
    allocator.reuse_memory()  # as the program does
    cv2.setNumThreads(1)  # its idle threads would spin, which counts as parallel work
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        frames = write_dataset(davis, chosen.videos)
        sampler = install_sampler()
        rates = " | ".join(f"frames/s on {count} cores" for count in EXTRAPOLATED_CORES)
        print(f"| {frames} frames | CPU ms a frame | main thread | one thread | GIL | {rates} |")
        for name in chosen.only:
            print(measure_command(name, frames, sampler), flush=True)


if __name__ == "__main__":
    main()
