"""Plain scripts for the jobs that need no torch, as a user would write them. See commands.py.

They check nothing, record nothing, and cannot resume.
"""

import hashlib
import json
import os
import shutil
import zlib
from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path

import cv2
import numpy as np

SIZE = (384, 384)
FLOW_STEPS = 64
"""Steps per pixel of the stored flow vectors."""


def read_video(path: str | Path) -> Iterator[np.ndarray]:
    capture = cv2.VideoCapture(str(path), cv2.CAP_FFMPEG, [cv2.CAP_PROP_N_THREADS, 1])
    while (frame := capture.read()[1]) is not None:
        yield frame


def read_images(folder: Path, flags: int = cv2.IMREAD_COLOR) -> Iterator[np.ndarray]:
    return (cv2.imread(file, flags) for file in list_images(folder))


def list_images(folder: Path) -> list[Path]:
    return sorted(file for file in folder.iterdir() if file.suffix in (".jpg", ".png"))


def list_videos(*datasets: str) -> list[Path]:
    return [folder.parent for name in datasets for folder in Path("datasets", name).glob("*/RGB")]


def write_images(folder: Path, images: Iterable[np.ndarray], suffix: str) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for number, image in enumerate(images):
        cv2.imwrite(folder / f"{number:05}{suffix}", image)


def shrink(image: np.ndarray, size: tuple[int, int] = SIZE) -> np.ndarray:
    return cv2.resize(image, size, interpolation=cv2.INTER_AREA)


def render_flow(flow: np.ndarray) -> np.ndarray:
    length, angle = cv2.cartToPolar(*cv2.split(flow), angleInDegrees=True)
    hue = cv2.convertScaleAbs(angle, alpha=0.5)
    saturation = cv2.convertScaleAbs(length, alpha=255 / float(length.max()))
    return cv2.cvtColor(cv2.merge([hue, saturation, np.full_like(hue, 255)]), cv2.COLOR_HSV2BGR)


def compress_flow(flow: np.ndarray, size: tuple[int, int], steps: int) -> bytes:
    from numcodecs import Zstd

    factors = (steps * size[0] / flow.shape[1], steps * size[1] / flow.shape[0], 0, 0)
    quantised = np.rint(cv2.multiply(shrink(flow, size), factors)).astype(np.int16)
    return Zstd(1).encode(np.ascontiguousarray(quantised.transpose(2, 0, 1)))


def add_flow(frames: Iterable[np.ndarray]) -> Iterator[tuple[np.ndarray, np.ndarray]]:
    """Yield each frame with its flow. That of the last frame leads backward."""
    dis = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM)
    greys = ((frame, cv2.cvtColor(frame, cv2.COLOR_BGR2GRAY)) for frame in frames)
    for (frame, grey), following in pairwise(greys):
        yield frame, dis.calc(grey, following[1], None)
    yield following[0], dis.calc(following[1], grey, None)


def import_videos(folder: str) -> None:
    for file in Path(folder).glob("*.mp4"):
        video = Path("plain/imported", file.stem)
        write_images(video / "RGB", read_video(file), ".jpg")
        shutil.copytree(Path("masks", file.stem), video / "GT")


def stat_files(*folders: str) -> None:
    """Look at the time of each file, as `make` would to find that nothing has changed."""
    print(max(file.stat().st_mtime for name in folders for file in Path(name).rglob("*")))


def compute_flow(*datasets: str) -> None:
    for video in list_videos(*datasets):
        images = (render_flow(flow) for _, flow in add_flow(read_images(video / "RGB")))
        write_images(Path("plain/flow", video.name), images, ".jpg")


def write_manifest() -> None:
    files = Path("datasets").glob("*/*/*/*")
    Path("plain/manifest.txt").write_text("".join(f"{f} {f.stat().st_size}\n" for f in files))


def pack_videos(folder: str) -> None:
    for file in Path(folder).glob("*.mp4"):
        out = Path("plain/store", file.stem)
        out.mkdir(parents=True, exist_ok=True)
        frames, flow_images = [], []
        with open(out / "vectors", "wb") as vectors:
            for frame, flow in add_flow(read_video(file)):
                frames.append(shrink(frame))
                flow_images.append(render_flow(shrink(flow)))
                vectors.write(compress_flow(flow, SIZE, FLOW_STEPS))
        masks = read_images(Path("masks", file.stem), cv2.IMREAD_GRAYSCALE)
        np.save(out / "img.npy", frames)
        np.save(out / "flow.npy", flow_images)
        np.save(out / "gt.npy", [shrink(mask) > 127 for mask in masks])


def pack_dataset(dataset: str) -> None:
    Path("plain/packed").mkdir(exist_ok=True)
    for video in list_videos(dataset):
        for kind in ("RGB", "FLOW", "GT"):
            images = read_images(video / kind, cv2.IMREAD_UNCHANGED)
            np.save(f"plain/packed/{video.name}_{kind}.npy", list(map(shrink, images)))


def write_arrays(folder: str) -> None:
    import zarr

    group = zarr.open_group("plain/arrays.zarr", mode="w")
    for file in Path(folder).glob("*.mp4"):
        frames = np.stack([shrink(frame) for frame in read_video(file)])
        group.create_array(file.stem, data=frames, compressors=None, chunks=frames.shape)


def check_store(*sources: str) -> None:
    for file in filter(Path.is_file, Path("plain/store").rglob("*")):
        zlib.crc32(file.read_bytes())
    for file in filter(Path.is_file, (f for name in sources for f in Path(name).rglob("*"))):
        hashlib.sha256(file.read_bytes())


def unpack_store() -> None:
    for file in Path("plain/store").glob("*/*.npy"):
        images = np.load(file)
        images = images * np.uint8(255) if images.dtype == bool else images
        write_images(Path("plain/unpacked", file.parent.name, file.stem), images, ".png")


def export_dataset(dataset: str) -> None:
    for video in list_videos(dataset):
        for kind in ("RGB", "GT"):
            folder = Path("plain/export", video.name, kind)
            folder.mkdir(parents=True)
            for file in list_images(video / kind):
                os.link(file.resolve(), folder / file.name)


def measure_frames(dataset: str) -> None:
    rows = []
    for video in list_videos(dataset):
        frames = (shrink(frame, (176, 99)) for frame in read_images(video / "RGB"))
        masks = read_images(video / "GT", cv2.IMREAD_GRAYSCALE)
        for (frame, flow), mask in zip(add_flow(frames), masks, strict=True):
            sharpness = cv2.Laplacian(frame, cv2.CV_32F).var()
            rows.append([np.abs(flow).mean(), frame.mean(), sharpness, mask.mean()])
    np.savetxt("plain/stats.csv", rows)


def find_boundary(mask: np.ndarray) -> np.ndarray:
    return mask - cv2.erode(mask, None)


def score_map(saliency: np.ndarray, truth: np.ndarray) -> list[float]:
    """Return J, boundary F, MAE and the largest F-measure."""
    predicted, true = (saliency > 127).view(np.uint8), (truth > 127).view(np.uint8)
    j = np.count_nonzero(predicted & true) / max(1, np.count_nonzero(predicted | true))
    side = 2 * int(np.ceil(0.008 * np.hypot(*truth.shape))) + 1
    disk = cv2.getStructuringElement(cv2.MORPH_ELLIPSE, (side, side))
    edges = (find_boundary(predicted), find_boundary(true))
    precision, recall = (
        np.count_nonzero(edge & cv2.dilate(other, disk)) / max(1, np.count_nonzero(edge))
        for edge, other in (edges, edges[::-1])
    )
    hits, positives = (
        cv2.calcHist([saliency], [0], mask, [256], [0, 256]).ravel()[::-1].cumsum()
        for mask in (true, None)
    )
    max_f = (1.3 * hits / (0.3 * hits[-1] + positives + 1e-9)).max()
    f = 2 * precision * recall / (precision + recall + 1e-9)
    return [j, f, cv2.absdiff(saliency, truth).mean() / 255, float(max_f)]


def evaluate_maps(maps: str, dataset: str) -> None:
    scores = {}
    for video in list_videos(dataset):
        folders = (Path(maps, video.name), video / "GT")
        pairs = zip(*(read_images(f, cv2.IMREAD_GRAYSCALE) for f in folders), strict=True)
        scores[video.name] = np.mean([score_map(*pair) for pair in pairs], 0).tolist()
    Path("plain/scores.json").write_text(json.dumps(scores))


def draw_examples(maps: str, dataset: str) -> None:
    """Write a sheet with some frames of each video, their masks and their saliency maps."""
    for video in list_videos(dataset):
        folders = (video / "RGB", video / "GT", Path(maps, video.name))
        rows = [
            cv2.hconcat([shrink(cv2.imread(file), (256, 144)) for file in list_images(f)[::6]])
            for f in folders
        ]
        cv2.imwrite(f"plain/{video.name}.jpg", cv2.vconcat(rows))
