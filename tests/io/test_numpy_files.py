"""Files of numpy are read safely, also by several threads."""

import ast
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pytest

from vsodpipe.io import numpy_files


def test_no_two_threads_parse_a_header_at_once(tmp_path, monkeypatch):
    np.save(tmp_path / "one.npy", np.arange(3))
    np.savez_compressed(tmp_path / "two.npz", a=np.arange(3), b=np.ones(2))
    parsing = threading.Lock()
    parse = ast.literal_eval

    def parse_alone(text):
        assert parsing.acquire(blocking=False)
        time.sleep(0.002)
        parsing.release()
        return parse(text)

    monkeypatch.setattr(ast, "literal_eval", parse_alone)
    with ThreadPoolExecutor(4) as pool:
        files = [tmp_path / "one.npy", tmp_path / "two.npz"] * 4
        one, two, *_ = pool.map(numpy_files.load_arrays, files)
    assert one[""].tolist() == two["a"].tolist() == [0, 1, 2] and two["b"].tolist() == [1, 1]


def test_pickles_and_archives_are_no_array(tmp_path):
    np.save(tmp_path / "objects.npy", np.array([{}]))
    np.savez(tmp_path / "archive.npz", a=np.ones(2))
    for name in ("objects.npy", "archive.npz"):
        with pytest.raises(ValueError, match="allow_pickle|archive"):
            numpy_files.load_array(tmp_path / name)
