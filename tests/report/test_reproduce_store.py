"""The command that a report gives for a store packs the same store."""

import shlex

import pytest

from helpers.videos import render_shot, write_file, write_masks
from vsodpipe.report.reproduce import list_commands
from vsodpipe.resolve.names import open_source
from vsodpipe.store.reader import Store


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        "--size short:24 --stride 2 --compression small --flow images",
        pytest.param("--fps 12 --compression video --flow-error 0.5", marks=pytest.mark.slow),
        pytest.param("--size native --occlusion", marks=pytest.mark.slow),
    ],
)
def test_the_settings_of_a_store_are_in_its_command(vsodpipe, options):
    write_file("clips/a.mp4", render_shot(0, 4, (36, 48)))
    write_masks("truth/a", [0], (36, 48))
    words = f"pack clips/a.mp4 --masks truth --engine dis --out first/s.zarr {options}"
    code, _, err = vsodpipe(*words.split())
    assert code == 0, err
    rows = list_commands([], [open_source("first/s.zarr")], [], [])
    (command,) = (row["command"] for row in rows if row["what"] == "store of s")
    for place, name in {"VIDEOS": "clips/a.mp4", "MASKS": "truth", "first/": "second/"}.items():
        command = command.replace(place, name)
    assert vsodpipe(*shlex.split(command)[1:])[0] == 0
    assert Store("second/s.zarr").fingerprint == Store("first/s.zarr").fingerprint
