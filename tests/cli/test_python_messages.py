"""Errors and advice of Python calls name keywords."""

import ast
import re
import sys

import numpy as np
import pytest

import vsodpipe as vp
from helpers.package import nodes, sources
from vsodpipe.cli import parameters
from vsodpipe.cli.python_calls import translate_message
from vsodpipe.runtime.python_call import name_keywords, name_option, spell_options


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
    def advise(run=None):
        return spell_options(set=["a=1", "b=[]"]), name_option("run"), spell_options(init="RUN")

    in_python = name_keywords(set="settings")(advise)
    assert in_python() == ("settings=['a=1', 'b=[]']", "`run`", "--init RUN")
    assert advise() == ("--set a=1 --set 'b=[]'", "--run", "--init RUN")


def test_the_library_names_keywords_without_the_commands(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    vp.write_store("a.zarr", {"a": {"img": np.zeros((2, 16, 16, 3), np.uint8)}}, size=16)
    monkeypatch.setitem(sys.modules, "vsodpipe.cli.python_calls", None)  # so importing it fails
    calls = {
        "`engine` and occlusion=True": lambda: vp.VideoDataset("a.zarr", keys=["occlusion"]),
        "device='cpu'": lambda: vp.FlowEstimator("raft_small", device="cuda:99"),
        "se device='cpu'": lambda: vp.Predictor("motion", device="cuda:99"),
    }
    for advice, call in calls.items():
        with pytest.raises(vp.VsodpipeError, match=advice):
            call()
    assert spell_options(class_=1, max_side=2, force=True) == "--class 1 --max-side 2 --force"


def test_errors_after_the_first_call_name_keywords_too():
    def fail(first, second):
        raise vp.VsodpipeError(spell_options(max_side=32))

    frames = np.random.default_rng(0).integers(0, 255, (3, 16, 16, 3), np.uint8)
    calls = (
        lambda: vp.FlowEstimator(fail)(frames[0], frames[1]),
        lambda: list(vp.optical_flow(frames, fail)),
        lambda: list(vp.Predictor("motion")(fail(frame, frame) for frame in frames)),
    )
    for call in calls:
        with pytest.raises(vp.VsodpipeError, match="max_side=32"):
            call()


def list_messages(*packages):
    """Yield the module and the text of each sentence with flags, with X for its fields."""
    for name, file in sources().items():
        if not name.startswith(packages):
            continue
        skipped = set()
        for node in nodes(file):  # parents come first
            if isinstance(node, ast.Expr | ast.JoinedStr):  # docstrings, and parts of a text
                skipped.update(ast.iter_child_nodes(node))
            if isinstance(node, ast.Constant | ast.JoinedStr) and node not in skipped:
                parts = getattr(node, "values", [node])
                text = "".join(p.value if isinstance(p.value, str) else "X" for p in parts)
                if "--" in text and " " in text:
                    yield name, text


@pytest.mark.checkout
def test_messages_of_the_library_have_no_plain_flags():
    packages = ("vsodpipe.stream", "vsodpipe.store.reader", "vsodpipe.flows.engines")
    for name, text in list_messages(*packages, "vsodpipe.flows.estimator"):
        assert translate_message(text, "pack") == text, f"{name}: use spell_options"
    for name, text in list_messages("vsodpipe.train", "vsodpipe.models"):
        assert not re.search(r"--(set|device) \w", text), f"{name}: fit needs spell_options"


@pytest.mark.checkout
def test_no_message_is_garbled():
    lost_value = r"`(colour|format|map)` (video|frame|jpg|png|flo|flow)\b"
    prose_as_value = r"\b(?!flow|direction)\w+='(both|needs|folder)'"
    bare_alternative = r"='\w+',? (\w+ )?or (none|\w+:N)\b"
    for name, text in list_messages("vsodpipe"):
        if not name.startswith("vsodpipe.cli"):  # whose help texts are not translated
            message = translate_message(text, "flow")
            assert not re.search(f"{lost_value}|{prose_as_value}|{bare_alternative}", message), name


@pytest.mark.checkout
def test_spelled_options_exist():
    commands = parameters.load_program().commands
    known = {parameters.to_identifier(n) for c in commands for n in parameters.list_parameters(c)}
    for name, file in sources().items():
        for node in nodes(file):
            match node:
                case ast.Call(ast.Name("spell_options"), _, keywords):
                    assert {keyword.arg for keyword in keywords if keyword.arg} <= known, name
                case ast.Call(ast.Name("name_option"), [ast.Constant(option)]):
                    assert option in known, name


def test_the_shell_and_python_get_their_own_spelling(vsodpipe, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    videos = {"a": {"img": np.zeros((2, 16, 16, 3), np.uint8)}}
    vp.write_store("a.zarr", videos, size=16)
    with pytest.raises(vp.VsodpipeError, match='size "16x16" instead of "native".*force=True'):
        vp.write_store("a.zarr", videos, size="native")
    with pytest.raises(vp.VsodpipeError, match="stride unset instead of 2"):
        vp.write_store("a.zarr", videos, stride=2)
    with pytest.raises(vp.VsodpipeError, match="occlusion=True") as caught:
        vp.VideoDataset("a.zarr", keys=("img", "occlusion"))
    assert "--" not in str(caught.value)
    with pytest.raises(vp.VsodpipeError, match="Add for_='NETWORK'"):
        vp.commands.pack("a.zarr", stage="x", out="b.zarr")
    assert "Add --for NETWORK" in str(vsodpipe("pack", "a.zarr", "--stage=x", "--out=b.zarr"))
