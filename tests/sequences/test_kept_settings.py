"""A setting is given once, and holds through updates, on every road, and in what is proposed next.

The cases are taken from the fields of the settings, so a new field fails here until it has one.
"""

import csv
import json
import re
import shlex
from dataclasses import fields
from pathlib import Path
from unittest.mock import Mock

import cv2
import numpy as np
import pytest
import torch
from torchvision.models.optical_flow import raft_small

import vsodpipe as vp
from sequences import reference_metrics
from vsodpipe import models
from vsodpipe.datasets.engine_options import RECORDED_OPTIONS
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.store.reader import Store

SIZE = (32, 48)
UNLABELLED = 2
"""The frame of each video that has only the value 7."""
READINGS = {
    "classes": ("--class 2", {2}, {255}),
    "masks_as": ("--masks-as objects", {1, 2, 7, 255}, set()),
    "void": ("--void 7 --void 1", {2}, {1, 7, 255}),
}
"""Field -> its option, the foreground, and void. Detection gives 1, 2 and 7, with 255 as void."""
FLOW = "flow lab_train --engine dis --preset ultrafast"
ROADS = {
    "import": ("import --own lab_train frames --masks labels", "lab_train", "datasets/lab_train"),
    "manifest": ("manifest", "manifests/lab.json"),
    "selection": ("manifest lab_train --video * --name part", "part", "manifests/part.json"),
    "selection of a manifest": ("manifest manifests/lab.json --video * --name part", "part"),
    "store of files": ("pack lab_train --size native", "datasets/lab_train.zarr"),
    "store of a manifest": ("pack manifests/lab.json --size native", "datasets/lab_train.zarr"),
    "hdf5": ("pack lab_train --size native --format hdf5", "datasets/lab_train.h5"),
    "decoded dataset": ("pack lab_train --size native --occlusion", "datasets/lab_train.zarr"),
    "decoded videos": (
        "pack frames --masks labels --size native --engine dis --out lab_train.zarr",
        *("lab_train.zarr", "manifests/lab_train.json"),
    ),
}
"""The command that gets the option, and the names by which its result opens."""
NETWORK = """import torch
class Net(torch.nn.Conv2d):
    def __init__(self): super().__init__(3, 1, 1)
    def forward(self, img): return super().forward(img)
"""
TRAINING = "--workers 0 --run run --set epochs=1 --set batch=2 --set data.size=[32,48]"


class Lab:
    """Videos with class maps in the current folder, and the commands that run on them."""

    def __init__(self, vsodpipe):
        self.vsodpipe = vsodpipe
        self.images, self.masks = "datasets/lab_train/{}/RGB", "datasets/lab_train/{}/GT"
        self.labels = {}

    def run(self, command, code=0):
        status, self.printed, said = self.vsodpipe(*shlex.split(command))
        assert status == code, said
        return said

    def use_own_folders(self, prefix=""):
        self.images, self.masks = prefix + "frames/{}", prefix + "labels/{}"

    def add_video(self, name, length=None):
        seed = ord(name[0]) - ord("a")
        cells = np.random.default_rng(seed).integers(0, 255, (6, 8, 3), np.uint8)
        for frame in range(length or 5 + seed):
            image = np.roll(cv2.resize(cells, SIZE[::-1]), frame * (1 + seed), 1)
            save(f"{self.images.format(name)}/{frame:05d}.png", image)
            self.label(name, frame, None if frame == UNLABELLED else frame + seed)

    def label(self, video, frame, shift):
        label = np.full(SIZE, 7 if shift is None else 0, np.uint8)
        if shift is not None:
            label[3:9, 4:14], label[24:29, 6:20], label[4:10, 30:42] = 1, 255, 7
            label[12:21, 5 + shift : 16 + 2 * shift] = 2
        self.labels[video, frame] = label
        save(f"{self.masks.format(video)}/{frame:05d}.png", label)

    def check_samples(self, name, foreground, void):
        dataset = vp.VideoDataset(name, keys=("img", "gt", *(["ignore"] if void else [])))
        for (video, frame), label in self.labels.items():
            sample = dataset.read(video, [frame])
            is_void = np.isin(label, [*void])
            assert bool(sample["valid"]) != is_void.all(), (name, video, frame)
            assert np.array_equal(sample["gt"].reshape(SIZE), np.isin(label, [*foreground]))
            if void and not is_void.all():
                assert np.array_equal(sample["ignore"].reshape(SIZE), is_void)

    def check_scores(self, name, foreground, void, option=""):
        skips_void = 7 in void or "--skip-void" in option  # only --void makes 7 void
        rows = []
        for (video, frame), label in self.labels.items():
            saliency = np.where(np.roll(label, 2, 1) > 0, 200, 20 + frame).astype(np.uint8)
            save(f"maps/{video}/{frame:05d}.png", saliency)
            gt, counts = np.isin(label, [*foreground]), ~np.isin(label, [*void])
            if counts.any():
                counts |= not skips_void
                rows.append(reference_metrics.measure_mask((saliency >= 128) & counts, gt))
        said = self.run(f"eval maps --manifest {name} --protocol pysod --json {option}")
        (result,) = json.loads(self.printed)["methods"]["maps"]["datasets"].values()
        for key in ("j_mean", "f_mean"):
            assert result["total"][key] == pytest.approx(reference_metrics.average(rows)[key])
        assert result["protocol"].get("skips_void", False) == skips_void
        assert said.count("count as background") == (bool(void) and not skips_void)

    def follow_advice(self, said):
        """Run each `Next:` as printed, but for a tiny network; return the data of its training."""
        for _ in range(4):
            for step in said.rpartition("Next: ")[2].strip().split(" && "):
                command = step.removeprefix("vsodpipe ")
                if command.startswith("train dbsnet "):
                    Path("net.py").write_text(NETWORK)
                    self.run(f"{command.replace('dbsnet', 'net.py')} {TRAINING}")
                    return [command.split()[-1], *Path().rglob("*.32x48.zarr")]
                said = self.run(command)
        pytest.fail(f"the advice leads to no training: {said}")


def save(file, image):
    Path(file).parent.mkdir(parents=True, exist_ok=True)
    cv2.imwrite(file, image)


@pytest.fixture
def lab(vsodpipe, monkeypatch):
    monkeypatch.setattr(models, "_registered", {})  # each test has a net.py of its own
    return Lab(vsodpipe)


QUICK = {("void", "decoded videos"), ("masks_as", "manifest"), ("classes", "store of files")}


@pytest.mark.parametrize(
    ("field", "road"),
    [
        pytest.param(
            field.name, road, marks=() if (field.name, road) in QUICK else pytest.mark.slow
        )
        for field in fields(MaskReading)
        for road in ROADS
    ],
)
@pytest.mark.sweep(3)
def test_a_reading_is_given_once(lab, field, road):
    option, *truth = READINGS[field]
    command, *names = ROADS[road]
    if " frames " in command:
        lab.use_own_folders()

    def update(option=""):
        if " frames " not in command:
            lab.run(FLOW)
        if "manifests/" in command:
            lab.run("manifest")
        said = lab.run(f"{command} {option}")
        for name in names:
            lab.check_samples(name, *truth)
        return said

    lab.add_video("a")
    update(option)
    lab.add_video("b")
    lab.label("a", 1, shift=9)
    assert f"keeps {option}" in update()
    lab.label("b", UNLABELLED, shift=3)
    lab.label("a", 3, shift=None)
    said = update()
    lab.run("trace")
    assert "outdated" not in lab.printed.replace("Nothing is outdated", "")
    if command.startswith("pack"):
        lab.run(f"store {names[0]} --check")
    lab.check_scores(names[0], *truth)
    lab.check_scores(names[-1], *truth, f"{option} --skip-void")  # to repeat it is no error
    for name in lab.follow_advice(lab.run(FLOW) if road == "import" else said):
        lab.check_samples(name, *truth)


@pytest.mark.slow
@pytest.mark.parametrize(
    "road", ["manifest", "store of files", "decoded dataset", "decoded videos"]
)
@pytest.mark.parametrize("frame, shift", [(UNLABELLED, 4), (1, None)])
def test_a_mask_that_gains_or_loses_all_labels_outdates_its_result(lab, road, frame, shift):
    if road == "decoded videos":
        lab.use_own_folders()
    lab.add_video("a")
    if road != "decoded videos":
        lab.run(FLOW)
    lab.run(f"{ROADS[road][0]} --class 2 --void 7")
    lab.label("a", frame, shift)
    _, printed, said = lab.vsodpipe("trace")
    commands = [
        line.split(None, 1)[1]
        for line in (printed + said).splitlines()
        if line.strip().startswith("vsodpipe ")
    ]
    assert commands
    for command in commands:
        lab.run(command)
    lab.check_samples(ROADS[road][1], {2}, {7, 255})


@pytest.mark.slow
@pytest.mark.parametrize("road", ["import", "manifest", "store of files", "decoded videos"])
def test_a_video_may_be_all_void_and_void_can_be_taken_back(lab, road):
    command, name, *_ = ROADS[road]
    if " frames " in command:
        lab.use_own_folders()
    lab.add_video("a")
    lab.add_video("b")
    for frame in range(5):
        lab.label("a", frame, None)
    assert "add --void 7" in lab.run(f"{command} --class 2")
    assert "add --void" not in lab.run(f"{command} --void 7")
    lab.check_samples(name, {2}, {7, 255})
    lab.run(f"{command} --void none")
    lab.run(command)
    lab.check_samples(name, {2}, {255})


@pytest.mark.parametrize("road", ["manifest", "selection", "store of files"])
def test_ambiguous_masks_need_their_option_only_once(lab, road):
    lab.add_video("a")
    for (video, frame), label in lab.labels.items():
        label[:] = 255
        label[10:, 8:38] = 0
        save(f"{lab.masks.format(video)}/{frame:05d}.png", label)
    command, name, *_ = ROADS[road]
    assert "--masks-as" in lab.run(command, code=2)
    lab.run(f"{command} --masks-as black")
    lab.run(command)
    lab.check_samples(name, {0}, set())


@pytest.mark.parametrize(
    "command", ["import --own lab_train", "pack --size native --out datasets/lab_train.zarr"]
)
def test_a_changed_class_applies_to_all_videos(lab, command):
    def run(video, option=""):
        return lab.run(f"{command} {video}/frames --masks {video}/labels {option}")

    for video in "ab":
        lab.use_own_folders(f"{video}/")
        lab.add_video(video)
    run("a", "--class 2")
    run("b")
    lab.check_samples("lab_train", {2}, {255})
    run("a", "--class 1")
    lab.check_samples("lab_train", {1}, {255})


@pytest.mark.parametrize(
    "first", ["manifest", pytest.param("pack lab_train --out s.zarr", marks=pytest.mark.slow)]
)
def test_a_folder_is_not_read_without_its_recorded_options(lab, first):
    lab.add_video("a")
    lab.run(f"{first} --class 2")
    for command in ("stats lab_train", "manifest lab_train --video a --name one"):
        said = lab.run(command, code=2)
        assert "are read with --class 2 in" in said
        lab.run(command.replace("lab_train", re.search(r"Name (\S+) instead", said)[1]))
    lab.run("pack lab_train --size 16", code=2)
    lab.run("pack lab_train --size 16 --masks-as objects")
    with pytest.raises(vp.VsodpipeError, match=r"with class_=\['2'\] in"):
        vp.VideoDataset("datasets/lab_train", keys=("img", "gt"))
    assert len(vp.VideoDataset("datasets/lab_train", keys=("img",)))


@pytest.mark.slow
def test_void_in_the_commands_that_keep_no_reading(lab):
    lab.add_video("a")
    option, *truth = READINGS["void"]
    lab.check_scores("lab_train", *truth, option)
    lab.run("stats lab_train")  # whose cached values are of other masks
    lab.run(f"stats lab_train {option} --csv frames.csv")
    areas = [
        row["mask_area"] for row in csv.DictReader(Path("frames.csv").read_text().splitlines())
    ]
    assert float(areas[1]) == pytest.approx((lab.labels["a", 1] == 2).mean(), rel=1e-3)
    assert not areas[UNLABELLED]
    lab.run("report maps --manifest lab_train --skip-void")
    assert "without void pixels" in Path("report.html").read_text()
    lab.run(FLOW)
    said = lab.run("train dbsnet --manifest lab_train --stage debug --set epochs=1 --workers 0")
    assert "knows no void" not in said and "ignore for the loss: lab_train" in said
    lab.run(f"{FLOW} --format vectors"), lab.run("pack lab_train --flow both")
    said = lab.run("train motion --manifest lab_train --stage debug --set steps_per_epoch=2")
    assert "knows no void" not in said and "ignore for the loss: lab_train" in said
    Path("net.py").write_text(NETWORK)
    assert "knows no void" not in lab.run(f"train net.py --manifest lab_train {TRAINING}")


@pytest.mark.slow
@pytest.mark.parametrize("skips_void", [True, False])
def test_a_run_resumes_with_the_loss_that_it_began_with(lab, monkeypatch, skips_void):
    lab.add_video("a")
    lab.run(FLOW)
    lab.run(f"manifest lab_train {READINGS['void'][0]}")
    command = "train dbsnet --manifest manifests/lab.json --workers 0"
    with monkeypatch.context() as patch:
        if not skips_void:  # as up to release 0.10
            patch.setattr("vsodpipe.train.job.add_ignored_pixels", lambda _, stage, __: stage)
        patch.setattr("vsodpipe.train.epoch_loop.train_step", Mock(side_effect=KeyboardInterrupt))
        lab.run(f"{command} --stage debug --set epochs=1 --run run", code=130)
    assert ("ignore for the loss" in lab.run(f"{command} --resume run")) == skips_void


def test_txt_rows_come_with_a_way_to_plain_masks(lab):
    lab.add_video("a")
    said = lab.run("manifest --class 2")
    lab.run(said.partition("For such loaders, run: vsodpipe ")[2].splitlines()[0])
    (file,) = Path().glob("*-davsod/**/ground-truth/*00001.png")
    assert np.array_equal(cv2.imread(str(file), 0), (lab.labels["a", 1] == 2) * 255)


@pytest.mark.slow
@pytest.mark.parametrize(("road", "area"), [("import", 0.035), ("import", 0), ("manifest", 0.035)])
def test_a_selection_is_outdated_by_another_reading(lab, road, area):
    command, name, *_ = ROADS[road]
    if road == "import":
        lab.use_own_folders()
    lab.add_video("a")
    lab.run(f"{command} --class 2")
    select = f"manifest {name} --name large --where 'mask_area >= {area}'"
    lab.run(select)
    lab.run(f"{command} --class 7")
    assert select in "".join(lab.vsodpipe("trace")[1:])
    lab.run(select)
    assert select not in "".join(lab.vsodpipe("trace")[1:])
    lab.check_samples("large", {7}, {255})


RAFT = "--weights small.pth --updates 4"
FLOW_SETTINGS = {
    "engine": "--engine dis",
    "preset": "--engine dis --preset ultrafast",
    "max_side": "--engine dis --max-side 40",
    "weights": RAFT,
    "updates": "--weights small.pth --updates 2",
    "tolerance": f"{RAFT} --tolerance 50",
    "precision": f"{RAFT} --precision bf16",
    "tail": "--engine dis --tail zero",
    "colour": "--engine dis --colour radius:3",
    "gap": "--engine dis --gap 2",
    "formats": "--engine dis --format png",
    "cuts": "--engine dis --cuts none",
}
FURTHER_FOLDERS = ("direction", "occlusion")
"""These options of `flow` choose which folders are written, and are no settings of one."""


@pytest.mark.parametrize(
    "field",
    [
        pytest.param(name, marks=() if name in ("preset", "gap") else pytest.mark.slow)
        for name in (*RECORDED_OPTIONS, *(field.name for field in fields(FlowOptions)))
        if name not in FURTHER_FOLDERS
    ],
)
def test_a_setting_of_flow_is_given_once(lab, field):
    options = FLOW_SETTINGS[field].split()
    if "small.pth" in options:
        torch.save(raft_small().state_dict(), "small.pth")

    def read_flow():
        return {file: file.read_bytes() for file in Path("datasets").rglob("FLOW/0*")}

    for video, repeated in zip("abcd", (options, [], options[:2], options[-2:]), strict=True):
        lab.add_video(video, length=2 if "small.pth" in options else 4)
        lab.run(f"flow lab_train {shlex.join(repeated)}")
    updated = read_flow()
    lab.run(f"flow lab_train {shlex.join(options)} --force")
    assert updated == read_flow() and len(updated) == len(lab.labels)


STORE_SETTINGS = {
    "size": "--size 16x24",
    "compression": "--compression jpeg",
    "flow": "--flow vectors",
    "flow_error": "--compression video --flow-error 0.5",
    "engine": "--preset ultrafast --max-side 40",
    "occlusion": "--occlusion",
    "direction": "--direction both",
    "stride": "--stride 2",
    "cuts": "--cuts none",
}
TESTED_ELSEWHERE = ("container", "fps")
"""The first is a part of the store's name. `pack/test_settings.py` has a video for the second."""


@pytest.mark.slow
@pytest.mark.parametrize(
    "field", [f.name for f in fields(DecodeSettings) if f.name not in TESTED_ELSEWHERE]
)
def test_a_setting_of_a_store_is_given_once(lab, field):
    lab.use_own_folders()
    pack = "pack frames --masks labels" + " --size native" * (field != "size")
    for video, options in zip("ab", (f"--engine dis {STORE_SETTINGS[field]}", ""), strict=True):
        lab.add_video(video)
        lab.run(f"{pack} --out grown/s.zarr {options}")
    lab.run(f"{pack} --out grown/s.zarr {STORE_SETTINGS[field]}")
    lab.run(f"{pack} --out fresh/s.zarr --engine dis {STORE_SETTINGS[field]}")
    grown, fresh = Store("grown/s.zarr"), Store("fresh/s.zarr")
    assert grown.metadata["packed_from"]["settings"] == fresh.metadata["packed_from"]["settings"]
    assert grown.arrays == fresh.arrays and grown.frames(1) == fresh.frames(1)
    for array in ("gt",) if field == "flow_error" else fresh.arrays:
        assert np.array_equal(grown.read(1, 1, array), fresh.read(1, 1, array))


# Flow that no default engine would give

MOTION_NETWORK = """import torch
class Net(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.bias = torch.nn.Parameter(torch.zeros(1))
    def forward(self, img, flow): return 4 * flow[:, :1] - 2 + self.bias
"""


def give_flow(lab, moving):
    """Write vectors in which the class `moving` moves, as a batch beside a mask."""
    for (video, frame), label in lab.labels.items():
        if (video, frame + 1) in lab.labels:
            flow = np.stack([label == moving, 0 * label]).astype(np.float32)
            Path("given", video).mkdir(parents=True, exist_ok=True)
            np.savez(f"given/{video}/{frame:05d}.npz", flow=flow[None], mask=label)


@pytest.mark.parametrize(
    "command, name",
    [
        ("import --own lab_train", "lab_train"),
        pytest.param("pack --size native --out s.zarr", "s.zarr", marks=pytest.mark.slow),
    ],
)
def test_given_vectors_reach_every_command(lab, command, name):
    lab.use_own_folders()
    lab.add_video("a")
    give_flow(lab, moving=2)
    command += " frames --masks labels"
    assert "only the first" not in lab.run(f"{command} --map flow=given")
    Path("net.py").write_text(MOTION_NETWORK)
    lab.run(f"train net.py --manifest {name} {TRAINING} --set data.flow=vectors")

    for moving in (2, 1):  # the store of the training is outdated the second time
        lab.run(f"test net.py --checkpoint run --manifest {name} --dataset {Path(name).stem}")
        saliency = cv2.imread(f"run/maps/{Path(name).stem}/a/00001.png", 0)
        assert np.array_equal(saliency > 127, lab.labels["a", 1] == moving)
        assert "other flow" not in lab.run(f"eval run/maps --manifest {name}") + lab.printed
        assert "test again" not in "".join(lab.vsodpipe("trace", "run/maps")[1:])
        give_flow(lab, moving=moving - 1)
        if name == "s.zarr":
            assert "a: its maps have changed" in "".join(lab.vsodpipe("store", name, "--check")[1:])
        lab.run(command)
        assert "test again" in "".join(lab.vsodpipe("trace", "run/maps")[1:])
    lab.run(f"report run --manifest {name}")
    assert f"--manifest {name} --dataset" in Path("report.html").read_text()


def test_given_flow_is_not_computed_until_an_import_drops_it(lab):
    lab.use_own_folders()
    lab.add_video("a")
    give_flow(lab, moving=2)
    lab.run("import --own lab_train frames --map flow=given")
    lab.run("manifest")
    lab.add_video("b")
    assert "vsodpipe flow" not in "".join(lab.vsodpipe("trace")[1:])
    lab.run("import --own lab_train frames --map flow=none")
    lab.run(FLOW)
    lab.run("import --own lab_train frames")
    assert "flow from dis" in lab.run("manifest")


def test_backward_flow_reaches_the_training(lab):
    lab.add_video("a")
    manifest, *_ = lab.follow_advice(lab.run(f"{FLOW} --direction backward --format png"))
    flow = vp.VideoDataset(manifest, keys=("img", "flow")).read("a", [1])["flow"]
    expected = cv2.imread("datasets/lab_train/a/FLOW_BACKWARD/00001.png")[..., ::-1]
    assert np.allclose(flow.reshape(3, *SIZE).permute(1, 2, 0), expected / 255)
    lab.add_video("b")
    assert "--direction backward" in lab.run("manifest", code=2)


@pytest.mark.parametrize(
    "folder, stem", [("datasets/lab", "{0}_{0}"), ("far/lab", "frame_{}_endo")]
)
def test_a_path_gives_the_videos_of_its_name(lab, folder, stem):
    for video in "ab":
        for frame in range(3):
            save(
                f"{folder}/{video}/RGB/{stem.format(frame)}.png",
                np.full((*SIZE, 3), frame, np.uint8),
            )
    assert list(vp.VideoDataset(folder, keys=("img",)).videos) == ["lab/a", "lab/b"]


def test_still_images_may_have_the_folders_of_davis(lab):
    for number in range(3):
        image = np.full((24 + 8 * number, 32, 3), 255, np.uint8)
        for folder in ("JPEGImages", "Annotations", "JPEGFlows"):
            save(f"datasets/lab_train/{folder}/photo_{number}.png", image)
    assert "3 images, flow from another program" in lab.run("manifest")
    assert "Annotations/photo_2.png" in Path("manifests/lab_train.txt").read_text()
