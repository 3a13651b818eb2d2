"""The clips of a Roboflow export, whose splits have mixed their frames."""

from pathlib import Path

from vsodpipe.datasets.discovery import roboflow


def test_frames_from_several_splits_are_in_order():
    places = [("train", 10), ("train", 2), ("valid", 1), ("test", 3)]
    files = [Path(split, f"cat_mp4-{n}_jpg.rf.{'0' * 16}.jpg") for split, n in places]
    assert roboflow._group_frames(files, "export") == {"cat_mp4": [files[n] for n in (2, 1, 3, 0)]}
