"""`manifest` and `eval` select, split and group videos by their attributes."""

import json
import re
from pathlib import Path

import cv2
import numpy as np
import pytest
from sequences.shell import refuse, succeed

import vsodpipe as vp
from helpers.videos import render_shot
from vsodpipe.errors import DataError
from vsodpipe.store.reader import Store

NAMES = [f"{first}{second}" for first in "abcd" for second in "wxyz"]


def describe(number):
    return {
        "patient": f"00{number % 8}",
        "fold": number % 4,
        "class": ("cat", "fox")[number % 2] if number else None,
        "is_wild": number > 12,
        "day": 20240100 + number,
    }


def write_store(url="lab.zarr", numbers=range(16), describe=describe):
    mask = np.zeros((48, 64), bool)
    mask[:, :32] = True
    videos = {
        NAMES[n]: {"img": render_shot(n, 3), "gt": [mask] * 3, "attributes": describe(n)}
        for n in numbers
    }
    vp.write_store(url, videos, size="native", quiet=True)


@pytest.fixture(autouse=True)
def enter_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    write_store()


def list_numbers(name="part"):
    splits = json.loads(Path(f"manifests/{name}.json").read_text())["datasets"]
    return [sorted(NAMES.index(video["name"]) for video in split["videos"]) for split in splits]


@pytest.mark.parametrize(
    ("expression", "numbers"),
    [
        ("class == 'cat' and fold == 2", [2, 6, 10, 14]),
        ("class != 'fox' and patient == '000'", [8]),
        ("day == 20240104", [4]),
        ("not has_class or is_wild", [0, 13, 14, 15]),
        ("is_wild == true and 1 < fold <= p100", [14, 15]),
        ("video == 'ax' or frame > fold and patient == '000'", [0, 1, 8]),
    ],
)
def test_where_reads_no_pixel_for_attributes(expression, numbers, monkeypatch):
    monkeypatch.setattr("vsodpipe.stats.selection.compute_table", None)
    succeed(f'manifest lab.zarr --name part --where "{expression}"')
    assert list_numbers() == [numbers]


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--where \"class == 'cta'\"", "Did you mean cat"),
        ("--where 'patient == 7'", "Put names in quotes"),
        ("--where \"fold == '2'\"", "which is integer"),
        ("--where 'fodl == 2'", "Did you mean fold"),
        ("--hold-out 'motion > 1'", "splits whole videos"),
        ("--hold-out 'fold == 9'", "holds for none"),
        ("--hold-out 20%", "expected a fraction"),
        ("--hold-out 'fold == 1' --seed 1", "--seed is only for"),
        ("--hold-out is_wild --by patient", "have the patient 005, like lab_train/bx"),
        ("--hold-out \"class == 'cat'\"", "class is missing for 1 video"),
        ("--hold-out 0.3 --by class", "--where has_class"),
        ("--hold-out 0.3 --by patent", "Did you mean patient"),
        ("--by patient", "Add --hold-out"),
    ],
)
def test_a_mistake_is_refused(options, words):
    assert words in refuse(f"manifest lab.zarr --name part {options}").error


def test_an_expression_holds_out_exactly_its_videos():
    said = succeed("manifest lab.zarr --name part --where 'fold > 0' --hold-out 'fold == 2'").text
    assert list_numbers() == [[1, 3, 5, 7, 9, 11, 13, 15], [2, 6, 10, 14]]
    assert "the training videos have fold = 1 (4), 3 (4)" in said


@pytest.mark.parametrize("seed", range(3))
def test_a_patient_stays_on_one_side(seed):
    command = f"--hold-out 0.4 --by patient --seed {seed}"
    succeed(f"manifest lab.zarr --name part --hold-out 0.4 --seed {seed}")  # its sides do not stay
    succeed(f"manifest lab.zarr --name part {command}")
    train, val = ({n % 8 for n in numbers} for numbers in list_numbers())
    assert train and val and train.isdisjoint(val)

    # The value decides, and not the names of the videos or their datasets.
    write_store("early.zarr", range(8)), write_store("late.zarr", range(8, 16))
    succeed(f"manifest late.zarr early.zarr --name both {command}")
    assert [{n % 8 for n in numbers} for numbers in list_numbers("both")] == [train, val] * 2


def test_only_a_manifest_that_used_a_corrected_attribute_is_outdated(caplog):
    succeed("manifest lab.zarr --name part --hold-out 0.4 --by patient")
    succeed("manifest manifests/part.json --name second --split train")
    succeed("manifest lab.zarr --name folds --hold-out 'fold == 2'")
    succeed("manifest --check part --quick")
    (in_train, *_), (in_val, *_) = list_numbers()
    write_store(numbers=[in_train], describe=lambda n: describe(n) | {"patient": f"00{in_val % 8}"})

    def list_warnings(name):
        caplog.clear()
        vp.VideoDataset(f"manifests/{name}.json", "train", keys=("img",))
        return caplog.messages

    assert list_warnings("folds") == []
    for name in ("part", "second"):
        with pytest.raises(DataError, match="was selected by patient, which has new values"):
            list_warnings(name)
    assert f"has the patient 00{in_val % 8}" in refuse("manifest --check part --quick").text
    succeed("manifest lab.zarr --name part --hold-out 0.4 --by patient")
    assert list_warnings("part") == []
    write_store(numbers=[1], describe=lambda n: describe(n) | {"fold": 2})
    with pytest.raises(DataError, match="was selected by fold"):
        list_warnings("folds")


def test_eval_gives_the_metrics_of_each_value():
    for number, name in enumerate(Store("lab.zarr").videos):
        Path("maps/lab", name).mkdir(parents=True)
        saliency = np.zeros((48, 64), np.uint8)
        saliency[:, : 32 - number] = 255
        for frame in range(3):
            cv2.imwrite(f"maps/lab/{name}/{frame:05d}.png", saliency)
    command = "eval maps/lab --manifest lab.zarr --attributes"
    (method,) = succeed(f"{command} class").value["methods"].values()
    rows = method["datasets"]["lab"]["attributes"]
    found = {name: (row["videos"], round(64 * row["mae"], 3)) for name, row in rows.items()}
    assert found == {"class=cat": (7, 8), "class=fox": (8, 8), "no class": (1, 0)}
    (method,) = succeed(f"{command} fold").value["methods"].values()
    rows = method["datasets"]["lab"]["attributes"]
    assert {name: round(64 * row["mae"], 3) for name, row in rows.items()} == {
        f"fold={fold}": 6 + fold for fold in range(4)
    }
    assert "Did you mean fold" in refuse(f"{command} fodl").error


def test_a_join_keeps_the_subjects_of_its_split():
    write_store("early_train.zarr", range(8))
    succeed("manifest early_train.zarr --name part --hold-out 0.4 --by patient")
    write_store("late_train.zarr", range(8, 16))
    error = refuse("manifest manifests/part.json late_train.zarr --name mix").error
    assert f"have the patient 00{list_numbers()[1][0]}" in error
    assert not Path("manifests/mix.json").exists()


def test_repeating_a_split_keeps_its_subjects_until_they_are_taken_back():
    command = "manifest lab.zarr --name part --hold-out 0.4"
    succeed(command)
    by_video = list_numbers()
    succeed(f"{command} --by patient")
    by_patient = list_numbers()
    assert "keeps --by patient" in succeed(command).text
    assert list_numbers() == by_patient != by_video
    assert "have the patient" in refuse("manifest lab.zarr --name part --hold-out is_wild").error
    for option in ("--by none", ""):
        assert "--by" not in succeed(f"{command} {option}").text
        assert list_numbers() == by_video


def test_videos_without_a_value_train_only_if_the_expression_says_so():
    command = "manifest lab.zarr --name part"
    error = refuse(f"{command} --hold-out \"class == 'cat'\"").error
    succeed(f"{command} {error.partition('train on them with ')[2]}")
    assert list_numbers()[0] == [0, *range(1, 16, 2)]
    succeed(f"{command} --hold-out \"class == 'cat'\" {re.search('--where [^,]+', error)[0]}")
    assert list_numbers()[0] == [*range(1, 16, 2)]


def test_the_test_videos_of_a_table_do_not_become_training_data():
    write_store("s.zarr", range(4), lambda n: {"part": ("train", "val", "Test", "train")[n]})
    command = "manifest s.zarr --name part --hold-out \"part == 'val'\""
    error = refuse(command).error
    succeed(f"{command} {error[error.index('--where') :]}")
    assert list_numbers() == [[0, 3], [1]]


@pytest.mark.parametrize(
    ("first", "second", "is_alike"),
    [
        ("P01", "p01", True),
        ("007", "7", True),
        ("P01", "P1", True),
        ("r\xe9f", "re\u0301f", True),
        ("P101", "P11", False),
    ],
)
def test_two_spellings_of_a_subject_are_one_subject(first, second, is_alike):
    write_store("s.zarr", range(4), lambda n: {"patient": (first, second, "x", "y")[n]})
    command = "manifest s.zarr --name part --by patient --hold-out"
    (refuse if is_alike else succeed)(f"{command} \"video == 'aw'\"")
    is_parted = False
    for seed in range(4):
        succeed(f"{command} 0.5 --seed {seed}")
        is_parted |= any((0 in side) != (1 in side) for side in list_numbers())
    assert is_parted != is_alike


def test_subjects_that_differ_in_their_decimals_may_be_parted():
    write_store("s.zarr", range(4), lambda n: {"patient": (1.1, 1.2, 2.0, 2.0)[n]})
    succeed("manifest s.zarr --name part --by patient --hold-out \"video == 'aw'\"")
    assert list_numbers() == [[1, 2, 3], [0]]


def test_a_subject_keeps_its_side_if_its_column_becomes_float():
    sides = []
    for kind in (int, float):
        write_store(f"{kind.__name__}.zarr", describe=lambda n, kind=kind: {"patient": kind(n)})
        succeed(f"manifest {kind.__name__}.zarr --name x{len(sides)} --hold-out 0.4 --by patient")
        sides.append(list_numbers(f"x{len(sides)}"))
    assert sides[0] == sides[1]
