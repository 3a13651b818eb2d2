"""The frozen networks and backbones from Hugging Face that are pinned by commit and checksum."""

from pathlib import Path

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _hub
from vsodpipe.runtime.downloads import DownloadError

DINO = "facebook/dinov2-small"
SAM = "facebook/sam2.1-hiera-tiny"
ALL = (DINO, SAM)
"""The frozen networks."""
_RESNET34, _RESNET50, _VGG16 = (f"timm/{n}.tv_in1k" for n in ("resnet34", "resnet50", "vgg16"))
MEGABYTES = {DINO: 88, SAM: 156, _RESNET34: 87, _RESNET50: 102, _VGG16: 553}
COMMITS = {
    DINO: "ed25f3a31f01632728cabb09d1542f84ab7b0056",
    SAM: "de431c4043854a71d8101e17995dfe596bf101a5",
    _RESNET34: "1b7b21cca82ff974d341713f777bf740c2db38c4",
    _RESNET50: "78f3ecfdb38e06d9b8397f662e7ab8fee96026fa",
    _VGG16: "b8d8aa2dd860af9233c8c67385a8097fd6c35d3f",
}
SHA256 = {
    DINO: "ae1e99fcefd534ed978cdeb8326f08030c96e28b7a81ffcbc98a857c84d14be1",
    SAM: "48c14467e5cf9e51870511feb72c89688e82dd74523142c0538b663e193ac2a7",
    _RESNET34: "0bb82595a564991a9d424708b33f5d843f5aaed7f6c0886ff10849ff97022235",
    _RESNET50: "5d061a3c593d795bfe682d9b152bafbcf550579873492def3515b46db1189888",
    _VGG16: "57b026918159a6bf9faf8405c3a551903768e7138989d9c6224a14227203fad8",
}


def get_pin(hub_id: str) -> _hub.Pin | None:
    """Return the version of a model that vsodpipe uses; None if it takes the latest one."""
    if hub_id not in COMMITS:
        return None
    terms = "Apache-2.0" if hub_id in ALL else "trained on ImageNet"
    return _hub.Pin(COMMITS[hub_id], SHA256[hub_id], f"{MEGABYTES[hub_id]} MB, {terms}")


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
