"""The type of a job as the queue returns it, and as the API sends it."""

from typing import Any, TypedDict


class JobRecord(TypedDict):
    """One job. `routes.JobView` describes the same keys for the OpenAPI schema."""

    id: int
    kind: str
    """The command, a key of `kinds.KINDS`."""
    arguments: dict[str, Any]
    """The arguments of the request."""
    command: str
    """The same job as a shell command."""
    data_set: str | None
    """The first dataset that the job locks; None if it locks none."""
    state: str
    """One of `queue.STATES`."""
    code: int | None
    """The exit code of its process."""
    created: float
    """In seconds since the epoch, like `started` and `ended`."""
    started: float | None
    ended: float | None
    progress: dict[str, Any] | None
    """The latest progress event."""
    message: str | None
    """The last line of its log, or why it has failed or is queued again."""
    summary: Any
    """The result of the command, as with --json."""
