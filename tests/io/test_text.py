"""Text that people write is read however their editor or shell saved it."""

import codecs

import pytest

from vsodpipe.errors import DataError
from vsodpipe.io import text

WORDS = "bear\nBär/猫 = 1\n"


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(
    "mark, encoding",
    [
        (b"", "utf-8"),
        (codecs.BOM_UTF8, "utf-8"),
        (codecs.BOM_UTF16_LE, "utf-16-le"),
        (codecs.BOM_UTF16_BE, "utf-16-be"),
        (codecs.BOM_UTF32_LE, "utf-32-le"),
        (codecs.BOM_UTF32_BE, "utf-32-be"),
    ],
)
def test_every_way_of_saving_gives_the_same_text(tmp_path, mark, encoding, line_end):
    file = tmp_path / "list.txt"
    file.write_bytes(mark + WORDS.replace("\n", line_end).encode(encoding))
    assert text.read_text(file) == WORDS


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("words", ["", "ab", "猫", "\n", "#$%^;;\x1b[2J", "# coding: utf-16\n"])
def test_short_and_odd_texts(tmp_path, words, encoding):
    (file := tmp_path / "list.txt").write_bytes(words.encode(encoding))
    assert text.read_text(file) == words


@pytest.mark.parametrize(
    "data",
    [
        "Bär\n".encode("cp1252"),
        "长猫\n".encode("gbk"),
        "bear\n".encode("utf-16-le"),
        b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\0\0",
        b"data/cat/00000.png\n" + "some rows\n".encode("utf-16-le"),  # `>>` of Windows PowerShell
        "video,label\n".encode("utf-16") + b"kite,sports\n",  # `>>` of cmd, after PowerShell
    ],
)
def test_other_encodings_are_refused(tmp_path, data):
    (file := tmp_path / "list.txt").write_bytes(data)
    with pytest.raises(DataError, match="list.txt: is not UTF-8 text. .*save the file as UTF-8"):
        text.read_text(file)


def test_names_of_files_keep_their_bytes(tmp_path):
    (file := tmp_path / "list.txt").write_bytes(b"d\xefce\n")
    assert text.read_text(file, file_names=True) == "d\udcefce\n"


def test_toml(tmp_path):
    file = tmp_path / "mine.toml"
    file.write_text("['Café']\nx = 'é'\n", encoding="utf-16")
    assert text.read_toml(file) == {"Café": {"x": "é"}}
    file.write_text("Café = 1\n")
    with pytest.raises(DataError, match="mine.toml: not a valid TOML file: .*line 1.*need quotes"):
        text.read_toml(file)


def test_accents_compare_equal():
    assert text.make_name_key("Ba\u0308r") == text.make_name_key("B\u00e4r")
