"""`vsodpipe.commands`: the command line as functions, from the same declarations."""

import inspect
import json
import pickle
import random
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import cv2
import numpy as np
import pytest
import torch
import yaml
from rich.text import Text

import vsodpipe as vp
from vsodpipe.cli import parameters, python_calls, result, stub
from vsodpipe.errors import DataError, Interrupted, UsageError, shell
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.tables import make_table

COMMANDS = parameters.load_program().commands


def test_every_command_with_a_result_is_a_function_with_all_its_options():
    names = {name.replace("-", "_") for name in COMMANDS} - {"serve", "recipe", "import"}
    assert set(vp.commands.__all__) == {*names, "import_"}
    for name in vp.commands.__all__:
        function = getattr(vp.commands, name)
        keywords = set(inspect.signature(function).parameters)
        declared = set(parameters.list_parameters(name.strip("_").replace("_", "-")))
        printing = {"json", "format"} if name == "eval" else {"json"}
        assert {keyword.strip("_") for keyword in keywords} == declared - printing
        assert all(f"\n    {keyword}: " in function.__doc__ for keyword in keywords)


@pytest.mark.checkout
def test_the_stub_for_editors_is_current():
    assert stub.FILE.read_text() == stub.render_stub(), "run: python -m vsodpipe.cli.stub"


@pytest.mark.slow
def test_a_function_returns_what_json_prints(vsodpipe, data_root, capsys):
    vp.commands.flow(("TINY_train",), "TINY_test", engine="dis", format="png", quiet=True)
    assert capsys.readouterr() == ("", "")
    assert len(list(data_root.glob("TINY_*/*/FLOW*/*.png"))) == 14
    result = vp.commands.manifest("TINY_train", video=["ball"], out=Path("lists"), name="one")
    out, err = capsys.readouterr()
    assert out == "" and "wrote lists/one.json" in err
    words = ("TINY_train", "--video", "ball", "--out", "lists", "--name", "one", "--json")
    assert result == json.loads(vsodpipe("manifest", *words)[1])


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda c: c.flow("a", max_size=3), "Did you mean max_side"),
        (lambda c: c.flow("a", max_side=-1), r"max_side.*help\(vsodpipe.commands.flow\)"),
        (lambda c: c.flow("a", gap=1.5), "gap"),
        (lambda c: c.flow("a", gap=True), "gap: expected int"),
        (lambda c: c.flow("a", force="no"), "force: expected bool"),
        (lambda c: c.flow("a", video=[]), "video: expected"),
        (lambda c: c.flow(), "Missing argument"),
        (lambda c: c.manifest([]), "empty list"),
        (lambda c: c.pack("a", size=(64, 96, 3)), "HEIGHTxWIDTH"),
        (lambda c: c.pack("a", name="b"), "both by position and by keyword"),
        (lambda c: c.train("dbsnet", "a.json"), "Pass options by keyword"),
        (lambda c: c.train("dbsnet", manifest="a.json", set={"epochs": print}), "epochs: expected"),
        (lambda c: c.flow("a", video={"b": 1}), "video: expected"),
    ],
)
def test_wrong_calls_are_usage_errors(call, message):
    with pytest.raises(UsageError, match=message):
        call(vp.commands)


@pytest.fixture
def received(monkeypatch):
    """The options that jobs get, in place of their work."""
    calls = []

    def note(options, reporter):
        calls.append(options)
        return Outcome({})

    monkeypatch.setattr("vsodpipe.cli.app._load_job", lambda _, job, options: (note, options))
    return calls


def test_python_values_become_the_words_of_the_shell(received):
    vp.commands.pack("a", size=torch.Size([96, 160]), force=np.True_, device=torch.device("cpu"))
    assert (received[0]["size"], received[0]["force"]) == ("96x160", True)
    settings = {"epochs": np.int64(1), "optim": {"lr": np.float64(1e-5)}, "data.size": (8, 16)}
    settings |= {"data.features": False, "pretrained": None, "data.datasets": ['a"b']}
    vp.commands.train("dbsnet", manifest="a", set=settings)
    assert received[1]["assignments"] == [
        *("epochs=1", "optim.lr=1e-05", "data.size=[8, 16]", "data.features=false"),
        *('pretrained="none"', 'data.datasets=["a\\"b"]'),
    ]
    vp.commands.manifest("a", weight={"a": 3})
    assert received[2]["weight"] == ["a=3"]
    vp.commands.predict("a", write=["maps", "tint"], checkpoint={"mine": Path("run")})
    assert (received[3]["write"], received[3]["checkpoint"]) == ("maps,tint", ["mine=run"])


@pytest.mark.parametrize(
    "words",
    [
        ("flow", "a b", "it's", "--engine", "dis", "--max-side", "480", "--force"),
        ("manifest", "--where", "video != 'a' and motion > 1", "--hold-out=0.2", "--name", "1"),
        ("train", "dbsnet", "--set", "data.datasets=[]", "--set", "epochs=1", "--manifest", "m"),
        ("pack", "clips/*.mp4", "--for", "dbsnet"),
    ],
)
def test_a_step_in_python_does_what_it_does_in_a_shell(vsodpipe, received, words):
    assert vsodpipe(*words)[0] == 0
    step = shell("vsodpipe", *words)
    exec(python_calls.translate_step(f"{step} && {step}"), {"vp": vp})
    assert len(received) == 3 and received[0] == received[1] == received[2]


def test_the_next_step_is_a_call_unless_it_is_no_function(data_root, capsys):
    vp.commands.manifest("TINY_train", data=data_root, out=data_root.parent / "manifests")
    assert "Next: vp.commands.flow('TINY_train', data=" in capsys.readouterr().err
    assert python_calls.translate_step("Then: vsodpipe report a") == "Then: vp.commands.report('a')"
    for step in ("", "play a.mp4", "vsodpipe serve", "vsodpipe flow --none", "vsodpipe flow 'a"):
        assert python_calls.translate_step(step) == step


def test_a_result_is_shown_as_tables_and_stays_a_dict():
    table = make_table("<i>$a$", ["video"], ["J"])
    for number in range(result.MAX_ROWS + 2):
        table.add_row(f"<b>{number}", Text("0.5", "bold"))
    value = {"videos": list(range(500)), "file": "<a>"}
    shown = result.Result(value, [table, "<script>"])
    html = shown._repr_html_()
    assert html.count("<tr>") == result.MAX_ROWS + 2 and "(2 more rows)" in html
    assert f"&lt;b&gt;{result.MAX_ROWS + 1}</td>" in html, "the last row may be a total"
    assert "&lt;b&gt;0</td>" in html and "<b>0.5</b>" in html
    assert "<script>" not in html and "<i>" not in html
    texts = []
    result.Result(value)._repr_pretty_(SimpleNamespace(text=texts.append), False)
    assert texts[0].split()[3:] == "videos a list of 500 items file <a>".split()
    assert shown == value and repr(shown) == repr(value)
    assert type(pickle.loads(pickle.dumps(shown))) is dict
    assert yaml.safe_dump(shown) == yaml.dump(shown) == yaml.dump(value)


@pytest.mark.slow
@pytest.mark.parametrize(
    "way", ["train", *(pytest.param(way, marks=pytest.mark.slow) for way in ("fit", "failure"))]
)
def test_training_leaves_the_callers_state_alone(way, source, tmp_path, two_threads):
    def read_state():
        generators = (np.random.get_state()[1].tolist(), torch.get_rng_state().tolist())
        return random.getstate(), *generators, torch.get_num_threads(), cv2.getNumThreads()

    network = tmp_path / "net.py"
    network.write_text(
        "import random, cv2, numpy, torch\n"
        f"class Net_{way}(torch.nn.Module):\n"
        "    def __init__(self):\n"
        "        super().__init__()\n"
        "        self.head = torch.nn.Conv2d(3, 1, 1)\n"
        "    def forward(self, img):\n"
        "        random.seed(1), numpy.random.seed(1), cv2.setNumThreads(7)\n"
        f"        return self.head(img){'.none' * (way == 'failure')}\n"
    )
    settings = {"epochs": 1, "data": {"size": (16, 24)}}
    before = read_state()
    if way == "fit":
        vp.fit(network, source.file, run=tmp_path / "run", settings=settings, quiet=True)
    else:
        with pytest.raises(Exception, match="none") if way == "failure" else nullcontext():
            vp.commands.train(network, manifest=source.file, run=tmp_path / "run", set=settings)
    assert read_state() == before


@pytest.mark.slow
def test_torch_is_not_left_seeded_if_a_command_imports_it(tmp_path):
    program = (
        "import vsodpipe as vp\n"
        "from vsodpipe.cli import app\n"
        "job = lambda *_: app.Outcome({'seed': __import__('torch').manual_seed(5)})\n"
        "app._load_job = lambda *_: (job, None)\n"
        "vp.commands.train('a', manifest='m')\n"
        "print(__import__('torch').initial_seed() != 5)\n"
    )
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert ended.stdout == "True\n", ended.stderr


def test_errors_of_the_work_keep_their_class_and_ctrl_c_stays_an_interrupt(tmp_path, monkeypatch):
    with pytest.raises(DataError, match="none.zarr"):
        vp.commands.store(tmp_path / "none.zarr")

    def interrupt(*_):
        raise Interrupted("interrupted.")

    monkeypatch.setattr("vsodpipe.cli.app._load_job", interrupt)
    with pytest.raises(KeyboardInterrupt):
        vp.commands.flow("a")


@pytest.mark.slow
def test_worker_processes_do_not_run_the_callers_script_again(tmp_path):
    (tmp_path / "script.py").write_text(
        "import multiprocessing, os, vsodpipe as vp\n"
        "from vsodpipe.cli import app\n"
        "print('started', flush=True)\n"
        "def work(*_):\n"
        "    with multiprocessing.get_context('spawn').Pool(1) as pool:\n"
        "        return app.Outcome({'other': pool.apply(os.getpid) != os.getpid()})\n"
        "app._load_job = lambda *_: (work, None)\n"
        "print(vp.commands.train('a', manifest='m') if __name__ == '__main__' else '')\n"
    )
    ended = subprocess.run([sys.executable, tmp_path / "script.py"], capture_output=True, text=True)
    assert ended.stdout == "started\n{'other': True}\n", ended.stderr


def test_a_notebook_gets_one_bar_that_is_updated(monkeypatch, capsys):
    outputs = []

    def display(content, **_):
        outputs.append(content)
        return SimpleNamespace(update=lambda newer, **_: content.update(newer))

    shell = SimpleNamespace(kernel=None)
    monkeypatch.setitem(sys.modules, "IPython", SimpleNamespace(get_ipython=lambda: shell))
    monkeypatch.setitem(sys.modules, "IPython.display", SimpleNamespace(display=display))
    reporter = Reporter()
    with reporter.task("flow <b>", 3, "frame") as counter:
        counter.advance(3)
    reporter.say("wrote it")
    (output,) = outputs
    assert output["text/html"].startswith('<progress max="3" value="3"></progress> flow &lt;b&gt;')
    assert capsys.readouterr() == ("wrote it\n", "")


@pytest.mark.parametrize("name", COMMANDS)
def test_an_option_that_takes_one_value_refuses_two(name):
    program = parameters.load_program()
    for parameter in parameters.list_parameters(name).values():
        if parameter.flag and not parameter.is_flag and not parameter.is_list:
            words = [name, parameter.flag, "1", f"{parameter.flag}=2"]
            with pytest.raises(Exception, match=f"{parameter.flag} takes one value"):
                program.invoke(program.make_context("vsodpipe", words))


def test_the_same_value_twice_is_accepted(vsodpipe, data_root):
    assert vsodpipe("datasets", "--data", str(data_root), f"--data={data_root}", "-q", "-q")[0] == 0
    code, _, err = vsodpipe("flow", "a", "--colour", "frame", "--color", "video")
    assert code == 2 and err.startswith("error: --colour takes one value, but got several.")
