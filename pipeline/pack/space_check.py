"""Warn if a store is not going to fit on its disk, and propose settings with which it would."""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

import numpy as np
from rich import filesize

from vsodpipe.arrays import get_array
from vsodpipe.errors import shell
from vsodpipe.io.disk_space import describe_shortage, measure_free_bytes
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.settings import PackSettings, Size

_SHARES = {
    "image": {"jpeg": 0.17, "small": 0.09, "video": 0.04},
    "flow_image": {"lossless": 0.35, "jpeg": 0.05, "small": 0.03, "video": 0.02},
    "vectors": {"lossless": 0.5, "jpeg": 0.5, "small": 0.5, "video": 0.03},
}
"""Role -> compression -> the share of the raw bytes that remains, for DAVIS with flow of DIS."""
_DISCRETE_SHARE = 0.02
"""The same for masks and object IDs."""
_SMALLER_COMPRESSIONS = ("lossless", "jpeg", "small", "video")
_SHORT_SIDES = (480, 384, 256, 128)


@dataclass(frozen=True)
class StoreContent:
    """What a job is going to write."""

    settings: PackSettings
    frame_counts: Mapping[str, Mapping[Size, float]]
    """By array and native size."""

    def estimate_bytes(self) -> float:
        """Return the size of usual footage, without reading any."""
        total = 0.0
        for array, counts in self.frame_counts.items():
            role = get_array(array).role
            share = _SHARES.get(role.name, {}).get(self.settings.compression, 1)
            share = _DISCRETE_SHARE if role.is_discrete else share
            pixel_bytes = share * role.channels * np.dtype(role.dtype).itemsize
            for size, count in counts.items():
                total += count * math.prod(self.settings.choose_size(size)) * pixel_bytes
        return total


def warn_of_full_disk(
    url: str, content: StoreContent, reporter: Reporter, measured_bytes: float | None = None
) -> None:
    """Warn if `content` needs more than the free space. `measured_bytes` is a better estimate."""
    free_bytes = measure_free_bytes(url)
    usual_bytes = content.estimate_bytes()
    needed_bytes = usual_bytes if measured_bytes is None else measured_bytes
    copies = 2 if content.settings.container == "hdf5" else 1  # it is assembled from shards
    if free_bytes is None or not (
        shortage := describe_shortage("the new frames", copies * needed_bytes, free_bytes)
    ):
        return
    remedy = "Free some space, or choose another disk with --out."
    for options, settings in _list_smaller_settings(content.settings):
        smaller_bytes = copies * replace(content, settings=settings).estimate_bytes()
        smaller_bytes *= max(1, needed_bytes / usual_bytes)
        if smaller_bytes <= free_bytes:
            size = filesize.decimal(round(smaller_bytes))
            remedy += f" In a new store with {shell(*options)}, they would take about {size}."
            break
    reporter.warn(f"{url}: {shortage} {remedy}")


def _list_smaller_settings(settings: PackSettings) -> Iterator[tuple[list[str], PackSettings]]:
    """Yield options and their settings, those that lose the least first."""
    is_hdf5 = settings.container == "hdf5"
    compressions = _SMALLER_COMPRESSIONS[:1] if is_hdf5 else _SMALLER_COMPRESSIONS
    for side in (None, *_SHORT_SIDES):
        for compression in compressions:
            options = ["--compression", compression]
            options += ["--size", f"short:{side}"] if side else []
            size = side or settings.size
            yield options, PackSettings(size, compression, settings.container)
