"""How a store differs from a dataset, and which of several stores is taken."""

import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from helpers import write_video
from helpers.stores import add_vectors, make_dataset
from vsodpipe import commands
from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes
from vsodpipe.io.images import encode_png
from vsodpipe.manifest.schema import Frame, Video
from vsodpipe.models.recipe import Data
from vsodpipe.resolve import source_files, stores
from vsodpipe.resolve.choice import choose_store, derive_requirements
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.differences import (
    InputHashes,
    Kind,
    StoreRequirements,
    compare_inputs,
    find_store_differences,
)
from vsodpipe.resolve.names import open_source
from vsodpipe.store.reader import Store

NAME = "TINY_train"


@pytest.fixture(scope="module")
def packed_once(flow_once, tmp_path_factory):
    """A data root with videos of two sizes and their depth, and three stores beside that root."""
    root = tmp_path_factory.mktemp("differences") / "datasets"
    for video, size in (("TINY_train/cube", (48, 64)), ("TINY_test/dice", (40, 56))):
        folder = shutil.copytree(flow_once / video, root / NAME / Path(video).name)
        for frame in (folder / "RGB").iterdir():
            write_bytes(folder / f"DEPTH/{frame.stem}.png", encode_png(np.zeros(size, np.uint8)))
    (root / NAME / "dice/GT/00000.png").unlink()
    for size in ("native", 16, 24):
        commands.pack(NAME, size=size, data=root, out=root.parent / f"{size}.zarr", quiet=True)
    return root


@pytest.fixture(scope="module")
def dataset(packed_once):
    return list_datasets(open_source(NAME, data=packed_once))[0]


@pytest.fixture(scope="module")
def store(packed_once):
    return Store(str(packed_once.parent / "native.zarr"))


def list_differences(store, split, is_part=False, **need):
    inputs = InputHashes({}, {})
    return find_store_differences(store, split, is_part, inputs, StoreRequirements(**need))


@pytest.mark.parametrize(
    ("need", "expected"),
    [
        ({"arrays": ["flow_picture"]}, []),
        ({"arrays": ["flow"]}, [(Kind.LACKS, ("flow",))]),
        ({"size": (40, 56)}, [(Kind.OTHER_SIZE, ("40x56",))]),
        ({"arrays": ["depth"]}, [(Kind.CONVERTED, ("depth",))]),  # stored in grey
        ({"arrays": ["depth"], "prefers_exact": True}, []),
    ],
)
def test_a_store_is_compared_with_the_requirements(store, dataset, need, expected):
    assert list_differences(store, dataset.split, **need) == expected


def test_copied_frames_do_not_make_lossy_flow_images_exact(tmp_path):
    write_video(tmp_path / "lab/cat", 1, 2)
    commands.flow("lab", engine="dis", format="png", data=tmp_path, quiet=True)
    commands.pack("lab", size="native", compression="jpeg", data=tmp_path, quiet=True)
    split = list_datasets(open_source("lab", data=tmp_path))[0].split
    store = Store(str(tmp_path / "lab.zarr"))
    assert list_differences(store, split) == []
    assert list_differences(store, split, arrays=["flow_picture"]) == [(Kind.LOSSY, ("jpeg",))]


def test_a_store_is_compared_with_the_dataset(store, dataset):
    def compare(is_part=False, features=False, **fields):
        split = dataset.split.model_copy(update=fields)
        return list_differences(store, split, is_part, features=features)

    cube, dice = dataset.videos
    assert compare(videos=(cube,)) == [(Kind.MORE_FRAMES, ("dice",))]
    assert compare(videos=(cube,), is_part=True) == []
    assert compare(videos=(dice,), is_part=True, features=True) == [], "5 of 9 frames"
    assert compare(videos=(cube,), is_part=True, features=True) == [(Kind.MORE_FRAMES, ("dice",))]
    assert compare(videos=(cube, dice.model_copy(update={"cuts": (2,)}))) == [(Kind.FEWER_CUTS, ())]
    first, second, *rest = dice.frames
    moved = replace(first, gt=second.gt), replace(second, gt=None)
    relabelled = dice.model_copy(update={"frames": (*moved, *rest)})
    assert compare(videos=(cube, relabelled)) == [(Kind.OTHER_MASKS, ())], "as many masks as before"
    assert compare(dataset="other") == [(Kind.FEWER_FRAMES, ())]
    assert compare(flow={**dataset.split.flow, "fingerprint": "0"}) == [(Kind.OTHER_FLOW, ())]


def test_stored_vectors_replace_only_flow_images_that_show_them(with_flow):
    add_vectors(with_flow)
    commands.pack(NAME, size=16, flow="vectors", data=with_flow, quiet=True)
    store = Store(str(with_flow / f"{NAME}.zarr"))
    (dataset,) = list_datasets(open_source(NAME, data=with_flow))

    def has_other_flow(**settings):
        split = dataset.split.model_copy(update={"flow": dataset.split.flow | settings})
        return (Kind.OTHER_FLOW, ()) in list_differences(store, split)

    assert not has_other_flow()
    assert has_other_flow(gap=2)
    assert has_other_flow(colour="video")


def test_the_files_of_a_later_video_are_compared_without_the_first(store, dataset):
    part = dataset.select_videos(dataset.videos[1:])
    files = source_files.list_files(part)
    packed, current = source_files.fingerprint_files(store, files, part.split, part.root)
    assert packed == current and {key.partition("/")[0] for key in current} == {"dice"}


def test_changed_inputs_are_grouped_by_how_serious_they_are():
    packed = {"a/img": "1", "a/gt": "2", "b/img": "3", "b/depth": "4", "c/img": "5"}
    current = {"a/img": "1", "b/img": "6", "c/img": "5", "c/gt": "7", "c/edge": "8"}
    differences = compare_inputs(InputHashes(packed, current))
    assert [(kind, sorted(names)) for kind, names in differences] == [
        (Kind.CHANGED_FILES, ["a/gt", "b/img", "c/gt"]),
        (Kind.OTHER_FILES, ["b/depth", "c/edge"]),
    ]


@pytest.fixture
def root(packed_once, tmp_path):
    return shutil.copytree(packed_once, tmp_path / "datasets")


@pytest.fixture
def place(packed_once, root):
    """Give a packed store a name in the data root."""
    return lambda file, name: (root / name).symlink_to(packed_once.parent / file)


def test_the_choice_among_several_stores(root, place):
    def open_target(url):  # so the twin need not be HDF5, which takes a process to open
        return Store(str(Path(url).resolve()))

    def choose(**need):
        choice = choose_store(dataset, StoreRequirements(**need), open_target)
        return Path(choice.store.url).name if choice.store else [c.kinds for c in choice.refused]

    (dataset,) = list_datasets(open_source(NAME, data=root))
    place("native.zarr", f"{NAME}.exact.zarr")
    assert choose(accepts=frozenset(), prefers_exact=True) == "native.zarr"
    assert choose(accepts=frozenset()) == [], "only a training takes the store of a stage"
    place("16.zarr", f"{NAME}.zarr")
    insisting = {"is_required": True, "accepts": frozenset({Kind.RESIZED, Kind.OTHER_SIZE})}
    assert choose(size=(32, 32), **insisting) == "16.zarr"
    place("24.zarr", f"{NAME}.h5")
    assert choose(size=(32, 32), **insisting) == [{Kind.TWIN}]
    assert choose(size=(24, 24)) == "24.zarr"


def test_the_store_of_a_stage_explains_its_refusal_if_the_user_names_it(packed_once, tmp_path):
    url = shutil.copytree(packed_once.parent / "16.zarr", tmp_path / f"{NAME}.16x16.zarr")
    choice = choose_store(Dataset.from_store(Store(str(url))), StoreRequirements(["flow"]))
    assert choice.store is None
    assert (Path(choice.refused[0].url).name, choice.refused[0].kinds) == (url.name, {Kind.LACKS})


def test_remote_stores_are_looked_for_only_if_the_files_will_not_do():
    def refuse(url):
        urls.append(url)
        raise DataError("no such store")

    urls = []
    video = Video(name="a", size=(8, 8), frames=(Frame(name="0", img="-"),))
    dataset = make_dataset("clips", (video,), root="memory://lab")
    choose_store(dataset, StoreRequirements(size=(16, 24)), refuse)
    assert urls == []
    choose_store(dataset, StoreRequirements(size=(16, 24), features=True), refuse)
    assert urls == ["memory://lab/clips.16x24.zarr", "memory://lab/clips.zarr"]


def test_the_store_of_a_stage_is_no_dataset_even_without_the_files(root, place):
    place("native.zarr", f"{NAME}.exact.zarr")
    place("16.zarr", f"{NAME}.zarr")
    assert list(stores.open_stores(root)) == []
    shutil.rmtree(root / NAME)
    assert list(stores.open_stores(root)) == [NAME]


@pytest.mark.parametrize(
    ("frame_count", "has_flow_images", "flow", "expected"),
    [
        (2, True, "picture", ["flow_picture"]),
        (2, False, "picture", []),
        (2, False, "vectors", ["flow"]),
        (1, False, "vectors", []),
    ],
)
def test_a_stage_requires_only_flow_that_can_exist(frame_count, has_flow_images, flow, expected):
    frames = tuple(Frame(name=str(t), img="-") for t in range(frame_count))
    split = make_dataset("clips", (Video(name="a", size=(8, 8), frames=frames),)).split
    split = split.model_copy(update={"flow": {} if has_flow_images else None})
    data = Data(size=(16, 24), inputs=("img", "flow"), flow=flow)
    need = derive_requirements(split, data)
    assert (need.arrays, need.size) == (expected, (16, 24))
    assert derive_requirements(split, replace(data, inputs=("img",))).arrays == []
    both_ways = replace(data, inputs=("img", "flow", "flow_backward"), flow="vectors")
    assert "flow_backward" in derive_requirements(split, both_ways).arrays
    for unlike_packing in ({"resize": "bicubic"}, {"masks": "soft"}):
        exact = derive_requirements(split, replace(data, **unlike_packing))
        assert (exact.arrays, exact.size, exact.accepts) == (expected, None, frozenset())
