"""`pack` and `import` stop before they write a result that is known to be wrong."""

from pathlib import Path

import numpy as np
import pytest

from helpers.moving_discs import save_image
from helpers.videos import render_shot, write_file
from vsodpipe.datasets.masks import mask_survey, objects
from vsodpipe.errors import DataError


@pytest.fixture(autouse=True)
def work_in_temporary_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("command", ["pack --size 16 --out s.zarr", "import --own mine"])
def test_splits_are_joined_only_if_each_is_named(vsodpipe, command):
    write_file("data/train/a.mp4", render_shot(0, 2))
    write_file("data/test/b.mp4", render_shot(1, 2))
    code, _, err = vsodpipe(*command.split(), "data")
    assert code == 2 and "data/test and data/train are splits" in err
    assert not (Path("s.zarr/zarr.json").exists() or Path("datasets/mine").exists())
    assert vsodpipe(*command.split(), "data/train", "data/test")[0] == 0


def test_videos_may_be_called_like_splits(vsodpipe):
    for seed, name in enumerate(("train", "test")):
        for number, frame in enumerate(render_shot(seed, 2)):
            save_image(Path(f"data/{name}/RGB/{number}.png"), frame)
    assert vsodpipe("import", "--own", "mine", "data")[0] == 0


def test_inherited_flow_settings_are_not_dropped(vsodpipe, data_root):
    assert vsodpipe("flow", "TINY_train", "--engine", "dis", "--colour", "radius:9")[0] == 0
    command = ("pack", "TINY_train", "--size", "16", "--stride", "2")
    code, _, err = vsodpipe(*command)
    assert code == 2 and "its flow files have --colour radius:9" in err
    assert vsodpipe(*command, "--engine", "dis")[0] == 0


def test_a_faulty_file_of_attributes_stops(vsodpipe, data_root):
    file = data_root / "TINY_train/attributes.csv"
    file.write_text("video,label\nball,a\nball,b\n")
    code, _, err = vsodpipe("pack", "TINY_train", "--size", "16")
    assert code == 2 and "rename it" in err
    file.rename(file.with_name("notes.csv"))
    assert vsodpipe("pack", "TINY_train", "--size", "16")[0] == 0


def test_two_objects_never_share_an_id():
    colour = 0x400000 + 7
    mask = np.zeros((16, 16, 3), np.uint8)
    mask[:4, :4] = [*colour.to_bytes(3)]
    mask[8:12, 8:12] = [*(colour + objects.MAX_ID - objects.FIRST_COLOUR_ID).to_bytes(3)]
    save_image(file := Path("0.png"), mask[..., ::-1])
    with pytest.raises(DataError, match="two colours get the same object ID"):
        objects.read_objects(file, mask_survey.survey_masks([file]).encoding)
