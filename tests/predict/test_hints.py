"""What `vsodpipe test` proposes and warns of fits the checkpoint and the data."""

import json
import shutil
from dataclasses import asdict, replace
from pathlib import Path

import pytest
import torch
from torchvision.models.optical_flow import raft_small

from vsodpipe.errors import DataError
from vsodpipe.io.derived import Record
from vsodpipe.io.files import write_bytes
from vsodpipe.predict import job, manifest_maps
from vsodpipe.predict.flow import settings as flow_settings
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter

RAFT = {"engine": "raft_large", "weights": "C_T_SKHT_V2", "updates": 20, "precision": "fp32"}


def with_frames(source, change):
    def videos(split):
        changed = (v.model_copy(update={"frames": tuple(change(v.frames))}) for v in split.videos)
        return {"videos": tuple(changed)}

    return replace(source, manifest=source.manifest.updated(videos))


@pytest.mark.parametrize(
    ("record", "options"),
    [
        ({"engine": RAFT}, "--engine raft_large,"),
        (
            {"engine": {**RAFT, "updates": 12}, "gap": 2},
            "--engine raft_large --updates 12 --gap 2,",
        ),
        (
            {"engine": {"engine": "dis", "preset": "fast", "max_side": 320}, "format": "png"},
            "--engine dis --preset fast --max-side 320 --format png,",
        ),
        ({"engine": {"engine": "mine", "source": "0"}}, "--engine FILE.py,"),
    ],
)
def test_missing_flow_is_proposed_as_in_training(
    weightless, source, tmp_path, quiet, record, options
):
    source = replace(source, manifest=source.manifest.updated(lambda _: {"flow": None}))
    weightless = replace(weightless, provenance={"flow_records": {"TINY_train": record}})
    with pytest.raises(DataError, match="newer than the manifest. .* run: vsodpipe update"):
        manifest_maps.predict(weightless, source, ["TINY_test"], tmp_path / "maps", "cpu", quiet)
    for folder in list(Path(source.root, "TINY_test").rglob("FLOW")):
        shutil.rmtree(folder)
    with pytest.raises(DataError, match=f"has no flow.*vsodpipe flow TINY_test.* {options}"):
        manifest_maps.predict(weightless, source, ["TINY_test"], tmp_path / "maps", "cpu", quiet)


def test_proposed_weights_have_the_path_of_the_training_flow(weightless, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    engine = {"engine": "raft_small", "weights": "small.pth"}
    trained = replace(weightless, provenance={"flow_records": {"A_train": {"engine": engine}}})
    assert "--weights FOLDER/small.pth" in flow_settings.format_flow_options(trained, tmp_path)
    write_bytes(tmp_path / "nets/small.pth", b"")
    write_bytes(tmp_path / "A_train/v/RGB/00000.jpg", b"")
    details = {"files": {"weights": str(tmp_path / "nets/small.pth")}}
    record = Record("vsodpipe flow", {"engine": engine}, {}, details)
    write_bytes(tmp_path / "A_train/v/FLOW/flow.json", json.dumps(asdict(record)).encode())
    assert "--weights nets/small.pth" in flow_settings.format_flow_options(trained, tmp_path)


def test_the_engine_of_the_training_keeps_its_options_if_it_is_named(weightless):
    def choose(engine, name, **chosen):
        trained = replace(weightless, provenance={"flow_records": {"A": {"engine": engine}}})
        return flow_settings.choose_engine(trained, name, chosen)

    dis = {"engine": "dis", "preset": "fast", "max_side": 320}
    assert choose(dis, "dis", max_side=200) == ("dis", {"preset": "fast", "max_side": 200})
    assert choose(dis, "raft_small") == ("raft_small", {})
    own = {"engine": "mine", "source": "0", "max_side": 320}
    assert choose(own, "mine.py") == ("mine.py", {"max_side": 320})
    assert choose(own, "dis") == ("dis", {})


def test_only_scale_gap_and_direction_are_conflicts():
    trained = {"engine": {"engine": "dis"}, "colour": "frame", "gap": 1, "direction": "forward"}

    def compare(takes_images=True, **changes):
        conflicts = flow_settings.find_conflicts(
            trained | changes, trained, takes_images=takes_images
        )
        return flow_settings.describe_conflicts(conflicts)

    assert compare(engine={"engine": "raft_large"}, tail="zero") == ""
    assert compare(colour="video", gap=2) == "--colour video instead of frame, --gap 2 instead of 1"
    assert compare(direction="backward") == "--direction backward instead of forward"
    assert compare(takes_images=False, colour="video") == compare(colour=None) == ""


@pytest.mark.slow
def test_the_only_next_step_is_eval(weightless, source, tmp_path, quiet):
    options = job.TestOptions(weightless, source, out=tmp_path / "maps", device="cpu")
    outcome = job.test(options, quiet)
    assert outcome.next == f"vsodpipe eval {tmp_path}/maps --manifest {source.file}"
    assert outcome.lines == (f"maps: {tmp_path}/maps/TINY_test, from {weightless.file}",)
    assert job.test(options, quiet) == Outcome(outcome.value), "a repeated test has no next step"


@pytest.mark.slow
def test_without_masks_there_is_nothing_to_evaluate(weightless, source, tmp_path, quiet):
    source = with_frames(source, lambda frames: (replace(frame, gt=None) for frame in frames))
    outcome = job.test(
        job.TestOptions(weightless, source, out=tmp_path / "maps", device="cpu"), quiet
    )
    assert not outcome.next and "no masks" in outcome.lines[-1]


def test_repeated_frames_beside_stored_flow_are_named(
    weightless, source, tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr(manifest_maps, "require_current", lambda *_, **__: None)  # frames change
    source = with_frames(source, lambda f: (f[0], replace(f[1], img=f[0].img), *f[2:]))
    manifest_maps.predict(weightless, source, ["TINY_test"], tmp_path / "m", "cpu", Reporter(True))
    assert "TINY_test: bars or repeated frames in dice" in capsys.readouterr().err


def test_a_file_of_weights_selects_its_engine(weightless, tmp_path):
    chosen = {"weights": str(tmp_path / "raft-small.pth")}
    torch.save(raft_small().state_dict(), chosen["weights"])
    for engine, options in (("raft_large", {}), ("dis", {}), ("raft_small", {"updates": 7})):
        records = {"A": {"engine": {"engine": engine, "updates": 7}}}
        trained = replace(weightless, provenance={"flow_records": records})
        assert flow_settings.choose_engine(trained, None, chosen) == (
            "raft_small",
            options | chosen,
        )


def test_another_engine_is_named_without_its_settings(weightless):
    def compare(trained, tested):
        provenance = {"flow_records": {"TINY_train": {"engine": trained}}}
        checkpoint = replace(weightless, provenance=provenance)
        return flow_settings.describe_difference(checkpoint, {"engine": tested})

    dis = {"engine": "dis", "preset": "medium", "opencv": "5.1.0"}
    raft = {"engine": "raft_small", "updates": 20, "precision": "fp32"}
    assert compare({**raft, "precision": "tf32"}, raft) == ""
    assert compare(raft, dis) == "trained with raft_small, tested with dis"
    assert compare(dis, {**dis, "preset": "fast"}) == 'preset "fast" instead of "medium"'
