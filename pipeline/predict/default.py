"""The network that predicts if none is chosen."""

from collections.abc import Callable

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _downloads

BEST = "objects"
"""The default network."""
FALLBACK = "motion"
"""Takes its place where its pretrained weights cannot be downloaded."""


def is_available_offline(network: str) -> bool:
    """Return whether a `network` that comes with vsodpipe works offline."""
    return network != BEST or all(map(_downloads.is_cached, _downloads.ALL))


def choose_network(warn: Callable[[str], None]) -> str:
    """Return the name of the default network; `warn` tells why if it is not the best one.

    What `objects` needs is downloaded on first use.
    """
    try:
        _downloads.fetch_weights(*_downloads.ALL)
    except WeightsError as error:
        warn(f"using {FALLBACK}, which segments only what moves, instead of {BEST}: {error}")
        return FALLBACK
    return BEST
