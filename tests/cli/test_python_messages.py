"""Errors and advice of Python calls name keywords."""

import numpy as np
import pytest

import vsodpipe as vp
from vsodpipe.cli.python_calls import translate_message, translate_options


@pytest.mark.parametrize(
    "text, expected",
    [
        ("Use --force to replace it, or --out.", "Use force=True to replace it, or `out`."),
        ("--hold-out 1.5: expected less.", "hold_out=1.5: expected less."),
        ("--where: is nested.", "where: is nested."),
        ("--stage names a stage. Add --for NET.", "`stage` names a stage. Add for_='NET'."),
        ("Use --engine dis --max-side 480.", "Use engine='dis', max_side=480."),
        ("Pack with --direction both or --flow both", "Pack with direction='both' or flow='both'"),
        ("Try --set a=1 --set b=2 (--force).", "Try set=['a=1', 'b=2'] (force=True)."),
        ("--engine and --occlusion are wrong", "`engine` and occlusion=True are wrong"),
        ("Add --out 'a b.zarr', too.", "Add out='a b.zarr', too."),
        ("Run: vsodpipe flow A --force. Wait.", "Run: vp.commands.flow('A', force=True). Wait."),
        ("Run: vsodpipe flow A --data .", "Run: vp.commands.flow('A', data='.')"),
        ("Make one with vsodpipe pack --format hdf5.", None),
        ("Run: pip install --force torch", None),
        ("video 'a --force': a--force, --force.mp4 and x/--out have --no-such-option.", None),
    ],
)
def test_options_become_keywords(text, expected):
    assert translate_message(text, "pack") == (expected or text)


def test_a_function_is_not_advised_keywords_that_it_lacks():
    text = translate_options("Use --set batch=2, or --init RUN.", "train", {"set": "settings"})
    assert text == "Use settings='batch=2', or --init RUN."


def test_the_shell_and_python_get_their_own_spelling(vsodpipe, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    videos = {"a": {"img": np.zeros((2, 16, 16, 3), np.uint8)}}
    vp.write_store("a.zarr", videos, size=16)
    with pytest.raises(vp.VsodpipeError, match="force=True"):
        vp.write_store("a.zarr", videos, size="native")
    with pytest.raises(vp.VsodpipeError, match="occlusion=True") as caught:
        vp.VideoDataset("a.zarr", keys=("img", "occlusion"))
    assert "--" not in str(caught.value)
    with pytest.raises(vp.VsodpipeError, match="Add for_='NETWORK'"):
        vp.commands.pack("a.zarr", stage="x", out="b.zarr")
    assert "Add --for NETWORK" in str(vsodpipe("pack", "a.zarr", "--stage=x", "--out=b.zarr"))
