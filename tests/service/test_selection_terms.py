"""The page's filter keeps the frames that satisfy all of its terms."""

import base64
import json
from urllib.parse import urlencode

import numpy as np
import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

from starlette.requests import Request

from vsodpipe import commands
from vsodpipe.service.data import state
from vsodpipe.service.server.settings import Settings


def test_each_term_removes_its_own_frames(data_root, tmp_path):
    (data_root / "TINY_train/cube").rename(data_root / "TINY_train/ball-2")
    commands.stats("TINY_train", data=data_root, quiet=True)
    routes = state.create_routes(Settings(data_root, tmp_path / "runs", tmp_path / "manifests"))
    (route,) = (route for route in routes if route.path.endswith("/selection"))
    scope = {"type": "http", "path_params": {"dataset": "TINY_train"}}
    query = urlencode({"where": "video == 'ball' and frame > 0"})
    selection = json.loads(route.endpoint(Request({**scope, "query_string": query})).body)
    assert (selection["videos"], selection["frames"], selection["kept"]) == (1, 4, [4, 0])
    assert [term["removed"] for term in selection["terms"]] == [4, 1]
    bits = np.unpackbits(np.frombuffer(base64.b64decode(selection["bits"]), np.uint8))
    assert np.flatnonzero(bits).tolist() == [1, 2, 3, 4]
