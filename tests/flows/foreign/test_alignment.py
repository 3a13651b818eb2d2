"""N - 1 flow files of another program reach their frames, however they are numbered."""

import shutil

import cv2
import numpy as np
import pytest

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.files import write_flo
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.build import build_folder_split
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter

COUNT = 5


def texture(seed, height, width):
    cells = np.random.default_rng(seed).integers(0, 255, (height // 6, width // 6, 3), np.uint8)
    return cv2.resize(cells, (width, height), interpolation=cv2.INTER_CUBIC)


def place(t):
    return np.s_[30:66, 8 + 4 * t : 44 + 4 * t]


def write_video(frames, flows, name, direction, first_flow, first_frame=0, moves=True):
    """Write a square that moves 4 px per frame, and its flow as `name` says."""
    flows.mkdir(parents=True)
    for t in range(COUNT):
        frame = texture(0, 96, 128)
        frame[place(t * moves)] = texture(1, 36, 36)
        write_bytes(frames / f"{t + first_frame:05d}.png", images.encode_png(frame))
    for t in range(COUNT - 1):
        flow = np.zeros((96, 128, 2), np.float32)
        flow[place(t + (direction == "backward"))] = (4 if direction == "forward" else -4, 0)
        file = flows / name.format(t + first_flow)
        if file.suffix == ".flo":
            write_flo(file, flow)
        else:
            file.write_bytes(images.encode_png(flow_to_picture(flow)))


def find_squares(root, video):
    """Return the frame in which the square is where each frame's flow image shows it."""
    rows = (images.read_image(root / frame.flow)[48] for frame in video.frames)
    return [round((np.flatnonzero(row.min(axis=1) < 128)[0] - 8) / 4) for row in rows]


def build(root):
    return build_folder_split(catalogue.find("S_train", root), root, Reporter())


@pytest.mark.parametrize("first_frame", [0, 1])
@pytest.mark.parametrize(
    ("name", "direction", "offset", "note"),
    [
        ("{:05d}.flo", "forward", 1, "they are forward flow"),
        ("flow_{:04d}.png", "forward", 1, "they are forward flow"),
        ("{:05d}.flo", "backward", 1, "the flow is backward"),
        ("{:05d}.png", "backward", 1, "the flow is backward"),
        ("{:05d}.flo", "backward", 0, "they are backward flow"),
        ("{:05d}.flo", "forward", 0, ""),
    ],
)
def test_the_frames_decide(tmp_path, capsys, name, direction, offset, note, first_frame):
    video = tmp_path / "S_train/a"
    write_video(video / "RGB", video / "FLOW", name, direction, first_frame + offset, first_frame)
    expected = [0, 1, 2, 3, 3] if direction == "forward" else [1, 1, 2, 3, 4]
    assert find_squares(tmp_path, build(tmp_path).videos[0]) == expected
    said = capsys.readouterr().err
    assert note in said and ("the frames show" in said) == bool(note)


def test_a_video_without_motion_follows_the_others(tmp_path, capsys):
    still, moving = tmp_path / "S_train/a", tmp_path / "S_train/b"
    write_video(still / "RGB", still / "FLOW", "{:05d}.flo", "forward", 1, moves=False)
    with pytest.raises(DataError, match="the first frame of a has no flow file"):
        build(tmp_path)
    first_file = shutil.copy(still / "FLOW/00001.flo", still / "FLOW/00000.flo")
    assert find_squares(tmp_path, build(tmp_path).videos[0]) == [0, 0, 1, 2, 3]
    first_file.unlink()
    write_video(moving / "RGB", moving / "FLOW", "{:05d}.flo", "forward", 1)
    assert find_squares(tmp_path, build(tmp_path).videos[0]) == [0, 1, 2, 3, 3]
    assert "in 2 videos" in capsys.readouterr().err


def test_flow_in_a_published_layout(tmp_path):
    folder = tmp_path / "repo/Mine"
    write_video(folder / "JPEGImages/a", folder / "JPEGFlows/a", "{:05d}.png", "forward", 1)
    source = open_source(str(tmp_path / "repo"), Reporter(quiet=True))
    assert find_squares(tmp_path / "repo", source.manifest.datasets[0].videos[0]) == [0, 1, 2, 3, 3]
