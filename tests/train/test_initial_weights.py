"""The weights that a stage, and its frozen encoder, start from."""

import json
from dataclasses import replace
from unittest.mock import Mock

import pytest
import torch

from helpers.small_job import NETWORK
from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.models import checkpoint, recipe
from vsodpipe.train import continuing, initial_weights, run_provenance
from vsodpipe.train.settings import Job


@pytest.fixture
def make_job(tmp_path):
    def make_job(*names, init=(), changes=()):
        stages = tuple(recipe.override(models.stages(NETWORK)[name], changes) for name in names)
        return Job(NETWORK, None, stages, tmp_path, "cpu", 0, tuple(init))

    return make_job


@pytest.fixture
def files(tmp_path):
    """Checkpoints of the stages debug, other and wide, whose bodies are all 1, 2 and 3."""
    files = {}
    for value, (name, stage) in enumerate(models.stages(NETWORK).items(), 1):
        network = models.load(NETWORK).build(stage.network)
        torch.nn.init.constant_(network.body.weight, value)
        files[name] = tmp_path / "checkpoints" / f"{name}.pt"
        checkpoint.save(files[name], NETWORK, stage, network, {}, {"flow": {}})
    return files


def test_init_names_the_earlier_stages_in_order_or_the_stage_itself(make_job, files, tmp_path):
    def start_from(*init):
        network = initial_weights.initialise_network(make_job("wide", init=init), 0, None)
        return network.body.weight[:8:4, 0, 0, 0].tolist()

    debug, other, wide = files.values()
    assert start_from(tmp_path, tmp_path) == start_from(debug, other) == [1, 2]
    assert start_from(tmp_path) == start_from(wide) == [3, 3]
    for wrong in ([other, debug], [debug], [debug, other, wide]):
        with pytest.raises(UsageError, match="stage wide needs debug, other"):
            start_from(*wrong)
    best = wide.with_name("wide-best.pt")
    best.write_bytes(wide.read_bytes())
    assert initial_weights.locate_initial_weights(make_job("wide", init=[tmp_path])) == [best]
    best.unlink()
    wide.unlink()
    assert start_from(tmp_path) == [1, 2]


def test_the_frozen_encoder_is_built_with_the_weights_of_its_stage(make_job, files, monkeypatch):
    monkeypatch.setattr(initial_weights.frozen, "require_encoder", lambda network: network.body)
    job = make_job("debug", "other", "wide", init=[files["debug"]])
    assert initial_weights.build_encoder(job, 0, None) is None
    job = replace(
        job, stages=[recipe.override(stage, ["data.features=true"]) for stage in job.stages]
    )
    saved = checkpoint.read(files["other"], NETWORK)
    assert initial_weights.build_encoder(job, 0, saved).weight.eq(1).all()
    assert initial_weights.build_encoder(job, 1, saved).weight.eq(2).all()
    new = initial_weights.build_encoder(job, 1, None)
    torch.manual_seed(job.stages[1].seed)
    assert new.weight.equal(models.create(NETWORK).body.weight)
    with pytest.raises(UsageError, match="comes from an earlier stage"):
        initial_weights.build_encoder(job, 2, None)


def test_backbone_weights_are_fetched_only_for_new_networks(make_job, files, monkeypatch):
    build = Mock(wraps=models.load(NETWORK).build)
    monkeypatch.setattr(models.load(NETWORK), "build", build)

    def list_fetched(function, *arguments):
        build.reset_mock()
        function(*arguments)
        return [call.args[0].backbone_weights for call in build.mock_calls]

    job = make_job("debug", "other", "wide", changes=["network.backbone_weights=file"])
    with_init = replace(job, init=(files["debug"],))
    saved = checkpoint.read(files["debug"], NETWORK)
    assert list_fetched(initial_weights.initialise_network, job, 0, None) == ["file"]
    assert list_fetched(initial_weights.initialise_network, with_init, 0, None) == [None]
    assert list_fetched(initial_weights.restore_network, job, 0, saved) == [None]
    assert list_fetched(initial_weights.prefetch_later_weights, job, 0, None) == []
    assert list_fetched(initial_weights.prefetch_later_weights, with_init, 0, None) == ["file"]


def test_wrong_transfers_and_inputs_are_refused_at_the_start(make_job):
    with pytest.raises(UsageError, match="Did you mean widen"):
        initial_weights.check_transfers(make_job("debug", "wide", changes=["transfer=wider"]))
    job = make_job("debug", changes=['data.inputs=["img"]'])
    with pytest.raises(UsageError, match="plainnet takes img, flow"):
        initial_weights.initialise_network(job, 0, None)


def test_initial_weights_are_compared_by_content_or_else_by_name(make_job, files, tmp_path):
    def is_same(*init):
        return not continuing.describe_initial_weights_mismatch(
            make_job("wide", init=init), tmp_path
        )

    debug, other, wide = files.values()
    noted = [
        {"file": str(file), "sha256": run_provenance.hash_file(file)} for file in (debug, other)
    ]
    (tmp_path / "run.json").write_text(json.dumps({"initial_weights": noted}))
    assert not is_same(tmp_path), "the folder stands for the checkpoint of stage wide"
    wide.unlink()
    assert is_same(tmp_path) and not is_same(other, debug) and not is_same()
    moved = other.rename(tmp_path / "moved.pt")
    assert is_same(debug, moved) and is_same(debug, other)
    assert not is_same(debug, tmp_path / "missing.pt")
