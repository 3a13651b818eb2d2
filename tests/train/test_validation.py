"""Which videos a stage trains and validates on, its metrics, and its preview images."""

import math
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from helpers import small_job
from helpers.made_frames import Made
from vsodpipe import models
from vsodpipe.errors import DataError
from vsodpipe.manifest.extent import Extent
from vsodpipe.models import checkpoint
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.stream.loader import Clips
from vsodpipe.train import job as train_job
from vsodpipe.train import stage_data as train_data
from vsodpipe.train import validate
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.stage_data import select_data
from vsodpipe.train.state import create_state


def make_state(*changes):
    (stage,) = small_job.stages(*changes)
    return create_state(models.create("plainnet", drop=0.5), stage, "cpu", Distributed())


def copy_split(source, **copies):
    """Return a manifest of changed copies of TINY_train, by name."""
    split = source.split("TINY_train")
    datasets = tuple(split.model_copy(update={"dataset": n, **c}) for n, c in copies.items())
    return replace(source, manifest=source.manifest.model_copy(update={"datasets": datasets}))


@pytest.mark.parametrize("share, count", [(0.01, 1), (0.3, 3), (0.99, 9)])
def test_a_share_of_the_videos_is_held_out(source, share, count):
    video = source.split("TINY_train").videos[0]
    videos = tuple(video.model_copy(update={"name": name}) for name in "abcdefghij")
    data = copy_split(source, ten={"videos": videos}, one={"videos": videos[:1]})
    (stage,) = small_job.stages("validate.split=train", f"validate.held_out={share}")
    (training,), (validation,) = train_data.split_off_validation(
        stage, data, list_datasets(data, ["ten"])
    )
    names = [video.name for video in (*training.videos, *validation.videos)]
    assert len(validation.videos) == count and sorted(names) == [*"abcdefghij"]
    with pytest.raises(DataError, match="only one video"):
        train_data.split_off_validation(stage, data, list_datasets(data, ["one"]))


def test_whole_videos_keep_their_draw_and_a_recording_stays_together(source):
    video = source.split("TINY_train").videos[0]
    (stage,) = small_job.stages("validate.split=train", "validate.held_out=0.3")

    def hold_out(videos, earlier=None):
        data = copy_split(source, some={"videos": tuple(videos)})
        _, (part,) = train_data.split_off_validation(stage, data, list_datasets(data), earlier)
        return [video.name for video in part.videos]

    whole = [video.model_copy(update={"name": name}) for name in "abcdefghij"]
    drawn = np.random.default_rng(stage.seed).permutation([*"abcdefghij"])[:3]
    assert hold_out(whole) == sorted(drawn)
    segments = [
        video.model_copy(update=Extent(f"r{n % 5}", (n, n + 1)).as_fields())
        for n, video in enumerate(whole)
    ]
    held_out = hold_out(segments)
    assert [name in held_out for name in "abcde"] == [name in held_out for name in "fghij"]
    assert hold_out(segments, {"some": ["c"]}) == ["c"]


def test_data_is_selected_by_its_split(source):
    video = source.split("TINY_train").videos[0]
    frames = tuple(replace(frame, gt=None) for frame in video.frames)
    data = copy_split(
        source,
        train={},
        val={"split": "val"},
        plain={"split": None},
        no_flow={"split": None, "flow": None},
        no_masks={"split": None, "videos": (video.model_copy(update={"frames": frames}),)},
    )
    chosen = select_data(*small_job.stages("data.datasets=[]"), data)
    assert (chosen.datasets, chosen.held_out) == (("train",), set())
    assert [dataset.name for dataset in chosen.left_out] == ["plain", "no_flow", "no_masks"]
    assert [dataset.split for dataset in chosen.validation] == [data.split("val")]


def test_metrics_are_means_over_videos_then_datasets_of_all_ranks(source, tmp_path, monkeypatch):
    def score(value):
        return dict.fromkeys(validate.METRICS, value)

    others = [("TINY_train", score(0.5)), ("TINY_test", score(0.25)), ("TINY_test", {})]
    ranks = SimpleNamespace(rank=1, world=2, gather=lambda own: [others, own])
    monkeypatch.setattr(validate, "_evaluate_video", lambda predictor, files, video: score(video))
    job = replace(small_job.job(source, tmp_path), ranks=ranks)
    both = list_datasets(source, ["TINY_train", "TINY_test"])
    state = make_state()
    assert validate.compute_metrics(job, state, both, print) == score((0.75 + 0.25) / 2)
    assert state.network.training


@pytest.mark.parametrize("metric, worse, better", [("j", 0.4, 0.6), ("mae", 0.6, 0.4)])
def test_only_a_better_metric_replaces_the_best(metric, worse, better):
    (stage,) = small_job.stages(f"validate.metric={metric}")
    for best, is_replaced in {None: 1, math.nan: 1, worse: 1, 0.5: 0, better: 0}.items():
        assert validate.is_better(stage, {metric: 0.5}, best) == is_replaced


def test_previews_show_the_first_frame_of_each_video_with_mask_and_saliency():
    normalised = ("data.mean=[0.1,0.2,0.3]", "data.std=[0.5,0.6,0.7]")
    state = make_state("data.size=[12,16]", "augment.flip=1", "accumulate=2", *normalised)
    reader = Made((3,) * 6)
    data = SimpleNamespace(held_out={("MADE_train", "v1")})
    run = SimpleNamespace(stage=state.stage, clips=Clips([reader], state.stage), data=data)
    for video, (name, sample) in zip((0, 2, 3, 4), validate.choose_previews(run), strict=True):
        assert name == f"MADE_train/v{video}"
        img, gt, saliency = np.hsplit(validate.render_preview("plainnet", state, sample), 3)
        assert np.array_equal(img, reader.read(video, 0, "img"))
        assert (gt == 255 * reader.read(video, 0, "gt")[..., None]).all()
        with torch.no_grad():
            logits = state.network.eval()(sample["img"], sample["flow"])["saliency"]
        np.testing.assert_allclose(saliency[..., 0], 255 * logits[0, 0, 0].sigmoid(), atol=0.51)


def test_the_best_checkpoint_gives_the_metrics_that_chose_it(source, tmp_path, quiet):
    changes = ("epochs=2", "ema=0.9", "optim.lr=0.1", "data.source=files", "steps_per_epoch=2")
    job = small_job.job(source, tmp_path / "run", *changes, "validate.split=TINY_test")
    train_job.train(job, quiet)
    best = checkpoint.read(job.last.with_name("best.pt"), job.model)
    state = create_state(checkpoint.build(best), best.stage, "cpu", Distributed())
    metrics = validate.compute_metrics(job, state, list_datasets(source, ["TINY_test"]), print)
    assert metrics == best.training["proxy"]
