"""The settings of a store that are not given.

They are those of the store that is at its place, also under `--force`, else those of its source.
"""

from collections.abc import Callable, Mapping
from typing import Any

from vsodpipe.errors import UsageError
from vsodpipe.pack import for_stage, plan
from vsodpipe.pack.plan import Setting
from vsodpipe.pack.planner.context import Place, PlanContext
from vsodpipe.provenance.records.store_record import DecodeSettings, parse_settings
from vsodpipe.store import schema
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings

DECODE_KEYS = ("occlusion", "direction", "stride", "fps")
"""The settings that only decoded videos have, besides their engine."""


def choose_file_settings(
    context: PlanContext,
    place: Place,
    of_source: Mapping[str, Any],
    has_vectors: Callable[[], bool],
) -> dict[str, Setting]:
    """Return the settings for listed files; `has_vectors` tells whether there are any to store."""
    stored = {} if place.settings is None else plan.list_stored(place.settings)
    if isinstance(place.settings, DecodeSettings) and not has_vectors():
        del stored["flow"]
    defaults = plan.list_stored(PackSettings())
    return choose_settings(context, place, defaults, of_source, stored, has_vectors)


def choose_copy_settings(context: PlanContext, place: Place, store: Store) -> dict[str, Setting]:
    """Return the settings for a copy of `store`."""
    inherited = plan.list_stored(parse_settings(store.attributes, store.url))
    has_vectors = "flow" in store.arrays
    if not has_vectors:
        inherited["flow"] = "picture"
    if context.options.container == "hdf5" and inherited["compression"] != "lossless":
        del inherited["compression"]  # HDF5 has no lossy one
    renders = schema.is_same_flow(
        store.attributes["flow"], store.attributes["flow_vectors"]["record"]
    )
    settings = choose_file_settings(context, place, inherited, lambda: has_vectors and renders)
    is_native_already = place.settings is not None and place.settings.size is None
    if settings["size"].value is None and not is_native_already:
        settings["size"] = Setting(inherited["size"], plan.SOURCE)  # it has no larger frames
    return settings


def choose_decode_settings(
    context: PlanContext, place: Place, has_flow: bool
) -> dict[str, Setting]:
    """Return the settings for videos whose flow, if they have any, comes as vectors."""
    inherited = {} if place.settings is None else plan.list_stored(place.settings)
    if has_flow and not place.has_flow:
        inherited.pop("flow", None)
    if isinstance(place.settings, DecodeSettings):
        inherited |= plan.list_stored(place.settings, DECODE_KEYS)
    defaults = plan.list_stored(PackSettings(flow="both" if has_flow else "picture"))
    settings = choose_settings(context, place, defaults, {}, inherited, lambda: has_flow)
    return choose_direction(context, settings)


def choose_settings(
    context: PlanContext,
    place: Place,
    defaults: Mapping[str, Any],
    of_source: Mapping[str, Any],
    stored: Mapping[str, Any],
    has_vectors: Callable[[], bool],
) -> dict[str, Setting]:
    """Return the settings that are given, else those of the store, the source, the defaults."""
    layers: list[plan.Layer] = [
        (plan.DEFAULT, defaults),
        (plan.SOURCE, of_source),
        (plan.STORE, stored),
    ]
    was_video = plan.merge_layers(layers)["compression"].value == "video"
    if context.stage is not None and not (place.settings and serves_stage(context, place.settings)):
        wanted = for_stage.choose_options(context.stage.data)
        layers.append((plan.RECIPE, plan.list_stored(wanted, ("size", "flow"))))
    if context.options.compression == "video" and not was_video and has_vectors():
        layers.append(("with --compression video", {"flow": "raw"}))  # images are rendered
    settings = plan.merge_layers([*layers, (plan.OPTION, context.given)])
    if settings["compression"].value != "video" and "flow_error" not in context.given:
        del settings["flow_error"]
    return settings


def choose_direction(context: PlanContext, settings: Mapping[str, Setting]) -> dict[str, Setting]:
    """Return the `settings` of decoded videos with all that backward flow needs, if they get it.

    Raises UsageError if the user has ruled out its vectors.
    """
    chosen = dict(settings)
    if context.needs_backward_flow and "direction" not in context.given:
        chosen["direction"] = Setting("both", plan.RECIPE)
    if plan.list_values(chosen).get("direction") and chosen["flow"].value == "picture":
        if "flow" in context.given:
            raise UsageError(
                "--flow images: both directions are stored as vectors. Use --flow both, or "
                "--direction forward."
            )
        chosen["flow"] = Setting("both", "with --direction both")
    return chosen


def serves_stage(context: PlanContext, stored: PackSettings) -> bool:
    """Return whether a store with these settings has what the stage of `--for` reads."""
    assert context.stage is not None
    wanted = for_stage.choose_options(context.stage.data)
    if context.needs_backward_flow and isinstance(stored, DecodeSettings):
        return stored.size == wanted.size and stored.direction is not None
    # flow images can be rendered from vectors
    return stored.size == wanted.size and (wanted.flow == "picture" or stored.flow != "picture")


def check_settings(context: PlanContext, settings: PackSettings) -> PackSettings:
    """Return `settings`. Raises UsageError unless they have vectors for a `--flow-error`."""
    if context.options.flow_error is not None and settings.compression != "video":
        raise UsageError("--flow-error is for --compression video. Add that, or remove it.")
    if context.options.flow_error is not None and not settings.has_vectors:
        raise UsageError(
            "--flow-error: the store gets no flow vectors. Add --engine, such as dis or "
            "raft_large, and --flow vectors; or remove --flow-error."
        )
    return settings
