"""Objects from 8 px up survive the compression of their masks, alone and beside large ones."""

from pathlib import Path

import numpy as np
import pytest
from PIL import Image

import vsodpipe as vp
from helpers.videos import write_file
from vsodpipe.datasets.masks import mask_decoding, mask_survey

COLOURS = {
    "viridis": ((253, 231, 36), (68, 1, 84)),
    "dark red": ((128, 0, 0), (0, 0, 0)),
    "green": ((0, 255, 0), (0, 0, 0)),
    "black": ((0, 0, 0), (255, 255, 255)),
}


def draw_discs(diameter):
    y, x = np.mgrid[:240, :320]
    return np.array([np.hypot(x - 60.3 - 13 * n, y - 99.2 - 3 * n) <= diameter / 2 for n in (0, 1)])


def paint(discs, colours):
    return np.where(discs[..., None], *COLOURS[colours]).astype(np.uint8)


def save_jpegs(folder, images):
    Path(folder).mkdir(parents=True)
    files = [Path(folder, f"{n:05d}.jpg") for n in range(len(images))]
    for file, image in zip(files, images, strict=True):
        Image.fromarray(image).save(file, quality=75)
    return files


def measure_iou(masks, discs):
    return (masks & discs).sum() / (masks | discs).sum()


@pytest.mark.parametrize("colours", COLOURS)
@pytest.mark.parametrize("diameter", [8, 15])
def test_a_small_object_in_jpeg_gets_no_noise(tmp_path, colours, diameter):
    discs = np.concatenate([draw_discs(diameter), draw_discs(0)[:1]])
    files = save_jpegs(tmp_path / "masks", paint(discs, colours))
    encoding = mask_survey.survey_masks(files).encoding
    masks = np.array([mask_decoding.read_mask(file, encoding) for file in files])
    assert measure_iou(masks, discs) > 0.9


def test_noise_without_an_object_is_background(tmp_path):
    noise = np.random.default_rng(0).integers(-2, 3, (48, 64, 3))
    noise[:24] = 0
    Image.fromarray((noise + COLOURS["viridis"][0]).astype(np.uint8)).save(tmp_path / "0.png")
    assert mask_survey.survey_masks([tmp_path / "0.png"]).foreground == 0


@pytest.mark.parametrize(
    ("form", "colours", "diameters"),
    [("mp4", "green", [8]), ("jpg", "viridis", [8, 90])],
)
def test_a_small_object_is_imported(vsodpipe, form, colours, diameters):
    for diameter in diameters:
        images = paint(draw_discs(diameter), colours)
        save_jpegs(f"rec/d{diameter}", images // 2)
        if form == "mp4":
            write_file(f"masks/d{diameter}.mp4", list(images))
        else:
            save_jpegs(f"masks/d{diameter}", images)
    code, _, said = vsodpipe("import", "--own", "mine", "rec", "--masks", "masks")
    assert code == 0, said
    dataset = vp.VideoDataset("mine", keys=["gt"])
    for diameter in diameters:
        masks = np.asarray(dataset.read(f"d{diameter}")["gt"]).squeeze() > 0
        assert measure_iou(masks, draw_discs(diameter)) > 0.85


def test_videos_of_another_contrast_stop_with_a_remedy_that_works(vsodpipe):
    discs = draw_discs(8)
    for name, colour in {"dim": (128, 0, 0), "dark": (0, 128, 0), "bright": (0, 0, 255)}.items():
        images = (discs[..., None] * colour).astype(np.uint8)
        save_jpegs(f"rec/{name}", images // 2)
        save_jpegs(f"masks/{name}", images)
    command = ("import", "--own", "mine", "rec", "--masks", "masks")
    code, _, said = vsodpipe(*command)
    assert code == 2 and "another contrast" in said and "--masks-as objects" in said, said
    assert vsodpipe(*command, "--masks-as", "objects")[0] == 0
