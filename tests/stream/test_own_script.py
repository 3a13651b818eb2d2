"""What the dataset class of a typical repository does, with one argument each."""

import pickle
import re
import shlex
import shutil

import pytest
import torch
from torch.utils.data import ConcatDataset, DataLoader
from torchvision.transforms import v2

import vsodpipe as vp
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import images
from vsodpipe.store.reader import Store
from vsodpipe.stream.reading import sources

NAME = "TINY_train"
MEAN = (0.485, 0.456, 0.406)
STD = (0.229, 0.224, 0.225)
NORMALIZE = [v2.ToDtype(torch.float32, scale=True), v2.Normalize(MEAN, STD)]


@pytest.fixture
def root(flow_once, tmp_path, monkeypatch):
    """A data root with flow images in the working directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    sources._warn_once.cache_clear()
    return shutil.copytree(flow_once, tmp_path / "datasets")


def read_all(source=NAME, split=None, **options):
    dataset = vp.VideoDataset(source, split, **options)
    return next(iter(DataLoader(dataset, batch_size=len(dataset))))


def assert_same(first, second):
    assert first.keys() == second.keys()
    for key, value in first.items():
        assert value.equal(second[key]) if torch.is_tensor(value) else value == second[key], key


def test_tuples_come_through_every_loader(root):
    whole = read_all()
    dataset = vp.VideoDataset(NAME, as_tuple=("gt", "img", "valid", "video"))
    assert dataset.keys == ("gt", "img")
    assert type(pickle.loads(pickle.dumps(dataset[0]))) is tuple
    mixed = ConcatDataset([dataset, [tuple(dataset[0])]])
    for loader in (DataLoader(dataset, 9), vp.VideoLoader(dataset, 9), DataLoader(mixed, 10)):
        gt, img, valid, video = next(iter(loader))
        assert gt[:9].equal(whole["gt"]) and img[:9].equal(whole["img"])
        assert valid.all() and list(video[:9]) == whole["video"]
    *_, (_, _, valid, _) = vp.VideoLoader(dataset, 2, rank=1, world_size=2)
    assert valid.tolist() == [False], "the sample that pads the last batch counts"


def test_normalize_leaves_flow_images_alone(root, caplog):
    flow = read_all()["flow"]
    assert read_all(transform=v2.Compose(NORMALIZE), normalize_flow=False)["flow"].equal(flow)
    assert read_all(transform=v2.Compose(NORMALIZE))["flow"].equal(flow)
    assert not caplog.text


@pytest.mark.parametrize("is_first", [False, True])
def test_flow_images_are_normalised_like_frames_before_or_after_geometry(root, is_first):
    geometry = [v2.RandomHorizontalFlip(1), v2.Pad(2)]
    plain = read_all(transform=v2.Compose(geometry), turn_flow=True)["flow"]
    steps = [*NORMALIZE, *geometry] if is_first else [*geometry, *NORMALIZE]
    batch = read_all(transform=v2.Compose(steps), turn_flow=True, normalize_flow=True)
    torch.testing.assert_close(batch["flow"], v2.Normalize(MEAN, STD)(plain))
    assert batch["gt"].unique().tolist() == [0, 1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"normalize_flow": True}, "no transform"),
        ({"normalize_flow": True, "transform": v2.Pad(1)}, "no Normalize got"),
        ({"normalize_flow": True, "transform": v2.Pad(1), "keys": "img"}, "no flow images"),
        ({"as_tuple": True}, "expected strings"),
        ({"as_tuple": ()}, "at least one"),
        ({"as_tuple": ("image",)}, "Did you mean img"),
        ({"as_tuple": ("img", "gt"), "keys": ["img"]}, "gt is not among keys"),
        ({"as_tuple": ("flow_vectors",)}, "needs flow='both'"),
        ({"size": True}, "size: expected"),
        ({"size": "big"}, "size: expected"),
        ({"flow": "colours"}, "'images', 'vectors' or 'both'"),
    ],
)
def test_arguments_that_cannot_work_are_refused(root, options, message):
    with pytest.raises(UsageError, match=message):
        read_all(**options)


@pytest.mark.parametrize("size", [(24, 40), 32, "24x40", "short:24", "native"])
@pytest.mark.slow
def test_a_size_means_the_same_as_in_pack(root, size):
    vp.commands.pack(NAME, size=size, out="a.zarr", quiet=True)
    shape = vp.VideoDataset("a.zarr")[0]["img"].shape
    assert vp.VideoDataset(NAME, size=size)[0]["img"].shape == shape
    assert vp.VideoDataset("a.zarr", size=size)[0]["img"].shape == shape


@pytest.mark.slow
def test_the_advice_for_vectors_leads_to_them_by_the_same_name(root, vsodpipe):
    vp.commands.pack(NAME, size=32, quiet=True)
    with pytest.raises(UsageError, match="For vectors, run: ") as refusal:
        vp.VideoDataset(NAME, flow="vectors")
    for advice in str(refusal.value).partition("run: ")[2].split(" && "):
        assert vsodpipe(*shlex.split(advice)[1:])[0] == 0
    stored = read_all(f"datasets/{NAME}.zarr", flow="vectors", size=32)
    assert_same(read_all(flow="vectors", size=32), stored)
    flip = v2.RandomHorizontalFlip(1)
    both = read_all(flow="both", size=32, transform=flip, turn_flow=False)
    assert both["flow"].shape[1] == 3
    assert both["flow_vectors"][:, 0].equal(-stored["flow"][:, 0].flip(-1))
    vp.commands.manifest(NAME, video="cube", name="part", quiet=True)
    assert read_all("part", flow="vectors", size=32)["flow"].equal(stored["flow"][5:])


@pytest.mark.slow
@pytest.mark.parametrize("source", [(NAME, None), ("split", "val")])
def test_a_store_with_the_same_samples_is_read(root, source, monkeypatch, caplog):
    vp.commands.manifest(NAME, hold_out=0.5, name="split", quiet=True)
    forms = [{}, {"size": (20, 28), "frames_per_clip": 2}]
    from_files = [read_all(*source, **options) for options in forms]
    digest = vp.VideoDataset(*source).planner.hash_order()
    vp.commands.pack(NAME, size="native", quiet=True)
    datasets = [vp.VideoDataset(*source, **options) for options in forms]
    monkeypatch.setattr(images, "read_image", lambda path: pytest.fail(f"{path} is decoded"))
    for dataset, expected in zip(datasets, from_files, strict=True):
        assert_same(next(iter(DataLoader(dataset, len(dataset)))), expected)
    assert datasets[0].planner.hash_order() == digest and not caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "reason"),
    [({"size": 32}, "resized its frames to 32x32"), ({"compression": "small"}, "small is lossy")],
)
def test_another_store_is_named_once(root, caplog, options, reason):
    expected = read_all(size=32)
    vp.commands.pack(NAME, **{"size": "native", **options}, quiet=True)
    for _ in range(2):
        assert_same(read_all(size=32), expected)
    (message,) = caplog.messages
    assert reason in message
    assert len(vp.VideoDataset(re.search(r"VideoDataset\('(.*)'\)", message)[1])) == 9


@pytest.mark.parametrize("change", ["mask", "video"])
@pytest.mark.slow
def test_an_outdated_store_is_not_read(root, caplog, change):
    vp.commands.pack(NAME, size="native", engine="dis", flow="both", quiet=True)
    if change == "mask":
        shutil.copy(root / NAME / "ball/GT/00004.png", root / NAME / "ball/GT/00000.png")
    else:
        shutil.copytree(root / NAME / "ball", root / NAME / "new")
    masks = read_all(keys=("img", "gt"))["gt"]
    assert masks[0].equal(masks[4]) if change == "mask" else len(masks) == 14
    assert "not its store" in caplog.text and "vsodpipe update" in caplog.text
    with pytest.raises(DataError, match="vsodpipe update"):
        vp.VideoDataset(NAME, flow="vectors")


@pytest.mark.slow
def test_the_advice_for_vectors_keeps_the_settings_of_the_store(vsodpipe, with_flow):
    assert vsodpipe("pack", "TINY_test", "--size", "24x32", "--compression", "lossless")[0] == 0
    with pytest.raises(UsageError) as caught:
        vp.VideoDataset("TINY_test", flow="vectors", keys=("img", "flow"))
    for advice in str(caught.value).rpartition("run: ")[2].split(" && "):
        code, _, err = vsodpipe(*shlex.split(advice)[1:])
        assert code == 0, err
    assert Store("datasets/TINY_test.zarr").metadata["compression"] == "lossless"
    assert vp.VideoDataset("TINY_test", flow="vectors")[0]["flow"].shape == (2, 24, 32)
