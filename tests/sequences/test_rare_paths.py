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
from vsodpipe.datasets.lists import rows as list_rows
from vsodpipe.flows.engines.raft import stream
from vsodpipe.flows.pairs import FrameFlow
from vsodpipe.pack.sources import listing
from vsodpipe.pack.sources.decode import DecodedRows
from vsodpipe.score import flow_folders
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


def test_a_folder_of_flow_has_the_name_of_its_video():
    root = Path("results/bear/FLOW")
    assert flow_folders._name_video(root, root) == "bear"


def test_a_list_of_images_of_a_rare_format_loses_only_its_header():
    Path("rows.txt").write_text("img gt\na/0.jp2 a/0.pgx\n")
    header, lines = list_rows._split_lines(Path("rows.txt"))
    assert [len(header), len(lines)] == [1, 1]
    Path("rows.txt").write_text("a/0.pgx a/0.pgx\nb b\n")
    assert list_rows._split_lines(Path("rows.txt"))[0] == []


def test_a_list_of_videos_keeps_names_of_any_encoding():
    Path("videos.txt").write_bytes(b"caf\xe9.avi\n")
    assert listing._read_rows("videos.txt") == [(1, "caf\udce9.avi")]


def test_cut_outs_are_read_as_masks():
    for frame in SHORT.frames:
        image, mask = footage.render_image(SHORT, frame), np.zeros(SHORT.size, np.uint8)
        mask[5:25, 10:40] = 255  # with more colours than a mask has
        files.save_image(Path(f"datasets/toy/a/RGB/{frame:05d}.png"), image)
        files.save_image(Path(f"datasets/toy/a/GT/{frame:05d}.png"), image & mask[..., None])
    succeed("pack toy --size native")
    stored = Store("datasets/toy.zarr").read(0, frame, "gt")
    assert np.array_equal(np.squeeze(stored) > 0, mask > 0)
