"""Weights of backbones: from files, and from the Hugging Face hub."""

import logging
import re
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import huggingface_hub
import huggingface_hub.constants
import huggingface_hub.utils
from safetensors.torch import load_file
from torch import Tensor, nn

from vsodpipe.errors import WeightsError
from vsodpipe.io import torch_file
from vsodpipe.runtime import downloads
from vsodpipe.runtime.downloads import DownloadError

log = logging.getLogger(__name__)

HUB_FILE = "model.safetensors"
HUB_TIMEOUTS = (5.0, 15.0, 45.0)
"""Seconds to wait for the hub in each attempt: a machine without internet soon goes on, and a slow
mirror gets its time."""
_NO_SUCH_COMMIT = (400, 403, 404)
"""What mirrors answer that only have `main`."""


class Pin(NamedTuple):
    """One version of a model on the hub."""

    commit: str
    sha256: str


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


def get_endpoint() -> str:
    """Return the address of the hub, which HF_ENDPOINT may replace by that of a mirror."""
    return str(huggingface_hub.constants.ENDPOINT)


def find_cached(hub_id: str, pin: Pin | None = None) -> Path | None:
    """Return the weights of a model on the hub if they are on this machine, and intact."""
    return next((file for file in _list_cached_files(hub_id, pin) if _is_intact(file, pin)), None)


def fetch(hub_id: str, announce: Callable[[], None] | None = None, pin: Pin | None = None) -> Path:
    """Return the local path of the weights of a model on the hub; downloads them on first use.

    A corrupt file in the cache is downloaded again. With `announce`, which is called before a
    download, a progress bar is shown. Raises DownloadError.
    """
    file = find_cached(hub_id, pin)
    if file is not None:  # works offline
        return file
    corrupt = _list_cached_files(hub_id, pin)
    forces_download = bool(corrupt)

    def download(attempt: int) -> Path:
        nonlocal forces_download
        options = _choose_revision(hub_id, pin, HUB_TIMEOUTS[min(attempt, len(HUB_TIMEOUTS) - 1)])
        if forces_download:
            options["force_download"] = True
        log.info("fetching %s from %s", hub_id, get_endpoint())
        if announce is not None:
            announce()
        with _silence_hub(bars=announce is not None):
            file = Path(huggingface_hub.hf_hub_download(hub_id, HUB_FILE, **options))
        if not _is_intact(file, pin):
            forces_download = True
            raise _checksum_error(hub_id, downloads.compute_sha256(file), attempts=2)
        return file

    folder = Path(huggingface_hub.constants.HF_HUB_CACHE)
    try:
        return downloads.retry_download(download, get_endpoint(), folder, "HF_HUB_CACHE")
    except DownloadError as error:
        if not corrupt:
            raise
        cause = f"{corrupt[0]} has a wrong SHA-256, and {error}"
        raise DownloadError(cause, error.remedy) from error


def _list_cached_files(hub_id: str, pin: Pin | None) -> list[Path]:
    """Return the files in the cache: of the pinned commit, and of `main`."""
    paths = [huggingface_hub.try_to_load_from_cache(hub_id, HUB_FILE)]
    if pin is not None:
        paths.insert(0, huggingface_hub.try_to_load_from_cache(hub_id, HUB_FILE, None, pin.commit))
    return [Path(path) for path in paths if isinstance(path, str)]


def _is_intact(file: Path, pin: Pin | None) -> bool:
    """Return whether a file has the pinned SHA-256, or else the one that the hub named it by."""
    expected = pin.sha256 if pin else file.resolve().name
    return not _is_sha256(expected) or downloads.compute_sha256(file) == expected


def _is_sha256(text: str) -> bool:
    return re.fullmatch("[0-9a-f]{64}", text) is not None


def _choose_revision(hub_id: str, pin: Pin | None, timeout: float) -> dict[str, Any]:
    """Return the options of the download: the pinned commit, if the server has it.

    This HEAD request also checks the connection, for which the hub's own retries take a minute.
    """

    def head(revision: str | None) -> Any:
        url = huggingface_hub.hf_hub_url(
            hub_id, HUB_FILE, revision=revision, endpoint=get_endpoint()
        )
        with _silence_hub():
            return huggingface_hub.get_hf_file_metadata(url, timeout=timeout)

    if pin is None:
        head(None)
        return {}
    try:
        head(pin.commit)
        return {"revision": pin.commit}
    except Exception as error:  # depends on the HTTP library of the hub
        if downloads.find_http_status(error) not in _NO_SUCH_COMMIT:
            raise
    etag = head(None).etag or ""
    if _is_sha256(etag) and etag != pin.sha256:
        raise _checksum_error(hub_id, etag, attempts=1)
    return {}


def _checksum_error(hub_id: str, sha256: str, attempts: int) -> DownloadError:
    cause = f"{get_endpoint()} sends a file with the wrong SHA-256 {sha256[:16]}... for {hub_id}"
    return DownloadError(cause, "Choose another server with HF_ENDPOINT.", attempts, 0.0)


@contextmanager
def _silence_hub(bars: bool = False) -> Iterator[None]:
    """Silence the log and warnings of the hub during the block, and its progress unless `bars`."""
    logger = logging.getLogger("huggingface_hub")
    level = logger.level
    no_bars = huggingface_hub.utils.are_progress_bars_disabled()
    logger.setLevel(logging.CRITICAL)
    hides_bars = not bars and not no_bars
    if hides_bars:
        huggingface_hub.utils.disable_progress_bars()
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            yield
    finally:
        logger.setLevel(level)
        if hides_bars:
            huggingface_hub.utils.enable_progress_bars()


def _describe_content(state: object) -> str:
    if not isinstance(state, dict):
        return f"a {type(state).__name__}"
    return f"one with {', '.join(map(str, list(state)[:4])) or 'nothing'}"
