"""A pair of frames has no cut, and `--cuts none` holds wherever cuts are detected."""

import json
import re
from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers.videos import read_store, render_shot, write_file
from sequences.shell import TRAIN, refuse, run_command, succeed
from vsodpipe.datasets import catalogue
from vsodpipe.flows import shots
from vsodpipe.flows.engines.dis import Dis, pairwise
from vsodpipe.flows.records import record
from vsodpipe.store.reader import Store

PACK = "pack clips --out lab.zarr"
JUMP = np.concatenate([render_shot(0, 3), render_shot(1, 4)])


@pytest.fixture(autouse=True)
def enter_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)


def count_pairs(monkeypatch, command):
    """Run a command, and return the number of pairs whose flow it has computed."""
    pairs = []

    def compute_counted(compute_flow, *arguments, **options):
        return pairwise(lambda *pair: pairs.append(1) or compute_flow(*pair), *arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr("vsodpipe.flows.engines.dis.pairwise", compute_counted)
        succeed(command)
    return len(pairs)


def save_frames(folder, frames):
    Path(folder).mkdir(parents=True, exist_ok=True)
    for number, frame in enumerate(frames):
        cv2.imwrite(f"{folder}/{number:05d}.png", frame[..., ::-1])


def list_cuts(url="lab.zarr"):
    return {name: list(video["cuts"] or ()) for name, video in read_store(url).items()}


def read_manifest_cuts(name="lab"):
    (split,) = json.loads(Path(f"manifests/{name}.json").read_text())["datasets"]
    return [video.get("cuts") for video in split["videos"]]


def test_the_same_pack_repairs_a_pair_and_computes_nothing_else(monkeypatch):
    write_file("clips/long.mp4", JUMP), save_frames("clips/pair", JUMP[2:4])
    succeed("pack clips --engine dis --size native --out fresh.zarr")
    find_cuts = shots.find_cuts
    with monkeypatch.context() as patch:
        patch.setattr(shots, "find_cuts", lambda c: find_cuts(c) if len(c) > 1 else [1])
        patch.setattr("vsodpipe.pack.sources.decoded.cut_rule._choose_cuts", lambda f, _: f)
        text = succeed(f"{PACK} --engine dis --size native").text
    assert list_cuts() == {"long": [3], "pair": [1]} and "less than 1 px" not in text
    assert count_pairs(monkeypatch, PACK) == 2
    assert read_store("lab.zarr") == read_store("fresh.zarr") and not list_cuts()["pair"]
    assert succeed(PACK).value["kept"]


def test_the_cut_that_an_earlier_version_recorded_for_a_pair_is_ignored(monkeypatch):
    save_frames("datasets/lab_train/a/RGB", JUMP[2:4])
    with monkeypatch.context() as patch:
        patch.setattr(shots, "find_cuts", lambda *_: [1])
        succeed("flow lab_train --engine dis")
    assert json.loads(Path("datasets/lab_train/a/FLOW/flow.json").read_text())["made"]["cuts"]
    succeed("manifest")
    assert not any(read_manifest_cuts())


def test_a_pair_keeps_its_supplied_flow():
    flow = np.full((1, *JUMP.shape[1:3], 2), 7, np.float32)
    videos = {"pair": {"img": JUMP[2:4], "flow": flow}}
    vp.write_store("lab.zarr", videos, size="native", quiet=True)
    sample = vp.VideoDataset("lab.zarr", flow="vectors")[0]
    assert sample["flow_valid"] and (sample["flow"] == 7).all()


def test_a_store_changes_and_keeps_the_setting(monkeypatch):
    write_file("clips/a.mp4", JUMP), write_file("clips/b.mp4", render_shot(2, 4))
    assert "add --cuts none" in succeed(f"{PACK} --engine dis --size 24").text
    with_cuts = read_store("lab.zarr")
    assert count_pairs(monkeypatch, f"{PACK} --cuts none") == len(JUMP)
    succeed("pack clips --engine dis --size 24 --cuts none --out fresh.zarr")
    assert read_store("lab.zarr") == read_store("fresh.zarr") != with_cuts
    write_file("clips/c.mp4", JUMP[::-1])
    assert "--cuts" not in succeed(PACK).text and not any(list_cuts().values())
    succeed("pack clips/b.mp4 --out lab.zarr --cuts auto")
    assert list_cuts() == {"a": [3], "b": [], "c": [4]}
    assert read_store("lab.zarr")["a"] == with_cuts["a"]
    Path("clips/c.mp4").unlink()
    for _ in range(2):
        with pytest.raises(vp.VsodpipeError, match=r"c would keep the old cuts.*confirm='c'"):
            vp.commands.pack("clips", out="lab.zarr", cuts="none")
    assert list_cuts() == {"a": [3], "b": [], "c": [4]}
    succeed(f"{PACK} --cuts none --confirm c")
    assert "flow of c stay as they are" in succeed(f"{PACK} --cuts none").text
    assert list_cuts() == {"a": [], "b": [], "c": [4]}


def test_the_setting_is_recorded_although_no_video_has_a_cut():
    write_file("clips/a.mp4", render_shot(0, 3))
    succeed(f"{PACK} --size 16"), succeed(f"{PACK} --cuts none")
    write_file("clips/b.mp4", JUMP)
    Path("rows.csv").write_text("video,start_frame,end_frame\nb,1,6\n")
    succeed(PACK), succeed("pack clips/b.mp4 --segments rows.csv --cuts none --out parts.zarr")
    assert not any(list_cuts().values()) and not any(list_cuts("parts.zarr").values())


@pytest.mark.parametrize("wrap", [np.array, iter])
def test_write_store_takes_and_keeps_the_setting(wrap):
    vp.write_store("lab.zarr", {"a": {"img": wrap(JUMP)}}, engine="dis", size="native", cuts="none")
    vp.write_store("lab.zarr", {"b": {"img": wrap(JUMP)}})
    (expected,) = Dis("dis").clip(JUMP[2:4])
    for sample in map(vp.VideoDataset("lab.zarr", flow="vectors").__getitem__, (2, 9)):
        assert sample["flow_valid"]
        assert np.allclose(sample["flow"].permute(1, 2, 0), expected, atol=1 / 64)
    with pytest.raises(vp.VsodpipeError, match="may change the cuts and the flow of a"):
        vp.write_store("lab.zarr", {"b": {"img": wrap(JUMP)}}, cuts="auto")
    vp.write_store("lab.zarr", {name: {"img": wrap(JUMP)} for name in "ab"}, cuts="auto")
    assert list_cuts() == {"a": [3], "b": [3]}


def test_flow_changes_only_its_records_and_passes_the_setting_on():
    save_frames("datasets/lab_train/a/RGB", JUMP)
    assert "add --cuts none" in succeed("flow lab_train --engine dis").text
    succeed("manifest"), succeed("pack lab_train --size 16 --out lab.zarr")
    assert read_manifest_cuts() == [[3]]
    advice = refuse("pack lab_train --out lab.zarr --cuts none").error
    flow, pack = re.findall("vsodpipe ([^&]*)", advice)
    assert succeed(flow).value["computed"] == 0
    assert "the cuts of lab_train have changed" in refuse("stats manifests/lab.json").text
    succeed(pack)
    assert list_cuts() == {"a": []}
    save_frames("datasets/lab_train/b/RGB", JUMP[::-1])
    assert "seem to be cuts" not in succeed("flow lab_train --video b").text
    assert record.read_cuts(catalogue.find("lab_train", Path("datasets")).videos[1]).has_no_cuts
    succeed("manifest"), succeed("manifest lab_train --where 'not cut' --name some")
    assert read_manifest_cuts() == read_manifest_cuts("some") == [[], []]
    succeed("pack lab_train --direction both --size 16 --out both.zarr")
    assert not any(list_cuts("both.zarr").values())
    assert succeed("flow lab_train --cuts auto").value["cuts"] == {"a": ["00003"], "b": ["00004"]}
    assert "have changed" in refuse("stats manifests/lab.json").text


def test_run_passes_the_setting_to_the_flow(monkeypatch):
    def stop_after_flow(*_):
        raise vp.VsodpipeError("the flow is done")

    for split, frames in (("train", JUMP), ("val", np.flip(JUMP, 2))):
        save_frames(f"datasets/lab_{split}/{split}/RGB", frames)
        save_frames(
            f"datasets/lab_{split}/{split}/GT", np.uint8(255) * (frames > 99).any(3, keepdims=True)
        )
    monkeypatch.setattr("vsodpipe.run.manifests.write_manifest", stop_after_flow)
    monkeypatch.setattr("vsodpipe.run.trial.estimate_times", lambda *_, **__: None, raising=False)
    run_command("run lab --engine dis --stage debug --no-objects --cuts none".split(), codes=[1])
    succeed("manifest")
    datasets = json.loads(Path("manifests/lab.json").read_text())["datasets"]
    assert [split["videos"][0]["cuts"] for split in datasets] == [[], []]


def test_statistics_and_selections_detect_no_cuts():
    save_frames("datasets/lab_train/a/RGB", JUMP)
    assert [f["kind"] for f in succeed("stats lab_train").value["findings"]].count("cut") == 1
    assert "cut" not in [
        f["kind"] for f in succeed("stats lab_train --cuts none").value["findings"]
    ]
    succeed("manifest lab_train --where 'frame > 0' --cuts none --name some")
    assert read_manifest_cuts("some") == [[]]
    assert "--cuts none" in json.loads(Path("manifests/some.json").read_text())["made_by"]
    assert "only for --where" in refuse("manifest lab_train --cuts none").text


def test_predict_warns_of_cuts_unless_there_are_none():
    write_file("a.mp4", JUMP)
    predict = "predict a.mp4 --checkpoint motion --write maps"
    assert "add --cuts none" in succeed(predict).text
    assert "to have cuts" not in succeed(f"{predict} --cuts none --force").text


@pytest.mark.slow
def test_a_checkpoint_keeps_the_setting_of_its_training():
    videos = {"a": {"img": JUMP, "gt": JUMP[..., 0] > 60}}
    vp.write_store("lab_train.zarr", videos, engine="dis", size=32, cuts="none")
    assert not Store("lab_train.zarr").cuts(0)
    succeed(" ".join([*TRAIN, "--manifest lab_train.zarr --run run"]))
    assert not vp.Predictor("run", network=TRAIN[1]).flow.detects_cuts
    assert vp.Predictor("run", network=TRAIN[1], cuts="auto").flow.detects_cuts


def test_the_setting_of_flow_files_reaches_a_predictor():
    save_frames("datasets/lab_train/a/RGB", JUMP)
    save_frames(
        "datasets/lab_train/a/GT", np.repeat(255 * (JUMP[..., :1] > 60), 3, -1).astype("u1")
    )
    succeed("flow lab_train --engine dis --cuts none")
    succeed("pack lab_train --size 32")
    succeed(" ".join([*TRAIN, "--manifest lab_train --run run --set data.source=store"]))
    assert not vp.Predictor("run", network=TRAIN[1]).detects_cuts


def test_the_setting_of_one_video_hides_no_cut_of_another():
    for name in "ab":
        save_frames(f"datasets/lab/{name}/RGB", JUMP)
    succeed("flow lab --engine dis"), succeed("flow lab --video a --cuts none")
    succeed("pack lab --engine dis --max-side 32 --out lab.zarr")
    assert list_cuts()["b"] == [3]


def test_a_store_takes_the_setting_without_its_sources_named():
    write_file("clips/long.mp4", JUMP)
    succeed(f"{PACK} --engine dis --size native")
    result = succeed("pack lab.zarr --cuts none")
    assert list_cuts(result.value["path"]) == {"long": []}
