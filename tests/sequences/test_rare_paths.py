"""Known results on paths that the world of `test_known_pixels.py` does not take."""

import json
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch

from helpers.stores import make_dataset
from sequences import files, footage
from sequences.journey import SHORT
from sequences.model import Video
from sequences.shell import refuse, succeed
from vsodpipe import VideoDataset
from vsodpipe.datasets import array_files
from vsodpipe.datasets.discovery import video_lists
from vsodpipe.datasets.lists import rows as list_rows
from vsodpipe.datasets.masks import objects
from vsodpipe.datasets.masks.mask_decoding import MaskEncoding
from vsodpipe.datasets.naming import frame_names
from vsodpipe.errors import DataError
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.compute.pairs import FrameFlow
from vsodpipe.flows.engines.raft.backend import Backend
from vsodpipe.flows.foreign import adoption
from vsodpipe.manifest import schema
from vsodpipe.pack.sources.decoded.decode import DecodedRows
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import flow_folders
from vsodpipe.score.frames import FrameToScore, Rules, evaluate_frame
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
    rows = DecodedRows(("occlusion",), (), "", "", "", None, video="v")
    motion = FrameFlow("forward", 0, (flow.copy, reverse.copy), 0)
    row = rows._make_row(np.zeros((20, 60, 3), np.uint8), motion, (20, 60))
    assert row["occlusion"].value.all(axis=1).tolist() == [False] * 10 + [True] * 10


def test_the_direct_convolution_of_raft_keeps_the_size():
    convolve = Backend("cpu").make_convolution(torch.ones(1, 2, 1, 5), None)
    assert convolve(torch.ones(1, 2, 1, 4)).flatten().tolist() == [6, 8, 8, 6]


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
    header, lines = list_rows._read_titles_and_data(Path("rows.txt"), [], Reporter())
    assert [len(header), len(lines)] == [1, 1]
    Path("rows.txt").write_text("a/0.pgx a/0.pgx\nb b\n")
    assert list_rows._read_titles_and_data(Path("rows.txt"), [], Reporter())[0] == []


def test_a_list_of_videos_keeps_names_of_any_encoding():
    Path("videos.txt").write_bytes(b"caf\xe9.avi\n")
    assert [row.text for row in video_lists.read_rows("videos.txt")] == ["caf\udce9.avi"]


def test_cut_outs_are_read_as_masks():
    for frame in SHORT.frames:
        image, mask = footage.render_image(SHORT, frame), np.zeros(SHORT.size, np.uint8)
        mask[5:25, 10:40] = 255  # with more colours than a mask has
        files.save_image(Path(f"datasets/toy/a/RGB/{frame:05d}.png"), image)
        files.save_image(Path(f"datasets/toy/a/GT/{frame:05d}.png"), image & mask[..., None])
    succeed("pack toy --size native")
    stored = Store("datasets/toy.zarr").read(0, frame, "gt")
    assert np.array_equal(np.squeeze(stored) > 0, mask > 0)


def test_a_published_layout_takes_the_chosen_encoding_of_masks():
    for frame in SHORT.frames:
        place = "flat", "RGB", "a", frame
        files.save_image(
            files.locate_file("dpa/X_train", *place), footage.render_image(SHORT, frame)
        )
        mask = files.locate_file("dpa/X_train", "flat", "GT", "a", frame)
        files.save_labels(mask, footage.render_labels(SHORT, frame), "white")
    succeed("manifest dpa --layout dpa --masks-as black")
    (written,) = Path("manifests").glob("*.json")
    assert json.loads(written.read_text())["datasets"][0]["masks"].startswith("grey background=255")


def test_masks_with_a_suffix_and_flow_without_a_last_frame_are_aligned():
    for frame in SHORT.frames:
        files.save_image(
            Path(f"datasets/toy/a/RGB/{frame}.png"), footage.render_image(SHORT, frame)
        )
        mask = footage.render_mask(SHORT, frame)
        files.save_image(Path(f"datasets/toy/a/GT/{frame}_mask.png"), mask)
    for frame in SHORT.frames[:-1]:
        image = flow_to_picture(footage.render_flow(SHORT, frame, frame + 1))
        files.save_image(Path(f"datasets/toy/a/FLOW/{frame}.png"), image)
    succeed("manifest toy")
    succeed("manifest --check")
    (video,) = json.loads(Path("manifests/toy.json").read_text())["datasets"][0]["videos"]
    masks, flows = ([Path(f[key]).stem for f in video["frames"]] for key in ("gt", "flow"))
    assert masks == [f"{frame}_mask" for frame in SHORT.frames]
    assert flows[:-1] == [str(frame) for frame in SHORT.frames[:-1]]


def test_a_first_frame_without_flow_gets_that_of_the_second():
    assert adoption.fill_end_frame("abc", {"b": 1, "c": 2})["a"] == 1


def test_labels_that_are_saved_as_rgb_keep_their_numbers():
    grey = np.uint8([[0, 3], [7, 7]])
    files.save_image(Path("grey.png"), np.dstack([grey] * 3))
    assert np.array_equal(objects.decode_labels("grey.png", Path("grey.png").read_bytes()), grey)


def test_an_object_with_the_level_0_takes_the_number_of_the_background():
    files.save_image(Path("mask.png"), np.uint8([[0, 1, 2]]))
    ids = objects.read_objects("mask.png", MaskEncoding("grey", 2, None)).object_ids
    assert ids.tolist() == [[2, 1, 0]]


def test_one_file_of_floats_makes_a_map_of_floats():
    np.save("0.npy", np.zeros((4, 4), np.uint8))
    np.save("1.npy", np.full((4, 4), 0.5))
    assert array_files.detect_role(["0.npy", "1.npy"]) == "float"


def test_object_ids_of_another_size_are_refused():
    files.save_image(Path("gt.png"), np.ones((8, 8), np.uint8))
    files.save_image(Path("map.png"), np.ones((4, 4), np.uint8))
    entry = schema.Frame(name="0", img="0.png", gt="gt.png")
    dataset = make_dataset("toy", [schema.Video(name="a", size=(8, 8), frames=[entry])])
    frame = FrameToScore(dataset, "a", entry, "map.png", Rules(is_by_object=True))
    with pytest.raises(DataError, match="--resize"):
        evaluate_frame(frame)


def test_a_moved_video_keeps_its_masks():
    files.add_clip("a", SHORT)
    succeed(f"pack clips --masks {files.MASKS} --size native --out toy.zarr")
    Path("clips").rename("moved")
    succeed("pack moved --out toy.zarr")
    assert np.array_equal(Store("toy.zarr").read(0, 2, "gt") > 0, footage.render_mask(SHORT, 2) > 0)


def test_a_pretrained_network_computes_the_same_flow_in_test_and_predict():
    files.add_video("datasets/toy_test", "a", Video(1, frames=(0, 1, 2)))
    succeed("test motion --checkpoint motion --manifest toy_test --out maps")
    succeed("predict datasets/toy_test/a --checkpoint motion --no-overlay --keep-flow --out new")
    tested, predicted = (sorted(Path(name).rglob("0*.png")) for name in ("maps", "new/a_maps"))
    assert len(tested) == 3 and [*map(Path.read_bytes, tested)] == [
        *map(Path.read_bytes, predicted)
    ]
    assert list(Path("new").glob("a_FLOW*")) and not list(Path("datasets").rglob("FLOW*"))


def test_the_list_of_a_selection_has_its_gaps_and_ends():
    files.add_dataset("datasets/toy", 1)
    succeed("manifest toy --where 'frame != 3 and frame != 0' --name part")
    (listed,) = Path("manifests").glob("part*.txt")
    clips = VideoDataset(listed, frames_per_clip=2, keys=("img",))
    starts = {int(clips[index]["frame"]) for index in range(len(clips))}
    assert starts == {1, 4, 5, 6}


def test_force_says_that_a_store_loses_flow_whose_files_are_gone():
    files.add_video("datasets/toy", "a", SHORT)
    succeed("flow toy --engine dis")
    succeed("pack toy --size 16")
    shutil.rmtree("datasets/toy/a/FLOW")
    assert "would lose all its flow" in refuse("pack toy --compression jpeg --force").error
    assert succeed("pack toy --force").names("loses all its flow")
