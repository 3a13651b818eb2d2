"""What `vsodpipe download` does: fetch pretrained weights ahead of use, also for another machine.

With `out`, the files are copied, for working offline, to a folder that is laid out like `~/.cache`:

    huggingface/hub/models--facebook--dinov2-small/snapshots/COMMIT/model.safetensors
    torch/hub/checkpoints/raft_large_C_T_SKHT_V2-ff5fadd5.pth
"""

import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from rich import filesize

from vsodpipe import models
from vsodpipe.errors import WeightsError, shell, unknown
from vsodpipe.flows.engines.raft import weights as raft_weights
from vsodpipe.io.files import replace_atomically, write_bytes
from vsodpipe.models.networks import _downloads, _hub
from vsodpipe.runtime.downloads import DownloadError, compute_sha256
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True, kw_only=True)
class DownloadOptions:
    """Whose weights to download, and where to copy them."""

    names: Sequence[str] = ()
    """Networks and flow engines; by default all."""
    out: Path | None = None


def run(options: DownloadOptions, reporter: Reporter) -> Outcome:
    """Download and verify the weights. One that fails does not stop the others."""
    items = list_downloads(options.names)
    if not items:
        line = f"{', '.join(options.names)}: needs no download"
        return Outcome({"files": {}, "failed": {}}, (line,))
    files = {}
    failures = {}
    for item in items:
        try:
            file = _fetch(item)
        except DownloadError as error:
            failures[item] = str(error)
            reporter.warn(failures[item])
            continue
        if options.out is not None:
            file = _copy(item, file, options.out)
        files[item] = {
            "file": str(file),
            "bytes": file.stat().st_size,
            "sha256": compute_sha256(file),
        }
        reporter.say(f"{item}: {file} ({filesize.decimal(file.stat().st_size)})")
    value = {"files": files, "failed": failures}
    if failures:
        fault = f"cannot download {', '.join(failures)}. The other files are kept: run again."
        if not files:
            raise WeightsError(f"nothing was downloaded: {next(iter(failures.values()))}")
        return Outcome(value, fault=fault)
    if options.out is None:
        command = shell("vsodpipe", "download", *options.names, "--out", "weights")
        return Outcome(value, (f"To take them to another machine: {command}",))
    following = (
        f"copy the contents of {options.out} into ~/.cache on the machine without internet, or "
        "set HF_HOME and TORCH_HOME there to its folders huggingface and torch"
    )
    return Outcome(value, next=following)


def list_downloads(names: Sequence[str]) -> list[str]:
    """Return the ids on the hub and the names of RAFT that some networks and engines need.

    Without `names`, those of all built-in ones. Raises UsageError for an unknown name.
    """
    known = (*models.list_built_in(), *raft_weights.DEFAULT_WEIGHTS)
    items = []
    for name in names or known:
        if name not in known:
            raise unknown("network or engine with downloads", name, known)
        if name in raft_weights.DEFAULT_WEIGHTS:
            items.append(name)
        else:
            items += getattr(models.load(name), "DOWNLOADS", ())
    return list(dict.fromkeys(items))


def _fetch(item: str) -> Path:
    """Return the verified file in this machine's cache. Raises DownloadError."""
    if item in raft_weights.DEFAULT_WEIGHTS:
        return raft_weights.download_pretrained(raft_weights.DEFAULT_WEIGHTS[item])
    return _hub.fetch(item, _downloads.get_pin(item))


def _copy(item: str, file: Path, out: Path) -> Path:
    """Copy a cached file to its place in `out`, without links; return the copy."""
    if item in raft_weights.DEFAULT_WEIGHTS:
        copy = out / "torch" / "hub" / "checkpoints" / file.name
    else:
        commit = file.parent.name
        repository = out / "huggingface" / "hub" / file.parents[2].name
        write_bytes(repository / "refs" / "main", commit.encode())
        copy = repository / "snapshots" / commit / file.name
    if not (copy.is_file() and compute_sha256(copy) == compute_sha256(file)):
        with replace_atomically(copy) as partial:
            shutil.copyfile(file, partial)
    return copy
