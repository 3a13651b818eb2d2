"""Flips turn the colours of flow images, unless these follow another colour wheel."""

import pickle
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch
from PIL import Image
from torch.utils.data import ConcatDataset, DataLoader
from torchvision.transforms import v2

import vsodpipe as vp
from vsodpipe import models
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.colour import flow_to_picture, turned
from vsodpipe.flows.foreign.wheel_check import follows_wheel
from vsodpipe.models.recipe import override
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.reading import sources
from vsodpipe.stream.transforms import augmentation, special_cases

FLIP = v2.RandomHorizontalFlip(1)
MOTION = (2, 3)


def render_standard(u, v):
    return flow_to_picture(np.full((64, 96, 2), (u, v), np.float32))


def render_hsv(u, v):
    hsv = np.full((64, 96, 3), (np.degrees(np.arctan2(v, u)) % 360, 1, 255), np.float32)
    return cv2.cvtColor(hsv, cv2.COLOR_HSV2RGB).astype(np.uint8)


STYLES = {
    "standard": render_standard(*MOTION),
    "swapped": render_standard(*MOTION)[..., ::-1],
    "hsv": render_hsv(*MOTION),
    "dark": render_standard(*MOTION) // 3,
}


@pytest.fixture
def supply(tmp_path, monkeypatch):
    """Return a function that writes a dataset of a panning video with supplied flow images."""
    monkeypatch.chdir(tmp_path)

    def write(style, motion=MOTION):
        noise = np.random.default_rng(0).integers(0, 255, (12, 16, 3), np.uint8)
        ground = cv2.resize(noise, (96, 64), interpolation=cv2.INTER_CUBIC)
        root = Path("datasets", f"{style}_train")
        for frame in range(3):
            img = np.roll(ground, (frame * motion[1], frame * motion[0]), (0, 1))
            arrays = {"RGB": img, "FLOW": STYLES[style], "GT": np.uint8(255) * (img[..., 0] > 200)}
            for kind, array in arrays.items():
                (root / "pan" / kind).mkdir(parents=True, exist_ok=True)
                Image.fromarray(array).save(root / "pan" / kind / f"{frame:05d}.png")
        return str(root)

    return write


def assert_shows(flow, image):
    expected = torch.from_numpy(image.copy()).permute(2, 0, 1) / 255
    assert (flow - expected).abs().max() < 4 / 255


def test_a_flip_turns_colours_by_default_in_the_dataset_and_after_loading(supply):
    name = supply("standard")
    mirrored = render_standard(-MOTION[0], MOTION[1])
    assert_shows(vp.VideoDataset(name, transform=FLIP)[0]["flow"], mirrored)
    assert_shows(FLIP(vp.VideoDataset(name)[0])["flow"], mirrored)
    assert_shows(FLIP(next(iter(vp.VideoLoader(vp.VideoDataset(name), 2))))["flow"], mirrored)
    assert_shows(FLIP(vp.Flow(STYLES["standard"])) / 255, mirrored)


@pytest.mark.parametrize("style", ["swapped", "hsv", "dark"])
def test_images_of_another_wheel_are_never_turned(supply, style):
    name = supply(style)
    assert_shows(vp.VideoDataset(name, transform=v2.Identity())[0]["flow"], STYLES[style])
    for options in ({}, {"turn_flow": True}):
        with pytest.raises(UsageError, match="standard colour wheel.*turn_flow=False"):
            vp.VideoDataset(name, transform=FLIP, **options)[0]
    assert_shows(vp.VideoDataset(name, transform=FLIP, turn_flow=False)[0]["flow"], STYLES[style])


@pytest.mark.parametrize(
    ("motion", "forward", "backward"),
    [
        ((3, 1), True, True),
        ((4, 2), True, True),
        ((-3, -2), True, None),  # the reversed colour is the swapped one
        ((3, 0), True, True),
        ((0, 3), True, True),
        ((-7, 6), None, True),  # green, which the swap keeps
    ],
)
def test_motion_in_one_direction_never_lets_swapped_images_pass(motion, forward, backward):
    noise = np.random.default_rng(0).integers(0, 255, (12, 16, 3), np.uint8)
    ground = cv2.resize(noise, (128, 96), interpolation=cv2.INTER_CUBIC)
    moved = np.roll(ground, motion[::-1], (0, 1))
    first, second = (frame[16:-16, 16:-16].copy() for frame in (ground, moved))
    image = render_standard(*motion)
    assert not follows_wheel([(first, second, image[..., ::-1].copy())])
    assert follows_wheel([(first, second, image)]) is forward
    assert follows_wheel([(first, second, render_standard(-motion[0], -motion[1]))]) is backward


def test_each_dataset_of_a_mixture_is_examined(supply):
    vp.commands.manifest(supply("standard"), supply("swapped"), name="both", quiet=True)
    with pytest.raises(UsageError, match="red and blue swapped"):
        vp.VideoDataset("manifests/both.json", "train", transform=FLIP)[0]


def test_a_store_and_a_recipe_do_not_turn_them_either(supply):
    vp.commands.pack(supply("swapped"), size="32x64", out="swapped.zarr")
    with pytest.raises(UsageError, match="red and blue swapped"):
        vp.VideoDataset("swapped.zarr", transform=FLIP)[0]
    with pytest.raises(DataError, match="augment.turn_flow=false"):
        vp.VideoDataset.from_recipe("dbsnet", "swapped.zarr", stage="debug")
    settings = ["augment.turn_flow=false"]
    assert vp.VideoDataset.from_recipe("dbsnet", "swapped.zarr", stage="debug", settings=settings)
    assert vp.VideoDataset.from_recipe("dbsnet", supply("standard"), stage="debug")


def test_a_training_that_has_begun_resumes_with_the_samples_that_it_had(supply):
    readers = list(sources.open_readers(supply("swapped")))
    stage = override(models.stages("dbsnet")["debug"], ["augment.flip=1"])
    with pytest.raises(DataError, match="red and blue swapped"):
        Clips(readers, stage)
    expected = turned(STYLES["swapped"].copy(), mirrored=True)
    assert_shows(Clips(readers, stage, is_resumed=True)[0]["flow"], expected)


def test_without_motion_only_the_user_can_vouch_for_the_wheel(supply):
    name = supply("standard", motion=(0, 0))
    with pytest.raises(UsageError, match="no motion.*turn_flow=True"):
        vp.VideoDataset(name, transform=FLIP)[0]
    flipped = vp.VideoDataset(name, transform=FLIP, turn_flow=True)[0]
    assert_shows(flipped["flow"], render_standard(-MOTION[0], MOTION[1]))


@pytest.mark.parametrize("as_tuple", [None, ("img", "flow")])
def test_batches_and_their_copies_keep_the_rule_of_their_dataset(supply, as_tuple):
    def list_batches(**options):
        data = vp.VideoDataset(name, as_tuple=as_tuple, **options)
        batch = next(iter(vp.VideoLoader(data, 2)))
        mixed = next(iter(DataLoader(ConcatDataset([standard, data]), 6)))
        rebuilt = type(batch)(batch)
        copies = [batch.to("cpu"), pickle.loads(pickle.dumps(batch)), v2.Identity()(batch)]
        return [data[0], batch, mixed, rebuilt, *copies]

    standard = vp.VideoDataset(supply("standard"), as_tuple=as_tuple)
    name = supply("swapped")
    key = "flow" if as_tuple is None else 1
    for batch in list_batches():
        with pytest.raises(UsageError, match="red and blue swapped"):
            FLIP(batch)
    for batch in list_batches(turn_flow=False):
        assert FLIP(batch)[key].equal(batch[key].flip(-1))


@pytest.mark.parametrize("mirrored, angle", [(True, 0.0), (False, 37.0)])
def test_other_devices_get_the_colours_of_the_cpu(mirrored, angle):
    images = torch.randint(256, (2, 2, 3, 9, 11), generator=torch.Generator()).byte()
    expected = augmentation.rotate_image_colours(images, mirrored=mirrored, angle=angle)
    found = augmentation.rotate_colours_in_torch(images, mirrored=mirrored, angle=angle)
    assert found.dtype == torch.uint8 and (found.int() - expected).abs().max() <= 1
    elsewhere = augmentation.rotate_image_colours(images.to("meta"), mirrored=mirrored, angle=angle)
    assert elsewhere.is_meta and elsewhere.shape == images.shape


def test_vectors_that_are_asked_for_are_given_or_refused(supply):
    name = supply("standard")
    for file in Path(name).glob("pan/FLOW/*"):
        file.unlink()
    Path(name, "pan/FLOW").rmdir()
    vp.commands.flow("standard_train", engine="dis", format=["flo"])
    for options in ({"flow": "vectors"}, {"flow": "both"}, {"flow": "vectors", "keys": ["flow"]}):
        with pytest.raises(DataError, match="no flow vectors in a store.*pack"):
            vp.VideoDataset("standard_train", **options)
    vp.commands.pack("standard_train", flow="both", size="native")
    vectors = vp.VideoDataset("standard_train", flow="vectors")[0]["flow"]
    assert vectors.flatten(1).median(1).values.round().tolist() == [*MOTION]


def test_a_torchvision_that_would_skip_our_containers_is_refused(supply, monkeypatch):
    data = vp.VideoDataset(supply("standard"))
    monkeypatch.setattr(v2.Identity, "forward", lambda self, *inputs: inputs[0])
    special_cases.check_containers.cache_clear()
    with pytest.raises(vp.VsodpipeError, match="would not move flow and masks"):
        data[0]
