"""The layouts of published repositories, read and written."""

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from helpers import number_of, require_sample
from vsodpipe.curate import export as layouts_export
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.build import build_folder_split
from vsodpipe.manifest.layouts import read as layouts_read
from vsodpipe.manifest.layouts.table import LAYOUTS
from vsodpipe.manifest.schema import Manifest
from vsodpipe.manifest.source import read_manifest
from vsodpipe.runtime.progress import Reporter

Rows = dict[str, dict[tuple[str, str], tuple[int, ...]]]
"""Dataset -> (video, frame) -> the grey level of img, share of foreground of gt, level of flow"""


def picture(file: Path, level: int, size: tuple[int, int] = (16, 16)) -> None:
    """Write an image of one grey level, which identifies it."""
    image = np.full((*size, 3), level, np.uint8)
    encode = images.encode_png if file.suffix == ".png" else images.encode_jpeg
    write_bytes(file, encode(image))


def mask(file: Path, pixels: int, size: tuple[int, int] = (16, 16)) -> None:
    """Write a mask with this many foreground pixels."""
    values = np.zeros(size, np.uint8)
    values.reshape(-1)[:pixels] = 255
    write_bytes(file, images.encode_png(values))


def write_set(root: Path, name: str, videos: dict[str, list[str]], every: int = 1) -> None:
    """Write videos with flow, and masks at a fixed step, into a data root."""
    level = 100 if name == "ODD_test" else 0  # no copy of a training video
    for video, stems in videos.items():
        folder = root / name / video
        for place, stem in enumerate(stems):
            level += 5
            picture(folder / "RGB" / f"{stem}.jpg", level)
            picture(folder / "FLOW" / f"{stem}.jpg", level + 2)
            if place % every == 0:
                mask(folder / "GT" / f"{stem}.png", level)
        record = flow_record.add_fingerprint({"engine": {"engine": "dis"}, "tail": "backward"})
        write_bytes(folder / "FLOW" / "flow.json", flow_record.make_derived_record(record).dump())


@pytest.fixture
def awkward(tmp_path: Path) -> Path:
    """A data root with two splits: underscores, various number lengths, sparse masks, stills."""
    root = tmp_path / "datasets"
    train = {
        "bird_of_paradise": ["00000", "00001", "00002", "00003"],
        "a.b_2": ["0745", "0746", "0750", "0751"],
    }
    write_set(root, "ODD_train", train)
    write_set(root, "ODD_test", {"red_fox": [f"red_fox_{n}" for n in (8, 9, 10, 11)]}, every=3)
    for n, stem in enumerate(("ILSVRC2012_test_00000004", "sun_aaaa")):
        picture(root / "DUTS_train" / "RGB" / f"{stem}.jpg", 200 + n)
        mask(root / "DUTS_train" / "GT" / f"{stem}.png", 200 + n)
    return root


def read_back(made: Manifest) -> Rows:
    """Return the content of the images of a manifest, by frame number or still name."""
    found: Rows = {}
    for split in made.datasets:
        rows = found.setdefault(split.dataset, {})
        for video in split.videos:
            for frame in video.frames:
                shown = []
                for path in (frame.img, frame.flow):
                    file = Path(made.root, path) if path else None
                    shown.append(int(images.read_image(file)[0, 0, 0]) if file else -1)
                gt = (
                    int(mask_decoding.read_mask(Path(made.root, frame.gt), WHITE_ON_BLACK).sum())
                    if frame.gt
                    else -1
                )
                still = len(video.frames) == 1 and video.name == frame.name
                key = frame.name if still else str(number_of(frame.name))
                rows[video.name, key] = (shown[0], gt, shown[1])
    return found


def rows_of(root: Path, names: list[str], quiet: Reporter) -> Rows:
    splits = tuple(build_folder_split(catalogue.find(n, root), root, quiet) for n in names)
    return read_back(Manifest(name="x", root=str(root.resolve()), datasets=splits))


def renamed(rows: Rows, sets: dict[str, str], **videos: str) -> Rows:
    """Return the rows with the names of a layout; new video names by first letter."""
    return {
        sets.get(name, name): {(videos.get(v[0], v), f): row for (v, f), row in held.items()}
        for name, held in rows.items()
    }


def masked(rows: Rows, *names: str) -> Rows:
    """Return the rows with a mask of the datasets in `names`."""
    return {
        name: {key: row for key, row in held.items() if name not in names or row[1] >= 0}
        for name, held in rows.items()
    }


ODD = ["ODD_train", "ODD_test", "DUTS_train"]
HYPHENS = {"b": "bird-of-paradise", "a": "a-b-2", "r": "red-fox"}


def expected(layout: str, rows: Rows) -> Rows:
    """Return the rows that a layout keeps according to its rules."""
    if layout == "dpa":
        return renamed(masked(rows, *ODD), {}, **HYPHENS)
    if layout in ("tmo", "ianet", "a2s"):
        return masked(rows, *ODD)
    if layout == "smcf":
        return renamed(rows, {"ODD_train": "TrainSet_Flow"})
    return {n: {k: (r[0], r[1], -1) for k, r in held.items()} for n, held in rows.items()}


@pytest.mark.slow
@pytest.mark.parametrize("layout", list(LAYOUTS))
def test_export_and_read_back(layout: str, awkward: Path, tmp_path: Path, quiet: Reporter) -> None:
    names = [name for name in ODD if layout != "davsod" or name != "DUTS_train"]
    before = rows_of(awkward, names, quiet)
    assert sum(map(len, before.values())) >= 9
    out = tmp_path / layout
    done = layouts_export.run(names, layout, out, awkward, quiet)
    made = layouts_read.read_layout(out, None, quiet)
    assert read_back(made) == expected(layout, before)
    ours = {s.dataset: s.flow["fingerprint"] for s in made.datasets if s.flow}
    assert not any(value.startswith("published") for value in ours.values())
    again = layouts_export.run(names, layout, out, awkward, quiet)
    assert (again.linked, again.converted, again.lists) == (0, 0, 0)
    assert again.kept == done.linked + done.converted + done.lists > 0
    if layout in ("dpa", "tmo", "ianet", "a2s"):
        assert any("are skipped; the loader needs masks (2; first: " in note for note in done.notes)
    if layout == "dpa":
        (renamed,) = (note for note in done.notes if "videos are renamed" in note)
        assert renamed.endswith("(3; first: a.b_2 is a-b-2)")


def test_files_that_the_loaders_look_for(awkward: Path, tmp_path: Path, quiet: Reporter) -> None:
    files = {}
    for layout in ("dpa", "ianet", "smcf"):
        layouts_export.run(ODD, layout, tmp_path / layout, awkward, quiet)
        found = (path for path in (tmp_path / layout).rglob("*") if path.is_file())
        files[layout] = {path.relative_to(tmp_path / layout).as_posix() for path in found}
    stem = "bird-of-paradise_00001"
    assert {f"ODD_train/{k}" for k in (f"RGB/{stem}.jpg", f"GT/{stem}.png", f"FLOW/{stem}.jpg")} < (
        files["dpa"]
    )
    assert "ODD_test/red-fox/RGB/red-fox_00008.jpg" in files["dpa"]
    assert "ODD_test/red-fox/RGB/red-fox_00009.jpg" not in files["dpa"], (
        "a frame without a mask was exported"
    )
    rows = (tmp_path / "ianet" / "dataset/train/ODD_train/train.txt").read_text().splitlines()
    assert len(rows) == 8 and all(len(row.split(" ")) == 3 for row in rows)
    assert {row.split()[0].split("/")[-3] for row in rows} == {"bird_of_paradise", "a.b_2"}
    stills = (tmp_path / "ianet" / "dataset/train/DUTS-TR/train.txt").read_text().splitlines()
    assert len(stills) == 2 and all(len(row.split(" ")) == 2 for row in stills)
    assert all((tmp_path / "ianet" / file).is_file() for row in rows for file in row.split())
    flat = sorted(f for f in files["smcf"] if f.startswith("TrainSet_Flow/Imgs"))
    flows = sorted(f for f in files["smcf"] if Path(f).match("TrainSet_Flow/Flow/*.jpg"))
    gts = sorted(f for f in files["smcf"] if f.startswith("TrainSet_Flow/ground-truth"))
    assert [Path(f).stem for f in flat] == [Path(f).stem for f in flows]
    assert [Path(f).stem for f in flat] == [Path(f).stem for f in gts]
    first = sum(f.startswith("TrainSet_RGB/Imgs") for f in files["smcf"])
    assert first == 8 + 2, "stage 1 needs frames and still images"
    # text order is the order of the frames: 8, 9, 10 are padded
    test = sorted(f for f in files["smcf"] if f.startswith("TestSet/ODD_test/red_fox/Frame"))
    assert [number_of(Path(f).stem) for f in test] == [8, 9, 10, 11]


def test_tmo_has_the_lists_of_davis(tmp_path: Path, quiet: Reporter) -> None:
    root = tmp_path / "datasets"
    write_set(root, "DAVIS_train", {"bear": ["00000"], "boat": ["00000"]})
    write_set(root, "DAVIS_test", {"blackswan": ["00000"]})
    layouts_export.run(["davis"], "tmo", tmp_path / "tmo", root, quiet)
    lists = tmp_path / "tmo" / "DAVIS" / "ImageSets" / "2016"
    assert (lists / "train.txt").read_text() == "bear\nboat\n"
    assert (lists / "val.txt").read_text() == "blackswan\n"
    assert (tmp_path / "tmo" / "DAVIS" / "JPEGFlows" / "480p" / "bear" / "00000.jpg").is_file()


# the layouts as published, written here by hand


def published(folder: Path, files: str) -> Path:
    """Write files at these paths; a `.png` in a mask folder is a mask."""
    for number, name in enumerate(files.split()):
        file = folder / name
        if file.parent.name in ("GT", "GTs", "ground-truth", "segmentations", "mask"):
            mask(file, number + 1)
        elif "Annotations" in name:
            mask(file, number + 1)
        else:
            picture(file, number)
    return folder


def places(made: Manifest) -> dict[str, dict[str, list[str]]]:
    return {s.dataset: {v.name: [f.img for f in v.frames] for v in s.videos} for s in made.datasets}


def test_dpa_by_hand(tmp_path: Path, quiet: Reporter) -> None:
    folder = published(
        tmp_path / "DPA",
        "DAVIS_train/RGB/bear_00001.jpg DAVIS_train/RGB/bear_00000.jpg "
        "DAVIS_train/GT/bear_00000.png DAVIS_train/GT/bear_00001.png "
        "DAVIS_train/FLOW/bear_00000.jpg DAVIS_train/FLOW/bear_00001.jpg "
        "DUTS_train/RGB/n01_1.jpg DUTS_train/GT/n01_1.png "
        "YTobj_test/bird_1_2/RGB/bird_1_2_00010.jpg YTobj_test/bird_1_2/GT/bird_1_2_00010.png "
        "YTobj_test/bird_1_2/FLOW/bird_1_2_00010.png",
    )
    made = layouts_read.read_layout(folder, None, quiet)
    assert places(made) == {
        "DAVIS_train": {
            "bear": ["DAVIS_train/RGB/bear_00000.jpg", "DAVIS_train/RGB/bear_00001.jpg"]
        },
        "DUTS_train": {"n01_1": ["DUTS_train/RGB/n01_1.jpg"]},
        "YouTube-Objects_test": {"bird_1_2": ["YTobj_test/bird_1_2/RGB/bird_1_2_00010.jpg"]},
    }
    train = made.datasets[0]
    assert train.split == "train" and train.videos[0].size == (16, 16)
    assert train.videos[0].frames[0].gt == "DAVIS_train/GT/bear_00000.png"
    assert train.flow == {
        "engine": {"engine": "unknown"},
        "layout": "dpa",
        "fingerprint": "published-dpa-" + train.flow["fingerprint"][-8:],
    }
    assert made.datasets[1].flow is None


def test_dpa_names_that_its_own_loader_cuts(tmp_path: Path, quiet: Reporter) -> None:
    folder = tmp_path / "DPA"
    for video in ("select_0043", "select-0056"):
        for n in (0, 1):
            for kind in ("RGB", "GT", "FLOW"):
                published(folder, f"DAVSOD_train/{kind}/{video}_{n:05d}.png")
    published(folder, "MINE/RGB/a_cat_1.jpg MINE/RGB/a_cat_2.jpg MINE/GT/a_cat_1.png")
    published(folder, "PICS/RGB/a_1.jpg PICS/RGB/house.jpg PICS/GT/a_1.png PICS/GT/house.png")
    made = places(layouts_read.read_layout(folder, "dpa", quiet))
    assert set(made["DAVSOD_train"]) == {"select_0043", "select_0056"}, "not the names on the card"
    assert set(made["MINE"]) == {"a_cat"}
    assert set(made["PICS"]) == {"a_1", "house"}, "names without a number are still images"


def test_tmo_by_hand(tmp_path: Path, quiet: Reporter, capsys: pytest.CaptureFixture[str]) -> None:
    folder = tmp_path / "TMO"
    for kind, end in (("JPEGImages", "jpg"), ("Annotations", "png"), ("JPEGFlows", "jpg")):
        for video in ("bear", "dog", "extra"):
            published(folder, f"DAVIS/{kind}/480p/{video}/00000.{end}")
        published(folder, f"FBMS/TestSet/{kind}/camel01/camel01_0001.{end}")
        published(folder, f"YTOBJ/{kind}/bird/0001_002/00001.{end}")
        published(folder, f"LVID/{kind}/rat/00000.{end}")
        if kind != "JPEGFlows":
            published(folder, f"DUTS/{kind}/sun_a.{end}")
    write_bytes(folder / "DAVIS/ImageSets/2016/train.txt", b"bear\n")
    write_bytes(
        folder / "DAVIS/ImageSets/2016/val.txt",
        b"/JPEGImages/480p/dog/00000.jpg /Annotations/480p/dog/00000.png\n",
    )
    made = layouts_read.read_layout(folder, None, Reporter())
    assert {name: sorted(videos) for name, videos in places(made).items()} == {
        "DAVIS_train": ["bear"],
        "DAVIS_test": ["dog"],
        "FBMS_test": ["camel01"],
        "YouTube-Objects_test": ["bird_0001_002"],
        "Long-Videos_test": ["rat"],
        "DUTS_train": ["sun_a"],
    }
    assert "1 video is on no list (first: extra)" in capsys.readouterr().err
    assert made.datasets[0].videos[0].frames[0].flow == "DAVIS/JPEGFlows/480p/bear/00000.jpg"


def test_ianet_by_hand(tmp_path: Path, quiet: Reporter) -> None:
    folder = tmp_path / "IANet"
    rows = []
    for n in (1, 0):
        files = [f"d/DAVIS/bear/{k}/{n:05d}.png" for k in ("Imgs", "ground-truth", "Flow")]
        published(folder, " ".join(files))
        rows.append(" ".join(files))
    write_bytes(folder / "dataset/train/DAVIS/train.txt", "\n".join(rows).encode())
    published(folder, "dataset/train/DUTS-TR/I/x_1.jpg dataset/train/DUTS-TR/GT/x_1.png")
    write_bytes(
        folder / "dataset/train/DUTS-TR/train.txt",
        b"./dataset/train/DUTS-TR/I/x_1.jpg dataset/train/DUTS-TR/GT/x_1.png\n",
    )
    write_bytes(folder / "dataset/test/TOY/test.txt", rows[0].encode())
    write_bytes(folder / "dataset/train/TOY/train.txt", rows[1].encode())
    made = layouts_read.read_layout(folder, None, quiet)
    assert places(made) == {
        "DAVIS_train": {"bear": ["d/DAVIS/bear/Imgs/00000.png", "d/DAVIS/bear/Imgs/00001.png"]},
        "DUTS_train": {"x_1": ["dataset/train/DUTS-TR/I/x_1.jpg"]},
        "TOY_train": {"bear": ["d/DAVIS/bear/Imgs/00000.png"]},
        "TOY_test": {"bear": ["d/DAVIS/bear/Imgs/00001.png"]},
    }
    write_bytes(folder / "dataset/test/BAD/test.txt", b"my video/a/b.jpg c\n")
    with pytest.raises(
        DataError, match=r"test\.txt: row 1: .*Separate paths that contain spaces with tabs"
    ):
        layouts_read.read_layout(folder, "ianet", quiet)


def test_a2s_by_hand(tmp_path: Path, quiet: Reporter) -> None:
    folder = published(
        tmp_path / "A2S",
        "DUTS-TR/images/a.jpg DUTS-TR/segmentations/a.png "
        "RGBD/RGBD-TR/image/1.jpg RGBD/RGBD-TR/depth/1.png RGBD/RGBD-TR/mask/1.png "
        "RGBT/VT5000-TE/RGB/7.jpg RGBT/VT5000-TE/T/7.jpg RGBT/VT5000-TE/GT/7.png "
        "vsod/VSOD-TR/JPEGImages/bear/00000.jpg vsod/VSOD-TR/JPEGImages/select_0043/0001.jpg "
        "vsod/VSOD-TR/Annotations/bear/00000.png vsod/VSOD-TR/Annotations/select_0043/0001.png "
        "vsod/VSOD-TR/optical/bear/00000.jpg vsod/VSOD-TR/optical/select_0043/0001.jpg",
    )
    made = layouts_read.read_layout(folder, None, quiet)
    assert {name: sorted(videos) for name, videos in places(made).items()} == {
        "DAVIS_train": ["bear"],
        "DAVSOD_train": ["select_0043"],
        "RGBD-TR_train": ["1"],
        "VT5000_test": ["7"],
        "DUTS_train": ["a"],
    }
    frames = {s.dataset: s.videos[0].frames[0] for s in made.datasets}
    assert frames["RGBD-TR_train"].depth == "RGBD/RGBD-TR/depth/1.png"
    assert frames["RGBD-TR_train"].gt == "RGBD/RGBD-TR/mask/1.png"
    assert frames["VT5000_test"].thermal == "RGBT/VT5000-TE/T/7.jpg"
    assert frames["DAVSOD_train"].flow == "vsod/VSOD-TR/optical/select_0043/0001.jpg"


def test_smcf_by_hand_with_one_flow_fewer(tmp_path: Path, quiet: Reporter) -> None:
    folder = tmp_path / "data"
    for stem in ("bear_00000", "bear_00001", "boat_00000", "boat_00001"):
        published(folder, f"TrainSet_Video/Imgs/{stem}.jpg TrainSet_Video/ground-truth/{stem}.png")
        published(folder, f"TrainSet_RGB/Imgs/{stem}.jpg TrainSet_RGB/GTs/{stem}.png")
        if stem.endswith("0"):  # as in FSNet's packages
            published(folder, f"TrainSet_Video/Flow/{stem}.jpg")
    published(folder, "TrainSet_RGB/Imgs/sun_a.jpg TrainSet_RGB/GTs/sun_a.png")
    for kind, end in (("Frame", "jpg"), ("GT", "png"), ("OF_FlowNet2", "jpg")):
        published(folder, f"TestSet/SegTrack-V2/worm/{kind}/worm_00001.{end}")
        published(folder, f"TestSet/DAVSOD-Normal-25/select_0700/{kind}/0001.{end}")
    made = layouts_read.read_layout(folder, None, quiet)
    assert {name: sorted(videos) for name, videos in places(made).items()} == {
        "DAVIS_train": ["bear", "boat"],
        "DUTS_train": ["sun_a"],
        "SegTrack-V2_test": ["worm"],
        "DAVSOD_normal25": ["select_0700"],
    }
    train = made.datasets[0]
    assert train.flow is not None and train.flow["tail"] == "repeat"
    assert [frame.flow for frame in train.videos[0].frames] == [
        "TrainSet_Video/Flow/bear_00000.jpg"
    ] * 2
    (folder / "TrainSet_Video/Flow/bear_00000.jpg").unlink()
    with pytest.raises(DataError, match="DAVIS_train/bear: 2 frames have no flow"):
        layouts_read.read_layout(folder, "smcf", quiet)


def test_smcf_reports_what_it_leaves_out(
    tmp_path: Path, quiet: Reporter, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "data"
    for stem in ("bear_00000", "bear_00001", "frame", "bear-7"):
        published(folder, f"TrainSet_Flow/Imgs/{stem}.jpg TrainSet_Flow/ground-truth/{stem}.png")
    made = layouts_read.read_layout(folder, "smcf", Reporter())
    assert places(made) == {
        "DAVIS_train": {
            "bear": [f"TrainSet_Flow/Imgs/bear_0000{n}.jpg" for n in (0, 1)],
        }
    }
    said = "2 images are skipped: the name of a frame must end in _NUMBER"
    assert said in (err := capsys.readouterr().err) and "Imgs/bear-7.jpg" in err
    published(folder, "TrainSet_Video/Imgs/x.jpg TrainSet_Video/ground-truth/x.png")
    layouts_read.read_layout(folder, "smcf", Reporter())
    assert "1 image is skipped: the name of a frame" in capsys.readouterr().err, (
        "wrong number of skipped images"
    )
    # stage 1 alone: DUTS and frames in one folder
    for stem in ("bear_00000", "pond_00001", "sun_a", "ILSVRC2012_test_00000004"):
        published(tmp_path / "one", f"TrainSet_RGB/Imgs/{stem}.jpg TrainSet_RGB/GTs/{stem}.png")
    made = layouts_read.read_layout(tmp_path / "one", "smcf", Reporter())
    assert list(places(made)) == ["DUTS_train"]
    assert set(places(made)["DUTS_train"]) == {
        *("pond_00001", "sun_a", "ILSVRC2012_test_00000004")
    }, "wrong names of still images"
    err = capsys.readouterr().err
    assert "1 image is named like video frames" in err
    assert "bear_00000 of DAVIS_train" in err and "_NUMBER" not in err
    bare = published(tmp_path / "bare", "TrainSet_RGB/Imgs/bear_1.jpg TrainSet_RGB/GTs/bear_1.png")
    with pytest.raises(DataError, match="TrainSet_RGB only has video frames"):
        layouts_read.read_layout(bare, "smcf", quiet)


def test_flow_of_two_folders_is_of_two_kinds(tmp_path: Path, quiet: Reporter) -> None:
    kinds = []
    for folder, name in (("a", "bear"), ("b", "bear"), ("c", "boat")):
        files = f"DAVIS_train/RGB/{name}_0.jpg DAVIS_train/GT/{name}_0.png "
        flow = f"DAVIS_train/FLOW/{name}_0.jpg "
        test = "S_test/v/RGB/v_1.jpg S_test/v/GT/v_1.png S_test/v/FLOW/v_1.jpg"
        made = layouts_read.read_layout(
            published(tmp_path / folder, files + flow + test), "dpa", quiet
        )
        first, second = (split.flow for split in made.datasets)
        assert first is not None and first == second, "train and test have different flow"
        kinds.append(first["fingerprint"])
    assert kinds[0] == kinds[1] != kinds[2]


def test_private_cards_name_datasets(tmp_path: Path, quiet: Reporter) -> None:
    text = (
        'name = "Lab"\ntitle = "t"\nhome = "h"\nkind = "image"\n[[layouts]]\n'
        'img = "i/{frame}.*"\n[splits.easy]\n'
    )
    root = tmp_path / "datasets"
    write_bytes(root / "cards/lab.toml", text.encode())
    files = "Lab/images/x_1.png Lab/segmentations/x_1.png Lab/images/x_2.png"
    folder = published(tmp_path / "a2s", f"{files} Lab/segmentations/x_2.png")
    assert list(places(layouts_read.read_layout(folder, "a2s", quiet))) == ["Lab"]
    made = layouts_read.read_layout(folder, "a2s", quiet, root)
    assert list(places(made)) == ["Lab_easy"] and made.datasets[0].split == "easy"
    for n, kind in enumerate(("RGB", "GT")):
        for stem in ("x_1", "x_2"):
            (mask if n else picture)(root / "Lab_easy" / kind / f"{stem}.png", 9)
    done = layouts_export.run(["lab"], "a2s", tmp_path / "out", root, quiet)
    assert done.sets["Lab_easy"].folder == "Lab"


def test_the_real_sample_of_the_davsod_layout(quiet: Reporter) -> None:
    sample = require_sample("davsod_layout_sample")
    made = layouts_read.read_layout(sample, None, quiet)
    (split,) = made.datasets
    assert (split.dataset, split.split, split.frames, split.flow) == (
        "DAVIS_test",
        "test",
        10,
        None,
    )
    assert [video.name for video in split.videos] == ["blackswan", "bmx-trees"]
    assert split.videos[0].size == (480, 854)
    inside = layouts_read.read_layout(sample / "DAVIS", "davsod", quiet)
    assert inside.datasets[0].videos[0].frames[4].img == "blackswan/Imgs/blackswan_00004.jpg"
    assert inside.datasets[0].dataset == "DAVIS_test"


def test_images_of_other_sizes(
    tmp_path: Path, quiet: Reporter, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = published(tmp_path / "A2S", "E/images/a.jpg E/images/b.jpg E/segmentations/a.png")
    mask(folder / "E/segmentations/b.png", 1, (8, 16))
    made = layouts_read.read_layout(folder, "a2s", Reporter())
    assert places(made) == {"E": {"a": ["E/images/a.jpg"]}}
    assert "E: 1 image is skipped: image and mask differ in size for b" in capsys.readouterr().err
    published(folder, "vsod/V/JPEGImages/v/1.jpg")
    mask(folder / "vsod/V/Annotations/v/1.png", 1, (8, 16))
    with pytest.raises(DataError, match="expected 16x16 like the first frame of v, got 16x8"):
        layouts_read.read_layout(folder, "a2s", quiet)


# masks, folders, words


def test_masks_are_what_the_loaders_expect(tmp_path: Path, quiet: Reporter) -> None:
    root = tmp_path / "datasets"
    write_set(root, "TOY_test", {"v": ["00000", "00001", "00002", "00003"]})
    gt = root / "TOY_test" / "v" / "GT"
    index = np.zeros((16, 16), np.uint8)
    index[4:6], index[6:8], index[12] = 1, 2, 255
    for file in gt.iterdir():
        palette = Image.frombytes("P", (16, 16), index.tobytes())
        palette.putpalette([0, 0, 0, 128, 0, 0, 0, 128, 0] + [255] * 759)
        palette.save(file)
    write_set(root, "PLAIN_test", {"v": ["00000", "00001"]})
    out = tmp_path / "out"
    done = layouts_export.run(["TOY_test"], "dpa", out, root, quiet)
    assert done.converted == 4
    written = [out / "TOY_test" / "v" / "GT" / f"v_{n:05d}.png" for n in range(4)]
    grey = [images.read_map(file) for file in written]
    assert all(mask_decoding.is_grey_png(file) for file in written)
    assert [int((g == 255).sum()) for g in grey] == [64] * 4
    assert all(set(np.unique(g)) <= {0, 255} for g in grey)
    assert not layouts_export.run(["PLAIN_test"], "dpa", tmp_path / "plain", root, quiet).converted
    again = layouts_export.run(["TOY_test"], "dpa", out, root, quiet)
    assert (again.kept, again.converted) == (12, 0)


def test_an_export_continues_and_refuses_other_things(
    awkward: Path, tmp_path: Path, quiet: Reporter
) -> None:
    out = tmp_path / "out"
    done = layouts_export.run(ODD, "ianet", out, awkward, quiet)
    lost = [out / "dataset/train/ODD_train/train.txt", next(out.rglob("img/0745.jpg"))]
    for file in lost:
        file.unlink()
    (lost[1].parent / ".0745.jpg.partial").write_bytes(b"killed")
    again = layouts_export.run(ODD, "ianet", out, awkward, quiet)
    assert (again.linked, again.lists, again.kept) == (1, 1, done.linked + done.lists - 2)
    assert not list(out.rglob("*.partial")) and all(file.is_file() for file in lost)
    (out / "dataset/notes.txt").write_text("mine")
    with pytest.raises(DataError, match=r"did not write: dataset/notes\.txt"):
        layouts_export.run(ODD, "ianet", out, awkward, quiet)
    (out / "dataset/notes.txt").unlink()
    lost[1].unlink()
    picture(lost[1], 3)
    with pytest.raises(DataError, match="edited there.*0745.jpg"):
        layouts_export.run(ODD, "ianet", out, awkward, quiet)


def test_an_export_syncs_no_linked_file(
    awkward: Path, tmp_path: Path, quiet: Reporter, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[Path] = []
    monkeypatch.setattr("vsodpipe.io.sync.sync_path", synced.append)
    layouts_export.run(["ODD_test"], "davsod", tmp_path / "out", awkward, quiet)
    assert synced.count(tmp_path / "out/ODD_test/red_fox/Imgs") == 1
    assert not any("red_fox_00008.jpg" in path.name for path in synced)


def test_file_systems_without_links(
    awkward: Path, tmp_path: Path, quiet: Reporter, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise OSError("no links here")

    layouts_export.run(["ODD_test"], "davsod", tmp_path / "hard", awkward, quiet)
    monkeypatch.setattr(os, "link", refuse)
    layouts_export.run(["ODD_test"], "davsod", tmp_path / "copy", awkward, quiet)
    inner = "ODD_test/red_fox/Imgs/red_fox_00008.jpg"
    source = awkward / "ODD_test/red_fox/RGB/red_fox_8.jpg"
    assert (tmp_path / "hard" / inner).samefile(source)
    assert not (tmp_path / "copy" / inner).samefile(source)
    assert (tmp_path / "copy" / inner).read_bytes() == source.read_bytes()
    again = layouts_export.run(["ODD_test"], "davsod", tmp_path / "copy", awkward, quiet)
    assert again.linked == 0


def test_data_that_no_layout_can_hold(awkward: Path, tmp_path: Path, quiet: Reporter) -> None:
    out = tmp_path / "out"
    with pytest.raises(UsageError, match="does not support this training set of still images"):
        layouts_export.run(["DUTS_train"], "davsod", out, awkward, quiet)
    shutil.rmtree(awkward / "ODD_train" / "a.b_2" / "GT")
    shutil.rmtree(awkward / "ODD_train" / "bird_of_paradise" / "GT")
    with pytest.raises(DataError, match="ODD_train has no masks"):
        layouts_export.run(["ODD_train"], "dpa", out, awkward, quiet)
    shutil.copytree(awkward / "ODD_test" / "red_fox", awkward / "ODD_test" / "red-fox")
    with pytest.raises(DataError, match="would both become"):
        layouts_export.run(["ODD_test"], "dpa", out, awkward, quiet)
    for video in ("red_fox", "red-fox"):
        shutil.rmtree(awkward / "ODD_test" / video / "FLOW")
    with pytest.raises(DataError, match="ODD_test has no flow.*vsodpipe flow ODD_test"):
        layouts_export.run(["ODD_test"], "dpa", out, awkward, quiet)
    assert not out.exists(), "a partial export is left"


def test_folders_without_a_layout_or_with_two(tmp_path: Path, quiet: Reporter) -> None:
    (tmp_path / "empty").mkdir()
    with pytest.raises(
        DataError, match="matches none of the layouts dpa, .* vsodpipe import --own NAME"
    ):
        layouts_read.read_layout(tmp_path / "empty", None, quiet)
    with pytest.raises(DataError, match="not in the layout tmo"):
        layouts_read.read_layout(tmp_path / "empty", "tmo", quiet)
    both = published(
        tmp_path / "both",
        "TrainSet_Video/Imgs/v_00001.jpg TrainSet_Video/ground-truth/v_00001.png",
    )
    with pytest.raises(
        DataError, match="smcf or davsod. Choose.*: vsodpipe manifest .* --layout smcf"
    ):
        layouts_read.read_layout(both, None, quiet)
    stray = published(tmp_path / "stray", "S/v/Imgs/1.jpg S/v/ground-truth/2.png")
    with pytest.raises(DataError, match="1 gt image matches no frame of v by number"):
        layouts_read.read_layout(stray, None, quiet)
    inside = tmp_path / "data" / "dpa"
    with pytest.raises(UsageError, match="is inside the data root"):
        layouts_export.run(["X"], "dpa", inside, tmp_path / "data", quiet)


def test_commands(
    vsodpipe: Callable[..., tuple[int, str, str]], awkward: Path, tmp_path: Path
) -> None:
    code, out, err = vsodpipe("export", "odd", "--layout", "smcf", "--out", "smcf", "--json")
    assert code == 0 and '"linked"' in out and str(Path("TestSet/ODD_test")) in err
    code, out, err = vsodpipe("manifest", "smcf")
    assert code == 0, err
    assert "layout of SMCF" in err and "Run: vsodpipe flow" not in err
    source = read_manifest(tmp_path / "manifests" / "smcf.json")
    assert Path(source.root) == tmp_path / "smcf"
    assert source.names() == ["TrainSet_Flow", "ODD_test"]
    row = (tmp_path / "manifests" / "odd_test.txt").read_text().split()
    assert all(Path(file).is_file() for file in row if file != "-")
    # a manifest can be exported to another layout
    code, _, err = vsodpipe("export", "manifests/smcf.json", "--layout", "a2s", "--out", "a2s")
    assert code == 0, err
    assert (tmp_path / "a2s/vsod/ODD_test/optical/red_fox/00011.jpg").is_file()
    code, _, err = vsodpipe("manifest", "smcf", "--layout", "tmo")
    assert code == 2 and err.count("\n") == 1 and "not in the layout tmo" in err
    code, _, err = vsodpipe("manifest", "--layout", "tmo")
    assert code == 2 and "expected one folder" in err
