"""`vsodpipe trace`: from any result back to its frames, with a mark at every change."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
import torch

from helpers.map_sets import make_source, write, write_maps
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest import hashing
from vsodpipe.manifest.source import Source
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.score import saved as saved_scores

Run = Callable[..., tuple[int, str, str]]
CHAIN = ["maps", "weights", "manifest", "flow", "frames"]


@pytest.fixture
def steps(vsodpipe: Run) -> Callable[[object], dict[str, str | None]]:
    """Return the outdated items of each step of a trace."""

    def trace(path: object) -> dict[str, str | None]:
        code, out, err = vsodpipe("trace", path, "--json")
        assert code == 0, err
        found = json.loads(out)
        assert found["fits"] == all(step["fault"] is None for step in found["steps"])
        return {step["what"]: step["fault"] for step in found["steps"]}

    return trace


@pytest.mark.slow
def test_every_result_leads_back_to_its_frames(
    vsodpipe: Run,
    steps: Callable[[object], dict[str, str | None]],
    saved: Checkpoint,
    source: Source,
    tmp_path: Path,
) -> None:
    write_bytes(tmp_path / "run/run.json", json.dumps({"manifest": str(source.file)}).encode())
    manifest = ("--manifest", source.file)
    assert vsodpipe("test", "dbsnet", "--checkpoint", "run", *manifest, "-q")[0] == 0
    assert list(steps("run")) == CHAIN
    assert vsodpipe("eval", "run/maps", *manifest, "-q")[0] == 0
    assert vsodpipe("report", "run", *manifest, "-q")[0] == 0
    for place in ("run", "run/scores.json", "report.html"):
        found = steps(place)
        assert list(found) == ["scores", *CHAIN] and not any(found.values()), place
    for place in ("run/maps/TINY_test/dice/00001.png", "run/maps/TINY_test", "run/maps"):
        assert list(steps(place)) == CHAIN
    assert list(steps(source.file)) == CHAIN[2:]
    root = Path(source.root)
    assert steps(root / "TINY_test/dice/FLOW") == {"flow": None}
    shutil.move(tmp_path / "run", tmp_path / "moved/run")
    shutil.copytree(tmp_path / "manifests", tmp_path / "moved/manifests")
    shutil.copytree(root, tmp_path / "moved/datasets")
    assert not any(steps("moved/run").values()), "a moved project is reported as outdated"

    mask = np.full((48, 64), 255, np.uint8)
    write_bytes(tmp_path / "moved/datasets/TINY_test/dice/GT/00002.png", images.encode_png(mask))
    write_bytes(root / "TINY_test/dice/GT/00002.png", images.encode_png(mask))
    assert "masks have changed" in str(steps("moved/run")["scores"])
    (words,) = saved_scores.find_outdated(tmp_path / "moved/run/scores.json").values()
    assert words == "masks have changed: run vsodpipe eval again", (
        "differs from the message on the page of the service"
    )
    content = torch.load(tmp_path / "moved/run/checkpoints/last.pt", weights_only=True)
    next(iter(content["state_dict"].values())).add_(1)
    torch.save(content, tmp_path / "moved/run/checkpoints/last.pt")
    assert "newer than the maps" in str(steps("moved/run/maps")["weights"])
    frame = np.full((48, 64, 3), 9, np.uint8)
    for place in (tmp_path / "moved/datasets", root):
        write_bytes(place / "TINY_test/dice/RGB/00002.png", images.encode_jpeg(frame))
    found = steps("moved/run/maps")
    assert "dice have changed" in str(found["maps"])
    assert "made from other frames" in str(found["manifest"])
    assert "made from other frames" in str(steps(root / "TINY_test/dice/FLOW")["flow"])
    out = vsodpipe("trace", "moved/run/maps")[1]
    assert out.startswith("maps ") and "OUTDATED: frames or flow of dice" in out


def test_files_that_are_not_results(vsodpipe: Run, tmp_path: Path) -> None:
    (tmp_path / "page.html").write_text("<p>")
    (tmp_path / "clip.mp4").write_text("a video")
    for place, words in (
        ("none", "no such file"),
        ("page.html", "not a report by vsodpipe"),
        ("clip.mp4", "not a checkpoint"),
    ):
        code, out, err = vsodpipe("trace", place)
        assert code == 2 and out == "" and words in err and len(err.splitlines()) == 1


def test_the_scores_of_refined_maps_are_not_shown_for_the_raw_ones(
    vsodpipe: Run, tmp_path: Path
) -> None:
    source = make_source(tmp_path / "data", {"mine_test": {"a": [4] * 5}})
    for frame in source.manifest.datasets[0].videos[0].frames:
        write(Path(source.path(frame.img)), np.zeros((10, 10), np.uint8))
    write_bytes(tmp_path / "run/run.json", b"{}")
    write_maps(tmp_path / "run/maps/mine_test", {"a": [4] * 5})
    write_maps(tmp_path / "run/maps-dss/mine_test", {"a": [2] * 5})
    manifest = ("--manifest", source.file, "-q")
    for maps in ("run/maps", "run/maps-dss"):
        assert vsodpipe("eval", maps, *manifest)[0] == 0
    assert vsodpipe("report", "run", *manifest)[0] == 0
    text = (tmp_path / "report.html").read_text()
    data = json.loads(text.partition('id="data">')[2].partition("</script>")[0])
    assert data["datasets"][0]["methods"][0]["total"]["j_mean"] == pytest.approx(0.8)


def test_the_data_of_the_initial_weights_is_not_sought_in_the_manifest(
    vsodpipe: Run, source: Source, tmp_path: Path
) -> None:
    split = source.manifest.datasets[0]
    trained_on = {
        "initial weights": {"OTHER_train": {"bear": "0123456789abcdef"}},
        "train": {split.dataset: hashing.hash_images_per_video(source, split)},
    }
    record = {"model": "dbsnet", "manifest": str(source.file), "trained_on": trained_on}
    write_bytes(tmp_path / "runs/tuned/run.json", json.dumps(record).encode())
    code, _, err = vsodpipe("report", "runs/tuned")
    assert code == 0 and "cannot be reproduced" not in err, err
    assert "older data" not in vsodpipe("trace")[1]
