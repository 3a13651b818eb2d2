"""A network sees the same flow in training, validation, `test` and `predict`, or is refused."""

import json
import shutil
from pathlib import Path

import numpy as np
import pytest

import vsodpipe as vp
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe import models
from vsodpipe.flows.records.record import FlowAtCuts
from vsodpipe.predict.inference import video_pass
from vsodpipe.predict.inference.frame_pass import NetworkTask
from vsodpipe.predict.inputs.video_source import wrap_frames
from vsodpipe.runtime.progress import Reporter

ENGINE = """
import numpy as np

def flow(frame, following):
    errors = {u: np.abs(np.roll(frame, u, 1).astype(int) - following).mean() for u in range(-6, 7)}
    return np.full((*frame.shape[:2], 2), (min(errors, key=errors.get), 0), np.float32)
"""
NETWORK = """
from torch import nn

class Recorder(nn.Module):
    returns_probabilities = False

    def __init__(self):
        super().__init__()
        self.head = nn.Conv2d(3, 1, 1)

    def forward(self, img, flow):
        if not self.head.weight.requires_grad:  # the copy whose FLOPs are counted
            return self.head(img)
        with open(f"training-{self.training}.txt", "a") as file:
            file.writelines(f"{float(one[0].mean())}\\n" for one in flow.detach())
        return self.head(img)
"""
SLOW = pytest.mark.slow


def take_flow(is_training):
    """Return the least, median and largest flow that the network has seen since the last call."""
    file = Path(f"training-{is_training}.txt")
    values = np.unique(np.loadtxt(file))  # a frame may be seen twice
    file.unlink()
    return np.quantile(values, (0, 0.5, 1), method="higher").tolist()


@pytest.fixture
def run(vsodpipe, monkeypatch, tmp_path):
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.syspath_prepend(tmp_path)
    Path("exact.py").write_text(ENGINE)
    Path("net.py").write_text(NETWORK)
    for number in range(2):
        write_file(f"clips/v{number}.mp4", render_shot(number, 6))
        write_masks(f"masks/v{number}", range(6))

    def run(command, code=0):
        if command == ZIP:
            return shutil.make_archive("s", "zip", "s.zarr")
        ended, _, err = vsodpipe(*command.split())
        assert ended == code, err
        return err

    return run


TRAIN = "train net.py --run run --set epochs=1 --set batch=1 --set data.size=[32,32] --manifest"
PACK = "pack clips --masks masks --engine exact.py --size 32 --out s.zarr"
IMPORT = "import --own s clips --masks masks"
FLOW = "flow s --engine exact.py --format jpg --format vectors"
VECTORS = "flow s --engine exact.py --format vectors --gap 2"
ZIP = "zip s.zarr to s.zip"
PREDICT = "predict clips/v0.mp4 --checkpoint run --network net.py --engine exact.py"
TEST = "test net.py --checkpoint run --dataset s --manifest"


@pytest.mark.parametrize("form", ["vectors", pytest.param("picture", marks=SLOW)])
@pytest.mark.parametrize(
    "commands, data",
    [
        ([PACK], "s.zarr"),
        pytest.param([f"{PACK} --compression video"], "s.zarr", marks=SLOW),
        pytest.param([f"{PACK} --compression jpeg"], "s.zarr", marks=SLOW),
        pytest.param([f"{PACK} --max-side 32"], "s.zarr", marks=SLOW),
        pytest.param([f"{PACK} --stride 2"], "s.zarr", marks=SLOW),
        pytest.param([f"{PACK} --fps 12"], "s.zarr", marks=SLOW),
        pytest.param([PACK, "pack s.zarr --format hdf5 --out s.h5"], "s.h5", marks=SLOW),
        pytest.param([PACK, ZIP], "s.zip", marks=SLOW),
        pytest.param([IMPORT, f"{FLOW} --gap 2"], "s", marks=SLOW),
        pytest.param([IMPORT, f"{FLOW} --tail repeat"], "s", marks=SLOW),
        pytest.param([IMPORT, FLOW, "pack s --format hdf5 --flow both --size 32"], "s", marks=SLOW),
    ],
)
@pytest.mark.sweep(2)
def test_every_step_has_the_flow_of_the_training(run, commands, data, form):
    check_every_step(run, commands, data, form)


@SLOW
@pytest.mark.parametrize("images", [[], ["flow s --engine dis"]])
def test_a_run_records_the_vectors_that_it_reads(run, images):
    check_every_step(run, [IMPORT, *images, VECTORS], "s", "vectors")


@SLOW
@pytest.mark.parametrize("form", ["vectors", "picture"])
@pytest.mark.parametrize(
    "commands, data",
    [
        ([f"{PACK} --direction both"], "s.zarr"),
        ([IMPORT, "pack s --engine exact.py --for net.py"], "s"),
    ],
)
def test_every_step_has_the_backward_flow_of_the_training(run, commands, data, form):
    Path("net.py").write_text(NETWORK.replace("flow", "flow_backward"))
    check_every_step(run, commands, data, form)


def check_every_step(run, commands, data, form):
    for command in commands:
        run(command)
    run(f"{TRAIN} {data} --set data.flow={form} --set validate.split=train")
    expected = pytest.approx(take_flow(True), abs=0.07)
    assert take_flow(False) == expected
    err = run(f"{TEST} {data}")
    assert take_flow(False) == expected and "other settings" not in err
    err = run(f"{PREDICT} --no-overlay")
    if rate := json.loads(Path("run/run.json").read_text())["frame_rates"]["s"]:
        assert rate in commands[0] and f'frames "all" instead of "{rate}"' in err
    else:
        assert take_flow(False) == expected and "other settings" not in err


@pytest.mark.parametrize(
    "option", ["--colour radius:20", pytest.param("--gap 2", marks=SLOW)], ids=["scale", "gap"]
)
def test_flow_of_another_meaning_stops_test_with_a_remedy(run, option):
    for command in (IMPORT, FLOW, "manifest", f"{TRAIN} s", f"{FLOW} {option} --force", "manifest"):
        run(command.replace("exact.py", "dis"))
    err = run(f"{TEST} manifests/s.json", code=2)
    assert f"its flow has {option} instead of" in err and not Path("run/maps").exists()
    for command in err.rpartition("Run: ")[2].split(", then "):
        run(command.replace("vsodpipe", "", 1))
    assert "other settings" not in run(f"{TEST} manifests/s.json")
    assert "Remove --colour" in run(f"{PREDICT} --colour video", code=2)


@SLOW
def test_another_engine_is_marked_in_the_results(run, vsodpipe):
    for command in (PACK, f"{TRAIN} s.zarr", IMPORT, "flow s --engine dis"):
        run(command)
    assert "tested with dis" in run(f"{TEST} s")
    _, table, _ = vsodpipe("eval", "run/maps", "--manifest", "s", "--format", "csv")
    assert "other flow than in training" in table


@SLOW
def test_validation_without_vectors_stops_before_the_first_step(run):
    write_file("other/w.mp4", render_shot(3, 6))
    write_masks("other_masks/w", range(6))
    for command in (
        IMPORT,
        FLOW,
        "import --own t_val other --masks other_masks",
        "manifest s t_val --name both",
    ):
        run(command)
    command = f"{TRAIN} both --set data.flow=vectors"
    assert "validation needs flow vectors" in run(command, code=2) and not Path("run").exists()
    run("flow t_val --engine exact.py --format vectors")
    assert "packing t_val" in run(command)


@SLOW
def test_a_network_that_computes_its_flow_is_tested_on_a_store(run):
    run(PACK)
    run("test motion --checkpoint motion --manifest s.zarr --out maps")
    assert len(list(Path("maps").rglob("*.png"))) == 12


@SLOW
def test_predict_stops_flow_images_at_cuts_and_test_warns_of_files_that_cross_them(run):
    # The engine finds motion to the left across this cut, and the tail rule to the right.
    write_file("clips/v0.mp4", [*render_shot(0, 4)[::-1], *render_shot(3, 4)])
    for command in (PACK, IMPORT, FLOW, f"{TRAIN} s.zarr"):
        run(command)
    log = Path("training-False.txt")
    log.unlink(missing_ok=True)
    assert "crosses" not in run(f"{TEST} s.zarr")
    stored = np.loadtxt(log)[-14:-6]  # the frames of v0
    for option in ("", "--keep-flow --out kept"):
        log.unlink()
        run(f"{PREDICT} --no-overlay {option}")
        assert np.loadtxt(log)[-8:] == pytest.approx(stored, abs=0.01)
    assert run(f"{TEST} s --out maps").count("it crosses the cuts of v0") == 1


SELECT = "--where frame!=1 --name part"
CROSSES = "it crosses the cuts of v0."
STOPS = "it stops at the cuts of v0 instead of crossing them."
FILES = [IMPORT, FLOW]
PACKED_FILES = [*FILES, "pack s --size 32 --out f.zarr"]
SELECTED_FILES = [*FILES, f"manifest s {SELECT}"]
COPY = "--size 16 --out copy.zarr"
UNPACK = "--out datasets"


@pytest.mark.parametrize(
    "commands, data, stops",
    [
        ([PACK, f"pack s.zarr {COPY}"], "copy.zarr", True),
        (SELECTED_FILES, "part", False),
        *(
            pytest.param(*case, marks=SLOW)
            for case in [
                ([PACK], "s.zarr", True),
                ([PACK, f"manifest s.zarr {SELECT}"], "part", True),
                ([PACK, f"manifest s.zarr {SELECT}", f"pack part {COPY}"], "copy.zarr", True),
                ([PACK, f"unpack s.zarr {UNPACK}"], "s", True),
                ([PACK, f"unpack s.zarr {UNPACK}", f"pack s {COPY}"], "copy.zarr", True),
                (FILES, "s", False),
                (PACKED_FILES, "f.zarr", False),
                ([*PACKED_FILES, f"pack f.zarr {COPY}"], "copy.zarr", False),
                ([*PACKED_FILES, f"manifest f.zarr {SELECT}"], "part", False),
                ([*SELECTED_FILES, f"pack part {COPY}"], "copy.zarr", False),
                ([*PACKED_FILES, "unpack f.zarr --out other"], "other/s", False),
            ]
        ),
    ],
)
def test_every_form_of_a_dataset_knows_its_flow_at_cuts(run, commands, data, stops):
    write_file("clips/v0.mp4", [*render_shot(0, 4), *render_shot(3, 4)])
    for command in commands:
        run(command)
    (reader,) = vp.VideoDataset(data).readers
    assert reader.read_flow_at_cuts() == FlowAtCuts(stops, ("v0",))


@SLOW
def test_flow_that_stops_at_cuts_gets_a_warning_if_that_of_the_training_crossed_them(run):
    write_file("clips/v0.mp4", [*render_shot(0, 4), *render_shot(3, 4)])
    for command in (PACK, f"pack s.zarr {COPY}", *SELECTED_FILES, f"{TRAIN} part"):
        run(command)
    assert "cuts" not in run(f"{TEST} s")
    assert run(f"{TEST} copy.zarr --out maps").count(STOPS) == 1


@SLOW
def test_a_training_on_a_copy_warns_of_a_selection_that_crosses_cuts(run):
    write_file("clips/v0.mp4", [*render_shot(0, 4), *render_shot(3, 4)])
    for command in (PACK, f"pack s.zarr {COPY}", *SELECTED_FILES, f"{TRAIN} copy.zarr"):
        run(command)
    assert "cuts" not in run(f"{TEST} s.zarr")
    assert run(f"{TEST} part --out maps").count(CROSSES) == 1


@SLOW
def test_other_flow_in_python_and_missing_vectors_in_test(run, capsys):
    for command in (PACK, IMPORT, f"{TRAIN} s.zarr --set data.flow=vectors"):
        run(command)
    for engine, warnings in (("exact.py", 0), ("dis", 1)):
        predictor = vp.Predictor("run", network="net.py", engine=engine)
        for _ in range(2):
            list(predictor("clips/v0.mp4"))
        assert capsys.readouterr().err.count("other settings than in training") == warnings
    advice = run(f"{TEST} s", code=2).rpartition("run: ")[2]
    for command in advice.replace("FILE.py", "exact.py").split("&&"):
        run(command.replace("vsodpipe", "", 1))
    assert "other settings" not in run(f"{TEST} s")


@SLOW
def test_backward_flow_is_required_and_survives_an_interruption(run):
    Path("net.py").write_text(NETWORK.replace("flow", "flow_backward"))
    train = f"{TRAIN} s.zarr --set data.flow=vectors"
    run(PACK)
    assert "vsodpipe pack VIDEOS --out s.zarr --direction both --force" in run(train, code=2)
    for command in (f"{PACK} --direction both --force", train, IMPORT, PREDICT):
        run(command)
    assert "--direction both" in run(f"{TEST} s", code=2)
    take_flow(False)
    predictor = vp.Predictor("run", network="net.py", engine="exact.py")
    tasks = [NetworkTask(predictor, predictor.flow)]
    source = wrap_frames(render_shot(0, 8))
    assert len(list(video_pass.predict_video(source, tasks, Reporter(), finished=5))) < 8
    assert take_flow(False) == pytest.approx([-1.5, -1, -0.5])


def test_flow_between_the_frames_of_a_thinned_import_is_marked(run):
    for name, options in (("s", ""), ("thin", "--stride 2")):
        run(f"import --own {name} clips --masks masks {options}")
        run(f"flow {name} --engine exact.py")
    run("pack thin --size native --out copy.zarr")
    run(f"{TRAIN} s")
    for number, data in enumerate(("thin", "copy.zarr")):
        test = f"test net.py --checkpoint run --dataset thin --manifest {data} --out maps{number}"
        assert 'frames "--stride 2" instead of "all"' in run(test)
