"""The fixture `caplog`, with one handler for all tests.

The logging plugin of pytest visits the hundreds of loggers of torch six times for each test.
"""

import logging
from collections.abc import Iterator

import pytest


class CapturedLog(logging.Handler):
    """Keeps the messages that reach the root logger. Wrong arguments of a message fail the test."""

    def __init__(self) -> None:
        super().__init__()
        self.setFormatter(logging.Formatter(logging.BASIC_FORMAT))
        self.clear()

    def emit(self, record: logging.LogRecord) -> None:
        self.text += f"{self.format(record)}\n"
        self.records.append(record)
        self.messages.append(record.message)

    def clear(self) -> None:
        self.text = ""
        self.records: list[logging.LogRecord] = []
        self.messages: list[str] = []


_LOG = CapturedLog()


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop() -> Iterator[None]:
    logging.root.addHandler(_LOG)
    try:
        return (yield)
    finally:
        logging.root.removeHandler(_LOG)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    """Start each test with an empty log, and show the log if the test fails."""
    _LOG.clear()
    try:
        return (yield)
    finally:
        item.add_report_section("call", "log", _LOG.text)


@pytest.fixture
def caplog() -> CapturedLog:
    """What the test has logged so far, without the messages of its fixtures."""
    return _LOG
