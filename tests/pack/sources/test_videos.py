"""`vsodpipe pack` from video files: flow on the way, cuts, masks, growth and bad videos."""

import json
import shutil
import zipfile
from pathlib import Path

import fsspec
import numpy as np
import pytest
import torch
import xarray
import zarr
from torchvision.transforms import v2

import vsodpipe as vp
from helpers import backbone
from helpers.stores import add_feature_array, list_masked
from helpers.videos import (
    SIZE,
    SPEEDS,
    measure_motion,
    read_store,
    render_shot,
    write_file,
    write_masks,
)
from vsodpipe import flows
from vsodpipe.arrays import STEPS
from vsodpipe.errors import DataError
from vsodpipe.io import video
from vsodpipe.io.output import OutputFolder
from vsodpipe.io.video import video_index
from vsodpipe.pack.features import encoder_worker
from vsodpipe.pack.sources.decoded import decode, scan
from vsodpipe.pack.transaction import commit
from vsodpipe.provenance.records import store_record
from vsodpipe.store import features, settings
from vsodpipe.store.reader import Store

ENGINE = ("--engine", "dis", "--preset", "fast")
NATIVE = ("--size", "x".join(map(str, SIZE)))


@pytest.fixture(autouse=True)
def clips(tmp_path, monkeypatch):
    """`a` has 11 frames; `b` has shots of 7 and 5. Shards have 4 frames."""
    monkeypatch.setattr(store_record, "MAX_SHARD_FRAMES", 4)
    monkeypatch.setattr(video_index, "MIN_SEEK_DISTANCE", 4)
    write_file(tmp_path / "clips/a.mp4", render_shot(0, 11))
    write_file(tmp_path / "clips/b.mp4", [*render_shot(2, 7), *render_shot(3, 5)])


@pytest.fixture
def pack(vsodpipe):
    def run(*words, names=("clips/*.mp4",), out="s.zarr", code=0):
        ended, printed, err = vsodpipe(
            "pack", *names, *ENGINE, *NATIVE, "--out", out, "--json", *words
        )
        assert ended == code, err
        return json.loads(printed) if code == 0 else " ".join(err.split())

    return run


@pytest.fixture
def computed(monkeypatch):
    """The videos of all frames that are decoded for the store, in order."""
    names = []
    make_row = decode.DecodedRows._make_row

    def count(self, *rest, **options):
        names.append(Path(self.url).stem)
        return make_row(self, *rest, **options)

    monkeypatch.setattr(decode.DecodedRows, "_make_row", count)
    return names


def read_flow(store, video):
    return store.read_clip(video, range(len(store.frames(video))), "flow") / STEPS


@pytest.mark.slow
def test_the_store_has_the_frames_and_the_flow_of_the_engine(pack, tmp_path):
    summary = pack()
    assert (summary["videos"], summary["frames"], summary["cuts"]) == (2, 23, 1)
    assert {path.name for path in tmp_path.iterdir()} == {"clips", "manifests", "s.zarr"}
    assert len(list((tmp_path / "clips").iterdir())) == 2 and not Path("s.zarr/.pack").exists()
    store = Store("s.zarr")
    frames = list(video.frames("clips/a.mp4"))
    np.testing.assert_array_equal(store.read_clip(0, range(11), "img"), frames)
    expected = list(flows.create("dis", preset="fast").clip([*frames, frames[-2]]))
    np.testing.assert_allclose(read_flow(store, 0), np.moveaxis(expected, 3, 1), atol=0.5 / STEPS)
    group = zarr.open_group("s.zarr", mode="r")
    np.testing.assert_array_equal(group["img"][:11], frames)
    assert xarray.open_zarr("s.zarr")["flow"].shape == (23, 2, *SIZE)
    assert np.flatnonzero(group["cut"][:]).tolist() == [18]


@pytest.mark.slow
def test_vectors_are_in_pixels_of_the_stored_size(vsodpipe):
    assert vsodpipe("pack", "clips/a.mp4", *ENGINE, "--size", "48x32")[0] == 0
    sample = vp.VideoDataset("datasets/a.zarr", frames_per_clip=4, flow="vectors", size=(48, 32))[0]
    speeds = sample["flow"][:, 0].flatten(1).median(1).values
    assert (2 * speeds).round().tolist() == list(SPEEDS[:4])


@pytest.mark.slow
@pytest.mark.parametrize("room", [1, 2, 3, 6, 7, 64])
def test_flow_never_crosses_a_cut_wherever_shards_end(pack, monkeypatch, room):
    monkeypatch.setattr(store_record, "MAX_SHARD_FRAMES", room)
    pack("--occlusion", names=["clips/b.mp4"])
    store = Store("s.zarr")
    speeds = np.median(read_flow(store, 0)[:, 0], (1, 2))
    assert speeds.round().tolist() == [2, 3, 1, 3, 1, 2, -2, 2, 3, 1, 3, -3]
    occluded = store.read_clip(0, range(12), "occlusion")
    assert occluded[:6, :, -1].mean() > 0.9, "what leaves the frame"
    assert occluded[6, :, 0].mean() > 0.9 and occluded[:, 8:-8, 8:-8].mean() < 0.05


@pytest.mark.slow
def test_a_single_frame_has_zero_flow(pack):
    write_file("one.mp4", render_shot(0, 1))
    pack("--occlusion", names=["one.mp4"])
    assert not read_flow(Store("s.zarr"), 0).any()


@pytest.mark.parametrize("words", [("--stride", "3"), ("--fps", "8")])
def test_frames_are_selected_before_the_flow(pack, words):
    pack(*words)
    store = Store("s.zarr")
    assert store.numbers(0) == [0, 3, 6, 9] and store.cuts(1) == [3]
    expected = [measure_motion(*pair) for pair in [(0, 3), (3, 6), (6, 9), (9, 6)]]
    assert np.median(read_flow(store, 0)[:, 0], (1, 2)).round().tolist() == expected


def test_fps_follows_the_timestamps_and_repeats_nothing():
    two = store_record.DecodeSettings(fps=2)
    assert two.select_frames([5, 5.1, 5.4999, 5.6, 8, 8.1, 8.5], "") == [0, 2, 4, 6]


@pytest.mark.slow
def test_videos_that_are_gone_stay_and_moved_ones_are_recognised(pack, computed):
    pack()
    expected = read_store("s.zarr")
    computed.clear()
    Path("clips/a.mp4").unlink()
    shutil.move("clips", "moved")
    write_file("other/b.mp4", render_shot(8, 3))
    pack(names=["moved/b.mp4"])
    pack(names=["other/b.mp4"])
    content = read_store("s.zarr")
    assert computed == ["b"] * 3 and list(content) == ["a", "b", "other-b"]
    assert {name: content[name] for name in "ab"} == expected


@pytest.mark.slow
def test_a_second_native_size_regroups_the_store(vsodpipe):
    words = ("pack", "clips", *ENGINE, "--size", "native", "--compression", "jpeg", "--out")
    assert vsodpipe(*words, "s.zarr")[0] == 0
    write_file("clips/c.mp4", render_shot(4, 3, (36, 48)))
    assert vsodpipe(*words, "s.zarr")[0] == vsodpipe(*words, "whole.zarr")[0] == 0
    assert read_store("s.zarr") == read_store("whole.zarr") and not Path("s.zarr/img").exists()


@pytest.mark.slow
def test_new_arrivals_do_not_shift_the_shards_of_an_interrupted_job(pack, computed, monkeypatch):
    pack()
    expected = read_store("s.zarr")
    write_file("clips/d.mp4", render_shot(4, 9))
    with monkeypatch.context() as patch:
        patch.setattr(commit, "commit_store", interrupt)
        pack(code=130)
    assert read_store("s.zarr") == expected
    write_file("clips/c.mp4", render_shot(6, 2))
    computed.clear()
    pack()
    assert computed == ["c"] * 2 and Store("s.zarr").videos == ["a", "b", "d", "c"]


def interrupt(*_):
    raise KeyboardInterrupt


@pytest.mark.slow
def test_masks_can_come_later_without_new_flow(pack, computed):
    pack("--stride", "2")
    computed.clear()
    write_masks("masks/b", [0, 1, 4])
    pack("--stride", "2", "--masks", "masks")
    pack("--stride", "2")
    store = Store("s.zarr")
    assert not computed and list_masked(store) == [(1, 0), (1, 2)]
    assert store.read(1, 2, "gt").sum() == 18 * 12


@pytest.fixture
def encoded(monkeypatch):
    """The frames whose features are computed for a shard. Shards have 4 frames."""
    frames = []
    write_shard = encoder_worker.FeatureWriter.__call__

    def count(self, task, *rest):
        frames.extend(frame for frame in task.frames if frame not in task.stored)
        write_shard(self, task, *rest)

    monkeypatch.setattr(features, "MAX_SHARD_FRAMES", 4)
    monkeypatch.setattr(encoder_worker.FeatureWriter, "__call__", count)
    return frames


def cache_features(url):
    torch.manual_seed(0)
    return add_feature_array(url)


def read_features(url):
    system, path = fsspec.url_to_fs(url)
    files = system.glob(f"{path}/features_*/**", withdirs=False, detail=True)
    return {
        name.removeprefix(path): system.cat_file(name)
        for name, info in files.items()
        if info["type"] == "file"
    }


@pytest.mark.slow
def test_an_interrupted_move_of_features_continues(pack, encoded, monkeypatch):
    pack()
    cache_features("s.zarr")
    write_file("clips/c.mp4", render_shot(4, 3))
    pack()
    move = OutputFolder.move

    def move_and_stop(*arguments):
        move(*arguments)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(OutputFolder, "move", move_and_stop)
        cache_features("s.zarr")
    encoded.clear()
    cache_features("s.zarr")
    assert encoded == list(range(23, 26))
    pack(out="once.zarr")
    cache_features("once.zarr")
    assert read_features("s.zarr") == read_features("once.zarr")


@pytest.mark.slow
def test_features_of_annotated_frames_grow_too(pack, encoded):
    write_masks("masks/a", [0, 5])
    write_masks("masks/b", [10])
    pack("--masks", "masks")
    cache_features("s.zarr")
    write_file("clips/c.mp4", render_shot(4, 3))
    write_masks("masks/c", [0, 2])
    pack("--masks", "masks")
    encoded.clear()
    cache_features("s.zarr")
    assert encoded == [23, 25]
    pack("--masks", "masks", out="once.zarr")
    cache_features("once.zarr")
    assert read_features("s.zarr") == read_features("once.zarr")


@pytest.mark.slow
def test_new_masks_keep_the_features_listed(pack, vsodpipe):
    pack()
    name = add_feature_array("s.zarr")
    write_masks("masks/b", [0, 1])
    pack("--masks", "masks")
    assert name in vsodpipe("store", "s.zarr")[2]
    assert name in zarr.open_group("s.zarr", mode="r")


def break_videos():
    Path("clips/empty.mp4").touch()
    data = write_file("whole.mkv", render_shot(4, 30)).read_bytes()
    Path("clips/short.mp4").write_bytes(data[: len(data) // 2])


def test_a_bad_video_stops_the_job_before_any_flow(pack, computed):
    break_videos()
    assert "empty.mp4: not a video" in (said := pack(code=2)) and "--skip-bad" in said
    assert not computed


@pytest.mark.slow
def test_skipped_videos_are_listed_with_their_reasons(pack, vsodpipe):
    break_videos()
    write_masks("masks/a", [0])
    write_masks("masks/b", [0], size=(10, 10))
    summary = pack("--skip-bad", "--masks", "masks")
    assert [Path(bad["video"]).stem for bad in summary["skipped"]] == ["b", "empty", "short"]
    assert (
        Store("s.zarr").videos == ["a"]
        and Store("s.zarr").metadata["skipped"] == summary["skipped"]
    )
    assert vsodpipe("store", "s.zarr", "--check")[2].count("skipped:") == 3
    write_file("clips/short.mp4", render_shot(4, 3))
    assert len(pack("--skip-bad", "--masks", "masks")["skipped"]) == 2


def test_a_lost_connection_is_no_bad_video(pack, monkeypatch):
    def fail(*_, **__):
        raise ConnectionError("reset by peer")

    monkeypatch.setattr(type(fsspec.filesystem("memory")), "info", fail)
    monkeypatch.setattr("vsodpipe.io.remote.retries.FIRST_WAIT", 0)
    said = pack("--skip-bad", names=["memory://nowhere/a.mp4"], code=1)
    assert "reset by peer" in said


@pytest.mark.slow
def test_all_ways_to_name_videos_give_the_same_store(pack, tmp_path):
    memory = fsspec.filesystem("memory")
    bucket = f"memory://{tmp_path.name}"
    memory.put("clips", f"{bucket}/raw", recursive=True)
    Path("list.txt").write_text(f"# mine\nclips/a.mp4\n\n{bucket}/raw/b.mp4\n")
    with zipfile.ZipFile("clips.zip", "w") as archive:
        for name in "ab":
            archive.write(f"clips/{name}.mp4")
    pack()
    ways = ["clips"], ["clips/a.mp4", "clips/b.mp4"], ["list.txt"], ["clips.zip"]
    for number, names in enumerate((*ways, [f"{bucket}/raw/*.mp4"], [f"{bucket}/raw/"])):
        pack(names=names, out=f"{bucket}/{number}.zarr")
        assert read_store(f"{bucket}/{number}.zarr") == read_store("s.zarr"), names


@pytest.mark.slow
def test_a_dataset_gets_its_missing_flow_on_the_way(vsodpipe, data_root):
    code, _, err = vsodpipe("pack", "TINY_train", *ENGINE, "--size", "native")
    assert code == 0 and "Next: vsodpipe train dbsnet" in err
    assert err.endswith("--manifest manifests/TINY_train.json\n")
    assert not list(data_root.glob("*/*/FLOW*"))
    computed = read_store("datasets/TINY_train.zarr")
    assert vsodpipe("flow", "TINY_train", *ENGINE, "--format", "vectors")[0] == 0
    options = ("--size", "native", "--flow", "vectors", "--out", "s.zarr")
    assert vsodpipe("pack", "TINY_train", *options)[0] == 0
    for name, arrays in read_store("s.zarr").items():
        assert all(computed[name][key] == arrays[key] for key in ("frames", "img", "gt", "flow"))


def test_a_dataset_with_that_flow_is_packed_from_its_files(vsodpipe, with_flow, computed):
    record = json.loads(next(with_flow.glob("TINY_train/*/FLOW/flow.json")).read_text())
    preset = record["settings"]["engine"]["preset"]
    assert vsodpipe("pack", "TINY_train", "--engine", "dis", "--preset", preset, *NATIVE)[0] == 0
    assert not computed and "flow_picture" in Store("datasets/TINY_train.zarr").arrays


@pytest.mark.slow
@pytest.mark.parametrize(
    ("written", "stored"),
    [
        (("--format", "png", "--tail", "zero", "--colour", "radius:9"), ()),
        (("--format", "kitti"), ("--flow", "vectors")),
        (("--format", "jpg", "--format", "vectors"), ("--flow", "both")),
    ],
)
def test_only_the_flow_that_a_dataset_lacks_is_computed(
    vsodpipe, data_root, computed, written, stored, monkeypatch
):
    monkeypatch.setattr("vsodpipe.runtime.progress.LONG_SECONDS", 0.0)
    shutil.copytree(data_root, "whole")
    flow = ("flow", "TINY_train", *ENGINE, *written)
    words = ("pack", "TINY_train", *NATIVE, *stored)
    assert vsodpipe(*flow, "--data", "whole")[0] == vsodpipe(*words, "--data", "whole")[0] == 0
    assert vsodpipe(*flow, "--video", "ball")[0] == 0
    times = {file: file.stat().st_mtime_ns for file in data_root.glob("*/ball/FLOW*/**/*")}

    code, _, err = vsodpipe(*words, *ENGINE, "--dry-run")
    assert code == 0 and "lack 1 video" in err and not list(data_root.glob("*/cube/FLOW*"))
    computed.clear()
    code, _, err = vsodpipe(*words, *ENGINE)
    assert code == 0 and "lack 1 video" in err and not computed
    assert err.count("flow TINY_train: 9/9 frames") == 1, "the engine runs once for all formats"
    assert times and times == {file: file.stat().st_mtime_ns for file in times}
    assert read_store("datasets/TINY_train.zarr") == read_store("whole/TINY_train.zarr")
    assert "already up to date" in vsodpipe(*words, *ENGINE)[2]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (ENGINE, "are of another engine, or of other options of it"),
        (("--engine", "dis", "--preset", "ultrafast", "--flow", "both"), "have no vectors"),
    ],
)
def test_flow_files_that_do_not_serve_are_left_alone(vsodpipe, with_flow, computed, words, reason):
    files = sorted(with_flow.glob("*/*/FLOW*/*"))
    code, _, err = vsodpipe("pack", "TINY_train", *NATIVE, *words)
    assert code == 0 and f"the flow files of TINY_train {reason}" in err
    assert len(computed) == 9 and sorted(with_flow.glob("*/*/FLOW*/*")) == files


@pytest.mark.slow
def test_train_test_eval_and_report_take_the_manifest(pack, vsodpipe):
    write_masks("masks/a", range(11))
    write_masks("masks/b", range(12))
    manifest = ("--manifest", pack("--masks", "masks")["manifest"])
    small = (
        "--set",
        "data.datasets=[]",
        "--set",
        "steps_per_epoch=1",
        "--set",
        "data.size=[32,64]",
    )
    code, _, err = vsodpipe(
        "train", "dbsnet", "--stage", "debug", *small, *manifest, "--run", "run"
    )
    assert code == 0 and "streams from s.zarr" in err, err
    for words in (
        ("test", "dbsnet", "--checkpoint", "run"),
        ("eval", "run/maps"),
        ("report", "run"),
    ):
        code, _, err = vsodpipe(*words, *manifest)
        assert code == 0, err
    assert len(list(Path("run/maps").glob("s/*/*.png"))) == 23
    assert vsodpipe("manifest", manifest[1], "--check")[0] == 0
    pack("--force", "--stride", "2", "--masks", "masks", out=str(Path("s.zarr").absolute()))
    assert vsodpipe("eval", "run/maps", *manifest)[0] == 2, "the maps are of other frames now"


@pytest.mark.slow
def test_a_manifest_notices_that_its_store_has_changed(pack):
    old = shutil.copy(pack()["manifest"], "manifests/old.json")
    pack("--force", "--stride", "2")
    with pytest.raises(DataError, match="has changed since .*old.json was written: .* changed"):
        vp.VideoDataset(old)[0]


@pytest.mark.slow
def test_the_manifest_of_other_data_stays(pack):
    Path("manifests").mkdir()
    Path("manifests/s.json").write_text("{}")
    assert Path(pack()["manifest"]) == Path("manifests/s.zarr.json")


def test_a_dry_run_writes_nothing(pack):
    assert pack("--dry-run")["frames"] == 23 and not Path("s.zarr").exists()


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("clips/*.mp4", "--occlusion"), "Add --engine"),
        (("clips/*.mp4", "--stride", "2", "--fps", "3"), "Remove one"),
        (("clips/*.mp4", "--format", "hdf5"), "zarr stores only"),
        (("clips/*.avi",), "no video or folder matches"),
        (("clips/*.mp4", "--out", "clips"), "already exists and is not a store"),
        (("clips/*.mp4", "--masks", "clips"), "no masks found"),
        (("clips/*.mp4", "--masks", "clips/a.mp4"), "no masks found"),
        (("memory://nowhere/all.zip", "--engine", "dis"), "Download it first"),
    ],
)
def test_wrong_usage_gets_one_line(vsodpipe, words, message):
    code, _, err = vsodpipe("pack", *words)
    assert code == 2 and message in " ".join(err.split())
    assert len(list(Path("clips").iterdir())) == 2


def test_limits_are_refused_before_any_work(pack, monkeypatch, computed):
    with monkeypatch.context() as patch:
        patch.setattr(settings, "MAX_VIDEOS", 1)
        assert "a store holds 1 at most" in pack(code=2) and not Path("s.zarr").exists()
        for name in ("1.mp4", "1_mask.mp4", "1.vsod.mp4", "dog/2.MOV", "masks/2.mp4", "a.txt"):
            Path("many", name).parent.mkdir(parents=True, exist_ok=True)
            Path("many", name).touch()
        patch.setattr("vsodpipe.pack.sources.decoded.listing.is_video_argument", None)
        assert "2 videos: a store holds 1 at most" in pack(names=["many"], code=2)
    with monkeypatch.context() as patch:
        patch.setattr(scan, "MAX_VIDEO_FRAMES", 11)
        assert "b.mp4: has more than 11 frames" in pack(code=2)
    monkeypatch.setattr("vsodpipe.store.settings.MAX_STORE_FRAMES", 22)
    assert "a store holds 22 at most" in pack(code=2) and not computed


@pytest.mark.slow
@pytest.mark.parametrize("source", ["s.zarr", "manifests/s.json"])
@pytest.mark.parametrize(("length", "step"), [(4, 1), (3, 2), (6, 1)])
def test_clips_stay_within_their_shot(pack, source, length, step):
    pack(names=["clips/b.mp4"])
    data = vp.VideoDataset(source, frames_per_clip=length, frame_step=step, flow="vectors")
    assert len(data) == 12
    for number in range(12):
        sample = data[number]
        is_bright = sample["img"].mean((1, 2, 3)) > 0.5
        assert is_bright.tolist() == [number >= 7] * length
        speeds = sample["flow"][:, 0].flatten(1).median(1).values.abs()
        start, last = (7, 4) if number >= 7 else (0, 6)
        shot = Store("s.zarr").read_clip(0, range(start, start + last + 1), "img") / 255
        for image, speed in zip(sample["img"].movedim(1, 3).numpy(), speeds.round(), strict=True):
            frame = np.abs(shot - image).mean((1, 2, 3)).argmin()
            extrapolated = step * measure_motion(last - 1, last)
            is_inside = frame + step <= last
            assert speed == (measure_motion(frame, frame + step) if is_inside else extrapolated)


@pytest.mark.slow
def test_the_samples_of_a_recipe_stay_within_their_shot(pack):
    write_masks("masks/b", range(12))
    pack("--masks", "masks", names=["clips/b.mp4"])
    for sample_kind in ("clip", "group"):
        settings = [f"data.sample={sample_kind}", "data.size=[32, 32]"]
        data = vp.VideoDataset.from_recipe("dbsnet", "s.zarr", stage="debug", settings=settings)
        for number in range(len(data)):
            assert len((data[number]["img"].mean((1, 2, 3)) > 0.5).unique()) == 1


@pytest.mark.slow
def test_occlusion_is_transformed_with_the_frame(pack):
    pack("--occlusion")
    plain = vp.VideoDataset("s.zarr", frames_per_clip=2, size=(96, 128))[0]["occlusion"]
    assert plain.shape == (2, 1, 96, 128) and plain.unique().tolist() == [0, 1]
    flip = v2.RandomHorizontalFlip(1)
    data = vp.VideoDataset(
        "s.zarr", frames_per_clip=2, size=(96, 128), transform=flip, turn_flow=True
    )
    assert data[0]["occlusion"].equal(plain.flip(-1))


@pytest.mark.slow
def test_a_part_of_the_manifest_trains_behind_a_frozen_encoder(pack, vsodpipe, monkeypatch):
    backbone.use(monkeypatch)
    write_masks("masks/a", range(11))
    write_masks("masks/b", range(12))
    whole = pack("--masks", "masks")["manifest"]
    assert vsodpipe("manifest", whole, "--video", "b", "--name", "part")[0] == 0
    small = (
        "--set",
        "data.size=[32, 64]",
        "--set",
        "epochs=1",
        "--manifest",
        "manifests/part.json",
    )
    code, _, err = vsodpipe("train", "dbsnet", "--stage", "cpu", *small)
    assert code == 0 and "streams from s.part.32x64.zarr" in err, err
    part = Store("s.part.32x64.zarr")
    assert part.videos == ["b"] and part.cuts(0) == [7]


@pytest.mark.slow
def test_changed_frames_of_a_dataset_are_noticed(vsodpipe, data_root):
    assert vsodpipe("pack", "TINY_train", *ENGINE, *NATIVE)[0] == 0
    assert len(vp.VideoDataset("datasets/TINY_train.zarr")) == 9
    first, second = sorted(data_root.glob("TINY_train/cube/GT/*"))[:2]
    first.write_bytes(second.read_bytes())
    with pytest.raises(DataError, match="packing: cube/gt. .* run: vsodpipe update .*TINY_train"):
        vp.VideoDataset("datasets/TINY_train.zarr")
    assert vsodpipe("pack", "TINY_train", *ENGINE, *NATIVE)[0] == 0
    assert len(vp.VideoDataset("datasets/TINY_train.zarr")) == 9
