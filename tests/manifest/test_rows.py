"""Rows of paths as people, spreadsheets and other computers write them."""

import unicodedata
from pathlib import Path
from unittest.mock import Mock

import pytest

from helpers.systems import IS_WINDOWS, set_home
from vsodpipe.datasets.lists.rows import read_rows
from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes

KINDS = ("RGB", "GT", "FLOW")
PLAIN = [[f"data/cat/{kind}/{i}.png" for kind in KINDS] for i in range(2)]


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for path in (path for row in PLAIN for path in row):
        write_bytes(tmp_path / path, b"")
    set_home(monkeypatch, tmp_path)
    monkeypatch.setenv("DATA", str(tmp_path / "data"))
    monkeypatch.delenv("NONE", raising=False)
    return tmp_path


def read(folder: Path, text: str, encoding: str = "utf-8") -> tuple[list[list[str]], list[str]]:
    """Return the files that a list names, relative to `folder`, and what was said."""
    file, said = folder / "list.txt", []
    file.write_text(text, encoding=encoding)
    found = read_rows(file, [folder], Mock(say=said.append, warn=said.append))
    return [[path.removeprefix(f"{folder.as_posix()}/") for path in row[:3]] for row in found], said


def lines(separator: str = " ", start: str = "", old: str = "", new: str = "") -> str:
    cells = [[start + path.replace(old, new) if old else start + path for path in r] for r in PLAIN]
    return "".join(separator.join(row) + "\n" for row in cells)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (lines(), ""),
        (lines(","), ""),
        (lines(", "), ""),
        (lines(";"), ""),
        (lines("\t"), ""),
        ("sep=;\n" + lines(";") + ";;\n", ""),
        (lines('" "').replace("data", '"data', 1).replace("\ndata", '"\n"data')[:-1] + '"', ""),
        ("img gt flow\n" + lines(), "row 1 names the columns: img, gt, flow"),
        ("image_path,mask_path,flow_path\n" + lines(","), "names the columns: img, gt, flow"),
        (lines(old="/", new="\\"), "" if IS_WINDOWS else r"'data\\cat\\RGB\\0.png' is read as "),
        (lines(start="C:\\Users\\me\\", old="/", new="\\"), "is read as "),
        (lines(start="/"), "'/data/cat/RGB/0.png' is read as "),
        (lines(start="/home/other/"), "is read as "),
        (lines(start="~/"), "'~/data/cat/RGB/0.png' is read as "),
        (lines(old="data", new="$DATA"), "is read as "),
        (lines(old="data/cat", new="Data/CAT"), "'Data/CAT/RGB/0.png' is read as "),
        (lines(old=".png", new=".PNG"), "is read as "),
    ],
)
def test_the_same_files(here: Path, text: str, said: str) -> None:
    found, words = read(here, text)
    assert found == PLAIN
    assert [said in line for line in words] == ([True] if said else [])


@pytest.mark.parametrize(
    ("order", "expected"),
    [
        ((0, 2), (0, None, 2)),
        ((1, 0), (0, 1, None)),
        ((2, 1, 0), (0, 1, 2)),
        ((0, 1), (0, 1, None)),
    ],
)
@pytest.mark.parametrize("title", [False, True])
def test_columns_in_any_order(
    here: Path, order: tuple[int, ...], expected: tuple[int | None, ...], title: bool
) -> None:
    text = "".join(" ".join(row[i] for i in order) + "\n" for row in PLAIN)
    if title:
        text = " ".join(("img", "gt", "flow")[i] for i in order) + "\n" + text
    found, said = read(here, text)
    assert found == [["" if i is None else row[i] for i in expected] for row in PLAIN]
    assert bool(said) == (title or order != (0, 1))


@pytest.mark.parametrize(
    "above", ["Frames of pets\n", "DAVIS v1.0, train\nimg gt flow\n", "img gt flow\nstr str str\n"]
)
def test_titles_and_second_headers_are_skipped(here: Path, above: str) -> None:
    found, said = read(here, "".join(above + line for line in lines().splitlines(keepends=True)))
    assert found == PLAIN and "skipped 1 row above" in said[0]


@pytest.mark.parametrize("row", ["{}", "{} 0", "{},0.5", "7 {}"])
def test_frames_alone_or_with_numbers(here: Path, row: str) -> None:
    found, said = read(here, "\n".join(row.format(paths[0]) for paths in PLAIN))
    assert found == [[paths[0], "", ""] for paths in PLAIN]
    assert ["1 column of numbers" in line for line in said] == [True] * (row != "{}")


def test_a_spreadsheet_with_other_columns(here: Path) -> None:
    text = ",frame,img,gt\n" + "".join(f"{i},{i},{r[0]},{r[1]}\n" for i, r in enumerate(PLAIN))
    assert read(here, text)[0] == [[row[0], row[1], ""] for row in PLAIN]


def test_accents_however_they_are_composed(here: Path) -> None:
    mac, typed = (unicodedata.normalize(form, "data/Bär/RGB/0.png") for form in ("NFD", "NFC"))
    write_bytes(here / mac, b"")
    assert read(here, f"{typed} -\n")[0] == [[mac, "", ""]]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (lines() + "data/cat/RGB/9.png -\n", "row 3: 'data/cat/RGB/9.png' not found"),
        (lines(start="$NONE/x/", old="data", new="dat"), r"not found .* \$NONE is not set here"),
        (lines(start="~/", old="data", new="dat"), "not found .* ~ is the home folder"),
        (lines(start="D:\\", old="data/cat", new="dat\\c"), "not found .* a path of Windows"),
        ("a.png\n" + lines(), "row 1: expected `img gt"),
        ("my data/a.png my data/b.png\n", "row 1: expected `img gt.* with tabs"),
        ("a.mp4 3\n", "lists video files.*vsodpipe pack"),
        ("a.png " * 7, "row 1: expected `img gt"),
        ('"' + "x" * 200_000 + "\n", "row 1: expected `img gt"),
    ],
)
def test_the_cause_is_named(here: Path, text: str, words: str) -> None:
    with pytest.raises(DataError, match=f"list.txt: .*{words}"):
        read(here, text)


def test_another_code_page_is_named(here: Path) -> None:
    with pytest.raises(DataError, match="is not UTF-8 text"):
        read(here, "data/Bär/RGB/0.png -\n", "cp1252")


def test_a_row_with_a_hash_counts_if_it_begins_with_a_file(here: Path) -> None:
    marked = [f"#2/{kind}/0.png" for kind in KINDS]
    for path in marked:
        write_bytes(here / path, b"")
    found, said = read(here, f"{' '.join(marked)}\n# by hand\n{lines()}# {' '.join(PLAIN[0])}\n")
    assert found == [marked, *PLAIN]
    assert said == [f"note: {here / 'list.txt'}: skipped 1 row after a #, as comments: line 5"]
