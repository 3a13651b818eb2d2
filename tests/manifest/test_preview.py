"""`vsodpipe manifest --preview`: a sheet with the masks of every dataset."""

import json
from collections.abc import Callable
from pathlib import Path

import numpy as np

from vsodpipe.curate.preview import _select_frames
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest import preview as manifest_preview
from vsodpipe.manifest.source import Source

Run = Callable[..., tuple[int, str, str]]


def test_sheet_beside_the_manifest(vsodpipe: Run, with_flow: Path, tmp_path: Path) -> None:
    code, out, _ = vsodpipe("manifest", "tiny", "--preview", 2, "--json", "-q")
    assert code == 0 and Path(json.loads(out)["tiny"][-1]) == Path("manifests/tiny.jpg")
    sheet = images.read_image(tmp_path / "manifests" / "tiny.jpg")
    rows = 2 + 2  # of either dataset
    assert rows * 120 < sheet.shape[0] < rows * 120 + 150
    assert 4 * 160 < sheet.shape[1] < 4 * 160 + 300, "expected four columns of 4:3"
    code, _, err = vsodpipe("manifest", "--check", "--preview", 2)
    assert code == 2 and "--check writes nothing" in err


def test_frames_are_evenly_spaced(source: Source) -> None:
    split = source.split("TINY_train")  # videos of 5 and 4 frames
    chosen = _select_frames(split, 3)
    assert [(video, frame.name) for video, frame in chosen] == [
        ("ball", "00001"),
        ("ball", "00004"),
        ("cube", "10"),
    ]
    assert len(_select_frames(split, 50)) == 9


def test_masks_are_tinted() -> None:
    image = np.full((30, 30, 3), 100, np.uint8)
    mask = np.zeros((30, 30), bool)
    mask[10:20, 10:20] = True
    painted = manifest_preview.overlay_mask(image, mask)
    assert (painted[0, 0] == 100).all() and (painted[10, 10] == 255).all(), "no outline"
    assert painted[15, 15, 0] > 150 > painted[15, 15, 1], "no tint"


def test_mask_of_another_size_is_an_error(vsodpipe: Run, source: Source, tmp_path: Path) -> None:
    frame = source.manifest.datasets[0].videos[0].frames[1]
    write_bytes(Path(source.path(str(frame.gt))), images.encode_png(np.zeros((5, 6), np.uint8)))
    code, _, err = vsodpipe("manifest", "tiny", "--preview", 3, "--out", "other", "-q")
    assert code == 2 and "00001.png" in err and len(err.splitlines()) == 1
    assert [file.name for file in (tmp_path / "other").glob("*.txt")] == ["tiny_test.txt"]
