"""Exports as published code reads them, and our commands in the folders of that code."""

import shutil
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from helpers.layouts import render_frame, render_mask
from helpers.moving_discs import save_image
from vsodpipe.manifest.layouts.table import LAYOUTS
from vsodpipe.resolve.names import open_source
from vsodpipe.score import match_maps

NUMBERS = (1, 6, 8, 10)
VIDEOS = {
    "DAVIS_train": "bear",
    "DAVIS_test": "dog",
    "FBMS_test": "cars10",
    "Long-Videos_test": "rat",
    "YouTube-Objects_test": "cow_0001_002",
    "mine_test": "a.b_2",
}
READ_AS_INDICES = {("tmo", "DAVIS"), ("tmo", "LVID")}


def write_dataset(name):
    video = VIDEOS[name]
    for n in NUMBERS:
        arrays = dict.fromkeys(("RGB", "FLOW"), render_frame(0, n))
        for kind, array in {**arrays, "GT": render_mask(0, n) * np.uint8(255)}.items():
            save_image(Path(f"datasets/{name}/{video}/{kind}/{video}_{n:02d}.png"), array)
    for kind in ("RGB", "FLOW"):  # a frame without a mask
        save_image(Path(f"datasets/{name}/{video}/{kind}/{video}_12.png"), render_frame(0, 12))


def read_like_loader(file, layout):
    with Image.open(file) as image:
        if (layout, file.parts[1]) in READ_AS_INDICES:
            return ~np.isin(np.array(image.convert("P")), (0, 255))
        return np.array(image.convert("L")) > 127


def list_masks(folder):
    names = {"GT", "gt", "Annotations", "ground-truth"}
    return sorted(file for file in Path(folder).rglob("*.png") if names.intersection(file.parts))


@pytest.mark.slow
@pytest.mark.parametrize("name", VIDEOS)
def test_each_loader_sees_the_masks_and_eval_finds_maps_of_their_names(vsodpipe, name):
    write_dataset(name)
    split = open_source(name).split(name)
    other = split.videos[0].model_copy(update={"name": "other"})  # so maps must name their video
    split = split.model_copy(update={"videos": (*split.videos, other)})
    for layout in LAYOUTS:
        code, _, err = vsodpipe("export", name, "--layout", layout, "--out", layout)
        assert code == 0, err
        maps = []
        for number, file in zip(NUMBERS, list_masks(layout), strict=True):
            assert np.array_equal(read_like_loader(file, layout), render_mask(0, number)), file
            start = (VIDEOS[name][:3], "a-b", "0001")
            video = [part for part in file.parent.parts if part.startswith(start)]
            maps.append(Path("maps", layout, *video, file.name))
            maps[-1].parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, maps[-1])
        files = match_maps.match_frames(Path("maps", layout), split).files
        assert [files[title] for title in sorted(files)] == maps, layout
    opened = {
        "DAVIS_train": "ianet/dataset/train/Davis/train.txt",
        "DAVIS_test": "tmo/DAVIS/JPEGImages/480p/dog/00006.jpg",
        "YouTube-Objects_test": "tmo/YTOBJ/JPEGImages/cow/0001-002",
    }
    assert name not in opened or Path(opened[name]).exists()


def test_a_second_export_replaces_links_that_tmo_reads_as_void(vsodpipe):
    write_dataset("DAVIS_test")
    export = ("export", "davis", "--layout", "tmo", "--out", "tmo")
    vsodpipe(*export)
    original = list_masks("datasets")[0]
    content = original.read_bytes()
    exported = list_masks("tmo")[0]
    exported.unlink()
    exported.hardlink_to(original)
    assert "1 mask is converted" in vsodpipe(*export)[2]
    assert read_like_loader(exported, "tmo").any() and original.read_bytes() == content


def test_manifest_takes_the_current_folder_unless_a_root_is_named(vsodpipe, monkeypatch):
    write_dataset("DAVIS_train")
    monkeypatch.chdir("datasets")
    assert vsodpipe("manifest", "--data", "datasets")[0] == 2
    for names in ((), ("davis",)):
        assert "current folder" in vsodpipe("manifest", *names)[2]
        assert open_source("manifests/davis.json").names() == ["DAVIS_train"]
    assert "Did you mean davis?" in vsodpipe("eval", "m", "--manifest", "manifests/davsi.json")[2]


def test_datasets_of_the_current_folder_need_no_download(vsodpipe, monkeypatch):
    write_dataset("DAVIS_train")
    monkeypatch.chdir("datasets")
    export = ("export", "davis", "--layout", "dpa", "--out", "../out")
    for command in (("flow", "davis"), ("stats", "davis"), ("pack", "davis"), export):
        code, _, err = vsodpipe(*command)
        assert code == 2 and "current folder has DAVIS_train" in err and "--data ." in err
    assert vsodpipe(*export, "--data", ".")[0] == 0
    _, _, err = vsodpipe("train", "dpa", "--manifest", "manifests/davis.json")
    assert err.endswith("Run: vsodpipe manifest davis --data .\n")


def test_a_manifest_that_is_older_than_the_flow_needs_no_new_flow(vsodpipe, data_root, flow_once):
    vsodpipe("manifest")
    shutil.copytree(flow_once, data_root, dirs_exist_ok=True)
    _, _, err = vsodpipe("export", "manifests/tiny.json", "--layout", "dpa", "--out", "out")
    assert err.endswith("run: vsodpipe update manifests/tiny.json\n") and "vsodpipe flow" not in err
