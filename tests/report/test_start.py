"""`eval` and `report` start quickly, since they do not load torch."""

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from helpers.map_sets import Columns, make_source, write_maps
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes

VIDEOS: Columns = {"camel": [4, 4, 4], "goat": [4, 3, 4]}


@pytest.mark.slow
@pytest.mark.parametrize("command", ["eval", "report"])
def test_no_torch(command: str, tmp_path: Path) -> None:
    source = make_source(tmp_path / "data", {"DAVIS_test": VIDEOS})
    for video in source.manifest.datasets[0].videos:
        for frame in video.frames:
            picture = images.encode_jpeg(np.full((10, 10, 3), 100, np.uint8))
            write_bytes(Path(source.path(frame.img)), picture)
    write_maps(tmp_path / "maps" / "DAVIS", VIDEOS)
    code = (
        "import sys; from vsodpipe.__main__ import main\n"
        "try: main()\n"
        "except SystemExit as end: sys.exit(end.code or 'torch' in sys.modules)"
    )
    words = [command, "maps", "--manifest", str(source.file)]
    done = subprocess.run([sys.executable, "-c", code, *words], cwd=tmp_path, capture_output=True)
    assert done.returncode == 0, done.stderr.decode()
