"""An export that is killed blocks no later one, and still protects files that were edited there."""

from pathlib import Path

import cv2
import pytest
from sequences.numbered import paint, record
from sequences.shell import refuse, succeed

from vsodpipe.curate import export_folder

EXPORT = "export lab_train --layout dpa --out out"
MASK = "out/lab_train/GT/cat_00001.png"


def correct(width):
    paint("cat", 1, width)
    succeed("update")


@pytest.fixture(autouse=True)
def killed(tmp_path, monkeypatch):
    """Export a project, and kill the export of a corrected mask before it writes its record."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    record("cat", 1, length=4)
    succeed("import --own lab_train clips --masks masks"), succeed("flow lab_train --engine dis")
    succeed(EXPORT), correct(5)
    with monkeypatch.context() as patch:
        patch.setattr(export_folder, "write_record", lambda *_: None)
        succeed(EXPORT)


@pytest.mark.parametrize("is_repeated", [False, True])
def test_the_next_correction_is_exported(is_repeated):
    if is_repeated:
        succeed(EXPORT)
        assert not Path("out/.journal").exists()
    correct(9), succeed(EXPORT)
    assert (cv2.imread(MASK, 0) > 0).sum() == 18


def test_a_file_that_was_edited_after_the_kill_is_kept():
    cv2.imwrite(MASK, 255 - cv2.imread(MASK, 0))
    assert "edited there" in refuse(EXPORT).error
