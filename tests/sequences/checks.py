"""Comparing flow files, samples, network inputs, saliency maps and metrics with the reference."""

import json
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

import cv2
import numpy as np
import zarr
from PIL import Image

from sequences import footage, probe, reference
from sequences import reference_metrics as metrics
from sequences.model import require
from sequences.reference import Frame
from vsodpipe.io import remote

Arrays = dict[str, np.ndarray]
Place = tuple[str, str, int]
"""Dataset, video and number of a frame."""

SPARSE_MAPS = ("object_ids", "ignore", "edge", "height")
MAX_ERRORS = {"img": 2, "depth": 2, "flow": 6, "vectors": 0.03, "backward_vectors": 0.03}
MAX_ERRORS["height"] = 0.5
"""What rounding may change, in grey levels or pixels. Masks have to be equal."""
MAX_LOSSY_ERRORS = {"img": 25, "depth": 2, "flow": 35, "vectors": 0.6, "backward_vectors": 0.6}
"""What lossy compression may change in the mean of 3x3 pixels. A wrong bar code changes more."""
MAX_METRIC_ERRORS = {"weighted_f": 0.01, "mean_f": 1e-3, "mean_e": 1e-3}
"""For the metrics that depend on how ties are broken; all others agree to 1e-6."""


@dataclass(frozen=True)
class Expected:
    """The frames that a dataset has to give."""

    videos: dict[str, list[Frame]]
    lossy: frozenset[str] = frozenset()
    """The arrays that have been compressed with losses."""
    knows_ends: bool = True
    """False for files of a selection that cannot tell whether flow goes on after a shot."""

    def apply(self, step) -> Expected:
        """Return the dataset with `step(frames)` in place of the frames of each video."""
        return replace(self, videos={name: step(frames) for name, frames in self.videos.items()})

    def compress(self, *keys: str) -> Expected:
        """Return the dataset with more lossy arrays."""
        return replace(self, lossy=self.lossy | set(keys))


@dataclass(frozen=True)
class Sampling:
    """How samples are made of frames."""

    inputs: dict[str, str]
    """Key of a sample -> array of the reference."""
    kind: str = "frames"
    length: int = 1
    step: int = 1
    gap: int = 1
    references: int = 0
    is_flipped: bool = False
    mean: tuple[float, ...] = (0, 0, 0)
    std: tuple[float, ...] = (1, 1, 1)


def parse_number(name: str) -> int:
    """Return the number in the name of a frame."""
    return int(name.rpartition("_")[2])


def compare_array(place: object, key: str, actual: np.ndarray, expected: np.ndarray, lossy) -> None:
    """Raise Fault unless two arrays (H, W, C) are equal, up to rounding and compression."""
    shapes = f"{place}: {key} is {actual.shape}, not {expected.shape}"
    require(actual.shape == expected.shape, "other size", shapes)
    difference = (actual - expected).astype(np.float32)
    if key in lossy and key in ("img", "flow"):  # colours may have half the resolution
        difference = cv2.cvtColor(difference, cv2.COLOR_RGB2GRAY)
    error = np.abs(cv2.blur(difference, (3, 3)) if key in lossy else difference).max()
    limit = (MAX_LOSSY_ERRORS if key in lossy else MAX_ERRORS).get(key, 0)
    require(error <= limit, f"other {key}", f"{place} differs by {error:.3g}")


# Flow files


def read_flow_file(file: Path, form: str) -> np.ndarray:
    """Return flow of a `--format`, or an occlusion mask, as (H, W, C)."""
    if form == "flo":
        width, height = np.fromfile(file, "<i4", 2, offset=4)
        return np.fromfile(file, "<f4", offset=12).reshape(height, width, 2)
    if form == "kitti":
        return (cv2.imread(str(file), cv2.IMREAD_UNCHANGED)[..., [2, 1]] - 2.0**15) / 64
    pixels = np.atleast_3d(np.asarray(Image.open(file), np.float32))
    return pixels / 255 if form == "occlusion" else pixels


def check_flow_files(pattern: Path, form: str, key: str, frames: list[Frame]) -> None:
    """Compare the array `key` of a video with the files of a glob, or the zarr group there."""
    if form == "vectors":
        array = zarr.open_array(pattern.with_name("flow.zarr") / "flow", mode="r")
        found = list(array[:].transpose(0, 2, 3, 1) / 64)
    else:
        files = sorted(file for file in Path().glob(str(pattern)) if file.suffix != ".json")
        numbers = [parse_number(file.stem) for file in files]
        require(numbers == [f.number for f in frames], "other flow files", f"{pattern}: {numbers}")
        found = [read_flow_file(file, form) for file in files]
    lossy = {"flow"} if form == "jpg" else set()
    for frame, actual in zip(frames, found, strict=True):
        compare_array((str(pattern), frame.number), key, actual, frame.arrays[key], lossy)


# Stores


def check_store_format(path: str, compression: str, stored_flow: str) -> None:
    """Raise Fault unless a store has this compression, and only the forms of flow asked for."""
    if compression == "hdf5":
        require(Path(path).read_bytes().startswith(b"\x89HDF"), "other format", str(path))
        return
    attributes = json.loads(remote.read_file(f"{path}/zarr.json"))["attributes"]
    require(attributes["compression"] == compression, "other compression", str(path))
    forms = {"images": {"flow_picture"}, "vectors": {"flow"}, "both": {"flow", "flow_picture"}}
    found = forms["both"].intersection(attributes["arrays"])
    require(found == forms[stored_flow], "other flow", f"{path} has {found}")


# Samples


def convert_sample(sample: Mapping, sampling: Sampling) -> Arrays:
    """Return the tensors of a sample as (T, H, W, C), in the ranges of the reference."""
    arrays = {}
    for key, tensor in sample.items():
        name = sampling.inputs.get(key.removeprefix("ref_"))
        if name is None:
            continue
        array = np.moveaxis(np.asarray(tensor).reshape(-1, *tensor.shape[-3:]), 1, -1)
        if name in ("img", "flow"):
            array = array * sampling.std + sampling.mean
        array = array * 255 if name in ("img", "flow", "depth") else array
        arrays[key] = reference.flip_array(name, array) if sampling.is_flipped else array
    return arrays


def identify_frames(images: np.ndarray, frames: list[Frame]) -> list[int]:
    """Return for each image the position of the frame that it resembles most."""
    candidates = np.stack([frame.arrays["img"] for frame in frames])
    require(images.shape[1:] == candidates.shape[1:], "other size", f"images are {images.shape}")
    return [int(((candidates - image) ** 2).sum((1, 2, 3)).argmin()) for image in images]


def check_clip(
    place: object, sample: Arrays, shot: list[Frame], clip: list[int], sampling: Sampling, lossy
) -> None:
    """Compare a sample with the frames of a shot at the positions `clip`."""
    positions = [min(position, len(shot) - 1) for position in clip]
    step = positions[1] - positions[0] if len(clip) > 1 else 1
    shot = reference.correct_ends(shot, sampling.gap)
    for key, name in sampling.inputs.items():
        for actual, position in zip(sample[key], positions, strict=True):
            arrays = shot[position].arrays
            if name in reference.VECTORS and step > 1:
                expected = reference.compose_flow(shot, position, step, sampling.gap, name)
                # at the edges of objects, composing multiplies the errors of rounding
                actual, expected = (cv2.blur(array, (3, 3)) / 3 for array in (actual, expected))
            else:
                expected = arrays.get(name, 0 * arrays["img"][..., :1])
            compare_array((place, f"frame {shot[position].number}"), name, actual, expected, lossy)


def check_valid(place: object, valid: Iterable, shot: list[Frame], clip: list[int]) -> None:
    """Raise Fault unless just the frames count that have a mask, and are not repeats."""
    expected = [position < len(shot) and "gt" in shot[position].arrays for position in clip]
    actual = np.atleast_1d(np.asarray(valid)).tolist()
    require(actual == expected, "other valid frames", f"{place}: {actual}, not {expected}")


def check_flags(
    place: object, sample: Mapping, shot: list[Frame], clip: list[int], sampling: Sampling
) -> None:
    """Raise Fault unless each `has_KEY` of a sample tells the frames that have this array."""
    for key in (f"has_{name}" for name in sampling.inputs if name in SPARSE_MAPS):
        expected = [key[4:] in shot[min(position, len(shot) - 1)].arrays for position in clip]
        actual = np.atleast_1d(np.asarray(sample[key])).tolist()
        require(actual == expected, f"other {key}", f"{place}: {actual}, not {expected}")


def check_flow_valid(
    place: object,
    sample: Mapping,
    shot: list[Frame],
    clip: list[int],
    sampling: Sampling,
    knows_ends,
) -> None:
    """Raise Fault unless the flags of the flow tell the frames whose flow is measured."""
    names = sampling.inputs.values()
    is_composed = "vectors" in names and len(clip) > 1 and clip[1] < len(shot)
    step = clip[1] - clip[0] if is_composed else 1
    keys = {"flow_valid": "vectors"}
    keys |= {"flow_backward_valid": "backward_vectors"} if "backward_vectors" in names else {}
    for flag, key in keys.items():
        actual = np.atleast_1d(np.asarray(sample[flag])).tolist()
        expected = [reference.is_measured(shot, n, step, sampling.gap, key) for n in clip]
        for index, position in enumerate(clip):
            target = position + sampling.gap
            if not knows_ends and (target >= len(shot) or shot[target].shot != shot[position].shot):
                expected[index] &= actual[index]
        require(actual == expected, f"other {flag}", f"{place}: {actual}, not {expected}")


def check_times(place: object, times: Iterable, shot: list[Frame], clip: list[int]) -> None:
    """Raise Fault unless the frames have the seconds at which their recording shows them."""
    expected = [shot[min(position, len(shot) - 1)].number / footage.FPS for position in clip]
    actual = np.atleast_1d(np.asarray(times)).tolist()
    require(actual == expected, "other times", f"{place}: {actual}, not {expected}")


def list_anchors(frames: list[Frame]) -> list[tuple[list[Frame], int]]:
    """Return the shot and the position of each frame that has a mask."""
    shots = reference.split_into_shots(frames)
    return [(shot, n) for shot in shots for n, frame in enumerate(shot) if "gt" in frame.arrays]


def check_dataset(dataset, expected: Expected, sampling: Sampling) -> None:
    """Compare all samples of a VideoDataset with the reference."""
    samples: dict[str, list] = {}
    for sample in dataset.__getitems__(range(len(dataset))):
        samples.setdefault(sample["video"].partition("/")[2], []).append(sample)
    wanted = {name: list_anchors(frames) for name, frames in expected.videos.items()}
    counts, actual = ({name: len(own) for name, own in d.items()} for d in (wanted, samples))
    require(actual == counts, "other samples", f"{dataset!r} has {actual}, not {counts}")
    for name, anchors in wanted.items():
        for sample, (shot, anchor) in zip(samples[name], anchors, strict=True):
            clip = reference.select_clip(len(shot), anchor, sampling.length, sampling.step)
            place = (sample["video"], sample["frame"])
            require(parse_number(sample["frame"]) == shot[clip[0]].number, "other name", f"{place}")
            check_clip(
                place, convert_sample(sample, sampling), shot, clip, sampling, expected.lossy
            )
            check_valid(place, sample["valid"], shot, clip)
            check_flags(place, sample, shot, clip, sampling)
            has_images = "vectors" not in sampling.inputs.values()
            step = clip[1] - clip[0] if len(clip) > 1 else sampling.gap
            if has_images and sampling.step > 1 and step != sampling.gap:
                require(not sample["flow_valid"].any(), "other flow_valid", f"{place}")
            else:
                check_flow_valid(place, sample, shot, clip, sampling, expected.knows_ends)
            if "time" in dataset.keys:
                check_times(place, sample["time"], shot, clip)


def split_batches(batches: list[dict]) -> list[dict]:
    """Return the samples of all batches."""
    return [
        {
            key: value[index]
            for key, value in batch.items()
            if key not in ("annotated", "probabilities")
        }
        for batch in batches
        for index in range(len(batch["img"]))
    ]


def list_training_samples(
    datasets: Mapping[str, Expected], sampling: Sampling
) -> dict[Place, tuple[list[Frame], list[list[int]]]]:
    """Return the shot of each sample of an epoch, and the clips of which it has to be one."""
    samples = {}
    for dataset, expected in datasets.items():
        for video, frames in expected.videos.items():
            for shot, anchor in list_anchors(frames):
                clips = reference.list_training_clips(shot, anchor, sampling.length, sampling.step)
                if sampling.kind != "groups":
                    samples[dataset, video, shot[anchor].number] = shot, clips
                    continue
                for group in reference.split_into_groups(len(shot), sampling.length):
                    if anchor in group:
                        clip = reference.select_clip(len(shot), group[0], sampling.length, 1)
                        samples[dataset, video, shot[group[0]].number] = shot, [clip]
    return samples


def check_training(
    batches: list[dict],
    datasets: Mapping[str, Expected],
    weights: Mapping[str, int],
    sampling: Sampling,
    stages: int,
) -> int:
    """Compare the batches of all stages, of one epoch each; return how many there have to be."""
    wanted = list_training_samples(datasets, sampling)
    epoch = Counter({place: weights.get(place[0], 1) for place in wanted})
    steps = max(1, epoch.total() // probe.BATCH_SIZE)
    require(len(batches) == stages * steps, "other steps", f"{len(batches)}, not {stages * steps}")
    for stage in range(stages):
        remaining = epoch.copy()
        for sample in split_batches(batches[stage * steps :][:steps]):
            dataset, video, frame = sample["key"]
            place = dataset, video, parse_number(frame)
            remaining[place] -= 1
            require(remaining[place] >= 0, "other samples", f"{place} comes too often")
            _check_training_sample(place, sample, *wanted[place], sampling, datasets[dataset])
    return stages * steps


def _check_training_sample(place, sample, shot, clips, sampling: Sampling, expected) -> None:
    lossy = expected.lossy
    has_time_axis = sample["img"].ndim == 4
    require(has_time_axis == (sampling.length > 1), "other axes", f"{place}: {sample['img'].shape}")
    arrays = convert_sample(sample, sampling)
    positions = identify_frames(arrays["img"], shot)
    fitting = [clip for clip in clips if [min(n, len(shot) - 1) for n in clip] == positions]
    require(fitting, "other frames", f"{place} has the frames {positions}, not one of {clips}")
    check_clip(place, arrays, shot, fitting[0], sampling, lossy)
    check_valid(place, sample["valid"], shot, fitting[0])
    check_flags(place, sample, shot, fitting[0], sampling)
    check_flow_valid(place, sample, shot, fitting[0], sampling, expected.knows_ends)
    if sampling.references:
        require(len(arrays["ref_img"]) == sampling.references, "other references", f"{place}")
        positions = identify_frames(arrays["ref_img"], shot)
        shot = reference.correct_ends(shot, sampling.gap)
        _check_references(place, arrays, [shot[n] for n in positions], sampling, lossy)
    for prefix in ("", "ref_"):
        if (features := sample.get(f"{prefix}features")) is not None:
            img = np.asarray(sample[f"{prefix}img"])
            cells = img.reshape(*features.shape[:-1], probe.POOLING, -1, probe.POOLING)
            error = np.abs(cells.mean((-1, -3)) - np.asarray(features)).max()
            require(error < 0.005, "other features", f"{place} differs by {error:.3g}")


def _check_references(
    place, arrays: Arrays, frames: list[Frame], sampling: Sampling, lossy
) -> None:
    for key in ("img", "flow"):
        name = sampling.inputs[key]
        for actual, frame in zip(arrays[f"ref_{key}"], frames, strict=True):
            compare_array((place, "reference"), name, actual, frame.arrays[name], lossy)


# Inference and evaluation


@dataclass(frozen=True)
class Inference:
    """How a network is run, and how its logits become saliency maps."""

    bias: float
    length: int
    steps: tuple[str, ...] = ("sigmoid", "resize")
    is_aligned: bool = False
    keeps_first: bool = False


def predict_maps(
    video: str,
    batches: list[dict],
    frames: list[Frame],
    size: tuple[int, int],
    sampling: Sampling,
    inference: Inference,
    dataset: Expected,
) -> list[np.ndarray]:
    """Return the saliency maps in 0..255 that a video has to get.

    They are computed from the inputs in `batches`, which are first compared with the reference.
    """
    lossy, knows_ends = dataset.lossy, dataset.knows_ends
    samples = [(sample, convert_sample(sample, sampling)) for sample in split_batches(batches)]
    maps: list[list[np.ndarray]] = [[] for _ in frames]
    for group in reference.split_into_groups(len(frames), inference.length):
        place = video, [frames[position].number for position in group]
        sample, arrays = _find_sample(place, samples, [frames[n] for n in group], sampling)
        check_clip(place, arrays, frames, list(group), sampling, lossy)
        check_flow_valid(place, sample, frames, list(group), sampling, knows_ends)
        if sampling.references:
            positions = reference.select_test_references(len(frames), sampling.references)
            corrected = reference.correct_ends(frames, sampling.gap)
            _check_references(place, arrays, [corrected[n] for n in positions], sampling, lossy)
        inputs = {
            key: np.moveaxis(np.asarray(tensor).reshape(-1, *tensor.shape[-3:]), 1, -1)
            for key, tensor in sample.items()
            if not key.endswith("_valid")
        }
        for index, position in enumerate(group):
            logits = reference.compute_logits(inputs, index, inference.bias)
            saliency = reference.convert_to_map(logits, inference.steps, size, inference.is_aligned)
            maps[position].append(255 * saliency)
    return [own[0] if inference.keeps_first else np.mean(own, axis=0) for own in maps]


def _find_sample(place, samples: list, frames: list[Frame], sampling: Sampling) -> tuple:
    """Return the sample whose images resemble `frames` most."""
    images = np.stack([frame.arrays["img"] for frame in frames])
    fitting = [pair for pair in samples if pair[1]["img"].shape == images.shape]
    require(fitting, "other size", f"{place}: the network got no images of {images.shape}")
    return min(fitting, key=lambda pair: ((pair[1]["img"] - images) ** 2).sum())


def check_maps(
    folder: Path, frames: list[Frame], expected: list[np.ndarray]
) -> dict[Path, np.ndarray]:
    """Compare the saliency maps in the folder of a video with the `expected` ones; return them."""
    maps = {file: np.asarray(Image.open(file)) for file in sorted(folder.glob("*.png"))}
    numbers = [parse_number(file.stem) for file in maps]
    require(numbers == [frame.number for frame in frames], "other maps", f"{folder} has {numbers}")
    for (file, actual), wanted in zip(maps.items(), expected, strict=True):
        require(actual.shape == wanted.shape, "other size", f"{file} is {actual.shape}")
        error = np.abs(actual - wanted).max()
        require(error < 0.52, "other saliency", f"{file} differs by {error:.3g}")
    return maps


def check_scores(scores: Mapping, frames: Mapping[str, list[tuple]], protocol: str) -> None:
    """Compare what `eval` says of a dataset with the metrics of each video's (map, mask) pairs."""
    rows = {
        video: [metrics.measure_frame(saliency, gt, protocol) for saliency, gt in pairs]
        for video, pairs in frames.items()
        if pairs
    }
    require(scores["videos"].keys() == rows.keys(), "other videos", f"{[*scores['videos']]}")
    count = sum(map(len, rows.values()))
    expected = {
        video: metrics.average_video(own) | {"frames": len(own)} for video, own in rows.items()
    }
    expected["total"] = metrics.average_dataset(rows, protocol) | {"frames": count}
    for name, row in expected.items():
        actual = scores["total"] if name == "total" else scores["videos"][name]
        for key, value in metrics.summarise_curves(row).items():
            is_equal = abs(actual[key] - value) < MAX_METRIC_ERRORS.get(key, 1e-6)
            require(is_equal, f"other {key}", f"{name} has {actual[key]}, not {value}")


def check_object_scores(scores: Mapping, expected: Mapping[str, metrics.Metrics]) -> None:
    """Compare what `eval` says of each object, and of all together, with their metrics."""
    require(scores["objects"].keys() == expected.keys(), "other objects", f"{[*scores['objects']]}")
    for name, row in {**expected, "total": metrics.average([*expected.values()])}.items():
        actual = scores["total"] if name == "total" else scores["objects"][name]
        for key, value in row.items():
            is_equal = abs(actual[key] - value) < 1e-6
            require(is_equal, f"other {key}", f"{name} has {actual[key]}, not {value}")
