"""The files that an import could write again from its sources, but has left out.

After another `--stride`, a store has frames and masks that its dataset lacks. `pack` may drop them
if their checksums are among those of these files.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.arrays import Array
from vsodpipe.datasets.importing import mask_rules, source_record
from vsodpipe.datasets.importing.import_record import MASK_RULE
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import derived, images
from vsodpipe.io import video as video_files
from vsodpipe.io.files import read_bytes


@dataclass(frozen=True)
class ImportSources:
    """The sources of an imported dataset, as far as they still exist."""

    dataset: Path

    def remake_files(self, video: str, array: Array, frames: Collection[str]) -> Iterator[bytes]:
        """Yield the content of each file that an import may make for `array` of these `frames`."""
        video_dir = self.dataset / video
        decoding = derived.read_record(video_dir / "RGB" / record_files.DECODED_FRAMES)
        if array.name == "img" and decoding:
            yield from self._decode_frames(set(decoding.inputs.values()), frames)
            return
        rule = _read_mask_rule(video_dir) if array.name == "gt" else None
        for file in self._list_candidates(video, video_dir / array.folder):
            with suppress(DataError):
                yield read_bytes(file)
                if rule is not None:
                    mask = mask_rules.read_mask_of_size(rule, (file,), images.image_size(file))
                    yield images.encode_png(mask)

    def _decode_frames(self, digests: set[str], frames: Collection[str]) -> Iterator[bytes]:
        for file in (file for file, digest in self._files.items() if digest in digests):
            decoded = video_files.frames(Path(file), warn=video_files.ignore)
            with suppress(DataError):
                for number, image in enumerate(decoded):
                    if f"{number:05d}" in frames:
                        yield images.encode_jpeg(image)

    def _list_candidates(self, video: str, folder: Path) -> Iterator[Path]:
        """Yield the images beside those that `folder` links to, and the video's other sources."""
        links = (file for file in folders.list_images(folder) if file.is_symlink())
        for parent in {link.resolve().parent for link in links}:
            yield from sorted(folders.list_images(parent))
        # The masks of a single video need not have its name.
        yield from self._images_by_name.get(video) or self._images_by_name[""]

    @cached_property
    def _files(self) -> dict[str, str]:
        return source_record.read_converted_files(self.dataset)

    @cached_property
    def _images_by_name(self) -> dict[str, list[Path]]:
        """Each name in the path of a source image -> these images. The empty name has them all."""
        images_by_name = defaultdict(list)
        for file in map(Path, self._files):
            if file.suffix.lower() in images.IMAGE_SUFFIXES:
                for name in {"", *file.parts[-4:-1], re.sub(r"[_-]?\d+$", "", file.stem)}:
                    images_by_name[name].append(file)
        return images_by_name


def _read_mask_rule(video_dir: Path) -> mask_rules.Rule | None:
    record = derived.read_record(video_dir / "GT" / record_files.CONVERTED_MASKS)
    if record is None or MASK_RULE not in record.inputs:
        return None
    with suppress(ValueError):  # the rule of a card is no encoding
        return MaskEncoding.parse(record.inputs[MASK_RULE])
    return record.inputs[MASK_RULE]
