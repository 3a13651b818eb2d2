"""The codecs of single frames, and the layout of a shard."""

import io

import numpy as np
import pytest
from PIL import Image, JpegImagePlugin

from vsodpipe.store import bounded_flow, flow_images, shards

STEPS = np.random.default_rng(0).integers(-60, 60, (2, 6, 10), np.int16)


@pytest.mark.parametrize("codec", ["raw", "zlib", *shards.BLOSC_SETTINGS])
def test_lossless_codecs_keep_every_value(codec):
    out = np.empty_like(STEPS)
    shards.decode_into(shards.encode(STEPS[:, ::-1], codec), codec, out)
    np.testing.assert_array_equal(out, STEPS[:, ::-1])
    with pytest.raises(ValueError):
        shards.decode_into(shards.encode(STEPS, codec), codec, out[0])


@pytest.mark.parametrize(("codec", "quality", "sampling"), [("jpeg", 95, 0), ("jpeg-small", 90, 2)])
def test_jpeg_has_its_quality_and_subsampling(codec, quality, sampling):
    frame = np.zeros((16, 24, 3), np.uint8)
    reference = io.BytesIO()
    Image.fromarray(frame).save(reference, "JPEG", quality=quality)
    encoded = Image.open(io.BytesIO(shards.encode(frame, codec)))
    assert encoded.quantization == Image.open(reference).quantization
    assert JpegImagePlugin.get_sampling(encoded) == sampling


@pytest.mark.parametrize("codec", ["raw", "bounded-flow"])
def test_motion_is_in_pixels_of_the_native_size(codec):
    flow = np.float32(STEPS / 64)
    chunk = STEPS.tobytes() if codec == "raw" else bounded_flow.encode_flow(flow, 0.02)
    values, unit = flow_images.decode_motion(chunk, codec, (6, 10), (12, 30))
    np.testing.assert_allclose(values.T * unit, flow.T * (3, 2), atol=0.06)


def test_only_a_chunk_that_extends_the_one_before_shares_its_bytes():
    data = shards.build_shard([b"ab", b"ab", None, b"abc", b"wxyz", b"w"], 7)
    size = shards.count_index_bytes(7)
    assert data[:-size] == b"ababcwxyzw"
    absent = [2**64 - 1] * 2
    index = shards.parse_index(data[-size:], "shard")
    assert index.tolist() == [[0, 2], [2, 2], absent, [2, 3], [5, 4], [9, 1], absent]
