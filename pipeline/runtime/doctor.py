"""Report versions, devices and missing optional packages. Broken packages are reported too."""

import os
import platform
import sys
from collections.abc import Iterator
from contextlib import redirect_stderr
from dataclasses import dataclass
from importlib import metadata
from importlib.util import find_spec
from io import StringIO
from itertools import groupby
from typing import Literal

from rich.table import Table
from rich.text import Text

from vsodpipe.runtime import opencv
from vsodpipe.runtime.cores import count_cores
from vsodpipe.runtime.progress import escape_unprintable

PACKAGES = (
    *("torch", "torchvision", "timm", "numpy", "opencv-python-headless", "pillow"),
    *("simplejpeg", "zarr", "h5py", "av", "numcodecs", "dask", "fsspec"),
)
"""The dependencies whose versions are reported."""
IMPORT_NAMES = {"opencv-python-headless": "cv2", "pillow": "PIL"}
"""Packages that another one may provide, with their import names."""

EXTRAS = {
    "plots": (("matplotlib",), "eval --curves"),
    "detections": (("supervision",), "vsodpipe.detections in Python"),
    "remote": (("aiohttp", "s3fs", "yarl"), "manifests and stores at https:// and s3://"),
    "serve": (("fastapi", "httptools", "starlette", "uvicorn", "uvloop"), "serve"),
    "tensorboard": (("tensorboard",), "train --log tensorboard"),
    "wandb": (("wandb",), "train --log wandb"),
    "mlflow": (("mlflow",), "train --log mlflow"),
}
"""Extra -> its modules, and the features that need them."""
SPEED_UPS = ("httptools", "uvloop")
"""Modules of extras without which everything works, only more slowly."""


@dataclass(frozen=True)
class DoctorCheck:
    """One line of the report. Its fields are the keys of `doctor --json`."""

    group: Literal["versions", "devices", "extras"]
    name: str
    found: str
    fine: bool = True
    remedy: str = ""


def check_environment() -> list[DoctorCheck]:
    """Return all findings, ordered by group."""
    findings = [*_check_versions(), _check_cpu(), _check_bf16(), gpus := _check_cuda()]
    if gpus.found.startswith("cuda:"):
        findings.append(_check_triton())
    return [*findings, *_check_extras()]


def tabulate_findings(findings: list[DoctorCheck]) -> Table:
    """Return `findings`, which are ordered by group, as a table with a heading for each group."""
    table = Table(box=None, show_header=False, padding=(0, 2, 0, 0))
    for group, members in groupby(findings, key=lambda finding: finding.group):
        table.add_row(Text.assemble((group, "bold")))
        for finding in members:
            status = ("ok", "green") if finding.fine else ("--", "yellow")
            text = escape_unprintable(finding.found)
            if finding.remedy:
                text += f"\n{escape_unprintable(finding.remedy)}"
            table.add_row(Text.assemble("  ", status, f" {finding.name}"), text)
    return table


def _check_versions() -> Iterator[DoctorCheck]:
    system = f"{platform.system()} {platform.release()}, {platform.machine()}"
    yield DoctorCheck("versions", "python", f"{platform.python_version()} ({system})")
    for package in ("vsodpipe", *PACKAGES):
        if IMPORT_NAMES.get(package) == "cv2" and (fault := _find_opencv_fault()):
            yield DoctorCheck("versions", package, fault, fine=False)
            continue
        try:
            yield DoctorCheck("versions", package, metadata.version(package))
        except metadata.PackageNotFoundError:
            if find_spec(IMPORT_NAMES.get(package, package)) is not None:
                yield DoctorCheck("versions", package, "provided by another package")
            else:
                remedy = f"pip install {package}"
                yield DoctorCheck("versions", package, "missing", fine=False, remedy=remedy)


def _find_opencv_fault() -> str:
    try:
        return opencv.find_fault() if find_spec("cv2") else ""
    except Exception as error:
        return f"cv2 cannot be imported: {error}"


def _check_cpu() -> DoctorCheck:
    description = f"{count_cores()} cores"
    if sys.platform != "win32":
        memory_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        description += f", {memory_bytes / 2**30:.0f} GiB memory"
    return DoctorCheck("devices", "CPU", description)


def _check_bf16() -> DoctorCheck:
    try:
        with redirect_stderr(StringIO()):
            from vsodpipe.runtime.torch_precision import has_cpu_bf16, has_fast_cpu_bf16
    except Exception:  # the check of CUDA names the cause
        return DoctorCheck("devices", "CPU bf16", "unknown without torch", fine=False)
    if has_fast_cpu_bf16():
        return DoctorCheck("devices", "CPU bf16", "in hardware: usually faster than fp32")
    if has_cpu_bf16():
        return DoctorCheck("devices", "CPU bf16", "in hardware, but may be slower than fp32 on Arm")
    return DoctorCheck("devices", "CPU bf16", "emulated: may be much slower than fp32")


def _check_cuda() -> DoctorCheck:
    devices = []
    try:
        with redirect_stderr(StringIO()):  # torch prints warnings on import
            import torch

            from vsodpipe.runtime import cuda
            from vsodpipe.runtime.devices import find_best_device

            auto = find_best_device()
            indices = range(torch.cuda.device_count())
            for fault in filter(None, [cuda.describe_cpu_build(), *map(cuda.find_fault, indices)]):
                cause, _, remedy = fault.rpartition(". ")
                remedy += ", or use --device cpu."
                return DoctorCheck("devices", "CUDA", cause, fine=False, remedy=remedy)
            for index in indices:
                gpu = torch.cuda.get_device_properties(index)
                devices.append(f"cuda:{index} {gpu.name}, {gpu.total_memory / 2**30:.0f} GiB")
    except Exception as error:
        cause = " ".join(str(error).split()) or type(error).__name__
        remedy = "Install a torch build that matches the driver."
        return DoctorCheck("devices", "CUDA", cause, fine=False, remedy=remedy)
    return DoctorCheck("devices", "CUDA", "; ".join(devices) or f"none: --device auto is {auto}")


def _check_triton() -> DoctorCheck:
    from vsodpipe.runtime import cuda

    if fault := cuda.find_triton_fault():
        found = f"--compile cannot use RAFT's own GPU kernels, because {fault}"
        remedy = "They need Linux, a C compiler such as gcc, and the headers of Python."
        return DoctorCheck("devices", "Triton", found, fine=False, remedy=remedy)
    return DoctorCheck("devices", "Triton", "found with a C compiler, for --compile")


def _check_extras() -> Iterator[DoctorCheck]:
    for extra, (modules, features) in EXTRAS.items():
        needed = (module for module in modules if module not in SPEED_UPS)
        missing = [module for module in needed if find_spec(module) is None]
        if missing:
            state = f"{', '.join(missing)} missing, needed for: {features}"
            remedy = f"pip install 'vsodpipe[{extra}]'"
            yield DoctorCheck("extras", extra, state, fine=False, remedy=remedy)
        else:
            yield DoctorCheck("extras", extra, f"installed, for: {features}")
