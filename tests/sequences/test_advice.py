"""A printed command runs as printed, keeps what the user typed, and gets them further."""

import re
import shlex
from pathlib import Path

import cv2
import pytest

from sequences import files, footage
from sequences.model import LENGTH, NATIVE, Video
from sequences.shell import Result, refuse, succeed
from vsodpipe import VideoDataset
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.source import read_manifest, require_flow
from vsodpipe.store.reader import Store


@pytest.mark.slow
def test_a_selection_made_before_the_flow_reaches_the_training() -> None:
    files.add_dataset("datasets/A_train", 3)
    last = succeed("""manifest A_train --where "video != 'v1'" --name chosen""")
    for expected in ("flow", "manifest"):
        (command,) = last.list_next()
        assert command[0] == expected
        last = succeed(shlex.join(command))
    assert last.list_next() == [("train", "dbsnet", "--manifest", "manifests/chosen.json")]
    (split,) = read_manifest(Path("manifests/chosen.json")).manifest.datasets
    assert split.flow is not None
    assert [video.name for video in split.videos] == ["v0", "v2"]


@pytest.mark.slow
def test_a_better_seed_keeps_the_selection() -> None:
    files.add_dataset("datasets/A_train", 10)
    command = "manifest A_train --where 'frame > 1' --hold-out 0.3 --name mine --out lists"
    (better,) = succeed(f"{command} --seed 2").list_better_seeds()
    succeed(shlex.join(better))
    train, val = read_manifest(Path("lists/mine.json")).manifest.datasets
    assert (train.frames, val.frames) == (7 * (LENGTH - 2), 3 * (LENGTH - 2))


@pytest.mark.slow
def test_a_video_that_is_gone_can_be_removed_from_the_stores_of_a_group() -> None:
    files.add_dataset("datasets/A_train", 2)
    files.add_video("datasets/A_val", "other", Video(5))
    succeed("pack a --size 16")
    files.remove_video("datasets/A_train", "v1")
    assert "--remove v7: a has no such video" in refuse("pack a --remove v1 --remove v7").error
    stores = succeed("pack a --remove v1").value
    assert [store["removed"] for store in stores.values()] == [["v1"], []]
    assert not Path("datasets/.set-aside").exists()


@pytest.mark.slow
@pytest.mark.parametrize("file", ["lists/a.json", "lists/part.json"])
def test_the_advice_for_flow_writes_the_manifest_that_lacks_it(file: str) -> None:
    files.add_dataset("datasets/A_train", 2)
    succeed("manifest --out lists")
    succeed("manifest A_train --sample 1 --name part --out lists")
    succeed("manifest A_train --video v0 --name latest")
    export = f"export {file} --layout dpa --out exported"
    for command in refuse(export).list_remedies():
        succeed(shlex.join(command))
    succeed(export)
    (split,) = read_manifest(Path(file)).manifest.datasets
    assert split.flow is not None and len(split.videos) == (1 if "part" in file else 2)


def test_still_images_beside_videos_get_advice_that_works() -> None:
    files.add_dataset("datasets/A_train", 1)
    for kind, render in (("RGB", footage.render_image), ("GT", footage.render_mask)):
        files.save_image(Path(f"datasets/DUTS_train/{kind}/photo.png"), render(Video(3), 0))
    succeed("flow A_train --engine dis")
    (command,) = succeed("manifest A_train DUTS_train --name mix").list_next()
    assert command[:2] == ("train", "dbsnet")
    with pytest.raises(DataError, match="--tail zero") as raised:
        require_flow(read_manifest(Path("manifests/mix.json")).split("DUTS_train"), "datasets")
    for remedy in Result(None, f"error: {raised.value}").list_remedies():
        succeed(shlex.join(remedy))
    assert VideoDataset("DUTS_train")[0]["flow"].min() > 0.99


def test_frames_of_another_size_name_the_command_of_the_selection() -> None:
    files.add_dataset("datasets/A_train", 2)
    succeed("manifest A_train --video v0 --name part")
    samples = VideoDataset("manifests/part.json", keys=("img",))
    for file in Path("datasets/A_train/v0").glob("*/*.png"):
        cv2.imwrite(str(file), cv2.imread(str(file))[:-2])
    with pytest.raises(DataError, match="run: vsodpipe update") as error:
        samples[0]
    succeed(str(error.value).partition("run: vsodpipe ")[2])
    samples = VideoDataset("manifests/part.json", keys=("img",))
    assert len(samples) == LENGTH and samples[0]["img"].shape[-2] == NATIVE[0] - 2


@pytest.mark.slow
def test_pack_proposes_no_manifest_that_is_older_than_the_dataset() -> None:
    files.add_dataset("datasets/A_train", 2)
    for change in (
        lambda: None,
        lambda: files.add_video("datasets/A_train", "new", Video(5)),
    ):
        succeed("manifest")
        change()
        succeed("flow A_train --engine dis")
        assert succeed("pack A_train --size 16").list_next()[0][-1] == "A_train"
    succeed("manifest")
    assert succeed("pack A_train --force").list_next()[0][-1] == "manifests/a.json"


@pytest.mark.slow
@pytest.mark.parametrize("formats", ["--format vectors", "--format jpg --format vectors"])
def test_stores_of_vectors_are_joined_for_the_training(formats: str) -> None:
    files.add_dataset("datasets/A_train", 3)
    files.add_video("datasets/B_train", "other", Video(50))
    succeed(f"flow A_train --engine dis {formats}")
    succeed("flow B_train --engine dis --format vectors")
    last = succeed("manifest A_train B_train --name both --weight B_train=3")
    for expected in ("pack", "manifest"):
        (command,) = last.list_next()
        assert command[0] == expected
        last = succeed(shlex.join(command))
    ((program, *_, file),) = last.list_next()
    assert program == "train"
    splits = read_manifest(Path(file)).manifest.datasets
    assert [(split.frames, split.weight) for split in splits] == [(3 * LENGTH, None), (LENGTH, 3)]
    assert all(split.flow for split in splits)


def test_a_missing_manifest_names_the_command_that_writes_it() -> None:
    files.add_dataset("datasets/A_train", 1)
    (remedy,) = refuse("stats lists/a.json").list_remedies()
    succeed(shlex.join(remedy))
    assert succeed("stats lists/a.json").value["frames"] == LENGTH


@pytest.mark.slow
@pytest.mark.parametrize(
    "name, store", [("A_train", None), ("part", "--format zarr"), ("A_train", "--format hdf5")]
)
def test_the_advice_for_vectors_gives_vectors(name: str, store: str | None) -> None:
    files.add_dataset("datasets/A_train", 2)
    succeed("flow A_train --engine dis --preset fast")
    succeed("manifest A_train --sample 1 --name part")
    if store is not None:
        succeed(f"pack A_train --size 16x32 {store}")
    with pytest.raises(UsageError) as refusal:
        VideoDataset(name, flow="vectors")
    for command in re.findall(r"vsodpipe ([^&]+)", str(refusal.value)):
        succeed(command)
    size = (384, 384) if store is None else (16, 32)
    assert VideoDataset(name, flow="vectors")[0]["flow"].shape == (2, *size)
    assert files.read_preset("datasets/A_train") == "fast"


def test_a_list_of_videos_may_have_a_title() -> None:
    for number, name in enumerate("ab"):
        files.add_clip(name, Video(number))
    Path("list.csv").write_text(
        "Recordings of May,\npath,label\nclips/a.avi,cat\nclips/b.avi,dog\n"
    )
    succeed("pack list.csv --size 16 --out s.zarr")
    assert Store("s.zarr").videos == ["a", "b"]
