"""The settings and the path of a store that is packed for a training stage.

`pack --for NETWORK` and `train` take both from `data`, the data section of the stage's recipe. The
store is `NAME.zarr`, or has the size in its name if `NAME.zarr` serves another purpose.
"""

from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from vsodpipe.arrays import get_file_array
from vsodpipe.errors import DataError
from vsodpipe.io.files import read_bytes
from vsodpipe.manifest.schema import Split
from vsodpipe.models.recipe import Data
from vsodpipe.pack.sources.dataset.file_rows import is_copyable_jpeg
from vsodpipe.provenance.records.store_record import parse_settings
from vsodpipe.resolve import store_names
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings


def choose_options(data: Data, split: Split | None = None) -> PackSettings:
    """Return the store settings that a stage needs: its size, and flow vectors or flow images.

    If `split` consists of still images without flow, no vectors are asked for.
    """
    has_no_motion = split is not None and split.is_still and split.flow is None
    has_vectors = data.needs_vectors and not has_no_motion
    return PackSettings(size=data.size, flow="raw" if has_vectors else "picture")


def select_training_data(datasets: Collection[Dataset]) -> list[Dataset]:
    """Return the training data among the datasets of a manifest; all, if there is none."""
    training = [dataset for dataset in datasets if dataset.split.split in ("train", None)]
    return training or list(datasets)


def choose_target(dataset: Dataset, data: Data, options: PackSettings) -> str:
    """Return the path of the store that a stage reads.

    The default is `NAME.zarr`. A name with the size in it is chosen for a URL, for a part of a
    dataset, if only that store exists, or if `NAME.zarr` has other settings or further videos.
    """
    default_url = f"{dataset.root}/{dataset.name}.zarr"
    sized_url = store_names.format_sized_store_path(dataset.locate_stem(), data.size)
    if "://" in default_url or dataset.is_part():
        return sized_url
    if not Path(default_url).exists():
        return sized_url if Path(sized_url).exists() else default_url
    try:
        store = Store(default_url)
        has_same_settings = parse_settings(store.metadata, default_url) == options
    except DataError:  # `pack` says what is wrong with it, or repairs it
        return default_url
    # An update would drop the stored videos that the manifest does not list.
    has_only_listed_videos = set(store.videos) <= {video.name for video in dataset.videos}
    return default_url if has_same_settings and has_only_listed_videos else sized_url


def make_settings_exact(settings: PackSettings, dataset: Dataset) -> PackSettings:
    """Return `settings` with the size and compression that change no pixel of a dataset's files.

    The compression is `jpeg` if it would copy all images, and otherwise the larger `lossless`.
    """
    lossless = replace(settings, size=None, compression="lossless")
    if dataset.is_stored:  # it has no JPEG files
        return lossless
    # the kinds of files, such as `img`, that the compression `jpeg` stores as JPEG
    kinds = [
        kind for kind in dataset.split.list_kinds() if get_file_array(kind).codecs["jpeg"] == "jpeg"
    ]
    if settings.flow == "raw" and "flow" in kinds:  # the store gets no flow images
        kinds.remove("flow")
    for video in dataset.videos:
        paths = (frame.get_file(kind) for frame in video.frames for kind in kinds)
        for path in filter(None, paths):
            if not is_copyable_jpeg(read_bytes(dataset.locate_file(path)), video.size):
                return lossless
    return replace(settings, size=None, compression="jpeg")
