"""The page's filter keeps the frames that satisfy all of its terms."""

import base64

import numpy as np
import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")


from starlette.testclient import TestClient

from vsodpipe import commands
from vsodpipe.service.data import state
from vsodpipe.service.server.app import assemble_app
from vsodpipe.service.server.settings import Settings


def test_each_term_removes_its_own_frames(data_root, tmp_path):
    (data_root / "TINY_train/cube").rename(data_root / "TINY_train/ball-2")
    commands.stats("TINY_train", data=data_root, quiet=True)
    settings = Settings(data_root, tmp_path / "runs", tmp_path / "manifests")
    client = TestClient(assemble_app(settings, state.create_router(settings)))
    query = {"where": "video == 'ball' and frame > 0"}
    selection = client.get("/api/data/TINY_train/selection", params=query).json()
    assert (selection["videos"], selection["frames"], selection["kept"]) == (1, 4, [4, 0])
    assert [term["removed"] for term in selection["terms"]] == [4, 1]
    bits = np.unpackbits(np.frombuffer(base64.b64decode(selection["bits"]), np.uint8))
    assert np.flatnonzero(bits).tolist() == [1, 2, 3, 4]

    (data_root / "TINY_train/ball").rename(data_root / "TINY_train/cube")
    (data_root / "TINY_train/ball-2").rename(data_root / "TINY_train/ball")
    query = {"where": "video == 'cube'"}
    assert client.get("/api/data/TINY_train/selection", params=query).json()["kept"] == [0, 5]
