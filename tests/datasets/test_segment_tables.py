"""Tables of segments with the headers that datasets and tools publish."""

from fractions import Fraction

import numpy as np
import pytest

from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.datasets.segments import Segment, open_table, parse_rows
from vsodpipe.errors import DataError

BORIS = (
    "Observation id,Source,Time offset (s),Behavior,Behavior type,Start (s),Stop (s),Duration (s),"
    "Media file name,Image index start,Image index stop\n"
    "one,player #1:C:/a/walk.mp4,0.000,run,STATE,3723.5,3725.25,1.75,C:/a/walk.mp4,NA,NA\n"
    "one,player #1:C:/a/walk.mp4,0.000,jump,POINT,7.000,7.000,NA,C:/a/walk.mp4,NA,NA\n"
    "one,player #1:C:/a/walk.mp4,0.000,sniff,STATE,3723.5,3725.25,1.75,C:/a/walk.mp4,NA,NA"
)
TABLES = {
    "EPIC-KITCHENS": (
        "narration_id,participant_id,video_id,narration_timestamp,start_timestamp,stop_timestamp,"
        "start_frame,stop_frame,all_nouns\n"
        "P01_01_0,P01,P01_01,00:00:01.089,01:02:03.50,01:02:05.25,8,202,\"['a', 'b']\"",
        "P01_01",
        "'video_id' as video, 'start_timestamp' as start, 'stop_timestamp' as end",
    ),
    "Kinetics": (
        "label,youtube_id,time_start,time_end,split\nsurfing,--6bJUbfpnQ,3723.5,3725.25,train",
        "--6bJUbfpnQ",
        "'youtube_id' as video",
    ),
    "How2Sign": (
        "VIDEO_ID\tVIDEO_NAME\tSENTENCE_ID\tSTART_REALIGNED\tEND_REALIGNED\tSENTENCE\n"
        "a\ta-5-rgb_front\ta_10\t3723.5\t3725.25\tWell, I call them; that's it.",
        "a-5-rgb_front",
        "'VIDEO_NAME' as video",
    ),
    "PySceneDetect": (
        "Timecode List:,01:02:03.500\nScene Number,Start Frame,Start Timecode,Start Time (seconds),"
        "End Frame,End Timecode,End Time (seconds),Length (frames)\n"
        "1,9,01:02:03.500,3723.500,20,01:02:05.250,3725.250,12",
        "",
        "'End Time (seconds)' as end; frame numbers only in rows without times",
    ),
    "LosslessCut": ("Start,End,Name\n3723.5,3725.25,", "", None),
    "LosslessCut without a header": ("3723.5,3725.25,", "", "has no header"),
    "LosslessCut with tabs": ("01:02:03.500\t01:02:05.250\t", "", "has no header"),
    "ELAN": (
        "Begin Time - hh:mm:ss.ms\tEnd Time - hh:mm:ss.ms\tDuration - msec\tgesture\tFile\n"
        "01:02:03.500\t01:02:05.250\t1750\t\twalk.eaf",
        "walk.eaf",
        "'File' as video",
    ),
    "ELAN in milliseconds": (
        "\tBegin Time - msec\tEnd Time - msec\n0\t3723500\t1:02:05.25",
        "",
        "'Begin Time - msec' as start",
    ),
    "BORIS with variables": (
        "Observation id,Media file,Start time,Stop time,Behavior,Start (s),Stop (s)\n"
        "one,T:/walk.mp4,2000-01-01T00:00:00,2000-01-01T00:00:00,run,3723.500,3725.250",
        "T:/walk.mp4",
        "'Start (s)' as start",
    ),
    "IDs": ("video_uid,start_sec,end_sec\nwalk,3723.5,3725.25", "walk", "'video_uid' as video"),
    "BORIS": (BORIS, "C:/a/walk.mp4", "left out 1 row without a duration: line 3"),
}


def read_table(file, say=lambda _: None, recordings=()):
    return parse_rows(open_table(file, say).fit([*map(VideoPlace, recordings)], say), say)


@pytest.mark.parametrize("form", TABLES)
def test_published_tables(tmp_path, form):
    text, video, note = TABLES[form]
    (file := tmp_path / "table.csv").write_text(text)
    notes = []
    (row,) = read_table(str(file), notes.append)
    assert row.segment == Segment(video, 3723.5, 3725.25, is_timed=True)
    assert note in "".join(notes) if note else not notes


@pytest.mark.parametrize("row", ["{video}\t{start}\t9\t{text}", "{video}\t{text}\t{start}\t9"])
def test_a_quotation_that_may_join_rows_is_noted(tmp_path, row):
    header = row.format(video="video", start="start", text="sentence").replace("9", "end")
    texts = ['"It begins.', "It goes on.", 'It ends."', '"One cell\nof two lines"', '"Open']
    rows = [row.format(video="a", start=n, text=text) for n, text in enumerate(texts)]
    (file := tmp_path / "table.tsv").write_text("\n".join([header, *rows]))
    notes = []
    segments = [row.segment for row in read_table(str(file), notes.append)]
    assert len(segments) == 3
    assert segments[1:] == [Segment("a", n, 9, is_timed=True) for n in (3, 4)]
    assert "quotes join several lines into 1 row of this table: line 2. If" in "".join(notes)


def test_a_line_with_a_hash_is_a_row_if_it_names_a_recording(tmp_path):
    (file := tmp_path / "t.csv").write_text("video,start,end\n#2,0,1\n#cat,1,2\n# ok\ncat,2,3")
    notes = []
    rows = read_table(str(file), notes.append, ["#2", "cat"])
    assert [(row.segment.recording, row.segment.start) for row in rows] == [("#2", 0), ("cat", 2)]
    assert notes == [f"note: {file}: skipped 1 row after a #, as comments: line 3"]


def test_the_title_id_names_no_recording(tmp_path):
    (file := tmp_path / "t.csv").write_text("id,start,end\n7,0,1\n")
    assert read_table(str(file))[0].segment.recording == ""


def test_tables_that_cannot_be_read_show_the_header(tmp_path):
    for text in (
        "Time,Media file path,Behavior,Status\n1.5,a.mp4,run,START\n2.5,a.mp4,run,STOP",
        "1,2,3\n4,5,6",
        BORIS.replace("0.000,run", "2.500,run"),
        BORIS.replace("#1:C:/a/walk.mp4", "#1:C:/a/one.mp4;C:/a/walk.mp4"),
    ):
        (file := tmp_path / "table.csv").write_text(text)
        with pytest.raises(DataError, match="header video,start,end"):
            read_table(str(file))


def test_repeated_labels_of_an_editor_get_their_bounds(tmp_path):
    (file := tmp_path / "table.csv").write_text(",1.5,goal\n2,3,save\n4,,goal")
    assert [row.name for row in read_table(str(file))] == ["goal_0s-1.5s", "save", "goal_4s-end"]


@pytest.mark.parametrize("rate", [Fraction(24000, 1001), 30, 60, 960])
def test_a_rounded_time_means_its_frame(rate):
    times = np.arange(200) / float(rate)
    for values, bounds in ((times, times.round(3)), (times.round(3), times)):
        spans = [Segment("a", *bounds[n : n + 2], True).locate(values) for n in range(199)]
        assert spans == [range(n, n + 1) for n in range(199)]
    assert Segment("a", 1.0012, None, True).locate(np.arange(3.0)) == range(2, 3)
