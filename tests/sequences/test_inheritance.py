"""A store keeps what the user did not ask to change, and a part never replaces the whole."""

import json
import shlex
import shutil
from pathlib import Path

import pytest

from helpers import files_below
from sequences import files
from sequences.model import CUT_FRAME, LENGTH, NATIVE, Video
from sequences.shell import TRAIN, refuse, succeed
from vsodpipe.store.reader import Store

WHOLE = "datasets/A_train.zarr"


@pytest.mark.slow
def test_force_changes_only_what_is_given() -> None:
    files.add_clip("a", Video(1))
    succeed("pack clips --engine dis --preset fast --masks clip_masks --stride 2 --size 16x32")
    assert "--force" in refuse("pack ./clips --compression jpeg").error
    succeed("pack ./clips --compression jpeg --force")
    store = Store("datasets/clips.zarr")
    assert (store.metadata["compression"], store.stored) == ("jpeg", (16, 32))
    assert set(store.arrays) == {"img", "gt", "flow", "flow_picture"}
    assert store.frames(0) == ["00000", "00002", "00004", "00006"]
    assert store.metadata["flow"]["engine"]["preset"] == "fast"


def test_a_copy_of_a_store_keeps_its_size_vectors_and_cuts() -> None:
    files.add_clip("a", Video(1, has_cut=True))
    succeed("pack clips --engine dis --size native --out old.zarr")
    succeed("pack old.zarr --compression lossless --out new.zarr")
    old, new = Store("old.zarr"), Store("new.zarr")
    assert (new.stored, new.arrays, new.cuts(0)) == (NATIVE, old.arrays, [CUT_FRAME])
    assert (
        new.read_clip(0, range(LENGTH), "flow") == old.read_clip(0, range(LENGTH), "flow")
    ).all()


@pytest.mark.parametrize(
    "options, preset, frames, cuts",
    [("--engine dis", "medium", LENGTH, [CUT_FRAME]), ("--stride 2", "fast", 4, [2])],
)
def test_a_dataset_with_flow_files_keeps_flow_and_cuts(
    options: str, preset: str, frames: int, cuts: list[int]
) -> None:
    files.add_video("datasets/A_train", "a", Video(1, has_cut=True))
    succeed(f"flow A_train --engine dis --preset {preset}")
    succeed(f"pack A_train --size native {options}")
    store = Store(WHOLE)
    assert (len(store), store.cuts(0)) == (frames, cuts)
    assert store.metadata["flow"]["engine"]["preset"] == preset


@pytest.mark.slow
@pytest.mark.parametrize(
    "selection, rate", [("--sample 2", "--stride 2"), ("--where 'frame > 1'", "")]
)
def test_a_part_never_replaces_the_whole(selection: str, rate: str) -> None:
    files.add_dataset("datasets/A_train", 3)
    succeed(f"pack A_train --size native {rate}")
    fingerprint = Store(WHOLE).fingerprint
    succeed(f"manifest A_train {selection} --name part")
    assert Path(succeed("pack part --size native").value["path"]).name == "A_train.part.zarr"
    for force in ("", "--force"):
        assert "must not replace it" in refuse(f"pack part --out {WHOLE} {force}").error
    assert Store(WHOLE).fingerprint == fingerprint
    assert list(succeed("manifest").value) == ["a"]


@pytest.mark.slow
def test_no_copy_of_a_part_replaces_the_whole() -> None:
    files.add_dataset("datasets/A_train", 2)
    succeed("pack A_train --size 16")
    fingerprint = Store(WHOLE).fingerprint
    succeed("manifest A_train --where 'frame > 1' --name part")
    succeed("pack part --size 16 --out part.zarr")
    succeed("unpack part.zarr --out unpacked")
    for part in (
        "part.zarr",
        "unpacked/A_train",
        "A_train --data unpacked --engine dis",
        "datasets/A_train/v1 --engine dis",
    ):
        assert "must not replace it" in refuse(f"pack {part} --out {WHOLE} --force").error
    assert Store(WHOLE).fingerprint == fingerprint


def test_the_copy_of_a_strided_store_can_be_updated() -> None:
    files.add_dataset("datasets/A_train", 1)
    succeed("pack A_train --size 16 --stride 2")
    assert [succeed(f"pack {WHOLE} --out copy.zarr").value["kept"] for _ in "12"] == [False, True]


@pytest.mark.parametrize("name", ["A_test", files.FLAT])
def test_videos_that_share_a_folder_are_all_decoded(name: str) -> None:
    files.add_dataset(files.FLAT, 2)
    succeed(f"pack {name} --size 16 --stride 2 --out s.zarr")
    assert Store("s.zarr").videos == ["v0", "v1"]


@pytest.mark.slow
@pytest.mark.parametrize("folder", ["datasets/A_train", files.FLAT])
def test_force_finds_the_masks_of_videos_that_are_not_named(folder: str) -> None:
    files.add_dataset(folder, 2)
    files.add_video("more", "new", Video(5))
    succeed(f"pack {Path(folder).name} --size 16 --stride 2 --out s.zarr")
    succeed("pack more/new --stride 1 --force --out s.zarr")
    store = Store("s.zarr")
    assert store.videos == ["v0", "v1", "new"]
    assert store.has("gt").tolist() == [True] * 3 * LENGTH


@pytest.mark.slow
def test_a_store_gets_a_stride_by_the_advised_commands() -> None:
    files.add_dataset("datasets/A_train", 1)
    succeed("pack A_train --engine dis --preset fast --size 16x32 --compression jpeg")
    for command in refuse(f"pack {WHOLE} --stride 2 --out s.zarr").list_remedies():
        succeed(shlex.join(command))
    store = Store("s.zarr")
    assert (len(store), store.stored, store.metadata["compression"]) == (4, (16, 32), "jpeg")
    assert store.metadata["flow"]["engine"]["preset"] == "fast"
    assert store.arrays == Store(WHOLE).arrays


@pytest.mark.slow
def test_what_files_cannot_give_a_decoded_store_is_named_first() -> None:
    files.add_dataset("datasets/A_train", 1)
    succeed("pack A_train --engine dis --stride 2 --size 16")
    assert refuse("pack a").names("drops --stride 2, all its flow, its vectors")
    succeed("pack a --force")
    assert Store(WHOLE).arrays == ("img", "gt")


@pytest.mark.slow
def test_a_store_whose_masks_are_gone_gets_new_settings_in_a_copy() -> None:
    files.add_dataset("datasets/A_train", 1)
    succeed("pack A_train --size 16")
    shutil.rmtree("datasets/A_train/v0/GT")
    (remedy,) = refuse("pack A_train --compression jpeg --force").list_remedies()
    copy = Store(succeed(shlex.join(remedy)).value["path"])
    assert (copy.arrays, copy.metadata["compression"]) == (("img", "gt"), "jpeg")


@pytest.mark.slow
def test_a_dry_run_shows_the_plan_and_writes_nothing() -> None:
    files.add_dataset("datasets/A_train", 1)
    succeed("flow A_train --engine dis")
    succeed("pack A_train --size 16x32")
    files.add_video("datasets/A_train", "new", Video(5))
    command = "pack A_train --engine dis --compression lossless --force"
    before = files_below(Path("datasets"))
    plan = succeed(f"{command} --dry-run").value["plan"]
    assert files_below(Path("datasets")) == before
    assert plan["settings"]["size"] == {"value": [16, 32], "origin": "as the store"}
    assert plan["settings"]["compression"] == {"value": "lossless", "origin": "option"}
    assert plan["flow"] == "from the flow files; dis first computes those of 1 video"
    assert succeed(command).value["plan"] == plan


def test_the_plan_says_that_flow_images_are_only_rendered() -> None:
    files.add_dataset("datasets/A_train", 1)
    succeed("flow A_train --engine dis --format vectors")
    assert succeed("pack A_train --size 16 --flow both").names("has no flow images")
    assert Store(WHOLE).arrays == ("img", "gt", "flow")


def test_a_store_is_named_by_its_file() -> None:
    files.add_dataset("datasets/A_train", 1)
    succeed("pack A_train --size 16 --out datasets/cars.zarr")
    assert "A_train" in succeed("store cars").text
    Path("datasets/cars.zarr").rename("cars_val.zarr")
    succeed("manifest cars_val.zarr --name mine")
    (split,) = json.loads(Path("manifests/mine.json").read_text())["datasets"]
    assert (split["dataset"], split["split"]) == ("cars_val", "val")


@pytest.mark.slow
@pytest.mark.parametrize("source", ["auto", "store"])
def test_a_split_trains_on_the_store_of_its_dataset(source: str) -> None:
    files.add_dataset("datasets/A_train", 4)
    succeed("flow A_train --engine dis")
    succeed("pack A_train --size 32x32")
    succeed("manifest A_train --hold-out 0.3 --name split")
    train = f"{shlex.join(TRAIN)} --manifest split"
    said = succeed(f"{train} --set data.source={source} --run run").text
    assert f"streams from {Path(WHOLE)}" in said
    assert [path.name for path in Path("datasets").glob("*.zarr")] == ["A_train.zarr"]
    training, _ = json.loads(Path("manifests/split.json").read_text())["datasets"]
    assert len(training["videos"]) == 3
    assert "12 steps in " in said  # of two frames each

    files.add_video("datasets/A_train", training["videos"][0]["name"], Video(20))
    succeed("flow A_train --engine dis")
    succeed("manifest A_train --hold-out 0.3 --name split")
    if source == "auto":
        own_store = Path("datasets/A_train.split.32x32.zarr")
        assert f"streams from {own_store}" in succeed(f"{train} --run again").text
    else:
        assert " update " in refuse(f"{train} --set data.source=store --run again").error


@pytest.mark.slow
def test_an_engine_does_not_take_unpacked_flow_for_its_own() -> None:
    files.add_clip("a", Video(1))
    succeed("pack clips --engine dis --size native --out A.zarr")
    succeed("unpack A.zarr --out unpacked")
    packed = succeed("pack A --data unpacked --engine dis --size 16")
    assert "were unpacked from a store, so the flow of all videos is computed" in packed.text
