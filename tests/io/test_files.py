"""A file past its limit is refused before it is read."""

import tracemalloc

import pytest

from helpers.web import serve_site
from vsodpipe.errors import DataError
from vsodpipe.io import files

LIMIT = 2**25


def measure_refusal(path):
    """Return the peak of the memory that refusing a file takes."""
    tracemalloc.start()
    try:
        with pytest.raises(DataError, match=f"larger than the limit of {LIMIT} bytes"):
            files.read_bytes(path, LIMIT)
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def test_a_large_file_is_not_read(tmp_path):
    with open(tmp_path / "large", "wb") as file:
        file.truncate(LIMIT + 1)
    assert measure_refusal(tmp_path / "large") < LIMIT / 8


def test_of_a_large_url_only_the_start_is_read(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "_SMALL_FILE_BYTES", 10)
    lengths = []
    read_file = files.remote.read_file

    def note_length(url, max_bytes):
        lengths.append(max_bytes)
        return read_file(url, max_bytes)

    monkeypatch.setattr(files.remote, "read_file", note_length)
    content = bytes(range(100))
    (tmp_path / "table").write_bytes(content)
    with serve_site(tmp_path) as server:
        for limit in (5, 10, 99):
            with pytest.raises(DataError, match="larger than the limit"):
                files.read_bytes(f"{server.url}/table", limit)
        assert lengths == [6, 11, 11]
        assert files.read_bytes(f"{server.url}/table", 100) == content
