"""Text files as manifests, ours and those of others, and further kinds of `--manifest`."""

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import fsspec
import numpy as np
import pytest

from helpers.moving_discs import save_image
from vsodpipe.errors import DataError
from vsodpipe.manifest import txt as manifest_txt
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.resolve.names import open_source


def rows_of(source: Source, split: str) -> list[list[str]]:
    found = source.split(split)
    return [
        [source.path(path) if path else "-" for path in (f.img, f.gt, f.flow)]
        for video in found.videos
        for f in video.frames
    ]


def contents(source: Source, split: Split) -> list[tuple[str, str, list[str]]]:
    """Return video, frame and full paths of a split, independent of its root."""
    return [
        (v.name, f.name, [source.path(p) for p in (f.img, f.gt, f.flow) if p])
        for v in split.videos
        for f in v.frames
    ]


def test_our_own_rows_read_back(source: Source) -> None:
    read = open_source(source.file.with_name("tiny_train.txt"))
    (split,) = read.manifest.datasets
    written = source.split("TINY_train")
    assert contents(read, split) == contents(source, written)
    assert (split.dataset, split.split, split.flow) == ("tiny_train", "train", written.flow)
    assert [video.size for video in split.videos] == [(48, 64), (48, 64)]


def test_a_list_from_a_spreadsheet(source: Source, tmp_path: Path) -> None:
    rows = rows_of(source, "TINY_test")
    (tmp_path / "TINY_test.csv").write_text(
        "\n".join(map(",".join, [["img", "gt", "flow"], *rows]))
    )
    (split,) = open_source(tmp_path / "TINY_test.csv").manifest.datasets
    assert split.dataset == "TINY_test" and split.frames == len(rows)


@pytest.mark.slow
@pytest.mark.parametrize("mark", [" ", "\t", "   ", " \t"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
@pytest.mark.parametrize("columns", [2, 3])
def test_separators_and_line_ends(
    source: Source, tmp_path: Path, mark: str, end: str, columns: int
) -> None:
    rows = rows_of(source, "TINY_test")
    text = "".join(mark.join(row[:columns]) + end for row in rows[::-1])
    file = tmp_path / "TINY_test.txt"
    file.write_bytes(f"\ufeff# img gt{end}{end}{text}{end}".encode())
    read = open_source(str(file))
    (split,) = read.manifest.datasets
    assert [(n, p) for _, n, p in contents(read, split)] == [
        (f"{number:05d}", row) for number, row in enumerate(rows)
    ]
    assert split.flow == source.split("TINY_test").flow
    assert split.videos[0].name == "dice"


@pytest.mark.parametrize("where", ["txt", "cwd", "root"])
def test_relative_paths(
    source: Source, tmp_path: Path, where: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    base = Path(source.root)
    text = "\n".join(
        " ".join("-" if p == "-" else os.path.relpath(p, base) for p in row)
        for row in rows_of(source, "TINY_test")
    )
    file = (base if where == "txt" else tmp_path) / "list.txt"
    file.write_text(text)
    if where == "cwd":
        monkeypatch.chdir(base)
    else:
        monkeypatch.chdir(tmp_path / "manifests")
    read = open_source(file, start=base if where == "root" else None)
    assert Path(read.root) == base / "TINY_test/dice"
    assert read.manifest.datasets[0].videos[0].frames[1].img == "RGB/00001.png"
    if where == "root":
        with pytest.raises(
            DataError,
            match="first frame .* not found .*vsodpipe manifest .*list.txt --root FOLDER",
        ):
            open_source(file)


def test_data_beside_the_txt_are_preferred_to_the_working_folder(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a project was copied, both folders have files with these names."""
    for name in ("mine", "copy"):
        shutil.copytree(source.root, tmp_path / name / "datasets")
    (tmp_path / "copy/lists").mkdir()
    row = "datasets/TINY_test/dice/{0}/00000.{1}"
    rows = f"{row.format('RGB', 'png')} {row.format('GT', 'png')}"
    (tmp_path / "copy/lists/list.txt").write_text(rows)
    monkeypatch.chdir(tmp_path / "mine")
    read = open_source(Path("../copy/lists/list.txt"))
    assert Path(read.root).is_relative_to(tmp_path / "copy")


@pytest.mark.parametrize(
    ("place", "video"),
    [
        ("bear/RGB/00000.jpg", "bear"),
        ("bear/Imgs/00000.jpg", "bear"),
        ("DAVIS/JPEGImages/480p/bear/00000.jpg", "bear"),
        ("DAVIS/JPEGImages/bear/00000.jpg", "bear"),
        ("DAVIS/bear/image/00000.jpg", "bear"),
        ("data/bear/00000.jpg", "bear"),
        ("own_test/RGB/00000.jpg", "own_test"),
    ],
)
def test_names_of_videos(tmp_path: Path, place: str, video: str) -> None:
    save_image(tmp_path / "x" / place, np.zeros((6, 8, 3), np.uint8))
    (tmp_path / "x" / "own_test.txt").write_text(f"{place} -\n")
    (split,) = open_source(tmp_path / "x" / "own_test.txt").manifest.datasets
    assert [v.name for v in split.videos] == [video]
    assert split.split == "test" and split.videos[0].frames[0].gt is None


def test_still_images_of_a_card_are_videos_of_their_own(source: Source, tmp_path: Path) -> None:
    rows = rows_of(source, "TINY_test")
    (tmp_path / "duts_train.txt").write_text("".join(f"{r[0]} {r[1]}\n" for r in rows))
    (split,) = open_source(tmp_path / "duts_train.txt").manifest.datasets
    assert (split.dataset, len(split.videos), split.frames) == ("DUTS_train", 5, 5)


def test_flow_of_unknown_origin(source: Source, tmp_path: Path) -> None:
    Path(source.root, "TINY_test/dice/FLOW/flow.json").unlink()
    rows = rows_of(source, "TINY_test")
    rows[-1][2] = "-"
    (tmp_path / "a.txt").write_text("".join(" ".join(row) + "\n" for row in rows))
    (split,) = open_source(tmp_path / "a.txt").manifest.datasets
    assert split.flow == {**manifest_txt.UNKNOWN_METADATA, "tail": "repeat"}
    flows = [frame.flow for frame in split.videos[0].frames]
    assert len(set(flows)) == 4 and flows[-1] == flows[-2], (
        "the last frame does not use the nearest flow"
    )


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (b"", "has no rows"),
        (b"# nothing\n\n", "has no rows"),
        (b"a.jpg\n", "first frame 'a.jpg' not found"),
        (b"#\na b c d\n", "row 2: expected `img gt"),
        (b"- a.png\n", "row 1: expected `img gt"),
        (b"http://x/a.jpg http://x/b.png\n", "row 1: expected file paths"),
        (b"a\0.jpg b.png\n", "is not UTF-8 text"),
        (b"../../no/such.jpg b.png\n", "not found"),
        (b"\x1b[2J.jpg b.png\n", r"'\\x1b\[2J.jpg' not found"),
        (b"\xff\xfe\n\xff " * 1000, "row 1: expected `img gt"),
    ],
)
def test_invalid_rows(tmp_path: Path, text: bytes, words: str) -> None:
    (tmp_path / "x.txt").write_bytes(text)
    with pytest.raises(DataError, match=words) as error:
        open_source(tmp_path / "x.txt")
    assert "\n" not in str(error.value) and "\x1b" not in str(error.value)
    assert len(str(error.value)) < 1000


def test_joined_lists_of_two_datasets(source: Source, tmp_path: Path) -> None:
    rows = rows_of(source, "TINY_test")
    shutil.copytree(source.root, tmp_path / "other")
    roots = Path(source.root).as_posix(), (tmp_path / "other").as_posix()
    more = [[path.replace(*roots) for path in row] for row in rows]
    (tmp_path / "all.txt").write_text("\n".join(map(" ".join, [*rows[:2], *more[2:]])))
    (split,) = open_source(tmp_path / "all.txt").manifest.datasets
    lengths = {video.name: len(video.frames) for video in split.videos}
    assert lengths == {"datasets-TINY_test-dice": 2, "other-TINY_test-dice": 3}


def test_duplicate_rows(source: Source, tmp_path: Path) -> None:
    row = " ".join(rows_of(source, "TINY_test")[0])
    (tmp_path / "x.txt").write_text(f"{row}\n{row}\n")
    with pytest.raises(DataError, match="name '00000' appears 2 times"):
        open_source(tmp_path / "x.txt")


def test_conversion(
    source: Source, tmp_path: Path, vsodpipe: Callable[..., tuple[int, str, str]]
) -> None:
    files = [f"manifests/tiny_{split}.txt" for split in ("train", "test")]
    code, _, err = vsodpipe("manifest", *files, "--out", "new")
    assert code == 0, err
    read = read_manifest(tmp_path / "new/tiny.json")
    assert read.names() == ["tiny_train", "tiny_test"] and read.root == source.root
    for name in ("train", "test"):
        made = contents(read, read.split(f"tiny_{name}"))
        assert made == contents(source, source.split(f"TINY_{name}"))
    again = open_source(tmp_path / "new/tiny_test.txt").manifest.datasets[0]
    assert again == open_source(tmp_path / files[1]).manifest.datasets[0]
    assert "would be overwritten" in vsodpipe("manifest", files[0])[2]
    assert "txt files cannot be mixed" in vsodpipe("manifest", files[0], "tiny")[2]
    assert "--root is only for txt" in vsodpipe("manifest", "tiny", "--root", ".")[2]
    assert vsodpipe("manifest", "--check", *files)[0] == 0


def test_a_manifest_at_a_url(source: Source) -> None:
    text = source.file.read_bytes()
    for place in ("data/manifests", "bucket"):
        with fsspec.open(f"memory://{place}/tiny.json", "wb") as file:
            file.write(text)
    read = open_source("memory://data/manifests/tiny.json")
    assert read.manifest == source.manifest and read.sha256() == source.sha256()
    assert read.root == "memory://data/datasets"
    # a root cannot lead above the host
    assert open_source("memory://bucket/tiny.json").root == "memory://bucket/datasets"
    with fsspec.open("memory://bucket/bad.json", "wb") as file:
        file.write(text.replace(b'"../datasets"', b'"file:///etc"'))
    with pytest.raises(DataError, match="is a local path"):
        open_source("memory://bucket/bad.json")
    with pytest.raises(DataError, match="no such file"):
        open_source("memory://bucket/none.json")


def test_a_folder_in_a_published_layout(source: Source, tmp_path: Path) -> None:
    (tmp_path / "up").mkdir()
    place = tmp_path / "up" / "set"
    Path(source.root, "TINY_test").rename(place)
    for old, new in (("RGB", "Imgs"), ("GT", "ground-truth")):
        (place / "dice" / old).rename(place / "dice" / new)
    read = open_source(tmp_path / "up")
    assert Path(read.root) == tmp_path / "up"
    assert [v.name for v in read.manifest.datasets[0].videos] == ["dice"]
    assert len(read.sha256()) == 64
