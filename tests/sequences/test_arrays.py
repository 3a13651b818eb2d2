"""Object IDs, ignored pixels and own maps: what the journey of known pixels leaves out."""

import runpy
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn
from torchvision.transforms import v2

import vsodpipe as vp
from helpers import ROOT
from helpers.slow import slow_except
from sequences import files, footage
from sequences.journey import ENGINE, SHORT
from sequences.shell import refuse, succeed
from vsodpipe import arrays
from vsodpipe.errors import DataError, UsageError
from vsodpipe.store.reader import Store

VIDEOS = {"cat": SHORT, "dog": replace(SHORT, recording=1)}
PACK = "pack toy_train --size native --compression lossless"
SHAPE = SHORT.size
RAMP = np.arange(SHAPE[0] * SHAPE[1]).reshape(SHAPE)
BLOCKS = RAMP // (5 * SHAPE[1])
OWN_MAPS = {
    "mask": ("png", np.uint8(BLOCKS % 2 * 255), 255),
    "scalar": ("png", np.uint8(RAMP % 256), 255),
    "labels": ("png", np.uint16(BLOCKS * 13107), 1),
    "image": ("png", np.uint8(np.dstack([RAMP % 256, BLOCKS, 40 * BLOCKS])), 255),
    "float": ("npy", np.float32(RAMP / 7 - 50), 1),
}
"""Role -> the suffix of a file that shows it, its values, and the one that is 1 in a sample."""


def save_map(file, values):
    file = Path(file)
    file.parent.mkdir(parents=True, exist_ok=True)
    np.save(file, values) if file.suffix == ".npy" else files.save_image(file, values)


def write_dataset(encoding="palette", folder="datasets/toy_train"):
    for name, video in VIDEOS.items():
        for frame in video.frames:
            save_map(f"{folder}/{name}/RGB/{frame:05d}.png", footage.render_image(video, frame))
            labels = footage.render_labels(video, frame)
            files.save_labels(Path(f"{folder}/{name}/GT/{frame:05d}.png"), labels, encoding)


def write_edges(frames=SHORT.frames):
    for name, video in VIDEOS.items():
        for frame in frames:
            save_map(f"edges/{name}/{frame:05d}.png", footage.render_mask(video, frame))


@pytest.mark.slow
@pytest.mark.parametrize("role", slow_except(["labels"], OWN_MAPS))
def test_the_role_of_a_map_is_found_and_its_values_are_kept(role):
    suffix, values, one = OWN_MAPS[role]
    write_dataset("white", "frames")
    save_map(f"own/cat/00001.{suffix}", values)
    assert f"role {role}" in succeed("import --own toy_train frames --map own=own").text + str(
        succeed("import --own toy_train frames --map own=own").value
    )
    succeed(f"{PACK} --format hdf5")
    succeed("unpack datasets/toy_train.h5 --out copy")
    succeed("manifest datasets/toy_train.h5 --where 'frame < 4' --name part")
    for source in ("toy_train", "datasets/toy_train.h5", "copy/toy_train", "manifests/part.json"):
        for transform in (None, v2.Compose([v2.ColorJitter(0.5), v2.Pad(2), v2.CenterCrop(SHAPE)])):
            data = vp.VideoDataset(source, keys=["own"], frames_per_clip=2, transform=transform)
            sample = data[0]
            assert sample["has_own"].tolist() == [False, True] and not sample["own"][0].any()
            assert sample["own"].dtype == (torch.int64 if role == "labels" else torch.float32)
            actual = sample["own"][1].permute(1, 2, 0).numpy()
            assert np.allclose(actual, np.atleast_3d(values) / one, atol=1e-6), source


def test_the_flags_of_a_map_follow_the_frames_that_a_transform_picks():
    write_dataset()
    write_edges(frames=[0, 1])
    succeed(f"{PACK} --map edge=edges")

    def pick(sample):
        return {key: value[[3, 1]] for key, value in sample.items()}

    options = {"keys": ("img", "edge"), "frames_per_clip": 4, "transform": pick}
    sample = vp.VideoDataset("datasets/toy_train.zarr", **options)[0]
    assert sample["has_edge"].tolist() == [False, True]


@pytest.mark.slow
def test_a_map_is_added_without_computing_flow_and_outlives_its_folder(monkeypatch):
    write_dataset("white")
    write_edges()
    succeed(f"{PACK} --engine {ENGINE}")
    url = "datasets/toy_train.zarr"
    assert Store(url).metadata["schema"]["version"] == 1
    monkeypatch.setattr(footage, "render_flow", None)
    succeed(f"pack toy_train --engine {ENGINE} --map edge=edges")
    assert Store(url).metadata["schema"]["version"] == 3
    save_map("edges/dog/00002.png", np.uint8(BLOCKS % 2))
    assert "--map edge:mask=edges" in refuse(f"pack toy_train --engine {ENGINE}").text
    save_map("edges/dog/00002.png", np.uint8(BLOCKS % 2 * 255))
    succeed(f"pack toy_train --engine {ENGINE}")
    shutil.rmtree("edges")
    succeed(f"pack {url} --remove cat")
    assert (Store(url).read(0, 2, "edge") == BLOCKS % 2).all()
    succeed(f"store {url} --check --preview sheet.png")


@pytest.mark.slow
def test_a_store_without_object_ids_gets_them(monkeypatch):
    write_dataset()
    with monkeypatch.context() as patch:
        patch.setattr("vsodpipe.datasets.masks.objects.list_arrays", lambda encoding: ())
        succeed(PACK)
    with pytest.raises(DataError, match="has no object_ids.*pack them again"):
        vp.VideoDataset("datasets/toy_train.zarr", keys=["object_ids"])
    assert vp.VideoDataset("toy_train", keys=["object_ids"])[0]["object_ids"].max() == 2
    succeed("pack toy_train")
    succeed("unpack datasets/toy_train.zarr --out copy")
    with Image.open("copy/toy_train/cat/OBJECT_IDS/00000.png") as image:
        assert image.mode == "P" and np.unique(image).tolist() == [0, 1, 2]
    assert "object_ids" not in vp.VideoDataset("datasets/toy_train.zarr")[0]


@pytest.mark.parametrize("engine", ["", f"--engine {ENGINE}"], ids=["files", "decoded"])
def test_depth_keeps_its_colours(engine):
    write_dataset("white")
    for name, video in VIDEOS.items():
        for frame in video.frames:
            save_map(f"datasets/toy_train/{name}/DEPTH/{frame:05d}.png", OWN_MAPS["image"][1])
    succeed(f"pack toy_train --size native --compression jpeg {engine}")
    depth = vp.VideoDataset("datasets/toy_train.zarr", dtype=torch.uint8)[0]["depth"]
    assert (depth.permute(1, 2, 0).numpy() == OWN_MAPS["image"][1]).all()


@pytest.mark.parametrize(
    ("option", "error"),
    [
        ("edges", "expected NAME=FOLDER"),
        ("gt=edges", "is taken"),
        ("edge:colour=edges", "expected one of the roles"),
        ("edge=nowhere", "is not a local folder"),
        ("edge=empty", "no files found"),
        ("edge=small", "expected 50x30"),
        ("edge=stray", "matches no frame"),
    ],
)
def test_bad_maps_are_refused(option, error):
    write_dataset("white")
    write_edges()
    Path("empty").mkdir()
    save_map("small/cat/00000.png", np.zeros((8, 8), np.uint8))
    save_map("stray/cat/00077.png", np.zeros(SHAPE, np.uint8))
    assert error in refuse(f"{PACK} --map {option}").error
    assert error in refuse(f"import --own other datasets/toy_train --map {option}").error


def test_an_unused_folder_gets_a_note_whose_command_reads_it():
    write_dataset("white", "frames")
    for name in VIDEOS:
        save_map(f"frames/{name}/Edge/00000.png", OWN_MAPS["mask"][1])
    (note,) = [
        line for line in succeed("import --own toy frames").text.split("\n") if "--map" in line
    ]
    succeed(note.partition(": vsodpipe ")[2])
    assert vp.VideoDataset("toy", keys=["edge"])[0]["edge"].any()
    with pytest.raises(UsageError, match="map='normal=FOLDER'"):
        vp.VideoDataset("toy", keys=["normal"])


def test_davis17_has_both_sets_of_annotations():
    for frame in SHORT.frames:
        image = footage.render_image(SHORT, frame)
        save_map(f"DAVIS/JPEGImages/480p/judo/{frame:05d}.jpg", image)
        labels = footage.render_labels(SHORT, frame)
        for folder, own in (("Annotations", labels), ("Annotations_unsupervised", labels & 1)):
            files.save_labels(Path(f"DAVIS/{folder}/480p/judo/{frame:05d}.png"), own, "palette")
    succeed("import davis17 DAVIS")
    sample = vp.VideoDataset("DAVIS17_val", keys=("object_ids", "ignore"))[0]
    assert sample["object_ids"].max() == 2 and sample["ignore"].sum() == 8
    assert vp.VideoDataset("DAVIS17U_val", keys=["object_ids"])[0]["object_ids"].max() == 1


def test_a_card_of_the_user_keeps_the_name_davis17():
    write_dataset("white", "download")
    succeed("import --own DAVIS17_val download")
    Path("datasets/cards").mkdir()
    Path("datasets/cards/davis17.toml").write_text(
        'name = "DAVIS17"\ntitle = "Ours"\nhome = "here"\n[[layouts]]\n'
        'img = "{video}/RGB/{frame}.png"\ngt = "{video}/GT/{frame}.png"\n[splits.test]\n'
    )
    succeed("import davis17 download")
    assert len(vp.VideoDataset("DAVIS17_test").videos) == 2


class Constant(nn.Module):
    def __init__(self):
        super().__init__()
        self.bias = nn.Parameter(torch.zeros(()))

    def forward(self, img):
        return self.bias.expand_as(img[:, :1])


class TakesMaps(Constant):
    def forward(self, img, object_ids, edge):
        assert object_ids.dtype == torch.int64 and object_ids.shape == edge.shape
        assert set(object_ids.unique().tolist()) <= {0, 1, 2} and 0 < edge.max() <= 1
        return self.bias + object_ids + edge


FIT = {"size": SHAPE, "epochs": 1, "batch_size": 14, "threads": 0, "device": "cpu", "quiet": True}


def test_the_default_loss_leaves_out_ignored_pixels():
    write_dataset()
    sgd = {"optim.kind": "sgd", "optim.weight_decay": 0, "optim.schedule": "constant"}
    run = vp.fit(Constant, "toy_train", lr=1, settings=sgd, **FIT)
    labels = np.array([footage.render_labels(v, n) for v in VIDEOS.values() for n in v.frames])
    share = np.mean([(own[own != footage.VOID] > 0).mean() for own in labels])
    network = vp.Predictor(run, network=Constant, device="cpu").network
    assert network.bias.item() == pytest.approx(share - 0.5, abs=1e-6)


def test_network_and_loss_get_maps_by_name():
    write_dataset(folder="frames")
    succeed("import --own toy_train frames")
    with pytest.raises(DataError, match="has no edge. Add it with --map edge=FOLDER"):
        vp.fit(TakesMaps, "toy_train", **FIT)
    write_edges()
    succeed("import --own toy_train frames --map edge=edges")
    calls = []

    def loss(logits, gt, edge, ignore, has_edge):
        calls.append(edge.shape == ignore.shape == gt.shape and ignore.any() and has_edge.all())
        return logits.mean()

    augment = {"augment.flip": 0.5, "augment.rotate": 10, "augment.crop": 3, "scales": [1, 1.5]}
    settings = augment | {"validate.split": "train"}
    vp.fit(TakesMaps, "toy_train", loss=loss, settings=settings, **FIT)
    assert calls and all(calls)


@pytest.mark.slow
def test_an_objective_gets_maps_by_name():
    write_dataset()
    Path("own.py").write_text(
        "from pathlib import Path\n"
        "from torch import nn\n"
        "class Own(nn.Conv2d):\n"
        "    def __init__(self): super().__init__(3, 1, 1)\n"
        "def objective(network, sample, stage, epoch, object_ids):\n"
        "    Path('seen').write_text(str(object_ids.unique().tolist()))\n"
        "    return network(sample['img']).mean()\n"
    )
    vp.fit("own.py", "toy_train", **FIT)
    assert Path("seen").read_text() == "[0, 1, 2]"


def test_each_clip_draws_its_step():
    write_dataset()
    options = {"frames_per_clip": 2, "frame_step": (1, 3), "dtype": torch.uint8}
    clips = [batch["img"][0] for batch in vp.VideoLoader(vp.VideoDataset("toy_train", **options))]
    times = [[footage.read_bar_code(i.permute(1, 2, 0).numpy())[1] for i in clip] for clip in clips]
    assert {last - first for first, last in times} == {1, 3}


@pytest.mark.slow
def test_the_example_propagates_objects(monkeypatch, capsys):
    write_dataset()
    succeed(f"pack toy_train --engine {ENGINE} --direction both --size native --out objects.zarr")
    example = ROOT / "examples/propagate_objects.py"
    monkeypatch.setattr(sys, "argv", [str(example), "objects.zarr"])
    runpy.run_path(str(example))
    text, _, jf = capsys.readouterr().out.rpartition(": ")
    assert "2 objects in 1 held-out" in text and float(jf) > 0.3


@pytest.mark.slow
def test_a_further_built_in_array_takes_one_entry_in_the_table():
    write_dataset("white")
    save_map("datasets/toy_train/cat/Parts/00000.png", OWN_MAPS["labels"][1])
    entry = '[arrays.parts]\nrole = "labels"\nfolder_names = ["parts"]\n'
    program = f"""
import pathlib, sys
read_text = pathlib.Path.read_text
def add_entry(file, **options):
    is_table = file.samefile({str(Path(arrays.__file__).with_suffix(".toml"))!r})
    return read_text(file, **options) + {entry!r} * is_table
pathlib.Path.read_text = add_entry
import vsodpipe as vp
vp.commands.pack("toy_train", size="native")
vp.commands.unpack("datasets/toy_train.zarr", out="copy")
for source in ("toy_train", "datasets/toy_train.zarr", "copy/toy_train"):
    print(int(vp.VideoDataset(source, keys=["parts"])[0]["parts"].max()))
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert done.stdout.split()[-3:] == ["65535"] * 3, done.stderr
