"""Cut-outs saved as JPEG give the true mask, or an error that says why they cannot."""

import cv2
import numpy as np
import pytest
from PIL import Image

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing.user_videos import import_own
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.errors import DataError
from vsodpipe.manifest.build import build_folder_split
from vsodpipe.runtime.progress import Reporter

OBJECT = np.zeros((96, 128), bool)
OBJECT[29:67, 35:83] = True
QUIET = Reporter(quiet=True)


def write_video(folder, background, contrast, stripe, quality):
    """The object has stripes of this width, which differ from the background by `contrast`."""
    for kind in ("RGB", "GT"):
        (folder / kind).mkdir(parents=True)
    for t in range(3):
        cells = np.random.default_rng(t).integers(50, 205, (17, 22, 3), np.uint8)
        frame = cv2.resize(cells, (128, 96), interpolation=cv2.INTER_CUBIC)
        frame[OBJECT & (np.arange(128) % 12 < stripe)] = abs(background - contrast)
        frame[:8] = background  # a bar, as of letterboxing
        Image.fromarray(frame).save(folder / f"RGB/{t}.png")
        cut = np.where(OBJECT[..., None], frame, np.uint8(background))
        Image.fromarray(cut).save(folder / f"GT/{t}.jpg", quality=quality)
    return str(folder)


@pytest.mark.parametrize("background", [0, 255])
@pytest.mark.parametrize(("contrast", "stripe", "quality"), [(8, 1, 95), (12, 3, 95), (14, 2, 75)])
def test_import_finds_stripes_of_the_background_colour(
    tmp_path, background, contrast, stripe, quality
):
    video = write_video(tmp_path / "clip", background, contrast, stripe, quality)
    import_own("mine", [video], tmp_path / "data", QUIET)
    for frame in catalogue.find("mine", tmp_path / "data").videos[0].frames:
        mask = mask_decoding.read_mask(frame.gt, mask_decoding.WHITE_ON_BLACK)
        assert (mask & OBJECT).sum() / (mask | OBJECT).sum() > 0.99


def test_import_stops_if_nothing_tells_object_from_background(tmp_path):
    video = write_video(tmp_path / "clip", 0, 1, 5, 75)
    with pytest.raises(DataError, match="cannot be told from the background colour. Save"):
        import_own("mine", [video], tmp_path / "data", QUIET)


def test_the_data_root_asks_for_an_import(tmp_path):
    write_video(tmp_path / "S_train/clip", 0, 8, 2, 95)
    with pytest.raises(DataError, match="lossy format.*vsodpipe import --own"):
        build_folder_split(catalogue.find("S_train", tmp_path), tmp_path, QUIET)
