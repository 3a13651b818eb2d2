"""The options of `train` and the arguments of `fit` reach the training."""

from pathlib import Path
from unittest.mock import Mock

import pytest
import torch.nn.functional as F

import vsodpipe as vp
from vsodpipe import models
from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.pack.features.add_features import ComputeResources
from vsodpipe.train import job as train_job
from vsodpipe.train import options
from vsodpipe.train.options import TrainOptions

NETWORK = """
from torch import nn

class Pairs(nn.Module):
    frames_per_clip = 2

    def forward(self, img):
        return img[:, :, :1]
"""


@pytest.fixture(autouse=True)
def train(monkeypatch, tmp_path):
    """Stands in for the training loop."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(train_job, "train", Mock())
    Path("pairs.py").write_text(NETWORK)
    return train_job.train


@pytest.fixture
def run(source, quiet, train):
    def run(**values):
        train_job.run(TrainOptions(model="plainnet", manifest=source, **values), quiet)
        return train.call_args.args[0]

    return run


@pytest.fixture
def fit(train):
    def fit(data, **arguments):
        vp.fit("pairs.py", data, **arguments)
        return train.call_args.args[0]

    return fit


def test_each_option_reaches_the_job(run):
    same = {"workers": 5, "init": (Path("a"),), "strict_data": True, "compiled": True}
    job = run(
        **same,
        stage=["debug"],
        log=["wandb"],
        cache_dir=Path("c"),
        cache_size=0.5,
        cluster="local:3",
    )
    assert {key: getattr(job, key) for key in same} == same
    assert (job.logs, job.cache, job.cache_bytes) == (("wandb",), Path("c"), 2**29)
    assert (job.compute, run().compute) == (
        ComputeResources("auto", "local:3"),
        ComputeResources("cpu"),
    )


def test_options_that_cannot_work_are_refused(run):
    with pytest.raises(UsageError, match="--cluster nowhere"):
        run(cluster="nowhere")
    for key in ("stage", "file", "assignments", "backbone_weights", "init", "run", "strict_data"):
        with pytest.raises(UsageError, match="--resume uses the saved recipe"):
            run(resume=Path("run"), **{key: "given"})


def test_runs_of_the_same_second_get_numbered_folders(run, monkeypatch):
    monkeypatch.setattr(options, "time", Mock(strftime=lambda _: "now"))
    for name in ("plainnet-now", "plainnet-now-2", "plainnet-now-3"):
        assert run().run == Path("runs", name)
        Path("runs", name).mkdir(parents=True)


@pytest.mark.parametrize(
    "raised, kind",
    [(MemoryError, VsodpipeError), (RuntimeError,) * 2, (KeyboardInterrupt,) * 2],
)
def test_only_a_lack_of_memory_is_explained_before_a_run_starts(run, train, raised, kind):
    train.side_effect = raised
    with pytest.raises(kind):
        run()


def test_each_argument_of_fit_reaches_the_job(fit, source):
    job = fit(source.file, size=(8, 16), epochs=1, batch_size=1, lr=2, threads=0, run="here")
    (stage,) = job.stages
    assert (stage.data.size, stage.epochs, stage.batch, stage.optim.lr) == ((8, 16), 1, 1, 2)
    assert (job.workers, job.run, job.source.file) == (0, Path("here"), source.file)
    for name, value in {"batch_size": 0, "lr": 0, "run": 3, "device": "abacus"}.items():
        with pytest.raises(UsageError, match=name):
            fit(source.file, **{name: value})
    with pytest.raises(UsageError, match="run"):
        fit(source.file, run="memory://run")
    with pytest.raises(UsageError, match="unknown recipe key 'loss_weights.saliency'"):
        fit(source.file, settings=["loss_weights.saliency=2"])


def test_the_loss_of_fit_holds_for_one_call(fit, source):
    assert models.load(fit(source.file, loss=F.mse_loss).model).criterion is F.mse_loss
    assert models.load(fit(source.file).model).criterion is None


def test_fit_adopts_the_sampling_of_its_training_data(fit, source):
    def select(video, **arguments):
        return vp.VideoDataset(source.file, "train", videos=[video], keys=["gt"], **arguments)

    training = select("ball", frames_per_clip=2, frame_step=3, step_between_clips=2, size=16)
    job = fit(training, validation=select("cube", step_between_clips=4))
    data = job.stages[0].data
    assert (data.frame_steps, data.anchor_stride) == ({"TINY_train": (3,)}, {"TINY_train": 2})
    assert [
        (split.dataset, split.split, *(video.name for video in split.videos))
        for split in job.source.manifest.datasets
    ] == [("TINY_train", "train", "ball"), ("TINY_train_val", "val", "cube")]
    with pytest.raises(UsageError, match="the datasets have the sizes"):
        fit(training, validation=select("cube", size=8))
    with pytest.raises(UsageError, match="has clips of 3 frames"):
        fit(select("ball", frames_per_clip=3))


def test_fit_takes_the_val_splits_of_a_list_unless_it_has_validation_data(fit, source):
    file = Path(source.file)
    file.write_text(file.read_text().replace('"test"', '"val"'))
    assert [split.split for split in fit([file]).source.manifest.datasets] == ["train", "val"]
    assert list(fit([file], validation=file).source.names()) == ["TINY_train", "TINY_test"]


@pytest.mark.parametrize("split, warnings", [("train", 0), ("test", 1)])
def test_fit_warns_of_test_data(fit, source, capsys, split, warnings):
    fit(vp.VideoDataset(source.file, split))
    assert capsys.readouterr().err.count("is test data but serves as train") == warnings


def test_a_dataset_takes_the_recipe_of_an_own_file(source):
    data = vp.VideoDataset.from_recipe(
        "pairs.py", source.file, "train", settings=["data.size=[8,6]"]
    )
    assert data[0]["img"].shape == (2, 3, 8, 6)
