"""Attributes reach every form of a dataset, and follow its updates."""

import csv
import json
import re
import shutil
from pathlib import Path

import h5py
import numpy as np
import pytest
import torch
import zarr

import vsodpipe as vp
from helpers.stores import serve_folder
from helpers.videos import render_shot, write_file
from sequences.shell import refuse, succeed
from vsodpipe.errors import DataError
from vsodpipe.pack.writer.shard_writer import ShardWriter

TABLE = """file_name,label,score,caption,patient,is_wild
clips/fox.mp4,7,0.1,"=A fox, ""running""
fast",12,true
clips/cat.mp4,3,,Café,007,false
"""
VALUES = {
    "cat": {"label": 3, "caption": "Café", "patient": "007", "is_wild": False},
    "fox": {
        "label": 7,
        "score": 0.1,
        "caption": '=A fox, "running"\nfast',
        "patient": "12",
        "is_wild": True,
    },
}
PACK = "pack clips --size native --out lab.zarr"
IMPORT = "import --own mine clips"


@pytest.fixture(autouse=True)
def enter_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    add_clips("cat", "fox")
    write("t.csv", TABLE)


def add_clips(*names, folder="clips"):
    for name in names:
        write_file(f"{folder}/{name}.mp4", render_shot(sum(name.encode()), 3))


def write(file, text):
    Path(file).write_text(text, encoding="utf-8")


def edit(file, old, new):
    text = Path(file).read_text(encoding="utf-8")
    assert old in text
    write(file, text.replace(old, new))


def read(source, **options):
    """Return video -> its attributes, in a form that tells 1 from 1.0 and True."""
    columns = vp.VideoDataset(source, keys=("img",), **options).read_attributes()
    videos = [video.rpartition("/")[2] for video in columns.pop("video")]
    rows = {
        video: {name: values[n] for name, values in columns.items() if values[n] is not None}
        for n, video in enumerate(videos)
    }
    return Rows(rows)


class Rows(dict):
    def __eq__(self, other):
        return json.dumps(self, sort_keys=True) == json.dumps(other, sort_keys=True)


def forbid_shards(monkeypatch):
    def fail(writer, tasks, advance):
        assert not tasks, "a shard is written"
        return original(writer, tasks, advance)

    original = ShardWriter.__call__
    monkeypatch.setattr(ShardWriter, "__call__", fail)


def test_every_form_of_dataset_has_the_values_of_the_table(trusted_hdf5):
    succeed(f"{PACK} --attributes t.csv")
    succeed(f"{IMPORT} --attributes t.csv")
    succeed("pack mine --size 16 --out files.zarr")
    succeed("pack mine --size 16 --stride 2 --out decoded.zarr")
    succeed("pack lab.zarr --format hdf5 --out lab.h5")
    succeed("unpack lab.h5 --out unpacked")
    succeed("manifest mine --name all")
    shutil.make_archive("zipped", "zip", "lab.zarr")
    stores = (
        "lab.zarr",
        "files.zarr",
        "decoded.zarr",
        "lab.h5",
        "zipped.zip",
        "manifests/lab.json",
    )
    for source in (*stores, "mine", "unpacked/lab", "manifests/all.json"):
        assert read(source) == VALUES, source
    with serve_folder(Path.cwd()) as (url, requests):
        dataset = vp.VideoDataset(f"{url}/lab.zarr", keys=("img",))
        assert not any("video_attributes" in path for path, _ in requests)
        assert dataset.read_attributes()["label"] == [3, 3, 3, 7, 7, 7]

    group = zarr.open_group("lab.zarr", mode="r")["video_attributes"]
    assert group["video"][:].tolist() == ["cat", "fox"]
    assert group["patient"][:].tolist() == ["007", "12"] and group["label"][:].tolist() == [3, 7]
    assert group["has_score"][:].tolist() == [False, True]
    with h5py.File("lab.h5") as file:
        assert file["video_attributes/caption"].asstr()[0] == "Café"

    # Without the video 007, the patients look like numbers.
    succeed("manifest lab.zarr --video fox --name fox")
    succeed("pack manifests/fox.json --out fox.zarr")
    succeed("unpack fox.zarr --out part")
    assert read(next(Path("part").iterdir())) == {"fox": VALUES["fox"]}


def test_store_and_stats_show_them():
    succeed(f"{PACK} --attributes t.csv")
    shown = succeed("store lab.zarr").value["attributes"]
    assert shown["score"] == {"type": "float", "videos": 1, "distinct": 1, "frequent": [[0.1, 1]]}
    succeed("stats lab.zarr --csv stats.csv")
    with open("stats.csv", encoding="utf-8", newline="") as file:
        rows = [
            (r["patient"], r["score"], r["is_wild"], r["caption"]) for r in csv.DictReader(file)
        ]
    fox = ("12", "0.1", "1", "'" + VALUES["fox"]["caption"])
    assert rows == [("007", "", "0", "Café")] * 3 + [fox] * 3


@pytest.mark.parametrize("store", ["lab.zarr", "lab.h5"])
def test_a_correction_changes_only_the_attributes(store, monkeypatch, trusted_hdf5):
    succeed(IMPORT)
    command = f"pack mine --size 16 --out {store} --format {'hdf5' if 'h5' in store else 'zarr'}"
    succeed(f"{command} --attributes t.csv")
    succeed(f"manifest {store} --name all")
    opened = vp.Store(store)
    forbid_shards(monkeypatch)
    assert succeed(command).value["kept"]

    write("t.csv", "video,label,caption\ncat,4,\nfox,7,a fox\n")
    with pytest.raises(DataError, match=f"run: vsodpipe update {store}"):
        read(store)
    assert read(store, allow_outdated=True) == VALUES
    assert "no longer score, patient, is_wild" in succeed(command).text
    expected = {"cat": {"label": 4}, "fox": {"label": 7, "caption": "a fox"}}
    assert read("manifests/all.json") == expected
    assert opened.read_attributes()["label"] == [4, 7]
    assert vp.Store(store).fingerprint == opened.fingerprint
    assert not Path(store, "video_attributes/score/c/0").exists()
    assert not Path(".set-aside").exists()

    shutil.rmtree("datasets"), shutil.rmtree("clips")
    edit("t.csv", "cat,4", "cat,5")
    succeed(f"pack {store}")
    assert read(store)["cat"] == {"label": 5}


def test_no_second_table_or_missing_row_loses_a_value():
    succeed(f"{PACK} --attributes t.csv")
    shutil.rmtree("clips"), add_clips("owl", "elk")  # a second card at the same path
    write("t.csv", "video,label\nowl,1\nbat,2\n")
    warning = succeed(PACK).text
    assert "1 row without a video (bat) and 3 videos without a row" in warning
    assert "2 keep their earlier attributes" in warning
    write("notes.jsonl", '{"video": "elk", "note": "big"}')
    succeed(f"{PACK} --attributes notes.jsonl")
    edit("t.csv", "owl,1", "owl,9")
    succeed(PACK)
    assert read("lab.zarr") == {**VALUES, "owl": {"label": 9}, "elk": {"note": "big"}}

    write("v2.csv", "video,label\nowl,5\n")
    assert "reads v2.csv in place of t.csv" in succeed(f"{PACK} --attributes v2.csv").text
    Path("v2.csv").unlink()
    assert "v2.csv is gone" in succeed(PACK).text
    succeed("pack lab.zarr --remove cat")
    assert read("lab.zarr") == {"fox": VALUES["fox"], "owl": {"label": 5}, "elk": {"note": "big"}}
    assert "007" not in zarr.open_group("lab.zarr", mode="r")["video_attributes/patient"][:]

    succeed(f"{PACK} --force --compression lossless")  # which sets aside the absent video
    assert read("lab.zarr") == {"owl": {"label": 5}, "elk": {"note": "big"}}
    assert {"fox": VALUES["fox"]} in [read(path) for path in Path(".set-aside").glob("*.zarr")]


def test_a_table_that_does_not_fit_stops_before_any_frame_is_written():
    write("other.csv", "video,label\nowl,1\n")
    assert "names none of the videos" in refuse(f"{PACK} --attributes other.csv").error
    assert "no such file" in refuse(f"{IMPORT} --attributes typo.csv").error.lower()
    assert not Path("lab.zarr").exists() and not Path("datasets/mine").exists()


def test_an_import_keeps_the_edits_of_its_file():
    file = "datasets/mine/attributes.csv"
    succeed(f"{IMPORT} --attributes t.csv")
    succeed("pack mine --size 16")
    edit(file, '"cat",3,', '"cat",4,')
    add_clips("owl")
    edit("t.csv", "Café,007,false\n", "Bar,007,false\nowl,1,,,,\n")
    succeed(f"{IMPORT} --attributes t.csv")
    cat = {**VALUES["cat"], "label": 4, "caption": "Bar"}
    assert read("mine") == {**VALUES, "cat": cat, "owl": {"label": 1}}
    assert not Path("datasets/.set-aside").exists()
    succeed("pack mine")
    assert read("datasets/mine.zarr") == read("mine")

    edit("t.csv", "cat.mp4,3,", "cat.mp4,5,")
    assert "attributes.csv" in succeed(IMPORT).text
    assert read("mine")["cat"]["label"] == 5
    (previous,) = Path("datasets/.set-aside").rglob("attributes.csv")
    assert '"cat",4,' in previous.read_text("utf-8")

    succeed("import --own mine --remove owl")
    assert "owl" not in Path(file).read_text("utf-8")
    Path(file).unlink()
    succeed("import --own mine --attributes t.csv")
    assert read("mine") == {**VALUES, "cat": {**cat, "label": 5}}


def test_segments_override_their_recording(monkeypatch):
    parts = "video,start_frame,end_frame,name,label,size\ncat,0,2,a,1,x\ncat,1,3,b,,y\n"
    write("parts.csv", parts)
    write("labels.csv", "video,label,patient\ncat.mp4,3,007\n")
    assert "Rename it, as to video_size" in succeed(f"{PACK} --segments parts.csv").text
    assert read("lab.zarr") == {"a": {"label": 1}, "b": {}}
    forbid_shards(monkeypatch)
    succeed("pack lab.zarr --attributes labels.csv")
    expected = {"a": {"label": 1, "patient": "007"}, "b": {"label": 3, "patient": "007"}}
    assert read("lab.zarr") == expected
    write("parts.csv", parts.replace("a,1", "a,").replace("b,,", "b,2,"))
    succeed(PACK)
    assert [row["label"] for row in read("lab.zarr").values()] == [3, 2]
    write("fixes.csv", "video,label\nb,9\n")
    succeed(f"{PACK} --attributes fixes.csv")
    assert read("lab.zarr")["b"]["label"] == 9


def test_a_table_of_segments_empties_cells_and_tells_of_a_second_label():
    write(
        "parts.csv", "video,start_frame,end_frame,verb\ncat,0,2,walk\ncat,0,2,talk\ncat,1,3,sit\n"
    )
    assert "but other attributes: line 3" in succeed(f"{PACK} --segments parts.csv").text
    write("parts.csv", "video,start_frame,end_frame,verb\ncat,0,2,\ncat,1,3,sit\n")
    succeed(PACK)
    assert read("lab.zarr") == {"cat_0-2": {}, "cat_1-3": {"verb": "sit"}}


def test_a_name_that_two_folders_share_means_the_video_beside_the_table():
    write_file("two/cat.mp4", render_shot(1, 3))
    write("first.csv", "video,label\ncat,1\n"), write("second.csv", "video,label\ncat,2\n")
    succeed(f"{PACK} --attributes first.csv")
    second = "pack two --out lab.zarr --attributes"
    assert "clips/cat.mp4 or two/cat.mp4" in refuse(f"{second} second.csv").error
    Path("second.csv").rename("two/labels.csv")
    assert "first.csv, line 2: cat may be 2 videos" in refuse(f"{second} two/labels.csv").error
    write("first.csv", "video,label\nclips/cat,1\n")
    succeed(f"{second} two/labels.csv"), succeed(f"{PACK} --attributes first.csv")
    assert read("lab.zarr") == {"cat": {"label": 1}, "fox": {}, "two-cat": {"label": 2}}


def test_a_store_of_a_dataset_takes_no_row_of_another_folder():
    succeed(IMPORT)
    write("all.csv", "file_name,label\ntest/cat.mp4,1\ntest/fox.mp4,2\nclips/fox.mp4,3\n")
    succeed("pack mine --size 16 --attributes all.csv")
    succeed("pack datasets/mine.zarr")
    assert read("datasets/mine.zarr") == {"cat": {}, "fox": {"label": 3}}
    shutil.rmtree("datasets/mine")
    write("test.csv", "file_name,other\ntest/cat.mp4,1\n"), Path("all.csv").unlink()
    text = succeed("pack datasets/mine.zarr --attributes test.csv").text
    assert "only the file names of test/cat.mp4 count" in text


def test_write_store_takes_dicts():
    def write_videos(**dicts):
        videos = (
            (name, {"img": iter(render_shot(1, 2)), **({"attributes": given} if given else {})})
            for name, given in dicts.items()
        )
        vp.write_store("a.zarr", videos, size="native", quiet=True)

    write_videos(
        a={"label": np.int32(1), "id": "12", "x": 1}, b={"x": torch.tensor(0.5), "id": None}
    )
    assert read("a.zarr") == {"a": {"label": 1, "id": "12", "x": 1.0}, "b": {"x": 0.5}}
    write_videos(a={"label": 2}, b=None, c={"ok": np.True_, "x": float("nan")})
    assert read("a.zarr") == {"a": {"label": 2}, "b": {"x": 0.5}, "c": {"ok": True}}
    vp.write_store("b.zarr", vp.Store("a.zarr"), quiet=True)
    assert read("b.zarr") == read("a.zarr")
    for dicts, words in (
        ({"d": {"x": [1]}}, "x expected a number"),
        ({"d": {"flow": 1}}, "video_flow"),
        ({"d": {"y": 1}, "e": {"y": "1"}}, "video e, key attributes: y is text"),
    ):
        with pytest.raises(DataError, match=words):
            write_videos(**dicts)


def test_damaged_attributes_are_noticed_and_restored():
    succeed(f"{PACK} --attributes t.csv")
    file = Path("lab.zarr/video_attributes/label/c/0")
    file.write_bytes(b"\4" + file.read_bytes()[1:])
    assert len(vp.VideoDataset("lab.zarr", keys=("img", "caption"))) == 6
    with pytest.raises(DataError, match="spare copy"):
        vp.VideoDataset("lab.zarr", keys=("img", "label"))
    succeed("store lab.zarr --check")
    assert read("lab.zarr") == VALUES


def test_a_group_of_the_user_is_not_overwritten():
    succeed(PACK)
    zarr.open_group("lab.zarr", use_consolidated=False).create_group("video_attributes")
    assert "Rename the folder" in refuse(f"{PACK} --attributes t.csv").error


def test_a_moved_project_finds_its_table(tmp_path, monkeypatch):
    Path("old").mkdir(), Path("clips").rename("old/clips"), Path("t.csv").rename("old/t.csv")
    monkeypatch.chdir("old")
    succeed(f"{PACK} --attributes t.csv"), succeed(f"{IMPORT} --attributes t.csv")
    shutil.copytree(tmp_path / "old", tmp_path / "new", symlinks=True)
    monkeypatch.chdir(tmp_path / "new")
    edit("t.csv", "cat.mp4,3,", "cat.mp4,4,")
    succeed(PACK), succeed(IMPORT)
    assert read("lab.zarr")["cat"]["label"] == read("mine")["cat"]["label"] == 4


def test_an_attribute_of_another_type_loses_no_episode():
    def record(number, result):
        def play():
            yield from render_shot(number, 2)
            values["ok"] = result

        values = {"ok": None, "number": number}
        return f"e{number}", {"img": play(), "attributes": values}

    episodes = (record(*pair) for pair in enumerate([True, False, 0, True]))
    with pytest.raises(DataError, match="video e2, key attributes: ok is integer.* keeps 3"):
        vp.write_store("a.zarr", episodes, size="native", quiet=True)
    (kept,) = Path(".set-aside").glob("*.zarr")
    assert vp.Store(str(kept)).read_attributes()["ok"] == ["true", "false", "0"]
    assert vp.Store(str(kept)).read_attributes()["number"] == [0, 1, 2]


def test_a_store_of_a_dataset_stops_at_the_edited_table_of_its_import():
    succeed(f"{IMPORT} --attributes t.csv")
    succeed("pack mine --size 16 --out files.zarr")
    assert succeed("trace files.zarr").value["fits"]
    edit("t.csv", ",3,", ",4,")
    update = ["vsodpipe import --own mine", "vsodpipe pack files.zarr"]
    with pytest.raises(DataError, match="vsodpipe update files.zarr"):
        read("files.zarr")
    assert succeed("trace files.zarr").value["commands"] == update


def test_a_correction_has_no_dry_run_and_reaches_unpacked_files():
    succeed(f"{PACK} --attributes t.csv")
    succeed("unpack lab.zarr --out unpacked")
    edit("t.csv", ",3,", ",4,")
    assert "Remove --dry-run" in refuse("pack lab.zarr --attributes t.csv --dry-run").text
    succeed("pack lab.zarr --attributes t.csv")
    succeed("unpack lab.zarr --out unpacked")
    assert read("unpacked/lab")["cat"]["label"] == 4


def test_a_packed_list_says_how_to_get_its_labels():
    add_clips("#2")
    write("clips/my list.txt", "cat.mp4 3\n#2.mp4 5\n")
    pack = "pack 'clips/my list.txt' --size native --out lab.zarr"
    (command,) = re.findall("To store them as label: vsodpipe (.*)", succeed(pack).text)
    succeed(command)
    assert read("lab.zarr") == {"cat": {"label": 3}, "#2": {"label": 5}}
    assert not succeed(pack).names("not stored")
    succeed(f"{IMPORT} --attributes 'clips/my list.txt'")
    assert read("mine") == {"cat": {"label": 3}, "#2": {"label": 5}, "fox": {}}


def test_a_list_that_is_no_table_of_attributes_gets_no_command():
    write("clips/list.txt", "cat.mp4 3\ncat.mp4 5\n")
    assert not succeed("pack clips/list.txt --size native --out lab.zarr").names("--attributes")


def test_names_that_have_lost_their_zeros_get_a_warning():
    add_clips("0001")
    write("t.csv", "video,label\ncat,3\n1,5\n")
    assert succeed(f"{IMPORT} --attributes t.csv").names("turned 0001 into 1")
    edit("t.csv", "\n1,", "\n0001,")
    assert not succeed(IMPORT).names("spreadsheet")
    edit("datasets/mine/attributes.csv", '"0001"', "1")
    for command in (IMPORT, "pack mine --size 16", "pack mine --size 16 --stride 2 --out b.zarr"):
        assert succeed(command).names("turned 0001 into 1"), command


def test_segments_take_rows_with_a_hash_and_a_column_of_files():
    add_clips("#2")
    write(
        "t.csv", "clip,video_id,start_frame,end_frame\n#2.mp4,7,0,2\n#fox.mp4,x,0,2\ncat.mp4,8,1,3"
    )
    result = succeed(f"{PACK} --segments t.csv")
    assert result.names("taking 'clip' as video") and result.names("as comments: line 3")
    assert read("lab.zarr") == {"#2_0-2": {"video_id": 7}, "cat_1-3": {"video_id": 8}}
