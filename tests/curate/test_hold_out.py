"""--hold-out, stores in manifests, and what follows for training and evaluation."""

import json
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from helpers import write_video
from vsodpipe import VideoDataset
from vsodpipe.curate import hold_out
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.extent import Extent
from vsodpipe.manifest.source import read_manifest
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import run_folder

NETWORK = """
from torch import nn

class Held(nn.Module):
    def __init__(self):
        super().__init__()
        self.head = nn.Conv2d(3, 1, 1)

    def forward(self, img, flow):
        return self.head(img + flow)
"""
SHORT = ("--set", "epochs=1", "--set", "batch=1", "--set", "data.size=[16,16]")


def choose_videos(names, seed=0, dataset="lab", groups=(), earlier=None):
    settings = hold_out.HoldOut(0.2, seed, {dataset: hold_out.Sides(earlier or {})})
    has_masks = {name: not name.startswith("bare") for name in names}
    extents = {name: Extent(name) for name in names}
    return hold_out.choose_videos(
        dataset, has_masks, settings, groups, Reporter(quiet=True), extents=extents
    )


def test_a_video_stays_on_its_side_when_others_are_added():
    names = [f"v{number}" for number in range(1000)]
    held_out = choose_videos(names)
    assert 160 < len(held_out) < 240
    assert choose_videos(names[:100]) == held_out & set(names[:100])
    assert choose_videos(names, seed=1) != held_out


@pytest.mark.parametrize("seed", range(8))
def test_each_side_gets_a_video_with_masks_and_keeps_it(seed):
    (held_out,) = choose_videos(["a", "b", "bare"], seed) - {"bare"}
    earlier = {name: name == held_out for name in "ab"}
    assert choose_videos([*"abcdefghijkl"], seed, earlier=earlier) & {"a", "b"} == {held_out}


@pytest.mark.parametrize(
    ("dataset", "pattern"),
    [("lab", "v{}_shot{}"), ("lab", "v{}-Scene-00{}"), ("YouTube-Objects_test", "cat_000{}_{}")],
)
def test_shots_and_groups_stay_together(dataset, pattern):
    videos = [{pattern.format(video, shot) for shot in range(3)} for video in range(9)]
    for seed in range(5):
        group = [min(videos[0]), min(videos[1])]
        held_out = choose_videos(set().union(*videos), seed, dataset, [group])
        for shots in (videos[0] | videos[1], *videos):
            assert shots <= held_out or shots.isdisjoint(held_out)


def test_one_video_cannot_be_split():
    with pytest.raises(DataError, match="at least two different videos with masks"):
        choose_videos(["a", "bare"])


@pytest.fixture
def succeed(vsodpipe):
    """Run a command that has to work, and return what it says."""

    def run(*words):
        code, out, err = vsodpipe(*words)
        assert code == 0, err
        assert "vsodpipe-store" not in out + err
        return out + err

    return run


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    file = tmp_path_factory.mktemp("network") / "held.py"
    file.write_text(NETWORK)
    return file


@pytest.mark.slow
def test_a_held_out_store_is_trained_beside_a_folder(succeed, with_flow, network):
    succeed("pack", "TINY_train", "--size", "32")
    shutil.rmtree(with_flow / "TINY_train")
    (with_flow / "TINY_train.zarr").rename(with_flow / "clips.zarr")
    succeed("manifest", "clips", "TINY_test", "--hold-out", "0.5", "--name", "mix")
    assert [path.name for path in Path("manifests").glob("*.txt")] == ["mix.tiny_test.txt"]
    assert "vsodpipe-store" not in Path("manifests/mix.json").read_text()
    train, val, _ = read_manifest("manifests/mix.json").manifest.datasets
    assert len(VideoDataset("mix", split="val")) == val.frames
    said = succeed("train", network, "--manifest", "mix", *SHORT, "--run", "run")
    (best,) = Path("run/checkpoints").glob("*-best.pt")
    assert f"{best.name} is chosen on clips_val" in said
    assert f"best weights, which test and predict load: {best}\n" in said
    events = [json.loads(row) for row in Path("run/events.jsonl").read_text().splitlines()]
    assert sum("loss" in event for event in events) == train.frames
    said = succeed("test", network, "--checkpoint", "run", "--manifest", "mix")
    assert "warning:" not in said
    succeed("eval", "run/maps", "--manifest", "mix", "--workers", "1")
    scores = json.loads(Path("run/scores.json").read_text())["methods"]["run"]["datasets"]
    assert scores["clips_val"]["notes"] == [
        "checkpoint chosen on this video, so optimistic",
        "at the store's 32x32 px",
    ]
    assert set(scores["clips_val"]["record"]["inputs"]) == {"maps", "masks"}
    assert "notes" not in scores["TINY_test"]
    grown = read_manifest("manifests/mix.json")
    other_val = val.model_copy(update={"videos": train.videos})
    manifest = grown.manifest.model_copy(update={"datasets": (train, other_val)})
    grown = replace(grown, manifest=manifest, is_built=True)
    assert run_folder.read_saved_stages(Path("run"), "Held", grown), "a finished run is kept"
    Path("run/checkpoints/train.pt").unlink()
    with pytest.raises(run_folder.OtherDataError):
        run_folder.read_saved_stages(Path("run"), "Held", grown)
    last = ("--checkpoint", "run/checkpoints/last.pt", "--out", "last")
    assert "was chosen" not in succeed("test", network, *last, "--manifest", "mix")


@pytest.mark.slow
def test_a_run_is_kept_when_only_the_test_data_grows(succeed, with_flow, network):
    command = ("run", "tiny", "--network", network, "--no-objects", *SHORT)
    succeed(*command)
    weights = Path("runs/tiny/Held/checkpoints/last.pt").stat().st_mtime_ns
    write_video(with_flow / "TINY_test" / "egg", 4, 3)
    succeed(*command)
    assert Path("runs/tiny/Held/checkpoints/last.pt").stat().st_mtime_ns == weights
    assert Path("runs/tiny/Held/maps/TINY_test/egg").is_dir()


def test_the_manifest_of_one_split_keeps_the_others(succeed, with_flow):
    succeed("manifest")
    whole = Path("manifests/tiny.json").read_bytes()
    succeed("manifest", "TINY_test")
    assert Path("manifests/tiny.json").read_bytes() == whole
    shutil.rmtree(with_flow / "TINY_train")
    assert "no longer contains TINY_train" in succeed("manifest", "TINY_test")


@pytest.mark.slow
def test_copies_for_speed_and_foreign_files_are_no_datasets(succeed, with_flow):
    succeed("pack", "TINY_train", "--size", "16", "--out", "datasets/small.zarr")
    shutil.copytree(with_flow / "small.zarr", with_flow / "lab_train.16x16.zarr")
    (with_flow / "features.h5").write_bytes(b"something else")
    (with_flow / "unfinished.zarr").mkdir()
    assert list(json.loads(succeed("manifest", "--json", "--quiet"))) == ["tiny"]


@pytest.mark.parametrize("name", ["clips/cat.mp4", "clips/*.mp4", "clips"])
def test_video_files_lead_to_pack(vsodpipe, name):
    Path("clips").mkdir()
    Path("clips/cat.mp4").touch()
    with pytest.raises(UsageError, match=r"vsodpipe pack .* --engine \w+ --out datasets/\w+\.zarr"):
        VideoDataset(name)


def test_a_split_says_which_masks_each_side_has(vsodpipe):
    for seed, (video, masks) in enumerate({"ant": 3, "bee": 0, "cow": 2, "doe": 4}.items()):
        write_video(Path("datasets/lab_train", video), seed, 4)
        for mask in sorted(Path("datasets/lab_train", video).glob("GT/*"))[masks:]:
            mask.unlink()
    said = vsodpipe("manifest", "lab_train", "--hold-out", 'video == "ant" or video == "bee"')[2]
    assert ": ant, bee; train has 6 masks in 2 videos, val has 3 masks in 1 video" in said
