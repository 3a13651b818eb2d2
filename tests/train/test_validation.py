"""Which videos a stage trains and validates on, its metrics, and its preview images."""

import math
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from helpers import small_job
from helpers.made_frames import Made
from vsodpipe import Scores, models
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.extent import Extent
from vsodpipe.models import checkpoint, choose, recipe
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.score.frames import FrameTotals
from vsodpipe.score.metrics.table import METRICS, Metric
from vsodpipe.stream.loader import Clips
from vsodpipe.train import job as train_job
from vsodpipe.train import stage_data as train_data
from vsodpipe.train import validate
from vsodpipe.train.continuing import describe_recipe_mismatch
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
    def score(*values):
        totals = FrameTotals(dict.fromkeys(validate.MAIN_METRICS, values), scored=len(values))
        return validate._ScoredVideo(totals, is_empty=False)

    others = [("TINY_train", score(0, 1)), ("TINY_test", score(0.25)), ("TINY_test", score())]
    ranks = SimpleNamespace(rank=1, world=2, gather=lambda own: [others, own])
    monkeypatch.setattr(validate, "_evaluate_video", lambda _, files, video, *rest: score(video))
    job = replace(small_job.job(source, tmp_path), ranks=ranks)
    both = list_datasets(source, ["TINY_train", "TINY_test"])
    state = make_state()
    expected = dict.fromkeys(validate.MAIN_METRICS, (0.75 + 0.25) / 2)
    assert validate.compute_metrics(job, state, both, print) == expected
    assert state.network.training


@pytest.mark.parametrize(
    "metric, key, worse, better",
    [
        ("j", "j_mean", 0.4, 0.6),
        ("f_boundary", "f_mean", 0.4, 0.6),
        ("s", "s_measure", 0.4, 0.6),
        ("f_adaptive", "adaptive_f", 0.4, 0.6),
        ("max F", "max_f", 0.4, 0.6),
        ("mae", "mae", 0.6, 0.4),
        ("j_decay", "j_decay", 0.6, 0.4),
    ],
)
def test_only_a_better_metric_replaces_the_best(metric, key, worse, better):
    (stage,) = small_job.stages(f"validate.metric={metric}")
    assert validate.get_key(stage) == key
    for best, is_replaced in {None: 1, math.nan: 1, worse: 1, 0.5: 0, better: 0}.items():
        assert validate.is_better(stage, 0.5, best) == is_replaced


def test_only_a_training_refuses_an_unknown_metric(tmp_path):
    with pytest.raises(UsageError, match="validate.metric: 'jj'. Did you mean jf"):
        choose.choose_stages("plainnet", (), ["validate.metric=jj"], None)
    state = make_state()
    stage = recipe.override(state.stage, ["validate.metric=of_another_lab"])
    checkpoint.save(tmp_path / "shared.pt", "plainnet", stage, state.network, {}, {})
    assert checkpoint.read(tmp_path / "shared.pt", "plainnet").stage.validate == stage.validate


def test_another_name_of_the_metric_continues_a_run():
    old, same, other = (
        small_job.stages(f"validate.metric={name}") for name in ("f_boundary", "f_mean", "mean_f")
    )
    assert describe_recipe_mismatch(old, same) is None
    assert "mean_f" in describe_recipe_mismatch(old, other)


def test_validation_gives_each_metric_of_the_table_as_eval_does(source, tmp_path, monkeypatch):
    area = Metric("area", "area", of_frame=lambda frame: float(frame.prediction.mean()))
    monkeypatch.setitem(METRICS, "area", area)
    scores = Scores("fbms")
    frames = {}

    def draw_map(_, reader, video, frame, saliency):
        gt = reader.read(video, frame, "gt")
        noise = np.random.default_rng([video, frame]).integers(0, 135 + 10 * frame, gt.shape)
        frames[video, frame] = (60 * gt + noise).astype(np.uint8), gt
        return frames[video, frame][0]

    monkeypatch.setattr(validate.FramePredictor, "finished", draw_map)
    stages = [small_job.stages(f"validate.metric={key}")[0] for key in METRICS]
    job = replace(small_job.job(source, tmp_path), stages=stages)
    datasets = list_datasets(source, ["TINY_train"])
    metrics = validate.compute_metrics(job, make_state(), datasets, print)
    for (video, _), (saliency, gt) in sorted(frames.items()):
        scores.update(saliency, gt, video=str(video))
    total = scores.compute()
    assert metrics == pytest.approx({key: total[key] for key in METRICS})
    assert 0 < metrics["j_mean"] < metrics["dice"] < 1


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
    assert best.training["proxy"] == metrics
