"""The routes behind the page's filter give what the commands give."""

import base64
import os
import shutil

import numpy as np
import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

from starlette.exceptions import HTTPException
from starlette.testclient import TestClient

import vsodpipe as vp
from vsodpipe import models
from vsodpipe.io import images
from vsodpipe.manifest.source import read_manifest
from vsodpipe.models.variants import choose_stage_names
from vsodpipe.resolve import names
from vsodpipe.service.data import state
from vsodpipe.service.jobs.requests import validate_request
from vsodpipe.service.server.app import assemble_app
from vsodpipe.service.server.settings import Settings

NAME = "TINY_train"


@pytest.fixture
def settings(data_root, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    return Settings(data_root, tmp_path / "runs", tmp_path / "manifests")


@pytest.fixture
def get(settings):
    """Call a route of a dataset in this process; return its JSON or its bytes."""
    client = TestClient(assemble_app(settings, state.create_router(settings)))

    def call(route, dataset=NAME, **query):
        start = "/api" if route == "machine" else f"/api/data/{dataset}"
        answer = client.get(f"{start}/{route}", params=query)
        if answer.is_error:
            raise HTTPException(answer.status_code, answer.json()["error"])
        return answer.json() if "json" in answer.headers["content-type"] else answer.content

    return call


@pytest.mark.slow
@pytest.mark.parametrize("name", [NAME, "packed"])
def test_a_selection_has_the_frames_of_its_manifest(get, name):
    if name == "packed":
        vp.commands.pack(NAME, size=32, out="datasets/packed.zarr", quiet=True)
        shutil.rmtree(f"datasets/{NAME}")
    videos = vp.commands.stats(name, quiet=True)["videos"]
    statistics = get("statistics", name)
    assert statistics["videos"] == videos
    text = "(video == 'ball' or frame > 9) and p20 < motion"
    selection = get("selection", name, where=text, version=statistics["version"])
    vp.commands.manifest(name, where=text, name="chosen", quiet=True)
    (split,) = read_manifest("manifests/chosen.json").manifest.datasets
    saved = [(video.name, int(frame.name)) for video in split.videos for frame in video.frames]
    rows = [("ball", frame) for frame in range(5)] + [("cube", frame) for frame in range(8, 12)]
    bits = np.unpackbits(np.frombuffer(base64.b64decode(selection["bits"]), np.uint8))
    assert [row for row, bit in zip(rows, bits, strict=False) if bit] == saved
    assert selection["frames"] == sum(selection["kept"]) == sum(selection["counts"]["motion"])
    assert 0 < selection["frames"] == len(saved) < 9
    choice, limit = selection["terms"]
    assert f"{choice['text']} and {limit['text']}" == text and choice["range"] is None
    (threshold,) = split.selections[0].thresholds.values()
    assert limit["range"] == {"operand": "motion", "low": threshold, "high": None}
    assert get("selection", name, where=" ")["kept"] == [5, 4]


@pytest.mark.slow
def test_statistics_of_other_frames_are_never_used(get, data_root, monkeypatch):
    for file in data_root.rglob("*.*"):  # recent files are never taken to be unchanged
        os.utime(file, (1, 1))
    vp.commands.stats(NAME, quiet=True)
    version = get("statistics")["version"]
    with monkeypatch.context() as patch:
        patch.setattr(names, "open_source", None)
        assert get("statistics")["version"] == version
    with pytest.raises(HTTPException, match="400: .*Did you mean motion"):
        get("selection", where="moton > 1", version=version)
    (data_root / NAME / "cube").rename(data_root / NAME / "box")
    assert get("statistics")["version"] not in (None, version)
    with pytest.raises(HTTPException, match="has changed"):
        get("selection", version=version)
    masks = data_root / NAME / "box/GT"
    shutil.copy(masks / "11.png", masks / "8.png")
    assert get("statistics") == {"version": None}
    with pytest.raises(HTTPException, match="no such dataset"):
        get("statistics", "%2E%2E")


def test_the_overlay_shows_the_mask_as_it_is_read(get, data_root):
    video = data_root / NAME / "ball"
    mask = images.read_map(video / "GT/00002.png") > 0
    for file in data_root.glob(f"{NAME}/*/GT/*.png"):  # 0 and 1, which a browser shows as black
        file.write_bytes(images.encode_png((images.read_map(file) > 0).astype(np.uint8)))
    overlay = images.decode_image("overlay", get("overlay", video="ball", frame="00002"))
    change = np.abs(overlay.astype(int) - images.read_image(video / "RGB/00002.jpg")).mean(2)
    assert np.median(change[mask]) > 15 > 3 * np.median(change[~mask])
    with pytest.raises(HTTPException, match="no such frame"):
        get("overlay", video="ball", frame="../2")
    (video / "RGB/00002.jpg").write_bytes(images.encode_jpeg(overlay[:20], 90))
    with pytest.raises(HTTPException, match="expected 64x48 like the first frame"):
        get("overlay", video="ball", frame="00002")


def test_a_thumbnail_has_the_shape_of_its_video(get, data_root):
    height, width = images.image_size(data_root / NAME / "ball/RGB/00000.jpg")
    of_files = images.decode_image("files", get("thumbnail", video="ball"))
    vp.commands.pack(NAME, size=64, out="datasets/packed.zarr", quiet=True)
    shutil.rmtree(data_root / NAME)
    stored = images.decode_image("store", get("thumbnail", "packed", video="ball"))
    assert of_files.shape == stored.shape == (round(160 * height / width), 160, 3)
    assert np.median(np.abs(of_files.astype(int) - stored)) < 10
    with pytest.raises(HTTPException, match="no such video"):
        get("thumbnail", "packed", video="bal")


@pytest.mark.slow
def test_manifests_tell_their_held_out_videos(get, settings):
    vp.commands.manifest(quiet=True)
    os.utime("manifests/tiny.json", (0, 0))
    vp.commands.manifest(NAME, hold_out=0.5, name="z", quiet=True)
    (settings.manifests / "broken.json").write_text(f'{{"dataset": "{NAME}"')
    newest, oldest = get("manifests")["manifests"]
    assert (newest["name"], oldest["name"]) == ("z.json", "tiny.json")
    sides = [(split["origin"], split["split"], len(split["videos"])) for split in newest["splits"]]
    assert sides == [(NAME, "train", 1), (NAME, "val", 1)]


def test_saving_a_selection_does_not_wait_for_a_training(settings):
    request = validate_request("manifest", {"names": [NAME], "name": "chosen"}, settings)
    assert request.locks == {"tiny": False, "chosen": True}


@pytest.mark.slow
@pytest.mark.parametrize("has_gpu", [False, True])
def test_the_proposed_size_is_that_of_the_default_training(get, monkeypatch, has_gpu):
    monkeypatch.setattr(state, "has_gpu", lambda: has_gpu)
    machine = get("machine")
    stages = models.stages(machine["network"])
    chosen = choose_stage_names(machine["network"], "cuda" if has_gpu else "cpu")
    assert {stages[name].data.size for name in chosen} == {tuple(machine["size"])}
