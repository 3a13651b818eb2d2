"""The options of an engine are the same in every command, and reach the engine."""

from dataclasses import fields

import pytest
from typer.main import get_command

from vsodpipe.cli.main import app
from vsodpipe.datasets.engine_options import EngineOptions
from vsodpipe.errors import UsageError
from vsodpipe.flows.compute.engine_creation import create_engine
from vsodpipe.flows.flow_options import FlowOptions

SCHEDULER = "tcp://127.0.0.1:1"
"""Creating an engine does not connect to it."""


@pytest.mark.parametrize("command", ["flow", "pack", "predict", "run"])
def test_every_command_has_every_option(command):
    parameters = {
        parameter.name: parameter for parameter in get_command(app).commands[command].params
    }
    for field in fields(EngineOptions):
        assert parameters[field.name].rich_help_panel == "Flow engine"
    flags = [flag for parameter in parameters.values() for flag in parameter.opts]
    assert len(flags) == len(set(flags))


def test_only_given_options_are_passed_on():
    options = EngineOptions(engine="dis", preset="fast", memory=0.0)
    assert options.engine_settings == {"preset": "fast", "memory": 0.0}
    assert EngineOptions(**options.engine_arguments) == options
    assert EngineOptions().engine_arguments == {}


def test_device_and_precision_are_those_of_the_workers():
    engine, spec = create_engine(
        "raft_small",
        {"precision": "tf32", "max_side": 64, "untrained": True},
        device="cuda:7",
        cluster=SCHEDULER,
    )
    assert spec.options["device"] == "cuda:7"
    assert spec.options["precision"] == engine.fingerprint["precision"] == "tf32"


@pytest.mark.parametrize(("device", "recorded"), [("auto", "tf32"), ("cpu", "fp32")])
def test_each_worker_has_the_default_precision_of_its_device(device, recorded):
    engine, spec = create_engine(
        "raft_small", {"untrained": True}, device=device, cluster=SCHEDULER
    )
    assert "precision" not in spec.options and engine.fingerprint["precision"] == recorded


@pytest.mark.parametrize("cluster", [None, "local:2"])
def test_workers_on_this_machine_need_its_device(cluster):
    with pytest.raises(UsageError, match="this machine has"):
        create_engine("raft_small", {}, device="cuda:99", cluster=cluster, dry_run=True)


def test_messages_call_the_format_raw_vectors():
    assert FlowOptions(formats=("vectors",)) == FlowOptions(formats=("raw",))
    with pytest.raises(UsageError, match="'vectors, vectors'"):
        FlowOptions(formats=("raw", "vectors"))
    with pytest.raises(UsageError, match="vectors") as error:
        FlowOptions(formats=("zarr",))
    assert "raw" not in str(error.value)
