"""Step 4: make the keyframes of a shot agree on one object, with the memory of SAM 2.

The keyframes with the best scores are the references. SAM 2 finds their object in every other
keyframe, and this vote removes what was segmented there by mistake. A segmentation with a low score
is only a guess, as when the object rests: the object is tracked into that frame instead.

Legend: s pixels along a map of SAM 2.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Any, NamedTuple, Self

import torch
import torch.nn.functional as F
from torch import Tensor

from vsodpipe.models.networks._motion.temporal import Shot
from vsodpipe.models.networks._objects.coarse_mask import CoarsePrediction
from vsodpipe.models.networks._objects.masks import (
    Crop,
    bounding_box,
    connected_components,
    crop_around,
    isolate_component,
    paste_crop,
)
from vsodpipe.models.networks._objects.prompting import Segmentation, encode_crop
from vsodpipe.models.networks._objects.sam2 import ImageFeatures, Sam

MAX_REFERENCES = 2
"""Keyframes that vote in another one."""
MAX_MEMORIES = 3
"""Keyframes that SAM 2 attends to at once."""
VOTE_WEIGHT = 0.6
"""Weight of the vote; the keyframe's own segmentation has the rest."""
MIN_NEWCOMER_SPEED = 0.7
"""A component that loses the vote stays if it has at least this share of the object's speed."""
MIN_RELIABLE_SCORE = 0.55
"""A segmentation with less than this share of the best score is a guess."""
SCORE_DECAY = 0.97
"""Factor of the scores from one clip to the next, so that newer keyframes take over."""
CROP_MARGIN = 1.5
"""Size of the crop in which the object is tracked, relative to where it is expected."""
TRUNCATED_CROP_MARGIN = 2
"""The same for an object that its first crop has cut off."""
MAX_CROP_EXCESS = 4
"""A keyframe is segmented again if its crop has this many times the area that it needs."""
MIN_CONFIDENT_LOGIT = 0.9
"""Where the mean absolute logit is lower, SAM 2 is unsure, and its logits are smoothed."""


class Keyframe(NamedTuple):
    """The object in a keyframe: `logits` (s, s) of a `crop`, and SAM 2's `memory` of it."""

    crop: Crop
    logits: Tensor
    memory: Tensor
    score: float
    """See `Segmentation.score`."""

    @property
    def is_empty(self) -> bool:
        return bool(self.logits.max() <= 0)

    def paste(self, size: Sequence[int]) -> Tensor:
        """Return the logits of the whole frame, which has this `size`."""
        return paste_crop(self.logits, self.crop, size)


@dataclass
class TrackingState:
    """What a clip passes on to the next one, which begins with its last frame. Empty at first."""

    last: Keyframe | None = None
    """The keyframe of that shared frame."""
    references: list[Keyframe] = field(default_factory=list)
    """The best keyframes of the shot so far."""

    @property
    def keyframes(self) -> list[Keyframe]:
        return [self.last, *self.references] if self.last else []

    def serialise(self) -> list[Any]:
        """Return the state as tensors and plain values."""
        return [
            [[(part.start, part.stop) for part in crop], logits, memory, score]
            for crop, logits, memory, score in self.keyframes
        ]

    @classmethod
    def deserialise(cls, values: Sequence[Any], device: torch.device) -> Self:
        """Return the state that `serialise` gave these `values`, on a `device`."""
        # the last keyframe may be a reference, too: `find_object` tells that by the same tensor
        memories = {memory: memory.to(device) for _, _, memory, _ in values}
        keyframes = [
            Keyframe((slice(*rows), slice(*cols)), logits.to(device), memories[memory], score)
            for (rows, cols), logits, memory, score in values
        ]
        return cls(keyframes[0], keyframes[1:]) if keyframes else cls()


def refine_keyframes(
    sam: Sam, shot: Shot, segmentations: Mapping[int, Segmentation], state: TrackingState
) -> tuple[dict[int, Keyframe], TrackingState]:
    """Return the keyframes of a `shot` by frame number, and the state at its end.

    `state` is that of the previous clip; it is empty if the shot begins here.
    """
    previous = state.last
    scores = {t: segmentation.score for t, segmentation in segmentations.items()}
    ranking = sorted(scores, key=lambda t: -scores[t])
    min_score = MIN_RELIABLE_SCORE * max([*scores.values(), *(k.score for k in state.keyframes)])
    keyframes = {0: previous} if previous else {}
    # a segmentation votes as it is until it has been corrected itself
    voters = {t: _to_keyframe(sam, segmentations[t]) for t in ranking[: MAX_REFERENCES + 1]}

    def select_references(without: int | None = None) -> list[Keyframe]:
        others = [keyframe for t, keyframe in voters.items() if t != without]
        return select_best([*others, *state.references])

    for t in ranking:
        if scores[t] >= min_score:
            keyframes[t] = _correct_by_vote(sam, shot, t, segmentations[t], select_references(t))
            voters[t] = keyframes[t]

    guesses = [t for t in ranking if t not in keyframes]
    if previous and previous.score < min_score and len(keyframes) > 1:
        guesses.append(0)  # the previous clip ended with a guess, and this one knows better
        del keyframes[0]
    while guesses:  # track the object into them, nearest first
        t, source = min(product(guesses, keyframes), key=lambda pair: abs(pair[0] - pair[1]))
        guesses.remove(t)
        references = select_references(t)
        tracked = _track_along_flow(sam, shot, source, t, [keyframes[source], *references])
        if tracked:
            keyframes[t] = tracked
        elif t in segmentations:
            keyframes[t] = _correct_by_vote(sam, shot, t, segmentations[t], references)
        else:
            assert previous, "only its frame has no segmentation"
            keyframes[t] = previous

    last = _decay_score(keyframes[max(keyframes)])
    return keyframes, TrackingState(last, list(map(_decay_score, select_references())))


def select_best(keyframes: Iterable[Keyframe]) -> list[Keyframe]:
    """Return the `keyframes` with an object and the best scores, `MAX_REFERENCES` at most."""
    with_object = (keyframe for keyframe in keyframes if not keyframe.is_empty)
    return sorted(with_object, key=lambda keyframe: -keyframe.score)[:MAX_REFERENCES]


def find_object(sam: Sam, features: ImageFeatures, references: Iterable[Keyframe]) -> Tensor | None:
    """Return logits (s, s) of the object of the first `references` in a crop; None if absent."""
    memories = list(dict.fromkeys(k.memory for k in references if not k.is_empty))
    return sam.segment_from_memory(features, memories[:MAX_MEMORIES]) if memories else None


def remove_speckles(logits: Tensor) -> Tensor:
    """Smooth `logits` (s, s) where SAM 2 is unsure: it predicts a checkerboard pattern there."""
    confidence, mean = F.avg_pool2d(torch.stack((logits.abs(), logits)), 7, 1, 3)
    return torch.where(confidence < MIN_CONFIDENT_LOGIT, mean, logits)


def _decay_score(keyframe: Keyframe) -> Keyframe:
    return keyframe._replace(score=SCORE_DECAY * keyframe.score)


def _to_keyframe(sam: Sam, segmentation: Segmentation) -> Keyframe:
    memory = sam.encode_memory(segmentation.features, segmentation.logits)
    return Keyframe(segmentation.crop, segmentation.logits, memory, segmentation.score)


def _track_along_flow(
    sam: Sam, shot: Shot, source: int, t: int, references: Sequence[Keyframe]
) -> Keyframe | None:
    """Track the object to where the flow takes it in frame `t`; None if it is not there.

    The first of the `references` is the keyframe of frame `source`.
    """
    expected = shot.warp(references[0].paste(shot.size), source, t) > 0
    if not expected.any():
        return None
    crop = crop_around(bounding_box(expected), shot.size, CROP_MARGIN)
    return _track_into_crop(sam, shot.img[t], crop, references)


def _track_into_crop(
    sam: Sam, img: Tensor, crop: Crop, references: Sequence[Keyframe]
) -> Keyframe | None:
    """Return the object of the `references` in a `crop` of a frame; None if it is not there."""
    features = encode_crop(sam, img, crop)
    logits = find_object(sam, features, references)
    if logits is None:
        return None
    logits = remove_speckles(logits)
    score = max(reference.score for reference in references)
    return Keyframe(crop, logits, sam.encode_memory(features, logits), score)


def _correct_by_vote(
    sam: Sam, shot: Shot, t: int, segmentation: Segmentation, references: Sequence[Keyframe]
) -> Keyframe:
    """Return the keyframe of a `segmentation` after the vote of the `references`.

    It is segmented again in a new crop if its crop then cuts the object off, or is far too large.
    """
    vote = find_object(sam, segmentation.features, references)
    if vote is None:
        return _to_keyframe(sam, segmentation)
    logits = _merge_vote(segmentation.logits, vote, segmentation.coarse)
    keyframe = _to_keyframe(sam, segmentation._replace(logits=logits))

    mask = keyframe.paste(shot.size) > 0
    box = bounding_box(mask)
    touches_crop_edge = (bounding_box(logits > 0) - 0.5).abs() == 0.5
    is_inside_frame = (box - 0.5).abs() < 0.49
    is_truncated = (touches_crop_edge & is_inside_frame).any()
    crop = crop_around(box, shot.size, TRUNCATED_CROP_MARGIN if is_truncated else CROP_MARGIN)
    is_oversized = MAX_CROP_EXCESS * mask[crop].numel() <= mask[keyframe.crop].numel()
    if not (is_truncated or is_oversized):
        return keyframe
    tracked = _track_into_crop(sam, shot.img[t], crop, [references[0], keyframe])
    return tracked._replace(score=keyframe.score) if tracked else keyframe


def _merge_vote(own: Tensor, vote: Tensor, coarse: CoarsePrediction) -> Tensor:
    """Return the weighted mean of a keyframe's `own` logits and the `vote` of the references.

    These cannot know an object that has just appeared, so a component that moves fast stays.
    """
    logits = remove_speckles(own.lerp(vote, VOTE_WEIGHT))
    mask = logits > 0
    min_speed = MIN_NEWCOMER_SPEED * coarse.mean_speed(mask)
    for component in connected_components(own > 0):
        is_in_prior = coarse.motion_logits[component].median() > 0
        is_moving = is_in_prior and coarse.mean_speed(component) > min_speed
        if is_moving and mask[component].float().mean() < 0.5:
            logits = logits.maximum(isolate_component(own, component))
    return logits
