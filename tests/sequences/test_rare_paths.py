"""Known results on paths that the world of `test_known_pixels.py` does not take."""

import json
from dataclasses import replace
from pathlib import Path

import numpy as np
import torch

from sequences import files, footage
from sequences.journey import SHORT
from sequences.shell import succeed
from vsodpipe.datasets import frame_names
from vsodpipe.flows.engines.raft import stream
from vsodpipe.flows.pairs import FrameFlow
from vsodpipe.pack.sources.decode import DecodedRows
from vsodpipe.store.read_ahead import ReadAhead
from vsodpipe.store.reader import Store


def test_reading_ahead_gives_frames_of_each_size():
    videos = {"a": SHORT, "b": replace(SHORT, size=(42, 70))}
    for name, video in videos.items():
        files.add_video("datasets/toy", name, video)
    succeed("pack toy --size native")
    reader = ReadAhead(Store("datasets/toy.zarr"), [0, 7], ["img"])
    assert np.array_equal(reader.read(7, "img"), footage.render_image(videos["b"], 0))


def test_the_tolerance_of_occlusion_is_in_pixels_of_the_frame():
    flow = np.zeros((20, 60, 2), np.float32)
    reverse = flow.copy()
    reverse[:10, :, 0], reverse[10:, :, 0] = 0.6, 0.8  # it is the root of 0.5
    rows = DecodedRows("", "", ("occlusion",), (), "", None)
    motion = FrameFlow("forward", 0, flow, reverse, 0)
    row = rows._make_row(np.zeros((20, 60, 3), np.uint8), motion, (20, 60))
    assert row["occlusion"].value.all(axis=1).tolist() == [False] * 10 + [True] * 10


def test_the_direct_convolution_of_raft_keeps_the_size():
    convolve = stream._make_direct_convolution(torch.ones(1, 2, 1, 5), None)
    assert convolve(*torch.ones(2, 1, 1, 1, 4)).flatten().tolist() == [6, 8, 8, 6]


def test_times_with_one_and_two_decimals_are_in_order():
    names = ["0.25", "0.5", "0.75"]
    assert list(frame_names.sort_frames(Path(f"{name}.png") for name in names[::-1])) == names


def test_a_sample_records_its_seed():
    files.add_dataset("datasets/toy", 3)
    succeed("manifest toy --sample 2 --seed 5 --name part")
    assert "--seed 5" in json.loads(Path("manifests/part.json").read_text())["made_by"]
