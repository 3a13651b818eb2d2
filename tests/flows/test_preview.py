"""Previews of frames and flow: contact sheet, video and invalid requests."""

from collections.abc import Callable
from pathlib import Path

import cv2
import numpy as np
import pytest

from helpers import files_below
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import preview as flow_preview
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.io.files import write_bytes

Run = Callable[..., tuple[int, str, str]]


def shown(root: Path) -> list[flow_preview.VideoWithFlow]:
    return [
        flow_preview.VideoWithFlow(v, v.flow_folder)
        for v in catalogue.find("TINY_train", root).videos
    ]


@pytest.mark.parametrize("name", ["look.png", "deep/look.jpg"])
def test_a_sheet_has_eight_frames_over_all_videos(with_flow: Path, name: str) -> None:
    path = with_flow / name
    flow_preview.write_preview(path, shown(with_flow))
    sheet = images.read_image(path)
    assert sheet.shape[0] > 4 * flow_preview.CELL_HEIGHT
    assert sheet.shape[1] > 4 * flow_preview.CELL_HEIGHT * 64 / 48
    assert not [n for n in files_below(with_flow) if "partial" in n]


def test_a_frame_is_above_its_own_flow(tmp_path: Path) -> None:
    for t in range(3):
        frame, flow = (np.full((180, 240, 3), level, np.uint8) for level in (20 * t, 20 * t + 100))
        write_bytes(tmp_path / f"v/f{t + 8}.png", images.encode_png(frame))
        write_bytes(tmp_path / f"v_FLOW/f{t + 8}.png", images.encode_png(flow))
    (video,) = catalogue.find(str(tmp_path / "v"), tmp_path).videos
    flow_preview.write_preview(
        tmp_path / "look.png", [flow_preview.VideoWithFlow(video, video.flow_folder)]
    )
    sheet = images.read_image(tmp_path / "look.png")[..., 0].astype(int)
    for t in range(3):
        columns = np.flatnonzero((sheet == 20 * t + 100).sum(axis=0) >= 180)
        assert len(columns) == 240
        column = sheet[:, columns[120]]
        assert (column == 20 * t).sum() >= 180
        assert np.flatnonzero(column == 20 * t)[90] < np.flatnonzero(column == 20 * t + 100)[90]


def test_a_preview_video_has_all_frames_at_one_size(with_flow: Path) -> None:
    path = with_flow / "look.mp4"
    flow_preview.write_preview(path, shown(with_flow))
    frames = list(video_files.frames(path))
    assert [f.shape for f in frames] == [(48, 128, 3)] * (5 + 4)
    video, folder = shown(with_flow)[0]
    for half, file in ((slice(64), video.frames[2].img), (slice(64, None), folder / "00002.jpg")):
        difference = frames[2][:, half].astype(float) - images.read_image(file)
        assert np.abs(difference).mean() < 12
    assert not [n for n in files_below(with_flow) if n.startswith(".")]


def test_preview_of_a_video_file_and_of_different_sizes(tmp_path: Path, vsodpipe: Run) -> None:
    rng = np.random.default_rng(0)
    for name, size in (("a.avi", (64, 48)), ("b.avi", (48, 64))):
        code = cv2.VideoWriter.fourcc(*"MJPG")
        writer = cv2.VideoWriter(str(tmp_path / name), code, 10, size)
        for _ in range(3):
            writer.write(rng.integers(0, 255, (size[1], size[0], 3), dtype=np.uint8))
        writer.release()
    call = ("flow", "*.avi", "--engine", "dis", "--preview", "look.mp4")
    code_, _, err = vsodpipe(*call)
    assert code_ == 0 and "Preview: look.mp4" in err, err
    assert [f.shape for f in video_files.frames(tmp_path / "look.mp4")] == [(48, 128, 3)] * 6
    capture = cv2.VideoCapture(str(tmp_path / "look.mp4"))
    assert capture.get(cv2.CAP_PROP_FPS) == 10
    capture.release()


def test_invalid_previews_are_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"look.gif: expected a file ending in .png, .jpg"):
        flow_preview.check_options(Path("look.gif"), ("jpg",))
    with pytest.raises(UsageError, match="needs flow images. Add --format jpg"):
        flow_preview.check_options(Path("look.png"), ("flo", "raw"))
    for name in ("look.png", "look.mp4"):
        with pytest.raises(DataError, match="no flow image"):
            flow_preview.write_preview(tmp_path / name, [])
    assert not files_below(tmp_path)
