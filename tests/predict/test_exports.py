"""What `predict --write` draws from frames and maps, read back as other programs do."""

import json
import sys
from fractions import Fraction
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import av
import numpy as np
import pytest
from numpy.typing import NDArray

from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import images
from vsodpipe.io.files import get_partial_path
from vsodpipe.predict.inference.frame_pass import PredictedFrame
from vsodpipe.predict.inputs import video_source
from vsodpipe.predict.outputs import exports, regions
from vsodpipe.predict.outputs.exports import SIGNATURE_PREFIX, SUFFIXES, Export
from vsodpipe.runtime.progress import Reporter

HEIGHT, WIDTH, COUNT = 41, 63, 5
"""Odd sides, which H.264 cannot store."""


def frame(number: int) -> tuple[NDArray[np.uint8], NDArray[np.uint8]]:
    """Return a smooth picture, and a map with a square that moves to the right."""
    y, x = np.mgrid[:HEIGHT, :WIDTH]
    img = np.stack([3 * x, 4 * y, np.full_like(x, 90)], 2).astype(np.uint8)
    saliency = np.zeros((HEIGHT, WIDTH), np.uint8)
    saliency[10:30, 8 + number : 28 + number] = 255
    return img, saliency


def write(folder: Path, form: str) -> Path:
    export = Export(form, folder / f"clip{SUFFIXES[form]}", ("net",), f"{SIGNATURE_PREFIX}0a1b")
    source = video_source.wrap_frames([frame(n)[0] for n in range(COUNT)])
    with export.open_writer(source, False, Reporter(quiet=True)) as draw:
        for number in range(COUNT):
            img, saliency = frame(number)
            draw(PredictedFrame(number, number / 10, img, (), None), [saliency])
        assert not export.path.exists(), "it appeared before it was complete"
    assert export.is_up_to_date(force=False)
    assert not Export(form, export.path, ("net",), f"{SIGNATURE_PREFIX}ffff").is_up_to_date(
        force=False
    )
    return export.path


def decoded(file: Path, pixels: str) -> list[NDArray[np.uint8]]:
    """Return the frames of a video; FFmpeg's own VP9 decoder would ignore transparency."""
    with av.open(str(file)) as container:
        stream = container.streams.video[0]
        decoder = stream.codec_context
        if file.suffix == ".webm":
            decoder = av.CodecContext.create("libvpx-vp9", "r")
        frames = [f for p in container.demux(stream) for f in decoder.decode(p if p.size else None)]
        times = [float(f.pts * stream.time_base) for f in frames]
    assert times == pytest.approx([n / 10 for n in range(COUNT)], abs=2e-3)
    return [f.reformat(format=pixels, src_colorspace="ITU709").to_ndarray() for f in frames]


@pytest.mark.parametrize("form", ["prores", "webm", "cutout"])
def test_cut_outs_are_the_frame_with_the_map_as_transparency(tmp_path: Path, form: str) -> None:
    path = write(tmp_path, form)
    if form == "cutout":
        files = sorted(path.glob("*.png"))
        assert [file.stem for file in files] == [f"{n:05d}" for n in range(COUNT)]
        with images.stored(files[0], files[0]) as picture:
            assert picture.mode == "RGBA"
            pictures = [np.array(picture)]
    else:
        pictures = decoded(path, "rgba")
    for number, picture in enumerate(pictures):
        img, saliency = frame(number)
        assert np.abs(picture[..., 3].astype(int) - saliency).mean() < 1
        assert np.abs(picture[..., :3].astype(int) - img)[saliency > 0].mean() < 6
        assert picture[saliency == 0, :3].mean() < 3, "the background is only hidden"


def test_videos_have_the_size_of_the_frames(tmp_path: Path) -> None:
    """Sides are even, as H.264 needs: an odd one has one pixel more."""
    for number, picture in enumerate(decoded(write(tmp_path, "matte"), "gray")):
        assert picture.shape == (HEIGHT + 1, WIDTH + 1)
        saliency = frame(number)[1].astype(int)
        assert np.abs(picture[:HEIGHT, :WIDTH] - saliency).mean() < 3
    tinted = decoded(write(tmp_path, "tint"), "rgb24")[0]
    assert tinted.shape == (HEIGHT + 1, WIDTH + 1, 3)
    assert tinted[20, 18, 0] > tinted[20, 18, 2] + 30, "the object is not tinted"


@pytest.mark.parametrize("form", ["overlay", "tint", "prores", "webm"])
def test_films_with_wide_pixels_keep_their_shape(tmp_path: Path, form: str) -> None:
    """Those of camcorders and DVDs; players stretch them."""
    with av.open(str(tmp_path / "dvd.mp4"), "w") as out:
        stream: Any = out.add_stream("mpeg4", rate=10)
        stream.codec_context.height, stream.codec_context.width, stream.codec_context.pix_fmt = (
            32,
            48,
            "yuv420p",
        )
        stream.codec_context.sample_aspect_ratio = Fraction(4, 3)
        out.mux([*stream.encode(av.VideoFrame(48, 32, "yuv420p")), *stream.encode()])
    source = video_source.open_video(VideoFiles("dvd", tmp_path, file=tmp_path / "dvd.mp4"))
    export = Export(form, tmp_path / f"dvd{SUFFIXES[form]}", ("net",), SIGNATURE_PREFIX)
    with export.open_writer(source, False, Reporter(quiet=True)) as draw:
        (shown,) = source.frames()
        draw(PredictedFrame(0, 0, shown.img, (), None), [shown.img[..., 0]])
    with av.open(str(export.path)) as container:
        stream = container.streams.video[0]
        pictures, bar = (2, 36) if form == "overlay" else (1, 0)
        shape = (
            stream.codec_context.width
            * (stream.sample_aspect_ratio or 1)
            / (stream.codec_context.height - bar)
        )
        assert shape == pytest.approx(pictures * 64 / 32, rel=0.02)


def test_a_draft_of_a_killed_run_is_replaced(tmp_path: Path) -> None:
    get_partial_path(tmp_path / f"clip{SUFFIXES['matte']}").write_bytes(b"half a video")
    path = write(tmp_path, "matte")
    assert list(tmp_path.iterdir()) == [path]


def test_boxes_are_a_coco_file(tmp_path: Path) -> None:
    content = json.loads(write(tmp_path, "boxes").read_text())
    assert [row["file_name"] for row in content["images"]] == [f"{n:05d}.png" for n in range(COUNT)]
    names = {row["id"]: row["file_name"] for row in content["images"]}
    assert [names[row["image_id"]] for row in content["annotations"]] == list(names.values())
    assert [row["id"] for row in content["annotations"]] == list(names) == [1, 2, 3, 4, 5]
    assert {(row["height"], row["width"]) for row in content["images"]} == {(HEIGHT, WIDTH)}
    row = content["annotations"][2]
    assert (row["bbox"], row["area"], row["score"]) == ([10, 10, 20, 20], 400, 1.0)
    assert row["segmentation"]["size"] == [HEIGHT, WIDTH]


def test_run_lengths_go_column_by_column() -> None:
    saliency = np.zeros((5, 7), np.uint8)
    saliency[1:4, 2:5] = 255
    (region,) = regions.find_regions(saliency)
    assert region.to_coco()["segmentation"] == {"size": [5, 7], "counts": ";320009"}


def test_a_region_begins_at_level_128_and_at_a_2000th_of_the_frame():
    saliency = np.zeros((80, 100), np.uint8)
    saliency[7, 20:25] = (127, 128, 140, 150, 255)
    saliency[30, 5:8] = 255
    (region,) = regions.find_regions(saliency)
    row = region.to_coco()
    del row["segmentation"]
    assert row == {
        "bbox": [21, 7, 4, 1],
        "area": 4,
        "score": 0.6598,
        "category_id": 1,
        "iscrowd": 0,
    }


@pytest.mark.parametrize(
    ("form", "levels"), [("webm", [0, 15, 120, 240]), ("cutout", [0, 240, 240, 240])]
)
def test_only_webm_fades_to_black_at_a_low_alpha(form, levels):
    alpha = np.uint8([[0, 1, 8, 200]])
    image = exports._render_frame(form, np.full((1, 4, 3), 240, np.uint8), alpha)
    np.testing.assert_array_equal(image, np.dstack([levels, levels, levels, alpha]))


def test_regions_are_objects_without_noise() -> None:
    saliency = np.zeros((100, 100), np.uint8)
    saliency[10:20, 10:20], saliency[50:80, 50:80], saliency[0, 0] = 200, 255, 255
    assert [part.box for part in regions.find_regions(saliency)] == [
        (50, 50, 30, 30),
        (10, 10, 10, 10),
    ]


def test_detections_of_supervision(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "supervision", None)
    with pytest.raises(UsageError, match="detections"):
        regions.detections(frame(0)[1])

    class Detections(SimpleNamespace):
        @classmethod
        def empty(cls) -> Any:
            return cls(xyxy=np.zeros((0, 4)))

    monkeypatch.setitem(sys.modules, "supervision", SimpleNamespace(Detections=Detections))
    made = regions.detections(frame(0)[1] / np.float32(255))
    assert made.xyxy.tolist() == [[8, 10, 28, 30]] and made.mask.shape == (1, HEIGHT, WIDTH)
    assert made.confidence.tolist() == [1.0] and made.class_id.tolist() == [0]
    assert len(regions.detections(np.zeros((9, 9), np.uint8)).xyxy) == 0


def test_files_of_others_are_kept(tmp_path: Path) -> None:
    for form, ending in exports.SUFFIXES.items():
        path = tmp_path / f"clip{ending}"
        path.write_bytes(b"mine")
        with pytest.raises(DataError, match="is not from vsodpipe predict"):
            Export(form, path, ("net",), SIGNATURE_PREFIX).is_up_to_date(force=False)
