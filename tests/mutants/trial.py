"""Run tests against one mutant, in a copy of the checkout and in forks of this process."""

import os
import resource
import shutil
import signal
import sys
import tempfile
import traceback
from contextlib import suppress
from pathlib import Path

import pytest

FIRST_TESTS = 40
"""Tests that run before the other files are even collected; they catch most mutants."""
MAX_TEST_SECONDS = 90
MAX_BYTES = 10 * 2**30


def judge_mutant(original, mutant, seconds_by_test):
    """Return `caught`, `survived`, `unreached` or `unclear`, and the reason."""
    if not seconds_by_test:
        return "unreached", "no default test runs this line"
    root = original.with_name(f"worker-{os.getpid()}")
    if not root.exists():
        shutil.copytree(original, root, symlinks=True, ignore=shutil.ignore_patterns(".reach"))
    words = set(Path(mutant.file).with_suffix("").parts)

    def estimate_cost(test):
        parts = Path(test.partition(".py::")[0].replace("test_", "")).parts
        return (seconds_by_test[test] + 0.01) / 10 ** len(words.intersection(parts))

    tests = sorted(seconds_by_test, key=estimate_cost)
    file = root / mutant.file
    source = file.read_bytes()
    _write_module(file, mutant.apply(source))
    try:
        failed = _run_tests(root, tests[:FIRST_TESTS]) or _run_tests(root, tests[FIRST_TESTS:])
    finally:
        _write_module(file, source)
    if not failed:
        return "survived", f"{len(tests)} tests pass"
    if _run_tests(root, [failed]):
        output = (root / "pytest.log").read_text()[-1000:]
        return "unclear", f"{failed} also fails without the mutant:\n{output}"
    return "caught", failed


def _write_module(file, source):
    later = file.stat().st_mtime + 2  # or Python may take the compiled module of the other source
    file.write_bytes(source)
    os.utime(file, (later, later))


def _run_tests(root, tests):
    """Return the first of `tests` that fails, hangs or crashes; None if all pass."""
    if not tests:
        return None
    with tempfile.TemporaryDirectory(dir=root.parent, ignore_cleanup_errors=True) as folder:
        selection = _Selection(tests, Path(folder, "running"))
        if (child := os.fork()) == 0:
            try:
                _enter_copy(root)
                options = ["-xq", "--tb=line", "--assert=plain", f"--basetemp={folder}/tests"]
                exit_code = pytest.main([*options, *selection.files], [selection])
                sys.stdout.flush()
                os._exit(exit_code)
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(1)
        try:
            _, status = os.waitpid(child, 0)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(child, signal.SIGKILL)  # what the tests have left running
        return selection.running.read_text() if status else None


def _enter_copy(root):
    os.setsid()
    os.chdir(root)
    sys.path[:0] = [str(root / ".editor"), str(root / "tests")]
    os.environ["PYTHONPATH"] = sys.path[0]
    resource.setrlimit(resource.RLIMIT_DATA, (MAX_BYTES, MAX_BYTES))
    log = os.open("pytest.log", os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    os.dup2(log, 1)
    os.dup2(log, 2)
    signal.alarm(3 * MAX_TEST_SECONDS)  # for the collection


class _Selection:
    """A plugin of pytest that keeps `tests`, and writes the current one to the file `running`."""

    def __init__(self, tests, running):
        self.tests = set(tests)
        self.files = list(dict.fromkeys(test.partition("::")[0] for test in tests))
        self.running = running
        running.write_text(tests[0])

    def pytest_collection_modifyitems(self, items):
        items[:] = [item for item in items if item.nodeid in self.tests]

    def pytest_runtest_logstart(self, nodeid):
        self.running.write_text(nodeid)
        signal.alarm(MAX_TEST_SECONDS)
