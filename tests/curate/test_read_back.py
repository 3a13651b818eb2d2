"""An import leaves a dataset that `manifest` takes, and a bad dataset does not stop the others."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from helpers import write_video
from helpers.systems import needs_posix

Run = Callable[..., tuple[int, str, str]]


@pytest.fixture(autouse=True)
def work_in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@needs_posix("names with a backslash or a tab")
@pytest.mark.parametrize("name", ["back\\slash", "tab\tbed"])
def test_a_video_that_no_manifest_takes_is_not_imported(vsodpipe: Run, name: str) -> None:
    write_video(Path("clips", name), 0, 3)
    code, _, said = vsodpipe("import", "--own", "toy", "clips")
    assert code == 2 and "not imported" in said and not Path("datasets/toy").exists()
    write_video(Path("clips/good"), 1, 3)
    code, _, said = vsodpipe("import", "--own", "toy", "clips")
    assert code == 2 and "The other videos are." in said
    assert vsodpipe("manifest", "toy")[0] == 0


def test_a_video_that_would_be_hidden_is_not_imported(vsodpipe: Run) -> None:
    write_video(Path("clips/good"), 0, 3)
    write_video(Path("clips/.cat"), 0, 3)
    code, _, said = vsodpipe("import", "--own", "toy", "clips/good", "clips/.cat")
    assert code == 2 and ".cat is not read as a video" in said
    assert not Path("datasets/toy/.cat").exists()


@pytest.mark.slow
def test_a_lost_frame_takes_its_mask_and_the_flow_along(vsodpipe: Run) -> None:
    write_video(Path("clips/cat"), 0, 4)
    assert vsodpipe("import", "--own", "toy", "clips")[0] == 0
    assert vsodpipe("flow", "toy", "--engine", "dis")[0] == 0
    shutil.rmtree("clips/cat/GT")
    Path("clips/cat/RGB/00002.jpg").unlink()
    code, _, said = vsodpipe("import", "--own", "toy", "clips")
    assert code == 0 and "has lost frames" in said and "vsodpipe flow toy" in said
    assert not Path("datasets/toy/cat/GT/00002.png").is_symlink()


@pytest.mark.parametrize("names", [(), ("bad", "toy"), ("toy_test", "toy_train", "bad")])
def test_good_datasets_get_their_manifest(vsodpipe: Run, names: tuple[str, ...]) -> None:
    for dataset in ("bad", "toy_train", "toy_test"):
        write_video(Path("datasets", dataset, "cat"), 0, 3)
    for dataset in ("bad", "toy_train"):
        Path(f"datasets/{dataset}/cat/RGB/00001.jpg").unlink()
    code, _, said = vsodpipe("manifest", *names)
    assert code == 2 and said.count("matches no frame") == 2
    written = json.loads(Path("manifests/toy.json").read_text())
    assert [split["dataset"] for split in written["datasets"]] == ["toy_test"]
    assert not Path("manifests/bad.json").exists()
