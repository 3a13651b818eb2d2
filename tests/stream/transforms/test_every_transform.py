"""Each v2 transform of the installed torchvision, with the usual keys, in and after the dataset.

The expected values come from torchvision alone, which gets each tensor by itself as an image or a
mask, with the same random numbers.
"""

import inspect
import warnings
from functools import cache

import cv2
import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader, default_collate
from torchvision import tv_tensors
from torchvision.transforms import v2

import vsodpipe as vp
from vsodpipe.errors import UsageError

pytestmark = pytest.mark.filterwarnings(
    "ignore:.*passing through inputs of type", "ignore:The image decoding:DeprecationWarning"
)

HEIGHT, WIDTH = 24, 32
CLIP = 3
KEYS = [
    (("img", "label"), "images"),
    (("img", "flow", "label"), "vectors"),
    (("img", "flow", "depth", "label"), "images"),
    (("img", "gt", "flow"), "images"),
    (("flow", "label"), "vectors"),
    (("flow", "label"), "images"),
    (("depth", "label"), "images"),
    (("flow", "gt"), "vectors"),
]
REQUIRED_ARGUMENTS = {
    "size": (16, 20),
    "degrees": (20, 40),
    "padding": 3,
    "kernel_size": 3,
    "bits": 4,
    "threshold": 0.5,
    "sharpness_factor": 2,
    "quality": 80,
    "target_size": (20, 28),
    "min_size": 16,
    "max_size": 20,
    "mean": [0.5] * 3,
    "std": [0.2] * 3,
    "dtype": torch.float32,
    "num_samples": 2,
}
OPTIONAL_ARGUMENTS = {"p": 1.0, "num_classes": 2, "num_output_channels": 3}
OWN_ARGUMENTS = {"ColorJitter": {"brightness": (1.2, 1.4)}, "ToDtype": {"scale": True}}
LEFT_OUT = {
    *("Transform", "Compose", "RandomApply", "RandomChoice", "RandomOrder", "Lambda"),  # of others
    *("ToPILImage", "ToPureTensor", "ToCVCUDATensor", "CVCUDAToTensor", "FiveCrop", "TenCrop"),
}
"""The transforms that only call others, or that return no typed tensor."""
MIXING = ("CutMix", "MixUp")
DISTORTING = ("ElasticTransform", "RandomAffine", "RandomPerspective")


def create_transform(name, **options):
    """Return a transform with those `options` that it takes; None if an argument has no value."""
    kind = getattr(v2, name)
    parameters = inspect.signature(kind).parameters
    required = {key for key, each in parameters.items() if each.default is each.empty}
    if not required <= REQUIRED_ARGUMENTS.keys():
        return None
    arguments = {key: REQUIRED_ARGUMENTS[key] for key in required} | OWN_ARGUMENTS.get(name, {})
    options |= OPTIONAL_ARGUMENTS
    arguments |= {key: options[key] for key in options.keys() & parameters.keys()}
    with warnings.catch_warnings(action="ignore"):  # some are deprecated
        return kind(**arguments)


TRANSFORMS = {
    name: transform
    for name, kind in vars(v2).items()
    if name not in LEFT_OUT and inspect.isclass(kind) and issubclass(kind, v2.Transform)
    if (transform := create_transform(name)) is not None
}


@pytest.fixture(scope="module")
def open_dataset(tmp_path_factory):
    """Return a function that opens two videos, in which no two frames or arrays are alike."""
    rng = np.random.default_rng(0)

    def render(channels):
        coarse = rng.random((CLIP, 4, 5, channels), np.float32)
        return np.stack([cv2.resize(frame, (WIDTH, HEIGHT)) for frame in coarse])

    videos = {
        f"v{label}": {
            "img": render(3),
            "gt": render(1) > 0.5,
            "flow": 8 * render(2) - 4,
            "depth": (255 * render(1)).astype(np.uint8),
            "attributes": {"label": label},
        }
        for label in range(2)
    }
    folder = tmp_path_factory.mktemp("every_transform")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        vp.write_store("s.zarr", videos, size="native", flow="both", quiet=True)

    @cache
    def open_with(keys, flow, clip=None, **options):
        options = {"turn_flow": False, "normalize_flow": False, "check_transform": False} | options
        return vp.VideoDataset(
            folder / "s.zarr", keys=keys, flow=flow, frames_per_clip=clip, **options
        )

    return open_with


def is_geometric(name):
    return type(TRANSFORMS[name]).__module__.endswith("_geometry")


def run_seeded(transform, sample):
    torch.manual_seed(1)
    return transform(sample)


def run_alone(transform, tensor, kind, label):
    """Return what torchvision makes of a tensor of its type `kind`, and of the label."""
    result = run_seeded(transform, {"x": kind(tensor), "label": label})
    return result["x"].as_subclass(torch.Tensor), result["label"]


def measure_linear_map(transform):
    """Return the matrix (2, 2) with which a geometric transform maps a step (x, y)."""
    x, y = torch.meshgrid(torch.arange(WIDTH), torch.arange(HEIGHT), indexing="xy")
    grid = torch.stack([x, y, torch.ones_like(x)]).float()
    moved = run_seeded(transform, tv_tensors.Image(grid)).as_subclass(torch.Tensor)
    rows, columns = torch.nonzero(moved[2] > 0.999, as_tuple=True)
    targets = torch.stack([columns, rows, torch.ones_like(rows)], 1).float()
    inverse = torch.linalg.lstsq(targets, moved[:2, rows, columns].T).solution[:2].T
    return inverse.inverse()


def compute_expected(name, plain, kind):
    """Return the tensors of `plain` as the transform `name` has to leave them."""
    transform = TRANSFORMS[name]
    moves_all = is_geometric(name) or name in (*MIXING, "UniformTemporalSubsample")
    label = plain.get("label", torch.tensor(0))
    expected = {}
    for key, value in plain.items():
        if key == "label":
            frames = next(iter(plain.values())).float()
            expected[key] = run_alone(transform, frames, kind, label)[1] if moves_all else label
        elif key == "img":
            expected[key] = run_alone(transform, value, kind, label)[0]
        elif not moves_all:
            expected[key] = value
        elif key == "gt":
            mask_kind = tv_tensors.Mask if is_geometric(name) else kind
            expected[key] = run_seeded(transform, mask_kind(value))
        elif key == "flow" and value.shape[-3] == 3:  # it is padded with white
            white = 255 if value.dtype == torch.uint8 else 1
            expected[key] = run_alone(create_transform(name, fill=white), value, kind, label)[0]
        else:
            expected[key] = run_alone(transform, value, kind, label)[0]
            if key == "flow" and is_geometric(name):
                matrix = measure_linear_map(transform)
                expected[key] = torch.einsum("ij,...jhw->...ihw", matrix, expected[key])
    return expected


def assert_alike(found, expected, key):
    """Allow for rounding, and for OpenCV's choice of the nearest neighbour in a few pixels."""
    assert found.shape == expected.shape, key
    found = found / 255 if found.dtype == torch.uint8 and key != "gt" else found.float()
    expected = expected / 255 if expected.dtype == torch.uint8 and key != "gt" else expected.float()
    is_vectors = key == "flow" and found.shape[-3] == 2
    tolerance = 0.1 if is_vectors else 0.01  # the linear map is only measured
    wrong_share = float(((found - expected).abs() > tolerance).float().mean())
    assert wrong_share < 0.01, key


def is_refused_by_torchvision(name, plain, kind):
    """Return whether a transform refuses the frames and masks of a plain dict."""
    first = next(iter(plain.values()))
    if "img" in plain or is_geometric(name) or name in MIXING:  # these treat flow like frames
        sample = {"img": kind(first), "label": plain.get("label")}
    else:
        sample = {"flow": first.as_subclass(tv_tensors.TVTensor)}
    if "gt" in plain:
        sample["gt"] = tv_tensors.Mask(plain["gt"])
    try:
        TRANSFORMS[name](sample)
    except TypeError, ValueError, RuntimeError:
        return True
    return False


@pytest.mark.parametrize("place", ["dataset", "batch"])
@pytest.mark.parametrize("name", sorted(TRANSFORMS))
def test_a_transform_gives_the_values_of_torchvision(open_dataset, name, place):
    transform = TRANSFORMS[name]
    for number, (keys, flow) in enumerate(KEYS):
        for clip in (None, CLIP) if name in MIXING else ((None, CLIP)[number % 2],):
            is_video = clip and (place == "dataset" or name in MIXING)
            kind = tv_tensors.Video if is_video else tv_tensors.Image
            if place == "dataset":
                dataset = open_dataset(keys, flow, clip, dtype=torch.uint8)
                dataset.transform = None
                loaded = dataset[0]
                dataset.transform = lambda sample: run_seeded(transform, sample)
            else:
                dataset = open_dataset(keys, flow, clip)
                loaded = default_collate([dataset[0], dataset[len(dataset) - 1]])
            plain = {key: loaded[key] for key in keys}

            def apply(dataset=dataset, loaded=loaded):
                return dataset[0] if place == "dataset" else run_seeded(transform, loaded)

            picks_frames_late = (name, place) == ("UniformTemporalSubsample", "batch")
            if picks_frames_late or (name in DISTORTING and flow == "vectors"):
                with pytest.raises(UsageError, match="cannot pick frames|Use flow='images'"):
                    apply()
            elif is_refused_by_torchvision(name, plain, kind):
                with pytest.raises((TypeError, ValueError, RuntimeError, UsageError)):
                    apply()
            else:
                found = apply()
                for key, expected in compute_expected(name, plain, kind).items():
                    assert_alike(found[key], expected, key)


def test_the_matrix_has_the_transforms_of_torchvision():
    assert len(TRANSFORMS) >= 45 and {*MIXING, *DISTORTING, "RandomCrop"} <= TRANSFORMS.keys()


@pytest.mark.parametrize("as_tuple", [None, ("img", "label", "flow")])
def test_mixing_in_a_collate_fn_gives_every_batch(open_dataset, as_tuple):
    mix = v2.RandomChoice([v2.MixUp(num_classes=2), v2.CutMix(num_classes=2)])
    dataset = open_dataset(("img", "flow", "label"), "vectors", CLIP, as_tuple=as_tuple)
    batches = list(DataLoader(dataset, 2, collate_fn=lambda each: mix(default_collate(each))))
    assert [batch[1 if as_tuple else "label"].shape for batch in batches] == [(2, 2)] * CLIP


def test_flow_that_a_user_has_typed_is_mixed_and_keeps_its_type(open_dataset):
    dataset = open_dataset(("img", "flow", "label"), "vectors")
    batch = default_collate([dataset[0], dataset[CLIP]])
    expected = run_seeded(TRANSFORMS["MixUp"], batch)["flow"]
    batch["flow"] = vp.Flow(batch["flow"])
    mixed = run_seeded(TRANSFORMS["MixUp"], batch)["flow"]
    assert type(mixed) is vp.Flow and mixed.equal(expected)


def test_labels_are_removed_with_their_boxes(open_dataset):
    sample = open_dataset(("img", "label"), "images")[0]
    corners = [[0, 0, 0, 0], [2, 2, 9, 9]]
    sample["boxes"] = tv_tensors.BoundingBoxes(corners, format="XYXY", canvas_size=(HEIGHT, WIDTH))
    sample["labels"] = torch.tensor([7, 8])
    assert v2.SanitizeBoundingBoxes()(sample)["labels"].tolist() == [8]


@pytest.mark.parametrize("flow", ["images", "vectors"])
def test_flow_alone_equals_flow_beside_frames(open_dataset, flow):
    steps = [lambda sample: {**sample}, v2.RandomResizedCrop(20), v2.RandomCrop(12, padding=2)]
    options = {"transform": v2.Compose(steps)}
    alone, beside = (
        next(iter(vp.VideoLoader(open_dataset(keys, flow, CLIP, **options), 2)))
        for keys in (("flow", "label"), ("img", "flow", "label"))
    )
    assert alone["flow"].equal(beside["flow"]) and alone.keys() == beside.keys() - {"img"}


@pytest.mark.parametrize(
    "transform", [v2.RandomErasing(1), lambda sample: v2.RandomCrop(8)({**sample})]
)
def test_a_step_that_needs_frames_says_so(open_dataset, transform):
    with pytest.raises(UsageError, match="Add 'img' to"):
        open_dataset(("flow",), "vectors", transform=transform)[0]


@pytest.mark.parametrize("keys", [("flow",), ("img", "flow", "depth")])
@pytest.mark.parametrize("crop", [v2.FiveCrop(8), v2.TenCrop(8), v2.TenCrop(8, vertical_flip=True)])
def test_five_and_ten_crops_take_flow_along(open_dataset, crop, keys):
    batch = default_collate([open_dataset(keys, "vectors")[0]])
    cropped = crop(batch)
    for key in keys:
        expected = torch.stack(crop(batch[key]))
        if key == "flow" and len(expected) == 10:
            expected[5:, :, int(crop.vertical_flip)] *= -1
        assert torch.stack(cropped[key]).equal(expected), key


@pytest.mark.parametrize("keys", [("flow",), ("img", "flow")])
def test_a_dataset_refuses_several_crops_of_one_frame(open_dataset, keys):
    with pytest.raises(UsageError, match="TenCrop.*to the batch"):
        open_dataset(keys, "vectors", transform=v2.TenCrop(8))[0]
