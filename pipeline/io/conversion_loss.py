"""Warn where the conversion to 8-bit RGB changes how frames look, or loses most of their contrast.

One frame of each video is examined. HDR video needs no warning, because it is tone-mapped as in a
player on an ordinary screen.
"""

import io
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageCms

from vsodpipe.errors import DataError, few
from vsodpipe.io import images, video
from vsodpipe.io.files import read_bytes
from vsodpipe.io.image_arrays import loses_contrast
from vsodpipe.io.video import alpha, stacks
from vsodpipe.io.video.video_colour import read_deep_grey

MAX_VIDEOS = 200
"""Videos that a command examines; of more, it takes an even sample."""
VISIBLE_DIFFERENCE = 16
"""Levels of 255 by which a pixel has to change to look different."""
MIN_HIDDEN_SHARE = 0.01
"""Share of the pixels that have to look different without their transparency."""
MIN_RECOLOURED_SHARE = 0.25
"""The same for a colour profile. Those of phones change only the most saturated colours."""

_TRANSPARENCY = (
    "drops the transparency of {}, so that the colours beneath it show. Export the frames on a "
    "background."
)
_PROFILE = (
    "ignores the colour profile of {}, so that the colours change. Export the frames as sRGB."
)
_INTERLACING = (
    "keeps both fields of the interlaced {}, so that moving edges are combed. Deinterlace first, "
    "as with ffmpeg -i in.mts -vf bwdif=0 out.mp4."
)
_PROGRESSIVE = 1
"""FFmpeg's field order of video that is not interlaced; 0 means unknown."""
_CONTRAST = (
    "loses most of the contrast of {}. Convert the frames to 8 bits yourself, with the range of "
    "levels that matters."
)


def warn_of_conversion(
    videos: Iterable[tuple[str, str | Path]], warn: Callable[[str], None]
) -> None:
    """Warn once for all local `videos`; each is a name with a video file or the file of a frame."""
    names_by_loss: dict[str, list[str]] = {}
    local_videos = [(name, file) for name, file in videos if "://" not in str(file)]
    for name, file in images.sample_evenly(local_videos, MAX_VIDEOS):
        path = Path(file)
        is_image = images.is_image_file(path)
        with suppress(DataError):  # the command reports a damaged file when it reads the frames
            for loss in _list_image_losses(path) if is_image else _list_video_losses(path):
                names_by_loss.setdefault(loss, []).append(name)
    if names_by_loss:
        warn(_format_warning(names_by_loss))


def describe_lost_contrast(names: list[str]) -> str:
    """Return the warning for the videos of these `names`, for which `loses_contrast` holds."""
    return _format_warning({_CONTRAST: names})


def _format_warning(names_by_loss: dict[str, list[str]]) -> str:
    losses = (loss.format(few(names)) for loss, names in names_by_loss.items())
    return f"the conversion to 8-bit RGB {' It also '.join(losses)}"


def _list_image_losses(path: Path) -> Iterator[str]:
    """Yield what an image, or the first frame of a stack, loses."""
    with images.stored(path, path) as image:
        is_jpeg = image.format in ("JPEG", "MPO")
        is_tiff = image.format == "TIFF"  # a stack may be too large to read
        data = None if is_jpeg or is_tiff else read_bytes(path)
        if (deep := images.deep_pixels(path, image, data)) is not None:
            frames = stacks.decode_frames(path)
            if loses_contrast(deep, next(frames)[1]()):
                yield _CONTRAST
        if image.mode.startswith("I"):
            return
        if image.has_transparency_data:
            rgba = np.array(image.convert("RGBA"))
            if _needs_transparency(rgba[..., :3], rgba[..., 3]):
                yield _TRANSPARENCY
        if _needs_profile(image):
            yield _PROFILE


def _list_video_losses(path: Path) -> Iterator[str]:
    """Yield what the first frame of a video file loses. Usual formats are not decoded for that."""
    with video.open_stream(path) as (_, stream):
        pixel_format = stream.codec_context.format
        components = list(pixel_format.components) if pixel_format else []
        has_alpha = any(component.is_alpha for component in components)
        has_alpha |= "alpha_mode" in map(str.lower, stream.metadata)
        bits = max((component.bits for component in components), default=8)
        if stream.codec_context.field_order > _PROGRESSIVE:
            yield _INTERLACING
    if bits <= 10 and not has_alpha:
        return
    frame = next(video.decode(path, video.ignore))
    converted = video.make_converter(path, frame)(frame)
    if bits > 10:
        deep: NDArray[Any] | None = read_deep_grey(frame)
        if deep is None:
            deep = frame.to_ndarray(format="rgb48le") // 2 ** max(0, 16 - bits)
        if loses_contrast(deep, converted):
            yield _CONTRAST
    opacity = next(alpha.decode_alpha(path), None) if has_alpha else None
    if opacity is not None and _needs_transparency(converted, opacity):
        yield _TRANSPARENCY


def _needs_transparency(colours: NDArray[np.uint8], opacity: NDArray[np.uint8]) -> bool:
    """Return whether `colours` (H, W, 3) differ from the image on any plain background."""
    is_clear = opacity < 128
    if is_clear.mean() < MIN_HIDDEN_SHARE:
        return False
    differs = np.abs(colours - np.median(colours[is_clear], axis=0)).max(2) > VISIBLE_DIFFERENCE
    is_drawn_in_alpha = not differs.any() and not is_clear.all()
    return bool(is_drawn_in_alpha or (differs & is_clear).mean() >= MIN_HIDDEN_SHARE)


def _needs_profile(image: Image.Image) -> bool:
    """Return whether an image looks different without its ICC profile."""
    if not (profile := image.info.get("icc_profile")):
        return False
    small = image.resize((64, 64), Image.Resampling.NEAREST)
    small = small if small.mode in ("L", "CMYK") else small.convert("RGBA").convert("RGB")
    try:
        srgb = ImageCms.createProfile("sRGB")
        shown = ImageCms.profileToProfile(small, io.BytesIO(profile), srgb, outputMode="RGB")
    except ImageCms.PyCMSError:  # viewers ignore a damaged profile too
        return False
    difference = np.abs(np.array(shown, np.int16) - np.array(small.convert("RGB"))).max(2)
    return bool((difference > VISIBLE_DIFFERENCE).mean() >= MIN_RECOLOURED_SHARE)
