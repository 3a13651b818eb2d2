"""Maps are kept while weights, frames and flow have the same content, and then made again."""

import os
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.io import images
from vsodpipe.io.files import read_json
from vsodpipe.manifest import hashing
from vsodpipe.manifest.source import Source
from vsodpipe.models import trained
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.models.recipe import Maps
from vsodpipe.predict import manifest_maps
from vsodpipe.runtime.progress import Reporter

Run = Callable[..., tuple[int, str, str]]


@pytest.fixture
def stamps(weightless: Checkpoint, source: Source, tmp_path: Path) -> Callable[[], dict[str, int]]:
    """Update the maps of TINY_train; return video -> modification time of its folder."""

    def test() -> dict[str, int]:
        maps = tmp_path / "run/maps"
        heard.clear()
        manifest_maps.predict(weightless, source, ["TINY_train"], maps, "cpu", reporter)
        return {p.name: p.stat().st_ino for p in (maps / "TINY_train").iterdir()}

    heard = HEARD
    reporter = Reporter(quiet=True)
    reporter.say = heard.append  # type: ignore[method-assign]
    return test


HEARD: list[str] = []


def flow(source: Source, colour: str = "frame", force: bool = False) -> None:
    engine = flows.create("dis", preset="ultrafast")
    found = catalogue.find("TINY_train", Path(source.root))
    quiet = Reporter(quiet=True)
    flow_job.compute_dataset_flow(found, engine, FlowOptions(colour=colour), quiet, force=force)


def mirror(source: Source, video: int) -> None:
    for frame in source.split("TINY_train").videos[video].frames:
        file = Path(source.path(frame.img))
        image = np.ascontiguousarray(images.read_image(file)[:, ::-1])
        file.write_bytes(images.encode_jpeg(image))


@pytest.mark.slow
def test_copies_and_the_same_flow_change_nothing(
    stamps: Callable[[], dict[str, int]], source: Source, tmp_path: Path
) -> None:
    before = stamps()
    root = Path(source.root)
    shutil.copytree(root, tmp_path / "copy")  # new inodes and timestamps
    shutil.rmtree(root)
    shutil.copytree(tmp_path / "copy", root, copy_function=shutil.copyfile)
    for file in root.rglob("*.jpg"):
        os.utime(file, (1, 1))
    assert stamps() == before and all("reusing the maps of 2 of 2" in line for line in HEARD)
    shutil.rmtree(root / "TINY_train/ball/FLOW")
    flow(source)
    assert stamps() == before and all("reusing the maps of 2 of 2" in line for line in HEARD)


def test_corrected_frames_or_flow_get_new_maps(
    stamps: Callable[[], dict[str, int]], source: Source
) -> None:
    before = stamps()
    mirror(source, 1)
    with pytest.raises(
        DataError, match=r"TINY_train/cube was made from other frames.*vsodpipe update"
    ):
        stamps()
    flow(source)
    after = stamps()
    assert after["ball"] == before["ball"] and after["cube"] != before["cube"]
    assert len(HEARD) == 1 and "reusing the maps of 1 of 2 videos" in HEARD[0]

    file = Path(source.path(source.split("TINY_train").videos[0].frames[1].flow))
    file.write_bytes(images.encode_jpeg(255 - images.read_image(file)))
    last = stamps()
    assert last["ball"] != after["ball"] and last["cube"] == after["cube"]


@pytest.mark.slow
def test_flow_of_other_colours_needs_a_new_manifest(
    saved: Checkpoint, source: Source, tmp_path: Path, vsodpipe: Run
) -> None:
    flow(source, "radius:20", force=True)
    call = ("test", "dbsnet", "--checkpoint", "run", "--manifest", source.file)
    code, _, err = vsodpipe(*call, "--dataset", "TINY_train", "-q")
    assert code == 2 and "colour=radius:20" in err and "run: vsodpipe update" in err
    assert not (tmp_path / "run/maps").exists()


def test_changed_recipe_keys_need_new_maps(
    weightless: Checkpoint, source: Source, tmp_path: Path, quiet: Reporter
) -> None:
    maps = tmp_path / "maps"
    manifest_maps.predict(weightless, source, ["TINY_test"], maps, "cpu", quiet)
    other = replace(weightless, stage=replace(weightless.stage, maps=Maps(twice="first")))
    with pytest.raises(DataError, match="other settings: twice"):
        manifest_maps.predict(other, source, ["TINY_test"], maps, "cpu", quiet)
    data = replace(weightless.stage.data, mean=(0.5, 0.5, 0.5))
    other = replace(weightless, stage=replace(weightless.stage, data=data))
    with pytest.raises(DataError, match="other settings: mean"):
        manifest_maps.predict(other, source, ["TINY_test"], maps, "cpu", quiet)
    record = read_json(maps / "TINY_test/dice/maps.json")
    assert (maps / "TINY_test/dice" / record["made"]["checkpoint"]).resolve() == weightless.file


def test_training_videos_are_refused_in_a_test_split_and_recorded_in_others(
    weightless: Checkpoint, source: Source, tmp_path: Path, quiet: Reporter
) -> None:
    """Copies of the training videos are recognised under other names."""
    warned: list[str] = []
    quiet.warn = warned.append  # type: ignore[method-assign]
    (known,) = hashing.hash_images_per_video(source, source.split("TINY_test")).values()
    weightless.provenance["trained_on"] = {weightless.stage.name: {"cars": {"copy": known}}}
    weightless.training["progress"] = trained.describe_progress(2, 400, [], ended=False)
    with pytest.raises(DataError, match="trained on the frames, recording or subject of dice"):
        manifest_maps.predict(weightless, source, ["TINY_test"], tmp_path / "maps", "cpu", quiet)
    assert not (tmp_path / "maps").exists()
    source = replace(source, manifest=source.manifest.updated(lambda _: {"split": "train"}))
    manifest_maps.predict(weightless, source, ["TINY_test"], tmp_path / "maps", "cpu", quiet)
    assert len(warned) == 1 and "unfinished training: epoch 2 of 400" in warned[0]
    made = read_json(tmp_path / "maps/TINY_test/dice/maps.json")["made"]
    assert made["unfinished"] == "epoch 2 of 400" and made["trained_on"] is True


@pytest.mark.slow
def test_maps_of_others_are_never_touched(
    weightless: Checkpoint, source: Source, tmp_path: Path, quiet: Reporter
) -> None:
    for name in ("maps/TINY_test/dice_00000.png", "other/TINY_test/dice/00000.png"):
        file = tmp_path / name
        file.parent.mkdir(parents=True)
        file.write_bytes(b"mine")
        out = tmp_path / name.partition("/")[0]
        with pytest.raises(DataError, match="did not write"):
            manifest_maps.predict(weightless, source, ["TINY_test"], out, "cpu", quiet, force=True)
        assert file.read_bytes() == b"mine"
