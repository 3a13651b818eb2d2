"""After a user's edit, a command gives today's result, or names the command that leads to it."""

import os
import shlex
import shutil
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

import vsodpipe as vp
from sequences import files, footage
from sequences.journey import ENGINE, SHORT
from sequences.shell import refuse, succeed
from vsodpipe.runtime import own_code

NETWORK = """from torch import nn
from layers import finish
class Net(nn.Conv2d):
    def __init__(self): super().__init__(3, 1, 1)
    def forward(self, img): return finish(super().forward(img))
"""
TRAIN = "train net.py --run runs/a --device cpu --set epochs=1 --set data.size=[30,50]"
IMPORT = "import --own toy_test clips --masks masks"
PACK = "pack clips --masks masks --engine dis --size native --out datasets/toy_test.zarr"


@pytest.fixture(autouse=True)
def forget_networks(monkeypatch):
    monkeypatch.setattr(vp.models, "_registered", {})


def write_masks(video, encoding="palette"):
    for frame in video.annotated:
        labels = footage.render_labels(video, frame)
        files.save_labels(Path(f"masks/cat/{frame:05d}.png"), labels, encoding)


def write_clip(encoding="palette", video=SHORT):
    files.save_video_file(Path("clips/cat.avi"), SHORT)
    write_masks(video, encoding)


def list_faults(path=""):
    return [step["fault"] for step in succeed(f"trace {path}").value["steps"] if step["fault"]]


def read_masks():
    return np.array([sample["gt"][0] for sample in vp.VideoDataset("toy_test", keys=["gt"])])


@pytest.mark.parametrize("command", [IMPORT, PACK], ids=["import", "pack"])
@pytest.mark.parametrize("before", [{"empty_masks": (2,)}, {"without_masks": (2,)}], ids=str)
def test_corrected_and_added_masks_are_named_with_a_remedy(command, before, caplog):
    write_clip(video=replace(SHORT, **before))
    succeed(command)
    assert not list_faults()
    write_masks(SHORT)
    read_masks()
    assert "sources have changed" in caplog.text
    for _ in range(2):  # the manifest of a store follows it
        for fault in list_faults()[:1]:
            succeed(fault.partition("Run: vsodpipe ")[2])
    assert not list_faults()
    assert (255 * read_masks() == [footage.render_mask(SHORT, n) for n in SHORT.frames]).all()
    shutil.rmtree("masks")
    shutil.rmtree("clips")
    assert not list_faults()


@pytest.mark.parametrize("encoding", ["white", "palette"])
def test_a_copy_of_a_project_has_its_own_masks(encoding, monkeypatch):
    os.mkdir("first")
    monkeypatch.chdir("first")
    write_clip(encoding)
    succeed(IMPORT)
    shutil.copytree(".", "../second", symlinks=True)
    monkeypatch.chdir("../second")
    assert not list_faults()
    write_masks(replace(SHORT, empty_masks=(2,)), encoding)
    for fault in list_faults():
        assert shlex.split(fault.partition("Run: vsodpipe ")[2]) == IMPORT.split()
        succeed(IMPORT)
    assert not read_masks()[2].any()


def test_added_videos_get_the_stride_of_the_dataset():
    write_clip()
    succeed(f"{IMPORT} --stride 3")
    files.save_video_file(Path("more/dog.avi"), replace(SHORT, recording=1))
    result = succeed("import --own toy_test more").value
    assert result["toy_test"] == {"videos": 2, "frames": 6}


def test_an_edit_of_a_module_reaches_the_maps(monkeypatch):
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    write_clip()
    succeed(IMPORT.replace("_test", "_train"))
    Path("net.py").write_text(NETWORK)
    Path("layers.py").write_text("def finish(logits): return logits - 50\n")
    succeed(f"{TRAIN} --manifest toy_train")
    test = "test net.py --checkpoint runs/a --manifest toy_train --dataset toy_train --device cpu"
    assert not succeed(test).names("since the training")
    Path("layers.py").write_text("def finish(logits): return logits + 50.0\n")
    assert succeed(test).names("imports has changed since the training")
    saliency = Path("runs/a/maps/toy_train/cat/00002.png")
    assert np.asarray(Image.open(saliency)).min() == 255
    saliency.write_bytes(b"")
    succeed(test)
    assert not saliency.stat().st_size
    succeed(f"{test} --force")
    assert saliency.stat().st_size
    monkeypatch.setattr(vp.models, "_registered", {})
    assert not list_faults("runs/a/maps")
    files.save_video_file(Path("clips/dog.avi"), replace(SHORT, recording=1))
    succeed(IMPORT.replace("_test", "_train"))
    assert succeed("report runs/a --manifest toy_train").names("cannot be reproduced")


def test_the_code_of_a_network_is_what_it_imports_of_the_user():
    texts = {
        "nets/net.py": "import json, torch\nfrom . import near\ndef f(): import tools.late",
        "nets/near.py": "from .deep.last import *",
        "nets/deep/last.py": "from .. import near",
        "tools/__init__.py": "",
        "tools/late.py": "",
        "tools/unused.py": "",
    }
    for name, text in texts.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)
    found = own_code.list_own_imports(Path("nets/net.py"))
    assert found == sorted(Path(name).resolve() for name in [*texts][1:-1])


def test_the_flow_of_a_store_is_found():
    files.add_video("datasets/toy_train", "cat", SHORT)
    succeed(f"pack toy_train --engine {ENGINE} --size native")
    Path("net.py").write_text(
        NETWORK.replace("from layers import finish", "").replace("img)", "img, flow)", 1)
    )
    assert "--manifest datasets/toy_train.zarr" in refuse(f"{TRAIN} --manifest toy_train").error
    clips = vp.VideoDataset.from_recipe("net.py", "toy_train", settings=["data.flow=vectors"])
    assert clips[0]["flow"].shape[0] == 2
