"""The flat layout of DPA, and folders of flow with other names."""

import json
import os
import shutil

import pytest

from helpers import write_video
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import DataError
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.output import shared_folder
from vsodpipe.io.files import write_bytes
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter

VIDEOS = ("bear", "bird_of_paradise")


@pytest.fixture
def root(tmp_path):
    """A data root with the same videos as flat_train and nested_train."""
    for seed, video in enumerate(VIDEOS):
        write_video(tmp_path / "nested_train" / video, seed, 3)
        for file in (tmp_path / "nested_train" / video).glob("*/*"):
            target = tmp_path / "flat_train" / file.parent.name / f"{video}_{file.name}"
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, target)
    return tmp_path


def compute_flow(root, name="flat_train", **options):
    options = flow_job.JobOptions(names=[name], engine="dis", data=root, **options)
    return flow_job.run(options, Reporter(quiet=True)).value


@pytest.mark.slow
def test_flow_is_written_where_the_loader_of_dpa_reads_it(root):
    compute_flow(root, formats=("jpg", "flo"), preview=root / "sheet.png")
    compute_flow(root, "nested_train")
    folder = root / "flat_train" / "FLOW"
    records = {f"{video}.flow.json" for video in VIDEOS}
    assert set(os.listdir(folder)) == {*os.listdir(root / "flat_train" / "RGB"), *records}
    nested = root / "nested_train" / "bear" / "FLOW" / "00001.jpg"
    assert (folder / "bear_00001.jpg").read_bytes() == nested.read_bytes()
    assert (root / "flat_train" / "FLOW_FLO" / "bear" / "bear_00001.flo").is_file()
    flat, expected = (open_source(n, data=root).manifest.datasets[0] for n in ("flat", "nested"))
    assert flat.flow == expected.flow
    assert tuple(video.name for video in flat.videos) == VIDEOS
    assert flow_hints.propose_options("flat_train", root) == ("--engine", "dis")


def test_only_the_flow_of_a_changed_video_is_replaced(root):
    compute_flow(root)
    for kind in ("RGB/bear_00002.jpg", "GT/bear_00002.png"):
        (root / "flat_train" / kind).unlink()
    (root / "flat_train/FLOW/bear_00002.jpg").unlink()
    assert compute_flow(root)["kept"] == 1
    with pytest.raises(DataError, match="other settings"):
        compute_flow(root, formats=("png",))
    compute_flow(root, formats=("png",), force=True)
    assert not list(root.glob("flat_train/FLOW/*.jpg"))


def test_a_run_that_is_interrupted_while_it_moves_images_continues(root, monkeypatch):
    replace = os.replace

    def interrupt(source, target):
        if target.name.endswith("_00001.jpg"):  # of both videos, whose threads run side by side
            raise KeyboardInterrupt
        replace(source, target)

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(shared_folder.os, "replace", interrupt)
        compute_flow(root)
    assert open_source("flat", data=root).manifest.datasets[0].flow is None
    compute_flow(root)
    assert len(os.listdir(root / "flat_train" / "FLOW")) == 6 + 2


def test_published_flow_is_used_and_not_overwritten(root):
    compute_flow(root)
    for record in root.glob("flat_train/FLOW/*.json"):
        record.unlink()
    with pytest.raises(DataError, match="did not write"):
        compute_flow(root, force=True)
    (split,) = open_source("flat", data=root).manifest.datasets
    assert split.flow["engine"] == {"engine": "unknown"}
    assert split.videos[0].frames[1].flow == "flat_train/FLOW/bear_00001.jpg"


@pytest.mark.parametrize(
    ("folder", "stems", "videos"),
    [
        ("lab_train", "bear_0 bear_1", ["bear"]),
        ("bear", "frame_0 frame_1", ["bear"]),
        ("lab", "select_1_0 select_1_1 select_2_0 select_2_1", ["select_1", "select_2"]),
        ("cam", "235958_466 235958_966 235959_033 235959_533", ["cam"]),
    ],
)
def test_file_names_tell_a_flat_dataset_from_one_video(tmp_path, folder, stems, videos):
    (tmp_path / folder / "RGB").mkdir(parents=True)
    for stem in stems.split():
        (tmp_path / folder / "RGB" / f"{stem}.jpg").touch()
    assert [video.name for video in catalogue.find(folder, tmp_path).videos] == videos


@pytest.mark.parametrize("stray", ["RGB/thumb.jpg", "GT/cow_00000.png", "GT/bear_00007.png"])
def test_a_file_of_no_frame_is_named(root, stray):
    (root / "flat_train" / stray).touch()
    with pytest.raises(DataError, match=stray):
        catalogue.find("flat_train", root)


@pytest.mark.parametrize(
    ("dataset", "name"), [("flat_train", "OF_FlowNet2"), ("nested_train", "flow_raft")]
)
def test_flow_with_another_name_is_used_or_named(root, vsodpipe, dataset, name):
    compute_flow(root, dataset)
    for folder in list((root / dataset).rglob("FLOW")):
        for record in folder.glob("*.json"):
            record.unlink()
        folder.rename(folder.with_name(name))
    arguments = ("manifest", dataset, "--data", root, "--out", root / "out")
    assert f"using the flow in {name}" in vsodpipe(*arguments)[2]
    (file,) = root.glob("out/*.json")
    assert name in json.loads(file.read_text())["datasets"][0]["videos"][1]["frames"][0]["flow"]
    compute_flow(root, dataset)
    assert f"the flow in {name} is not used" in vsodpipe(*arguments)[2]


def test_flow_that_a_published_layout_does_not_read_is_named(root, vsodpipe):
    shutil.copytree(root / "flat_train", root / "dpa" / "DAVIS_train")
    shutil.copytree(root / "flat_train" / "RGB", root / "dpa" / "DAVIS_train" / "flow_raft")
    for own_file in ("DAVIS_train.zarr/flow_picture/zarr.json", "runs/smcf-flow/run.json"):
        write_bytes(root / "dpa" / own_file, b"{}")
    assert "the flow in flow_raft is not used" in vsodpipe("manifest", root / "dpa")[2]
