"""Other ways to load training batches, for benchmarks/stream.py.

The functions in `FILES` read image files. `PEERS` are other storage libraries: one function writes
the frames to a folder, as uint8 arrays at training size, another one reads them. To be fair,
images are channels-last views here too, so no variant needs additional copies.
"""

import importlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from PIL import Image

from vsodpipe.stream.batching.buffers import Buffers

MEAN = (0.485, 0.456, 0.406)
STD = (0.229, 0.224, 0.225)
KEYS = ("img", "flow", "gt")
Batch = dict[str, torch.Tensor]
Places = list[tuple[int, ...]]
"""Frame numbers of each sample in a batch, counted over all videos."""
Read = Callable[[Places], Batch]


def convert_to_tensors(arrays: dict[str, Any], uint8: bool) -> Batch:
    """Convert arrays (n, H, W, 3) and (n, H, W) to tensors, as training code does."""
    img, flow = (torch.from_numpy(arrays[key]).permute(0, 3, 1, 2) for key in ("img", "flow"))
    gt = torch.from_numpy(arrays["gt"])[:, None]
    if uint8:
        return {"img": img, "flow": flow, "gt": gt}
    mean, std = (torch.tensor(values).view(3, 1, 1) for values in (MEAN, STD))
    return {"img": (img.float() / 255 - mean) / std, "flow": flow.float() / 255, "gt": gt.float()}


def list_frame_numbers(places: Places) -> list[int]:
    return [number for sample in places for number in sample]


def make_pil_reader(files: list[dict[str, str]], size: int, uint8: bool) -> Read:
    """Read image files like published code, with PIL and torchvision's transforms."""
    from torchvision import transforms as tv

    shape = (size, size)
    to_img = tv.Compose([tv.Resize(shape), tv.ToTensor(), tv.Normalize(MEAN, STD)])
    to_flow = tv.Compose([tv.Resize(shape), tv.ToTensor()])
    to_gt = tv.Compose([tv.Resize(shape, tv.InterpolationMode.NEAREST), tv.ToTensor()])
    to_bytes = tv.Compose([tv.Resize(shape), tv.PILToTensor()])
    gt_bytes = tv.Compose([tv.Resize(shape, tv.InterpolationMode.NEAREST), tv.PILToTensor()])

    def read(places: Places) -> Batch:
        rows: dict[str, list[torch.Tensor]] = {key: [] for key in KEYS}
        for number in list_frame_numbers(places):
            paths = files[number]
            img = Image.open(paths["img"]).convert("RGB")
            flow = Image.open(paths["flow"]).convert("RGB")
            gt = Image.open(paths["gt"]).convert("L")
            rows["img"].append((to_bytes if uint8 else to_img)(img))
            rows["flow"].append((to_bytes if uint8 else to_flow)(flow))
            rows["gt"].append((gt_bytes(gt) > 128).byte() if uint8 else to_gt(gt))
        return {key: torch.stack(value) for key, value in rows.items()}

    return read


def make_cv2_reader(files: list[dict[str, str]], size: int, uint8: bool) -> Read:
    """Read image files with OpenCV."""

    def read(places: Places) -> Batch:
        rows: dict[str, list[Any]] = {key: [] for key in KEYS}
        for number in list_frame_numbers(places):
            for key, out in rows.items():
                mode = cv2.IMREAD_GRAYSCALE if key == "gt" else cv2.IMREAD_COLOR_RGB
                how = cv2.INTER_NEAREST if key == "gt" else cv2.INTER_LINEAR
                image = cv2.imread(files[number][key], mode)
                out.append(cv2.resize(image, (size, size), None, 0, 0, how))
        arrays = {key: np.stack(value) for key, value in rows.items()}
        return convert_to_tensors({**arrays, "gt": (arrays["gt"] > 128).view(np.uint8)}, uint8)

    return read


FILES = {"files, PIL": make_pil_reader, "files, OpenCV": make_cv2_reader}


def make_array_reader(arrays: dict[str, Any], uint8: bool, buffers: Buffers | None = None) -> Read:
    """Copy frames from arrays to a new batch, or to reused memory from `buffers`."""

    def read(places: Places) -> Batch:
        rows = list_frame_numbers(places)
        found = {}
        for key, array in arrays.items():
            shape = (len(rows), *array.shape[1:])
            out = buffers.allocate(shape, np.uint8) if buffers else np.empty(shape, np.uint8)
            for slot, row in enumerate(rows):
                out[slot] = array[row]
            found[key] = out
        return convert_to_tensors(found, uint8)

    return read


def write_npy(arrays: dict[str, Any], folder: Path) -> None:
    for key, array in arrays.items():
        np.save(folder / f"{key}.npy", array)


def make_memmap_reader(folder: Path, uint8: bool, again: bool = False) -> Read:
    """Read memory-mapped .npy files; `again` reuses the memory of batches, as vsodpipe does."""
    maps = {key: np.load(folder / f"{key}.npy", mmap_mode="r") for key in KEYS}
    for array in maps.values():
        array.max()  # loads its pages
    return make_array_reader(maps, uint8, Buffers() if again else None)


def write_h5(arrays: dict[str, Any], folder: Path) -> None:
    h5py = importlib.import_module("h5py")
    with h5py.File(folder / "a.h5", "w") as file:
        for key, array in arrays.items():
            file.create_dataset(key, data=array, chunks=(1, *array.shape[1:]))


def make_h5_reader(folder: Path, uint8: bool) -> Read:
    """Read HDF5 with one uncompressed frame per chunk."""
    file = importlib.import_module("h5py").File(folder / "a.h5", "r")
    return make_array_reader({key: file[key] for key in KEYS}, uint8)


def get_sample(arrays: dict[str, Any], number: int) -> dict[str, Any]:
    return {key: np.ascontiguousarray(array[number]) for key, array in arrays.items()}


def make_row_reader(row: Callable[[int], dict[str, Any]], uint8: bool) -> Read:
    """Read batches from a dataset that returns single frames."""

    def read(places: Places) -> Batch:
        rows = [row(number) for number in list_frame_numbers(places)]
        return convert_to_tensors(
            {k: np.stack([np.asarray(r[k]) for r in rows]) for k in KEYS}, uint8
        )

    return read


def write_mds(arrays: dict[str, Any], folder: Path) -> None:
    streaming = importlib.import_module("streaming")
    with streaming.MDSWriter(out=str(folder), columns=dict.fromkeys(arrays, "ndarray")) as out:
        for number in range(len(arrays["img"])):
            out.write(get_sample(arrays, number))


def make_mosaic_reader(folder: Path, uint8: bool) -> Read:
    """Read MDS shards with MosaicML Streaming, in random order."""
    data = importlib.import_module("streaming").LocalDataset(str(folder))
    return make_row_reader(data.__getitem__, uint8)


def write_litdata(arrays: dict[str, Any], folder: Path) -> None:
    importlib.import_module("litdata").optimize(
        partial(get_sample, arrays),
        list(range(len(arrays["img"]))),
        output_dir=str(folder),
        chunk_bytes="64MB",
        num_workers=1,
    )


def make_litdata_reader(folder: Path, uint8: bool) -> Read:
    """Read chunks with LitData, in random order."""
    data = importlib.import_module("litdata").StreamingDataset(str(folder))
    return make_row_reader(data.__getitem__, uint8)


def write_tar(arrays: dict[str, Any], folder: Path) -> None:
    wds = importlib.import_module("webdataset")
    with wds.ShardWriter(f"{folder}/%03d.tar", maxcount=128, verbose=0) as out:
        for number in range(len(arrays["img"])):
            frame = {f"{key}.npy": value for key, value in get_sample(arrays, number).items()}
            out.write({"__key__": f"{number:06d}", **frame})


def make_webdataset_reader(folder: Path, uint8: bool) -> Read:
    """Read tar files with WebDataset, which always reads sequentially."""
    wds = importlib.import_module("webdataset")
    urls = sorted(map(str, folder.glob("*.tar")))
    rows = iter(wds.WebDataset(urls, shardshuffle=False).decode().repeat())

    def row(_: int) -> dict[str, Any]:
        found = next(rows)
        return {key: found[f"{key}.npy"] for key in KEYS}

    return make_row_reader(row, uint8)


PEERS: dict[str, tuple[Callable[[dict[str, Any], Path], None], Callable[[Path, bool], Read]]] = {
    "memory map": (write_npy, make_memmap_reader),
    "memory map, memory reused": (write_npy, partial(make_memmap_reader, again=True)),
    "h5py": (write_h5, make_h5_reader),
    "MosaicML Streaming": (write_mds, make_mosaic_reader),
    "LitData": (write_litdata, make_litdata_reader),
    "WebDataset": (write_tar, make_webdataset_reader),
}
