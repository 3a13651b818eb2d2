"""Which characters a server accepts in paths and other arguments."""

import re

_FORBIDDEN = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Control characters, line breaks, what reverses the direction of text, and undecodable bytes."""


def is_plain_line(text: str) -> bool:
    """Return whether `text` is safe in a log or a path.

    Unlike `str.isprintable`, this accepts the spaces and joiners of all scripts, such as the narrow
    space in the names of macOS's screen recordings.
    """
    return not _FORBIDDEN.search(text)
