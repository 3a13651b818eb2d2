"""Manifests: writing, reading, validation, and paths that stay inside the root."""

import json
import os
import shlex
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from helpers import ROOT, write_video
from helpers.manifests import build_manifests
from helpers.systems import needs_posix
from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.build import build_folder_split, warn_of_dropped_datasets
from vsodpipe.manifest.saving import write_manifest
from vsodpipe.manifest.schema import schema
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.runtime.progress import Reporter


@pytest.fixture
def file(manifest_once, tmp_path: Path) -> Path:
    """A manifest without the data that it lists."""
    (tmp_path / "tiny.json").write_text(manifest_once.model_dump_json(exclude_none=True))
    return tmp_path / "tiny.json"


def test_splits_of_a_dataset_share_a_manifest(source: Source, with_flow: Path) -> None:
    assert source.manifest.name == "tiny"
    assert [(s.dataset, s.split, s.frames) for s in source.manifest.datasets] == [
        ("TINY_train", "train", 9),
        ("TINY_test", "test", 5),
    ]
    assert Path(source.root) == with_flow.resolve()
    frame = source.split("TINY_test").videos[0].frames[2]
    assert frame.img == "TINY_test/dice/RGB/00002.png"
    assert images.read_image(source.path(frame.img)).shape == (40, 56, 3)
    assert source.split("TINY_train").videos[0].size == (48, 64)


def test_written_manifests_read_back_equal(source: Source, with_flow: Path, tmp_path: Path) -> None:
    files = write_manifest(source.manifest, tmp_path / "again", with_flow)
    assert [f.name for f in files] == ["tiny.json", "tiny_train.txt", "tiny_test.txt"]
    assert read_manifest(files[0]).manifest == source.manifest


def test_names_that_differ_in_case_have_files_of_their_own(source: Source, tmp_path: Path) -> None:
    train = source.split("TINY_train")
    splits = tuple(train.model_copy(update={"dataset": n}) for n in ("Toy_train", "toy_train"))
    manifest = source.manifest.model_copy(update={"datasets": splits})
    files = write_manifest(manifest, tmp_path / "toys", Path(source.root))
    assert [file.name for file in files] == ["tiny.json", "Toy_train.txt", "toy_train.txt"]


def test_several_processes_write_one_manifest(source: Source, tmp_path: Path) -> None:
    def write(_: int) -> list[bytes]:
        return [f.read_bytes() for f in write_manifest(source.manifest, tmp_path / "m", tmp_path)]

    with ThreadPoolExecutor(4) as pool:
        first, *others = pool.map(write, range(12))
    assert all(other == first for other in others)


def test_root_is_relative_so_that_both_can_move(source: Source, tmp_path: Path) -> None:
    assert source.manifest.root == "../datasets"
    moved = tmp_path / "moved"
    moved.mkdir()
    (tmp_path / "manifests").rename(moved / "manifests")
    assert read_manifest(moved / "manifests/tiny.json").root == str((moved / "datasets").resolve())


def test_txt_rows(source: Source, with_flow: Path) -> None:
    rows = (source.file.parent / "tiny_test.txt").read_text().splitlines()
    assert len(rows) == 5
    paths = [Path(word) for word in rows[4].split(" ")]
    assert [p.relative_to(with_flow / "TINY_test" / "dice").as_posix() for p in paths] == [
        "RGB/00004.png",
        "GT/00004.png",
        "FLOW/00004.jpg",
    ]


def test_txt_with_blanks_and_gaps(data_root: Path, tmp_path: Path, quiet: Reporter) -> None:
    (data_root / "TINY_test" / "dice").rename(data_root / "TINY_test" / "two dice")
    (data_root / "TINY_test" / "two dice" / "GT" / "00001.png").unlink()
    made = build_manifests(["TINY_test"], data_root, tmp_path, quiet)["tiny"]
    rows = write_manifest(made, tmp_path, data_root)[1].read_text().splitlines()
    assert rows[1].split("\t")[1:] == ["-", "-"]
    assert rows[0].split("\t")[1].endswith("two dice/GT/00000.png")


def test_chosen_datasets_only(with_flow: Path, tmp_path: Path, quiet: Reporter) -> None:
    made = build_manifests(["TINY_test"], with_flow, tmp_path, quiet)
    assert [s.dataset for s in made["tiny"].datasets] == ["TINY_test"]
    assert len(build_manifests(["tiny"], with_flow, tmp_path, quiet)["tiny"].datasets) == 2
    with pytest.raises(UsageError, match="Did you mean TINY_test"):
        build_manifests(["TINY_tst"], with_flow, tmp_path, quiet)
    with pytest.raises(UsageError, match="no dataset in"):
        build_manifests([], tmp_path / "nowhere", tmp_path, quiet)


@pytest.mark.parametrize(
    "names", [["tiny", "TINY_train"], ["TINY_train", "tiny"], ["TINY_test", "tiny", "TINY_test/"]]
)
def test_a_dataset_is_listed_once(
    with_flow: Path, tmp_path: Path, quiet: Reporter, names: list[str]
) -> None:
    (made,) = build_manifests(names, with_flow, tmp_path, quiet).values()
    assert [s.dataset for s in made.datasets] == ["TINY_train", "TINY_test"]


def test_datasets_dropped_from_a_manifest_are_reported(
    source: Source, with_flow: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    out, reporter = source.file.parent, Reporter(quiet=True)
    (part,) = build_manifests(["TINY_test"], with_flow, out, reporter).values()
    warn_of_dropped_datasets(source.manifest, out, reporter)
    assert "no longer contains" not in capsys.readouterr().err
    warn_of_dropped_datasets(part, out, reporter)
    assert "tiny.json no longer contains TINY_train" in capsys.readouterr().err
    source.file.write_text("{")
    warn_of_dropped_datasets(part, out, reporter)
    assert "no longer contains" not in capsys.readouterr().err


def test_an_unpacked_download_is_left_out(
    data_root: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    shutil.move(data_root / "TINY_train", data_root / "DAVIS_train")
    shutil.copytree(data_root / "TINY_test/dice/RGB", data_root / "DAVIS/JPEGImages/480p/dice")
    made = build_manifests([], data_root, tmp_path, Reporter())
    assert [s.dataset for s in made["davis"].datasets] == ["DAVIS_train"]
    assert f"vsodpipe import davis {data_root.as_posix()}/DAVIS" in capsys.readouterr().err
    assert len(build_manifests(["davis"], data_root, tmp_path, Reporter())["davis"].datasets) == 1
    (named,) = build_manifests(["DAVIS"], data_root, tmp_path, Reporter())["davis"].datasets
    assert named.dataset == "DAVIS"


def test_without_flow_of_the_last_frame(data_root: Path, tmp_path: Path, quiet: Reporter) -> None:
    engine = flows.create("dis", preset="ultrafast")
    options = flow_job.FlowOptions(tail="none")
    flow_job.compute_dataset_flow(catalogue.find("TINY_train", data_root), engine, options, quiet)
    (split,) = build_manifests(["TINY_train"], data_root, tmp_path, quiet)["tiny"].datasets
    for video in split.videos:
        assert [f.flow is None for f in video.frames] == [False] * (len(video.frames) - 1) + [True]
    assert split.flow is not None and split.flow["tail"] == "none"
    (data_root / "TINY_train/cube/FLOW/10.jpg").unlink()
    with pytest.raises(DataError, match="cube: frame 10 has no flow"):
        build_manifests(["TINY_train"], data_root, tmp_path, quiet)


def test_datasets_outside_the_root_have_no_manifest(
    data_root: Path, tmp_path: Path, quiet: Reporter, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "clip.mp4").write_bytes(b"x")
    shutil.copytree(data_root / "TINY_test", tmp_path / "elsewhere")
    for place in ("clip.mp4", "elsewhere"):
        dataset = catalogue.find(str(tmp_path / place), data_root)
        with pytest.raises(UsageError, match=f"{place}: not a dataset in the data root"):
            build_folder_split(dataset, data_root, quiet)
    monkeypatch.chdir(tmp_path)
    inside = catalogue.find(str(data_root / "TINY_test"), Path("datasets"))
    split = build_folder_split(inside, Path("datasets"), quiet)
    assert split.videos[0].frames[0].img == "TINY_test/dice/RGB/00000.png"


@needs_posix("names that are bytes")
def test_names_that_are_not_utf8(data_root: Path, tmp_path: Path, quiet: Reporter) -> None:
    video = data_root / "TINY_test" / "dice"
    try:
        video.rename(data_root / "TINY_test" / os.fsdecode(b"d\xefce"))
    except OSError:
        pytest.skip("this file system takes only UTF-8")
    with pytest.raises(DataError, match="Rename the files"):
        build_manifests(["TINY_test"], data_root, tmp_path, quiet)
    root = data_root.rename(data_root.with_name(os.fsdecode(b"d\xefta")))
    with pytest.raises(DataError, match="at root: .* is not UTF-8 text"):
        build_manifests(["TINY_train"], root, tmp_path, quiet)


def test_mask_of_another_size(with_flow: Path, tmp_path: Path, quiet: Reporter) -> None:
    mask = with_flow / "TINY_train/cube/GT/10.png"
    mask.write_bytes(images.encode_png(np.zeros((48, 63), np.uint8)))
    with pytest.raises(DataError, match="expected 64x48.*got 63x48") as error:
        build_manifests([], with_flow, tmp_path, quiet)
    assert str(mask) in str(error.value)


def test_missing_flow_is_named(with_flow: Path, tmp_path: Path, quiet: Reporter) -> None:
    (with_flow / "TINY_train/cube/FLOW/10.jpg").unlink()
    with pytest.raises(DataError, match="cube: frame 10 has no flow"):
        build_manifests([], with_flow, tmp_path, quiet)
    shutil.rmtree(with_flow / "TINY_train/cube/FLOW")
    with pytest.raises(DataError, match=r"1 of 2 videos have no flow \(first: cube\)"):
        build_manifests([], with_flow, tmp_path, quiet)


def test_two_kinds_of_flow_in_a_split(with_flow: Path, tmp_path: Path, quiet: Reporter) -> None:
    file = with_flow / "TINY_train/cube/FLOW/flow.json"
    file.write_bytes(
        flow_record.make_derived_record(
            {**flow_record.read_metadata(file.parent), "tail": "zero"}
        ).dump()
    )
    with pytest.raises(DataError, match="flow with different settings") as error:
        build_manifests([], with_flow, tmp_path, quiet)
    assert "tail=backward" in str(error.value) and "tail=zero" in str(error.value)


OUTSIDE = [
    "../x.jpg",
    "/etc/passwd",
    "a/../../x.jpg",
    "C:/x.jpg",
    "..\\x.jpg",
    "file:///etc/passwd",
]


@pytest.mark.parametrize("path", OUTSIDE)
@pytest.mark.parametrize("key", ["img", "gt", "flow"])
def test_paths_cannot_leave_the_root(file: Path, key: str, path: str) -> None:
    values = json.loads(file.read_text())
    values["datasets"][0]["videos"][0]["frames"][1][key] = path
    file.write_text(json.dumps(values))
    with pytest.raises(DataError, match=f"videos.0.frames.1.{key}.*leaves the manifest's root"):
        read_manifest(file)


NAMES = ["a/b", "a\\b", "..", ".", "", "/", "a\0", "\ud800"]


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("level", ["dataset", "video", "frame"])
def test_names_are_one_part_of_a_path(file: Path, level: str, name: str) -> None:
    values = json.loads(file.read_text())
    split = values["datasets"][0]
    items = {
        "dataset": split,
        "video": split["videos"][0],
        "frame": split["videos"][0]["frames"][0],
    }
    items[level]["dataset" if level == "dataset" else "name"] = name
    file.write_text(json.dumps(values))
    with pytest.raises(DataError, match="is not (one part of a path|UTF-8 text)"):
        read_manifest(file)


@pytest.mark.parametrize("level", ["dataset", "video", "frame"])
def test_names_are_unique(file: Path, level: str) -> None:
    values = json.loads(file.read_text())
    splits: list[Any] = values["datasets"]
    lists = {
        "dataset": splits,
        "video": splits[0]["videos"],
        "frame": splits[0]["videos"][1]["frames"],
    }
    lists[level].append(lists[level][0])
    file.write_text(json.dumps(values))
    with pytest.raises(DataError, match="appears 2 times"):
        read_manifest(file)


@pytest.mark.parametrize(
    "flow", [{"engine": {}}, {"fingerprint": 1}, {"fingerprint": "x", "engine": "dis"}, "x", []]
)
def test_flow_is_a_record_with_a_fingerprint(source: Source, flow: object) -> None:
    values = json.loads(source.file.read_text())
    assert isinstance(source.manifest.datasets[0].flow, dict)
    values["datasets"][0]["flow"] = flow
    source.file.write_text(json.dumps(values))
    with pytest.raises(DataError, match=r"at datasets\.0\.flow"):
        read_manifest(source.file)


@pytest.mark.parametrize(
    "text", ["[]", "{", '{"engine": {}}', '{"fingerprint": "x", "engine": "dis"}', "[" * 100_000]
)
def test_flow_records_edited_by_hand(
    with_flow: Path, tmp_path: Path, quiet: Reporter, text: str
) -> None:
    file = with_flow / "TINY_train/cube/FLOW/flow.json"
    file.write_text(text)
    with pytest.raises(DataError, match=r"flow\.json: not a .*Delete") as error:
        build_manifests([], with_flow, tmp_path, quiet)
    assert "\n" not in str(error.value)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"version": 3}, "at version"),
        ({"datasets": []}, "at datasets"),
        ({"datasets": "x"}, "at datasets"),
        ({"more": 1}, "at more"),
        ({"root": None}, "at root"),
        ({"root": "a\0"}, "at root"),
    ],
)
def test_faults_are_one_line_with_their_place(source: Source, change: dict, words: str) -> None:
    values = {**json.loads(source.file.read_text()), **change}
    source.file.write_text(json.dumps(values))
    with pytest.raises(DataError, match=words) as error:
        read_manifest(source.file)
    assert "\n" not in str(error.value) and str(source.file) in str(error.value)


@pytest.mark.parametrize("text", ["", "{", "[]", "\ud800".encode("utf-8", "surrogatepass"), "1"])
def test_files_that_are_not_manifests(tmp_path: Path, text: str | bytes) -> None:
    file = tmp_path / "m.json"
    file.write_bytes(text if isinstance(text, bytes) else text.encode())
    with pytest.raises(DataError, match=r"m\.json: (not a|is not UTF-8)"):
        read_manifest(file)


def test_schema_file_is_up_to_date() -> None:
    """To update it: `python -m vsodpipe.manifest.schema > manifests/manifest.schema.json`."""
    assert (ROOT / "manifests" / "manifest.schema.json").read_text() == schema()


def test_the_example_is_valid() -> None:
    example = read_manifest(ROOT / "manifests" / "example.json")
    assert example.manifest.datasets[0].dataset == "DAVIS_train"


def test_masks_in_an_unusual_folder_are_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write_video(tmp_path / "cam" / "dog", 1, 2)
    (tmp_path / "cam/dog/GT").rename(tmp_path / "cam/masks")
    build_folder_split(catalogue.find("cam", tmp_path), tmp_path, Reporter(quiet=True))
    said = " ".join(capsys.readouterr().err.split())
    assert f"cam has no masks; {tmp_path / 'cam/masks'} is not used." in said


def test_masks_and_depth_of_still_images(tmp_path: Path, quiet: Reporter) -> None:
    root = tmp_path / "datasets"
    for place in ("RGB/{}", "GT/{}_mask", "DEPTH/{}", "THERMAL/{}"):
        for name in ("a", "b"):
            grey = images.encode_png(np.full((6, 8), 255, np.uint8))
            write_bytes(root / "VT5000_train" / f"{place.format(name)}.png", grey)
    made = build_manifests(["VT5000_train"], root, tmp_path, quiet)["vt5000"]
    read = read_manifest(write_manifest(made, tmp_path, root)[0]).manifest
    frame = read.datasets[0].videos[1].frames[0]
    assert frame.gt == "VT5000_train/GT/b_mask.png"
    assert frame.depth == "VT5000_train/DEPTH/b.png"
    assert frame.thermal == "VT5000_train/THERMAL/b.png"


@pytest.mark.parametrize("weight", [0, -1, float("inf"), "much"])
def test_weights_are_positive_numbers(source: Source, weight: object) -> None:
    values = source.manifest.model_dump(mode="json")
    values["datasets"][0]["weight"] = weight
    source.file.write_text(json.dumps(values))
    with pytest.raises(DataError, match=r"weight"):
        read_manifest(source.file)


def test_still_images_need_no_flow(
    vsodpipe: Callable[..., tuple[int, str, str]], tmp_path: Path, data_root: Path
) -> None:
    for folder in ("RGB", "GT"):
        grey = images.encode_png(np.full((6, 8), 255, np.uint8))
        write_bytes(data_root / "DUTS_train" / folder / "a.png", grey)
    code, _, err = vsodpipe("manifest", "DUTS_train", "--data", data_root)
    assert code == 0 and "has no flow yet" not in err
    assert "TINY_train: has no flow yet" in vsodpipe("manifest", "TINY_train")[2]


@pytest.mark.slow
def test_raw_flow_is_flow_and_leads_to_a_store(
    vsodpipe: Callable[..., tuple[int, str, str]], data_root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert vsodpipe("flow", "TINY_train", "--engine", "dis", "--format", "vectors")[0] == 0
    err = vsodpipe("manifest", "TINY_train")[2]
    assert "no flow yet" not in err
    assert err.endswith("Next: vsodpipe pack TINY_train --flow vectors\n")
    monkeypatch.setenv("VSODPIPE_DATA", "elsewhere")
    err = vsodpipe("manifest", "TINY_train", "--data", data_root)[2]
    command = shlex.split(err.split("Next: vsodpipe ")[1])
    assert command[-2:] == ["--data", "datasets"]
    assert vsodpipe(*command)[0] == 0


def test_a_manifest_that_could_not_be_read_is_not_written(source, tmp_path, monkeypatch):
    monkeypatch.setattr("vsodpipe.manifest.schema.MAX_BYTES", 1000)
    with pytest.raises(UsageError, match="14 frames are too many for a manifest"):
        write_manifest(source.manifest, tmp_path / "out", source.root)
    assert not list((tmp_path / "out").glob("*.*"))
