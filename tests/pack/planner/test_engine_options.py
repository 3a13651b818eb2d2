"""The options of an engine decide whether the flow files of a dataset serve its store."""

import vsodpipe as vp
from helpers import write_video


def test_an_option_of_an_engine_is_not_ignored_for_a_dataset_with_flow(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_video(tmp_path / "datasets/lab/cat", 1, 2)
    vp.commands.flow("lab", engine="dis")
    vp.commands.pack("lab", preset="fast", size=16)
    assert vp.Store("datasets/lab.zarr").metadata["flow"]["engine"]["preset"] == "fast"
