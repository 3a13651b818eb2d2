"""What version 0.1.0 stored can be used as before, and its commands, names and routes exist.

`0.1.0.zip` was written by that version: frames, flow, manifest, stores, a finished run and an
interrupted one, maps, scores. The commands, Python names and HTTP routes are those of the later
`stores.zip` (`surface.json`).
"""

import hashlib
import importlib
import inspect
import json
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import typer

import vsodpipe as vp
from vsodpipe import models
from vsodpipe.__main__ import app
from vsodpipe.io import images
from vsodpipe.train import epoch_loop

ARCHIVE = Path(__file__).with_name("0.1.0.zip")
Run = Callable[..., tuple[int, str, str]]


DOCUMENTED = {
    "manifest.schema": (
        "Frame Video Split Manifest Source full_path require_flow read_manifest resolve_root "
        "valid dump schema"
    ),
    "manifest.build": "build_manifests write_manifest group_in relative_root split_of",
    "stream.loader": "StreamState Clips fed needs_flow loader",
    "store.reader": "Store",
    "runtime.devices": "convolution_precision",
    "datasets.catalogue": (
        "FrameFiles VideoFiles Dataset VideoLayout data_root cards_root present find is_bare "
        "layout_of video_names is_of_pictures pictures_of read_video"
    ),
    "io.images": (
        "natural_key read_image jpeg_size decode_image read_map decode_map image_size "
        "encode_jpeg encode_png opened check_pixels"
    ),
    "io.video": "ignore frames times length size rate",
    "score.evaluate": "EvalOptions evaluate",
    "score.metrics.frame": "FrameScores frame_scores",
    "score.metrics.grey_levels": (
        "LevelCounts check_pair count_levels mae s_measure Thresholded thresholds adaptive "
        "f_values f_curve adaptive_f precision_curve recall_curve e_values e_curve adaptive_e"
    ),
    "score.metrics.boundary": "Statistics binarise region_similarity boundary_f davis_statistics",
    "score.metrics.weighted_f": "weighted_f",
    "score.metrics.flow_error": "end_point_error",
    "score.protocols": "Metric Protocol get of frames_rule metric class_of",
    "flows": (
        "MemoryPlan silent Engine names options create check_clip pairwise checked padded cropped"
    ),
    "flows.colour": "flow_to_picture turned longest_motion",
    "flows.files": "read_flo write_flo read_kitti write_kitti to_steps",
    "models": "Model names load register is_own code create create_model stages published_keys",
    "models.recipe": (
        "is_size Data Augment ParameterGroup Optim Validate Maps Stage debug "
        "without_backbone_weights stage_from_dict"
    ),
    "models.checkpoint": (
        "Checkpoint save end locate load read load_into build LoadReport load_published "
        "save_published plain_state examine_published published_names what"
    ),
    "predict.crf": (
        "Parameters find refine restored mask soft_energy otsu_labels label_energy marginal Kernel"
    ),
    "io.contact_sheet": "contact_sheet write shortened",
    "errors": (
        "VsodpipeError UsageError DataError WeightsError Interrupted unwritable unknown "
        "similar check_whole check_path names_of few counted"
    ),
}
"""Module of the documented Python interface -> its functions and classes."""


@pytest.fixture
def old(tmp_path: Path, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The stored files in the working folder; return what that version read from them."""
    monkeypatch.setattr(models, "_registered", {})
    with zipfile.ZipFile(ARCHIVE) as archive:
        archive.extractall(tmp_path)
    return dict(json.loads((tmp_path / "expected.json").read_text()))


@pytest.fixture(scope="module")
def surface() -> dict[str, Any]:
    """That of the latest release, which includes those before it."""
    with zipfile.ZipFile(ARCHIVE.with_name("stores.zip")) as archive:
        return dict(json.loads(archive.read("surface.json")))


def digests(data: vp.VideoDataset) -> list[dict[str, str]]:
    """Return the first and the last sample, arrays as hashes."""

    def digest(value: Any) -> str:
        if not hasattr(value, "numpy"):
            return str(value)
        return hashlib.sha256(np.ascontiguousarray(value.numpy()).tobytes()).hexdigest()[:16]

    samples = (data[0], data[len(data) - 1])
    new_keys = ("flow_valid", "flow_backward_valid")  # which earlier releases lacked
    return [
        {key: digest(sample[key]) for key in sample if key not in new_keys} for sample in samples
    ]


@pytest.mark.slow
def test_samples_are_the_same(old: dict[str, Any]) -> None:
    for store, samples in old["samples"].items():
        assert digests(vp.VideoDataset(store)) == samples, store
    assert digests(vp.VideoDataset("manifests/old.json", "train")) == old["manifest"]


@pytest.mark.slow
def test_maps_and_scores_are_the_same(old: dict[str, Any], vsodpipe: Run) -> None:
    manifest = ("--manifest", "manifests/old.json")
    code, out, err = vsodpipe("eval", "runs/old/maps", *manifest, "--json")
    assert code == 0, err
    total, before = (
        next(iter(scores["methods"].values()))["datasets"]["OLD_test"]["total"]
        for scores in (json.loads(out), old["scores"])
    )
    numbers = {key: value for key, value in before.items() if isinstance(value, float)}
    assert {key: total[key] for key in numbers} == pytest.approx(numbers, abs=1e-6)
    run = ("test", "my_network.py", "--checkpoint", "runs/old", "--out", "again")
    code, _, err = vsodpipe(*run, *manifest, "--device", "cpu")
    assert code == 0, err
    files = sorted(path.relative_to("again") for path in Path("again").rglob("*.png"))
    assert len(files) == 16
    for file in files:
        maps = [images.read_map(Path(folder, file)) for folder in ("again", "runs/old/maps")]
        assert np.abs(np.subtract(*maps, dtype=int)).max() <= 1


def test_an_interrupted_training_continues(
    old: dict[str, Any], vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    events = Path("runs/half/events.jsonl")
    real, steps, before = epoch_loop.train_step, [], events.read_text().count('"loss"')

    def step(*arguments: Any) -> Any:
        if len(steps) == 3:
            raise KeyboardInterrupt
        steps.append(1)
        return real(*arguments)

    monkeypatch.setattr(epoch_loop, "train_step", step)
    call = ("train", "my_network.py", "--resume", "runs/half", "--manifest", "manifests/old.json")
    code, _, err = vsodpipe(*call, "--device", "cpu")
    assert code == 130, err
    assert events.read_text().count('"loss"') >= before > 0


def test_commands_and_options_exist(surface: dict[str, Any]) -> None:
    commands = typer.main.get_command(app).commands  # type: ignore[attr-defined]
    for name, options in surface["commands"].items():
        flags = {flag for parameter in commands[name].params for flag in parameter.opts}
        flags |= {flag for parameter in commands[name].params for flag in parameter.secondary_opts}
        before = {flag for option in options.values() for flag in option["opts"]}
        assert before <= flags, f"{name}: {before - flags}"


def test_names_and_arguments_exist(surface: dict[str, Any]) -> None:
    for name, about in surface["python"].items():
        module, _, attribute = f"vsodpipe.{name}".rpartition(".")
        value = getattr(importlib.import_module(module), attribute)
        for member, parameters in {"": about["parameters"], **about["members"]}.items():
            if not isinstance(parameters, list):
                continue
            target = getattr(value, member) if member else value
            arguments = inspect.signature(target).parameters
            if any(each.kind is each.VAR_KEYWORD for each in arguments.values()):
                continue
            missing = {row[0] for row in parameters if "VAR" not in row[1]} - set(arguments)
            assert not missing, f"{name}.{member}: {missing}"
    assert {name.partition(",")[0] for name in surface["networks"]} <= set(models.names())


@pytest.mark.slow
def test_routes_and_their_arguments_exist(surface: dict[str, Any], tmp_path: Path) -> None:
    pytest.importorskip("starlette.testclient", reason="no extra serve here")
    from helpers.routed import connect, settings_of

    document = connect(settings_of(tmp_path)).get("/openapi.json").json()
    for name, rows in surface["http"].items():
        if name.startswith("/"):
            assert set(rows) <= set(document["paths"][name]), name
        else:
            assert set(rows) <= set(document["components"]["schemas"][name]["properties"]), name


@pytest.mark.parametrize("name", DOCUMENTED)
def test_documented_functions_exist(name: str) -> None:
    module = importlib.import_module(f"vsodpipe.{name}")
    assert [word for word in DOCUMENTED[name].split() if not hasattr(module, word)] == []
