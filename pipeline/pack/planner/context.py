"""The inputs that all steps of the planner share.

`PlanContext` holds the options of one `pack` command, and caches what has been read about its
dataset. `Target` describes the store that already exists where the command is going to write.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.lists.videos import FrameList, is_list, read_list
from vsodpipe.errors import DataError
from vsodpipe.io import remote
from vsodpipe.models.recipe import Stage
from vsodpipe.pack import plan
from vsodpipe.pack.sources.dataset import screening
from vsodpipe.pack.sources.dataset.dataset_flow import DatasetFlow
from vsodpipe.pack.sources.decoded import listing
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.provenance.records import store_record
from vsodpipe.provenance.records.store_record import parse_settings
from vsodpipe.resolve import names
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import spare_metadata
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings


class PlanContext:
    """One `pack` command. Raises UsageError for an invalid `--size`.

    `stage` is the training stage of `--for`, if any. `reporter` gets the progress of reading.
    """

    def __init__(self, options: PackOptions, stage: Stage | None, reporter: Reporter) -> None:
        self.options = options
        self.stage = stage
        self.reporter = reporter
        self.root = catalogue.data_root(options.data)
        self.given = plan.read_given_settings(options)
        """The store settings that the user has given as options."""

    @property
    def needs_backward_flow(self) -> bool:
        """Whether the network of `--for` takes backward flow, which only decoding gives."""
        return self.stage is not None and self.stage.data.takes_backward_flow

    def find_named_store(self) -> Store | None:
        """Open the argument of the command if it is a store; else return None."""
        name = self.options.name
        if name.lower().endswith(".zip") or listing.is_video_argument(name):
            return None
        return names.find_store(name, self.options.data)

    @cached_property
    def frame_list(self) -> FrameList | None:
        """The argument of the command if it is a txt or CSV list of frames; else None."""
        name = self.options.name
        if self.options.more or not is_list(name) or listing.is_video_argument(name):
            return None
        return read_list(Path(name), self.root, self.reporter)

    @cached_property
    def screened(self) -> screening.ScreenedDataset:
        """The videos of the command's dataset, without those that `--skip-bad` leaves out."""
        return self.screen_folder(self.options.name, self.root)

    def screen_folder(self, name: str, root: Path) -> screening.ScreenedDataset:
        """List the dataset `name` in `root`, and with `--skip-bad` set its bad videos aside."""
        options = self.options
        if options.cluster is not None:  # its workers may have another working directory
            root = root.absolute()
        gets_flow = options.engine is not None
        return screening.screen_folder(name, root, skip_bad=options.skip_bad, gets_flow=gets_flow)

    @cached_property
    def flow_files(self) -> DatasetFlow:
        """The flow files of the dataset that is named."""
        return DatasetFlow(self.screened.dataset)


@dataclass(frozen=True)
class Target:
    """The path or URL to which a store is written, and the store that is there already."""

    url: str
    attributes: Mapping[str, Any]
    """Empty if there is no store."""
    settings: PackSettings | None
    """None if there is no store, or a corrupt one."""

    @property
    def has_flow(self) -> bool:
        """Whether there is a store with flow."""
        return self.attributes.get("flow") is not None


def inspect_target(url: str) -> Target:
    """Read the attributes and settings of the store at `url`, if there is one.

    Raises DataError for an unsupported URL, or for damaged metadata.
    """
    url = url.rstrip("/")
    if "://" in url:
        remote.open_filesystem(url)  # raises for an unsupported protocol
    else:
        spare_metadata.check_metadata(url)
    attributes = store_record.read_attributes(url) or {}
    with suppress(DataError):
        return Target(url, attributes, parse_settings(attributes, url))
    return Target(url, attributes, None)
