"""Create the flow engine of a job: for this process, and for the workers of a cluster."""

import secrets
from collections.abc import Callable, Mapping
from typing import Any

from vsodpipe import flows
from vsodpipe.datasets.engine_options import DEFAULT_ENGINE, find_weights_file
from vsodpipe.errors import UsageError
from vsodpipe.flows import Engine
from vsodpipe.flows.compute.workers import EngineSpec
from vsodpipe.flows.timing.advice import is_raft
from vsodpipe.runtime import cluster as clusters
from vsodpipe.runtime import own_code
from vsodpipe.runtime.engine_code import hash_own_code
from vsodpipe.runtime.python_call import spell_options


def create_engine(
    name: str | None,
    settings: Mapping[str, Any],
    *,
    device: str = "auto",
    cluster: str | None = None,
    dry_run: bool = False,
    say: Callable[[str], None] = flows.silent,
) -> tuple[Engine, EngineSpec | None]:
    """Return the engine of this process, and the `EngineSpec` for workers; None without a cluster.

    Args:
        name: As `flows.create` takes it. Without one, a file of weights selects its RAFT network.
        settings: Options of the engine, such as `EngineOptions.engine_settings`.
        device: Where the flow is computed. With the address of a scheduler, that is on its workers:
            this machine needs no such device, and its engine only stands in for theirs.
        cluster: None, `local:N`, or the address of a scheduler.
        dry_run: Whether the engine only serves an estimate, for which nothing is downloaded.
        say: Called with notes, and with the engine's messages.

    Raises UsageError for unknown engines and options, and for a device that cannot be used.
    """
    name = _match_engine_to_weights(name or DEFAULT_ENGINE, settings.get("weights"), say)
    name = own_code.make_spec_absolute(name)
    supported_options = flows.options(name)
    has_remote_workers = cluster is not None and clusters.parse_local_workers(cluster) is None
    local_settings = dict(settings)
    worker_settings = dict(settings)
    if "device" in supported_options:
        from vsodpipe.runtime import devices  # imports torch, which DIS does not need

        worker_settings["device"] = device
        local_settings["device"] = "cpu" if has_remote_workers else devices.resolve_device(device)
        if has_remote_workers and dry_run:
            say("note: the estimate is for the CPU of this machine, not for the cluster's workers")
    elif device not in ("auto", "cpu"):
        raise UsageError(f"{name} runs on the CPU only. Leave out {spell_options(device=device)}.")
    if dry_run and "untrained" in supported_options:
        local_settings["untrained"] = True  # do not download weights
    is_precision_remote = has_remote_workers and settings.get("precision") in ("tf32", "bf16")
    if is_precision_remote:  # the local stand-in runs on the CPU, which may lack it
        local_settings["precision"] = "fp32"
    engine = flows.create(name, **local_settings)
    engine.say = say
    if cluster is None:
        return engine, None

    # Workers must reproduce the local engine's fingerprint, from any working directory.
    if (file := find_weights_file(settings.get("weights"))) is not None:
        worker_settings["weights"] = str(file)
    may_have_remote_gpus = has_remote_workers and device.startswith(("auto", "cuda"))
    if "precision" in supported_options and "precision" in engine.fingerprint:
        if is_precision_remote:
            engine.fingerprint["precision"] = settings["precision"]
        if engine.fingerprint["precision"] not in ("fp32", "tf32"):  # these two may be mixed
            worker_settings["precision"] = engine.fingerprint["precision"]
        elif is_raft(engine) and "precision" not in settings and may_have_remote_gpus:
            engine.fingerprint["precision"] = "tf32"  # their default, unlike the stand-in's
    threads, workers_per_machine = clusters.divide_cores(cluster)
    job = secrets.token_hex(8)
    spec = EngineSpec(name, worker_settings, threads, workers_per_machine, job, hash_own_code(name))
    return engine, spec


def _match_engine_to_weights(name: str, weights: object, say: Callable[[str], None]) -> str:
    """Return the name of the engine to use.

    If `name` is the default engine and `weights` is a file of another RAFT variant, that variant is
    used. Otherwise `name` stays.
    """
    file = find_weights_file(weights)
    if name != DEFAULT_ENGINE or file is None:
        return name
    from vsodpipe.flows.engines.raft.weights import identify_engine  # imports torch

    network = identify_engine(file) or name
    if network != name:
        say(f"note: {weights} has weights of {network}, so that engine is used")
    return network
