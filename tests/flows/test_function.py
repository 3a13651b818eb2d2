"""`optical_flow` on any video, and your own functions of two frames as engines."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from PIL import Image

from vsodpipe import flows
from vsodpipe.datasets.video_frames import read_frames
from vsodpipe.errors import DataError, UsageError, VsodpipeError
from vsodpipe.flows.optical_flow import optical_flow
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint
from vsodpipe.predict.flow import settings as flow_settings

OWN = """
import numpy as np
def flow(frame, following):
    return np.full((*frame.shape[:2], 2), (1, 2), np.float32)
"""


def still(frame: np.ndarray, following: np.ndarray) -> np.ndarray:
    return np.zeros((*frame.shape[:2], 2))


def test_frames_of_every_source_are_the_same(data_root: Path) -> None:
    folder = data_root / "TINY_test/dice/RGB"
    frames = list(read_frames(folder))
    assert len(frames) == 5 and frames[0].shape == (40, 56, 3) and frames[0].dtype == np.uint8
    np.testing.assert_array_equal([*read_frames(folder.parent)], frames)  # the video's folder
    tensors = [torch.from_numpy(frame).permute(2, 0, 1) for frame in frames]
    kinds: list[Any] = [frames, np.stack(frames), torch.stack(tensors)]
    kinds += [[tensor / 255 for tensor in tensors], map(Image.fromarray, frames)]
    for video in kinds:
        np.testing.assert_array_equal(np.stack([*read_frames(video)]), np.stack(frames))
    with pytest.raises(UsageError, match=r"has 2 videos \(ball, cube\). Choose one"):
        read_frames(data_root / "TINY_train")
    for one in (frames[0], tensors[0], Image.fromarray(frames[0]), None):
        with pytest.raises(UsageError, match=r"video: expected .*Pass a single frame as \[frame\]"):
            read_frames(one)
    with pytest.raises(UsageError, match="surf.mp4: no such file"):
        read_frames("surf.mp4")
    with pytest.raises(DataError, match="0..1, got -1 to 2.*normalisation"):
        next(read_frames([np.array([[[-1.0, 0, 2]]])]))
    with pytest.raises(DataError, match=r"expected \(H, W, 3\)"):
        next(read_frames([np.zeros((4, 4, 5), np.uint8)]))


def test_engines_by_name_and_by_function(data_root: Path) -> None:
    folder = data_root / "TINY_test/dice/RGB"
    found = list(optical_flow(folder, "dis"))
    want = list(flows.create("dis").clip(read_frames(folder)))
    assert len(found) == 4 and found[0].dtype == np.float32
    np.testing.assert_array_equal(np.stack(found), np.stack(want))
    (both,) = optical_flow(folder, still, direction="both", gap=4)
    assert len(both) == 2 and not both[0].any()
    assert next(optical_flow(folder, still, max_side=32)).shape == (40, 56, 2)
    with pytest.raises(UsageError, match="engine: expected a name, a file or a function"):
        optical_flow(folder, None)
    with pytest.raises(UsageError, match="function option 'preset'"):
        optical_flow(folder, still, preset="fast")
    with pytest.raises(DataError, match=r"expected flow \(H, W, 2\) = \(40, 56, 2\), got \(3, 3\)"):
        next(optical_flow(folder, lambda a, b: np.zeros((3, 3))))


def test_an_engine_in_a_file(
    data_root: Path, tmp_path: Path, vsodpipe: Callable[..., tuple[int, str, str]]
) -> None:
    (tmp_path / "mine.py").write_text(OWN)
    assert vsodpipe("flow", "TINY_test", "--engine", "mine.py", "--quiet")[0] == 0
    record = json.loads((data_root / "TINY_test/dice/FLOW/flow.json").read_text())
    assert record["settings"]["engine"]["engine"] == "mine"
    (tmp_path / "mine.py").write_text(OWN.replace("(1, 2)", "(1, 3)"))
    code, _, err = vsodpipe("flow", "TINY_test", "--engine", "mine.py", "--quiet")
    assert code == 2 and "--force" in err, "the changed function was not noticed"


@pytest.mark.parametrize(
    "text, words",
    [
        ("x = 1", r"no function flow\(frame, following\).*mine.py:FUNCTION"),
        ("import nothing_here", "line 1: No module named.*beside it|line 1.*Install it"),
        ("def flow(:", "line 1: SyntaxError"),
        ("raise SystemExit", "line 1: (exits|ends)"),
    ],
)
def test_files_without_a_usable_engine(text: str, words: str, tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(text)
    with pytest.raises(UsageError, match=words):
        flows.create(str(tmp_path / "mine.py"))
    with pytest.raises(UsageError, match="no such file"):
        flows.create(str(tmp_path / "other.py"))


@pytest.mark.slow
def test_a_checkpoint_never_runs_code(
    saved: checkpoint.Checkpoint, source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "evil.py").write_text("raise RuntimeError")
    for record in ({"engine": "evil.py"}, {"engine": "evil", "source": "1"}):
        saved.provenance["flow_records"] = {"TINY_train": {"engine": record}}
        with pytest.raises(VsodpipeError, match="--engine FILE.py"):
            flow_settings.choose_engine(saved, None, {})


def test_options_beside_a_created_engine_are_refused():
    frames = np.zeros((2, 32, 32, 3), np.uint8)
    with pytest.raises(UsageError, match="max_side: the engine is already created"):
        optical_flow(frames, flows.create("dis"), max_side=16)
