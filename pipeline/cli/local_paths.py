"""Refuse URLs for the parameters that take only local paths.

These are all parameters of the type `Path`, which would turn `s3://bucket` into a folder `s3:`, and
those in `LOCAL_TEXTS`.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from vsodpipe import errors
from vsodpipe.cli.parameter_types import read_types, walk_type

LOCAL_TEXTS = frozenset(
    {"backbone_weights", "checkpoint", "engine", "images", "model", "network", "source", "weights"}
)
"""The parameters that take a name or a local path, by their names in the commands' functions."""

_REMEDIES = {
    **dict.fromkeys(("out", "csv", "curves", "manifests", "preview"), errors.WRITE_LOCALLY),
    "run": f"{errors.WRITE_LOCALLY} Of several nodes, only that of rank 0 needs the folder.",
    "cache_dir": "Name a folder on a disk of this machine.",
    "data": errors.KEEP_DATA_ROOT_LOCAL,
    "watch": "Name a folder of this machine. For videos at a URL, use vsodpipe pack.",
}
"""What to do instead, for the parameters that are not files to read."""


def refuse_urls(command: Any, values: Mapping[str, Any]) -> None:
    """Raise UsageError if the parsed `values` of `command` have a URL in place of a local path."""
    types = read_types(command)
    for parameter in command.params:
        if not (given := values.get(parameter.name)):
            continue
        is_path = Path in walk_type(types.get(parameter.name))
        if not is_path and parameter.name not in LOCAL_TEXTS:
            continue
        is_option = parameter.param_type_name == "option"
        name = parameter.opts[0] if is_option else parameter.name.upper()
        for word in given if isinstance(given, (list, tuple)) else [given]:
            if isinstance(word, str):
                errors.check_local(name, word, _REMEDIES.get(parameter.name, errors.DOWNLOAD_FIRST))
