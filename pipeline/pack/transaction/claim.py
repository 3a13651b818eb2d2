"""Keeping two jobs from writing one store, also in a bucket, which has no locks.

A job claims a store by writing a random token into it, and the last job to do so owns the store.
Before every change, a job checks that the token is still its own.

An upload may still be under way when the claim is lost. So an upload never overwrites a file: the
old file is deleted by a separate request, after another check of the token.
"""

import secrets
from collections.abc import Iterable
from dataclasses import dataclass

from vsodpipe import record_files
from vsodpipe.errors import VsodpipeError
from vsodpipe.io import remote
from vsodpipe.io.output import OutputFolder

OWNER = f"{record_files.PACK_JOURNAL}/owner"
"""The file in a store that has the token of its owner."""


@dataclass(frozen=True)
class ClaimedFolder(OutputFolder):
    """A store or a folder in it, whose changes raise VsodpipeError once another job claims it."""

    store: str
    """The path or URL of the store, which holds the file with the token."""
    token: bytes

    def check_claim(self) -> None:
        """Raise VsodpipeError if this job no longer owns the store."""
        if OutputFolder(self.store).read(OWNER) != self.token:
            raise VsodpipeError(
                f"{self.store}: another process is packing there, and has taken over. Run again "
                "when it has finished."
            )

    def write(self, name: str, *parts: bytes | memoryview) -> None:
        """Write a file, if this job still owns the store."""
        self.check_claim()
        super().write(name, *parts)

    def _upload(self, name: str, data: bytes) -> None:
        """Create a remote file. If it exists, delete it first, which checks the claim again."""
        while not remote.create_file(remote.join_url(self.url, name), data):
            self.remove([name])

    def remove(self, names: Iterable[str]) -> None:
        """Delete files, if this job still owns the store."""
        if names := list(names):
            self.check_claim()
            super().remove(names)

    def move(self, name: str, target: str) -> None:
        """Rename a file, if this job still owns the store."""
        self.check_claim()
        super().move(name, target)


def claim_store(output: OutputFolder) -> ClaimedFolder:
    """Take over the store in `output` from any other job, which may be dead or alive."""
    token = secrets.token_bytes(16)
    OutputFolder(output.url).write(OWNER, token)
    return ClaimedFolder(output.url, output.url, token)
