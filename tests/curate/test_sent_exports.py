"""An export loads in the code that it is named for, wherever its archive is unpacked."""

import shutil
import tarfile
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from sequences.shell import refuse, succeed

import vsodpipe as vp
from helpers import published_loaders as loaders
from helpers.moving_discs import save_image
from helpers.videos import render_shot
from vsodpipe.flows.records import record as flow_record
from vsodpipe.manifest.layouts.read import read_layout
from vsodpipe.runtime.progress import Reporter

MASKS = {"my_dog v.2": (1, 2, 4, 5, 7), "cat": (0, 3, 6), "eel": ()}
"""The frames that have a mask, of eight."""
FLOW = flow_record.add_fingerprint({"engine": {"engine": "dis"}, "tail": "backward"})


def identify(video, frame):
    """Return the grey level of a frame, which also gives its flow image and its mask."""
    return 10 * (8 * list(MASKS).index(video) + frame + 1)


def write_dataset(name):
    for video, annotated in MASKS.items():
        folder = Path("datasets", name, video)
        for frame in range(8):
            level = identify(video, frame)
            save_image(folder / f"RGB/{frame}.png", np.full((32, 32, 3), level, np.uint8))
            save_image(folder / f"FLOW/{frame}.png", np.full((32, 32, 3), 250 - level, np.uint8))
            if frame in annotated:
                mask = np.arange(32 * 32).reshape(32, 32) < level
                save_image(folder / f"GT/{frame}.png", mask * np.uint8(255))
        (folder / "FLOW/flow.json").write_bytes(flow_record.make_derived_record(FLOW).dump())


def read_level(sample):
    frame, mask, flow = (np.array(Image.open(file).convert("L")) for file in sample)
    level = np.count_nonzero(mask)
    assert (frame.mean(), flow.mean()) == pytest.approx((level, 250 - level), abs=2)
    return level


def send(folder):
    """Return the folder as a colleague unpacks it, without the project."""
    with tarfile.open("sent.tar", "w") as archive:
        archive.add(folder)
    shutil.rmtree("datasets")
    with tarfile.open("sent.tar") as archive:
        archive.extractall("colleague", filter="data")
    return Path("colleague", folder)


@pytest.mark.parametrize("form", ["selection", pytest.param("store", marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    ("layout", "name", "load"),
    [
        ("dpa", "mine_train", loaders.load_dpa_training),
        ("dpa", "mine_test", loaders.load_dpa_test),
        ("tmo", "mine_train", loaders.load_tmo_training),
        ("tmo", "mine_test", loaders.load_tmo),
        ("tmo", "DAVIS_test", loaders.load_tmo_davis),
        ("ianet", "mine_train", loaders.load_ianet),
        ("a2s", "mine_train", loaders.load_a2s),
        ("smcf", "mine_train", loaders.load_smcf_training),
    ],
)
def test_a_sent_export_of_sparse_masks_loads(vsodpipe, form, layout, name, load):
    write_dataset(name)
    source = name
    if form == "store":
        source = f"datasets/{name}.zarr"
        vp.commands.pack(name, size="native", out=source)
    vp.commands.manifest(source, where="frame != 2", name="part")  # whose gap needs a record
    code, _, said = vsodpipe("export", "manifests/part.json", "--layout", layout, "--out", "out")
    assert code == 0, said

    left_out = ["cat", "eel"] if load is loaders.load_dpa_training else ["eel"]
    assert all(video in said.partition("left out")[2] for video in left_out)
    kept = [(v, frame) for v in MASKS if v not in left_out for frame in MASKS[v] if frame != 2]
    folder = send("out")
    assert sorted(map(read_level, load(folder, name))) == [identify(*frame) for frame in kept]
    (split,) = read_layout(folder, layout, Reporter(quiet=True)).datasets
    assert split.selections and split.flow["engine"] == FLOW["engine"]


def test_an_export_of_linked_frames_has_their_files(vsodpipe):
    write_dataset("mine_train")
    for file in sorted(Path("datasets").glob("*/*/[RF]*/*.png")):
        original = Path("originals", "_".join(file.parts))
        original.parent.mkdir(exist_ok=True)
        file.rename(original), file.symlink_to(Path("../../../..", original))
    vp.commands.manifest("mine_train", name="all")
    succeed("export manifests/all.json --layout ianet --out out")
    assert not any(map(Path.is_symlink, Path("out").rglob("*")))
    shutil.rmtree("originals")
    levels = map(read_level, loaders.load_ianet(send("out"), "mine_train"))
    assert sorted(levels) == [identify(video, frame) for video in MASKS for frame in MASKS[video]]


def test_a_store_of_vectors_gives_flow_images_at_its_size(vsodpipe):
    frames = render_shot(1, 3)
    video = {"img": frames, "gt": np.broadcast_to(np.tri(48, 64, dtype=bool), frames.shape[:3])}
    vp.write_store("s_train.zarr", {"a": video}, engine="dis", size=32, flow="vectors")
    export = ("export", "s_train.zarr", "--layout", "ianet", "--out", "out")
    assert "size of the store" in vsodpipe(*export)[2]
    samples = list(loaders.load_ianet(Path("out"), "s_train"))
    store = vp.Store("s_train.zarr")
    for key, file in zip(("img", "gt", "flow_picture"), samples[1], strict=True):
        scale = 255 if key == "gt" else 1
        assert np.array_equal(np.array(Image.open(file)), store.read("a", 1, key) * scale)
    assert vsodpipe(*export)[2] == "out is up to date\n"
    assert "at least 4 masks" in refuse("export s_train.zarr --layout dpa --out dpa").error


@pytest.mark.parametrize(
    ("layout", "load"), [("ianet", loaders.load_ianet), ("a2s", loaders.load_a2s)]
)
def test_a_repeated_export_follows_its_dataset(vsodpipe, layout, load):
    def read_files(folder):
        paths = Path(folder).rglob("*")
        return {p.relative_to(folder): p.is_file() and p.read_bytes() for p in paths}

    write_dataset("mine_train")
    shutil.move("datasets/mine_train/my_dog v.2", "later")
    export = f"export mine_train --layout {layout} --out"
    succeed(f"{export} out")
    before = read_files("out")
    save_image(Path("datasets/mine_train/cat/GT/3.png"), np.tri(32, dtype=np.uint8) * 255)
    assert read_files("out") == before, "painting in the dataset has changed the export"

    shutil.move("later", "datasets/mine_train/dog")
    Path("out/train.py").write_text("mine")
    succeed(f"{export} out")
    succeed(f"{export} fresh")
    assert read_files("out") == read_files("fresh") | {Path("train.py"): b"mine"}
    shutil.rmtree("datasets/mine_train/cat")
    succeed(f"{export} out")
    assert len(list(map(read_level, load(Path("out"), "mine_train")))) == 5
    assert not list(Path("out").rglob("cat"))


def test_a_repeated_export_destroys_neither_edits_nor_other_datasets(vsodpipe):
    for name in ("mine_train", "other_train"):
        write_dataset(name)
    export = "export mine_train --layout ianet --out out"
    succeed(export)
    assert "has an export of mine_train" in refuse(export.replace("mine", "other")).error
    painted = Path("out/dataset/train/mine_train/cat/gt/3.png")
    painted.write_bytes(b"painted")
    assert Path("datasets/mine_train/cat/GT/3.png").read_bytes() != b"painted"
    assert "cat/gt/3.png" in refuse(export).error
    shutil.rmtree("datasets/mine_train/cat")
    assert "cat/gt/3.png" in refuse(export).error
    assert len(list(painted.parent.iterdir())) == 3 and painted.read_bytes() == b"painted"


def test_the_symbolic_links_of_an_earlier_export_are_replaced(vsodpipe):
    write_dataset("mine_test")
    succeed("export mine_test --layout tmo --out out")
    frame = Path("out/mine_test/JPEGImages/cat/3.jpg")
    frame.unlink()
    frame.symlink_to(Path("datasets/mine_test/cat/RGB/3.png").absolute())
    succeed("export mine_test --layout tmo --out out")
    assert frame.is_file() and not frame.is_symlink()


def read_files(folder):
    return {file: file.read_bytes() for file in Path(folder).rglob("*") if file.is_file()}


def test_an_export_into_the_folder_of_its_own_files_is_refused(vsodpipe):
    write_dataset("mine_test")
    succeed("export mine_test --layout davsod --out share")
    succeed("manifest share --name shared")
    before = read_files("share")
    refusal = refuse("export manifests/shared.json --layout davsod --out share")
    assert "has the files that are to be exported" in refusal.error
    assert read_files("share") == before


def test_an_export_converts_no_equal_mask_that_it_did_not_write(vsodpipe):
    write_dataset("mine_test")
    original = Path("out/mine_test/Annotations/cat/3.png")
    original.parent.mkdir(parents=True)
    shutil.copyfile("datasets/mine_test/cat/GT/3.png", original)
    before = read_files("out")
    assert "did not write" in refuse("export mine_test --layout tmo --out out").error
    assert read_files("out") == before


def test_a_list_that_published_loaders_cannot_read_names_an_export(vsodpipe):
    write_dataset("mine_train")
    (note,) = (line for line in vsodpipe("manifest")[2].splitlines() if "export" in line)
    assert "mine_train.txt has tabs and -" in note
    succeed(note.rpartition("vsodpipe ")[2])
    assert len(list(map(read_level, loaders.load_ianet(Path("mine-ianet"), "mine_train")))) == 8
    assert "export" not in vsodpipe("manifest", "mine-ianet")[2]
