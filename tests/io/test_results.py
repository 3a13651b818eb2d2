"""All results follow one contract: kept, continued, or made again, and never over foreign files.

To add a kind of result, add its functions to `KINDS`.
"""

import shutil
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from threading import Event
from typing import Any

import numpy as np
import pytest

from helpers import write_video
from vsodpipe import commands
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.files import write_flo
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.foreign import adoption
from vsodpipe.flows.output.draft import open_draft
from vsodpipe.io import derived
from vsodpipe.io.derived import Record
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.build import build_folder_split
from vsodpipe.pack import job as pack_job
from vsodpipe.pack.transaction import commit
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Counter, Reporter
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings
from vsodpipe.store.unpack import unpack


class Observer(Reporter):
    """Keeps what is said, and calls `midway` once, when the first unit of work is done."""

    def __init__(self, midway: Callable[[], None] = lambda: None) -> None:
        super().__init__()
        self.lines: list[str] = []
        self.waits = Event()
        self._midway: Callable[[], None] | None = midway

    def say(self, text: str) -> None:
        self.lines.append(text)
        if text.startswith("waiting for"):
            self.waits.set()

    @contextmanager
    def task(self, title: str, total: int, unit: str, done: int = 0) -> Iterator[Counter]:
        with super().task(title, total, unit, done) as counter:
            counter.show, counter.every = self._once, 0
            yield counter
            counter.show = lambda: None

    def _once(self) -> None:
        midway, self._midway = self._midway, None
        if midway is not None:
            midway()


@dataclass(frozen=True)
class Kind:
    """One kind of result, made in a folder of the test."""

    begin: Callable[[Path, Path], object]
    """Writes the inputs; the second argument is a folder with the store of TINY_train."""
    make: Callable[[Path, Reporter, int, bool], object]
    """Makes the result; the arguments are a setting and `force`."""
    change: Callable[[Path], object]
    """Changes an input."""
    result: str
    """The path of the result."""
    settings: bool = True
    """Whether it has settings."""
    refuses: str = ""
    """Error for changed inputs; most results are made again."""
    foreign: str = "files that vsodpipe [a-z]+ did not write"
    """Error for files of others."""
    repeats: bool = False
    """Whether `force` makes it again even if it fits."""


def draft(root: Path, reporter: Reporter, setting: int, force: bool) -> None:
    def inputs() -> dict[str, str]:
        return {"a.txt": (root / "a.txt").read_text()}

    record = Record("vsodpipe test", {"setting": setting}, inputs())
    note = root / "result/record.json"
    with derived.build_result(note, record, inputs, force=force, say=reporter.say) as folder:
        if folder is not None:
            with reporter.task("draft", 2, "file") as counter:
                for name in "bc":
                    (folder / name).write_text(f"{inputs()} {setting}")
                    counter.advance()


def write_flows(root: Path, length: int = 1) -> None:
    for t in range(3):
        flow = np.full((48, 64, 2), t * length, np.float32)
        write_flo(root / f"S_train/v/FLOW/{t:05d}.flo", flow)


def write_frames_and_flows(root: Path, _: Path) -> None:
    write_video(root / "S_train/v", 1, 3)
    (root / "S_train/v/FLOW").mkdir()
    write_flows(root)


def write_clip(root: Path, _: Path) -> None:
    write_video(root / "S_train/v", 1, 4)


def change_frame(root: Path) -> None:
    frames = root / "S_train/v/RGB"
    write_bytes(frames / "00001.jpg", (frames / "00000.jpg").read_bytes())


class Steady:
    """An engine without motion."""

    fingerprint: dict[str, object] = {"engine": "steady"}

    def clip(self, frames: Iterable[np.ndarray], _: str) -> Iterator[np.ndarray]:
        for frame in islice(frames, 1, None):
            yield np.full((*frame.shape[:2], 2), frame.mean(), np.float32)


def flow(root: Path, reporter: Reporter, setting: int, force: bool) -> None:
    options = FlowOptions(colour=f"radius:{setting}")
    flow_job.compute_dataset_flow(
        catalogue.find("S_train", root), Steady(), options, reporter, force=force
    )


def pack(root: Path, reporter: Reporter, setting: int, force: bool) -> None:
    split = build_folder_split(catalogue.find("S_train", root), root, Reporter(quiet=True))
    options = PackSettings(size=(16 * setting, 16))
    pack_job.pack(Dataset.from_folder(split, root), root / "s.zarr", options, reporter, force=force)


def change_store(root: Path) -> None:
    url = str(root / "TINY_train.zarr")
    commands.pack(url, remove=[Store(url).videos[-1]], quiet=True)


KINDS = {
    "draft": Kind(
        begin=lambda root, _: write_bytes(root / "a.txt", b"1"),
        make=draft,
        change=lambda root: write_bytes(root / "a.txt", b"2"),
        result="result",
    ),
    "flow": Kind(begin=write_clip, make=flow, change=change_frame, result="S_train/v/FLOW"),
    "store": Kind(
        begin=write_clip,
        make=pack,
        change=change_frame,
        result="s.zarr",
        foreign="is not a store",
        repeats=True,
    ),
    "images of foreign flow": Kind(
        begin=write_frames_and_flows,
        make=lambda root, reporter, *_: adoption.find_existing_flow(
            catalogue.find("S_train", root), reporter
        ),
        change=lambda root: write_flows(root, length=2),
        result="S_train/v/FLOW_COLOUR",
        settings=False,
    ),
    "unpacked store": Kind(
        begin=lambda root, stores: shutil.copytree(stores, root, dirs_exist_ok=True),
        make=lambda root, reporter, _, force: unpack(
            Store(str(root / "TINY_train.zarr")), root / "out", reporter, force=force
        ),
        change=change_store,
        result="out/TINY_train",
        settings=False,
        refuses="holds results for other inputs",
    ),
}


@pytest.fixture(params=KINDS)
def kind(request: pytest.FixtureRequest, tmp_path: Path, one_store: Path) -> Kind:
    made = KINDS[request.param]
    made.begin(tmp_path, one_store)
    return made


def content(folder: Path) -> dict[str, tuple[bytes, int]]:
    """Return the content and the inode of every file, hidden ones too."""
    files = [path for path in folder.rglob("*") if path.is_file()]
    return {str(path): (path.read_bytes(), path.stat().st_ino) for path in files}


def bytes_of(folder: Path) -> dict[str, bytes]:
    return {
        str(path.relative_to(folder)): path.read_bytes()
        for path in folder.rglob("*")
        if path.is_file()
    }


@pytest.mark.slow
def test_a_result_is_kept(kind: Kind, tmp_path: Path) -> None:
    kind.make(tmp_path, Observer(), 1, False)
    before = content(tmp_path)
    assert any(str(tmp_path / kind.result) in name for name in before)
    kind.make(tmp_path, Observer(), 1, False)
    assert content(tmp_path) == before
    kind.make(tmp_path, Observer(), 1, True)
    assert (content(tmp_path) == before) != kind.repeats


@pytest.mark.slow
def test_an_interrupted_result_is_continued(kind: Kind, tmp_path: Path) -> None:
    def interrupt() -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        kind.make(tmp_path, Observer(interrupt), 1, False)
    assert not (tmp_path / kind.result).exists()
    kind.make(tmp_path, Observer(), 1, False)
    continued = bytes_of(tmp_path)
    shutil.rmtree(tmp_path / kind.result)
    kind.make(tmp_path, Observer(), 1, False)
    assert bytes_of(tmp_path) == continued


@pytest.mark.slow
def test_changed_inputs_make_it_again(kind: Kind, tmp_path: Path) -> None:
    kind.make(tmp_path, Observer(), 1, False)
    before = bytes_of(tmp_path / kind.result)
    with pytest.raises(DataError, match="changed while it was made|packed anew while it was open"):
        (tmp_path / kind.result).rename(tmp_path / "aside")
        kind.make(tmp_path, Observer(lambda: kind.change(tmp_path)), 1, False)
    assert not (tmp_path / kind.result).exists()
    (tmp_path / "aside").rename(tmp_path / kind.result)
    if kind.refuses:
        with pytest.raises(DataError, match=kind.refuses):
            kind.make(tmp_path, Observer(), 1, False)
        assert bytes_of(tmp_path / kind.result) == before
    kind.make(tmp_path, Observer(), 1, bool(kind.refuses))
    assert bytes_of(tmp_path / kind.result) != before


@pytest.mark.slow
def test_other_settings_need_force(kind: Kind, tmp_path: Path) -> None:
    if not kind.settings:
        pytest.skip("has no settings")
    kind.make(tmp_path, Observer(), 1, False)
    before = content(tmp_path)
    with pytest.raises(DataError, match=r"other settings: .* Use --force"):
        kind.make(tmp_path, Observer(), 2, False)
    assert content(tmp_path) == before
    kind.make(tmp_path, Observer(), 2, True)
    assert content(tmp_path) != before


def test_files_of_others_stay(kind: Kind, tmp_path: Path) -> None:
    write_bytes(tmp_path / kind.result / "notes.txt", b"mine")
    for force in (False, True):
        with pytest.raises(DataError, match=kind.foreign):
            kind.make(tmp_path, Observer(), 1, force)
    assert bytes_of(tmp_path / kind.result) == {"notes.txt": b"mine"}


@pytest.mark.slow
def test_two_at_once_make_it_once(
    kind: Kind, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    writes, beside = [], derived.use_partial_path

    def counted(path: Path, *options: Any) -> AbstractContextManager[Path]:
        writes.append(path)
        return beside(path, *options)

    def commit_counted(final: commit.Commit, commit_store: Any = commit.commit_store) -> None:
        writes.append(tmp_path / "s.zarr")
        commit_store(final)

    def draft_counted(target: Path, *arguments: Any, **options: Any) -> Any:
        writes.append(target)
        return open_draft(target, *arguments, **options)

    monkeypatch.setattr("vsodpipe.flows.compute.compute_video.open_draft", draft_counted)
    monkeypatch.setattr(derived, "use_partial_path", counted)
    monkeypatch.setattr(commit, "commit_store", commit_counted)
    second, running = Observer(), list[Future[object]]()
    with ThreadPoolExecutor(1) as pool:

        def midway() -> None:
            running.append(pool.submit(kind.make, tmp_path, second, 1, False))
            assert second.waits.wait(60), "the second process does not wait"

        kind.make(tmp_path, Observer(midway), 1, False)
        running[0].result()
    assert writes == [tmp_path / kind.result]
    (line,) = [line for line in second.lines if line.startswith("waiting for")]
    assert str(tmp_path / kind.result) in line
