"""The fixed networks that `objects` downloads from Hugging Face."""

import logging
from collections.abc import Iterable
from functools import cache, partial
from pathlib import Path

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _hub

log = logging.getLogger(__name__)

ALL = DINO, SAM = "facebook/dinov2-small", "facebook/sam2.1-hiera-tiny"
MEGABYTES = {DINO: 88, SAM: 156}


def missing(hub_ids: Iterable[str] = ALL) -> str:
    """Return names and sizes of the networks that are not on this machine; empty if all are."""
    absent = (hub_id for hub_id in hub_ids if _hub.cached(hub_id) is None)
    return " and ".join(f"{hub_id} ({MEGABYTES[hub_id]} MB)" for hub_id in absent)


def weights(*hub_ids: str) -> list[Path]:
    """Return the files of weights. The first use downloads them, says so, and shows progress.

    Raises WeightsError where the hub cannot be reached.
    """
    # without a handler of the program, Python shows warnings on stderr
    text = "Downloading %s from huggingface.co, once (Apache-2.0)"
    announce_once = cache(partial(log.warning, text, missing(hub_ids)))
    try:
        return [_hub.fetch(hub_id, announce_once) for hub_id in hub_ids]
    except _hub.HubError as error:
        raise WeightsError(
            f"cannot download {missing(hub_ids)}, which objects needs: {error}. "
            "Connect to the network once, or use --checkpoint motion, which needs no download."
        ) from error
