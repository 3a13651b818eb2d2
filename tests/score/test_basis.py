"""Notes beside the scores: missing masks, training videos, changed weights and frames."""

import csv
import io
import json
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
import torch

from helpers.map_sets import Columns, make_source, write, write_maps
from vsodpipe import models, record_files
from vsodpipe.io.derived import Record
from vsodpipe.io.files import write_bytes
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.manifest import hashing
from vsodpipe.manifest.schema import dump
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint, trained

Run = Callable[..., tuple[int, str, str]]
MAPS: Columns = {"a": [4] * 7, "b": [4] * 7, "c": [4] * 7}


@pytest.fixture
def mine(tmp_path: Path) -> Source:
    """A dataset of three videos of 7 frames, and its maps in `run/maps`."""
    source = make_source(tmp_path / "data", {"mine_test": MAPS})
    for number, video in enumerate(source.manifest.datasets[0].videos):
        for frame in video.frames:
            write(Path(source.path(frame.img)), np.full((10, 10), 9 * number, np.uint8))
    write_maps(tmp_path / "run/maps/mine_test", MAPS)
    write_bytes(tmp_path / "run/run.json", b"{}")
    return source


def record(source: Source, run: Path, weights: str = "1", /, **made: object) -> None:
    """Write the record of `vsodpipe test` beside the maps."""
    split = source.manifest.datasets[0]
    for video, frames in hashing.hash_images_per_frame(source, split).items():
        note = Record("vsodpipe test", {"weights_sha256": weights}, frames, made)
        write_bytes(run / "maps/mine_test" / video / record_files.MAPS, note.dump())


@pytest.mark.slow
def test_masks_that_are_missing_are_counted(vsodpipe: Run, mine: Source) -> None:
    (split,) = mine.manifest.datasets
    first, second, third = split.model_dump(exclude_none=True)["videos"]
    for frame in (*second["frames"][1::2], *third["frames"]):
        del frame["gt"]
    less = split.model_validate({**split.model_dump(), "videos": [first, second, third]})
    assert isinstance(mine.file, Path)
    mine.file.write_bytes(dump(mine.manifest.model_copy(update={"datasets": (less,)})))
    call = ("eval", "run/maps", "--manifest", mine.file, "-q")
    said = "2 of 3 videos, 7 of 15 frames"  # without the first and last mask of each video
    assert said in " ".join(vsodpipe(*call)[1].split())
    for form in ("markdown", "latex"):
        assert f"run ({said})" in vsodpipe(*call, "--format", form)[1]
    assert f'"{said}"' in vsodpipe(*call, "--format", "csv")[1]
    (found,) = json.loads(vsodpipe(*call, "--json")[1])["methods"]["run"]["datasets"].values()
    assert found["coverage"] == {"videos": 2, "of_videos": 3, "frames": 7, "of_frames": 15}
    page = ("report", "run", "--manifest", mine.file, "-q")
    assert vsodpipe(*page)[0] == 0 and said in Path("report.html").read_text()


def test_sparse_masks_are_as_their_card_says(vsodpipe: Run, tmp_path: Path) -> None:
    source = make_source(tmp_path / "data", {"FBMS_test": MAPS})
    text = json.loads(Path(source.file).read_text())
    for video in text["datasets"][0]["videos"]:
        for frame in video["frames"][1::2]:
            del frame["gt"]
    Path(source.file).write_text(json.dumps(text))
    write_maps(tmp_path / "m/FBMS_test", MAPS)
    call = ("eval", "m", "--manifest", source.file, "--format", "latex")
    code, out, err = vsodpipe(*call)
    assert code == 0 and "% FBMS_test, 3 of 30 videos, protocol fbms, all annotated frames" in out
    assert "FBMS_test" in err and "has 3 of its 30 videos" in err and "m (" not in out
    other = vsodpipe(*call, "--protocol", "davsod")[1]
    assert "protocol davsod instead of fbms, without first and last masks" in other


@pytest.mark.slow
def test_training_videos_are_noted_beside_the_scores(
    vsodpipe: Run, mine: Source, tmp_path: Path
) -> None:
    record(mine, tmp_path / "run", unfinished="epoch 2 of 400", trained_on=True)
    call = ("eval", "run/maps", "--manifest", mine.file, "-q")
    said = "epoch 2 of 400, trained on 3 of these 3 videos"
    code, out, _ = vsodpipe(*call)
    assert code == 0 and said in " ".join(out.split())
    assert f"run ({said})" in vsodpipe(*call, "--format", "latex")[1]
    rows = list(csv.DictReader(io.StringIO(vsodpipe(*call, "--format", "csv")[1])))
    assert rows[-1]["notes"] == said.replace(", ", "; ") and rows[0]["notes"] == ""
    assert vsodpipe("report", "run", "--manifest", mine.file, "-q")[0] == 0
    page = (tmp_path / "report.html").read_text()
    assert "epoch 2 of 400" in page and "trained on 3 of these 3 videos" in page


@pytest.mark.parametrize("overlap", ["trained_on", "trained_on_recording"])
def test_a_test_split_that_overlaps_the_training_is_not_scored(vsodpipe, mine, tmp_path, overlap):
    record(mine, tmp_path / "run", **{overlap: True})
    mine.file.write_bytes(dump(mine.manifest.updated(lambda _: {"split": "test"})))
    code, _, err = vsodpipe("eval", "run/maps", "--manifest", mine.file)
    assert code == 2 and "Test on other videos" in err


@pytest.mark.slow
def test_maps_of_other_frames_or_of_several_weights_are_not_scored(
    vsodpipe: Run, mine: Source, tmp_path: Path
) -> None:
    record(mine, tmp_path / "run")
    call = ("eval", "run/maps", "--manifest", mine.file, "-q")
    assert vsodpipe(*call)[0] == 0
    img = Path(mine.path(mine.manifest.datasets[0].videos[1].frames[2].img))
    right = img.read_bytes()
    write(img, np.full((10, 10), 200, np.uint8))
    for command in (call, ("report", "run", "--manifest", mine.file, "-q")):
        code, out, err = vsodpipe(*command)
        assert code == 2 and out == "" and "the frames of b have changed" in err
        assert "vsodpipe test" in err
    img.write_bytes(right)
    assert vsodpipe(*call)[0] == 0, "restored content was refused"
    write_bytes(
        tmp_path / "run/maps/mine_test/c" / record_files.MAPS,
        Record("vsodpipe test", {"weights_sha256": "2"}, {}).dump(),
    )
    code, _, err = vsodpipe(*call)
    assert code == 2 and "the maps of c have other weights" in err


@pytest.mark.slow
def test_maps_of_earlier_weights_do_not_stand_for_their_run(vsodpipe, mine, tmp_path):
    network, stage = torch.nn.Linear(2, 2), models.stages("dbsnet")["debug"]
    file = tmp_path / "run/checkpoints/last.pt"
    checkpoint.save(file, "dbsnet", stage, network, {}, {})
    (digest,) = compute_digests([file])
    weights = trained.weights_sha256(network.state_dict())
    at = "../../../checkpoints/last.pt"
    record(mine, tmp_path / "run", weights, checkpoint=at, checkpoint_digest=digest)
    call = ("eval", "run/maps", "--manifest", mine.file, "-q")
    said = "made by earlier weights"
    assert said not in vsodpipe(*call)[1]
    checkpoint.save(file, "dbsnet", stage, network, {"step": 7}, {})
    assert said not in vsodpipe(*call)[1], "a copy of the weights is reported as changed"
    torch.nn.init.ones_(network.weight)
    checkpoint.save(file, "dbsnet", stage, network, {}, {})
    for command in (call, ("report", "run", "--manifest", mine.file, "-q")):
        code, _, err = vsodpipe(*command)
        assert code == 2 and "Run vsodpipe test with --force, or rename the folder" in err
    Path("run/maps").rename("run/early")
    assert vsodpipe("report", "run/early", "--manifest", mine.file, "-q")[0] == 0
    assert said in (tmp_path / "report.html").read_text()
