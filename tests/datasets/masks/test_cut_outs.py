"""Cut-outs saved as JPEG give the true mask, or an error that says why they cannot."""

import cv2
import numpy as np
import pytest
from numpy.lib.stride_tricks import sliding_window_view
from PIL import Image

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing.user_videos import import_own
from vsodpipe.datasets.masks import cut_outs, mask_decoding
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


@pytest.mark.parametrize(
    ("background", "contrast", "stripe", "quality"),
    [(0, 8, 1, 95), (255, 12, 3, 95), (0, 14, 2, 75)],
)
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


def average_window(values, side):
    padded = np.pad(values, side // 2, "reflect")
    return sliding_window_view(padded, (side, side)).mean(axis=(2, 3))


@pytest.mark.parametrize("channels", [1, 3])
def test_faint_objects_follow_the_posterior_of_the_noise_model(tmp_path, channels):
    """The reference works with densities and probabilities, in place of errors and log odds."""
    rng = np.random.default_rng(0)
    background = [40, 50, 60][:channels] * (3 // channels)
    frame = np.uint8(background + rng.integers(-5, 6, (*OBJECT.shape, 3)))
    cut = np.where(OBJECT[..., None], frame, background) + rng.integers(-2, 3, frame.shape)
    cut = np.uint8(np.broadcast_to(cut[..., :channels], frame.shape))
    Image.fromarray(cut).save(tmp_path / "0.png")

    distances = [
        np.linalg.norm((cut.astype(float) - mean) @ cut_outs.TO_LUMA_CHROMA[:channels].T, axis=2)
        for mean in (frame, background)
    ]
    sigma = np.sqrt(1 + 2 * average_window(np.min(distances, axis=0) ** 2, 7))
    on_object, on_background = np.exp(-0.5 * (distances / sigma) ** 2)
    posterior = np.full(OBJECT.shape, 0.5)
    for _ in range(1 + cut_outs.ITERATIONS):
        share = average_window(posterior, 5)
        prior = np.exp(cut_outs.NEIGHBOUR_WEIGHT * (2 * share - 1) - cut_outs.BACKGROUND_BIAS)
        posterior = prior * on_object / (prior * on_object + on_background)
    mask = posterior > 0.5
    is_open = (np.abs(np.log(on_object / on_background)) < 1) & (share > 0.2) & (share < 0.8)

    encoding = mask_decoding.MaskEncoding("colour", int.from_bytes(bytes(background)))
    result = cut_outs.compare_with_frame(tmp_path / "0.png", frame, encoding)
    assert np.array_equal(result.mask, mask) and mask.any()
    assert result.uncertain_count == is_open[average_window(mask, 5) > 0].sum()
