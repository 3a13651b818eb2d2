"""Replace the folders of an imported video that hold *labels*: masks, object IDs and maps.

Users paint in these folders, and a converted label outlasts its source. So `LabelFolders` tells
`io.replacement` which files the import wrote. The previous version of a mask or of object IDs is
always kept, and that of a map if its source is gone. The record of a folder has a fingerprint of
the source files of each label.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path

from vsodpipe import arrays, record_files
from vsodpipe.datasets.importing import source_record
from vsodpipe.datasets.importing.import_record import MASK_RULE
from vsodpipe.datasets.masks.objects import Objects
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import derived, replacement
from vsodpipe.io.files import remove_atomically
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.images import VIDEO_SUFFIXES
from vsodpipe.io.inventory import KEY, FileInventory, index_files
from vsodpipe.io.replacement import OldResult
from vsodpipe.io.set_aside import FileKeeper, Reason
from vsodpipe.runtime.progress import Reporter

MAP_INPUT = "the map"
"""The key among the inputs of a record that marks the folder of a given map."""
_MASK_FOLDERS = frozenset(arrays.TABLE[name].folder for name in ("gt", *Objects._fields))


@dataclass(frozen=True)
class LabelFolders:
    """Writes and deletes the labels of one dataset during an import."""

    dataset: Path
    keeper: FileKeeper
    force: bool
    is_resumed: bool = False
    """Whether an import of the dataset was interrupted, perhaps in the middle of a video."""

    @contextmanager
    def build_folder(
        self,
        folder: Path,
        record: derived.Record,
        inputs: Callable[[], Mapping[str, str]],
        is_whole: Callable[[derived.Record], bool],
        *,
        is_quiet: bool = False,
    ) -> Iterator[Path | None]:
        """Yield a folder to fill as `derived.build_result` does; None if `folder` is up to date."""
        record_file = folder / record_files.CONVERTED_MASKS
        replacement.recover_folder(folder)
        with derived.build_result(
            record_file,
            record,
            inputs,
            anew=self.force or not record_file.is_file(),  # the user may have made the folder
            is_whole=is_whole,
            say=(lambda _: None) if is_quiet else self.keeper.reporter.say,
            keeper=self.keeper,
            describe_old=partial(self._describe_old, folder, record),
        ) as draft:
            yield draft

    def clear_folder(self, folder: Path) -> None:
        """Delete what imports have written to a folder."""
        replacement.recover_folder(folder)
        if folder.is_dir():
            old = self._describe_old(folder)
            replacement.clear_folder(folder, record_files.CONVERTED_MASKS, old, self.keeper)

    def drop_folder(self, folder: Path) -> None:
        """Delete a folder of labels, in which the user's files cannot stay either."""
        if folder.is_dir():
            self.release_files(folder, index_files(folder, record_files.CONVERTED_MASKS).values())
            remove_atomically(folder)

    def release_files(
        self, folder: Path, files: Iterable[Path], reason: Reason = Reason.EDITED
    ) -> None:
        """Make it safe to delete `files` of a folder of labels."""
        by_name = {file.relative_to(folder).as_posix(): file for file in files}
        replacement.release_files(by_name, self._describe_old(folder), self.keeper, reason)

    def is_given_map(self, folder: Path) -> bool:
        """Return whether an existing folder of object IDs or void pixels is not from masks."""
        record = _read_record(folder)
        return MAP_INPUT in record.inputs if record else folder.exists()

    def _describe_old(
        self, folder: Path, new_record: derived.Record | None = None, draft: Path | None = None
    ) -> OldResult:
        """Return what is known of the files in `folder`, which `draft` is going to replace."""
        old = replace(describe_labels(folder), has_masks=has_masks(folder))
        record = _read_record(folder)
        if record is None:
            return old
        if new_record and record.inputs.get(MASK_RULE) != new_record.inputs.get(MASK_RULE):
            self.keeper.note_other_setting()
        if new_record and draft and (KEY in record.made or _has_same_rule(record, new_record)):
            # An edit stays where the sources are the same, even if they are read in another way.
            # Without an inventory, only a draft of the same reading shows what was written.
            same_names = (name for name, _ in record.inputs.items() & new_record.inputs.items())
            written = FileInventory.take({name: draft / name for name in same_names})
            old = replace(old, inventory=FileInventory(old.inventory.marks | written.marks))

        def is_only_copy(name: str) -> bool:
            # A map's record has the name of its source, whose suffix may differ.
            return fingerprint_by_stem.get(Path(name).stem) not in self._source_fingerprints

        fingerprint_by_stem = {Path(name).stem: value for name, value in record.inputs.items()}
        return replace(old, is_only_copy=is_only_copy, keeps_edit=replacement.is_undamaged)

    @cached_property
    def _source_fingerprints(self) -> set[str]:
        """Those of the existing files from which earlier imports have converted maps."""
        recorded = source_record.read_converted_files(self.dataset)
        files = (file for file in recorded if Path(file).suffix.lower() not in VIDEO_SUFFIXES)
        return set(compute_fingerprints({"0": f} for f in files if os.access(f, os.R_OK)))


@contextmanager
def open_labels(dataset: Path, force: bool, reporter: Reporter) -> Iterator[LabelFolders]:
    """Yield the `LabelFolders` of an import, and afterwards tell the user what was set aside."""
    is_resumed = (dataset / record_files.UNFINISHED_IMPORT).exists()
    with FileKeeper(dataset, reporter) as keeper:
        yield LabelFolders(dataset, keeper, force, is_resumed)


def has_masks(folder: Path) -> bool:
    """Return whether a folder of labels holds masks, object IDs or void pixels."""
    return folder.name in _MASK_FOLDERS


def describe_labels(folder: Path) -> OldResult:
    """Return which files of a folder of labels an import has written."""
    record = _read_record(folder)
    if record and (written := FileInventory.parse(record.made)):
        return OldResult(inventory=written)
    is_map = folders.guess_kind(folder) not in (None, "gt") or folders.is_flow_name(folder.name)
    if record is None and not is_map:  # the user has made this folder
        return OldResult()
    # Earlier releases wrote no inventory, and for maps no record.
    links = {name: file for name, file in index_files(folder).items() if file.is_symlink()}
    doubtful_names = set(record.inputs) if record else set()
    if not (record or links):
        doubtful_names = {file.name for file in folders.list_images(folder)}
    return OldResult(
        inventory=FileInventory.take(links, {}), is_doubtful=doubtful_names.__contains__
    )


def _read_record(folder: Path) -> derived.Record | None:
    with suppress(DataError):
        return derived.read_record(folder / record_files.CONVERTED_MASKS)
    return None


def _has_same_rule(old: derived.Record, new: derived.Record) -> bool:
    return all(old.inputs.get(key) == new.inputs.get(key) for key in (MASK_RULE, "IDs"))


def has_all_files(folder: Path, names: Iterable[str]) -> bool:
    """Return whether `folder` has these files. The links of earlier releases do not count."""
    return all((folder / name).is_file() and not (folder / name).is_symlink() for name in names)


def is_file_or_link_to(file: Path, source: Path) -> bool:
    """Return whether `file` exists and, if it is a link, points to `source`."""
    if file.is_symlink():
        return os.path.realpath(file) == os.path.realpath(source)
    return file.is_file()
