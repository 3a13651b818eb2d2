"""The files of an evaluation by object: the ground truth of a dataset, and the predictions."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import array_files
from vsodpipe.datasets.masks import mask_survey
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.manifest import mask_encodings
from vsodpipe.manifest.maps import list_maps
from vsodpipe.manifest.schema import Frame
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.frames import FrameToScore, Rules, read_objects
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.metrics.boundary import CUT
from vsodpipe.score.objects import list_ids


def choose_rules(folder: Folder, rules: Rules, reporter: Reporter) -> Rules:
    """Return `rules` for the predictions in `folder`; warn if either side has only a foreground."""
    split = folder.split
    if "object_ids" not in list_maps(split, rules.masks):
        reporter.warn(
            f"{split.dataset}: its masks do not tell objects apart, so each video has one, with "
            "the ID 1. If the original masks do, import or pack them again."
        )
    files = list(folder.matched.files.values())
    if not _are_saliency_maps(files):
        return rules
    reporter.warn(
        f"{folder.path}: has saliency maps, not object IDs, so their foreground is the object 1. "
        "To compare it with all objects together, use --protocol davis16."
    )
    return replace(
        rules, maps=mask_survey.survey_masks(files, maps=True).encoding, has_binary_maps=True
    )


def _are_saliency_maps(files: Sequence[Path]) -> bool:
    """Return whether predictions are grey, with foreground in white or with soft edges."""
    sample = images.sample_evenly(files, mask_survey.SAMPLE_SIZE)
    values = (array_files.decode_values(file, read_bytes(file)) for file in sample)
    is_bright = any(
        image.ndim == 2 and image.itemsize == 1 and image.max() >= CUT for image in values
    )
    return is_bright and array_files.detect_role(files) in ("mask", "scalar")


def attach_files(folder: Folder, frames: Sequence[FrameToScore]) -> list[FrameToScore]:
    """Return `frames` with the files of object IDs and ignored pixels that they have."""
    path = folder.source.path
    by_mask = {path(f.gt): f for video in folder.split.videos for f in video.frames if f.gt}
    return [_attach_frame_files(folder, frame, by_mask[frame.gt]) for frame in frames]


def _attach_frame_files(folder: Folder, frame: FrameToScore, listed: Frame) -> FrameToScore:
    ids, ignore = listed.get_file("object_ids"), listed.get_file("ignore")
    path = folder.source.path
    return replace(frame, object_ids=ids and path(ids), ignore=ignore and path(ignore))


def read_first_objects(folder: Folder) -> dict[str, frozenset[int]]:
    """Return the objects in the first mask of each video that has one."""
    rules = Rules(masks=mask_encodings.find_encoding(folder.split, folder.source.root))
    objects = {}
    for video in folder.split.videos:
        if first := next((frame for frame in video.frames if frame.gt), None):
            frame = FrameToScore(video.name, folder.source.path(str(first.gt)), "", rules)
            truth = read_objects(_attach_frame_files(folder, frame, first))
            objects[video.name] = list_ids(truth.object_ids)
    return objects
