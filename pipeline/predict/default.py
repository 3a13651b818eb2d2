"""The network that predicts if none is chosen."""

from collections.abc import Callable

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _downloads

BEST, SMALL = "objects", "motion"
"""The default, and the network that takes its place where `objects` lacks its downloads."""


def is_at_hand(network: str) -> bool:
    """Return whether a network that comes with vsodpipe works without a download."""
    return network != BEST or not _downloads.missing()


def choose(warn: Callable[[str], None]) -> str:
    """Return the name of the default network; `warn` tells why if it is not the best one.

    What `objects` needs is downloaded on first use.
    """
    try:
        _downloads.weights(*_downloads.ALL)
    except WeightsError as error:
        warn(f"using {SMALL}, which segments only what moves, instead of {BEST}: {error}")
        return SMALL
    return BEST
