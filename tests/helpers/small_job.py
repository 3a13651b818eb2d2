"""A training of two convolutions, which takes a fraction of a second."""

from pathlib import Path

from vsodpipe.manifest.source import Source
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.recipe import Stage
from vsodpipe.train.settings import Job

NETWORK = "plainnet"
"""In `tests/extra_models`; the tests of training know it."""
SMALL = (
    *('data.datasets=["TINY_train", "DAVIS_train"]', "epochs=1", "batch=2"),
    *("precision=fp32", "validate.split=val"),
)


def stages(*assignments: str) -> tuple[Stage, ...]:
    return choose_stages(NETWORK, ["debug"], [*SMALL, *assignments], None)


def job(source: Source, run: Path, *assignments: str) -> Job:
    return Job(NETWORK, source, stages(*assignments), run, "cpu", 0)
