"""The exact pixels that the readers of files, frames and arrays hand to the writer."""

from itertools import combinations, product

import cv2
import numpy as np
import pytest

from helpers.moving_discs import save_image
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.errors import DataError
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.compute.pairs import FrameFlow
from vsodpipe.io.video.video_index import SeekPoint
from vsodpipe.pack.sources.dataset.file_rows import plan_file_rows
from vsodpipe.pack.sources.decoded import decode, mask_rows
from vsodpipe.pack.sources.memory.columns import Column, parse_key
from vsodpipe.pack.writer.rows import ReadContext, resize_frame
from vsodpipe.provenance.records import scanned
from vsodpipe.store.settings import PackSettings

NATIVE, STORED = (6, 15), (2, 3)
CENTRES = np.s_[1::3, 2::5]
"""The native pixels in the middle of the stored ones."""
NOISE = np.random.default_rng(0).integers(60, 256, (*NATIVE, 3), np.uint8)


def average_blocks(values):
    return values.reshape(2, 3, 3, 5, -1).mean(axis=(1, 3)).squeeze()


def read_rows(reader, size=STORED, compression="raw"):
    rows = reader.read_rows(
        ReadContext(PackSettings(size, compression=compression)), size, iter(())
    )
    return [{array: cell.value for array, cell in read_row().items()} for read_row in rows]


@pytest.mark.parametrize(
    ("size", "expected"),
    [
        ((1, 3), [[6, 3, 9]]),
        ((3, 1), [[9], [0], [9]]),
        ((1, 4), [[0] * 4]),
        ((4, 1), [[0], [0], [3.375], [9]]),
    ],
)
def test_pixels_are_averaged_unless_a_side_grows(size, expected):
    image = np.float32([[9, 0, 18], [0, 0, 0], [9, 9, 9]])
    np.testing.assert_allclose(resize_frame(image, size), expected, atol=1e-5)


def test_files_are_resized_as_their_roles_need(tmp_path):
    levels = NOISE[..., 0].copy()
    levels[CENTRES] = [[128, 129, 255], [0, 7, 200]]
    soft = save_image(tmp_path / "soft.png", levels)
    binary = save_image(tmp_path / "binary.png", np.uint8(levels == 7) * 255)
    files = {"gt": [[soft, binary], binary, None], "a.scalar": [None, None, soft]}
    files |= {"b.labels": [None, None, soft]}
    both, plain, maps = read_rows(plan_file_rows("abc", files, NATIVE, WHITE_ON_BLACK))
    np.testing.assert_equal(
        both, {"gt": [[0, 1, 1]] * 2, "gt.soft": [[128, 129, 255], [0, 255, 200]]}
    )
    np.testing.assert_equal(plain, {"gt": [[0, 0, 0], [0, 1, 0]]})
    np.testing.assert_equal(
        maps, {"a.scalar": average_blocks(levels).round(), "b.labels": levels[CENTRES]}
    )

    files = {"object_ids": [{soft: 0}], "ignore": [{soft: 0}]}
    (row,) = read_rows(plan_file_rows("a", files, NATIVE, MaskEncoding("grey", void=255)))
    np.testing.assert_equal(
        row, {"object_ids": levels[CENTRES] % 255, "ignore": levels[CENTRES] == 255}
    )


def test_only_a_jpeg_of_the_stored_size_and_codec_is_copied(tmp_path):
    files = [save_image(tmp_path / name, NOISE) for name in ("0.jpg", "1.png")]
    reader = plan_file_rows("ab", {"img": files}, NATIVE, WHITE_ON_BLACK)
    for settings in product([NATIVE, STORED], ["jpeg", "small"]):
        are_copied = [isinstance(row["img"], bytes) for row in read_rows(reader, *settings)]
        assert are_copied == [settings == (NATIVE, "jpeg"), False]


def test_given_flow_is_coloured_before_its_vectors_are_scaled(tmp_path):
    flow = NOISE[..., :2] / np.float32(50) - 3
    forward, backward = (str(tmp_path / f"{name}.flo") for name in "fb")
    assert cv2.writeOpticalFlow(forward, flow) and cv2.writeOpticalFlow(backward, -flow)
    image = save_image(tmp_path / "0.png", NOISE[..., ::-1])
    files = {"flow": [forward, None, None], "flow_backward": [backward, None, None]}
    files["flow_picture"] = [forward, forward, image]
    rows = read_rows(plan_file_rows("abc", files, NATIVE, WHITE_ON_BLACK, tuple(files)))
    small = average_blocks(flow)
    np.testing.assert_allclose(rows[0]["flow"], small / (5, 3), atol=1e-6)
    np.testing.assert_allclose(rows[0]["flow_backward"], -small / (5, 3), atol=1e-6)
    expected = [flow_to_picture(small)] * 2 + [average_blocks(NOISE)]
    np.testing.assert_allclose([row["flow_picture"] for row in rows], expected, atol=1)


def make_video(numbers, cuts=(), **fields):
    frames = scanned.Frames(
        "", NATIVE, len(numbers), 99, scanned.compress_numbers(numbers), cuts, **fields
    )
    return scanned.ScannedVideo("a.mp4", "a", "", frames)


@pytest.mark.parametrize("array", ["img", "flow", "flow_backward"])
def test_any_range_decodes_its_frames_and_the_targets_of_their_flow(array):
    numbers = [0, 2, 3, 7, 8, 10, 15, 16]
    forward = [2, 3, 2, 7, 10, 15, 16, 15]  # the shots begin at the frames 0, 7 and 8
    backward = [2, 0, 2, 7, 10, 8, 10, 15]
    targets = {"img": [], "flow": [forward], "flow_backward": [forward, backward]}[array]
    points = (SeekPoint(3, 0, 0), SeekPoint(9, 0, 0))
    video = make_video(numbers, (3, 4), seek_points=points)
    for start, stop in combinations(range(9), 2):
        reader = decode.plan_decoded_rows(video, start, stop, [array])
        needed = sorted({n for frames in (numbers, *targets) for n in frames[start:stop]})
        assert scanned.decompress(reader.frames) == needed
        assert sum(part.decoded_count for part in reader.parts) == len(needed)
        ends = [cut for cut in (3, 4) if start < cut < stop and targets]
        assert [part.count for part in reader.parts] == np.diff([start, *ends, stop]).tolist()
        assert reader.seek_point == max((p for p in points if p.frame <= needed[0]), default=None)


@pytest.mark.parametrize("size", [(12, 30), (12, 5), (2, 30), STORED])
@pytest.mark.parametrize(("error", "is_occluded"), [(0.6, False), (0.8, True)])
def test_small_flow_is_scaled_and_its_occlusion_judged_in_native_pixels(size, error, is_occluded):
    """The flow has half the size of the frame, whose tolerance is 0.71 px."""
    flow, reverse, backward = (
        np.full((*NATIVE, 2), vector, np.float32) / 2
        for vector in ((0.2, 0.1), (error - 0.2, -0.1), (3, -1))
    )
    reader = decode.ComputedRows(("flow", "flow_backward", "occlusion"), (), video="v")
    motion = FrameFlow("forward", 0, (flow.copy, reverse.copy), 0, backward.copy)
    row = reader._make_row(np.zeros((12, 30, 3), np.uint8), motion, size)
    scale = np.array([size[1] / 30, size[0] / 12])
    assert {array: cell.value.shape[:2] for array, cell in row.items()} == dict.fromkeys(
        reader.arrays, size
    )
    assert np.allclose(row["flow"].value, scale * (0.2, 0.1))
    assert np.allclose(row["flow_backward"].value, scale * (3, -1))
    assert (row["occlusion"].value == is_occluded).all()


def test_cut_outs_are_compared_with_their_own_frames(tmp_path):
    frames = [np.zeros_like(NOISE), NOISE, NOISE[::-1]]
    files = [(str(n), save_image(tmp_path / f"frame{n}.png", f)) for n, f in enumerate(frames)]
    video = make_video(range(3), files=scanned.compress(files))
    on_demand = mask_rows.FramesOnDemand(video, [2, 0], tmp_path)
    assert np.array_equal([cv2.imread(str(file)) for file in on_demand], frames[::-2])

    ids = np.random.default_rng(0).choice([0, 1, 9], NATIVE)
    masks = [None] + [
        {save_image(tmp_path / f"cut{n}.png", frames[n] * (ids == value)[..., None]): given_id}
        for n, value, given_id in [(1, 1, 0), (2, 9, 9)]
    ]
    decoder = decode.plan_decoded_rows(video, 0, 3, ["img"])
    reader = mask_rows.CutOutRows(
        decoder, masks, ("gt", "object_ids", "ignore"), MaskEncoding("colour")
    )
    expected = [np.where(ids == value, value, 0)[CENTRES] for value in (1, 9)]
    assert all(map(np.any, expected))
    np.testing.assert_equal(
        read_rows(reader),
        [{}, *({"gt": e > 0, "object_ids": e, "ignore": 0 * e} for e in expected)],
    )


@pytest.mark.parametrize(
    ("key", "valid", "invalid"),
    [
        ("gt", [[0.0, 1.0]], [[0, 2]]),
        ("gt", [[1]], [[]]),
        ("gt", [[True]], [True]),
        ("object_ids", [[0, 65535]], [[0, 65536]]),
        ("object_ids", [[3]], [[3.0]]),
        ("flow", [[(0.5, -700)]], [[(0.5, np.inf)]]),
        ("a:float", [[-1.5]], [[True]]),
        ("a:float3", [[(1, 2, 3)]], [[(1, 2)]]),
        ("a:scalar", np.uint8([[7]]), [[7]]),
    ],
)
def test_the_limits_of_arrays_in_memory(key, valid, invalid):
    column = Column({"cat": {key: [valid, invalid]}}, "cat", key, parse_key("cat", key))
    assert np.array_equal(*column.read_frames([0], None), valid)
    with pytest.raises(DataError, match="frame 1"):
        next(column.read_frames([1], None))


def test_the_frames_of_a_group_are_found_by_the_numbers_in_their_keys():
    videos = {"cat": {"object_ids": {"10": [[5]], "02": [[6]], 9: [[7]]}}}
    column = Column(videos, "cat", "object_ids", parse_key("cat", "object_ids"))
    assert column.list_frames(11) == [2, 9, 10]
    for part in column, column.select_frames([2, 10]):
        assert [frame.item() for frame in part.read_frames([2, 10], None)] == [6, 5]
