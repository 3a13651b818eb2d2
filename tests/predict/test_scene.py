"""Bars, repeated frames and objects that do not move: corrected, or named."""

import json
from dataclasses import replace

import cv2
import numpy as np
import pytest
from torch import nn

import vsodpipe as vp
from vsodpipe import record_files
from vsodpipe.io import images, video
from vsodpipe.io.video import bars, video_writer
from vsodpipe.predict.inference import frame_predictor
from vsodpipe.predict.inputs import repeats, video_source
from vsodpipe.predict.inputs.scene_check import SceneCheck, SceneLog
from vsodpipe.runtime.progress import Reporter

HEIGHT, WIDTH = 96, 160


def texture(seed, width=WIDTH):
    cells = np.random.default_rng(seed).integers(40, 220, (HEIGHT // 6, width // 6, 3), np.uint8)
    return cv2.resize(cells, (width, HEIGHT), interpolation=cv2.INTER_CUBIC)


def clip(count, pan=3.0, speed=4.0, noise=0.0):
    """Return frames and masks of a disc with a `speed` over a ground that the camera pans over."""
    ground, disc = texture(0, 2 * WIDTH), texture(1)
    rng = np.random.default_rng(0)
    circle = cv2.circle(np.zeros((HEIGHT, WIDTH), np.uint8), (80, 48), 18, 1, -1)

    def moved(image, shift):
        return cv2.warpAffine(image, np.float32([[1, 0, shift], [0, 1, 0]]), (WIDTH, HEIGHT))

    frames, masks = [], []
    for t in range(count):
        alpha = moved(np.float32(circle), (speed - pan) * t)[..., None]
        frame = alpha * moved(disc, (speed - pan) * t) + (1 - alpha) * moved(ground, -pan * t)
        frames.append((frame + rng.normal(0, noise, frame.shape)).clip(0, 255).astype(np.uint8))
        masks.append(alpha[..., 0] > 0.5)
    return frames, masks


def framed(frames, top=0, bottom=0, left=0, right=0, level=0):
    widths = ((top, bottom), (left, right), (0, 0))
    return [np.pad(frame, widths, constant_values=level) for frame in frames]


def compressed(frames, file):
    writer = video_writer.VideoWriter(file, frames[0].shape[:2])
    for frame in frames:
        writer.write(frame)
    writer.finish()
    writer.close()
    return list(video.frames(file))


def write_frames(folder, frames):
    folder.mkdir()
    for number, frame in enumerate(frames):
        (folder / f"{number:05d}.png").write_bytes(images.encode_png(frame))


def find_bars(frames):
    colour = bars.find_bar_colour(frames[0])
    return None if colour is None else bars.find_bars(frames, colour)


def run_lengths(frames):
    return [
        run.length for run in repeats.find_runs((video_source.TimedFrame(0, f) for f in frames), 2)
    ]


@pytest.mark.parametrize(
    ("sides", "level"),
    [
        ((0, 0, 48, 48), 0),
        ((20, 20, 0, 0), 16),
        ((12, 12, 30, 30), 0),
        ((0, 0, 170, 170), 0),
        ((0, 24, 0, 0), 0),
        ((0, 0, 10, 40), 0),
        ((20, 20, 0, 0), 255),
    ],
)
def test_bars_are_found(sides, level, tmp_path):
    frames = framed(clip(5)[0], *sides, level)
    assert find_bars(frames) == bars.Bars(*sides)
    lossy = find_bars(compressed(frames, tmp_path / "a.mp4"))
    assert np.abs(np.array([*vars(lossy).values()]) - sides).max() <= 2


def test_bars_with_subtitles_after_a_fade_from_black():
    frames = framed(clip(5)[0], 24, 24)
    for frame in frames:
        cv2.putText(frame, "Good dog", (40, 138), cv2.FONT_HERSHEY_SIMPLEX, 0.5, (255, 255, 255))
    assert find_bars([0 * frames[0]] * 9 + frames) == bars.Bars(24, 24, 0, 0)


def test_plain_parts_of_a_scene_are_no_bars():
    frames, masks = clip(5)
    on_black = [frame * mask[..., None] for frame, mask in zip(frames, masks, strict=True)]
    night = framed(frames, top=40)
    cv2.circle(night[3], (50, 20), 3, (255, 255, 255), -1)
    only_at_first = [*framed(frames, 16, 16), cv2.resize(frames[0], (WIDTH, HEIGHT + 32))]
    white_sky = framed(frames, top=40, level=255)
    for scene in (frames, on_black, night, only_at_first, white_sky, [0 * frames[0]]):
        assert find_bars(scene) is None


@pytest.mark.parametrize("pattern", [[3] * 8, [1, 1, 1, 2] * 3, [2, 3] * 4, [1, 1, 30, 1, 1]])
def test_repeats_are_found_also_after_compression(pattern, tmp_path):
    frames = list(np.repeat(clip(len(pattern), noise=2)[0], pattern, axis=0))
    assert run_lengths(frames) == pattern
    assert run_lengths(compressed(frames, tmp_path / "a.mp4")) == pattern


@pytest.mark.parametrize(("speed", "noise"), [(0.1, 0), (0.3, 2), (0, 2), (0, 0)])
def test_slow_and_still_videos_keep_all_frames(speed, noise):
    assert run_lengths(clip(12, 0, speed, noise)[0]) == [1] * 12


class FlowPictures(nn.Module):
    """Its maps depend on the frame and its flow image."""

    def forward(self, img, flow):
        return (img + flow).mean(1, keepdim=True)


def network_of(kind):
    if kind == "motion":
        return vp.Predictor("motion", size=(64, 96))
    return vp.Predictor(FlowPictures(), size=(32, 32), engine="dis")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["motion", "flow images"])
def test_maps_are_those_of_the_scene_alone(kind):
    frames, _ = clip(5)
    predict = network_of(kind)
    plain = np.stack(list(predict(frames)))
    order = [0, 0, 1, 2, 2, 2, 3, 4, 4]
    repeated = [frames[number] for number in order]
    np.testing.assert_array_equal(list(predict(iter(repeated))), plain[order])
    expected = np.pad(plain[order], ((0, 0), (8, 8), (30, 30)))
    np.testing.assert_array_equal(list(predict(framed(repeated, 8, 8, 30, 30))), expected)


def test_bars_that_stay_are_named(capsys):
    frames, _ = clip(4)
    list(network_of("flow images")(iter(framed(frames, 16, 16))))
    assert "seems to have bars" in capsys.readouterr().err


def guesses(frames, masks, lengths=None):
    log = SceneLog()
    check = SceneCheck(video_source.wrap_frames(frames), [log])
    start = 0
    for frame, mask, length in zip(frames, masks, lengths or [1] * len(frames), strict=True):
        check.add_frame(range(start, start + length), frame, [mask])
        start += length
    check.report(Reporter(quiet=True))
    return [tuple(map(int, pair)) for pair in log.metadata["scene"]["guessed_frames"]]


@pytest.mark.slow
@pytest.mark.parametrize("pan", [0, 0.4, 3])
@pytest.mark.parametrize("noise", [0, 4])
def test_an_object_that_only_moves_with_the_camera_is_a_guess(pan, noise):
    assert guesses(*clip(14, pan, 0, noise)) == [(0, 13)]
    assert guesses(*clip(14, pan, 2, noise)) == []
    assert guesses(*clip(14, pan, 0.5 if pan > 1 else 0.2, noise)) == []


def test_a_parked_object_is_a_guess_while_another_one_moves(capsys):
    frames, masks = clip(16, pan=0, speed=2)
    parked = np.zeros_like(masks[0])
    parked[10:40, 10:50] = True
    assert guesses(frames, masks[:10] + [parked] * 6) == [(10, 15)]
    assert "in frames 00010 to 00015" in capsys.readouterr().err
    assert guesses(frames, masks[:10] + [parked & False] * 6) == []


def test_a_frozen_frame_is_a_guess():
    assert guesses(*clip(4), lengths=[3, 3, 20, 3]) == [(6, 25)]


@pytest.mark.slow
def test_an_interrupted_run_gives_the_same_maps_and_metadata(vsodpipe, tmp_path, monkeypatch):
    frames = framed(list(np.repeat(clip(16, speed=0)[0], 2, axis=0)), 0, 0, 20, 20)
    write_frames(tmp_path / "clip", frames)
    init, finished = vp.Predictor.__init__, frame_predictor.FramePredictor.finished

    def small(self, *args, **kwargs):
        init(self, *args, **kwargs, size=(64, 96))
        self.stage = replace(self.stage, data=replace(self.stage.data, predict_frames=4))

    monkeypatch.setattr(vp.Predictor, "__init__", small)
    call = ("predict", "clip", "--checkpoint", "motion", "--out")
    code, _, err = vsodpipe(*call, "whole")
    assert code == 0 and "left 20 px, right 20 px" in err and "repeated frames get the map" in err
    with monkeypatch.context() as patch:
        failing = lambda *args: finished(*args) if args[3] < 25 else 1 / 0  # noqa: E731
        patch.setattr(frame_predictor.FramePredictor, "finished", failing)
        assert vsodpipe(*call, "resumed")[0] == 1
    code, _, err = vsodpipe(*call, "resumed")
    assert code == 0 and "continuing at frame 16" in err
    files = sorted((tmp_path / "whole/clip_maps").iterdir())
    assert len(files) == 33
    for file in files:
        assert (tmp_path / "resumed/clip_maps" / file.name).read_bytes() == file.read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize("bar", [0, 20])
def test_older_maps_are_only_recreated_if_they_were_misled(bar, vsodpipe, tmp_path):
    write_frames(tmp_path / "clip", framed(clip(2)[0], bar, bar))
    call = ("predict", "clip", "--checkpoint", "motion", "--no-overlay")
    assert vsodpipe(*call)[0] == 0
    file = tmp_path / "clip_maps" / record_files.MAPS
    record = json.loads(file.read_text())
    del record["made"]["scene"]
    file.write_text(json.dumps(record))
    code, _, err = vsodpipe(*call)
    assert code == 0 and ("recreating it" in err) == bool(bar) != ("done before" in err)
    assert "done before" in vsodpipe(*call)[2]
