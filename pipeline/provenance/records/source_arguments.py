"""The folders, globs and patterns with which the videos of a store were named.

After `vsodpipe pack clips`, the store records the argument `clips`, which `pack STORE` and the
check for changes read again. The parameters `url` and `metadata` are those of the store.
"""

import glob
import os
from collections.abc import Mapping, Sequence
from typing import Any

from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.discovery.locations import is_video_file
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.redaction import redact
from vsodpipe.store import pack_record

RECORD_KEY = "places"
"""The key of the arguments in `packed_from.made`. Each is a key there, whose value is not read."""


def merge_arguments(url: str, metadata: Mapping[str, Any], names: Sequence[str]) -> list[str]:
    """Return the recorded arguments together with `names`, the arguments of a new command.

    Single videos and URLs with secrets are not recorded.
    """
    arguments = read_arguments(url, metadata)
    for name in names:
        has_wildcards = glob.has_magic(name) or patterns.is_pattern(name)
        if is_video_file(name) and not has_wildcards:
            continue
        if "://" in name:
            arguments += [name] if redact(name) == name else []
        elif has_wildcards or os.path.exists(name):
            arguments.append(os.path.abspath(name))
    return list(dict.fromkeys(arguments))


def read_arguments(url: str, metadata: Mapping[str, Any]) -> list[str]:
    """Return the recorded arguments, at their present paths."""
    arguments = pack_record.read_record(metadata).read_detail(RECORD_KEY, dict[str, Any]) or {}
    return list(map(Relocator(url).locate_argument, arguments))
