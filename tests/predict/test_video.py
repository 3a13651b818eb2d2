"""`vsodpipe predict`: saliency maps, equal to those of `test`, and an overlay video."""

import json
import os
import re
import shutil
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from fractions import Fraction
from functools import cache
from itertools import islice
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest
import torch
from numpy.typing import NDArray

from helpers import TESTS, files_below
from helpers.slow import slow_except
from vsodpipe import flows, models, record_files, synthetic
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError, WeightsError
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.compute import video_plan as flow_video
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.io import images as io_images
from vsodpipe.io import video
from vsodpipe.io.files import remove, write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint, networks, recipe
from vsodpipe.predict import job as predict_job
from vsodpipe.predict import manifest_maps, video_maps
from vsodpipe.predict.flow import live
from vsodpipe.predict.flow import settings as flow_settings
from vsodpipe.predict.inference import frame_predictor, frame_window
from vsodpipe.predict.inputs import video_source
from vsodpipe.predict.outputs import overlay
from vsodpipe.runtime.progress import Reporter

Run = Callable[..., tuple[int, str, str]]
SMALL = {
    "dbsnet": [
        "data.clip=3",
        "network.backbone=mobilevit_xxs",
        "network.dim=8",
        "network.heads=2",
        "network.num_frames=2",
    ],
    "dpa": ["network.width=4", "data.references=3"],
    "smcf": ["data.predict_frames=4"],
    "plainnet": ["data.clip=3"],  # where any network does
}


def write_run(run: Path, model: str, records: dict[str, Any], *changes: str) -> Path:
    """Write the run folder of a small network whose random weights give maps with contrast."""
    stage, network = made(model, *changes)
    kept = {name: record["fingerprint"] for name, record in records.items()}
    note = {"flow": kept, "flow_records": records}
    checkpoint.save(run / "checkpoints/last.pt", model, stage, network, {}, note)
    return run


@cache
def made(model: str, *changes: str) -> tuple[recipe.Stage, torch.nn.Module]:
    settings = ["data.size=[32, 32]", *SMALL[model], *changes]
    stage = recipe.override(models.stages(model)["debug"], settings)
    torch.manual_seed(0)
    network = models.load(model).build(stage.network)
    for module in network.modules():
        if isinstance(module, torch.nn.Conv2d):
            torch.nn.init.kaiming_normal_(module.weight)
            module.weight.data.mul_(0.7 if model == "smcf" else 1)  # it multiplies features
    return stage, network


def record(colour: str = "frame", **changes: Any) -> dict[str, Any]:
    """Return the record of flow from the fastest engine."""
    engine = flows.create("dis", preset="ultrafast")
    video = catalogue.VideoFiles("v", Path("v_FLOW"))
    options = FlowOptions(colour=colour, **changes)
    return flow_video.list_outputs(video, engine.fingerprint, options)[0].metadata


def write_film(
    file: Path, times: list[float], size: tuple[int, int] = (48, 64), sound: str = ""
) -> list[NDArray[np.uint8]]:
    """Write a synthetic clip as H.264 mp4 or mkv; return its frames."""
    clip = synthetic.make_clip(5, len(times), size=size)
    with av.open(str(file), "w") as container:
        stream = container.add_stream("libx264", rate=25, options={"crf": "1"})
        stream.codec_context.height, stream.codec_context.width, stream.codec_context.pix_fmt = (
            *size,
            "yuv420p",
        )
        stream.codec_context.time_base = Fraction(1, 1000)
        heard = container.add_stream(sound, rate=44100) if sound else None
        for image, time in zip(clip.img, times, strict=True):
            frame = av.VideoFrame.from_ndarray(image, format="rgb24")
            frame.pts, frame.time_base = round(time * 1000), Fraction(1, 1000)
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
        for number in range(round(44.1 * 1000 * times[-1] / 1024) if heard else 0):
            form = heard.codec_context.format.name  # type: ignore[union-attr]
            zeros = np.zeros((1, 1024), np.float32 if "flt" in form else np.int16)
            tone = av.AudioFrame.from_ndarray(zeros, format=form, layout="mono")
            tone.rate, tone.pts, tone.time_base = 44100, 1024 * number, Fraction(1, 44100)
            container.mux(heard.encode(tone))  # type: ignore[union-attr]
        if heard:
            container.mux(heard.encode())
    return list(clip.img)


@pytest.fixture(autouse=True, scope="module")
def plainnet() -> Iterator[None]:
    extra = TESTS / "extra_models"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(networks, "__path__", [*networks.__path__, str(extra)])
        yield
    sys.modules.pop("vsodpipe.models.networks.plainnet", None)


def maps_of(folder: Path) -> dict[str, NDArray[np.uint8]]:
    return {file.stem: io_images.read_map(file) for file in sorted(folder.glob("*.png"))}


@pytest.fixture
def frames(source: Source, tmp_path: Path) -> Path:
    """The frames of TINY_test/dice in a separate folder."""
    video = source.split("TINY_test").videos[0]
    for frame in video.frames:
        path = Path(source.path(frame.img))
        write_bytes(tmp_path / "dice" / path.name, path.read_bytes())
    return tmp_path / "dice"


@pytest.fixture
def clip(tmp_path: Path) -> Path:
    write_film(tmp_path / "clip.mp4", [i / 25 for i in range(6)])
    return tmp_path / "clip.mp4"


@pytest.mark.parametrize("model", slow_except(["plainnet"], ["plainnet", "dbsnet", "dpa", "smcf"]))
def test_maps_are_those_of_flow_manifest_and_test(
    source: Source,
    frames: Path,
    tmp_path: Path,
    vsodpipe: Run,
    quiet: Reporter,
    model: str,
    device: str,
) -> None:
    """Networks of clips, references and groups get flow as recorded in the checkpoint.

    `test` stretches the maps of DPA and SMCF to 0..1, as published. `predict` does not, since a
    video may have no object.
    """
    split = source.split("TINY_test")
    assert split.flow is not None
    run = write_run(tmp_path / "run", model, {"TINY_test": split.flow})
    saved = checkpoint.read(run, None)
    assert saved.model == model
    steps = tuple(step for step in saved.stage.maps.steps if step != "min-max")
    plain = replace(saved, stage=replace(saved.stage, maps=replace(saved.stage.maps, steps=steps)))
    manifest_maps.predict(plain, source, ["TINY_test"], tmp_path / "new/maps", device, quiet)
    code, out, err = vsodpipe("predict", frames, "--checkpoint", run, "--json", "--no-overlay")
    assert code == 0, err
    assert "warning" not in err
    assert json.loads(out)["videos"][0]["maps"] == {model: "dice_maps"} or "dice_maps" in out
    expected = maps_of(tmp_path / "new/maps/TINY_test/dice")
    found = maps_of(tmp_path / "dice_maps")
    assert list(found) == list(expected) == [f"{i:05d}" for i in range(5)]
    assert all(image.shape == (40, 56) for image in found.values())
    assert max(np.ptp(image) for image in expected.values()) > 25, "the maps are nearly constant"
    for name, image in expected.items():
        np.testing.assert_array_equal(found[name], image)


@pytest.mark.slow
def test_the_embedded_network_beside_another(
    clip: Path, tmp_path: Path, vsodpipe: Run, device: str
) -> None:
    """Each gets the flow of its own training, with its own engine, gap and tail."""
    trained = record(gap=2, tail="repeat")
    run = write_run(tmp_path / "run", "plainnet", {"A_train": trained})
    both = ("--checkpoint", "motion", "--checkpoint", f"ours={run}")
    code, _, err = vsodpipe("predict", clip, *both)
    assert code == 0 and "warning" not in err, err
    assert (tmp_path / "clip.vsod.mp4").is_file()
    for label, network in (("motion", "motion"), ("ours", run)):
        call = ("predict", clip, "--checkpoint", network, "--no-overlay", "--out", label)
        assert vsodpipe(*call)[0] == 0
        alone, beside = maps_of(tmp_path / label / "clip_maps"), tmp_path / f"clip_maps-{label}"
        assert len(alone) == 6
        for name, image in maps_of(beside).items():
            np.testing.assert_array_equal(image, alone[name])


def test_a_video_with_variable_frame_rate_and_audio(tmp_path: Path, vsodpipe: Run) -> None:
    times = [0, 0.04, 0.2, 0.21, 0.5, 0.9, 1.0]
    images = write_film(tmp_path / "h.mkv", times, sound="aac")
    run = write_run(tmp_path / "run", "plainnet", {"A_train": record()})
    code, _, err = vsodpipe("predict", "h.mkv", "--checkpoint", run, "--audio")
    assert code == 0, err
    assert "maps: h_maps, 7 frames" in err and "Next: play h.vsod.mp4" in err
    assert list(maps_of(tmp_path / "h_maps")) == [f"{i:05d}" for i in range(7)]
    with av.open(str(tmp_path / "h.vsod.mp4")) as made:
        assert made.streams.video[0].codec_context.name == "h264"
        assert float(made.duration or 0) / 1e6 == pytest.approx(1.0 + 1 / 6, abs=0.1)
        shown = list(made.decode(video=0))
        assert [frame.time for frame in shown] == pytest.approx(times, abs=1e-3)
    sound = []
    for name in ("h.vsod.mp4", "h.mkv"):
        with av.open(str(tmp_path / name)) as opened:
            sound.append([bytes(packet) for packet in opened.demux(audio=0) if packet.size])
    assert sound[0] == sound[1] and len(sound[0]) > 30, "the audio was encoded again"
    # the first panel shows the frame
    panel = overlay.make_grid(["frame", "flow", "plainnet"], (48, 64))
    for image, frame in zip(images, shown, strict=True):
        picture = frame.reformat(format="rgb24", src_colorspace="ITU709").to_ndarray()
        assert picture.shape[:2] == panel.size
        cut = picture[panel.bar : panel.bar + panel.panel[0], : panel.panel[1]].astype(int)
        assert np.abs(cut - overlay.resize(image, panel.panel)).mean() < 8
    assert vsodpipe("predict", "h.mkv", "--checkpoint", run, "--audio")[2].count("done before") == 1


@pytest.mark.parametrize(
    ("sound", "name", "words"),
    [("", "a.mp4", ""), ("pcm_s16le", "a.mkv", "mp4 files cannot hold")],
)
def test_audio_that_cannot_be_copied(
    tmp_path: Path, vsodpipe: Run, sound: str, name: str, words: str
) -> None:
    write_film(tmp_path / name, [0, 0.1, 0.2], sound=sound)
    run = write_run(tmp_path / "run", "plainnet", {"A_train": record()})
    code, _, err = vsodpipe("predict", name, "--checkpoint", run, "--audio")
    assert (code == 0) == (not sound) and words in err
    assert (tmp_path / "a_maps").exists() == (not sound)


@pytest.mark.slow
def test_checkpoints_side_by_side(
    clip: Path, tmp_path: Path, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Flow is computed once for all networks, and existing maps are reused."""
    runs = [write_run(tmp_path / m, m, {"A_train": record()}) for m in ("plainnet", "dpa")]
    starts = []  # of the passes over the video; the short clips of references have none
    real = live.VideoFlowStream.stream
    monkeypatch.setattr(
        live.VideoFlowStream, "stream", lambda *given: starts.extend(given[2:]) or real(*given)
    )
    call = ["predict", clip, "--checkpoint", runs[0], "--checkpoint", f"refs={runs[1]}"]
    code, out, err = vsodpipe(*call, "--json")
    assert code == 0 and starts == [0], err
    result = json.loads(out)["videos"][0]
    assert set(result["maps"]) == {"plainnet", "refs"} and result["frames"] == 6
    folders = [tmp_path / "clip_maps-plainnet", tmp_path / "clip_maps-refs"]
    stamps = [(f / "00000.png").stat().st_mtime_ns for f in folders]
    both = [maps_of(folder) for folder in folders]
    assert any((both[0][name] != both[1][name]).any() for name in both[0])
    with av.open(str(tmp_path / "clip.vsod.mp4")) as made:
        context = made.streams.video[0].codec_context
        size = (context.height, context.width)
    assert size == overlay.make_grid(["frame", "flow", "plainnet", "refs"], (48, 64)).size

    # alone, each gives the same maps
    code, _, err = vsodpipe(
        "predict", clip, "--checkpoint", runs[1], "--no-overlay", "--out", "alone"
    )
    assert code == 0, err
    for name, image in maps_of(tmp_path / "alone/clip_maps").items():
        np.testing.assert_array_equal(image, both[1][name])

    # a deleted overlay is drawn again from the maps
    (tmp_path / "clip.vsod.mp4").unlink()
    monkeypatch.setattr(frame_predictor.FramePredictor, "video", None)
    assert vsodpipe(*call)[0] == 0
    assert (tmp_path / "clip.vsod.mp4").is_file()
    assert [(f / "00000.png").stat().st_mtime_ns for f in folders] == stamps


@pytest.mark.slow
def test_an_interrupted_run_continues_where_it_was(
    tmp_path: Path, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The result is that of a run without an interruption."""
    write_film(tmp_path / "a.mp4", [i / 25 for i in range(14)])
    for name in ("b", "whole"):
        shutil.copy(tmp_path / "a.mp4", tmp_path / f"{name}.mp4")
    run = write_run(tmp_path / "run", "plainnet", {"A_train": record()})
    assert vsodpipe("predict", "whole.mp4", "--checkpoint", run)[0] == 0
    done: list[int] = []
    most = 14 + 11
    real = frame_predictor.FramePredictor.finished

    def finished(*given: Any) -> NDArray[np.uint8]:
        done.append(1)
        if len(done) == most:
            os.kill(os.getpid(), signal.SIGINT)  # as Ctrl-C does
        return real(*given)

    monkeypatch.setattr(frame_predictor.FramePredictor, "finished", finished)
    call = ("predict", "a.mp4", "b.mp4", "--checkpoint", run)
    code, _, err = vsodpipe(*call)
    assert code == 130 and "Run the same command again" in err
    assert not (tmp_path / "b_maps").exists() and not (tmp_path / "b.vsod.mp4").exists()
    stamp = (tmp_path / "a_maps/00000.png").stat().st_mtime_ns
    done.clear()
    code, _, err = vsodpipe(*call)
    assert code == 0 and "maps: a_maps, b_maps, " in err and "(1 video done before)" in err
    (start,) = re.findall(r"b: continuing at frame (\d+)", err)  # a few maps follow the signal
    assert (tmp_path / "a_maps/00000.png").stat().st_mtime_ns == stamp
    assert 6 <= int(start) == 14 - len(done)
    ends = (".mp4", ".vsod.mp4", "_maps")
    names = {f"{name}{end}" for name in ("a", "b", "whole") for end in ends}
    assert {path.name for path in tmp_path.iterdir()} == names | {"run"}
    for name, image in maps_of(tmp_path / "whole_maps").items():
        np.testing.assert_array_equal(image, io_images.read_map(tmp_path / f"b_maps/{name}.png"))
    films = [video.frames(tmp_path / f"{name}.vsod.mp4") for name in ("b", "whole")]
    for pair in zip(*films, strict=True):
        np.testing.assert_array_equal(*pair)


def test_an_interrupted_run_continues_without_its_overlay(
    tmp_path: Path, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_film(tmp_path / "a.mp4", [i / 25 for i in range(6)])
    run = write_run(tmp_path / "run", "plainnet", {"A_train": record()})
    with monkeypatch.context() as patch:
        patch.setattr(frame_predictor.FramePredictor, "finished", lambda *_: 1 / 0)
        assert vsodpipe("predict", "a.mp4", "--checkpoint", run)[0] == 1
    assert vsodpipe("predict", "a.mp4", "--checkpoint", run, "--no-overlay")[0] == 0
    names = {*(f"{number:05d}.png" for number in range(6)), record_files.MAPS}
    assert {path.name for path in (tmp_path / "a_maps").iterdir()} == names


@pytest.mark.slow
def test_a_video_file_is_decoded_once(
    clip: Path, tmp_path: Path, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    decoded: list[int] = []
    real = video.decode

    def counted(*given: Any, **options: Any) -> Any:
        for frame in real(*given, **options):
            decoded.append(1)
            yield frame

    monkeypatch.setattr(video, "decode", counted)
    assert vsodpipe("predict", clip)[0] == 0
    assert len(decoded) == 6


@pytest.mark.slow
def test_memory_does_not_depend_on_the_length_of_the_video(
    tmp_path: Path, quiet: Reporter, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Networks of clips and references read at different speeds, with few frames in memory."""
    most: dict[int, int] = {}
    named = []
    for model, change in (("plainnet", "data.clip=3"), ("dpa", "data.references=2")):
        run = write_run(tmp_path / model, model, {"A_train": record()}, change)
        named.append(str(run))
    for length in (20, 30):
        write_film(tmp_path / f"{length}.mp4", [i / 25 for i in range(length)])
        held = []
        real = frame_window.FrameWindow.release
        with monkeypatch.context() as patch:
            release = lambda self, frame, real=real, held=held: (  # noqa: E731
                held.append(len(self._window)),
                real(self, frame),
            )
            patch.setattr(frame_window.FrameWindow, "release", release)
            options = predict_job.PredictOptions(
                names=[str(tmp_path / f"{length}.mp4")],
                checkpoint=named,
                out=tmp_path / "out",
                write="maps",
                device="cpu",
            )
            predict_job.run(options, quiet)
        assert len(held) == length
        most[length] = max(held)
    # groups that were read ahead or are in the network, and frames that wait to be written
    assert most[30] <= 3 * 4 + video_maps.MIN_QUEUED_FRAMES + 2
    assert most[30] <= most[20] + 2


@pytest.mark.slow
@pytest.mark.parametrize("colour", ["video", "radius:3"])
def test_pictures_are_those_of_the_flow_command(
    clip: Path, tmp_path: Path, quiet: Reporter, colour: str
) -> None:
    """For frames in order, and for references, which use only some of the frames."""
    engine = flows.create("dis", preset="ultrafast")
    dataset = catalogue.find(str(clip), tmp_path)
    looks = [
        replace(record_options, colour=colour, formats=(form,))
        for record_options in (FlowOptions(gap=2), FlowOptions(gap=2, tail="repeat"))
        for form in ("jpg", "png")
    ]
    clip_source = video_source.open_video(dataset.videos[0])
    for look in looks:
        flow_job.compute_dataset_flow(dataset, engine, look, quiet, force=True)
        folder = dataset.videos[0].flow_folder
        expected = [io_images.read_image(f) for f in sorted(folder.glob(f"*.{look.formats[0]}"))]
        for is_stored in (True, False):
            pictures = live.VideoFlowStream(clip_source, live.LiveFlow(engine, look), quiet)
            assert (pictures._folder is not None) == is_stored
            found = list(pictures.stream(frame.img for frame in clip_source.frames()))
            np.testing.assert_array_equal([one["flow"] for one in found], np.stack(expected))
            single = pictures.read_by_number(range(6))
            np.testing.assert_array_equal([single[i][1]["flow"] for i in range(6)], expected)
            remove(folder)


@pytest.mark.slow
def test_kept_flow_is_that_of_the_flow_command(
    clip: Path, tmp_path: Path, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = write_run(tmp_path / "run", "dpa", {"A_train": record()})
    call = ("predict", clip, "--checkpoint", run, "--no-overlay")
    assert vsodpipe(*call, "--out", "o")[0] == 0
    assert not list(tmp_path.rglob("*FLOW*"))
    monkeypatch.setattr(
        live.VideoFlowStream, "_launch_flows", None
    )  # saved flow is read, not computed again
    code, _, err = vsodpipe(*call, "--keep-flow")
    assert code == 0, err
    assert vsodpipe("flow", clip, "--engine", "dis", "--preset", "ultrafast")[0] == 0
    stamps = {f.name for f in (tmp_path / "clip.mp4_FLOW").iterdir()}
    assert stamps == {*(f"{i:05d}.jpg" for i in range(6)), "flow.json"}
    for name, image in maps_of(tmp_path / "o/clip_maps").items():
        np.testing.assert_array_equal(image, io_images.read_map(tmp_path / f"clip_maps/{name}.png"))


@pytest.mark.slow
def test_flow_is_computed_as_in_training(tmp_path: Path) -> None:
    known = {"A_train": record("radius:4", tail="repeat", gap=2, formats=("png",))}
    saved = checkpoint.read(write_run(tmp_path / "a", "dbsnet", known), None)
    wanted = FlowOptions(tail="repeat", colour="radius:4", formats=("png",), gap=2)
    assert flow_settings.choose_options(saved, None, None) == wanted
    assert flow_settings.choose_options(saved, "radius:4", "zero") == replace(wanted, tail="zero")
    with pytest.raises(UsageError, match="--colour video instead of radius:4"):
        flow_settings.choose_options(saved, "video", None)
    published = replace(saved, provenance={})
    assert flow_settings.choose_options(published, "video", None) == FlowOptions(colour="video")
    assert flow_settings.choose_engine(saved, None, {}) == ("dis", {"preset": "ultrafast"})
    assert flow_settings.choose_engine(saved, None, {"preset": "fast"}) == (
        "dis",
        {"preset": "fast"},
    )
    assert flow_settings.choose_engine(saved, "raft_small", {}) == ("raft_small", {})
    old = replace(saved, provenance={})
    assert flow_settings.choose_options(old, None, None) == FlowOptions()
    assert flow_settings.choose_engine(old, None, {}) == ("raft_large", {})
    raft = {"engine": "raft_large", "weights": "C_T_V1", "weights_sha256": "0", "updates": 7}
    for weights, expected in (("C_T_V1", "C_T_V1"), ("raft-things.pth", None)):
        note = {"flow_records": {"A": {"engine": {**raft, "weights": weights}}}}
        other = replace(saved, provenance=note)
        if expected:
            options = {"updates": 7, "weights": expected}
            assert flow_settings.choose_engine(other, None, {}) == ("raft_large", options)
        else:
            with pytest.raises(UsageError, match="raft-things.pth. Add that file with --weights"):
                flow_settings.choose_engine(other, None, {})
    on_gpu = {"flow_records": {"A": {"engine": {**raft, "precision": "tf32"}}}}
    found = flow_settings.choose_engine(replace(saved, provenance=on_gpu), None, {})[1]
    assert "precision" not in found, "wrong precision on a machine without a GPU"
    backward = {"flow_records": {"A": {"engine": {}, "direction": "backward"}}}
    with pytest.raises(UsageError, match="backward flow"):
        flow_settings.choose_options(replace(saved, provenance=backward), None, None)
    damaged: Any
    for damaged in (["A"], {"A": 3}, {"A": {"gap": "2"}}, {"A": {"colour": 3}}):
        with pytest.raises(WeightsError, match="corrupt record of its flow"):
            flow_settings.choose_options(
                replace(saved, provenance={"flow_records": damaged}), None, None
            )


def refused(result: tuple[int, str, str], *words: str) -> None:
    code, out, err = result
    lines = [line for line in err.splitlines() if not line.startswith("read ")]
    assert code == 2 and out == "" and len(lines) == 1, err
    assert lines[0].startswith("error: ") and "\x1b" not in err
    for word in words:
        assert word in lines[0]


@pytest.mark.slow
def test_bad_input_gives_one_line(tmp_path: Path, vsodpipe: Run, clip: Path) -> None:
    run = write_run(tmp_path / "run", "plainnet", {"A_train": record()})
    call = ("--checkpoint", run)
    (tmp_path / "text\x1b[31m.mp4").write_text("hello")
    (tmp_path / "empty").mkdir()
    refused(vsodpipe("predict", "text\x1b[31m.mp4", *call), "not a video that FFmpeg can read")
    refused(vsodpipe("predict", "empty", *call), "no videos found")
    refused(vsodpipe("predict", "clip.mp4", "--checkpoint", "none.pt"), "no such checkpoint")
    twice = ("--checkpoint", f"x={run}") * 2
    refused(vsodpipe("predict", "clip.mp4", *twice), "two checkpoints are called x")
    refused(vsodpipe("predict", "clip.mp4", "--checkpoint", f"a/b={run}"), "expected a name")
    refused(vsodpipe("predict", "clip.mp4", *call, "--fps", 9), "--fps is only for folders")
    refused(vsodpipe("predict", "clip.mp4", *call, "--audio", "--no-overlay"), "--audio")
    refused(vsodpipe("predict", "clip.mp4", *call, "--tail", "none"), "not one of 'backward'")
    (tmp_path / "file").write_text("")
    refused(vsodpipe("predict", "clip.mp4", *call, "--out", "file/x"), "cannot be written")
    write_bytes(tmp_path / "A_test/dog/RGB/0.png", io_images.encode_png(np.zeros((8, 8))))
    refused(vsodpipe("predict", "A_test", *call), "is part of a dataset", "--out")
    write_film(tmp_path / "one.mp4", [0])
    refused(vsodpipe("predict", "one.mp4", *call), "at least 2 frames for flow, got 1. Add frames")
    for number, height in enumerate((48, 48, 50)):
        picture = np.zeros((height, 64, 3), np.uint8)
        write_bytes(tmp_path / f"sizes/{number}.png", io_images.encode_png(picture))
    refused(
        vsodpipe("predict", "sizes", *call),
        "frame 2: expected 64x48 like the first frame, got 64x50",
    )
    (tmp_path / "clip.vsod.mp4").write_bytes(clip.read_bytes())
    refused(vsodpipe("predict", "clip.mp4", *call), "is not from vsodpipe predict")
    assert not [name for name in files_below(tmp_path) if "_maps" in name or "partial" in name]
    (tmp_path / "clip.vsod.mp4").unlink()
    write_bytes(tmp_path / "clip_maps/mine.txt", b"x")
    refused(vsodpipe("predict", "clip.mp4", *call), "did not write")


@pytest.mark.slow
def test_maps_of_other_weights_are_kept_unless_forced(
    clip: Path, tmp_path: Path, vsodpipe: Run
) -> None:
    run = write_run(tmp_path / "run", "plainnet", {"A_train": record()})
    other = write_run(tmp_path / "other", "plainnet", {"A_train": record()}, "data.clip=2")
    assert vsodpipe("predict", clip, "--checkpoint", run, "--no-overlay")[0] == 0
    refused(vsodpipe("predict", clip, "--checkpoint", other, "--no-overlay"), "frames 3 instead")
    assert vsodpipe("predict", clip, "--checkpoint", other, "--no-overlay", "--force")[0] == 0
    code, _, err = vsodpipe("predict", clip, "--checkpoint", other, "--preset", "fast", "--force")
    assert code == 0 and "warning: plainnet: the flow has other settings" in err


@pytest.mark.parametrize("frames", [1, 2])
def test_the_shortest_videos(tmp_path: Path, vsodpipe: Run, frames: int) -> None:
    """Flow needs two frames, or one with `--tail zero`; frames may be upright with odd sizes."""
    for number in range(frames):
        image = synthetic.make_clip(4, 2, size=(51, 37)).img[number]
        write_bytes(tmp_path / f"up/{number}.png", io_images.encode_png(image))
    run = write_run(tmp_path / "run", "plainnet", {"A_train": record()})
    tail = ("--tail", "zero") if frames == 1 else ()
    code, _, err = vsodpipe("predict", "up", "--checkpoint", run, "--fps", "5", *tail)
    assert code == 0, err
    assert {m.shape for m in maps_of(tmp_path / "up_maps").values()} == {(51, 37)}
    with av.open(str(tmp_path / "up.vsod.mp4")) as made:
        assert [f.time for f in made.decode(video=0)] == pytest.approx(
            [0.2 * i for i in range(frames)]
        )


@pytest.mark.parametrize(
    ("count", "size", "columns"),
    [(2, (480, 854), 2), (3, (1080, 1920), 3), (4, (480, 854), 2), (5, (47, 31), 5)],
)
def test_the_overlay_has_even_sides_and_a_maximum_size(
    count: int, size: tuple[int, int], columns: int
) -> None:
    made = overlay.make_grid([str(i) for i in range(count)], size)
    assert made.columns == columns
    height, width = made.size
    assert height % 2 == width % 2 == 0 and height <= 1440 and width <= 2576
    ratio = made.panel[1] / made.panel[0]
    assert ratio == pytest.approx(size[1] / size[0], rel=0.02) and max(made.panel) >= 256
    images = [np.full((*made.panel, 3), 40 * (i + 1), np.uint8) for i in range(count)]
    picture = overlay.Canvas(made).draw(images, "00042")
    for number in range(count):
        top, left = made.locate_panel(number)
        below = picture[top + made.bar :, left:][: made.panel[0], : made.panel[1]]
        assert (below == 40 * (number + 1)).all()
        strip = picture[top : top + made.bar, left : left + made.panel[1]]
        assert strip.max() > 200 and strip.min() < 40, "no light label on dark"


def test_the_object_is_tinted_and_outlined() -> None:
    image = np.full((40, 60, 3), 100, np.uint8)
    saliency = np.zeros((40, 60), np.uint8)
    saliency[10:30, 20:40] = 255
    drawn = overlay.paint_saliency(image, saliency)
    assert (drawn[0, 0] == 55).all(), "the background is not dimmed"
    assert drawn[20, 30, 0] > 150 > drawn[20, 30, 2], "the object is not tinted"
    assert (drawn[10, 30] > 200).all(), "no white outline"


def test_a_waiting_thread_gets_the_error(clip: Path, tmp_path: Path) -> None:
    source = video_source.open_video(catalogue.find(str(clip), tmp_path).videos[0])

    def failing() -> Any:
        for frame in islice(source.frames(), 2):
            yield frame_window.FrameWithFlow(frame.time, frame.img, {})
        raise DataError("broken")

    window = frame_window.FrameWindow(source, failing(), {})
    errors: list[BaseException] = []

    def ask() -> None:
        try:
            window.get_frame(3)
        except DataError as error:
            errors.append(error)

    threads = [threading.Thread(target=ask) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert [str(error) for error in errors] == ["broken"] * 2


@pytest.mark.slow
def test_results_do_not_depend_on_the_cores(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, quiet: Reporter
) -> None:
    run = write_run(tmp_path / "run", "plainnet", {"A_train": record()})
    write_film(tmp_path / "a.mp4", [i / 25 for i in range(12)])
    together = threading.Barrier(2, timeout=60)
    waiting = threading.Semaphore(2)
    encode_flow = video_maps._encode_flow

    def meet_and_encode(*arguments: Any) -> Any:
        if waiting.acquire(blocking=False):
            together.wait()
        return encode_flow(*arguments)

    for threads in (1, 8):
        monkeypatch.setattr(video_maps, "choose_threads", lambda _, threads=threads: threads)
        options = predict_job.PredictOptions(
            names=[str(tmp_path / "a.mp4")],
            checkpoint=[str(run)],
            out=tmp_path / str(threads),
            write="overlay,cutout,boxes",
            device="cpu",
        )
        predict_job.run(options, quiet)
        monkeypatch.setattr(video_maps, "_encode_flow", meet_and_encode)
    one, many = (
        [file.read_bytes() for file in sorted((tmp_path / name).rglob("*")) if file.is_file()]
        for name in "18"
    )
    assert one == many and len(one) > 24
