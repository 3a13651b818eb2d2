"""The commands of rare errors and warnings, typed as printed, end what they were printed for."""

import os
import re
import shlex
import shutil
import tomllib
from pathlib import Path

import numpy as np
import pytest
from typer.testing import CliRunner

from helpers.serving import serving
from sequences import files, footage
from sequences.model import LENGTH, NATIVE, Video
from sequences.shell import TRAIN, refuse, run_command, succeed
from vsodpipe import VideoDataset, write_store
from vsodpipe.cli.app import app
from vsodpipe.errors import DataError
from vsodpipe.flows.compute import compute_video
from vsodpipe.flows.files import write_flo
from vsodpipe.store.reader import Store

FLOW = "flow A_train --engine dis"
TRAINING = shlex.join(TRAIN)
MANIFEST = "--manifest manifests/a.json"


@pytest.fixture(autouse=True)
def add_dataset():
    files.add_dataset("datasets/A_train", 2)


def follow(text, lead=": ", **placeholders):
    """Run the chain of commands that follows `lead` and ends a line. Return the last result."""
    match = re.search(f"{lead}(vsodpipe .*)", text)
    assert match, text
    for command in match[1].split(" && "):
        words = [placeholders.get(word, word) for word in shlex.split(command)[1:]]
        result = succeed(shlex.join(words))
    return result


def read_recipe():
    (file,) = Path("runs").glob("*/recipe.toml")
    return tomllib.loads(file.read_text())


@pytest.fixture
def make_read_only(monkeypatch):
    """Permissions do not bind root, who runs the tests in a container."""
    access = os.access

    def protect(folder):
        def check_access(path, mode, **options):
            is_inside = Path(path).resolve().is_relative_to(Path(folder).resolve())
            return access(path, mode, **options) and not (is_inside and mode & os.W_OK)

        monkeypatch.setattr(os, "access", check_access)

    return protect


@pytest.mark.parametrize("command", ["flow shared/B --engine dis", "manifest B --data shared"])
def test_a_read_only_dataset_is_imported(make_read_only, command):
    files.add_dataset("shared/B", 2)
    make_read_only("shared")
    result = refuse(command) if "flow" in command else succeed(command)
    follow(result.text, "(?:your own|Next): ")
    succeed("flow B --engine dis")
    assert len(VideoDataset("B")) == 2 * LENGTH


def test_vectors_of_a_list_are_packed():
    rows = sorted(Path("datasets/A_train").glob("*/RGB/*.png"))
    Path("list.txt").write_text("".join(f"{row}\n" for row in rows))
    packed = follow(succeed("flow list.txt --engine dis --format vectors").text, "Next: ")
    assert packed.value and Store(next(Path().rglob("*.zarr"))).has("flow").all()


def test_vectors_of_a_selection_are_packed():
    succeed(f"{FLOW} --format vectors")
    follow(succeed("manifest A_train --video v1 --name part").text, "Next: ")
    (store,) = [path for path in Path().rglob("*.zarr") if "part" in str(path)]
    assert Store(store).videos == ["v1"] and Store(store).has("flow").all()


def test_a_recipe_without_stages_is_replaced_by_the_printed_one():
    Path("mine.toml").write_text("epochs = 3\n")
    succeed(FLOW), succeed("manifest")
    train = f"{TRAINING} --manifest manifests/a.json --recipe mine.toml"
    words = shlex.split(refuse(train).error.partition("Print one: vsodpipe ")[2])
    printed = CliRunner().invoke(app, words).stdout
    Path("mine.toml").write_text(printed)
    succeed(train)
    assert tomllib.loads(printed).keys() >= read_recipe().keys()


def test_a_selection_is_exported_after_a_mask_was_deleted():
    succeed(FLOW), succeed("manifest A_train --video v1 --name part --out lists")
    Path("datasets/A_train/v1/GT/00007.png").unlink()
    export = "export lists/part.json --layout dpa --out exported"
    (command,) = re.findall("vsodpipe (.*)", refuse(export).text)
    succeed(command)
    assert succeed(export).value["sets"]["A_train"]["frames"] == LENGTH - 1


def test_a_store_is_unpacked_for_a_command_that_needs_files():
    succeed("pack A_train --size native --out a.zarr")
    follow(refuse("import --own copy a.zarr").error, "writes: ")
    succeed("import --own copy unpacked")
    assert len(VideoDataset("copy", keys=("img", "gt"))) == 2 * LENGTH


def test_a_manifest_gets_the_flow_that_pack_was_asked_for():
    succeed("manifest A_train --video v1 --name part")
    follow(refuse("pack manifests/part.json --engine dis --size 16 --out a.zarr").error, "Run: ")
    assert Store("a.zarr").videos == ["v1"] and Store("a.zarr").has("flow_picture").all()


def test_a_list_of_video_files_is_packed_with_an_engine_for_the_cpu():
    files.add_clip("a", Video(7))
    Path("list.txt").write_text("clips/a.avi\n")
    follow(refuse("manifest list.txt").error, "store: ")
    assert "flow from dis" in succeed("manifest datasets/list.zarr").text


def test_a_selection_takes_in_a_new_video_of_its_store():
    files.add_clip("a", Video(7))
    succeed("pack clips --size 16 --out s.zarr")
    succeed("manifest s.zarr --name mine")
    files.add_clip("b", Video(8))
    succeed("pack clips --size 16 --out s.zarr")
    follow(succeed("stats manifests/mine.json").text, "run: ")
    assert succeed("stats manifests/mine.json").value["frames"] == 2 * LENGTH


def test_backward_flow_is_packed_for_a_store():
    files.add_clip("a", Video(7))
    succeed("pack clips --engine dis --size 16 --out s.zarr")
    with pytest.raises(DataError) as refusal:
        VideoDataset("s.zarr", keys=("img", "flow_backward"))
    follow(str(refusal.value), VIDEOS="clips")
    assert VideoDataset("s.zarr", keys=("img", "flow_backward"))[1]["flow_backward"].any()


def test_flow_of_other_frames_is_computed_again():
    succeed(FLOW)
    files.save_image(Path("datasets/A_train/v0/RGB/00001.png"), footage.render_image(Video(9), 0))
    assert "Run vsodpipe flow again" in str(succeed("trace datasets/A_train/v0/FLOW").value)
    succeed(FLOW)
    assert "again" not in str(succeed("trace datasets/A_train/v0/FLOW").value)


def train_and_score():
    files.add_video("datasets/A_val", "w", Video(20))
    succeed("flow A_train A_val --engine dis"), succeed("manifest")
    tested = follow(succeed(f"{TRAINING} {MANIFEST} --run runs/a").text, "Next: ")
    follow(tested.text, "Next: ")


@pytest.mark.slow
def test_scores_of_corrected_masks_are_computed_again():
    train_and_score()
    shutil.copy("datasets/A_val/w/GT/00001.png", "datasets/A_val/w/GT/00005.png")
    succeed("manifest")
    (trace,) = re.findall(r"see vsodpipe (trace [\w/]+)", str(succeed("trace").value))
    assert "run vsodpipe eval again" in str(succeed(trace).value)
    succeed(f"eval runs/a/maps {MANIFEST}")
    assert "again" not in str(succeed(trace).value)


@pytest.mark.slow
def test_maps_of_earlier_weights_are_predicted_again():
    train_and_score()
    succeed(f"{TRAINING} {MANIFEST} --run other --set optim.lr=0.01")
    shutil.copytree("other/checkpoints", "runs/a/checkpoints", dirs_exist_ok=True)
    assert "run vsodpipe test again" in str(succeed("trace runs/a/maps").value)
    assert "Run vsodpipe test with --force" in refuse(f"eval runs/a/maps {MANIFEST}").error
    succeed(f"test {TRAIN[1]} --checkpoint runs/a {MANIFEST} --force")
    assert "again" not in succeed(f"eval runs/a/maps {MANIFEST}").text
    assert "again" not in str(succeed("trace runs/a/maps").value)


@pytest.mark.slow
def test_leaks_among_too_many_frames_are_searched_later(monkeypatch):
    monkeypatch.setattr("vsodpipe.train.leaks.MAX_FRAMES", 1)
    files.add_video("datasets/A_val", "other", Video(20))
    succeed("flow A_train A_val --engine dis"), succeed("manifest")
    (check,) = re.findall("Run: vsodpipe (.*)", succeed(f"{TRAINING} {MANIFEST}").text)
    assert check.startswith("manifest --check") and "leak:" not in succeed(check).text


def test_a_copied_manifest_leads_to_one_with_the_new_video():
    files.add_clip("a", Video(7))
    succeed("pack clips --size 16 --out s.zarr")
    shutil.copy("manifests/s.json", "manifests/copy.json")
    files.add_clip("b", Video(8))
    succeed("pack clips --size 16 --out s.zarr")
    Path("manifests/s.json").unlink()
    follow(succeed("stats manifests/copy.json").text, "run: ")
    assert succeed("stats manifests/s.json").value["frames"] == 2 * LENGTH


def test_a_list_with_vectors_works_once_they_are_in_the_flow_folder():
    images = sorted(Path("datasets/A_train/v0/RGB").glob("*.png"))
    for image in images:
        write_flo(Path("given", f"{image.stem}.flo"), np.ones((*NATIVE, 2), np.float32))
    rows = (f"{i} {i.parents[1]}/GT/{i.name} given/{i.stem}.flo\n" for i in images)
    Path("list.txt").write_text("".join(rows))
    (folder,) = re.findall(r"put the files into (\S+),", refuse("manifest list.txt").error)
    Path("given").rename(folder)
    Path("list.txt").write_text("".join(f"{image}\n" for image in images))
    succeed("manifest list.txt")
    assert VideoDataset("manifests/list.json", keys=("flow",))[0]["flow"].min() < 0.9


def test_a_damaged_store_is_packed_again_before_a_removal():
    succeed(pack := "pack A_train --size 16 --out s.zarr")
    shard = min(file for file in Path("s.zarr/img/c").rglob("*") if file.is_file())
    content = bytearray(shard.read_bytes())
    content[LENGTH * 16 * 16 * 3 + 99] ^= 1  # in the second video
    shard.write_bytes(content)
    refuse("store s.zarr --check")
    assert "Run its vsodpipe pack command again" in refuse("pack s.zarr --remove v0").error
    succeed(pack), succeed("pack s.zarr --remove v0")


@pytest.mark.slow
def test_a_training_that_needs_a_store_names_the_pack():
    succeed(FLOW), succeed("manifest")
    train = f"{TRAINING} {MANIFEST} --set data.source=store"
    store = follow(refuse(train).error, "Run: ").value["path"]
    assert Path(store).name in succeed(train).text


@pytest.mark.slow
def test_flow_follows_an_import_on_a_server(tmp_path):
    files.add_clip("a", Video(7))
    (root := tmp_path / "server/datasets").mkdir(parents=True)
    with serving(root, log=tmp_path / "log") as server:
        (words,) = succeed(f"import --own lab clips --server {server.url}").list_next()
        succeed(f"{shlex.join(words)} --engine dis")  # the default would be downloaded
    assert len(list(root.glob("lab/a/FLOW/*.jpg"))) == LENGTH


@pytest.mark.slow
def test_a_store_gets_the_map_that_a_training_reads():
    for video in ("v0", "v1"):
        shutil.copytree(f"datasets/A_train/{video}/GT", f"edges/{video}")
    Path("datasets/A_train").rename("own")
    succeed(importing := "import --own lab_train own")
    succeed("flow lab_train --engine dis"), succeed("pack lab_train --size 32")
    succeed(f"{importing} --map edge=edges"), succeed("manifest lab_train")
    settings = """--set data.source=store --set 'data.aux_inputs=["edge"]'"""
    train = f"{TRAINING} --manifest manifests/lab.json {settings}"
    follow(refuse(train).error, "run: ")
    assert "lab_train.zarr" in succeed(train).text
    assert "edge.mask" in Store("datasets/lab_train.zarr").arrays


def test_a_manifest_without_its_command_leads_to_one_with_the_new_video(monkeypatch):
    files.add_clip("a", Video(7))
    succeed("pack clips --size 16 --out s.zarr"), succeed("manifest s.zarr --name mine")
    files.add_clip("b", Video(8))
    succeed("pack clips --size 16 --out s.zarr")
    Path("manifests/s.json").unlink()
    monkeypatch.setattr("vsodpipe.datasets.hints.manifest_commands.list_commands", lambda _: [])
    follow(succeed("stats manifests/mine.json").text, "run: ")
    assert succeed("stats manifests/s.json").value["frames"] == 2 * LENGTH


def test_vectors_that_lack_a_frame_are_computed_again():
    succeed(flow := f"{FLOW} --format vectors")
    files.save_image(Path("datasets/A_train/v0/RGB/00008.png"), footage.render_image(Video(0), 1))
    assert "vsodpipe flow" in refuse("pack A_train --flow vectors --size 16 --out s.zarr").error
    succeed(flow), succeed("pack A_train --flow vectors --size 16 --out s.zarr")
    assert Store("s.zarr").has("flow").sum() == 2 * LENGTH + 1


def test_flow_that_was_not_written_whole_is_computed_again(monkeypatch):
    finish = compute_video._finish_outputs
    with monkeypatch.context() as patch:
        patch.setattr(
            compute_video,
            "_finish_outputs",
            lambda outputs, n, *rest: finish(outputs, n + 1, *rest),
        )
        assert "Run vsodpipe flow again" in run_command(shlex.split(FLOW), codes=(1,)).error
    succeed(FLOW)
    assert len(list(Path("datasets/A_train").glob("*/FLOW/*.jpg"))) == 2 * LENGTH


def test_subjects_stay_apart_if_the_stores_are_split_together():
    for store, numbers in (("a", range(4)), ("b_train", range(4, 8))):
        videos = {
            f"v{n}": {
                "img": np.random.default_rng(n).integers(0, 256, (2, 8, 8, 3), np.uint8),
                "attributes": {"patient": f"P{n % 4}"},
            }
            for n in numbers
        }
        write_store(f"{store}.zarr", videos, size="native", quiet=True)
    split = "--hold-out 0.5 --by patient"
    succeed(f"manifest a.zarr {split} --name part")
    error = refuse("manifest manifests/part.json b_train.zarr --name j").error
    assert "split all these videos in one command" in error
    succeed(f"manifest a.zarr b_train.zarr {split} --name j")
