"""A recipe's augmentation moves every kind of array alike, on each of its paths through a batch."""

import math

import numpy as np
import pytest
import torch
from torch.nn.functional import interpolate
from torchvision.transforms.v2 import functional as F

import vsodpipe as vp
from vsodpipe.models.recipe import Augment, Data, Stage
from vsodpipe.store.reader import Store
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.transforms import clip_tensors

SIZE = (30, 44)
MOTION = (3, -1.5)
Y, X = np.mgrid[: SIZE[0], : SIZE[1]]
ARRAYS = {
    "img": np.dstack([5 * X, 8 * Y, 250 - 2 * X - 3 * Y]).astype(np.uint8),
    "flow": np.full((*SIZE, 2), MOTION, np.float32),
    "gt": 3 * X + 2 * Y < 90,
    "parts": np.where(2 * Y > X, 7, 3).astype(np.uint8),
    "height": (X / 40 - Y / 20).astype(np.float32),
    "normal": np.dstack([1 + X / 30, -Y / 30, (X + Y) / 50]).astype(np.float32),
}
ROLES = {"parts": ":labels", "height": ":float", "normal": ":float3"}
DISCRETE = ("gt", "parts")


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    path = tmp_path_factory.mktemp("maps") / "s.zarr"
    video = {key + ROLES.get(key, ""): [value] * 2 for key, value in ARRAYS.items()}
    vp.write_store(path, {"a": video}, size="native", manifest=False)
    return Store(str(path))


def transform_plainly(key, change, size):
    value = torch.from_numpy(np.atleast_3d(ARRAYS[key])).movedim(2, 0)[None].float()
    value = F.center_crop(value, np.subtract(SIZE, change.crop).tolist())
    value = value.flip(-1) if change.flip else value
    if key == "flow":
        vector = complex(-MOTION[0] if change.flip else MOTION[0], MOTION[1])
        vector *= np.exp(-1j * math.radians(change.angle))
        value[:, 0] = vector.real * size[1] / value.shape[-1]
        value[:, 1] = vector.imag * size[0] / value.shape[-2]
    if key in DISCRETE:
        return interpolate(F.rotate(value, change.angle), size, mode="nearest-exact")
    value = F.rotate(value, change.angle, F.InterpolationMode.BILINEAR)
    return interpolate(value, size, mode="bilinear") / (255 if key == "img" else 1)


@pytest.mark.parametrize("resize", ["bilinear", "bicubic"])
@pytest.mark.parametrize("size", [SIZE, (45, 66), (30, 22)])
@pytest.mark.parametrize(
    "changes",
    [{"flip": True}, {"crop": (4, 8)}, {"angle": -12.0}, {"flip": True, "angle": 9.0}],
    ids=str,
)
def test_each_array_equals_that_of_torchvision(store, monkeypatch, changes, size, resize):
    change = clip_tensors.NO_CHANGE._replace(**changes)
    monkeypatch.setattr(clip_tensors, "sample_change", lambda *_: change)
    inputs = tuple(key for key in ARRAYS if key != "gt")
    data = Data(size=size, inputs=inputs, flow="vectors", resize=resize, clip=2)
    stage = Stage(name="s", network=None, data=data, augment=Augment(flip=1))
    sample = Clips([store], stage).sample((0, 0, 0))
    for key in ARRAYS:
        expected = transform_plainly(key, change, size)
        errors = (sample[key] - expected)[..., 8:-8, 7:-7].abs()
        if key in DISCRETE:
            assert set(sample[key].unique().tolist()) == set(expected.unique().tolist()), key
            assert errors.bool().float().mean() < 0.08, key
        else:
            assert errors.max() < 0.01, key


def test_refined_labels_learn_which_samples_are_flipped(store):
    data = Data(size=SIZE, inputs=("img",), sample="frame")
    stage = Stage(name="s", network=None, data=data, augment=Augment(flip=0.5), relabel_from=0)
    batch = Clips([store], stage).batch([(0, position, 0) for position in range(8)])
    assert batch["flipped"].equal(batch["gt"][:, 0, 0, 0] == 0) and 0 < batch["flipped"].sum() < 8
