"""Reading tables of attributes, matching their rows, and the file of a dataset."""

import csv
import io
import random
from pathlib import Path

import pytest

from vsodpipe import attribute_names
from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets.attributes import cells, dataset_file, matching, table_file
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.errors import DataError
from vsodpipe.io import table_rows
from vsodpipe.stats.columns import COLUMNS
from vsodpipe.stream import arguments


@pytest.fixture(autouse=True)
def enter_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read(text, *places, encoding="utf-8", say=lambda _: None):
    Path("t.csv").write_bytes(text.encode(encoding))
    places = [VideoPlace(p) if isinstance(p, str) else p for p in places or ("cat", "dog")]
    videos = matching.VideoList({place.name: place for place in places})
    return matching.match_table(table_file.read_table("t.csv", places, say), videos).rows.table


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


def test_a_comma_beside_a_decimal_point_is_no_decimal_comma():
    assert read("video;x\ncat;1,500\ndog;2.5").columns == {"x": {"cat": "1,500", "dog": "2.5"}}


@pytest.mark.parametrize(
    ("text", "is_doubtful"),
    [
        ("video;x\ncat;1.200\ndog;950", True),
        ("video;x\ncat;1.200\ndog;9.5", False),
        ("video,x\ncat,1.200\ndog,950", False),
    ],
)
def test_a_point_that_may_part_thousands_gets_a_note(text, is_doubtful):
    notes = []
    assert read(text, say=notes.append).columns["x"]["cat"] == 1.2
    assert notes == (["note: t.csv: x takes 1.200 as 1.2, not as 1200"] if is_doubtful else [])


@pytest.mark.parametrize(
    ("text", "has_note"),
    [
        ("a b/cat.mp4 1\r\n#2.avi 2 \r\n", True),
        ("# labels\n#2;2\ncat;1\n", True),
        ("cat,1\n#2,2\n", True),
        ("cat.mp4\t1\n#2.avi\t2\n", True),
        ('"a b/cat.mp4" 1 \n"#2.avi"  2\n', True),
        ("video label\na b/cat.mp4 1\n#2.avi 2\n", False),
        ("id,label\ncat,1\n#2,2\n", False),
        ("#,video,label\n0,cat,1\n1,#2,2\n", False),
        ("# video,label\ncat,1\n#2,2\n", False),
        ('[\n{"id": "cat", "label": 1},\n{"label": 2, "id": "#2"}\n]', False),
    ],
)
def test_published_forms_of_labels(text, has_note):
    notes = []
    assert read(text, "cat", "#2", say=notes.append).columns == {"label": {"cat": 1, "#2": 2}}
    assert any("has no header" in note for note in notes) == has_note


def test_separators_within_names_and_labels_do_not_split_a_list():
    assert read("wink_;-).avi 1\n", "wink_;-)").columns == {"label": {"wink_;-)": 1}}
    labels = {"12": "Thumb Up", "7": "Falls, slowly"}
    assert read("12;Thumb Up\n7;Falls, slowly\n", "7", "12").columns == {"label": labels}


def test_a_column_of_files_comes_before_the_title_id():
    table = read("id,clip\n1,2.mp4\n2,1.mp4\n", "1", "2")
    assert table.columns == {"id": {"2": 1, "1": 2}}


@pytest.mark.parametrize(
    "text",
    [
        "video_id,clip\n7,cat.mp4\n8,dog.mp4\n",
        '{"video_id": 7, "clip": "cat.mp4"}\n{"video_id": 8, "clip": "dog.mp4"}',
    ],
)
def test_a_column_of_files_serves_only_if_the_title_names_no_video(text):
    notes = []
    assert read(text, say=notes.append).columns == {"video_id": {"cat": 7, "dog": 8}}
    assert read(text, "cat", "8", say=notes.append).columns == {"clip": {"8": "dog.mp4"}}
    assert notes == [
        "note: t.csv: taking 'clip' as video, since 'video_id' names none of the videos"
    ]


def test_skipped_lines_with_all_cells_are_counted():
    notes = []
    text = "fox,0\nvideo,label\n# by hand\n#cat,old\n#2,2\n#old/cat.mp4,5\ncat,1\n"
    assert read(text, "cat", "#2", say=notes.append).columns == {"label": {"cat": 1, "#2": 2}}
    assert notes == [
        "note: t.csv: skipped 1 row above the header: line 1",
        "note: t.csv: skipped 2 rows after a #, as comments: line 4, line 6",
    ]


def test_a_hash_before_another_cell_is_text_if_the_line_names_a_video():
    notes = []
    text = "tag,video,n\n#fun,cat,1\n# see,dog\n# tag,clip,number\n"
    assert read(text, say=notes.append).columns == {"tag": {"cat": "#fun"}, "n": {"cat": 1}}
    assert "as comments: line 4" in notes[0] and "in spite of a #: line 2." in notes[1]


@pytest.mark.parametrize(
    ("text", "videos", "remedy"),
    [
        ("YouTube ID,a\nfox,1\n", ["cat"], "into the column YouTube ID."),
        ("fox,1\n", ["cat"], "into column 1."),
        ("video,a\n1,1\n", ["0001"], "turned 0001 into 1. Format that column as text"),
    ],
)
def test_a_table_that_names_no_video_gets_a_remedy(text, videos, remedy):
    Path("t.csv").write_text(text)
    assert remedy in str(matching.make_no_match_error(table_file.read_table("t.csv", ()), videos))


@pytest.mark.parametrize("separator", table_rows.SEPARATORS)
def test_what_csv_writes_is_read_exactly(separator):
    """pandas writes with `csv` too, and adds an index without a title."""
    rng = random.Random(0)
    pieces = [*"'\"#,;\t\n é猫{[\\=", "''", '""', "a", "It's", "7", "b.mp4", "sep=;", "video"]
    videos = ["#1", "'Til", "a,b", "c;d", 'e"f', "007", "g h", "-i"]

    def draw_text():
        return "".join(rng.choices(pieces, k=rng.randint(0, 5))).strip()

    for _ in range(150):
        names = [f"c{n}" for n in range(rng.randint(1, 3))]
        titles = ["video", *(f"{name}:text" for name in names)]
        rng.shuffle(titles)
        index = [""] if rng.random() < 0.3 else []
        chosen = rng.sample(videos, rng.randint(1, 5))
        texts = {name: {video: draw_text() for video in chosen} for name in names}
        file = io.StringIO()
        writer = csv.DictWriter(
            file,
            [*index, *titles],
            restval=0,
            delimiter=separator,
            quoting=rng.choice([csv.QUOTE_MINIMAL, csv.QUOTE_ALL, csv.QUOTE_NONNUMERIC]),
            lineterminator=rng.choice(["\n", "\r\n"]),
        )
        writer.writeheader()
        for video in chosen:
            writer.writerow({"video": video} | {f"{n}:text": texts[n][video] for n in names})
        expected = {n: {v: text for v, text in texts[n].items() if text} for n in names}
        assert read(file.getvalue(), *videos).columns == expected, file.getvalue()


@pytest.mark.parametrize(
    ("rows", "says"),
    [
        ('cat\t"Steps:\n\tOne."\ndog\tTwo.', {"cat": "Steps:\n\tOne.", "dog": "Two."}),
        ('cat\t"One 5" pie.\ndog\tTwo."', {"cat": '"One 5" pie.', "dog": 'Two."'}),
        ('cat\t"One.\nTwo."\ndog\t"a\tb"', {"cat": "One.\nTwo.", "dog": "a\tb"}),
    ],
)
def test_quotes_between_tabs_enclose_a_cell_or_are_text(rows, says):
    assert read(f"video\tsays\n{rows}").columns == {"says": says}


def test_an_open_quote_in_a_long_table_is_text():
    text = 'video,says\ncat,"Miau\n' + f"fox,{'x' * 1000}\n" * 140 + 'dog,"Wow"\n'
    assert read(text).columns == {"says": {"cat": '"Miau', "dog": "Wow"}}


def test_the_file_of_a_dataset_holds_the_longest_cells():
    text = "=" + '"' * (cells.MAX_TEXT_CHARACTERS - 1)
    table = AttributeTable({"a": "text", "b": "text"}, {"a": {"cat": text}, "b": {"cat": text}})
    dataset_file.write_folder(Path(), table, ["cat"])
    assert dataset_file.read_folder(Path(), ["cat"]) == table


def test_columns_may_be_aligned_with_blanks():
    table = read('video , a       , b\n"cat" , "x, ""y""" , "Miau" it says\n')
    assert table.columns == {"a": {"cat": 'x, "y"'}, "b": {"cat": '"Miau" it says'}}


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
        ("clip,class\ncat,1\ndog,2\n", r"2 columns \('clip', 'class'\).*title video or"),
        ("cat.mp4,1,5\ndog.mp4,2,6\n", "has 3 columns.*Give each column a title"),
        ("cat.mp4 300 1\ndog.mp4 200 2\n", "has 3 columns"),
        ("cat.mp4 1\ndog.mp4 2 3\n", "line 2: has more cells than the first row"),
        ("a/cat.mp4\nb c/dog.mp4\n", "no column besides that of the video"),
        ("", "expected a header such as video,label. Give"),
        ("video,size,a,motion\ncat,1,2,3\n", "them, as to video_size, video_motion"),
        ("video,size\ncat,1\n", "Rename it, as to video_size"),
        ("video,motion\ncat,1\n", "motion is a word of --where"),
        ("video,a,has_a\ncat,1,2\n", "has_a is taken by the column a"),
        ("video,a,A\ncat,1,2\n", "A is taken by the column a"),
        ("video,a,b\ncat,1,5\ndog,3,5\ncat.mp4,2,5\n", "line 4: differs from line 2"),
        ("video,a\ncat,a big, fat cat\n", "line 2: has more cells"),
        (f"video,a\ncat,{'x' * 100_001}\n", "the limit is 100000"),
        ('{"video": "cat", "a": 1}\n{"video": "dog", "a": "1"}', "line 2: a has another type"),
        ('[{"video": "cat", "a": 1}, 2]', "entry 2: expected a JSON object"),
        ('[{"id": "cat", "a": 1}, {"id": "cat", "a": 2}]', "entry 2: differs from entry 1"),
        ('[{"video": "cat", "a": 1},\n{"video"', "no valid JSON array.*line 2"),
        ('video,a\ncat,"' + "xxxxxxxxx\n" * 14_000 + '"', "the limit is 100000"),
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
    videos = ["-abc", "007", "#1", "a.b", "x y", " x y "]
    for _ in range(200):
        table = AttributeTable({f"c{n}": rng.choice(list(pools)) for n in range(3)})
        for name, kind in table.kinds.items():
            chosen = rng.sample(videos, rng.randint(1, 3))
            table.columns[name] = {video: rng.choice(pools[kind]) for video in chosen}
        dataset_file.write_folder(Path(), table, videos)
        assert dataset_file.read_folder(Path(), videos) == table
        assert ',"=' not in Path("attributes.csv").read_text("utf-8")
