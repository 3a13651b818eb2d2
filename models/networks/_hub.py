"""Weights of backbones: from files, and from the Hugging Face hub."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import huggingface_hub
import huggingface_hub.constants
from safetensors.torch import load_file
from torch import Tensor, nn

from vsodpipe.errors import WeightsError
from vsodpipe.io import torch_file
from vsodpipe.runtime.downloads import compute_sha256, redact_logs, report_download

HUB_FILE = "model.safetensors"
_SHA256 = re.compile("[0-9a-f]{64}")


class Pin(NamedTuple):
    """One version of a model on the hub."""

    commit: str
    sha256: str
    description: str
    """Its size and licence, for the line that announces the download."""


def read_state_dict(path: Path) -> dict[str, Tensor]:
    """Load the state dict of a .safetensors or torch file; no code is run."""
    state = read_file(path)
    if not isinstance(state, dict) or not all(isinstance(v, Tensor) for v in state.values()):
        raise WeightsError(
            f"backbone weights: expected a dictionary of name -> tensor, got "
            f"{_describe_content(state)} ({path}). Save only the state_dict() of the backbone."
        )
    return state


def read_file(path: Path) -> Any:
    """Load a .safetensors or torch file with tensors and plain values only."""
    if not path.is_file():
        raise WeightsError(
            f"backbone weights: no such file: {path}. "
            "For --backbone-weights, name another file, imagenet or none."
        )
    try:
        if path.suffix == ".safetensors":
            return load_file(path)
        return torch_file.load_safely(path)
    except Exception as error:  # a corrupt pickle raises anything
        reason = str(error).strip().partition("\n")[0]
        raise WeightsError(
            f"backbone weights: {path} is not a readable .safetensors or .pth file of tensors "
            f"({reason}). Download or save it again."
        ) from error


def load_strictly(module: nn.Module, state: Mapping[str, Tensor], where: str) -> None:
    """Load `state` into `module`. Raises WeightsError, before any change, if it does not fit."""
    remedy = "Check that the file belongs to this backbone."
    torch_file.load_checked_state_dict(module, state, f"cannot load {where}", remedy)


def find_cached(hub_id: str, pin: Pin | None = None) -> Path | None:
    """Return the weights of a model on the hub if they are on this machine, intact or not."""
    revision = pin.commit if pin else None
    file = huggingface_hub.try_to_load_from_cache(hub_id, HUB_FILE, revision=revision)
    return Path(file) if isinstance(file, str) else None


def fetch(hub_id: str, pin: Pin | None = None) -> Path:
    """Return the local path of the weights of a model on the hub; downloads them on first use.

    A damaged file in the cache is downloaded again. Raises DownloadError.
    """
    cached = find_cached(hub_id, pin)
    if cached and is_intact(cached, pin):
        return cached
    name = f"{hub_id} ({pin.description})" if pin else hub_id
    with report_download(name, huggingface_hub.constants.ENDPOINT), redact_logs("huggingface_hub"):
        file = huggingface_hub.hf_hub_download(
            hub_id, HUB_FILE, revision=pin.commit if pin else None, force_download=bool(cached)
        )
        if not is_intact(Path(file), pin):
            raise ValueError("the file has a wrong SHA-256")
    return Path(file)


def is_intact(file: Path, pin: Pin | None) -> bool:
    """Return whether the content of a cached `file` has its SHA-256, as far as that is known.

    Without a `pin`, it is the name to which the hub's client has linked the file.
    """
    if pin is None and not (file.is_symlink() and _SHA256.fullmatch(file.readlink().name)):
        return True
    return compute_sha256(file) == (pin.sha256 if pin else file.readlink().name)


def _describe_content(state: object) -> str:
    if not isinstance(state, dict):
        return f"a {type(state).__name__}"
    return f"one with {', '.join(map(str, list(state)[:4])) or 'nothing'}"
