"""What `eval` scores without any option: sparse masks, void, still images, no training video."""

import json
import shlex
from pathlib import Path

import numpy as np
import pytest

from helpers.map_sets import columns, write
from vsodpipe import models

SLOW = pytest.mark.slow
NETWORK = """
from torch import nn

class Small(nn.Module):
    returns_probabilities = False

    def __init__(self):
        super().__init__()
        self.head = nn.Conv2d(3, 1, 1)

    def forward(self, img):
        return self.head(img) * 0 + 9  # foreground everywhere
"""
TRAIN = "train net.py --run run --set epochs=1 --set data.size=[10,10]"


@pytest.fixture
def run(vsodpipe, monkeypatch):
    monkeypatch.setattr(models, "_registered", {})
    Path("net.py").write_text(NETWORK)

    def run(command, code=0):
        ended, out, err = vsodpipe(*shlex.split(command))
        assert ended == code, err
        return err if code else out

    return run


def write_video(name, seed, masks, frame_count=7, folder="."):
    """Write frames, and `masks` by the number of their frame."""
    for frame in range(frame_count):
        noise = np.random.default_rng([seed, frame]).integers(0, 9, (10, 10), np.uint8)
        write(Path(f"{folder}/frames/{name}/{frame:05d}.jpg"), noise * 3 + 20 * seed)
    for frame, mask in masks.items():
        write(Path(f"{folder}/masks/{name}/{frame:05d}.png"), mask)


def evaluate(run, arguments):
    (method,) = json.loads(run(f"eval {arguments} --json"))["methods"].values()
    (result,) = method["datasets"].values()
    return result


SELECT = "--where 'mask_area >= 0' --cuts none --name part"


@pytest.mark.parametrize(
    "commands, data",
    [
        ([], "lab_test"),
        ([f"manifest lab_test {SELECT}"], "part"),
        *(
            pytest.param(*case, marks=SLOW)
            for case in [
                (["pack lab_test --size native --out a.zarr"], "a.zarr"),
                (["pack lab_test --size native --out a.zarr", f"manifest a.zarr {SELECT}"], "part"),
                ([f"manifest lab_test {SELECT}", "manifest part --where frame<9 --name b"], "b"),
                ([f"manifest lab_test {SELECT}", "pack part --size native --out b.zarr"], "b.zarr"),
                (
                    [
                        f"manifest lab_test {SELECT}",
                        "pack part --size native --out b.zarr",
                        "unpack b.zarr --out other",
                    ],
                    "other/lab_test",
                ),
            ]
        ),
    ],
)
def test_only_masks_on_the_first_or_last_frame_are_left_out(run, commands, data):
    found = {"a": {0: 1, 2: 2, 4: 3}, "b": {1: 4, 3: 2, 6: 1}}
    for seed, (video, counts) in enumerate(found.items()):
        write_video(video, seed, dict.fromkeys(counts, columns(5)))
        for frame, count in counts.items():
            write(Path(f"maps/{video}/{frame:05d}.png"), columns(count))
    for command in ("import --own lab_test frames --masks masks", *commands):
        run(command)

    def list_j(options=""):
        videos = evaluate(run, f"maps --manifest {data} {options}")["videos"]
        return [row["j_mean"] for row in videos.values()]

    assert list_j() == pytest.approx([0.5, 0.6])
    assert list_j("--protocol davis16") == pytest.approx([0.4, 0.4])


def import_void(run, name):
    mask = columns(2)
    mask[:, 4:] = 85
    write_video(name, len(name), dict.fromkeys(range(3), mask), 3, folder=name)
    run(f"import --own {name} {name}/frames --masks {name}/masks --class 255 --void 85")


@pytest.mark.parametrize(
    "options",
    ["lab_test", "lab_test --protocol pysod", pytest.param("a.zarr --protocol pysod", marks=SLOW)],
)
def test_named_void_is_not_scored(run, options):
    import_void(run, "lab_test")
    if "a.zarr" in options:
        run("pack lab_test --size native --out a.zarr")
    for frame in range(3):
        write(Path(f"maps/lab_test/lab_test/{frame:05d}.png"), columns(9))
    result = evaluate(run, f"maps --manifest {options}")
    assert result["total"]["j_mean"] == 0.5 and result["protocol"]["skips_void"]


@pytest.mark.parametrize("data", ["manifests/lab_test.txt", "files/lab_test", "a.zarr"])
def test_named_void_is_not_scored_in_other_forms_of_the_dataset(run, data):
    import_void(run, "lab_test")
    run("manifest")
    if "txt" not in data:
        run("pack lab_test --size native --out a.zarr")
        Path("datasets").rename("elsewhere")
        run("unpack a.zarr --out files")
    for frame in range(3):
        write(Path(f"maps/lab_test/{frame:05d}.png"), columns(9))
    assert evaluate(run, f"maps --manifest {data} --protocol pysod")["total"]["j_mean"] == 0.5


def test_void_that_pack_was_told_of_is_not_scored(run):
    import_void(run, "lab")
    run("pack lab/frames --masks lab/masks --class 255 --void 85 --size native --out a.zarr")
    for frame in range(3):
        write(Path(f"maps/lab/{frame:05d}.png"), columns(9))
    assert evaluate(run, "maps --manifest a.zarr --protocol pysod")["total"]["j_mean"] == 0.5


@SLOW
def test_validation_leaves_named_void_out(run):
    for name in ("lab_train", "lab_val"):
        import_void(run, name)
    run("manifest")
    run(f"{TRAIN} --manifest lab")
    events = map(json.loads, Path("run/events.jsonl").read_text().splitlines())
    assert {event["proxy"]["j_mean"] for event in events if "proxy" in event} == {0.5}


def test_only_named_protocols_count_detected_void(run):
    mask = columns(2, fore=1)
    mask[:, 2:3] = 2
    mask[:, 9:] = 255
    write_video("a", 0, dict.fromkeys(range(3), mask), 3)
    run("import --own lab_test frames --masks masks")
    for frame in range(3):
        write(Path(f"maps/a/{frame:05d}.png"), np.roll(columns(3), -1, axis=1))
    command = "maps --manifest lab_test"
    assert evaluate(run, command)["total"]["j_mean"] == pytest.approx(2 / 3)
    assert evaluate(run, f"{command} --protocol davis16")["total"]["j_mean"] == 0.5


def test_a_flat_folder_of_maps_of_still_images(run):
    for number, name in enumerate(("cat", "dog", "eel")):
        write(Path(f"datasets/lab_test/RGB/{name}.jpg"), columns(3 + number)[number:])
        write(Path(f"datasets/lab_test/GT/{name}.png"), columns(5)[number:])
        write(Path(f"maps/{name}.png"), columns(2 + number)[number:])
    result = evaluate(run, "maps --manifest lab_test")
    assert result["protocol"]["name"] == "a2s" and result["total"]["mae"] == pytest.approx(0.2)


@SLOW
def test_a_test_split_with_a_training_video_stops_with_a_remedy(run):
    masks = dict.fromkeys(range(3), columns(5))
    write_video("old", 1, masks, 3, folder="train")
    write_video("copy", 1, masks, 3)
    write_video("new", 2, masks, 3)
    run("import --own first_train train/frames --masks train/masks")
    run("import --own lab_test frames --masks masks")
    run(f"{TRAIN} --manifest first_train")
    test = "test net.py --checkpoint run --manifest"
    refusal = run(f"{test} lab_test", code=2)
    assert "subject of copy," in refusal and not Path("run/maps").exists()

    run("import --own any frames --masks masks")  # which is no test split
    run(f"{test} any")
    Path("run/maps/any").rename("run/maps/lab_test")
    for command in ("eval run/maps", "report run"):
        assert run(f"{command} --manifest lab_test", code=2).endswith(refusal.splitlines(True)[-1])
    run(refusal.rpartition("vsodpipe ")[2])
    assert list(evaluate(run, "run/maps --manifest manifests/lab-unseen.json")["videos"]) == ["new"]


@SLOW
def test_a_video_of_a_training_subject_is_refused(run):
    for seed, video in enumerate("abcd"):
        write_video(video, seed, dict.fromkeys(range(3), columns(5)), 3)
    Path("table.csv").write_text("video,patient\na,P1\nb,P2\nc,P3\nd,P4\n")
    run("import --own lab frames --masks masks --attributes table.csv")
    run("manifest lab --hold-out \"patient == 'P3' or patient == 'P4'\" --by patient --name split")
    run(f"{TRAIN} --manifest split")
    Path("table.csv").write_text("video,patient\na,P1\nb,P2\nc,P1\nd,P4\n")
    run("import --own lab --attributes table.csv")
    assert "subject of c," in run(
        "test net.py --checkpoint run --manifest split --allow-outdated", code=2
    )
