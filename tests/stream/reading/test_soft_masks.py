"""Masks in training: binary, or grey as in the published code of IANet, SMCF and DPA."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from numpy.typing import NDArray
from PIL import Image

from helpers import write_video
from helpers.manifests import build_manifests
from helpers.stores import open_reader
from vsodpipe import models
from vsodpipe.manifest.saving import write_manifest
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models.recipe import Augment, Data, Stage
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream import loader
from vsodpipe.stream.transforms import augmentation, clip_tensors

SOFT = Data(datasets=("TINY_train",), inputs=("img",), size=(32, 40), masks="soft")
STAGE = Stage(name="t", network=None, data=SOFT, batch=5)


@pytest.fixture
def grey(tmp_path: Path) -> Source:
    """A manifest of a video of 48x64 pixels whose masks have grey edges, like those of DUTS."""
    root = tmp_path / "grey"
    write_video(root / "TINY_train" / "ball", 1, 5)
    for file in (root / "TINY_train" / "ball" / "GT").iterdir():
        mask = Image.open(file)
        mask.resize((16, 12), Image.Resampling.BILINEAR).resize((64, 48)).save(file)
        assert len(np.unique(np.asarray(Image.open(file)))) > 10
    return source_of(root, tmp_path)


def source_of(root: Path, out: Path) -> Source:
    made = build_manifests([], root, out, Reporter(quiet=True))["tiny"]
    return read_manifest(write_manifest(made, out, root)[0])


def taken(source: Source, stage: Stage) -> loader.Sample:
    """Return the first batch, its samples in the order of their frames."""
    reader = open_reader(source, "TINY_train", stage.data.source)
    batch = next(loader.loader(loader.Clips([reader], stage), 0, 0, 0))
    order = np.argsort([key[2] for key in batch["key"]])
    return {k: v[order] if torch.is_tensor(v) else v for k, v in batch.items()}


def by_pillow(source: Source, folder: str, mode: str, size: tuple[int, int]) -> NDArray[np.uint8]:
    """Return the files of a folder, resized like in the published loaders, (frames, H, W[, 3])."""
    files = sorted(Path(source.root, "TINY_train", "ball", folder).iterdir())
    images = [Image.open(f).convert(mode).resize(size[::-1], Image.Resampling.BILINEAR)
                for f in files]  # fmt: skip
    return np.stack([np.asarray(image) for image in images])


@pytest.mark.parametrize("size", [(32, 40), (24, 96), (48, 64)])
def test_soft_masks_and_frames_are_what_pillow_makes(grey: Source, size: tuple[int, int]) -> None:
    """Equal within one grey level, for smaller, larger and native sizes, also through uint8."""
    stage = replace(STAGE, data=replace(SOFT, size=size))
    batch = taken(grey, stage)
    gt = by_pillow(grey, "GT", "L", size).astype(int)
    img = by_pillow(grey, "RGB", "RGB", size).astype(int).transpose(0, 3, 1, 2)
    assert np.abs(batch["gt"][:, 0, 0].numpy() * 255 - gt).max() < 1.01
    assert np.abs(batch["img"][:, 0].numpy() * 255 - img).max() < 1.01
    assert ((gt > 0) & (gt < 255)).mean() > 0.02 and batch["gt"].max() == 1
    small = taken(grey, replace(stage, data=replace(stage.data, uint8=True)))
    assert small["gt"].dtype == torch.uint8
    tensors = {"gt": small["gt"], "img": small["img"]}
    assert torch.equal(clip_tensors.to_float(tensors, stage.data)["gt"], batch["gt"])
    hard = taken(grey, replace(stage, data=replace(stage.data, masks="binary")))
    assert hard["gt"].unique().tolist() == [0, 1]


def test_soft_masks_turn_and_flip_with_the_frame(grey: Source) -> None:
    plain = taken(grey, STAGE)
    flipped = taken(grey, replace(STAGE, augment=Augment(flip=1.0)))
    assert torch.equal(flipped["gt"], plain["gt"].flip(-1))
    mask = torch.zeros(1, 1, 40, 40, dtype=torch.uint8)
    mask[..., 10:30, 10:30] = 255
    clip = {"img": mask.expand(1, 3, -1, -1), "gt": mask}
    turn = Augment(rotate=15, rotate_probability=1)
    for soft, levels in ((True, 10), (False, 2)):
        rng = np.random.default_rng(1)
        gt = augmentation.augment(clip, clip_tensors.sample_change(turn, rng), (40, 40), soft=soft)[
            "gt"
        ]
        assert gt.unique().numel() >= levels and (levels > 2 or gt.unique().numel() == 2)


def test_binary_masks_of_a_store_become_soft_by_resizing(one_store: Path, tmp_path: Path) -> None:
    source = source_of(one_store, tmp_path)
    stage = replace(STAGE, data=replace(SOFT, source="store"))
    assert taken(source, stage)["gt"].unique().tolist() == [0, 1]
    resized = taken(source, replace(stage, data=replace(stage.data, size=(20, 30))))
    assert resized["gt"].unique().numel() > 5, "resizing gave no grey levels"


def test_the_recipes_take_masks_as_the_published_code_does() -> None:
    for name in set(models.names()) - {"objects", "motion"}:  # these are our own
        soft = ("ianet", "smcf", "dpa", "dpa_pretrain")
        wanted = "soft" if name in soft else "binary"
        published = [s for s in models.stages(name).values() if not s.name.startswith("cpu")]
        assert {stage.data.masks for stage in published} == {wanted}, name
