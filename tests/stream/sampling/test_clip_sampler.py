"""Frames of the user's choice: `clip_sampler`, `read`, and still images among videos."""

import random
import re
from dataclasses import replace
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader
from torchvision.transforms import v2

import vsodpipe as vp
from helpers.made_frames import Made
from helpers.stores import pack_train, serve_folder, use_small_shards
from helpers.systems import needs_posix
from vsodpipe.errors import DataError, UsageError
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.store.reader import Store
from vsodpipe.stream.reading import whole_video
from vsodpipe.stream.reading.readers import StoreFacts
from vsodpipe.stream.sampling.clip_samplers import Anchor
from vsodpipe.stream.spec import specify_stage


class Accelerating(Made):
    """Videos with a cut before frame 8, whose scene is at x = t * t in frame t."""

    gap = 1
    has_backward_flow = True

    @property
    def packing(self):
        return StoreFacts(
            "", "", None, {"vectors": {"gap": self.gap}}, is_newer_than_manifest=False
        )

    def cuts(self, video):
        return [8]

    def holds(self, key):
        return key != "flow_backward" or self.has_backward_flow

    def read_clips(self, clips, out, flow="picture", **options):
        super().read_clips(clips, {key: out[key] for key in out.keys() & {"img", "gt"}})
        times = np.concatenate([frames for _, frames in clips]).reshape(-1, 1, 1, 1)
        for key, stride in {"flow": self.gap, "flow_backward": -self.gap}.items():
            if key in out:
                out[key][...] = (times + stride) ** 2 - times**2


def make_dataset(sampler, reader=None, *, compose_flow=None, kind=vp.VideoDataset, **options):
    reader = reader or Accelerating((12, 10), every=3)
    inputs = tuple(filter(reader.holds, ("img", "flow", "flow_backward")))
    stage = Stage(name="t", network=None, data=Data(size=(12, 16), inputs=inputs, flow="vectors"))
    spec = specify_stage([reader], stage, None, ())
    spec = replace(spec, clip_sampler=sampler, clip_length=None, frame_steps=(1,))
    return kind(replace(spec, compose_flow=compose_flow), **options)


def three_frames(anchor, rng):
    return [anchor.frame, *rng.choice(anchor.shot, 2)]


def read_times(sample):
    """Return the frames of a sample or batch, which `Made` writes into the pixels."""
    return (255 * sample["img"][..., 1, 0, 0]).round().long().tolist()


def list_clips(loader):
    return [clip for batch in loader for clip in batch["frame_index"].tolist()]


def test_each_annotated_frame_is_an_anchor_with_its_shot_and_epoch():
    anchors = []
    loader = vp.VideoLoader(make_dataset(lambda a, rng: anchors.append(a) or [0]), threads=0)
    loader.set_epoch(4)
    list(loader)
    assert [anchor.frame for anchor in anchors] == [0, 3, 6, 9] * 2
    assert anchors[2] == Anchor("MADE_train/v0", 6, range(8), (0, 3, 6), 4)
    assert anchors[7] == Anchor("MADE_train/v1", 9, range(8, 10), (9,), 4)


def test_a_subclass_with_its_own_indices_gets_the_epoch():
    class First(vp.VideoDataset):
        def __getitem__(self, index):
            return super().__getitem__(0)

    loader = vp.VideoLoader(make_dataset(lambda anchor, rng: [anchor.epoch], kind=First))
    assert [list_clips(loader)[0] for _ in range(3)] == [[0], [1], [2]]


def test_frames_come_in_any_order_with_their_stored_flow():
    dataset = make_dataset(lambda anchor, rng: np.array([9, 1, 9]))
    for sample in (dataset[0], dataset.read("v0", [9, 1, 9])):
        assert read_times(sample) == sample["frame_index"].tolist() == [9, 1, 9]
        assert sample["frame_names"] == ["00009", "00001", "00009"]
        assert sample["valid"].tolist() == [True, False, True]
        assert sample["flow"][:, 0, 0, 0].tolist() == [19, 3, 19]


def test_ranks_and_resuming_keep_the_clips():
    def load(**options):
        return vp.VideoLoader(make_dataset(three_frames), 2, shuffle=True, **options)

    clips = list_clips(load(threads=0))
    assert list_clips(load(rank=1, world_size=2)) == clips[1::2]
    resumed = load()
    resumed.load_state_dict(load().state_dict() | {"step": 2})
    assert list_clips(resumed) == clips[4:]
    assert list_clips(resumed) != clips


@pytest.mark.parametrize(
    "frames, words",
    [
        ([0, 12], "frame 12 is outside MADE_train/v0, which has the frames 0 to 11"),
        ([-1], "frame -1 is outside"),
        *((wrong, "list of integers") for wrong in ([], 3, [1.0], [True], np.eye(2, dtype=int))),
    ],
)
def test_invalid_frames_are_one_error(frames, words):
    dataset = make_dataset(lambda anchor, rng: frames)
    with pytest.raises(UsageError, match=f"^clip_sampler: .*{words}.*$"):
        dataset[0]
    with pytest.raises(UsageError, match=f"^frames: .*{words}"):
        dataset.read("MADE_train/v0", frames)


@pytest.mark.parametrize("loader", [vp.VideoLoader, DataLoader])
def test_clips_of_unequal_length_only_fit_batches_of_one(loader):
    dataset = make_dataset(lambda anchor, rng: range(anchor.frame + 1))
    assert [*map(len, list_clips(loader(dataset, 1)))] == [1, 4, 7, 10] * 2
    with pytest.raises(DataError, match="same length, got 1 frame of MADE_train/v0, 4 frames"):
        list(loader(dataset, 2))


def test_a_sampler_that_ignores_rng_gets_a_warning(caplog):
    make_dataset(three_frames)
    assert not caplog.text
    make_dataset(lambda anchor, rng: random.sample(anchor.shot, 2))
    assert "Take all random numbers from rng" in caplog.text


def test_composed_flow_leads_to_the_neighbours_in_the_clip(monkeypatch):
    monkeypatch.setattr(whole_video, "CHUNK_FRAMES", 2)
    frames = [1, 4, 4, 2, 3]
    dataset = make_dataset(lambda anchor, rng: frames, compose_flow=True)
    for sample in (dataset[0], dataset.read("v0", frames)):
        assert sample["flow"][:, 0, 0, 0].tolist() == [15, 0, -12, 5, 7]
        assert sample["flow_backward"][:, 0, 0, 0].tolist() == [-1, -15, 0, 12, -5]
        assert [*map(int, sample["frame_names"])] == frames


@pytest.mark.parametrize(
    "frames, store, words",
    [
        ([7, 8], {}, "a cut lies between them"),
        ([3, 1], {"has_backward_flow": False}, "direction='both'"),
        ([1, 4], {"gap": 2}, "spans 2 frames"),
    ],
)
def test_flow_that_cannot_be_composed_says_why(frames, store, words):
    reader = type("Reader", (Accelerating,), store)((12,))
    with pytest.raises(UsageError, match=words):
        make_dataset(lambda anchor, rng: frames, reader, compose_flow=True)[0]


def test_indices_and_names_follow_a_transform_that_picks_frames():
    subsample = v2.UniformTemporalSubsample(3)
    sample = make_dataset(lambda anchor, rng: [5, 1, 0, 2, 7], transform=subsample)[0]
    assert read_times(sample) == sample["frame_index"].tolist() == [5, 0, 7]
    assert sample["frame_names"] == ["00005", "00000", "00007"]


def test_read_takes_slices_and_names_one_that_fits_into_memory(monkeypatch):
    dataset = make_dataset(three_frames)
    assert read_times(dataset.read("v1")) == [*range(10)]
    assert read_times(dataset.read("v1", slice(None, 4, -2))) == [9, 7, 5]
    for arguments in (("v2",), (0,), (["v0"],), ("v0", slice(20, 30))):
        with pytest.raises(UsageError):
            dataset.read(*arguments)
    frame_bytes = 12 * 16 * 8 * 4
    monkeypatch.setattr(whole_video, "measure_free_memory", lambda: 9 * frame_bytes)
    monkeypatch.delattr(Accelerating, "read_clips")
    with pytest.raises(UsageError, match=re.escape("read('v1', slice(0, 3))")):
        dataset.read("v1")


@pytest.fixture
def mixture(with_flow, tmp_path, monkeypatch):
    """Return a dataset of two still images, and one of videos with flow."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("VSODPIPE_DATA", str(with_flow))
    mask = np.pad(np.full((8, 8), 255, np.uint8), 8)
    for name in ("ant", "bee"):
        for kind, image in {"RGB": np.dstack([mask // 2] * 3), "GT": mask}.items():
            folder = with_flow / "stills_train" / name / kind
            folder.mkdir(parents=True)
            cv2.imwrite(str(folder / "00000.png"), image)
    return ["stills_train", "TINY_train"]


def test_still_images_mix_with_videos(mixture, caplog):
    keys = ("img", "flow", "gt", "object_ids")
    with pytest.raises(DataError, match='without_flow="zero"'):
        vp.VideoDataset(mixture, keys=keys)
    assert "flow" not in vp.VideoDataset(mixture).keys and "without_flow" in caplog.text
    options = {"size": 24, "clip_sampler": three_frames, "transform": v2.Pad(2)}
    dataset = vp.VideoDataset(mixture, keys=keys, without_flow="zero", **options)
    batch = next(iter(vp.VideoLoader(dataset, 3)))
    assert batch["flow"].flatten(1).any(1).tolist() == [False, False, True]
    assert batch["object_ids"].equal(batch["gt"].long()) and batch["has_object_ids"].all()
    assert batch["object_ids"][0].sum() == 3 * 64


@pytest.mark.parametrize("dtype", [torch.float32, torch.uint8])
def test_read_gives_a_transform_of_frames_one_frame_at_a_time(mixture, dtype):
    def crop(sample):
        assert sample["img"].ndim == 3
        return v2.RandomCrop(8)(sample)

    dataset = vp.VideoDataset("TINY_train", transform=crop, dtype=dtype)
    clip = dataset.read(dataset.videos[0], [1, 0, 1])
    assert clip["img"].shape == (3, 3, 8, 8) and clip["img"][0].equal(clip["img"][2])
    assert clip["img"].dtype == dtype


@pytest.mark.parametrize(
    "options, words",
    [
        ({"clip_sampler": lambda anchor: [0]}, "expected a function"),
        ({"frame_step": 2}, "Remove one of the two"),
        ({"frames_per_clip": 2}, "returns 3 frames .* frames_per_clip is 2"),
        ({"compose_flow": True}, "images cannot be composed"),
        ({"without_flow": "white"}, "expected 'refuse' or 'zero'"),
    ],
)
def test_arguments_that_do_not_go_together(flow_once, options, words):
    with pytest.raises(UsageError, match=words):
        vp.VideoDataset(flow_once / "TINY_train", **{"clip_sampler": three_frames, **options})[0]


@pytest.mark.slow
@needs_posix("fork")
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning", "ignore:This DataLoader")
@pytest.mark.parametrize("kind", ["raw", "lossless", "jpeg", "small", "video", "hdf5"])
def test_every_store_gives_the_chosen_frames_with_any_workers(mixture, kind):
    name = "store.h5" if kind == "hdf5" else "store.zarr"
    vp.commands.pack(
        "TINY_train", size=32, out=name, **{"format" if kind == "hdf5" else "compression": kind}
    )
    keys = ("img", "flow", "gt", "object_ids")
    frames = {(frame["video"], frame["frame"]): frame for frame in vp.VideoDataset(name, keys=keys)}
    dataset = vp.VideoDataset(name, keys=keys, clip_sampler=three_frames)
    batches = list(
        vp.VideoLoader(dataset, shuffle=True, num_workers=2, multiprocessing_context="fork")
    )
    with serve_folder(Path.cwd()) as (url, _):
        remote = vp.VideoDataset(f"{url}/{name}", keys=keys, clip_sampler=three_frames)
        remote_batches = list(vp.VideoLoader(remote, shuffle=True))
    assert list_clips(batches) == list_clips(remote_batches)
    for batch in batches + remote_batches:
        assert batch["object_ids"].equal(batch["gt"].long())
        for position, frame in enumerate(batch["frame_names"][0]):
            expected = frames[batch["video"][0], frame]
            assert all(batch[key][0, position].equal(expected[key]) for key in keys)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning")
@pytest.mark.usefixtures("s3_server")
def test_clips_span_the_cached_shards_of_a_bucket(source, tmp_path, monkeypatch):
    pytest.importorskip("s3fs")
    use_small_shards(monkeypatch, frames=2)
    local = vp.VideoDataset(pack_train(source, tmp_path / "t.zarr").path)
    remote = Store(pack_train(source, "s3://bucket/t.zarr").path, cache=tmp_path / "cache")
    for batch in vp.VideoLoader(vp.VideoDataset(remote, clip_sampler=three_frames), shuffle=True):
        assert batch["img"][0].equal(local.read(batch["video"][0], batch["frame_index"][0])["img"])
