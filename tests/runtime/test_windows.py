"""What differs on Windows, imitated on any system: quotes, backslashes, files that are open."""

import os
import shlex
import subprocess
from pathlib import PureWindowsPath

import psutil
import pytest

from vsodpipe import errors
from vsodpipe.io import files
from vsodpipe.store.reader import Store


@pytest.fixture
def windows(monkeypatch):
    monkeypatch.setattr(errors, "IS_WINDOWS", True)


def test_printed_commands_have_quotes_that_cmd_removes(windows):
    words = ["vsodpipe", "pack", "my clips", "a/*.mp4", PureWindowsPath(r"runs\a"), "size=[6,9]"]
    assert errors.shell(*words) == 'vsodpipe pack "my clips" "a/*.mp4" runs/a "size=[6,9]"'


@pytest.mark.parametrize("word", ["", "it's so", 'name == "a b"', "C:\\my clips\\", 'a \\"b'])
def test_quoted_words_are_read_back_on_both_systems(windows, word):
    assert errors.shell(word) == subprocess.list2cmdline([word])
    assert shlex.split(errors.shell(word)) == [word]


def test_backslashes_separate_folders(windows, vsodpipe, data_root):
    words = ("pack", ".\\datasets\\TINY_test\\", "--size", "16", "--out", "stores\\a.zarr\\")
    code, _, err = vsodpipe(*words)
    assert code == 0, err
    assert Store("stores/a.zarr").dataset == "TINY_test"


def test_a_reader_keeps_no_file_open_that_an_update_replaces(packed, monkeypatch):
    monkeypatch.delattr(os, "preadv", raising=False)
    store = Store(str(packed))
    assert store.read(0, 0, "img").any()
    assert not [file for file in psutil.Process().open_files() if str(packed) in file.path]


def test_a_file_that_is_in_use_is_waited_for(tmp_path, monkeypatch):
    denied = type("Denied", (PermissionError,), {"winerror": 5})(13, "Access is denied")
    replace = os.replace
    refusals = [denied] * 2

    def replace_when_closed(*paths):
        if refusals:
            raise refusals.pop()
        replace(*paths)

    monkeypatch.setattr(os, "replace", replace_when_closed)
    files.write_bytes(tmp_path / "a", b"new")
    refusals.append(denied)
    monkeypatch.setattr(files, "BUSY_SECONDS", -1)
    with pytest.raises(errors.DataError, match="Close the programs that have it open"):
        files.write_bytes(tmp_path / "a", b"newer")
    assert (tmp_path / "a").read_bytes() == b"new"
