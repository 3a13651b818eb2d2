"""The videos that `manifest --name` samples and holds out, and the command that it records."""

import hashlib
from pathlib import Path

import numpy as np
import pytest

from helpers.moving_discs import save_image
from vsodpipe import commands
from vsodpipe.errors import UsageError
from vsodpipe.manifest.source import read_manifest

VIDEOS = "abcdef"


@pytest.fixture(autouse=True)
def lab(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    rng = np.random.default_rng(0)
    for video in "lab_test/z", *(f"lab_train/{name}" for name in VIDEOS):
        save_image(Path(f"datasets/{video}/RGB/0.png"), rng.integers(0, 256, (16, 24, 3), np.uint8))


def build(*inputs, name="part", **options):
    commands.manifest(list(inputs), name=name, **options)
    return read_manifest(f"manifests/{name}.json").manifest


def list_last_videos(manifest):
    return [video.name for video in manifest.datasets[-1].videos]


def rank_videos(prefix):
    """Users' selections stay the same only as long as this hash does."""
    return sorted(VIDEOS, key=lambda video: hashlib.sha256(f"{prefix}/{video}".encode()).digest())


@pytest.mark.parametrize("seed", [None, 5])
def test_a_sample_of_a_sample_has_the_lowest_hashes_and_both_commands(seed):
    ranked = rank_videos(f"{seed or 0}/lab_train")
    first = build("lab_train", sample=4, seed=seed)
    second = build("manifests/part.json", sample=2, seed=seed)
    assert list(map(list_last_videos, (first, second))) == [sorted(ranked[:4]), sorted(ranked[:2])]
    assert [selection.of_frames for selection in second.datasets[0].selections] == [6, 4]
    assert second.made_by.startswith(f"{first.made_by} && ")
    assert "&&" not in build("manifests/part.json", name="other", sample=1).made_by


def test_a_hold_out_keeps_its_sides_until_its_settings_change():
    lowest, *others = rank_videos(0)
    for options, expected in [
        ({"hold_out": 0.001, "video": others}, others[0]),
        ({"hold_out": 0.001}, others[0]),
        ({"hold_out": 0.002}, lowest),
        ({"hold_out": 0.002, "seed": 5}, rank_videos(5)[0]),
    ]:
        assert list_last_videos(build("lab_train", **options)) == [expected]


def test_only_all_frames_of_a_group_may_take_its_name():
    whole = build("lab_test", "lab_train", name="lab")
    assert [split.split for split in whole.datasets] == ["train", "test"] and not whole.made_by
    for options in {"sample": 2}, {"weight": ["lab_train=2"]}:
        build("lab_train", **options)
        with pytest.raises(UsageError, match="has complete datasets"):
            build("lab_test", "manifests/part.json", name="lab")
