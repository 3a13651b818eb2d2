"""`Dataset`: one dataset as every command sees it, whether its frames are files or in a store.

    for dataset in list_datasets(names.open_source("davis")):
        frame = dataset.videos[0].frames[0]
        image, mask = dataset.read_image(frame), dataset.read_mask(frame)

Creating a dataset reads nothing and packs nothing. A dataset of files may also have stores that
were packed from these files, among which `choice.choose_store` chooses. The loader reads whole
batches from such a store through `stream.reading.store_reader`.
"""

import hashlib
import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any, Self

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import STEPS, VECTOR_ARRAYS, Array, get_file_array
from vsodpipe.attribute_table import AttributeTable
from vsodpipe.datasets import array_files
from vsodpipe.datasets.attributes import dataset_file
from vsodpipe.datasets.hints.manifest_commands import propose_rewriting
from vsodpipe.datasets.masks import mask_decoding, mask_survey, mask_values, objects
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding, Pixels
from vsodpipe.datasets.naming.neighbours import NeighbourIndex
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.manifest import hashing, inheritance, maps, mask_encodings, schema
from vsodpipe.manifest.schema import Frame, Split, Video
from vsodpipe.manifest.source import Source, name_store_root, require_flow
from vsodpipe.resolve import snapshot, store_inputs, store_names, stores
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import schema as store_schema
from vsodpipe.store import view
from vsodpipe.store.read_ahead import ReadAhead
from vsodpipe.store.reader import Store

Size = tuple[int, int]


@dataclass(eq=False, repr=False)
class Dataset:
    """A dataset of a manifest, or a part of such a dataset. It can be pickled.

    The `read_*` methods raise DataError for missing or damaged data. If they are given the `size`
    (height, width) of the frame's video, they also refuse a file of another size.
    """

    source: Source
    """The manifest, with the root of this dataset."""
    split: Split
    """The dataset's entry in the manifest. `split.split` is train, val or test."""
    _ahead: ReadAhead | None = None
    _last_records: tuple[tuple[str, inheritance.FolderRecord], ...] = ()

    def __post_init__(self) -> None:
        self.source = self.source.of(self.split)

    def __getstate__(self) -> dict[str, Any]:
        return {key: value for key, value in vars(self).items() if key != "store"}

    def __repr__(self) -> str:
        return f"<Dataset {self.name} of {self.source.file}>"

    @classmethod
    def from_name(cls, source: Source, name: str) -> Self:
        """Return one dataset of a manifest. Raises UsageError for an unknown name."""
        return cls(source, source.split(name))

    @classmethod
    def from_store(cls, store: Store) -> Self:
        """Return the dataset that consists of all videos of a store."""
        source = stores.describe_store(store)
        return cls(source, source.manifest.datasets[0])

    @classmethod
    def from_folder(cls, split: Split, root: str | Path, argument: str | None = None) -> Self:
        """Return a dataset of local files without a manifest. Messages call it by `argument`."""
        root = os.path.realpath(root)
        manifest = schema.Manifest.model_construct(name=split.dataset, root=root, datasets=(split,))
        return cls(Source(manifest, argument or root, root, is_built=True), split)

    # What it is, and where

    @property
    def name(self) -> str:
        """Such as DAVIS_train."""
        return self.split.dataset

    @property
    def videos(self) -> tuple[Video, ...]:
        return self.split.videos

    @property
    def root(self) -> str:
        """What the paths of its frames are relative to. For messages, use `location`."""
        return self.source.root

    @property
    def location(self) -> str:
        """The folder or URL of its files, or the path or URL of its store."""
        return self.source.location

    @cached_property
    def is_stored(self) -> bool:
        """Whether the manifest lists the frames of a store instead of files."""
        return self.source.store is not None

    @property
    def is_remote(self) -> bool:
        return "://" in self.location

    @property
    def has_local_files(self) -> bool:
        """Whether `root` is a local folder."""
        return "://" not in self.root

    def is_available(self) -> bool:
        """Return False if its local files are gone, as when they were deleted after packing."""
        return hashing.is_data_available(self.source, self.split)

    def is_part(self) -> bool:
        """Return whether it is only a subset of the dataset that it is named after."""
        return store_names.is_part(self.source, self.split)

    def locate_file(self, relative: str) -> str:
        """Return the path or URL of a frame's file. For a store, it only serves messages."""
        return self.source.format_path(relative) if self.is_stored else self.source.path(relative)

    @cached_property
    def mask_encoding(self) -> MaskEncoding:
        """How masks are read: as the manifest says, or else as the files show."""
        return mask_encodings.find_encoding(self.split, self.root)

    @cached_property
    def maps(self) -> Mapping[str, Array]:
        """The maps that some of its frames have, such as depth, by their key in a sample."""
        return maps.list_maps(self.split, self.mask_encoding)

    @cached_property
    def vector_folders(self) -> store_inputs.VectorFolders:
        """The files of flow vectors, which no manifest lists. Raises DataError without them."""
        return store_inputs.find_vectors(self.split, self.root)

    def find_flow_record(self, *, of_vectors: bool) -> Mapping[str, Any] | None:
        """Return how its flow images or its vectors were made; None if it has none."""
        if not of_vectors:
            return self.split.flow
        if self.is_stored:
            record: dict[str, Any] | None = self.store.metadata["flow_vectors"]["record"]
            return record
        with suppress(DataError, UsageError):  # vectors are often deleted once they are packed
            return self.vector_folders.record
        return None

    # The attributes of its videos

    @cached_property
    def attribute_files(self) -> list[str]:
        """The `attributes.csv` files that lie above the frames of a dataset of files."""
        return list(self._videos_by_attribute_file)

    @cached_property
    def _videos_by_attribute_file(self) -> dict[str, list[str]]:
        first_images = {video.name: video.frames[0].img for video in self.videos}
        return dataset_file.find_files(first_images, self.source.path)

    def read_attributes(self, names: Collection[str] | None = None) -> AttributeTable:
        """Return some attributes, by default all, as they are now. Raises DataError.

        The table may also have videos that a selection has left out.
        """
        if self.is_stored:
            return self.store.read_attribute_table(names)
        return dataset_file.read_files(self._videos_by_attribute_file).select_columns(names)

    # Its stores

    @cached_property
    def store(self) -> Store:
        """The whole store of a dataset that `is_stored`. Each process opens it once."""
        reference = self.source.store
        assert reference is not None
        if self._ahead is not None:
            return self._ahead.store
        try:
            return snapshot.open_listed(
                self.source, self.split, lambda _: view.open_once(*reference)
            )
        except DataError:
            view.forget_stores()  # the next attempt may find the video restored
            raise

    def open_store(self) -> Store | None:
        """Open its store anew, limited to its frames; None for a dataset of files.

        Raises DataError if one of its videos has changed since the manifest was written.
        """
        if self.source.store is None:
            return None
        store = snapshot.open_listed(self.source, self.split)
        return view.select_frames(store, self.split)

    def name_store(self) -> str:
        """Return the name, without size and suffix, of the stores that are packed from it."""
        return f"{self.name}.{self.source.manifest.name}" if self.is_part() else self.name

    def locate_stem(self) -> str:
        """Return the path or URL of these stores, without size and suffix."""
        return f"{store_names.locate_store_folder(self.source)}/{self.name_store()}"

    # Parts and variants

    def replace_entry(self, **fields: Any) -> Self:
        """Return a copy whose `split` has other fields, such as `flow=None`."""
        return type(self)(self.source, self.split.model_copy(update=fields))

    def select_videos(self, videos: Sequence[Video]) -> Self:
        return self.replace_entry(videos=tuple(videos))

    def extract(self, videos: Sequence[Video], *, with_masks: bool = True) -> Self:
        """Return some videos without the rest of the manifest, to send them to a worker.

        `with_masks` detects the mask encoding first, since a part of the dataset may not show it.
        """
        masks = str(self.mask_encoding) if with_masks else self.split.masks
        split = self.split.model_copy(update={"videos": tuple(videos), "masks": masks})
        manifest = self.source.manifest.model_copy(update={"datasets": (split,)})
        part = type(self)(replace(self.source, manifest=manifest), split)
        if vectors := vars(self).get("vector_folders"):  # finding them scans the whole dataset
            part.vector_folders = vectors.select_videos([video.name for video in videos])
        return part

    def switch_to_store(self, store: Store) -> Self:
        """Return the same frames, read from a `store` that was packed from this dataset."""
        whole = store.whole if isinstance(store, view.StoreView) else store
        stored_videos = stores.describe_videos(view.select_frames(whole, self.split))
        fields = {
            "videos": tuple(stored_videos),
            "masks": str(mask_decoding.WHITE_ON_BLACK),
            "reading": None,
        }
        root = name_store_root(whole.url, whole.fingerprint)
        source = replace(self.source, root=root, roots={})
        return type(self)(source, self.split.model_copy(update=fields))

    def read_ahead(self, array_names: Sequence[str]) -> Self:
        """Return a copy for one pass over these arrays of all frames, in order, in one thread."""
        if not (self.is_stored and self.is_remote):
            return self
        rows = np.concatenate([self.locate_rows(video) for video in self.videos])
        return replace(self, _ahead=ReadAhead(self.store, rows.tolist(), array_names))

    # Pixels

    def read_image(
        self, frame: Frame, kind: str = "img", *, size: Size | None = None, luma: bool = False
    ) -> NDArray[np.uint8]:
        """Return the frame, its `flow` image or its `depth` as RGB (H, W, 3).

        With `luma`, the result is (H, W, 1) if that is quicker to decode.
        """
        relative = self._require_file(frame, kind)
        if self.is_stored:
            image = self.read_stored(relative)
        else:
            path = self.locate_file(relative)
            data = read_bytes(path)
            if array_files.needs_scaling(get_file_array(kind), path, data):
                image = array_files.decode_array(get_file_array(kind), path, data)
            else:
                image = images.decode_image(path, data, luma)
        self._check_size(image, relative, size)
        return image if image.ndim == 3 else np.dstack([image] * 3)

    def read_mask(self, frame: Frame, *, size: Size | None = None) -> NDArray[np.bool_]:
        """Return the foreground of the ground truth, (H, W)."""
        return self.read_soft_mask(frame, size=size) > mask_decoding.THRESHOLD

    def read_soft_mask(self, frame: Frame, *, size: Size | None = None) -> NDArray[np.uint8]:
        """Return the ground truth (H, W) with its grey levels; a store gives only 0 and 255."""
        levels = mask_decoding.pixels_to_levels(self._read_mask_pixels(frame), self.mask_encoding)
        return self._check_size(levels, str(frame.gt), size)

    def read_objects(self, frame: Frame) -> objects.Objects:
        """Return the object IDs and the void pixels that follow from the frame's mask."""
        pixels = self._read_mask_pixels(frame)
        return objects.pixels_to_objects(
            self.locate_file(str(frame.gt)), pixels, self.mask_encoding
        )

    def read_map(
        self, frame: Frame, array: Array, *, size: Size | None = None
    ) -> NDArray[Any] | None:
        """Return one of `maps` as (H, W) or (H, W, 3); None if the frame does not have it."""
        relative = maps.find_source(frame, array)
        if relative is None:
            return None
        if frame.get_file(array.kind) is None:
            values = getattr(self.read_objects(frame), array.key)
        elif array.channels == 3 and array.role.dtype == "uint8":  # depth images may be in colour
            values = self.read_image(frame, array.kind)
        elif self.is_stored:
            values = self.read_stored(relative)
        else:
            values = array_files.read_array(array, self.locate_file(relative))
        return self._check_size(values, relative, size)

    def read_void(self, frame: Frame) -> NDArray[np.bool_] | None:
        """Return the unlabelled pixels (H, W) of an annotated frame; None if it has none."""
        if not (frame.get_file("ignore") or "ignore" in objects.list_arrays(self.mask_encoding)):
            return None
        void = np.asarray(self.read_map(frame, get_file_array("ignore")), bool)
        return void if void.any() else None

    def read_vectors(self, video: Video, frame: Frame) -> NDArray[np.float32]:
        """Return the flow (H, W, 2) of a frame, in pixels of that size."""
        if self.is_stored:
            steps = np.dstack(tuple(self.read_stored(frame.img, "flow")))
            return np.multiply(steps, 1 / STEPS, dtype=np.float32)
        return self.vector_folders.read_flow(video, frame.name)

    def read_times(self, video: Video) -> list[float] | None:
        """Return the seconds of a video's frames in their recording; None if they are unknown."""
        if not self.is_stored:
            files = [self.locate_file(frame.img) for frame in video.frames]
            return inheritance.find_times(files, self._read_folder_record)
        times = self.store.get_table(store_schema.TIME, view.locate_video(self.store, video.name))
        if times is None or np.isnan(times[0]):
            return None
        _, positions = view.locate_names(self.store, video.name, video.list_names())
        return [*times.take(positions).tolist()]

    def require_times(self, video: Video) -> NDArray[np.float64]:
        """Return the result of `read_times`. Raises DataError if it has none."""
        if self.is_stored:
            self.store.require_times(view.locate_video(self.store, video.name))
        if (times := self.read_times(video)) is None:
            raise DataError(
                f"{self.name}: {video.name} has no times. If it comes from a video file, repeat "
                f"its vsodpipe import, which keeps frames and flow. {store_schema.GIVE_TIMES}"
            )
        return np.array(times, np.float64)

    def _read_folder_record(self, folder: str) -> inheritance.FolderRecord:
        """Return the record of a folder of frames, which consecutive videos may share."""
        record = dict(self._last_records).get(folder)
        if record is None:
            record = inheritance.read_folder_record(folder)
            # `find_times` asks for up to four folders
            self._last_records = (*self._last_records[-3:], (folder, record))
        return record

    def locate_rows(self, video: Video) -> NDArray[np.int64]:
        """Return the indices of a video's frames in `store`. Raises DataError if one is missing."""
        number, positions = view.locate_names(self.store, video.name, video.list_names())
        return self.store.rows(number, positions)

    def list_inner_ends(self, video: Video) -> tuple[str, ...]:
        """Return those of a video's first and last mask that are not on its first or last frame.

        Earlier releases have not recorded them for a part of a video, so its data has to tell.
        """
        if self.split.is_filtered or self.source.manifest.converted_by:
            if self.is_stored:
                ends = video.list_ends()
                number, positions = view.locate_names(self.store, video.name, ends)
                last = self.store.offsets[number + 1] - self.store.offsets[number] - 1
                inner = [name for name, n in zip(ends, positions, strict=True) if 0 < n < last]
                video = video.mark_inner_ends(inner)
            elif self.has_local_files:
                video = inheritance.add_inner_ends(video, self.root, self._neighbours)
        return video.list_inner_ends()

    @cached_property
    def _neighbours(self) -> NeighbourIndex:
        return NeighbourIndex()

    def read_pixel_ratio(self, video: Video) -> float:
        """Return the width / height of a pixel of a video's frames, at their native size."""
        if self.is_stored:
            return self.store.get_pixel_ratio(view.locate_video(self.store, video.name))
        image = self.locate_file(video.frames[0].img)
        return inheritance.find_pixel_ratio(image, self._read_folder_record)

    def get_native_size(self, video: Video) -> Size:
        """Return the size of a video before packing, which may have changed its aspect ratio."""
        if not self.is_stored:
            return video.size
        return self.store.size(view.locate_video(self.store, video.name))

    def _require_file(self, frame: Frame, kind: str) -> str:
        relative = frame.get_file(kind)
        if relative is None:
            video = next((f"{v.name}/" for v in self.videos if frame in v.frames), "")
            raise DataError(f"{self.source.file}: {self.name}/{video}{frame.name} has no {kind}.")
        return relative

    def _read_mask_pixels(self, frame: Frame) -> Pixels:
        relative = self._require_file(frame, "gt")
        if self.is_stored:
            return Pixels(self.read_stored(relative) * np.uint8(255))
        path = self.locate_file(relative)
        return mask_decoding.decode_pixels(path, read_bytes(path))

    def read_stored(self, relative: str, array_name: str | None = None) -> NDArray[Any]:
        """Read what a manifest of a store lists as VIDEO/KIND/FRAME.png, or another array there."""
        store = self.store
        video, position, listed_array = view.locate_listed(store, relative)
        array_name = array_name or listed_array
        if self._ahead is None:
            return store.read(video, position, array_name)
        return self._ahead.read(int(store.offsets[video]) + position, array_name)

    def _check_size(self, values: NDArray[Any], relative: str, size: Size | None) -> NDArray[Any]:
        if size is not None and values.shape[:2] != size and not self.is_stored:
            remedy = "Give all files of the video one size."
            if self.source.local_file:
                rewriting = propose_rewriting(self.source.local_file)
                remedy += f" The manifest is then outdated. {rewriting}"
            like = f"as in {self.source.file}"
            images.check_size(self.locate_file(relative), values.shape[:2], size, like, remedy)
        return values

    # Hashes, which `manifest.hashing` explains, and checks

    def fingerprint_videos(self, kinds: Sequence[str] | None = None) -> dict[str, dict[str, str]]:
        return hashing.fingerprint_videos(self.source, self.split, kinds)

    def hash_stored_videos(self) -> str:
        """Return a hash of all arrays of its videos in its store, whatever else that holds."""
        assert self.source.store is not None
        if any(video.fingerprint is None for video in self.videos):  # an earlier release's manifest
            return self.source.store.fingerprint
        videos = [(video.name, video.fingerprint) for video in self.videos]
        return hashlib.sha256(ascii(videos).encode()).hexdigest()[:16]

    def fingerprint_vectors(self) -> dict[str, str]:
        """Return video -> a hash of its flow vectors; empty if the dataset has none."""
        if self.find_flow_record(of_vectors=True) is None:
            return {}
        names = [video.name for video in self.videos]
        if self.is_stored:
            numbers = [view.locate_video(self.store, name) for name in names]
            hashes = self.store.fingerprint_videos(numbers, VECTOR_ARRAYS)
        else:
            hashes = compute_fingerprints(self.vector_folders.index_files(n)["flow"] for n in names)
        return dict(zip(names, hashes, strict=True))

    def hash_images_per_video(self) -> dict[str, str | None]:
        return hashing.hash_images_per_video(self.source, self.split)

    def hash_images_per_frame(self) -> dict[str, dict[str, str]]:
        return hashing.hash_images_per_frame(self.source, self.split)

    def require_flow(self) -> None:
        """Raise DataError unless every frame has a flow image."""
        require_flow(self.split, self.root, self.source.local_file)

    def is_encoding_known(self) -> bool:
        """Return whether an earlier command has reported the mask encoding."""
        return mask_encodings.is_encoding_known(self.source, self.split)

    def summarise_mask(self, frame: Frame) -> mask_values.MaskStats:
        """Return the histograms of a mask's values, from which encodings are detected."""
        file = self.locate_file(str(frame.gt))
        return mask_values.summarise_pixels(file, self._read_mask_pixels(frame))

    def report_masks(
        self, reporter: Reporter, *, is_settled: bool = True, is_known: bool = False
    ) -> None:
        """Report the mask encoding, and the share of foreground in a sample of the masks.

        Unless the user or an earlier command has chosen the encoding (`is_settled`), doubts about
        it are reported too. If the user has seen the report (`is_known`), only warnings are.
        """
        frames, mask_count = mask_encodings.sample_annotated_frames(self.split)
        if not frames:
            return
        encoding = self.mask_encoding
        stats = [self.summarise_mask(frame) for frame in frames]
        survey = mask_survey.measure_sample(stats, mask_count, encoding, is_settled=is_settled)
        mask_survey.report_surveys(self.name, [survey], reporter, is_known=is_known)


def list_datasets(source: Source, names: Sequence[str] | None = None) -> list[Dataset]:
    """Return the datasets of a manifest that have these `names`; by default all."""
    splits = source.manifest.datasets if names is None else map(source.split, names)
    return [Dataset(source, split) for split in splits]
