"""Which recipes can train on a manifest, by the checks of `train`.

    python -m vsodpipe.service.data.trainable MANIFEST DEVICE

The server runs this as a process of its own, because the networks import torch.
"""

import json
import sys
from collections.abc import Sequence
from contextlib import suppress

from vsodpipe import models
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.manifest.source import Source
from vsodpipe.models import choose, variants
from vsodpipe.models.recipe import Stage
from vsodpipe.provenance import remedies
from vsodpipe.resolve.names import open_source
from vsodpipe.stream.reading import sources
from vsodpipe.train import stage_data


def list_obstacles(source: Source, device: str) -> dict[str, dict[str, str]]:
    """Return network -> stage -> why it cannot train. The default recipe is the stage ""."""
    obstacles: dict[str, dict[str, str]] = {}
    for model in models.names():
        with suppress(VsodpipeError):  # a plug-in that cannot be loaded; its job will say why
            stages = models.stages(model)
            recipes = {name: [stage] for name, stage in stages.items()}
            recipes[""] = [stages[name] for name in variants.choose_stage_names(model, device)]
            for name, recipe in recipes.items():
                if obstacle := _find_obstacle(model, recipe, source):
                    obstacles.setdefault(model, {})[name] = obstacle
    return obstacles


def _find_obstacle(model: str, recipe: Sequence[Stage], source: Source) -> str | None:
    try:
        for stage in choose.fit_stages(model, recipe, source.names()):
            _check_data(stage_data.apply_training_inputs(model, stage), source)
    except VsodpipeError as error:
        return str(error)
    return None


def _check_data(stage: Stage, source: Source) -> None:
    """Raise VsodpipeError if the manifest lacks what a stage reads."""
    data = stage_data.select_data(stage, source)
    if stage.data.labels and not any(dataset.split.has_any("gt") for dataset in data.training):
        raise DataError("The training videos have no masks. Add them in the step Videos.")
    for dataset in data.training:
        needs_vectors = stage.data.needs_vectors and not dataset.split.is_still
        if needs_vectors and sources.find_vectors(dataset, stage.data) is None:
            raise DataError(
                f"{dataset.name} has no store with flow vectors. "
                f"{remedies.propose_vectors(dataset)}"
            )


if __name__ == "__main__":
    try:
        json.dump(list_obstacles(open_source(sys.argv[1]), sys.argv[2]), sys.stdout)
    except VsodpipeError as error:
        sys.exit(str(error))
