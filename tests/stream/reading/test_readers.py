"""From a store or files to a batch: what is downloaded, read, allocated and collated."""

from unittest.mock import Mock

import numpy as np
import pytest
import torch
from torch.utils.data import default_collate

import vsodpipe as vp
from helpers.stores import open_reader, pack_train
from vsodpipe.errors import UsageError
from vsodpipe.models.recipe import Data
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.reading.readers import FileReader
from vsodpipe.stream.sampling.shard_window import ShardWindow


@pytest.mark.parametrize("soft", [False, True])
def test_a_store_reads_the_images_and_masks_of_its_files(source, soft):
    pack_train(source, f"{source.root}/TINY_train.zarr", size=None)
    files, store = (open_reader(source, "TINY_train", kind) for kind in ("files", "store"))
    keys = ("img", "flow", "gt")
    for key in keys:
        assert np.array_equal(store.read(1, 2, key, soft=soft), files.read(1, 2, key, soft=soft))
    clips = [reader.load_clip(1, [2, 0], keys, soft=soft) for reader in (files, store)]
    torch.testing.assert_close(*clips)
    assert clips[0]["gt"].max() == (255 if soft else 1) and store.weight == files.weight == 1
    with pytest.raises(UsageError, match="has no flow vectors, only images"):
        store.check_flow("vectors")


@pytest.mark.parametrize(
    "change",
    [
        lambda samples, others: samples.reverse(),
        lambda samples, others: samples.pop(),
        lambda samples, others: samples.__setitem__(1, others[1]),
        lambda samples, others: samples[1].update(img=others[1]["img"]),
        lambda samples, others: [sample.update(new=sample["gt"]) for sample in samples],
    ],
    ids=["order", "part", "mixed", "value", "key"],
)
def test_changed_samples_are_collated_anew(one_store, change):
    data = VideoDataset(one_store / "TINY_train.zarr")
    samples = data.__getitems__([0, 1])
    change(samples, data.__getitems__([5, 6]))
    batch = default_collate(samples)
    assert batch.keys() == samples[0].keys()
    assert batch["img"].equal(torch.stack([sample["img"] for sample in samples]))


@pytest.mark.parametrize("labels, arrays", [(True, ["gt", "img"]), (False, ["img"])])
def test_only_the_arrays_in_use_are_downloaded_ahead(one_store, labels, arrays):
    dataset = VideoDataset(one_store / "TINY_train.zarr")
    store = dataset.readers[0].store
    store.prefetch = Mock()
    data = Data(inputs=("img",), aux_inputs=("depth",), labels=labels)
    ShardWindow(dataset.readers, dataset.anchors, data, 1)._download(7)
    store.prefetch.assert_called_once_with([7], arrays)


def test_a_sample_does_not_walk_through_its_video(source, monkeypatch):
    data = VideoDataset(source.file, "train", frames_per_clip=2)
    expected = data[0]["gt"].clone()
    for method in ("annotated", "frames"):
        monkeypatch.setattr(FileReader, method, lambda *_: pytest.fail("lists all frames"))
    assert data[0]["gt"].equal(expected) and expected.any()


def test_the_foreground_of_binary_masks_is_object_1(packed):
    sample = vp.VideoDataset(packed, keys=("img", "gt", "object_ids"))[6]
    assert sample["gt"].any() and sample["object_ids"].equal(sample["gt"].long())
