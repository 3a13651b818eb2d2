"""Files of numpy are read safely."""

import numpy as np
import pytest

from vsodpipe.io import numpy_files


def test_arrays_and_archives_are_read_by_name(tmp_path):
    np.save(tmp_path / "one.npy", np.arange(3))
    np.savez_compressed(tmp_path / "two.npz", a=np.arange(3), b=np.ones(2))
    one, two = (numpy_files.load_arrays(tmp_path / name) for name in ("one.npy", "two.npz"))
    assert one[""].tolist() == two["a"].tolist() == [0, 1, 2] and two["b"].tolist() == [1, 1]


def test_pickles_and_archives_are_no_array(tmp_path):
    np.save(tmp_path / "objects.npy", np.array([{}]))
    np.savez(tmp_path / "archive.npz", a=np.ones(2))
    for name in ("objects.npy", "archive.npz"):
        with pytest.raises(ValueError, match="allow_pickle|archive"):
            numpy_files.load_array(tmp_path / name)
