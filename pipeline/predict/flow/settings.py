"""Choose the same kind of flow for a network as in its training.

Checkpoints of `vsodpipe train` have metadata of the flow that they were trained on. For others,
such as published weights, the defaults of `vsodpipe flow` are used.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from vsodpipe import flows, models
from vsodpipe.datasets.engine_options import (
    DEFAULT_ENGINE,
    find_weights_file,
    list_missing_files,
    read_engine,
)
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import UsageError, WeightsError, few
from vsodpipe.flows.compute.engine_creation import create_engine
from vsodpipe.flows.flow_options import FLOW_FORMATS, FlowOptions
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.record import FlowAtCuts
from vsodpipe.io import derived
from vsodpipe.io.files import shorten_path
from vsodpipe.io.precision import unify_precision
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.provenance.import_facts import read_import_facts
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime import own_code
from vsodpipe.runtime.option_fields import inherit_options
from vsodpipe.runtime.python_call import name_option, spell_options


class FlowConflict(NamedTuple):
    """An option of `vsodpipe flow` whose two values give flow of different meanings."""

    option: str
    found: Any
    wanted: Any


def read_trained_flow(saved: Checkpoint) -> dict[str, Any]:
    """Return the metadata of the first flow that `saved` was trained on.

    Without one, it is that of its network, or empty. Raises WeightsError if it is invalid.
    """
    network_flow = getattr(models.load(saved.model), "FLOW", None)
    records = saved.provenance.get("flow_records") or (
        {"": {"engine": network_flow}} if network_flow else {}
    )
    first: Any = next(iter(records.values()), {}) if isinstance(records, dict) else None
    if not isinstance(first, dict) or not isinstance(first.get("engine", {}), dict):
        raise _make_metadata_error(saved)
    return first


def locate_trained_flow(saved: Checkpoint, root: Path) -> dict[str, Any]:
    """Return `read_trained_flow` with the path of its weights, if these are a file of the user.

    A checkpoint has only their name. The path is that of the flow in the data `root`, or else it
    has a placeholder for the folder.
    """
    trained = read_trained_flow(saved)
    engine = trained.get("engine", {})
    if "weights" not in list_missing_files(engine):
        return trained
    dataset = next(iter(saved.provenance.get("flow_records") or [""]))
    weights = find_weights_file(flow_hints.propose_settings(dataset, root).get("weights"))
    if weights is None or weights.name != engine["weights"]:
        weights = Path("FOLDER", str(engine["weights"]))
    return {**trained, "engine": {**engine, "weights": shorten_path(weights)}}


def format_flow_options(saved: Checkpoint, root: Path) -> str:
    """Return the options of `vsodpipe flow` in the data `root` for the flow of the training.

    They are empty if that is not known, as for published weights and imported flow.
    """
    trained = locate_trained_flow(saved, root)
    settings = dict(trained.get("engine", {}))
    name = str(settings.get("engine"))
    if "engine" in list_missing_files(settings):
        settings = {"engine": "FILE.py"}  # never propose code because of a checkpoint
    elif name not in flows.names():
        return ""
    if settings.get("precision") in ("fp32", "tf32"):  # the default is one of these
        del settings["precision"]
    options = flow_record.format_options({**trained, "engine": settings})
    if "--engine" not in options:
        options = f" --engine {settings['engine']}{options}"
    return options


def needs_own_file(saved: Checkpoint) -> bool:
    """Return whether the flow of the training is of an engine or weights in a file of the user."""
    return bool(list_missing_files(read_trained_flow(saved).get("engine", {})))


def chooses_own_flow(saved: Checkpoint) -> bool:
    """Return whether inference adapts flow vectors to the network and the video.

    Networks that name their `FLOW`, such as `motion`, get them small, and over a longer gap in slow
    motion. All others get those of their training.
    """
    return saved.stage.data.flow == "vectors" and hasattr(models.load(saved.model), "FLOW")


def name_frame_rate(dataset: Dataset) -> str:
    """Return the options that lowered the frame rate of a dataset, such as `--stride 3`, if any."""
    options = [str(step.option) for step in dataset.split.selections or ()]
    if (stride := read_import_facts(dataset).stride) > 1:
        options.insert(0, f"--stride {stride}")
    return " ".join(option for option in options if option.startswith(("--stride", "--fps")))


def find_conflicts(
    flow: Mapping[str, Any], reference: Mapping[str, Any], *, takes_images: bool
) -> list[FlowConflict]:
    """Return how two records of flow differ in scale, gap or direction.

    A network misreads such flow, whereas that of another engine has the same meaning. The scale
    matters only if the network `takes_images` of flow. A setting that a record lacks, as that
    of supplied flow may, is no conflict.
    """
    options = ("colour", "gap", "direction") if takes_images else ("gap", "direction")
    pairs = (FlowConflict(option, flow.get(option), reference.get(option)) for option in options)
    return [pair for pair in pairs if None not in pair and pair.found != pair.wanted]


def find_training_conflicts(saved: Checkpoint, flow: Mapping[str, Any]) -> list[FlowConflict]:
    """Return the conflicts of a record of flow with the most similar flow of the training."""
    if not read_trained_flow(saved) or chooses_own_flow(saved):
        return []
    takes_images = saved.stage.data.flow == "picture"
    try:
        conflicts = [
            find_conflicts(flow, trained, takes_images=takes_images)
            for trained in saved.provenance.get("flow_records", {}).values()
        ]
    except (TypeError, AttributeError) as error:
        raise _make_metadata_error(saved) from error
    return min(conflicts, key=len, default=[])


def describe_conflicts(conflicts: Sequence[FlowConflict]) -> str:
    """Return a text such as `--gap 2 instead of 1`."""
    return ", ".join(
        f"{spell_options(**{option: found})} instead of {wanted}"
        for option, found, wanted in conflicts
    )


def describe_difference(saved: Checkpoint, record: Mapping[str, Any], frame_rate: str = "") -> str:
    """Return how the flow of `record` differs from all that `saved` is known to be trained on.

    This covers what `find_conflicts` allows: the engine, the last frame, and the `frame_rate`,
    which is from `name_frame_rate`. The format of the files is no difference.
    """
    if not read_trained_flow(saved) or not saved.provenance.get("flow_records"):
        known = saved.provenance.get("flow")
        return "" if not known or record.get("fingerprint") in known.values() else "its fingerprint"

    def select_settings(flow: Mapping[str, Any], rate: str) -> dict[str, Any]:
        engine = unify_precision(flow.get("engine"))
        if chooses_own_flow(saved):
            # only options: the shipped weights do not record the versions of libraries
            return {"engine": {**read_engine(engine or {}).engine_arguments, "max_side": None}}
        # The last frame repeats the given flow, which only some records mention.
        tail = "repeat" if flow_record.is_given(flow) else flow.get("tail")
        return {"engine": engine, "tail": tail, "frames": rate or "all"}

    tested = select_settings(record, frame_rate)
    rates = saved.provenance.get("frame_rates", {})
    differences = []
    try:
        for dataset, flow in saved.provenance["flow_records"].items():
            trained = select_settings(flow, rates.get(dataset, frame_rate))
            differences.append(_compare_settings(tested, trained))
    except (TypeError, AttributeError) as error:
        raise _make_metadata_error(saved) from error
    return min(differences, key=len)


def _compare_settings(tested: Mapping[str, Any], trained: Mapping[str, Any]) -> str:
    """Name the two engines if they differ, and else the settings that do."""
    if (tested["engine"] or {}).get("engine") != (trained["engine"] or {}).get("engine"):
        before, now = map(flow_hints.name_engine, (trained, tested))
        return f"trained with {before}, tested with {now}"
    keys = derived.list_changed_keys(tested, trained)
    return ", ".join(derived.describe_change(key, tested, trained) for key in keys)


def describe_cut_difference(saved: Checkpoint, at_cuts: FlowAtCuts) -> str:
    """Return how flow differs from the training's at the cuts of its videos; empty if it does not.

    A network that has never seen flow across a cut misses nothing where flow stops at one. Only
    flow images can differ, as vectors never cross a cut.
    """
    if saved.stage.data.flow == "vectors":
        return ""
    if at_cuts.crossed_videos and saved.provenance.get("flow_stops_at_cuts"):
        return f"it crosses the cuts of {few(at_cuts.videos)}"
    if at_cuts.stops_at_cuts and at_cuts.videos and saved.provenance.get("flow_crosses_cuts"):
        return f"it stops at the cuts of {few(at_cuts.videos)} instead of crossing them"
    return ""


def choose_options(saved: Checkpoint, colour: str | None, tail: str | None) -> FlowOptions:
    """Return the flow options of the training; `colour` and `tail` replace its values.

    Raises UsageError for flow that cannot be computed during prediction, and for a `colour` that
    the network would misread.
    """
    trained = flow_hints.read_options(read_trained_flow(saved))
    default = FlowOptions()
    direction = trained.get("direction", default.direction)
    if direction != default.direction:
        raise UsageError(
            f"{saved.file}: was trained on {direction} flow, which predict cannot compute. Import "
            f"the videos, compute their flow with --direction {direction}, and use vsodpipe test."
        )
    if tail == "none":
        raise UsageError("--tail none: every frame needs flow. Use backward, repeat or zero.")
    flow = {**read_trained_flow(saved), "colour": colour}
    if colour and (conflicts := find_training_conflicts(saved, flow)):
        raise UsageError(
            f"{saved.file}: would misread flow with {describe_conflicts(conflicts)}, as in its "
            "training. Remove --colour."
        )
    takes_vectors = saved.stage.data.flow == "vectors"
    trained_tail = trained.get("tail", default.tail)
    if chooses_own_flow(saved):
        trained_tail = "zero"
    elif takes_vectors and (
        trained_tail == "none" or flow_record.is_given(read_trained_flow(saved))
    ):
        trained_tail = "repeat"  # as in the samples of the training
    try:
        form = trained.get("format", default.formats[0])
        if read_trained_flow(saved).get("format") == FLOW_FORMATS["raw"].description:
            form = "png"  # the images of its training were rendered from vectors, without JPEG
        colour = colour or trained.get("colour", default.colour)
        return FlowOptions(
            tail=tail or (default.tail if trained_tail == "none" else trained_tail),  # type: ignore[arg-type]
            colour=default.colour if takes_vectors else colour,
            formats=("raw" if takes_vectors else form,),
            direction="both" if saved.stage.data.takes_backward_flow else "forward",
            gap=trained.get("gap", default.gap),
        )
    except (TypeError, AttributeError) as error:
        raise _make_metadata_error(saved) from error


def choose_engine(
    saved: Checkpoint, name: str | None, chosen: Mapping[str, Any]
) -> tuple[str, dict[str, Any]]:
    """Return the name of the flow engine for a checkpoint, and its options.

    The engine is `name`, and by default that of the training; a file of RAFT's weights selects its
    network. The engine of the training keeps the options that are not `chosen`. Raises UsageError
    if it needs a file from the user. After a training on given flow, it is the default engine.
    """
    trained = read_trained_flow(saved).get("engine")
    if name is None and (file := find_weights_file(chosen.get("weights"))) is not None:
        from vsodpipe.flows.engines.raft.weights import identify_engine

        name = identify_engine(file)
    if not trained or flow_record.is_given(read_trained_flow(saved)):
        return name or DEFAULT_ENGINE, dict(chosen)
    missing_files = list_missing_files(trained)
    engine_options = read_engine(trained).engine_arguments
    trained_name = str(engine_options.pop("engine", DEFAULT_ENGINE))
    if "engine" in missing_files:
        if name is None:  # never run code because of a checkpoint
            raise UsageError(
                f"{saved.file}: was trained with flow from your own engine {trained_name}. Add its "
                f"file: {spell_options(engine='FILE.py')}."
            )
        if not own_code.parse_file_spec(name):
            return name, dict(chosen)
    elif name not in (None, trained_name):
        return name, dict(chosen)
    name = name or trained_name
    if "weights" in missing_files and "weights" not in chosen:
        raise UsageError(
            f"{saved.file}: was trained with flow from {name} with the weights "
            f"{engine_options['weights']}. Add that file with {name_option('weights')}, or choose "
            f"another {name_option('engine')}."
        )
    if engine_options.get("precision") == "fp32":
        del engine_options["precision"]  # the default gives the same flow, and may be faster
    return name, {**inherit_options(chosen, engine_options), **chosen}


def prepare_engine(
    saved: Checkpoint,
    name: str | None,
    chosen: Mapping[str, Any],
    device: str,
    measure_networks: Callable[[], float],
    sharing: int = 1,
) -> flows.Engine:
    """Return the flow engine for a checkpoint, on `device` if it supports that.

    The engines that are `sharing` the device divide its free memory, less the bytes that
    `measure_networks` returns. Networks get at most half, since they can halve their batches.
    """
    engine_name, settings = choose_engine(saved, name, chosen)
    if chooses_own_flow(saved):
        # the network shrinks larger flow anyway
        settings.setdefault("max_side", max(saved.stage.data.size))
    parameters = flows.options(engine_name)
    if "device" not in parameters:
        device = "cpu"
    if "memory" in parameters and "memory" not in settings:
        from vsodpipe.flows.engines.raft.memory import GIB, get_memory_budget

        network_bytes = measure_networks()
        free_bytes = max(1, get_memory_budget(device, None))  # 0 would be an invalid option
        settings["memory"] = max(free_bytes - network_bytes, free_bytes / 2) / GIB / sharing
    engine, _ = create_engine(engine_name, settings, device=device)
    return engine


def _make_metadata_error(saved: Checkpoint) -> WeightsError:
    return WeightsError(f"{saved.file}: corrupt record of its flow. Use another checkpoint.")
