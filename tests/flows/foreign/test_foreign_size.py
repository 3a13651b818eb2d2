"""Flow of another size is cropped or resized to its frames."""

from pathlib import Path

import numpy as np
import pytest

from vsodpipe.errors import DataError
from vsodpipe.flows.files import write_flo
from vsodpipe.flows.foreign.foreign_size import fit_flow
from vsodpipe.flows.foreign.vector_files import read_vectors

FILE = Path("00000.flo")


def test_padding_is_cropped_with_the_odd_pixel_at_the_end() -> None:
    flow = np.random.default_rng(0).random((21, 30, 2), np.float32)
    assert np.array_equal(fit_flow(FILE, np.pad(flow, ((1, 2), (1, 1), (0, 0))), (21, 30)), flow)


def test_vectors_are_scaled_and_colours_are_not() -> None:
    vectors = fit_flow(FILE, np.full((24, 43, 2), (1, -2), np.float32), (48, 85))
    assert np.allclose(vectors, np.full((48, 85, 2), (85 / 43, -4)))
    image = fit_flow(FILE, np.full((24, 43, 3), 100, np.uint8), (48, 85))
    assert np.array_equal(image, np.full((48, 85, 3), 100))


def test_another_aspect_ratio_is_refused() -> None:
    with pytest.raises(DataError, match="expected 85x48 like its frame, got 32x32"):
        fit_flow(FILE, np.zeros((32, 32, 2), np.float32), (48, 85))


def test_flo_may_have_float16_but_not_half_of_its_bytes(tmp_path: Path) -> None:
    file = tmp_path / "0.flo"
    random = np.random.default_rng(0).normal(0, 2, (20, 30, 2)).astype(np.float32)
    for flow in (random, np.ones_like(random)):
        write_flo(file, flow)
        whole = file.read_bytes()
        file.write_bytes(whole[:12] + flow.astype("<f2").tobytes())
        assert np.allclose(read_vectors(file), flow, atol=0.01)
        file.write_bytes(whole[: file.stat().st_size])
        with pytest.raises(DataError, match="expected 4812 bytes"):
            read_vectors(file)


@pytest.mark.parametrize("vector", [(0, 0), (-30, 0), (1, 30)])
def test_float16_may_be_still_or_cross_the_whole_frame(tmp_path, vector):
    flow = np.zeros((20, 30, 2), "<f2")
    flow[3, 4] = vector
    (tmp_path / "0.flo").write_bytes(b"PIEH" + np.array([30, 20], "<i4").tobytes() + flow.tobytes())
    np.testing.assert_array_equal(read_vectors(tmp_path / "0.flo"), flow)
