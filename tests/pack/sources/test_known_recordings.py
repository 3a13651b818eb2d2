"""A stored recording keeps its name and its rows, wherever it moves and whatever joins it."""

from pathlib import Path

import pytest
from sequences.shell import refuse, succeed

from helpers import write_video
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe.provenance.records.source_list import load_videos

WITH_VIDEO = "video,start_frame,end_frame,name"
WITHOUT_VIDEO = "start_frame,end_frame,name"


@pytest.fixture(autouse=True)
def record(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for seed, name in enumerate(("day1/hall", "day2/hall", "park")):
        write_file(f"{name}.mp4", render_shot(seed, 5))


def pack(words, *rows, table="t.csv"):
    """Return segment -> the name of its recording, its path, and its first frame."""
    if rows:
        Path(table).write_text("\n".join(rows))
        words += f" --segments {table}"
    succeed(f"pack {words} --size 16 --out s.zarr")
    return {
        v.name: (v.segment.recording, str(Path(v.url).relative_to(Path.cwd())), v.frames.span[0])
        for v in load_videos("s.zarr")
    }


@pytest.mark.parametrize("cell", ["hall", "day1/hall.mp4"])
@pytest.mark.parametrize("sources", ["day1 day2", "day2"])
def test_the_newcomer_gets_the_longer_name(cell, sources):
    first = pack("day1", WITH_VIDEO, f"{cell},0,2,")
    second = pack(sources, WITH_VIDEO, "day2/hall.mp4,0,2,", f"{cell},0,2,")
    assert second == first | {"day2-hall.mp4_0-2": ("day2-hall.mp4", "day2/hall.mp4", 0)}


def test_a_namesake_with_a_table_of_its_own():
    first = pack("day1", WITH_VIDEO, "hall,0,2,")
    second = pack("day2", WITH_VIDEO, "hall,0,2,", table="u.csv")
    assert second == first | {"day2-hall_0-2": ("day2-hall", "day2/hall.mp4", 0)}
    assert pack("day1 day2") == second


@pytest.mark.parametrize("old", ["day1/hall.mp4", "frames/hall"])
def test_a_renamed_recording_keeps_its_name_its_table_and_its_removed_rows(old):
    write_video(Path("video"), 1, 5)
    Path("frames").mkdir()
    Path("video/RGB").rename("frames/hall")
    rows = [WITH_VIDEO, f"{old},0,2,", f"{old},1,3,out"]
    pack(f"{old} --remove out", *rows)
    park = pack("park.mp4", WITHOUT_VIDEO, "0,2,p", table="u.csv")["p"]
    new = str(Path(old).rename(f"foyer{Path(old).suffix}"))
    Path("t.csv").write_text("\n".join(rows).replace(old, new))
    pack(new)
    Path("t.csv").write_text("\n".join([*rows, f"{old},2,4,"]).replace(old, new))
    expected = {"hall_0-2": ("hall", new, 0), "p": park, "hall_2-4": ("hall", new, 2)}
    assert pack(new) == expected and pack(new) == expected


def test_a_reused_table_speaks_of_the_named_recording():
    write_masks("drawn/hall", [0])
    first = pack("day1/hall.mp4 --masks drawn", WITHOUT_VIDEO, "0,2,groom")
    Path("t.csv").write_text(f"{WITHOUT_VIDEO}\n1,3,groom")
    assert "with --segments t.csv" in refuse("pack park.mp4 --out s.zarr").error
    assert "2 recordings" in refuse("pack day1 park.mp4 --segments t.csv --out s.zarr").error
    both = first | {"park_groom": ("park", "park.mp4", 1)}
    assert pack("park.mp4 --segments t.csv") == both
    write_masks("drawn/hall", [1])
    assert pack("day1/hall.mp4 --masks drawn") == both
    assert load_videos("s.zarr")[0].list_present("gt") == [True, True]
    pack("day1/hall.mp4", WITHOUT_VIDEO, "0,2,rest")
    assert pack("park.mp4", WITHOUT_VIDEO, "1,3,groom").keys() == {"rest", "park_groom"}


def test_another_recording_at_the_same_path_gets_no_old_masks():
    write_masks("drawn/park", [0])
    pack("park.mp4 --masks drawn", WITHOUT_VIDEO, "0,2,a")
    Path("day1/hall.mp4").replace("park.mp4")
    Path("drawn").rename("shelved")
    pack("park.mp4 --confirm park", WITHOUT_VIDEO, "0,2,a")
    assert not load_videos("s.zarr")[0].labels.arrays and Path(".set-aside").exists()


def test_a_file_of_the_same_size_is_another_recording():
    for file in (Path("day1/hall.mp4"), Path("park.mp4")):
        file.write_bytes(file.read_bytes().ljust(100_000, b"\0"))
    first = pack("day1/hall.mp4", WITHOUT_VIDEO, "0,2,h")
    Path("day1/hall.mp4").unlink()
    both = pack("park.mp4", WITHOUT_VIDEO, "0,2,p", table="u.csv")
    assert both == first | {"p": ("park", "park.mp4", 0)}
