"""Cuts between shots, and the flow of a shot."""

import cv2
import numpy as np
import pytest

from helpers.videos import write_file
from vsodpipe import flows
from vsodpipe.flows import job as flow_job
from vsodpipe.flows import shots
from vsodpipe.flows.compute.engine_errors import FramePlace
from vsodpipe.flows.compute.pairs import compute_shot_flows
from vsodpipe.io.video import video_index
from vsodpipe.io.video.thumbnails import Change
from vsodpipe.runtime.progress import Reporter


def subtract(frame, following):
    return following[..., :2].astype(np.float32) - frame[..., :2]


@pytest.mark.parametrize("with_reverse", [False, True])
@pytest.mark.parametrize(
    ("levels", "has_previous", "has_next", "expected"),
    [
        ((1, 3, 7), False, False, {1: 2, 3: 4, 7: -4}),
        ((1, 3, 7), False, True, {1: 2, 3: 4}),
        ((1, 3, 7), True, True, {3: 4}),
        ((3, 7), True, False, {7: -4}),
        ((7,), False, False, {7: 0}),
    ],
)
def test_flow_of_a_part_of_a_shot(levels, has_previous, has_next, expected, with_reverse):
    images = (np.full((2, 2, 3), level, np.uint8) for level in levels)
    results = list(
        compute_shot_flows(
            flows.create(subtract),
            images,
            FramePlace("v", str),
            has_previous=has_previous,
            has_next=has_next,
            with_reverse=with_reverse,
        )
    )
    assert [(image.max(), result.flow.max()) for image, result in results] == [*expected.items()]
    for _, result in results:
        if with_reverse:
            assert np.array_equal(result.reverse, -result.flow)
        else:
            assert result.reverse is None


def render_pan(seed, count=6):
    cells = np.random.default_rng(seed).integers(0, 255, (5, 8, 3), np.uint8)
    ground = cv2.resize(cells, (128 + count, 72), interpolation=cv2.INTER_CUBIC)
    return np.stack([ground[:, start : start + 128] for start in range(count)])


def add_bars(frames, rows, columns):
    frames = frames[:, rows : 72 - rows, columns : 128 - columns]
    return np.pad(frames, ((0, 0), (rows, rows), (columns, columns), (0, 0)))


def find_cuts(frames):
    changes = []
    assert len(list(shots.record_changes(frames, changes))) == len(frames)
    return shots.find_cuts(changes)


LOOKS = {
    "plain": lambda frames: frames,
    "dark": lambda frames: frames // 8,
    "hazy": lambda frames: frames // 8 + 180,
    "dark letterbox": lambda frames: add_bars(frames // 4, 10, 0),
    "pillarbox": lambda frames: add_bars(frames // 2 + 64, 0, 44),
}


@pytest.mark.parametrize("look", LOOKS)
def test_a_cut_is_found_whatever_the_contrast(look, tmp_path):
    frames = LOOKS[look](np.concatenate([render_pan(1), render_pan(2)]))
    assert find_cuts(frames) == [6]
    index = video_index.index_video(write_file(tmp_path / "a.mp4", frames), shots.THUMBNAIL, 100)
    assert shots.find_cuts(index.changes) == [6]


def test_a_change_of_exposure_a_flash_and_noise_are_no_cuts():
    dark = render_pan(1, 12) // 8
    steps = (np.arange(12) >= 6).astype(np.uint8)[:, None, None, None]
    assert find_cuts(dark + 10 * steps) == []
    assert find_cuts(np.full_like(dark, 30) + 10 * steps) == []
    flash = dark.copy()
    flash[6] = render_pan(2)[0]
    assert find_cuts(flash) == []
    noise = np.random.default_rng(0).integers(0, 12, (2, 72, 128, 3), np.uint8)
    assert find_cuts(noise.repeat(6, 0)) == []


def test_flow_names_the_cuts_and_crosses_them(tmp_path, capsys):
    write_file(tmp_path / "cut.mp4", np.concatenate([render_pan(1), render_pan(2)]) // 4)
    write_file(tmp_path / "whole.mp4", render_pan(1))
    options = flow_job.JobOptions(names=[str(tmp_path / "*.mp4")], engine="dis", preset="ultrafast")
    summary = flow_job.run(options, Reporter(quiet=True)).value
    assert summary["cuts"] == {"cut": ["00006"]}
    assert summary["computed"] == 18 and summary["iterations"] is None
    assert "cuts in cut (at frame 00006)" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("changes", "cuts"),
    [
        ([20], []),
        ([20.5, 1], [1]),
        ([99], []),
        ([10, 30, 1], []),
        ([10, 30.5, 1], [2]),
        # only two changes on either side are compared with
        ([15, 1, 1, 40, 1, 1, 15], [4]),
        ([1, 15, 1, 40, 1, 1, 1], []),
        ([1, 1, 15, 40, 1, 1, 1], []),
        ([1, 1, 1, 40, 15, 1, 1], []),
        ([1, 1, 1, 40, 1, 15, 1], []),
        ([40, 1, 1, 50], [1, 4]),
        # faint cuts
        ([0.5, Change(3.5, 0.4)], [2]),
        ([0.5, Change(3.0, 0.4)], []),
        ([0.5, Change(3.5, 0.5)], []),
        ([1.5, Change(3.5, 0.4)], []),
        ([Change(3.5, 0.4)], []),
    ],
)
def test_the_thresholds_of_a_cut(changes, cuts):
    assert shots.find_cuts(changes) == cuts
