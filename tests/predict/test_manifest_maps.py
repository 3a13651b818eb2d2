"""The pixels and records that `test` writes, from flow images, stored vectors and computed flow."""

import json
from dataclasses import replace

import numpy as np
import pytest
from scipy.special import expit

import vsodpipe as vp
from helpers.manifests import build_manifests
from helpers.map_sets import make_source
from vsodpipe import flows, models, record_files
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.io import images, inventory
from vsodpipe.io.files import read_json, write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.models.recipe import Maps
from vsodpipe.predict import crf, manifest_maps
from vsodpipe.predict.flow import settings as flow_settings
from vsodpipe.resolve import stores
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import seen_videos
from vsodpipe.store.reader import Store

pytestmark = pytest.mark.usefixtures("all_objects_move")

RNG = np.random.default_rng(0)
FRAMES = RNG.integers(0, 256, (7, 16, 24, 3), np.uint8)
FRAMES[6] = FRAMES[5]
FLOWS = np.float32(RNG.integers(-64, 64, (7, 16, 24, 2)) / 64)
VIDEOS = {"ant": [0, 1, 2], "bee": [3, 4, 5, 6]}


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    url = str(tmp_path_factory.mktemp("stored") / "lab_test.zarr")
    videos = {name: {"img": FRAMES[rows], "flow": FLOWS[rows]} for name, rows in VIDEOS.items()}
    vp.write_store(url, videos, size="native", compression="lossless", quiet=True)
    return stores.describe_store(Store(url))


@pytest.fixture
def unpacked(tmp_path, quiet):
    """The same frames as files, without flow."""
    for name, rows in VIDEOS.items():
        for number, frame in enumerate(FRAMES[rows]):
            write_bytes(
                tmp_path / f"data/lab_test/{name}/RGB/{number}.png", images.encode_png(frame)
            )
    manifest = build_manifests([], tmp_path / "data", tmp_path, quiet)["lab"]
    return Source(manifest, tmp_path / "lab.json", str(tmp_path / "data"))


def predict(saved, source, **options):
    """Return the levels of all saliency maps, and the record of each video."""
    given = (["lab_test"], saved.file.parent / "maps", "cpu", Reporter(quiet=True))
    (folder,) = manifest_maps.predict(saved, source, *given, **options)
    levels = np.array([images.read_map(file) for file in sorted(folder.glob("*/*.png"))])
    return levels, [read_json(folder / name / "maps.json") for name in VIDEOS]


def with_vectors(saved):
    return replace(
        saved, stage=replace(saved.stage, data=replace(saved.stage.data, flow="vectors"))
    )


def blacken_maps(folder):
    for file in folder.glob("maps/*/*/*.png"):
        file.write_bytes(images.encode_png(np.zeros((16, 24), np.uint8)))
    for file in folder.glob("maps/*/*/maps.json"):  # or the maps would stay, as edits of the user
        record = json.loads(file.read_text())
        written = inventory.FileInventory.take(inventory.index_files(file.parent, file.name))
        record["made"][inventory.KEY] = written.dump()
        file.write_text(json.dumps(record))


def test_flow_images_and_stretched_maps(weightless, stored):
    stage = replace(weightless.stage, maps=Maps(steps=("sigmoid", "resize", "min-max")))
    levels, records = predict(replace(weightless, stage=stage), stored, batch=2)
    for frame, flow, written in zip(FRAMES, FLOWS, levels, strict=True):
        saliency = expit(frame[..., 0] / 255 + flow_to_picture(flow)[..., 0] / 255)
        assert np.abs(written - 255 * (saliency - saliency.min()) / np.ptp(saliency)).max() < 0.51
    details = records[1]["made"]
    assert (details["frames"], details["parameters"], details["flops"]) == (4, 0, 2 * 16 * 24)
    assert details["checkpoint"] == "../../../weightless.pt"
    assert details["flow"] == stored.split("lab_test").flow["fingerprint"]


def test_stored_vectors_and_the_crf(weightless, stored):
    saliency = expit(FRAMES[..., 0] / 255 + FLOWS[..., 0])
    levels, records = predict(with_vectors(weightless), stored)
    assert np.abs(levels - 255 * saliency).max() < 0.51
    assert "store of flow vectors" in records[0]["inputs"]
    levels, _ = predict(with_vectors(weightless), stored, crf="dss", force=True)
    assert np.abs(levels[4] - 255 * crf.refine(FRAMES[4], saliency[4], "dss")).max() < 1.1


def test_corrected_vectors_of_a_store_get_new_maps(weightless, stored, tmp_path):
    predict(with_vectors(weightless), stored)
    url = str(tmp_path / "lab_test.zarr")
    videos = {name: {"img": FRAMES[rows], "flow": -FLOWS[rows]} for name, rows in VIDEOS.items()}
    vp.write_store(url, videos, size="native", compression="lossless", quiet=True)
    levels, _ = predict(with_vectors(weightless), stores.describe_store(Store(url)))
    assert np.abs(levels - 255 * expit(FRAMES[..., 0] / 255 - FLOWS[..., 0])).max() < 0.51


@pytest.mark.parametrize("form", ["stored", "unpacked"])
def test_computed_flow_skips_repeats(weightless, form, request, monkeypatch, tmp_path):
    engine = flows.create(lambda frame, target: np.float32(target[..., 1:] / 255))
    monkeypatch.setattr(flow_settings, "prepare_engine", lambda *_: engine)
    monkeypatch.setattr(flow_settings, "chooses_own_flow", lambda _: form == "stored")
    options = FlowOptions(formats=("raw",))
    monkeypatch.setattr(flow_settings, "choose_options", lambda *_: options)
    source = request.getfixturevalue(form)
    levels, records = predict(with_vectors(weightless), source)
    motion = FRAMES[[1, 2, 1, 4, 5, 4, 4]][..., 1] / 255
    motion[[2, 5, 6]] *= 1 if form == "stored" else -1  # the last frames, as a sample has them
    assert np.abs(levels - 255 * expit(FRAMES[..., 0] / 255 + motion)).max() < 0.51
    assert records[0]["settings"]["engine"] == engine.fingerprint
    # Earlier versions did not look for repeats. Only the video that has one gets new maps.
    for name, record in zip(VIDEOS, records, strict=True):
        del record["made"]["scene"]
        (tmp_path / f"maps/lab_test/{name}/maps.json").write_text(json.dumps(record))
    blacken_maps(tmp_path)
    levels[VIDEOS["ant"]] = 0
    np.testing.assert_array_equal(predict(with_vectors(weightless), source)[0], levels)


def test_maps_are_kept_unless_one_is_missing_or_the_code_is_new(
    weightless, stored, tmp_path, monkeypatch
):
    def list_written(**options):
        scores.touch()
        levels, _ = predict(weightless, stored, **options)
        blacken_maps(tmp_path)
        assert scores.exists() != levels.any(), "the scores of a run go with any of its old maps"
        return [name for name, rows in VIDEOS.items() if levels[rows].any()]

    scores = tmp_path / record_files.SCORES
    (tmp_path / record_files.RUN).write_text("{}")
    assert list_written() == ["ant", "bee"]
    assert list_written() == []
    next(tmp_path.glob("maps/*/bee/*.png")).unlink()
    assert list_written() == ["bee"]
    assert list_written(anew=True) == ["ant", "bee"]
    monkeypatch.setattr(models, "code", lambda _: {"sha256": "1", "modules_sha256": "2"})
    assert list_written() == ["ant", "bee"]


def test_each_video_records_whether_the_training_has_seen_it(weightless, stored, monkeypatch):
    monkeypatch.setattr(
        seen_videos,
        "find_seen_videos",
        lambda *_: seen_videos.SeenVideos(["bee"], ["ant"], ["ant"]),
    )
    monkeypatch.setattr(seen_videos, "find_selection_videos", lambda *_: ["ant"])
    details = [record["made"] for record in predict(weightless, stored)[1]]
    flags = [(video.get("trained_on"), video.get("chosen_on")) for video in details]
    assert flags == [(None, True), (True, None)]
    assert [video.get("trained_on_recording") for video in details] == [True, None]
    assert [video.get("maybe_trained_on_recording") for video in details] == [True, None]


def test_a_code_of_a2s_stands_for_those_of_its_datasets_that_exist(tmp_path):
    source = make_source(tmp_path, dict.fromkeys(("ECSSD_test", "lab_test"), {"v": [1]}))
    assert manifest_maps.choose_datasets(source, ["ce"]) == ["ECSSD_test"]


def test_a_corrected_map_outlasts_a_missing_one(weightless, stored, tmp_path):
    predict(weightless, stored)
    corrected, missing, *_ = sorted(tmp_path.glob("maps/*/bee/*.png"))
    content = next(tmp_path.glob("maps/*/ant/*.png")).read_bytes()
    corrected.write_bytes(content)
    missing.unlink()
    (tmp_path / "maps/lab_test/notes.txt").write_text("mine")
    predict(weightless, stored)
    assert missing.exists() and corrected.read_bytes() == content
    predict(weightless, stored, anew=True)
    assert corrected.read_bytes() != content
    assert [file.read_bytes() for file in tmp_path.glob("maps/.set-aside/*/*/*")] == [content]
