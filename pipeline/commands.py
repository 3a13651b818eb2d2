"""Every command that does work, as a function.

    vp.commands.pack("clips/*.mp4", engine="dis", masks="masks", out="datasets/clips.zarr")
    vp.commands.manifest("clips", hold_out=0.2, name="split")
    vp.commands.train("my_network.py", manifest="manifests/split.json", set={"epochs": 1})

Arguments go by position, and options by keyword: `--max-side 480` is `max_side=480`, a flag is
True, and a repeatable option takes one value or a list. Python's own words get an underscore:
`import_`, `with_`. A size can be `(height, width)`, and `set` and `weight` can be dicts.

A function shows its progress, and raises VsodpipeError. It returns what `--json` prints, as a dict
that a notebook shows as a table. It leaves random generators and thread counts as they were.
"""

from vsodpipe.cli import functions as _functions

_COMMANDS = _functions.build_functions()
globals().update(_COMMANDS)
__all__ = list(_COMMANDS)
