"""Spelling a `vsodpipe pack` command for a message, without importing the writer of stores."""

from typing import Any

from vsodpipe.errors import shell
from vsodpipe.runtime.option_fields import format_flags

_ORDER = (
    *("container", "size", "compression", "flow", "flow_error", "network", "stage", "out"),
    *("remove", "occlusion", "direction", "masks", "masks_as", "maps", "stride", "fps"),
    *("skip_bad", "dry_run", "cluster", "device", "data", "force", "unlabelled", "confirm"),
)
"""Only the order of the flags. Options that are not listed, as those of the engine, come first."""


def format_pack_command(*names: str, **options: Any) -> str:
    """Return the command that packs `names`. The `options` are fields of `PackOptions`."""
    last_options = {name: options.pop(name, None) for name in _ORDER}
    return shell("vsodpipe", "pack", *names, *format_flags(options | last_options))
