"""The check of pixels finds wrong orders and misplaced masks, and is quiet about right data."""

import hashlib
from dataclasses import replace
from pathlib import Path

import cv2
import numpy as np
import pytest

from helpers.moving_discs import KeptLines, render_discs, save_image
from vsodpipe import commands
from vsodpipe.curate import import_job
from vsodpipe.datasets.discovery import roboflow
from vsodpipe.datasets.pixels import pixel_check, pixel_measures
from vsodpipe.datasets.pixels.pixel_measures import CheckedVideo


@pytest.fixture(autouse=True)
def own_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


@pytest.fixture(scope="module")
def videos(tmp_path_factory: pytest.TempPathFactory) -> list[CheckedVideo]:
    root = tmp_path_factory.mktemp("discs")
    written = []
    for seed in range(3):
        pairs = list(enumerate(render_discs(seed)))
        frames = [save_image(root / f"v{seed}/{n}.jpg", frame) for n, (frame, _) in pairs]
        masks = [save_image(root / f"m{seed}/{n}.png", mask) for n, (_, mask) in pairs]
        written.append(CheckedVideo(f"v{seed}", (100, 160), frames, masks))
    return written


def check(videos: list[CheckedVideo]) -> list[str]:
    lines = KeptLines()
    pixel_check.warn_of_dataset("mine", len(videos), videos.__getitem__, lines)
    return lines.warnings


def shift(video: CheckedVideo, offset: int) -> CheckedVideo:
    return replace(video, masks=np.roll(np.array(video.masks), -offset).tolist())


def test_right_data_gets_no_warning(videos: list[CheckedVideo]) -> None:
    assert check(videos) == []
    assert list(pixel_check.judge_each_video(3, videos.__getitem__)) == []


@pytest.mark.parametrize(("offset", "remedy"), [(1, "after.*Add 1"), (-1, "before.*Subtract 1")])
def test_shifted_masks(videos: list[CheckedVideo], offset: int, remedy: str) -> None:
    (warning,) = check([shift(video, offset) for video in videos])
    side, change = remedy.split(".*")
    assert f"the frame {side} their own" in warning and change in warning


def test_one_shifted_video_is_only_found_when_each_is_judged(videos: list[CheckedVideo]) -> None:
    mixed = [videos[0], shift(videos[1], 1), videos[2]]
    assert check(mixed) == []
    assert [f.videos for f in pixel_check.judge_each_video(3, mixed.__getitem__)] == [["v1"]]


def test_masks_of_another_video(videos: list[CheckedVideo]) -> None:
    first, second, third = videos
    swapped = [replace(first, masks=third.masks), second, replace(third, masks=first.masks)]
    (warning,) = check(swapped)
    assert "belong to another video" in warning and "v1" not in warning.split(": ")[1]


def test_masks_that_were_taken_for_a_video(videos: list[CheckedVideo]) -> None:
    none = [None] * 16
    painted = CheckedVideo("v0-painted", (100, 160), list(map(str, videos[0].masks)), none)
    (warning,) = check([replace(videos[0], masks=none), painted])
    assert "v0-painted has two levels and as many frames as v0" in warning


def test_dilated_masks_and_noise_get_no_warning(videos: list[CheckedVideo], tmp_path: Path) -> None:
    def dilate(video: CheckedVideo) -> CheckedVideo:
        masks = (cv2.dilate(cv2.imread(str(f), 0), np.ones((9, 9), np.uint8)) for f in video.masks)
        files = [save_image(tmp_path / f"{video.name}/{n}.png", m) for n, m in enumerate(masks)]
        return replace(video, masks=files)

    assert check(list(map(dilate, videos))) == []
    noise = np.random.default_rng(0).integers(0, 255, (14, 24, 32, 3), dtype=np.uint8)
    frames = [save_image(tmp_path / f"noise/{n}.png", frame) for n, frame in enumerate(noise)]
    assert check([CheckedVideo("noise", (24, 32), frames, [None] * 14)]) == []


def test_a_fixed_camera_under_flickering_light_gets_no_warning(tmp_path: Path) -> None:
    ((scene, _),) = render_discs(0, 1)
    lit = ((scene * (0.9 + 0.1 * np.sin(2.3 * n))).astype(np.uint8) for n in range(16))
    frames = [save_image(tmp_path / f"{n}.jpg", frame) for n, frame in enumerate(lit)]
    assert check([CheckedVideo("hall", (100, 160), frames, [None] * 16)]) == []


def test_unchanged_files_are_not_decoded_again(
    videos: list[CheckedVideo], monkeypatch: pytest.MonkeyPatch
) -> None:
    shifted = [shift(video, 1) for video in videos]
    warnings = check(shifted)
    with monkeypatch.context() as patch:
        patch.delattr(pixel_measures, "read_reduced")
        assert check(shifted) == warnings != []
    assert check(videos) == []


def test_the_work_does_not_grow_with_the_dataset(videos: list[CheckedVideo]) -> None:
    opened = []

    def open_video(number: int) -> CheckedVideo:
        opened.append(number)
        return videos[number % 3]

    pixel_check.warn_of_dataset("mine", 10**6, open_video, KeptLines())
    assert len(opened) == pixel_check.SAMPLED_VIDEOS


@pytest.mark.slow
def test_commands_warn_of_clips_in_the_order_of_hashes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(roboflow, "find_clips", lambda *_: None)
    for seed, clip in enumerate(("cat", "horse")):
        for n, (frame, _) in enumerate(render_discs(seed, 8, (64, 96))):
            code = hashlib.md5(f"{clip}_mp4-{n:04d}".encode()).hexdigest()
            save_image(tmp_path / f"export/train/{clip}_mp4-{n:04d}_jpg.rf.{code}.jpg", frame)
    lines = KeptLines()
    import_job.run(import_job.ImportOptions(name="mine", source=["export"], own=True), lines)
    assert any("the order is wrong" in warning for warning in lines.warnings)
    commands.manifest("mine")
    assert "the order is wrong" in capsys.readouterr().err
    commands.pack("mine")
    assert "the order is wrong" in capsys.readouterr().err
    commands.pack("export/train", out="decoded.zarr", masks="none", engine="dis")
    assert "the order is wrong" in capsys.readouterr().err
    commands.manifest("mine", check=True)
    assert "pixels: mine/train" in "".join(capsys.readouterr())
