"""Functions, and transforms after loading, give right masks and flow, or an error."""

import copy
import pickle

import pytest
import torch
from torch.utils.data import DataLoader
from torchvision import transforms, tv_tensors
from torchvision.transforms import functional as v1
from torchvision.transforms import v2

from vsodpipe.errors import DataError, UsageError
from vsodpipe.stream.batching.collate import Fields
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.transforms.runner import TransformRunner
from vsodpipe.stream.transforms.state import FlowColours


def make_batch():
    """Return two clips of three frames, as a dataset reads them."""
    generator = torch.Generator().manual_seed(0)

    def sample(limit, channels):
        return torch.randint(limit, (2, 3, channels, 8, 10), generator=generator).byte()

    images = {"img": sample(256, 3), "flow": sample(256, 3), "gt": sample(2, 1)}
    rest = {"valid": torch.ones(2, 3, dtype=torch.bool), "video": ["a", "b"]}
    return Fields({**images, "flow_vectors": sample(9, 2).float(), **rest})


def run(transform, turn_flow=None, **options):
    colours = FlowColours.KEEP if turn_flow is False else FlowColours.TURN
    runner = TransformRunner(clips=True, colours=colours, flips_vectors=bool(turn_flow), **options)
    return runner.transform_batch(transform, make_batch(), torch.float32, None)


def on_all(function):
    return lambda sample: {key: function(value) for key, value in sample.items()}


@pytest.mark.parametrize(
    "derive, top, warns",
    [
        (lambda s: s["gt"], 1, False),
        (lambda s: s["gt"] ^ s["gt"].roll(1, -1), 1, False),
        (lambda s: s["gt"].numpy()[:, 0], 1, False),
        (lambda s: tv_tensors.Mask(s["gt"] * 2), 2, False),
        (lambda s: tv_tensors.Image(s["gt"]), 1 / 255, False),
        (lambda s: s["img"].flip(-1), 1, False),
        (lambda s: s["gt"] * 255, 1, True),
        (lambda s: s["gt"].repeat(1, 3, 1, 1), 1 / 255, True),
    ],
)
def test_new_masks_keep_their_values(derive, top, warns, caplog):
    assert run(lambda sample: {"new": derive(sample)})["new"].max() == pytest.approx(top)
    assert caplog.text.count("new is uint8 without a type") == warns


def test_a_key_of_some_samples_only_is_refused():
    keys = iter([("img", "gt"), ("img",)])
    with pytest.raises(DataError, match="returns gt for some samples only"):
        run(lambda sample: {key: sample[key] for key in next(keys)})


@pytest.mark.parametrize(
    "flip, steps",
    [
        (lambda value: value.flip(-1), [v2.RandomHorizontalFlip(1)]),
        (v1.hflip, [v2.RandomHorizontalFlip(1)]),
        (v1.vflip, [v2.RandomVerticalFlip(1)]),
        (
            lambda value: torch.flip(value[..., 1:7, 2:8], dims=[3, 2]),
            [v2.CenterCrop(6), v2.RandomHorizontalFlip(1), v2.RandomVerticalFlip(1)],
        ),
    ],
)
def test_turn_flow_follows_plain_flips(flip, steps, caplog):
    batch = run(on_all(flip), turn_flow=True)
    expected = run(v2.Compose(steps), turn_flow=True)
    for key in ("img", "gt", "flow", "flow_vectors"):
        assert type(batch[key]) is torch.Tensor and batch[key].equal(expected[key])
    assert not caplog.text
    assert run(on_all(flip))["flow"].equal(expected["flow"])
    assert run(on_all(flip))["flow_vectors"][0].equal(flip(make_batch()["flow_vectors"][0]))


@pytest.mark.parametrize("axis", [0, -4, 1, -3])
def test_flips_of_time_and_channels_mirror_no_flow(axis):
    batch = run(lambda sample: {"flow_vectors": sample["flow_vectors"].flip(axis)}, turn_flow=True)
    assert batch["flow_vectors"].equal(make_batch()["flow_vectors"].flip(1 + axis % 4))


def test_turn_flow_follows_the_flip_of_a_cropped_single_frame():
    vectors = make_batch()["flow_vectors"][:, 0]
    frames = Fields({k: v if k == "video" else v[:, 0] for k, v in make_batch().items()})
    runner = TransformRunner(clips=False, flips_vectors=True)
    batch = runner.transform_batch(
        on_all(lambda value: value[:, 2:].flip(-1)), frames, torch.float32, None
    )
    signs = torch.tensor([-1, 1]).view(2, 1, 1)
    assert batch["flow_vectors"].equal(vectors[..., 2:, :].flip(-1) * signs)


def flip_by_hand(sample):
    sample = on_all(v1.hflip)(sample)
    sample["flow_vectors"][:, 0] *= -1
    return sample


def test_vectors_that_are_adapted_by_hand_stay_right():
    expected = run(v2.RandomHorizontalFlip(1), turn_flow=False)["flow_vectors"]
    for turn_flow in (False, None):
        assert run(flip_by_hand, turn_flow=turn_flow)["flow_vectors"].equal(expected)


def test_typed_tensors_behave_like_plain_ones():
    def measure(sample):
        assert pickle.loads(pickle.dumps(sample))["img"].equal(copy.deepcopy(sample)["img"])
        return {"top": float(f"{copy.deepcopy(sample['flow_vectors'] + 1).max():.1f}")}

    assert run(measure)["top"].tolist() == [9, 9]
    batch = run(lambda s: {"masked": s["gt"] * (s["flow_vectors"] + 1) * s["gt"]})
    assert batch["masked"].equal(make_batch()["gt"] * (make_batch()["flow_vectors"] + 1))
    batch = run(lambda s: {"masked": s["img"] * s["gt"] * s["gt"]})
    assert batch["masked"].equal(make_batch()["img"] * make_batch()["gt"] / 255)


def change_key(key, function):
    return lambda sample: {**sample, key: function(sample[key])}


class Chain(v2.Compose):
    """A subclass without code of its own."""


FLIP = v2.RandomHorizontalFlip(1)


@pytest.mark.slow
@pytest.mark.parametrize(
    "join",
    [
        v2.Compose,
        Chain,
        transforms.Compose,
        lambda steps: v2.RandomApply(steps, 1),
        lambda steps: v2.Compose([steps[0], v2.RandomChoice([v2.RandomOrder(steps[1:])])]),
        lambda steps: torch.nn.Sequential(v2.Compose(steps[:1]), *steps[1:]),
    ],
)
@pytest.mark.parametrize("key", ["img", "gt", "flow", "flow_vectors"])
def test_keys_get_their_types_back_between_steps(join, key):
    steps = [change_key(key, lambda value: value + 0), FLIP]
    transform = join(steps)
    description = repr(transform)
    batch, expected = (run(each, turn_flow=True) for each in (transform, FLIP))
    assert all(batch[name].equal(expected[name]) for name in ("img", "gt", "flow", "flow_vectors"))
    assert repr(transform) == description


def test_renamed_added_and_reshaped_keys_keep_moving():
    def rename(sample):
        edge = tv_tensors.Mask(sample["gt"] * 2)
        return {"img": sample["img"], "motion": sample["flow_vectors"], "edge": edge, **sample}

    def reshape(sample):
        speed = sample["flow_vectors"].norm(dim=1, keepdim=True)
        return {**sample, "flow_vectors": speed, "gt": sample["gt"][0, 0], "flow": torch.eye(4)}

    steps = [rename, on_all(lambda value: value + 0), reshape]
    batch, unflipped = (run(v2.Compose(each)) for each in ([*steps, FLIP], steps))
    assert batch["motion"].equal(run(FLIP)["flow_vectors"])
    assert batch["edge"].equal(2.0 * make_batch()["gt"].flip(-1))
    assert all(batch[key].equal(unflipped[key].flip(-1)) for key in ("gt", "flow_vectors"))
    assert batch["flow"].equal(unflipped["flow"]), "a table was taken for an image"


@pytest.mark.parametrize("dtype", [torch.bool, torch.uint8, torch.int32, torch.float32])
@pytest.mark.parametrize("channels", [1, 2, 5])
def test_any_key_of_a_sample_moves_and_keeps_its_values(dtype, channels):
    own = torch.randint(4, (2, 3, channels, 8, 10), generator=torch.Generator()).to(dtype)
    steps = [on_all(lambda value: value[..., 1:]), FLIP, v2.RandomInvert(1), v2.Pad(1)]
    batch = TransformRunner(clips=True).transform_batch(
        v2.Compose([*steps, on_all(lambda value: value[..., 1:-1, 1:-1])]),
        {**make_batch(), "own": own},
        torch.float32,
        None,
    )
    assert batch["own"].float().equal(own[..., 1:].flip(-1).float())


PADDINGS = [
    v2.CenterCrop(12),
    v2.CenterCrop((12, 4)),
    v2.RandomCrop(12, pad_if_needed=True, padding=1),
    on_all(lambda value: v2.functional.crop(value, -1, 2, 6, 6)),
    on_all(lambda value: v2.functional.resized_crop(value, -4, 0, 8, 8, [16, 16])),
]


@pytest.mark.parametrize("pad", PADDINGS)
@pytest.mark.parametrize("white", [255, 1.0, 3.0])
def test_every_padding_of_a_flow_image_is_white(pad, white):
    steps = {
        255: [],
        1.0: [change_key("flow", lambda flow: flow / 255)],
        3.0: [v2.ToDtype(torch.float32, True), v2.Normalize([0.25], [0.25])],
    }[white]
    transform = v2.Compose([*steps, pad])
    runner = TransformRunner(clips=True, normalize_flow=white == 3.0)
    batch = {**make_batch(), "flow": make_batch()["img"]}
    padded = runner.transform_batch(transform, batch, torch.uint8, None)
    assert padded["flow"][..., 0, :].float().allclose(torch.tensor(float(white)))
    assert not padded["flow_vectors"][..., 0, :].any()


def test_a_crop_beyond_a_flow_image_keeps_its_pixels():
    padded = run(v2.CenterCrop(12))["flow"]
    assert padded[..., 2:-2, 1:-1].equal(make_batch()["flow"] / 255)


def test_flow_images_of_an_unknown_range_are_not_changed_silently():
    to_float = change_key("flow", lambda flow: flow.float())
    with pytest.raises(UsageError, match="neither uint8 nor in 0..1"):
        run(v2.Compose([to_float, FLIP]), turn_flow=True)
    with pytest.raises(UsageError, match="their white is unknown"):
        run(v2.Compose([to_float, v2.Pad(1)]))
    assert run(v2.Compose([v2.Pad(1), to_float]))["flow"][..., 0].min() > 0
    with pytest.raises(UsageError, match="their white is unknown"):
        v2.CenterCrop(12)(Fields(to_float(make_batch())))


def test_a_batch_on_a_device_still_moves_together():
    batch = make_batch()
    batch["size"] = [(8, 10)] * 2
    for same in (batch.to("cpu", non_blocking=True), batch.copy()):
        assert same is not batch and same["size"] == batch["size"]
        assert FLIP(same)["gt"].equal(batch["gt"].flip(-1))
    batch["nested"] = {"masks": [batch["gt"]]}
    moved = batch.to(torch.device("meta"))
    assert moved["img"].is_meta and moved["nested"]["masks"][0].is_meta and batch["img"].is_cpu
    with pytest.raises(UsageError, match="expected a device"):
        batch.to(torch.float16)


def test_a_transform_after_loading_moves_all_keys(caplog):
    batch = make_batch()
    batch["edge"] = batch["gt"].clone()
    batch["typed"] = tv_tensors.Mask(batch["gt"])
    batch["valid"][:, 0] = False
    flipped = v2.RandomHorizontalFlip(1)(batch)
    assert type(flipped["typed"]) is tv_tensors.Mask
    for key in ("img", "gt", "edge"):
        assert type(flipped[key]) is torch.Tensor and flipped[key].equal(batch[key].flip(-1))
    assert flipped["flow_vectors"][:, :, 0].equal(-batch["flow_vectors"][:, :, 0].flip(-1))
    assert flipped["valid"].equal(batch["valid"]) and flipped["video"] == batch["video"]
    assert (flipped["flow"] / 255).equal(run(FLIP)["flow"]) and not caplog.text
    with pytest.raises(UsageError, match="cannot pick frames"):
        v2.UniformTemporalSubsample(2)(batch)


def test_samples_batches_and_tuples_take_transforms(source):
    transform = v2.Compose([v2.Resize((10, 12)), v2.Normalize([0.5], [0.5])])
    data = VideoDataset(source.file, "train")
    for loaded in (data[0], next(iter(DataLoader(data, 2)))):
        result = transform(loaded)
        assert {result[key].shape[-2:] for key in data.keys} == {(10, 12)}
        assert result["img"].min() < 0 and result["gt"].unique().tolist() == [0, 1]
        assert result["size"] == loaded["size"]
    gt, img = transform(VideoDataset(source.file, "train", as_tuple=("gt", "img"))[0])
    assert gt.equal(result["gt"][0]) and img.allclose(result["img"][0], atol=1e-5)


def test_renamed_keys_get_their_types_from_their_shapes():
    batch = make_batch()
    fields = Fields(frame=batch["img"], side=batch["flow"], motion=batch["flow_vectors"])
    fields |= {"label": batch["gt"], "small": batch["img"][..., :4]}
    result = v2.Compose([v2.RandomInvert(1), v2.RandomVerticalFlip(1)])(fields)
    expected = {key: value.flip(-2) for key, value in fields.items()}
    expected["motion"][:, :, 1] *= -1
    expected |= {"frame": 255 - expected["frame"], "small": fields["small"]}
    torch.testing.assert_close(dict(result), expected)


def test_padding_is_filled_with_no_motion_and_maps_get_the_fill():
    batch = {**make_batch(), "depth": make_batch()["img"]}
    padded = TransformRunner(clips=True).transform_batch(
        v2.Pad(1, fill=7), batch, torch.uint8, None
    )
    for key, fill in {"img": 7, "flow": 255, "flow_vectors": 0, "depth": 7}.items():
        assert padded[key][..., 0].eq(fill).all() and padded[key][..., 1:-1, 1:-1].equal(batch[key])


@pytest.mark.parametrize("padding", [2, (1, 2), (1, 2, 3, 0), (0, 0, 1, 3)])
def test_reflected_padding_mirrors_the_flow_on_each_side(padding):
    reflect = v2.Pad(padding, padding_mode="reflect")
    padded = run(reflect, turn_flow=True)
    inside = v2.Pad(padding)(torch.ones(1, 8, 10))[0].bool()
    expected = reflect(make_batch()["flow_vectors"])
    expected[:, :, 0, :, ~inside.any(0)] *= -1
    expected[:, :, 1, ~inside.any(1)] *= -1
    assert padded["flow_vectors"].equal(expected)
    kept = run(reflect, turn_flow=False)["flow"]
    assert kept.equal(reflect(make_batch()["flow"]) / 255)
    assert padded["flow"].eq(kept).flatten(0, 2).all(0).equal(inside)


def test_a_resized_crop_scales_vectors_by_the_size_of_the_crop():
    def crop(value):
        return v2.functional.resized_crop(value, 1, 1, 4, 5, [8, 15])

    expected = crop(make_batch()["flow_vectors"]) * torch.tensor([3, 2]).view(2, 1, 1)
    assert run(on_all(crop))["flow_vectors"].allclose(expected)


def test_flow_that_is_normalised_twice_is_still_padded_with_white():
    steps = [v2.ToDtype(torch.float32, True), v2.Normalize([0.2], [4]), v2.Normalize([0.1], [0.5])]
    flow = run(v2.Compose([*steps, v2.Pad(1)]), normalize_flow=True)["flow"]
    assert flow[..., 0].allclose(torch.tensor(((1 - 0.2) / 4 - 0.1) / 0.5))


@pytest.mark.parametrize("label", [0, 1])
@pytest.mark.parametrize(
    "transform, valid",
    [
        (dict, [True, False, False]),
        (on_all(lambda value: value[[2, 1, 0]]), [False, False, True]),
        (v2.Compose([on_all(lambda value: value[[1, 0]]), on_all(v2.Pad(1, 255))]), [False, True]),
        (on_all(lambda value: value.transpose(0, 1)), [True, False, False]),
        (lambda sample: {"img": sample["img"]}, [True, False, False]),
        (lambda sample: {"img": sample["img"][:1], "valid": [False]}, [False]),
    ],
)
def test_valid_follows_reordered_frames_also_without_an_object(transform, valid, label):
    batch = make_batch()
    batch["valid"][:, 1:] = False
    batch["gt"].zero_()[:, 0] = label
    result = TransformRunner(clips=True).transform_batch(transform, batch, torch.uint8, None)
    assert result["valid"].tolist() == [valid] * 2


def test_valid_is_traced_with_the_same_random_numbers():
    def shuffle(sample):
        return {"gt": sample["gt"][torch.randperm(3)[:2]]}

    batch = make_batch()
    batch["valid"][:, 1] = batch["gt"][:, 1] = 0
    for _ in range(5):
        result = TransformRunner(clips=True).transform_batch(shuffle, batch, torch.uint8, None)
        assert result["valid"].equal(result["gt"].flatten(2).bool().any(2))
    with pytest.raises(UsageError, match="does not return their gt"):
        TransformRunner(clips=True).transform_batch(
            lambda s: {"img": s["img"][:2]}, batch, torch.uint8, None
        )
