"""The commands that a report gives for own videos import the same dataset."""

import shlex
from pathlib import Path

from helpers.videos import render_shot, write_file, write_masks
from vsodpipe.report.reproduce import list_commands
from vsodpipe.resolve.names import open_source

SIZE = (36, 48)


def list_imports():
    rows = list_commands([], [open_source("toy_train")], [], [])
    return [row["command"] for row in rows if row["what"] == "import of toy_train"]


def test_every_import_has_its_sources_and_options(vsodpipe):
    for seed, name in enumerate("abc"):
        write_file(f"my clips/{name}.mp4", render_shot(seed, 3, SIZE))
    write_masks("truth/a", [0], SIZE)
    start = "vsodpipe import --own toy_train"
    commands = [
        f"{start} 'my clips/a.mp4'",  # which the next one repeats
        f"{start} 'my clips/a.mp4' 'my clips/b.mp4' --masks truth",
        f"{start} 'my clips/c.mp4' --stride 2",
    ]
    for command in commands:
        code, _, err = vsodpipe(*shlex.split(command)[1:])
        assert code == 0, err
    assert list_imports() == commands[1:]

    without_arguments = '{"card": null, "source": "/clips/a.mp4", "stride": 1}'
    Path("datasets/toy_train/import.json").write_text(without_arguments)
    assert list_imports() == [f"{start} VIDEOS --masks MASKS"]
