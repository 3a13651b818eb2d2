"""Who has sent a request. Clients state their names themselves, but cannot guess a key."""

import getpass
import hashlib
import json
import os
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Self
from urllib.parse import quote, unquote

NAME_HEADER = "x-sender"
ID_HEADER = "x-sender-id"
KEY_HEADER = "x-sender-key"
_MAX_CHARACTERS = 100


@dataclass(frozen=True)
class Sender:
    """A user on a machine. All fields are empty for a client that states nothing."""

    name: str = ""
    """`USER@MACHINE`, or the name that the web page has given to its browser."""
    id: str = ""
    """Tells apart senders of one name, as people who share an account."""
    key: str = field(default="", compare=False, repr=False)
    """The secret that opens the copies which this sender has sent. The server keeps its hash."""

    @classmethod
    def describe_this_user(cls) -> Self:
        try:
            user = getpass.getuser()
        except KeyError, OSError:  # a container may have no entry for its user
            user = "user"
        # The id is part of the paths of copies, which existing stores refer to.
        place = json.dumps([socket.gethostname(), os.path.expanduser("~")])
        return cls(
            f"{user}@{socket.gethostname()}", hashlib.sha256(place.encode()).hexdigest()[:16]
        )

    @classmethod
    def read_headers(cls, headers: Mapping[str, str]) -> Self:
        texts = (unquote(headers.get(name, "")) for name in (NAME_HEADER, ID_HEADER, KEY_HEADER))
        return cls(*("".join(filter(str.isprintable, text))[:_MAX_CHARACTERS] for text in texts))

    def format_headers(self) -> dict[str, str]:
        name = quote(self.name, safe="@", errors="replace")
        return {NAME_HEADER: name, ID_HEADER: self.id, KEY_HEADER: self.key}


UNKNOWN = Sender()
