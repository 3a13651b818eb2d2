"""A source of masks or maps is read in one way, which is recorded: rightly, or not at all."""

import json
import random
import re
import shlex
import shutil
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from helpers.layouts import (
    IMPORT,
    LENGTH,
    PACK,
    VIDEOS,
    list_labelled,
    render_mask,
    write_masks,
    write_videos,
)
from vsodpipe import VideoDataset, record_files
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.masks import mask_survey
from vsodpipe.datasets.masks.objects import PALETTE

FILES = "clips/{v}.mp4"
FOLDERS = "clips/{v}/{n:05d}.png"
PLACES = {
    "masks/{v}/": "",
    "clips/{v}_mask/": "",
    "painted/{v}/": "--masks painted",
    "painted/train/{v}/GT/": "--masks painted",
    "painted/{v}_seg/": "--masks painted",
    "painted/{v}/run_of_{v}/": "--masks painted",
    "clips/GT/{v}/": "",
}
NAMES = ("{n}", "{n:05d}", "mask_{n:03d}", "{v}_{n:04d}", "{n:05d}_gt", "cam7_{n:04d}")
COMMANDS = pytest.mark.parametrize("command", [IMPORT, PACK], ids=["import", "pack"])


def encode_mask(mask, encoding):
    values = np.uint8(mask)
    if encoding == "palette":
        image = Image.fromarray(values)
        image.putpalette(PALETTE.tobytes())
        return image
    if encoding == "alpha":
        return Image.fromarray(np.dstack([np.full_like(values, 90)] * 3 + [255 * values]))
    levels = {"white": 255 * values, "black": 255 - 255 * values, "ones": values}
    return Image.fromarray(levels[encoding])


class DrawnSource:
    """Two videos with masks of a random layout, numbering and encoding, and with random gaps."""

    def __init__(self, seed):
        rng = random.Random(seed)
        self.is_video_file = rng.random() < 0.6
        place, self.option = rng.choice([*PLACES.items()])
        self.template = f"{place}{rng.choice(NAMES)}.png"
        self.start = rng.choice([0, 1])
        self.encoding = rng.choice(["white", "black", "ones", "palette", "alpha"])
        self.labelled = [sorted(rng.sample(range(LENGTH), rng.randint(2, LENGTH))) for _ in VIDEOS]
        if self.start:  # without a proof, masks belong to the frames of their numbers
            proof = [LENGTH - 1] if self.is_video_file else range(LENGTH)
            self.labelled[0] = sorted({*self.labelled[0], *proof})
        write_videos(FILES if self.is_video_file else FOLDERS)
        for video, frames in enumerate(self.labelled):
            for frame in frames:
                self.write_mask(video, frame)

    def locate(self, video, frame):
        return Path(self.template.format(v=VIDEOS[video], n=frame + self.start))

    def write_mask(self, video, frame):
        self.locate(video, frame).parent.mkdir(parents=True, exist_ok=True)
        encode_mask(render_mask(video, frame), self.encoding).save(self.locate(video, frame))

    def toggle_mask(self, video, frame):
        """Delete a mask, or add it."""
        self.labelled[video] = sorted({*self.labelled[video]} ^ {frame})
        if frame in self.labelled[video]:
            self.write_mask(video, frame)
        else:
            self.locate(video, frame).unlink()


def list_options(said):
    return re.findall(r"--(?:masks |map \w+=)'\S+'", said)


@COMMANDS
@pytest.mark.parametrize(
    "seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(4, 24))]
)
def test_a_drawn_source_is_paired_rightly_and_stays_so(vsodpipe, run, command, seed):
    source = DrawnSource(seed)
    line = f"{command} clips {source.option}"
    code, _, said = vsodpipe(*shlex.split(line))
    if code:  # only masks that begin with 1 and 2 in a video file may count in two ways
        assert source.is_video_file and not any(0 in frames for frames in source.labelled), said
        line = f"{command} clips {list_options(said)[source.start]}"
        run(line)
    assert list_labelled(command) == source.labelled

    for video, frame in (0, source.labelled[0][-1]), (1, random.Random(seed).randrange(LENGTH)):
        source.toggle_mask(video, frame)
        assert "masks: " not in run(line).partition("\n")[0]
        assert list_labelled(command) == source.labelled


@COMMANDS
def test_one_video_proves_the_count_of_all(run, command):
    write_videos(FILES)
    write_masks("sam/{v}/{v}-{m}.png", videos=["cat"])
    write_masks("sam/{v}/{v}-{m}.png", [1], ["dog"])
    line = "masks: sam/{video}/{video}-{frame+1}.png, white on black\n"
    assert line in run(f"{command} clips --masks sam")
    assert list_labelled(command) == [[0, 1, 2, 3], [1]]
    assert line not in run(f"{command} clips --masks sam")


@COMMANDS
@pytest.mark.parametrize("is_update", [False, True])
def test_two_numberings_need_a_command_each(run, command, is_update):
    write_videos(FILES)
    write_masks("sam/{v}/{n}.png", videos=["cat"])
    if is_update:
        run(f"{command} clips --masks sam")
    write_masks("sam/{v}/{m}.png", videos=["dog"])
    (option,) = list_options(run(f"{command} clips --masks sam", code=2))
    assert Path("s.zarr/zarr.json" if command == PACK else "datasets/mine").exists() == is_update
    run(f"{command} clips/cat.mp4 --masks sam")
    run(f"{command} clips/dog.mp4 {option}")
    assert list_labelled(command) == [[0, 1, 2, 3]] * 2


def forget_conventions():
    """Turn the dataset or store into one of a version that recorded no conventions."""
    for file in (
        Path("datasets/mine", record_files.IMPORT),
        Path("s.zarr", record_files.SOURCE_LIST),
    ):
        if file.exists():
            text = file.read_text()
            assert '"convention' in text
            file.write_text(text.replace('"convention', '"unknown'))


@COMMANDS
def test_stored_masks_stand_in_for_a_missing_record(run, command):
    write_videos(FILES)
    write_masks("sam/{v}/{m}.png", [1, 3])
    run(f"{command} clips --masks sam")
    forget_conventions()
    for video in VIDEOS:
        Path(f"sam/{video}/4.png").unlink()
    run(f"{command} clips --masks sam")
    assert list_labelled(command) == [[1], [1]]


@COMMANDS
def test_an_update_without_a_record_moves_no_stored_mask(run, command):
    write_videos(FILES)
    write_masks("sam/{v}/{n}.png", [2], ["cat"])
    run(f"{command} clips --masks sam")
    forget_conventions()
    write_masks("sam/{v}/{m}.png", videos=["dog"])
    assert list_options(run(f"{command} clips --masks sam", code=2))
    assert list_labelled(command) == [[2], []]


@COMMANDS
def test_the_record_of_a_new_video_moves_no_mask_of_an_earlier_one(run, command):
    write_videos(FILES)
    write_masks("sam/{v}/{m}.png", [1, 3], ["cat"])
    run(f"{command} clips/cat.mp4 --masks sam")
    forget_conventions()
    write_masks("sam/{v}/{n}.png", [0], ["dog"])
    run(f"{command} clips/dog.mp4 --masks sam")
    Path("sam/cat/4.png").unlink()
    options = list_options(run(f"{command} clips --masks sam", code=2))
    run(f"{command} clips/cat.mp4 {options[1]}")
    assert list_labelled(command) == [[1], [0]]


def test_stored_masks_do_not_settle_what_grey_means(run, monkeypatch):
    write_videos(FILES, ["cat"])
    levels = np.where(render_mask(0, 0), 255, np.roll(render_mask(0, 0), 16, axis=1) * 170)
    Path("sam/cat").mkdir(parents=True)
    Image.fromarray(np.uint8(levels)).save("sam/cat/0.png")
    with monkeypatch.context() as patch:  # as in a version that only warned
        patch.setattr(mask_survey, "refuse_grey_labels", lambda *_: None)
        run(f"{PACK} clips --masks sam")
    forget_conventions()
    assert "170" in run(f"{PACK} clips --masks sam", code=2)
    run(f"{PACK} clips --masks sam --class 255")


def read_edges(command):
    """Return for each video the frames that have the map `edge`, which must be their own mask."""
    dataset = VideoDataset("s.zarr" if command == PACK else "mine", keys=["edge"])
    frames = []
    for video, name in enumerate(dataset.videos):
        clip = dataset.read(name)
        frames.append([n for n in range(LENGTH) if clip["has_edge"][n]])
        assert all(np.array_equal(clip["edge"][n, 0], render_mask(video, n)) for n in frames[-1])
    return frames


@COMMANDS
def test_maps_keep_their_numbering_too(run, command):
    write_videos(FILES)
    write_masks("edges/{v}_{m}.png", [1, 3], ["cat"])
    write_masks("edges/{v}_{m}.png", [2], ["dog"])
    line = f"{command} clips --map edge=edges"
    assert "--map edge: edges/{video}_{frame+1}.png\n" in run(line)
    Path("edges/cat_4.png").unlink()
    run(line)
    assert read_edges(command) == [[1], [2]]


@pytest.mark.parametrize("source", ["edges", "'edges/*/{video}/{frame}.png'"])
def test_namesakes_get_the_masks_and_maps_in_their_own_folders(run, source):
    write_videos("clips/{v}/first.mp4")
    write_masks("edges/{v}/first/{n}.png", [0], ["dog"])
    run(f"{PACK} clips --masks {source} --map edge={source}")
    assert read_edges(PACK) == list_labelled(PACK) == [[], [0]]
    assert "outdated" not in run("trace s.zarr")


@COMMANDS
def test_a_moved_source_keeps_its_record_and_a_copy_is_asked_about(run, command):
    def format_line(folder, masks):
        return f"{command} {folder}/clips --masks {folder}/{masks} --map edge={folder}/{masks}"

    write_videos(f"old/{FILES}")
    write_masks("old/sam/{v}/{m}.png", [1, 3])
    run(format_line("old", "sam"))
    for file in Path("old/sam").glob("*/4.png"):
        file.unlink()
    run(format_line("old", "sam"))
    for old, new, place in ("old/sam", "old/gt2", "old"), ("old", "new", "new"):
        Path(old).rename(new)
        run(format_line(place, "gt2"))
        assert read_edges(command) == list_labelled(command) == [[1], [1]]
    shutil.copytree("new/gt2", "new/copy")
    masks, _ = list_options(run(format_line("new", "copy"), code=2))
    said = run(f"{command} new/clips {masks} --map edge=new/copy", code=2)
    maps, _ = list_options(said)
    run(f"{command} new/clips {masks} {maps}")
    assert read_edges(command) == list_labelled(command) == [[1], [1]]


@COMMANDS
@pytest.mark.parametrize(("choice", "values"), [(0, [0, 3]), (1, [0, 1])])
def test_a_map_that_does_not_fit_its_role_stops_the_update(run, command, choice, values):
    def add_video(name, label):
        write_videos(FILES, [name])
        Path(f"parts/{name}").mkdir(parents=True)
        Image.fromarray(np.uint8(render_mask(0, 0) * label)).save(f"parts/{name}/0.png")

    add_video("cat", 1)
    run(f"{command} clips --map part=parts")
    add_video("dog", 3)
    options = re.findall(r"--map part:\S+", run(f"{command} clips", code=2))
    assert options == ["--map part:labels=parts", "--map part:mask=parts"]
    run(f"{command} clips {options[choice]}")
    add_video("eel", 3)
    run(f"{command} clips")
    dataset = VideoDataset("s.zarr" if command == PACK else "mine", keys=["part"])
    for video in "dog", "eel":
        assert dataset.read(video)["part"].unique().tolist() == values


@COMMANDS
def test_a_moved_source_keeps_the_offset_of_its_pattern(run, command):
    write_videos(f"old/{FILES}")
    write_masks("old/sam/{v}/{m}.png", [0, 2])
    pattern = "old/sam/{video}/{frame+1}.png"
    run(f"{command} old/clips --masks {pattern} --map edge={pattern}")
    Path("old").rename("new")
    run(f"{command} new/clips --masks new/sam --map edge=new/sam")
    assert read_edges(command) == list_labelled(command) == [[0, 2]] * 2


@COMMANDS
def test_namesakes_of_two_commands_do_not_share_masks(run, command):
    write_videos("clips/{v}/first.mp4")
    write_masks("sam/first/{n}.png", [0], ["cat"])
    run(f"{command} clips/cat/first.mp4 --masks sam")
    line = f"{command} clips/dog/first.mp4 --masks sam"
    assert "would share the masks" in run(line, code=2)
    shutil.rmtree("sam")
    write_masks("sam/{v}/first/{n}.png", [0])
    run(line)
    dataset = VideoDataset("s.zarr" if command == PACK else "mine", keys=["gt"])
    masks = [dataset.read(video)["gt"][0, 0].numpy() > 0 for video in dataset.videos]
    assert {mask.tobytes() for mask in masks} == {render_mask(n, 0).tobytes() for n in (0, 1)}


@COMMANDS
@pytest.mark.parametrize(
    ("encoding", "frames", "odd"), [("black", range(LENGTH), "fox/0"), ("ones", [2], "fox/2")]
)
def test_mixed_encodings_are_blamed_on_the_odd_file(run, command, encoding, frames, odd):
    write_videos(FILES, [*VIDEOS, "fox"])
    write_masks("sam/{v}/{n}.png")
    shutil.copytree("sam/dog", "sam/fox")
    for frame in frames:
        encode_mask(render_mask(1, frame), encoding).save(f"sam/fox/{frame}.png")
    assert f"sam/{odd}.png: " in run(f"{command} clips --masks sam", code=2)


@COMMANDS
def test_the_flat_masks_of_numbered_takes_get_a_pattern(run, command):
    write_videos(FILES, ["cat", "cat_2"])
    write_masks("sam/cat_{n}.png", [0, 2], ["cat"])
    write_masks("sam/cat_2_{n}.png", [0, 2], ["dog"])
    (option,) = list_options(run(f"{command} clips --masks sam", code=2))
    run(f"{command} clips {option}")
    assert list_labelled(command) == [[0, 2]] * 2


def test_an_import_tells_namesakes_apart_by_their_folders(run):
    write_videos("clips/{v}/first.mp4", ["cat"])
    write_masks("sam/{v}/first/{n}.png", [0], ["cat"])
    run(f"{IMPORT} clips/*/*.mp4 --masks sam")
    write_videos("clips/{v}/first.mp4")
    write_masks("sam/{v}/first/{n}.png", [1], ["dog"])
    run(f"{IMPORT} clips/*/*.mp4 --masks sam")
    masks = sorted(path.parts[-3::2] for path in Path("datasets/mine").glob("*/GT/*.png"))
    assert masks == [("dog-first", "00001.png"), ("first", "00000.png")]


def test_the_folders_of_namesakes_are_not_compared_in_pairs(run, monkeypatch):
    comparisons = []
    monkeypatch.setattr(VideoNames, "is_other_group", lambda *names: comparisons.append(names))
    write_videos("one.mp4", ["cat"])
    for session in range(12):
        Path(f"clips/s{session}").mkdir(parents=True)
        Path(f"clips/s{session}/video.mp4").symlink_to(Path("one.mp4").absolute())
        write_masks(f"masks/s{session}/video/{{n}}.png", [0] * (session % 2), ["cat"])
    run(f"{PACK} clips --masks masks --dry-run")
    assert len(comparisons) <= 12


def test_a_moved_project_keeps_its_record(run, tmp_path, monkeypatch):
    write_videos(f"old/{FILES}")
    write_masks("old/sam/{v}/{m}.png", [1, 3])
    monkeypatch.chdir("old")
    run(f"{IMPORT} clips --masks sam")
    monkeypatch.chdir(Path(tmp_path, "old").rename(tmp_path / "new"))
    for video in VIDEOS:
        Path(f"sam/{video}/4.png").unlink()
    run(f"{IMPORT} clips --masks sam")
    assert list_labelled(IMPORT) == [[1], [1]]
    (entry,) = json.loads(Path("datasets/mine", record_files.IMPORT).read_text())["conventions"]
    assert entry["convention"]["source"] == "../../sam"
