"""`vsodpipe stats`, and what `manifest` does with its table."""

import csv
import json
import re
import shutil

import cv2
import numpy as np
import pytest

from vsodpipe import VideoDataset
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.source import read_manifest
from vsodpipe.stats import measure

HEIGHT, WIDTH = 96, 128
DIAGONAL = 160
FRAMES = 8


def make_texture(seed, height, width):
    cells = np.random.default_rng(seed).integers(0, 256, (height // 6, width // 6, 3), np.uint8)
    return cv2.resize(cells, (width, height), interpolation=cv2.INTER_CUBIC)


def render(seed, pan=0, speed=0):
    """Frames and masks: the ground moves by `pan` px per frame, and a square by `speed`."""
    ground = make_texture(seed, HEIGHT, WIDTH + 24)
    frames = np.stack([ground[:, pan * t : pan * t + WIDTH] for t in range(FRAMES)])
    masks = np.zeros(frames.shape[:3], np.uint8)
    for t in range(FRAMES if speed else 0):
        place = np.s_[t, 32:64, 20 + speed * t : 52 + speed * t]
        frames[place], masks[place] = make_texture(seed + 100, 32, 32), 255
    return frames, masks


def write(folder, frames, masks=None, suffix="png"):
    encode = images.encode_png if suffix == "png" else lambda frame: images.encode_jpeg(frame, 60)
    for t, frame in enumerate(frames):
        write_bytes(folder / "RGB" / f"{t:05d}.{suffix}", encode(frame))
        if masks is not None:
            write_bytes(folder / "GT" / f"{t:05d}.png", images.encode_png(masks[t]))


@pytest.fixture(scope="module")
def clips_once(tmp_path_factory):
    root = tmp_path_factory.mktemp("stats") / "clips"
    frames, masks = render(1, speed=4)
    write(root / "a_object", frames, masks)
    write(root / "b_pan", render(2, pan=2)[0])
    write(root / "c_still", render(3)[0])
    boxed = np.pad(frames[2:], ((0, 0), (16, 16), (0, 0), (0, 0)))
    write(root / "d_copy", [cv2.resize(frame, None, fx=2, fy=2) for frame in boxed], suffix="jpg")
    frames, masks = render(4, speed=4)
    masks[4] = np.roll(masks[4], 40, 0)
    write(root / "e_swapped", frames, masks)
    write(root / "f_cut", [*render(5, pan=2)[0][:4], *render(6, pan=2)[0][:4] // 2])
    write(root / "=g_black", np.zeros((3, HEIGHT, WIDTH, 3), np.uint8))
    return root


@pytest.fixture
def clips(clips_once, tmp_path):
    return shutil.copytree(clips_once, tmp_path / "datasets" / "clips")


@pytest.fixture
def stats(vsodpipe):
    def run(*words):
        code, out, err = vsodpipe("stats", *words, "--json")
        assert code == 0, err
        value = json.loads(out)
        return {**value, "by_name": {row["video"]: row for row in value["videos"]}}

    return run


@pytest.mark.slow
def test_motion_is_split_between_camera_and_objects(clips, stats):
    videos = stats("clips")["by_name"]
    assert videos["b_pan"]["motion"] == pytest.approx(100 * 2 / DIAGONAL, rel=0.05)
    assert videos["b_pan"]["camera_motion"] == pytest.approx(100 * 2 / DIAGONAL, rel=0.05)
    assert videos["b_pan"]["object_motion"] < 0.1
    for name in ("a_object", "d_copy"):  # whatever the resolution and the bars
        assert videos[name]["object_motion"] == pytest.approx(100 * 4 / DIAGONAL, rel=0.1)
        assert videos[name]["camera_motion"] < 0.1
    assert videos["c_still"]["motion"] == videos["c_still"]["warp_error"] == 0
    assert videos["a_object"]["mask_area"] == pytest.approx(32 * 32 / (HEIGHT * WIDTH), abs=1e-4)
    assert videos["a_object"]["max_mask_jump"] < 0.15


def test_findings_name_each_video_and_its_frames(clips, vsodpipe):
    code, out, _ = vsodpipe("stats", "clips")
    assert code == 0
    for text in (
        "Copies:\n  d_copy: frames 00000 to 00005 = a_object, frames 00002 to 00007\nNothing",
        "Nothing moves:\n  c_still:",
        "Only the camera moves:\n  b_pan:",
        "Masks that jump:\n  e_swapped: frames 00003 to 00004\n",
        "Cuts:\n  f_cut: frame 00004\n",
        "Dark frames:\n  =g_black: frames 00000 to 00002\n",
    ):
        assert text in out


@pytest.mark.slow
@pytest.mark.parametrize("pan", [0, 2])
@pytest.mark.parametrize("moving", [range(FRAMES), range(5, 7)])
def test_a_small_object_is_not_taken_for_stillness(stats, tmp_path, pan, moving):
    frames = render(1, pan=pan)[0]
    for t in moving:
        frames[t, 40:44, 30 + 5 * t : 34 + 5 * t] = (255, 0, 0) if t % 2 else (255, 255, 255)
    write(tmp_path / "datasets/clips/ball", frames)
    value = stats("clips")
    assert value["videos"][0]["object_motion"] < 0.15 and value["findings"] == []


def test_an_object_on_a_plain_ground_is_not_taken_for_the_camera(stats, tmp_path):
    frames = np.full((FRAMES, HEIGHT, WIDTH, 3), 128, np.uint8)
    for t in range(FRAMES):
        frames[t, 18:78, 20 + 2 * t : 80 + 2 * t] = make_texture(1, 60, 60)
    write(tmp_path / "datasets/clips/box", frames)
    assert stats("clips")["findings"] == []


@pytest.mark.slow
def test_distributions_have_the_names_and_quantiles_of_where(clips, stats, vsodpipe):
    value = stats("clips")
    motion = value["distributions"]["motion"]
    assert sum(motion["counts"]) == 49 - 6 - 3 - 1, "all but last frames, black ones and a cut"
    assert sum(value["distributions"]["video.mask_area"]["counts"]) == 2
    assert vsodpipe("manifest", "clips", "--where", "motion > p10", "--name", "a")[0] == 0
    (threshold,) = read_split("manifests/a.json").selections[0].thresholds.values()
    assert motion["p10"] == pytest.approx(threshold, abs=1e-4)
    out = vsodpipe("stats", "clips")[1]
    assert re.search(r"video +frames +motion +camera_motion +object_motion +warp_error", out)
    assert re.search(r"object_motion +% of diagonal( +[\d.]+){5} +[▁-█]", out)


def test_csv_leaves_the_undefined_empty_and_names_text(clips, stats, tmp_path):
    stats("clips", "--csv", "frames.csv")
    with open(tmp_path / "frames.csv", newline="") as file:
        rows = {(row["video"], row["frame"]): row for row in csv.DictReader(file)}
    assert len(rows) == 49
    assert rows["'=g_black", "00000"]["motion"] == "" == rows["b_pan", "00000"]["mask_area"]
    assert [rows["f_cut", f"0000{t}"]["cut"] for t in (0, 3, 4)] == ["0", "0", "1"]
    assert [t for t in range(FRAMES) if not rows["f_cut", f"0000{t}"]["motion"]] == [3, 7]
    assert rows["a_object", "00007"]["mask_jump"] == rows["a_object", "00006"]["mask_jump"] != ""
    copy = rows["d_copy", "00000"]
    assert (copy["duplicate"], copy["duplicate_of"]) == ("1", "a_object")


@pytest.mark.slow
def test_sort_lists_and_draws_the_worst_frames(clips, stats, tmp_path):
    value = stats("clips", "--sort", "mask_jump", "--preview", "worst.jpg")
    worst = {(row["video"], row["frame"]) for row in value["worst"][:2]}
    assert worst == {("e_swapped", "00003"), ("e_swapped", "00004")}
    assert images.image_size(tmp_path / "worst.jpg")[0] > 10 * 160
    assert stats("clips", "--sort", "brightness")["videos"][0]["video"] == "=g_black"
    assert stats("clips", "--sort", "brightness", "--reverse")["videos"][-1]["video"] == "=g_black"


@pytest.mark.slow
def test_only_new_and_changed_videos_are_measured(clips, stats, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    for name in ("c_still", "d_copy", "f_cut", "=g_black"):
        shutil.rmtree(clips / name)
    measure_video = measure.measure_video

    def interrupt_at_last(dataset, video, advance, **options):
        if video.name == "e_swapped":
            raise KeyboardInterrupt
        return measure_video(dataset, video, advance, **options)

    with monkeypatch.context() as patch, pytest.raises(AssertionError, match="interrupted"):
        patch.setattr("vsodpipe.stats.results.BATCH_FRAMES", 1)
        patch.setattr(measure, "measure_video", interrupt_at_last)
        stats("clips")
    resumed = stats("clips")
    assert (resumed["reused"], resumed["measured"]) == (2, 1)
    (clips / "b_pan").rename(clips / "b_renamed")
    shutil.copy(clips / "a_object/GT/00004.png", clips / "e_swapped/GT/00004.png")
    mended = stats("clips")
    assert mended["measured"] == 1 and mended["by_name"]["e_swapped"]["max_mask_jump"] < 0.15
    for file in (tmp_path / "cache").rglob("*.safetensors"):
        file.write_bytes(file.read_bytes()[:100])
    assert stats("clips")["videos"] == mended["videos"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("prepare", "name", "flow"),
    [
        ("flow clips --format flo", "clips", "stored vectors of dis"),
        ("flow clips --format vectors", "clips", "stored vectors of dis"),
        ("flow clips --format flo --gap 2", "clips", "a quick DIS flow, as the stored vectors"),
        ("pack clips --flow vectors --size 96 --out a.zarr", "a.zarr", "stored vectors of dis"),
        ("pack clips --flow images --size 96 --out a.zarr", "a.zarr", "a quick DIS flow"),
    ],
)
def test_every_form_gives_the_same_motion(vsodpipe, stats, tmp_path, prepare, name, flow):
    write(tmp_path / "datasets/clips/a", *render(1, pan=2, speed=2))
    assert vsodpipe(*prepare.split(), "--engine", "dis")[0] == 0
    value = stats(name)
    assert value["flow"]["clips"].startswith(flow)
    (video,) = value["videos"]
    assert video["camera_motion"] == pytest.approx(100 * 2 / DIAGONAL, rel=0.06)
    assert video["object_motion"] == pytest.approx(100 * 4 / DIAGONAL, rel=0.15)
    assert video["mask_jump"] < 0.25


@pytest.mark.slow
def test_a_cluster_gives_the_same_table(clips, stats):
    assert (
        stats("clips", "--force", "--cluster", "local:2")["videos"]
        == (stats("clips", "--force")["videos"])
    )


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--sort moton", "Did you mean motion?"),
        ("--reverse", "needs --sort"),
        ("--csv frames.xls", "ending in .csv"),
        ("--preview worst.gif", "ending in .jpg"),
    ],
)
def test_bad_options_are_refused_before_the_work(vsodpipe, words, message):
    code, _, err = vsodpipe("stats", "clips", *words.split())
    assert code == 2 and message in err


def read_split(file):
    return read_manifest(file).manifest.datasets[0]


def test_where_keeps_the_listed_cuts_and_the_choice_of_videos(vsodpipe, tmp_path):
    for name in "abc":
        write(tmp_path / "datasets/clips" / name, render(1, pan=2)[0][:, :48, :64])
    assert vsodpipe("manifest", "clips", "--where", "frame != 2", "--name", "first")[0] == 0
    options = ("--video", "a", "--video", "c", "--where", "frame != 5", "--name", "second")
    code, _, err = vsodpipe("manifest", "manifests/first.json", *options)
    assert code == 0, err
    cuts = {video.name: video.cuts for video in read_split("manifests/second.json").videos}
    assert cuts == {"a": (2, 4), "c": (2, 4)}


@pytest.mark.slow
def test_where_selects_videos_and_reports_each_term(clips, vsodpipe):
    text = "video.object_motion > 0.3 and not duplicate"
    code, _, err = vsodpipe("manifest", "clips", "--where", text, "--name", "moving")
    assert code == 0, err
    assert "not duplicate removes 6 frames, and all of 1 video: d_copy" in err
    assert "> 0.3 removes 27 frames, 3 of them without a value, and all of 4 videos" in err
    split = read_split("manifests/moving.json")
    assert [video.name for video in split.videos] == ["a_object", "e_swapped"]
    assert [(part.where, part.of_frames) for part in split.selections] == [(text, 49)]
    code, _, err = vsodpipe("manifest", "clips", "--where", "motion > 50", "--name", "none")
    assert code == 2 and "selects none of the 49 frames" in err


@pytest.mark.slow
@pytest.mark.parametrize("name", ["clips", "a.zarr"])
def test_a_rejected_frame_ends_a_clip_and_is_marked_in_eval(vsodpipe, stats, tmp_path, name):
    frames, masks = render(1, speed=4)
    frames[3] = 0
    write(tmp_path / "datasets/clips/a", frames, masks)
    if name == "a.zarr":
        assert vsodpipe("pack", "clips", "--size", "native", "--out", name)[0] == 0
    code, _, err = vsodpipe("manifest", name, "--where", "brightness > p5", "--name", "lit")
    assert code == 0, err
    split = read_split("manifests/lit.json")
    assert split.videos[0].cuts == (3,) and 0 < split.selections[0].thresholds["p5 of brightness"]
    dataset = VideoDataset("manifests/lit.json", frames_per_clip=3, keys=("img", "gt"))
    starts = [[int(mask[0].any(0).int().argmax()) for mask in sample["gt"]] for sample in dataset]
    assert {(clip[0] - 20) // 4 for clip in starts} == {0, 4, 5}
    assert all(np.diff(clip).tolist() == [4, 4] for clip in starts)
    assert stats("manifests/lit.json")["videos"][0]["max_mask_jump"] < 0.15
    assert vsodpipe("manifest", "--check", "lit")[0] == 0

    for t, mask in enumerate(masks):
        write_bytes(tmp_path / f"maps/a/{t:05d}.png", images.encode_png(np.roll(mask, 2, 0)))
    code, out, err = vsodpipe("eval", "maps", "--manifest", "manifests/lit.json", "--workers", 1)
    assert code == 0, err
    assert "filtered to 7 of 8 frames where brightness > p5" in " ".join(out.split())


@pytest.mark.slow
def test_hold_out_keeps_copies_together_and_check_finds_interleaved_frames(vsodpipe, tmp_path):
    frames = render(1, pan=2)[0]
    root = tmp_path / "datasets"
    for name, video in (("even", frames[::2]), ("odd", frames[1::2]), ("x", render(2, 2)[0][:2])):
        write(root / "clips" / name, video)
    for seed in range(4):
        assert (
            vsodpipe("manifest", "clips", "--hold-out", 0.5, "--seed", seed, "--name", seed)[0] == 0
        )
        sides = read_manifest(f"manifests/{seed}.json").manifest.datasets
        assert sorted([video.name for video in side.videos] for side in sides) == [
            ["even", "odd"],
            ["x"],
        ]
    assert vsodpipe("manifest", "--check")[0] == 0, "different splits do not leak into each other"
    shutil.move(root / "clips/odd", root / "lab_test/odd")
    shutil.move(root / "clips", root / "lab_train")
    code, _, err = vsodpipe("manifest", "--check", "lab")
    assert code == 2
    assert re.search(r"leak: lab_test/odd: frames \d+ to \d+ = lab_train/even, frames \d+ to", err)
