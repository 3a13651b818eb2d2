"""The commands that follow an import wait for it."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from sequences.numbered import IMPORT, record
from sequences.shell import refuse, succeed

from vsodpipe.runtime import locks
from vsodpipe.runtime.progress import Reporter

MARK = Path("datasets/lab/.unfinished")


@pytest.fixture
def importing(tmp_path, monkeypatch):
    """Imitate a running import, which ends when a command says that it waits."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    record("cat", 1), succeed(IMPORT), succeed("manifest lab")
    with ExitStack() as stack:
        stack.enter_context(locks.hold_lock(Path("datasets")))
        MARK.touch()

        def say(_, text):
            if text.startswith("waiting for"):
                MARK.unlink(), stack.close()

        monkeypatch.setattr(Reporter, "say", say)
        yield stack


@pytest.mark.parametrize(
    "command",
    [
        "pack lab --size 16",
        "pack datasets/lab --size 16 --out a.zarr",
        "pack manifests/lab.json --size 16",
        "flow lab --engine dis",
        "manifest",
    ],
)
def test_a_command_waits_for_the_import_of_its_dataset(importing, command):
    succeed(command)
    assert not MARK.exists()


def test_other_videos_do_not_wait(importing):
    succeed("pack clips --size 16 --out a.zarr")
    assert MARK.exists()


def test_a_killed_import_still_stops_them(importing):
    importing.close()
    assert "did not finish" in refuse("pack lab --size 16").error
