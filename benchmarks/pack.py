"""Packing: against a bare loop, on two workers, with many tiny videos, and from arrays.

    python benchmarks/pack.py speed 'clips/*.mp4' [--engine raft_small --weights FILE]
    python benchmarks/pack.py workers 'clips/*.mp4'
    python benchmarks/pack.py videos 2000 20000
    python benchmarks/pack.py requests 200
    python benchmarks/pack.py against OTHER/bin/python 'clips/*.mp4' datasets/DAVIS_test 1000
    python benchmarks/pack.py segments DAVIS/JPEGImages/480p/bear
    python benchmarks/pack.py hdr DAVIS/JPEGImages/480p/bear
    python benchmarks/pack.py arrays DAVIS/JPEGImages/480p/b*
    python benchmarks/pack.py chunks DAVIS/JPEGImages/480p/b*
    python benchmarks/pack.py iterators DAVIS/JPEGImages/480p/bear 300 3000

Each variant is a whole process, its start included. `against` compares this installation with
another, on video files, on a dataset's files and on so many tiny videos. `requests` needs moto, and
talks to its own S3 server on loopback.

`segments` plays the frames of a folder back and forth for an hour of H.264 at 25 frames a second.
It packs ten segments of five seconds with DIS, beside ten files that have only these frames.

`hdr` enlarges the frames of a folder to 1080p, and packs them at 384x384 with each kind of tags.

`arrays` needs mosaicml-streaming. It times `write_store` and `MDSWriter` within this process, from
frames and masks in memory until all files are synced to the disk. `chunks` times `write_store` from
zarr and HDF5 arrays with their default chunks, beside one reading of these arrays.

`iterators` enlarges the frames of a folder to 720p, and gives `write_store` so many of them from an
iterator and from a lazy reader: without flow, with given flow and with DIS. It needs Linux.
"""

import argparse
import io
import logging
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor, wait
from contextlib import chdir, suppress
from functools import partial
from itertools import product
from pathlib import Path

import av
import cv2
import h5py
import numpy as np
import zarr
from PIL import Image

import vsodpipe as vp
from vsodpipe.io.sync import sync_tree
from vsodpipe.store.reader import Store

BARE_LOOP = """
import glob, sys, av, cv2
from vsodpipe import flows
cv2.setNumThreads(1)
pattern, name, *weights = sys.argv[1:]
engine = flows.create(name, **({"weights": weights[0]} if weights else {}))
def decode(file):
    with av.open(file) as container:
        for frame in container.decode(video=0):
            image = frame.to_ndarray(format="rgb24")
            cv2.resize(image, (384, 384), interpolation=cv2.INTER_AREA)
            yield image
for file in glob.glob(pattern):
    for flow in engine.clip(decode(file)):
        cv2.resize(flow, (384, 384), interpolation=cv2.INTER_AREA)
"""
"""Decodes, computes flow and resizes; it keeps nothing."""
PACK = [sys.executable, "-m", "vsodpipe", "pack", "--quiet"]
ONE_THREAD = {"OMP_NUM_THREADS": "1", "OPENCV_FOR_THREADS_NUM": "1"}
KEEP_MEMORY = {"MALLOC_TRIM_THRESHOLD_": str(2**31 - 1), "MALLOC_MMAP_MAX_": "0"}
"""The command sets glibc's allocator like this. Without it, the bare loop would be slower."""


def measure_process(words: list[str], folder: Path) -> tuple[float, float, float]:
    """Run a command in `folder`; return seconds, CPU seconds and its largest process in MB."""
    started = time.perf_counter()
    process = subprocess.Popen(words, cwd=folder, env={**os.environ, **ONE_THREAD, **KEEP_MEMORY})
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    assert process.returncode == 0, words
    return time.perf_counter() - started, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1e3


def compare_variants(variants: dict[str, list[str]], rounds: int, column: int) -> None:
    """Print the median of a column of `measure_process` for each variant, which take turns."""
    figures: dict[str, list[float]] = {name: [] for name in variants}
    for _ in range(rounds):
        for name, words in variants.items():
            with tempfile.TemporaryDirectory() as folder:
                figures[name].append(measure_process(words, Path(folder))[column])
    medians = {name: statistics.median(values) for name, values in figures.items()}
    first = next(iter(medians.values()))
    for name, median in medians.items():
        print(f"{name:12} {median:7.1f} {'CPU s' if column else 's'}  x {median / first:.2f}")


def compare_segments(frames: Path, rounds: int) -> None:
    """Print the CPU time and the memory for ten segments of an hour, and for ten such files."""
    rate, group, starts = 25, 250, [360 * n + 100 + n for n in range(10)]
    files = sorted(frames.glob("*.jpg"))[:26]
    files += files[-2:0:-1]  # 50 frames that end where they begin

    def encode(file: Path, numbers: range) -> None:
        with av.open(str(file), "w") as container:
            stream = container.add_stream("libx264", rate, {"g": str(group), "preset": "veryfast"})
            stream.codec_context.height, stream.codec_context.width = cv2.imread(
                str(files[0])
            ).shape[:2]
            for number in numbers:
                image = cv2.imread(str(files[number % len(files)]))
                container.mux(stream.encode(av.VideoFrame.from_ndarray(image, "bgr24")))
            container.mux(stream.encode())

    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for start in starts:
            encode(folder / f"part{start}.mp4", range(rate * start, rate * (start + 5)))
        encode(folder / "group.mp4", range(group))
        with av.open(str(folder / "hour.mp4"), "w") as hour:
            for repeat in range(3600 * rate // group):
                with av.open(str(folder / "group.mp4")) as source:
                    if not repeat:
                        stream = hour.add_stream_from_template(source.streams.video[0])
                    for packet in (packet for packet in source.demux() if packet.size):
                        shift = round(repeat * group / rate / packet.time_base)
                        packet.pts, packet.dts = packet.pts + shift, packet.dts + shift
                        packet.stream = stream
                        hour.mux(packet)
        rows = (f"hour.mp4,{start},{start + 5}\n" for start in starts)
        (folder / "parts.csv").write_text("video,start,end\n" + "".join(rows))
        print(f"the recording has {(folder / 'hour.mp4').stat().st_size / 1e6:.0f} MB")
        variants = {"files": ["part*.mp4"], "segments": ["hour.mp4", "--segments", "parts.csv"]}
        for _ in range(rounds):
            for title, words in variants.items():
                command = [*PACK, *words, "--engine", "dis", "--out", "s.zarr"]
                seconds, cpu_seconds, megabytes = measure_process(command, folder)
                shutil.rmtree(folder / "s.zarr")
                print(f"{title:9} {seconds:6.1f} s {cpu_seconds:6.1f} CPU s {megabytes:5.0f} MB")


def compare_hdr(frames: Path, rounds: int) -> None:
    """Print the CPU time of `pack` for the same 10-bit pixels, with and without HDR tags."""
    tags = {"SDR": (1, 1, 1), "HLG": (9, 9, 18), "HDR10": (9, 9, 16)}
    images = [cv2.resize(cv2.imread(str(f)), (1920, 1080)) for f in sorted(frames.glob("*.jpg"))]
    with tempfile.TemporaryDirectory() as folder:
        for name, (matrix, primaries, transfer) in tags.items():
            with av.open(f"{folder}/{name}.mp4", "w") as container:
                stream = container.add_stream("libx264", 30, {"preset": "ultrafast"})
                context = stream.codec_context
                context.height, context.width, context.pix_fmt = 1080, 1920, "yuv420p10le"
                context.colorspace, context.color_primaries = matrix, primaries
                context.color_trc = transfer
                for image in images:
                    container.mux(stream.encode(av.VideoFrame.from_ndarray(image, "bgr24")))
                container.mux(stream.encode())
        for engine in ([], ["--engine", "dis"]):
            print(f"{len(images)} frames, {' '.join(engine) or 'without flow'}")
            variants = {n: [*PACK, f"{folder}/{n}.mp4", *engine, "--out", "s.zarr"] for n in tags}
            compare_variants(variants, rounds, column=1)


def write_tiny_videos(folder: Path, count: int) -> None:
    """Write `count` copies of a video of four frames at 64x48."""
    folder.mkdir()
    with av.open(str(folder / "0.mp4"), "w") as container:
        stream = container.add_stream("libx264", rate=24)
        stream.codec_context.height = 48
        stream.codec_context.width = 64
        texture = np.random.default_rng(0).integers(0, 255, (48, 64, 3), np.uint8)
        for shift in range(4):
            frame = av.VideoFrame.from_ndarray(np.roll(texture, shift, 1), "rgb24")
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    for number in range(1, count):
        shutil.copy(folder / "0.mp4", folder / f"{number}.mp4")


def pack_tiny_videos(pattern: str, out: str) -> list[str]:
    """Return the command that packs tiny videos."""
    return [
        *PACK,
        pattern,
        "--engine",
        "dis",
        "--preset",
        "ultrafast",
        "--size",
        "32",
        "--out",
        out,
    ]


def measure_videos(counts: list[int]) -> None:
    """Print time and memory of packing many videos in one process, and of running it again."""
    for count in counts:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            write_tiny_videos(folder / "clips", count)
            words = pack_tiny_videos("clips/*.mp4", "s.zarr")
            (_, first, memory), (_, again, _) = (measure_process(words, folder) for _ in range(2))
            print(f"{count} videos: {first:.1f} CPU s, {memory:.0f} MB; again {again:.1f} CPU s")


def compare_installations(python: str, pattern: str, dataset: str, count: str, rounds: int) -> None:
    """Print CPU time and memory of three jobs with another `python` and with this one, in turns."""
    data, name = os.path.split(os.path.abspath(dataset))
    with tempfile.TemporaryDirectory() as tiny:
        write_tiny_videos(Path(tiny, "clips"), int(count))
        jobs = {
            "video files": [*PACK, os.path.abspath(pattern), "--engine", "dis", "--out", "s.zarr"],
            "dataset": [*PACK, name, "--data", data, "--out", "s.zarr"],
            "tiny videos": pack_tiny_videos(f"{tiny}/clips/*.mp4", "s.zarr"),
        }
        for title, words in jobs.items():
            figures = []
            for interpreter in (python, sys.executable) * rounds:
                with tempfile.TemporaryDirectory() as folder:
                    figures.append(measure_process([interpreter, *words[1:]], Path(folder))[1:])
            other, own = np.median(figures[::2], axis=0), np.median(figures[1::2], axis=0)
            print(
                f"{title:12} {other[0]:.2f} -> {own[0]:.2f} CPU s (x {own[0] / other[0]:.2f}), "
                f"{other[1]:.0f} -> {own[1]:.0f} MB (x {own[1] / other[1]:.2f})"
            )


def count_requests(count: int) -> None:
    """Print the requests to S3 for packing tiny videos, by where they go and by method."""
    import s3fs
    from moto.server import ThreadedMotoServer

    server = ThreadedMotoServer("127.0.0.1", port=0, verbose=False)
    server.start()
    os.environ |= {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.get_host_and_port()[1]}",
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_DEFAULT_REGION": "us-east-1",
    }
    requests: Counter[str] = Counter()

    class Count(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if match := re.search(r"(GET|HEAD|PUT|POST|DELETE) (\S+)", record.getMessage()):
                requests[f"{match[1]} {'videos' if '/raw/' in match[2] else 'other'}"] += 1

    with tempfile.TemporaryDirectory() as name:
        write_tiny_videos(Path(name, "raw"), count)
        log = logging.getLogger("werkzeug")
        log.setLevel(logging.ERROR)
        s3fs.S3FileSystem().mkdir("bucket")
        s3fs.S3FileSystem().put(f"{name}/raw", "bucket/raw", recursive=True)
        log.handlers = [Count()]
        log.propagate = False
        log.setLevel(logging.INFO)
        measure_process(pack_tiny_videos("s3://bucket/raw/*.mp4", "s3://bucket/s.zarr"), Path(name))
    server.stop()
    print(f"{count} videos: {dict(requests)}, {requests.total() / count:.2f} a video")


Videos = dict[str, dict[str, np.ndarray]]


def read_davis_arrays(folders: list[str]) -> Videos:
    """Return the frames and masks of some folders of frames of DAVIS-2016."""
    videos = {}
    for folder in map(Path, folders):
        masks = Path(str(folder.absolute()).replace("JPEGImages", "Annotations"))
        videos[folder.name] = {
            "img": np.stack([Image.open(file) for file in sorted(folder.glob("*.jpg"))]),
            "gt": np.stack([Image.open(f).convert("L") for f in sorted(masks.glob("*.png"))]) > 0,
        }
    return videos


def write_mosaic(out: str, videos: Videos, *, as_jpeg: bool, as_png: bool) -> None:
    """Write with MosaicML. Its JPEG is encoded by Pillow, here with the settings of our stores."""
    from streaming import MDSWriter

    columns = {"img": "bytes" if as_jpeg else "ndarray", "gt": "png" if as_png else "ndarray"}
    with MDSWriter(out=out, columns=columns) as writer:
        for video in videos.values():
            for image, mask in zip(video["img"], video["gt"].view(np.uint8), strict=True):
                if as_jpeg:
                    buffer = io.BytesIO()
                    Image.fromarray(image).save(buffer, "JPEG", quality=95, subsampling="4:4:4")
                    image = buffer.getvalue()
                writer.write({"img": image, "gt": Image.fromarray(mask) if as_png else mask})
    sync_tree(Path(out))


def compare_writers(folders: list[str], rounds: int) -> None:
    """Print the median speed of each writer. They take turns, after one round for the imports."""
    videos = read_davis_arrays(folders)
    frames = sum(len(video["img"]) for video in videos.values())
    write_store = partial(vp.write_store, size="native", quiet=True)
    writers = {
        "MDSWriter, raw": partial(write_mosaic, as_jpeg=False, as_png=False),
        "write_store, raw": partial(write_store, compression="raw"),
        "MDSWriter, JPEG, raw masks": partial(write_mosaic, as_jpeg=True, as_png=False),
        "MDSWriter, JPEG, PNG masks": partial(write_mosaic, as_jpeg=True, as_png=True),
        "write_store, JPEG": partial(write_store, compression="jpeg"),
    }
    figures: dict[str, list[tuple[float, float, int]]] = {name: [] for name in writers}
    for _ in range(1 + rounds):
        for name, write in writers.items():
            with tempfile.TemporaryDirectory() as folder, chdir(folder):
                os.sync()  # the files that the previous writer has left to delete
                started, cpu_started = time.perf_counter(), time.process_time()
                write("out.zarr", videos)
                times = time.perf_counter() - started, time.process_time() - cpu_started
                size = sum(file.stat().st_size for file in Path("out.zarr").rglob("*"))
                figures[name].append((*times, size))
    print(f"{frames} frames")
    for name, values in figures.items():
        seconds, cpu_seconds, size = np.median(values[1:], axis=0) / frames
        print(
            f"{name:28} {1 / seconds:5.0f} frames/s, {1e3 * cpu_seconds:.1f} CPU ms and "
            f"{size / 1e3:.0f} kB a frame"
        )


def compare_chunked_sources(folders: list[str], rounds: int) -> None:
    """Print the median CPU time of reading each source once, and of writing a store from it."""
    videos = read_davis_arrays(folders)
    with tempfile.TemporaryDirectory() as folder, chdir(folder), h5py.File("in.h5", "w") as file:
        group = zarr.open_group("in.zarr")
        for name, video in videos.items():
            for key, frames in video.items():
                group.create_array(f"{name}/{key}", data=frames)
                file.create_dataset(f"{name}/{key}", data=frames, compression="gzip")
        sources = {"memory": videos, "zarr": group, "HDF5, gzip": file}
        figures: dict[str, list[tuple[float, float]]] = {title: [] for title in sources}
        fingerprints = set()
        for _ in range(1 + rounds):
            for title, source in sources.items():
                started = time.process_time()
                for name, video in videos.items():
                    for key in video:
                        source[name][key][:]
                middle = time.process_time()
                vp.write_store("out.zarr", source, size="native", quiet=True)
                figures[title].append((middle - started, time.process_time() - middle))
                fingerprints.add(Store("out.zarr").fingerprint)
                shutil.rmtree("out.zarr")
    assert len(fingerprints) == 1, "the sources gave different stores"
    _, from_memory = np.median(figures.pop("memory")[1:], axis=0)
    print(f"{sum(len(v['img']) for v in videos.values())} frames; from memory {from_memory:.2f} s")
    for title, values in figures.items():
        reading, writing = np.median(values[1:], axis=0)
        print(
            f"{title:10} one reading {reading:.2f} s, write_store {writing:.2f} s: as from memory, "
            f"plus {(writing - from_memory) / reading:.2f} readings"
        )


def measure_disk() -> int:
    """Return the bytes of the files below the working folder, and of open files without a name."""
    sizes = {}
    with suppress(OSError):
        for path in (*Path().rglob("*"), *Path("/proc/self/fd").iterdir()):
            with suppress(OSError):
                status = path.stat()
                if path.is_file() and not (path.is_absolute() and status.st_nlink):
                    sizes[status.st_ino] = status.st_size
    return sum(sizes.values())


class RepeatedFrames:
    """A lazy reader that plays some frames back and forth."""

    def __init__(self, frames: list[np.ndarray], count: int) -> None:
        self.frames, self.count = frames + frames[-2:0:-1], count

    def __len__(self) -> int:
        return self.count

    def __getitem__(self, index: int) -> np.ndarray:
        return self.frames[range(self.count)[index] % len(self.frames)].copy()


def write_repeated(folder: str, count: int, flow: str, is_lazy: bool) -> tuple[float, ...]:
    """In a new process, return the CPU seconds, and the MB of store, most disk and most memory."""
    files = sorted(Path(folder).glob("*.jpg"))[:8]
    frames = [cv2.resize(np.asarray(Image.open(file)), (1280, 720)) for file in files]
    readers = {"img": RepeatedFrames(frames, count)}
    if flow == "given":
        readers["flow"] = RepeatedFrames(list(vp.optical_flow(frames[:4], "dis")), count)
    video = {key: reader if is_lazy else iter(reader) for key, reader in readers.items()}
    options = {"engine": "dis", "preset": "ultrafast"} if flow == "dis" else {}
    write = partial(vp.write_store, size="short:360", compression="jpeg", quiet=True, **options)
    with tempfile.TemporaryDirectory() as work, chdir(work), ThreadPoolExecutor(1) as pool:
        started, disk = time.process_time() - time.thread_time(), 0
        writing = pool.submit(write, "s.zarr", {"walk": video})
        while not wait([writing], 0.05).done:
            disk = max(disk, measure_disk())
        seconds = time.process_time() - time.thread_time() - started
        memory = int(re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[0])
        return seconds, writing.result()["bytes"] / 1e6, disk / 1e6, memory / 1e3


def compare_iterators(folder: str, counts: list[str], rounds: int) -> None:
    """Print disk space, memory and CPU time of iterators, the last beside that of lazy readers."""
    with ProcessPoolExecutor(1, max_tasks_per_child=1) as pool:
        for count, flow in product(map(int, counts), ("none", "given", "dis")):
            write = partial(write_repeated, folder, count, flow)
            figures = [list(pool.map(write, (False, True))) for _ in range(rounds)]
            (seconds, store, disk, memory), (lazy_seconds, *_) = np.median(figures, axis=0)
            print(
                f"{count:5} frames, flow {flow:5}: store {store:.0f} MB, disk {disk:.0f} MB, "
                f"memory {memory:.0f} MB, {seconds:.1f} CPU s, {seconds / lazy_seconds:.2f} x lazy",
                flush=True,
            )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "what",
        choices=(
            "speed",
            "workers",
            "videos",
            "requests",
            "against",
            "arrays",
            "chunks",
            "iterators",
            "segments",
            "hdr",
        ),
    )
    parser.add_argument("values", nargs="+", help="a quoted glob, numbers of videos, or folders")
    parser.add_argument("--engine", default="dis")
    parser.add_argument("--weights")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if options.what == "segments":
        return compare_segments(Path(options.values[0]), options.rounds)
    if options.what == "hdr":
        return compare_hdr(Path(options.values[0]), options.rounds)
    if options.what == "arrays":
        return compare_writers(options.values, options.rounds)
    if options.what == "chunks":
        return compare_chunked_sources(options.values, options.rounds)
    if options.what == "iterators":
        return compare_iterators(options.values[0], options.values[1:], options.rounds)
    if options.what == "videos":
        return measure_videos(list(map(int, options.values)))
    if options.what == "against":
        return compare_installations(*options.values[:4], rounds=options.rounds)
    if options.what == "requests":
        return count_requests(int(options.values[0]))
    pattern = os.path.abspath(options.values[0])
    weights = [os.path.abspath(options.weights)] if options.weights else []
    pack = [*PACK, pattern, "--engine", options.engine, "--out", "s.zarr"]
    pack += ["--weights", *weights] if weights else []
    if options.what == "speed":
        bare = [sys.executable, "-c", BARE_LOOP, pattern, options.engine, *weights]
        return compare_variants({"bare loop": bare, "pack": pack}, options.rounds, column=1)
    # A core for each worker: left alone, the threads of a single worker spread over both.
    cores = [str(core) for core in sorted(os.sched_getaffinity(0))]
    variants = {
        f"local:{n}": ["taskset", "-c", ",".join(cores[:n]), *pack, "--cluster", f"local:{n}"]
        for n in (2, 1)
    }
    return compare_variants(variants, options.rounds, column=0)


if __name__ == "__main__":
    main()
