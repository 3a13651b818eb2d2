"""Choose the stages of a training run, and apply changes from the command line."""

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

from vsodpipe import models
from vsodpipe.errors import DataError, UsageError, few, shell, unknown
from vsodpipe.io.text import read_toml
from vsodpipe.models import recipe, scaling, variants
from vsodpipe.models.recipe import Stage
from vsodpipe.score.metrics.table import get_metric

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

Scale = Callable[[Stage, Stage, Container[str]], Stage]
"""A function of `scaling`."""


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
    applies to the first stage and to those that start from random weights. The schedule is scaled
    with the learning rate and the length; see `scaling`. Raises UsageError for an unknown stage,
    key or loss term, and DataError for an invalid recipe file.

    `begun` are the stages of a run that is continued. If the same options gave them in an earlier
    version, they still do, so that the command resumes its run.
    """
    build = partial(_build_stages, model, names, backbone_weights=backbone_weights, file=file)
    former_commands = _list_former_assignments(model, assignments) if begun else []
    for changes, has_former_defaults in product(former_commands, (True, False)):
        with suppress(UsageError):  # the options may need the present defaults
            former = build(changes, is_begun=True, has_former_defaults=has_former_defaults)
            if _has_same_settings(former, begun):
                return former
    return build(assignments, is_begun=False, has_former_defaults=False)


def change_stages(
    model: str, stages: Sequence[Stage], assignments: Sequence[str], begun: Sequence[Stage] = ()
) -> tuple[Stage, ...]:
    """Return `stages` with the values of --set. `begun` is as for `choose_stages`."""
    for changes in _list_former_assignments(model, assignments):
        former = tuple(apply_changes(stage, changes, scaling.scale_as_begun) for stage in stages)
        if _has_same_settings(former, begun):
            return former
    return tuple(apply_changes(stage, assignments) for stage in stages)


def _list_former_assignments(model: str, assignments: Sequence[str]) -> list[Sequence[str]]:
    """Return `assignments`, and for an own network also with the default that it had up to 0.9."""
    if models.is_own(model):
        return [assignments, ["augment.turn_flow=false", *assignments]]
    return [assignments]


def keep_precisions(stages: Sequence[Stage], begun: Sequence[Stage]) -> tuple[Stage, ...]:
    """Return `stages` for a run that has `begun`; recipes with `torch` had `fp32` until 0.7."""
    strict_names = {stage.name for stage in begun if stage.precision == "fp32"}
    return tuple(
        replace(stage, precision="fp32")
        if stage.precision == "torch" and stage.name in strict_names
        else stage
        for stage in stages
    )


def _has_same_settings(stages: Sequence[Stage], begun: Sequence[Stage]) -> bool:
    return _list_settings(keep_precisions(stages, begun)) == _list_settings(begun)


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
    is_begun: bool,
    has_former_defaults: bool,
) -> tuple[Stage, ...]:
    scale = scaling.scale_as_begun if is_begun else scaling.scale_schedule
    available = models.stages(model)
    if has_former_defaults:
        for name, stage in available.items():
            available[name] = recipe.override(stage, _FORMER_DEFAULTS.get((model, name), ()))
    if file is not None:
        available = _read_recipe_file(
            file, model, available, is_begun=is_begun, has_former_defaults=has_former_defaults
        )
    for name in names:
        if name not in available:
            raise unknown(f"stage of {file or model}", name, available)
    default = list(available) if file is not None else models.load(model).CHAIN
    stages = [apply_changes(available[name], assignments, scale) for name in names or default]
    if not is_begun:
        variants.refuse_full_network_settings(model, stages, backbone_weights)
    check_losses_and_metric(model, stages)
    _check_datasets(stages, [*models.stages(model).values(), *available.values(), *stages])
    if backbone_weights is not None:
        weights = None if backbone_weights == "none" else backbone_weights
        for number, stage in enumerate(stages):
            if number == 0 or stage.from_scratch:
                network = recipe.update(stage.network, {"backbone_weights": weights}, "network.")
                stages[number] = replace(stage, network=network)
    return tuple(stages)


def apply_changes(
    stage: Stage, assignments: Sequence[str], scale: Scale = scaling.scale_schedule
) -> Stage:
    """Return `stage` with the values of --set. Raises UsageError for wrong ones."""
    keys = {text.partition("=")[0].strip() for text in assignments}
    return scale(stage, recipe.override(stage, assignments), keys)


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
    file: Path,
    model: str,
    published: Mapping[str, Stage],
    *,
    is_begun: bool,
    has_former_defaults: bool,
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
    scale = scaling.scale_as_begun if is_begun else scaling.scale_schedule
    stages = {}
    try:
        for name, table in tables.items():
            values = {**table, "name": name}
            if name in published:
                stages[name] = _update_stage(published[name], values, scale)
            elif len(main_stages) == 1 and not has_former_defaults:
                stages[name] = _update_stage(_allow_clips(main_stages[0], table), values, scale)
            else:
                options = models.load(model).Options
                stages[name] = recipe.stage_from_dict({"network": {}, **values}, options)
                if not is_begun:
                    _refuse_general_defaults(model, stages[name], values)
    except UsageError as error:
        raise UsageError(f"{file}: {error}") from error
    return stages


def _update_stage(base: Stage, values: Mapping[str, Any], scale: Scale) -> Stage:
    stage = recipe.update(base, values)
    keys = {f"{group}.{key}" for group in ("data", "optim") for key in values.get(group, ())}
    return scale(base, stage, {*values, *keys})


def _allow_clips(base: Stage, table: Mapping[str, Any]) -> Stage:
    """Return `base`, which samples clips instead of frames if `table` gives them a length."""
    match table:
        case {"data": {"clip": length}} if length != 1 and base.data.sample == "frame":
            return replace(base, data=replace(base.data, sample="clip"))
    return base


def _refuse_general_defaults(model: str, stage: Stage, given: Mapping[str, Any]) -> None:
    """Raise UsageError if a stage that starts from none of the model's omits keys that it sets."""
    usual = models.stages(model)[models.load(model).CHAIN[-1]]
    settings = _list_omitted(given, recipe.to_dict(stage), recipe.to_dict(usual))
    if omitted := sorted(settings, key=lambda setting: "." in setting.partition("=")[0]):
        raise UsageError(
            f"{model} has several stages, and none is called {stage.name}, so missing keys would "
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
