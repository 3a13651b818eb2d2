"""Damage must not pass for the absence of a record where that changes a result."""

import json
import shutil
from pathlib import Path

import pytest
from sequences.shell import succeed

import vsodpipe as vp
from helpers.videos import render_shot, write_file
from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.provenance.object_names import read_object_names
from vsodpipe.provenance.records import (
    mask_choices,
    removed_videos,
    segment_tables,
    source_arguments,
    stored_maps,
)
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.resolve.store_names import is_part


@pytest.fixture
def store():
    write_file("clips/cat.mp4", render_shot(0, 2))
    succeed("pack clips --size native --out s.zarr")
    return Path("s.zarr")


@pytest.mark.parametrize(
    "record", [mask_choices, removed_videos, segment_tables, source_arguments, stored_maps]
)
def test_an_update_does_not_forget_a_damaged_option(store, record, capsys):
    metadata = json.loads((store / "zarr.json").read_text())
    metadata["attributes"]["packed_from"]["made"][record.RECORD_KEY] = [7]
    (store / "zarr.json").write_text(json.dumps(metadata))
    with pytest.raises(DataError, match=r"its record of \S+ is corrupt"):
        vp.commands.pack("clips", out=store)
    vp.commands.pack("clips", out=store, force=True)
    assert "is corrupt, so only" in capsys.readouterr().err
    succeed("pack clips --out s.zarr")


def test_a_damaged_source_list_hides_neither_changes_nor_object_names(store):
    (store / record_files.SOURCE_LIST).write_text("{}")
    source = open_source(store)
    assert "corrupt" in vp.commands.trace(store)["steps"][0]["fault"]
    with pytest.raises(DataError, match=r"cannot be compared.*allow_outdated=True"):
        vp.VideoDataset(store)
    assert len(vp.VideoDataset(store, allow_outdated=True)) == 2
    with pytest.raises(DataError, match="IDs of the objects"):
        read_object_names(*list_datasets(source))


@pytest.mark.parametrize("broken", [0, -1])
def test_a_broken_video_does_not_make_a_part_the_whole(source, broken):
    whole = source.split("TINY_train").model_copy(update={"files": None})
    Path(source.root, whole.videos[broken].frames[0].img).unlink()
    assert is_part(source, whole.model_copy(update={"videos": whole.videos[:-1]}))
    assert not is_part(source, whole)


@pytest.mark.parametrize("copy", ["c.zarr.zip", "c.h5", "c.zarr"])
def test_a_copy_of_a_store_does_not_count_as_damaged(store, copy, trusted_hdf5):
    if copy.endswith(".zip"):
        shutil.make_archive("c.zarr", "zip", store)
    else:
        vp.commands.pack(store, out=copy, format="hdf5" if copy == "c.h5" else "zarr")
    source = open_source(copy)
    assert vp.VideoDataset(copy)
    assert read_object_names(*list_datasets(source)) == {}
