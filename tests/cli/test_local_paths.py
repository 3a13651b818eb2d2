"""Every declared parameter takes URLs, takes no path at all, or refuses a URL with a remedy."""

from pathlib import Path

import pytest

import vsodpipe as vp
from vsodpipe.__main__ import app  # noqa: F401  (registers serve)
from vsodpipe.cli import parameters
from vsodpipe.errors import UsageError
from vsodpipe.store.reader import Store

URL = "memory://bucket/place"
TAKE_URLS = {
    *("--manifest", "manifest names", "export names", "stats names", "run name"),
    *("pack name", "pack more", "pack --out", "pack --masks", "pack --remove"),
    *("store url", "unpack url", "update path", "--cluster"),
    *("import --attributes", "pack --attributes"),
}
ARE_NO_PATHS = {
    *(
        "--class",
        "--void",
        "--segments",
        "--colour",
        "--dataset",
        "--device",
        "--host",
        "--map",
        "--metric",
        "--name",
        "--set",
    ),
    *("--size", "--sort", "--split", "--stage", "--task", "--video", "--weight", "--where"),
    *("--with", "--write", "datasets name", "download names", "import name", "synthetic name"),
    *("import --remove", "--hold-out", "--by", "--confirm"),
}
LOOKED_UP = {"flow names": ("--engine", "dis"), "predict names": ("--checkpoint", "motion")}
"""Names of datasets or files, whose lookup refuses a URL; with the options to get there."""


def test_all_parameters_for_local_paths_refuse_urls(vsodpipe, tmp_path):
    refused = []
    for command in parameters.load_program().commands:
        arguments = []
        for name, parameter in parameters.list_parameters(command).items():
            title = f"{command} {parameter.flag or name}"
            words = [parameter.flag] if parameter.flag else [*arguments]
            arguments += [] if parameter.flag else ["x"]
            if not parameter.is_text or {title, parameter.flag} & (TAKE_URLS | ARE_NO_PATHS):
                continue
            code, _, err = vsodpipe(command, *words, URL, *LOOKED_UP.get(title, ()))
            assert code == 2 and f"{URL}: expected a local" in err, (title, err)
            assert any(remedy in err for remedy in ("Download it", "Write to", "Name a")), title
            refused.append(title)
    assert {"train --run", "serve --watch", "recipe model", "flow --weights"} < {*refused}
    assert not list(tmp_path.iterdir())


def test_other_ways_to_give_a_url(vsodpipe, monkeypatch):
    code, _, err = vsodpipe("predict", "a.mp4", "--checkpoint", f"mine={URL}")
    assert code == 2 and "Download it first" in err
    for call in (
        lambda: vp.commands.train("dbsnet", manifest="m.json", run=Path(URL)),
        lambda: vp.fit("network.py", "m.json", run=URL),
        lambda: Store("memory://clips.zarr", cache=Path(URL)),
        lambda: vp.Predictor(URL),
        lambda: vp.create_model("dbsnet", URL),
    ):
        with pytest.raises(UsageError, match="expected a local path, not a URL"):
            call()
    monkeypatch.setenv("VSODPIPE_DATA", URL)
    code, _, err = vsodpipe("datasets")
    assert code == 2 and f"VSODPIPE_DATA {URL}: expected a local path" in err


def test_a_folder_that_is_named_like_a_url_stays_usable(vsodpipe):
    Path("memory:/data").mkdir(parents=True)
    assert vsodpipe("datasets", "--data", "memory:/data")[0] == 0
