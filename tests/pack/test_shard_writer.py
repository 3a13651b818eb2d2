"""A worker writes each missing shard once, and reports a failed upload."""

from unittest.mock import Mock

import pytest

from vsodpipe.pack import encode
from vsodpipe.pack.shard_writer import ShardWriter


@pytest.fixture
def journal(monkeypatch):
    """A journal that has the note of shard 0."""
    monkeypatch.setattr(encode, "encode_segments", Mock())
    return Mock(load_notes=lambda keys: [None if key else {} for key in keys])


def write_shards(journal, *keys):
    ShardWriter(journal, None, ())([Mock(key=key) for key in keys], Mock())


def test_shards_with_a_note_are_not_written_again(journal):
    write_shards(journal, 0, 1)
    assert [call.args[0] for call in journal.save_note.mock_calls] == [1]


@pytest.mark.parametrize("uploaded", [0, 2])
def test_a_failed_upload_is_raised(journal, uploaded):
    journal.save_note.side_effect = [None] * uploaded + [OSError("full"), None, None]
    with pytest.raises(OSError, match="full"):
        write_shards(journal, 1, 2, 3)
