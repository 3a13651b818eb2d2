"""The expressions of `--where`, on a table of known values."""

from dataclasses import replace

import numpy as np
import pytest

from helpers.stores import make_dataset
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.schema import Frame, Video
from vsodpipe.manifest.source import Source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import where
from vsodpipe.stats.selection import select_frames
from vsodpipe.stats.table import FrameTable

NAN = np.nan


@pytest.fixture(scope="module")
def table():
    frames = tuple(Frame(name=f"{t:05d}", img="-") for t in (10, 11, 12))
    videos = tuple(Video(name=name, size=(8, 8), frames=frames) for name in ("bär", "p1.5"))
    dataset = make_dataset("clips", videos)
    originals = np.array([-1, -1, -1, 0, 0, -1])
    columns = {
        "motion": np.array([1, 2, NAN, 3, 5, NAN], np.float32),
        "object_motion": np.array([2, 1, NAN, 4, 4, NAN], np.float32),
        "mask_jump": np.full(6, NAN, np.float32),
        "duplicate": originals >= 0,
    }
    pairs = [(dataset, video) for video in videos]
    return FrameTable(pairs, np.array([0, 3, 6]), columns, originals, (), 0)


def test_a_video_is_named_with_its_dataset_except_within_that_dataset(table):
    assert (table.name_video(0), table.name_video(0, seen_from=1)) == ("clips/bär", "bär")


def evaluate(text, table):
    return list(where.evaluate_terms(where.parse_expression(text), table))


@pytest.mark.parametrize(
    ("text", "rows"),
    [
        ("motion > 1", [1, 3, 4]),
        ("motion != 1", [1, 3, 4]),
        ("not motion > 1", [0, 2, 5]),
        (" 1 < motion\n<= 3", [1, 3]),
        ("motion > -1e3 and not duplicate", [0, 1]),
        ("duplicate or motion == 1 and object_motion == 1", [3, 4]),
        ("(duplicate or motion == 1) and object_motion < 3", [0]),
        ("object_motion > motion", [0, 3]),
        ("motion > p50", [3, 4]),
        ("p99.5 < motion", [4]),
        ("video.motion > 1.5", [3, 4, 5]),
        ("video.motion >= p0 and not video.duplicate", [0, 1, 2]),
        ("video == 'p1.5' and frame >= 11", [4, 5]),
        ("video != 'ba\u0308r' and frame == '00010'", [3]),
        ("duplicate_of == 'bär'", [3, 4]),
    ],
)
def test_selected_rows(table, text, rows):
    selected = np.logical_and.reduce([term.rows for term in evaluate(text, table)])
    assert np.flatnonzero(selected).tolist() == rows


@pytest.mark.parametrize(
    "literal",
    [r"'it\'s class p9.5 #1'", '"it\\\'s class p9.5 #1"', "'''it's class p9.5 #1'''"],
)
def test_a_text_in_quotes_stays_as_it_is(table, literal):
    dataset, video = table.videos[0]
    renamed = video.model_copy(update={"name": "it's class p9.5 #1"})
    table = replace(table, videos=[(dataset, renamed), table.videos[1]])
    text = f"video == {literal} and motion < p99.5"
    selected = np.logical_and.reduce([term.rows for term in evaluate(text, table)])
    assert np.flatnonzero(selected).tolist() == [0, 1]


def test_a_keyword_after_an_escaped_quote_is_a_column():
    with pytest.raises(UsageError, match="unknown column 'class'"):
        where.parse_expression(r"video == 'it\'s' and class == 'cat'")


def test_quantiles_are_of_frames_or_of_videos(table):
    first, second = evaluate("motion > p50 and (video.motion < p50 or duplicate)", table)
    assert (first.text, first.thresholds) == ("motion > p50", {"p50 of motion": 2.5})
    assert second.thresholds == {"p50 of video.motion": 2.75}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "cannot be read"),
        ("motion = 1", "cannot be read at character 8"),
        ("moton > 1", "Did you mean motion"),
        ("video.moton > 1", "Did you mean motion"),
        ("video == bear", "need quotes"),
        ("video == 'baer'", "Did you mean bär"),
        ("video > 'a'", "Use == or !="),
        ("video == 3", "name with a number"),
        ("motion == 'fast'", "name with a number"),
        ("motion", "is no condition"),
        ("motion > p101", "p0 to p100"),
        ("p10 < 3", "compares no column"),
        ("motion is 3", "is no comparison"),
        ("motion > 1 & duplicate", "is not a column"),
        ("motion > 1 # and duplicate", "cannot be read"),
        ("open('marker', 'w')", "is not a column"),
        ("motion.__class__ > 1", "is not a column"),
        ("not " * 60 + "duplicate", "levels deep"),
        ("(" * 900 + "duplicate" + ")" * 900, "cannot be read"),
        ("duplicate or " * 200, "the limit is"),
    ],
    ids=lambda value: value[:30],
)
def test_anything_else_is_refused(table, text, message):
    with pytest.raises(UsageError, match=message):
        evaluate(text, table)


def test_a_column_without_any_value_is_an_error(table):
    with pytest.raises(DataError, match="needs masks"):
        evaluate("not mask_jump > 0.5", table)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1 < motion <= 3", where.Range("motion", 1, 3)),
        ("2 >= video.motion", where.Range("video.motion", None, 2)),
        ("motion > p50", where.Range("motion", 2.5, None)),
        *((text, None) for text in ("motion == 1", "motion > object_motion", "frame > 1")),
        *((text, None) for text in ("not motion > 1", "duplicate", "motion > 1 < object_motion")),
    ],
)
def test_a_term_tells_its_range(table, text, expected):
    ((_, condition),) = where.parse_expression(text).terms
    assert where.find_range(condition, evaluate(text, table)[0].thresholds) == expected


def test_only_the_dataset_that_loses_frames_is_marked_as_a_selection(manifest_once, with_flow):
    splits = tuple(
        split.model_copy(
            update={"videos": tuple(v.model_copy(update={"cuts": ()}) for v in split.videos)}
        )
        for split in manifest_once.datasets
    )
    manifest = manifest_once.model_copy(update={"datasets": splits})
    source = Source(manifest, "tiny", str(with_flow), is_built=True)
    expression = where.parse_expression("dataset == 'TINY_test' or frame != 2")
    train, test = select_frames(source, expression, Reporter(quiet=True)).datasets
    assert [(len(video.frames), video.cuts) for video in train.videos] == [(4, (2,)), (4, ())]
    assert [(part.where, part.of_frames) for part in train.selections] == [(expression.text, 9)]
    assert (test.frames, test.selections) == (5, None)
