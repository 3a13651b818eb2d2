"""Data whose sources have changed is not used, unless the user says that it is meant."""

import json
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
from sequences import files, footage
from sequences.journey import SHORT
from sequences.numbered import paint, record
from sequences.shell import refuse, run_command, succeed

import vsodpipe as vp
from vsodpipe.errors import DataError
from vsodpipe.io.fingerprints import compute_digests

CAT = replace(SHORT, empty_masks=(2,))
DOG = replace(SHORT, recording=1)
MAKE = {
    "import": "import --own toy clips --masks masks --attributes labels.csv",
    "pack": "pack clips --masks masks --attributes labels.csv --size 32 --out datasets/toy.zarr",
}
NETWORK = """from torch import nn
class Net(nn.Conv2d):
    def __init__(self): super().__init__(3, 1, 1)
    def forward(self, img): return super().forward(img)
"""
TRAIN = "train net.py --manifest toy --device cpu --set epochs=1 --set data.size=[30,50]"


def write_masks(name, video):
    for frame in video.annotated:
        labels = footage.render_labels(video, frame)
        files.save_labels(Path(f"masks/{name}/{frame:05d}.png"), labels, "white")


def write_video(name, video):
    files.save_video_file(Path(f"clips/{name}.avi"), video)
    write_masks(name, video)


def write_table(**labels):
    rows = (f"{name},{label},a {name}\n" for name, label in labels.items())
    Path("labels.csv").write_text("video,label,caption\n" + "".join(rows))


@pytest.fixture(params=MAKE)
def made(request, monkeypatch):
    monkeypatch.setattr(vp.models, "_registered", {})
    Path("net.py").write_text(NETWORK)
    write_video("cat", CAT)
    write_video("dog", DOG)
    write_table(cat=1, dog=2)
    succeed(MAKE[request.param])
    return request.param


def read_mask(**arguments):
    return vp.VideoDataset("toy", keys=["gt"], **arguments).read("cat", [2])["gt"]


def follow(result):
    assert result.list_remedies(), result.text
    for words in result.list_remedies():
        run_command(words, codes=(0,))


def test_a_new_dataset_stops_and_an_open_one_goes_on(made):
    opened = vp.VideoDataset("toy", keys=["gt"])
    write_masks("cat", SHORT)
    assert not opened.read("cat", [2])["gt"].any()
    with pytest.raises(DataError, match="cat.*allow_outdated=True.*run: vsodpipe (.*)") as stop:
        read_mask()
    assert not read_mask(allow_outdated=True).any()
    update = {"import": "update datasets/toy", "pack": "update datasets/toy.zarr"}[made]
    assert str(stop.value).endswith(update)
    succeed(update)
    assert read_mask().any()


def test_only_the_keys_and_videos_in_use_count(made):
    write_masks("cat", SHORT)
    write_table(cat=1, dog=3)
    assert vp.VideoDataset("toy", keys=["img", "caption"])[0]["caption"] == "a cat"
    assert vp.VideoDataset("toy", keys=["gt"], videos=["dog"])
    assert vp.VideoDataset("toy", keys=["label"], videos=["cat"])[0]["label"] == 1
    with pytest.raises(DataError, match="dog"):
        vp.VideoDataset("toy", keys=["label"])
    with pytest.raises(DataError, match="dog"):
        vp.VideoDataset("toy", keys=["img"]).read_attributes()


def test_added_videos_and_absent_sources_stop_nothing(made, caplog):
    write_video("hen", replace(SHORT, recording=2))
    write_table(cat=1, dog=2, hen=3)
    assert len(vp.VideoDataset("toy", keys=["gt", "label"]).videos) == 2
    assert "hen" in caplog.text
    shutil.rmtree("clips")
    shutil.rmtree("masks")
    caplog.clear()
    assert len(vp.VideoDataset("toy", keys=["gt", "label"]).videos) == 2 and not caplog.text


def test_a_manifest_outlasts_a_new_video_but_not_a_new_mask(caplog):
    files.add_video("datasets/toy", "cat", SHORT)
    Path("datasets/toy/cat/GT/00002.png").unlink()
    succeed("manifest toy")
    files.add_video("datasets/toy", "dog", DOG)
    assert vp.VideoDataset("manifests/toy.json").videos == ["toy/cat"]
    assert "run: vsodpipe update manifests/toy.json" in caplog.text
    shutil.copy("datasets/toy/cat/GT/00001.png", "datasets/toy/cat/GT/00002.png")
    assert vp.VideoDataset("manifests/toy.json", keys=["img"])
    with pytest.raises(DataError, match="run: vsodpipe update manifests/toy.json"):
        vp.VideoDataset("manifests/toy.json", allow_outdated=True)


def test_the_remedy_updates_the_whole_chain(made):
    succeed("manifest toy --video cat --name part")
    succeed("pack manifests/part.json --size native --out copy.zarr")
    write_masks("cat", SHORT)
    stop = refuse("stats copy.zarr")
    assert stop.list_remedies() == [("update", "copy.zarr")]
    follow(stop)
    assert vp.VideoDataset("copy.zarr").read("cat", [2])["gt"].any()
    assert succeed("trace").value["fits"]


def test_a_selection_follows_the_attributes_that_have_chosen_it(made):
    select = "manifest toy --where 'label == 1' --name ones"
    succeed(select)
    write_table(cat=1, dog=1)
    assert "allow-outdated" not in refuse(select).error
    follow(refuse("stats manifests/ones.json"))
    assert len(vp.VideoDataset("manifests/ones.json").videos) == 2


@pytest.mark.slow
def test_commands_stop_unless_the_stored_state_is_meant(made):
    succeed(f"{TRAIN} --run runs/a")
    succeed("test runs/a --network net.py --dataset toy --device cpu")
    write_masks("cat", SHORT)
    succeed(f"{TRAIN} --run runs/a")  # a run that has begun keeps its data
    succeed("test runs/a --network net.py --dataset toy --device cpu")  # which reads no mask
    files.save_video_file(Path("clips/dog.avi"), replace(SHORT, recording=2))
    write_masks("dog", replace(SHORT, empty_masks=(1,)))
    for command in (
        f"{TRAIN} --run runs/b",
        "test runs/a --network net.py --dataset toy --device cpu",
        "eval runs/a",
        "report runs/a",
        "stats toy",
        "pack toy --size 16 --out copy.zarr",
        "run toy --network net.py --no-objects --set epochs=1 --engine dis --device cpu",
    )[: 7 if made == "import" else 6]:
        assert "--allow-outdated" in refuse(command).error
        succeed(f"{command} --allow-outdated")


@pytest.mark.parametrize("data", ["datasets", "elsewhere"])
def test_the_source_of_an_import_is_not_taken_for_the_dataset_of_its_name(data):
    record("cat", 1, is_folder=True)
    Path("lab").mkdir(), Path("clips").rename("lab/frames"), Path("masks").rename("lab/masks")
    command = f"import --own lab lab/frames --masks lab/masks --data {data}"
    succeed(command), succeed(f"pack lab --data {data} --size native --out a.zarr")
    succeed("stats a.zarr")
    paint("cat", 1, 9), Path("masks/cat/00001.png").replace("lab/masks/cat/00001.png")
    assert f"{data}/lab" in refuse("stats a.zarr").error


def test_segments_are_compared_and_updated_after_their_table_has_moved():
    record("cat", 1)
    Path("p.csv").write_text("video,start_frame,end_frame,name\ncat,1,3,part\n")
    succeed("pack clips --masks masks --segments p.csv --size native --out s.zarr")
    Path("p.csv").rename("parts.csv")
    succeed("pack s.zarr"), succeed("stats s.zarr")
    paint("cat", 1, 9)
    assert "changed: part (gt)" in refuse("stats s.zarr").error
    assert "Name the table with --segments" in refuse("pack s.zarr").error
    succeed("pack s.zarr --segments parts.csv")
    assert vp.Store("s.zarr").read("part", 0, "gt").sum() == 18
    paint("cat", 1, 7)
    succeed("pack s.zarr")
    assert vp.Store("s.zarr").read("part", 0, "gt").sum() == 14
    Path("parts.csv").unlink(), record("cat", 2)
    refuse("stats s.zarr"), refuse("pack s.zarr")


@pytest.mark.parametrize("is_folder", [False, True])
@pytest.mark.parametrize("command", ["import --own lab", "pack --size native --out lab.zarr"])
def test_a_video_file_that_awaits_confirmation_only_warns(command, is_folder):
    record("cat", 1, is_folder=is_folder)
    succeed(f"{command} clips --masks masks")
    stats = f"stats {command.split()[-1]}"
    Path("masks").rename("old")
    record("cat", 2, is_folder=is_folder)
    shutil.rmtree("masks"), Path("old").rename("masks")
    assert "to confirm: cat" in (refuse if is_folder else succeed)(stats).text
    assert "to confirm: cat" in str(succeed("trace").value)
    paint("cat", 1, 9)
    refuse(stats)


def test_names_that_are_swapped_in_a_table_of_segments_are_a_change():
    record("cat", 1)
    rows = "video,start_frame,end_frame,name\ncat,0,2,{}\ncat,1,3,{}\ncat,0,3,\n"
    Path("p.csv").write_text(rows.format("a", "b"))
    succeed("pack clips --segments p.csv --size native --out s.zarr")
    Path("p.csv").write_text(rows.format("a", "b") + "\n")
    assert succeed("trace").value["fits"]
    Path("p.csv").write_text(rows.format("b", "a"))
    assert "changed: a (img), b (img)" in refuse("stats s.zarr").error


def test_trace_updates_a_store_that_no_manifest_lists():
    record("cat", 1)
    succeed("import --own lab clips --masks masks"), succeed("pack lab --size native --out s.zarr")
    Path("other.zarr").mkdir(), paint("cat", 1, 9)
    assert succeed("trace").value["commands"][-1] == "vsodpipe pack s.zarr"
    assert "other.zarr" not in str(succeed("trace").value)


def test_a_changed_mask_outdates_only_the_segments_that_have_its_frame():
    record("cat", 1, length=6)
    Path("masks/cat/00004.png").unlink()
    Path("p.csv").write_text("video,start_frame,end_frame,name\ncat,0,2,a\ncat,3,5,b\n")
    succeed("pack clips --masks masks --segments p.csv --size native --out s.zarr")
    paint("cat", 2, 9), Path("masks/cat/00005.png").unlink()
    assert len(vp.VideoDataset("s.zarr", keys=["gt"]).videos) == 2
    paint("cat", 4, 9)
    with pytest.raises(DataError, match=r"changed: b \(gt\)\. "):
        vp.VideoDataset("s.zarr", keys=["gt"])
    paint("cat", 0, 9)
    with pytest.raises(DataError, match=r"changed: a \(gt\), b \(gt\)\. "):
        vp.VideoDataset("s.zarr", keys=["gt"])


@pytest.mark.parametrize(
    "command",
    [
        "import --own lab clips.zip",
        "pack clips.zip --size native --out lab.zarr",
        "pack URL/cat.mp4 --size native --out lab.zarr",
    ],
)
def test_masks_are_compared_although_their_videos_are_in_an_archive_or_at_a_url(command):
    record("cat", 1)
    shutil.make_archive("clips", "zip", "clips")
    succeed(f"{command.replace('URL', Path('clips').absolute().as_uri())} --masks masks")
    stats = "stats lab.zarr" if "pack" in command else "stats lab"
    assert "warning" not in succeed("trace").text and succeed("trace").value["fits"]
    paint("cat", 1, 9)
    follow(refuse(stats))
    succeed(stats)


def test_a_corrected_mask_stops_a_training_without_validation(made):
    write_masks("cat", SHORT)
    assert "changed: cat (gt)" in refuse(f"{TRAIN} --run runs/a").error


def test_a_corrected_mask_outdates_the_object_ids():
    record("cat", 1)
    for frame in range(3):
        paint("cat/ear", frame, 4, folder="parts"), paint("cat/eye", frame, 8, folder="parts")
    succeed("pack clips --masks 'parts/{video}/{object}/{frame}.png' --size native --out s.zarr")
    paint("cat/ear", 1, 9, folder="parts")
    with pytest.raises(DataError, match=r"changed: cat \(gt\)"):
        vp.VideoDataset("s.zarr", keys=["object_ids"])


def test_the_segments_of_a_dataset_follow_the_sources_of_their_recording():
    record("cat", 1), record("dog", 2)
    Path("p.csv").write_text("video,start_frame,end_frame,name\ncat,1,3,part\n")
    succeed("import --own lab clips --masks masks")
    succeed("pack lab --segments p.csv --size native --out s.zarr")
    paint("dog", 1, 9)
    assert vp.VideoDataset("s.zarr", keys=["gt"])
    paint("cat", 1, 9)
    follow(refuse("stats s.zarr"))
    assert vp.Store("s.zarr").read("part", 0, "gt").sum() == 18


@pytest.mark.parametrize("stride", [1, 2])
def test_a_dataset_without_a_record_of_its_videos_is_current_until_it_changes(stride):
    record("cat", 1, is_folder=True, length=12)
    succeed(f"import --own lab clips --masks masks --stride {stride}")
    Path("datasets/lab/.videos.json").unlink()
    assert succeed("trace").value["fits"]
    record("cat", 1, is_folder=True, length=13)
    assert not succeed("trace").value["fits"]


def test_an_earlier_release_knows_linked_frames_by_one_image():
    record("cat", 1, is_folder=True)
    succeed("import --own lab clips --masks masks")
    Path("datasets/lab/.videos.json").unlink()
    file = Path("datasets/lab/.sources.json")
    sources = json.loads(file.read_text())
    sources["../../clips/cat"]["sample"] = ["00001.png", *compute_digests(["clips/cat/00001.png"])]
    file.write_text(json.dumps(sources))
    Path("masks").rename("old"), record("cat", 2, is_folder=True)
    shutil.rmtree("masks"), Path("old").rename("masks")
    assert "cat has other frames, but the same masks" in refuse("import --own lab").error


def test_an_earlier_import_of_a_mask_for_each_object_is_current_until_one_is_gone():
    record("cat", 1)
    for frame in range(3):
        paint("cat/ear", frame, 4, folder="parts"), paint("cat/eye", frame, 8, folder="parts")
    succeed("import --own lab clips --masks 'parts/{video}/{object}/{frame}.png'")
    Path("datasets/lab/.videos.json").unlink()
    assert succeed("trace").value["fits"]
    shutil.rmtree("parts/cat/eye")
    assert not succeed("trace").value["fits"]


def test_scores_against_masks_that_were_not_compared_say_so():
    record("cat", 1)
    succeed("import --own lab clips --masks masks")
    for frame in range(3):
        paint("cat", frame, 6, folder="maps")
    command = "eval maps --manifest lab --frames all"
    assert "outdated" not in str(succeed(command).value)
    paint("cat", 1, 9)
    (method,) = succeed(f"{command} --allow-outdated").value["methods"].values()
    assert method["datasets"]["lab"]["notes"] == ["with --allow-outdated"]
    succeed("report maps --manifest lab --frames all --allow-outdated --out r.html")
    assert "with --allow-outdated" in Path("r.html").read_text()
