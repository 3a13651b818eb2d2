"""A plug-in with which the workers of `-n` share the compilation of new and changed test files.

Each worker imports every file. In the same order, all would compile a file at the same moment; from
opposite ends, each finds half of the files compiled.
"""

from collections.abc import Generator

import pytest


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Let every second worker go through folders backwards."""
    report = yield
    worker = int(collector.config.workerinput["workerid"].removeprefix("gw"))
    if worker % 2 and isinstance(collector, pytest.Directory):
        report.result.reverse()
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Give all workers the same order of tests again, as xdist requires."""
    items.sort(key=lambda item: item.path.parts)
