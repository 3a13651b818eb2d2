"""The state machine: which commands and changes of files Hypothesis chooses from."""

import os
import shutil
import tempfile
from contextlib import ExitStack, chdir
from dataclasses import replace
from itertools import count
from pathlib import Path
from unittest import mock

from hypothesis import HealthCheck, Phase, note, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule
from hypothesis.stateful import run_state_machine_as_test as run_machine

from sequences import files, shell
from sequences.model import LENGTH, WHERE, Dataset, Video, count_frames
from sequences.player import Player
from vsodpipe.runtime import hints

STEPS = 12
"""Steps of a sequence, without the advice that is followed."""
FOLDERS = {
    "datasets/A_train": {
        "a": Video(1),
        "b": Video(2, has_cut=True),
        "v_g01_c01": Video(3),
        "v_g01_c02": Video(3, start=LENGTH),
    },
    "datasets/B_train": {"c": Video(4), "copy": Video(1), "d": Video(5)},
    files.FLAT: {"a": Video(6), "e": Video(7)},
}
CLIPS = {"a": Video(8), "f": Video(9, has_cut=True)}

CHOICE = st.integers(0, 99)
"""Picks one of the things that there are at the time."""


def choose_option(flag: str, *values: object) -> st.SearchStrategy[tuple[object, ...]]:
    """Return a strategy for an option with one of its `values`; half of the time it is left out."""
    return st.sampled_from([*[()] * len(values), *((flag, value) for value in values)])


def choose_flag(flag: str) -> st.SearchStrategy[tuple[object, ...]]:
    """Return a strategy for a flag, which is mostly left out."""
    return st.sampled_from([(), (), (), (flag,)])


ENGINE = st.sampled_from([("--engine", "dis", "--preset", p) for p in ("medium", "fast")])
STORE_OPTIONS = st.tuples(
    st.sampled_from([(), ("--size", "native"), ("--size", "16x32"), ("--size", "32x32")]),
    choose_option("--compression", "lossless", "jpeg", "video"),
    st.sampled_from([(), (), (), ("--flow", "both"), ("--flow", "images")]),
    choose_flag("--force"),
).map(lambda options: sum(options, ()))
DECODE_OPTIONS = st.tuples(
    st.just(()) | ENGINE, choose_option("--stride", 2), choose_option("--direction", "both")
).map(lambda options: sum(options, ()))
SELECTION = st.one_of(
    st.sampled_from(list(WHERE)).map(lambda expression: ("--where", expression)),
    st.sampled_from([("--sample", 1), ("--sample", 2)]),
    st.integers(0, 9).map(lambda number: ("--hold-out", 0.4, "--seed", number)),
)


class Commands(RuleBasedStateMachine):
    """A working folder with nested and flat datasets and video files, and a user in it."""

    def __init__(self) -> None:
        super().__init__()
        self.stack = ExitStack()
        folder = os.path.realpath(self.stack.enter_context(tempfile.TemporaryDirectory()))
        self.stack.enter_context(chdir(folder))
        self.stack.enter_context(mock.patch.dict(os.environ, XDG_CACHE_HOME=f"{folder}/.cache"))
        os.environ.pop("VSODPIPE_DATA", None)
        self.stack.enter_context(mock.patch.object(hints, "has_gpu", lambda: False))
        self.player = Player()
        self.model = self.player.model
        self.numbers = count(10)
        for path, videos in FOLDERS.items():
            name = Path(path).name
            self.model.folders[path] = Dataset(name, name.partition("_")[2], videos, folder=path)
            for video_name, video in videos.items():
                files.add_video(path, video_name, video)
        for name, video in CLIPS.items():
            files.add_clip(name, video)
            self.model.clips[name] = video

    def teardown(self) -> None:
        note("\n".join(self.player.log))
        self.stack.close()

    def _name_folder(self, choice: int) -> tuple[str, ...]:
        """Return the words that name a dataset of files."""
        path = Path(pick(self.model.folders, choice))
        return (path.name, *(() if path.parent.name == "datasets" else ("--data", path.parent)))

    def _name_any(self, choice: int) -> tuple[str, ...]:
        """Return the words that name a folder, a store or a manifest."""
        made = [*self.model.stores, *self.model.manifests]
        return (pick(made, choice // 3),) if made and choice % 3 else self._name_folder(choice // 3)

    @initialize(has_flow=st.booleans())
    def start(self, has_flow: bool) -> None:
        if has_flow:
            for name in ("A_train", "A_test"):
                self.player.play("flow", name, "--engine", "dis", "--quiet")

    @rule(choice=CHOICE, engine=ENGINE, has_vectors=st.booleans())
    def flow(self, choice: int, engine: tuple[str, ...], has_vectors: bool) -> None:
        formats = ("--format", "jpg", "--format", "vectors") if has_vectors else ()
        self.player.play("flow", *self._name_folder(choice), *engine, *formats)

    @rule()
    def write_manifests(self) -> None:
        self.player.play("manifest")

    @rule(choice=CHOICE, selection=SELECTION, out=choose_option("--out", "lists"))
    def select(self, choice: int, selection: tuple[object, ...], out: tuple[str, ...]) -> None:
        name = f"part{next(self.numbers)}"
        self.player.play("manifest", *self._name_any(choice), *selection, "--name", name, *out)

    @rule(number=st.integers(0, 9))
    def split_two_datasets(self, number: int) -> None:
        split = ("--hold-out", 0.4, "--seed", number)
        self.player.play("manifest", "A_train", "B_train", *split, "--name", f"both{number}")

    @rule(choice=CHOICE, decoding=DECODE_OPTIONS, options=STORE_OPTIONS)
    def pack_folder(self, choice: int, decoding: tuple, options: tuple) -> None:
        self.player.play("pack", *self._name_folder(choice), *decoding, *options)

    @rule(decoding=DECODE_OPTIONS, options=STORE_OPTIONS)
    def pack_clips(self, decoding: tuple, options: tuple) -> None:
        stored = self.model.stores.get("datasets/clips.zarr")
        # a store knows where the masks of its own videos are
        known = {video.recording for video in stored.videos.values()} if stored else set()
        is_complete = known >= {video.recording for video in self.model.clips.values()}
        masks = () if is_complete else ("--masks", files.MASKS)
        self.player.play("pack", "./clips", *masks, *decoding, *options)

    @precondition(lambda self: self.model.stores)
    @rule(choice=CHOICE, options=STORE_OPTIONS)
    def pack_store(self, choice: int, options: tuple) -> None:
        source = Path(pick(self.model.stores, choice))
        self.player.play(
            "pack", source, *options, "--out", f"copy{next(self.numbers)}/{source.name}"
        )

    @precondition(lambda self: any(f.startswith("manifests") for f in self.model.manifests))
    @rule(choice=CHOICE, options=STORE_OPTIONS)
    def pack_manifest(self, choice: int, options: tuple) -> None:
        file = pick([f for f in self.model.manifests if f.startswith("manifests")], choice)
        first, *others = self.model.manifests[file].datasets
        out = ("--out", f"copy{next(self.numbers)}/{first.name}.zarr")
        self.player.play("pack", file, *options, *(out if first.store and not others else ()))

    @precondition(lambda self: self._list_parts())
    @rule(choice=CHOICE)
    def pack_part_over_whole(self, choice: int) -> None:
        parts = self._list_parts()
        place = pick(parts, choice)
        self.player.force_over_whole(place, parts[place])

    def _list_parts(self) -> dict[str, str]:
        """Return the path of each selection whose dataset has a store, and that of this store."""
        manifests = self.model.manifests.items()
        places = {file: own.datasets[0] for file, own in manifests if len(own.datasets) == 1}
        parts = {}
        for place, dataset in {**places, **self.model.folders, **self.model.stores}.items():
            whole = self.model.stores.get(f"datasets/{dataset.name}.zarr")
            if dataset.is_selection and whole is not None and not whole.is_selection:
                if count_frames(dataset) < count_frames(whole):
                    parts[place] = whole.store
        return parts

    @rule(choice=CHOICE)
    def stats(self, choice: int) -> None:
        self.player.play("stats", *self._name_any(choice))

    @precondition(lambda self: self.model.stores)
    @rule(choice=CHOICE)
    def unpack(self, choice: int) -> None:
        out = f"unpacked{next(self.numbers)}"
        self.player.play("unpack", pick(self.model.stores, choice), "--out", out)

    @rule(choice=CHOICE)
    def export(self, choice: int) -> None:
        out = f"export{next(self.numbers)}"
        self.player.play("export", *self._name_any(choice), "--layout", "dpa", "--out", out)

    @rule(choice=CHOICE)
    def evaluate(self, choice: int) -> None:
        manifests = {file: manifest.datasets[-1] for file, manifest in self.model.manifests.items()}
        places = {**self.model.folders, **self.model.stores, **manifests}
        selections = [place for place, dataset in places.items() if dataset.is_selection]
        place = pick(selections if selections and choice % 3 else places, choice // 3)
        self.player.evaluate(place, places[place])

    @rule(choice=CHOICE, has_cut=st.booleans())
    def add_video(self, choice: int, has_cut: bool) -> None:
        video = Video(next(self.numbers), has_cut=has_cut)
        name = f"new{video.recording}"
        place = pick([*FOLDERS, "clips"], choice)
        self.player.log.append(f"# add {name} to {place}")
        if place == "clips":
            files.add_clip(name, video)
            self.model.clips[name] = video
        else:
            files.add_video(place, name, video)
            self._set_videos(place, {**self.model.folders[place].videos, name: video})

    @rule(choice=CHOICE)
    def rename_video(self, choice: int) -> None:
        place = pick(["datasets/B_train", "clips"], choice)
        videos = self.model.clips if place == "clips" else dict(self.model.folders[place].videos)
        old = pick(videos, choice // 2)
        new = f"renamed{next(self.numbers)}"
        self.player.log.append(f"# rename {old} to {new} in {place}")
        videos[new] = videos.pop(old)
        if place == "clips":
            os.rename(files.CLIPS / f"{old}.avi", files.CLIPS / f"{new}.avi")
            shutil.copytree(files.MASKS / old, files.MASKS / new)
        else:
            os.rename(f"{place}/{old}", f"{place}/{new}")
            self._set_videos(place, videos)

    @rule(choice=CHOICE, is_kept=st.booleans())
    def reuse_name(self, choice: int, is_kept: bool) -> None:
        """Replace a video file by another; the old one `is_kept` under a new name, or is gone."""
        name = pick(self.model.clips, choice)
        video = Video(next(self.numbers))
        self.player.log.append(f"# a new video takes the name {name} in clips; {is_kept=}")
        if is_kept:
            moved = f"moved{video.recording}"
            self.model.clips[moved] = self.model.clips[name]
            os.rename(files.CLIPS / f"{name}.avi", files.CLIPS / f"{moved}.avi")
            os.rename(files.MASKS / name, files.MASKS / moved)
        files.add_clip(name, video)
        self.model.clips[name] = video

    @rule(choice=CHOICE)
    def rename_frames(self, choice: int) -> None:
        place = "datasets/B_train"
        name = pick(self.model.folders[place].videos, choice)
        self.player.log.append(f"# rename the frames of {name} in {place}")
        files.rename_frames(place, name)

    @rule(choice=CHOICE)
    def remove_video(self, choice: int) -> None:
        place = pick(FOLDERS, choice)
        videos = dict(self.model.folders[place].videos)
        if len(videos) > 2:
            name = pick(videos, choice // 3)
            self.player.log.append(f"# remove {name} from {place}")
            files.remove_video(place, name)
            del videos[name]
            self._set_videos(place, videos)

    @precondition(lambda self: os.name == "posix" and not os.path.lexists("clips/dangling.avi"))
    @rule()
    def add_dangling_link(self) -> None:
        self.player.log.append("# add a dangling link to clips")
        os.symlink("gone.avi", "clips/dangling.avi")

    def _set_videos(self, folder: str, videos: dict[str, Video]) -> None:
        self.model.folders[folder] = replace(self.model.folders[folder], videos=videos)


def pick(things: object, choice: int) -> str:
    """Return one of some names or paths."""
    names = sorted(things)
    return names[choice % len(names)]


def play_sequences(first_seed: int, sequences: int) -> None:
    """Play random sequences. Raises Fault for the first wrong one, with its commands as a note."""
    limits = settings(
        max_examples=sequences,
        stateful_step_count=STEPS,
        deadline=None,
        database=None,
        suppress_health_check=list(HealthCheck),
        phases=[Phase.generate],  # shrinking would replay a sequence hundreds of times
        report_multiple_bugs=False,
    )
    with shell.keep_parser():
        run_machine(seed(first_seed)(lambda: Commands()), settings=limits)
