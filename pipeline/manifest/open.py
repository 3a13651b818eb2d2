"""Open the value of `--manifest`: a JSON file or URL, a txt file, a folder, or a dataset."""

from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.errors import UsageError
from vsodpipe.io.text import LIST_SUFFIXES
from vsodpipe.manifest import mask_reading
from vsodpipe.manifest import txt as manifest_txt
from vsodpipe.manifest.build import build_manifests
from vsodpipe.manifest.layouts import read as layouts_read
from vsodpipe.manifest.schema import Source, read_manifest
from vsodpipe.runtime.progress import Reporter

FILES = (".json", *LIST_SUFFIXES)
STORE_SUFFIXES = (".zarr", ".h5", ".hdf5")


def open_manifest(
    place: str | Path,
    reporter: Reporter | None = None,
    start: Path | None = None,
    data: Path | None = None,
    masks_as: str | None = None,
) -> Source:
    """Return the manifest at `place`, or build one for the data that it names.

    Args:
        place: A .json file or fsspec URL, a txt list, a dataset or group of the data root, or a
            folder of data.
        reporter: Receives progress and notes; by default nothing is printed.
        start: The folder that relative paths in a txt list start from.
        data: The data root; by default the configured one.
        masks_as: Overrides how masks are read, as `--masks-as`.

    Raises DataError or UsageError for anything else.
    """
    if str(place).rstrip("/").endswith(STORE_SUFFIXES):
        raise UsageError(
            f"{place}: is a store, not a manifest. Use the manifest of its dataset; to train on "
            "the store, add --set data.source=store."
        )
    if "://" in str(place):
        return mask_reading.override_encoding(read_manifest(str(place)), masks_as)
    path = Path(place)
    reporter = reporter or Reporter(quiet=True)
    root = catalogue.data_root(data)
    is_name = str(path) == path.name and path.suffix.lower() not in FILES and not path.is_file()
    if is_name and (not path.is_dir() or (root / path).is_dir()):
        (manifest,) = build_manifests([path.name], root, root, reporter, masks_as=masks_as).values()
        return Source(manifest=manifest, file=root, root=str(root.resolve()), is_built=True)
    if path.is_dir():
        manifest = layouts_read.read_layout(path, None, reporter, root, masks_as)
        return Source(manifest=manifest, file=path, root=manifest.root, is_built=True)
    if path.suffix.lower() in LIST_SUFFIXES:
        manifest = manifest_txt.read_txt_manifest(path, start, root, masks_as, reporter)
        return Source(manifest=manifest, file=path, root=manifest.root)
    return mask_reading.override_encoding(read_manifest(path), masks_as)
