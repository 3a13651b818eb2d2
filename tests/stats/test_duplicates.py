"""Which videos share frames, judged by their thumbnails."""

import cv2
import numpy as np
import pytest

from vsodpipe.stats import duplicates, table


def make_texture(seed, height, width, cell=6):
    cells = np.random.default_rng(seed).integers(0, 256, (height // cell + 1, width // cell + 1))
    return cv2.resize(cells.astype(np.uint8), (width, height), interpolation=cv2.INTER_CUBIC)


def shrink(frames):
    return np.stack([cv2.resize(frame, (32, 18), interpolation=cv2.INTER_AREA) for frame in frames])


def pan(seed, frames=24):
    scene = make_texture(seed, 72, 128 + frames, cell=12)
    return shrink(scene[:, t : t + 128] for t in range(frames))


def record(seed, frames=24, idle=0):
    """A fixed camera: after `idle` frames, an object passes, always on the same path."""
    images = np.repeat(make_texture(0, 96, 128)[None], idle + frames, 0)
    for t, image in enumerate(images[idle:]):
        image[32:64, 8 + 3 * t : 40 + 3 * t] = make_texture(seed, 32, 32)
    return add_noise(shrink(images), seed, 0.4)


def add_noise(video, seed=0, sigma=1.0):
    noise = np.random.default_rng(seed).normal(0, sigma, video.shape)
    return (video + noise).round().clip(0, 255).astype(np.uint8)


def find(*videos, groups=None):
    return [
        (o.video, *o.frames[[0, -1]], o.earlier_video, *o.earlier_frames[[0, -1]])
        for o in duplicates.find_overlaps(videos, groups)
    ]


@pytest.mark.parametrize("film", [pan, record])
def test_a_trimmed_copy_is_found_with_its_exact_frames(film):
    original, part = film(1), add_noise(film(1)[5:15])
    assert find(original, film(2), part) == [(2, 0, 9, 0, 5, 14)]
    assert find(part, film(2), original) == [(2, 5, 14, 0, 0, 9)]


def test_a_copy_of_a_late_part_has_the_frames_of_that_part():
    original = pan(1, 290)
    (overlap,) = duplicates.find_overlaps([original, add_noise(original[275:285])])
    assert overlap.earlier_frames.tolist() == [*range(275, 285)]


def test_a_copy_begins_with_its_fade_even_after_other_footage():
    original = np.concatenate([np.zeros((4, 18, 32), np.uint8), pan(1, 8)])
    assert find(original, np.concatenate([pan(2, 3), original])) == [(1, 3, 14, 0, 0, 11)]


def test_other_video_levels_do_not_hide_a_copy():
    assert find(pan(1), add_noise(16 + pan(1) * (219 / 255))) == [(1, 0, 23, 0, 0, 23)]


@pytest.mark.parametrize("film", [pan, record])
def test_odd_frames_match_the_even_ones(film):
    ((video, first, last, earlier, _, _),) = find(film(1)[::2], film(2)[1::2], film(1)[1::2])
    assert (video, earlier) == (2, 0) and last - first >= 8


def test_similar_frames_in_another_order_are_not_interleaved():
    assert find(record(1)[::2], record(1)[:0:-2]) == []


@pytest.mark.slow
def test_recordings_of_a_fixed_camera_differ_even_if_the_scene_is_often_empty():
    recordings = [record(seed, idle=20 + seed) for seed in range(1, 9)]
    empty_scene = add_noise(recordings[0][:20], 9, 0.4)
    assert find(*recordings, empty_scene) == []
    assert find(*recordings, add_noise(recordings[3])) == [(8, 0, 47, 3, 0, 47)]


def test_the_empty_scene_is_no_copy_of_a_recording():
    recording = record(1, frames=6, idle=10)
    assert find(recording, add_noise(recording[:10], 9, 0.4)) == []


def test_flat_frames_match_nothing():
    ramp = np.broadcast_to(np.linspace(20, 200, 32), (6, 18, 32))
    flats = [add_noise(level, sigma=0.3) for level in (0 * ramp, 0 * ramp + 128, ramp)]
    fades = [np.concatenate([flats[0], pan(seed)]) for seed in (1, 2)]
    assert find(*flats, *flats, *fades) == []
    assert find(fades[0], add_noise(fades[0])) == [(1, 0, 29, 0, 0, 29)]


def test_still_videos_and_single_frames():
    still = np.repeat(pan(1)[7:8], 300, 0)
    assert find(still, add_noise(still)) == [(1, 0, 299, 0, 0, 299)]
    assert find(pan(1), pan(2)[:1], add_noise(pan(1)[7:8])) == [(2, 0, 0, 0, 7, 7)]
    spliced = np.concatenate([pan(2)[:9], pan(1)[7:8], pan(2)[9:]])
    assert find(pan(1), spliced) == [(1, 9, 9, 0, 7, 7)]


@pytest.mark.slow
def test_a_long_copy_is_followed_through_times_without_motion():
    original = np.concatenate([record(1, idle=400), record(2, idle=400)])
    ((overlap,),) = [duplicates.find_overlaps([original, add_noise(original[100:])])]
    assert len(overlap.frames) == len(original) - 100


def test_groups_and_chains_of_copies():
    videos = [pan(1)[:12], pan(1)[6:18], pan(2), pan(1)[13:]]
    links = [(overlap.video, overlap.earlier_video) for overlap in duplicates.find_overlaps(videos)]
    assert duplicates.connect_items(4, links) == [0, 0, 2, 0]
    assert find(*videos, groups=[0, 0, 1, 1]) == [(3, 0, 4, 1, 7, 11)]


def test_the_original_of_a_frame_is_the_first_video_that_has_it():
    def overlap(video, frames, earlier_video, earlier_frames):
        return duplicates.Overlap(video, np.array(frames), earlier_video, np.array(earlier_frames))

    overlaps = [
        overlap(1, [1, 2], 0, [0, 1]),
        overlap(2, [0], 1, [2]),  # a copy of a copy
        overlap(3, [1], 0, [0]),
        overlap(3, [0, 1], 1, [0, 1]),
    ]
    originals = table._find_originals(overlaps, np.array([0, 2, 5, 6, 9]))
    assert originals.tolist() == [-1, -1, -1, 0, 0, 0, 1, 0, -1]
