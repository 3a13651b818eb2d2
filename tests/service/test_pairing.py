"""The step Videos gets the frames and masks that Prepare stores, and can remove masks."""

import re
import shlex
import shutil
from io import BytesIO
from pathlib import Path
from zipfile import ZipFile

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

import av
import numpy as np
from PIL import Image

import vsodpipe as vp
from helpers.routed import connect
from helpers.serving import format_coco
from helpers.uploading import make_export, make_masks, make_video, make_zip, prepare, send
from vsodpipe.errors import DataError
from vsodpipe.io.images import encode_png
from vsodpipe.service.data import pairing, pairing_process, removal, upload
from vsodpipe.service.page_wording import reword_message
from vsodpipe.store.reader import Store

pytestmark = pytest.mark.slow

SOURCES = Path("datasets/.sources/toy")
STORE = "datasets/toy.zarr"


@pytest.fixture
def client(settings, monkeypatch):
    """The service, without the processes that check and pair uploads."""
    monkeypatch.setattr(upload, "_probe_file", lambda *_: None)
    monkeypatch.setattr(
        pairing.Pairings, "_run_process", staticmethod(pairing_process.pair_uploads)
    )
    return connect(settings)


@pytest.fixture
def remove(client, settings, vsodpipe):
    """Return a function that removes a video, its masks or an export, and returns the plan."""
    queue = client.app._app.state.jobs.queue

    def remove(name, only_masks=False):
        path = f"exports/{name}" if name.endswith(".json") else f"videos/{name}.mp4"
        url = f"/api/sources/toy/{path}/removal?only_masks={only_masks}"
        plan = client.get(url).json()
        if job := client.post(url).json()["job"]:
            code, _, err = vsodpipe(*shlex.split(job["command"])[1:])
            assert code == 0, err
            assert removal.finish_removal(queue.get_removal(job["id"]), settings)
            queue.end(job["id"], "done", 0)
        return plan

    return remove


def read_table(client):
    return client.get("/api/sources/toy/pairing").json()


def count_shown(client):
    rows = read_table(client)["videos"]
    return {Path(row["name"]).stem: (row["frames"], row["masks"]) for row in rows}


def count_stored():
    store = Store(STORE)
    return {v: (len(store.frames(n)), sum(store.annotated(n))) for n, v in enumerate(store.videos)}


def add_videos(client, **frames):
    for name, count in frames.items():
        assert send(client, f"{name}.mp4", make_video(ord(name[0]), count)).status_code == 200


def test_the_table_has_what_prepare_stores(client, settings):
    add_videos(client, swan=5)
    send(client, "swan.zip", make_masks("masks/", range(5)))
    prepare(client, settings)
    add_videos(client, kite=6, bee=3)
    send(client, "two.zip", make_masks("kite/", [0, 2]))
    send(client, "three.zip", make_masks("owl/", [0]))
    expected = {"swan": (5, 5), "kite": (6, 2), "bee": (3, 0)}
    assert count_shown(client) == expected
    assert read_table(client)["unused"] == [{"title": "owl/", "entries": ["owl"]}]
    prepare(client, settings)
    assert count_stored() == expected


def test_two_exports_of_one_name_both_give_masks(client, settings):
    add_videos(client, cat=4, dog=5)
    for name in ("cat", "dog"):
        send(client, "instances.json", format_coco(name).encode())
    origins = [row["origins"] for row in read_table(client)["videos"]]
    assert origins == [["instances.json"], ["instances-2.json"]]
    prepare(client, settings)
    assert count_shown(client) == count_stored() == {"cat": (4, 3), "dog": (5, 3)}


def test_a_surplus_mask_is_shown_and_can_be_removed(client, settings, remove):
    add_videos(client, cat=4, dog=3)
    send(client, "cat.zip", make_masks(""))
    prepare(client, settings)
    vp.commands.manifest("toy", where="video == 'cat'", name="good")
    send(client, "cat.zip", make_masks("", range(1, 5), left=30), replace=True)
    cat = read_table(client)["videos"][0]
    assert cat["masks"] is None and cat["problem"].startswith("cat/00004.png: matches no frame")
    assert "In the step Videos" in cat["problem"] and "--" not in cat["problem"]
    assert remove("cat", only_masks=True)["manifests"] == []
    send(client, "cat.zip", make_masks(""))
    prepare(client, settings)
    assert count_stored() == {"cat": (4, 4), "dog": (3, 0)}
    assert len(vp.VideoDataset("manifests/good.json")) == 4


@pytest.mark.parametrize("others", [{}, {"dog": 3}])
def test_removed_masks_leave_the_store(client, settings, remove, others):
    add_videos(client, cat=4, **others)
    send(client, "cat.zip", make_masks(""))
    prepare(client, settings)
    send(client, "owl.zip", make_masks("owl/") if others else make_masks("cat/"))
    assert remove("cat", only_masks=True)["masks"] == 4
    assert count_shown(client)["cat"] == (4, 0)
    shutil.rmtree(SOURCES / "masks", ignore_errors=True)
    prepare(client, settings)
    assert count_stored() == count_shown(client) and count_stored()["cat"] == (4, 0)


def test_the_videos_of_one_export_lose_their_masks_together(client, settings, remove, capsys):
    add_videos(client, ant=3, bee=4, cat=5)
    send(client, "both.json", make_export("ant", "bee", "fox"))
    send(client, "one.json", format_coco("cat").encode())
    prepare(client, settings)
    plan = remove("ant", only_masks=True)
    assert plan["others"] == ["bee.mp4"]
    assert plan["losses"] == ["bee loses all its labels.", "fox loses all its labels."]
    prepare(client, settings)
    assert count_stored() == count_shown(client) == {"ant": (3, 0), "bee": (4, 0), "cat": (5, 3)}
    assert "no longer have masks" not in capsys.readouterr().err


def test_the_loose_masks_of_an_only_video_stay_its_own_and_can_be_removed(client, settings, remove):
    add_videos(client, cat=4)
    with ZipFile(BytesIO(make_masks(""))) as archive:
        archive.extractall(SOURCES / "masks")  # without a folder, they serve a single video only
    prepare(client, settings)
    add_videos(client, dog=3)
    send(client, "dog.zip", make_masks("", [0], left=30))
    prepare(client, settings)
    assert count_shown(client) == count_stored() == {"cat": (4, 4), "dog": (3, 1)}
    assert read_table(client)["unused"] == []
    remove("cat", only_masks=True)
    prepare(client, settings)
    assert count_shown(client) == count_stored() == {"cat": (4, 0), "dog": (3, 1)}


def test_an_export_that_names_no_video_stays_with_the_first_one(client, settings):
    add_videos(client, cat=4)
    send(client, "labels.json", format_coco("cat").replace("cat/", "").encode())
    prepare(client, settings)
    add_videos(client, dog=3)
    prepare(client, settings)
    assert count_shown(client) == count_stored() == {"cat": (4, 3), "dog": (3, 0)}


@pytest.mark.parametrize("name", ["cat", "cub"])
def test_a_removed_video_that_is_dropped_again_returns(client, settings, remove, name):
    add_videos(client, cat=4, dog=3)
    prepare(client, settings)
    remove("cat", only_masks=False)
    add_videos(client, **{name: 4}, emu=5)
    send(client, f"{name}.zip", make_masks(""))
    prepare(client, settings)
    assert count_stored() == {"dog": (3, 0), name: (4, 4), "emu": (5, 0)}


def list_columns(video):
    """Return the first and the last column of the object in the first stored mask of a video."""
    store = Store(STORE)
    columns = store.read(store.videos.index(video), 0, "gt").any(axis=0).nonzero()[0]
    return columns[0], columns[-1]


@pytest.mark.parametrize("is_prepared", [False, True])
@pytest.mark.parametrize(("removed", "left"), [("labels.json", 30), ("labels (1).json", 8)])
def test_of_two_overlapping_exports_one_counts(
    client, settings, remove, is_prepared, removed, left
):
    add_videos(client, bear=4)
    send(client, "labels.json", make_export("bear"))
    if is_prepared:
        prepare(client, settings)
    send(client, "labels (1).json", make_export("bear", left=30))
    table = read_table(client)
    assert table["overlap"] == ["labels (1).json", "labels.json"] and table["unused"] == []
    with pytest.raises(DataError, match=r"labels \(1\)"):
        prepare(client, settings)
    plan = remove(removed)
    assert plan["losses"] == [] and not plan["is_stored"]
    prepare(client, settings)
    assert list_columns("bear") == (left, left + 15)
    assert read_table(client)["exports"] == [*set(table["overlap"]) - {removed}]


def test_an_export_is_removed_alone(client, settings, remove):
    add_videos(client, ant=3, bee=4, cat=5)
    send(client, "a.json", make_export("ant", "bee", frames=3))
    send(client, "c.json", make_export("cat"))
    prepare(client, settings)
    send(client, "b.json", make_export("bee", left=30, frames=2))
    losses = ["ant loses all its labels.", "bee loses the labels of 1 frame."]
    assert remove("a.json")["losses"] == losses
    prepare(client, settings)
    assert count_stored() == count_shown(client) == {"ant": (3, 0), "bee": (4, 2), "cat": (5, 3)}
    assert list_columns("bee") == (30, 45)
    for path in ("exports/a.json", "exports/..%2Fvideos%2Fant.mp4", "videos/b.json"):
        assert client.post(f"/api/sources/toy/{path}/removal").status_code == 404


@pytest.mark.parametrize("is_prepared", [False, True])
def test_the_own_export_of_a_removed_video_goes_with_it(client, settings, remove, is_prepared):
    add_videos(client, dog=4, emu=3)
    send(client, "labels.json", make_export("dog"))
    if is_prepared:
        prepare(client, settings)
    assert remove("dog")["masks"] == 1
    add_videos(client, dog=5)
    prepare(client, settings)
    assert count_stored() == {"dog": (5, 0), "emu": (3, 0)}


@pytest.mark.parametrize("is_prepared", [False, True])
@pytest.mark.parametrize("remedy", ["together", "without", "same video"])
def test_a_shared_export_gives_a_namesake_no_labels(client, settings, remove, is_prepared, remedy):
    add_videos(client, dog=4, emu=3)
    send(client, "labels.json", make_export("dog", "emu"))
    if is_prepared:
        prepare(client, settings)
    assert remove("dog")["masks"] == 0
    other_dog = make_video(7, 5)
    assert "labels.json still has the labels" in send(client, "dog.mp4", other_dog).json()["error"]
    if remedy == "together":
        files = {"dog.mp4": other_dog, "labels.json": make_export("dog", "emu", frames=2)}
        assert send(client, "new.zip", make_zip(files), replace=True).is_success
    elif remedy == "without":
        send(client, "labels.json", make_export("emu"), replace=True)
        assert send(client, "dog.mp4", other_dog).is_success
    else:
        add_videos(client, dog=4)
    prepare(client, settings)
    expected = {"together": (5, 2), "without": (5, 0), "same video": (4, 3)}
    assert count_stored()["dog"] == expected[remedy]


def test_the_last_of_its_videos_takes_a_shared_export_along(client, remove):
    add_videos(client, dog=4, emu=3)
    send(client, "labels.json", make_export("dog", "emu"))
    assert [remove(name)["masks"] for name in ("dog", "emu")] == [0, 1]
    assert not SOURCES.exists()


def test_masks_that_name_their_videos_need_no_folders(client, settings):
    add_videos(client, bear=4, camel=3)
    with ZipFile(BytesIO(make_masks(""))) as archive:
        mask = archive.read("00000.png")
    names = ("bear_00000.png", "bear_00001.png", "camel_00000.png", "dingo_00000.png")
    assert send(client, "masks.zip", make_zip(dict.fromkeys(names, mask))).is_success
    add_videos(client, dingo=5)
    prepare(client, settings)
    assert count_stored() == {"bear": (4, 2), "camel": (3, 1), "dingo": (5, 1)}


def test_videos_and_prepare_blame_the_same_numbering(client, settings):
    add_videos(client, bear=4)
    send(client, "bear.zip", make_masks("", range(1, 5)))
    prepare(client, settings)
    add_videos(client, camel=5)
    send(client, "camel.zip", make_masks("", range(5)))
    bear, camel = read_table(client)["videos"]
    with pytest.raises(DataError, match="camel") as refusal:
        prepare(client, settings)
    assert (bear["masks"], bear["problem"], camel["masks"]) == (4, None, None)
    for message in (camel["problem"], reword_message(settings.hide_paths(str(refusal.value)))):
        assert "count from 0" in message and "--" not in message


def test_masks_of_other_colours_are_named_and_no_others(client, settings, vsodpipe):
    add_videos(client, bear=4, camel=4, dog=4)
    with ZipFile(BytesIO(make_masks(""))) as archive:
        white = {name: archive.read(name) for name in archive.namelist()}
    is_object = np.array(Image.open(BytesIO(white["00000.png"]))) > 0
    red = encode_png(is_object[..., None] * np.uint8([255, 0, 0]))
    for name, masks in {"bear": white, "camel": dict.fromkeys(white, red), "dog": white}.items():
        send(client, f"{name}.zip", make_zip(masks))
    words = (str(SOURCES / "videos"), "--masks", str(SOURCES / "masks"), "--out", STORE)
    code, _, err = vsodpipe("pack", *words, "--engine", "dis")
    message = reword_message(" ".join(err.partition("error: ")[2].split()))
    assert code == 2 and "those of camel are objects by colour" in message
    assert "remove the masks that differ" in message and not re.search("--|bear|dog", message)


def test_files_that_are_cut_short_are_named(settings):
    client = connect(settings)
    Path("whole.mp4").write_bytes(make_video(0, 30))
    with (
        av.open("whole.mp4") as source,
        av.open("fast.mp4", "w", options={"movflags": "faststart"}) as copy,
    ):
        stream = copy.add_stream_from_template(source.streams.video[0])
        for packet in (packet for packet in source.demux() if packet.size):
            packet.stream = stream
            copy.mux(packet)
    content = Path("fast.mp4").read_bytes()
    send(client, "cut.mp4", content[: len(content) * 7 // 10])
    (row,) = read_table(client)["videos"]
    assert row["frames"] is None and row["problem"].startswith("cut.mp4: expected 30 frames")
    assert row["problem"].endswith("remove this video and drop an intact file.")
    answer = send(client, "cut.zip", make_masks("")[:-40])
    assert answer.json()["error"].startswith("cut.zip: is cut short")
