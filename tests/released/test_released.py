"""What version 0.1.0 stored can be used as before.

`0.1.0.zip` was written by that version: frames, flow, manifest, stores, a finished run and an
interrupted one, maps, scores.
"""

import hashlib
import json
import pickle
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import vsodpipe as vp
from vsodpipe import models
from vsodpipe.io import images
from vsodpipe.train import epoch_loop

ARCHIVE = Path(__file__).with_name("0.1.0.zip")
Run = Callable[..., tuple[int, str, str]]


@pytest.fixture
def old(tmp_path: Path, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The stored files in the working folder; return what that version read from them."""
    monkeypatch.setattr(models, "_registered", {})
    with zipfile.ZipFile(ARCHIVE) as archive:
        archive.extractall(tmp_path)
    return dict(json.loads((tmp_path / "expected.json").read_text()))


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


def test_the_path_in_pickled_flow_tensors_still_loads() -> None:
    assert pickle.loads(b"cvsodpipe.stream.tensor_types\nFlow\n.") is vp.Flow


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
