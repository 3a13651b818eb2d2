"""A recording keeps its side and its segments, whatever is done to the tables and the store."""

import json
import os
import random
import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from helpers.slow import slow_except
from sequences import files, reference
from sequences.shell import TRAIN, refuse, run_command, succeed
from vsodpipe.manifest.extent import Extent
from vsodpipe.manifest.source import read_manifest
from vsodpipe.models import checkpoint
from vsodpipe.report.training_data import inspect_run_data
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.score.seen_videos import find_seen_videos, find_selection_videos
from vsodpipe.store.reader import Store
from vsodpipe.train import job, stage_data

NAMES = ("hall", "park", "road", "yard", "dock", "farm")
LENGTH = 12
SHARE = 0.4
PACK = "pack rec --masks masks --size native --out parts.zarr"


def record(*names, folder="rec", seed=0):
    """Write recordings whose frames are numbered from 1."""
    for number, name in enumerate(names, seed):
        cells = np.random.default_rng(number).integers(0, 255, (4, 12, 3), np.uint8)
        scenery = cv2.resize(cells, (64, 16))
        for frame in range(1, LENGTH + 1):
            mask = np.zeros((16, 24), np.uint8)
            mask[4:10, frame : frame + 6] = 255
            files.save_image(Path(folder, name, f"{frame:05d}.png"), scenery[:, frame : frame + 24])
            files.save_image(Path("masks", name, f"{frame:05d}.png"), mask)


def write_table(file, rows):
    lines = (",".join(map(str, row)) + "\n" for row in rows)
    Path(file).write_text("video,start_frame,end_frame,name\n" + "".join(lines))


def move_project():
    """Move all files into another folder, and continue there."""
    entries = list(Path().iterdir())
    Path("moved").mkdir()
    for entry in entries:
        entry.rename("moved" / entry)
    os.chdir("moved")


def list_extents(source):
    return {v.name: v.extent for d in list_datasets(open_source(source)) for v in d.videos}


def read_sides(source, name):
    succeed(f"manifest {source} --hold-out {SHARE} --name {name}")
    sides = {}
    for split in read_manifest(f"manifests/{name}.json").manifest.datasets:
        for video in split.videos:
            assert sides.setdefault(video.extent.recording, split.split) == split.split
    return sides


class Editor:
    """Edits two tables at random. The `anchors` keep a row, so that no side becomes empty."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.sides = {n: "val" if reference._rank(f"0/{n}") < SHARE else "train" for n in NAMES}
        self.anchors = {side: name for name, side in self.sides.items()}.values()
        self.tables = {"monday.csv": NAMES[:3], "tuesday.csv": NAMES[3:]}
        self.rows = {name: [self.draw_row(name)] for name in NAMES}
        self.removed = set()
        for table in self.tables:
            self.pack(table, f"--segments {table}")

    def draw_row(self, recording):
        start = self.random.randint(1, LENGTH - 3)
        name = self.random.choice(["", f"clip{self.random.getrandbits(24)}"])
        return recording, start, start + self.random.randint(2, 3), name

    def name_rows(self):
        rows = (row for rows in self.rows.values() for row in rows)
        return {row[3] or f"{row[0]}_{row[1]}-{row[2]}": row for row in rows}

    def pack(self, table, option=""):
        rows = [row for row in self.name_rows().values() if row[0] in self.tables[table]]
        write_table(table, self.random.sample(rows, len(rows)))
        succeed(f"{PACK} {option}")
        self.removed &= self.name_rows().keys()

    def edit(self):
        table = self.random.choice([*self.tables])
        recording = self.random.choice(self.tables[table])
        rows = self.rows[recording]
        action = self.random.choice(["add", "grow", "delete", "remove"])
        is_last = sum(len(self.rows[name]) for name in self.tables[table]) < 2
        is_needed = is_last or (recording in self.anchors and len(rows) < 2)
        if action == "add" or not rows or (is_needed and action != "grow"):
            rows.append(self.draw_row(recording))
        elif action == "grow":
            rows[0] = (*rows[0][:2], min(rows[0][2] + 1, LENGTH + 1), rows[0][3])
        elif action == "delete":
            rows.pop()
        elif rows[-1][3] and rows[-1][3] not in self.removed:
            succeed(f"pack parts.zarr --remove {rows[-1][3]}")
            self.removed.add(rows[-1][3])
        self.pack(table, self.random.choice(["", f"--segments {table}"]))

    def check(self, step):
        source = self.random.choice(["parts.zarr", f"copy{step}.zarr", f"files{step}/parts"])
        if source.startswith("copy"):
            succeed(f"pack parts.zarr --size 8x12 --out {source}")
        elif source.startswith("files"):
            succeed(f"unpack parts.zarr --out files{step}")
        rows = {name: row for name, row in self.name_rows().items() if name not in self.removed}
        found = {name: (e.recording, *e.span) for name, e in list_extents(source).items()}
        assert found == {name: row[:3] for name, row in rows.items()}
        sides = read_sides(source, self.random.choice(["split", f"split{step}"]))
        assert sides == {row[0]: self.sides[row[0]] for row in rows.values()}


@pytest.mark.parametrize("seed", slow_except([0], range(8)))
@pytest.mark.sweep(4)
def test_no_edit_moves_a_recording_or_loses_a_video(seed):
    record(*NAMES)
    editor = Editor(seed)
    for step in range(20 if seed else 3):
        editor.edit()
        editor.check(step)
    assert "vsodpipe pack rec" not in json.dumps(run_command(["trace"], (0, 1, 2)).value)


def test_a_second_removal_brings_no_segment_back():
    record("hall")
    write_table("parts.csv", [("hall", n, n + 2, name) for n, name in enumerate("abc", 1)])
    succeed(f"{PACK} --segments parts.csv")
    succeed("pack parts.zarr --remove a"), succeed("pack parts.zarr --remove b")
    succeed(PACK)
    assert Store("parts.zarr").videos == ["c"]


def test_a_table_speaks_for_its_own_recordings():
    record(*NAMES[:3])
    write_table("monday.csv", [("hall", 1, 3, "a"), ("park", 1, 3, "b")])
    write_table("tuesday.csv", [("park", 5, 7, "c"), ("road", 5, 7, "d")])
    succeed(f"{PACK} --segments monday.csv")
    assert "replace the segments b of monday.csv" in refuse(f"{PACK} --segments tuesday.csv").error
    assert Store("parts.zarr").videos == [*"ab"]
    succeed(f"{PACK} --segments tuesday.csv --remove b")
    assert succeed(PACK).value["kept"] and Store("parts.zarr").videos == [*"acd"]
    write_table("monday.csv", [("hall", 1, 4, "a")])
    succeed(f"{PACK} --segments monday.csv --stride 2 --force")
    assert Store("parts.zarr").videos == [*"acd"] and len(Store("parts.zarr")) == 4
    write_table("monday.csv", [("hall", 1, 4, "d")])
    for option in ("", "--force"):
        succeed(f"{PACK} --segments monday.csv {option}")
        assert sorted(Store("parts.zarr").videos) == ["c", "d", "hall_d"]
    move_project()
    write_table("tuesday.csv", [("road", 5, 7, "d")])
    assert succeed(f"{PACK} --segments tuesday.csv").value["removed"] == ["c"]


@pytest.mark.parametrize(
    ("source", "undo"),
    [
        ("rec --masks masks", "rec/park --masks masks"),
        ("rec --segments parts.csv", "rec --confirm park"),
        pytest.param("rows.txt", "rows.txt --confirm park", marks=pytest.mark.slow),
        pytest.param("rec --map edge=masks", "rec --confirm park", marks=pytest.mark.slow),
    ],
)
def test_a_removed_video_stays_out_until_it_is_asked_for(source, undo):
    record(*NAMES[:2])
    write_table("parts.csv", [(name, 1, 4, name) for name in NAMES[:2]])
    Path("rows.txt").write_text("\n".join(map(str, sorted(Path("rec").glob("*/*.png")))))
    succeed(f"pack {source} --size native --out s.zarr")
    succeed("pack s.zarr --remove park")
    again = succeed(f"pack {source} --out s.zarr")
    assert again.names("stays without park") and again.value["kept"]
    move_project()
    assert succeed(f"pack {source} --out s.zarr").names("stays without park")
    assert succeed(f"pack {source} --out s.zarr --remove park").value["videos"] == 1
    assert "vsodpipe pack" not in json.dumps(succeed("trace").value)
    assert succeed(f"pack {undo} --out s.zarr").names("gets back park")
    assert succeed(f"pack {source} --out s.zarr").value["videos"] == 2


def test_a_removed_row_that_is_edited_returns_with_a_warning():
    record("hall")
    write_table("parts.csv", [("hall", 1, 3, ""), ("hall", 5, 7, "")])
    succeed(f"{PACK} --segments parts.csv")
    succeed("pack parts.zarr --remove hall_5-7")
    write_table("parts.csv", [("hall", 1, 3, ""), ("hall", 5, 8, "")])
    assert succeed(PACK).names("hall_5-7, which --remove had taken out, but adds hall_5-8 from")


def test_a_removed_video_stays_out_of_write_store():
    videos = {name: {"img": np.full((2, 8, 8, 3), n, np.uint8)} for n, name in enumerate("abc")}
    vp.write_store("s.zarr", videos, size="native")
    succeed("pack s.zarr --remove a")
    for names, expected in (("b", "bc"), ("abc", "bc"), ("a", "bca"), ("abc", "bca")):
        vp.write_store("s.zarr", {name: videos[name] for name in names})
        assert Store("s.zarr").videos == [*expected]


def test_every_kind_of_copy_keeps_the_extents():
    record(*NAMES[:2])
    write_table("parts.csv", [("hall", 1, 5, "a"), ("hall", 6, 10, "b"), ("park", 3, 7, "c")])
    succeed(f"{PACK} --segments parts.csv --engine dis")
    expected = list_extents("parts.zarr")
    succeed("unpack parts.zarr --out files")
    succeed("manifest files/parts --name plain")
    succeed("export manifests/plain.json --layout davsod --out exported")
    shutil.copytree("files/parts", "files/parts_train")  # whose videos DPA has in one folder
    succeed("export files/parts_train --layout dpa --out flat")
    succeed("pack files/parts --stride 1 --engine dis --out decoded.zarr")
    succeed("import --own imported files/parts")
    for copy in ("manifests/plain.parts.txt", "exported", "flat", "decoded.zarr", "imported"):
        assert list_extents(copy) == expected, copy


def test_a_run_knows_its_recordings(monkeypatch):
    record(*NAMES)
    rows = [(name, start, start + 3, "") for name in NAMES for start in (1, 5)]
    write_table("parts.csv", rows)
    succeed(f"{PACK} --segments parts.csv --engine dis")
    train = [*TRAIN, "--manifest", "parts.zarr", "--set", "validate.split=train", "--run", "run"]
    run_command(train, codes=(0,))
    (held_out,) = json.loads(Path("run/run.json").read_text())["best_chosen_on"]["train"].values()
    assert len(held_out) == 2 * len(recordings := {name[:4] for name in held_out})
    first, second, third, *_ = (name for name in NAMES if name not in recordings)

    record(third, folder="later", seed=50)  # another recording of that name
    for name in (first, second):
        shutil.copytree(f"rec/{name}", f"later/{name}")
    write_table(
        "later.csv", [(first, 7, 10, "same"), (second, 8, 11, "near"), (third, 1, 4, "new")]
    )
    options = "--masks masks --engine dis --size native"
    succeed(f"pack later --segments later.csv {options} --out later_test.zarr")
    test = f"test {TRAIN[1]} --checkpoint run --manifest"
    refusal = run_command(f"{test} later_test.zarr".split(), codes=(2,))
    assert "recording or subject of same, near, so" in refusal.text
    succeed("manifest later_test.zarr --video new --name unseen")
    assert succeed(f"{test} unseen").names("recordings of new resemble")
    assert succeed("eval run/maps --manifest unseen --workers 1").names("recordings of new.")

    saved = checkpoint.read(Path("run/checkpoints/last.pt"), "OneLayer")
    (dataset,) = list_datasets(open_source("later_test.zarr"))
    shutil.copytree(f"rec/{first}", "renamed/alias")
    shutil.copytree(f"rec/{min(recordings)}", f"renamed/{min(recordings)}")
    write_table("alias.csv", [("alias", 2, 5, "twin"), (min(recordings), 9, 12, "late")])
    succeed("pack renamed --segments alias.csv --size native --out alias.zarr")
    (alias,) = list_datasets(open_source("alias.zarr"))
    assert find_seen_videos(saved, alias).trained == ["twin"]
    best = checkpoint.read(Path("run/checkpoints/best.pt"), "OneLayer")
    assert find_selection_videos(best, alias) == ["late"]
    record("pier", folder="other", seed=60)
    succeed(f"pack other {options} --stride 6 --out other.zarr")
    run_command([*TRAIN, "--manifest", "other.zarr", "--init", "run", "--run", "tuned"], codes=(0,))
    tuned = checkpoint.read(Path("tuned/checkpoints/last.pt"), "OneLayer")
    assert find_seen_videos(tuned, dataset) == (["same"], ["near"], ["new"])
    with monkeypatch.context() as patch:  # without the training data, only the checksum is left
        patch.setitem(saved.provenance, "manifest", "gone.zarr")
        assert find_seen_videos(saved, alias).doubtful == ["twin"]
    del saved.provenance["segments"]  # as an earlier release has saved it
    assert find_seen_videos(saved, dataset) == (["same"], ["near"], ["new"])
    saved.provenance["manifest"] = "gone.zarr"  # then only the names of the segments are left
    assert find_seen_videos(saved, dataset) == ([], [], ["same", "near", "new"])

    selected = []
    select = job.select_data
    monkeypatch.setattr(stage_data, "_sample_held_out", None)
    monkeypatch.setattr(job, "select_data", lambda *a, **k: selected.append(k) or select(*a, **k))
    run_command(train, codes=(0,))
    assert selected[0]["held_out"] == {"parts": held_out}


def test_a_store_of_an_earlier_release_has_its_spans_in_the_frame_names():
    record("hall")
    write_table("parts.csv", [("hall", 3, 7, "a")])
    succeed(f"{PACK} --segments parts.csv")
    metadata = json.loads((file := Path("parts.zarr/zarr.json")).read_text())
    metadata["attributes"]["part"] = {"recordings": {"a": "hall"}}
    del metadata["attributes"]["packed_from"]["made"]["segment_tables"][0]["recordings"]
    file.write_text(json.dumps(metadata))
    assert list_extents("parts.zarr") == {"a": Extent("hall", (3, 7))}
    record("park", seed=1)
    write_table("parts.csv", [("park", 3, 7, "b")])
    assert succeed(PACK).value["removed"] == ["a"]


def test_the_note_of_a_selection_names_only_what_its_command_takes_in():
    record("hall", "park")
    succeed(PACK)
    succeed("manifest parts.zarr --video 'h*' --name some")
    succeed("manifest parts.zarr --sample 1 --name drawn")
    record("hill", seed=2)
    succeed(PACK)
    notes = []
    for name in ("some", "drawn"):
        open_source(f"manifests/{name}.json", say=notes.append)
    assert "lacks: hill. To take" in notes[0] and "To select again" in notes[1]


@pytest.mark.slow
def test_void_pixels_count_for_runs_and_lists():
    record("hall", "park")
    for file in Path("masks").glob("*/*.png"):
        mask = cv2.imread(str(file), 0)
        mask[:2], mask[-2:] = 85, 170
        files.save_image(file, mask)
    succeed(f"{PACK} --engine dis --class 255 --void 85")
    run_command([*TRAIN, "--manifest", "parts.zarr", "--run", "run"], codes=(0,))
    assert inspect_run_data(Path("run")).fault is None
    succeed(f"{PACK} --void 85 --void 170")
    assert "the masks of parts" in inspect_run_data(Path("run")).fault

    succeed("import --own mine rec --masks masks --class 255 --void 85")
    assert succeed("manifest mine").names("cannot carry void pixels")
    succeed("manifest manifests/mine.txt --out listed")
    assert "IGNORED_PIXELS" in Path("listed/mine.json").read_text()


@pytest.mark.slow
def test_unpacked_masks_get_no_warning_of_their_reading():
    record("hall")
    succeed(f"{PACK} --class 255")
    succeed("pack parts.zarr --size 8 --out small.zarr")
    succeed("unpack parts.zarr --out files")
    assert not succeed("manifest files/parts --name unpacked").names("ground truth")
