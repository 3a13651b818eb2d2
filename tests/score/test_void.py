"""`--void` in each kind of mask file, and scores that leave void pixels out."""

import numpy as np
import pytest
from PIL import Image
from sequences import reference_metrics

import vsodpipe as vp
from vsodpipe.datasets.masks import mask_decoding, mask_survey, objects
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.errors import UsageError, VsodpipeError

LABEL = np.full((30, 40), 2, np.uint8)  # void all around, which detection would take for background
LABEL[3:-3, 4:-4] = 0
LABEL[10:19, 12:23] = 1


def save_label(file, kind):
    values = {
        "grey": np.uint8([0, 255, 170]),
        "rgb": objects.PALETTE,
        "palette": np.uint8([0, 1, 2]),
    }
    image = Image.fromarray(values[kind][LABEL])
    if kind == "palette":
        image.putpalette(objects.PALETTE.tobytes())
    image.save(file)
    return file


@pytest.mark.parametrize(
    "kind, value",
    [
        ("grey", "170"),
        ("grey", "170,170,170"),
        ("rgb", "0,128,0"),
        ("palette", "2"),
        ("palette", "0,128,0"),
    ],
)
def test_the_foreground_is_detected_among_the_labelled_pixels(tmp_path, kind, value):
    file = save_label(tmp_path / "0.png", kind)
    encoding = mask_survey.survey_masks([file], reading=MaskReading(void=(value,))).encoding
    assert mask_decoding.MaskEncoding.parse(str(encoding)) == encoding
    assert np.array_equal(mask_decoding.read_mask(file, encoding), LABEL == 1)
    ids, ignore = objects.read_objects(file, encoding)
    assert np.array_equal(ids, LABEL == 1) and np.array_equal(ignore, LABEL == 2)


@pytest.mark.parametrize(
    "name, kind, reading, message",
    [
        ("0.jpg", "grey", MaskReading(void=("170",)), "--void would miss pixels"),
        ("0.png", "rgb", MaskReading(void=("2",)), "Give --void one of .*0,128,0"),
        ("0.png", "grey", MaskReading(void=("sky",)), "expected either numbers"),
        ("0.png", "grey", MaskReading(void=("170",), classes=("170",)), "that value is void"),
    ],
)
def test_values_that_cannot_be_void_are_refused(tmp_path, name, kind, reading, message):
    with pytest.raises(VsodpipeError, match=message):
        mask_survey.survey_masks([save_label(tmp_path / name, kind)], reading=reading)


@pytest.mark.parametrize("protocol", ["pysod", "a2s"])
def test_a_void_margin_scores_like_a_crop(protocol):
    gt, void = LABEL == 1, LABEL == 2
    noise = np.random.default_rng(0).integers(0, 60, LABEL.shape)
    saliency = (np.roll(gt, 2, 1) * 150 + noise + 20).astype(np.uint8)
    saliency[:3], saliency[-3:] = 255, 0
    scores = vp.Scores(protocol, skip_void=True)
    voids = np.stack([void, np.ones_like(void)])  # the second leaves no frame
    scores.update(np.stack([saliency, 255 - saliency]), np.stack([LABEL > 0, gt]), ignore=voids)
    crops = saliency[3:-3, 4:-4], gt[3:-3, 4:-4]
    crop_scores = vp.Scores(protocol)  # for the metrics of a2s that the reference lacks
    crop_scores.update(*crops)
    assert scores.compute() == pytest.approx(crop_scores.compute(), abs=1e-6, nan_ok=True)
    expected = reference_metrics.summarise_curves(reference_metrics.measure_frame(*crops, protocol))
    assert {key: scores.compute()[key] for key in expected} == pytest.approx(expected, abs=1e-6)
    with pytest.raises(UsageError, match="pass the void pixels"):
        scores.update(saliency, gt)
