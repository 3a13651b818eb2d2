"""VideoDataset and VideoLoader: use with torch, resuming, transforms, errors."""

import copy
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
from torch.utils.data import DataLoader, Subset, WeightedRandomSampler
from torchvision.transforms import v2
from torchvision.tv_tensors import Image

from helpers.slow import slow_except
from helpers.stores import add_vectors, open_reader, pack_train
from vsodpipe.errors import DataError, UsageError, VsodpipeError
from vsodpipe.manifest.source import Source
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.stream import loader
from vsodpipe.stream.batching.collate import BatchSample, Fields
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.transforms.tensor_types import Flow
from vsodpipe.stream.video_loader import VideoLoader

Batch = dict[str, Any]


def copied(batch: Batch) -> Batch:
    return {k: v.clone() if torch.is_tensor(v) else list(v) for k, v in batch.items()}


def same(a: Batch, b: Batch) -> bool:
    return a.keys() == b.keys() and all(
        torch.equal(v, b[k]) and v.dtype == b[k].dtype if torch.is_tensor(v) else v == b[k]
        for k, v in a.items()
    )


def train(source: Source, **options: Any) -> VideoDataset:
    return VideoDataset(source.file, "train", **options)


def test_batches_equal_those_of_training(source: Source) -> None:
    """Both use the same code and give the same frames."""
    data = Data(datasets=("TINY_train",), sample="clip", clip=3, size=(24, 32))
    clips = loader.Clips(
        [open_reader(source, "TINY_train", "files")],
        Stage(name="t", network=None, data=data, batch=4),
    )
    own = train(source, frames_per_clip=3, size=(24, 32))
    assert len(own) == len(clips.anchors) == 9
    batch = next(iter(DataLoader(own, batch_size=4)))
    want = clips.batch([(0, 0, number) for number in range(4)])
    assert all(torch.equal(batch[key], want[key]) for key in ("img", "flow", "gt", "valid"))
    assert batch["img"].shape == (4, 3, 3, 24, 32) and 0 <= batch["img"].min() < 0.5
    assert batch["video"] == ["TINY_train/ball"] * 4
    assert batch["frame"] == [
        "00000",
        "00001",
        "00002",
        "00002",
    ]  # the last one was moved inside the video
    assert batch["size"] == [(48, 64)] * 4


def test_batches_are_returned_without_a_copy(source: Source) -> None:
    data = train(source)
    samples = data.__getitems__([3, 1, 2])
    collate = DataLoader(data).collate_fn
    batch = collate(samples)
    assert batch["img"].data_ptr() == samples[0]["img"].data_ptr()
    changed = samples[:2] + [samples[2]]
    changed[1]["img"] = changed[1]["img"] * 2
    again = collate(changed)
    assert torch.equal(again["img"][1], batch["img"][1] * 2)
    assert torch.equal(again["img"][2], batch["img"][2]) and again["size"] == batch["size"]
    turned = collate(samples[::-1])
    assert torch.equal(turned["gt"][0], batch["gt"][2])
    assert type(copy.copy(samples[0])) is Fields and isinstance(samples[0], BatchSample)


@pytest.mark.slow
@pytest.mark.parametrize("method", slow_except(["fork"], ["fork", "spawn"]))
def test_workers_give_the_same(source: Source, method: str) -> None:
    data = train(source, frames_per_clip=2, transform=v2.Resize((20, 30)))
    alone = [copied(batch) for batch in DataLoader(data, batch_size=4)]
    workers = DataLoader(data, batch_size=4, num_workers=1, multiprocessing_context=method)
    assert all(same(a, b) for a, b in zip(alone, workers, strict=True))


def test_samplers_and_subsets(source: Source) -> None:
    data = train(source)
    sampler = WeightedRandomSampler([0.0] * 5 + [1.0] * 4, 6)
    (batch,) = DataLoader(data, batch_size=6, sampler=sampler)
    assert set(batch["video"]) == {"TINY_train/cube"}
    (batch,) = DataLoader(Subset(data, [0, 8]), batch_size=2)
    assert batch["frame"] == ["00000", "11"]
    names = {
        (video, frame)
        for batch in DataLoader(data, batch_size=2, shuffle=True)
        for video, frame in zip(batch["video"], batch["frame"], strict=True)
    }
    assert len(names) == 9


def test_data_errors_are_raised_in_the_loop(source: Source) -> None:
    data = train(source)
    (Path(source.root) / "TINY_train/ball/RGB/00002.jpg").write_bytes(b"no picture")
    with pytest.raises(DataError, match="00002.jpg"):
        list(DataLoader(data, batch_size=3))
    with pytest.raises(DataError, match="00002.jpg"):
        list(VideoLoader(data, batch_size=3))


def augment() -> v2.Transform:
    return v2.Compose([v2.RandomHorizontalFlip(), v2.RandomResizedCrop((16, 20), scale=(0.5, 1))])


@pytest.mark.slow
@pytest.mark.parametrize("threads", [0, 2])
def test_the_loader_resumes_to_the_same_batches(source: Source, threads: int) -> None:
    def made() -> VideoLoader:
        data = train(source, transform=augment())
        return VideoLoader(data, 2, shuffle=True, seed=3, threads=threads)

    first = made()
    epochs = [[copied(batch) for batch in first] for _ in range(2)]
    assert [len(epoch) for epoch in epochs] == [5, 5] == [len(first)] * 2
    assert not same(epochs[0][0], epochs[1][0])
    stopped = made()
    list(stopped)
    for step, _ in enumerate(stopped, 1):
        if step == 2:
            state = stopped.state_dict()
            break
    other = made()
    other.load_state_dict(state)
    rest = [copied(batch) for batch in other]
    assert len(rest) == 3 and all(map(same, rest, epochs[1][2:], strict=True))
    assert len(list(other)) == 5
    with pytest.raises(DataError, match="seed is 4 in the state, but 3"):
        other.load_state_dict({**state, "seed": 4})
    with pytest.raises(DataError, match="state: data is"):
        VideoLoader(
            train(source, keys=("img",), videos=["ball"]), 2, shuffle=True, seed=3
        ).load_state_dict(state)


def test_a_loop_left_early_starts_the_next_epoch(source: Source) -> None:
    made = VideoLoader(train(source), 4, shuffle=True, threads=0)
    next(iter(made))
    assert len(list(made)) == 3 and made.state_dict()["epoch"] == 2


def test_ranks_share_a_batch(source: Source) -> None:
    data = train(source)
    parts = [VideoLoader(data, 4, drop_last=True, rank=rank, world_size=2) for rank in range(2)]
    frames = [[name for batch in part for name in batch["frame"]] for part in parts]
    assert [len(part) for part in frames] == [4, 4]


def test_flow_moves_with_its_frame() -> None:
    vectors = Flow(torch.tensor([3.0, 4.0]).view(2, 1, 1).expand(2, 8, 12).clone())
    frame = Image(torch.zeros(3, 8, 12))
    cases: list[tuple[v2.Transform, tuple[float, float]]] = [
        (v2.RandomHorizontalFlip(1), (-3.0, 4.0)),
        (v2.RandomVerticalFlip(1), (3.0, -4.0)),
        (v2.Resize((4, 24)), (6.0, 2.0)),
        (v2.CenterCrop(4), (3.0, 4.0)),
        (v2.RandomResizedCrop((8, 12), scale=(1, 1), ratio=(1.5, 1.5)), (3.0, 4.0)),
        (v2.RandomRotation((90, 90), expand=True), (4.0, -3.0)),
        (v2.ColorJitter(0.5), (3.0, 4.0)),
    ]
    for change, want in cases:
        found = change({"img": frame, "flow": vectors})["flow"]
        assert isinstance(found, Flow)
        torch.testing.assert_close(found.mean((1, 2)).as_subclass(torch.Tensor), torch.tensor(want))
    with pytest.raises(UsageError, match="flow='images'"):
        v2.RandomAffine(10)({"img": frame, "flow": vectors})
    image = Flow(torch.zeros(3, 8, 8, dtype=torch.uint8))
    assert v2.Pad(2)(image)[0, 0, 0] == 255  # white is no motion


def test_a_transform_sees_types_and_may_add_or_drop_keys(source: Source) -> None:
    def change(sample: Batch) -> Batch:
        assert isinstance(sample["flow"], Flow) and sample["img"].dtype == torch.uint8
        return {"img": sample["img"], "mean": sample["gt"].float().mean()}

    (batch,) = DataLoader(train(source, transform=change), batch_size=9)
    plain = next(iter(DataLoader(train(source), batch_size=9)))
    assert "flow" not in batch and "gt" not in batch and batch["mean"].shape == (9,)
    torch.testing.assert_close(batch["img"], plain["img"])


@pytest.mark.slow
def test_stores_and_vectors(source: Source, tmp_path: Path) -> None:
    add_vectors(Path(source.root))
    pack_train(source, tmp_path / "TINY_train.zarr", flow="both", size=(48, 64))
    data = VideoDataset(tmp_path / "TINY_train.zarr", flow="vectors", frames_per_clip=2)
    assert data[0]["flow"].shape == (2, 2, 48, 64) and data[0]["flow"].dtype == torch.float32
    files = train(source)
    stored = VideoDataset(tmp_path / "TINY_train.zarr")
    pairs = zip(DataLoader(files, batch_size=4), DataLoader(stored, batch_size=4), strict=True)
    for a, b in pairs:
        assert same(a, b)
    with pytest.raises(UsageError, match="split='test'"):
        VideoDataset(tmp_path / "TINY_train.zarr", "test")


@pytest.mark.slow
def test_every_kind_of_source(
    source: Source, with_flow: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    want = train(source)[4]
    monkeypatch.setenv("VSODPIPE_DATA", str(with_flow))
    monkeypatch.chdir(tmp_path)
    places: list[Any] = ["TINY_train", with_flow / "TINY_train", "datasets/TINY_train/"]
    places += [["TINY_train"], Path("manifests/tiny_train.txt")]
    for place in places:
        found = VideoDataset(place)[4]
        assert found["video"].lower() == "tiny_train/ball"  # a txt manifest defines the name
        assert same({**found, "video": want["video"]}, want), place
    both = VideoDataset(["TINY_train", "TINY_test"])
    assert len(both) == 14 and both.videos[-1] == "TINY_test/dice"
    assert len(VideoDataset("tiny", "TINY_test")) == 5


def bad(**options: Any) -> Callable[[Source], Any]:
    return lambda source: train(source, **options)


@pytest.mark.slow
@pytest.mark.parametrize(
    "make, words",
    [
        (lambda source: VideoDataset(source.file), "Choose one, such as split='train'"),
        (lambda source: VideoDataset(source.file, "val"), "split='val'.*TINY_train"),
        (lambda source: VideoDataset([]), "source: expected at least one"),
        (lambda source: VideoDataset(3), "source: expected a manifest.*int"),
        (bad(keys=("img", "mask")), "key 'mask'.*Known"),
        (bad(keys=("img", "depth")), "has no depth.*Leave depth out of keys"),
        (bad(flow="vectors"), "flow='images'.*vsodpipe pack TINY_train --flow both"),
        (bad(flow="rgb"), "flow: expected"),
        (bad(videos=["bal"]), "video 'bal'. Did you mean ball"),
        (bad(frames_per_clip=0), "frames_per_clip: expected an integer"),
        (bad(size=0), "size: expected"),
        (bad(size="64x"), "size: expected"),
        (bad(size=(64.5, 96)), "size: expected"),
        (bad(keys=[]), "keys: expected at least one"),
        (bad(videos=[]), "videos: expected at least one name.*ball"),
        (bad(transform=3), "transform: expected a function"),
        (
            lambda source: train(source, transform=lambda _: None)[0],
            "transform: .*got None",
        ),
        (bad(dtype=torch.float16), "dtype: expected"),
        (lambda source: VideoLoader(train(source), 0), "batch_size: expected .* at least 1, got 0"),
        (lambda source: VideoLoader(train(source), 2.5), "batch_size: expected"),
        (lambda source: VideoLoader(train(source), seed=-1), "seed: expected"),
        (lambda source: VideoLoader(train(source), world_size=0), "world_size: expected"),
    ],
)
def test_wrong_arguments_are_named(
    make: Callable[[Source], Any], words: str, source: Source
) -> None:
    with pytest.raises(VsodpipeError, match=words):
        make(source)


def test_frames_of_several_sizes_need_a_size(source: Source) -> None:
    split = source.manifest.datasets[0]
    assert split.videos[0].size == (48, 64)
    samples = train(source).__getitems__([0, 1])
    samples[1]["img"] = samples[1]["img"][:, :40]
    with pytest.raises(DataError, match=r"64x40, 64x48.*size=\(H, W\)"):
        DataLoader(train(source)).collate_fn(samples)


def test_masks_alone_at_another_size(source: Source) -> None:
    data = train(source, keys="gt", size=[24, 32], dtype=torch.uint8, videos=["TINY_train/cube"])
    (batch,) = DataLoader(data, batch_size=4)
    assert "img" not in batch and batch["gt"].shape == (4, 1, 24, 32)
    assert batch["gt"].dtype == torch.uint8 and batch["gt"].unique().tolist() == [0, 1]


def test_a_video_without_flow(data_root: Path) -> None:
    data = VideoDataset(data_root / "TINY_train")
    assert data.keys == ("img", "gt")
    for held in (data[0], next(iter(DataLoader(data)))):
        with pytest.raises(VsodpipeError, match="no 'flow' among img, gt.*vsodpipe flow"):
            held["flow"]
        with pytest.raises(KeyError):
            held["depth"]
        assert held.get("flow") is None
    with pytest.raises(DataError, match="vsodpipe flow TINY_train"):
        VideoDataset(data_root / "TINY_train", keys=("img", "flow"))
