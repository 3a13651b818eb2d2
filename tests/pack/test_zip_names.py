"""A store is a folder, and must not pass for a zip file."""

from pathlib import Path

import pytest

import vsodpipe as vp
from helpers.videos import render_shot, write_file
from vsodpipe.errors import UsageError


@pytest.fixture(autouse=True)
def working_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("out", ["s.zarr.zip", "s.ZIP/", "memory://s.zip"])
def test_a_new_store_is_not_named_like_a_zip_file(out):
    write_file("cat.mp4", render_shot(0, 2))
    with pytest.raises(UsageError, match=r"zip -0 -r .*commands.pack.*format='hdf5'"):
        vp.commands.pack("cat.mp4", out=out, dry_run=True)
    with pytest.raises(UsageError, match=r"zip -0 -r .*commands.pack.*format='hdf5'"):
        vp.write_store(out, {"cat": {"img": render_shot(0, 2)}})
    assert not Path(out).exists()


def test_an_existing_folder_of_such_a_name_is_updated():
    write_file("cat.mp4", render_shot(0, 2))
    write_file("dog.mp4", render_shot(1, 3))
    vp.commands.pack("cat.mp4", out="s.zarr", size="native")
    Path("s.zarr").rename("s.zarr.zip")
    vp.commands.pack("dog.mp4", out="s.zarr.zip")
    assert list(vp.Store("s.zarr.zip").videos) == ["cat", "dog"]
