"""Replace the folders of an imported video that hold *labels*: masks, object IDs and maps.

Users paint in these folders, and a converted label outlasts its source. So `LabelFolders` tells
`io.replacement` which files the import wrote, and which of them it could not write again. The
record of a folder has a fingerprint of the source files of each label.
"""

import os
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.importing import source_record
from vsodpipe.datasets.importing.import_record import MASK_RULE
from vsodpipe.datasets.importing.import_types import ImportFrame
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import derived, replacement
from vsodpipe.io.files import remove_atomically
from vsodpipe.io.fingerprints import combine_digests, compute_digests
from vsodpipe.io.images import VIDEO_SUFFIXES
from vsodpipe.io.inventory import KEY, FileInventory, index_files
from vsodpipe.io.replacement import OldResult
from vsodpipe.io.set_aside import FileKeeper, Reason
from vsodpipe.runtime.progress import Reporter

MAP_INPUT = "the map"
"""The key among the inputs of a record that marks the folder of a given map."""
_PARTS = "parts"
"""The key in `made` with the digests of the source files of each label that has several."""

Sources = Mapping[str, Sequence[Path]]
"""The file name of each label -> the files that it is made from."""


@dataclass(frozen=True)
class LabelSources:
    """The source files of a dataset's labels, which are read only if a label is dropped."""

    dataset: Path
    list_files: Callable[[], Iterable[Path | str]]
    """Returns the source files of all labels of this command, including those that it skips."""

    def has_source(self, record: derived.Record, name: str, has_frame: bool) -> bool:
        """Return whether the files still exist from which the label `name` was made.

        Files are recognised by content. Empty masks are all alike, so a content of several files
        proves nothing for a label that has left its source while its frame stays.
        """
        with suppress(KeyError, TypeError):
            return all(self._has_file(digest, has_frame) for digest in record.made[_PARTS][name])
        fingerprint = record.inputs.get(name, "")
        is_from_nothing = fingerprint == combine_digests({})  # as with --unlabelled empty
        return is_from_nothing or self._has_file(self._by_fingerprint.get(fingerprint), has_frame)

    def _has_file(self, digest: str | None, must_be_unique: bool) -> bool:
        return digest in self._existing and not (must_be_unique and self._counts[digest] > 1)

    @cached_property
    def _recorded(self) -> dict[str, str]:
        recorded = source_record.read_converted_files(self.dataset).items()
        return {f: digest for f, digest in recorded if Path(f).suffix.lower() not in VIDEO_SUFFIXES}

    @cached_property
    def _digests(self) -> dict[str, str]:
        named = {*map(os.path.realpath, self.list_files()), *self._recorded}
        files = [file for file in named if os.access(file, os.R_OK)]
        return dict(zip(files, compute_digests(files), strict=True))

    @cached_property
    def _existing(self) -> set[str]:
        return set(self._digests.values())

    @cached_property
    def _counts(self) -> Counter[str | None]:
        return Counter(digest for _, digest in self._digests.items() | self._recorded.items())

    @cached_property
    def _by_fingerprint(self) -> dict[str, str]:
        return {combine_digests({"0": digest}): digest for digest in self._existing}


@dataclass(frozen=True)
class LabelFolders:
    """Writes and deletes the labels of one dataset during an import."""

    keeper: FileKeeper
    force: bool
    sources: LabelSources
    is_resumed: bool = False
    """Whether an import of the dataset was interrupted, perhaps in the middle of a video."""
    frames: Collection[str] = ()
    """The names of the frames that the video at hand is going to have."""

    def select_video(self, frames: Sequence[ImportFrame]) -> "LabelFolders":
        return replace(self, frames={frame.stem for frame in frames})

    @contextmanager
    def build_folder(
        self,
        folder: Path,
        record: derived.Record,
        inputs: Callable[[], Mapping[str, str]],
        sources: Sources,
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
            if draft is not None and any(len(files) > 1 for files in sources.values()):
                digests = iter(compute_digests(f for files in sources.values() for f in files))
                record.made[_PARTS] = {
                    name: [next(digests) for _ in files] for name, files in sources.items()
                }

    def clear_folder(self, folder: Path, superseded: Collection[str] = ()) -> None:
        """Delete what imports have written to a folder.

        The files named in `superseded` come from masks that have been corrected.
        """
        replacement.recover_folder(folder)
        if not folder.is_dir():
            return
        old = self._describe_old(folder)
        is_only_copy = old.is_only_copy
        old = replace(old, is_only_copy=lambda name: name not in superseded and is_only_copy(name))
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
        old = describe_labels(folder)
        record = _read_record(folder)
        if record is None:
            return old
        if new_record and draft and (KEY in record.made or _has_same_rule(record, new_record)):
            # An edit stays where the sources are the same, even if they are read in another way.
            # Without an inventory, only a draft of the same reading shows what was written.
            same_names = (name for name, _ in record.inputs.items() & new_record.inputs.items())
            written = FileInventory.take({name: draft / name for name in same_names})
            old = replace(old, inventory=FileInventory(old.inventory.marks | written.marks))
        superseded = new_record.inputs if new_record else {}

        def is_only_copy(name: str) -> bool:
            file = folder / name
            # Nobody would look for the original of a link among unpacked or received files.
            has_original = (
                file.is_symlink() and record_files.SOURCES_FOLDER not in file.resolve().parts
            )
            if name in superseded or has_original:
                return False
            return not self.sources.has_source(record, name, file.stem in self.frames)

        return replace(old, is_only_copy=is_only_copy, keeps_edit=replacement.is_undamaged)


@contextmanager
def open_labels(
    dataset: Path, force: bool, list_sources: Callable[[], Iterable[Path | str]], reporter: Reporter
) -> Iterator[LabelFolders]:
    """Yield the `LabelFolders` of an import, and afterwards tell the user what was set aside."""
    is_resumed = (dataset / record_files.UNFINISHED_IMPORT).exists()
    with FileKeeper(dataset, reporter) as keeper:
        yield LabelFolders(keeper, force, LabelSources(dataset, list_sources), is_resumed)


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


def has_all_files(folder: Path, sources: Sources) -> bool:
    """Return whether `folder` has a file for each label, and its links lead to `sources`."""
    return all(
        is_file_or_link_to(folder / name, files[0]) if files else (folder / name).is_file()
        for name, files in sources.items()
    )


def is_file_or_link_to(file: Path, source: Path) -> bool:
    """Return whether `file` exists and, if it is a link, points to `source`."""
    if file.is_symlink():
        return os.path.realpath(file) == os.path.realpath(source)
    return file.is_file()
