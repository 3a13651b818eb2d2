"""What differs on Windows, imitated on any system: quotes, drives, links, files in use."""

import io
import ntpath
import os
import shlex
import signal
import subprocess
import sys
import zipfile
from contextlib import suppress
from pathlib import Path, PureWindowsPath
from types import SimpleNamespace

import psutil
import pytest
import typer.core

from vsodpipe import errors
from vsodpipe.__main__ import program
from vsodpipe.datasets.lists.rows import read_rows
from vsodpipe.io import archive, files
from vsodpipe.io.validation import check_single_name
from vsodpipe.manifest.source import read_manifest
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service.data.files import ServedFolder
from vsodpipe.service.jobs import kinds
from vsodpipe.service.server.settings import Settings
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


@pytest.fixture
def windows_program(windows, vsodpipe, data_root, monkeypatch):
    """The command line, with a typer that believes it is on Windows."""
    monkeypatch.setattr(typer.core, "os", SimpleNamespace(**{**vars(os), "name": "nt"}))
    return vsodpipe


def test_the_glob_of_an_option_does_not_become_the_files_of_the_working_folder(windows_program):
    Path("cube").touch()
    Path("ball.txt").touch()
    code, _, err = windows_program("manifest", "TINY_train", "--video", "b*", "--name", "some")
    assert code == 0, err
    (split,) = read_manifest(Path("manifests/some.json")).manifest.datasets
    assert [video.name for video in split.videos] == ["ball"]


def test_a_glob_in_place_of_several_paths_is_expanded_as_by_a_shell(windows_program):
    code, _, err = windows_program("manifest", "datasets/TINY_t*", "--name", "both")
    assert code == 0, err
    splits = read_manifest(Path("manifests/both.json")).manifest.datasets
    assert {split.dataset for split in splits} == {"TINY_test", "TINY_train"}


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


@pytest.mark.slow
def test_data_may_be_on_another_drive_than_manifests_and_maps(
    vsodpipe, saved, source, tmp_path, monkeypatch
):
    relpath = os.path.relpath

    def refuse_other_drives(path, start):
        if not Path(path).absolute().is_relative_to(Path(start).absolute()):
            raise ValueError("path is on mount 'D:', start on mount 'C:'")
        return relpath(path, start)

    monkeypatch.setattr(os.path, "relpath", refuse_other_drives)
    assert vsodpipe("manifest", "--out", "new")[0] == 0
    assert read_manifest(tmp_path / "new/tiny.json").manifest.root == (Path(source.root).as_posix())
    code, _, err = vsodpipe("test", "dbsnet", "--checkpoint", "run", "--manifest", "new/tiny.json")
    assert code == 0, err
    code, out, err = vsodpipe("trace", "run/maps")
    assert code == 0 and "last.pt" in out and "tiny.json" in out, err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_windows", "encoding", "expected"),
    [(True, "", "熊"), (True, "cp1252", r"\u718a"), (False, "", r"\u718a")],
)
def test_any_name_can_be_printed_to_a_pipe(data_root, monkeypatch, is_windows, encoding, expected):
    (data_root / "TINY_test").rename(data_root / "熊_test")
    pipe = io.TextIOWrapper(io.BytesIO(), "cp1252")
    monkeypatch.setattr(errors, "IS_WINDOWS", is_windows)
    monkeypatch.setenv("PYTHONIOENCODING", encoding)
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    monkeypatch.setattr(sys, "stdout", pipe)
    monkeypatch.setattr(sys, "argv", ["vsodpipe", "datasets", "--data", str(data_root)])
    with pytest.raises(SystemExit, match="0"):
        program()
    assert f"{expected}_test".encode() in pipe.buffer.getvalue()


@pytest.mark.parametrize(
    ("stored", "given"),
    [(r"\\?\D:\data\a.jpg", r"D:\data\a.jpg"), (r"\\?\UNC\lab\data\a.jpg", r"\\lab\data\a.jpg")],
)
def test_a_link_is_read_as_it_was_given(monkeypatch, stored, given):
    """Or `import` would not know its own links when it runs again."""
    monkeypatch.setattr(os, "readlink", lambda link: stored)
    assert files.read_link("a.jpg") == given


def test_a_link_that_is_not_allowed_has_a_remedy(tmp_path, monkeypatch):
    def refuse(*_, **__):
        raise type("Refused", (OSError,), {"winerror": 1314})(22, "A privilege is not held")

    monkeypatch.setattr(Path, "symlink_to", refuse)
    with pytest.raises(errors.DataError, match="Turn on Developer Mode"):
        files.link_folder(tmp_path, tmp_path / "link")


def test_a_name_does_not_lead_to_another_drive(windows, tmp_path):
    assert check_single_name("12:30") == "12:30"
    with pytest.raises(ValueError, match="not one part of a path"):
        check_single_name("d:evil")
    with zipfile.ZipFile(tmp_path / "a.zip", "w") as packed:
        packed.writestr("top/d:evil.jpg", "")
    with pytest.raises(errors.DataError, match="leads outside the archive"):
        archive.list_members(tmp_path / "a.zip")


@pytest.mark.parametrize("text", [r"C:\Users\ada", "C:ada", r"A\..\..\private"])
def test_a_job_does_not_take_a_path_for_the_name_of_a_dataset(tmp_path, monkeypatch, text):
    monkeypatch.setattr(os.path, "basename", ntpath.basename)
    settings = Settings(tmp_path / "data", tmp_path / "runs", tmp_path / "manifests")
    with suppress(errors.UsageError):
        confined = kinds.confine_value(text, kinds.Rule.DATA, settings)
        assert Path(confined).is_relative_to(settings.data)


@pytest.mark.parametrize("slash", ["/", "\\"])
def test_messages_name_no_path_of_the_server_with_either_slash(windows, tmp_path, slash):
    settings = Settings(tmp_path / "data", tmp_path / "runs", tmp_path / "manifests")
    upload = settings.state / "uploads" / ("0" * 32) / "cat.mp4"
    message = f"{upload.as_posix()}: see {settings.runs.as_posix()}/a".replace("/", slash)
    assert settings.hide_paths(message) == f"cat.mp4: see runs{slash}a"


def test_hidden_files_are_not_served_behind_a_backslash(windows, tmp_path):
    for name in ("run\\.secret", "run\\table"):
        files.write_bytes(tmp_path / name, b"")
    assert ServedFolder(tmp_path).lookup_path("run\\table")[1] is not None
    assert ServedFolder(tmp_path).lookup_path("run\\.secret")[1] is None


def test_a_list_gets_the_case_that_folders_have_on_disk(tmp_path, monkeypatch):
    files.write_bytes(tmp_path / "cat/RGB/0.png", b"")
    (tmp_path / "list.txt").write_text("CAT/RGB/0.png -")
    folders = {str(path).lower() for path in (tmp_path / "cat/RGB/0.png").parents}
    monkeypatch.setattr(os.path, "isdir", lambda path: str(path).lower() in folders)
    ((frame, *_),) = read_rows(tmp_path / "list.txt", [tmp_path], Reporter(quiet=True))
    assert frame == f"{tmp_path.as_posix()}/cat/RGB/0.png"
