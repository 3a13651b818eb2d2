"""The sampler of `train` and VideoLoader: seeds, saved states, and clips per video."""

import inspect
import multiprocessing
from collections import Counter
from dataclasses import replace
from inspect import signature
from itertools import islice
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader

from helpers.made_frames import Made
from vsodpipe.errors import DataError, UsageError
from vsodpipe.models.recipe import Augment, Data, Stage
from vsodpipe.stream import loader
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.reading.readers import StoreFacts
from vsodpipe.stream.sampling import clip_samplers, order
from vsodpipe.stream.sampling.shard_window import ShardWindow
from vsodpipe.stream.spec import specify_stage
from vsodpipe.stream.transforms import clip_tensors
from vsodpipe.stream.video_loader import VideoLoader

STAGE = Stage(name="t", network=None, data=Data(size=(12, 16), clip=4), batch=4)


class WithCut(Made):
    def cuts(self, video):
        return [6]


class Stills(Made):
    is_still = True


def make_dataset(*readers, weights=None, frame_step=1, kind=VideoDataset, transform=None):
    spec = replace(
        specify_stage(readers, STAGE, weights, ()), frame_steps=frame_step and (frame_step,)
    )
    return kind(spec, transform=transform)


def list_clips(batches):
    """Return the video and first frame of each clip, which `Made` writes into the pixels."""
    pixels = torch.cat([batch["img"][:, 0, :2, 0, 0] for batch in batches])
    return [*map(tuple, (255 * pixels).round().int().tolist())]


def test_a_transform_gets_other_random_numbers_in_each_epoch():
    data = make_dataset(Made((5,)), transform=lambda sample: {"draw": torch.rand(())})
    batches = VideoLoader(data, 2)
    assert len(torch.cat([batch["draw"] for _ in range(3) for batch in batches]).unique()) == 15


def test_a_training_gets_other_augmentations_in_each_epoch():
    clips = loader.Clips([Made((1,))], replace(STAGE, augment=Augment(brightness=(0.1, 1.0))))
    images = [batch["img"] for epoch in (0, 1, 2, 0) for batch in loader.loader(clips, epoch, 0, 0)]
    assert len(torch.cat(images).unique(dim=0)) == 3


def test_the_state_of_a_released_training_resumes():
    state = loader.StreamState(seed=0, epoch=2, index=4, order="470cc6f270012456")
    assert loader.Clips([Made((9, 5))], STAGE).resume(state) == (2, 1)
    drawing = replace(STAGE, data=replace(STAGE.data, clips_per_video=7))
    for clips in (loader.Clips([Made((9, 6))], STAGE), loader.Clips([Made((9, 5))], drawing)):
        with pytest.raises(DataError, match="have changed"):
            clips.resume(state)


def test_each_video_gives_as_many_clips_and_each_clip_is_as_likely():
    data = make_dataset(Made((15, 5, 2)))
    batches = VideoLoader(data, 4, shuffle=True, clips_per_video=3)
    clips = sorted(list_clips(batches))
    assert len(batches) == 3 and [video for video, _ in clips] == [0, 0, 0, 1, 1, 1, 2, 2, 2]
    assert [start - clips[0][1] for _, start in clips[:3]] == [0, 4, 8]
    assert set(clips[3:6]) == {(1, 0), (1, 1)}
    counts = Counter(n for epoch in range(400) for n in batches.plan_epoch(epoch).samples if n < 15)
    assert sorted(counts) == list(range(12)) and all(70 < n < 130 for n in counts.values())


@pytest.mark.parametrize("reader", [Made((14,)), Made((14,), every=3), WithCut((14,))])
@pytest.mark.parametrize("frame_step", [1, 2, 9])
def test_distinct_clips_come_once(reader, frame_step):
    data = make_dataset(reader, frame_step=frame_step)
    distinct = sorted(set(list_clips(VideoLoader(data, 14))))
    assert list_clips(VideoLoader(data, 14, clips_per_video=len(distinct))) == distinct


def test_without_shuffling_every_epoch_has_the_same_clips():
    batches = VideoLoader(make_dataset(Made((15,))), 2, clips_per_video=2)
    assert list_clips(batches) == list_clips(batches) == [(0, 3), (0, 9)]


def test_clips_per_video_resume_and_divide_among_ranks():
    data = make_dataset(Made((15, 9, 7)))
    options = {"batch_size": 4, "shuffle": True, "clips_per_video": 4}
    first = VideoLoader(data, **options)
    loop = iter(first)
    next(loop)
    state = first.state_dict()
    ranks = [VideoLoader(data, **options, rank=rank, world_size=2) for rank in range(2)]
    for rank in ranks:
        rank.load_state_dict(state)
    assert list_clips(part for step in zip(*ranks, strict=True) for part in step) == list_clips(
        loop
    )
    with pytest.raises(DataError, match="clips_per_video is 4 in the state, but None"):
        VideoLoader(data, 4, shuffle=True).load_state_dict(state)


def test_weights_apply_to_the_drawn_clips_and_still_images_come_once():
    class ByIndex(VideoDataset):
        def __getitem__(self, index):
            return super().__getitem__(int(index))

    readers = Made((30,), "A"), Made((6,), "B"), Stills((1,), "C")
    plain, by_index = (
        next(iter(VideoLoader(data, 99, shuffle=True, clips_per_video=2)))
        for kind in (VideoDataset, ByIndex)
        for data in [make_dataset(*readers, weights=[2.5, 1, 1], kind=kind)]
    )
    assert Counter(plain["video"]) == {"A/v0": 5, "B/v0": 2, "C/v0": 1}
    assert plain["img"].equal(by_index["img"])


@pytest.mark.parametrize("window", [0, 2])
def test_the_recipe_key_gives_the_same_clips(window):
    stage = replace(STAGE, data=replace(STAGE.data, clips_per_video=4, window=window))
    readers = [Made((15, 7, 30))]
    trained = list_clips(loader.loader(loader.Clips(readers, stage), 0, 0, 0))
    assert Counter(video for video, _ in set(trained)) == {0: 4, 1: 4, 2: 4}
    data = VideoDataset(specify_stage(readers, stage, None, ()))
    assert list_clips(VideoLoader(data, 4, shuffle=True)) == trained


@pytest.mark.parametrize(
    "options, words",
    [
        ({"clips_per_video": 0}, "clips_per_video: expected"),
        ({"num_workers": -1}, "num_workers: expected"),
        ({"multiprocessing_context": "thread"}, "expected one of .*spawn"),
        ({"sampler": [0]}, "sampler: .*clips_per_video"),
        ({"collate_fn": list}, "collate_fn: .*as_tuple"),
        ({"timeout": 5}, "timeout: .*Remove it"),
    ],
)
def test_wrong_arguments_say_what_to_use(options, words):
    with pytest.raises(UsageError, match=words):
        VideoLoader(make_dataset(Made((5,))), **options)


def test_arguments_of_dataloader_pass_where_they_change_nothing(monkeypatch):
    dataset = make_dataset(Made((5,)))
    monkeypatch.setattr("torch.cuda.is_available", lambda: False)
    assert len(VideoLoader(dataset, 2, pin_memory=False, persistent_workers=False)) == 3
    monkeypatch.setattr("torch.cuda.is_available", lambda: True)
    assert (
        len(VideoLoader(dataset, 2, num_workers=1, pin_memory=True, persistent_workers=True)) == 3
    )
    _, *parameters = inspect.signature(DataLoader).parameters.values()
    defaults = {parameter.name: parameter.default for parameter in parameters}
    assert len(VideoLoader(dataset, **defaults | {"num_workers": 1})) == 5


@pytest.mark.slow
@pytest.mark.parametrize("persistent, count", [(False, 2), (None, 1)])
def test_workers_last_unless_asked_otherwise(persistent, count):
    batches = VideoLoader(make_dataset(Made((2,))), num_workers=1, persistent_workers=persistent)
    earlier, workers = set(multiprocessing.active_children()), set()
    for _ in range(2):
        assert len(list(batches)) == 2
        (worker,) = set(multiprocessing.active_children()) - earlier
        workers.add(worker)
    assert len(workers) == count


def test_shards_are_numbered_across_datasets():
    data = make_dataset(Made((2, 1)), Made((1, 2), "B"), Made((1,), "C"))
    window = ShardWindow(data.readers, data.anchors, STAGE.data, 2)
    assert window.shard_ids.tolist() == [0, 0, 1, 2, 3, 3, 4]


@pytest.mark.parametrize("start", [0, 2])
def test_all_remaining_samples_are_downloaded_ahead(start):
    window = Mock(shard_ids=None, download_ahead=Mock(side_effect=lambda visits, *_: visits))
    data = make_dataset(Made((20,)))
    batches = VideoLoader(data, 4)
    batches.load_state_dict({**batches.state_dict(), "step": start})
    data.shard_window = window
    assert len(list(batches)) == 5 - start
    assert list(window.download_ahead.call_args.args[1]) == list(range(4 * start, 20))


@pytest.mark.parametrize("frame_step, expected", [(1, 1), (2, 2)])
def test_vectors_are_composed_only_for_clips_that_skip_frames(frame_step, expected):
    class Vectors(Made):
        has_vectors = True
        packing = StoreFacts("", "", None, {"vectors": None}, is_newer_than_manifest=False)

        def read_clips(self, clips, out, *_, **__):
            for array in out.values():
                array[...] = 1

    stage = replace(STAGE, data=replace(STAGE.data, flow="vectors"))
    spec = specify_stage([Vectors((9,))], stage, None, ())
    data = VideoDataset(replace(spec, frame_steps=frame_step and (frame_step,), compose_flow=True))
    assert data[0]["flow"].unique().tolist() == [expected]


def test_weighted_indices_and_samples_find_each_other():
    mixture = [2, 4, 3], [2.5, 0.5, 1]
    for draw, samples in {0: [0, 2, 4], 0.99: [1, 3, 5]}.items():
        chosen = [order.find_sample(*mixture, index, lambda draw=draw: draw) for index in range(10)]
        assert chosen == [0, 1, 0, 1, *samples, 6, 7, 8]
    assert order.find_indices(*mixture, np.arange(9)).tolist() == [0, 1, 5, 5, 6, 6, 7, 8, 9]


def test_indices_count_from_either_end():
    data = make_dataset(Made((1, 1)))
    assert [data[index]["video"][-1] for index in range(-2, 2)] == [*"0101"]
    for index in (-3, 2):
        with pytest.raises(IndexError):
            data[index]


def test_a_training_clip_lies_anywhere_around_a_sparse_mask_and_takes_any_step():
    def sample(annotated):
        anchor = clip_samplers.Anchor("d/v", 4, range(12), annotated, 0)
        return {
            clip_samplers.sample_training_clip(anchor, rng, length=3, steps=(1, 3, 9))
            for rng in map(np.random.default_rng, range(30))
        }

    assert sample(range(12)) == {(4, 5, 6), (4, 7, 10), (1, 6, 11)}
    assert sample([4]) == {(2, 3, 4), (3, 4, 5), (4, 5, 6)}


def test_sampled_augmentations_cover_their_ranges():
    augment = Augment(crop=4, flip=0.5, rotate=30, rotate_probability=0.5, brightness=(0.5, 1.5))
    rng = np.random.default_rng(0)
    changes = [clip_tensors.sample_change(augment, rng) for _ in range(200)]
    assert {change.crop for change in changes} == set(np.ndindex(5, 5))
    angles = [change.angle for change in changes]
    assert np.quantile(angles, [0, 0.35, 0.65, 1]) == pytest.approx([-30, 0, 0, 30], abs=2)
    factors = np.quantile([change.factors for change in changes], [0, 1], axis=0)
    np.testing.assert_allclose(factors, [[0.5, 1, 1, 1], [1.5, 1, 1, 1]], atol=0.05)


def test_rank_and_world_size_can_be_set_later():
    batches = VideoLoader(make_dataset(Made((1,) * 4)), 2)
    batches.rank, batches.world_size = 1, 2
    assert list_clips(batches) == [(1, 0), (3, 0)]
    batches.rank = 2
    with pytest.raises(UsageError, match="rank: expected 0 to 1"):
        list(batches)


def test_a_state_loads_into_a_loader_that_is_in_use():
    batches = VideoLoader(make_dataset(Made((1,) * 6)), 2, shuffle=True, threads=0)
    epochs = [list_clips(batches) for _ in range(3)]
    batches.set_epoch(0)
    first, _, last = (batches.state_dict() for _ in batches)
    next(iter(batches))
    batches.load_state_dict(first)
    assert list_clips(batches) == epochs[0][2:]
    batches.set_epoch(2)
    batches.load_state_dict(last)
    assert list_clips(batches) == epochs[1]
    batches.load_state_dict(first)
    batches.set_epoch(2)
    assert list_clips(batches) == epochs[2]
    batches.load_state_dict(first)
    list(islice(batches, 2))
    batches.set_epoch(0)
    assert list_clips(batches) == epochs[0]
    with pytest.raises(UsageError, match="step"):
        batches.load_state_dict({**first, "step": -1})
    with pytest.raises(UsageError, match="epoch"):
        batches.set_epoch(-1)


def test_ranks_need_one_whole_batch_of_clips():
    assert loader.Clips([Made((4,))], STAGE, world=2).steps() == 1
    with pytest.raises(DataError, match="3 samples are less than a batch"):
        loader.Clips([Made((3,))], STAGE, world=2)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [VideoDataset, VideoLoader])
def test_every_argument_is_checked(kind, one_store):
    store = one_store / "TINY_train.zarr"
    data = store if kind is VideoDataset else VideoDataset(store)
    for name in sorted(signature(kind).parameters.keys() - {"source", "dataset", "unsupported"}):
        with pytest.raises(UsageError, match=f"^{name}: "):
            kind(data, **{name: -1})


@pytest.mark.parametrize("steps", [1, 2, 3])
def test_the_state_names_the_next_batch(steps):
    batches = VideoLoader(make_dataset(Made((4 * steps,))), 4)
    states = [batches.state_dict() for _ in range(2) for _ in batches]
    positions = [(state["epoch"], state["step"]) for state in states]
    assert positions == [divmod(done + 1, steps) for done in range(2 * steps)]
