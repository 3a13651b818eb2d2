"""Folders with both images and video files: a camera's card, or frames beside their video."""

from pathlib import Path

import numpy as np
import pytest
from PIL import ExifTags, Image

from vsodpipe.datasets.discovery.search import discover_videos
from vsodpipe.pack.sources.decoded.listing import is_video_argument
from vsodpipe.runtime.progress import Reporter

CARDS = {
    "A/DJI_0001.MP4 A/DJI_0002.JPG A/DJI_0003.JPG A/DJI_0004.JPG": (["DJI_0001"], "3 photos"),
    "DJI_0042.MP4 DJI_0042_0.jpg DJI_0042_1.jpg": (["card"], "left out: DJI_0042.MP4"),
    "DJI_0043.MP4 DJI_0042_0000.jpg DJI_0042_0001.jpg": (["card"], "left out: DJI_0043.MP4"),
    "PXL_20260101_1.mp4 PXL_20260101_1-f1.jpg PXL_20260101_1-f2.jpg": (["card"], "left out: PXL"),
    "a.mp4 IMG_20260101_120000.jpg IMG_20260101_120005.jpg": (["a"], "2 photos"),
    "a.mp4 cover.jpg": (["a"], "1 photo"),
    "a1.mp4 a1.jpg a2.mp4 a2.jpg": (["a1", "a2"], "2 photos"),
    "a.mp4 exif1.jpg exif2.jpg": (["a"], "2 photos"),
    "100MEDIA/a.mp4 101MEDIA/1.jpg 101MEDIA/2.jpg 102MEDIA/b.mp4 102MEDIA/3.jpg": (
        ["a", "b"],
        "2 photos",
    ),
    "DCIM/100CANON/a.mov DCIM/100CANON/IMG_0002.JPG MISC/a.ctg": (["a"], "1 photo"),
    "DCIM/Camera/a.mp4 DCIM/Edited/1.jpg Screenshots/1.jpg Screenshots/2.jpg": (["a"], "1 photo"),
    "M4ROOT/CLIP/a.mp4 M4ROOT/SUB/aS03.mp4 M4ROOT/THMBNL/aT01.jpg": (["a"], "1 photo"),
    "DCIM/100MSDCF/1.jpg PRIVATE/AVCHD/BDMV/STREAM/a.mts PRIVATE/M4ROOT/CLIP/b.mp4": (
        ["a", "b"],
        "left out: DCIM",
    ),
    "source.mp4 img_00001.jpg img_00002.jpg": (["card"], "left out: source.mp4"),
    "cat/1.jpg cat/2.jpg cat/cat.mp4 dog/1.jpg dog/2.jpg": (["cat", "dog"], "out: cat/cat.mp4"),
    "a.mp4 lapse/IMG_0001.JPG lapse/IMG_0002.JPG": (["a", "lapse"], ""),
}


@pytest.mark.parametrize("names", CARDS)
def test_videos_count_unless_the_images_are_frames(tmp_path, capsys, names):
    for file in (Path(tmp_path, "card", name) for name in names.split()):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        if file.suffix.lower() == ".jpg":
            exif = Image.Exif()
            exif.update({ExifTags.Base.Make: "A camera"} if "exif" in file.name else {})
            Image.fromarray(np.zeros((4, 4), np.uint8)).save(file, exif=exif)
    videos, note = CARDS[names]
    found = discover_videos([str(tmp_path / "card")], tmp_path / "datasets", Reporter()).videos
    assert [video.name for video in found] == videos and note in capsys.readouterr().err
    assert is_video_argument(str(tmp_path / "card")) or "photo" not in note
