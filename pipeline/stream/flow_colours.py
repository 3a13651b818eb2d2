"""Decide what flips and rotations do to the colours of a dataset's flow images (`choose_colours`).

The hue of a flow image shows a direction, so it has to turn with the frame. That is right only for
the standard colour wheel. vsodpipe renders with it, and supplied images are compared with the
motion of their frames.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from vsodpipe.errors import DataError
from vsodpipe.flows.foreign import wheel_check
from vsodpipe.io import images
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.stream.reading.readers import Reader
from vsodpipe.stream.transforms.state import FlowColours


def choose_colours(readers: Sequence[Reader], stage: Stage, turn_flow: bool | None) -> FlowColours:
    """Return the rule for the argument `turn_flow`. True vouches for images that show no motion."""
    if turn_flow is not None and not turn_flow:
        return FlowColours.KEEP
    rules = {_examine_images(reader, stage) for reader in readers}
    if FlowColours.OTHER_WHEEL in rules:
        return FlowColours.OTHER_WHEEL
    if FlowColours.UNKNOWN_WHEEL in rules and turn_flow is None:
        return FlowColours.UNKNOWN_WHEEL
    return FlowColours.TURN


def choose_recipe_colours(readers: Sequence[Reader], stage: Stage, is_resumed: bool) -> FlowColours:
    """Return the rule of a recipe. Raises DataError if its augmentation would turn wrongly."""
    augment = stage.augment
    if not augment.turn_flow:
        return FlowColours.KEEP
    if is_resumed:
        return FlowColours.TURN
    for reader in readers:
        rule = _examine_images(reader, stage)
        if rule is FlowColours.TURN:
            continue
        if augment.flip or (augment.rotate and augment.rotate_probability):
            raise DataError(f"{reader.dataset}: {rule.explain_refusal(describe_recipe_remedy())}")
        return rule
    return FlowColours.TURN


def describe_recipe_remedy() -> str:
    """Return how a training keeps the colours of flow images."""
    return f"To keep the colours, add {spell_options(set='augment.turn_flow=false')}."


def _examine_images(reader: Reader, stage: Stage) -> FlowColours:
    """Return whether the flow images that a stage reads of a dataset can be turned."""
    data = stage.data
    reads_images = data.takes_flow and data.flow == "picture" and reader.holds("flow")
    if not reads_images or not reader.has_supplied_images:
        return FlowColours.TURN
    verdict = wheel_check.follows_wheel(_sample_pairs(reader))
    if verdict is None:
        return FlowColours.UNKNOWN_WHEEL
    return FlowColours.TURN if verdict else FlowColours.OTHER_WHEEL


def _sample_pairs(reader: Reader) -> Iterator[wheel_check.FramesWithImage]:
    """Yield pairs of frames from all over a dataset, each with its flow image."""
    if reader.is_still:
        return
    videos = images.sample_evenly(range(len(reader.videos)), wheel_check.SAMPLED_PAIRS)
    pairs_per_video = wheel_check.SAMPLED_PAIRS // len(videos)
    for video in videos:
        starts = range(len(reader.frames(video)) - 1)
        for frame in images.sample_evenly(starts, pairs_per_video):
            if frame + 1 in reader.cuts(video):
                continue
            with suppress(DataError):  # reading the sample reports it
                parts = ((frame, "img"), (frame + 1, "img"), (frame, "flow"))
                first, second, image = (
                    wheel_check.shrink_image(reader.read(video, *part), reader.size(video))
                    for part in parts
                )
                yield first, second, image
