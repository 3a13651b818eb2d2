"""Fail unless the networks of a finished demo beat its baselines: `check_demo.py FOLDER`.

`.ci/run` calls this after the README's first command, so that the demo has to run only once.
"""

import sys
from pathlib import Path

BASELINES = ("all foreground", "centre blob", "flow magnitude")


def read_table(file):
    """Return method -> column -> text of the Markdown table in `file`."""
    lines = [line for line in file.read_text(encoding="utf-8").splitlines() if line[:1] == "|"]
    header, _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)
    return {row[0]: dict(zip(header, row, strict=True)) for row in rows}


def check_demo(folder):
    table = read_table(folder / "table.md")
    j, f, mae = (
        {name: float(row[key]) for name, row in table.items()} for key in ("J", "F", "MAE")
    )
    ours = "dbsnet (debug)"
    assert j["motion"] > 0.7 and j[ours] > 0.5, j
    assert "objects" not in j or j["objects"] > 0.8, j  # only there if its weights were downloaded
    for name in BASELINES:
        assert j[ours] > 2 * j[name] and j[ours] + f[ours] > 1.5 * (j[name] + f[name]), table
        assert mae[ours] < 0.5 * mae[name], mae
    assert (folder / "demo.png").stat().st_size


if __name__ == "__main__":
    check_demo(Path(sys.argv[1]))
