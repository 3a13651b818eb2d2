"""A pattern or an option means one thing, on every form of data; what it leaves out is named."""

import shutil
from pathlib import Path

import numpy as np
import pytest

import vsodpipe as vp
from helpers.layouts import (
    IMPORT,
    LENGTH,
    PACK,
    READERS,
    read_store,
    render_mask,
    write_masks,
    write_videos,
)
from helpers.moving_discs import save_image
from vsodpipe.store.reader import Store

DATA = {IMPORT: "mine", PACK: "s.zarr"}
BOTH = pytest.mark.parametrize("command", [IMPORT, PACK])


def write_frames_from_one():
    write_videos("in/{v}/{n}.png")
    for file in sorted(Path("in").rglob("*.png"), reverse=True):
        file.rename(file.with_stem(str(int(file.stem) + 1)))


def check_masks(frames, video, numbers):
    assert [n for n, frame in enumerate(frames) if frame.ids is not None] == numbers
    assert all(np.array_equal(frames[n].ids > 0, render_mask(video, n)) for n in numbers)


@BOTH
@pytest.mark.parametrize(("number", "frames"), [("{m}", [1, 3]), ("{n}", [0, 2])])
def test_files_of_one_number_stay_together_unless_no_frame_has_it(run, command, number, frames):
    write_frames_from_one()
    write_masks(f"gt/{{v}}/{number}.png", frames)
    run(f"{command} in/{{video}}/{{frame+1}}.png --masks gt --map edge=gt")
    check_masks(READERS[command]()["dog"], 1, frames)
    clip = vp.VideoDataset(DATA[command], keys=("img", "gt", "edge")).read("dog")
    assert clip["edge"].bool().equal(clip["gt"].bool())


@pytest.mark.parametrize("masks", ["gt", "gt/{video}/{frame}.png"])
@pytest.mark.parametrize("offsets", [("", "+1"), pytest.param(("+1", ""), marks=pytest.mark.slow)])
def test_a_corrected_pattern_gives_what_a_new_store_gives(run, masks, offsets):
    write_frames_from_one()
    write_masks("gt/{v}/{m}.png", [0, 1])
    first, corrected = (
        f"{PACK} in/{{video}}/{{frame{offset}}}.png --masks {masks} --map edge={masks}"
        for offset in offsets
    )
    run(first)
    run(corrected)
    assert "up to date" in run("pack s.zarr")
    Path("s.zarr").rename("updated.zarr")
    run(corrected)
    assert Store("updated.zarr").fingerprint == Store("s.zarr").fingerprint


@pytest.mark.parametrize(
    ("command", "names"), [(IMPORT, ("0", "1")), (IMPORT, ("ball", "kid")), (PACK, ("ball", "kid"))]
)
def test_an_object_has_one_id_in_all_videos_and_in_predictions(run, command, names):
    write_videos("in/{v}/{n}.png")
    for n in range(LENGTH):
        first, second = np.zeros((2, 32, 48), np.uint8)
        first[2:8, n : n + 9], second[12:22, n : n + 20] = 255, 255
        save_image(Path(f"gt/cat/{n}_{names[0]}.png"), first)
        for video in "cat", "dog":  # dog lacks the first object, and the method finds it nowhere
            save_image(Path(f"gt/{video}/{n}_{names[1]}.png"), second)
            save_image(Path(f"out/{video}/{n}_{names[1]}.png"), second & np.roll(second, 1, 0))
    run(f"{command} in --masks gt/{{video}}/{{frame}}_{{object}}.png")
    assert {frames[0].ids[15, 10] for frames in READERS[command]().values()} == {2}
    maps = "out/{video}/{frame}_{object}.png"
    result = vp.commands.eval(maps, manifest=DATA[command], protocol="davis17")
    (scores,) = result["methods"]["out"]["datasets"].values()
    assert scores["total"]["j_mean"] == pytest.approx((0 + 0.9 + 0.9) / 3)


def test_eval_says_which_ids_it_assumes_for_names(run):
    write_videos("in/{v}/{n}.png")
    write_masks("gt/{v}/{n}.png")
    write_masks("out/{v}/{n}_kid.png", part=1)
    run(f"{IMPORT} in --masks gt")
    said = run("eval out/{video}/{frame}_{object}.png --manifest mine --protocol davis17")
    assert "in every video, kid is the ID 1" in said


@BOTH
def test_a_star_is_any_extension(run, command):
    write_videos("in/{v}/{n}.png")
    write_masks("gt/{v}/{n}.txt", [1])
    write_masks("gt/{v}/{n}.png", [3])
    for sidecar in "in/cat/0.json", "in/cat/9.md", "gt/cat/3.json":
        Path(sidecar).write_text("{}")
    said = run(f"{command} in/{{video}}/{{frame}}.* --masks gt/{{video}}/{{frame}}.*")
    assert "cat has both mask images and label files" in said
    check_masks(READERS[command]()["cat"], 0, [1, 3])


def test_a_video_may_be_called_like_a_flow_folder(run):
    write_videos("in/{v}/{n}.png", ["cat", "TRAFFIC_FLOW"])
    run("flow in/cat --engine dis --format png")
    run(f"{PACK} in/{{video}}/{{frame}}.png")
    assert read_store().keys() == {"cat", "TRAFFIC_FLOW"}


@BOTH
def test_skipped_and_deleted_masks_and_maps_are_counted(run, command):
    write_videos("in/{v}/{n}.png")
    write_masks("gt/{v}/{n}.png", [0, 2, 3])
    write_masks("edges/{v}/{n}.png")
    write_masks("new/{v}/{n}.png", [0])
    said = run(f"{command} in --masks gt --map edge=edges --stride 2")
    assert "2 masks left out" in said and "4 edge maps left out" in said and "lost" not in said
    said = run(f"{command} in --masks new/{{video}}/{{frame}}.png --map edge=new --stride 2")
    assert "2 frames lost the mask" in said and "2 frames lost the edge map" in said


@pytest.fixture
def forms(run):
    write_videos("in/{v}/{n}.png")
    write_videos("clips/{v}.mp4")
    write_masks("painted/{v}/{n}.png", [0, 1, 3])
    write_masks("other/{v}/{n}.png", [0, 1, 3], part=1)
    run(f"{IMPORT} in --masks painted")
    run("manifest mine")


@pytest.mark.parametrize("source", ["mine", "manifests/mine.txt"])
def test_masks_none_leaves_out_the_masks_of_a_dataset(run, forms, source):
    run(f"{PACK} {source} --masks none")
    assert Store("s.zarr").arrays == ("img",)
    run("trace s.zarr")
    if source == "mine":
        assert "up to date" in run(f"{PACK} {source}")


FORMS = ["clips", "in", "in/{video}/{frame}.png", "mine", "manifests/mine.json"]
FORMS += ["manifests/mine.txt", "source.zarr"]
OPTIONS = {
    **dict.fromkeys(["--masks none", "--masks other", "--masks-as black"], "gt"),
    **{"--unlabelled empty": "gt", "--class 0": "gt", "--map edge=other": "edge.mask"},
    **{"--stride 2": "img", "--fps 5": "img", "--engine dis --occlusion": "occlusion"},
}


@pytest.mark.slow
@pytest.mark.parametrize("source", FORMS)
def test_an_option_acts_on_each_form_of_data_or_says_that_it_cannot(run, vsodpipe, forms, source):
    run("pack mine --size native --out source.zarr")
    usual = f"{PACK} {source}" + (" --masks painted" if source in FORMS[:3] else "")

    def pack_in_turn(array, *options):
        """Return the checksums of `array`; None if the last option is refused or commented on."""
        shutil.rmtree("s.zarr", ignore_errors=True)
        for option in options:
            code, _, said = vsodpipe(*f"{usual} {option}".split())
        if code or (option and f"note: {option}" in said):
            assert code in (0, 2), said
            return None
        store = Store("s.zarr")
        return store.checksums(array).tolist() if array in store.arrays else []

    for option, array in OPTIONS.items():
        if (first := pack_in_turn(array, option)) is not None:
            assert first != pack_in_turn(array, ""), f"{option} is ignored"
            assert pack_in_turn(array, "", option) in (None, first), f"{option} in an update"
