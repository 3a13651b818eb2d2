"""What a frame of full HD costs around the flow engine, beside plain scripts. It needs no GPU.

    OMP_NUM_THREADS=1 python benchmarks/feeding.py FRAMES [--length 72] [--rounds 3]

FRAMES is a folder with the frames of one video, which are enlarged to a video of 1080p. In `flow`
and `pack`, an engine that returns one flow field for all pairs stands in for a GPU. The calling
thread runs it, so a GPU would wait for the CPU time of that thread, however many cores there are.
`computed` is the Python example of the README, and `given` takes its flow from `optical_flow`.

The plain scripts do less: they check nothing, render flow before they enlarge it, shrink frames in
two steps, and compress faster and worse. So their results are not compared with ours.

The last line has the pauses, by the clock, of an engine that sleeps for each pair of four copies of
FRAMES. Unlike CPU time, they show waits for the GIL, the disk, checkpoints and the next video.
"""

import argparse
import os
import platform
import shutil
import statistics
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import chdir
from functools import partial
from itertools import cycle, islice, pairwise
from pathlib import Path

import av
import cv2
import numpy as np

import vsodpipe as vp
from plain_data import compress_flow, render_flow, shrink
from timing import measure_variants
from vsodpipe.runtime import allocator, own_code

VIDEO = "hd.mp4"
HD = (1920, 1080)
ENGINE = """
import time
import cv2

flows, calls = {}, []

def flow(frame, following):
    if frame.shape not in flows:
        grey = [cv2.cvtColor(image, cv2.COLOR_RGB2GRAY) for image in (frame, following)]
        flows[frame.shape] = cv2.DISOpticalFlow.create().calc(*grey, None)
    return flows[frame.shape]

def sleep(frame, following):
    start = time.perf_counter()
    time.sleep(0.1)
    result = flow(frame, following)
    calls.append((start, time.perf_counter()))
    return result
"""


def write_video(path: str | Path, frames: Iterable[np.ndarray], size: tuple[int, int]) -> None:
    """Write RGB `frames` as H.264 of this width and height."""
    with av.open(str(path), "w") as container:
        options = {"crf": "21", "preset": "veryfast"}
        stream = container.add_stream("libx264", 30, options, width=size[0], height=size[1])
        for frame in frames:
            large = cv2.resize(frame, size, interpolation=cv2.INTER_CUBIC)
            container.mux(stream.encode(av.VideoFrame.from_ndarray(large, "rgb24")))
        container.mux(stream.encode())


def read_pairs(size: tuple[int, int]) -> Iterator[tuple[np.ndarray, np.ndarray]]:
    capture = cv2.VideoCapture(VIDEO, cv2.CAP_FFMPEG, [cv2.CAP_PROP_N_THREADS, 1])
    frames = (frame for _, frame in iter(capture.read, None))
    count = int(capture.get(cv2.CAP_PROP_FRAME_COUNT))
    return pairwise(shrink(frame, size) for frame in islice(frames, count))


def run_plain_flow(engine: Callable) -> None:
    for number, pair in enumerate(read_pairs((960, 540))):
        cv2.imwrite(f"out/{number}.jpg", cv2.resize(render_flow(engine(*pair)), HD))


def run_plain_pack(engine: Callable) -> None:
    size = (384, 384)
    with open("out/store", "wb") as store:
        for first, second in read_pairs((960, 540)):
            flow = engine(first, second)
            image = render_flow(shrink(flow, size))
            store.writelines([shrink(first, size), image, compress_flow(flow, size, 64)])


def run_plain_store() -> None:
    dis = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM)
    size = (456, 256)
    with open("out/flow", "wb") as store, av.open("out/frames.mp4", "w") as container:
        options = {"crf": "18", "preset": "veryfast", "threads": "1"}
        stream = container.add_stream("libx264", 30, options, width=size[0], height=size[1])
        for pair in read_pairs((512, 288)):
            flow = dis.calc(*(cv2.cvtColor(frame, cv2.COLOR_BGR2GRAY) for frame in pair), None)
            store.write(compress_flow(flow, size, 2))
            container.mux(stream.encode(av.VideoFrame.from_ndarray(shrink(pair[0], size), "bgr24")))
        container.mux(stream.encode())


def write_store(is_given: bool) -> None:
    video = {"img": vp.read_frames(VIDEO)}
    engine = {} if is_given else {"engine": "dis", "max_side": 512}
    if is_given:
        video["flow"] = vp.optical_flow(VIDEO, "dis", max_side=512)
    options = {"size": "short:256", "compression": "video", "manifest": False, "quiet": True}
    vp.write_store("out/clips.zarr", {"demo": video}, **options, **engine)


def run_anew(job: Callable[[], object], thread_seconds: list[float]) -> None:
    """Run `job` with an empty folder `out`, and append the CPU time of this thread."""
    shutil.rmtree("out", ignore_errors=True)
    os.mkdir("out")
    start = time.thread_time()
    job()
    thread_seconds.append(time.thread_time() - start)


def print_costs(engine: Callable, length: int, rounds: int) -> None:
    options = {"engine": "engine.py", "max_side": 960, "quiet": True}
    jobs = {
        "flow": (
            partial(vp.commands.flow, VIDEO, out="out/flow", **options),
            partial(run_plain_flow, engine),
        ),
        "pack": (
            partial(vp.commands.pack, VIDEO, out="out/clips.zarr", flow="both", **options),
            partial(run_plain_pack, engine),
        ),
        "given": (partial(write_store, is_given=True), run_plain_store),
        "computed": (partial(write_store, is_given=False), run_plain_store),
    }
    print("| CPU ms a frame | calling thread | all threads | plain script | ratio |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for name, (job, plain_job) in jobs.items():
        thread_seconds: list[float] = []
        variants = {
            "ours": partial(run_anew, job, thread_seconds),
            "plain": partial(run_anew, plain_job, []),
        }
        ours, plain = measure_variants(variants, rounds, clock=time.process_time).values()
        seconds = (statistics.median(thread_seconds[1:]), ours, plain)
        cells = " | ".join(f"{1000 * value / length:.0f}" for value in seconds)
        print(f"| {name} | {cells} | {ours / plain:.2f} |", flush=True)


def print_pauses(frames: Path) -> None:
    for number in range(4):
        shutil.copytree(frames, f"copies/{number}/RGB")
    vp.commands.flow("copies", engine="engine.py:sleep", quiet=True)
    calls = own_code.import_file(Path("engine.py").resolve()).calls
    pauses = [1000 * (second[0] - first[1]) for first, second in pairwise(calls)]
    print(
        f"\npauses between pairs: median {statistics.median(pauses):.1f} ms, mean "
        f"{statistics.mean(pauses):.1f} ms, longest {max(pauses):.0f} ms"
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("frames", type=Path)
    parser.add_argument("--length", type=int, default=72, help="frames of the video")
    parser.add_argument("--rounds", type=int, default=3, help="measured rounds, after a warm-up")
    chosen = parser.parse_args()
    frames = chosen.frames.resolve()
    allocator.reuse_memory()  # as the command line does
    cv2.setNumThreads(1)
    print(
        f"{platform.machine()}, {len(os.sched_getaffinity(0))} cores, load "
        f"{os.getloadavg()[0]:.1f}, OpenCV {cv2.__version__} with one thread\n"
    )
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        images = list(vp.read_frames(frames))
        write_video(VIDEO, islice(cycle(images + images[-2:0:-1]), chosen.length), HD)
        Path("engine.py").write_text(ENGINE)
        engine = own_code.import_file(Path("engine.py").resolve()).flow
        print_costs(engine, chosen.length, chosen.rounds)
        print_pauses(frames)


if __name__ == "__main__":
    main()
