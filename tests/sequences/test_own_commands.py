"""A video keeps the masks and maps of a command of its own, wherever it goes."""

import random
import shutil
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import pytest

from sequences.numbered import (
    IMPORT,
    ROADS,
    move,
    paint,
    read_clips,
    record,
    write_table,
)
from sequences.shell import refuse, succeed
from vsodpipe.datasets.importing.update import list_left_out

STEPS = ("own", "own", "rename", "swap", "edit", "add", "lend", "move", "remove", "restore")


@dataclass
class Video:
    stored_name: str
    name: str
    folders: dict
    widths: dict
    is_removed: bool = False


class Project:
    """The files of a user, and what a result has to have of them."""

    def __init__(self, command, sources="clips"):
        self.command = command
        self.start = "import --own lab" if command == IMPORT else "pack --out lab.zarr"
        self.bare = "import --own lab" if command == IMPORT else "pack lab.zarr"
        self.clips = "clips"
        self.videos = {}
        self.counter = count()
        for _ in range(3):
            self.add()
        succeed(f"{command.replace('clips', sources)} --map edge:mask=edges --attributes t.csv")

    def add(self):
        number, name = len(self.videos) + 1, f"v{next(self.counter)}x"
        record(name, number)
        Path(f"clips/{name}.mp4").rename(f"{self.clips}/{name}.mp4")
        self.videos[number] = Video(
            name, name, {"gt": "masks", "edge": "edges"}, {"gt": 2 * number}
        )
        self.edit(number, "edge")
        self.write_rows()

    def write_rows(self):
        write_table(*(f"{video.name}.mp4,{number}" for number, video in self.videos.items()))

    def edit(self, number, key):
        video = self.videos[number]
        video.widths[key] = 10 + next(self.counter) % 30
        place = "" if video.folders[key].startswith("flat") else video.name
        for frame in range(3):
            paint(place, frame, video.widths[key], video.folders[key])

    def single_out(self, number, keys, kind="fix"):
        video = self.videos[number]
        for key in keys:
            video.folders[key] = f"{kind}{next(self.counter)}"
            self.edit(number, key)
        flags = {"gt": "--masks ", "edge": "--map edge="}
        options = " ".join(flags[key] + video.folders[key] for key in keys)
        succeed(f"{self.start} {self.clips}/{video.name}.mp4 {options}")

    def rename(self, number, name=None):
        video, name = self.videos[number], name or f"v{next(self.counter)}x"
        move(video.name, name, self.clips, *{"masks", "edges", *video.folders.values()})
        video.name = name
        self.write_rows()

    def swap(self, number, other):
        name, other_name = self.videos[number].name, self.videos[other].name
        self.rename(number), self.rename(other, name), self.rename(number, other_name)

    def move_all(self):
        self.clips = shutil.move(self.clips, f"place{next(self.counter)}")
        Path("clips").mkdir(exist_ok=True)
        succeed(f"{self.start} {self.clips}")

    def remove(self, number):
        video = self.videos[number]
        if all(other is video or other.name != video.stored_name for other in self.videos.values()):
            succeed(f"{self.bare} --remove {video.stored_name}")
            video.is_removed = True

    def restore(self, number, is_alone):
        video = self.videos[number]
        alone = f"{self.start} {self.clips}/{video.name}.mp4"
        succeed(alone if is_alone else f"{self.bare} --confirm {video.stored_name}")
        video.is_removed = False

    def check(self):
        for key in ("gt", "edge"):
            clips = read_clips(self.command, key)
            assert {n: int(clip[key][0, 0, 4].sum()) for n, clip in clips.items()} == {
                n: video.widths[key] for n, video in self.videos.items() if not video.is_removed
            }, key
        assert all(n == clip["label"] for n, clip in read_clips(self.command, "label").items())


def take_step(project, rng):
    kept = [number for number, video in project.videos.items() if not video.is_removed]
    number, other = rng.sample(kept, 2)
    updates = [project.bare, f"{project.start} {project.clips}", f"{project.bare} --force"]
    match rng.choice(STEPS):
        case "own":
            keys = rng.choice([["gt"], ["edge"], ["gt", "edge"]])
            project.single_out(number, keys, rng.choice(["fix", "flat"]))
        case "rename":
            project.rename(rng.choice([*project.videos]))
            project.check()  # a renaming outdates nothing
            succeed(rng.choice(updates))
        case "swap":
            project.swap(number, other)
            project.check()  # a renaming outdates nothing
            succeed(rng.choice(updates))
        case "edit":
            project.edit(number, rng.choice(["gt", "edge"]))
            succeed(project.bare)
        case "add" if len(project.videos) < 6:
            project.add()
            succeed(project.bare)
        case "lend":
            file = Path(project.clips, f"{project.videos[number].name}.mp4")
            lent = file.rename("lent.mp4")
            succeed(rng.choice(updates))
            project.check()
            lent.rename(file)
        case "move":
            project.move_all()
        case "remove" if len(kept) > 2:
            project.remove(number)
        case "restore" if removed := project.videos.keys() - kept:
            project.restore(min(removed), is_alone=rng.random() < 0.5)


@ROADS
@pytest.mark.parametrize("seed", [2, 11])
def test_consistent_changes_never_stop_and_keep_each_label(command, seed):
    project, rng = Project(command), random.Random(seed)
    for _ in range(10):
        take_step(project, rng)
        project.check()
    succeed(project.bare)
    project.check()


@ROADS
def test_a_video_that_leaves_its_own_masks_behind_stops_the_update(command):
    project = Project(command)
    project.single_out(1, ["gt"])
    move("v0x", "other", "clips", "masks", "edges")
    project.videos[1].name = "other"
    project.write_rows()
    assert "would get other masks" in refuse(project.bare).error


@ROADS
def test_a_later_video_at_the_path_of_a_removed_one_has_no_part_in_its_command(command):
    project = Project(command)
    project.single_out(1, ["gt"], "flat")
    Path("clips/v0x.mp4").unlink()
    project.remove(1)
    project.add()
    shutil.rmtree("masks/v0x"), shutil.rmtree("edges/v0x")
    project.videos.pop(1)
    project.rename(4, "v0x")
    for _ in range(2):
        succeed(project.bare)
        project.check()


@ROADS
def test_a_grown_list_of_files_leaves_a_video_its_own_masks(command):
    project = Project(command, "clips/v0x.mp4 clips/v2x.mp4 clips/v4x.mp4")
    project.single_out(1, ["gt"])
    project.add()
    succeed(" ".join([project.start, *(f"clips/{v.name}.mp4" for v in project.videos.values())]))
    project.check()


@ROADS
def test_none_takes_a_map_only_from_the_named_videos(command):
    project = Project(command)
    result = succeed(f"{project.start} clips/v0x.mp4 --map edge=none")
    assert "changed: v0x" in result.text and "v2x" not in result.text
    project.videos[1].widths["edge"] = 0
    project.check()
    project.edit(2, "edge")
    succeed(project.bare)
    project.check()
    project.single_out(1, ["edge"])
    project.check()


@ROADS
def test_masks_that_move_with_their_videos_are_followed(command):
    project = Project(command)
    Path("disk").mkdir()
    shutil.move("clips", "disk"), shutil.move("masks", "disk")
    succeed(f"{project.start} disk/clips")
    project.videos[1].folders["gt"] = "disk/masks"
    project.edit(1, "gt")
    succeed(project.bare)
    project.check()


@ROADS
def test_a_folder_is_still_read_if_its_videos_are_removed_or_have_own_commands(command):
    project = Project(command)
    project.remove(1)
    project.single_out(2, ["gt"]), project.single_out(3, ["gt"])
    succeed(project.bare)
    project.check()
    project.add()
    succeed(project.bare)
    project.check()


def test_a_client_sends_the_video_that_it_restores():
    project = Project(IMPORT)
    project.single_out(1, ["gt"])
    project.remove(1)
    assert list_left_out(Path("datasets/lab"), ["clips"]) == ["v0x"]
    assert list_left_out(Path("datasets/lab"), ["clips/v0x.mp4"]) == []


@ROADS
@pytest.mark.parametrize("source", ["flat", "flat/{frame}.png"])
def test_the_files_of_an_only_video_stay_its_own_in_a_grown_list(command, source):
    record("a", 1), record("b", 2)
    for frame in range(3):
        paint("", frame, 8, "flat")
    labels = f"--masks {source} --map edge:mask={source}"
    succeed(command.replace("clips --masks masks", f"clips/a.mp4 {labels}"))
    succeed(command.replace("clips --masks masks", "clips/a.mp4 clips/b.mp4"))
    for frame in range(3):
        paint("", frame, 9, "flat")
    succeed("import --own lab" if command == IMPORT else "pack lab.zarr")
    for key in ("gt", "edge"):
        clips = read_clips(command, key)
        assert clips[1][key][0, 0, 4].sum() == 9 != clips[2][key][0, 0, 4].sum()
