"""Sending the warnings and notes of a task on a worker to its client, which shows them.

Outside such a task, messages are shown where they arise.
"""

import logging
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Literal

Kind = Literal["log", "warning", "note"]
"""A warning of a logger, one of a `Reporter`, or a line that `--quiet` hides."""
Message = tuple[Kind, str]


@dataclass(frozen=True)
class Outbox:
    """The messages of one task."""

    job: str
    """The same for all tasks that a client has submitted together."""
    post: Callable[[Message], None]
    """Sends a message at once, but it may arrive only after the result of the task."""
    messages: list[Message] = field(default_factory=list)
    """All messages so far, which are also returned with that result."""


current_outbox: ContextVar[Outbox | None] = ContextVar("outbox", default=None)
"""That of the task of this thread. The thread pools of `background` inherit it."""


def send_message(kind: Kind, text: str) -> bool:
    """Send a message to the client, and return True; return False outside a task on a worker."""
    outbox = current_outbox.get()
    if outbox is not None and (kind, text) not in outbox.messages:
        outbox.messages.append((kind, text))
        outbox.post((kind, text))
    return outbox is not None


def send_note(text: str) -> None:
    """The function `say` for a task on a worker."""
    send_message("note", text)


def get_job() -> str:
    """Return a key for warnings that are given once. A worker may outlast many jobs."""
    outbox = current_outbox.get()
    return "" if outbox is None else outbox.job


class _LogForwarder(logging.Handler):
    """A handler of the root logger, since an engine may log under any name."""

    def emit(self, record: logging.LogRecord) -> None:
        handlers = [handler for handler in _list_handlers(record.name) if handler is not self]
        if handlers and all(isinstance(handler, logging.NullHandler) for handler in handlers):
            return  # a library that is silent by default
        is_sent = send_message("log", record.getMessage())
        # Python uses its last resort only if it finds no handler, not even this one.
        if not (is_sent or handlers) and logging.lastResort is not None:
            logging.lastResort.handle(record)


def _list_handlers(name: str) -> Iterator[logging.Handler]:
    """Yield the handlers of a logger and of all loggers above it."""
    logger: logging.Logger | None = logging.getLogger(name)
    while logger is not None:
        yield from logger.handlers
        logger = logger.parent


_FORWARDER = _LogForwarder(logging.WARNING)


@dataclass(frozen=True)
class _WarningForwarder:
    """Stands in for `warnings.showwarning`, which is `show`."""

    show: Callable[..., None]

    def __call__(self, message: Warning | str, category: type[Warning], *place: Any) -> None:
        if not send_message("log", f"{category.__name__}: {message}"):
            self.show(message, category, *place)


@contextmanager
def open_outbox(outbox: Outbox) -> Iterator[None]:
    """Send the messages of the block to `outbox`, with logged warnings and Python's own."""
    if not isinstance(warnings.showwarning, _WarningForwarder):
        warnings.showwarning = _WarningForwarder(warnings.showwarning)  # type: ignore[assignment]
    logging.root.addHandler(_FORWARDER)
    token = current_outbox.set(outbox)
    try:
        yield
    finally:
        current_outbox.reset(token)
