"""Third-party checkpoints: safe loading, and checking that a state dict fits a network."""

import os
import warnings
import zipfile
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from vsodpipe.errors import WeightsError, few

STATE_DICT_KEYS = ("state_dict", "model", "model_state_dict", "net", "network", "weights", "params")
"""Common keys of the state dict in checkpoint files."""
WRAPPER_PREFIXES = ("module.", "_orig_mod.")
"""Key prefixes of DataParallel and torch.compile."""
SUBMODULE_PREFIX = "model."
"""Key prefix of a network inside another module."""
_MAX_NESTING = 3
"""Levels of `STATE_DICT_KEYS` around a state dict; the deepest known."""


class CompressedFileError(ValueError):
    """The file has compressed entries."""


class ChecksumError(ValueError):
    """The content of the file differs from what was saved."""


def load_safely(file: Path) -> Any:
    """Load a file written by `torch.save` or safetensors to the CPU: tensors and plain values only.

    Raises CompressedFileError for compressed entries: torch never writes them but would unpack
    them, so a small file could fill the memory. Raises ChecksumError for damaged entries, which
    torch would load. Other errors of torch have no common type.
    """
    if _is_safetensors(file):
        from safetensors.torch import load as load_safetensors

        return load_safetensors(file.read_bytes())  # not mapped: the file may be replaced later
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # about unusual pickles; callers check the content
        if not zipfile.is_zipfile(file):
            from vsodpipe.io.torch_legacy import load_legacy_format  # uses internals of torch

            with file.open("rb") as stream:
                return load_legacy_format(stream)
        with zipfile.ZipFile(file) as archive:
            if any(part.compress_type != zipfile.ZIP_STORED for part in archive.infolist()):
                raise CompressedFileError(
                    "it has compressed entries, which torch.save never writes"
                )
            _verify_checksums(archive)
        return torch.load(file, map_location="cpu", weights_only=True)


def _verify_checksums(archive: zipfile.ZipFile) -> None:
    """Raise ChecksumError for a damaged entry. If no checksum fits, torch has written none."""
    entries = [entry for entry in archive.infolist() if entry.file_size]
    if sum(entry.compress_size for entry in entries) > os.path.getsize(str(archive.filename)):
        raise ChecksumError("its entries overlap")
    damaged = []
    for entry in entries:
        try:
            with archive.open(entry) as stream:
                while stream.read(2**20):
                    pass
        except zipfile.BadZipFile:
            damaged.append(entry.filename)
    if 0 < len(damaged) < len(entries):
        raise ChecksumError(f"checksum mismatch in {few(damaged)}")


def _is_safetensors(file: Path) -> bool:
    """Return whether a file begins with the length of a JSON header, and that header."""
    with file.open("rb") as stream:
        start = stream.read(9)
    return start[8:] == b"{" and int.from_bytes(start[:8], "little") < file.stat().st_size


def plain_state(content: object) -> dict[str, Tensor] | None:
    """Return the state dict in `content`, without prefixes; None if there is none."""
    for _ in range(_MAX_NESTING):
        inner = content if isinstance(content, Mapping) else {}
        content = next(
            (inner[n] for n in STATE_DICT_KEYS if isinstance(inner.get(n), Mapping)), content
        )
    if not isinstance(content, Mapping) or not content:
        return None
    if not all(isinstance(tensor, Tensor) for tensor in content.values()):
        return None
    state = {strip_wrapper_prefixes(str(key)): tensor for key, tensor in content.items()}
    if all(key.startswith(SUBMODULE_PREFIX) for key in state):
        return {key.removeprefix(SUBMODULE_PREFIX): tensor for key, tensor in state.items()}
    return state


def strip_wrapper_prefixes(key: str) -> str:
    """Return `key` without wrapper prefixes."""
    while prefix := next((p for p in WRAPPER_PREFIXES if key.startswith(p)), None):
        key = key.removeprefix(prefix)
    return key


def align_keys(state: Mapping[str, Tensor], network: nn.Module) -> dict[str, Tensor]:
    """Return a state dict from `plain_state` with the keys of `network`, if only prefixes differ.

    The file may be that of a wrapper, such as a LightningModule, and the network's own keys may
    begin with what `plain_state` removes. Tied weights, which safetensors saves once, are repeated.
    """
    expected = network.state_dict(keep_vars=True)
    for prefix in _list_common_prefixes(state):
        for network_prefix in _list_common_prefixes(map(strip_wrapper_prefixes, expected)):
            network_keys = {
                strip_wrapper_prefixes(key).removeprefix(network_prefix): key for key in expected
            }
            if all(key.removeprefix(prefix) in network_keys for key in state):
                aligned = {network_keys[key.removeprefix(prefix)]: state[key] for key in state}
                by_tensor = {id(expected[key]): value for key, value in aligned.items()}
                tied = {k: by_tensor[id(v)] for k, v in expected.items() if id(v) in by_tensor}
                return {**tied, **aligned}
    return dict(state)


def _list_common_prefixes(keys: Iterable[str]) -> list[str]:
    """Return the module paths that all keys begin with: "", "model.", "model.net." and so on."""
    common = os.path.commonprefix(list(keys))
    return ["", *(common[: end + 1] for end, letter in enumerate(common) if letter == ".")]


@dataclass(frozen=True, kw_only=True)
class StateDictDiff:
    """How a state dict differs from the one that a network expects."""

    missing: tuple[str, ...]
    unexpected: tuple[str, ...]
    misshapen: tuple[str, ...]
    """Such as `key: expected (64, 3, 7, 7), got (64, 4, 7, 7)`."""

    @property
    def problems(self) -> tuple[str, ...]:
        """Reasons why the weights cannot be loaded; empty if they can."""
        kinds = {
            "missing": self.missing,
            "unexpected": self.unexpected,
            "with another shape": self.misshapen,
        }
        return tuple(f"{len(k)} tensors {kind}: {few(k, 3)}" for kind, k in kinds.items() if k)


def compare_state_dict(
    expected: Mapping[str, torch.Size | tuple[int, ...]], state: Mapping[str, Tensor]
) -> StateDictDiff:
    """Compare a state dict with the `expected` shapes by key.

    The step counters of batch norm may be missing: they are unused, and old files lack them.
    """
    shapes = {k: (tuple(expected[k]), tuple(state[k].shape)) for k in expected if k in state}
    return StateDictDiff(
        missing=tuple(k for k in expected if k not in state and not is_batch_norm_counter(k)),
        unexpected=tuple(k for k in state if k not in expected),
        misshapen=tuple(f"{k}: expected {a}, got {b}" for k, (a, b) in shapes.items() if a != b),
    )


def is_batch_norm_counter(key: str) -> bool:
    """Return whether a tensor counts the steps of a batch norm."""
    return key.endswith("num_batches_tracked")


def load_checked_state_dict(
    network: nn.Module, state: Mapping[str, Tensor], what: str, remedy: str
) -> None:
    """Load a state dict into `network`. Raises WeightsError, before any change, if it does not fit.

    The message starts with `what` and ends with `remedy`.
    """
    check_state_dict(network, state, what, remedy)
    network.load_state_dict(dict(state), strict=False)


def check_state_dict(
    network: nn.Module, state: Mapping[str, Tensor], what: str, remedy: str
) -> None:
    """Raise WeightsError if a state dict does not fit `network`."""
    expected = {key: value.shape for key, value in network.state_dict().items()}
    if problems := compare_state_dict(expected, state).problems:
        raise WeightsError(f"{what}: {'; '.join(problems)}. {remedy}")
