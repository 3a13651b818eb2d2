"""Changes of the files in a manifest: which are accepted and which are reported."""

import os
import re
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from vsodpipe.errors import DataError
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.manifest import freshness, hashing
from vsodpipe.manifest.source import Source, read_manifest

Run = Callable[..., tuple[int, str, str]]


def test_a_copy_and_other_times_change_nothing(source: Source, tmp_path: Path) -> None:
    held = [hashing.fingerprint_videos(source, split) for split in source.manifest.datasets]
    assert held[1]["dice"].keys() == {"img", "gt", "flow"}
    copy = tmp_path / "elsewhere"
    shutil.copytree(source.root, copy / "datasets")
    shutil.copytree(Path(source.file).parent, copy / "manifests")
    for folder, _, names in os.walk(copy):
        for name in names:
            os.utime(Path(folder, name))
    moved = read_manifest(copy / "manifests" / Path(source.file).name)
    assert freshness.find_fault(source) is None is freshness.find_fault(moved)
    assert [hashing.fingerprint_videos(moved, split) for split in moved.manifest.datasets] == held


def test_corrected_masks_are_used_as_they_are(source: Source) -> None:
    split = source.manifest.datasets[1]
    before = hashing.fingerprint_videos(source, split)["dice"]
    mask = Path(source.path(str(split.videos[0].frames[1].gt)))
    mask.write_bytes(images.encode_png(255 - images.read_image(mask)[..., 0]))
    after = hashing.fingerprint_videos(source, split)["dice"]
    assert {key for key in before if before[key] != after[key]} == {"gt"}
    freshness.check_up_to_date(source)


def test_masks_corrected_into_another_kind(source: Source, vsodpipe: Run) -> None:
    """The manifest says white on black, so masks with object numbers would be read as empty."""
    assert vsodpipe("manifest", "-q")[0] == 0
    source = read_manifest(source.file)
    for frame in source.manifest.datasets[1].videos[0].frames:
        mask = Path(source.path(str(frame.gt)))
        mask.write_bytes(images.encode_png(images.read_image(mask)[..., 0] // 255))
    words = r"masks of TINY_test are .* now, not white on black as it says. .*vsodpipe update"
    with pytest.raises(DataError, match=words):
        freshness.check_up_to_date(source)


@pytest.mark.parametrize("change", ["lost mask", "new mask", "new frame", "new video"])
def test_added_and_deleted_files(source: Source, vsodpipe: Run, change: str) -> None:
    folder = Path(source.path("TINY_test/dice"))
    if change == "new mask":
        (folder / "GT/00002.png").rename(folder / "kept.png")
        assert vsodpipe("manifest", "-q")[0] == 0
        source = read_manifest(source.file)
        (folder / "kept.png").rename(folder / "GT/00002.png")
    elif change == "lost mask":
        (folder / "GT/00002.png").unlink()
    elif change == "new frame":
        shutil.copy(folder / "RGB/00001.png", folder / "RGB/00005.png")
    else:
        shutil.copytree(folder, folder.with_name("coin"))
    with pytest.raises(DataError, match=r"of TINY_test were added.*vsodpipe update .*tiny.json"):
        freshness.check_up_to_date(source)
    freshness.check_up_to_date(source, ["TINY_train"])


def test_frames_of_another_size(source: Source) -> None:
    for file in Path(source.path("TINY_test/dice/RGB")).iterdir():
        file.write_bytes(images.encode_jpeg(np.zeros((50, 60, 3), np.uint8)))
    with pytest.raises(DataError, match="TINY_test/dice have changed their size"):
        freshness.check_up_to_date(source)


def test_flow_follows_its_frames(source: Source, vsodpipe: Run) -> None:
    """After frames were replaced, all commands refuse the old flow."""
    for file in Path(source.path("TINY_test/dice/RGB")).iterdir():
        file.write_bytes(images.encode_jpeg(images.read_image(file)[:, ::-1]))
    words = "flow of TINY_test/dice was made from other frames. To update it, run: vsodpipe update"
    with pytest.raises(DataError, match=words):
        freshness.check_up_to_date(source)
    for call in (("manifest",), ("manifest", "--check")):
        code, _, err = vsodpipe(*call)
        assert code == 2 and words in err
    code, _, err = vsodpipe(*re.findall(r"run: vsodpipe (update \S+)", err)[0].split())
    assert "--preset ultrafast" in err, "the flow has lost its settings"
    assert code == 0 and "5 frames of 1 video, flow from" in err
    freshness.check_up_to_date(source)


def test_flow_of_another_kind(source: Source, vsodpipe: Run) -> None:
    call = ("flow", "TINY_test", "--engine", "dis", "--colour", "radius:20")
    assert vsodpipe(*call)[0] == 2, "other settings were accepted without --force"
    assert vsodpipe(*call, "--force")[0] == 0
    with pytest.raises(DataError, match=r"colour=radius:20.*the manifest says.*vsodpipe update"):
        freshness.check_up_to_date(source)
    assert vsodpipe("manifest")[0] == 0
    freshness.check_up_to_date(read_manifest(source.file))


def test_the_remedy_names_weights_and_direction_of_the_flow() -> None:
    settings = {"engine": "raft_large", "weights": "C_T_V1", "updates": 20}
    made = {"engine": settings, "direction": "backward", "gap": 1}
    assert flow_record.format_options(made) == " --weights C_T_V1 --direction backward"


def test_the_remedy_for_a_mixture_names_its_command(source: Source, vsodpipe: Run) -> None:
    assert vsodpipe("manifest", source.file, "--name", "mix", "--video", "cube")[0] == 0
    mixed = read_manifest(Path(source.file).with_name("mix.json"))
    freshness.check_up_to_date(mixed)
    Path(source.path("TINY_train/cube/GT/9.png")).unlink()
    with pytest.raises(DataError, match=r"vsodpipe update .*mix.json"):
        freshness.check_up_to_date(mixed)


def test_files_outside_the_data_root_use_the_record_of_the_manifest(
    source: Source, vsodpipe: Run
) -> None:
    here = hashing.fingerprint_videos(source, source.manifest.datasets[0])
    remote = replace(source, root="https://example.org/data")
    assert vsodpipe("manifest")[0] == 0
    written = replace(read_manifest(source.file), root=remote.root)
    assert freshness.find_fault(written) is None
    assert hashing.fingerprint_videos(written, written.manifest.datasets[0]) == here
    names = hashing.fingerprint_videos(remote, source.manifest.datasets[0])
    assert names.keys() == here.keys() and names["cube"]["img"] != names["ball"]["img"]
