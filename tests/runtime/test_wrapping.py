"""Messages wrap in a terminal, and nowhere else."""

import pytest

from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.wrapping import wrap_line


@pytest.mark.parametrize(
    "command",
    [
        "vsodpipe flow 'my. clips,  old' --data . --engine dis && vsodpipe manifest --data ..",
        """--set 'data.datasets=["A_train", "B_train"]' --set data.without_flow=zero""",
        'curl -X POST -H "Authorization: Bearer $(cat a.token)" http://lab/api/jobs/1/cancel',
        "rm -r 'runs/it'\"'\"'s, a run with a very long name'",
    ],
)
def test_prose_wraps_and_commands_stay_whole(command):
    text = f"error: vsodpipe stopped, as the run's data cannot be read at all. Use: {command}"
    first, *middle, last = wrap_line(text, 30).split("\n")
    assert last == f"  {command}" and " ".join(map(str.strip, (first, *middle, last))) == text
    assert all(line.startswith("  ") and len(line) <= 30 for line in middle)


@pytest.mark.parametrize("is_terminal", [False, True])
def test_only_a_terminal_gets_several_lines(vsodpipe, monkeypatch, capsys, is_terminal):
    monkeypatch.setattr("sys.stderr.isatty", lambda: is_terminal)
    monkeypatch.setenv("COLUMNS", "40")
    Reporter().warn("word " * 20)
    for text in (capsys.readouterr().err, vsodpipe("manifest")[2]):
        assert (text.count("\n") > 1) == ("\n  " in text) == is_terminal
