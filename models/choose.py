"""Choose the stages of a training run, and apply changes from the command line."""

import logging
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from vsodpipe import models
from vsodpipe.errors import DataError, UsageError, few, shell, unknown
from vsodpipe.io.text import read_toml
from vsodpipe.models import recipe
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.metrics.table import get_metric

log = logging.getLogger(__name__)

_FORMER_DEFAULTS = {
    ("dpa", "pretrain"): ["validate.split=DAVIS_test"],
    ("dpa", "finetune"): ["validate.split=DAVIS_test"],
    ("dpa_pretrain", "pretrain"): ["validate.split=DAVIS_test"],
    ("a2s", "cpu"): ["min_steps=0", "optim.warmup_steps=0"],
    ("cornet", "cpu"): ["min_steps=0", "optim.warmup_steps=20"],
    ("dbsnet", "cpu"): ["min_steps=0", "optim.warmup_steps=60"],
    ("dpa", "cpu"): ["min_steps=0", "optim.warmup_steps=5"],
    ("dpa", "cpu_pretrain"): ["min_steps=0", "optim.warmup_steps=5"],
    ("ianet", "cpu"): ["min_steps=0", "optim.warmup_steps=20"],
    ("midnet", "cpu"): ["min_steps=0", "optim.warmup_steps=20"],
    ("objects", "videos"): ["min_steps=0", "optim.warmup_steps=30"],
    ("smcf", "cpu"): ["min_steps=0", "optim.warmup_steps=10"],
    ("smcf", "cpu_pretrain_flow"): ["min_steps=0", "optim.warmup_steps=10"],
    ("smcf", "cpu_pretrain_rgb"): ["min_steps=0", "optim.warmup_steps=10"],
}
"""(network, stage) -> the settings in which its recipe differed in earlier versions."""
_LENGTH_KEYS = ("epochs", "steps_per_epoch", "data.clips_per_video")
"""The recipe keys with which a user says how long a stage is."""


def choose_stages(
    model: str,
    names: Sequence[str],
    assignments: Sequence[str],
    backbone_weights: str | None,
    file: Path | None = None,
    begun: Sequence[Stage] = (),
) -> tuple[Stage, ...]:
    """Return the stages to run, with the changes of `--set`.

    `names` are those of `--stage`, and `assignments` those of `--set`.

    The default is the model's `CHAIN`, or all stages of the recipe `file`. `backbone_weights`
    applies to the first stage and to those that start from random weights. If only the number of
    epochs changes, the steps of the learning rate schedule are scaled with it. Raises UsageError
    for an unknown stage, key or loss term, and DataError for an invalid recipe file.

    `begun` are the stages of a run that is continued. If the same options gave them with the
    defaults of an earlier version, these defaults apply, so that the command still resumes its run.
    """
    choice = (model, names, assignments, backbone_weights, file)
    if begun:
        with suppress(UsageError):  # the options may need the present defaults
            former = _build_stages(*choice, has_former_defaults=True)
            if _list_settings(keep_precisions(former, begun)) == _list_settings(begun):
                return former
    return _build_stages(*choice, has_former_defaults=False)


def keep_precisions(stages: Sequence[Stage], begun: Sequence[Stage]) -> tuple[Stage, ...]:
    """Return `stages` for a run that has `begun`; recipes with `torch` had `fp32` until 0.7."""
    strict_names = {stage.name for stage in begun if stage.precision == "fp32"}
    return tuple(
        replace(stage, precision="fp32")
        if stage.precision == "torch" and stage.name in strict_names
        else stage
        for stage in stages
    )


def _list_settings(stages: Sequence[Stage]) -> list[dict[str, Any]]:
    """Return the values of `stages` without their datasets, which `fit_stages` may change."""
    return [recipe.to_dict(replace(s, data=replace(s.data, datasets=()))) for s in stages]


def _build_stages(
    model: str,
    names: Sequence[str],
    assignments: Sequence[str],
    backbone_weights: str | None,
    file: Path | None,
    *,
    has_former_defaults: bool,
) -> tuple[Stage, ...]:
    available = models.stages(model)
    if has_former_defaults:
        for name, stage in available.items():
            available[name] = recipe.override(stage, _FORMER_DEFAULTS.get((model, name), ()))
    if file is not None:
        available = _read_recipe_file(file, model, available, has_former_defaults)
    for name in names:
        if name not in available:
            raise unknown(f"stage of {file or model}", name, available)
    default = list(available) if file is not None else models.load(model).CHAIN
    keys = {text.partition("=")[0].strip() for text in assignments}
    stages = [
        _scale_step_epochs(available[name], apply_changes(available[name], assignments), keys)
        for name in names or default
    ]
    check_losses_and_metric(model, stages)
    _check_datasets(stages, [*models.stages(model).values(), *available.values(), *stages])
    if backbone_weights is not None:
        weights = None if backbone_weights == "none" else backbone_weights
        for number, stage in enumerate(stages):
            if number == 0 or stage.from_scratch:
                network = recipe.update(stage.network, {"backbone_weights": weights}, "network.")
                stages[number] = replace(stage, network=network)
    return tuple(stages)


def apply_changes(stage: Stage, assignments: Sequence[str]) -> Stage:
    """Return `stage` with the values of --set. Raises UsageError for wrong ones."""
    keys = {text.partition("=")[0].strip() for text in assignments}
    return _keep_given_length(recipe.override(stage, assignments), keys)


def _keep_given_length(stage: Stage, keys: Container[str]) -> Stage:
    """Return `stage` without its `min_steps` if the user's `keys` give it another length."""
    is_given = "min_steps" not in keys and any(key in keys for key in _LENGTH_KEYS)
    return replace(stage, min_steps=0) if is_given else stage


def takes_cpu_stages(device: str, *, is_changed: bool, began_with: bool | None = None) -> bool:
    """Return whether a training takes the small stages for a CPU, and not the full recipe.

    Every command that trains, or packs for a training, asks here.

    Args:
        device: The resolved device.
        is_changed: Whether an option addresses the full recipe: --backbone-weights, and in
            `vsodpipe train` also --set and --init.
        began_with: Whether the run has begun with the stages for a CPU; None for a new run. A run
            keeps its choice on any device.
    """
    return device == "cpu" and not is_changed if began_with is None else began_with


def choose_stage_names(
    model: str, device: str, *, is_changed: bool = False, begun: Sequence[str] = ()
) -> tuple[str, ...]:
    """Return the stages of `model` that run without --stage; see `takes_cpu_stages`.

    `begun` are the stages of a run that is continued.
    """
    on_cpu = name_cpu_stages(model)
    full = tuple(models.load(model).CHAIN)
    began_with = tuple(begun) == on_cpu if begun and tuple(begun) in (on_cpu, full) else None
    is_small = takes_cpu_stages(device, is_changed=is_changed, began_with=began_with)
    return on_cpu if on_cpu and is_small else full


def warn_of_full_recipe(option: str, model: str, command: str, reporter: Reporter) -> None:
    """Warn that `option` has selected the full recipe on a CPU; `command` takes the small one."""
    reporter.warn(
        f"with {option}, {model} trains its full recipe, which takes weeks on a CPU. For its small "
        f"variant, which takes minutes to hours, stop it and run: {command}"
    )


def fit_stages(model: str, stages: Sequence[Stage], datasets: Container[str]) -> tuple[Stage, ...]:
    """Return `stages`, which take any training splits if `datasets` has none that they name.

    Datasets that the user has chosen stay. So do those of pseudo-labels, in whose place the ground
    truth would make an unsupervised training a supervised one.
    """
    named = [name for stage in stages for name in stage.data.datasets]
    if any(name in datasets or name.endswith("_pseudo") for name in named):
        return tuple(stages)
    built_in = {name: stage.data.datasets for name, stage in models.stages(model).items()}
    return tuple(
        replace(stage, data=replace(stage.data, datasets=()))
        if stage.data.datasets == built_in.get(stage.name)
        else stage
        for stage in stages
    )


def name_variant(stage: str) -> str | None:
    """Return `cpu` for a stage for a CPU, whose network is not that of the full recipe."""
    return "cpu" if stage.partition("_")[0] == "cpu" else None


def name_cpu_stages(model: str) -> tuple[str, ...]:
    """Return the stages that take the place of a model's `CHAIN` on a CPU; empty if it has none."""
    return tuple(getattr(models.load(model), "CPU_CHAIN", ()))


def _scale_step_epochs(before: Stage, stage: Stage, keys: Container[str]) -> Stage:
    """Return `stage` with its `step_epochs` scaled to the new epochs, unless `keys` has them."""
    if "optim.step_epochs" in keys or stage.epochs == before.epochs:
        return stage
    drops = [drop * stage.epochs // before.epochs for drop in before.optim.step_epochs]
    drops = [drop for drop in drops if drop]  # a drop at epoch 0 makes no sense
    return replace(stage, optim=replace(stage.optim, step_epochs=tuple(drops)))


def check_losses_and_metric(model: str, stages: Sequence[Stage]) -> None:
    """Raise UsageError for loss weights of unknown loss terms, and for an unknown metric.

    Only a training checks them, so that a checkpoint loads whatever metric has chosen it.
    """
    for stage in stages:
        get_metric(stage.validate.metric, "value of recipe key validate.metric:")
    terms = models.load(model).LOSSES
    for name in {name for stage in stages for name in stage.loss_weights} - set(terms):
        raise unknown("recipe key", f"loss_weights.{name}", (f"loss_weights.{k}" for k in terms))


def _check_datasets(stages: Sequence[Stage], known: Sequence[Stage]) -> None:
    """Raise UsageError if a key names a dataset that no stage of the model uses.

    Datasets of other stages are allowed, because `--set` applies to all stages.
    """
    if not all(stage.data.datasets for stage in stages):
        return  # trains on any data
    datasets = {name for stage in known for name in stage.data.datasets}
    for data in (stage.data for stage in stages):
        for key in ("frame_steps", "anchor_stride"):
            for name in getattr(data, key).keys() - datasets:
                raise unknown(
                    "recipe key", f"data.{key}.{name}", (f"data.{key}.{n}" for n in datasets)
                )


def _read_recipe_file(
    file: Path, model: str, published: Mapping[str, Stage], has_former_defaults: bool
) -> dict[str, Stage]:
    """Return the stages of a TOML file with one table per stage.

    A table named like a stage of the model only has to list changes. So does a table of any name
    if the model has a single stage, as a plain class does.
    """
    tables = read_toml(file)
    if not tables or not all(isinstance(table, dict) for table in tables.values()):
        raise DataError(
            f"{file}: expected one table per stage, such as [finetune]. "
            f"Print one: {shell('vsodpipe', 'recipe', model)}"
        )
    main_stages = [stage for name, stage in published.items() if name != "debug"]
    stages = {}
    try:
        for name, table in tables.items():
            values = {**table, "name": name}
            if name in published:
                stages[name] = _update_stage(published[name], values)
            elif len(main_stages) == 1 and not has_former_defaults:
                stages[name] = _update_stage(_allow_clips(main_stages[0], table), values)
            else:
                options = models.load(model).Options
                stages[name] = recipe.stage_from_dict({"network": {}, **values}, options)
                if not has_former_defaults:
                    _warn_of_general_defaults(file, model, stages[name], values)
    except UsageError as error:
        raise UsageError(f"{file}: {error}") from error
    return stages


def _update_stage(base: Stage, values: Mapping[str, Any]) -> Stage:
    stage = recipe.update(base, values)
    keys = {f"{group}.{key}" for group in ("data", "optim") for key in values.get(group, ())}
    return _keep_given_length(_scale_step_epochs(base, stage, keys), {*values, *keys})


def _allow_clips(base: Stage, table: Mapping[str, Any]) -> Stage:
    """Return `base`, which samples clips instead of frames if `table` gives them a length."""
    match table:
        case {"data": {"clip": length}} if length != 1 and base.data.sample == "frame":
            return replace(base, data=replace(base.data, sample="clip"))
    return base


def _warn_of_general_defaults(
    file: Path, model: str, stage: Stage, given: Mapping[str, Any]
) -> None:
    """Warn if a stage that starts from none of the model's leaves out keys that the model sets."""
    usual = models.stages(model)[models.load(model).CHAIN[-1]]
    settings = _list_omitted(given, recipe.to_dict(stage), recipe.to_dict(usual))
    if omitted := sorted(settings, key=lambda setting: "." in setting.partition("=")[0]):
        log.warning(
            f"{file}: {model} has several stages, and none is called {stage.name}, so missing keys "
            f"have general defaults: {few(omitted)}. Call the table [{usual.name}], or start "
            f"from: {shell('vsodpipe', 'recipe', models.code(model).get('file', model))}"
        )


def _list_omitted(
    given: Mapping[str, Any], values: Mapping[str, Any], usual: Mapping[str, Any]
) -> Iterator[str]:
    """Yield `key=value` for each of the nested `values` that is neither `given` nor `usual`."""
    for key, value in values.items():
        if isinstance(value, dict):
            inner = _list_omitted(given.get(key, {}), value, usual.get(key, value))
            yield from (f"{key}.{setting}" for setting in inner)
        elif key not in given and value != usual.get(key):
            yield f"{key}={value}"
