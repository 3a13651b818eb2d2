"""Video names on the command line: datasets, paths and globs, without duplicates."""

import shutil
import zipfile
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from vsodpipe import record_files
from vsodpipe.datasets.discovery import local_videos
from vsodpipe.errors import UsageError
from vsodpipe.io.files import write_bytes
from vsodpipe.io.images import encode_jpeg
from vsodpipe.runtime.progress import Reporter


def clips(root: Path, *names: str) -> None:
    for name in names:
        write_bytes(root / name, b"no video: it is not opened")


def found(names: list[str], root: Path) -> list[tuple[str, str]]:
    dataset = local_videos.find_videos(names, root)
    return [(v.name, v.flow_folder.name) for v in dataset.videos]


def test_a_glob_of_video_files_in_natural_order(tmp_path: Path) -> None:
    clips(tmp_path, "c/v10.mp4", "c/v9.mp4", "c/v9.avi", "c/notes.txt")
    videos = found([f"{tmp_path}/c/*.mp4"], tmp_path)
    assert videos == [("v9", "v9.mp4_FLOW"), ("v10", "v10.mp4_FLOW")]
    videos = found([f"{tmp_path}/c/v*"], tmp_path)
    assert videos == [
        ("v9.avi", "v9.avi_FLOW"),
        ("v9.mp4", "v9.mp4_FLOW"),
        ("v10", "v10.mp4_FLOW"),
    ]


def test_a_folder_of_video_files(tmp_path: Path) -> None:
    clips(tmp_path, "c d [x]/v10.mp4", "c d [x]/v9.avi", "c d [x]/notes.txt")
    videos = found([f"{tmp_path}/c d [x]"], tmp_path)
    assert videos == [("v9", "v9.avi_FLOW"), ("v10", "v10.mp4_FLOW")]
    clips(tmp_path, "e/1.jpg", "e/2.jpg", "e/v.mp4")
    assert found([f"{tmp_path}/e"], tmp_path) == [("e", "e_FLOW")], "frames come first"


def test_small_copies_of_a_gopro_are_no_videos(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    names = "GX010001.MP4 GL010001.LRV GX010001.THM GOPR0002.MP4 GOPR0002.LRV GL010003.LRV"
    clips(tmp_path, *(f"card/{name}" for name in names.split()))
    films = ["GL010003", "GOPR0002", "GX010001"]
    assert sorted(name for name, _ in found([f"{tmp_path}/card"], tmp_path)) == films
    each = [str(path) for path in sorted(tmp_path.glob("card/*"))]  # as shells expand a glob
    assert sorted(name for name, _ in found(each, tmp_path)) == films
    clips(tmp_path, "card/GX010001.vsod.mp4")
    told = notes([*each, f"{tmp_path}/card/GX010001.vsod.mp4"], tmp_path, capsys)
    assert "small copies: GL010001.LRV, GOPR0002.LRV, GX010001.THM, GX010001.vsod.mp4" in told
    assert found([f"{tmp_path}/card/GL010001.LRV"], tmp_path) == [("GL010001", "GL010001.LRV_FLOW")]


def test_equal_names_get_parts_of_their_path(tmp_path: Path) -> None:
    clips(tmp_path, "a/clip.mp4", "b/clip.mp4", "b/other.mp4")
    videos = found([f"{tmp_path}/*/*.mp4", f"{tmp_path}/a/clip.mp4"], tmp_path)
    assert [name for name, _ in videos] == ["a-clip.mp4", "b-clip.mp4", "other"]


def test_globs_of_folders_and_datasets(data_root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    names = ["ball", "cube", "dice"]
    assert [n for n, _ in found(["TINY_train", "TINY_test"], data_root)] == names
    assert {n for n, _ in found(["TINY_*"], data_root)} == set(names), "a glob of the data root"
    monkeypatch.chdir(data_root / "TINY_train")
    assert found(["*/RGB"], data_root) == [("ball-RGB", "RGB_FLOW"), ("cube-RGB", "RGB_FLOW")]
    shutil.copytree(data_root / "TINY_test/dice", data_root / "TINY_train/dice")
    videos = found(["TINY_train", "TINY_test"], data_root)
    assert [n for n, _ in videos] == ["ball", "cube", "TINY_train-dice", "TINY_test-dice"]


def test_flow_folders_are_not_videos(tmp_path: Path) -> None:
    clips(tmp_path, "v/1.jpg", "v_FLOW/1.jpg", f"v_FLOW/{record_files.FLOW}")
    assert found([f"{tmp_path}/v*"], tmp_path) == [("v", "v_FLOW")]


def test_nothing_matches(tmp_path: Path, data_root: Path) -> None:
    with pytest.raises(UsageError, match="none/\\*.mp4: no video or folder matches"):
        local_videos.find_videos(["none/*.mp4"], tmp_path)
    with pytest.raises(UsageError, match="Did you mean ball?"):
        local_videos.keep_videos(local_videos.find_videos(["TINY_train"], data_root), ["bal"])
    only = local_videos.keep_videos(local_videos.find_videos(["TINY_train"], data_root), ["cube"])
    assert [v.name for v in only.videos] == ["cube"]


def test_a_folder_of_folders_of_frames(tmp_path: Path) -> None:
    clips(tmp_path, "c/v10/1.jpg", "c/v9/frames/1.jpg", "c/v9/masks/1.png", "c/w.mp4")
    clips(tmp_path, "c/v10_FLOW/1.jpg", f"c/v10_FLOW/{record_files.FLOW}", "c/GT/1.png")
    assert found([f"{tmp_path}/c"], tmp_path) == [
        ("v9", "frames_FLOW"),
        ("v10", "v10_FLOW"),
        ("w", "w.mp4_FLOW"),
    ]


def test_a_dataset_and_a_folder_with_the_same_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    clips(tmp_path, "cam/1.jpg", "datasets/cam/v/RGB/1.jpg")
    root = Path("datasets")
    assert found(["cam"], root) == [("v", "FLOW")]
    assert found(["./cam"], root) == [("cam", "cam_FLOW")]
    assert notes(["./cam"], root, capsys) == ""
    assert "dataset datasets/cam; for the folder here, write ./cam" in notes(["cam"], root, capsys)


def notes(paths: list[str], root: Path, capsys: pytest.CaptureFixture[str]) -> str:
    """Return what is said about the videos at `paths`."""
    capsys.readouterr()
    local_videos.find_videos(paths, root, Reporter())
    return capsys.readouterr().err


def test_jfif_images_are_read_as_jpeg(tmp_path: Path) -> None:
    for number in range(3):
        write_bytes(tmp_path / f"v/{number}.jfif", encode_jpeg(np.zeros((8, 8, 3), np.uint8)))
    (video,) = local_videos.find_videos([str(tmp_path / "v")], tmp_path).videos
    assert [frame.name for frame in video.frames] == ["0", "1", "2"]


def test_numbered_images_of_a_folder_are_one_video(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    clips(tmp_path, *(f"{name}/{n}.jpg" for name in "ab" for n in (9, 10, 11)), "c/beach.jpg")
    assert found([f"{tmp_path}/a/*.jpg"], tmp_path) == [("a", "a_FLOW")]
    each = [str(path) for path in sorted(tmp_path.glob("a/*.jpg"))]  # as shells expand a glob
    (video,) = local_videos.find_videos(each, tmp_path).videos
    assert [frame.name for frame in video.frames] == ["9", "10", "11"]
    assert [name for name, _ in found([f"{tmp_path}/?/*.jpg"], tmp_path)] == ["a", "b", "beach"]
    assert "3 images are read as one video" in notes([f"{tmp_path}/a/*"], tmp_path, capsys)


def test_an_archive_of_a_mac_with_a_text(tmp_path: Path) -> None:
    names = ("clips/cat/0.jpg", "clips/cat/1.jpg", "clips/dog.mp4", "__MACOSX/clips/._dog.mp4")
    with zipfile.ZipFile(tmp_path / "all.zip", "w") as archive:
        for name in (*names, "README.txt"):
            archive.writestr(name, "any")
    videos = local_videos.find_videos([str(tmp_path / "all.zip")], tmp_path / "data").videos
    assert [video.name for video in videos] == ["cat", "dog"]
    assert all((tmp_path / "all.zip_FILES") in video.flow_base.parents for video in videos)


def test_a_folder_with_every_kind_of_video(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    endings = "gif mxf asf vob y4m insv h264 apng MP4".split()
    clips(tmp_path, *(f"all/{ending}.{ending}" for ending in endings), "all/notes.txt")
    stack = [Image.fromarray(np.full((4, 4), 80 * n, np.uint8)) for n in range(3)]
    for ending in ("tif", "webp"):
        stack[0].save(tmp_path / f"all/{ending}.{ending}", save_all=True, append_images=stack[1:])
    names = {
        video.name for video in local_videos.find_videos([str(tmp_path / "all")], tmp_path).videos
    }
    assert names == {*endings, "tif", "webp"}
    clips(tmp_path, "all/song.mp3", "all/more/b.mp4", "all/masks.mp4")
    assert "left out: more, song.mp3. Name them" in notes([f"{tmp_path}/all"], tmp_path, capsys)


def test_the_range_of_deep_images_is_said(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for number in range(3):
        write_bytes(tmp_path / f"cam/{number}.png", b"")
        Image.fromarray(np.full((4, 4), 4000, np.uint16)).save(tmp_path / f"cam/{number}.png")
    assert "cam: the images use 12 of 16 bits" in notes([f"{tmp_path}/cam"], tmp_path, capsys)


@pytest.mark.parametrize(
    ("argument", "other", "file"),
    [
        ("all", "cat/0.png", "thermal/0.png"),
        ("all", "cat/0.png", "thermal/dog/0.png"),
        ("all", "0.png", "ir/0.png"),
        ("all", "day/a.mp4", "depth/b.mp4"),
        ("all", "a.mp4", "mask.mp4"),
        ("all/*", "cat/0.png", "mask/0.png"),
    ],
)
def test_a_video_with_a_reserved_name_is_not_left_out_in_silence(
    argument, other, file, tmp_path, capsys
):
    for name in (other, file):
        write_bytes(tmp_path / "all" / name, encode_jpeg(np.zeros((8, 8, 3), np.uint8)))
    paths = [f"{tmp_path}/{argument}"]
    left_out = Path(file).parts[0]
    assert f"{left_out}. If one is a video" in notes(paths, tmp_path, capsys)
    paths.append(f"{tmp_path}/all/{left_out}")
    assert len(local_videos.find_videos(paths, tmp_path).videos) == 2
