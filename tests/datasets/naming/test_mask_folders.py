"""The data root finds masks in every folder that an import finds them in."""

import numpy as np
import pytest

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes


def write_folders(dataset, *folders):
    for folder in folders:
        for name in ("00000.png", "00001.png"):
            write_bytes(dataset / folder / name, images.encode_png(np.zeros((8, 8), np.uint8)))


@pytest.mark.parametrize(
    ("frames", "masks", "unused"),
    [
        ("JPEGImages/480p/v", "Annotations_unsupervised/480p/v", ()),
        ("JPEGImages/Full-Resolution/v", "Annotations_unsupervised/Full-Resolution/v", ()),
        ("JPEGImages/v", "Annotations_unsupervised/v", ()),
        ("JPEGImages/v", "GroundTruth/v", ()),
        ("v/Imgs", "v/GT_object_level", ()),
        ("v/RGB", "v/masks", ()),
        ("JPEGImages/v", "Annotations/v", ["Annotations_unsupervised/v"]),
        ("JPEGImages/480p/v", "Annotations/480p/v", ["JPEGImages/1080p/v", "Annotations/1080p/v"]),
    ],
)
def test_masks_are_found(tmp_path, frames, masks, unused):
    write_folders(tmp_path / "S_val", frames, masks, *unused)
    (video,) = catalogue.find("S_val", tmp_path).videos
    assert [frame.gt.parent for frame in video.frames] == [tmp_path / "S_val" / masks] * 2


def test_two_unusual_folders_are_ambiguous(tmp_path):
    write_folders(tmp_path / "S_val", "v/RGB", "v/masks", "v/labels")
    with pytest.raises(DataError, match="labels.*masks. Rename the right folder to GT"):
        catalogue.find("S_val", tmp_path)
