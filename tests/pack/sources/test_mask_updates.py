"""Which masks a stored video has after each further `pack`, without writing a store."""

import os
import shutil
from dataclasses import replace
from functools import partialmethod
from pathlib import Path

import numpy as np
import pytest

from helpers.moving_discs import KeptLines, save_image
from vsodpipe.datasets.discovery import settling
from vsodpipe.datasets.discovery.found import Convention, FileSet, FoundVideo
from vsodpipe.datasets.discovery.patterns import PathPattern
from vsodpipe.datasets.file_model import FrameFiles
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding, read_mask
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.errors import DataError
from vsodpipe.pack.sources.decoded import label_arrays, mask_matching
from vsodpipe.pack.sources.decoded.label_reading import MaskSettings
from vsodpipe.provenance.records.scanned import Frames, Labels, ScannedVideo, compress_numbers

SIZE = (10, 20)
LENGTH = 13


@pytest.fixture(autouse=True)
def work_in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_masks(folder, *stems, levels=(255,), left=4, is_named=True):
    """Write masks with a block of 4x3 pixels for each of the `levels`."""
    mask = np.zeros(SIZE, np.uint8)
    mask[3:7, left : left + 3 * len(levels)] = np.repeat(levels, 3)
    for stem in stems:
        save_image(Path(f"{folder}/{stem}.png"), mask)
    return FileSet(os.path.abspath(folder), source=os.path.abspath(folder), is_named=is_named)


def match_pattern(text):
    pattern = PathPattern(text)
    files = pattern.assign_to_videos({"cat": ["cat"]}, lambda _: []).files["cat"]
    return FileSet(placed=tuple(files), source=pattern.text, is_named=True)


def list_layout(**folders):
    """Return frames that come with the files in these folders, by kind."""
    frames = []
    for number in range(LENGTH):
        files = {kind: Path(folder, f"{number}.png").absolute() for kind, folder in folders.items()}
        files = {kind: file for kind, file in files.items() if file.exists()}
        frames.append(FrameFiles.from_files(f"{number:05d}", {"img": Path("a.png"), **files}))
    return tuple(frames)


def scan(masks=None, stored=None, stride=1, layout=(), **options):
    numbers = range(0, LENGTH, stride)
    frames = Frames("", SIZE, len(numbers), LENGTH, compress_numbers(numbers), ())
    source = FoundVideo("cat.mp4", "cat", frames=layout, masks=masks)
    records = settling.MaskRecords()
    reading = MaskSettings(**options).reading
    (source,) = settling.settle_masks([source], records, lambda _: reading, KeptLines())
    settings = MaskSettings(
        for_new_masks=MaskSettings(**options).reading or MaskReading(), **options
    )
    labels = mask_matching.scan_labels(source, frames, settings, stored, Labels())
    return ScannedVideo(source.url, source.name, "", frames, labels)


def list_masks(video):
    """Return the frame, the file without its suffix, and the object ID of each mask."""
    pairs = zip(
        video.frames.list_numbers(), label_arrays.assign_object_ids(video.labels), strict=False
    )
    return [
        (number, Path(os.path.relpath(file)).with_suffix("").as_posix(), object_id)
        for number, masks in pairs
        for file, object_id in (masks or {}).items()
    ]


def test_a_further_folder_replaces_the_masks_and_none_keeps_them():
    second = scan(write_masks("b", 3, 4), scan(write_masks("a", 0, 3, 10)))
    assert list_masks(second) == [(3, "b/3", 0), (4, "b/4", 0)]
    assert scan(None, second) == scan(write_masks("b"), second) == second
    halved = scan(None, second, stride=2)
    assert list_masks(halved) == [(4, "b/4", 0)]
    assert scan(None, halved, stride=2, unlabelled="empty").labels.left_out == 1
    with pytest.raises(DataError, match="Name its masks with --masks again"):
        scan(None, halved)
    shutil.rmtree("b")
    assert scan(None, second) == second
    with pytest.raises(DataError, match="would be lost, as .*3.png"):
        scan(None, second, stride=2)


def test_folders_that_an_earlier_version_has_merged_lose_no_mask():
    write_masks("a", 0)
    later = write_masks("b", 3)
    merged = scan(FileSet(files=tuple(map(os.path.abspath, ["a/0.png", "b/3.png"]))))
    with pytest.raises(DataError, match="Move the masks of the second folder into the first"):
        scan(later, merged)
    os.rename("a/0.png", "b/0.png")
    assert list_masks(scan(later, merged)) == [(0, "b/0", 0), (3, "b/3", 0)]


def test_the_convention_of_the_masks_is_recorded():
    convention = scan(write_masks("a", "m0", "m2")).labels.convention
    assert convention == Convention(
        os.path.realpath("a"), "m{frame}", "grey background=0 foreground=255"
    )


def test_masks_that_only_lie_nearby_displace_no_others():
    nearby = write_masks("near", 0, is_named=False)
    for masks in write_masks("a", 10), match_pattern("a/{frame}.png"):
        assert list_masks(scan(nearby, scan(masks))) == [(10, "a/10", 0)]
    stored = scan(nearby)
    write_masks("near", 2)
    assert list_masks(scan(nearby, stored)) == [(0, "near/0", 0), (2, "near/2", 0)]


def test_layout_masks_replace_earlier_ones_and_yield_to_new_ones():
    write_masks("GT", 2)
    layout, named = list_layout(gt="GT"), write_masks("a", 0)
    stored = scan(None, scan(named), layout=layout)
    assert list_masks(stored) == [(2, "GT/2", 0)] and stored.labels.has_layout_masks
    assert list_masks(scan(named, stored, layout=layout)) == [(0, "a/0", 0)]
    assert list_masks(scan(None, stored)) == []
    with_depth = scan(None, scan(named), layout=list_layout(depth="GT"))
    assert list_masks(with_depth) == [(0, "a/0", 0)]
    assert [array for array, _ in with_depth.labels.fingerprints] == ["depth"]


def test_a_pattern_is_remembered_with_its_ids_and_never_merged():
    write_masks("p", "1_7", "4_7", "11_3")
    write_masks("p", "1_3", left=9)
    stored = scan(match_pattern("p/{frame+1}_{object}.png"), scan(write_masks("a", 2)))
    halved = scan(None, stored, stride=2)
    assert list_masks(halved) == [(0, "p/1_3", 3), (0, "p/1_7", 7), (10, "p/11_3", 3)]
    assert halved.labels.object_names == (("3", 3), ("7", 7)) and not halved.labels.has_overlap
    assert list_masks(scan(write_masks("a"), stored)) == [(2, "a/2", 0)]
    write_masks("p", "4_3", left=5)
    assert scan(match_pattern("p/{frame+1}_{object}.png"), stored).labels.has_overlap


def test_classes_and_empty_frames_stay_until_an_option_changes_them():
    masks = write_masks("a", 0, levels=(1, 2, 2, 2))
    video = None
    for source, options, area, is_filled in [
        (masks, {}, 48, False),
        (None, {"classes": ("1",)}, 12, False),
        (None, {"unlabelled": "empty"}, 12, True),
        (masks, {}, 12, True),
        (None, {"classes": ("2",)}, 36, True),
        (masks, {"masks_as": "objects", "unlabelled": "skip"}, 48, False),
        (replace(masks, has_class_names=True), {"classes": ("1",)}, 48, False),
        (None, {"classes": ("dog",)}, 48, False),
    ]:
        video = scan(source, video, **options)
        assert read_mask("a/0.png", MaskEncoding.parse(video.labels.reading)).sum() == area
        assert video.labels.foreground == pytest.approx(area / 200)
        assert video.list_present("gt") == [True] + [is_filled] * (LENGTH - 1)


def test_only_a_change_of_the_masks_changes_their_hash():
    masks = write_masks("a", 0)
    inverted = scan(masks, masks_as="black")
    assert scan(masks, inverted) == inverted
    videos = [inverted, scan(masks, inverted, masks_as="white"), scan(masks, unlabelled="empty")]
    videos += [scan(write_masks("b", 0, left=5)), scan(write_masks("c", 2))]
    assert len({video.labels.content for video in videos}) == len(videos)
    assert scan(write_masks("copy", 0)).labels.content == videos[1].labels.content


@pytest.mark.parametrize(
    ("stems", "unlabelled", "expected"),
    [
        ([0, 6], None, (0, None, None)),
        ([3, 6, 9, 10], None, (1, None, ("00003",))),
        ([2, 3, 5, 6, 9], None, (2, None, ("00009",))),
        ([2, 3, 9], "empty", (1, None, ("00000", "00012"))),
        (["00000_1", "00000_2", "00007_1", "00007_2", "00011_1"], None, (2, 3, ("00000",))),
    ],
)
def test_a_stride_records_skipped_masks_and_the_ends_of_the_annotation(stems, unlabelled, expected):
    labels = scan(write_masks("a", *stems), stride=3, unlabelled=unlabelled).labels
    assert (labels.left_out, labels.left_out_files, labels.ends) == expected


@pytest.mark.parametrize(
    ("stems", "unlabelled", "is_kept"),
    [
        ([0], None, True),
        ([0], "empty", False),
        (["00000_1", "00000_2", "00007_1", "00007_2", "00011_1"], None, False),
    ],
)
def test_labels_of_earlier_versions_are_read_again_only_if_needed(
    monkeypatch, stems, unlabelled, is_kept
):
    masks = write_masks("a", *stems)
    compute_stamp = mask_matching._LabelInputs.compute_stamp
    with monkeypatch.context() as patch:
        legacy_stamp = partialmethod(compute_stamp, is_legacy=True)
        patch.setattr(mask_matching._LabelInputs, "compute_stamp", legacy_stamp)
        old = scan(masks, masks_as="black")
    new = scan(masks, old, unlabelled=unlabelled)
    assert (new == old) == is_kept and new.labels.reading == old.labels.reading


def test_the_videos_of_a_store_share_object_ids_and_depth_in_colour():
    binary = scan(write_masks("a", 0), layout=list_layout(depth="a"))
    save_image(Path("colour/2.png"), np.full((*SIZE, 3), (1, 2, 3), np.uint8))
    coloured = scan(layout=list_layout(depth="colour"))
    with_void = scan(write_masks("b", 0, levels=(1, 2, 255)), classes=("1", "2"))
    with_files = scan(write_masks("c", "00000_1", "00000_2"))
    gone = scan(write_masks("d", 0))
    shutil.rmtree("d")
    for videos, expected in [
        ([binary, scan()], ["gt depth", ""]),
        ([binary, with_files, gone], ["gt depth object_ids", "gt object_ids", "gt"]),
        (
            [binary, coloured, with_void],
            ["gt depth_colour object_ids ignore", "depth_colour", "gt object_ids ignore"],
        ),
    ]:
        completed = label_arrays.complete_arrays(videos)
        assert [" ".join(video.labels.arrays) for video in completed] == expected
