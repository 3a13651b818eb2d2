"""Folders that results are written to, at URLs."""

import threading

from vsodpipe.io.output import OutputFolder


def test_files_that_are_read_only_in_part_leave_no_threads():
    output = OutputFolder("memory://partly-read")
    output.write("a", b"1")
    earlier = set(threading.enumerate())
    contents = output.read_many(["a", "b"])
    assert next(contents) == b"1"
    assert set(threading.enumerate()) <= earlier
    assert list(contents) == [None]
