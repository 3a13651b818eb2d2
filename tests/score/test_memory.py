"""Scores of arrays in memory equal those of `vsodpipe eval`, in any order of videos."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, read_mask
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import protocols
from vsodpipe.score.evaluate import EvalOptions, evaluate
from vsodpipe.score.match_maps import find_folders
from vsodpipe.score.memory import Scores
from vsodpipe.score.metrics.table import METRICS

RNG = np.random.default_rng(0)


@pytest.fixture
def scored(source: Source, tmp_path: Path) -> list[tuple[str, np.ndarray, np.ndarray]]:
    """Maps (float) and masks of TINY_train; the maps are also written below `maps`."""
    found = []
    for video in source.split("TINY_train").videos:
        masks = np.stack([read_mask(source.path(str(f.gt)), WHITE_ON_BLACK) for f in video.frames])
        maps = np.clip(masks * 0.4 + RNG.random(masks.shape) * 0.6, 0, 1).astype(np.float32)
        for frame, saliency in zip(video.frames, maps, strict=True):
            levels = np.rint(saliency * 255).astype(np.uint8)
            file = tmp_path / "maps/TINY_train" / video.name / f"{frame.name}.png"
            write_bytes(file, images.encode_png(levels))
        found.append((video.name, maps, masks))
    return found


@pytest.mark.slow
@pytest.mark.parametrize(
    "protocol", [name for name, own in protocols.PROTOCOLS.items() if not own.is_by_object]
)
def test_the_numbers_are_those_of_eval(
    protocol: str, scored: Any, source: Source, tmp_path: Path, quiet: Reporter, device: str
) -> None:
    folders = find_folders([tmp_path / "maps"], [source])
    result = evaluate(folders, EvalOptions(protocol), quiet)
    (method,) = result["methods"].values()
    want = method["datasets"]["TINY_train"]
    whole, parts = Scores(protocol), Scores(protocol)
    for video, maps, masks in scored:
        whole.update(maps, masks, video)
    for number in range(5):  # alternating videos, in reverse order
        for video, maps, masks in reversed(scored):
            if number < len(maps):
                pair = (torch.from_numpy(x[number])[None, None].to(device) for x in (maps, masks))
                prediction, target = pair
                parts.update(prediction, target.float(), [video])
    assert whole.compute() == parts.compute() == want["total"]
    assert whole.per_video() == want["videos"]


def test_targets_may_be_bool_or_levels(scored: Any) -> None:
    video, maps, masks = scored[0]
    found = []
    for target in (masks, masks.astype(int), masks.astype(np.uint8) * 255):
        scores = Scores("pysod")
        scores.update(maps, target, video)
        found.append(scores.compute())
    assert found[0] == found[1] == found[2]
    scores.reset()
    with pytest.raises(DataError, match="no frames yet"):
        scores.compute()


def test_other_sizes(scored: Any) -> None:
    video, maps, masks = scored[0]
    with pytest.raises(
        DataError, match=r"preds: expected 64x48 like target, got 32x24.*resize=True"
    ):
        Scores().update(maps[:, ::2, ::2], masks)
    scores = Scores(resize=True)
    scores.update(maps[:, ::2, ::2], masks)
    assert scores.compute()["frames"] == len(masks)


@pytest.mark.parametrize(
    "preds, target, words",
    [
        (np.full((8, 8), 3.0), np.zeros((8, 8)), "preds: .*got 3 to 3.*sigmoid"),
        (np.full((8, 8), np.nan), np.zeros((8, 8)), "preds: "),
        (np.ones((8, 8), bool), np.zeros((8, 8)), "preds: .*got bool.*float"),
        (np.ones((8, 8)), np.full((8, 8), 2), "target: .*up to 2.*target > 0"),
        (np.ones((8, 8)), np.full((8, 8), 0.5), "target: "),
        (np.ones((2, 3, 1, 8, 8)), np.ones((8, 8)), r"preds: .*flatten\(0, 1\)"),
        (
            np.ones((8, 8, 3)),
            np.ones((8, 8, 3)),
            r"preds: .*channels.*preds\[\.\.\., 0\]",
        ),
        (np.ones((2, 8, 8)), np.ones((8, 8)), "got 2 maps, 1 mask and 2 names"),
    ],
)
def test_bad_input_is_named(preds: np.ndarray, target: np.ndarray, words: str) -> None:
    with pytest.raises(VsodpipeError, match=words):
        Scores().update(preds, target)


@pytest.mark.parametrize("video", [None, 3, [3]])
def test_videos_are_identified_by_name(video: Any) -> None:
    with pytest.raises(VsodpipeError, match="video: expected one name"):
        Scores().update(np.ones((1, 8, 8)), np.ones((1, 8, 8)), video)


def test_too_few_frames() -> None:
    scores = Scores("davis16")
    scores.update(np.ones((2, 16, 16)), np.ones((2, 16, 16)), "short")
    with pytest.raises(DataError, match="short: no frame is left.*pysod"):
        scores.compute()


def test_a_video_with_only_faint_maps_among_soft_ones_is_empty() -> None:
    scores = Scores("pysod")
    masks = np.stack([np.eye(16, dtype=np.uint8)] * 3)
    scores.update(200 * masks, masks, video="found")
    scores.update(masks, masks, video="missed")
    assert scores.compute()["j_mean"] == 0.5


def test_levels_of_0_and_1_are_not_black() -> None:
    scores = Scores("pysod")
    scores.update(np.eye(16, dtype=np.uint8), np.eye(16))
    scores.update(np.zeros((16, 16), np.uint8), np.eye(16))
    assert scores.compute()["j_mean"] == 0.5
    scores.update(255 * np.eye(16, dtype=np.uint8), np.eye(16), video="other")
    with pytest.raises(DataError, match="maps of video have only the levels 0 and 1"):
        scores.compute()
    scores.reset()
    scores.update(np.eye(16) / 255, np.eye(16))
    assert scores.compute()["j_mean"] == 0, "a faint probability is taken for foreground"


def test_by_default_all_masks_count_without_their_void_pixels() -> None:
    masks = np.zeros((3, 8, 8), bool)
    masks[:, :2] = True
    void = np.roll(masks, 4, axis=1)
    maps = np.float32(masks | void)
    maps[[0, 2]] = 0
    scores = Scores()
    scores.update(maps, masks, ignore=void)
    assert scores.compute()["j_mean"] == pytest.approx(1 / 3)


@pytest.mark.parametrize(("found", "true", "dice"), [(0, 0, 1), (2, 0, 0), (2, 6, 0.5)])
def test_dice_of_masks_with_so_many_pixels(found, true, dice):
    scores = Scores("fbms")
    pixels = np.arange(48).reshape(6, 8)
    scores.update((pixels < found).astype(np.float32), pixels < true, video="a")
    assert scores.compute()["dice"] == pytest.approx(dice)


@pytest.mark.parametrize("protocol", ["davis16", "davsod", "pysod", "a2s"])
def test_a_row_of_the_table_is_all_that_a_metric_needs(protocol, monkeypatch):
    masks = np.arange(48).reshape(6, 8) < np.array([6, 1, 11, 6])[:, None, None]
    area = protocols.Metric("area", "area", of_frame=lambda frame: float(frame.gt.sum()))
    monkeypatch.setitem(METRICS, "area", area)
    scores = Scores(protocol)
    scores.update(np.full(masks.shape, 0.7, np.float32), masks, video="a")
    assert scores.compute()["area"] == 6
    monkeypatch.setitem(METRICS, "idle", protocols.Metric("idle", "idle"))
    with pytest.raises(AssertionError, match="without `of_frame`.*idle"):
        scores.compute()
