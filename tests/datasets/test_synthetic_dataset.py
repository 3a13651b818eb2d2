"""`vsodpipe synthetic` writes an ordinary dataset, and can be interrupted."""

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from vsodpipe import record_files
from vsodpipe.__main__ import app
from vsodpipe.datasets import catalogue, synthetic_dataset
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.images import read_image, read_map
from vsodpipe.runtime.progress import Reporter

NAME = "MADE_train"


@pytest.fixture(autouse=True)
def _few_textures(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(synthetic_dataset, "BANK", (3, *synthetic_dataset.BANK[1:]))


def render(root: Path, videos: int, **options: int) -> synthetic_dataset.SyntheticDataset:
    return synthetic_dataset.render_dataset(NAME, videos, root, Reporter(quiet=True), **options)


def content(folder: Path) -> dict[str, bytes]:
    files = (path for path in folder.rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


def test_videos_have_three_frames_and_one_mask(tmp_path: Path) -> None:
    told = ["synthetic", NAME, "--videos", "2", "--processes", "1", "--data", str(tmp_path)]
    done = CliRunner().invoke(app, [*told, "--json"])
    assert done.exit_code == 0, done.output
    assert json.loads(done.stdout)["videos"] == 2
    assert f"Next: vsodpipe flow {NAME}" in done.stderr
    videos = catalogue.find(NAME, tmp_path).videos
    assert [video.name for video in videos] == ["000000", "000001"]
    for video in videos:
        assert [frame.gt is not None for frame in video.frames] == [False, True, False]
        middle = video.frames[1]
        assert middle.gt is not None
        assert read_image(middle.img).shape == (256, 448, 3)
        mask = read_map(middle.gt)
        assert mask.shape == (256, 448) and set(mask.ravel().tolist()) == {0, 255}


@pytest.mark.slow
def test_a_run_continues_with_any_number_of_processes(tmp_path: Path) -> None:
    assert render(tmp_path / "once", 3) == synthetic_dataset.SyntheticDataset(
        tmp_path / "once" / NAME, 3, 3
    )
    assert render(tmp_path / "twice", 1).drawn == 1
    assert render(tmp_path / "twice", 3, processes=2).drawn == 2
    assert content(tmp_path / "once") == content(tmp_path / "twice")
    assert render(tmp_path / "twice", 3).drawn == 0


@pytest.mark.slow
def test_an_interrupted_run_leaves_complete_videos(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    whole = synthetic_dataset.encode_png
    masks = iter([whole])

    def interrupted(mask: object) -> bytes:
        try:
            return next(masks)(mask)  # type: ignore[arg-type]
        except StopIteration:
            raise KeyboardInterrupt from None

    monkeypatch.setattr(synthetic_dataset, "encode_png", interrupted)
    with pytest.raises(KeyboardInterrupt):
        render(tmp_path, 3)
    left = {path.name for path in (tmp_path / NAME).iterdir()}
    assert left == {"000000", record_files.SYNTHETIC_DATASET, ".unfinished"}
    with pytest.raises(DataError, match="did not finish"):
        catalogue.find(NAME, tmp_path)
    monkeypatch.setattr(synthetic_dataset, "encode_png", whole)
    assert render(tmp_path, 1).drawn == 0, "all that is asked for is there"
    assert len(catalogue.find(NAME, tmp_path).videos) == 1
    assert render(tmp_path, 3).drawn == 2
    assert len(catalogue.find(NAME, tmp_path).videos) == 3


@pytest.mark.slow
def test_another_seed_is_never_mixed_with_existing_clips(tmp_path: Path) -> None:
    render(tmp_path, 2)
    before = content(tmp_path / NAME)
    with pytest.raises(DataError, match="seed 0 instead of 1"):
        render(tmp_path, 2, seed=1)
    assert content(tmp_path / NAME) == before
    assert render(tmp_path, 1, seed=1, force=True).videos == 1
    assert content(tmp_path / NAME)["000000/RGB/00000.jpg"] != before["000000/RGB/00000.jpg"]


def test_other_datasets_are_left_alone(tmp_path: Path) -> None:
    (tmp_path / NAME / "surf" / "RGB").mkdir(parents=True)
    with pytest.raises(DataError, match="did not write"):
        render(tmp_path, 1, force=True)
    with pytest.raises(UsageError, match="known dataset"):
        synthetic_dataset.render_dataset("DAVIS_train", 1, tmp_path, Reporter(quiet=True))


@pytest.mark.slow
def test_objects_of_still_images_move_through_the_clips(data_root: Path) -> None:
    quiet = Reporter(quiet=True)
    synthetic_dataset.render_dataset(NAME, 2, data_root, quiet, images="TINY_train")
    first, second = (video.frames for video in catalogue.find(NAME, data_root).videos)
    assert read_map(first[1].gt).any() and read_image(first[1].img).shape == (256, 448, 3)
    assert first[1].img.read_bytes() != second[1].img.read_bytes()
    with pytest.raises(DataError, match="other settings: images"):
        synthetic_dataset.render_dataset(NAME, 2, data_root, quiet, images="TINY_test")
    for mask in data_root.glob("TINY_test/*/GT/*"):
        mask.unlink()
    with pytest.raises(DataError, match="has no masks"):
        synthetic_dataset.render_dataset("OTHER_train", 1, data_root, quiet, images="TINY_test")


@pytest.mark.slow
def test_force_sets_aside_only_a_painted_mask(tmp_path: Path) -> None:
    render(tmp_path, 1)
    (tmp_path / NAME / "000000/GT/00000.png").write_bytes(b"painted")
    (tmp_path / NAME / "notes.txt").write_bytes(b"mine")
    assert render(tmp_path, 1, force=True).videos == 1
    (aside,) = (tmp_path / record_files.SET_ASIDE).glob(f"files-*_{NAME}")
    assert content(aside) == {"000000/GT/00000.png": b"painted"}
    assert (tmp_path / NAME / "notes.txt").exists()
