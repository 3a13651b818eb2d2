"""Transforms and augmentations change frames, flow, masks and `valid` together."""

import runpy
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from torchvision import tv_tensors
from torchvision.transforms import v2
from torchvision.transforms.v2 import functional as F

from helpers import ROOT
from helpers.made_frames import Made
from helpers.stores import add_vectors, pack_train
from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.flows.colour import flow_to_picture, turned
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.reading import clip_flow
from vsodpipe.stream.reading.clip_flow import FlowComposer
from vsodpipe.stream.reading.readers import FileReader
from vsodpipe.stream.transforms import augmentation, clip_tensors
from vsodpipe.stream.transforms.state import TransformState, use_state
from vsodpipe.stream.transforms.tensor_types import Flow


def train(source, **options):
    return VideoDataset(source.file, "train", **options)


def pick(frames):
    return lambda sample: {key: value[frames] for key, value in sample.items()}


def pick_at_random(sample):
    return pick(torch.from_numpy(np.random.permutation(6)[:4]))(sample)


PADS = v2.Pad(2, fill={tv_tensors.Mask: 255, "others": 0})


@pytest.mark.slow
@pytest.mark.parametrize(
    "transform",
    [
        v2.UniformTemporalSubsample(3),
        v2.UniformTemporalSubsample(8),
        v2.Compose([v2.UniformTemporalSubsample(4), PADS, v2.CenterCrop((50, 66))]),
        pick(slice(None, None, 2)),
        pick([5, 4, 3, 2, 1, 0]),
        pick_at_random,
    ],
)
@pytest.mark.parametrize("video, index", [("ball", 0), ("cube", 0)])
def test_a_transform_over_time_changes_all_keys(source, transform, video, index):
    for frame in ("00001", "00002"):
        (source.file.parent.parent / f"datasets/TINY_train/ball/GT/{frame}.png").unlink()
    options = {"frames_per_clip": 6, "videos": [video], "dtype": torch.uint8}
    options["turn_flow"] = False  # reversed clips keep their flow images
    whole = VideoDataset(f"{source.root}/TINY_train", **options)[index]
    clip = VideoDataset(f"{source.root}/TINY_train", transform=transform, **options)[index]
    assert len({len(clip[key]) for key in ("img", "flow", "gt", "valid")}) == 1
    assert not whole["valid"].all()
    for number in range(len(clip["valid"])):
        frame = {key: F.center_crop(clip[key][number], [48, 64]) for key in ("img", "flow", "gt")}
        assert any(
            all(value.equal(whole[key][original]) for key, value in frame.items())
            and clip["valid"][number] == whole["valid"][original]
            for original in range(6)
        )
    if len(clip["valid"]) == 6:
        assert clip["valid"].equal(whole["valid"].flip(0))


def test_frames_of_one_key_alone_are_refused_but_other_layouts_are_not(source):
    data = train(source, frames_per_clip=4, transform=lambda s: {**s, "img": s["img"][::2]})
    with pytest.raises(UsageError, match="2 of img, 4 of flow, 4 of gt"):
        data[0]
    for frames in (3, 4):
        data = train(source, frames_per_clip=frames)
        data.transform = lambda s: {key: value.transpose(0, 1) for key, value in s.items()}
        assert data[0]["gt"].shape[:2] == (1, frames) and data[0]["valid"].shape == (frames,)
        data.transform = lambda s: {**s, "gt": s["gt"][-1]}
        assert data[0]["gt"].shape == (1, 48, 64)
    mask = tv_tensors.Mask(torch.zeros(4, 1, 2, 2))
    assert len(v2.UniformTemporalSubsample(2)(mask)) == 4, "masks of other programs were changed"


def render(vectors):
    image = flow_to_picture(vectors.permute(1, 2, 0).numpy(), radius=6)
    return torch.from_numpy(image).permute(2, 0, 1)


@pytest.mark.parametrize(
    "transform",
    [
        v2.RandomHorizontalFlip(1),
        v2.RandomVerticalFlip(1),
        v2.RandomRotation((40, 40)),
        v2.Pad([1, 2, 3, 4], padding_mode="reflect"),
        v2.Pad(3, padding_mode="symmetric"),
        v2.Pad([2, 0], padding_mode="edge"),
        v2.Compose([v2.RandomVerticalFlip(1), v2.RandomRotation((-90, -90))]),
    ],
)
@pytest.mark.parametrize("dtype", [torch.uint8, torch.float32])
def test_turned_colours_are_those_of_the_turned_vectors(transform, dtype):
    vectors = torch.tensor([3.0, 4.0]).view(2, 1, 1).repeat(1, 12, 12)
    scale = 1 if dtype == torch.uint8 else 255
    with use_state(TransformState()):
        image = transform(Flow(render(vectors).div(scale).to(dtype)))
    expected = render(transform(Flow(vectors)).as_subclass(torch.Tensor))
    assert image.dtype == dtype and (image.float() * scale - expected).abs().max() <= 4


def test_affine_turns_colours_and_reflection_mirrors_vectors():
    vectors = torch.tensor([3.0, 4.0]).view(2, 1, 1).repeat(1, 8, 8)
    with use_state(TransformState()):
        affine = F.affine(Flow(render(vectors)), 90.0, [0, 0], 1.0, [0.0])
        assert affine.equal(v2.RandomRotation((-90, -90))(Flow(render(vectors))))
    padded = v2.Pad(2, padding_mode="reflect")(Flow(vectors))
    corners = [padded[:, y, x].tolist() for y, x in ((5, 5), (5, 0), (11, 5), (0, 11))]
    assert corners == [[3, 4], [-3, 4], [3, -4], [-3, -4]]


def test_vectors_are_tracked_from_field_to_field():
    steps = np.zeros((3, 2, 8, 20), np.float32)
    for number, field in enumerate(steps):
        field[0, 2:4, 3 * number : 3 * number + 2] = 3
    expected = np.zeros((2, 8, 20), np.float32)
    expected[0, 2:4, :2] = 9
    total = clip_flow.compose_vectors(steps)
    np.testing.assert_array_equal(total[..., :3], expected[..., :3])


@pytest.mark.slow
@pytest.mark.parametrize("size", [None, (24, 32)])
def test_flow_fits_a_clip_that_skips_frames(source, tmp_path, size, caplog):
    add_vectors(source.file.parent.parent / "datasets")
    store = tmp_path / "t.zarr"
    pack_train(source, store, flow="both", size=None)
    options = {"flow": "vectors", "videos": ["ball"]}
    steps = VideoDataset(store, frames_per_clip=5, **options)[0]["flow"].numpy()
    compose = clip_flow.compose_vectors
    cases = [
        (
            {"frames_per_clip": 3, "frame_step": 2},
            [compose(steps[:2]), compose(steps[2:4]), 2 * steps[4]],
        ),
        ({"frames_per_clip": 2, "frame_step": 3}, [compose(steps[:3]), 3 * steps[3]]),
        ({"frames_per_clip": 2, "frame_step": 9}, [compose(steps[:4]), 4 * steps[4]]),
        ({"frames_per_clip": 2, "frame_step": 3, "compose_flow": False}, steps[[0, 3]]),
    ]
    for clip, fields in cases:
        expected = clip_tensors.resize(
            {"flow": torch.from_numpy(np.stack(fields))}, size or (48, 64)
        )
        flow = VideoDataset(store, size=size, **options, **clip)[0]["flow"]
        torch.testing.assert_close(flow, expected["flow"])
    both = VideoDataset(store, frames_per_clip=2, frame_step=2, flow="both")[0]
    assert both["flow_valid"].all() and not caplog.text
    with pytest.raises(UsageError, match="cannot be composed"):
        VideoDataset(store, frames_per_clip=2, frame_step=2, compose_flow=True)
    with pytest.raises(UsageError, match="vectors still lead to the next frame of the original"):
        VideoDataset(store, frames_per_clip=4, transform=pick([0, 2]), **options)[0]


@pytest.mark.parametrize("mirrored, angle", [(True, 0), (False, 7.5), (True, -130)])
def test_looked_up_colours_equal_the_formula(mirrored, angle):
    image = np.random.default_rng(0).integers(0, 256, (60, 80, 3), np.uint8)
    image[0, :3] = [[255] * 3, [0] * 3, [9] * 3]
    result = augmentation.rotate_colours(image, mirrored=mirrored, angle=angle).astype(int)
    errors = np.abs(result - turned(image, mirrored=mirrored, angle=angle))
    assert np.quantile(errors, 0.999) <= 3 and not errors[0, :3].any()


@pytest.mark.parametrize("size", [(48, 64), (30, 40), (64, 96)])
@pytest.mark.parametrize("soft", [False, True])
def test_augmentations_equal_those_of_torchvision(source, size, soft):
    reference = runpy.run_path(str(ROOT / "benchmarks/stream_augment.py"))["augment"]
    files = FileReader(Dataset.from_name(source, "TINY_train"))
    clip = files.load_clip(0, [0, 1], ("img", "flow", "gt"), soft=soft)
    options = models.stages("dbsnet")["finetune"].augment
    for seed in range(12):
        change = clip_tensors.sample_change(options, np.random.default_rng(seed))
        native = (480, 640 if seed % 2 else 854)
        ours = augmentation.augment(clip, change, native, soft=soft, enlarge_to=size)
        theirs = reference(clip, change, native, soft=soft)
        ours, theirs = (clip_tensors.resize(part, size, soft=soft) for part in (ours, theirs))
        for key, limit in (("img", 1.5), ("flow", 1.5), ("gt", 1 if soft else 0.005)):
            errors = (ours[key].float() - theirs[key]).abs()
            assert errors[..., 6:-6, 6:-6].mean() <= limit, (key, change)
            assert errors.mean() <= 3 * limit, "the borders differ"


@pytest.mark.parametrize("stored", [(96, 96), (48, 160)])
@pytest.mark.parametrize("flip", [False, True])
def test_rotating_a_stretched_frame_does_not_shear_it(stored, flip):
    native = (96, 192)
    y, x = torch.meshgrid(torch.linspace(-1, 1, 96), torch.linspace(-2, 2, 192), indexing="ij")
    vectors = torch.stack([3 + y, 2 - x])
    frame = {
        "img": (127 + 60 * torch.stack([x, y, x * y])).byte(),
        "gt": ((x - 0.2).abs().maximum(y.abs()) < 0.4).byte()[None],
        "flow": render(vectors),
        "vectors": vectors,
    }
    clip = {key: value[None] for key, value in frame.items()}
    change = clip_tensors.NO_CHANGE._replace(angle=20.0, flip=flip, turn_flow=True)
    from_files = clip_tensors.resize(augmentation.augment(clip, change, native), stored)
    from_store = augmentation.augment(clip_tensors.resize(clip, stored), change, native)
    for key, limit in (("img", 0.5), ("flow", 1), ("gt", 0.02), ("vectors", 0.01)):
        errors = (from_store[key].float() - from_files[key]).abs()
        assert F.center_crop(errors, [side // 2 for side in stored]).mean() < limit, key


class Accelerating(Made):
    """Flow that is the same at all pixels: frame t lies at x = t * t. There is a cut before 9."""

    def __init__(self, gap):
        super().__init__((14,))
        self.gap = gap

    @property
    def packing(self):
        record = {"gap": abs(self.gap), "direction": "forward" if self.gap > 0 else "backward"}
        return SimpleNamespace(flow_records={"vectors": record})

    def cuts(self, video):
        return (9,)

    def read_clips(self, clips, out, flow):
        ((key, fields),) = out.items()
        for frame, field in zip(clips[0][1], fields, strict=True):
            field[...] = (frame + (self.gap if key == "flow" else -self.gap)) ** 2 - frame**2


@pytest.mark.parametrize(
    ("key", "gap", "frames", "expected"),
    [
        ("flow", 1, (0, 3, 6), [9 - 0, 36 - 9, (64 - 36) * 3 / 2]),
        ("flow", 2, (1, 5), [25 - 1, (49 - 25) * 2]),
        ("flow", 2, (1, 4), [(25 - 1) * 3 / 4, (64 - 16) * 3 / 4]),
        ("flow", -1, (2, 4), [0 - 4, 4 - 16]),
        ("flow_backward", 1, (10, 13), [(81 - 100) * 3, 100 - 169]),
    ],
)
def test_flow_spans_a_step_and_is_extrapolated_at_a_cut(key, gap, frames, expected):
    reader = Accelerating(gap)
    flow = np.empty((len(frames), 2, *reader.shape), np.float32)
    reader.read_clips([(0, frames)], {key: flow}, "vectors")
    FlowComposer(reader, 0).compose_over_step(key, frames, frames[1] - frames[0], flow)
    assert flow[:, 0, 3, 4].tolist() == pytest.approx(expected)
