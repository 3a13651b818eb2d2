"""Every command that stores new flow images warns once of still and repeated frames."""

import numpy as np
import pytest

import vsodpipe as vp
from helpers.videos import render_shot, write_file
from vsodpipe.flows.still_frames import is_still


@pytest.fixture(autouse=True)
def working_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


VIDEOS = {"cat": render_shot(0, 3)[[0, 0, 1, 1, 2]], "dog": render_shot(1, 3)}


def pack(form, **options):
    options |= {"engine": "dis", "size": (12, 16)}
    if form == "files":
        for name, frames in VIDEOS.items():
            write_file(f"clips/{name}.mp4", frames)
        vp.commands.pack("clips", out="s.zarr", **options)
    else:
        vp.write_store("s.zarr", {name: {"img": form(v)} for name, v in VIDEOS.items()}, **options)


@pytest.mark.parametrize(
    ("form", "remedy"),
    [
        ("files", {"stride": 2}),
        pytest.param(list, {"flow": "vectors"}, marks=pytest.mark.slow),
        pytest.param(iter, {"stride": 2}, marks=pytest.mark.slow),
    ],
)
def test_repeated_frames_get_one_warning_whose_remedy_works(form, remedy, capsys):
    pack(form)
    said = capsys.readouterr().err
    assert said.count("2 of 8 frames have less than 1 px of motion (in cat)") == 1
    assert ("Write all videos again" in said) == (form != "files")
    pack(form, force=True, **remedy)
    assert "px of motion" not in capsys.readouterr().err


def test_motion_is_measured_in_native_pixels_and_everywhere():
    flow = np.zeros((10, 20, 2), np.float32)
    flow[3, 5] = 0.4
    assert is_still(flow, (10, 20)) and not is_still(flow, (20, 40))
