"""Every command but `serve` and `recipe`, as a function.

docs/commands.md explains the arguments of each command, and has examples for the shell.
Arguments go by position, and options by keyword: `--max-side 480` is `max_side=480`, a flag is
True, and a repeatable option takes one value or a list. Python's own words get an underscore:
`import_`, `with_`. A size can be `(height, width)`, and `set` and `weight` can be dicts.

A function shows its progress, and raises VsodpipeError. It returns what `--json` prints, as a dict
that a notebook shows as a table. It leaves random generators and thread counts as they were.

Examples:
    >>> import vsodpipe as vp
    >>> packed = vp.commands.pack("DEMO_train", size=(48, 64), out="tiny.zarr", quiet=True)
    >>> split = vp.commands.manifest("tiny.zarr", hold_out=0.2, name="split", quiet=True)
    >>> len(vp.VideoDataset("manifests/split.json", "val").videos)
    2
"""

from vsodpipe.cli import functions as _functions

_COMMANDS = _functions.build_functions()
globals().update(_COMMANDS)
__all__ = list(_COMMANDS)
