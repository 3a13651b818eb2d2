"""`StoreReader`: the `Reader` interface of `readers.py`, implemented for a store.

It translates the keys of a sample (`img`, `flow`, `gt`, ...) to the arrays of the store, and
(video, frame) to *rows*, which number the frames of all videos. `read_clips` does the main work.
"""

import logging
import math
import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import SOFT_MASKS, STEPS, Array, is_sparse_key
from vsodpipe.datasets.masks import mask_survey
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.errors import DataError, RemoteError, UsageError
from vsodpipe.flows.records.record import FlowAtCuts, may_be_foreign_images
from vsodpipe.flows.shot_ends import ClassifiedFlow
from vsodpipe.io import images
from vsodpipe.manifest.schema import Split
from vsodpipe.models.recipe import FLOW_KEYS, Data
from vsodpipe.provenance import flow_at_cuts, flow_status
from vsodpipe.provenance.records import source_list
from vsodpipe.redaction import redact
from vsodpipe.resolve.choice import needs_exact_store
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import MASK_READING
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.store.reader import Store
from vsodpipe.store.schema import WITH_VECTORS, is_same_flow
from vsodpipe.store.view import StoreView
from vsodpipe.stream.reading.readers import Allocator, Clip, Reader, Rows, StoreFacts, get_weight

log = logging.getLogger(__name__)

WHITE = np.uint8(255)
"""Foreground in a soft mask."""


class StoreReader(Reader):
    """A store, or the part of one that a manifest lists. `Reader` explains the methods."""

    reads_in_bulk = True
    has_vectors = True

    def __init__(self, store: Store) -> None:
        self.store = store
        self.is_remote = "://" in store.url
        self.is_cached = bool(store.cache_bytes)
        self._whole_store = store.whole if isinstance(store, StoreView) else store
        self._split = store.split if isinstance(store, StoreView) else None
        self._flow = flow_status.StoredFlow(store)

    @property
    def dataset(self) -> str:
        return self.store.dataset

    @property
    def videos(self) -> list[str]:
        return self.store.videos

    @property
    def is_still(self) -> bool:
        return self.store.is_still

    @property
    def weight(self) -> float:
        return 1.0 if self._split is None else get_weight(self._split)

    @property
    def packing(self) -> StoreFacts:
        """The store's sizes, compression and flow settings, which a training run records."""
        store = self.store
        sizes = ", ".join("x".join(map(str, group.size)) for group in store.groups)
        compression = str(store.metadata["compression"])
        pixels = f"{sizes} {compression}" if compression in ("jpeg", "small") else sizes
        # The exact stores that `train` packs are described like the image files they replace.
        if ".exact." in os.path.basename(store.url) and store.is_exact:
            pixels = "original size"
        features = None if store.features is None else dict(store.features.layout.provenance)
        metadata = store.metadata
        records = {"picture": metadata["flow"], "vectors": metadata["flow_vectors"]["record"]}
        return StoreFacts(store.url, pixels, features, records, store.is_newer_than_manifest)

    def holds(self, key: str) -> bool:
        return self.store.holds(key)

    @property
    def maps(self) -> Mapping[str, Array]:
        return self.store.maps

    @cached_property
    def has_binary_masks(self) -> bool:
        """Whether the store has masks, and the original mask files did not tell objects apart."""
        # early versions stored no object IDs, even if the mask files had them
        store = self._whole_store
        if "object_ids" in store.arrays and "object_ids" not in self.store.arrays:
            return "gt" in self.store.arrays  # the IDs came after the manifest was written
        encodings = {store.record.inputs.get(MASK_READING)}
        if not any(encodings):
            with suppress(DataError):  # only a store that was packed from videos lists them
                encodings = {video.labels.reading for video in source_list.load_videos(store.url)}
        foregrounds = [MaskEncoding.parse(text).foreground for text in encodings if text]
        return "gt" in store.arrays and None not in foregrounds

    @property
    def has_supplied_images(self) -> bool:
        metadata = self.store.metadata
        record, vector_record = metadata["flow"], metadata["flow_vectors"]["record"]
        if vector_record is not None and is_same_flow(record, vector_record):
            return False
        if "has_given_flow" in self.store.record.settings:  # `write_store` takes only vectors
            return False
        return may_be_foreign_images(record)

    def list_map_presence(self, clip: Clip, key: str) -> list[bool]:
        """Return whether each frame of a clip, (video, frames), has the map `key`."""
        return self.store.has(self._get_array_name(key, "picture"))[self.store.rows(*clip)].tolist()

    def read_map(self, video: int, frame: int, key: str) -> NDArray[Any] | None:
        has_map = self.list_map_presence((video, [frame]), key)[0]
        return self.read(video, frame, key) if has_map else None

    def frames(self, video: int) -> Sequence[str]:
        return self.store.slice_names(video)

    def annotated(self, video: int) -> list[bool]:
        return self.store.annotated(video)

    def flag_annotated(self) -> tuple[Rows, NDArray[np.bool_]]:
        """Return the first row of each video (and the end), and whether each row has a mask."""
        return self.store.offsets, self.store.has("gt")

    def cuts(self, video: int) -> Sequence[int]:
        return self.store.cuts(video)

    def read_flow_at_cuts(self) -> FlowAtCuts:
        return flow_at_cuts.read_from_store(self._whole_store).select_videos(self.videos)

    def classify_flow(self, video: int, key: str, flow: str) -> ClassifiedFlow:
        return self._flow.classify_video(video, key, of_vectors=flow == "vectors")

    def read_times(self, video: int) -> NDArray[np.float64]:
        return self.store.require_times(video)

    def size(self, video: int) -> tuple[int, int]:
        return self.store.size(video)

    def read_pixel_ratio(self, video: int) -> float:
        return self.store.get_pixel_ratio(video)

    def stored_size(self, video: int) -> tuple[int, int]:
        return self.store.stored_size(int(self.store.offsets[video]))

    def read(self, video: int, frame: int, key: str, *, soft: bool = False) -> NDArray[Any]:
        """Read one image of a frame. With `soft`, `gt` has levels 0..255 instead of 0 and 1."""
        if soft and key == "gt" and self.store.has(SOFT_MASKS)[self.store.rows(video, [frame])[0]]:
            return self.store.read(video, frame, SOFT_MASKS)
        image = self.store.read(video, frame, self._get_array_name(key, "picture"))
        return image * WHITE if soft and key == "gt" else image

    def read_clips(
        self,
        clips: Sequence[Clip],
        out: Mapping[str, NDArray[Any]],
        flow: str = "picture",
        *,
        soft: bool = False,
        allocate: Allocator = np.empty,
    ) -> None:
        """Read the frames of all `clips` at once into `out`, which has an array for each key."""
        store = self.store
        if {"gt", "object_ids"} <= out.keys() and self.derives_from_masks("object_ids"):
            out = dict(out)  # both keys come from one array, which a call reads only once
            self.read_clips(clips, {"object_ids": out.pop("object_ids")}, allocate=allocate)
        rows = np.concatenate([store.rows(video, frames) for video, frames in clips])
        targets = self._prepare_targets(rows, out, flow, allocate)
        has_soft_mask = store.has(SOFT_MASKS)[rows]
        if soft and "gt" in targets and has_soft_mask.any():
            targets[SOFT_MASKS] = np.empty_like(targets["gt"])
        store.read_arrays(rows, targets)
        for key, array in out.items():
            if key == "gt" and soft:
                # Scale the binary masks to 0 and 255, and replace those that have grey levels.
                np.multiply(array, WHITE, out=array)
                if SOFT_MASKS in targets:
                    array[has_soft_mask] = targets[SOFT_MASKS].reshape(array.shape)[has_soft_mask]
            else:
                stored = targets.get(self._get_array_name(key, flow), array)
                _convert_into(stored, array)
            if key in FLOW_KEYS and flow == "vectors":
                self._extrapolate_vectors(clips, key, array)

    def _extrapolate_vectors(self, clips: Sequence[Clip], key: str, fields: NDArray[Any]) -> None:
        """Correct the stored vectors of the `clips` in place, at the ends of their shots."""
        start = 0
        for video, frames in clips:
            self.classify_flow(video, key, "vectors").extrapolate_vectors(
                frames, fields[start : start + len(frames)], partial(self._read_field, video, key)
            )
            start += len(frames)

    def _read_field(self, video: int, key: str, frame: int) -> NDArray[np.float32]:
        return np.multiply(self.store.read(video, frame, key), 1 / STEPS, dtype=np.float32)

    def _prepare_targets(
        self, rows: Rows, out: Mapping[str, NDArray[Any]], flow: str, allocate: Allocator
    ) -> dict[str, NDArray[Any]]:
        """Return the memory into which each array of the store is read, by the array's name.

        That is a view of `out` if the stored layout fits, and otherwise a temporary buffer. If the
        store has no masks, `out["gt"]` is filled with zeros here.
        """
        store = self.store
        targets = {}
        for key, array in out.items():
            name = self._get_array_name(key, flow)
            if key == "gt" and name not in store.arrays:
                array[...] = 0
                continue
            # Frames may lack masks and sparse maps, and after `--tail none` the last vectors.
            has_no_tail = name == "flow" and self._tail == "none"
            if key != "gt" and not is_sparse_key(key) and not has_no_tail:
                store.require(rows, name)
            frame_shape, dtype = store.frame_shape(name, int(rows[0]))
            shape = (len(rows), *frame_shape)
            is_as_stored = array.dtype == dtype and array.size == math.prod(shape)
            if key in self.maps and self.maps[key].role.name == "float3":
                is_as_stored = False  # stored channels-last, but needed channels-first
            targets[name] = array.reshape(shape) if is_as_stored else allocate(shape, dtype)
        return targets

    @cached_property
    def _tail(self) -> str | None:
        return (self.store.metadata["flow_vectors"]["record"] or {}).get("tail")

    def read_features(self, clip: Clip) -> NDArray[np.float16]:
        """Read the cached network features of a clip. Raises DataError if there are none."""
        feature_cache = self.store.features
        if feature_cache is None:
            return super().read_features(clip)
        rows = self.store.rows(*clip).tolist()
        features = np.empty((len(rows), *feature_cache.layout.shape), np.float16)
        feature_cache.read_into(rows, features)
        return features

    def number_shards(self, videos: Rows, frames: Rows) -> NDArray[np.integer[Any]]:
        """Return the shard number of each (video, frame)."""
        return self.store.number_shards(self.store.offsets[videos] + frames)

    def download(self, video: int, frame: int, keys: Collection[str], flow: str) -> None:
        """Download the shards of a frame to the cache. Errors surface when the frame is read."""
        store = self.store
        arrays = {store.name_source(self._get_array_name(key, flow)) for key in keys}
        if "gt" in keys:
            arrays.add(SOFT_MASKS)
        arrays &= set(store.arrays)
        with suppress(DataError, RemoteError):
            store.prefetch([int(store.offsets[video]) + frame], sorted(arrays))

    def needs_shard_window(self, data: Data) -> bool:
        """Return whether to shuffle only a few shards at a time, to spare downloads.

        True for a remote store, unless it must give the same batches as its image files and fits
        into the cache as a whole.
        """
        store = self.store
        if not self.is_remote:
            return False
        fits_cache = store.cache_bytes is None or store.nbytes <= store.cache_bytes
        # Older stores lack `keeps_soft_masks`. They keep the window, so that their runs resume.
        replaces_files = needs_exact_store(data) and store.metadata["keeps_soft_masks"]
        return not (replaces_files and fits_cache and store.is_exact)

    def warn_of_small_cache(self, window: int) -> None:
        """Warn if the download cache is too small for shuffling `window` shards together."""
        store = self.store
        if store.cache_bytes is None:
            return
        total_shards = sum(group.shards for group in store.groups)
        needed_shards = 3 * window  # two windows are in use, and one is downloaded ahead
        needed_gb = store.nbytes * min(needed_shards, total_shards) // total_shards / 2**30
        limit_gb = store.cache_bytes / 2**30
        if limit_gb < needed_gb:
            log.warning(
                f"{redact(store.url)}: the cache of {limit_gb:.1f} GiB is smaller than three "
                f"windows of shards ({needed_gb:.1f} GiB), which will be downloaded several "
                f"times. Use {spell_options(cache_size=round(needed_gb + 0.1, 1))} or more."
            )

    def check_flow(self, flow: str) -> None:
        """Raise UsageError unless the store has flow in this form, "picture" or "vectors"."""
        store = self.store
        if store.name_source(self._get_array_name("flow", flow)) not in store.arrays:
            missing, stored = ("vectors", "images") if flow == "vectors" else ("images", "vectors")
            remedy = f"Use flow={stored!r}, or pack it again with {spell_options(flow='both')}."
            remedy = store.choose_remedy(remedy, WITH_VECTORS)
            raise UsageError(f"{store.url} has no flow {missing}, only {stored}. {remedy}")

    @property
    def origin(self) -> Dataset:
        whole = Dataset.from_store(self._whole_store)
        return whole if self._split is None else Dataset(whole.source, self._split)

    def report_masks(self, split: Split, reporter: Reporter, *, is_known: bool = False) -> None:
        """Report the mean share of foreground, measured on evenly spaced masks."""
        store = self.store
        annotated = np.flatnonzero(store.has("gt"))
        sampled_rows = annotated[
            images.sample_evenly(range(len(annotated)), mask_survey.SAMPLE_SIZE)
        ]
        videos = np.searchsorted(store.offsets, sampled_rows, "right") - 1
        frames = sampled_rows - store.offsets[videos]
        shares = []  # of foreground in each mask
        for video, frame in zip(videos.tolist(), frames.tolist(), strict=True):
            shares.append(float(np.mean(store.read(video, frame, "gt"))))
        encoding = split.stated_encoding
        covers_all_masks = len(sampled_rows) == len(annotated)
        survey = mask_survey.Survey(
            encoding, float(np.mean(shares)), len(sampled_rows), covers_all_masks
        )
        mask_survey.report_surveys(split.dataset, [survey], reporter, is_known=is_known)

    def _get_array_name(self, key: str, flow: str) -> str:
        """Return the name of a sample key in the store; `flow` is "picture" or "vectors"."""
        if key in self.maps:
            return self.maps[key].name
        if self.derives_from_masks(key):
            return "gt"
        return f"{key}_picture" if key in FLOW_KEYS and flow == "picture" else key


def _convert_into(stored: NDArray[Any], out: NDArray[Any]) -> None:
    """Convert frames to the dtype and layout of `out`, unless they were read directly into it."""
    if stored.dtype == np.int16:  # quantised flow vectors
        np.multiply(stored, np.float32(1 / STEPS), out=out)
    elif stored.dtype == np.float32 and stored.ndim == 4:  # samples have channels first
        out[...] = np.moveaxis(stored, -1, 1)
    elif stored.size < out.size:  # one channel in the store
        out[...] = stored[..., None]
    elif stored.dtype != out.dtype:
        out[...] = stored.reshape(out.shape)
