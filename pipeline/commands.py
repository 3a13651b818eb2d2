"""Every command that does work, as a function.

    vp.commands.pack("clips/*.mp4", engine="dis", masks="masks", out="datasets/clips.zarr")
    vp.commands.manifest("clips", hold_out=0.2, name="split")
    vp.commands.train("my_network.py", manifest="manifests/split.json", set=["epochs=1"])

Arguments go by position, and options by keyword: `--max-side 480` is `max_side=480`, a flag is
True, and a repeatable option takes one value or a list. Python's own words get an underscore:
`import_`, `with_`. A function shows its progress, returns what `--json` prints, and raises
VsodpipeError.
"""

from vsodpipe.cli import functions as _functions

_COMMANDS = _functions.build_functions()
globals().update(_COMMANDS)
__all__ = list(_COMMANDS)
