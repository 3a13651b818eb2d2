"""Flow files of other programs become flow images, with a record of their origin."""

from collections.abc import Callable
from pathlib import Path

import cv2
import numpy as np
import pytest

from vsodpipe.datasets import catalogue, given_flow
from vsodpipe.errors import DataError, shell
from vsodpipe.flows import Flow
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.files import write_flo, write_kitti
from vsodpipe.flows.foreign import adoption, vector_files
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.build import build_folder_split
from vsodpipe.manifest.schema import Split
from vsodpipe.runtime.progress import Reporter

H, W = 24, 32
Write = Callable[[Path, Flow], object]


def motion(t: int) -> Flow:
    flow = np.zeros((H, W, 2), np.float32)
    flow[4:12, 4 + t : 20 + t] = (3, t)
    return flow


def write_pfm(path: Path, flow: Flow) -> None:
    cv2.imwrite(str(path), np.dstack([np.zeros((H, W), np.float32), flow[..., 1], flow[..., 0]]))


def make_frames(root: Path, count: int = 4, first: int = 0, video: str = "v") -> Path:
    """Write grey frames and return the folder for their flow."""
    for t in range(first, first + count):
        picture = np.full((H, W, 3), 40 + t, np.uint8)
        write_bytes(root / f"S_train/{video}/RGB/{t:05d}.png", images.encode_png(picture))
    (root / f"S_train/{video}/FLOW").mkdir(parents=True)
    return root / f"S_train/{video}/FLOW"


def split_at(root: Path) -> Split:
    return build_folder_split(catalogue.find("S_train", root), root, Reporter(quiet=True))


FORMS: dict[str, Write] = {
    "{:05d}.flo": write_flo,
    "{:04d}.png": write_kitti,
    "{:05d}.npy": np.save,
    "v_{:05d}.npz": lambda path, flow: np.savez_compressed(path, flow=flow.transpose(2, 0, 1)),
    "flow_{:05d}.pfm": write_pfm,
}


@pytest.mark.parametrize("name", FORMS)
def test_vectors_are_read_exactly(tmp_path, name):
    flow = np.float32(np.random.default_rng(0).integers(-900, 900, (H, W, 2)) / 64)
    FORMS[name](tmp_path / name.format(0), flow)
    vectors, valid = vector_files.read_with_validity(tmp_path / name.format(0))
    assert np.array_equal(vectors, flow) and valid.all()


def test_a_vector_with_one_unknown_component_is_not_valid(tmp_path):
    """With two rows, the components are still the last axis."""
    rows = [[(1, 2), (1e9, 3), (4, np.nan)], [(-2e9, 5), (6, 7), (8, 9)]]
    np.save(tmp_path / "a.npy", rows)
    flow, valid = vector_files.read_with_validity(tmp_path / "a.npy")
    assert valid.tolist() == [[True, False, False], [False, True, True]]
    assert flow.tolist() == [[[1, 2], [0, 3], [4, 0]], [[0, 5], [6, 7], [8, 9]]]


def test_padded_flow_images_are_cropped_without_loss(tmp_path):
    folder = make_frames(tmp_path, count=2)
    padded = np.random.default_rng(0).integers(0, 256, (2, H, W, 3), np.uint8)
    cropped = padded[:, 1:-2, 1:-1]
    for t in range(2):
        write_bytes(folder.parent / f"RGB/{t:05d}.png", images.encode_png(cropped[t] // 2))
        write_bytes(folder / f"{t:05d}.png", images.encode_png(padded[t]))
    for _ in range(2):  # the second time with a copy missing
        files = [tmp_path / frame.flow for frame in split_at(tmp_path).videos[0].frames]
        np.testing.assert_array_equal([images.read_image(file) for file in files], cropped)
        files[1].unlink()


@pytest.mark.parametrize(("name", "count"), list(zip(FORMS, (4, 3, 3, 4, 3), strict=True)))
def test_vectors_become_images(tmp_path: Path, name: str, count: int) -> None:
    folder = make_frames(tmp_path)
    for t in range(count):
        FORMS[name](folder / name.format(t), motion(t))
    made = split_at(tmp_path)
    assert made.flow is not None and made.flow["engine"] == {"engine": "unknown"}
    assert made.flow["made_from"] in (*given_flow.VECTOR_FORMATS.values(), given_flow.KITTI)
    assert (made.flow["version"], made.flow["colour"]) == (1, "frame")
    assert made.flow.get("tail") == (None if count == 4 else "repeat")
    for t, frame in enumerate(made.videos[0].frames):
        assert frame.flow == f"S_train/v/FLOW_COLOUR/{min(t, count - 1):05d}.jpg"
        found = images.read_image(tmp_path / frame.flow).astype(int)
        assert np.abs(found - flow_to_picture(motion(min(t, count - 1)))).mean() < 1
    picture = tmp_path / "S_train/v/FLOW_COLOUR/00000.jpg"
    before = picture.stat().st_mtime_ns
    assert split_at(tmp_path) == made and picture.stat().st_mtime_ns == before, "made again"
    FORMS[name](folder / name.format(0), motion(3) * 2)
    split_at(tmp_path)
    assert picture.stat().st_mtime_ns != before, "new flow was ignored"


def test_images_without_a_record(tmp_path: Path) -> None:
    folder = make_frames(tmp_path, first=1)
    for t in range(3):  # numbered from 0, but the frames from 1
        write_bytes(folder / f"{t:05d}.jpg", images.encode_jpeg(flow_to_picture(motion(t))))
    made = split_at(tmp_path)
    assert made.flow == {**adoption.UNKNOWN_METADATA, "tail": "repeat"}
    assert [Path(frame.flow or "").stem for frame in made.videos[0].frames] == [
        "00000",
        "00001",
        "00002",
        "00002",
    ]


def test_flow_that_does_not_match_the_frames(tmp_path: Path) -> None:
    folder = make_frames(tmp_path)
    for t in (0, 1):
        write_flo(folder / f"{t:05d}.flo", motion(t))
    with pytest.raises(DataError, match="2 of 4 frames have no flow"):
        split_at(tmp_path)
    write_flo(folder / "00002.flo", motion(2)[:-4])
    with pytest.raises(DataError, match=r"00002\.flo: expected 32x24 like its frame, got 32x20"):
        split_at(tmp_path)
    assert not (folder.parent / "FLOW_COLOUR").exists()
    write_flo(folder / "00002.flo", motion(2))
    write_flo(folder / "00009.flo", motion(2))
    with pytest.raises(DataError, match=r"00009\.flo: 1 flow matches no frame"):
        split_at(tmp_path)
    (folder / "00009.flo").unlink()
    make_frames(tmp_path, video="w")
    with pytest.raises(DataError, match="1 of 2 videos have no flow"):
        split_at(tmp_path)


@pytest.mark.parametrize("name", ["a.npy", "a.npz", "a.pfm"])
def test_files_without_flow(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_bytes(b"\x93NUMPY nothing")
    with pytest.raises(DataError, match=name):
        vector_files.read_vectors(tmp_path / name)
    np.save(tmp_path / "b.npy", np.zeros((4, 4, 3), np.float32))
    with pytest.raises(DataError, match="expected flow"):
        vector_files.read_vectors(tmp_path / "b.npy")
    np.save(tmp_path / "c.npy", np.full((4, 5, 2), 1.7e9))
    assert not vector_files.read_vectors(tmp_path / "c.npy").any(), "unknown flow is not 0"


def test_the_remedy_suits_the_location_of_the_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "data root/A").mkdir(parents=True)
    command = shell("vsodpipe", "flow", "A", "--data", tmp_path / "data root")
    assert command in format_flow_remedy("A", tmp_path / "data root")
    assert "vsodpipe import" in format_flow_remedy("B", tmp_path / "data root")
    assert "vsodpipe import" in format_flow_remedy("B", "https://example.org/data")
    monkeypatch.setenv("VSODPIPE_DATA", str(tmp_path / "data root"))
    assert format_flow_remedy("A", "x") == "Run: vsodpipe flow A, then vsodpipe manifest."
