"""A plugin of pytest that records which tests reach each line, and the reader of its records.

Child processes are not traced, so a line that only they run counts as not reached.
"""

import ast
import json
import os
from collections import defaultdict
from pathlib import Path

import coverage
import pytest

from mutants.operators import list_files

FOLDER = ".reach"
IMPORT = ""
"""The context of lines that run while modules are imported."""


@pytest.hookimpl(tryfirst=True)  # before the fixtures import the source
def pytest_configure(config):
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(config.rootpath))


class Recorder:
    def __init__(self, root):
        self.root = root
        self.files = list_files(root)
        self.tracer = coverage.Coverage(None, include=self.files, config_file=False)
        self.tracer.set_option("run:core", "ctrace")  # the others have no contexts, or are slow
        self.tracer.set_option("run:disable_warnings", ["no-data-collected"])
        self.tracer.start()
        self.current = IMPORT
        self.tests_by_context = defaultdict(list)
        self.seconds = {}

    def pytest_runtest_protocol(self, item):
        self.current = item.nodeid
        self.tracer.switch_context(item.nodeid)
        for name, definitions in item._fixtureinfo.name2fixturedefs.items():
            self.tests_by_context[f"{definitions[-1].baseid} {name}"].append(item.nodeid)
        self.tests_by_context[item.nodeid].append(item.nodeid)
        self.tests_by_context[IMPORT].append(item.nodeid)

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef):
        """Give the lines of a shared fixture to all of its tests."""
        if fixturedef.scope == "function":
            return (yield)
        self.tracer.switch_context(f"{fixturedef.baseid} {fixturedef.argname}")
        try:
            return (yield)
        finally:
            self.tracer.switch_context(self.current)

    def pytest_runtest_logreport(self, report):
        if report.when == "call" and report.passed:
            self.seconds[report.nodeid] = report.duration

    def pytest_sessionfinish(self):
        self.tracer.stop()
        data = self.tracer.get_data()
        lines = {file: data.contexts_by_lineno(str(self.root / file)) for file in self.files}
        record = {"lines": lines, "tests": self.tests_by_context, "seconds": self.seconds}
        Path(self.root, FOLDER).mkdir(exist_ok=True)
        Path(self.root, FOLDER, f"{os.getpid()}.json").write_text(json.dumps(record))


def _list_deciding_lines(root, mutant):
    """Return the lines of a mutant; in a cached function, which runs once, also of its callers."""
    lines = list(range(mutant.span[0], mutant.span[2] + 1))
    nodes = list(ast.walk(ast.parse(Path(root, mutant.file).read_bytes())))
    cached = {
        node.name
        for node in nodes
        if isinstance(node, ast.FunctionDef)
        and node.lineno <= lines[0] <= node.end_lineno
        and any("cache" in ast.unparse(decorator) for decorator in node.decorator_list)
    }
    return lines + [n.lineno for n in nodes if isinstance(n, ast.Name) and n.id in cached]


def find_tests(root, mutants):
    """Return the passing tests that reach each mutant, with their durations in seconds."""
    records = [json.loads(file.read_text()) for file in Path(root, FOLDER).iterdir()]
    found = []
    for mutant in mutants:
        lines = _list_deciding_lines(root, mutant)
        contexts = {
            context
            for record in records
            for line in lines
            for context in record["lines"][mutant.file].get(str(line), ())
        }
        found.append(
            {
                test: record["seconds"][test]
                for record in records
                for context in contexts
                for test in record["tests"].get(context, ())
                if test in record["seconds"]
            }
        )
    return found
