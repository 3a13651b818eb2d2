"""Read the samples that the sampler has chosen, as batches before the user's transform.

A `Visit` names a sample and its random seed. `VisitReader.read_batches` asks the `AnchorTable` for
the frames of each visit (a *pick*), and has a `BatchBuilder` read and resize them. *References* are
extra frames of the same video that some networks take.
"""

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Literal

import cv2
import torch
from torch.utils.data import get_worker_info

from vsodpipe.errors import UsageError
from vsodpipe.stream.arguments import CANNOT_COMPOSE_IMAGES
from vsodpipe.stream.batching.batch import (
    NO_AUGMENTATION,
    BatchBuilder,
    FlowSpan,
    SampleFrames,
    find_zero_keys,
)
from vsodpipe.stream.batching.collate import Batch
from vsodpipe.stream.reading.sample_keys import VECTOR_KEYS
from vsodpipe.stream.sampling.anchor_table import AnchorTable, Visit
from vsodpipe.stream.spec import DatasetSpec
from vsodpipe.stream.transforms.training_transform import REFERENCES

_Purpose = Literal["samples", "references", "plain clip"]
"""Why frames are read. A plain clip (`VideoDataset.read`) has no augmentation or references."""


class VisitReader:
    """Turns visits into batches before any transform; thread-safe."""

    def __init__(self, spec: DatasetSpec, table: AnchorTable) -> None:
        self._spec = spec
        self._table = table
        self._builders: dict[tuple[_Purpose, bool, bool], BatchBuilder] = {}
        self._zero_keys = {r.dataset: find_zero_keys(r, spec.stage.data) for r in spec.readers}
        self.composes_chosen_flow = bool(spec.compose_flow) and spec.stage.data.takes_flow
        """Whether flow leads to the next frame also in a clip whose frames the user chooses."""

    def read_batches(self, visits: Sequence[Visit], *, uint8: bool) -> list[Batch]:
        """Return the samples as one batch, or as one batch each if sizes or lengths differ."""
        picks = [self._table.pick_frames(visit) for visit in visits]
        shapes = {(len(pick.frames), self._choose_size(pick.reader, pick.video)) for pick in picks}
        groups = [picks] if len(shapes) == 1 else [[pick] for pick in picks]
        return [self._read_samples(group, uint8) for group in groups]

    def read_plain_clip(self, pick: SampleFrames, *, uint8: bool) -> Batch:
        """Return some frames as a batch of one clip, without a recipe's augmentation."""
        is_consecutive = all(b == a + 1 for a, b in pairwise(pick.frames))
        has_images = self._spec.stage.data.flow == "picture"
        if self.composes_chosen_flow and has_images and not is_consecutive:
            raise UsageError(CANNOT_COMPOSE_IMAGES)
        return self._read_batch([pick], "plain clip", uint8)

    def count_frame_bytes(self, dataset: int, video: int, *, uint8: bool) -> int:
        """Return the memory that a frame of a video takes in a plain clip."""
        size = self._choose_size(dataset, video)
        vector_bytes = len(self._spec.vector_keys) * 2 * math.prod(size) * torch.float32.itemsize
        return self._get_builder("plain clip", uint8).count_frame_bytes(size) + vector_bytes

    def restore_zeros(self, batch: Batch) -> None:
        """Set the inputs that a dataset lacks to 0 again, after a transform or a normalisation."""
        for position, video in enumerate(batch["video"]):
            zero_keys = self._zero_keys.get(video.partition("/")[0], set())
            if not zero_keys:
                continue
            for key in batch:
                if VECTOR_KEYS.get(key, str(key).removeprefix("ref_")) in zero_keys:
                    batch[key][position] = 0

    def build_batch(self, visits: Sequence[Visit], *, uint8: bool) -> Batch:
        """Return the samples as one batch for training; see `BatchBuilder.build`."""
        picks = [self._table.pick_frames(visit) for visit in visits]
        return self._build(picks, "samples", uint8)

    def _read_samples(self, picks: list[SampleFrames], uint8: bool) -> Batch:
        batch = self._read_batch(picks, "samples", uint8)
        if self._spec.sample_transform is not None and self._spec.stage.data.references:
            references = [part for pick in picks for part in self._pick_references(pick)]
            batch[REFERENCES] = self._read_batch(references, "references", uint8)
        return batch

    def _pick_references(self, pick: SampleFrames) -> list[SampleFrames]:
        """Return the reference frames of a sample as a transform takes them: frames, or a clip."""
        clips = [pick.references]
        if self._spec.stage.data.sample == "frame":
            clips = [(frame,) for frame in pick.references]
        parts = [self._table.pick_chosen_frames(pick.reader, pick.video, clip) for clip in clips]
        return [part._replace(rng=pick.rng) for part in parts]

    def _get_builder(self, purpose: _Purpose, uint8: bool, vectors: bool = False) -> BatchBuilder:
        """Return a cached builder. With `vectors`, it reads the extra vectors of `flow="both"`."""
        if (purpose, uint8, vectors) not in self._builders:
            self._builders[purpose, uint8, vectors] = self._create_builder(purpose, uint8, vectors)
        return self._builders[purpose, uint8, vectors]

    def _create_builder(self, purpose: _Purpose, uint8: bool, vectors: bool) -> BatchBuilder:
        spec = self._spec
        data = spec.stage.data
        is_plain = purpose == "plain clip"
        if is_plain or spec.sample_transform is not None:
            inputs = tuple(key.removeprefix("ref_") for key in data.inputs)
            data = replace(data, inputs=inputs, references=0)
        if is_plain:
            data = replace(data, sample="clip")
        if vectors:
            inputs = tuple(VECTOR_KEYS[key] for key in spec.vector_keys)
            data = replace(data, inputs=inputs, labels=False, flow="vectors")
        return BatchBuilder(
            spec.fastest_readers,
            data,
            NO_AUGMENTATION if is_plain else spec.stage.augment,
            record_flips=spec.stage.relabel_from is not None,
            uint8=uint8,
            flow_span=self._choose_flow_span(purpose),
            may_pin=spec.may_pin and not is_plain,
        )

    def _has_chosen_frames(self, purpose: _Purpose) -> bool:
        """Return whether the user chooses the frames, and no built-in sampler."""
        return purpose == "plain clip" or self._spec.clip_sampler is not None

    def _choose_flow_span(self, purpose: _Purpose) -> FlowSpan:
        if purpose == "references" or self._spec.compose_flow is False:
            return "stored"
        if self._has_chosen_frames(purpose):
            return "neighbour" if self.composes_chosen_flow else "stored"
        return "step"

    def _choose_size(self, dataset: int, video: int) -> tuple[int, int]:
        """Return the (height, width) of the samples of a video."""
        spec = self._spec
        if spec.sizes is not None:
            return spec.sizes[dataset][video]
        return spec.size or spec.readers[dataset].stored_size(video)

    def _build(self, picks: list[SampleFrames], purpose: _Purpose, uint8: bool) -> Batch:
        """Return `BatchBuilder.build`, with the indices and names of frames that a user chose."""
        builder = self._get_builder(purpose, uint8)
        batch = builder.build(picks, self._choose_size(picks[0].reader, picks[0].video))
        if self._has_chosen_frames(purpose):
            batch["frame_index"] = torch.tensor([pick.frames for pick in picks])
            batch["frame_names"] = [builder.name_frames(pick) for pick in picks]
        return batch

    def _read_batch(self, picks: list[SampleFrames], purpose: _Purpose, uint8: bool) -> Batch:
        """Return a batch with the keys that `VideoDataset` documents, in their order."""
        if get_worker_info() is not None:
            cv2.setNumThreads(0)  # with 1, it would wait for threads that a fork has left behind
        batch = self._build(picks, purpose, uint8)
        names = batch.pop("key")
        # img is read even if it is not asked for
        tensors = {key: batch.pop(key) for key in self._spec.keys if key in batch}
        tensors |= {key: mask.byte() for key, mask in tensors.items() if mask.dtype == torch.bool}
        batch.pop("img", None)
        if self._spec.vector_keys:
            size = self._choose_size(picks[0].reader, picks[0].video)
            vectors = self._get_builder(purpose, uint8=True, vectors=True).build(picks, size)
            tensors |= {key: vectors[VECTOR_KEYS[key]] for key in self._spec.vector_keys}
        sizes = batch.pop("size")
        return {
            **tensors,
            **batch,
            "video": [f"{dataset}/{video}" for dataset, video, _ in names],
            "frame": [frame for _, _, frame in names],
            "size": sizes,
        }
