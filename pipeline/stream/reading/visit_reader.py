"""Read the pixels of the samples that a sampler has chosen, before any user's transform.

A `Visit` is a request for one sample: its number and its random seed. The `AnchorTable` turns a
visit into frame indices (`SampleFrames`), and a `BatchBuilder` reads and resizes these frames.
`VisitReader` connects the two, with one method for each caller:

    read_samples        `dataset[index]` and the loaders
    read_for_training   `vsodpipe train`, unless the network has a transform
    read_plain_clip     `VideoDataset.read(video, frames)`

*References* are extra frames of the same video that some networks take, as `ref_img` and
`ref_flow`. To *compose* flow is to chain stored flow fields, for a clip that skips frames.
"""

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Literal

import cv2
import numpy as np
import torch
from torch.utils.data import get_worker_info

from vsodpipe.errors import UsageError
from vsodpipe.models.recipe import FLOW_FLAGS
from vsodpipe.store.schema import TIME
from vsodpipe.stream.arguments import CANNOT_COMPOSE_IMAGES, VECTOR_KEYS
from vsodpipe.stream.batching.batch import NO_AUGMENTATION, BatchBuilder, FlowSpan, find_zero_keys
from vsodpipe.stream.batching.collate import Batch
from vsodpipe.stream.sampling.anchor_table import AnchorTable, Visit
from vsodpipe.stream.sampling.clip_samplers import SampleFrames
from vsodpipe.stream.spec import DatasetSpec
from vsodpipe.stream.transforms.clip_tensors import ZERO_FLOW
from vsodpipe.stream.transforms.training_transform import REFERENCES

_Purpose = Literal["samples", "references", "plain clip"]
"""What a `BatchBuilder` reads, which decides its settings.

- "samples": the samples of the dataset, with the recipe's augmentation.
- "references": their reference frames as a separate batch, for the network's transform.
- "plain clip": any frames of a video, without augmentation or references.
"""


class VisitReader:
    """Reads samples as batches; thread-safe.

    In all methods, `uint8=True` keeps images in 0..255, and False gives floats.
    """

    def __init__(self, spec: DatasetSpec, table: AnchorTable) -> None:
        self._spec = spec
        self._table = table
        self._builders: dict[tuple[_Purpose, bool, bool], BatchBuilder] = {}
        """The builders created so far, by the arguments of `_get_builder`."""
        self._zero_keys = {r.dataset: find_zero_keys(r, spec.stage.data) for r in spec.readers}
        """Dataset name -> the inputs that it lacks and gets as zeros, such as flow of stills."""
        self.composes_user_clips = bool(spec.compose_flow) and spec.stage.data.takes_flow
        """Whether flow is also composed in clips whose frames the user chooses."""

    def read_samples(self, visits: Sequence[Visit], *, uint8: bool) -> list[Batch]:
        """Read samples with the keys that `VideoDataset` documents.

        Returns:
            A single batch if all samples have the same length and size; else a batch per sample.
        """
        samples = [self._table.pick_frames(visit) for visit in visits]
        shapes = {
            (len(sample.frames), self._get_size(sample.reader_index, sample.video))
            for sample in samples
        }
        groups = [samples] if len(shapes) == 1 else [[sample] for sample in samples]
        batches = []
        for group in groups:
            batch = self._read_in_public_format(group, "samples", uint8)
            if self._spec.sample_transform is not None and self._spec.stage.data.references:
                # The network's transform gets the references as samples of their own.
                references = []
                for sample in group:
                    references += self._list_references(sample)
                batch[REFERENCES] = self._read_in_public_format(references, "references", uint8)
            batches.append(batch)
        return batches

    def read_for_training(self, visits: Sequence[Visit], *, uint8: bool) -> Batch:
        """Read samples as one batch, in which `key` names each as (dataset, video, frame)."""
        samples = [self._table.pick_frames(visit) for visit in visits]
        batch = self._run_builder(samples, "samples", uint8)
        data = self._spec.stage.data
        if uint8 and data.normalise_flow and data.without_flow == "zero":
            flags = torch.tensor(["flow" in self._zero_keys[name] for name, _, _ in batch["key"]])
            batch[ZERO_FLOW] = flags.repeat_interleave(len(samples[0].frames)).view_as(
                batch["valid"]
            )
        return batch

    def read_plain_clip(self, sample: SampleFrames, *, uint8: bool) -> Batch:
        """Read the frames of `sample` as a batch of one clip, without augmentation.

        Raises UsageError if flow images would have to be composed; only vectors can be.
        """
        is_consecutive = all(b == a + 1 for a, b in pairwise(sample.frames))
        has_flow_images = self._spec.stage.data.flow == "picture"
        if self.composes_user_clips and has_flow_images and not is_consecutive:
            raise UsageError(CANNOT_COMPOSE_IMAGES)
        return self._read_in_public_format([sample], "plain clip", uint8)

    def count_frame_bytes(self, reader_index: int, video_index: int, *, uint8: bool) -> int:
        """Return the memory that a frame of a video takes in a plain clip."""
        size = self._get_size(reader_index, video_index)
        flow_field_bytes = 2 * math.prod(size) * torch.float32.itemsize  # u and v
        vector_bytes = len(self._spec.vector_keys) * flow_field_bytes
        return self._get_builder("plain clip", uint8).count_frame_bytes(size) + vector_bytes

    def restore_zeros(self, batch: Batch) -> None:
        """Set the inputs that a dataset lacks to 0 again, after a transform or a normalisation."""
        for position, video in enumerate(batch["video"]):
            dataset, _, _ = video.partition("/")
            zero_keys = self._zero_keys.get(dataset, set())
            if not zero_keys:
                continue
            for key in batch:
                # "flow_vectors" and "ref_flow" both count as "flow"
                input_key = VECTOR_KEYS.get(key, str(key).removeprefix("ref_"))
                if input_key in zero_keys:
                    batch[key][position] = 0

    def _list_references(self, sample: SampleFrames) -> list[SampleFrames]:
        """Return the reference frames of a sample as new samples that share its random generator.

        A dataset of single frames gets a sample per reference; a dataset of clips gets one clip.
        """
        clips = [sample.references]
        if self._spec.stage.data.sample == "frame":
            clips = [(frame,) for frame in sample.references]
        references = [
            self._table.describe_clip(sample.reader_index, sample.video, clip) for clip in clips
        ]
        return [reference._replace(rng=sample.rng) for reference in references]

    def _get_builder(self, purpose: _Purpose, uint8: bool, vectors: bool = False) -> BatchBuilder:
        """Return the result of `_create_builder`, which is cached."""
        if (purpose, uint8, vectors) not in self._builders:
            self._builders[purpose, uint8, vectors] = self._create_builder(purpose, uint8, vectors)
        return self._builders[purpose, uint8, vectors]

    def _create_builder(self, purpose: _Purpose, uint8: bool, vectors: bool) -> BatchBuilder:
        """Create a builder with the dataset's settings, adapted to `purpose`.

        With `vectors`, the builder reads the flow vectors that `flow="both"` adds to the flow
        images of a sample.
        """
        spec = self._spec
        data = spec.stage.data
        is_plain = purpose == "plain clip"
        if is_plain or spec.sample_transform is not None:
            # References are either not needed, or `read_samples` reads them separately.
            data = replace(data, inputs=data.input_arrays, references=0)
        if is_plain:
            data = replace(data, sample="clip")
        if vectors:
            inputs = tuple(VECTOR_KEYS[key] for key in spec.vector_keys)
            if "occlusion" in spec.keys:  # which follows the vectors
                inputs += ("occlusion",)
            data = replace(data, inputs=inputs, labels=False, flow="vectors")
        return BatchBuilder(
            spec.fastest_readers,
            data,
            NO_AUGMENTATION if is_plain else spec.stage.augment,
            record_flips=spec.stage.relabel_from is not None,
            uint8=uint8,
            flow_span=self._choose_flow_span(purpose),
        )

    def _has_user_frames(self, purpose: _Purpose) -> bool:
        """Return whether the user chooses the frames, and no built-in sampler."""
        return purpose == "plain clip" or self._spec.clip_sampler is not None

    def _choose_flow_span(self, purpose: _Purpose) -> FlowSpan:
        """Choose the frame to which flow vectors lead.

        "stored" leaves them as they are. "step" (for evenly spaced frames) and "neighbour" (for
        any frames) compose them up to the next frame of the clip. By default, `compose_flow` is
        None, and only the clips of the built-in samplers are composed.
        """
        if purpose == "references" or self._spec.compose_flow is False:
            return "stored"
        if self._has_user_frames(purpose):
            return "neighbour" if self.composes_user_clips else "stored"
        return "step"

    def _get_size(self, reader_index: int, video_index: int) -> tuple[int, int]:
        """Return the (height, width) of the samples of a video."""
        spec = self._spec
        if spec.sizes is not None:
            return spec.sizes[reader_index][video_index]
        return spec.size or spec.readers[reader_index].stored_size(video_index)

    def _run_builder(self, samples: list[SampleFrames], purpose: _Purpose, uint8: bool) -> Batch:
        """Read samples of one size. Clips that the user chose also list their frames."""
        builder = self._get_builder(purpose, uint8)
        batch = builder.build(samples, self._get_size(samples[0].reader_index, samples[0].video))
        if self._has_user_frames(purpose):
            batch["frame_index"] = torch.tensor([sample.frames for sample in samples])
            batch["frame_names"] = [builder.name_frames(sample) for sample in samples]
        return batch

    def _read_times(self, samples: list[SampleFrames]) -> torch.Tensor:
        """Return the seconds of the frames of the samples, (B, T)."""
        readers = self._spec.readers
        times = [readers[s.reader_index].read_times(s.video).take(s.frames) for s in samples]
        return torch.from_numpy(np.stack(times))

    def _has_skipping_images(self, purpose: _Purpose) -> bool:
        """Return whether the user's `frame_step` asks for flow that flow images cannot give."""
        spec = self._spec
        skips_frames = (
            max(spec.frame_steps or (1,)) > 1 and self._choose_flow_span(purpose) == "step"
        )
        return skips_frames and spec.stage.data.flow == "picture"

    def _clear_flags_of_images(self, samples: list[SampleFrames], batch: Batch) -> None:
        """Flag the flow images as not measured in the clips whose step they do not span."""
        for flag in FLOW_FLAGS.keys() & batch.keys():
            for sample, row in zip(samples, batch[flag], strict=True):
                reader = self._spec.fastest_readers[sample.reader_index]
                if len(sample.frames) > 1 and row.any():
                    stride = reader.classify_flow(sample.video, FLOW_FLAGS[flag], "picture").stride
                    row &= sample.frames[1] - sample.frames[0] == abs(stride)

    def _read_in_public_format(
        self, samples: list[SampleFrames], purpose: _Purpose, uint8: bool
    ) -> Batch:
        """Run the builder, and convert its batch to the format that `VideoDataset` documents.

        The requested keys come first, bool masks become uint8, `flow="both"` adds the vectors, and
        `video` and `frame` replace the builder's `key`.
        """
        if get_worker_info() is not None:
            cv2.setNumThreads(0)  # with 1, it would wait for threads that a fork has left behind
        batch = self._run_builder(samples, purpose, uint8)
        names = batch.pop("key")
        tensors = {key: batch.pop(key) for key in self._spec.keys if key in batch}
        tensors |= {key: mask.byte() for key, mask in tensors.items() if mask.dtype == torch.bool}
        batch.pop("img", None)  # the builder reads img even if it was not requested
        if self._spec.vector_keys:
            size = self._get_size(samples[0].reader_index, samples[0].video)
            vectors = self._get_builder(purpose, uint8=True, vectors=True).build(samples, size)
            tensors |= {key: vectors[VECTOR_KEYS[key]] for key in self._spec.vector_keys}
            for flag in FLOW_FLAGS.keys() & vectors.keys():
                batch[flag] &= vectors[flag]
            if "occlusion" in tensors:
                tensors["occlusion"] = vectors["occlusion"].to(tensors["occlusion"].dtype)
        elif self._has_skipping_images(purpose):
            self._clear_flags_of_images(samples, batch)
        if self._spec.has_times:
            tensors[TIME] = self._read_times(samples).view_as(batch["valid"])
        sizes = batch.pop("size")
        videos = [(s.reader_index, name[1]) for s, name in zip(samples, names, strict=True)]
        return {
            **tensors,
            **self._spec.attributes.build_batch(videos),
            **batch,
            "video": [f"{dataset}/{video}" for dataset, video, _ in names],
            "frame": [frame for _, _, frame in names],
            "size": sizes,
        }
