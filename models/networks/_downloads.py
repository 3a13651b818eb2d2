"""The frozen networks that are downloaded from Hugging Face, pinned by commit and checksum."""

import logging
from collections.abc import Iterable
from functools import cache, partial
from pathlib import Path

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _hub
from vsodpipe.runtime.downloads import DownloadError

log = logging.getLogger(__name__)

DINO = "facebook/dinov2-small"
SAM = "facebook/sam2.1-hiera-tiny"
ALL = (DINO, SAM)
MEGABYTES = {DINO: 88, SAM: 156}
COMMITS = {
    DINO: "ed25f3a31f01632728cabb09d1542f84ab7b0056",
    SAM: "de431c4043854a71d8101e17995dfe596bf101a5",
}
SHA256 = {
    DINO: "ae1e99fcefd534ed978cdeb8326f08030c96e28b7a81ffcbc98a857c84d14be1",
    SAM: "48c14467e5cf9e51870511feb72c89688e82dd74523142c0538b663e193ac2a7",
}


def get_pin(hub_id: str) -> _hub.Pin:
    """Return the version of a network that vsodpipe's weights were trained with."""
    return _hub.Pin(COMMITS[hub_id], SHA256[hub_id])


def describe_missing(hub_ids: Iterable[str] = ALL) -> str:
    """Return names and sizes of the networks that are not intact here; empty if all are."""
    absent = (hub_id for hub_id in hub_ids if _hub.find_cached(hub_id, get_pin(hub_id)) is None)
    return " and ".join(f"{hub_id} ({MEGABYTES[hub_id]} MB)" for hub_id in absent)


def fetch_weights(*hub_ids: str) -> list[Path]:
    """Return the verified files of weights. The first use downloads them, and says so.

    Raises WeightsError with the cause and its remedy.
    """
    # without a handler of the program, Python shows warnings on stderr
    text = "Downloading %s from %s, once (Apache-2.0)"
    announce_once = cache(
        partial(log.warning, text, describe_missing(hub_ids), _hub.get_endpoint())
    )
    try:
        return [_hub.fetch(hub_id, announce_once, get_pin(hub_id)) for hub_id in hub_ids]
    except DownloadError as error:
        raise WeightsError(
            f"cannot download {describe_missing(hub_ids)}: {error}. {error.remedy}"
        ) from error
