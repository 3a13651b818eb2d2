"""The files of an evaluation by object: the ground truth of a dataset, and the predictions."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import array_files
from vsodpipe.datasets.masks import mask_survey
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.frames import Rules, read_objects
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.metrics.boundary import CUT
from vsodpipe.score.objects import list_ids


def choose_rules(folder: Folder, rules: Rules, reporter: Reporter, *, are_ours: bool) -> Rules:
    """Return `rules` for the predictions in `folder`; warn if either side has only a foreground.

    `are_ours` says that vsodpipe wrote them, so that they are saliency maps with grey levels.
    """
    if "object_ids" not in folder.dataset.maps:
        reporter.warn(
            f"{folder.dataset.name}: its masks do not tell objects apart, so each video has one, "
            "with the ID 1. If the original masks do, import or pack them again."
        )
    files = list(folder.matched.files.values())
    if not (are_ours or _are_saliency_maps(files)):
        return rules
    reporter.warn(
        f"{folder.path}: has saliency maps, not object IDs, so their foreground is the object 1. "
        "To compare it with all objects together, use --protocol davis16."
    )
    encoding = rules.maps if are_ours else mask_survey.survey_masks(files, maps=True).encoding
    return replace(rules, maps=encoding, has_binary_maps=True)


def _are_saliency_maps(files: Sequence[Path]) -> bool:
    """Return whether predictions are grey, with foreground in white or with soft edges."""
    sample = images.sample_evenly(files, mask_survey.SAMPLE_SIZE)
    values = (array_files.decode_values(file, read_bytes(file)) for file in sample)
    is_bright = any(
        image.ndim == 2 and image.itemsize == 1 and image.max() >= CUT for image in values
    )
    return is_bright and array_files.detect_role(files) in ("mask", "scalar")


def read_first_objects(folder: Folder) -> dict[str, frozenset[int]]:
    """Return the objects in the first mask of each video that has one."""
    objects = {}
    for video in folder.dataset.videos:
        if first := next((frame for frame in video.frames if frame.gt), None):
            truth = read_objects(folder.dataset, first)
            objects[video.name] = list_ids(truth.object_ids)
    return objects
