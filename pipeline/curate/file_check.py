"""`vsodpipe manifest --check`: validate manifests and all their files.

`check_manifests` runs the checks of `faults.py` in threads and returns a `Verdict`. Every file is
decoded (`quick`: only its header), and frame numbers are compared. A leak is an image in both
training and test data. With `quick`, leaks are found here by path; otherwise `curate.check` finds
them by comparing pixels.
"""

import collections
import math
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from vsodpipe.curate.faults import NO_DIGEST, PROBLEMS, DatasetCheck, Fault
from vsodpipe.datasets.card import find_card
from vsodpipe.datasets.masks.encoding_detection import UnclearMasksError
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.errors import DataError, counted
from vsodpipe.manifest import freshness
from vsodpipe.manifest.schema import Frame, Video
from vsodpipe.manifest.source import Source
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.runtime.background import map_ahead
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.progress import Counter, Reporter

MAX_LISTED_FAULTS = 5
"""Faults listed per kind; the others are only counted."""
_FRAMES_PER_TASK = 16
"""Frames per thread task."""
_OPPOSITE_ROLE = {"train": "test", "test": "train", "": ""}
"""A dataset's role is "train", "test", or "" if it takes no part in the search for leaks."""


@dataclass
class Verdict:
    """Result of a check: counts by kind, and the first faults of each kind."""

    quick: bool
    manifests: list[str] = field(default_factory=list)
    frames: dict[str, int] = field(default_factory=dict)
    """Number of checked frames by dataset."""
    problems: collections.Counter[str] = field(default_factory=collections.Counter)
    """Number of errors by kind, such as "missing"."""
    warnings: collections.Counter[str] = field(default_factory=collections.Counter)
    first: list[Fault] = field(default_factory=list)
    """The first `MAX_LISTED_FAULTS` errors or warnings of each kind."""

    @property
    def ok(self) -> bool:
        """Whether no error was found. Warnings do not count."""
        return not self.problems

    def add(self, fault: Fault) -> None:
        """Count a fault, and keep its details if it is among the first of its kind."""
        counts = self.problems if fault.kind in PROBLEMS else self.warnings
        if counts[fault.kind] < MAX_LISTED_FAULTS:
            self.first.append(fault)
        counts[fault.kind] += 1

    def as_dict(self) -> dict[str, Any]:
        """Return the result as plain JSON."""
        first = [{**asdict(fault), "remedy": fault.remedy} for fault in self.first]
        return {"ok": self.ok, **vars(self), "first": first}

    def format_faults(self) -> Iterator[str]:
        """Yield the first faults of each kind as text, and the number of others."""
        for kind, count in [*self.problems.items(), *self.warnings.items()]:
            yield from (fault.describe() for fault in self.first if fault.kind == kind)
            if count > MAX_LISTED_FAULTS:
                yield f"{kind}: {count - MAX_LISTED_FAULTS} more"

    def summarise(self) -> str:
        """Return a summary in one line."""
        checked = f"{counted(sum(self.frames.values()), 'frame')} of {', '.join(self.frames)}"
        how = "headers only, duplicates found by path" if self.quick else "every file read"
        counts = [f"{count} {kind}" for kind, count in self.problems.items()]
        return f"{checked} ({how}): {', '.join(counts) or 'no problem'}"


def check_manifests(
    sources: Sequence[Source],
    reporter: Reporter,
    *,
    quick: bool = False,
    threads: int = 0,
    data: Path | None = None,
) -> Verdict:
    """Check the names and files of all datasets in some manifests.

    Args:
        sources: The manifests.
        reporter: Shows progress.
        quick: Read only image headers.
        threads: Number of reading threads; 0 chooses it automatically.
        data: The data root in which a dataset's card is looked up if the manifest's root has none.
    """
    verdict = Verdict(quick)
    seen: _ImagesByRole = {"train": {}, "test": {}, "": {}}
    # reading headers is not faster with threads (benchmarks/manifest.py)
    videos = (v for source in sources for split in source.manifest.datasets for v in split.videos)
    max_pixels = max((math.prod(video.size) for video in videos), default=1)
    threads = threads or (1 if quick else choose_threads(THREAD_BYTES_PER_PIXEL * max_pixels))
    for source in sources:
        verdict.manifests.append(str(source.file))
        for dataset in list_datasets(source):
            split = dataset.split
            root = Path(dataset.root) if dataset.has_local_files else None
            verdict.frames[split.dataset] = verdict.frames.get(split.dataset, 0) + split.frames
            card_and_split = find_card(split.original_name, root) or find_card(
                split.original_name, data
            )
            card = card_and_split[0] if card_and_split else None
            checker = DatasetCheck(dataset, card, quick)
            fault_kinds = set()
            with reporter.task(f"check {split.dataset}", split.frames, "frame") as counter:
                for fault in chain(
                    checker.check_names(), _check_files(checker, threads, seen, counter)
                ):
                    verdict.add(fault)
                    fault_kinds.add(fault.kind)
            # missing and corrupt files are already reported
            if not fault_kinds & {"missing", "damaged", "size", "flow"}:
                if outdated := freshness.find_fault(source, [split.dataset]):
                    verdict.add(Fault("outdated", split.dataset, str(outdated).removesuffix(".")))
    return verdict


class _SeenImage(NamedTuple):
    """A frame that was checked."""

    checker: DatasetCheck
    video: Video
    frame: Frame

    @property
    def file(self) -> str:
        return self.checker.dataset.locate_file(self.frame.img)

    @property
    def location(self) -> str:
        return self.checker.format_location(self.video, self.frame)


_ImagesByRole = dict[str, dict[str | int, _SeenImage]]
"""train, test or neither -> hash (or path, if files are not read) -> the first such image."""


def _check_files(
    checker: DatasetCheck, threads: int, seen: _ImagesByRole, counter: Counter
) -> Iterator[Fault]:
    """Read the files of a dataset in threads, and yield their faults, including repeated images.

    `seen` collects the images of all datasets, and is updated.
    """
    encoding = WHITE_ON_BLACK
    split = checker.dataset.split
    try:
        if not checker.quick:
            encoding = checker.dataset.mask_encoding
    except UnclearMasksError as error:
        yield Fault("mask", split.dataset, str(error).rstrip("."))
    except DataError:  # missing or corrupt files are reported below
        pass

    def check_frames(
        task: tuple[Video, Sequence[Frame]],
    ) -> tuple[list[_SeenImage], list[Fault], list[int]]:
        """Return (images, faults, image hashes) for some frames of a video."""
        video, frames = task
        images = [_SeenImage(checker, video, frame) for frame in frames]
        return images, *checker.check_files(video, frames, encoding)

    tasks = (
        (video, video.frames[start : start + _FRAMES_PER_TASK])
        for video in split.videos
        for start in range(0, len(video.frames), _FRAMES_PER_TASK)
    )
    with ThreadPoolExecutor(threads, "check") as pool:
        for images, faults, digests in map_ahead(check_frames, tasks, pool, 4 * threads):
            yield from faults
            keys: Sequence[str | int] = digests
            if not digests:  # a quick check compares paths
                keys = [image.file for image in images]
            yield from _find_repeats(images, keys, seen)
            counter.advance(len(images))


def _find_repeats(
    images: Sequence[_SeenImage], keys: Sequence[str | int], seen: _ImagesByRole
) -> Iterator[Fault]:
    """Yield a fault for each image that repeats in its video, or is in both train and test.

    `keys` has the hash or the path of each image. The images are added to `seen`.
    """
    checker = images[0].checker
    # A full check leaves leaks to `curate.check`, so its images get no role.
    role = classify_split(checker.dataset.split.split) if checker.quick else ""
    same_role = seen[role]
    opposite_role = seen[_OPPOSITE_ROLE[role]]
    for image, key in zip(images, keys, strict=True):
        if key == NO_DIGEST:
            continue
        # Repeats count only within a video, so an image of another video is replaced.
        if key not in same_role or same_role[key].video is not image.video:
            same_role[key] = image
        earlier_image = same_role[key]
        kind = "repeat"
        if role and key in opposite_role:
            earlier_image = opposite_role[key]
            kind = "leak"
        elif earlier_image.file == image.file:
            continue  # the same path is reported as a duplicate
        yield Fault(kind, image.location, f"the same image as {earlier_image.location}", image.file)


def classify_split(name: str | None) -> str:
    """Return the role of a split: "train", or "test" for any evaluation data, including val.

    Returns "" for a split that is unnamed or may contain both, such as `all` of MSRA-B.
    """
    if not name or name == "all":
        return ""
    return "train" if name.startswith("train") else "test"
