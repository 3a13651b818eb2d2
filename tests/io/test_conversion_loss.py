"""One warning says where 8-bit RGB changes how frames look, or loses their contrast."""

from pathlib import Path

import av
import numpy as np
import pytest
from PIL import Image, ImageCms

import vsodpipe as vp
from helpers.videos import render_shot
from vsodpipe.io.conversion_loss import warn_of_conversion


@pytest.fixture(autouse=True)
def working_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


RGB = render_shot(0, 1)[0]
OPACITY = np.pad(np.full((24, 32), 255, np.uint8), [(12, 12), (16, 16)])
HIDDEN = np.dstack([RGB, OPACITY])
THERMAL = np.random.default_rng(0).integers(7880, 8400, OPACITY.shape, np.uint16)
HOT_SPOT = THERMAL.copy()
HOT_SPOT[:4, :4] = 60_000


def describe(file):
    warnings = []
    warn_of_conversion([("cat", file)], warnings.append)
    return "".join(warnings)


@pytest.mark.parametrize("file", ["0.png", "stack.tif", "cat.mkv"])
@pytest.mark.parametrize(
    ("pixels", "loss"),
    [
        (HIDDEN, "transparency"),
        (np.dstack([0 * RGB, OPACITY]), "transparency"),
        (HIDDEN * (OPACITY[..., None] > 0), ""),
        (np.dstack([RGB, OPACITY | 255]), ""),
        (HOT_SPOT, "contrast"),
        (np.where(HOT_SPOT > 9000, HOT_SPOT, 7000 + THERMAL % 40), "contrast"),
        (THERMAL, ""),
        (0 * THERMAL, ""),
    ],
)
def test_only_visible_losses_are_named(file, pixels, loss):
    if file.endswith(".mkv"):
        frame = av.VideoFrame.from_ndarray(pixels, "bgra" if pixels.ndim == 3 else "gray16le")
        with av.open(file, "w") as container:
            stream = container.add_stream("ffv1", rate=24)
            codec = stream.codec_context
            codec.width, codec.height, codec.pix_fmt = 64, 48, frame.format.name
            container.mux([*stream.encode(frame), *stream.encode()])
    else:
        pages = [Image.fromarray(pixels)] if file == "stack.tif" else []
        Image.fromarray(pixels).save(file, save_all=bool(pages), append_images=pages)
    assert f"{loss} of cat" in describe(file) if loss else not describe(file)


def test_only_a_profile_that_changes_the_colours_is_named():
    srgb = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
    swapped = srgb.replace(b"rXYZ", b"?XYZ").replace(b"bXYZ", b"rXYZ").replace(b"?XYZ", b"bXYZ")
    for profile in (srgb, swapped, b"damaged"):
        Image.fromarray(RGB).save("0.jpg", icc_profile=profile)
        assert ("colour profile of cat" in describe("0.jpg")) == (profile is swapped)


@pytest.mark.parametrize(
    "command",
    [
        "import --own own_train clips",
        "flow clips --engine dis",
        "pack clips --engine dis --size native --out s.zarr",
        "pack clips --size native --out s.zarr",
        pytest.param(
            "predict clips --checkpoint motion --engine dis --no-overlay --out p",
            marks=pytest.mark.slow,
        ),
    ],
)
def test_each_command_warns_once(command, vsodpipe):
    for name, pixels in {"ant": HIDDEN, "bee": HIDDEN, "cow": HOT_SPOT, "dog": THERMAL}.items():
        Path(f"clips/{name}/RGB").mkdir(parents=True)
        for number in range(2):
            Image.fromarray(np.roll(pixels, 2 * number, 1)).save(f"clips/{name}/RGB/{number}.png")
    code, _, err = vsodpipe(*command.split())
    assert code == 0 and err.count("warning: the conversion") == 1, err
    assert "transparency of ant, bee," in err and "contrast of cow." in err
    if command.startswith("import"):
        assert "dog: the images are stretched: 7880 is black" in err


@pytest.mark.parametrize("form", [list, iter])
def test_write_store_warns_of_floats_in_a_narrow_range(form, capsys):
    frame = np.dstack([THERMAL - 7880] * 3)
    videos = {"cat": {"img": form([frame / 65535])}, "dog": {"img": form([frame / 520])}}
    vp.write_store("s.zarr", videos, size="native")
    assert capsys.readouterr().err.count("most of the contrast of cat.") == 1


@pytest.mark.parametrize("flags", [{}, {"flags": "+ildct+ilme"}])
def test_interlaced_video_gets_the_command_that_deinterlaces_it(tmp_path, flags):
    with av.open(tmp_path / "camera.mp4", "w") as container:
        stream = container.add_stream("libx264", 25, flags, width=64, height=64)
        container.mux(stream.encode(av.VideoFrame(64, 64, "yuv420p")))
        container.mux(stream.encode())
    warnings = []
    warn_of_conversion([("camera", tmp_path / "camera.mp4")], warnings.append)
    assert ["interlaced camera" in text and "bwdif" in text for text in warnings] == [True] * len(
        flags
    )
