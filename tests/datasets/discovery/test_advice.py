"""Every pattern that a message prints can be used as it stands."""

import random
import re
import shlex
import shutil
from pathlib import Path

import numpy as np
import pytest

from helpers.layouts import (
    IMPORT,
    LENGTH,
    VIDEOS,
    read_dataset,
    render_frame,
    render_mask,
    write_masks,
    write_videos,
)
from helpers.moving_discs import save_image
from vsodpipe.datasets.naming.file_tree import pattern_to_regex
from vsodpipe.datasets.pixels.pixel_measures import count_levels


def list_patterns(said):
    return re.findall(r"'([^' ]*\{(?:video|frame|object)[^' ]*)'", said)


def import_anew(vsodpipe, *arguments):
    shutil.rmtree("datasets", ignore_errors=True)
    code, _, said = vsodpipe(*shlex.split(IMPORT), *arguments)
    return code, said


def follow_advice_for_frames(rng, vsodpipe):
    videos = rng.choice([VIDEOS, ("0000", "0001"), ("take_1", "take_12")])
    folder = rng.choice(["{v}/", "a/{v}/left/x/", "{v}/cam2/raw/", "x/{v}/{v}/b/"])
    number = rng.choice(["{n}", "{n:05d}", "{n}_8bit", "{n}-{n}"])
    for prefix in ["rgba_", *rng.sample(["normal_", "segmentation_", "depth_"], rng.randint(1, 2))]:
        write_videos(f"in/{folder}{prefix}{number}.png", videos)
    proposed = list_patterns(import_anew(vsodpipe, "in")[1])
    for pattern in proposed:
        assert import_anew(vsodpipe, pattern)[0] == 0, pattern
        lengths = {name: len(frames) for name, frames in read_dataset().items()}
        assert lengths == dict.fromkeys(videos, LENGTH), pattern
    return bool(proposed)


def follow_advice_for_masks(rng, vsodpipe):
    write_videos("in/{v}/{n}.png")
    folder = rng.choice(["of_{v}/", "{v}-run3/x/", "seg9{v}/", "{v}/", "v2.{v}."])
    template = f"out/{folder}{rng.choice(['{n}', 'f{m:04d}', '{m}_obj1', '7{n}', '{n}_{m}'])}.png"
    write_masks(template)
    proposed = list_patterns(import_anew(vsodpipe, "in", "--masks", "out")[1])
    for pattern in proposed:
        assert import_anew(vsodpipe, "in", "--masks", pattern)[0] == 0, pattern
        for video, frames in enumerate(read_dataset().values()):
            for n, frame in enumerate(frames):
                assert np.array_equal(frame.ids > 0, render_mask(video, n)), pattern
    return bool(proposed)


@pytest.mark.parametrize("follow", [follow_advice_for_frames, follow_advice_for_masks])
@pytest.mark.parametrize("seeds", [range(6), pytest.param(range(6, 60), marks=pytest.mark.slow)])
def test_the_advice_for_random_layouts_works(vsodpipe, follow, seeds):
    advised = 0
    for seed in seeds:
        for folder in "in", "out":
            shutil.rmtree(folder, ignore_errors=True)
        advised += follow(random.Random(seed), vsodpipe)
    assert advised >= len(seeds) / 6


@pytest.mark.parametrize(
    "names",
    [
        ("0001TP_00669{n}", "0006R0_f0093{n}", "0016E5_0039{n}"),
        ("ulm_000001_00002{n}_leftImg8bit", "ulm_000002_00007{n}_leftImg8bit"),
    ],
)
def test_clips_in_one_folder_get_a_warning_with_a_pattern(vsodpipe, names):
    for name in names:
        write_videos(f"in/{name}.png", ["x"])
    said = import_anew(vsodpipe, "in")[1]
    (pattern,) = list_patterns(said)
    assert "is read as one video" in said and "warning" not in import_anew(vsodpipe, pattern)[1]
    assert [*map(len, read_dataset().values())] == [LENGTH] * len(names)


@pytest.mark.parametrize("name", ["10-0{}-{}{{n}}", "2024010{}_12000{}{{n}}", "10{}.{}{{n}}"])
def test_times_are_no_prefixes(vsodpipe, name):
    for start in (5, 5), (6, 0):
        write_videos(f"in/{name.format(*start)}.png", ["x"])
    code, said = import_anew(vsodpipe, "in")
    assert code == 0 and "one video" not in said


def test_class_maps_beside_their_frames_get_a_warning_with_arguments(vsodpipe):
    write_videos("in/{v}/a_{n}.png", ["road", "field"])
    for n in range(LENGTH):
        classes = 3 * render_mask(0, n) + 5 * render_mask(0, n, 1)
        save_image(Path(f"in/roadannot/a_{n}.png"), classes.astype(np.uint8))
    said = import_anew(vsodpipe, "in")[1]
    frames, masks = re.search(r"name them as in (\S+) --masks (\S+)", said).groups()
    assert "roadannot: is read as a video" in said
    assert import_anew(vsodpipe, frames, "--masks", masks)[0] == 0
    frame = read_dataset()["road"][2]
    assert np.array_equal(frame.img, render_frame(0, 2))
    assert np.array_equal(frame.ids > 0, render_mask(0, 2))


def test_dim_objects_on_a_noisy_ground_are_no_mask():
    mask = np.dstack([70 * render_mask(0, 0)] * 3).astype(np.uint8)
    noise = np.random.default_rng(0).integers(12, size=(*mask.shape[:2], 1), dtype=np.uint8)
    assert (count_levels(mask), count_levels(mask + noise)) == (2, None)


def test_many_stars_match_like_few():
    regex = re.compile(pattern_to_regex("*a" * 40 + "*_{frame}.png", {}, ["frame"]))
    assert regex.fullmatch("ab" * 60 + "_12.png")["frame"] == "12"
    assert not regex.fullmatch("ab" * 39 + "_12.png")
    assert not regex.fullmatch("ab" * 60 + "_x.png")  # backtracking would not end
