"""The commands `recipe`, `train` and `pseudo-labels`."""

from pathlib import Path
from typing import Annotated

import typer
from typer import Argument, Option

from vsodpipe.cli import app, choices, completion

RecipeOption = Annotated[
    Path | None, Option("--recipe", help="Recipe file, as printed by `vsodpipe recipe`.")
]
SetOption = Annotated[
    list[str] | None,
    Option(
        "--set",
        metavar="KEY=VALUE",
        help="Change a key of the recipe; repeatable. Common ones: epochs=20, batch=4, "
        "'data.size=[256,448]', optim.lr=1e-4. `vsodpipe recipe` prints all.",
    ),
]


@app.app.command(epilog="Example: vsodpipe recipe dbsnet --stage finetune > mine.toml")
def recipe(
    model: app.ModelArgument,
    stage: Annotated[
        list[str] | None,
        Option(
            help="Stage to print; repeatable (default: all).",
            autocompletion=completion.suggest_stages,
        ),
    ] = None,
    file: RecipeOption = None,
    assignments: SetOption = None,
) -> None:
    """Print the training settings of a network as TOML, with explanations."""
    from vsodpipe.cli.typos import refuse_typos

    options = {"model": model, "stage": stage, "file": file, "assignments": assignments}
    refuse_typos("recipe", options)  # before the next imports, which take seconds

    from vsodpipe import models
    from vsodpipe.models import own_file
    from vsodpipe.models.choose import choose_stages
    from vsodpipe.models.recipe import to_toml

    model = own_file.register_network(model)
    names = stage or ([*models.stages(model)] if file is None else [])
    stages = choose_stages(model, names, assignments or [], None, file)
    typer.echo(to_toml({chosen.name: chosen for chosen in stages}, explain=True), nl=False)


TrainableArgument = Annotated[
    str,
    Argument(
        help="Network, such as dbsnet, or your own: FILE.py. a2s-v2 runs both stages of A2S-v2.",
        autocompletion=completion.suggest_trainable_models,
    ),
]
BackboneOption = Annotated[
    str | None,
    Option(
        metavar="FILE|NAME",
        help="Pretrained weights of the backbone: imagenet, a file, or none (random).",
        autocompletion=completion.suggest_values("imagenet", "none"),
    ),
]
TaskOption = Annotated[
    str | None,
    Option(
        help="For a2s-v2: c (RGB), d (RGB-D), o (video), t (RGB-T), or several jointly: cdot.",
        autocompletion=completion.suggest_values("c", "d", "o", "t", "cdot"),
    ),
]


@app.command(
    job="train.job:run", epilog="Example: vsodpipe train dbsnet --manifest manifests/davis.json"
)
def train(
    model: TrainableArgument,
    manifest: app.ManifestOption,
    stage: Annotated[
        list[str] | None,
        Option(
            help="Stage to run; repeatable (default: the full recipe; without a GPU: cpu).",
            autocompletion=completion.suggest_stages,
        ),
    ] = None,
    file: RecipeOption = None,
    assignments: SetOption = None,
    backbone_weights: BackboneOption = None,
    task: TaskOption = None,
    init: Annotated[
        list[Path] | None,
        Option(help="Run, checkpoint or state dict to start from; repeat it to join several."),
    ] = None,
    strict_data: Annotated[
        bool, Option("--strict-data", help="Fail if the manifest lacks a dataset of the recipe.")
    ] = False,
    run: Annotated[
        Path | None,
        Option(help="Run folder; the same command resumes it (default: runs/MODEL-TIME)."),
    ] = None,
    resume: Annotated[
        Path | None, Option(help="Run folder to resume, with its saved recipe.")
    ] = None,
    log: Annotated[list[choices.Log] | None, Option(help="Additional logger; repeatable.")] = None,
    compiled: Annotated[
        bool, Option("--compile", help="Use CUDA graphs or torch.compile.")
    ] = False,
    workers: Annotated[
        int | None,
        Option(
            min=0, help="Data loading threads (default: on a GPU, one per core up to 8; else 0)."
        ),
    ] = None,
    cache_dir: Annotated[
        Path | None,
        Option(
            help="Local cache for the shards of a remote store (default: none), and for the "
            "features of a read-only store (default: ~/.cache/vsodpipe)."
        ),
    ] = None,
    cache_size: Annotated[
        float, Option(min=0.1, metavar="GIB", help="Maximum size of the cached shards.")
    ] = 16.0,
    device: app.DeviceOption = "auto",
    cluster: Annotated[
        str | None,
        Option(
            metavar="ADDRESS",
            help="Dask cluster for packing stores and features: local:N or tcp://SCHEDULER:PORT.",
        ),
    ] = None,
    allow_outdated: app.AllowOutdatedOption = False,
) -> None:
    """Train a network with its built-in recipe or your own. Multi-GPU (DDP) with torchrun.

    On a CPU, it trains a small variant of a built-in network. Only --stage selects the full
    network there. With --init, it trains the variant of those weights.
    """


@app.command(
    job="train.a2s.pseudo_labels:run",
    epilog="Example: vsodpipe pseudo-labels --checkpoint RUN --manifest clips --out labels",
)
def pseudo_labels(
    checkpoint: Annotated[Path, Option(help="Run folder or checkpoint of a2s.")],
    manifest: app.ManifestOption,
    out: Annotated[Path, Option(help="Output folder for the labels and their manifest.")],
    task: Annotated[
        str | None,
        Option(
            help="Label the training sets of this task: c, d, o or t.",
            autocompletion=completion.suggest_values("c", "d", "o", "t"),
        ),
    ] = None,
    dataset: app.DatasetOption = None,
    crf: Annotated[choices.Crf, Option(help="Parameters of the dense CRF.")] = "a2s",
    batch: app.BatchOption = 0,
    device: app.DeviceOption = "auto",
    force: app.ForceOption = False,
    allow_outdated: app.AllowOutdatedOption = False,
) -> None:
    """Generate pseudo-labels with a trained a2s network, for stage 2 of A2S-v2."""
