"""The frozen networks that are downloaded from Hugging Face, pinned by commit and checksum."""

from pathlib import Path

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _hub
from vsodpipe.runtime.downloads import DownloadError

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
    return _hub.Pin(COMMITS[hub_id], SHA256[hub_id], f"{MEGABYTES[hub_id]} MB, Apache-2.0")


def is_cached(hub_id: str) -> bool:
    """Return whether the weights of a network are on this machine, and intact."""
    pin = get_pin(hub_id)
    file = _hub.find_cached(hub_id, pin)
    return file is not None and _hub.is_intact(file, pin)


def fetch_weights(*hub_ids: str) -> list[Path]:
    """Return the verified files of weights; downloads them on first use. Raises WeightsError."""
    try:
        return [_hub.fetch(hub_id, get_pin(hub_id)) for hub_id in hub_ids]
    except DownloadError as error:
        raise WeightsError(str(error)) from error
