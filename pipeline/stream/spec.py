"""`DatasetSpec`: the open data and the settings from which every `VideoDataset` is built.

There are three ways to a spec: `specify_arguments` for `VideoDataset(...)`, `specify_recipe` for
`VideoDataset.from_recipe`, and `specify_stage` for `vsodpipe train`. All three express the settings
as a `Stage` of a training recipe, so that users and training share the loading code.
"""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from vsodpipe import models
from vsodpipe.errors import DataError, UsageError, unknown
from vsodpipe.models import own_file
from vsodpipe.models.data_hooks import NO_HOOKS, DataHooks, get_data_hooks
from vsodpipe.models.recipe import Data, Stage, override
from vsodpipe.models.recipe_toml import list_assignments
from vsodpipe.resolve.names import NameOrPath
from vsodpipe.store.reader import Store
from vsodpipe.store.schema import TIME
from vsodpipe.store.settings import PackSettings
from vsodpipe.stream import arguments
from vsodpipe.stream.attributes import SampleAttributes, choose_attributes
from vsodpipe.stream.reading import sources
from vsodpipe.stream.reading.readers import Reader, is_zero_flow
from vsodpipe.stream.sampling.clip_samplers import ClipSampler
from vsodpipe.stream.transforms.runner import Transform


@dataclass(frozen=True, kw_only=True)
class DatasetSpec:
    """Open datasets, and how their samples are taken. Every VideoDataset is made from one."""

    readers: Sequence[Reader]
    """One reader for each dataset."""
    fastest_readers: Sequence[Reader]
    """The same frames as `readers`, from a store where that gives the same samples."""
    stage: Stage
    """Clips, inputs, augmentation and normalisation, in the terms of a recipe."""
    keys: tuple[str, ...]
    """The arrays of a sample, such as `img`, `flow` and `gt`."""
    weights: Sequence[float] | None
    """How often the samples of each dataset appear per epoch; None means once."""
    held_out: Container[tuple[str, str]]
    """(dataset, video) of the videos that give no samples."""
    size: tuple[int, int] | None
    """The size of all samples; None if it depends on the video."""
    sizes: Sequence[Sequence[tuple[int, int]]] | None = None
    """The size of the samples of each video of each reader; None if they are as stored."""
    frame_steps: tuple[int, ...] | None = None
    """Distances between the frames of a clip; each clip picks one. None follows the recipe."""
    clip_length: int | None
    """The frames of every sample; None if `clip_sampler` is free to choose their number."""
    clip_sampler: ClipSampler | None = None
    """The user's function, which replaces the built-in samplers."""
    sample_transform: Transform | None = None
    """The transform that a network has for its training samples."""
    uint8: bool
    """Whether the images of a sample are uint8."""
    compose_flow: bool | None = None
    """Whether flow is chained across the frames that a clip skips.

    None does so for the built-in samplers, but not for frames that the user chooses.
    """
    vector_keys: tuple[str, ...] = ()
    """The keys of the flow vectors that samples have beside their flow images."""
    tuple_names: tuple[str, ...] | None = None
    """The keys of a sample that is returned as a tuple; None for dicts."""
    attributes: SampleAttributes = field(default_factory=SampleAttributes)
    """Those that samples have."""
    attribute_readers: Sequence[Reader] = ()
    """The datasets as the user has named them, which own the attributes; by default `readers`."""
    allow_outdated: bool = False
    warns_of_unused_videos: bool = True
    is_resumed: bool = False
    """Whether a training continues, which gets the samples that it began with, unchecked."""

    @property
    def has_times(self) -> bool:
        """Whether samples have the times of their frames, and not a map that is named `time`."""
        return TIME in self.keys and TIME not in self.stage.data.inputs

    def describe_sampling(self) -> Data:
        """Return the stage's data settings, with the user's `frame_steps` filled in."""
        if not self.frame_steps:
            return self.stage.data
        steps = {reader.dataset: self.frame_steps for reader in self.readers}
        return replace(self.stage.data, frame_steps=steps)


def specify_stage(
    readers: Sequence[Reader],
    stage: Stage,
    weights: Sequence[float] | None,
    held_out: Container[tuple[str, str]],
    hooks: DataHooks = NO_HOOKS,
) -> DatasetSpec:
    """Return the spec for training one stage of a recipe on open datasets.

    `hooks` has the network's own clip sampler and transform, if any. The other arguments are fields
    of `DatasetSpec`.
    """
    data = stage.data
    keys = [*data.inputs, "gt"] if data.labels else [*data.inputs]
    if hooks.sample_transform is not None:
        keys.insert(0, "img")
    return DatasetSpec(
        readers=readers,
        fastest_readers=readers,
        stage=stage,
        keys=tuple(dict.fromkeys(keys)),
        weights=weights,
        held_out=held_out,
        size=(data.size[0], data.size[1]),
        clip_length=data.clip,
        clip_sampler=hooks.clip_sampler,
        sample_transform=hooks.sample_transform,
        uint8=data.uint8 and hooks.sample_transform is None,
    )


def specify_recipe(
    model: str,
    source: NameOrPath | Store | Sequence[Any],
    split: str | None,
    stage: str | None,
    settings: Sequence[str] | Mapping[str, Any],
    videos: Sequence[str] | None,
    allow_outdated: bool,
) -> DatasetSpec:
    """Check the arguments of `VideoDataset.from_recipe`, and open its source."""
    network = own_file.register_network(model)
    stages = models.stages(network)
    if stage is not None and stage not in stages:
        raise unknown("stage", stage, stages)
    stage_name = stage or next(iter(stages))  # by default the first
    recipe = override(stages[stage_name], list_assignments(settings))
    recipe = replace(recipe, data=replace(recipe.data, features=False))
    data = recipe.data
    named = sources.open_readers(source, split)
    readers = list(named)
    if data.needs_vectors:
        readers = [sources.choose_vectors(reader) for reader in readers]
    for reader in readers:
        _check_recipe_inputs(reader, data)
    weights = [reader.weight for reader in readers]
    held_out = arguments.exclude_videos(readers, videos)
    spec = specify_stage(readers, recipe, weights, held_out, get_data_hooks(network, recipe))
    sources.check_current(named, readers, (*spec.keys, *data.aux_inputs), held_out, allow_outdated)
    return replace(spec, allow_outdated=allow_outdated)


def _check_recipe_inputs(reader: Reader, data: Data) -> None:
    """Raise an error if a dataset lacks an input of the recipe."""
    required_keys = [key for key in arguments.KEYS if key in data.inputs or key == "img"]
    required_keys = [key for key in required_keys if not is_zero_flow(key, reader, data)]
    if "flow" in required_keys and reader.is_still and not reader.holds("flow"):
        raise DataError(
            f"{reader.dataset}: has no flow, as it consists of still images. For a flow of 0, "
            'pass settings={"data.without_flow": "zero"}.'
        )
    arguments.choose_keys([reader], required_keys, data.flow)  # raises if a key is missing


def specify_arguments(
    source: NameOrPath | Store | Sequence[Any],
    split: str | None,
    *,
    frames_per_clip: int | None,
    step_between_clips: int,
    frame_step: int | Sequence[int],
    size: tuple[int, int] | int | str | None,
    keys: Sequence[str] | None,
    flow: str,
    direction: str,
    videos: Sequence[str] | None,
    uint8: bool,
    compose_flow: bool | None,
    weighted: bool,
    as_tuple: Sequence[str] | None,
    clip_sampler: ClipSampler | None,
    without_flow: Literal["refuse", "zero"],
    allow_outdated: bool,
) -> DatasetSpec:
    """Check these arguments of `VideoDataset`, and open its source."""
    arguments.check_clips(frames_per_clip, step_between_clips)
    frame_steps = arguments.parse_frame_steps(frame_step)
    arguments.check_clip_sampler(clip_sampler, frame_steps)
    arguments.check_without_flow(without_flow)
    arguments.check_optional_flags(compose_flow=compose_flow)
    arguments.check_flag("weighted", weighted)
    arguments.check_flag("allow_outdated", allow_outdated)
    arguments.check_direction(direction)
    resizing = None if size is None else PackSettings(size=arguments.parse_size(size))
    flow_form, adds_vectors = arguments.parse_flow(flow)
    tuple_names = arguments.parse_tuple(as_tuple, keys)

    # Open the data, and see which keys it has.
    named = sources.open_readers(source, split)
    named_readers = list(named)
    attributes, keys = choose_attributes(named_readers, keys, tuple_names)
    readers, chosen_keys = sources.provide_keys(
        named_readers,
        keys,
        flow="vectors" if adds_vectors else flow_form,
        with_backward=direction == "both",
        zero_flow=without_flow == "zero",
    )
    vector_keys = tuple(name for name, key in arguments.VECTOR_KEYS.items() if key in chosen_keys)
    for name in tuple_names or ():
        if name in arguments.VECTOR_KEYS and not (adds_vectors and name in vector_keys):
            raise UsageError(f"as_tuple: {name} needs flow='both'. Add that.")
        if name in arguments.FRAME_KEYS and clip_sampler is None:
            raise UsageError(f"as_tuple: {name} needs a clip_sampler. Add one, or use frame.")

    # Express the arguments as a recipe, in which "picture" means flow as colour images.
    array_keys = arguments.list_array_keys(chosen_keys, readers)
    data = _create_data_settings(readers, array_keys, frames_per_clip, step_between_clips)
    data = replace(data, flow=flow_form, without_flow=without_flow)
    if clip_sampler is not None:
        data = replace(data, sample="clip")
        if data.takes_flow and flow_form == "picture" and compose_flow:
            raise UsageError(arguments.CANNOT_COMPOSE_IMAGES)
    if data.takes_flow and flow_form == "picture" and (frames_per_clip or 1) > 1:
        arguments.check_flow_images(frame_step, compose_flow)
    sizes = None if resizing is None else [_list_sizes(reader, resizing) for reader in readers]
    distinct_sizes = {size for by_video in sizes or () for size in by_video}
    held_out = arguments.exclude_videos(readers, videos)
    read_keys = (*chosen_keys, *attributes.kinds)
    sources.check_current(named, readers, read_keys, held_out, allow_outdated)
    if array_keys != chosen_keys:
        _require_times(readers, held_out)
    attributes.warn_of_gaps(named_readers, held_out)
    return DatasetSpec(
        readers=readers,
        stage=Stage(name="dataset", network=None, data=data),
        keys=chosen_keys,
        weights=[reader.weight for reader in readers] if weighted and len(readers) > 1 else None,
        held_out=held_out,
        fastest_readers=[_choose_fastest(reader, array_keys, data) for reader in readers],
        size=distinct_sizes.pop() if len(distinct_sizes) == 1 else None,
        sizes=sizes,
        frame_steps=frame_steps,
        clip_length=data.clip if clip_sampler is None else frames_per_clip,
        clip_sampler=clip_sampler,
        uint8=uint8,
        compose_flow=None if compose_flow is None else bool(compose_flow),
        vector_keys=vector_keys if adds_vectors else (),
        tuple_names=tuple_names,
        attributes=attributes,
        attribute_readers=named_readers,
        allow_outdated=allow_outdated,
    )


def _require_times(readers: Sequence[Reader], held_out: Container[tuple[str, str]]) -> None:
    """Raise DataError for a video without times now, and not in the middle of an epoch."""
    for reader in readers:
        for video, name in enumerate(reader.videos):
            if (reader.dataset, name) not in held_out:
                reader.read_times(video)


def _choose_fastest(reader: Reader, keys: Sequence[str], data: Data) -> Reader:
    """Return a reader of a store that gives exactly the same samples, or else `reader` itself."""
    stored_keys = [key for key in keys if not is_zero_flow(key, reader, data)]
    return sources.choose_fastest(reader, stored_keys)


def _list_sizes(reader: Reader, settings: PackSettings) -> list[tuple[int, int]]:
    """Return the size at which `pack` would store each video."""
    videos = range(len(reader.videos))
    if not isinstance(settings.size, int):  # only the short side depends on the shape of pixels
        return [settings.choose_size(reader.size(video)) for video in videos]
    return [settings.choose_size(reader.size(v), reader.read_pixel_ratio(v)) for v in videos]


def _create_data_settings(
    readers: Sequence[Reader], keys: Sequence[str], frames_per_clip: int | None, stride: int
) -> Data:
    """Return the arguments of a VideoDataset in the terms of a recipe."""
    is_cached = any(reader.is_cached for reader in readers)
    return Data(
        inputs=tuple(key for key in keys if key != "gt"),
        labels="gt" in keys,
        sample="frame" if frames_per_clip is None else "clip",
        clip=frames_per_clip or 1,
        anchor_stride={reader.dataset: stride for reader in readers},
        # None lets remote stores shuffle a few shards at a time; 0 shuffles all samples together.
        window=None if is_cached else 0,
    )
