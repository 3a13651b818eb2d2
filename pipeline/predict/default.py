"""The network that predicts if none is chosen."""

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _downloads

BEST = "objects"
"""The default network."""
OFFLINE = "motion"
"""A weaker one, whose weights come with vsodpipe."""


def is_available_offline(network: str) -> bool:
    """Return whether a `network` that comes with vsodpipe works offline."""
    return network != BEST or all(map(_downloads.is_cached, _downloads.ALL))


def fetch_network(remedy: str) -> str:
    """Return the name of the default network, after any download that it needs.

    Raises WeightsError if that fails. `remedy` is the caller's way to choose `OFFLINE`.
    """
    try:
        _downloads.fetch_weights(*_downloads.ALL)
    except WeightsError as error:
        raise WeightsError(
            f"{error} Or use {remedy}, which needs no download, and segments only what moves."
        ) from error
    return BEST
