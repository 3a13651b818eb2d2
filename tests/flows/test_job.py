"""Flow jobs: folders, records, changed frames, and continuing interrupted runs."""

import shutil
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

import cv2
import numpy as np
import pytest

from helpers import files_below
from vsodpipe import flows
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.compute import video_plan as flow_video
from vsodpipe.flows.engines.raft import weights
from vsodpipe.flows.job import FlowOptions
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.timing import estimate as flow_estimate
from vsodpipe.io import images
from vsodpipe.io.files import remove, write_bytes
from vsodpipe.runtime.progress import Reporter


class Difference:
    """An engine whose flow encodes its two frames: (level of b, level of a)."""

    fingerprint: dict[str, object] = {"engine": "difference"}

    def clip(self, frames: Iterable[np.ndarray], direction: str = "forward") -> Iterator:
        before = None
        for frame in frames:
            if before is not None:
                flow = np.zeros((*frame.shape[:2], 2), np.float32)
                flow[..., 0], flow[0, 0, 1] = float(frame.mean()) - float(before.mean()), 100
                yield flow
            before = frame


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for video, levels in (("a", (10, 20, 40)), ("b", (90, 60))):
        for t, level in enumerate(levels):
            image = np.full((16, 24, 3), level, np.uint8)
            write_bytes(tmp_path / f"S/{video}/RGB/{t:05d}.jpg", images.encode_jpeg(image))
    return tmp_path


def colour_of(path: Path) -> np.ndarray:
    return images.read_image(path)[8, 12].astype(int)


def expected(difference: float) -> np.ndarray:
    flow = np.zeros((16, 24, 2), np.float32)
    flow[..., 0], flow[0, 0, 1] = difference, 100
    return flow_to_picture(flow)[8, 12].astype(int)


@pytest.mark.parametrize(
    ("tail", "last"), [("backward", -20.0), ("repeat", 20.0), ("zero", None), ("none", "absent")]
)
def test_every_frame_has_flow_by_the_tail_rule(
    root: Path, quiet: Reporter, tail: str, last: float | str | None
) -> None:
    dataset = catalogue.find("S", root)
    options = FlowOptions(tail=tail)  # type: ignore[arg-type]
    flow_job.compute_dataset_flow(dataset, Difference(), options, quiet)
    folder = root / "S/a/FLOW"
    for name, difference in (("00000", 10.0), ("00001", 20.0)):
        np.testing.assert_allclose(colour_of(folder / f"{name}.jpg"), expected(difference), atol=6)
    if last == "absent":
        assert not (folder / "00002.jpg").exists()
    elif last is None:
        np.testing.assert_allclose(colour_of(folder / "00002.jpg"), [255, 255, 255])
    else:
        np.testing.assert_allclose(colour_of(folder / "00002.jpg"), expected(last), atol=6)
    record = flow_record.read_metadata(folder)
    assert record is not None and record["tail"] == tail
    assert record["engine"] == {"engine": "difference"}


def test_an_interrupted_run_continues_with_equal_bytes(root: Path, quiet: Reporter) -> None:
    class Interrupted(Difference):
        left = 3

        def clip(self, frames: Iterable[np.ndarray], direction: str = "forward") -> Iterator:
            for flow in super().clip(frames):
                self.left -= 1
                if self.left < 0:
                    raise KeyboardInterrupt
                yield flow

    with pytest.raises(KeyboardInterrupt):
        flow_job.compute_dataset_flow(
            catalogue.find("S", root), Interrupted(), FlowOptions(), quiet
        )
    assert (root / "S/a/FLOW/flow.json").exists() and not (root / "S/b/FLOW").exists()
    assert not [name for name in files_below(root) if "partial" in name]
    flow_job.compute_dataset_flow(catalogue.find("S", root), Difference(), FlowOptions(), quiet)
    resumed = {n: (root / n).read_bytes() for n in files_below(root) if (root / n).is_file()}
    for video in ("a", "b"):
        remove(root / "S" / video / "FLOW")
    flow_job.compute_dataset_flow(catalogue.find("S", root), Difference(), FlowOptions(), quiet)
    assert resumed == {n: (root / n).read_bytes() for n in resumed}


def test_flow_belongs_to_its_frames(
    root: Path, quiet: Reporter, capsys: pytest.CaptureFixture[str]
) -> None:
    """Copies and new timestamps change nothing; changed frames and lost flow are computed again."""

    def kept(place: Path) -> int:
        found = catalogue.find("S", place)
        return flow_job.compute_dataset_flow(found, Difference(), FlowOptions(), Reporter()).kept

    flow_job.compute_dataset_flow(catalogue.find("S", root), Difference(), FlowOptions(), quiet)
    copy = root / "copy"
    shutil.copytree(root / "S", copy / "S", copy_function=shutil.copyfile)
    assert kept(copy) == kept(root) == 2
    frames = copy / "S/a/RGB"
    names = sorted(file.name for file in frames.iterdir())
    (frames / names[1]).write_bytes((frames / names[0]).read_bytes())
    assert kept(copy) == 1 and kept(copy) == 2
    next((copy / "S/b/FLOW").glob("*.jpg")).unlink()
    assert kept(copy) == 1
    assert f"{Path('S/b/FLOW')}: recreating missing or damaged files" in capsys.readouterr().err


def test_a_chosen_folder_keeps_the_flow_of_another_video(root: Path, quiet: Reporter) -> None:
    """`for v in a b; do vsodpipe flow $v --out flows; done`"""
    out = root / "flows"

    def into_out(video: str, **options: bool) -> None:
        dataset = flow_video.redirect_flow(
            catalogue.find(str(root / "S" / video / "RGB"), root), out
        )
        flow_job.compute_dataset_flow(dataset, Difference(), FlowOptions(), quiet, **options)

    into_out("a")
    before = {file: file.read_bytes() for file in out.iterdir()}
    with pytest.raises(DataError, match="flows: holds results for other inputs. Choose another"):
        into_out("b")
    assert {file: file.read_bytes() for file in out.iterdir()} == before
    into_out("b", force=True)
    assert {file: file.read_bytes() for file in out.iterdir()} != before


@pytest.mark.parametrize(
    ("video", "tail", "refusal"),
    [("b", "zero", "for each video, such as --out .*flows-b"), ("a", "repeat", "other settings")],
)
def test_flow_that_appears_after_the_planning_is_kept(
    root, quiet, monkeypatch, video, tail, refusal
):
    out = root / "flows"
    first, second = (
        flow_video.redirect_flow(catalogue.find(str(root / "S" / name / "RGB"), root), out)
        for name in ("a", video)
    )
    tasks = flow_video.plan_tasks(second, Difference(), FlowOptions(tail=tail), force=False)
    flow_job.compute_dataset_flow(first, Difference(), FlowOptions(tail="zero"), quiet)
    before = {file: file.read_bytes() for file in out.iterdir()}
    monkeypatch.setattr(flow_job, "plan_tasks", lambda *_, **__: tasks)
    with pytest.raises(DataError, match=refusal):
        flow_job.compute_dataset_flow(second, Difference(), FlowOptions(tail=tail), quiet)
    assert {file: file.read_bytes() for file in out.iterdir()} == before


def test_missing_frames_are_reported(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    frames = root / "S/a/RGB"
    for number in range(5, 9):
        shutil.copy(next(frames.iterdir()), frames / f"{number:05d}.jpg")
    flow_job.compute_dataset_flow(
        catalogue.find("S", root), Difference(), FlowOptions(), Reporter(quiet=True)
    )
    assert "frames are missing: a has none between" in capsys.readouterr().err


def test_files_of_others_are_never_replaced(root: Path, quiet: Reporter) -> None:
    mine = root / "S/b/FLOW/00000.jpg"
    write_bytes(mine, b"mine")
    with pytest.raises(DataError, match="did not write"):
        flow_job.compute_dataset_flow(
            catalogue.find("S", root), Difference(), FlowOptions(), quiet, force=True
        )
    assert mine.read_bytes() == b"mine" and not (root / "S/a/FLOW").exists()
    remove(root / "S/b/FLOW")
    frames = root / "S/a/RGB"
    alone = catalogue.find(str(frames), root)
    for place in (frames, frames.parent, root):
        with pytest.raises(DataError, match="did not write"):
            flow_job.compute_dataset_flow(
                flow_video.redirect_flow(alone, place), Difference(), FlowOptions(), quiet
            )
    assert len(list(frames.iterdir())) == 3


def test_an_interrupted_force_continues(root: Path, quiet: Reporter) -> None:
    flow_job.compute_dataset_flow(catalogue.find("S", root), Difference(), FlowOptions(), quiet)
    dataset, other = catalogue.find("S", root), FlowOptions(tail="zero")
    first = replace(dataset, videos=dataset.videos[:1])
    flow_job.compute_dataset_flow(first, Difference(), other, quiet, force=True)
    done = flow_job.compute_dataset_flow(dataset, Difference(), other, quiet, force=True)
    assert done.kept == 1


def test_a_damaged_frame_in_the_middle_leaves_no_flow_of_its_video(
    root: Path, quiet: Reporter
) -> None:
    frame = root / "S/b/RGB/00001.jpg"
    frame.write_bytes(frame.read_bytes()[:-60])
    with pytest.raises(DataError, match="damaged image") as error:
        flow_job.compute_dataset_flow(catalogue.find("S", root), Difference(), FlowOptions(), quiet)
    assert str(frame) in str(error.value)
    assert (root / "S/a/FLOW/flow.json").exists()
    assert {p.name for p in (root / "S/b").iterdir()} == {"RGB"}


def test_one_frame_has_no_flow(root: Path, quiet: Reporter) -> None:
    (root / "S/b/RGB/00001.jpg").unlink()
    dataset = catalogue.find("S", root)
    with pytest.raises(DataError, match="expected at least 2 frames"):
        flow_job.compute_dataset_flow(dataset, Difference(), FlowOptions(), quiet)
    assert not (root / "S/a/FLOW").exists(), "flow was written before the error"
    flow_job.compute_dataset_flow(dataset, Difference(), FlowOptions(tail="zero"), quiet)
    assert {p.name for p in (root / "S/b/FLOW").iterdir()} == {"00000.jpg", "flow.json"}


@pytest.mark.parametrize("colour", ["radius:", "radius:0", "radius:x", "radius:inf", "videos", ""])
def test_unknown_colour_rules(colour: str) -> None:
    with pytest.raises(UsageError, match="colour rule"):
        FlowOptions(colour=colour)


def test_a_video_file(tmp_path: Path, quiet: Reporter) -> None:
    file = tmp_path / "clip.avi"
    writer = cv2.VideoWriter(str(file), cv2.VideoWriter.fourcc(*"MJPG"), 10, (64, 48))
    rng = np.random.default_rng(0)
    base = cv2.GaussianBlur(rng.integers(0, 255, (80, 96, 3), dtype=np.uint8), (7, 7), 2)
    for t in range(4):
        writer.write(np.ascontiguousarray(base[2 * t : 2 * t + 48, 3 * t : 3 * t + 64]))
    writer.release()
    dataset = catalogue.find(str(file), tmp_path)
    engine = flows.create("dis")
    done = flow_job.compute_dataset_flow(dataset, engine, FlowOptions(), quiet)
    assert done.frames == 4
    assert {p.name for p in (tmp_path / "clip.avi_FLOW").iterdir()} == {
        *(f"{t:05d}.jpg" for t in range(4)),
        "flow.json",
    }
    elsewhere = flow_video.redirect_flow(dataset, tmp_path / "out")
    flow_job.compute_dataset_flow(elsewhere, engine, FlowOptions(), quiet)
    assert (tmp_path / "out" / "00003.jpg").is_file()


def test_each_video_has_its_own_folder_below_out(root: Path, quiet: Reporter) -> None:
    dataset = flow_video.redirect_flow(catalogue.find("S", root), root / "out")
    flow_job.compute_dataset_flow(dataset, Difference(), FlowOptions(), quiet)
    assert (root / "out/a/00002.jpg").is_file() and (root / "out/b/flow.json").is_file()
    assert flow_job.compute_dataset_flow(dataset, Difference(), FlowOptions(), quiet).kept == 2


def test_a_folder_that_cannot_be_written_is_named(root: Path, quiet: Reporter) -> None:
    (root / "file").write_text("a file")
    dataset = replace(catalogue.find("S", root), root=root)
    with pytest.raises(DataError, match="cannot be written"):
        flow_job.compute_dataset_flow(
            flow_video.redirect_flow(dataset, root / "file"), Difference(), FlowOptions(), quiet
        )


def test_only_missing_formats_are_computed(root: Path, quiet: Reporter) -> None:
    flow_job.compute_dataset_flow(catalogue.find("S", root), Difference(), FlowOptions(), quiet)
    stamp = (root / "S/a/FLOW/00000.jpg").stat().st_mtime_ns
    both = FlowOptions(formats=("flo", "jpg"))
    done = flow_job.compute_dataset_flow(catalogue.find("S", root), Difference(), both, quiet)
    assert (done.kept, done.frames, done.computed) == (0, 5, 5)
    assert [folder.name for folder in done.folders] == ["FLOW", "FLOW_FLO"] * 2
    assert (root / "S/a/FLOW/00000.jpg").stat().st_mtime_ns == stamp
    assert {p.name for p in (root / "S/b/FLOW_FLO").iterdir()} == {
        "00000.flo",
        "00001.flo",
        "flow.json",
    }
    remove(root / "S/b/FLOW_FLO")
    done = flow_job.compute_dataset_flow(catalogue.find("S", root), Difference(), both, quiet)
    assert (done.kept, done.computed) == (1, 2)


def test_the_summary_and_the_warning_of_still_frames(root: Path, quiet: Reporter) -> None:
    warned: list[str] = []
    quiet.warn = warned.append  # type: ignore[method-assign]
    dataset = catalogue.find("S", root)
    done = flow_job.compute_dataset_flow(dataset, Difference(), FlowOptions(), quiet)
    assert done.largest == pytest.approx(np.hypot(30, 100), abs=0.1) and done.still == 0
    assert not warned  # the two frames of b differ widely, but a pair has no cut
    rng = np.random.default_rng(0)
    noise = rng.integers(0, 255, (48, 64, 3), dtype=np.uint8)
    for t in range(3):
        write_bytes(root / f"still/{t}.jpg", images.encode_jpeg(noise))
    dataset = catalogue.find(str(root / "still"), root)
    for options in (FlowOptions(), FlowOptions(colour="radius:4"), FlowOptions(formats=("flo",))):
        out = flow_video.redirect_flow(dataset, root / f"out {options.colour} {options.formats[0]}")
        assert flow_job.compute_dataset_flow(out, flows.create("dis"), options, quiet).still == 3
    (warning,) = warned
    assert warning.startswith("3 of 3 frames have less than 1 px of motion (in still).")
    assert "--colour" not in warning, "test would refuse such flow"


def test_an_estimate_writes_nothing_and_is_about_right(root: Path, quiet: Reporter) -> None:
    before = files_below(root)
    dataset = catalogue.find("S", root)
    options = FlowOptions(formats=("jpg", "flo"), direction="both")
    engine = flows.create("dis")
    plan = flow_estimate.estimate_job(dataset, engine, options, Reporter(), force=False)
    assert files_below(root) == before
    assert (plan.videos, plan.frames, plan.computed, plan.kept) == (2, 5, 5, 0)
    assert set(plan.written) == {"jpg forward", "jpg backward", "flo forward", "flo backward"}
    assert plan.written["flo forward"] == flow_estimate.FormatEstimate(5, 5 * (16 * 24 * 8 + 12))
    assert plan.seconds is not None and plan.seconds > 0 and plan.measured == 1
    flow_job.compute_dataset_flow(dataset, engine, options, quiet)
    flo = [*root.glob("S/*/FLOW_FLO/*.flo")]
    assert sum(file.stat().st_size for file in flo) == plan.written["flo forward"].bytes
    plan = flow_estimate.estimate_job(
        catalogue.find("S", root), engine, options, Reporter(), force=False
    )
    assert (plan.computed, plan.kept, plan.written, plan.seconds) == (0, 2, {}, None)
    (line,) = flow_estimate.format_estimate(plan)
    assert line == "2 videos, 5 frames: 0 to compute, 2 videos are already done"


@pytest.mark.slow
def test_an_estimate_needs_no_download(
    root: Path, quiet: Reporter, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It finds existing flow all the same, though it only knows the start of the weights' hash."""
    monkeypatch.setenv("TORCH_HOME", str(root / "torch"))
    monkeypatch.setattr(weights, "_fetch_pretrained", lambda *_: pytest.fail("downloads weights"))
    options = flow_job.JobOptions(
        names=["S"], engine="raft_small", updates=1, data=root, dry_run=True
    )
    assert flow_job.run(options, quiet).value["computed"] == 5
    engine = flows.create("raft_small", updates=1, untrained=True)
    engine.fingerprint["weights_sha256"] = str(engine.fingerprint["weights_sha256"]).ljust(64, "0")
    flow_job.compute_dataset_flow(catalogue.find("S", root), engine, FlowOptions(), quiet)
    assert flow_job.run(options, quiet).value["computed"] == 0
