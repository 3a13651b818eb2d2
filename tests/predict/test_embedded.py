"""The networks that come with vsodpipe: maps of any video without a checkpoint."""

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from numpy.typing import NDArray

import vsodpipe as vp
from helpers import backbone
from vsodpipe import flows
from vsodpipe.errors import WeightsError
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.io import images as io_images
from vsodpipe.io.video import video_writer
from vsodpipe.models.networks import _dinov2, _hub, objects
from vsodpipe.predict.flow import live
from vsodpipe.predict.inference import frame_pass, video_pass
from vsodpipe.predict.inference.frame_pass import NetworkTask
from vsodpipe.predict.inference.tracking_state import StateRelay
from vsodpipe.predict.inputs import video_source
from vsodpipe.runtime.downloads import DownloadError
from vsodpipe.runtime.progress import Reporter

Run = Callable[..., tuple[int, str, str]]
Frames = list[NDArray[np.uint8]]


def write_mp4(file: Path, frames: Frames) -> None:
    writer = video_writer.VideoWriter(file, frames[0].shape[:2])
    for frame in frames:
        writer.write(frame)
    writer.finish()
    writer.close()


def overlap(found: NDArray[np.bool_], truth: NDArray[np.bool_]) -> float:
    return float((found & truth).sum() / (found | truth).sum())


@pytest.fixture
def dog(davis: Path) -> tuple[Frames, list[NDArray[np.bool_]]]:
    """The first second of a real video, with masks."""
    names = [f"{n:05d}" for n in range(24)]
    frames = [io_images.read_image(davis / f"JPEGImages/480p/dog/{n}.jpg") for n in names]
    masks = [io_images.read_map(davis / f"Annotations/480p/dog/{n}.png") > 127 for n in names]
    return frames, masks


@pytest.fixture
def offline(monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither the backbone of `objects` nor a way to get it."""

    def fetch(hub_id: str, *_: object) -> Path:
        raise DownloadError(f"cannot download {hub_id}: no connection. Connect.")

    monkeypatch.setattr(_hub, "fetch", fetch)
    monkeypatch.setattr(_hub, "find_cached", lambda *_: None)
    _dinov2.load_backbone.cache_clear()  # of tests before


@pytest.mark.slow
@pytest.mark.usefixtures("offline")
def test_without_the_backbone_the_small_network_is_offered(
    dog: tuple[Frames, list[NDArray[np.bool_]]], tmp_path: Path, vsodpipe: Run
) -> None:
    frames, masks = dog
    write_mp4(tmp_path / "dog.mp4", frames[:10])
    code, _, err = vsodpipe("predict", "dog.mp4")
    assert code == 2 and ": no connection. Connect. Or use --checkpoint motion," in err
    code, _, err = vsodpipe("predict", "dog.mp4", "--checkpoint", "motion")
    assert code == 0
    found = [io_images.read_map(tmp_path / f"dog_maps/{n:05d}.png") > 127 for n in range(10)]
    assert np.mean([overlap(a, b) for a, b in zip(found, masks, strict=False)]) > 0.75
    assert (tmp_path / "dog.vsod.mp4").is_file()
    code, _, err = vsodpipe("predict", "dog.mp4", "--checkpoint", "objects", "--out", "new")
    assert code == 2 and "cannot download facebook/dinov2-small" in err


@pytest.mark.usefixtures("offline")
@pytest.mark.parametrize("at_once", [1, 2])
def test_a_failed_download_names_the_network_that_needs_none(at_once, monkeypatch) -> None:
    backbone.set_traits(monkeypatch, parallel_clips=at_once)
    with pytest.raises(WeightsError, match="dinov2-small.*--checkpoint motion"):
        list(vp.Predictor("objects")([textured(0)] * 2))


@pytest.mark.slow
def test_whole_objects_in_python(dog: tuple[Frames, list[NDArray[np.bool_]]]) -> None:
    backbone.download()
    frames, masks = dog
    maps = list(vp.Predictor()(frames[:5]))
    assert np.mean([overlap(a > 0.5, b) for a, b in zip(maps, masks, strict=False)]) > 0.92


@pytest.mark.slow
def test_maps_of_another_network_are_not_mixed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, vsodpipe: Run
) -> None:
    backbone.use(monkeypatch)
    write_mp4(tmp_path / "clip.mp4", [np.roll(textured(0), n, 1) for n in range(4)])
    assert vsodpipe("predict", "clip.mp4", "--checkpoint", "motion", "--no-overlay")[0] == 0
    code, _, err = vsodpipe("predict", "clip.mp4", "--checkpoint", "objects", "--no-overlay")
    assert code == 2 and 'model "motion" instead of "objects"' in err and "--force" in err
    assert vsodpipe("predict", "clip.mp4", "--checkpoint", "objects", "--force")[0] == 0
    monkeypatch.setattr(objects, "REVISION", objects.REVISION + 1)
    code, _, err = vsodpipe("predict", "clip.mp4", "--checkpoint", "objects")
    assert code == 2 and "revision" in err and "--force" in err


@pytest.mark.slow
@pytest.mark.parametrize("network", ["motion", "objects"])
def test_a_video_that_was_interrupted_in_its_last_frames(network, monkeypatch, tmp_path) -> None:
    backbone.use(monkeypatch)
    source = video_source.wrap_frames([np.roll(textured(0), 2 * n, 1) for n in range(19)])
    predictor = vp.Predictor(network, size=(64, 96))
    predictor.stage = replace(predictor.stage, data=replace(predictor.stage.data, predict_frames=8))
    whole, rest = (
        [
            frame.maps
            for frame in video_pass.predict_video(
                source,
                [NetworkTask(predictor, predictor.flow, StateRelay(tmp_path))],
                Reporter(),
                None,
                finished,
            )
        ]
        for finished in (0, 18)
    )
    assert np.array_equal(rest, whole[8:])


@pytest.mark.slow
@pytest.mark.parametrize("cut", [7, 8, 9, 16])
def test_nothing_is_handed_over_across_a_cut(cut, monkeypatch) -> None:
    """Clips share the frames 8 and 16. A shot begins without a past, and has one from then on."""
    backbone.use(monkeypatch)
    starts, refine_keyframes = [], objects.refine_keyframes

    def watched(sam, shot, segmentations, state):
        starts.append((len(shot.img), state.last is not None))
        return refine_keyframes(sam, shot, segmentations, state)

    monkeypatch.setattr(objects, "refine_keyframes", watched)
    backbone.set_traits(monkeypatch, parallel_clips=1)
    frames = [np.roll(textured(0) // 4, 2 * n, 1) + np.uint8(190 * (n >= cut)) for n in range(22)]
    predictor = vp.Predictor("objects", size=(64, 96))
    predictor.stage = replace(predictor.stage, data=replace(predictor.stage.data, predict_frames=8))
    assert len(list(predictor(frames))) == 22
    expected = []
    for first, stop in ((0, 9), (8, 17), (16, 22)):
        if first < cut < stop:
            expected += [(cut - first, first > 0), (stop - cut, False)]
        else:
            expected.append((stop - first, first > 0))
    assert starts == expected


def textured(seed: int, height: int = 96, width: int = 160) -> NDArray[np.uint8]:
    coarse = np.random.default_rng(seed).integers(0, 255, (height // 8, width // 8, 3), np.uint8)
    return coarse.repeat(8, 0).repeat(8, 1)


@pytest.mark.slow
@pytest.mark.parametrize("network", ["motion", "motion_photos", "objects"])
@pytest.mark.parametrize(
    ("frames", "words"),
    [
        ([textured(0)], "has one frame"),
        ([textured(0)] * 4, "nothing moves in it"),
        (
            [np.roll(textured(seed), shift, 1) for seed in (0, 1) for shift in range(4)],
            "seems to have cuts (at frame 00004)",
        ),
    ],
)
def test_odd_videos_get_maps_and_a_warning(
    frames: Frames,
    words: str,
    network: str,
    tmp_path: Path,
    vsodpipe: Run,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    backbone.use(monkeypatch)
    write_mp4(tmp_path / "odd.mp4", frames)
    code, _, err = vsodpipe("predict", "odd.mp4", "--no-overlay", "--checkpoint", network)
    assert code == 0, err
    assert f"warning: odd: {words}" in err
    assert len(list((tmp_path / "odd_maps").glob("*.png"))) == len(frames)


@pytest.mark.slow
def test_frames_that_lack_some_in_between(tmp_path: Path, vsodpipe: Run) -> None:
    """A camera counts on from 9999 at 1, so its last frames come first."""
    (tmp_path / "photos").mkdir()
    for place, number in enumerate((9998, 9999, 1, 2)):
        data = io_images.encode_jpeg(np.roll(textured(0), place, 1))
        (tmp_path / f"photos/IMG_{number:04d}.JPG").write_bytes(data)
    code, _, err = vsodpipe("predict", "photos", "--checkpoint", "motion", "--write", "boxes")
    assert code == 0 and "photos has none between IMG_0002 and IMG_9998" in err
    images = json.loads((tmp_path / "photos.boxes.json").read_text())["images"]
    assert images[0]["file_name"] == "IMG_0001.JPG"


def test_slow_motion_is_compared_over_a_larger_gap() -> None:
    wide = textured(0, width=480)
    engine, look = flows.create("dis"), FlowOptions(formats=("raw",), tail="zero")

    def gap(pixels: int) -> int:
        source = video_source.wrap_frames([wide[:, n * pixels // 8 :][:, :160] for n in range(40)])
        head, length, _ = frame_pass._read_probe_frames(source, source.frames())
        return live.LiveFlow(engine, look).adapt_gap(head, length).options.gap

    assert gap(16) == 1
    assert gap(1) > 2
