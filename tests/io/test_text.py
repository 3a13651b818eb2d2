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
        (b"", "utf-16-le"),
        (codecs.BOM_UTF16_LE, "utf-16-le"),
        (b"", "utf-16-be"),
        (codecs.BOM_UTF16_BE, "utf-16-be"),
        (codecs.BOM_UTF32_LE, "utf-32-le"),
        (codecs.BOM_UTF32_BE, "utf-32-be"),
    ],
)
def test_every_way_of_saving_gives_the_same_text(tmp_path, mark, encoding, line_end):
    file = tmp_path / "list.txt"
    file.write_bytes(mark + WORDS.replace("\n", line_end).encode(encoding))
    assert text.read_text(file) == WORDS


@pytest.mark.parametrize("words", ["", "a", "ab", "猫", "猫\n", "\n"])
def test_short_texts(words):
    assert text.decode_text(words.encode(), "x") == words
    assert text.decode_text(words.encode("utf-16"), "x") == words


@pytest.mark.parametrize(
    "data, cause",
    [
        ("bear\nBär\n".encode("cp1252"), "line 2 is not UTF-8 text, .* Save the file as UTF-8"),
        ("长猫\n".encode("gbk"), "line 1 is not UTF-8 text"),
        (b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\0\0", "not a text file"),
        (b"a\0b\0\0", "not a text file"),
        ("bear\n".encode("utf-16") + b"data/cat/00000.png\n", "begins as UTF-16 but"),
        (b"data/cat/00000.png\n" + "some rows\n".encode("utf-16-le"), "not a text file"),
    ],
)
def test_other_encodings_are_named(data, cause):
    with pytest.raises(DataError, match=f"^list.txt: .*{cause}"):
        text.decode_text(data, "list.txt")


def test_names_of_files_keep_their_bytes():
    assert text.decode_text(b"d\xefce\n", "x", file_names=True).encode(
        errors="surrogateescape"
    ) == (b"d\xefce\n")


def test_toml(tmp_path):
    file = tmp_path / "mine.toml"
    file.write_text("['Café']\nx = 'é'\n", encoding="utf-16")
    assert text.read_toml(file) == {"Café": {"x": "é"}}
    file.write_text("Café = 1\n")
    with pytest.raises(DataError, match="mine.toml: not a valid TOML file: .*line 1.*need quotes"):
        text.read_toml(file)


def test_accents_compare_equal():
    assert text.make_name_key("Ba\u0308r") == text.make_name_key("B\u00e4r")
