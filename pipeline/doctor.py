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
from typing import Literal

from vsodpipe.runtime.cores import core_count

PACKAGES = (
    *("torch", "torchvision", "timm", "numpy", "opencv-python-headless", "pillow"),
    *("simplejpeg", "zarr", "h5py", "av", "numcodecs", "dask", "fsspec"),
)
MODULES = {"opencv-python-headless": "cv2", "pillow": "PIL"}
"""Packages that another one may provide, with their import names."""

EXTRAS = {
    "plots": (("matplotlib",), "eval --curves"),
    "detections": (("supervision",), "vsodpipe.detections in Python"),
    "remote": (("aiohttp", "s3fs"), "manifests and stores at https:// and s3://"),
    "serve": (("httptools", "starlette", "uvicorn", "uvloop"), "serve"),
    "tensorboard": (("tensorboard",), "train --log tensorboard"),
    "wandb": (("wandb",), "train --log wandb"),
    "mlflow": (("mlflow",), "train --log mlflow"),
}
"""Extra -> its modules, and the features that need them."""
SPEED_UPS = ("httptools", "uvloop")
"""Modules of extras without which everything works, only more slowly."""


@dataclass(frozen=True)
class Finding:
    """One line of the report."""

    group: Literal["versions", "devices", "extras"]
    name: str
    found: str
    fine: bool = True
    remedy: str = ""


def examine() -> list[Finding]:
    """Return all findings by group."""
    return [*_versions(), Finding("devices", "CPU", _cpu()), _cuda(), *_extras()]


def _versions() -> Iterator[Finding]:
    system = f"{platform.system()} {platform.release()}, {platform.machine()}"
    yield Finding("versions", "python", f"{platform.python_version()} ({system})")
    for package in ("vsodpipe", *PACKAGES):
        try:
            yield Finding("versions", package, metadata.version(package))
        except metadata.PackageNotFoundError:
            if find_spec(MODULES.get(package, package)) is not None:
                yield Finding("versions", package, "provided by another package")
            else:
                yield Finding("versions", package, "missing", False, f"pip install {package}")


def _cpu() -> str:
    pages = (
        os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") if sys.platform != "win32" else 0
    )
    return f"{core_count()} cores" + (f", {pages / 2**30:.0f} GiB memory" if pages else "")


def _cuda() -> Finding:
    try:
        with redirect_stderr(StringIO()):  # torch prints warnings on import
            import torch

            from vsodpipe.runtime.devices import resolve

            auto = resolve("auto")
            devices = [
                f"cuda:{number} {about.name}, {about.total_memory / 2**30:.0f} GiB"
                for number in range(torch.cuda.device_count())
                for about in [torch.cuda.get_device_properties(number)]
            ]
    except Exception as error:
        words = " ".join(str(error).split()) or type(error).__name__
        return Finding(
            "devices", "CUDA", words, False, "Install a torch build that matches the driver."
        )
    return Finding("devices", "CUDA", "; ".join(devices) or f"none: --device auto is {auto}")


def _extras() -> Iterator[Finding]:
    for extra, (modules, commands) in EXTRAS.items():
        needed = (module for module in modules if module not in SPEED_UPS)
        missing = [module for module in needed if find_spec(module) is None]
        state = f"{', '.join(missing)} missing, needed" if missing else "installed,"
        remedy = f"pip install '.[{extra}]'" if missing else ""
        yield Finding("extras", extra, f"{state} for: {commands}", not missing, remedy)
