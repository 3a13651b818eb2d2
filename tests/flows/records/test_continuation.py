"""Without options of the engine, `flow` continues with the engine of the existing flow."""

import json
from pathlib import Path

import pytest

from vsodpipe.errors import UsageError
from vsodpipe.flows import job as flow_job

NOTE = "continuing with --engine dis --preset ultrafast --max-side 32"
OWN_ENGINE = """
import numpy as np

def flow(frame, following):
    return np.ones((*frame.shape[:2], 2), np.float32)
"""


@pytest.fixture
def begun(vsodpipe, data_root):
    options = ("--engine", "dis", "--preset", "ultrafast", "--max-side", "32")
    assert vsodpipe("flow", "TINY_train", "--video", "cube", *options)[0] == 0


@pytest.mark.parametrize("words", [(), ("--video", "ball"), ("--format", "flo"), ("--force",)])
def test_the_engine_of_the_existing_flow_is_kept(vsodpipe, begun, words):
    code, out, err = vsodpipe("flow", "TINY_train", "--json", *words)
    assert code == 0 and NOTE in err, err
    engine = json.loads(out)["record"]["engine"]
    assert (engine["engine"], engine["preset"], engine["max_side"]) == ("dis", "ultrafast", 32)


def test_the_default_stays_for_another_folder(vsodpipe, begun, monkeypatch):
    def stop(name, *_, **__):
        raise UsageError(f"the engine is {name or 'the default'}")

    monkeypatch.setattr(flow_job, "create_engine", stop)
    err = vsodpipe("flow", "TINY_train", "--out", "elsewhere")[2]
    assert "the engine is the default" in err and "continuing" not in err


def test_metadata_selects_no_code_and_another_engine_is_named(vsodpipe, data_root):
    Path("mine.py").write_text(OWN_ENGINE)
    assert vsodpipe("flow", "TINY_test", "--engine", "mine.py")[0] == 0
    code, _, err = vsodpipe("flow", "TINY_test")
    assert code == 2 and "Add --engine FILE.py" in err
    code, _, err = vsodpipe("flow", "TINY_test", "--engine", "dis")
    assert code == 2 and 'instead of "dis". Use --force' in err and "preset" not in err
