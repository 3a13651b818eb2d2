"""VideoDataset and VideoLoader in one's own loop: what `train` checks and draws holds here too."""

import random
import shutil
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

import numpy as np
import pytest
import torch
from torch.testing._internal.distributed.fake_pg import FakeStore
from torch.utils.data import ConcatDataset, DataLoader, Subset
from torchvision.transforms import v2

from helpers.stores import pack_train, serve_folder, use_small_shards
from vsodpipe import models
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.schema import dump
from vsodpipe.manifest.source import Source
from vsodpipe.models.recipe import override
from vsodpipe.pack import job as pack_job
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings
from vsodpipe.stream import loader
from vsodpipe.stream.batching import buffers
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.reading.readers import FileReader
from vsodpipe.stream.video_loader import VideoLoader


def train(source, **options):
    return VideoDataset(source.file, "train", **options)


def name_samples(batches):
    return [pair for batch in batches for pair in zip(batch["video"], batch["frame"], strict=True)]


def write_mixture(source: Source, weight, split="train"):
    """Return a manifest whose second dataset, of 5 frames, has this weight."""
    second = source.split("TINY_test").model_copy(update={"split": split, "weight": weight})
    first = source.split("TINY_train").model_copy(update={"split": split})
    file = Path(source.file).with_name("mixture.json")
    file.write_bytes(dump(source.manifest.model_copy(update={"datasets": (first, second)})))
    return file


@pytest.mark.parametrize("change", ["replaced frame", "removed mask"])
def test_an_outdated_manifest_is_refused(source, change):
    folder = Path(source.root, "TINY_train")
    if change == "replaced frame":
        shutil.copy(folder / "cube/RGB/9.jpg", folder / "ball/RGB/00001.jpg")
        assert len(train(source, keys=("img", "gt"))) == 9, "old flow matters only if it is read"
        with pytest.raises(DataError, match="made from other frames"):
            VideoDataset(folder)
    else:
        (folder / "ball/GT/00001.png").unlink()
    for make in (train, lambda source: VideoDataset.from_recipe("ianet", source.file, "train")):
        with pytest.raises(DataError, match="run: vsodpipe update"):
            make(source)
    assert len(VideoDataset(source.file, "test")) == 5


def test_a_manifest_that_lacks_an_added_video_is_read_with_a_warning(source, caplog):
    shutil.copytree(Path(source.root, "TINY_train/cube"), Path(source.root, "TINY_train/new"))
    assert len(train(source)) == 9
    assert "vsodpipe update" in caplog.text


def test_a_weight_gives_the_samples_of_its_dataset_more_indices(source):
    assert len(VideoDataset(write_mixture(source, 3), keys="gt")) == 9 + 3 * 5


def test_flow_images_of_clips_that_skip_frames_are_not_flagged_as_measured(source, caplog):
    stored = train(source, frames_per_clip=2, frame_step=2, compose_flow=False)[0]
    sample = train(source, frames_per_clip=2, frame_step=2)[0]
    assert stored["flow_valid"].all() and not sample["flow_valid"].any()
    assert sample["flow"].equal(stored["flow"]) and not caplog.text
    assert train(source, frames_per_clip=2)[0]["flow_valid"].all()


def test_a_manifest_without_training_data_proposes_its_first_split(source):
    file = Path(source.file)
    file.write_text(file.read_text().replace('"train"', '"val"'))
    with pytest.raises(UsageError, match="Choose one, such as split='val'"):
        VideoDataset(file)


@pytest.mark.slow
@pytest.mark.parametrize("weight, count", [(3, 15), (0.4, 2), (1.6, 8)])
@pytest.mark.parametrize("kind", [VideoLoader, DataLoader])
def test_weights_of_the_manifest_count(source, weight, count, kind):
    file = write_mixture(source, weight)
    batches = kind(VideoDataset(file, keys="gt", size=8), 4, shuffle=True)
    frames = set()
    for _ in range(16):
        samples = name_samples(batches)
        videos = Counter(video for video, _ in samples)
        assert videos == {"TINY_train/ball": 5, "TINY_train/cube": 4, "TINY_test/dice": count}
        frames |= set(samples)
    assert len(frames) == 14, "a fraction must be another one in each epoch"


@pytest.mark.parametrize("split, count", [("train", 24), ("val", 14), ("test", 14)])
def test_only_training_data_is_weighted(source, split, count):
    file = write_mixture(source, 3, split)
    assert len(VideoDataset(file)) == count
    assert len(VideoDataset(file, weighted=False)) == 14


@pytest.mark.parametrize("model", ["dbsnet", "dpa"])
def test_a_recipe_gives_the_batches_of_its_training(source, model):
    file = write_mixture(source, 1.6)
    settings = ["data.size=[32,32]", "batch=4", "seed=5"]
    stage = override(models.stages(model)["finetune"], settings)
    data = VideoDataset.from_recipe(model, file, stage="finetune", settings=settings)
    files = [FileReader(Dataset.from_name(source, name)) for name in ("TINY_train", "TINY_test")]
    clips = loader.Clips(files, stage, [1, 1.6])
    own = VideoLoader(data, 4, shuffle=True, seed=5, drop_last=True)
    own.set_epoch(2)
    for batch, expected in zip(own, loader.loader(clips, 2, 0, 0), strict=True):
        assert all(
            batch[key].equal(value) for key, value in expected.items() if key not in ("key", "size")
        )
    assert not data[0]["img"].equal(data[0]["img"]), "a DataLoader gets random augmentations"
    with pytest.raises(UsageError, match="stage 'fine'"):
        VideoDataset.from_recipe(model, file, stage="fine")


@pytest.mark.parametrize("stored", [False, True])
@pytest.mark.parametrize("keys", [None, ("img", "gt")])
def test_labelled_and_unlabelled_data_mix(data_root, tmp_path, stored, keys):
    shutil.rmtree(data_root / "TINY_test/dice/GT")
    places = [data_root / "TINY_test", data_root / "TINY_train"]
    if stored:
        files = VideoDataset(places[0]).readers[0]
        places[0] = tmp_path / "unlabelled"
        pack_job.pack(files.origin, places[0], PackSettings(None), Reporter(True))
    data = VideoDataset(places, frames_per_clip=2, keys=keys, transform=v2.CenterCrop(40))
    (batch,) = VideoLoader(data, 14)
    assert batch["valid"].tolist() == [[False] * 2] * 5 + [[True] * 2] * 9
    assert batch["gt"].flatten(2).any(2).equal(batch["valid"])


def test_a_video_without_masks_in_labelled_data_is_named(data_root, caplog):
    shutil.rmtree(data_root / "TINY_train/cube/GT")
    assert len(VideoDataset(data_root / "TINY_train")) == 5
    assert "no samples from 1 video without masks: TINY_train/cube" in caplog.text


class Extended(VideoDataset):
    def __getitem__(self, index):
        return {**super().__getitem__(index), "index": int(index), "noise": np.random.rand()}


class Pairs(VideoDataset):
    def __getitem__(self, index):
        sample = super().__getitem__(index)
        return sample["img"].neg_(), super().__getitem__(index)["img"]


class Twice(VideoDataset):
    def __len__(self):
        return 2 * super().__len__()

    def __getitem__(self, index):
        return super().__getitem__(index // 2)


@pytest.mark.parametrize("kind", [VideoLoader, DataLoader])
def test_the_getitem_of_a_subclass_is_used(source, kind):
    (plain,) = kind(train(source), 9)
    (batch,) = kind(Extended(source.file, "train"), 9)
    assert batch["index"].tolist() == list(range(9)) and batch["size"] == plain["size"]
    ((negated, images),) = kind(Pairs(source.file, "train"), 9)
    assert negated.equal(-plain["img"]) and images.equal(plain["img"])


class Batched(VideoDataset):
    def __getitems__(self, indices):
        return list(indices)


@pytest.mark.parametrize(
    ("kind", "method", "length"), [(Twice, "__len__", 18), (Batched, "__getitems__", 9)]
)
def test_other_overrides_need_torchs_loader(source, kind, method, length):
    data = kind(source.file, "train")
    with pytest.raises(UsageError, match=f"has its own {method}.*use torch's DataLoader"):
        VideoLoader(data)
    assert len(list(DataLoader(data))) == length


def test_a_subclass_inside_torchs_wrappers(source):
    data = Extended(source.file, "train")
    for wrapper in (Subset(data, [7, 2]), Subset(ConcatDataset([data, data]), [16, 2])):
        (batch,) = DataLoader(wrapper, 2)
        assert batch["index"].tolist() == [7, 2]


def add_draws(sample):
    return {**sample, "draws": [torch.rand(()).item(), np.random.rand(), random.random()]}


def test_transforms_are_seeded_and_leave_the_generators_alone(source):
    data = Extended(source.file, "train", keys="gt", transform=add_draws)

    def draw(data, **options):
        return torch.cat([batch["draws"] for batch in VideoLoader(data, **options)])

    before = torch.get_rng_state(), np.random.get_state()[1].copy(), random.getstate()
    draws = draw(data, batch_size=2)
    assert len(draws.unique()) == 27 and not draws.equal(draw(data, seed=1))
    assert draws.equal(draw(train(source, keys="gt", transform=add_draws), batch_size=3, threads=0))
    noise = [next(iter(VideoLoader(data, 9)))["noise"] for _ in range(2)]
    assert noise[0].equal(noise[1])
    assert torch.get_rng_state().equal(before[0]) and random.getstate() == before[2]
    assert (np.random.get_state()[1] == before[1]).all()


@contextmanager
def process_group(rank, world_size):
    torch.distributed.init_process_group(
        "fake", store=FakeStore(), rank=rank, world_size=world_size
    )
    try:
        yield
    finally:
        torch.distributed.destroy_process_group()


@pytest.mark.parametrize("ranks", [2, 4])
def test_ranks_come_from_torch_distributed(source, ranks, caplog):
    data = train(source, keys="gt")
    whole = name_samples(VideoLoader(data, 4, shuffle=True))
    valid = []
    for rank in range(ranks):
        early = VideoLoader(data, 4, shuffle=True)  # before the group exists, as with Lightning
        with process_group(rank, ranks):
            batches = list(early)
            assert name_samples(VideoLoader(data, 4, shuffle=True, world_size=1)) == whole
            with pytest.raises(UsageError, match="world_size=1"):
                VideoLoader(data, 3)
        assert [len(batch["gt"]) for batch in batches] == [4 // ranks] * 2 + [1]
        flags = torch.cat([batch["valid"] for batch in batches])
        valid += [name for name, flag in zip(name_samples(batches), flags, strict=True) if flag]
    assert sorted(valid) == sorted(whole), "each sample must count once"
    assert not caplog.text


def test_a_rank_that_cannot_know_its_share_is_refused(source, monkeypatch):
    data = train(source, keys="gt")
    with pytest.raises(UsageError, match="without a rank"):
        list(VideoLoader(data, 4, world_size=2))
    monkeypatch.setenv("WORLD_SIZE", "2")
    assert len(name_samples(VideoLoader(data, 4))) == 9, "without RANK, this process is no rank"
    monkeypatch.setenv("RANK", "1")
    with pytest.raises(UsageError, match="torch.distributed is not initialised"):
        list(VideoLoader(data, 4))
    assert len(name_samples(VideoLoader(data, 4, world_size=1))) == 9
    assert len(name_samples(VideoLoader(data, 4, rank=1, world_size=2))) == 5


@pytest.mark.parametrize("style", ["plain", "set_epoch", "set_epoch of the checkpoint"])
@pytest.mark.parametrize("drop_last", [False, True])
def test_resuming_at_any_batch_gives_the_rest(source, style, drop_last):
    data = train(source, keys="gt")

    def make():
        return VideoLoader(data, 4, shuffle=True, drop_last=drop_last, threads=0)

    whole = []
    saves = []
    first = make()
    for epoch in range(3):
        for batch in first:
            whole.append(name_samples([batch]))
            saves.append((epoch, len(whole), first.state_dict()))
        saves.append((epoch + 1, len(whole), first.state_dict()))
    for saved_epoch, steps, state in saves:
        resumed = make()
        rest = []
        resumed.load_state_dict(state)
        assert resumed.state_dict() == state and state["epoch"] == steps // len(resumed)
        for epoch in range(saved_epoch if style.endswith("checkpoint") else state["epoch"], 3):
            if style != "plain":
                resumed.sampler.set_epoch(epoch)
            rest += [name_samples([batch]) for batch in resumed]
        assert rest == whole[steps:]


def test_set_epoch_repeats_an_epoch_and_old_states_load(source):
    batches = VideoLoader(train(source, keys="gt"), 4, shuffle=True)
    epochs = [name_samples(batches) for _ in range(2)]
    next(iter(batches))
    for epoch in (1, 1, 0):
        batches.set_epoch(epoch)
        assert name_samples(batches) == epochs[epoch]
    state = {**batches.state_dict(), "epoch": 0, "step": 3}
    del state["at_last_batch"]
    batches.load_state_dict(state)
    assert name_samples(batches) == epochs[1]


@pytest.mark.slow
def test_a_cached_remote_store_is_read_shard_by_shard(source, tmp_path, monkeypatch):
    use_small_shards(monkeypatch)
    pack_train(source, tmp_path / "far/t.zarr")
    with serve_folder(tmp_path / "far") as (url, requests):
        data = VideoDataset(Store(f"{url}/t.zarr", tmp_path / "cache"))
        assert len(set(name_samples(VideoLoader(data, 2, shuffle=True)))) == 9
    shards = Counter(path for path, _ in requests if "/img/" in path)
    assert data.shard_window is not None and list(shards.values()) == [1] * 3


def test_memory_is_kept_for_few_shapes_and_arrays():
    memory = buffers.Buffers()
    for size in range(1, 200):
        memory.allocate((size,), np.uint8)
    samples = [memory.allocate((7,), np.uint8) for _ in range(200)]
    assert len({sample.ctypes.data for sample in samples}) == 200
    assert len(memory._arrays_by_shape) == buffers.MAX_SHAPES
    assert max(map(len, memory._arrays_by_shape.values())) == buffers.MAX_ARRAYS
