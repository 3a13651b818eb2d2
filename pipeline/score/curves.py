"""Plots of precision-recall and F-measure curves, as PNG, SVG or PDF.

They need matplotlib (extra `plots`).
"""

import io
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from vsodpipe.errors import UsageError, check_suffix
from vsodpipe.io.files import write_bytes
from vsodpipe.score import tables
from vsodpipe.score.results import EvalResult

SUFFIXES = (".png", ".svg", ".pdf")


def check_plot_file(file: Path) -> None:
    """Raise UsageError if `plot_curves` cannot write `file`."""
    check_suffix("--curves", file, SUFFIXES)
    if find_spec("matplotlib") is None:
        raise UsageError('--curves needs matplotlib. Install it: pip install "vsodpipe[plots]"')


def plot_curves(result: EvalResult, file: Path) -> None:
    """Plot the curves of all methods in `result` to `file`, with one row per dataset."""
    from matplotlib.figure import Figure

    by_dataset = tables.group_by_dataset(result)
    figure = Figure(figsize=(9, 4.2 * len(by_dataset)), layout="constrained")
    rows = figure.subplots(len(by_dataset), 2, squeeze=False)
    for (dataset, methods), (left, right) in zip(by_dataset.items(), rows, strict=True):
        for name, scored in methods.items():
            method = _escape_label(name)
            curves = scored["curves"]
            best = max(curves["f_curve"])
            left.plot(curves["recall"], curves["precision"], label=method)
            right.plot(range(256), curves["f_curve"], label=f"{method} (max {best:.3f})")
        title = _escape_label(dataset)
        _label_axes(left, f"{title}: precision and recall", "recall", "precision", (0, 1))
        _label_axes(right, f"{title}: F-measure", "threshold", "F", (0, 255))
    data = io.BytesIO()
    kind = file.suffix.lower()[1:]
    # no time stamp, so that equal results give equal files
    stamp = {"svg": {"Date": None}, "pdf": {"CreationDate": None}}.get(kind)
    figure.savefig(data, format=kind, dpi=200, metadata=stamp)
    write_bytes(file, data.getvalue())


def _escape_label(name: str) -> str:
    """Escape a name for matplotlib, which interprets $ and hides labels that start with _."""
    text = tables.escape_name(name).replace("$", r"\$")
    return f" {text}" if text.startswith("_") else text


def _label_axes(axes: Any, title: str, x: str, y: str, limits: tuple[float, float]) -> None:
    axes.set(title=title, xlabel=x, ylabel=y, xlim=limits, ylim=(0, 1))
    axes.grid(alpha=0.3)
    axes.legend(fontsize="small")
