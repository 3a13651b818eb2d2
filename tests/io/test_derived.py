"""Fingerprints of files, and the rule for keeping existing results."""

import os
import shutil
import time
from contextlib import suppress
from pathlib import Path

import pytest

from helpers import files_below
from vsodpipe import record_files
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import derived, fingerprints
from vsodpipe.io.derived import Record
from vsodpipe.io.files import write_bytes

WANTED = Record("vsodpipe flow", {"gap": 1, "size": (2, 3)}, {"bear": "1"})


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path / "cache"


@pytest.fixture
def files(tmp_path: Path) -> dict[str, Path]:
    """Two files that were last changed a minute ago."""
    made = {}
    for name in ("a.jpg", "b.jpg"):
        made[name] = tmp_path / "frames" / name
        write_bytes(made[name], name.encode() * 100)
        age(made[name])
    return made


def fingerprint(files: dict[str, Path]) -> str:
    return fingerprints.compute_fingerprints([files])[0]


def age(file: Path) -> None:
    then = time.time() - 60
    os.utime(file, (then, then))


def moved(files: dict[str, Path], folder: Path) -> dict[str, Path]:
    return {name: folder / file.name for name, file in files.items()}


def test_a_copy_has_the_same_fingerprint_and_a_change_another(
    files: dict[str, Path], tmp_path: Path
) -> None:
    first = fingerprint(files)
    shutil.copytree(tmp_path / "frames", tmp_path / "copy")
    assert fingerprint(moved(files, tmp_path / "copy")) == first
    assert fingerprint(dict(reversed(files.items()))) == first
    swapped = {"a.jpg": files["b.jpg"], "b.jpg": files["a.jpg"]}
    assert fingerprint(swapped) != first, "renamed files have the same fingerprint"
    before = files["a.jpg"].stat()
    files["a.jpg"].write_bytes(b"b.jpg" * 100)  # of the same size, at the same time
    os.utime(files["a.jpg"], ns=(before.st_atime_ns, before.st_mtime_ns))
    assert fingerprint(files) != first


def test_files_that_did_not_change_are_not_read_again(
    files: dict[str, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        fingerprints, "SETTLE_SECONDS", -60.0
    )  # the times of status are those of now
    first = fingerprint(files)
    monkeypatch.setattr(fingerprints, "_hash_file", lambda file: pytest.fail(f"{file} is read"))
    assert fingerprint(files) == first


def test_recent_files_are_read_again(files: dict[str, Path]) -> None:
    """Two changes within the resolution of the clock give the same timestamp."""
    first = fingerprint(files)
    assert fingerprints._load_cache({str(files["a.jpg"].parent)}) == {
        str(files["a.jpg"].parent): {}
    }
    assert fingerprint(files) == first


def test_without_a_cache_everything_works(files: dict[str, Path], cache: Path, monkeypatch) -> None:
    monkeypatch.setattr(fingerprints, "SETTLE_SECONDS", -1)
    first = fingerprint(files)
    shutil.rmtree(cache)
    cache.write_text("not a folder")
    assert fingerprint(files) == first


def test_a_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(DataError, match=r"gone\.jpg: cannot be read: No such file"):
        fingerprint({"a": tmp_path / "gone.jpg"})


def test_missing_files_are_made_again(tmp_path: Path) -> None:
    note, heard = tmp_path / "record.json", list[str]()
    write_bytes(note, WANTED.dump())
    assert derived.can_reuse_result(note, WANTED)
    assert not derived.can_reuse_result(note, WANTED, is_whole=lambda _: False, say=heard.append)
    assert heard == [f"note: {tmp_path}: recreating missing or damaged files."]
    write_bytes(note, b"[1]")
    with pytest.raises(DataError, match="not a record of results"):
        derived.can_reuse_result(note, WANTED)


def test_an_interrupted_draft_goes_on_with_its_files(tmp_path: Path) -> None:
    """Unless the settings or inputs are others now, or the input was at fault."""
    note, left = tmp_path / "out" / "record.json", list[set[str]]()

    def attempt(record: Record, error: Exception | None = None) -> None:
        with derived.build_result(note, record, lambda: record.inputs, resume=True) as folder:
            assert folder is not None
            left.append({path.name for path in folder.iterdir()} - {record_files.PLAN})
            (folder / str(len(left))).touch()
            if error:
                raise error

    other = Record(WANTED.made_by, WANTED.settings, {"bear": "2"})
    for record, error in [
        (WANTED, RuntimeError()),
        (WANTED, OSError("disk full")),
        (other, RuntimeError()),
        (other, DataError("bad frame")),
        (other, None),
    ]:
        with suppress(RuntimeError, VsodpipeError):
            attempt(record, error)
    assert left == [set(), {"1"}, set(), {"3"}, set()]
    assert files_below(tmp_path / "out") == {"5", "record.json"}


def test_a_result_in_a_folder_without_write_access_is_used(tmp_path: Path) -> None:
    note = tmp_path / "out" / "record.json"
    write_bytes(note, WANTED.dump())
    with derived.build_result(
        note, WANTED, lambda: pytest.fail("reads the inputs again")
    ) as folder:
        assert folder is None
    assert files_below(tmp_path) == {"out", "out/record.json"}


def test_the_working_folder_is_not_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    note = Path("record.json")
    with pytest.raises(DataError, match="is the folder you are in"):
        with derived.build_result(note, WANTED, lambda: WANTED.inputs):
            pass
    write_bytes(note, WANTED.dump())
    with derived.build_result(note, WANTED, lambda: WANTED.inputs) as folder:
        assert folder is None


def test_a_folder_that_the_user_chose_may_hold_the_result_of_another_input(tmp_path: Path) -> None:
    note = tmp_path / "record.json"
    first, corrected, other = (
        Record("vsodpipe flow", {}, dict(zip("abc", digests, strict=True)))
        for digests in ("123", "124", "567")
    )
    write_bytes(note, first.dump())
    assert not derived.can_reuse_result(note, corrected, chosen=True)
    assert not derived.can_reuse_result(note, other), "the results of replaced frames were kept"
    with pytest.raises(DataError, match="holds results for other inputs. Choose another folder"):
        derived.can_reuse_result(note, other, chosen=True)
    assert not derived.can_reuse_result(note, other, chosen=True, force=True)


def test_settings_inside_settings_are_named(tmp_path: Path) -> None:
    note = tmp_path / "record.json"
    write_bytes(note, Record("x", {"engine": {"name": "dis", "preset": "fast"}}, {}).dump())
    with pytest.raises(DataError, match='settings: preset "fast" instead of "medium". Use'):
        derived.can_reuse_result(
            note, Record("x", {"engine": {"name": "dis", "preset": "medium"}}, {})
        )
