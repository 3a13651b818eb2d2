"""Filling in the settings of a store that the user has not given, such as size and compression.

From the lowest priority to the highest, a setting comes from: the default, the source (if that is a
store), the existing store at the target (also under `--force`), the recipe of `--for`, and the
option. There is one `choose_` function for each kind of source: files, a store, and decoded videos.

The setting `flow` is `picture` for flow images, `raw` for vectors, or `both`.
"""

from collections.abc import Callable, Mapping
from typing import Any

from vsodpipe.errors import UsageError
from vsodpipe.pack import for_stage, plan
from vsodpipe.pack.plan import Setting
from vsodpipe.pack.planner.context import PlanContext, Target
from vsodpipe.provenance.records.store_record import DecodeSettings, parse_settings
from vsodpipe.store import schema
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings

DECODE_KEYS = ("occlusion", "direction", "stride", "fps")
"""The settings that only decoded videos have, besides their engine."""


def choose_file_settings(
    context: PlanContext,
    target: Target,
    source_settings: Mapping[str, Any],
    has_vectors: Callable[[], bool],
) -> dict[str, Setting]:
    """Return the settings for a store of the files that a manifest lists.

    Args:
        context: The command.
        target: The existing store, if any.
        source_settings: The settings of the store that is copied; empty for plain files.
        has_vectors: Returns whether the source has flow vectors. It may read files.
    """
    stored_settings = {} if target.settings is None else plan.settings_to_dict(target.settings)
    if isinstance(target.settings, DecodeSettings) and not has_vectors():
        del stored_settings["flow"]  # it may ask for vectors, which the files cannot give
    defaults = plan.settings_to_dict(PackSettings())
    return _merge_settings(context, target, defaults, source_settings, stored_settings, has_vectors)


def choose_copy_settings(context: PlanContext, target: Target, store: Store) -> dict[str, Setting]:
    """Return the settings for a copy of `store`."""
    inherited = plan.settings_to_dict(parse_settings(store.attributes, store.url))
    has_vectors = "flow" in store.arrays
    if not has_vectors:
        inherited["flow"] = "picture"
    if context.options.container == "hdf5" and inherited["compression"] != "lossless":
        del inherited["compression"]  # HDF5 has no lossy one
    can_render_images = schema.is_same_flow(
        store.attributes["flow"], store.attributes["flow_vectors"]["record"]
    )
    settings = choose_file_settings(
        context, target, inherited, lambda: has_vectors and can_render_images
    )
    is_native_already = target.settings is not None and target.settings.size is None
    if settings["size"].value is None and not is_native_already:
        settings["size"] = Setting(inherited["size"], plan.SOURCE)  # a copy is not enlarged
    return settings


def choose_decode_settings(
    context: PlanContext, target: Target, has_flow: bool
) -> dict[str, Setting]:
    """Return the settings for decoded videos or arrays; `has_flow` says whether they get flow."""
    inherited = {} if target.settings is None else plan.settings_to_dict(target.settings)
    if has_flow and not target.has_flow:
        inherited.pop("flow", None)  # the store's first flow gets the default kind
    if isinstance(target.settings, DecodeSettings):
        inherited |= plan.settings_to_dict(target.settings, DECODE_KEYS)
    defaults = plan.settings_to_dict(PackSettings(flow="both" if has_flow else "picture"))
    settings = _merge_settings(context, target, defaults, {}, inherited, lambda: has_flow)
    return _add_backward_flow(context, settings)


def _merge_settings(
    context: PlanContext,
    target: Target,
    defaults: Mapping[str, Any],
    source_settings: Mapping[str, Any],
    stored_settings: Mapping[str, Any],
    has_vectors: Callable[[], bool],
) -> dict[str, Setting]:
    """Merge all layers of settings.

    `has_vectors` may read files, so it is called only if needed.
    """
    layers: list[plan.Layer] = [
        (plan.DEFAULT, defaults),
        (plan.SOURCE, source_settings),
        (plan.STORE, stored_settings),
    ]
    was_video = plan.merge_layers(layers)["compression"].value == "video"
    # The recipe applies only if the existing store does not suit the stage already.
    if context.stage is not None and not (
        target.settings and serves_stage(context, target.settings)
    ):
        stage_settings = for_stage.choose_options(context.stage.data)
        layers.append((plan.RECIPE, plan.settings_to_dict(stage_settings, ("size", "flow"))))
    if context.options.compression == "video" and not was_video and has_vectors():
        # Store only the vectors; readers render the flow images from them.
        layers.append(("with --compression video", {"flow": "raw"}))
    settings = plan.merge_layers([*layers, (plan.OPTION, context.given)])
    if settings["compression"].value != "video" and "flow_error" not in context.given:
        del settings["flow_error"]
    return settings


def _add_backward_flow(context: PlanContext, settings: Mapping[str, Setting]) -> dict[str, Setting]:
    """Add backward flow to `settings` if the recipe needs it, and the vectors that hold it.

    Raises UsageError if backward flow is combined with `--flow images`.
    """
    chosen = dict(settings)
    if context.needs_backward_flow and "direction" not in context.given:
        chosen["direction"] = Setting("both", plan.RECIPE)
    if plan.strip_origins(chosen).get("direction") and chosen["flow"].value == "picture":
        if "flow" in context.given:
            raise UsageError(
                "--flow images: both directions are stored as vectors. Use --flow both, or "
                "--direction forward."
            )
        chosen["flow"] = Setting("both", "with --direction both")
    return chosen


def serves_stage(context: PlanContext, stored_settings: PackSettings) -> bool:
    """Return whether a store with these settings has what the stage of `--for` reads."""
    assert context.stage is not None
    stage_settings = for_stage.choose_options(context.stage.data)
    if context.needs_backward_flow and isinstance(stored_settings, DecodeSettings):
        return stored_settings.size == stage_settings.size and stored_settings.direction is not None
    # flow images can be rendered from vectors
    has_needed_flow = stage_settings.flow == "picture" or stored_settings.flow != "picture"
    return stored_settings.size == stage_settings.size and has_needed_flow


def check_settings(context: PlanContext, settings: PackSettings) -> PackSettings:
    """Return `settings` unchanged. Raises UsageError if `--flow-error` would have no effect."""
    if context.options.flow_error is not None and settings.compression != "video":
        raise UsageError("--flow-error is for --compression video. Add that, or remove it.")
    if context.options.flow_error is not None and not settings.has_vectors:
        raise UsageError(
            "--flow-error: the store gets no flow vectors. Add --engine, such as dis or "
            "raft_large, and --flow vectors; or remove --flow-error."
        )
    return settings
