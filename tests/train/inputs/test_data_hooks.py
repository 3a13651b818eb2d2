"""One's own network chooses and transforms its training frames, and takes reference frames."""

import pytest
import torch
from torch import nn
from torchvision.transforms import v2

import vsodpipe as vp
from helpers.made_frames import Made
from vsodpipe.errors import UsageError
from vsodpipe.models import checkpoint
from vsodpipe.models.data_hooks import DataHooks
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.stream.loader import Clips
from vsodpipe.train import epoch_loop

NORMALISATION = {"data.mean": (0.5, 0.5, 0.5), "data.std": (0.25, 0.25, 0.25)}


@pytest.fixture
def fit(source, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("vsodpipe.stream.transforms.probe.SEEDS", 1)

    def train(network, run="run", settings=(), **options):
        settings = {"data.source": "files", "steps_per_epoch": 2, **dict(settings)}
        options = {"size": (32, 32), "epochs": 2, "batch_size": 2, "quiet": True, **options}
        return vp.fit(network, source.file, run=run, settings=settings, **options)

    return train


def make_network(calls, **attributes):
    class Net(nn.Conv2d):
        def __init__(self):
            super().__init__(3, 1, 1)

        def forward(self, img, ref_img, ref_flow):
            calls.append((not self.training, img.clone(), ref_img.clone()))
            frames = nn.functional.dropout(img, 0.5, self.training).flatten(0, -4)
            return super().forward(frames + ref_flow.mean()).unflatten(0, img.shape[:-3])

    return type("Net", (Net,), attributes)


def whiten(sample):
    return {**sample, "img": torch.full_like(sample["img"], 255)}


@pytest.mark.parametrize("frames", [None, 2])
def test_the_transform_runs_before_the_normalisation_and_only_in_training(fit, frames):
    calls = []
    transform = v2.Compose([v2.RandomCrop(24), whiten])
    network = make_network(calls, frames_per_clip=frames, sample_transform=transform)
    settings = {**NORMALISATION, "data.references": 3, "validate.split": "TINY_test"}
    fit(network, settings=settings, epochs=1)
    _, img, references = [call for call in calls if not call[0]][-1]
    assert img.shape[-2:] == (24, 24) and references.shape == (2, 3, 3, 24, 24)
    assert img.unique().tolist() == references.unique().tolist() == [2]
    _, img, references = calls[-1]
    assert img.shape[-2:] == references.shape[-2:] == (32, 32) and img.min() < 2


def test_the_sampler_gets_the_epoch_and_only_runs_in_training(fit):
    calls = []
    network = make_network(calls, frames_per_clip=2, clip_sampler=lambda a, rng: [1, a.epoch])
    fit(network, settings={"validate.split": "TINY_test"})
    repeats = [img[:, 0].equal(img[:, 1]) for is_inference, img, _ in calls if not is_inference]
    assert repeats[-4:] == [False, False, True, True]
    assert not calls[-1][1][:, 0].equal(calls[-1][1][:, 1])


@pytest.mark.slow
def test_threads_and_an_interruption_do_not_change_the_weights(fit, monkeypatch):
    hooks = {"clip_sampler": lambda anchor, rng: rng.choice(anchor.shot, 2)}
    network = make_network([], frames_per_clip=2, sample_transform=v2.RandomCrop(24), **hooks)
    whole = checkpoint.read(fit(network, "whole", threads=0), "Net").state_dict
    train_step = epoch_loop.train_step

    def stop_in_second_epoch(job, state, batch, position):
        if position.epoch and position.step:
            raise KeyboardInterrupt
        return train_step(job, state, batch, position)

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(epoch_loop, "train_step", stop_in_second_epoch)
        fit(network)
    torch.testing.assert_close(
        checkpoint.read(fit(network), "Net").state_dict, whole, rtol=0, atol=0
    )


@pytest.mark.parametrize(
    "attributes, words",
    [
        ({"clip_sampler": lambda anchor, rng: [0]}, "Give the class frames_per_clip"),
        ({"clip_sampler": lambda self, anchor, rng: [0]}, "without self"),
        ({"clip_sampler": lambda anchor, rng: [0], "frames_per_clip": 2}, "returns 1 frame"),
        ({"sample_transform": lambda sample: {"img": sample["img"]}}, "does not return"),
    ],
)
def test_unsuitable_hooks_are_refused(fit, attributes, words):
    with pytest.raises(UsageError, match=words):
        fit(make_network([], **attributes))


def test_a_normalisation_that_test_would_lack_is_refused(fit):
    steps = [v2.ToDtype(torch.float32, scale=True), v2.Normalize([0.5] * 3, [0.1] * 3)]
    with pytest.raises(UsageError, match="data.mean and data.std"):
        fit(make_network([], sample_transform=v2.Compose(steps)), epochs=1)


def test_each_reference_has_its_own_random_numbers_and_masks_stay_soft():
    def fill_randomly(sample):
        return {**sample, "img": torch.rand(()).expand(sample["img"].shape)}

    data = Data(size=(6, 8), sample="frame", references=3, masks="soft", inputs=("img", "ref_img"))
    stage = Stage(name="s", network=None, data=data)
    readers, items = [Made((5, 7))], [(0, 0, 1), (0, 1, 8)]
    clips = Clips(readers, stage, hooks=DataHooks(sample_transform=fill_randomly))
    batch = clips.batch(items)
    assert len(torch.cat([batch["img"].unique(), batch["ref_img"].unique()]).unique()) == 2 * 4
    assert clips.batch(items[1:])["ref_img"].equal(batch["ref_img"][1:])
    plain = Clips(readers, stage).batch(items)
    torch.testing.assert_close(batch["gt"], plain["gt"])
    assert batch["key"] == plain["key"]
