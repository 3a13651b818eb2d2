"""`vsodpipe.commands`: the command line as functions, from the same declarations."""

import inspect
import json
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import vsodpipe as vp
from vsodpipe.cli import parameters, stub
from vsodpipe.errors import DataError, Interrupted, UsageError
from vsodpipe.runtime.progress import Reporter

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
        (lambda c: c.flow("a", max_side=0), r"max_side.*help\(vsodpipe.commands.flow\)"),
        (lambda c: c.flow("a", gap=1.5), "gap"),
        (lambda c: c.flow("a", gap=True), "gap: expected int"),
        (lambda c: c.flow("a", force="no"), "force: expected bool"),
        (lambda c: c.flow("a", video=[]), "video: expected"),
        (lambda c: c.flow(), "Missing argument"),
        (lambda c: c.manifest([]), "empty list"),
        (lambda c: c.pack("a", size=(64, 96)), "HEIGHTxWIDTH"),
        (lambda c: c.pack("a", name="b"), "both by position and by keyword"),
        (lambda c: c.train("dbsnet", "a.json"), "Pass options by keyword"),
        (lambda c: c.train("dbsnet", manifest="a.json", set={"epochs": 1}), "set: expected"),
    ],
)
def test_wrong_calls_are_usage_errors(call, message):
    with pytest.raises(UsageError, match=message):
        call(vp.commands)


def test_errors_of_the_work_keep_their_class_and_ctrl_c_stays_an_interrupt(tmp_path, monkeypatch):
    with pytest.raises(DataError, match="none.zarr"):
        vp.commands.store(tmp_path / "none.zarr")

    def interrupt(*_):
        raise Interrupted("interrupted.")

    monkeypatch.setattr("vsodpipe.cli.app._run_job", interrupt)
    with pytest.raises(KeyboardInterrupt):
        vp.commands.flow("a")


def test_worker_processes_do_not_run_the_callers_script_again(tmp_path):
    (tmp_path / "script.py").write_text(
        "import multiprocessing, os, vsodpipe as vp\n"
        "from vsodpipe.cli import app\n"
        "print('started', flush=True)\n"
        "def work(*_):\n"
        "    with multiprocessing.get_context('spawn').Pool(1) as pool:\n"
        "        return app.Outcome({'other': pool.apply(os.getpid) != os.getpid()})\n"
        "app._run_job = work\n"
        "print(vp.commands.flow('a') if __name__ == '__main__' else '')\n"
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
