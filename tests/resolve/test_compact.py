"""Manifests that are too large to list the frames of their stores; here the limit is lowered."""

import json
import shlex
import shutil
from contextlib import chdir
from pathlib import Path

import numpy as np
import pytest

from helpers import write_video
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe import VideoDataset, commands
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import ranges, schema
from vsodpipe.manifest.source import read_outline
from vsodpipe.resolve import compact
from vsodpipe.resolve.names import open_source
from vsodpipe.stats import duplicates, leaks, measure

FILE = Path("manifests/mix.json")


@pytest.fixture(scope="module")
def packed(tmp_path_factory):
    """Two stores of three videos, each with a cut and some masks."""
    folder = tmp_path_factory.mktemp("stores")
    with chdir(folder):
        for seed, name in enumerate(("city/a", "city/b", "city/c", "wild/a", "wild/d", "wild/e")):
            write_file(f"{name}.mp4", [*render_shot(2 * seed, 8), *render_shot(2 * seed + 1, 8)])
            write_masks(f"masks/{name}", range(1, 16, 2))
        for name in ("city", "wild"):
            commands.pack(
                name, masks="masks", engine="dis", size=32, out=f"{name}.zarr", quiet=True
            )
    return folder


@pytest.fixture(autouse=True)
def stores(packed, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("city.zarr", "wild.zarr"):
        shutil.copytree(packed / name, name)


@pytest.fixture
def low_limit(monkeypatch):
    monkeypatch.setattr(schema, "MAX_BYTES", 6000)


def join(*names, **options):
    """Write the manifest, and return its JSON."""
    commands.manifest(list(names or ("city.zarr", "wild.zarr")), name="mix", quiet=True, **options)
    return json.loads(FILE.read_bytes())


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        {"weight": ["wild=2"]},
        {"video": ["a", "wild/e"]},
        {"sample": 2},
        {"hold_out": 0.3},
        {"where": "frame > 1 and frame != 5"},
        pytest.param({"where": "motion > p30", "hold_out": 0.3}, marks=pytest.mark.slow),
    ],
)
def test_both_versions_are_read_alike(monkeypatch, options):
    assert join(**options)["version"] == 1
    listed = open_source(FILE)
    text = FILE.read_bytes()
    monkeypatch.setattr(schema, "MAX_BYTES", len(text))
    join(**options)
    assert FILE.read_bytes() == text
    FILE.unlink()
    monkeypatch.setattr(schema, "MAX_BYTES", len(text) - 1)
    assert join(**options)["version"] == 2 and b'"frames"' not in FILE.read_bytes()
    assert open_source(FILE) == listed and schema.dump(open_source(FILE).manifest) == text
    counts = [split.frames for split in read_outline(FILE).datasets]
    assert counts == [split.frames for split in listed.manifest.datasets]


@pytest.mark.slow
def test_a_selection_of_a_selection_has_the_frames_of_the_store(low_limit):
    join(where="frame > 1")
    video = join(FILE, where="frame != 5")["datasets"][0]["videos"][0]
    assert video.pop("fingerprint") and video.pop("row") == 0
    assert video == {"name": "a", "ranges": "2-4 6-15", "cuts": "3 5", "ends": ["00015"]}
    part, whole = (VideoDataset(name, keys=["img"]) for name in (FILE, "city.zarr"))
    assert len(part) == 6 * 13 and part[3]["img"].equal(whole[6]["img"])


def test_files_and_edited_videos_stay_listed(monkeypatch):
    write_video(Path("datasets/own/v"), 0, 2)
    values = join("own", "city.zarr")
    del values["datasets"][1]["videos"][1]["frames"][1]["gt"]
    FILE.write_text(json.dumps(values))
    edited = open_source(FILE)
    monkeypatch.setattr(schema, "MAX_BYTES", 6000)
    FILE.write_bytes(compact.encode_manifest(edited.manifest, FILE.parent))
    assert FILE.read_text().count('"ranges"') == 2 and open_source(FILE) == edited


@pytest.mark.slow
def test_a_changed_store_is_noticed(low_limit, vsodpipe):
    assert join(hold_out=0.3)["version"] == 2
    commands.pack("wild.zarr", remove=["e"], quiet=True)
    with pytest.raises(DataError, match="wild.zarr: has changed since .* update") as error:
        VideoDataset(FILE, split="train")
    assert vsodpipe(*shlex.split(str(error.value).partition("run: vsodpipe")[2]))[0] == 0
    assert sum(split.frames for split in open_source(FILE).manifest.datasets) == 5 * 16


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"name": "z"}, "no store has its video z"),
        ({"ranges": "0-999999999"}, "city/a: expected ascending positions from 0 to 15"),
        ({"ranges": "0-9 9"}, "expected ascending"),
        ({"ranges": "9-3"}, "expected ascending"),
        ({"ranges": ""}, "not a valid manifest.*ranges"),
        ({"ranges": "-1"}, "not a valid manifest.*ranges"),
        ({"cuts": "0"}, "positions from 1 to 15"),
    ],
)
def test_invalid_references(low_limit, change, words):
    values = join()
    values["datasets"][0]["videos"][0] |= change
    FILE.write_text(json.dumps(values))
    with pytest.raises(DataError, match=words):
        open_source(FILE)


def test_positions_are_read_as_written():
    for is_kept in np.random.default_rng(0).random((200, 6)) < 0.5:
        positions = np.flatnonzero(is_kept).tolist()
        assert ranges.parse_positions(ranges.format_positions(positions), 6) == positions


@pytest.mark.parametrize("name", ["town", "city.2"])
def test_namesakes_are_joined_once_one_is_renamed(name):
    shutil.copytree("city.zarr", "more/city.zarr")
    with pytest.raises(UsageError, match="or rename a store"):
        join("city.zarr", "more/city.zarr")
    Path("more/city.zarr").rename(f"more/{name}.zarr")
    splits = join(f"more/{name}.zarr", "city.zarr", weight=[f"{name}=3"])["datasets"]
    assert [(s["dataset"], s.get("weight")) for s in splits] == [(name, 3), ("city", None)]
    assert VideoDataset(FILE)[0]["video"] == f"{name}/a"


@pytest.mark.slow
def test_a_large_split_reads_no_frame_and_keeps_copies_together(packed, monkeypatch, capsys):
    shutil.copy(packed / "city/a.mp4", "twin.mp4")
    commands.pack(packed / "city/a.mp4", "twin.mp4", out="city.zarr", quiet=True)
    monkeypatch.setattr(leaks, "MAX_COMPARED_FRAMES", 10)
    monkeypatch.delattr(measure, "make_thumbnails")
    for seed in range(4):
        for split in join("city.zarr", hold_out=0.5, seed=seed)["datasets"]:
            assert len({"a", "twin"} & {video["name"] for video in split["videos"]}) != 1
    assert "too many to search" in capsys.readouterr().err


def test_a_selection_by_motion_compares_no_videos(monkeypatch):
    expected = join("city.zarr", where="motion > p50 and (duplicate or not duplicate)")
    monkeypatch.delattr(duplicates, "find_overlaps")
    (split,) = join("city.zarr", where="motion > p50")["datasets"]
    assert split["videos"] == expected["datasets"][0]["videos"]
