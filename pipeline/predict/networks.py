"""The networks to compare in `vsodpipe predict`, each with the flow of its own training."""

import re
from collections.abc import Sequence
from functools import cache
from pathlib import Path

from vsodpipe.errors import UsageError
from vsodpipe.flows import Engine
from vsodpipe.models import checkpoint, own_file, trained
from vsodpipe.predict.flow import settings as flow_settings
from vsodpipe.predict.options import PredictOptions
from vsodpipe.predict.predictor import Predictor, check_inputs
from vsodpipe.runtime.progress import Reporter


def load_predictors(
    names: Sequence[str], device: str, reporter: Reporter, options: PredictOptions
) -> dict[str, Predictor]:
    """Return the networks in `names` by the titles of their panels.

    `names` are paths of checkpoints or runs, or NAME=PATH. Raises WeightsError for an invalid
    checkpoint, and UsageError for a network with other inputs than frames and flow, for invalid or
    repeated names, and for options of flow that no network uses.
    """
    checkpoints = _read_checkpoints(names, own_file.register_files(options.network))
    for saved in checkpoints.values():
        check_inputs(saved)
        if unfinished := trained.describe_unfinished(saved):
            reporter.warn(f"{saved.file}: unfinished training: {unfinished}.")
        trained.check_inference_recipe(saved)
    with_flow = sum(saved.stage.data.takes_flow for saved in checkpoints.values())
    if not with_flow and options.engine_arguments:
        raise UsageError("none of these networks uses flow. Remove the flow options.")
    engines: dict[str, Engine] = {}
    predictors = {
        label: Predictor(
            saved,
            device=device,
            crf=options.crf,
            batch_size=options.network_batch,
            cuts=options.cuts,
        )
        for label, saved in checkpoints.items()
    }

    @cache
    def measure_networks() -> float:
        return sum(predictor.measure_memory() for predictor in predictors.values())

    for label, predictor in predictors.items():
        saved = predictor.saved
        predictor.say = reporter.warn
        predictor.is_strict = options.engine_settings.get("precision") == "fp32"
        if predictor.takes_flow:
            predictor.look = flow_settings.choose_options(saved, options.colour, options.tail)
            engine = flow_settings.prepare_engine(
                saved, options.engine, options.engine_settings, device, measure_networks, with_flow
            )
            # networks with the same flow share it
            engine = engines.setdefault(repr(sorted(engine.fingerprint.items())), engine)
            engine.say = reporter.say
            predictor.engine = engine
            predictor.warn_of_other_flow(label)
    return predictors


def _read_checkpoints(
    names: Sequence[str], own_networks: Sequence[str]
) -> dict[str, checkpoint.Checkpoint]:
    """Return the checkpoints by the titles of their panels."""
    checkpoints: dict[str, checkpoint.Checkpoint] = {}
    for label, path in map(_split_label, names):
        saved = checkpoint.read(path, None, own_networks)
        title = label or saved.model
        if not label and title in checkpoints:
            title = saved.file.parent.parent.name if path.is_dir() else saved.file.stem
        if title in checkpoints:
            raise UsageError(
                f"two checkpoints are called {title}. Add a name: --checkpoint NAME={path}."
            )
        checkpoints[title] = saved
    return checkpoints


def _split_label(text: str) -> tuple[str, Path]:
    """Split NAME=PATH into name and path; the name is empty if there is none."""
    name, sign, path = text.partition("=")
    if not sign or Path(text).exists():
        return "", Path(text)
    if not re.fullmatch(r"\w[\w.-]*", name):
        raise UsageError(
            f"--checkpoint {text}: expected a name with letters, digits, _, - and dots before =."
        )
    return name, Path(path)
