"""A job that is larger than the free space says so before the work, with a setting that fits."""

import re
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
from sequences.shell import succeed

import vsodpipe as vp
from helpers.videos import render_shot, write_file

SHORTAGE = r"would take [0-9.]+ [kM]B, more than the free"


@pytest.fixture(autouse=True)
def record_video(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_file("clips/a.mp4", render_shot(0, 12))


def report_free(monkeypatch, free_bytes):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free_bytes))


def measure(folder):
    return sum(file.stat().st_size for file in Path(folder).rglob("*") if file.is_file())


@pytest.mark.parametrize("option", ["", "--dry-run"])
def test_pack_proposes_a_compression_that_fits(monkeypatch, option):
    report_free(monkeypatch, 2 * 10**6)
    text = succeed(f"pack clips --out a.zarr {option}").text
    assert "would take 5.3 MB, more than the free 2.0 MB" in text
    proposal = re.search("a new store with (.*), they", text)[1]
    assert not re.search(SHORTAGE, succeed(f"pack clips --out b.zarr {proposal}").text)
    assert measure("b.zarr") < 2 * 10**6


def test_only_the_missing_frames_count(monkeypatch):
    succeed("pack clips --out a.zarr"), succeed("import --own lab clips")
    succeed("flow lab --engine dis")
    report_free(monkeypatch, 1)
    for command in ("pack clips --out a.zarr", "flow lab"):
        assert "free" not in succeed(command).text + succeed(f"{command} --dry-run").text
    assert "free" not in succeed("import --own lab clips").text


@pytest.mark.parametrize("option", ["", "--dry-run"])
def test_flow_proposes_images(monkeypatch, option):
    report_free(monkeypatch, 10**5)
    text = succeed(f"flow clips/a.mp4 --engine dis --format flo {option}").text
    assert re.search(SHORTAGE, text) and "--format jpg" in text


def test_import_proposes_a_stride(monkeypatch):
    report_free(monkeypatch, 6000)
    stride = re.search(rf"{SHORTAGE}.*(--stride \d+)", succeed("import --own lab clips").text)[1]
    assert "free" not in succeed(f"import --own other clips {stride}").text


def test_write_store_warns(monkeypatch, capsys):
    report_free(monkeypatch, 10**6)
    vp.write_store("a.zarr", {"a": {"img": render_shot(0, 12)}}, size="384x384")
    assert re.search(SHORTAGE, capsys.readouterr().err)


def test_a_dry_run_counts_a_second_folder_in_full(monkeypatch):
    succeed("pack clips --out a.zarr")
    write_file("more/b.mp4", render_shot(1, 12))
    report_free(monkeypatch, 2 * 10**6)
    assert "would take 5.3 MB" in succeed("pack more --out a.zarr --dry-run").text
