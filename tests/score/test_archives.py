"""`eval` reads archives of masks, and lists of attributes, in the forms that people have."""

import json
import shutil

import pytest

from helpers import write_video
from vsodpipe.score import attributes


@pytest.fixture
def masks(vsodpipe, tmp_path):
    write_video(tmp_path / "datasets/TOY_test/ball", 1, 3, (32, 32))
    assert vsodpipe("manifest")[0] == 0
    write_video(tmp_path / "other", 2, 3, (32, 32))
    return tmp_path / "other/GT"


@pytest.mark.parametrize(
    ("inside", "form"),
    [("", "zip"), ("results/480p", "zip"), ("Net/TOY", "zip"), ("TOY_test", "gztar")],
)
def test_an_archive_is_a_method(vsodpipe, tmp_path, masks, inside, form):
    shutil.copytree(masks, tmp_path / "packed" / inside / "ball")
    (tmp_path / "packed/__MACOSX").mkdir()
    (tmp_path / "packed/__MACOSX/._ball").touch()
    file = shutil.make_archive(str(tmp_path / "MATNet"), form, tmp_path / "packed")
    for _ in range(2):
        code, out, err = vsodpipe("eval", file, "--manifest", "manifests/toy.json", "--json")
        assert code == 0, err
        assert json.loads(out)["methods"]["MATNet"]["datasets"]["TOY_test"]["total"]["mae"] > 0


@pytest.mark.parametrize(("name", "remedy"), [("a.zip", "incomplete"), ("a.rar", "Unpack it")])
def test_other_files_are_refused(vsodpipe, tmp_path, masks, name, remedy):
    (tmp_path / name).write_bytes(b"PK\x03\x04 cut off")
    code, _, err = vsodpipe("eval", name, "--manifest", "manifests/toy.json")
    assert code == 2 and remedy in err


@pytest.mark.parametrize(
    ("written", "expected"),
    [("OCC", ("OCC",)), ("OCC, FM", ("OCC", "FM")), ("[OCC, NO]", ("OCC", "NO")), ("", ())],
)
def test_one_word_is_one_attribute(tmp_path, written, expected):
    (tmp_path / "db_info.yml").write_text(f"sequences:\n- name: 007\n  attributes: {written}\n")
    assert attributes.read_attributes(tmp_path) == {"007": expected}
