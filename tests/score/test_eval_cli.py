"""`vsodpipe eval` on the command line: methods, formats, curves, comparison, workers."""

import csv
import io
import json
from collections.abc import Callable
from pathlib import Path

import pytest

from helpers.map_sets import Columns, columns, make_source, write, write_maps
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import curves, evaluate, match_maps, tables
from vsodpipe.score import frames as score_frames
from vsodpipe.score.evaluate import EvalOptions
from vsodpipe.score.metrics.table import METRICS

Run = Callable[..., tuple[int, str, str]]
GOOD: Columns = {"camel": [4, 4, 4, 4, 4], "goat": [4, 3, 4, 4, 3]}
BAD: Columns = {"camel": [3, 3, 3, 3, 2], "goat": [4, 1, 1, 4, 1]}


@pytest.fixture
def made(tmp_path: Path) -> Source:
    source = make_source(tmp_path / "data", {"DAVIS_test": GOOD})
    write_maps(tmp_path / "all" / "good_one" / "DAVIS", GOOD)
    write_maps(tmp_path / "all" / "bad" / "DAVIS", BAD)
    return source


def test_the_proposed_report_names_the_run(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    write_maps(tmp_path / "first" / "maps" / "DAVIS", GOOD)
    write_bytes(tmp_path / "first" / "run.json", b"{}")
    code, _, err = vsodpipe("eval", "first/maps", "all/bad", "--manifest", made.file)
    assert code == 0 and "vsodpipe report first all/bad --manifest" in " ".join(err.split())


@pytest.mark.slow
def test_two_methods_in_every_format(vsodpipe: Run, made: Source) -> None:
    call = ("eval", "all", "--manifest", made.file, "-q")
    code, out, _ = vsodpipe(*call, "--json")
    assert code == 0
    result = json.loads(out)
    assert list(result["methods"]) == ["bad", "good_one"]
    total = result["methods"]["good_one"]["datasets"]["DAVIS_test"]["total"]
    assert total["j_mean"] == pytest.approx((0.8 + (0.6 + 0.8 + 0.8) / 3) / 2)
    assert vsodpipe(*call, "--format", "json")[1] == out
    code, out, _ = vsodpipe(*call)
    assert code == 0 and "good_one" in out and "J&F per video" in out and "camel" in out
    chosen = ("--metric", "J", "--metric", "mae")
    code, out, _ = vsodpipe(*call, *chosen, "--format", "markdown")
    assert code == 0
    assert out.splitlines()[2:] == [
        "| method | J | MAE |",
        "| --- | ---: | ---: |",
        "| bad | 0.500 | 0.250 |",
        "| good_one | **0.767** | **0.117** |",
    ]
    code, out, _ = vsodpipe(*call, *chosen, "--format", "latex")
    assert r"\mathcal{J}$~$\uparrow$ & $\mathcal{M}$~$\downarrow$ \\" in out
    assert r"good\_one & \textbf{0.767} & \textbf{0.117} \\" in out
    assert r"bad & \underline{0.500} & \underline{0.250} \\" in out
    code, out, _ = vsodpipe(*call, "--format", "csv")
    rows = list(csv.DictReader(io.StringIO(out)))
    assert [(r["method"], r["video"]) for r in rows][:3] == [
        ("bad", "camel"),
        ("bad", "goat"),
        ("bad", "total"),
    ]
    assert float(rows[-1]["j_mean"]) == pytest.approx(total["j_mean"], abs=1e-6)
    assert list(rows[0])[5:] == list(METRICS)
    out = vsodpipe(*call, "--format", "csv", "--metric", "dice")[1]
    assert out.endswith(f",{total['dice']:.6f}\n")


def test_equal_values_share_their_rank() -> None:
    rows = [("a", {"mae": 0.10001}), ("b", {"mae": 0.1}), ("c", {"mae": 0.2}), ("d", {"mae": 1})]
    ranks = [cells[0][1] for _, cells in tables._rank_cells(rows, [METRICS["mae"]])]
    assert ranks == [1, 1, 2, 0]


@pytest.mark.parametrize(
    ("name", "csv_name", "markdown", "latex"),
    [
        ("[12] DBSNet", "[12] DBSNet", r"\[12\] DBSNet", "{}[12] DBSNet"),
        ("*ours", "*ours", r"\*ours", "{}*ours"),
        ("=1+1", "'=1+1", "=1+1", "=1+1"),
        ("-x", "'-x", "-x", "-x"),
        ("A <i>", "A <i>", r"A \<i\>", r"A \ensuremath{<}i\ensuremath{>}"),
        ("a_b _c_", "a_b _c_", r"a_b \_c\_", r"a\_b \_c\_"),
        ("a|b--c & 5%", "a|b--c & 5%", r"a\|b--c \& 5%", r"a\textbar{}b-{}-c \& 5\%"),
        ("total", "total", "total", "total"),
    ],
)
def test_any_name_stays_text(name: str, csv_name: str, markdown: str, latex: str) -> None:
    """As the name of a method and of a video, beside the total of the dataset."""
    row = {"frames": 2, "mae": 0.25}
    scored = {
        "protocol": {"name": "pysod", "frames": "all", "headline": ["mae"]},
        "videos": {name: row, "other": row},
        "total": {"videos": 2, "frames": 4, "mae": 0.5},
    }
    result = {"methods": {name: {"datasets": {"Q_test": scored}}}}
    rows = list(csv.reader(io.StringIO(tables.as_csv(result))))[1:]
    assert [r[0] for r in rows] == [csv_name] * 3 and [r[3] for r in rows[:2]] == [
        csv_name,
        "other",
    ]
    assert rows[2][3].startswith("total") and rows[2][3] != name and rows[2][5] == "0.500000"
    assert tables.as_markdown(result).splitlines()[-1] == f"| {markdown} | 0.500 |"
    assert tables.as_latex(result).splitlines()[5] == rf"{latex} & 0.500 \\"
    (table,) = tables.make_terminal_tables(result)
    assert table.row_count == 3


def test_one_method_and_its_run(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    run = tmp_path / "run"
    write_maps(run / "maps" / "DAVIS_test", GOOD)
    (run / "run.json").write_text("{}")
    code, out, err = vsodpipe("eval", run / "maps", "--manifest", made.file)
    assert code == 0 and "camel" in out and "total" in out
    assert "scores.json" in err
    saved = json.loads((run / "scores.json").read_text())
    assert list(saved["methods"]) == ["run"]


@pytest.mark.slow
def test_incomplete_maps(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    videos: Columns = {"camel": [4, 4, 4]}
    write_maps(tmp_path / "some" / "DAVIS", videos)
    call = ("eval", "some", "--manifest", made.file)
    code, _, err = vsodpipe(*call)
    assert code == 2 and "4 of 6 maps are missing" in err and "--partial" in err
    code, out, err = vsodpipe(*call, "--partial")
    assert code == 0 and "not included in the scores" in err
    assert "1 of 2 videos, 2 of 6 frames" in " ".join(out.split())
    scored = json.loads(vsodpipe(*call, "--partial", "--json")[1])["methods"]["some"]["datasets"]
    assert scored["DAVIS_test"]["total"]["j_mean"] == pytest.approx(0.8)
    counts = {"videos": 1, "of_videos": 2, "frames": 2, "of_frames": 6}
    assert scored["DAVIS_test"]["coverage"] == counts
    both = ("eval", "some", "all/bad", "--manifest", made.file, "--partial", "-q")
    rows = list(csv.DictReader(io.StringIO(vsodpipe(*both, "--format", "csv")[1])))
    said = {row["method"]: row["coverage"] for row in rows if row["video"] == "total"}
    assert said == {"some": "1 of 2 videos, 2 of 6 frames", "bad": ""}
    assert "some (1 of 2 videos, 2 of 6 frames)" in vsodpipe(*both, "--format", "markdown")[1]


def test_nothing_is_written_for_maps_that_fail(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    run = tmp_path / "run"
    write_maps(run / "maps" / "DAVIS_test", GOOD)
    (run / "run.json").write_text("{}")
    file = run / "maps" / "DAVIS_test" / "goat" / "00002.png"
    file.write_bytes(file.read_bytes()[:40])
    call = ("eval", run / "maps", "--manifest", made.file, "--curves", "c.svg")
    code, out, err = vsodpipe(*call)
    assert code == 2 and out == "" and len(err.splitlines()) == 1
    assert "goat/00002.png: damaged image" in err
    file.unlink()
    code, _, err = vsodpipe(*call)
    assert code == 2 and "1 of 6 maps are missing: goat/00002." in err
    assert not (run / "scores.json").exists() and not (tmp_path / "c.svg").exists()


def test_copies_of_the_ground_truth(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    exact: Columns = {"camel": [5, 5, 5, 5, 5], "goat": [4, 4, 4, 4, 3]}
    write_maps(tmp_path / "m" / "DAVIS", exact)
    call = ("eval", "m", "--manifest", made.file, "-q")
    code, _, err = vsodpipe(*call)
    assert code == 0 and "all maps of 1 video equal their masks (camel)" in err
    write_maps(tmp_path / "m" / "DAVIS", {"goat": [5, 5, 5, 5, 5]})
    code, out, err = vsodpipe(*call)
    assert code == 2 and out == "" and "these are the ground truth of DAVIS_test" in err
    for file in (tmp_path / "m").rglob("*.png"):  # masks of 0 and 1 are perfect after stretching
        write(file, columns(5, fore=1))
    assert vsodpipe(*call)[0] == 2


@pytest.mark.parametrize("options", [(), ("--protocol", "davis17")])
def test_the_ground_truth_is_refused_before_other_methods_are_scored(
    vsodpipe, tmp_path, monkeypatch, options
):
    made = make_source(tmp_path / "data", {"DAVIS_test": {"camel": [5, None, 5, 5]}})
    write_maps(tmp_path / "all" / "earlier" / "DAVIS", {"camel": [4, 0, 3, 4]})
    write_maps(tmp_path / "all" / "truth" / "DAVIS", {"camel": [5, 0, 5, 5]})
    monkeypatch.setattr(score_frames, "run", lambda *_: pytest.fail("scored"))
    code, _, err = vsodpipe("eval", "all", "--manifest", made.file, *options)
    assert code == 2 and "all/truth/DAVIS: all maps equal their masks" in err


def test_a_video_without_any_foreground_is_reported(vsodpipe: Run, tmp_path: Path) -> None:
    """Its masks may be of another kind than the others, and read as black."""
    source = make_source(tmp_path / "data", {"A_test": {"bad": [None] * 3, "good": [3] * 3}})
    write_maps(tmp_path / "maps/A_test", {"bad": [3] * 3, "good": [3] * 3})
    code, _, err = vsodpipe("eval", "maps", "--manifest", source.file)
    assert code == 0 and "A_test: every mask of bad is empty." in " ".join(err.split())


def test_maps_of_zeros_and_ones_among_others_are_refused(vsodpipe, made, tmp_path):
    def write_camel(frames, level):
        for t in frames:
            write(tmp_path / f"all/bad/DAVIS/camel/{t:05d}.png", columns(3, fore=level))

    call = ("eval", "all/bad", "--manifest", made.file, "-q", "--json")
    write_camel([1], 1)
    code, out, err = vsodpipe(*call)
    assert (code, out) == (2, "") and "maps of camel have only the levels 0 and 1" in err
    write_camel([2], 200)
    assert vsodpipe(*call)[0] == 0, "a faint map among soft ones is refused"


@pytest.mark.slow
@pytest.mark.filterwarnings("error")
def test_names_of_methods_stay_text(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    pytest.importorskip("matplotlib")
    name = "_[red]$x_{$\x1b[31m\n|"
    (tmp_path / "all" / "bad").rename(tmp_path / "all" / name)
    call = ("eval", "all", "--manifest", made.file, "-q", "--metric", "J")
    code, out, err = vsodpipe(*call, "--compare", "--curves", "a.svg")
    assert code == 0 and "\x1b[31m" not in out and "[red]$x_{$" in out, err
    (line,) = (x for x in vsodpipe(*call, "--format", "markdown")[1].splitlines() if "red" in x)
    assert line == r"| \_\[red\]\$x\_{\$\\x1b\[31m \| | 0.500 |"


def test_wrong_options_are_refused(vsodpipe: Run, made: Source) -> None:
    call = ("eval", "all", "--manifest", made.file)
    for option, words in (
        (("--metric", "maxf"), "Did you mean max_f?"),
        (("--metric", "max_e", "--protocol", "a2s"), "not defined by the protocol a2s."),
        (("--format", "csv", "--json"), "exclude each other"),
        (("--curves", "c.gif"), "ending in .png"),
        (("--attributes", "none.yml"), "none.yml: cannot be read"),
    ):
        code, out, err = vsodpipe(*call, *option)
        assert code == 2 and out == "" and words in err
    code, _, err = vsodpipe("eval", "all/good_one", "--manifest", made.file, "--compare", "-q")
    assert code == 2 and "maps of at least two methods" in err


@pytest.mark.slow
def test_curves_are_drawn(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    pytest.importorskip("matplotlib")
    call = ("eval", "all", "--manifest", made.file, "-q")
    for name, start in (("a.png", b"\x89PNG"), ("a.svg", b"<?xml"), ("a.pdf", b"%PDF")):
        assert vsodpipe(*call, "--curves", name)[0] == 0
        assert (tmp_path / name).read_bytes().startswith(start)


def test_curves_need_their_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(curves, "find_spec", lambda name: None)
    with pytest.raises(UsageError, match=r'pip install "vsodpipe\[plots\]"'):
        curves.check_plot_file(Path("a.png"))


def test_comparison(vsodpipe: Run, made: Source) -> None:
    call = ("eval", "all/good_one", "all/bad", "--manifest", made.file, "--compare", "-q")
    code, out, _ = vsodpipe(*call, "--json", "--metric", "J", "--metric", "mae")
    assert code == 0
    (pair,) = json.loads(out)["comparison"]["DAVIS_test"]
    j, mae = pair["rows"]
    assert (pair["first"], pair["other"]) == ("good_one", "bad")
    ours, theirs = (0.8, (0.6 + 0.8 + 0.8) / 3), (0.6, (0.2 + 0.2 + 0.8) / 3)
    assert j["difference"] == pytest.approx((sum(ours) - sum(theirs)) / 2)
    assert (j["better"], j["worse"], j["videos"]) == (2, 0, 2)
    assert mae["difference"] < 0 and mae["better"] == 2, "a smaller error is not counted as better"
    assert j["p"] == 0.5, "expected 2 of the 4 patterns of signs"
    code, out, _ = vsodpipe(*call)
    assert code == 0 and "good_one vs bad" in out


INFO = """
sequences:
- {name: camel, attributes: [DB, OCC], year: 2016}
- {name: goat, attributes: [OCC], year: 2016}
"""


def test_scores_by_attribute(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    write_bytes(tmp_path / "DAVIS/Annotations/db_info.yml", INFO.encode())
    call = ("eval", "all/good_one", "--manifest", made.file, "-q", "--attributes")
    code, out, _ = vsodpipe(*call, "DAVIS", "--json")
    assert code == 0
    found = json.loads(out)["methods"]["good_one"]["datasets"]["DAVIS_test"]
    assert found["attributes"]["DB"]["j_mean"] == pytest.approx(0.8)
    assert found["attributes"]["DB"]["videos"] == 1
    assert found["attributes"]["OCC"]["j_mean"] == pytest.approx(found["total"]["j_mean"])
    code, out, _ = vsodpipe(*call, "DAVIS")
    assert "by attribute" in out and "OCC (2)" in out
    write_bytes(tmp_path / "other.yml", INFO.replace("goat", "sheep").encode())
    code, _, err = vsodpipe(*call, "other.yml")
    assert code == 2 and "goat of DAVIS_test is not in the list" in err
    write_bytes(tmp_path / "bad.yml", b"a: [")
    code, _, err = vsodpipe(*call, "bad.yml")
    assert code == 2 and "expected the official list" in err


@pytest.mark.slow
def test_workers_do_not_change_a_number(
    tmp_path: Path, quiet: Reporter, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(score_frames, "MIN_PARALLEL_FRAMES", 8)
    many: Columns = {"camel": [(t * 7) % 5 for t in range(30)], "cows": [t % 4 for t in range(31)]}
    source = make_source(tmp_path / "more", {"DAVIS_test": many})
    write_maps(tmp_path / "m" / "DAVIS", many)
    found = match_maps.find_folders([tmp_path / "m"], [source])
    one = evaluate.evaluate(found, EvalOptions(workers=1), quiet)
    two = evaluate.evaluate(found, EvalOptions(workers=2), quiet)
    assert json.dumps(one) == json.dumps(two)
    (tmp_path / "m" / "DAVIS" / "camel" / "00003.png").write_bytes(b"no picture")
    with pytest.raises(DataError, match="camel/00003.png: damaged image"):
        evaluate.evaluate(found, EvalOptions(workers=2), quiet)
