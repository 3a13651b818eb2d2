"""The settings and the path of a store that is packed for a training stage.

`pack --for NETWORK` and `train` take both from `data`, the data section of the stage's recipe. The
store is `NAME.zarr`, or has the size in its name if `NAME.zarr` serves another purpose.
"""

from dataclasses import replace
from pathlib import Path

from vsodpipe.arrays import get_file_array
from vsodpipe.errors import DataError
from vsodpipe.io.files import read_bytes
from vsodpipe.manifest.schema import Source, Split, full_path
from vsodpipe.models.recipe import Data
from vsodpipe.pack.sources.dataset.file_rows import is_copyable_jpeg
from vsodpipe.provenance.records.store_record import parse_settings
from vsodpipe.resolve import store_names
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings


def choose_options(data: Data, split: Split | None = None) -> PackSettings:
    """Return the store settings that a stage needs: its size, and flow vectors or flow images.

    If `split` consists of still images without flow, no vectors are asked for.
    """
    has_no_motion = split is not None and split.is_still and split.flow is None
    has_vectors = data.needs_vectors and not has_no_motion
    return PackSettings(size=data.size, flow="raw" if has_vectors else "picture")


def select_training_splits(splits: tuple[Split, ...]) -> tuple[Split, ...]:
    """Return the training data among the datasets of a manifest; all, if there is none."""
    return tuple(split for split in splits if split.split in ("train", None)) or splits


def choose_target(source: Source, split: Split, data: Data, options: PackSettings) -> str:
    """Return the path of the store that a stage reads.

    The default is `NAME.zarr`. A name with the size in it is chosen for a URL, for a part of a
    dataset, if only that store exists, or if `NAME.zarr` has other settings or further videos.
    """
    default_url = f"{source.root}/{split.dataset}.zarr"
    sized_url = store_names.format_sized_store_path(
        store_names.locate_stem(source, split), data.size
    )
    if "://" in default_url or store_names.is_part(source, split):
        return sized_url
    if not Path(default_url).exists():
        return sized_url if Path(sized_url).exists() else default_url
    try:
        store = Store(default_url)
        has_same_settings = parse_settings(store.attributes, default_url) == options
    except DataError:  # `pack` says what is wrong with it, or repairs it
        return default_url
    # An update would drop the stored videos that the manifest does not list.
    has_only_listed_videos = set(store.videos) <= {video.name for video in split.videos}
    return default_url if has_same_settings and has_only_listed_videos else sized_url


def make_settings_exact(settings: PackSettings, split: Split, root: str) -> PackSettings:
    """Return `settings` with the size and compression that change no pixel of a dataset's files.

    The compression is `jpeg` if it would copy all images, and otherwise the larger `lossless`.
    """
    # the kinds of files, such as `img`, that the compression `jpeg` stores as JPEG
    kinds = [kind for kind in split.list_kinds() if get_file_array(kind).codecs["jpeg"] == "jpeg"]
    if settings.flow == "raw" and "flow" in kinds:  # the store gets no flow images
        kinds.remove("flow")
    for video in split.videos:
        paths = (frame.get_file(kind) for frame in video.frames for kind in kinds)
        for path in filter(None, paths):
            if not is_copyable_jpeg(read_bytes(full_path(root, path)), video.size):
                return replace(settings, size=None, compression="lossless")
    return replace(settings, size=None, compression="jpeg")
