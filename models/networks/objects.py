"""`objects`, the default network: segments the whole object that moves.

A small trained head completes the saliency map of `motion` with the tokens of DINOv2. SAM 2 then
segments the object in keyframes and tracks it. The package `_objects` explains the method.

Legend: B clips, T frames, H W their rows and columns.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from vsodpipe.errors import WeightsError
from vsodpipe.models import InferenceTraits
from vsodpipe.models.networks import _dinov2, _downloads
from vsodpipe.models.networks._motion.resizing import resize
from vsodpipe.models.networks._motion.synthetic_clips import TRAINS_ON as TRAINS_ON
from vsodpipe.models.networks._motion.temporal import Shot, split_into_shots
from vsodpipe.models.networks._objects import sam2
from vsodpipe.models.networks._objects.coarse_mask import predict_coarse_masks, run_head
from vsodpipe.models.networks._objects.head import Head
from vsodpipe.models.networks._objects.motion_prior import (
    load_motion_network,
    make_shot,
    predict_raw_motion,
)
from vsodpipe.models.networks._objects.prompting import Segmentation, segment_keyframe
from vsodpipe.models.networks._objects.propagation import propagate_masks
from vsodpipe.models.networks._objects.tracking import Keyframe, TrackingState, refine_keyframes
from vsodpipe.models.networks._objects.training import loss as loss
from vsodpipe.models.networks._objects.training import objective as objective
from vsodpipe.models.recipe import positive, read_stages

LOGIT_BIAS = 0.25
"""Added to the final logits, because every mean of two maps erodes thin parts."""
LOGIT_SCALE = 2
"""Factor of the final logits, so that cut-outs are opaque inside and clear outside."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """Constructor options."""

    width: int = 64
    """Channels of the head."""

    def __post_init__(self) -> None:
        positive(self, "width")


class DetectedShot(NamedTuple):
    """A shot after `Objects.detect`, with the segmentation of each keyframe."""

    shot: Shot
    segmentations: dict[int, Segmentation]


class TrackedShot(NamedTuple):
    """A shot after `Objects.track`, whose keyframes agree on one object."""

    shot: Shot
    keyframes: dict[int, Keyframe]


class Objects(nn.Module):
    """Frames and their flow to saliency logits; only the head is trained and saved.

    It is a `vsodpipe.models.Tracker`, and keeps no state of a video itself.
    """

    detects_cuts = True
    """Whether clips are split into shots. `Predictor` turns this off for `cuts="none"`."""
    backbone_name = "DINOv2-small, SAM 2.1 tiny"

    def __init__(self, options: Options) -> None:
        super().__init__()
        self.head = Head(options.width)

    def forward(self, img: Tensor, flow: Tensor, tokens: Tensor | None = None) -> dict[str, Tensor]:
        """Map `img` (B, T, 3, H, W) in 0..1 and `flow` (B, T, 2, *, *) to logits.

        The flow leads to the next frame, in pixels of its own size; that of the last frame is not
        used. The result `saliency` is (B, T, 1, H, W). Each clip stands alone: to track through a
        longer video, call `detect`, `track` and `propagate`.

        With `tokens`, only the head runs, as training needs it: `flow` is then the motion prior.
        """
        if tokens is not None:
            return {"saliency": self.head(tokens, img, flow)}
        predict = self._predict_coarsely if self.training else self._predict_clip
        return {"saliency": torch.stack([predict(*clip) for clip in zip(img, flow, strict=True)])}

    def _predict_clip(self, img: Tensor, flow: Tensor) -> Tensor:
        shots, _ = self.track(self.detect(img, flow), self.init_state())
        return self.propagate(shots)

    def _predict_coarsely(self, img: Tensor, flow: Tensor) -> Tensor:
        """Return the logits of the head alone for one clip, since tracking has no gradient."""
        pairs = zip(img, predict_raw_motion(img, flow), strict=True)
        logits = [run_head(self.head, frame, prior) for frame, prior in pairs]
        return resize(torch.cat(logits), img.shape[-2:])

    def init_state(self, serialised: Sequence[Any] = ()) -> TrackingState:
        """Return the state at the start of a video, or restore a `serialised` one."""
        return TrackingState.deserialise(serialised, self._device)

    def detect(self, img: Tensor, flow: Tensor, is_continued: bool = False) -> list[DetectedShot]:
        """Segment the keyframes of one clip, `img` (T, 3, H, W), each on its own.

        `is_continued` says that the previous clip has segmented the first frame already.
        """
        sam = sam2.load_pretrained(img.device)
        shots = []
        for frames in split_into_shots(img) if self.detects_cuts else [slice(0, len(img))]:
            shot = make_shot(img[frames], flow[frames])
            skip_first = is_continued and frames.start == 0
            coarse = predict_coarse_masks(self.head, shot, skip_first)
            segmentations = {t: segment_keyframe(sam, shot, t, coarse[t]) for t in coarse}
            shots.append(DetectedShot(shot, segmentations))
        return shots

    def track(
        self, shots: Sequence[DetectedShot], state: TrackingState
    ) -> tuple[list[TrackedShot], TrackingState]:
        """Correct the keyframes of the `shots` of a clip; also return the `state` after them."""
        tracked: list[TrackedShot] = []
        for shot, segmentations in shots:
            if tracked:  # nothing is tracked across a cut
                state = TrackingState()
            sam = sam2.load_pretrained(shot.img.device)
            keyframes, state = refine_keyframes(sam, shot, segmentations, state)
            tracked.append(TrackedShot(shot, keyframes))
        return tracked, state

    def propagate(self, shots: Sequence[TrackedShot]) -> Tensor:
        """Return the logits (T, 1, H, W) of all frames of the `shots` of a clip."""
        logits = [
            propagate_masks(sam2.load_pretrained(shot.img.device), shot, keyframes)
            for shot, keyframes in shots
        ]
        return torch.cat(logits)[:, None].add_(LOGIT_BIAS).mul_(LOGIT_SCALE)

    @property
    def _device(self) -> torch.device:
        return self.head.out.weight.device

    def fixed_networks(self) -> tuple[nn.Module, ...]:
        """Return the frozen networks that work with the head; they are no part of a checkpoint."""
        try:
            _downloads.fetch_weights(*_downloads.ALL)
        except WeightsError as error:
            raise WeightsError(
                f"{error} Or use --checkpoint motion, which needs no download."
            ) from error
        device = self._device
        return (
            load_motion_network(device),
            _dinov2.load_backbone(device),
            sam2.load_pretrained(device),
        )

    def pretrained_weights(self) -> dict[str, str]:
        """Return the SHA-256 of each downloaded network, by its id on the hub."""
        return {hub_id: _downloads.SHA256[hub_id] for hub_id in _downloads.ALL}


def build(options: Options) -> Objects:
    """Return the network with a random head."""
    return Objects(options).to(memory_format=torch.channels_last)  # a quarter faster on a CPU


SAMPLING = "clip"
INFERENCE_TRAITS = InferenceTraits(
    parallel_clips=4,
    background_subtraction=True,
    any_clip_length=True,
    any_flow_size=True,
    tracking=True,
)
REVISION = 4
FLOW = {"engine": "dis", "preset": "medium", "max_side": 640}
CHAIN = ("train", "crowds")
DOWNLOADS = _downloads.ALL
STAGES = read_stages(__file__, Options)
