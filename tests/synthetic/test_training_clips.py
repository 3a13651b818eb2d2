"""Training clips: the same arguments give the same clip, on every version of OpenCV and numpy."""

import numpy as np
import pytest
from numpy.typing import NDArray

from vsodpipe.synthetic import layers, moving_photo, photo, photographs, scenery, training_clip
from vsodpipe.synthetic.textures import BANK, fill_bank

KNOWN = {
    0: ((117.0, 93.9, 106.4), 0.185),
    1: ((103.6, 126.2, 117.7), 0.010),
    2: ((123.6, 124.9, 130.5), 0.056),
    3: ((149.0, 237.2, 113.1), 0.035),
    6: ((124.6, 103.3, 119.6), 0.023),
    7: ((176.8, 166.2, 174.3), 0.048),
}
"""Number of a clip of seed 3 -> mean red, green and blue, and the share of the object."""


@pytest.fixture(scope="module")
def textures() -> NDArray[np.uint8]:
    return fill_bank(np.empty((4, *BANK[1:]), np.uint8))


@pytest.mark.slow
@pytest.mark.parametrize("number", KNOWN)
def test_clips_do_not_change_between_versions(number: int, textures: NDArray[np.uint8]) -> None:
    frames, mask = training_clip(3, number, textures)
    assert (frames.shape, frames.dtype) == ((3, 256, 448, 3), np.uint8)
    assert (mask.shape, mask.dtype) == ((256, 448), np.bool_)
    colour, share = KNOWN[number]
    # one different random number would change these much more
    np.testing.assert_allclose(frames.mean((0, 1, 2)), colour, atol=0.5)
    assert mask.mean() == pytest.approx(share, abs=0.002)


@pytest.mark.slow
def test_a_clip_can_be_drawn_again(textures: NDArray[np.uint8]) -> None:
    first, again, other = (training_clip(3, number, textures) for number in (1, 1, 9))
    assert np.array_equal(first[0], again[0]) and np.array_equal(first[1], again[1])
    assert not np.array_equal(first[0], other[0])


@pytest.mark.slow
def test_an_object_of_a_still_image_moves() -> None:
    picture = np.full((200, 300, 3), (40, 120, 40), np.uint8)
    mask = np.zeros((200, 300), np.uint8)
    mask[50:150, 100:200] = 255
    picture[mask > 0] = (250, 0, 250)
    still = photo(picture, mask)
    assert still is not None and photo(picture, mask // 255) is None
    red, green, blue = still.ground.reshape(-1, 3).astype(int).T
    assert (red - green).max() < 0 and (blue - green).max() < 0, "the object is still there"
    shares = []
    for number in range(8):
        frames, moving = moving_photo(3, number, [still])
        assert (frames.shape, moving.shape) == ((3, 256, 448, 3), (256, 448))
        red, green, blue = frames[1][moving].astype(int).T
        shares.append(((red - green > 40) & (blue - green > 40)).mean())
    assert np.median(shares) > 0.9
    assert np.array_equal(moving_photo(3, 7, [still])[0], frames)


@pytest.mark.slow
def test_distractors_sway_slower_than_the_object() -> None:
    mask = np.zeros((256, 448), np.uint8)
    mask[100:160, 200:260] = 255
    still = photo(np.full((256, 448, 3), 90, np.uint8), mask)
    assert still is not None

    def ways(seed, speed):
        rng = np.random.default_rng(seed)
        camera = scenery.sample_camera(rng, is_travelling=True)
        scene = scenery.Scene(rng, np.zeros((1, *BANK[1:]), np.uint8), camera, 0, 10)
        scenery.add_far_plane(scene)
        others = photographs._sample_distractors(scene, still, [still], speed)
        return [layers.measure_velocity(layer.poses, *still.centre) for layer in others]

    pairs = [zip(ways(seed, 0), ways(seed, 8), strict=True) for seed in range(12)]
    sway = np.array([np.hypot(*(a - b)) for pair in pairs for a, b in pair])
    assert 1 < sway.max() < 8 and sway.min() == 0


def test_of_an_object_at_rest_a_part_swings() -> None:
    mask = np.zeros((layers.ROWS, layers.COLUMNS), np.uint8)
    mask[200:260, 280:340] = 255
    still = photo(np.full((*mask.shape, 3), 90, np.uint8), mask)
    assert still is not None
    for seed in range(6):
        rng = np.random.default_rng(seed)
        camera = scenery.sample_camera(rng, is_travelling=True)
        scene = scenery.Scene(rng, np.zeros((1, *BANK[1:]), np.uint8), camera, 0, 10)
        ground = camera.project_plane((0, 0, 1), 10)
        rest, part, *_ = photographs._sample_body(scene, still, np.zeros(2), [still], ground)
        assert np.array_equal(rest.poses, ground) and rest.is_object and part.is_object
        first, last = (
            np.linalg.inv(a) @ b for a, b in zip(ground[::2], part.poses[::2], strict=True)
        )
        assert 0.05 < abs(np.arcsin((first @ np.linalg.inv(last))[0, 1])) < 0.25
