"""`vsodpipe flow --occlusion`: the masks, and that other commands take no notice of them."""

import json

import numpy as np
import pytest
from PIL import Image

from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.discovery import local_videos
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.files import read_flo
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime.progress import Reporter

LEVELS = (0, 1, 3, 6, 10)
WIDTH = 24


def slide(frame, following):
    """Move right by the difference of the levels; the top row is inconsistent."""
    flow = np.zeros((*frame.shape[:2], 2), np.float32)
    flow[..., 0] = following.mean() - frame.mean()
    flow[0, :, 0] = 2
    return flow


def write_frames(folder, levels=LEVELS):
    for number, level in enumerate(levels):
        image = np.full((16, WIDTH, 3), level, np.uint8)
        write_bytes(folder / f"{number:05d}.png", images.encode_png(image))


@pytest.mark.parametrize(
    ("direction", "gap", "tail"),
    [("forward", 1, "zero"), ("backward", 1, "repeat"), ("both", 2, "backward")],
)
def test_masks_belong_to_their_flow(tmp_path, direction, gap, tail):
    write_frames(tmp_path / "S/a/RGB")
    options = FlowOptions(tail, formats=("flo",), direction=direction, gap=gap, occlusion=True)
    dataset = catalogue.find("S", tmp_path)
    flow_job.compute_dataset_flow(dataset, flows.create(slide), options, Reporter(quiet=True))
    for way in options.directions:
        name = "FLOW" if way == "forward" else "FLOW_BACKWARD"
        masks = tmp_path / f"S/a/{name}_OCCLUSION"
        files = sorted((tmp_path / f"S/a/{name}_FLO").glob("*.flo"))
        assert [file.stem for file in files] == sorted(file.stem for file in masks.glob("*.png"))
        assert flow_record.read_metadata(masks)["direction"] == way
        for file in files:
            flow = read_flo(file)
            target = np.arange(WIDTH) + flow[..., 0]
            expected = (target < 0) | (target >= WIDTH)
            expected[0] = flow.any()
            with Image.open(masks / f"{file.stem}.png") as mask:
                assert mask.mode == "L"
                np.testing.assert_array_equal(mask, expected * 255)


@pytest.mark.parametrize(
    "frames", ["S/{}/RGB", "S/JPEGImages/480p/{}", "S/JPEGImages/{}", "S/frames/{}", "S/{}"]
)
def test_masks_are_no_videos_and_no_ground_truth(vsodpipe, tmp_path, frames):
    root = tmp_path / "root"
    for video in "ab":
        write_frames(root / frames.format(video), LEVELS[:2])
    command = ("flow", root / "S", "--engine", "dis", "--preset", "ultrafast", "--json")
    assert vsodpipe(*command)[0] == 0
    before = local_videos.find_videos([str(root / "S")], root), catalogue.list_datasets(root)
    code, out, _ = vsodpipe(*command, "--occlusion")
    assert code == 0 and sum("_OCCLUSION" in folder for folder in json.loads(out)["folders"]) == 2
    assert (
        local_videos.find_videos([str(root / "S")], root),
        catalogue.list_datasets(root),
    ) == before
    assert json.loads(vsodpipe(*command, "--occlusion")[1])["computed"] == 0
    if before[1]:
        assert vsodpipe("manifest", "--data", root, "--out", tmp_path / "manifests")[0] == 0
        assert "OCCLUSION" not in (tmp_path / "manifests/s.json").read_text()


def test_masks_below_out(vsodpipe, tmp_path):
    write_frames(tmp_path / "clip")
    command = ("flow", tmp_path / "clip", "--engine", "dis", "--occlusion", "--out", tmp_path / "o")
    code, out, _ = vsodpipe(*command, "--dry-run", "--json")
    assert code == 0 and json.loads(out)["written"]["occlusion forward"]["files"] == len(LEVELS)
    assert vsodpipe(*command, "--preview", tmp_path / "preview.png")[0] == 0
    assert sorted(path.name for path in (tmp_path / "o").iterdir()) == ["FLOW", "FLOW_OCCLUSION"]
