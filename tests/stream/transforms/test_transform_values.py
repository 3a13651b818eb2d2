"""What becomes of values and random numbers in a transform, and of tuples after loading."""

import pickle
import random
from dataclasses import replace

import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader
from torchvision.transforms import functional as v1
from torchvision.transforms import v2

import vsodpipe as vp
from helpers.made_frames import Made
from helpers.systems import needs_posix
from vsodpipe.arrays import get_array
from vsodpipe.errors import UsageError
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.stream.spec import specify_stage
from vsodpipe.stream.transforms.runner import TransformRunner

MAPS = {"object_ids": get_array("object_ids"), "distance": get_array("distance.float")}


def run(transform):
    """Transform three frames with the objects 1 and 2, and check the values."""
    ids = torch.zeros(3, 1, 16, 24, dtype=torch.int64)
    ids[..., 4:12, 4:10] = 1
    ids[..., 4:12, 14:20] = 2
    batch = {"img": (100 * ids).byte().repeat(1, 3, 1, 1), "gt": (ids > 0).byte()}
    batch |= {"object_ids": ids, "distance": ids / 2, "valid": torch.ones(3), "video": [*"abc"]}
    runner = TransformRunner(clips=False, maps=MAPS)
    runner.start_checks()
    return runner.transform_batch(transform, batch, torch.float32, None)


def change(key, function, new_key=None):
    return lambda sample: {"frame": sample["img"], new_key or key: function(sample[key])}


def to_tensor(value):
    return v1.to_tensor(v1.to_pil_image(value.byte()))


def enlarge(value):
    return v1.resize(value, [40, 60])


@pytest.mark.parametrize(
    "transform, words",
    [
        (change("gt", to_tensor), "gt from 1 into 0.004"),
        (change("gt", to_tensor, "mask"), "gt from 1 into 0.004"),
        (change("gt", lambda gt: gt > 127), "erases the foreground of gt"),
        (change("gt", lambda gt: gt.floor_divide_(255)), "erases the foreground of gt"),
        (change("gt", lambda gt: (gt - 0.5) / 0.5), "Normalise only the frames"),
        (change("object_ids", enlarge), "interpolates object_ids"),
        (change("object_ids", enlarge, "ids"), "interpolates object_ids"),
        (change("object_ids", to_tensor), "object_ids into fractions"),
    ],
)
def test_destroyed_values_are_refused(transform, words):
    with pytest.raises(UsageError, match=f"{words}.*check_transform=False"):
        run(transform)


@pytest.mark.parametrize(
    "transform",
    [
        v2.Compose([v2.Resize(40), v2.RandomRotation(30), v2.Pad(2, fill=255)]),
        change("gt", lambda gt: to_tensor(gt * 255)),
        change("gt", lambda gt: gt[..., :2, :2]),
        change("gt", lambda gt: v1.resize(gt.float(), [40, 60], v1.InterpolationMode.BICUBIC)),
        change("object_ids", lambda ids: torch.tensor([0, 7, 5])[ids]),
        change("object_ids", lambda ids: ids == ids.max()),
    ],
)
def test_right_transforms_get_no_warning(transform, caplog):
    run(transform)
    assert not caplog.text


def test_object_ids_stay_integers_and_maps_get_the_fill():
    assert run(change("object_ids", torch.Tensor.byte))["object_ids"].dtype == torch.int64
    for transform in (v2.Pad(2, fill=9), v2.RandomRotation((45, 45), fill={"others": 9})):
        assert run(transform)["distance"][0, 0, 0, 0] == 9


def make_dataset(kind=vp.VideoDataset, names=None, **options):
    stage = Stage(name="t", network=None, data=Data(size=(12, 16), sample="frame"))
    spec = specify_stage([Made((6,))], stage, None, ())
    return kind(replace(spec, tuple_names=names), check_transform=False, **options)


class Drawing:
    """A transform with generators of its own, of which the first two run in step."""

    def __init__(self):
        self.generators = [*map(np.random.default_rng, (1, 1, None)), random.Random()]

    def __call__(self, sample):
        return {**sample, "draws": torch.tensor([rng.random() for rng in self.generators])}


class DrawingDataset(vp.VideoDataset):
    augment = Drawing()

    def __getitem__(self, index):
        return self.augment(super().__getitem__(index))


def list_draws(loader):
    return torch.cat([batch["draws"] for batch in loader])


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning", "ignore:This DataLoader")
@pytest.mark.parametrize(
    "workers", [0, pytest.param(2, marks=[pytest.mark.slow, needs_posix("fork")])]
)
@pytest.mark.parametrize("options", [{"transform": Drawing()}, {"kind": DrawingDataset}])
def test_own_generators_follow_the_seed_of_the_loader(workers, options):
    dataset = make_dataset(**options)
    processes = {"num_workers": workers, "multiprocessing_context": "fork" if workers else None}
    draws = list_draws(vp.VideoLoader(dataset))
    assert draws.equal(list_draws(vp.VideoLoader(dataset, 2, **processes)))
    for found in (draws, list_draws(DataLoader(dataset, **processes))):
        assert found[:, 0].equal(found[:, 1]) and len(found.unique()) == 6 * 3


@pytest.mark.parametrize("loader", [vp.VideoLoader, DataLoader])
def test_a_transform_moves_all_parts_of_a_tuple_batch(loader):
    batch = next(iter(loader(make_dataset(names=("gt", "img", "video")), 2)))
    copies = [batch.to("cpu"), pickle.loads(pickle.dumps(batch)), type(batch)(*batch)]
    for copy in (batch, *copies):
        gt, img, video = v2.Compose([v2.RandomHorizontalFlip(1), v2.RandomInvert(1)])(copy)
        assert gt.equal(batch[0].flip(-1)) and img.equal(1 - batch[1].flip(-1))
        assert video == batch[2]


def test_a_transform_that_reorders_chosen_frames_is_refused():
    batch = {"img": torch.zeros(1, 3, 3, 48, 64).byte(), "frame_names": [[*"abc"]]}
    TransformRunner(clips=True).check_alignment(v2.RandomHorizontalFlip(), batch)
    with pytest.raises(UsageError, match="Choose the order in clip_sampler"):
        TransformRunner(clips=True).check_alignment(
            lambda sample: {"img": sample["img"].flip(0)}, batch
        )


def test_a_transform_may_shorten_a_clip_with_vectors_but_not_skip_its_frames():
    def pick(frames, **options):
        img = torch.arange(5).byte().view(1, 5, 1, 1, 1).repeat(1, 1, 3, 8, 8)
        batch = {"img": img, "flow": torch.ones(1, 5, 2, 8, 8), "valid": torch.ones(1, 5).bool()}
        runner = TransformRunner(clips=True, **options)
        runner.start_checks()
        return runner.transform_batch(
            lambda sample: {key: value[frames] for key, value in sample.items()},
            {**batch, "video": ["a"]},
            torch.uint8,
            None,
        )["img"][0, :, 0, 0, 0].tolist()

    assert pick([1, 2, 3]) == [1, 2, 3]
    assert pick([0, 2, 4], compose_flow=False) == [0, 2, 4]
    with pytest.raises(UsageError, match="skips frames.*frame_step"):
        pick([0, 2, 4])
