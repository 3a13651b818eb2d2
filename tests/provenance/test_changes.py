"""After a user's edit, a command gives today's result, or names the command that leads to it."""

import os
import shutil
import sys
from dataclasses import replace
from itertools import product
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from sequences import files, footage
from sequences.edits import play_edits
from sequences.journey import ENGINE, SHORT
from sequences.shell import refuse, succeed

import vsodpipe as vp
from helpers.systems import needs_links
from vsodpipe.models import own_file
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


def follow_status():
    commands = succeed("trace").value["commands"]
    for command in commands:
        succeed(command.removeprefix("vsodpipe "))
    assert not list_faults()
    return commands


def read_masks():
    return np.array([sample["gt"][0] for sample in vp.VideoDataset("toy_test", keys=["gt"])])


@pytest.mark.parametrize("command", [IMPORT, PACK], ids=["import", "pack"])
@pytest.mark.parametrize("before", [{"empty_masks": (2,)}, {"without_masks": (2,)}], ids=str)
def test_corrected_and_added_masks_are_named_with_a_remedy(command, before):
    write_clip(video=replace(SHORT, **before))
    succeed(command)
    assert not list_faults()
    write_masks(SHORT)
    with pytest.raises(vp.VsodpipeError, match="differs from its sources"):
        read_masks()
    follow_status()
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
    assert follow_status() == ["vsodpipe import --own toy_test"]
    assert not read_masks()[2].any()


def test_skipped_masks_of_several_objects_are_no_change():
    write_clip("a file per object", replace(SHORT, without_masks=(2,)))
    succeed(f"{PACK} --stride 2")
    assert not list_faults()
    write_masks(SHORT, "a file per object")
    assert follow_status()


def test_a_copy_of_a_store_follows_its_original():
    write_clip(video=replace(SHORT, empty_masks=(2,)))
    succeed(PACK.replace("toy_test.zarr", "whole.zarr"))
    succeed("pack datasets/whole.zarr --compression lossless --out datasets/toy_test.zarr")
    assert not list_faults()
    write_masks(SHORT)
    with pytest.raises(vp.VsodpipeError, match="whole.zarr: differs from its sources"):
        read_masks()
    assert len(follow_status()) == 2 and read_masks()[2].any()


@pytest.mark.slow
def test_a_copy_of_a_manifest_outlasts_a_new_video_in_its_store():
    write_clip()
    succeed(PACK.replace("toy_test.zarr", "whole.zarr"))
    succeed("manifest datasets/whole.zarr --name first")
    succeed("pack manifests/first.json --compression lossless --out datasets/copy.zarr")
    files.save_video_file(Path("clips/dog.avi"), replace(SHORT, recording=1))
    succeed(PACK.replace("toy_test.zarr", "whole.zarr"))
    assert vp.VideoDataset("datasets/copy.zarr").videos == ["copy/cat"]


@needs_links
@pytest.mark.parametrize("command", ["manifest rows.txt", "pack rows.txt --out datasets/rows.zarr"])
def test_what_is_made_of_a_list_follows_that_list(command):
    files.add_video("disk", "cat", SHORT)
    Path("data").symlink_to("disk")
    rows = [f"data/cat/RGB/{n:05d}.png data/cat/GT/{n:05d}.png\n" for n in SHORT.frames]
    Path("rows.txt").write_text("".join(rows[:-1]))
    succeed(command)
    assert not list_faults()
    Path("rows.txt").write_text("".join(rows))
    assert follow_status() == [f"vsodpipe {command.replace('rows.txt --out ', '')}"]


def test_flow_that_an_import_deletes_is_proposed_with_its_engine():
    write_clip(video=replace(SHORT, without_masks=(6,)))
    succeed(IMPORT)
    succeed("flow toy_test --engine dis --preset ultrafast")
    files.save_video_file(Path("clips/cat.avi"), replace(SHORT, frames=SHORT.frames[:-1]))
    (command,) = succeed(f"{IMPORT} --confirm cat").list_next()
    assert command == ("flow", "toy_test", "--engine", "dis", "--preset", "ultrafast")
    with pytest.raises(vp.VsodpipeError, match=" ".join(command)):
        vp.VideoDataset("toy_test", keys=("img", "flow"))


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


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_random_edits_give_what_a_fresh_project_gives(seed):
    play_edits(seed)


@pytest.mark.slow
def test_the_status_lists_all_commands_in_order():
    write_clip()
    succeed(IMPORT)
    succeed("flow toy_test --engine dis")
    succeed("pack toy_test --size 16")
    succeed("manifest datasets/toy_test.zarr --where 'frame > 0' --name part")
    files.save_video_file(Path("clips/dog.avi"), replace(SHORT, recording=1))
    names = [command.split()[1] for command in follow_status()]
    assert names == ["import", "flow", "pack", "manifest"]
    assert len(vp.VideoDataset("part", keys=["img"])) == 12


@pytest.mark.slow
def test_a_store_notices_its_maps_and_added_videos_in_a_copy(monkeypatch):
    os.mkdir("first")
    monkeypatch.chdir("first")
    write_clip()
    edge = Path("edges/cat/00000.png")
    files.save_image(edge, footage.render_depth(SHORT, 0))
    succeed(f"{PACK} --map edge=edges")
    shutil.copytree(".", "../second")
    monkeypatch.chdir("../second")
    assert not list_faults()
    files.save_image(edge, np.zeros(SHORT.size, np.uint8))
    assert "cat (edge)" in list_faults()[0] and follow_status()
    assert not vp.VideoDataset("toy_test", keys=["edge"])[0]["edge"].any()
    files.save_video_file(Path("clips/dog.avi"), replace(SHORT, recording=1))
    assert "clips/dog.avi" in list_faults()[0] and follow_status()
    succeed("pack datasets/toy_test.zarr --remove dog")
    assert not list_faults()
    files.save_video_file(Path("clips/cow.avi"), replace(SHORT, recording=2))
    files.save_video_file(Path("more/hen.avi"), replace(SHORT, recording=3))
    succeed("pack more --out datasets/toy_test.zarr")
    succeed("pack datasets/toy_test.zarr --remove hen")
    assert "clips/cow.avi" in list_faults()[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    "name, is_gone", [*product(["rows.txt", "whole.zarr"], [False, True]), ("clips", False)]
)
def test_corrected_maps_have_a_remedy_with_and_without_the_frames(name, is_gone):
    files.save_video_file(Path("clips/cat.avi"), SHORT)
    for frame in range(2):
        files.save_image(Path(f"frames/cat/{frame:05d}.png"), footage.render_image(SHORT, frame))
    Path("rows.txt").write_text("frames/cat/00000.png\nframes/cat/00001.png\n")
    edge = Path("edges/cat/00000.png")
    files.save_image(edge, footage.render_depth(SHORT, 0))
    succeed("pack rows.txt --size native --out whole.zarr")
    succeed(f"pack {name} --size native --map edge=edges --out datasets/toy_test.zarr")
    files.save_image(edge, np.zeros(SHORT.size, np.uint8))
    for folder in ("frames", "clips", "whole.zarr") if is_gone else ():
        shutil.rmtree(folder)
    assert follow_status() == ["vsodpipe pack datasets/toy_test.zarr"]
    assert not vp.VideoDataset("datasets/toy_test.zarr", keys=["edge"])[0]["edge"].any()
    succeed("pack datasets/toy_test.zarr --format hdf5")
    assert list(Path("datasets").glob("*.h5"))


@pytest.mark.slow
def test_the_map_of_a_longer_video_does_not_stop_the_removal_of_another():
    for name, recording in (("cat", 0), ("dog", 1)):
        files.save_video_file(Path(f"clips/{name}.avi"), replace(SHORT, recording=recording))
        files.save_image(Path(f"edges/{name}/00000.png"), footage.render_depth(SHORT, 0))
    succeed("pack clips --size native --map edge=edges --out datasets/toy_test.zarr")
    frames = len(SHORT.frames) + 2
    files.save_image(Path(f"edges/cat/{frames - 1:05d}.png"), footage.render_depth(SHORT, 0))
    remove = "pack datasets/toy_test.zarr --remove dog"
    assert "matches no frame" in refuse(remove).text
    files.save_video_file(Path("clips/cat.avi"), replace(SHORT, frames=tuple(range(frames))))
    assert "cat has changed since packing" in succeed(remove).text
    succeed("pack datasets/toy_test.zarr --confirm cat")
    assert vp.VideoDataset("toy_test", keys=["edge"])[frames - 1]["edge"].any()


@pytest.mark.slow
def test_a_correction_outlasts_the_packing_of_another_video():
    write_clip(video=replace(SHORT, empty_masks=(2,)))
    succeed(PACK)
    write_masks(SHORT)
    files.save_video_file(Path("more/dog.avi"), replace(SHORT, recording=1))
    succeed("pack more --out datasets/toy_test.zarr")
    assert "cat (gt)" in list_faults()[0]


@pytest.mark.slow
def test_a_run_is_older_than_its_masks_but_not_than_its_held_out_videos():
    files.add_dataset("datasets/toy_train", 2)
    Path("net.py").write_text(NETWORK)
    Path("layers.py").write_text("def finish(logits): return logits\n")
    succeed(f"{TRAIN} --manifest toy_train --set validate.split=train")
    assert "older" not in succeed("trace").value["steps"][-1]["about"]
    shutil.copy("datasets/toy_train/v0/GT/00003.png", "datasets/toy_train/v0/GT/00000.png")
    status = succeed("trace").value
    assert status["fits"] and "trained on older data" in status["steps"][-1]["about"]


def test_what_a_network_file_defines_is_used_or_named():
    text = NETWORK.replace("from layers import finish", "TRAINS_ON = ('img',)")
    hooks = "def augment_batch(sample, stage): return 1\ndef objective(network, sample): pass\n"
    Path("hooks.py").write_text(text + hooks)
    model = vp.models.load(own_file.register_network("hooks.py"))
    assert model.augment_batch(None, None) == 1
    hook, constant = model.list_unused_names()
    assert "objective would not be used" in hook and "not be used: TRAINS_ON" in constant


@pytest.mark.slow
def test_a_store_notices_the_deletion_of_a_linked_mask():
    write_clip("white")
    succeed(IMPORT)
    succeed("pack toy_test --size 16")
    Path("masks/cat/00002.png").unlink()
    assert [command.split()[1] for command in follow_status()] == ["import", "pack"]


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "--where 'frame > 0' --name part"])
def test_corrected_frames_of_a_list_get_their_flow_before_its_manifest(options):
    files.add_video("data", "cat", SHORT)
    rows = [f"data/cat/RGB/{n:05d}.png data/cat/GT/{n:05d}.png\n" for n in SHORT.frames]
    Path("rows.txt").write_text("".join(rows))
    succeed("flow rows.txt --engine dis")
    succeed(f"manifest rows.txt {options}")
    files.save_image(Path("data/cat/RGB/00002.png"), footage.render_image(SHORT, 5))
    assert [command.split()[1] for command in follow_status()] == ["flow", "manifest"]
    assert "flow" in vp.VideoDataset(f"manifests/{'part' if options else 'rows'}.json")[0]
