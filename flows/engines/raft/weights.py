"""Find, download and identify RAFT weights, with the keys of torchvision or the published code.

    report = raft_weights.examine(state_dict)  # which network, which keys, does it load

Both have the same tensors and differ only in their keys.
"""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import torch
from torchvision.models import WeightsEnum, optical_flow

from vsodpipe.errors import WeightsError
from vsodpipe.flows.engines.raft.princeton import convert_keys
from vsodpipe.io import torch_file
from vsodpipe.io.files import write_bytes
from vsodpipe.io.torch_file import StateDictDiff, plain_state
from vsodpipe.runtime import downloads
from vsodpipe.runtime.downloads import DownloadError
from vsodpipe.runtime.python_call import spell_options

NETWORKS = {"raft_large": optical_flow.raft_large, "raft_small": optical_flow.raft_small}
SILENCE_SECONDS = 30
"""Time without data after which a download fails."""
RANDOM_SOURCE = "random numbers"
"""The source of untrained weights."""
# not torchvision's DEFAULT, which may change
DEFAULT_WEIGHTS = {
    "raft_large": optical_flow.Raft_Large_Weights.C_T_SKHT_V2,
    "raft_small": optical_flow.Raft_Small_Weights.C_T_V2,
}


type Weights = str | Path | WeightsEnum | Mapping[str, torch.Tensor]


@dataclass(frozen=True, kw_only=True)
class WeightsReport(StateDictDiff):
    """How well a state dict fits the most similar RAFT network."""

    engine: str
    """`raft_large` or `raft_small`."""
    keys: str
    """Naming of the keys: `torchvision` or `princeton`."""
    tensors: int
    """Matching tensors."""


def examine_state_dict(state: Mapping[str, torch.Tensor]) -> WeightsReport | None:
    """Return how well `state` fits RAFT, with torchvision's or Princeton's keys.

    `state` is from `plain_state`. Returns None if less than half of the tensors fit.
    """
    renamed = convert_keys(state)
    tensors = state if renamed is None else renamed
    engine = max(NETWORKS, key=lambda name: len(_find_matching_keys(name, tensors)))
    expected = _list_shapes(engine)
    fitting = _find_matching_keys(engine, tensors)
    if 2 * len(fitting) < len(expected):
        return None
    keys = "torchvision" if renamed is None else "princeton"
    differences = vars(torch_file.compare_state_dict(expected, tensors))
    return WeightsReport(engine=engine, keys=keys, tensors=len(fitting), **differences)


def identify_engine(file: Path) -> str | None:
    """Return the RAFT network whose weights are in `file`; None for any other file."""
    try:
        state = plain_state(torch_file.load_safely(file))
    except Exception:  # torch.load raises anything for a bad file, which the engine then reports
        return None
    report = None if state is None else examine_state_dict(state)
    return report.engine if report else None


def identify_pretrained(engine: str, sha256: str) -> str | None:
    """Return the name of the torchvision weights with this hash; None if unknown."""
    records = type(DEFAULT_WEIGHTS[engine])
    return next((r.name for r in records if sha256.startswith(_get_hash_prefix(r))), None)


def _find_matching_keys(name: str, state: Mapping[str, torch.Tensor]) -> set[str]:
    expected = _list_shapes(name)
    return {key for key in expected.keys() & state.keys() if state[key].shape == expected[key]}


@cache
def _list_shapes(name: str) -> dict[str, tuple[int, ...]]:
    with torch.device("meta"):
        return {key: tuple(t.shape) for key, t in NETWORKS[name]().state_dict().items()}


def load_weights(
    name: str, weights: Weights | None, untrained: bool = False
) -> tuple[dict[str, torch.Tensor], str, str, str]:
    """Return the state dict of `weights`, its source, its id and its SHA-256.

    If `untrained`, weights that would be downloaded are random, and only the start of their
    SHA-256 is known.
    """
    if isinstance(weights, Mapping):
        state = _extract_state_dict(name, weights, "a state dict")
        return state, "a state dict", "state dict", _hash_state_dict(state)
    record = _find_pretrained(name, weights)
    if untrained and record is not None and not _get_cache_path(record).exists():
        return (
            _initialise_network(name).state_dict(),
            RANDOM_SOURCE,
            record.name,
            _get_hash_prefix(record),
        )
    file, identity, digest = _locate_file(name, weights)
    return _read_state_dict(name, file), str(file), identity, digest


def _hash_state_dict(state: dict[str, torch.Tensor]) -> str:
    digest = hashlib.sha256()
    for key, tensor in sorted(state.items()):
        array = tensor.detach().cpu().float().contiguous().numpy()
        digest.update(f"{key} {array.shape};".encode() + array.tobytes())
    return digest.hexdigest()


def _locate_file(name: str, weights: str | Path | None) -> tuple[Path, str, str]:
    """Return the file of the `weights`, their id and their SHA-256."""
    records = type(DEFAULT_WEIGHTS[name])
    record = _find_pretrained(name, weights)
    weights = str(weights)
    file = Path(weights).expanduser() if record is None else _fetch_pretrained(record)
    try:
        digest = downloads.compute_sha256(file)
    except OSError as error:
        raise WeightsError(
            f"{name} weights: expected a file, or one of {', '.join(r.name for r in records)}, "
            f"got '{weights}' ({error.strerror})."
        ) from error
    # identified by content, wherever the file is
    return file, identify_pretrained(name, digest) or file.name, digest


def _find_pretrained(name: str, weights: str | Path | None) -> Any:
    """Return the torchvision weights that are named in any of its ways; None for a file."""
    if weights is None:
        return DEFAULT_WEIGHTS[name]
    member = str(weights)  # an enum gives a name such as Raft_Large_Weights.C_T_V2
    for network, default in DEFAULT_WEIGHTS.items():
        prefix = f"{type(default).__name__}."
        if member.startswith(prefix) and member.removeprefix(prefix) in type(default).__members__:
            if network != name:
                raise WeightsError(f"{name} weights: {member} needs the engine {network}.")
            member = member.removeprefix(prefix)
    return type(DEFAULT_WEIGHTS[name]).__members__.get(member)


def _get_cache_path(record: Any) -> Path:
    """Return the path of torchvision weights in torch's cache, which torchvision uses too."""
    return Path(torch.hub.get_dir()) / "checkpoints" / Path(record.url).name


def _get_hash_prefix(record: Any) -> str:
    """Return the start of the SHA-256, which is part of torchvision's file name."""
    return Path(record.url).stem.rpartition("-")[2]


def _fetch_pretrained(record: Any) -> Path:
    """Return the file of torchvision weights. Raises WeightsError with alternatives."""
    try:
        return download_pretrained(record)
    except DownloadError as error:
        raise WeightsError(
            f"{error} Or use your own file with {spell_options(weights='FILE')}, or "
            f"{spell_options(engine='dis')}, which needs no weights."
        ) from error


def download_pretrained(record: Any) -> Path:
    """Return the file of the torchvision weights `record`, after a download if missing or corrupt.

    Raises DownloadError.
    """
    file = _get_cache_path(record)  # not by torchvision's loader, which would print to stdout
    prefix = _get_hash_prefix(record)
    if not (file.is_file() and downloads.compute_sha256(file).startswith(prefix)):
        with downloads.report_download(f"RAFT's weights {record.name}", record.url):
            import httpx2  # unlike torch.hub, it has a time limit

            response = httpx2.get(record.url, timeout=SILENCE_SECONDS, follow_redirects=True)
            content = response.raise_for_status().content
            if not hashlib.sha256(content).hexdigest().startswith(prefix):
                raise ValueError("the file has a wrong SHA-256")
            write_bytes(file, content)
    return file


def _initialise_network(name: str) -> optical_flow.RAFT:
    """Return the network `name` with random weights; the caller's generator stays as it is."""
    with torch.random.fork_rng(devices=[]), torch.device("cpu"):
        return NETWORKS[name]().float()  # the caller's default dtype could round the weights


def build_network(name: str, state: dict[str, torch.Tensor], source: str) -> optical_flow.RAFT:
    """Return the network `name` with the `state` dict from `source`, in evaluation mode."""
    network = _initialise_network(name)
    (sibling,) = NETWORKS.keys() - {name}
    remedy = f"Expected the keys of torchvision or Princeton's RAFT ({source})."
    if _list_shapes(sibling).keys() == state.keys():
        remedy = f"These are weights of {sibling}: use {spell_options(engine=sibling)} ({source})."
    torch_file.load_checked_state_dict(network, state, f"{name} weights", remedy)
    return network.eval()


def _read_state_dict(name: str, file: Path) -> dict[str, torch.Tensor]:
    try:
        saved = torch_file.load_safely(file)
    except Exception as error:  # torch.load raises anything for a bad file
        raise WeightsError(
            f"{name} weights: {file} cannot be read: expected a state dict saved by torch.save "
            f"({type(error).__name__}). Download the file again."
        ) from error
    return _extract_state_dict(name, saved, str(file))


def _extract_state_dict(name: str, saved: object, source: str) -> dict[str, torch.Tensor]:
    """Return the state dict in `saved`, with torchvision's keys."""
    state = plain_state(saved)
    if state is None:
        raise WeightsError(
            f"{name} weights: expected a state dict of tensors only, got {type(saved).__name__} "
            f"({source}). Save network.state_dict() alone."
        )
    return convert_keys(state) or state
