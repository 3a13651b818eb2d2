"""Any part of a video decodes to the frames that reading it from the start gives."""

import fsspec
import numpy as np
import pytest

from helpers.slow import slow_except
from helpers.videos import render_shot, write_file
from vsodpipe.errors import DataError
from vsodpipe.io import video
from vsodpipe.io.remote import seekable_file
from vsodpipe.io.video import video_index

THUMBNAIL = (18, 32)
FORMATS = [
    ("a.mp4", "libx264", {}),
    ("open.mp4", "libx264", {"x264-params": "open-gop=1"}),
    ("refresh.mkv", "libx264", {"x264-params": "intra-refresh=1", "bf": "0"}),
    ("a.ts", "libx264", {}),
    ("a.avi", "mpeg4", {}),
    ("b.avi", "libx264", {}),
    ("open.avi", "libx264", {"x264-params": "open-gop=1"}),
    ("a.h264", "libx264", {}),
]


@pytest.fixture(autouse=True)
def near_seek_points(monkeypatch):
    monkeypatch.setattr(video_index, "MIN_SEEK_DISTANCE", 4)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "codec", "options"), FORMATS)
def test_frames_after_a_seek_are_the_same(tmp_path, name, codec, options):
    file = write_file(tmp_path / name, render_shot(0, 30), codec=codec, **options)
    frames, index = list(video.frames(file)), video_index.index_video(file, THUMBNAIL, 100)
    assert len(index.times) == len(frames) == 30 and index.size == (48, 64)
    assert index.seek_points or name not in ("a.mp4", "b.avi")
    for point in (None, *index.seek_points):
        numbers = range(point.frame if point else 0, 30, 3)
        read = list(video_index.read_frames(file, numbers, point))
        np.testing.assert_array_equal(read, [frames[number] for number in numbers])


@pytest.mark.parametrize("name", ["a.mp4", "a.avi"])
def test_a_seek_point_spares_the_frames_before_it_unless_it_is_wrong(tmp_path, monkeypatch, name):
    file = write_file(tmp_path / name, render_shot(0, 30))
    last = list(video.frames(file))[-1]
    first, *_, point = video_index.index_video(file, THUMBNAIL, 100).seek_points
    wrong = point._replace(pts=first.pts)
    np.testing.assert_array_equal(*video_index.read_frames(file, [29], wrong), last)
    monkeypatch.delattr(video, "decode_lazily")
    np.testing.assert_array_equal(*video_index.read_frames(file, [29], point), last)


def test_a_timestamp_that_occurs_twice_is_no_seek_point(tmp_path):
    """Joined recordings start their clocks again, and may show the same frame at the same time."""
    shot = render_shot(0, 30)
    parts = [write_file(tmp_path / "a.ts", shot[:count]).read_bytes() for count in (12, 30)]
    (tmp_path / "a.ts").write_bytes(b"".join(parts))
    points = video_index.index_video(tmp_path / "a.ts", THUMBNAIL, 100).seek_points
    assert [point.frame for point in points] == [12 + 16, 12 + 24]


@pytest.fixture
def decoded(monkeypatch):
    """The frames that are decoded from the start of a video; decoders stay open early."""
    frames = []
    decode = video.decode

    def count_frames(*arguments, **options):
        for frame in decode(*arguments, **options):
            frames.append(frame)
            yield frame

    monkeypatch.setattr(video, "decode", count_frames)
    monkeypatch.setattr(video_index, "MAX_SKIPPED_FRAMES", 2)
    yield frames
    video_index._open_decoders.trim()


@pytest.mark.parametrize(("overlap", "stride"), slow_except([(2, 3)], [(0, 1), (1, 1), (2, 3)]))
def test_a_video_without_seek_points_is_decoded_once(tmp_path, decoded, overlap, stride):
    file = write_file(tmp_path / "a.h264", render_shot(0, 61))
    frames = list(video.frames(file))
    decoded.clear()
    numbers = range(0, 61, stride)
    for start in range(0, len(numbers), 4):
        part = numbers[max(0, start - overlap) : start + 4]
        read = list(video_index.read_frames(file, part, None))
        np.testing.assert_array_equal(read, [frames[number] for number in part])
    assert len(decoded) <= 61 + 4 * stride
    assert not video_index._open_decoders._decoders


def test_an_open_decoder_serves_neither_earlier_frames_nor_a_changed_file(tmp_path, decoded):
    file = write_file(tmp_path / "a.h264", render_shot(0, 20))
    frames = list(video.frames(file))
    for number in (10, 5, 11):
        np.testing.assert_array_equal(
            *video_index.read_frames(file, [number], None), frames[number]
        )
    write_file(tmp_path / "b.h264", render_shot(1, 20)).replace(file)
    expected = list(video.frames(file))[12]
    np.testing.assert_array_equal(*video_index.read_frames(file, [12], None), expected)


@pytest.mark.slow
@pytest.mark.parametrize("whole_bytes", [0, 2**20])
@pytest.mark.parametrize("name", ["a.mp4", "a.mkv"])
def test_a_video_at_a_url_reads_as_the_file(tmp_path, monkeypatch, whole_bytes, name):
    monkeypatch.setattr(seekable_file, "MAX_IN_MEMORY_BYTES", whole_bytes)
    file = write_file(tmp_path / name, render_shot(0, 20))
    url = f"memory://{tmp_path.name}/{name}"
    fsspec.filesystem("memory").pipe_file(url, file.read_bytes())
    remote = seekable_file.RemoteFile(url, file.stat().st_size)
    index = video_index.index_video(remote, THUMBNAIL, 100)
    assert index == video_index.index_video(file, THUMBNAIL, 100)
    (last,) = video_index.read_frames(remote, [19], index.seek_points[-1])
    np.testing.assert_array_equal(last, list(video.frames(file))[-1])


def test_too_many_and_too_few_frames_are_refused(tmp_path):
    file = write_file(tmp_path / "a.mp4", render_shot(0, 12))
    with pytest.raises(DataError, match="more than 11 frames"):
        video_index.index_video(file, THUMBNAIL, 11)
    with pytest.raises(DataError, match="has no frame 12"):
        list(video_index.read_frames(file, [11, 12], None))


@pytest.mark.parametrize(
    ("stamps", "times"),
    [
        ([3, 3, 7], [3, 3, 7]),
        ([1, 4, 2, 3, 7, 5], [1, 2, 3, 4, 5, 7]),
        ([1, 1, 4, 2], [1, 1, 2, 4]),
        ([5, 7, 9, 16, 5, 7], [5, 7, 9, 16, 18, 20]),
        ([7, 9, 4, 8, 6, 1, 3], [7, 9, 11, 13, 15, 17, 19]),
        ([9, 6], [9, 12]),
        ([*range(40), 8], range(41)),
        ([*range(40), 9], sorted([*range(40), 9])),
        ([3, 1, np.nan], [3, 1, np.nan]),
    ],
)
def test_near_timestamps_are_sorted_and_a_new_clock_continues_the_old(stamps, times):
    np.testing.assert_array_equal(video_index.order_times(stamps), times)


@pytest.mark.parametrize(("distance", "numbers"), [(8, [8, 16, 24]), (9, [16])])
def test_the_index_has_size_times_and_spaced_seek_points(tmp_path, monkeypatch, distance, numbers):
    monkeypatch.setattr(video_index, "MIN_SEEK_DISTANCE", distance)
    file = write_file(tmp_path / "a.mp4", render_shot(0, 26), sc_threshold="0")
    index = video_index.index_video(file, THUMBNAIL, 100)
    assert [point.frame for point in index.seek_points] == numbers and index.size == (48, 64)
    assert index.times == pytest.approx(np.arange(26) / 24)
    timed = (
        (time, frame.copy) for time, frame in zip(index.times, video.frames(file), strict=True)
    )
    of_images = video_index.index_images(timed, THUMBNAIL)
    assert (of_images.size, of_images.times) == (index.size, index.times)
    np.testing.assert_allclose(index.changes, of_images.changes, rtol=0.25)
