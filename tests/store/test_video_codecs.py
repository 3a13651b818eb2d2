"""The codecs of the compression `video`: groups of frames, and flow with a bounded error."""

from concurrent.futures import ThreadPoolExecutor

import cv2
import numpy as np
import pytest

from vsodpipe.flows.colour import flow_to_picture, render_components
from vsodpipe.store import bounded_flow, flow_images, h264, shards


def make_texture(shape, seed=0):
    """Return smooth noise from 0 to 1, (H, W, C)."""
    cells = np.random.default_rng(seed).random((4, 5, shape[2]), np.float32)
    return cv2.resize(cells, shape[1::-1], interpolation=cv2.INTER_LINEAR)


def make_clip(count, size=(48, 64)):
    scene = (255 * make_texture((size[0], size[1] + 3 * count, 3))).astype(np.uint8)
    return [scene[:, 3 * number : 3 * number + size[1]] for number in range(count)]


def make_flow(longest, size=(48, 64)):
    """Return smooth flow (2, H, W) with an object that moves the other way."""
    flow = make_texture((*size, 2)).transpose(2, 0, 1) - 0.3  # not C-contiguous
    flow[:, 10:30, 20:40] *= -1
    return flow * np.float32(longest / np.hypot(*flow).max())


def encode_clip(clip):
    return [chunk for group in (clip[:8], clip[8:]) if group for chunk in h264.encode_group(group)]


def decode_image(chunk, size=(48, 64)):
    out = np.empty((*size, 3), np.uint8)
    shards.decode_into(chunk, "h264", out)
    return out


def measure_errors(flow, bound):
    out = np.empty(flow.shape, np.int16)
    shards.decode_into(bounded_flow.encode_flow(flow, bound), "bounded-flow", out)
    return np.hypot(*(out / 64 - flow))


@pytest.mark.parametrize("size", [(48, 64), (47, 61), (1, 1)])
def test_frames_keep_their_size_and_colours(size):
    clip = make_clip(10, size)
    decoded = np.stack([decode_image(chunk, size) for chunk in encode_clip(clip)])
    assert cv2.PSNR(decoded, np.stack(clip)) > 35
    assert size == (1, 1) or abs(decoded.mean() - np.mean(clip)) < 0.4


def test_a_frame_does_not_depend_on_what_was_decoded_before():
    chunks = encode_clip(make_clip(11))
    expected = [decode_image(chunk) for chunk in chunks]
    order = np.random.default_rng(0).integers(0, len(chunks), 120)
    with ThreadPoolExecutor(3) as pool:
        decoded = pool.map(decode_image, [chunks[number] for number in order])
        for number, image in zip(order, decoded, strict=True):
            np.testing.assert_array_equal(image, expected[number])


def test_a_shard_holds_each_group_once_even_if_it_begins_inside_one():
    chunks = encode_clip(make_clip(11))
    assert b"x264" not in chunks[0]
    data = shards.build_shard([*chunks[3:9], None, *chunks[9:]], 9)
    index_bytes = shards.count_index_bytes(9)
    assert len(data) - index_bytes == len(chunks[7]) + len(chunks[10])
    index = shards.parse_index(data[-index_bytes:], "shard", len(data)).tolist()
    assert [data[start : start + n] for start, n in index if n != shards.ABSENT] == chunks[3:]


@pytest.mark.parametrize("bound", [bounded_flow.MIN_ERROR, 0.25, 3.0])
def test_no_vector_exceeds_the_bound(bound):
    rng = np.random.default_rng(1)
    fields = [make_flow(longest) for longest in (1e-5, 0.3, 1.9, 3.99, 4.0, 30, 511)]
    fields += [rng.uniform(-span, span, (2, 17, 23)) for span in (1, 20, 511.9)]
    fields += [rng.choice([-512, 511.99], (2, 16, 16)), np.full((2, 1, 1), 7.3)]
    for flow in fields:
        assert measure_errors(flow.astype(np.float32), bound).max() <= bound


def test_zero_flow_stays_zero():
    assert not measure_errors(np.zeros((2, 48, 64), np.float32), 0.25).any()


def test_a_larger_bound_takes_fewer_bytes():
    sizes = [len(bounded_flow.encode_flow(make_flow(40), bound)) for bound in (0.05, 0.25, 1)]
    assert sizes[0] > 1.3 * sizes[1] > 1.3**2 * sizes[2]


@pytest.mark.parametrize("longest", [0.02, 0.5, 3, 20])
def test_flow_images_keep_their_colours_however_slow_the_motion(longest):
    flow = make_flow(longest)
    chunk = bounded_flow.encode_flow(flow, bounded_flow.DEFAULT_ERROR)
    image = render_components(flow_images.decode_motion(chunk, "bounded-flow", (48, 64), (48, 64)))
    assert cv2.absdiff(image, flow_to_picture(flow.transpose(1, 2, 0))).mean() < 3


@pytest.mark.parametrize("value", [513, np.nan])
def test_flow_that_int16_cannot_hold_is_refused(value):
    with pytest.raises(ValueError, match="512 px"):
        bounded_flow.encode_flow(np.full((2, 4, 4), value, np.float32), 0.25)


def test_a_wrong_chunk_is_an_error_and_the_next_one_decodes():
    image = encode_clip(make_clip(2))[1]
    expected = decode_image(image)
    flow = bounded_flow.encode_flow(make_flow(30), 0.25)
    other_size = encode_clip(make_clip(1, (32, 32)))[0]
    for chunk in (b"", b"no video", image[:40], other_size, flow):
        with pytest.raises(ValueError):
            decode_image(chunk)
        np.testing.assert_array_equal(decode_image(image), expected)
    for chunk in (b"", flow[:60], flow[:-30], image):
        with pytest.raises(ValueError):
            shards.decode_into(chunk, "bounded-flow", np.empty((2, 48, 64), np.int16))


@pytest.mark.parametrize(
    ("longest", "units_per_pixel"), [(0, 64), (4, 64), (3.9, 128), (0.3, 1024), (1e-6, 2**18)]
)
def test_slow_motion_gets_finer_units(longest, units_per_pixel):
    """The longest vector has at least 256 of them."""
    flow = np.zeros((2, 4, 6), np.float32)
    flow[1, 2, 3] = longest
    chunk = bounded_flow.encode_flow(flow, 0.25)
    assert bounded_flow.decode_units(chunk, np.empty(flow.shape, np.int16)) == units_per_pixel


@pytest.mark.parametrize(("longest", "bound"), [(0.4, 0.025), (30, 0.25), (100, 0.25)])
def test_the_bound_is_used_and_few_vectors_need_a_correction(longest, bound):
    """Corrections hide any fault of the H.264 frame, but take far more bytes."""
    flow = make_flow(longest)
    chunk = bounded_flow.encode_flow(flow, 0.25)
    units = np.empty(flow.shape, np.int16)
    units_per_pixel = bounded_flow.decode_units(chunk, units)
    assert bound / 2 < np.hypot(*(units / units_per_pixel - flow)).max() <= bound
    assert bounded_flow.split_chunk(chunk)[0].corrections < 0.05 * flow[0].size
