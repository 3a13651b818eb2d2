"""`--force` keeps the recorded settings, and each of them has a way back to its default."""

import json
from pathlib import Path

from sequences import files
from sequences.journey import BRIEF
from sequences.shell import refuse, succeed
from vsodpipe.store.reader import Store


def read_flow_record():
    return json.loads(Path("datasets/toy/cat/FLOW/flow.json").read_text())["settings"]


def test_flow_keeps_its_settings_until_they_are_taken_back():
    files.add_video("datasets/toy", "cat", BRIEF)
    succeed("flow toy --engine dis")
    plain = read_flow_record()
    succeed("flow toy --gap 2 --max-side 40 --force")
    succeed("flow toy --colour video --force")
    changed = read_flow_record()
    assert (changed["gap"], changed["colour"]) == (2, "video")
    assert changed["engine"] == {**plain["engine"], "max_side": 40}
    succeed("flow toy --gap 1 --colour frame --max-side 0 --force")
    assert read_flow_record() == plain


def test_a_store_goes_back_to_its_defaults():
    files.save_video_file(Path("clips/cat.avi"), BRIEF)
    succeed("pack clips --engine dis --size 16 --out plain/s.zarr")
    succeed("pack clips --engine dis --size 16 --max-side 40 --occlusion --out s.zarr")
    succeed("pack clips --out s.zarr --force")
    assert "occlusion" in Store("s.zarr").arrays
    assert "--force" in refuse("pack clips --out s.zarr --no-occlusion").error
    succeed("pack clips --out s.zarr --max-side 0 --no-occlusion --force")
    assert Store("s.zarr").fingerprint == Store("plain/s.zarr").fingerprint
