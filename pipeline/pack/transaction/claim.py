"""The claim of a job on a store. A bucket has no locks, so the job that claims it last owns it.

Every change first reads the claim. An upload may still be under way when the claim is lost, so it
never replaces a file: what is in its way is deleted by a request of its own, after another look.
"""

import secrets
from collections.abc import Iterable
from dataclasses import dataclass

from vsodpipe.errors import VsodpipeError
from vsodpipe.io import remote
from vsodpipe.io.output import OutputFolder

OWNER = ".pack/owner"
"""The file in a store that has the token of its owner."""


@dataclass(frozen=True)
class ClaimedFolder(OutputFolder):
    """A store or a folder in it, whose changes raise VsodpipeError once another job claims it."""

    store: str
    token: bytes

    def check_claim(self) -> None:
        """Raise VsodpipeError if this job no longer owns the store."""
        if OutputFolder(self.store).read(OWNER) != self.token:
            raise VsodpipeError(
                f"{self.store}: another process is packing there, and has taken over. Run again "
                "when it has finished."
            )

    def write(self, name: str, *parts: bytes | memoryview) -> None:
        """See `OutputFolder`."""
        self.check_claim()
        super().write(name, *parts)

    def _upload(self, name: str, data: bytes) -> None:
        while not remote.create_file(remote.join_url(self.url, name), data):
            self.remove([name])

    def remove(self, names: Iterable[str]) -> None:
        """See `OutputFolder`."""
        if names := list(names):
            self.check_claim()
            super().remove(names)

    def move(self, name: str, target: str) -> None:
        """See `OutputFolder`."""
        self.check_claim()
        super().move(name, target)


def claim_store(output: OutputFolder) -> ClaimedFolder:
    """Take over the store in `output` from any other job, which may be dead or alive."""
    token = secrets.token_bytes(16)
    OutputFolder(output.url).write(OWNER, token)
    return ClaimedFolder(output.url, output.url, token)
