"""`vsodpipe store --preview`: a sheet of stored frames, from disk or from a server."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from helpers.stores import SIZE, add_vectors, pack_train, serve_folder
from vsodpipe.io import images
from vsodpipe.manifest import preview as manifest_preview
from vsodpipe.manifest.source import Source
from vsodpipe.pack.maintenance import inspect as store_inspect
from vsodpipe.store import reader

Run = Callable[..., tuple[int, str, str]]


@pytest.mark.slow
def test_sheet_of_every_array(source: Source, tmp_path: Path) -> None:
    add_vectors(Path(source.root))
    opened = reader.Store(pack_train(source, tmp_path / "t.zarr", flow="both").path)
    label, by_title = store_inspect._make_preview_row(opened, 1, 2)
    cells = list(by_title.values())
    assert label == "TINY_train\ncube\n10"
    shapes = [(cell.shape, str(cell.dtype)) for cell in cells]
    image = ((*SIZE, 3), "uint8")
    assert shapes == [image, (SIZE, "bool"), image, image, image]
    np.testing.assert_array_equal(cells[1], opened.read(1, 2, "gt") == 1)
    np.testing.assert_array_equal(cells[3], opened.read(1, 2, "flow_picture"))
    stored, made = (np.asarray(cells[i], float) for i in (3, 4))
    assert np.abs(stored - made).mean() < 40, "image and vectors show different flow"
    assert store_inspect.write_preview(tmp_path / "sheet.png", opened) == 9
    sheet = images.read_image(tmp_path / "sheet.png")
    assert 9 * 120 < sheet.shape[0] < 9 * 120 + 200
    assert 5 * 150 < sheet.shape[1] < 5 * 150 + 300, "wrong number of columns"


def test_spaced_frames_with_masks(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened = reader.Store(pack_train(source, tmp_path / "t.zarr").path)
    monkeypatch.setattr(store_inspect, "PREVIEW_ROWS", 3)
    assert store_inspect._select_preview_frames(opened) == [(0, 1), (0, 4), (1, 2)]
    monkeypatch.setattr(opened, "annotated", lambda video: [False, True, True, False])
    assert {frame for _, frame in store_inspect._select_preview_frames(opened)} == {1, 2}, (
        "expected frames with a mask"
    )


@pytest.mark.slow
def test_from_a_server(vsodpipe: Run, source: Source, tmp_path: Path) -> None:
    pack_train(source, tmp_path / "served" / "t.zarr", compression="jpeg")
    with serve_folder(tmp_path / "served") as (url, asked):
        code, _, err = vsodpipe("store", f"{url}/t.zarr", "--preview", "sheet.jpg")
    assert code == 0 and "wrote sheet.jpg: 9 stored frames" in err
    assert images.read_image(tmp_path / "sheet.jpg").shape[0] > 9 * manifest_preview.CELL_HEIGHT
    assert any(wanted for path, wanted in asked if "/img/" in path), "whole shards were downloaded"


def test_other_files_are_refused(vsodpipe: Run, source: Source, tmp_path: Path) -> None:
    path = pack_train(source, tmp_path / "t.zarr").path
    code, _, err = vsodpipe("store", path, "--preview", "sheet.pdf")
    assert code == 2 and "expected a file ending in .jpg, .jpeg, .png" in err
    shard = tmp_path / "t.zarr/img/c/0/0/0/0"
    data = bytearray(shard.read_bytes())
    data[3] ^= 1
    shard.write_bytes(data)
    code, _, err = vsodpipe("store", path, "--preview", "sheet.png", "-q")
    assert code == 2 and "checksum mismatch" in err and not (tmp_path / "sheet.png").exists()
