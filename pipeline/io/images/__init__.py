"""Reading and writing images as arrays.

Decoding is strict: a damaged image raises an error that names the file. Images are rotated by
their EXIF orientation, and sizes are those after rotation. Images of 16 bits are read as 8 bits,
with the range that all images of their folder have in common (`bit_depth`).

Read this file first.
"""

import functools
import io
import re
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import simplejpeg
from numpy.typing import NDArray
from PIL import Image

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.io.files import make_read_error, read_bytes, summarise_error
from vsodpipe.io.images.bit_depth import LevelRange
from vsodpipe.runtime.stamps import Stamp, read_stamp

JPEG_SUFFIXES = (".jpg", ".jpeg", ".jfif")
IMAGE_SUFFIXES = frozenset((*JPEG_SUFFIXES, *".png .bmp .webp .ppm .pgm .tif .tiff".split()))
VIDEO_SUFFIXES = frozenset(
    (
        ".264 .265 .3g2 .3gp .apng .asf .av1 .avi .avs2 .divx .dv .f4v .flv .gif .h264 .h265 .hevc"
        " .insv .ivf .lrv .m1v .m2t .m2ts .m2v .m4v .mjpeg .mjpg .mkv .mod .mov .mp4 .mpe .mpeg"
        " .mpg .mpv .mts .mxf .nut .obu .ogm .ogv .qt .rm .rmvb .tod .ts .vob .webm .wmv .wtv .y4m"
    ).split()
)
"""Files that count as videos in a folder; a file that is named explicitly may have any suffix."""
MAX_PIXELS = 2**27
"""Larger images are refused before decoding: 16k x 8k, below Pillow's own limit."""
SAMPLED = 24
"""Number of images from which the range of a 16-bit folder or video is estimated."""
_FORMATS = ("BMP", "GIF", "JPEG", "PNG", "PPM", "TIFF", "WEBP")
"""Formats that Pillow may open. It knows more, such as EPS, for which it starts Ghostscript."""
_ORIENTATION_TAG = 0x0112
"""The EXIF tag for the orientation."""
_TRANSPOSES = {
    2: Image.Transpose.FLIP_LEFT_RIGHT,
    3: Image.Transpose.ROTATE_180,
    4: Image.Transpose.FLIP_TOP_BOTTOM,
    5: Image.Transpose.TRANSPOSE,
    6: Image.Transpose.ROTATE_270,
    7: Image.Transpose.TRANSVERSE,
    8: Image.Transpose.ROTATE_90,
}
"""EXIF orientation -> transposition that makes the image upright."""
_AXIS_SWAPS = tuple(_TRANSPOSES[orientation] for orientation in (5, 6, 7, 8))
"""Those that exchange height and width."""


def is_image_file(path: Path) -> bool:
    """Return whether a file is named like an image, or is a GIF with a single frame."""
    suffix = path.suffix.lower()
    return suffix in IMAGE_SUFFIXES or (suffix == ".gif" and is_still_gif(path))


def is_video_file(path: Path) -> bool:
    """Return whether a file is named like a video, and is no GIF with a single frame."""
    return path.suffix.lower() in VIDEO_SUFFIXES and not is_image_file(path)


def is_still_gif(path: Path) -> bool:
    """Return whether a GIF file has a single frame. One that is damaged follows its neighbours."""
    if (is_animated := _read_animation(path)) is not None:
        return not is_animated
    if not path.exists():
        return path.is_symlink()  # a frame of a dataset, whose reader reports the broken link
    answers = map(_read_animation, path.parent.glob(f"*{path.suffix}"))
    return next((answer for answer in answers if answer is not None), True) is False


def _read_animation(path: Path) -> bool | None:
    """Return whether an image file has several frames; None if it cannot be read."""
    stamp = read_stamp(path)
    return None if stamp is None else _read_animation_once(str(path), stamp)


@functools.lru_cache(maxsize=2**16)
def _read_animation_once(path: str, _stamp: Stamp) -> bool | None:
    with suppress(DataError), stored(path, Path(path)) as image:
        return bool(getattr(image, "is_animated", False))
    return None


def natural_key(text: str) -> list[tuple[int, str]]:
    """Return a sort key for `text` that puts frame2 before frame10."""
    # Not natsort, which puts 10 before B: the order of videos and samples would change.
    parts = re.findall(r"\d+|\D+", text)
    return [(int(p), "") if p.isascii() and p.isdigit() else (-1, p) for p in parts]


def sample_evenly[T](items: Sequence[T], count: int) -> list[T]:
    """Return `count` evenly spaced `items`, or all if there are fewer.

    They are the centres of equal parts, as the first and last frame of a video often show little.
    """
    count = min(count, len(items))
    return [items[int((i + 0.5) * len(items) / count)] for i in range(count)]


def read_image(path: str | Path) -> NDArray[np.uint8]:
    """Return the image at `path` as uint8 RGB (H, W, 3).

    Raises DataError if it does not decode, or has floats or more than 16 bits per channel.
    """
    return decode_image(path, read_bytes(path))


def jpeg_size(data: bytes) -> tuple[int, int] | None:
    """Return (height, width) if `data` is an upright RGB or YCbCr JPEG, else None."""
    if _parse_orientation(_read_exif(data)) is not None:
        return None
    try:
        height, width, colorspace, _ = simplejpeg.decode_jpeg_header(data)
    except ValueError:
        return None
    return (height, width) if colorspace in ("RGB", "YCbCr") else None


def check_jpeg(path: str | Path, data: bytes) -> None:
    """Raise DataError if the RGB JPEG `data`, the content of `path`, does not decode.

    Decoding its brightness at the smallest scale reads all of the data in a fraction of the time.
    """
    try:
        check_pixels(path, *simplejpeg.decode_jpeg_header(data)[:2])
        simplejpeg.decode_jpeg(data, "GRAY", min_height=1, min_width=1, min_factor=8)
    except ValueError as error:
        raise _make_damage_error(path, error) from error


def decode_image(path: str | Path, data: bytes, luma: bool = False) -> NDArray[np.uint8]:
    """Decode `data`, the content of `path`, as `read_image` does.

    With `luma`, return only the brightness of a JPEG, (H, W, 1), which is faster.
    """
    if data[:3] == b"\xff\xd8\xff":
        try:
            height, width, colorspace, _ = simplejpeg.decode_jpeg_header(data)
            check_pixels(path, height, width)
            if colorspace not in ("CMYK", "YCCK"):
                return _apply_orientation(
                    simplejpeg.decode_jpeg(data, "GRAY" if luma else "RGB"), data
                )
        except ValueError as error:
            raise _make_damage_error(path, error) from error
    with stored(path, io.BytesIO(data)) as image:
        deep = deep_pixels(path, image, data)
        if deep is not None:
            grey = _find_level_range(path, deep).to_8_bits(deep)
            return grey if grey.ndim == 3 else np.repeat(grey[..., None], 3, 2)
        return np.array(rotated(image).convert("RGB"))


def read_map(path: str | Path) -> NDArray[np.uint8]:
    """Return the saliency map at `path` as uint8 (H, W); of a colour image, the first channel."""
    return decode_map(path, read_bytes(path))


def decode_map(path: str | Path, data: bytes) -> NDArray[np.uint8]:
    """Decode `data`, the content of `path`, as `read_map` does."""
    with opened(path, io.BytesIO(data)) as image:
        array = np.array(image.convert("L") if image.mode in ("P", "1") else image)
    if array.dtype != np.uint8:
        raise DataError(f"{path}: expected 8-bit grey levels, got {array.dtype}.")
    return np.ascontiguousarray(array[..., 0] if array.ndim == 3 else array)


def decode_depth(path: str | Path, data: bytes) -> NDArray[np.uint8]:
    """Return the depth image `data`, the content of `path`, as uint8 (H, W)."""
    with stored(path, io.BytesIO(data)) as image:
        deep = deep_pixels(path, image, data)
    if deep is None:
        return decode_map(path, data)
    return _find_level_range(path, deep).to_8_bits(deep if deep.ndim == 2 else deep[..., 0])


def levels(path: str | Path) -> LevelRange | None:
    """Return the range with which the 16-bit image at `path` is read, None if it has 8 bits."""
    if str(path).lower().endswith(JPEG_SUFFIXES):
        return None
    data = read_bytes(path)
    with stored(path, io.BytesIO(data)) as image:
        deep = deep_pixels(path, image, data)
    return None if deep is None else _find_level_range(path, deep)


def deep_pixels(
    path: str | Path, picture: Image.Image, data: bytes | None = None
) -> NDArray[Any] | None:
    """Return the 16-bit pixels, (H, W) or (H, W, 3), of the opened `picture`; None for 8 bits.

    `data` is the content of `path`, None for a frame of a stack, which is read from the file.
    Raises DataError for 32 bits and for floating point.
    """
    if picture.mode.startswith("I"):
        grey = np.array(rotated(picture))
        if 0 <= grey.min(initial=0) and grey.max(initial=0) < 2**16:
            return grey
    elif picture.mode != "F":
        if ";16" not in str(getattr(picture, "tile", "")):
            return None
        # Pillow would keep only the upper 8 bits of colours
        if data is None:
            _, pages = cv2.imreadmulti(str(path), picture.tell(), 1, flags=cv2.IMREAD_UNCHANGED)
            colours = pages[0] if pages else None
        else:
            colours = cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_UNCHANGED)
        if colours is None:
            raise _make_damage_error(path, ValueError("its colours do not decode"))
        # TIFF has no EXIF block here, and OpenCV has rotated it already
        transpose = _parse_orientation(picture.info.get("exif"))
        planes = [Image.fromarray(plane) for plane in np.atleast_3d(colours).transpose(2, 0, 1)]
        upright = [
            np.array(plane if transpose is None else plane.transpose(transpose))
            for plane in planes[:3]
        ]
        return np.stack(upright[::-1], 2)
    raise DataError(
        f"{path}: expected 8 or 16 bits per channel, got image mode {picture.mode} with larger "
        "numbers or fractions. Convert the images to 8 bits."
    )


def _find_level_range(path: str | Path, deep: NDArray[Any]) -> LevelRange:
    """Return the range of the folder of `path`, an image with the pixels `deep`."""
    folder = Path(path).parent
    if not folder.is_dir():  # at a URL: all bits are used
        return LevelRange(0, 2**16 - 1)
    files = _sample_images(folder, read_stamp(folder))
    folder_range = _estimate_range(files, tuple(map(read_stamp, files)))
    if folder_range is None:
        folder_range = LevelRange.estimate([deep])
    if not folder_range.is_stretched and deep.max(initial=0) > folder_range.white:
        raise DataError(
            f"{path}: has levels up to {deep.max()}, but the other images of its folder "
            f"{folder_range}. Convert all of them to 8 bits with one range."
        )
    return folder_range


@functools.lru_cache(maxsize=256)
def _sample_images(folder: Path, _stamp: Stamp | None) -> tuple[Path, ...]:
    files = sorted(p for p in folder.iterdir() if p.suffix.lower() in IMAGE_SUFFIXES)
    return tuple(files[:: -(-len(files) // SAMPLED)])


@functools.lru_cache(maxsize=256)
def _estimate_range(files: tuple[Path, ...], _stamps: object) -> LevelRange | None:
    """Return the range of some images, None if they have 8 bits."""
    samples = []
    for file in files:
        data = read_bytes(file)
        with stored(file, io.BytesIO(data)) as image:
            samples.append(deep_pixels(file, image, data))
    deep = [image for image in samples if image is not None]
    return LevelRange.estimate(deep) if deep else None


def image_size(path: str | Path) -> tuple[int, int]:
    """Return (height, width) of the image at `path`, from its header alone."""
    is_url = isinstance(path, str) and "://" in path
    with stored(path, io.BytesIO(read_bytes(path)) if is_url else Path(path)) as image:
        is_on_its_side = _parse_orientation(image.info.get("exif")) in _AXIS_SWAPS
        return image.size if is_on_its_side else image.size[::-1]


def encode_jpeg(image: NDArray[np.uint8], quality: int = 95) -> bytes:
    """Encode `image`, uint8 RGB (H, W, 3), as JPEG of this `quality` without chroma subsampling."""
    contiguous = np.ascontiguousarray(image)
    return simplejpeg.encode_jpeg(contiguous, quality=quality, colorsubsampling="444")


def encode_png(image: NDArray[np.uint8]) -> bytes:
    """Encode `image`, uint8 grey (H, W), RGB (H, W, 3) or RGBA (H, W, 4), as PNG."""
    bgr = image[..., [2, 1, 0, 3][: image.shape[2]]] if image.ndim == 3 else image
    # Filtered rows have runs, but few other repeats, whose search would double the time.
    flags = [cv2.IMWRITE_PNG_COMPRESSION, 3, cv2.IMWRITE_PNG_STRATEGY, cv2.IMWRITE_PNG_STRATEGY_RLE]
    is_encoded, buffer = cv2.imencode(".png", np.ascontiguousarray(bgr), flags)
    if not is_encoded:
        raise DataError(f"an image of shape {image.shape} cannot be written as PNG.")
    return buffer.tobytes()


def _read_exif(data: bytes) -> bytes:
    """Return the EXIF block of a JPEG, empty if it has none."""
    offset = 2
    while data[offset : offset + 1] == b"\xff" and data[offset + 1 : offset + 2] != b"\xda":
        end = offset + 2 + int.from_bytes(data[offset + 2 : offset + 4], "big")
        if data[offset + 4 : offset + 10] == b"Exif\0\0":
            return data[offset + 4 : end]
        offset = end
    return b""


def _parse_orientation(exif: bytes | None) -> Image.Transpose | None:
    """Return the transposition that makes an image with this EXIF block upright, if any."""
    if not exif:
        return None
    tags = Image.Exif()
    try:
        tags.load(exif)
        return _TRANSPOSES.get(tags.get(_ORIENTATION_TAG, 1))
    except Exception:  # damaged EXIF raises anything in Pillow, and viewers ignore it
        return None


def _apply_orientation(image: NDArray[np.uint8], data: bytes) -> NDArray[np.uint8]:
    """Rotate a decoded JPEG (H, W, C) by the EXIF orientation in `data`."""
    transpose = _parse_orientation(_read_exif(data))
    if transpose is None:
        return image
    pil_image = Image.fromarray(image[..., 0] if image.shape[2] == 1 else image)
    return np.atleast_3d(np.array(pil_image.transpose(transpose)))


@contextmanager
def opened(path: str | Path, source: io.BytesIO | Path) -> Iterator[Image.Image]:
    """Open an image with Pillow, upright. `source` holds the content of `path`, or is the file.

    Raises DataError if it cannot be opened or decoded, or has too many pixels.
    """
    with stored(path, source) as image:
        yield rotated(image)


def rotated(picture: Image.Image) -> Image.Image:
    """Return the PIL image `picture`, rotated upright by its EXIF orientation."""
    # TIFF has no EXIF block here: Pillow itself rotates it
    transpose = _parse_orientation(picture.info.get("exif"))
    return picture if transpose is None else picture.transpose(transpose)


@contextmanager
def stored(path: str | Path, source: io.BytesIO | Path) -> Iterator[Image.Image]:
    """Open an image with Pillow without rotating it; `path` and `source` as in `opened`."""
    with explained(path), warnings.catch_warnings():
        # we have our own limit; Pillow warns at a third of it
        warnings.simplefilter("ignore", Image.DecompressionBombWarning)
        with Image.open(source, formats=_FORMATS) as image:
            check_pixels(path, image.height, image.width)
            yield image


@contextmanager
def explained(path: str | Path) -> Iterator[None]:
    """Raise DataError if the image in `path` cannot be opened or decoded during the block."""
    try:
        yield
    except DataError, MemoryError:
        raise
    except Image.DecompressionBombError as error:
        raise DataError(f"{path}: more pixels than the limit of {MAX_PIXELS}.") from error
    except Exception as error:  # damaged files raise anything in Pillow
        if getattr(error, "strerror", None):
            raise make_read_error(path, error) from error
        raise _make_damage_error(path, error) from error


def check_pixels(path: str | Path, height: int, width: int) -> None:
    """Raise DataError if the image at `path`, `height` x `width`, exceeds `MAX_PIXELS`."""
    if height * width > MAX_PIXELS:
        raise DataError(f"{path}: {width}x{height} pixels are more than the limit of {MAX_PIXELS}.")


def check_size(
    location: object, actual: tuple[int, ...], size: tuple[int, ...], like: str, remedy: str
) -> None:
    """Raise DataError unless the `actual` (height, width) of the image at `location` is `size`.

    `like` says where `size` comes from, such as "like its frame". The message ends with `remedy`.
    """
    if actual != size:
        actual_height, actual_width = actual
        height, width = size
        raise DataError(
            f"{location}: expected {width}x{height} {like}, "
            f"got {actual_width}x{actual_height}. {remedy}"
        )


def _make_damage_error(path: str | Path, error: Exception) -> DataError:
    reason = summarise_error(error)
    if "cannot identify image file" in reason:
        reason = "not an image"
    return DataError(f"{path}: damaged image ({reason}). {propose_repair(path)}")


def propose_repair(path: str | Path) -> str:
    """Return the remedy for a damaged image, which may be flow that can be computed again."""
    if "://" not in str(path) and any(Path(path).parent.glob(f"*{record_files.FLOW}")):
        return "Run its vsodpipe flow command again with --force: it computes only damaged videos."
    return "Restore the file and run again."
