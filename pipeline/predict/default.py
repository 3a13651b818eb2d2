"""The network that predicts if none is chosen."""

from collections.abc import Callable

from huggingface_hub.constants import HF_HUB_OFFLINE

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _downloads

BEST, SMALL = "objects", "motion"
"""The default, and the network that takes its place where `objects` lacks its downloads."""


def is_at_hand(network: str) -> bool:
    """Return whether a network that comes with vsodpipe works without a download."""
    return network != BEST or not _downloads.missing()


def choose(say: Callable[[str], None]) -> str:
    """Return the name of the default network; `say` tells if it is not the best one.

    What `objects` needs is downloaded on first use.
    """
    try:
        _downloads.weights(*_downloads.ALL)
    except WeightsError:
        remedy = "unset HF_HUB_OFFLINE" if HF_HUB_OFFLINE else "connect to huggingface.co once"
        say(
            f"Using {SMALL}, which marks what moves. For whole objects, {remedy}: vsodpipe then "
            f"downloads {_downloads.missing()}."
        )
        return SMALL
    return BEST
