"""A worker writes each missing shard once, and reports a failed upload."""

from threading import Semaphore
from unittest.mock import Mock

import pytest

from helpers.stores import use_small_shards
from vsodpipe.pack.writer.shard_writer import Encoder, PendingRows, ShardWriter


@pytest.fixture
def journal(monkeypatch):
    """A journal that has the note of shard 0."""
    monkeypatch.setattr(Encoder, "submit_segments", lambda *_: PendingRows())
    return Mock(load_notes=lambda keys: [None if key else {} for key in keys])


def write_shards(journal, *keys):
    ShardWriter(journal, None)(
        [Mock(key=key, arrays=(), segments=(), group=Mock(size=(8, 8))) for key in keys], Mock()
    )


def test_shards_with_a_note_are_not_written_again(journal):
    write_shards(journal, 0, 1)
    assert [call.args[0] for call in journal.save_note.mock_calls] == [1]


@pytest.mark.parametrize("uploaded", [0, 2])
def test_a_failed_upload_is_raised(journal, uploaded):
    journal.save_note.side_effect = [None] * uploaded + [OSError("full"), None, None]
    with pytest.raises(OSError, match="full"):
        write_shards(journal, 1, 2, 3)


def test_without_a_cluster_a_shard_is_encoded_while_the_last_is_written(
    vsodpipe, with_flow, monkeypatch
):
    use_small_shards(monkeypatch)
    submit_segments = Encoder.submit_segments
    write_files = ShardWriter.write_files
    encoded = Semaphore(0)
    overlaps = []

    def encode_and_tell(*arguments):
        encoded.release()
        return submit_segments(*arguments)

    def wait_and_write(self, task, rows):
        if task.number == 0:
            overlaps.append(encoded.acquire() and encoded.acquire(timeout=20))
        return write_files(self, task, rows)

    monkeypatch.setattr(Encoder, "submit_segments", encode_and_tell)
    monkeypatch.setattr(ShardWriter, "write_files", wait_and_write)
    assert vsodpipe("pack", "TINY_train", "--size", "32x40")[0] == 0
    assert overlaps == [True]
