"""Every option for frames, masks and the flow engine takes effect, and changes records and keys.

The tests find the options by their fields, so a new one fails here until its table has a row.
"""

from dataclasses import fields, replace
from pathlib import Path

import av
import cv2
import numpy as np
import pytest

from vsodpipe import commands
from vsodpipe.datasets.engine_options import RECORDED_OPTIONS, read_engine
from vsodpipe.datasets.frame_selection import FrameSelection
from vsodpipe.datasets.importing.import_record import ImportCall
from vsodpipe.datasets.importing.import_types import ImportSettings
from vsodpipe.datasets.masks.mask_options import MaskOptions
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.compute.engine_creation import create_engine
from vsodpipe.pack.options import PackOptions
from vsodpipe.provenance.records.source_list import load_videos
from vsodpipe.provenance.records.store_record import DecodeSettings, parse_settings
from vsodpipe.runtime.option_fields import name_flag
from vsodpipe.service.jobs.kinds import list_available_options
from vsodpipe.store.reader import Store

FRAME_CASES = {
    "stride": (4, [0, 4, 8, 12, 16]),
    "fps": (2.0, [0, 5, 10, 15]),
}
"""Option -> a value, and the frames that it keeps of a video with 20 frames at 10 frames/s."""
MASK_CASES = {
    "masks": "other/{video}/{frame}.png",
    "classes": ("0",),
    "masks_as": "black",
    "void": ("0",),
    "unlabelled": "empty",
}
"""Option -> a value that changes the masks of the fixture `clip`."""
ENGINE_CASES = {
    "engine": ("dis", "raft_small"),
    "weights": ("raft_small", "C_T_V1"),
    "updates": ("raft_small", 3),
    "tolerance": ("raft_small", 0.1),
    "preset": ("dis", "fast"),
    "precision": ("raft_small", "bf16"),
    "max_side": ("dis", 64),
}
"""Option -> an engine that has it, and a value that changes its flow."""
CUT = 6
"""The first frame of the second shot of `clip`."""

FRAME_FIELDS = [field.name for field in fields(FrameSelection)]
MASK_FIELDS = [field.name for field in fields(MaskOptions)]


@pytest.fixture
def clip(tmp_path, monkeypatch):
    """clip.mp4, with a mask of its first frame in each of the folders `first` and `other`."""
    monkeypatch.chdir(tmp_path)
    shots = np.random.default_rng(0).integers(0, 120, (2, 8, 8, 3), np.uint8)
    shots[1] += 130
    with av.open("clip.mp4", "w") as container:
        stream = container.add_stream("mpeg4", 10, width=64, height=64)
        for number in range(20):
            image = cv2.resize(shots[int(number >= CUT)], (64, 64))
            container.mux(stream.encode(av.VideoFrame.from_ndarray(image, "rgb24")))
        container.mux(stream.encode())
    for folder, end in (("first", 30), ("other", 40)):
        mask = np.zeros((64, 64), np.uint8)
        mask[20:end, 20:end] = 255
        Path(folder, "clip").mkdir(parents=True)
        cv2.imwrite(f"{folder}/clip/00000.png", mask)


def pack(**options):
    return commands.pack("clip.mp4", out="clip.zarr", size=16, quiet=True, **options)


@pytest.mark.parametrize("name", FRAME_FIELDS)
def test_a_frame_option_changes_frames_record_key_and_flags(name):
    value, numbers = FRAME_CASES[name]
    settings = DecodeSettings(**{name: value})
    assert settings.select_frames([5 + n / 10 for n in range(20)], "") == numbers
    assert len(numbers) < 20
    assert settings.frame_key != DecodeSettings().frame_key
    assert parse_settings({"packed_from": {"settings": settings.as_record()}}, "") == settings
    options = PackOptions("clips", **{name: value})
    assert options.needs_decoding
    assert options.format_command() == f"vsodpipe pack clips {name_flag(name)} {value}"
    assert name in list_available_options("pack")


@pytest.mark.slow
@pytest.mark.parametrize("name", FRAME_FIELDS)
def test_a_frame_option_is_estimated_stored_and_inherited(clip, name):
    value, numbers = FRAME_CASES[name]
    assert pack(dry_run=True, **{name: value})["frames"] == len(numbers)
    pack()
    with pytest.raises(DataError, match=f"other settings: {name}"):
        pack(**{name: value})
    result = pack(force=True, **{name: value})
    assert Store("clip.zarr").numbers(0) == numbers
    assert result["cuts"] == (numbers[0] < CUT <= numbers[-1])
    assert pack()["kept"]


@pytest.mark.parametrize("name", [name for name in FRAME_FIELDS if name != "stride"])
def test_import_refuses_a_frame_option_that_it_cannot_apply(name):
    with pytest.raises(UsageError, match=name_flag(name)):
        ImportSettings(**{name: FRAME_CASES[name][0]})


def test_candidates_are_timed_from_the_first_frame_and_ticks_from_the_first_candidate(monkeypatch):
    def list_late_frames(_, times):
        return [number for number, time in enumerate(times) if time > 1]

    monkeypatch.setattr(FrameSelection, "_list_candidates", list_late_frames)
    times = [5, 5.9, 6.2, 6.6, 6.7, 7.1, 9]
    assert FrameSelection(fps=2.0).select_frames(times, "") == [2, 4, 6]
    assert FrameSelection(stride=3).select_frames(times, "") == [2, 5]


def test_either_rate_replaces_both_in_a_store():
    assert FrameSelection().frame_overrides == {}
    assert FrameSelection(stride=1).frame_overrides == {"stride": None, "fps": None}
    assert FrameSelection(stride=2).frame_overrides == {"stride": 2, "fps": None}
    assert FrameSelection(fps=1.0).frame_overrides == {"stride": None, "fps": 1}


def test_a_selection_without_frames_is_refused(monkeypatch):
    monkeypatch.setattr(FrameSelection, "_list_candidates", lambda *_: [])
    with pytest.raises(DataError, match="a.mp4: --fps 2 keeps none of its 2 frames"):
        FrameSelection(fps=2.0).select_frames([0, 1], "a.mp4")


@pytest.mark.parametrize("name", MASK_FIELDS)
def test_a_mask_option_changes_the_record_and_flags_of_an_import(name):
    call = ImportCall.from_settings((), ImportSettings(**{name: MASK_CASES[name]}))
    assert ImportCall(**call.as_record()) == call != ImportCall()
    assert call.list_arguments()[0] == name_flag(name)


@pytest.mark.slow
@pytest.mark.parametrize("name", MASK_FIELDS)
def test_a_mask_option_changes_the_key_and_masks_of_a_store_and_is_inherited(clip, name):
    pack(masks="first/{video}/{frame}.png")
    (before,) = load_videos("clip.zarr")
    pack(**{"class_" if name == "classes" else name: MASK_CASES[name]})
    (after,) = load_videos("clip.zarr")
    assert after.labels.stamp != before.labels.stamp
    assert after.labels.content != before.labels.content
    assert pack()["kept"]


@pytest.mark.slow
@pytest.mark.parametrize("name", RECORDED_OPTIONS)
def test_an_engine_option_changes_the_fingerprint_and_is_read_back(name):
    engine, value = ENGINE_CASES[name]
    plain = PackOptions("clips", engine=engine)
    before, after = (
        create_engine(options.engine, options.engine_settings, dry_run=True)[0].fingerprint
        for options in (plain, replace(plain, **{name: value}))
    )
    assert after != before
    assert getattr(read_engine(after), name) == value


def test_records_and_keys_are_those_of_released_stores():
    settings = DecodeSettings(fps=2.0, direction="both")
    assert list(settings.as_record())[5:] == ["engine", "occlusion", "stride", "fps", "direction"]
    assert (settings.frame_key, settings.frame_flags) == ("None-2.0", ["--fps 2"])
    assert MaskOptions(masks="gt", masks_as="black", unlabelled="empty").mask_key == ["black"]
