"""Tables print numbers and names in full, whatever the width."""

import io
import re
import sys
from types import SimpleNamespace

import pytest
from rich.console import Console

from vsodpipe.cli.result import Result
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.tables import make_table, print_tables
from vsodpipe.score.metrics.table import get_metric
from vsodpipe.score.tables import MetricTable, make_metric_table

NAME = "a_video_with_a_long_name_0017"


@pytest.mark.parametrize("terminal", [False, True])
def test_no_text_is_truncated(
    terminal: bool, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: terminal)
    table = make_table("scores", ["video"], [f"col {n}" for n in range(9)])
    table.add_row(NAME, *["0.123"] * 9)
    print_tables(table)
    out = re.sub("\x1b[^m]*m", "", capsys.readouterr().out)  # without bold and italics
    assert "…" not in out and out.count("0.123") == 9
    assert (NAME in out) == (not terminal), "expected a line break in the name on a terminal only"
    assert (max(map(len, out.splitlines())) <= 80) == terminal


@pytest.mark.parametrize("text", [":smile:", "[red]a[/]", "[/]", "a\\", "a\\[b]"])
def test_the_text_of_a_user_stays_text(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    row = {"j_mean": 0.5}
    table = make_metric_table(MetricTable(text, text, [(text, row)], [get_metric("J")]))
    print_tables(table)
    assert capsys.readouterr().out.count(text) == 3
    shown: list[str] = []
    result = Result({}, [table])
    result._repr_pretty_(SimpleNamespace(text=shown.append), cycle=False)
    assert shown[0].count(text) == result._repr_html_().count(text) == 3
    reporter = Reporter()
    reporter.console = Console(file=io.StringIO(), force_terminal=True, width=200)
    with reporter.task(f"eval {text} of", 1, "frame"):
        pass
    assert f"eval {text} of" in reporter.console.file.getvalue()
