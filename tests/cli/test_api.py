"""The public names of `import vsodpipe` are complete, load lazily, and match no sub-package."""

import ast
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from torch import Tensor, nn

import vsodpipe
import vsodpipe as vp
from helpers import ROOT
from vsodpipe.manifest.source import Source

FILE = ROOT / "pipeline" / "__init__.py"


def test_type_checkers_see_the_same_names() -> None:
    tree = ast.parse(FILE.read_text(encoding="utf-8"))
    (block,) = (node for node in tree.body if isinstance(node, ast.If))
    imports = [node for node in block.body if isinstance(node, ast.ImportFrom)]
    imports = [node for node in imports if (node.module or "").startswith("vsodpipe")]
    names = {alias.name: node.module for node in imports for alias in node.names}
    assert names == {**vsodpipe._MODULES, "commands": "vsodpipe"}


def test_no_name_equals_a_sub_package() -> None:
    """Importing the sub-package would replace the function."""
    folders = [FILE.parent, ROOT]
    modules = {path.stem for folder in folders for path in folder.iterdir()}
    assert not modules & set(vsodpipe._MODULES)


@pytest.mark.parametrize("name", vsodpipe.__all__)
def test_every_name_can_be_imported(name: str) -> None:
    assert getattr(vsodpipe, name) is getattr(vsodpipe, name)
    assert name in dir(vsodpipe)


def test_an_unknown_name_is_an_attribute_error() -> None:
    with pytest.raises(AttributeError, match="no attribute 'VideoDatset'"):
        _ = vsodpipe.VideoDatset


def test_import_is_light() -> None:
    heavy = ("torch", "cv2", "zarr", "dask", "pydantic", "numpy")
    code = f"import sys, vsodpipe; print([m for m in {heavy!r} if m in sys.modules])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"


def test_what_apple_gpus_lack_runs_on_the_cpu() -> None:
    """Torch reads the setting when it is imported, which `import vsodpipe` does not."""
    code = "import os, vsodpipe; print(os.environ['PYTORCH_ENABLE_MPS_FALLBACK'])"
    bare = {key: value for key, value in os.environ.items() if not key.startswith("PYTORCH")}
    call = [sys.executable, "-c", code]
    done = subprocess.run(call, capture_output=True, text=True, check=True, env=bare)
    assert done.stdout == "1\n"


class _Net(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.head = nn.Conv2d(3, 1, 1)

    def forward(self, img: Tensor) -> Tensor:
        return self.head(img)


@pytest.mark.slow
def test_public_objects_say_what_they_hold(source: Source) -> None:
    clips = vp.VideoDataset(source.file, "test", frames_per_clip=2, keys=["img"], size=(16, 24))
    text = "<VideoDataset TINY_test: 5 clips of 2 frames from 1 video, with img at 16x24>"
    assert repr(clips) == text
    assert repr(vp.VideoLoader(clips, 2)) == f"<VideoLoader: batches of 2, in order, of {text}>"
    predictor = vp.Predictor(_Net(), size=(16, 24))
    assert repr(predictor) == "<Predictor _Net: takes img at 16x24, on cpu>"
    scores = vp.Scores("pysod")
    scores.update(MAPS, MAPS)
    assert repr(scores) == "<Scores pysod: 1 video>"


FRAMES = [np.zeros((16, 24, 3), np.uint8)] * 2
MAPS = np.zeros((2, 16, 24), np.float32)
NUMBERS = (None, "a", -1, 1.5, [2])
NAMES = (3, [None], np.zeros(2))
PATHS = (None, 3, b"x", "none/at/all", "")
CALLS: dict[str, tuple[Callable[[Source, Any], object], tuple[Any, ...]]] = {
    "source": (lambda s, bad: vp.VideoDataset(bad, "train"), PATHS),
    "split": (lambda s, bad: vp.VideoDataset(s.file, bad), NAMES),
    "keys": (lambda s, bad: vp.VideoDataset(s.file, "train", keys=bad), NAMES),
    "videos": (lambda s, bad: vp.VideoDataset(s.file, "train", videos=bad), NAMES),
    "clip": (lambda s, bad: vp.VideoDataset(s.file, "train", frames_per_clip=bad), NUMBERS[1:]),
    "flow": (lambda s, bad: vp.VideoDataset(s.file, "train", flow=bad), NAMES),
    "dtype": (lambda s, bad: vp.VideoDataset(s.file, "train", dtype=bad), NAMES),
    "dataset": (lambda s, bad: vp.VideoLoader(bad), NUMBERS),
    "shuffle": (
        lambda s, bad: vp.VideoLoader(vp.VideoDataset(s.file, "train"), 2, shuffle=bad),
        NAMES,
    ),
    "state": (
        lambda s, bad: vp.VideoLoader(vp.VideoDataset(s.file, "train")).load_state_dict(bad),
        NAMES,
    ),
    "video": (lambda s, bad: next(vp.read_frames(bad)), PATHS),
    "engine": (lambda s, bad: next(vp.optical_flow(FRAMES, bad)), (None, 3, "none", [2])),
    "direction": (lambda s, bad: next(vp.optical_flow(FRAMES, "dis", direction=bad)), NAMES),
    "gap": (lambda s, bad: next(vp.optical_flow(FRAMES, "dis", gap=bad)), NUMBERS),
    "max_side": (lambda s, bad: next(vp.optical_flow(FRAMES, "dis", max_side=bad)), NUMBERS[1:]),
    "preset": (lambda s, bad: next(vp.optical_flow(FRAMES, "dis", preset=bad)), NAMES),
    "model": (lambda s, bad: vp.Predictor(bad), PATHS[1:]),
    "network": (lambda s, bad: vp.Predictor("run", network=bad), (3, b"x", int, "none.py")),
    "device": (lambda s, bad: vp.Predictor(_Net(), device=bad), (None, 3, "gpu", [2])),
    "size": (lambda s, bad: vp.Predictor(_Net(), size=bad), (3, "ab", (0, 4), [2])),
    "batch_size": (lambda s, bad: vp.Predictor(_Net(), batch_size=bad), NUMBERS),
    "crf": (lambda s, bad: vp.Predictor(_Net(), crf=bad), NAMES),
    "frames": (lambda s, bad: next(vp.Predictor(_Net(), size=(16, 24))(bad)), (*PATHS, [], [None])),
    "protocol": (lambda s, bad: vp.Scores(bad), (3, "none", [2])),
    "preds": (lambda s, bad: vp.Scores().update(bad, MAPS), (None, 3, "a", [], {})),
    "target": (lambda s, bad: vp.Scores().update(MAPS, bad), (None, 3, "a", [], {})),
    "names": (lambda s, bad: vp.Scores().update(MAPS, MAPS, bad), NAMES),
    "img": (lambda s, bad: vp.draw(bad), (None, 3, "a", [], {}, {"img": None})),
    "picture": (lambda s, bad: vp.draw(FRAMES[0], bad), (3, "a", [], {})),
    "mask": (lambda s, bad: vp.draw(FRAMES[0], mask=bad), (None, 3, "a", [], {})),
    "name": (lambda s, bad: vp.create_model(bad), PATHS),
    "option": (lambda s, bad: vp.create_model("dbsnet", dim=bad), (None, "a", -1, [2])),
    "weights": (lambda s, bad: vp.create_model("dbsnet", bad), PATHS[1:]),
}


@pytest.mark.parametrize("argument", CALLS)
@pytest.mark.filterwarnings("ignore")
def test_wrong_arguments_end_in_one_clear_line(
    argument: str, source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    call, wrong = CALLS[argument]
    for bad in wrong:
        with pytest.raises(vp.VsodpipeError) as error:
            call(source, bad)
        assert len(str(error.value).splitlines()) == 1, bad
