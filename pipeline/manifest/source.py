"""Reading manifests from files and URLs, and finding the files that they list.

`read_manifest` returns a `Source`: the manifest with its absolute roots. A root is a folder, a URL
or a store.
"""

import hashlib
import os
import posixpath
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple, Self
from urllib.parse import quote, unquote

from vsodpipe.errors import DataError, unknown, use_slashes
from vsodpipe.flows.records.remedy import explain_unlisted_flow, format_flow_remedy
from vsodpipe.io.files import read_bytes
from vsodpipe.io.remote import STORE_SCHEME
from vsodpipe.io.text import make_name_key, read_text, shown
from vsodpipe.io.validation import valid
from vsodpipe.manifest import schema
from vsodpipe.manifest.schema import CompactManifest, Manifest, Outline, Split, dump
from vsodpipe.manifest.validation import (
    parse_json,
)


@dataclass(frozen=True)
class Source:
    """A manifest, and the folder or URL that its paths are relative to."""

    manifest: Manifest
    file: Path | str
    """The file or URL of the manifest, or the name of the data that it was built from."""
    root: str
    """The absolute root of the manifest. A dataset may have another root: see `of`."""
    roots: Mapping[str, str] = field(default_factory=dict)
    """Dataset name -> its absolute root. Empty if all datasets share `root`."""
    is_built: bool = False
    """Whether the manifest exists only in memory, so that `file` names the data instead."""

    def of(self, split: Split) -> Self:
        """Return the same manifest with the `root` and `store` of one of its datasets."""
        return replace(self, root=self.roots[split.dataset]) if self.roots else self

    @property
    def local_file(self) -> Path | None:
        """The file that the manifest was read from; None if it was built, or is at a URL."""
        return None if self.is_built or "://" in str(self.file) else Path(self.file)

    @property
    def location(self) -> str:
        """The root as users know it: a folder, or the path or URL of a store."""
        return self.store.url if self.store else self.root

    @property
    def store(self) -> StoreReference | None:
        """The store that the root refers to; None for a root of files."""
        return parse_store_root(self.root)

    def path(self, relative: str) -> str:
        """Return the full path or URL of the file `relative` of the manifest."""
        return full_path(self.root, relative)

    def format_path(self, relative: str) -> str:
        """Return a file's path for messages: like `path`, but without a store's internal URL."""
        return full_path(self.location, relative)

    def sha256(self) -> str:
        """Return the hash of the manifest."""
        data = dump(self.manifest) if self.is_built else read_bytes(self.file)
        return hashlib.sha256(data).hexdigest()

    def split(self, dataset: str) -> Split:
        """Return the split named `dataset`. Raises UsageError if there is none."""
        for split in self.manifest.datasets:
            if split.dataset == make_name_key(dataset):
                return split
        raise unknown(f"dataset of {self.file}:", dataset, self.names())

    def names(self) -> list[str]:
        """Return the names of the datasets in the manifest."""
        return [split.dataset for split in self.manifest.datasets]


def full_path(root: str, relative: str) -> str:
    """Return the path or URL of the file `relative` below `root`."""
    if root.startswith(("http://", "https://")):
        relative = quote(relative)  # `#` and `?` would end the path
    return f"{use_slashes(root)}/{relative}"


def require_flow(split: Split, root: str | Path, manifest: Path | None = None) -> None:
    """Raise DataError unless every frame of `split` has flow.

    The data root `root` and the file `manifest` only serve the commands that the error proposes.
    """
    if split.flow is None:
        flow_options = " --tail zero" if split.is_still else ""  # a still image has no second frame
        command = explain_unlisted_flow(split.original_name, root, manifest)
        command = command or format_flow_remedy(split.original_name, root, flow_options, manifest)
        raise DataError(f"{split.dataset} has no flow in its manifest. {command}")
    for video in split.videos:
        if video.list_present("flow").all():
            continue
        missing = next(frame for frame in video.frames if frame.flow is None)
        flow_options = " --tail backward --force"
        command = format_flow_remedy(split.original_name, root, flow_options, manifest)
        raise DataError(
            f"{split.dataset}: frame {missing.name} has no flow (tail {split.flow.get('tail')}). "
            f"{command}"
        )


def read_manifest(file: Path | str) -> Source:
    """Read a manifest that lists every frame. Raises DataError, also for a compact manifest.

    `resolve.compact.load_manifest` reads compact manifests too, by opening their stores.
    """
    outline = read_outline(file)
    if isinstance(outline, CompactManifest):
        raise DataError(f"{file}: refers to stores, but a manifest of files is needed here.")
    return attach_roots(outline, file)


def read_outline(file: Path | str) -> Outline:
    """Read the manifest in `file`, a JSON file or fsspec URL, without opening any store.

    Raises DataError with the first fault.
    """
    try:
        # no variable keeps the bytes: with a million rows each copy takes 200 MB
        values = parse_json(read_text(file, limit=schema.MAX_BYTES))
    except (ValueError, RecursionError) as error:
        cause = " ".join(str(error).split())
        raise DataError(f"{file}: not a JSON file ({cause}). Run vsodpipe manifest.") from error
    with valid(f"{file}: not a valid manifest", "Rewrite it with vsodpipe manifest."):
        if isinstance(values, dict) and values.get("version") == 2:
            return CompactManifest.model_validate(values)
        return Manifest.model_validate(values)


def attach_roots(manifest: Manifest, file: Path | str) -> Source:
    """Wrap `manifest` in a `Source`, resolving its relative roots against its location `file`."""

    def locate(root: str, store: str | None) -> str:
        location = resolve_root(root, file)
        return location if store is None else name_store_root(location, store)

    shared_root = locate(manifest.root, manifest.store)
    split_roots = {
        split.dataset: locate(split.root, split.store)
        for split in manifest.datasets
        if split.root is not None
    }
    roots = {}
    if split_roots:
        for split in manifest.datasets:
            roots[split.dataset] = split_roots.get(split.dataset, shared_root)
    return Source(manifest, file, shared_root, roots)


def name_store_root(url: str, fingerprint: str) -> str:
    """Return the internal URL under which `store.filesystem` serves a store's frames as files."""
    return f"{STORE_SCHEME}://{fingerprint}@{quote(url, safe='')}"


class StoreReference(NamedTuple):
    """The store that a manifest lists."""

    url: str
    """The path or URL of the store."""
    fingerprint: str
    """The store's fingerprint at the time when the manifest was written."""


def parse_store_root(root: str) -> StoreReference | None:
    """Return (URL, fingerprint) of a root from `name_store_root`; None for a root of files."""
    if not root.startswith(f"{STORE_SCHEME}://"):
        return None
    fingerprint, _, url = root.partition("://")[2].partition("@")
    return StoreReference(unquote(url), fingerprint)


def resolve_root(root: str, file: Path | str) -> str:
    """Return the absolute root of the manifest at `file`: a folder or a URL.

    Raises DataError if a manifest at a URL has a local root.
    """
    is_remote = isinstance(file, str) and "://" in file
    if "://" in root:
        if is_remote and root.startswith(("file:", "local:", STORE_SCHEME)):
            raise DataError(f"{file}: its root {shown(root)} is a local path. Use a relative root.")
        return root
    if not is_remote:
        return os.path.realpath(Path(file).parent / root)
    scheme, _, address = str(file).partition("://")
    folder = address.partition("?")[0].rpartition("/")[0]
    # the first part can be a host or bucket, which the root must not leave
    host, _, path = folder.partition("/")
    joined = posixpath.normpath(posixpath.join("/", path, root)).strip("/")
    return f"{scheme}://{host}/{joined}".rstrip("/")
