"""Manifests of the folders in a data root, without the command's checks and files."""

from vsodpipe.manifest import build
from vsodpipe.manifest.saving import make_root_relative


def build_manifests(names, root, out, reporter, *, name=None, reading=None):
    """Return a manifest for the folder `out` by group, or with `name`, one of all datasets."""
    groups = build.select_datasets(names, root, reporter)
    if name is not None:
        groups = {name: [dataset for datasets in groups.values() for dataset in datasets]}
    manifests = {}
    for group, datasets in groups.items():
        manifest = build.build_folder_manifest(group, datasets, root, reporter, reading)
        manifests[group] = manifest.model_copy(update={"root": make_root_relative(root, out)})
    return manifests
