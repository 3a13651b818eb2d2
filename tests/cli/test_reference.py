"""The docstring of each public name has its sections, and its example runs in the demo's folder."""

import doctest
import inspect
import re
import runpy
import shutil
from importlib import import_module

import pytest

from helpers import ROOT
from helpers.process_state import read_process_state
from vsodpipe import commands

PUBLIC = runpy.run_path(str(ROOT / "docs/site/public.py"))
NAMES = dict(PUBLIC["list_public_names"]())
NAMES |= {
    f"{name}.{method}": getattr(value, method)
    for name, value in NAMES.items()
    for method in PUBLIC["METHODS"].get(value.__name__, ())
}
WITH_EXAMPLES = {name: value for name, value in NAMES.items() if ">>>" in value.__doc__}
WITH_EXAMPLES["vsodpipe.commands"] = commands


@pytest.mark.parametrize("name", NAMES)
def test_a_docstring_has_its_sections(name):
    value = NAMES[name]
    parts = re.split(r"(?m)^(\w+):$", inspect.getdoc(value))
    sections = dict(zip(parts[1::2], parts[2::2], strict=True))
    is_method = "." in value.__qualname__
    assert is_method or "Examples" in sections
    if value.__name__ in PUBLIC["INHERITED_PARAMETERS"]:
        return
    signature = inspect.signature(value)
    described = re.findall(r"(?m)^    \**(\w+):", sections.get("Args", ""))
    assert described == [name for name in signature.parameters if name != "self"]
    has_result = not inspect.isclass(value) and signature.return_annotation not in (None, "None")
    tells_result = {"Returns", "Yields"} & sections.keys() or re.search("[Rr]eturn|Yield", parts[0])
    assert tells_result or not has_result


def test_the_page_is_current_with_any_python_and_libraries():
    text = runpy.run_path(str(ROOT / "docs/site/api.py"))["format_page"]()
    saved = (ROOT / "docs/api.md").read_text(encoding="utf-8").rpartition("\n<!--")[0]
    assert saved.splitlines() == text.splitlines(), "Run: python docs/site/reference.py"
    for module in map(import_module, (*PUBLIC["MODULES"], "vsodpipe.commands")):
        assert not [name for name in module.__all__ if f"{name}`" not in text]


@pytest.mark.slow
@pytest.mark.parametrize("name", WITH_EXAMPLES)
def test_an_example_runs_and_leaves_its_caller_alone(
    name, made, tmp_path, monkeypatch, two_threads
):
    if name == "vsodpipe.detections":
        pytest.importorskip("supervision")
    shutil.copytree(made / "demo", tmp_path, symlinks=True, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    text = inspect.getdoc(WITH_EXAMPLES[name])
    example = doctest.DocTestParser().get_doctest(text, {"__name__": "__main__"}, name, None, 0)
    report = []
    before = read_process_state()
    result = doctest.DocTestRunner(verbose=False).run(example, out=report.append)
    assert result.attempted and not result.failed, "".join(report)
    after = read_process_state()
    if re.search(r"torch\.rand|Random[A-Z]|\bnn\.|create(_model)?\(|\.build\(|raft_small\(", text):
        after["torch"] = before["torch"]  # the example itself draws numbers
    assert after == before
