"""Attributes in samples, batches and transforms."""

import pickle

import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader
from torchvision.transforms import v2

import vsodpipe as vp
from helpers.videos import render_shot
from vsodpipe.errors import DataError, UsageError

DICTS = {
    "a": {"label": 0, "key": "k", "score": 0.1, "caption": "a cat", "Has_Sound": True},
    "b": {"label": 7, "caption": "a fox runs"},
    "c": {},
}
KEYS = ("img", "label", "score", "caption", "key")


def write_store(url, dicts):
    videos = {
        name: {"img": render_shot(seed, 2 + seed), "attributes": values}
        for seed, (name, values) in enumerate(dicts.items())
    }
    vp.write_store(url, videos, size="native", engine="dis", manifest=False, quiet=True)
    return str(url)


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    return write_store(tmp_path_factory.mktemp("attributes") / "lab.zarr", DICTS)


@pytest.mark.parametrize("loader", [vp.VideoLoader, DataLoader])
def test_a_batch_has_one_value_for_each_clip(store, loader, caplog):
    clips = vp.VideoDataset(store, keys=KEYS, frames_per_clip=2, step_between_clips=9)
    (batch,) = loader(pickle.loads(pickle.dumps(clips)), batch_size=3)
    assert batch["label"].tolist() == [0, 7, -100] and batch["label"].dtype == torch.int64
    assert batch["has_label"].tolist() == [True, True, False]
    assert batch["score"][0].item() == 0.1 and batch["score"][1:].isnan().all()
    assert batch["caption"] == ["a cat", "a fox runs", ""]
    assert batch["key"] == ["k", "", ""] and batch["frame"] == ["00000"] * 3
    assert "Has_Sound" not in batch and clips.keys == KEYS
    assert clips.read("b")["label"].shape == ()


def test_tuples_and_unknown_names(store):
    pairs = vp.VideoDataset(store, as_tuple=("img", "Has_Sound", "has_score"), videos=["a"])
    assert [part.item() for part in pairs[0][1:]] == [True, True]
    with pytest.raises(UsageError, match="Did you mean label"):
        vp.VideoDataset(store, keys=("img", "lable"))
    with pytest.raises(UsageError, match="not among keys"):
        vp.VideoDataset(store, keys=("img",), as_tuple=("img", "label"))


@pytest.mark.parametrize("frames", [None, 2])
def test_a_transform_sees_and_changes_them(store, frames, caplog):
    def describe(sample):
        sample["label"] += 1
        words = sample["caption"].split()
        return {**sample, "caption": words[-1], "count": torch.tensor(len(words))}

    transform = v2.Compose([v2.Resize(32), v2.ToDtype(torch.float32, scale=True), describe])
    options = {
        "keys": ("img", "flow", "label", "caption"),
        "videos": ["a", "b"],
        "frames_per_clip": frames,
    }
    dataset = vp.VideoDataset(store, transform=transform, **options)
    (batch,) = vp.VideoLoader(dataset, batch_size=5)
    assert batch["label"].tolist() == [1, 1, 8, 8, 8] and batch["flow"].shape[-2] == 32
    assert batch["caption"] == ["cat"] * 2 + ["runs"] * 3
    assert batch["count"].tolist() == [2, 2, 3, 3, 3]
    whole = dataset.read("b")
    assert (whole["label"].tolist(), whole["caption"]) == (8, "runs")
    assert "KeyError" not in caplog.text  # of the check on synthetic samples

    dataset.transform = lambda sample: {"flow": sample["flow"]}
    assert dataset[0]["label"].item() == 0


def test_all_attributes_are_given_for_each_index(store, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    other = write_store("more.zarr", {"d": {"label": 0.5}})
    vp.commands.manifest(store, other, name="mix", weight={"more": 2}, quiet=True)
    mix = vp.VideoDataset("manifests/mix.json", keys=("img", "label"))
    columns = mix.read_attributes()
    assert columns["video"] == [sample["video"] for sample in mix]
    assert columns["label"] == [0.0] * 2 + [7.0] * 3 + [None] * 4 + [0.5] * 4
    assert np.array_equal([s["label"] for s in mix], np.array(columns["label"], float), True)
    assert vp.Store(store).read_attributes()["score"] == [0.1, None, None]

    texts = write_store("texts.zarr", {"e": {"label": "cat"}})
    with pytest.raises(DataError, match="integer in lab and text in texts"):
        vp.VideoDataset([store, texts], keys=("img", "label"))
