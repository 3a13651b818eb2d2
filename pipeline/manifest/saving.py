"""Save a manifest. The entry point is `write_manifest`, which writes:

    davis.json         every split of DAVIS, sizes, provenance; what the other commands read
    davis_train.txt    one row `img gt flow` per frame, for other data loaders (`-`: no file)

A root is the folder, URL or store that a manifest's paths are relative to. A `Split` is one dataset
of a manifest, and a `Source` is a manifest with its absolute roots.
"""

import os
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from rich import filesize

from vsodpipe.errors import DataError, UsageError, few, unwritable, use_slashes
from vsodpipe.io.files import make_relative, remove, replace_atomically
from vsodpipe.io.sync import make_folders
from vsodpipe.manifest import schema
from vsodpipe.manifest.source import Source, read_outline, resolve_root
from vsodpipe.manifest.versions import ManifestKeeper
from vsodpipe.runtime import locks


def write_manifest(
    manifest: schema.Manifest,
    out: Path,
    root: Path | str,
    data: bytes | None = None,
    keeper: ManifestKeeper | None = None,
) -> list[Path]:
    """Save a manifest as `NAME.json`, plus a txt list for each dataset that is not a store.

    Args:
        manifest: The manifest to save.
        out: The output folder, which is created, and locked while writing.
        root: The folder or URL that is put before the paths in the txt lists.
        data: The manifest as JSON, if the caller has serialised it already.
        keeper: Takes the previous versions of the files; by default one that says nothing.

    Returns:
        The written files, the JSON file first.
    """
    try:
        make_folders(out)
    except OSError as error:
        raise unwritable(out, error) from error
    with locks.hold_lock(out):
        return write_into_locked_folder(manifest, out, root, data, keeper)


def write_into_locked_folder(
    manifest: schema.Manifest,
    out: Path,
    root: Path | str,
    data: bytes | None = None,
    keeper: ManifestKeeper | None = None,
) -> list[Path]:
    """Do the same as `write_manifest` for a folder that this process has locked."""
    file = out / f"{manifest.name}.json"
    data = data or schema.dump(manifest)
    if len(data) > schema.MAX_BYTES:
        frame_count = sum(split.frames for split in manifest.datasets)
        raise UsageError(
            f"{file}: {frame_count} frames are too many for a manifest, which holds "
            f"{filesize.decimal(schema.MAX_BYTES)}. Select fewer, or pack those that are files, "
            "and name their stores."
        )
    keeper = keeper or ManifestKeeper(out)
    txt_files = locate_txt_lists(manifest, out)
    if manifest.made_by is not None:
        _remove_stale_lists(file, txt_files.values(), keeper)
    for split in manifest.datasets:
        if split.dataset not in txt_files:
            continue
        split_root = resolve_root(split.root, file) if split.root else root
        rows = _format_rows(split, split_root)
        encoded_rows = (row.encode(errors="surrogateescape") for row in rows)
        replace_version(txt_files[split.dataset], encoded_rows, keeper)
    replace_version(file, [data], keeper)
    return [file, *txt_files.values()]


def replace_version(file: Path, parts: Iterable[bytes], keeper: ManifestKeeper) -> None:
    """Write a manifest or a txt list atomically, and keep an edited previous version."""
    with replace_atomically(file) as draft:
        with open(draft, "wb") as opened:
            opened.writelines(parts)
        keeper.release_file(file, draft)


def _remove_stale_lists(file: Path, new_lists: Iterable[Path], keeper: ManifestKeeper) -> None:
    """Remove the txt lists of the selection or mixture in `file` that its successor lacks."""
    old_lists: set[Path] = set()
    with suppress(DataError):  # no readable manifest yet
        old_lists = set(locate_txt_lists(read_outline(file), file.parent).values())
    for stale in sorted(old_lists.difference(new_lists)):
        keeper.release_file(stale)
        remove(stale)


def check_lists(source: Source) -> None:
    """Raise DataError if txt lists beside the manifest file of `source` have other frames."""
    file = source.file
    if not isinstance(file, Path) or file.stem != source.manifest.name:
        return
    lists = locate_txt_lists(source.manifest, file.parent)
    edited = [
        str(lists[split.dataset])
        for split in source.manifest.datasets
        if split.dataset in lists and _is_edited(lists[split.dataset], split, file)
    ]
    if edited:
        raise DataError(
            f"{few(edited)} differs from {file}. To use the rows of a txt list, name that list "
            "instead. To use the JSON file, rename or delete the list."
        )


def _is_edited(txt_file: Path, split: schema.Split, manifest_file: Path) -> bool:
    """Return whether a list lacks frames of `split`, or was changed after its manifest."""
    with suppress(OSError):
        content = txt_file.read_bytes().rstrip()
        if content.count(b"\n") + 1 < split.frames:
            return True
        if txt_file.stat().st_mtime_ns > manifest_file.stat().st_mtime_ns:
            rows = content.decode(errors="surrogateescape").split("\n")
            frames = (frame for video in split.videos for frame in video.frames)
            return len(rows) != split.frames or not all(
                path in row
                for row, frame in zip(rows, frames, strict=True)
                for path in filter(None, (frame.img, frame.gt, frame.flow))
            )
    return False


def locate_txt_lists(manifest: schema.Outline, out: Path) -> dict[str, Path]:
    """Return the path of the txt list in `out` for each dataset that is not a store.

    The lists of selections and mixtures start with the manifest's name (`mix.davis_train.txt`).
    Dataset names are in lower case, unless two differ only by case, as Toy_train and toy_train.
    """
    names = []
    for split in manifest.datasets:
        store = split.store if split.root else manifest.store
        if not store:
            names.append(split.dataset)
    name_counts = Counter(map(str.lower, names))
    prefix = f"{manifest.name}." if manifest.made_by else ""
    stems = {name: name if name_counts[name.lower()] > 1 else name.lower() for name in names}
    return {name: out / f"{prefix}{stem}.txt" for name, stem in stems.items()}


def _format_rows(split: schema.Split, root: Path | str) -> Iterator[str]:
    """Yield a line `img gt flow` per frame; separated by tabs if any path has a space."""
    prefix = use_slashes(os.path.join(root, ""))
    rows = [(f.img, f.gt, f.flow) for video in split.videos for f in video.frames]
    has_blanks = " " in prefix or any(" " in path for row in rows for path in row if path)
    for row in rows:
        paths = (prefix + path if path else "-" for path in row)
        yield ("\t" if has_blanks else " ").join(paths) + "\n"


def make_root_relative(root: Path, out: Path) -> str:
    """Return the data root relative to the manifest's folder, so that both can move together."""
    # resolve() would raise for circular links
    return make_relative(os.path.realpath(root), os.path.realpath(out))


def relocate_manifest(source: Source, out: Path) -> schema.Manifest:
    """Return the manifest of `source` with local roots made relative to the folder `out`."""

    def make_root_fields(split_source: Source) -> dict[str, str | None]:
        location = split_source.location
        root = location if "://" in location else make_root_relative(Path(location), out)
        return {
            "root": root,
            "store": split_source.store.fingerprint if split_source.store else None,
        }

    def make_split_root_fields(split: schema.Split) -> dict[str, str | None]:
        split_source = source.of(split)
        return (
            {"root": None, "store": None}
            if split_source.root == source.root
            else make_root_fields(split_source)
        )

    return source.manifest.updated(make_split_root_fields).model_copy(
        update=make_root_fields(source)
    )
