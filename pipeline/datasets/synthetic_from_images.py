"""Render synthetic clips whose objects are cut from still images: `vsodpipe synthetic --images`.

`find_images` lists the images and masks of a dataset, and `render_clip` animates a few of them.
"""

from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.masks import mask_decoding, mask_survey
from vsodpipe.errors import DataError
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.images import check_size, read_image
from vsodpipe.runtime.stamps import read_stamp
from vsodpipe.synthetic import photographs
from vsodpipe.synthetic.layers import WIDTH

IMAGES_PER_CLIP = 6
"""Images from which a clip takes its moving object and its distractors."""
ARTICULATED_SHARE = 0.15
"""Fraction of the clips in which the object stays in place and only a part of it moves."""
CLOSE_UP_SHARE = 0.15
"""Fraction of the clips with an object as large as in its image; in videos, most are smaller."""
MAX_SIDE = 2 * WIDTH
"""Longer side in pixels to which larger images are reduced."""


@dataclass(frozen=True)
class SourceImages:
    """The annotated images of a dataset."""

    dataset: str
    pairs: tuple[tuple[Path, Path], ...]
    """File of each image and of its mask."""
    encoding: mask_decoding.MaskEncoding
    """How the mask files encode the foreground."""

    def fingerprint(self) -> str:
        """Return a hash of the content of all images and masks."""
        files = (file for pair in self.pairs for file in pair)
        numbered_files = {str(number): file for number, file in enumerate(files)}
        (fingerprint,) = compute_fingerprints([numbered_files])
        return fingerprint


def find_images(dataset: str, root: Path) -> SourceImages:
    """Return the annotated images of `dataset`. Raises DataError if it has none."""
    frames = (frame for video in catalogue.find(dataset, root).videos for frame in video.frames)
    pairs = tuple((frame.img.absolute(), frame.gt.absolute()) for frame in frames if frame.gt)
    if not pairs:
        raise DataError(f"--images {dataset}: has no masks. Name a dataset such as DUTS_train.")
    survey = mask_survey.survey_masks([mask for _, mask in pairs])
    return SourceImages(dataset, pairs, survey.encoding)


def render_clip(
    images: SourceImages, seed: int, number: int
) -> tuple[NDArray[np.uint8], NDArray[np.bool_]]:
    """Render one clip from randomly chosen images. Raises DataError if all objects are too small.

    Args:
        images: The images to choose from.
        seed: The random seed of the dataset.
        number: The index of the clip. The same seed and index always give the same clip.

    Returns:
        Three frames (3, H, W, 3), and the mask (H, W) of the moving object in the middle frame.
    """
    objects = []
    rng = np.random.default_rng([seed, number, 1])  # the 1 gives this choice its own random stream
    for index in rng.permutation(len(images.pairs)):
        image_file, mask_file = images.pairs[index]
        stamps = read_stamp(image_file), read_stamp(mask_file)
        if cutout := _load_object(image_file, mask_file, images.encoding, stamps):
            objects.append(cutout)
        if len(objects) == IMAGES_PER_CLIP:
            break
    if not objects:
        raise DataError(
            f"--images {images.dataset}: no mask covers {photographs.MIN_OBJECT_SHARE:.0%} of its "
            "image. Name a dataset with larger objects."
        )
    return photographs.moving_photo(seed, number, objects, ARTICULATED_SHARE, CLOSE_UP_SHARE)


@lru_cache(maxsize=512)
def _load_object(
    image_file: Path, mask_file: Path, encoding: mask_decoding.MaskEncoding, _stamps: object
) -> photographs.Photo | None:
    """Load an image and its mask, reduced to `MAX_SIDE`; None if the object is too small."""
    image = read_image(image_file)
    mask = mask_decoding.read_soft_mask(mask_file, encoding)
    check_size(mask_file, mask.shape, image.shape[:2], "like its image", "Replace the mask.")
    scale = MAX_SIDE / max(mask.shape)
    if scale < 1:
        width_height = [max(1, round(scale * side)) for side in mask.shape[::-1]]
        image = np.asarray(cv2.resize(image, width_height, interpolation=cv2.INTER_AREA), np.uint8)
        mask = np.asarray(cv2.resize(mask, width_height, interpolation=cv2.INTER_AREA), np.uint8)
    return photographs.photo(image, mask)
