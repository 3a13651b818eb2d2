"""Known pixels come out right at every step, for every pair of the values that users vary."""

import os
from itertools import combinations, product

import numpy as np
import pytest

from helpers.serving import serving
from helpers.slow import slow_except
from sequences import reference_metrics
from sequences.combinations import Choice, Table
from sequences.covering import read_combinations, shrink_cover
from sequences.journey import ENGINE, SERVED_ENGINE, travel
from sequences.table import IMPORTED, TABLE, WITH_OBJECTS
from vsodpipe.io.files import write_bytes
from vsodpipe.score.metrics.table import METRICS

COMBINATIONS = read_combinations()
DEFAULT_NUMBERS = (0, 1, 4, 6, 9, 10, 11, 12, 13, 15, 16, 19, 27, 33, 37, 39)
"""The combinations of the default tests, chosen for their branch coverage.

They have every value, but only about half of the pairs; the slow tests have the other pairs.
"""


@pytest.mark.parametrize("number", slow_except(DEFAULT_NUMBERS, range(len(COMBINATIONS))))
@pytest.mark.sweep(3)
def test_from_files_to_metrics(number):
    travel(COMBINATIONS[number])


@pytest.mark.slow
@pytest.mark.parametrize("row", [r for r in COMBINATIONS if r["form"] in IMPORTED and r["gap"]][:8])
@pytest.mark.sweep(4)
def test_from_imported_flow_to_metrics(row):
    flow = {"stride": 1, "gap": 1, "tail": "repeat", "colour": "frame", "image_format": "jpg"}
    travel(row | flow | {"origin": "given to import"})


@pytest.mark.slow
@pytest.mark.parametrize("row", [row for row in COMBINATIONS if row["form"] == "video files"])
@pytest.mark.sweep(4)
def test_from_segments_to_metrics(row):
    # The given flow of the reference would lead out of the segments at their ends.
    travel(row | {"segments": True, "origin": "engine"})


ENCODINGS = [value for name, value in TABLE.values if name == "masks"]
# Among IDs, a video with only 0 and 255 may have void or white objects, so it needs an option.
WITHOUT_OBJECT = [
    (masks, form)
    for masks, form in product(ENCODINGS, ("video files", "imported frames", "segments"))
    if masks != "IDs"
]


@pytest.mark.parametrize(
    ("masks", "form"),
    slow_except([("palette", "video files")], WITHOUT_OBJECT),
)
@pytest.mark.sweep(4)
def test_a_video_without_an_object(masks, form):
    changes = {"masks": masks, "without_object": True, "origin": "engine", "interruption": "none"}
    if form == "segments":
        form, changes = "video files", changes | {"segments": True}
    row = next(r for r in COMBINATIONS if r["form"] == form and r["selection"] == "none")
    arrays = "objects" if masks in WITH_OBJECTS else "none"
    travel(row | changes | {"arrays": arrays, "copy": "none"})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wanted", "changes"),
    [
        ({"form": "video files", "origin": "given to pack", "update": "none"}, {}),
        ({"form": "video files", "origin": "engine", "update": "other frames"}, {"segments": True}),
        ({"form": "flat", "way": "flow and pack", "update": "other frames"}, {}),
        ({"form": "davis", "way": "flow and pack", "update": "corrected masks"}, {}),
    ],
)
@pytest.mark.sweep(4)
def test_through_a_server_to_metrics(wanted, changes, tmp_path):
    """The journey has a folder of its own, so the server has only what it is sent."""
    plugin = {
        "known-1.dist-info/METADATA": "Name: known\nVersion: 1",
        "known-1.dist-info/entry_points.txt": f"[vsodpipe.engines]\n{SERVED_ENGINE} = known",
        "known.py": f"from vsodpipe import flows\n"
        f"create = lambda name: flows.create({str(ENGINE)!r})",
    }
    for name, text in plugin.items():
        write_bytes(tmp_path / "plugin" / name, text.encode())
    paths = os.pathsep.join([str(tmp_path / "plugin"), str(ENGINE.parents[1])])
    (tmp_path / "datasets").mkdir()
    row = next(row for row in COMBINATIONS if wanted.items() <= row.items())
    with serving(tmp_path / "datasets", log=tmp_path / "log", PYTHONPATH=paths) as server:
        travel(row | changes | {"server": server.url, "interruption": "none"})
        assert server.get("/api/jobs?state=done").json["jobs"]


def test_every_metric_has_a_reference():
    gt = np.tri(6, 9, dtype=bool)
    frame = reference_metrics.measure_frame(gt * np.uint8(200), gt, "davis16")
    row = reference_metrics.summarise_curves(reference_metrics.average_video([frame]))
    assert row.keys() == METRICS.keys(), "define it in tests/sequences/reference_metrics.py"


def list_pairs(rows):
    pairs = {pair for row in rows for pair in combinations(row.items(), 2)}
    return {(a, b) for a, b in pairs if a[1] is not None and b[1] is not None}


def test_the_combinations_have_every_value_and_every_pair():
    remedy = "table.py has changed. Run: python -m tests.sequences --pairs"
    possible = list_pairs(map(TABLE.name_values, TABLE.cover_pairs()))
    assert list_pairs(COMBINATIONS) == possible, remedy
    assert list_pairs(map(TABLE.sample, range(30))) <= possible
    values = {value for number in DEFAULT_NUMBERS for value in COMBINATIONS[number].items()}
    assert values == set(TABLE.values), "add rows with the missing values to DEFAULT_NUMBERS"


def test_pairs_are_covered_unless_a_third_choice_rules_them_out():
    table = Table(
        way=Choice("files", "store"),
        size=Choice(16, 32, way=("store",)),
        masks=Choice("binary", ("soft", {"way": ("files",)})),
        flip=Choice(False, True),
    )
    possible = [
        dict(way=way, size=size, masks=masks, flip=flip)
        for way, size, masks, flip in product(
            ("files", "store"), (None, 16, 32), ("binary", "soft"), (False, True)
        )
        if (size is None) == (way == "files") and (masks, way) != ("soft", "store")
    ]
    rows = shrink_cover(table, patience=50)
    assert all(row in possible for row in rows) and len(rows) < len(possible)
    assert list_pairs(rows) == list_pairs(possible)
