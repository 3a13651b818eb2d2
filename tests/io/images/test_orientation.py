"""All readers return images upright."""

from pathlib import Path

import cv2
import numpy as np
import pytest
from PIL import ExifTags, Image, ImageOps, TiffImagePlugin

from vsodpipe.datasets.masks import mask_decoding, mask_survey
from vsodpipe.io import images

SHAPE = 24, 40
_ramp = np.add.outer(4 * np.arange(SHAPE[0]), 3 * np.arange(SHAPE[1]))
PICTURE = np.dstack([_ramp, 255 - _ramp, _ramp // 2]).astype(np.uint8)


def save(file: Path, picture: Image.Image, orientation: int) -> Path:
    """Save the upright `picture` as a camera in that orientation would."""
    back = {6: 8, 8: 6}.get(orientation, orientation)
    tags = Image.Exif()
    tags[0x0112] = back
    picture.info["exif"] = tags.tobytes()
    stored = ImageOps.exif_transpose(picture)
    tags[0x0112] = orientation
    options = {".jpg": {"quality": 100, "subsampling": 0}, ".webp": {"lossless": True}}
    stored.save(file, exif=tags, **options.get(file.suffix, {}))  # type: ignore[arg-type]
    return file


@pytest.mark.parametrize("suffix", [".jpg", ".png", ".webp", ".tif"])
@pytest.mark.parametrize("orientation", range(1, 9))
def test_frames_are_upright(tmp_path: Path, suffix: str, orientation: int) -> None:
    file = save(tmp_path / f"a{suffix}", Image.fromarray(PICTURE), orientation)
    assert images.image_size(file) == SHAPE
    read = images.read_image(file)
    assert read.shape == PICTURE.shape
    assert np.abs(read.astype(int) - PICTURE).max() < 6
    if suffix != ".tif":  # OpenCV rotates images too, but fails for such a TIFF
        seen = cv2.imread(str(file))
        assert seen is not None
        assert np.abs(read.astype(int) - seen[..., ::-1]).max() < 6
    assert images.decode_image(file, file.read_bytes(), luma=True).shape[:2] == SHAPE


@pytest.mark.parametrize("mode", ["L", "P", "1"])
@pytest.mark.parametrize("orientation", [3, 6])
def test_masks_are_upright(tmp_path: Path, mode: str, orientation: int) -> None:
    mask = np.zeros(SHAPE, np.uint8)
    mask[2:9, 5:30] = 255
    picture = Image.fromarray(mask)
    if mode == "P":
        picture = Image.fromarray(mask // 255)
        picture.putpalette([0, 0, 0, 128, 0, 0])
    file = save(tmp_path / "m.png", picture.convert("1") if mode == "1" else picture, orientation)
    np.testing.assert_array_equal(
        mask_decoding.read_mask(file, mask_survey.survey_masks([file]).encoding), mask > 0
    )


def test_a_store_holds_upright_frames(tmp_path: Path) -> None:
    for orientation in (1, 3):
        data = save(tmp_path / "a.jpg", Image.fromarray(PICTURE), orientation).read_bytes()
        assert (images.jpeg_size(data) == SHAPE) == (orientation == 1)


def test_damaged_exif_is_ignored(tmp_path: Path) -> None:
    file = tmp_path / "a.jpg"
    Image.fromarray(PICTURE).save(file, exif=b"Exif\0\0no such thing")
    assert images.read_image(file).shape == PICTURE.shape
    assert images.image_size(file) == SHAPE


@pytest.mark.parametrize("orientation", range(1, 9))
def test_colours_of_16_bits_are_upright(tmp_path: Path, orientation: int) -> None:
    file = save(tmp_path / "a.png", Image.fromarray(PICTURE), orientation)
    with Image.open(file) as image:
        deep = cv2.imencode(".png", np.uint16(image)[..., ::-1] * 257)[1].tobytes()
    # Only OpenCV writes such colours, so the EXIF chunk is copied behind its header of 33 bytes.
    tagged = file.read_bytes()
    file.write_bytes(deep[:33] + tagged[33 : tagged.index(b"IDAT") - 4] + deep[33:])
    np.testing.assert_array_equal(images.read_image(file), PICTURE)


@pytest.mark.parametrize("orientation", range(1, 9))
def test_a_tiff_with_colours_of_16_bits_is_turned_once(tmp_path: Path, orientation: int) -> None:
    with Image.open(save(tmp_path / "a.png", Image.fromarray(PICTURE), orientation)) as image:
        pixels = (np.uint16(image) * 257).tobytes()
    tags = TiffImagePlugin.ImageFileDirectory_v2()
    values = dict(ImageWidth=image.width, ImageLength=image.height, Orientation=orientation)
    values |= dict(BitsPerSample=(16,) * 3, SamplesPerPixel=3, PhotometricInterpretation=2)
    values |= dict(StripOffsets=0, StripByteCounts=len(pixels))
    tags.update({ExifTags.Base[name]: value for name, value in values.items()})
    with open(tmp_path / "a.tif", "wb") as file:
        tags.save(file)
        file.write(pixels)
    np.testing.assert_array_equal(images.read_image(tmp_path / "a.tif"), PICTURE)
