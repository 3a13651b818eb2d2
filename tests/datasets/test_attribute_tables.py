"""Reading tables of attributes, matching their rows, and the file of a dataset."""

import random
from pathlib import Path

import pytest

from vsodpipe import attribute_names
from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets.attributes import cells, dataset_file, matching, table_file
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.errors import DataError
from vsodpipe.stats.columns import COLUMNS
from vsodpipe.stream import arguments


@pytest.fixture(autouse=True)
def enter_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read(text, *places, encoding="utf-8", say=lambda _: None):
    Path("t.csv").write_bytes(text.encode(encoding))
    places = [VideoPlace(p) if isinstance(p, str) else p for p in places or ("cat", "dog")]
    videos = matching.VideoList({place.name: place for place in places})
    return matching.match_table(table_file.read_table("t.csv", say), videos).rows.table


@pytest.mark.parametrize(
    ("texts", "kind", "values"),
    [
        (["3", "-1", ""], "integer", [3, -1, None]),
        (["3", "NA"], "integer", [3, None]),
        (["3", "0.5", "1e-3"], "float", [3.0, 0.5, 0.001]),
        (["TRUE", "false"], "bool", [True, False]),
        (["007", "12"], "text", ["007", "12"]),
        (["+49", "12"], "text", ["+49", "12"]),
        (["NA", "DE"], "text", ["NA", "DE"]),
        (["NA", "null"], "text", ["NA", "null"]),
        (["0,5", "1"], "text", ["0,5", "1"]),
        (["9007199254740993", "1"], "integer", [9007199254740993, 1]),
        (["9007199254740993", "0.5"], "text", ["9007199254740993", "0.5"]),
        (["9223372036854775808"], "text", ["9223372036854775808"]),
        (["12e345", "1e5"], "text", ["12e345", "1e5"]),
    ],
)
def test_a_column_has_one_type(texts, kind, values):
    column = cells.parse_cells(texts)
    assert (column.kind, column.values) == (kind, values)
    assert list(map(type, column.values)) == list(map(type, values))


@pytest.mark.parametrize(
    "text",
    [
        'video,label,caption\ncat,0.5,"a ""fat"", cat"\ndog,,#1 dog\n',
        'Labels of 2026\n\nvideo;label;caption\ncat.mp4;0,5;"a ""fat"", cat"\n;;\ndog;;#1 dog\n',
        'file_name\tlabel\tcaption\r\ncat.mp4\t0.5\ta "fat", cat\r\ndog.mp4\tNaN\t#1 dog\r\n',
        ',caption,clip,label\n0,"a ""fat"", cat",cat.avi,.5\n1,#1 dog,dog.avi\n',
        '# by hand\ncaption,video,label\n"a ""fat"", cat",cat,0.5\n# a remark\n#1 dog,dog,\n',
        '{"video": "cat", "label": 0.5, "caption": "a \\"fat\\", cat"}\n'
        '{"caption": "#1 dog", "video": "dog.mp4", "label": null}\n',
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_each_form_of_a_table_gives_the_same(text, encoding):
    captions = {"cat": 'a "fat", cat', "dog": "#1 dog"}
    assert read(text, encoding=encoding).columns == {"label": {"cat": 0.5}, "caption": captions}


def test_only_semicolons_make_a_comma_a_decimal_point():
    assert read("video;x\ncat;1,231").columns == {"x": {"cat": 1.231}}
    assert read("video\tx\ncat\t1,231").columns == {"x": {"cat": "1,231"}}


def test_text_keeps_its_quotes_and_line_breaks():
    assert read('video\tsays\ncat\t"Miau" it says\n').columns["says"]["cat"] == '"Miau" it says'
    assert read("says,video\n'Tis the cat's,cat\n").columns["says"]["cat"] == "'Tis the cat's"
    assert read('video,says\ncat,"one\n\n# two"\n').columns["says"]["cat"] == "one\n\n# two"
    assert read("video,id:text\ncat,12\n").columns == {"id": {"cat": "12"}}
    assert read('{"video": "cat", "id": "12", "tags": ["é"]}').columns == {
        "id": {"cat": "12"},
        "tags": {"cat": '["é"]'},
    }


def test_assumptions_are_said():
    notes = []
    assert list(read("video;Patient ID;x\ncat;1,5;NA\ndog;2;3\n", say=notes.append).kinds) == [
        "Patient_ID",
        "x",
    ]
    assert "'Patient ID' as Patient_ID" in notes[0]
    assert "takes 1,5 as 1.5" in notes[1] and "x takes NA as empty" in notes[1]
    read("video,x,id\ncat,#DIV/0!,007\ndog,3,12\n", say=notes.append)
    assert notes[2].endswith("t.csv: x is text because of '#DIV/0!'")
    read("video,id\ncat,1.1\ndog,1.10\n", say=notes.append)
    assert notes[3].endswith("id takes 1.1 and 1.10 as one number")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("id,label\ncat,1\n", "title video or file_name"),
        ("cat.mp4,1\ndog.mp4,2\n", "title video or file_name"),
        ("video,size\ncat,1\n", "Rename it, as to video_size"),
        ("video,motion\ncat,1\n", "motion is a word of --where"),
        ("video,a,has_a\ncat,1,2\n", "has_a is taken by the column a"),
        ("video,a,A\ncat,1,2\n", "A is taken by the column a"),
        ("video,a,b\ncat,1,5\ndog,3,5\ncat.mp4,2,5\n", "line 4: differs from line 2"),
        ("video,a\ncat,a big, fat cat\n", "line 2: has more cells"),
        (f"video,a\ncat,{'x' * 100_001}\n", "the limit is 100000"),
        ('{"video": "cat", "a": 1}\n{"video": "dog", "a": "1"}', "line 2: a has another type"),
        ('[{"video": "cat", "a": 1}]', "line 1: expected one JSON object"),
        ('{"video": "cat", "a": 1}\n[]', "line 2: expected one JSON object"),
    ],
    ids=lambda value: value[:30],
)
def test_a_bad_table_is_refused(text, words):
    with pytest.raises(DataError, match=words):
        read(text)


def test_no_attribute_hides_a_key_or_a_column():
    keys = (*arguments.TENSOR_KEYS, *arguments.DESCRIBING_KEYS, *arguments.FRAME_KEYS, *COLUMNS)
    assert all(
        attribute_names.find_conflict(key, ()) for key in (*keys, "has_ignore", "time", "p10")
    )
    assert not any(
        attribute_names.find_conflict(key, ()) for key in ("label", "has_audio", "class", "key")
    )


def test_the_file_of_a_dataset_gives_back_what_was_written():
    rng = random.Random(0)
    pools = {
        "text": [
            "=1+1",
            "'=x",
            "-3",
            "12",
            "true",
            "NA",
            'a,"b"',
            "x\ny",
            "#",
            "猫;\t'",
            "'",
            "1.0",
        ],
        "float": [1.0, -0.5, 1e-300, 1e22, 1e16, 123456789.125],
        "integer": [0, -7, 2**63 - 1],
        "bool": [True, False],
    }
    videos = ["-abc", "007", "#1", "a.b", "x y"]
    for _ in range(200):
        table = AttributeTable({f"c{n}": rng.choice(list(pools)) for n in range(3)})
        for name, kind in table.kinds.items():
            chosen = rng.sample(videos, rng.randint(1, 3))
            table.columns[name] = {video: rng.choice(pools[kind]) for video in chosen}
        dataset_file.write_folder(Path(), table, videos)
        assert dataset_file.read_folder(Path(), videos) == table
        assert ',"=' not in Path("attributes.csv").read_text("utf-8")
