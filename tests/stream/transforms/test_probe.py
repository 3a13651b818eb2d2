"""The check of a transform: what it finds, what it accepts, and that it leaves no trace."""

import pickle
import random
import re
import threading

import cv2
import numpy as np
import pytest
import torch
import torch.nn.functional as F
from torch.utils.data import DataLoader
from torchvision.transforms import v2

from helpers.slow import slow_except
from helpers.systems import needs_posix
from vsodpipe.errors import UsageError
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.transforms import isolation, probe
from vsodpipe.stream.transforms.random_state import RandomState
from vsodpipe.stream.transforms.runner import TransformRunner
from vsodpipe.stream.transforms.state import FlowColours
from vsodpipe.stream.video_loader import VideoLoader

FLIP = v2.RandomHorizontalFlip()
CHANNELS = {"img": 3, "flow": 3, "gt": 1, "flow_vectors": 2, "flow_backward_vectors": 2}
GENERATOR = np.random.default_rng(0)
CALLS = []


@pytest.fixture(autouse=True)
def short_probe(monkeypatch):
    monkeypatch.setattr(probe, "SEEDS", 4)


@pytest.fixture
def check(caplog):
    """Return a function that gives what the check says of a transform, also if it cannot check."""

    def run(transform, keys="img flow gt flow_vectors", frames=(), turn_flow=True, **tensors):
        for key in keys.split():
            dtype = torch.float32 if CHANNELS[key] == 2 else torch.uint8
            tensors[key] = torch.zeros(1, *frames, CHANNELS[key], 64, 96, dtype=dtype)
        caplog.clear()
        colours = FlowColours.KEEP if turn_flow is False else FlowColours.TURN
        runner = TransformRunner(clips=bool(frames), colours=colours, flips_vectors=bool(turn_flow))
        runner.start_checks()
        try:
            runner.check_alignment(transform, tensors)
        except UsageError as error:
            assert not caplog.text
            return f"ERROR {error}"
        assert len(caplog.records) <= 1
        return caplog.text

    return run


def on_keys(function, *keys):
    return lambda sample: {
        k: function(v) if k in (keys or sample) else v for k, v in sample.items()
    }


def mirror(value):
    return value[..., torch.arange(value.shape[-1] - 1, -1, -1)]


def rename(sample):
    return {f"my_{key}": value for key, value in reversed(sample.items())}


def flip_by_hand(sample):
    sample = on_keys(mirror)(sample)
    sample["flow_vectors"][..., 0, :, :] *= -1
    return sample


def crop_around_the_object(sample):
    columns = sample["gt"][..., 8:-8, :].any(-2).flatten().nonzero()
    left = int(columns[0]) % 16 if len(columns) else 16
    return on_keys(lambda value: value[..., left : left + 72])(sample)


def add_edge(sample):
    return {**sample, "edge": sample["gt"] ^ sample["gt"].roll(1, -1)}


def compress(img):
    rows = img.movedim(-3, -1).flatten(0, -3).contiguous().numpy()
    _, content = cv2.imencode(".jpg", rows, [cv2.IMWRITE_JPEG_QUALITY, random.randint(5, 50)])
    decoded = torch.from_numpy(cv2.imdecode(content, cv2.IMREAD_COLOR))
    return decoded.view(img.movedim(-3, -1).shape).movedim(-1, -3)


def halve(value):
    return F.interpolate(value.reshape(-1, *value.shape[-3:]), scale_factor=0.5)


RIGHT = {
    "geometry": v2.Compose([FLIP, v2.RandomRotation(90), v2.RandomResizedCrop(64, (0.5, 1))]),
    "histogram": v2.Compose([v2.RandomCrop(56), v2.RandomAutocontrast(1), v2.RandomEqualize(1)]),
    "colours": v2.Compose([v2.RandomPhotometricDistort(), v2.RandomSolarize(128), FLIP]),
    "JPEG": v2.Compose([on_keys(compress, "img"), v2.RandomEqualize(1)]),
    "noise": v2.Compose([v2.ToDtype(torch.float32, scale=True), v2.GaussianNoise(), FLIP]),
    "reflection": v2.Pad(24, padding_mode="reflect"),
    "tensor.flip": on_keys(lambda value: value.flip(-1)),
    "edge": v2.Compose([FLIP, add_edge]),
    "small mask": v2.Compose([FLIP, on_keys(lambda gt: gt[..., ::8, ::8], "gt")]),
    "other unit": v2.Compose([FLIP, on_keys(lambda flow: flow / 96, "flow_vectors")]),
    "channels last": v2.Compose([FLIP, on_keys(lambda value: value.movedim(-3, -1))]),
    "renamed": v2.Compose([rename, FLIP]),
    "tokens": lambda sample: {**sample, "tokens": sample["img"].reshape(-1, 16 * 16 * 3)},
}


@pytest.mark.parametrize("frames", slow_except([None], [None, 3]))
@pytest.mark.parametrize("name", slow_except(["geometry", "histogram", "renamed"], RIGHT))
def test_a_right_transform_is_checked_without_a_word(check, name, frames):
    assert not check(RIGHT[name], frames=(frames,) if frames else ())


@pytest.mark.parametrize("frames", slow_except([None], [None, 3]))
@pytest.mark.parametrize(
    "transform, words",
    [
        (on_keys(mirror, "img"), "not move flow, flow_vectors, gt together with img"),
        (on_keys(lambda gt: gt.roll(7, -2), "gt"), "not move gt together"),
        (v2.Compose([add_edge, v2.RandomVerticalFlip(1)]), "not move edge together"),
        (v2.Compose([on_keys(mirror, "gt"), rename]), "not move my_gt together with my_img"),
        (on_keys(lambda img: img[..., :48, :48], "img"), "not move flow, flow_vectors, gt"),
        (on_keys(mirror), "not adapt flow, flow_vectors to"),
        (on_keys(lambda value: value.numpy()[..., ::-1, :].copy()), "adapt flow, flow_vectors to"),
        (on_keys(lambda value: value.transpose(-1, -2)), "not adapt flow, flow_vectors to"),
        (v2.Compose([on_keys(mirror), rename]), "not adapt my_flow, my_flow_vectors to"),
        (on_keys(halve), "not adapt flow_vectors to"),
        (flip_by_hand, "not adapt flow to"),
        (v2.Compose([FLIP, on_keys(mirror), on_keys(mirror, "gt")]), "move gt .* also flips"),
    ],
)
def test_one_error_names_the_keys_and_the_remedy(check, transform, words, frames):
    said = check(transform, frames=(frames,) if frames else ())
    assert re.search(words, said) and "ERROR" in said and "check_transform=False" in said


def test_randaugment_leaves_the_flow_behind(check, monkeypatch):
    monkeypatch.setattr(probe, "SEEDS", 12)
    assert "does not move flow together" in check(v2.RandAugment(), "img flow")


def test_turn_flow_false_accepts_kept_colours_and_nothing_else(check):
    assert not check(flip_by_hand, turn_flow=False)
    assert "not adapt flow_vectors to" in check(on_keys(mirror), turn_flow=False)
    assert "not move gt" in check(on_keys(mirror, "gt"), turn_flow=False)
    assert "not adapt flow to" in check(flip_by_hand, turn_flow=None)
    assert not check(FLIP, turn_flow=None)


def test_vectors_that_are_adapted_twice_are_found(check):
    def flip_and_negate(sample):
        sample = on_keys(lambda value: value.flip(-1))(sample)
        sample["flow_vectors"][0] *= -1
        return sample

    assert "not adapt flow_vectors to" in check(flip_and_negate)


def test_warped_flow_images_only_have_to_follow_flips(check):
    warp = v2.Compose([v2.RandomAffine(20, shear=20), v2.RandomPerspective(0.3)])
    assert not check(warp, "img flow gt")
    assert "not adapt flow to" in check(v2.Compose([warp, on_keys(mirror)]), "img flow gt")


@pytest.mark.slow
def test_the_frames_of_a_clip_stay_together_and_in_order(check):
    def reverse(sample):
        sample = on_keys(lambda value: value.flip(0))(sample)
        swapped = (sample["flow_backward_vectors"], sample["flow_vectors"])
        return sample | dict(zip(("flow_vectors", "flow_backward_vectors"), swapped, strict=True))

    options = {"keys": "img gt flow_vectors flow_backward_vectors", "frames": (4,)}
    assert not check(reverse, **options)
    channels_first = on_keys(lambda value: value.transpose(0, 1))
    assert not check(v2.Compose([FLIP, channels_first]), **options)
    unadapted = v2.Compose([on_keys(mirror), channels_first])
    assert "not adapt flow, flow_vectors" in check(unadapted, frames=(3,))
    assert not check(v2.Compose([FLIP, on_keys(lambda gt: gt[1], "gt")]), **options)
    assert "not move gt" in check(on_keys(lambda gt: gt.flip(0), "gt"), **options)
    backwards = on_keys(lambda value: value.flip(0))
    assert "not adapt flow_backward_vectors, flow_vectors" in check(backwards, **options)


@pytest.mark.parametrize(
    "dtype, channels",
    [(torch.bool, 1), (torch.uint8, 3), (torch.int32, 2), (torch.float16, 2), (torch.float32, 9)],
)
def test_any_key_is_checked(check, dtype, channels):
    own = torch.zeros(1, channels, 64, 96, dtype=dtype)
    assert not check(FLIP, "img flow_vectors", own=own)
    assert "not move own together" in check(on_keys(mirror, "own"), "img", own=own)


def test_what_cannot_be_checked_gets_one_warning(check):
    lock = threading.Lock()
    for transform in (
        lambda sample: 1 / 0,
        lambda sample: lock and on_keys(mirror, "gt")(sample),
        lambda sample: {"mean": sample["img"].float().mean()},
        crop_around_the_object,
    ):
        said = check(transform)
        assert "cannot be checked" in said and "WARNING" in said


def test_too_large_a_transform_is_not_copied(check, monkeypatch):
    monkeypatch.setattr(isolation, "MAX_OBJECTS", 100)
    names = [[number] for number in range(100)]
    assert "more than 100 objects" in check(lambda sample: names and sample)


class Stateful:
    """Has random generators of its own, and uses one of its module."""

    def __init__(self):
        self.count = 0
        self.generators = (random.Random(0), np.random.RandomState(0), torch.Generator())

    def __call__(self, sample):
        self.count += 1
        python, legacy, tensors = self.generators
        shift = python.randrange(8) + legacy.randint(8) + GENERATOR.integers(8)
        shift += int(torch.randint(8, (), generator=tensors))
        sample = on_keys(lambda value: value.roll(int(shift), -1))(sample)
        return on_keys(mirror, "gt")(sample) if GENERATOR.random() < 0.7 else sample


def test_own_generators_are_replayed_and_no_state_changes(check):
    def take_snapshot():
        python, legacy, tensors = stateful.generators
        state = RandomState.capture()
        states = [python.getstate(), legacy.get_state(), GENERATOR.bit_generator.state]
        states += [state.numpy_state, state.python_state]
        states += [state.torch_state.tolist(), tensors.get_state().tolist()]
        return pickle.dumps([*states, stateful.count, count, CALLS])

    def transform(sample):
        nonlocal count
        count += 1
        CALLS.append(random.random() + np.random.random() + float(torch.rand(())))
        return stateful(sample)

    stateful = Stateful()
    count = 0
    before = take_snapshot()
    assert "does not move gt together" in check(transform)
    assert take_snapshot() == before


def test_a_dataset_refuses_a_misaligning_transform_at_every_attempt(source):
    data = VideoDataset(source.file, "train", transform=FLIP)
    assert data[0]
    data.transform = on_keys(mirror, "gt")
    for load in (lambda: data[0], lambda: data[0], lambda: list(VideoLoader(data, 4))):
        with pytest.raises(UsageError, match="does not move gt .*check_transform=False"):
            load()
    meant = VideoDataset(source.file, "train", transform=data.transform, check_transform=False)
    assert meant[0]["gt"].equal(VideoDataset(source.file, "train")[0]["gt"].flip(-1))


def test_the_check_changes_no_batch(source):
    def load(**options):
        data = VideoDataset(source.file, "train", transform=FLIP, **options)
        torch.manual_seed(0)
        return torch.stack([data[index]["img"] for index in range(4)])

    assert load().equal(load(check_transform=False))


@pytest.mark.slow
@needs_posix("fork")
@pytest.mark.filterwarnings("ignore:This DataLoader will create")  # on a single core
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
@pytest.mark.parametrize("kind", [DataLoader, VideoLoader])
def test_workers_check_until_one_has_passed(source, tmp_path, monkeypatch, kind):
    def load(transform):
        data = VideoDataset(source.file, "train", transform=transform)
        return kind(data, 2, num_workers=2, multiprocessing_context="fork")

    def note_check(*_):
        with (tmp_path / "checks").open("a") as file:
            file.write("x")
        return probe.Findings()

    with pytest.raises(UsageError, match="does not move gt"):
        next(iter(load(on_keys(mirror, "gt"))))
    monkeypatch.setattr(probe, "probe_transform", note_check)
    batches = load(dict)
    assert len([*batches, *batches]) == 10 and batches.dataset[0]
    assert (tmp_path / "checks").read_text() in ("x", "xx")


def test_plain_v2_steps_get_no_warning_where_the_probe_sees_nothing(check):
    assert not check(v2.Compose([FLIP, v2.Resize(2)]))
    assert "cannot be checked" in check(v2.Compose([v2.RandAugment(), v2.Resize(2)]), "img gt")
