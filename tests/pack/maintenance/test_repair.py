"""`store --check` finds damaged shards and changed sources, and `pack` rebuilds only those."""

import json
from pathlib import Path

import fsspec
import pytest

from helpers.stores import use_small_shards
from helpers.videos import read_store, render_shot, write_file, write_masks
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.transaction.commit import finish_commit
from vsodpipe.pack.transaction.journal import PackJournal
from vsodpipe.pack.writer.shard_writer import ShardWriter
from vsodpipe.provenance.records import store_record
from vsodpipe.store.updates import COMMIT

VIDEOS = ("a.mp4", "b.mp4", "--masks", "masks", "--engine", "dis", "--preset", "ultrafast")


@pytest.fixture
def clips(tmp_path, monkeypatch):
    monkeypatch.setattr(store_record, "MAX_SHARD_FRAMES", 4)
    write_file(tmp_path / "a.mp4", render_shot(0, 5))
    write_file(tmp_path / "b.mp4", render_shot(2, 4))
    write_masks(tmp_path / "masks/a", [0, 4])


@pytest.fixture
def written(monkeypatch):
    """The numbers of the shards that are written."""
    numbers = []
    write_files = ShardWriter.write_files

    def count(self, task, rows):
        numbers.append(task.number)
        return write_files(self, task, rows)

    monkeypatch.setattr(ShardWriter, "write_files", count)
    return numbers


@pytest.mark.slow
@pytest.mark.parametrize("url", ["s.zarr", "memory://s.zarr"])
@pytest.mark.parametrize("kind", ["videos", "files"])
def test_damaged_shards_are_rebuilt(vsodpipe, request, monkeypatch, written, kind, url):
    request.getfixturevalue("clips" if kind == "videos" else "with_flow")
    use_small_shards(monkeypatch)
    names = VIDEOS if kind == "videos" else ("TINY_train",)
    pack = ("pack", *names, "--size", "32x40", "--out", url)
    assert vsodpipe(*pack)[0] == 0
    content = read_store(url)
    output = OutputFolder(url)
    files = output.list_files()
    shard = output.read("img/c/1/0/0/0")
    output.write("img/c/1/0/0/0", bytes([shard[0] ^ 1]) + shard[1:])
    code, _, err = vsodpipe("store", url, "--check")
    assert code == 2 and "fault" in err and ". Run its vsodpipe pack command again" in err
    written.clear()
    code, _, err = vsodpipe(*pack)
    assert code == 0 and "rebuilding 1 damaged shard" in err and written == [1]
    assert read_store(url) == content and output.list_files() == files

    # these need no check
    output.remove(["gt/c/2/0/0"])
    output.write("flow_picture/c/0/0/0/0", b"cut")
    written.clear()
    rebuilt = [0] if kind == "videos" else [0, 2]  # a shard without masks needs no source
    assert vsodpipe(*pack)[0] == 0 and sorted(written) == rebuilt
    assert read_store(url) == content and output.list_files() == files
    assert vsodpipe("store", url, "--check")[0] == 0


def test_a_repair_needs_only_the_sources_of_the_damaged_frames(vsodpipe, clips):
    pack = ("pack", "b.mp4", "--masks", "none", "--size", "32x40", "--out", "s.zarr")
    assert vsodpipe(*pack, "a.mp4")[0] == 0
    content = read_store("s.zarr")
    Path("s.zarr/img/c/0/0/0/0").unlink()
    first = next(iter(content))
    Path(f"{first}.mp4").rename("away.mp4")
    other = "a.mp4" if first == "b" else "b.mp4"
    code, _, err = vsodpipe("pack", other, *pack[2:])
    assert code == 2 and f"{first}.mp4: no such video file" in err
    Path(other).unlink()
    code, _, err = vsodpipe("pack", "away.mp4", *pack[2:])
    assert code == 0 and read_store("s.zarr") == content, err


@pytest.mark.slow
def test_a_check_compares_the_videos_and_masks_on_this_machine(vsodpipe, clips):
    fsspec.filesystem("memory").put_file("b.mp4", "memory://b.mp4")
    words = ("a.mp4", "memory://b.mp4", "--masks", "masks", "--out", "s.zarr", "--size", "32x40")
    assert vsodpipe("pack", *words)[0] == 0
    code, out, err = vsodpipe("store", "s.zarr", "--check", "--json")
    assert code == 0 and json.loads(out)["check"]["sources"] == 3
    assert "the sources of 1 video are not on this machine" in err
    write_file("a.mp4", render_shot(4, 5))
    Path("masks/a/00000.png").write_bytes(Path("masks/a/00004.png").read_bytes())
    code, _, err = vsodpipe("store", "s.zarr", "--check")
    assert code == 2 and "a.mp4: has changed" in err and "a/00000: gt has changed" in err
    assert not Path("s.zarr/.pack").exists()
    assert vsodpipe("pack", *words, "--confirm", "a")[0] == 0  # one of its masks is unchanged
    assert vsodpipe("store", "s.zarr", "--check")[0] == 0


@pytest.mark.parametrize("name", ["../notes.old", "img/../../notes.old", "img/..\\..\\notes.old"])
def test_a_foreign_journal_deletes_nothing_outside_its_store(packed, name):
    outside, obsolete = packed.with_name("notes.old"), packed / "img/c/9"
    outside.touch()
    obsolete.touch()
    journal = PackJournal(OutputFolder(str(packed)))
    journal.output.write(COMMIT, json.dumps({"keep": [], "delete": [name, "img/c/9"]}).encode())
    finish_commit(journal)
    assert outside.exists() and not obsolete.exists()
