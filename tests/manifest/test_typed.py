"""Names and paths as people type them."""

import os
import shutil
import unicodedata
from collections.abc import Callable
from pathlib import Path

import pytest

from helpers import write_video
from helpers.systems import set_home
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.discovery import local_videos
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.manifest import freshness
from vsodpipe.manifest.source import read_manifest
from vsodpipe.score import match_maps

Run = Callable[..., tuple[int, str, str]]


@pytest.mark.parametrize("words", [["--data=~/data"], ["--data", "~/data"], []])
def test_the_home_folder(
    vsodpipe: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, words: list[str]
) -> None:
    """Shells only replace `~` at the start of a word, and not in quotes."""
    set_home(monkeypatch, tmp_path / "home")
    if not words:
        monkeypatch.setenv("VSODPIPE_DATA", "~/data")
    write_video(tmp_path / "home/data/TOY_train/ball", 1, 2)
    code, _, err = vsodpipe("manifest", *words, "--out=~/lists")
    assert code == 0, err
    assert os.listdir(tmp_path) == ["home"]
    assert (tmp_path / "home/lists/toy.json").is_file()


def test_accents_however_they_are_composed(vsodpipe: Run, tmp_path: Path) -> None:
    """A Mac stores `é` as two characters, keyboards type one."""
    mac, typed = (unicodedata.normalize(form, "Café") for form in ("NFD", "NFC"))
    root = tmp_path / "datasets"
    write_video(root / f"{mac}_train/{mac}", 1, 2)
    write_video(root / f"{mac}_train/ball", 1, 2)
    code, _, err = vsodpipe("manifest", f"{typed}_train", "--video", typed, "--name", "part")
    assert code == 0, err
    source = read_manifest(tmp_path / "manifests/part.json")
    split = source.split(f"{mac}_train")
    assert [video.name for video in split.videos] == [typed]
    assert Path(source.path(split.videos[0].frames[0].img)).is_file()
    assert freshness.find_fault(source) is None
    write_video(tmp_path / f"maps/{typed}", 1, 2)
    shutil.rmtree(tmp_path / f"maps/{typed}/RGB")
    found = match_maps.match_frames(tmp_path / "maps", split)
    assert {video for video, _ in found.files} == {typed}
    dataset = catalogue.find(f"{typed}_train", root)
    assert len(local_videos.keep_videos(dataset, [typed]).videos) == 1
    assert frame_pairing.match_names([f"{mac}_1", f"{mac}_2"], [f"{typed}_1"]).frames == {
        f"{typed}_1": f"{mac}_1"
    }
