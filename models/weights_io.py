"""Find, load and write a file of weights, ours or another's. Loading never runs its code."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import torch

from vsodpipe import models
from vsodpipe.errors import WeightsError, check_local
from vsodpipe.io import torch_file
from vsodpipe.io.files import replace_atomically
from vsodpipe.models.provenance import find_run_checkpoint

SHIPPED = Path(models.networks.__path__[0])
"""The folder of the pretrained weights that come with vsodpipe, named like their networks."""
Write = Callable[[dict[str, Any], Path], None]
"""Writes the content of a checkpoint to a file, as `write_atomically` does."""


class DamagedCheckpointError(WeightsError):
    """A file does not load, or differs from its checksums."""


def write_atomically(content: dict[str, Any], file: Path) -> None:
    with replace_atomically(file) as partial, open(partial, "wb") as opened:
        try:
            torch.save(content, opened)
        except RuntimeError as error:  # torch's error for a full disk
            if isinstance(error.__context__, OSError):
                raise error.__context__ from error
            raise


def locate(path: Path) -> Path:
    """Return the checkpoint file of `path`: a file, a run folder, or a name such as `motion`.

    For a run this is the best checkpoint of the last stage, or the latest if it has no validation.
    """
    check_local("checkpoint", path)
    if path.is_dir():
        if file := find_run_checkpoint(path):
            return file
        raise WeightsError(f"{path} is not a run folder: expected {path / 'checkpoints/last.pt'}.")
    shipped = SHIPPED / f"{path.name}.pt"
    if not path.exists() and str(path) == path.name and shipped.is_file():
        return shipped
    if not path.is_file():
        raise WeightsError(
            f"{path}: no such checkpoint. Name a run folder or a .pt file.", path=path
        )
    return path


def load(file: Path) -> Any:
    """Load a torch `file` with tensors and plain values only; no code is run.

    Raises WeightsError for other contents and for compressed archives.
    """
    try:
        return torch_file.load_safely(file)
    except Exception as error:  # the unpickler raises anything for a corrupt file
        if code := re.search(r"(?:GLOBAL|global:?) ([\w.]+)", str(error)):
            raise WeightsError(
                f"{file}: needs to run {code[1]} for loading, which is not allowed. "
                "If you trust the file, load it with torch and save only its state dict."
            ) from error
        if isinstance(error, torch_file.CompressedFileError):
            raise WeightsError(f"{file}: {error}.") from error
        if isinstance(error, torch_file.ChecksumError):
            raise DamagedCheckpointError(
                f"{file}: corrupt: {error}. Copy it again, or use another checkpoint of its run."
            ) from error
        raise DamagedCheckpointError(
            f"{file}: not a checkpoint of plain tensors, or corrupt. Expected a run folder or a "
            "file from torch.save or safetensors."
        ) from error


def what(content: object) -> str:
    """Describe the `content` of a file that is not a vsodpipe checkpoint."""
    if isinstance(content, dict):
        tensors = [k for k, v in content.items() if isinstance(v, torch.Tensor)]
        if tensors:
            return f"a bare state dict of {len(tensors)} tensors such as {tensors[0]}"
        return f"a dictionary of {', '.join(map(str, list(content)[:5]))}"
    return f"a {type(content).__name__}"
