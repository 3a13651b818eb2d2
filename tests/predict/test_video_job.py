"""The files of `predict` for two networks: their names and pixels, also after an interruption."""

import json
import os
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from torch import nn

import vsodpipe as vp
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.predict.options import PredictOptions
from vsodpipe.predict.outputs import overlay
from vsodpipe.predict.video_maps import make_jobs
from vsodpipe.runtime.progress import Reporter

pytestmark = pytest.mark.usefixtures("all_objects_move")

FRAMES = np.random.default_rng(0).integers(1, 255, (7, 16, 24, 3), np.uint8)
NAMES = [f"f{number}" for number in range(6, 13)]


class Red(nn.Module):
    def forward(self, img, flow):
        return img[:, :1].logit()


class Blue(nn.Module):
    def forward(self, img):
        return img[:, 2:].logit()


def subtract(frame, target):
    return np.zeros((*frame.shape[:2], 2), np.float32) + target[0, 0, :2] - frame[0, 0, :2]


@pytest.fixture(autouse=True)
def clip(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, frame in zip(NAMES, FRAMES, strict=True):
        write_bytes(Path(f"clip/{name}.png"), images.encode_png(frame))


def predict(*forms, size=(16, 24), **options):
    networks = {
        "red": vp.Predictor(Red(), size=size, engine=subtract),
        "blue": vp.Predictor(Blue(), size=size),
    }
    for network in networks.values():
        data = replace(network.stage.data, mean=(0, 0, 0), std=(1, 1, 1))
        network.stage = replace(network.stage, data=data)
    videos = catalogue.find("clip", Path("datasets")).videos
    (job,) = make_jobs(videos, networks, forms, PredictOptions(names=["clip"], **options))
    job.check()
    return job.run(Reporter(quiet=True))


def read_folder(folder):
    assert {path.stem for path in Path(folder).iterdir()} == {*NAMES, "maps"}
    return np.array([Image.open(f"{folder}/{name}.png") for name in NAMES])


def check_results():
    for label, channel in (("red", 0), ("blue", 2)):
        np.testing.assert_array_equal(read_folder(f"clip_maps-{label}"), FRAMES[..., channel])
        cutouts = read_folder(f"clip-{label}_cutout")
        np.testing.assert_array_equal(cutouts, FRAMES[..., [0, 1, 2, channel]])


def test_only_what_is_missing_is_written():
    assert predict("cutout")["computed"]
    check_results()
    result = predict("cutout")
    assert (result["computed"], result["frames"]) == (False, 7)
    Path("clip_maps-blue/f9.png").unlink()
    shutil.rmtree("clip-red_cutout")
    assert predict("cutout")["computed"]
    check_results()
    predict("boxes")
    listed = json.loads(Path("clip-blue.boxes.json").read_text())["images"]
    assert [row["file_name"] for row in listed] == [f"{name}.png" for name in NAMES]


def test_force_replaces_the_results_of_other_settings():
    predict("cutout", size=(8, 8))
    with pytest.raises(DataError, match="other settings"):
        predict("cutout")
    predict("cutout", force=True)
    check_results()


def test_an_interrupted_run_gives_all_frames_to_the_exports(monkeypatch):
    panels = []

    def draw_comparison(canvas, img, flow, maps, name):
        if name == failing_name:
            raise RuntimeError("interrupted")
        panels.append((img, flow, maps, name))
        return img

    monkeypatch.setattr(overlay.Canvas, "draw_comparison", draw_comparison)
    failing_name = NAMES[5]
    with pytest.raises(RuntimeError, match="interrupted"):
        predict("overlay", "cutout")
    (gap,) = Path().glob(f".clip_maps-blue*/{NAMES[5]}.png")
    gap.rename(gap.with_stem(NAMES[6]))
    gap.with_stem(NAMES[4]).write_bytes(b"half a file")
    kept = gap.with_stem(NAMES[3])
    os.utime(kept, (1, 1))
    failing_name = None
    panels.clear()
    predict("overlay", "cutout")
    assert Path("clip_maps-blue", kept.name).stat().st_mtime == 1
    check_results()
    frames, flow_images, maps, names = zip(*panels, strict=True)
    assert list(names) == NAMES and np.array_equal(frames, FRAMES)
    np.testing.assert_array_equal(maps, np.moveaxis(FRAMES[..., ::2], 3, 1))
    expected = [flow_to_picture(subtract(*FRAMES[t : t + 2])) for t in (*range(6), 5)]
    assert np.abs(np.int16(flow_images) - expected).max() <= 3


@pytest.mark.parametrize("has_repeats", [False, True])
def test_results_from_before_the_check_of_the_scene_are_redone_if_misled(has_repeats):
    if has_repeats:
        shutil.copy("clip/f7.png", "clip/f8.png")
    predict("cutout")
    file = Path("clip_maps-red/maps.json")
    record = json.loads(file.read_text())
    del record["made"]["scene"]
    file.write_text(json.dumps(record))
    for saved in Path().glob("clip?*/f6.png"):
        saved.write_bytes(images.encode_png(np.zeros((16, 24), np.uint8)))
    predict("cutout")
    redone = {f.parent.name for f in Path().glob("clip?*/f6.png") if np.any(Image.open(f))}
    assert redone == ({"clip_maps-red", "clip-red_cutout"} if has_repeats else set())


def test_the_results_of_a_pattern_are_named_by_their_video():
    frames = catalogue.find("clip", Path("datasets")).videos[0].frames
    video = catalogue.VideoFiles("cat", Path("all/cat_FLOW"), frames=frames, pattern="{frame}.png")
    (job,) = make_jobs([video], {"blue": vp.Predictor(Blue())}, ["tint"], PredictOptions(names=[]))
    assert job.folders == {"blue": Path("all/cat_maps")}
    assert [export.path for export in job.exports] == [Path("all/cat.tint.vsod.mp4")]
