"""Reading the samples of visits, with the keys and at the size that a dataset asks for."""

from collections.abc import Sequence
from dataclasses import replace

import cv2
import torch
from torch.utils.data import get_worker_info

from vsodpipe.stream.anchor_table import AnchorTable, Visit
from vsodpipe.stream.batch import BatchBuilder
from vsodpipe.stream.collate import Batch
from vsodpipe.stream.sample_keys import VECTOR_KEYS
from vsodpipe.stream.spec import DatasetSpec


class VisitReader:
    """Turns visits into batches before any transform; thread-safe."""

    def __init__(self, spec: DatasetSpec, table: AnchorTable) -> None:
        self._spec = spec
        self._table = table
        self._builders: dict[tuple[bool, bool], BatchBuilder] = {}

    def read_batches(self, visits: Sequence[Visit], *, uint8: bool) -> list[Batch]:
        """Return the samples as one batch, or as one batch each if their sizes differ."""
        if get_worker_info() is not None:
            cv2.setNumThreads(0)  # with 1, it would wait for threads that a fork has left behind
        sizes = [self._spec.size or self._choose_size(visit.anchor) for visit in visits]
        if len(set(sizes)) == 1:
            return [self._read_batch(visits, sizes[0], uint8)]
        pairs = zip(visits, sizes, strict=True)
        return [self._read_batch([visit], size, uint8) for visit, size in pairs]

    def build_batch(
        self,
        visits: Sequence[Visit],
        size: tuple[int, int] | None = None,
        *,
        uint8: bool,
        vectors: bool = False,
    ) -> Batch:
        """Return the samples as one batch, or only their `vectors`; see `BatchBuilder.build`."""
        if (uint8, vectors) not in self._builders:
            self._builders[uint8, vectors] = self._create_builder(uint8, vectors)
        picks = [self._table.pick_frames(visit) for visit in visits]
        return self._builders[uint8, vectors].build(picks, size)

    def _create_builder(self, uint8: bool, vectors: bool) -> BatchBuilder:
        stage = self._spec.stage
        data = replace(stage.data, uint8=uint8)
        if vectors:
            inputs = tuple(VECTOR_KEYS[key] for key in self._spec.vector_keys)
            data = replace(data, inputs=inputs, labels=False, flow="vectors")
        return BatchBuilder(
            self._spec.fastest_readers,
            data,
            stage.augment,
            record_flips=stage.relabel_from is not None,
            compose_flow=self._spec.compose_flow,
            may_pin=self._spec.may_pin,
        )

    def _choose_size(self, anchor: int) -> tuple[int, int]:
        """Return the size of a sample where it depends on its video."""
        if self._spec.sizes is None:
            return self._table.read_size(anchor)
        number, video, _ = self._table.anchors[anchor]
        return self._spec.sizes[int(number)][int(video)]

    def _read_batch(self, visits: Sequence[Visit], size: tuple[int, int], uint8: bool) -> Batch:
        batch = self.build_batch(visits, size, uint8=uint8)
        names = batch.pop("key")
        # img is read even if it is not asked for
        tensors = {key: batch.pop(key) for key in self._spec.keys}
        tensors |= {key: mask.byte() for key, mask in tensors.items() if mask.dtype == torch.bool}
        batch.pop("img", None)
        if self._spec.vector_keys:
            vectors = self.build_batch(visits, size, uint8=True, vectors=True)
            tensors |= {key: vectors[VECTOR_KEYS[key]] for key in self._spec.vector_keys}
        sizes = batch.pop("size")
        return {
            **tensors,
            **batch,
            "video": [f"{dataset}/{video}" for dataset, video, _ in names],
            "frame": [frame for _, _, frame in names],
            "size": sizes,
        }
