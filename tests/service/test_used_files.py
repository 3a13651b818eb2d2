"""`--server` sends the files that a local run would use, and no other."""

import json
import shutil
import zipfile
from pathlib import Path

import cv2
import numpy as np
import pytest

from helpers import write_video
from helpers.routed import settings_of
from helpers.serving import format_coco
from helpers.videos import read_store, render_shot, write_file, write_masks
from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service.data.job_inputs import describe_inputs
from vsodpipe.service.input_files import JobInputs, ServerVideo
from vsodpipe.service.jobs.kinds import KINDS
from vsodpipe.service.jobs.requests import validate_request
from vsodpipe.service.used_files import find_used_files
from vsodpipe.store.reader import Store

SECRET = b"confidential"
DOCUMENTS = ("csv", "tsv", "txt", "json", "xml", "yaml", "names", "dat", "py", "pdf", "md")
SMALL = ("--engine", "dis", "--size", "32")


@pytest.fixture(autouse=True)
def enter_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def add_decoys(*folders, media=False):
    """Put a private file of every kind into each folder; with `media`, also images and videos."""
    suffixes = (*DOCUMENTS, *(("png", "mp4", "npy", "npz", "flo", "zip") if media else ()))
    for folder in folders:
        for suffix in suffixes:
            write_bytes(Path(folder, f"decoy.{suffix}"), SECRET)
        write_bytes(Path(folder, "notes/decoy.json"), b'{"%s": 1}' % SECRET)


def write_project():
    for seed, name in enumerate(("cat", "dog")):
        write_file(Path(f"clips/{name}.mp4"), render_shot(seed, 3))
    for name in ("cat", "dog", "eel"):
        write_masks(Path("drawn", name), range(3), (48, 64))
        write_masks(Path("edges", name), range(3), (48, 64))


def find(command, names, inputs=None, **arguments):
    """Return kind -> the files that the command uses."""
    arguments = {"name": names[0] if names else "x", "names": names, **arguments}
    inputs = inputs or JobInputs()
    if "masks" in arguments:
        inputs.masks = str(Path(arguments["masks"]).absolute())
    groups = {}
    for file, kind in find_used_files(command, arguments, names, inputs, Reporter(True)).items():
        groups.setdefault(kind.name, set()).add(file.relative_to(Path.cwd()).as_posix())
    return groups


def name_frames(*folders, count=3, suffix="png"):
    return {f"{folder}/{n:05d}.{suffix}" for folder in folders for n in range(count)}


def test_only_the_masks_and_maps_of_the_named_videos_are_used():
    write_project()
    add_decoys("clips", "drawn", "drawn/cat", "edges", "edges/cat")
    add_decoys(".", media=True)
    inputs = JobInputs(maps=[f"edge={Path('edges').absolute()}"])
    assert find("pack", ["clips/cat.mp4"], inputs, masks="drawn") == {
        "VIDEO": {"clips/cat.mp4"},
        "MASK": name_frames("drawn/cat"),
        "MAP": name_frames("edges/cat"),
    }
    inputs = JobInputs(videos=[ServerVideo(name="eel", frames=[])])
    assert find("pack", [], inputs, masks="drawn") == {"MASK": name_frames("drawn/eel")}


def test_masks_that_can_be_read_in_two_ways_stop_a_new_dataset_before_the_upload():
    write_file(Path("clips/cat.mp4"), render_shot(0, 4))
    write_masks(Path("drawn/cat"), [1, 2], (48, 64))
    with pytest.raises(DataError, match=r"or --masks 'drawn/{video}/{frame\+1}.png'"):
        find("pack", ["clips"], JobInputs(is_new=True), masks="drawn")
    assert find("pack", ["clips"], masks="drawn")["MASK"]  # the server has a record of the count


def test_an_archive_of_masks_is_sent_in_place_of_its_files():
    write_project()
    shutil.make_archive("painted", "zip", "drawn")
    used = find("pack", ["clips/cat.mp4"], masks="painted.zip")
    assert used == {"VIDEO": {"clips/cat.mp4"}, "ARCHIVE": {"painted.zip"}}
    assert not list(Path().glob("painted.zip?*"))


def test_unpacked_frames_are_sent_with_their_times():
    write_masks(Path("cat/RGB"), range(3), (48, 64))
    Path("cat/.inherited.json").write_text("{}")
    assert find("pack", ["cat/RGB"])["METADATA"] == {"cat/.inherited.json"}


def test_a_recording_without_a_row_sends_only_its_name():
    write_project()
    Path("cuts.csv").write_text("video,start,end\ndog,0,1\n")
    inputs = JobInputs(segments=[str(Path("cuts.csv").absolute())])
    inputs.maps = [f"edge={Path('edges').absolute()}"]
    assert find("pack", ["clips"], inputs, masks="drawn", segments="cuts.csv") == {
        "MAP": name_frames("edges/dog"),
        "VIDEO": {"clips/dog.mp4"},
        "NAME": {"clips/cat.mp4"},
        "MASK": name_frames("drawn/dog"),
        "TABLE": {"cuts.csv"},
    }


def test_an_update_uses_what_its_store_keeps(vsodpipe, tmp_path, monkeypatch):
    settings = settings_of(tmp_path)
    (copies := settings.inputs / f"a-{'0' * 16}").mkdir(parents=True)
    monkeypatch.chdir(copies)
    write_project()
    store = settings.data / "a.zarr"
    words = ("--masks", "drawn", "--class", "255", "--size", "32", "--remove", "dog")
    assert vsodpipe("pack", "clips", *words, "--out", store)[0] == 0

    def ask(**more):
        arguments = {"name": str(copies / "clips"), "out": "a.zarr", **more}
        return describe_inputs(validate_request("pack", arguments, settings), settings)

    assert ask().classes == ["255"]
    assert find("pack", ["clips"], ask()) == {
        "VIDEO": {"clips/cat.mp4"},
        "NAME": {"clips/dog.mp4"},
        "MASK": name_frames("drawn/cat"),
    }
    assert find("pack", ["clips/dog.mp4"], ask())["VIDEO"] == {"clips/dog.mp4"}
    assert "NAME" not in find("pack", ["clips"], ask(force=True))


def test_a_dataset_sends_all_its_flow_and_no_unwanted_masks():
    write_video(Path("mine/ant"), 1, 3)
    folders = [f"mine/ant/FLOW{suffix}" for suffix in ("", "_BACKWARD", "_OCCLUSION")]
    for folder in folders:
        write_masks(Path(folder), range(3), (48, 64))
    used = find("pack", ["mine"])
    assert used["FLOW"] == name_frames(*folders) and used["MASK"]
    write_masks(Path("mine/ant/depth"), range(3), (48, 64))
    assert find("pack", ["mine"], JobInputs(masks="none"), engine="dis").keys() == {"FRAME", "MAP"}


def test_all_label_files_of_a_video_are_used_with_their_class_names():
    write_file(Path("clips/cat.mp4"), render_shot(0, 13))
    for name, number in (("head", "/0000"), ("tail", "/0001")):
        Path(f"clips/{name}.json").write_text(format_coco("cat").replace("/0000", number))
    add_decoys("clips")
    assert find("import", ["clips"], own=True)["LABELS"] == {"clips/head.json", "clips/tail.json"}
    write_bytes(Path("yolo/labels/cat_1.txt"), b"0 0.1 0.1 0.5 0.1 0.5 0.5\n")
    Path("yolo/classes.txt").write_text("animal\n")
    add_decoys("yolo", "yolo/labels")
    used = find("pack", ["clips"], masks="yolo/labels")
    assert used["LABELS"] == {"yolo/labels/cat_1.txt", "yolo/classes.txt"}


def test_flow_uses_only_the_files_of_a_flow_record(vsodpipe):
    write_project()
    add_decoys("results", media=True)
    with pytest.raises(DataError, match="results: holds files that vsodpipe flow did not write"):
        find("flow", ["clips/cat.mp4"], out="results")
    assert vsodpipe("flow", "clips", "--engine", "dis", "--out", "results")[0] == 0
    add_decoys("results/cat", media=True)
    assert find("flow", ["clips"], out="results", video=["cat"]) == {
        "VIDEO": {"clips/cat.mp4"},
        "NAME": {"clips/dog.mp4"},
        "FLOW": name_frames("results/cat", suffix="jpg"),
        "METADATA": {"results/cat/flow.json", "results/dog/flow.json"},
    }


def write_download(folder):
    """Write two videos of DAVIS-2016, and one that no list names."""
    for name in ("bear", "blackswan", "mine"):
        write_masks(Path(folder, "Annotations/480p", name), range(3), (48, 64))
        for number, frame in enumerate(render_shot(0, 3)):
            file = Path(folder, "JPEGImages/480p", name, f"{number:05d}.jpg")
            write_bytes(file, cv2.imencode(".jpg", frame)[1].tobytes())
    for split, name in (("train", "bear"), ("val", "blackswan")):
        write_bytes(Path(folder, f"ImageSets/2016/{split}.txt"), f"{name}\n".encode())


def list_leaks(root):
    files = (file for file in Path(root).rglob("*") if file.is_file())
    return [file for file in files if "decoy" in file.name or SECRET in file.read_bytes()]


@pytest.mark.slow
def test_no_decoy_reaches_the_server(server, vsodpipe):
    write_project()
    write_download("DAVIS")
    write_video(Path("frames/ant"), 1, 3)
    Path("cuts.csv").write_text("video,start_frame,end_frame\ncat,0,2\n")
    for folder in ("clips", "drawn", "edges", "frames", "DAVIS"):
        add_decoys(folder, *[path for path in Path(folder).rglob("*") if path.is_dir()])
    add_decoys(".", "results", "DAVIS", media=True)
    for notes in Path("frames").rglob("notes"):  # a dataset has no other folders
        shutil.rmtree(notes)
    labels = ("--masks", "drawn", "--map", "edge=edges")
    commands = [
        (0, "import", "--own", "mine", "clips", *labels),
        (0, "import", "davis", "DAVIS"),
        (2, "flow", "clips/cat.mp4", "--engine", "dis", "--out", "."),
        (0, "flow", "clips", "--engine", "dis", "--out", "results", "--preview", "results/p.jpg"),
        (0, "pack", "clips", *labels, *SMALL),
        (0, "pack", "./clips", "--segments", "cuts.csv", *SMALL, "--out", "parts.zarr"),
        (0, "pack", "frames", "--size", "32"),
        (0, "pack", "mine", "--masks", "drawn", *SMALL, "--out", "again.zarr"),
        (0, "predict", "clips/cat.mp4", "--engine", "dis", "--checkpoint", "motion"),
        # These commands take only data of the server.
        (2, "manifest", "clips/notes"),
        (2, "stats", "frames/ant", "--csv", "decoy.csv"),
        (2, "train", "dbsnet", "--manifest", "decoy.json"),
        (2, "test", "dbsnet", "--manifest", "decoy.json", "--checkpoint", "results"),
        (2, "eval", "results", "--manifest", "decoy.json"),
        (2, "report", "results"),
        (2, "update", "frames/ant"),
        (2, "run", "davis", "results"),
    ]
    assert {kind for _, kind, *_ in commands} == set(KINDS)
    home = server.log.parent
    for expected, *words in commands:
        code, _, err = vsodpipe(*words, "--server", server.url)
        assert code == expected, (words, err)
        assert not list_leaks(home / "datasets"), words
    assert not [
        *home.glob("datasets/.sources/**/eel"),
        *home.glob("datasets/.sources/**/480p/mine"),
    ]


def write_frames(folder, seed):
    for number, frame in enumerate(render_shot(seed, 3)):
        write_bytes(Path(folder, f"{number:05d}.png"), cv2.imencode(".png", frame)[1].tobytes())


def prepare_merged_labels(vsodpipe):
    write_file(Path("clips/cat.mp4"), render_shot(0, 3))
    export = json.loads(format_coco("cat"))
    for name, frames in {"head": slice(2), "tail": slice(2, 3)}.items():
        part = {key: export[key][frames] for key in ("images", "annotations")}
        Path(f"clips/{name}.json").write_text(json.dumps(export | part))
    return "clips", *SMALL


def prepare_archive(vsodpipe):
    write_file(Path("cat.mp4"), render_shot(0, 3))
    with zipfile.ZipFile("clips.zip", "w") as archive:
        archive.write("cat.mp4")
    write_masks(Path("masks/cat"), range(3), (48, 64))
    return "clips.zip", *SMALL


def prepare_dataset_with_flow(vsodpipe):
    write_video(Path("mine/ant"), 1, 3)
    assert vsodpipe("flow", "mine", "--engine", "dis", "--format", "jpg", "--format", "flo")[0] == 0
    return "mine", "--size", "32", "--flow", "both"


def prepare_foreign_flow(vsodpipe):
    write_video(Path("mine/ant"), 1, 3)
    size = cv2.imread("mine/ant/RGB/00000.jpg").shape[:2]
    Path("mine/ant/FLOW").mkdir()
    for n in range(2):
        cv2.writeOpticalFlow(f"mine/ant/FLOW/{n:05d}.flo", np.full((*size, 2), n + 1, np.float32))
    return "mine", "--size", "32"


def prepare_published_layout(vsodpipe):
    write_download("code/dataset/DAVIS")
    return "code/dataset/DAVIS/JPEGImages/480p/{video}/{frame}.jpg", *SMALL


@pytest.mark.slow
@pytest.mark.parametrize(
    "prepare",
    [
        prepare_merged_labels,
        prepare_archive,
        prepare_dataset_with_flow,
        prepare_foreign_flow,
        prepare_published_layout,
    ],
)
def test_the_sent_files_give_the_store_of_a_local_run(server, vsodpipe, prepare):
    words = ("pack", *prepare(vsodpipe), "--out", "a.zarr")
    code, out, err = vsodpipe(*words, "--json", "--server", server.url)
    assert code == 0, err
    sent = {Path(file) for files in json.loads(out)["sent"].values() for file in files}
    assert sent and all(map(Path.is_file, sent))
    assert vsodpipe(*words)[0] == 0
    np.testing.assert_equal(read_store(f"{server.url}/data/a.zarr"), read_store("a.zarr"))


@pytest.mark.slow
def test_videos_that_are_left_out_send_only_their_names(server, vsodpipe):
    write_frames("clips/ant", 0)
    write_frames("clips/bee", 1)
    words = ("flow", "clips", "--video", "bee", "--engine", "dis", "--out", "results")
    code, _, err = vsodpipe(*words, "--server", server.url)
    assert code == 0 and "3 frames, 3 file names" in err, err
    assert len(list(Path("results/bee").glob("*.jpg"))) == 3
    assert not any(file.stat().st_size for file in server.log.parent.glob("datasets/**/ant/*"))


@pytest.mark.slow
def test_an_update_follows_corrected_and_emptied_labels(server, vsodpipe):
    def count_foreground(*words):
        code, _, err = vsodpipe("pack", "clips", *SMALL, *words, "--server", server.url)
        assert code == 0, err
        store = Store(f"{server.url}/data/clips.zarr")
        return int(store.read_clip(1, range(3), "gt").sum())

    write_project()
    before = count_foreground("--masks", "drawn")
    cv2.imwrite("drawn/dog/00001.png", np.zeros((48, 64), np.uint8))
    assert 0 < count_foreground("--force") < before

    Path("clips/cat.json").write_text(format_coco("cat"))
    count_foreground()
    Path("clips/cat.json").write_text("{}")
    count_foreground()
    assert not list(server.log.parent.glob("datasets/.sources/+inputs/**/cat.json"))


@pytest.mark.slow
@pytest.mark.parametrize("masks", ["drawn", "labels"])
def test_a_removed_video_is_not_sent_again(server, vsodpipe, masks):
    def pack(*words):
        code, _, err = vsodpipe("pack", *words, "--out", "a.zarr", "--server", server.url)
        assert code == 0 and "has changed since --remove" not in err, err
        return list(Store(f"{server.url}/data/a.zarr").videos)

    write_project()
    for name in ("cat", "dog"):
        write_bytes(Path(f"labels/{name}.json"), format_coco(name).encode())
    assert pack("clips", "--masks", masks, "--size", "32", "--remove", "dog") == ["cat"]
    (row,) = server.get("/api/inputs").json["copies"]
    assert server.ask("DELETE", f"/api/inputs/{row['folder']}").status == 204
    assert pack("clips", "--masks", masks) == ["cat"]
    assert [f.stat().st_size for f in server.log.parent.glob("datasets/**/dog.mp4")] == [0]
    assert pack("clips/dog.mp4", "--masks", masks) == ["cat", "dog"]
    code, _, err = vsodpipe("pack", "a.zarr", "--remove", "cat", "--server", server.url)
    assert code == 0 and Store(f"{server.url}/data/a.zarr").videos == ["dog"], err
