"""`vsodpipe flow NAME_test` takes the settings of the flow of NAME_train."""

from pathlib import Path

import pytest
from sequences.shell import refuse, succeed

from helpers import write_video
from vsodpipe.flows.records.record import read_metadata


@pytest.fixture(autouse=True)
def splits(vsodpipe):
    for seed, name in enumerate(("toy_train", "toy_test")):
        write_video(Path("datasets", name, "cat"), seed, 4)


def read_settings(dataset):
    return read_metadata(Path("datasets", dataset, "cat/FLOW")) | {"source": None}


def test_the_test_split_gets_the_flow_of_the_training_split(vsodpipe):
    succeed("flow toy_train --engine dis --preset fast --gap 2 --colour radius:5 --cuts none")
    said = vsodpipe("flow", "toy_test")[2]
    options = "--engine dis --preset fast --gap 2 --colour radius:5 --cuts none"
    assert f"using {options}, as in the flow of toy_train" in said
    assert read_settings("toy_test") == read_settings("toy_train")


def test_a_named_engine_and_existing_flow_come_first(vsodpipe):
    succeed("flow toy_train --engine dis --gap 2")
    succeed("flow toy_test --engine dis --preset fast")
    assert "toy_train" not in vsodpipe("flow", "toy_test")[2]
    assert read_settings("toy_test")["gap"] == 1


def test_the_training_split_starts_no_code():
    Path("own.py").write_text("def flow(frame, following):\n    return frame[..., :2] / 255\n")
    succeed("flow toy_train --engine own.py")
    assert "flow of toy_train is from your own engine" in refuse("flow toy_test").error
