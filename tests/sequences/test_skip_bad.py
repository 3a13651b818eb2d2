"""`pack --skip-bad` skips every kind of bad video, and takes it once it is repaired."""

import os
import shutil
from itertools import product
from pathlib import Path

import numpy as np
import pytest

from sequences import files
from sequences.model import Video
from sequences.shell import refuse, succeed
from vsodpipe.store.reader import Store

BAD = Path("datasets/A_train/v1")


def replace_by_dangling_link(file: Path) -> None:
    file.unlink()
    try:
        file.symlink_to("gone")
    except OSError:
        pytest.skip("this user cannot make symbolic links")
    if not os.path.islink(file):
        pytest.skip("this file system has no symbolic links")


FILE_FAULTS = {
    "empty": lambda file: file.write_bytes(b""),
    "text": lambda file: file.write_text("no video"),
    "dangling link": replace_by_dangling_link,
}
FRAME_FAULTS = {
    "first frame": lambda: (BAD / "RGB/00000.png").write_text("no image"),
    "truncated frame": lambda: os.truncate(BAD / "RGB/00003.png", 200),
    "dangling frame": lambda: replace_by_dangling_link(BAD / "RGB/00003.png"),
    "frame size": lambda: files.save_image(BAD / "RGB/00003.png", np.zeros((8, 8, 3), np.uint8)),
    "mask": lambda: (BAD / "GT/00003.png").write_text("no image"),
    "mask size": lambda: files.save_image(BAD / "GT/00003.png", np.zeros((8, 9), np.uint8)),
    "mask without frame": lambda: shutil.copy(BAD / "GT/00003.png", BAD / "GT/00099.png"),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    "names", ["./clips", "'clips/*.avi'", "clips/a.avi clips/b.avi", "list.txt"]
)
@pytest.mark.parametrize("fault", FILE_FAULTS)
def test_a_bad_video_file_is_skipped(fault: str, names: str) -> None:
    for number, name in enumerate("ab"):
        files.add_clip(name, Video(number))
    Path("list.txt").write_text("clips/a.avi\nclips/b.avi\n")
    FILE_FAULTS[fault](Path("clips/b.avi"))
    command = f"pack {names} --size 16 --out s.zarr"
    if (fault, names) == ("dangling link", "./clips"):  # which a folder does not list as a video
        assert succeed(command).names("left out: b.avi")
    else:
        assert "b.avi" in refuse(command).error
    succeed(f"{command} --skip-bad")
    store = Store("s.zarr")
    assert store.videos == ["a"]
    assert [Path(bad["video"]).name for bad in store.metadata["skipped"]] == ["b.avi"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault, options",
    [
        *product(FRAME_FAULTS, [""]),
        # a fault of the listing, of the scan, and of the masks
        *product(["mask without frame", "truncated frame", "mask size"], ["--engine dis"]),
        ("truncated frame", "--stride 3"),
        ("mask without frame", "--stride 3"),
    ],
)
def test_a_bad_video_of_a_dataset_is_skipped_until_it_is_repaired(fault: str, options: str) -> None:
    files.add_dataset("datasets/A_train", 3)
    FRAME_FAULTS[fault]()
    command = f"pack A_train --size 16 {options}"
    assert "v1" in refuse(command).error
    store = Store(succeed(f"{command} --skip-bad").value["path"])
    assert store.videos == ["v0", "v2"]
    assert [Path(bad["video"]).parts.count("v1") for bad in store.metadata["skipped"]] == [1]
    del store
    shutil.rmtree(BAD)
    files.add_video("datasets/A_train", "v1", Video(1))
    store = Store(succeed(command).value["path"])
    assert (sorted(store.videos), store.metadata.get("skipped") or []) == (["v0", "v1", "v2"], [])


def test_a_video_of_a_manifest_whose_files_are_gone_is_skipped() -> None:
    files.add_dataset("datasets/A_train", 3)
    succeed("manifest")
    shutil.rmtree(BAD)
    store = Store(succeed("pack manifests/a.json --size 16 --skip-bad").value["path"])
    assert store.videos == ["v0", "v2"]
    assert [bad["video"] for bad in store.metadata["skipped"]] == ["A_train/v1"]
