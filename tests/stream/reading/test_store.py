"""Samples of a store, compared with its arrays: flow vectors, and still images in a mixture."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch

from helpers.manifests import build_manifests
from helpers.stills import as_stills
from helpers.stores import add_vectors, open_reader, pack_train
from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError
from vsodpipe.flows import job as flow_job
from vsodpipe.manifest.saving import write_manifest
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models.recipe import Augment, Data, Stage
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.stream import loader
from vsodpipe.stream.reading.store_reader import StoreReader
from vsodpipe.stream.sampling.anchor_table import Visit
from vsodpipe.stream.transforms import augmentation, clip_tensors
from vsodpipe.train import step

Size = tuple[int, int]
STAGE = Stage(
    name="t",
    network=None,
    data=Data(datasets=("TINY_train",), size=(32, 40), clip=1, sample="frame", source="store"),
    batch=1,
)


COLOURED = Augment(crop=8, flip=0.5, rotate=10, brightness=(0.5, 1.5), sharpness=(0.0, 3.0))


@pytest.mark.slow
@pytest.mark.parametrize("augment", [Augment(flip=0.5), COLOURED])
@pytest.mark.parametrize("size", [(32, 40), (24, 36)], ids=["fits", "is resized"])
@pytest.mark.parametrize("flow", ["picture", "vectors"])
def test_a_batch_equals_the_separate_steps(
    with_flow: Path, tmp_path: Path, quiet: Reporter, augment: Augment, size: Size, flow: str
) -> None:
    """Whole batches are read and changed in place, with the same result as single samples."""
    add_vectors(with_flow)
    made = build_manifests([], with_flow, tmp_path / "m", quiet)["tiny"]
    source = read_manifest(write_manifest(made, tmp_path / "m", with_flow)[0])
    pack_train(source, with_flow / "TINY_train.zarr", flow="both")
    reader = open_reader(source, "TINY_train", "store")
    data = replace(
        STAGE.data, size=size, clip=2, sample="clip", references=3, flow=flow, uint8=True
    )
    stage = replace(STAGE, data=data, augment=augment, batch=6)
    found = loader.Clips([reader], stage)
    flips = 0
    for items in found.batches(0, 0):
        batch = found.batch(items)
        for number, item in enumerate(items):
            pick = found._table.pick_frames(Visit(item[2], (stage.seed, *item[:2])))
            frames, *references = (
                reader.load_clip(pick.video, part, keys, flow)
                for part, keys in (
                    (pick.frames, ("img", "flow", "gt")),
                    *(((frame,), ("img", "flow")) for frame in pick.references),
                )
            )
            changes = [clip_tensors.sample_change(augment, pick.rng()) for _ in range(4)]
            flips += sum(change.flip for change in changes)
            frames, *references = (
                clip_tensors.resize(
                    augmentation.augment(part, change, (48, 64), enlarge_to=size), size
                )
                for part, change in zip((frames, *references), changes, strict=True)
            )
            for key, value in frames.items():
                assert torch.equal(batch[key][number], value), key
            for key in ("img", "flow"):
                value = torch.cat([part[key] for part in references])
                assert torch.equal(batch[f"ref_{key}"][number], value), key
    assert flips > 3


def test_frames_are_flipped_in_place() -> None:
    rng = np.random.default_rng(0)
    for width in (1, 2, 17, 64, 131):
        for shape in ((2, 5, width, 3), (2, 5, width, 1)):
            images = rng.integers(0, 256, shape, np.uint8)
            want = images[:, :, ::-1].copy()
            clip_tensors.flip_in_place(images)
            np.testing.assert_array_equal(images, want)
        vectors = rng.normal(size=(3, 2, 5, width)).astype(np.float32)
        want = vectors[..., ::-1] * np.array([-1, 1], np.float32)[:, None, None]
        clip_tensors.flip_in_place(vectors)
        np.testing.assert_array_equal(vectors, want)


@pytest.mark.slow
def test_a_missing_tail_is_extrapolated(with_flow: Path, tmp_path: Path, quiet: Reporter) -> None:
    options = flow_job.FlowOptions(formats=("raw",), tail="none")
    dataset = catalogue.find("TINY_train", with_flow)
    flow_job.compute_dataset_flow(dataset, flows.create("dis", preset="ultrafast"), options, quiet)
    made = build_manifests([], with_flow, tmp_path / "m", quiet)["tiny"]
    source = read_manifest(write_manifest(made, tmp_path / "m", with_flow)[0])
    pack_train(source, with_flow / "TINY_train.zarr", flow="raw")
    reader = open_reader(source, "TINY_train", "store")
    data = replace(STAGE.data, flow="vectors")
    for augment in (Augment(), Augment(flip=1.0)):
        found = loader.Clips([reader], replace(STAGE, data=data, augment=augment))
        before, last = found.sample((0, 0, 3)), found.sample((0, 0, 4))
        assert before["flow"].shape == (2, 32, 40) and last["flow"].equal(before["flow"])
        assert before["flow_valid"] and not last["flow_valid"]


def test_memory_is_kept_for_whole_batches_only(source: Source) -> None:
    """There may be thousands of other sizes in stores of native size."""
    pack_train(source, Path(source.root) / "TINY_train.zarr")
    reader = open_reader(source, "TINY_train", "store")
    for size in ((32, 40), (24, 36), (40, 32)):
        stage = replace(STAGE, data=replace(STAGE.data, size=size, uint8=True))
        found = loader.Clips([reader], stage)
        for number in range(1, 6):
            kept = found.batch([(0, 0, n) for n in range(number)])
            del kept
        shapes = {
            shape[:1] + shape[2:4]
            for shape, _ in found._reader._builders[
                "samples", True, False
            ]._buffers._arrays_by_shape
        }
        assert shapes == {(number, *size) for number in range(1, 6)}, (
            "expected memory for whole batches only"
        )


def test_a_clip_stays_in_its_video_and_may_lack_masks(source: Source, tmp_path: Path) -> None:
    target = Path(source.root) / "TINY_train.zarr"
    videos = []
    for video in (split := source.split("TINY_train")).videos:
        frames = tuple(replace(frame, gt=None) for frame in video.frames)
        videos.append(video.model_copy(update={"frames": frames}))
    bare = split.model_copy(update={"videos": tuple(videos)})
    pack_train(source, target, split=bare)
    reader = StoreReader(Store(str(target)))
    assert "gt" not in reader.store.arrays
    assert not reader.load_clip(0, [0, 4], ("img", "gt"), soft=True)["gt"].any()
    for video, frame in ((0, 5), (1, -1)):
        with pytest.raises(IndexError, match="has [45] frames"):
            reader.load_clip(video, [frame], ("img",))
    reader.store.read_arrays([0], {})


def test_files_have_no_flow_vectors(source: Source) -> None:
    reader = open_reader(source, "TINY_train", "files")
    with pytest.raises(DataError, match="TINY_train: flow vectors need a store"):
        reader.load_clip(0, [0], ("img", "flow"), "vectors")


@pytest.mark.parametrize("zero_flow", [False, True])
@pytest.mark.parametrize("kind", ["files", "store"])
def test_still_images_in_a_mixture_have_no_motion(
    source: Source, kind: str, zero_flow: bool
) -> None:
    """Their normalised flow is 0, as published, even if there are white images of zero flow."""
    bare = source.split("TINY_train")
    still = as_stills(bare, zero_flow=zero_flow).model_copy(update={"dataset": "STILL_train"})
    both = source.manifest.model_copy(update={"datasets": (*source.manifest.datasets, still)})
    mixed = replace(source, manifest=both)
    if kind == "store":
        for split in (bare, still):
            pack_train(source, Path(source.root) / f"{split.dataset}.zarr", split=split)
    opened = [open_reader(mixed, name, kind) for name in ("TINY_train", "STILL_train")]
    data = replace(STAGE.data, source=kind, without_flow="zero")
    data = replace(data, mean=(0.4, 0.5, 0.6), normalise_flow=True)
    batch = loader.Clips(opened, replace(STAGE, data=data)).batch([(0, 0, 2), (0, 1, 9 + 2)])
    assert [key[0] for key in batch["key"]] == ["TINY_train", "STILL_train"]
    assert torch.equal(batch["img"][0], batch["img"][1])
    assert batch["flow"][0].any() and not batch["flow"][1].any()
    for sampled in (data, replace(data, sample="clip", clip=2, references=3)):
        floats, as_bytes = (
            loader.Clips(opened, replace(STAGE, data=replace(sampled, uint8=uint8))).batch(
                [(0, 0, 2), (0, 1, 9 + 2)]
            )
            for uint8 in (False, True)
        )
        assert as_bytes["flow"].dtype == torch.uint8
        converted = step.move_to_device(as_bytes, torch.device("cpu"), "dbsnet", sampled)
        for key in floats.keys() & {"img", "flow", "ref_flow"}:
            assert torch.equal(converted[key], floats[key])


@pytest.mark.slow
def test_vectors_need_no_pictures(data_root: Path, tmp_path: Path, quiet: Reporter) -> None:
    add_vectors(data_root)
    made = build_manifests([], data_root, tmp_path / "m", quiet)["tiny"]
    source = read_manifest(write_manifest(made, tmp_path / "m", data_root)[0])
    assert source.split("TINY_train").flow is None
    pack_train(source, data_root / "TINY_train.zarr", flow="raw")
    assert open_reader(source, "TINY_train", "store").holds("flow")
