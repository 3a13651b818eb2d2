"""How many bytes of an upload go into one request. `page/upload.js` follows the same rules.

No fixed size works: nginx refuses more than 1 MB by default and ends slow requests, while parts
that are small enough for any link would each wait for a round trip on a fast one.
"""

MAX_BYTES = 8 * 2**20
FIRST_BYTES = 2**19
"""Below the limit of nginx, and quick enough on a slow link."""
MIN_BYTES = 2**13
QUICK_SECONDS = 2.0
"""A part that took less is followed by one of twice its size."""
SLOW_SECONDS = 15.0
"""A part that took more is followed by one of half its size, since proxies allow about a minute."""
PARTS_AFTER_FAILURE = 16
"""Parts that have to succeed after a failure before the size grows again."""


class PartSize:
    """Adapts the size of the parts to the link, and to the limit of a proxy."""

    def __init__(self) -> None:
        self._limit = MAX_BYTES
        self._parts_to_wait = 0
        self.bytes = min(FIRST_BYTES, MAX_BYTES)

    def limit_below(self, refused_bytes: int) -> bool:
        """Stay below a size that a proxy has refused; return False if no smaller one is left."""
        self.bytes = self._limit = max(MIN_BYTES, refused_bytes // 2)
        return refused_bytes > MIN_BYTES

    def note_failure(self, sent_bytes: int) -> None:
        self._shrink(sent_bytes)
        self._parts_to_wait = PARTS_AFTER_FAILURE

    def note_success(self, sent_bytes: int, seconds: float) -> None:
        self._parts_to_wait -= 1
        if seconds > SLOW_SECONDS:
            self._shrink(sent_bytes)
        elif seconds < QUICK_SECONDS and self._parts_to_wait <= 0 and sent_bytes == self.bytes:
            self.bytes = min(2 * self.bytes, self._limit)

    def _shrink(self, sent_bytes: int) -> None:
        self.bytes = min(self.bytes, max(MIN_BYTES, sent_bytes // 2))
