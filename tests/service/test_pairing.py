"""The step Videos gets the frames and masks that Prepare stores, and can remove masks."""

import json
import shlex
import shutil
from io import BytesIO
from pathlib import Path
from zipfile import ZipFile

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

import av

import vsodpipe as vp
from helpers.routed import connect
from helpers.serving import format_coco
from helpers.uploading import make_masks, make_video, prepare, send
from vsodpipe.service.data import pairing, pairing_process, removal, upload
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
    """Return a function that removes a video or its masks, with its job, and returns the plan."""
    queue = client.app._app.state.jobs.queue

    def remove(video, only_masks):
        url = f"/api/sources/toy/videos/{video}.mp4/removal?only_masks={only_masks}"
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
    both = json.loads(format_coco("ant"))
    for frame, label in zip(both["images"][:], both["annotations"][:], strict=True):
        number = frame["id"] + 3
        both["images"].append({**frame, "id": number, "file_name": f"bee/{frame['id']:05d}.jpg"})
        both["annotations"].append({**label, "id": number, "image_id": number})
    send(client, "both.json", json.dumps(both).encode())
    send(client, "one.json", format_coco("cat").encode())
    prepare(client, settings)
    assert remove("ant", only_masks=True)["others"] == ["bee.mp4"]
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
