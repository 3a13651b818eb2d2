"""The table of a paper, and what differs between runs."""

import csv
import json
import os
from pathlib import Path

import pytest

from helpers.map_sets import make_source, read_quoted, write_maps
from vsodpipe.errors import DataError
from vsodpipe.models import recipe
from vsodpipe.score import experiments, run_differences

STAGE = recipe.Stage(name="train", network={}, data=recipe.Data())
RECORD = {
    "model": "Net",
    "stages": ["train"],
    "network": {"sha256": "abc"},
    "trained_on": {"train": {"A_train": {"ant": "1", "bee": "2"}}},
    "flow_records": {"A_train": {"engine": {"engine": "dis"}}},
}
ODD_NAME = "=a_b|[red]&"


def write_run(folder, *settings, **record):
    folder = Path(folder)
    folder.mkdir(exist_ok=True)
    stage = recipe.to_dict(recipe.override(STAGE, settings))
    (folder / "recipe.toml").write_text(recipe.to_toml({"train": stage}))
    (folder / "run.json").write_text(json.dumps(RECORD | record))
    return folder


@pytest.fixture
def evaluate(vsodpipe, tmp_path):
    """Return `eval` of two seeds and another method; J is a fifth of the columns of a map."""
    source = make_source(tmp_path, {"A_test": {"a": [5] * 4}, "FBMS_test": {"b": [5] * 4}})
    for seed, columns in enumerate((2, 4)):
        maps = write_run(f"net-seed{seed}", f"seed={seed}") / "maps"
        write_maps(maps / "A_test", {"a": [columns] * 4})
    write_maps(maps / "FBMS_test", {"b": [1] * 4})
    write_maps(Path(ODD_NAME, "A_test"), {"a": [4] * 4})

    def run(options):
        methods = ("net-seed0/maps", "net-seed1/maps", ODD_NAME)
        common = ("--manifest", source.file, "--workers", 1)
        code, out, err = vsodpipe("eval", *methods, *common, *options.split())
        assert code == 0, err
        return out

    return run


def test_seeds_form_one_row_and_datasets_stand_side_by_side(evaluate):
    ours, theirs = csv.DictReader(evaluate("--wide --format csv").splitlines())
    assert (ours["method"], ours["runs"], ours["notes"]) == ("net", "2", "FBMS_test: 1 of 2 runs")
    assert (ours["A_test j_mean"], ours["A_test j_mean std"]) == ("0.600000", "0.282843")
    assert (theirs["method"], theirs["FBMS_test j_mean"]) == (f"'{ODD_NAME}", "-")
    assert "A_test j_decay" in ours and "FBMS_test j_decay" not in ours


def test_the_best_values_are_bold_and_names_stay_text(evaluate):
    options = "--wide --metric j_mean --metric mae --format"
    markdown = evaluate(f"{options} markdown")
    assert r"| net\* | 2 | 0.600 ± 0.283 | 0.200 ± 0.141 | 0.200 | 0.400 |" in markdown
    assert r"| =a_b\|\[red\]\& | 1 | **0.800** | **0.100** | - | - |" in markdown
    latex = evaluate(f"{options} latex")
    assert r"\cmidrule(lr){3-4} \cmidrule(lr){5-6}" in latex and r"FBMS\_test: 1 of 2 runs" in latex
    assert r"=a\_b\textbar{}[red]\& & 1 & \textbf{0.800} & \textbf{0.100} & -- & -- \\" in latex


def test_quoted_rows_are_marked_and_percentages_leave_mae_alone(evaluate):
    rows = "β-Net;A_test;A\xa0et al.;86,8;0,02;with CRF\nβ-Net;FBMS_test;A et al.;0.1;-;"
    Path("q.csv").write_text(f"method;dataset;source;J;MAE;remarks\n{rows}", encoding="utf-8")
    options = "--percent --metric j_mean --metric mae --format"
    latex = evaluate(f"--wide --quoted q.csv {options} latex")
    assert (
        r"\ensuremath{\beta}-Net$^\dagger$* &  & \textbf{86.8} & \textbf{0.020} & 10.0 & -- \\"
        in latex
    )
    assert "quoted from A et al.}" in latex and "with CRF" in latex and latex.isascii()
    assert r"60.0{\scriptsize$\pm$28.3}" in latex
    assert "| net-seed0 | 40.0 | 0.300 |" in evaluate(f"{options} markdown")


@pytest.mark.parametrize("separator", ",\t")
def test_one_file_in_the_spelling_of_papers_serves_every_table(tmp_path, capsys, separator):
    rows = r"""Table 2,,
,method,dataset,,source,G,$\mathcal{J}_M$,F_M,maxF↑,Fβ mean,S_\alpha
,Unsupervised methods
,x,DAVIS 2016,,y,1.5,2,3,4,5,6,,
,x,DAVIS-2017,,y,7
,x,FBMS-59,,y,8"""
    file = tmp_path / "q.csv"
    file.write_text(rows.replace(",", separator), encoding="utf-8")
    quoted = read_quoted(file, ["DAVIS_train", "DAVIS_test", "DAVIS17_val"])
    davis = {"jf": 0.015, "j_mean": 0.02, "f_mean": 0.03}
    davis |= {"max_f": 0.04, "mean_f": 0.05, "s_measure": 0.06}
    totals = [[row["total"] for row in entries] for entries in quoted.values()]
    assert totals == [[], [davis], [{"jf": 0.07}]]
    assert "skipped the rows of FBMS-59." in capsys.readouterr().err


@pytest.mark.parametrize("headings", ["S,Fβ", "S,Fm", "G,J&F"])
def test_an_ambiguous_quoted_metric_is_refused(tmp_path, headings):
    (tmp_path / "q.csv").write_text(f"method,dataset,source,{headings}\nx,A,y,8,9", "utf-8")
    with pytest.raises(DataError, match=r"unknown metric|second column"):
        read_quoted(tmp_path / "q.csv", ["A"])


def test_quoted_scores_keep_cells_of_several_lines_and_count_comments(tmp_path, capsys):
    text = 'method,dataset,source,S\n#old,A,y,0.1\n\'Tis,A,"Table 2,\n\n#3",0.9\n'
    (tmp_path / "q.csv").write_text(text)
    (row,) = read_quoted(tmp_path / "q.csv", ["A"])["A"]
    assert (row["name"], row["source"]) == ("'Tis", "Table 2, #3")
    assert "as comments: line 2" in capsys.readouterr().err


def test_a_quoted_decay_has_the_unit_of_j(tmp_path):
    (tmp_path / "q.csv").write_text("method,dataset,source,J,J dec,S,MAE\nx,A,y,80,0.5,0.9,2 %")
    (row,) = read_quoted(tmp_path / "q.csv", ["A"])["A"]
    assert row["total"] == {"j_mean": 0.8, "j_decay": 0.005, "s_measure": 0.9, "mae": 0.02}


@pytest.mark.parametrize("command", ["eval --wide", "report"])
def test_a_quoted_file_is_checked_first(vsodpipe, tmp_path, monkeypatch, command):
    source = make_source(tmp_path, {"A_test": {"a": [5] * 4}})
    write_maps(Path("maps/A_test"), {"a": [4] * 4})
    Path("q.csv").write_text("method,dataset,source,mxF\nx,A_test,y,0.5")
    monkeypatch.delattr("vsodpipe.score.evaluate.by_folder")
    _, _, err = vsodpipe(*command.split(), "maps", "--manifest", source.file, "--quoted", "q.csv")
    assert "q.csv, line 2" in err and "Did you mean max_f?" in err


def test_a_narrow_terminal_gets_whole_numbers(evaluate, monkeypatch):
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setattr("shutil.get_terminal_size", lambda *_, **__: os.terminal_size((80, 24)))
    monkeypatch.setenv("COLUMNS", "80")
    text = evaluate("--wide")
    assert "0.600 ± 0.283" in text and text.count(ODD_NAME) > 1 and "…" not in text


def test_eval_and_report_name_what_differs(evaluate, vsodpipe):
    write_run("net-seed1", "optim.lr=0.5")
    assert "recipe optim.lr 0.0001 0.5" in " ".join(evaluate("--compare").split())
    assert vsodpipe("report", write_run("one"), write_run("two", "optim.lr=0.5"))[0] == 0
    assert '"optim.lr"' in Path("report.html").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    "record, expected",
    [
        ({"trained_on": {"train": {"A_train": {"ant": "1", "bee": "3"}}}}, ("data", "A_train")),
        ({"training_data_sha256": "f"}, ("data", "training sets of the manifest")),
        ({"flow_records": {"A_train": {"engine": {"engine": "x"}}}}, ("flow", "engine of A_train")),
        ({"network": {"sha256": "def"}}, ("code", "its file")),
        ({"initial_weights": {"sha256": "def"}}, ("weights", "initial weights")),
    ],
)
def test_runs_with_another_difference_or_one_seed_stay_apart(tmp_path, quiet, record, expected):
    folders = [write_run(tmp_path / name) for name in ("first", "again")]
    folders.append(write_run(tmp_path / "other", "seed=1", **record))
    runs = {folder.name: experiments.read_experiment(folder, quiet) for folder in folders}
    differences = run_differences.list_differences(runs["first"], runs["other"])
    assert [difference[:2] for difference in differences] == [expected, ("recipe", "seed")]
    assert len(run_differences.group_by_seed(list(runs), runs, quiet)) == 3


def test_the_videos_that_a_seed_holds_out_are_no_difference(tmp_path, quiet):
    runs = {}
    for seed, (trained, held_out) in enumerate([("ant", "bee"), ("bee", "ant")]):
        folder = write_run(
            tmp_path / trained,
            *(f"seed={seed}", "validate.split=train"),
            trained_on={"train": {"A_train": {trained: trained}}},
            validated_on={"train": {"A_train": {held_out: held_out}}},
        )
        runs[trained] = experiments.read_experiment(folder, quiet)
    assert run_differences.group_by_seed(list(runs), runs, quiet) == [["ant", "bee"]]
