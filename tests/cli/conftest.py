"""A small `vsodpipe demo`, run once for all tests that look at its results."""

from pathlib import Path

import pytest

from helpers.once import once
from helpers.zygote import Zygote

SMALL = """
from vsodpipe.run import demo
from vsodpipe.models.recipe import override
stage = override(demo._choose_stage(), ["epochs=1", "steps_per_epoch=2"])
demo._choose_stage = lambda: stage
demo.PRETRAINED = ("motion",)  # the other one is slow, and only shown where its backbone is
demo.FRAMES, demo.SIZE, demo.VIDEOS["DEMO_test"] = 11, (48, 72), 2
"""


@pytest.fixture(scope="session")
def made(tmp_path_factory: pytest.TempPathFactory, forks: Zygote) -> Path:
    """The parent folder of `demo`: clips of 11 frames, a network trained for two steps."""

    def make(folder: Path) -> None:
        ended = forks.at(folder, SMALL).run("demo", "--out", "demo", "--json")
        assert ended.code == 0, ended.err
        (folder / "printed.json").write_text(ended.out)

    return once(tmp_path_factory, "made", make)
