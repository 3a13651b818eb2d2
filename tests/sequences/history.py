"""Random histories of a project: a user edits the files of `world`, and repeats the same commands.

After each update, these rules hold:

- Each present video is stored once, with the frames, masks, flow and label of a first run.
- Each absent video has its frames and its corrected masks.
- A stop for `--confirm` has changed nothing.
- A reader has stopped before the update exactly if that has changed what it reads, and none stops
  afterwards. A dry run, another store of the same videos and the project's original hide nothing.
  This is also tried after each single edit, with the command `update`.
- No frame, mask, flow or file of the user is lost, unless the user has given it up.
- Each printed command works: a remedy ends its error, and a restore brings back what it names.
"""

import json
import os
import random
import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Collection, Iterator
from contextlib import chdir, contextmanager
from dataclasses import dataclass, replace
from itertools import count, pairwise
from pathlib import Path
from unittest import mock

import cv2
import numpy as np

from sequences import shell, world
from sequences.model import require
from sequences.world import PAINTED, SERIALS, Layout, World
from vsodpipe import VideoDataset
from vsodpipe.errors import DataError
from vsodpipe.flows import engines
from vsodpipe.io.files import is_leftover
from vsodpipe.store.reader import Store

DATASET = Path("datasets/lab")
STORE = "lab.zarr"
COPY = "copy.zarr"
OTHER = "other.zarr"
SPLIT = "datasets/lab.split.zarr"
RESULTS = (DATASET, Path(STORE), Path("unpacked"), Path("maps"))
ENGINES = str(Path(__file__).with_name("engines"))
EDITS = {
    **{"add_video": 6, "correct_mask": 5, "delete_mask": 3, "correct_label": 3},
    **{"rename_all": 2, "rename_file": 2, "reuse_name": 1, "renumber": 1, "swap": 1},
    **{"delete_all": 1, "delete_file": 1, "replace_all": 1, "delete_frame": 2, "append_frame": 1},
    **{"add_broken_video": 2, "repair_video": 2, "correct_archived": 3, "copy_project": 1},
    **{"remove_video": 1, "paint_mask": 3, "prune_manifest": 1, "leave_file": 2},
}
"""The edits of `World` and `User`, and their weights."""
_COMMAND = re.compile(r": ((?:vsodpipe|cp) .*?)\.?$", re.MULTILINE)


@dataclass(frozen=True)
class Habits:
    """What the user types."""

    command: str
    """`pack`, or `import` with `flow`, `manifest` and `pack`."""
    layout: Layout
    stride: int = 1
    skips_bad: bool = False
    has_copy: bool = False
    """Whether the tables are given to a copy of the store."""
    zips_videos: bool = False
    varies_options: bool = False
    """Whether some updates have `--force` or another stride."""
    sideline: str = ""
    """What else the user has: a `dry run`, an `other store`, or the store of a `split`."""
    engine: str = f"{ENGINES}/codes.py"
    """Printed commands can name only an engine that is no file."""

    @classmethod
    def sample(cls, chance: random.Random) -> Habits:
        command = chance.choice(("pack", "import"))
        is_nested = chance.random() < 0.5
        has_segments = command == "pack" and chance.random() < 0.25
        tables = ("paths", "stems", "laptop", *(() if has_segments else ("beside", "beside")))
        layout = Layout(
            videos=chance.choice(("files", "folders")),
            masks=chance.choice(
                ("linked", "linked", "converted", "coloured", "zipped", *world.EXPORTS)
            ),
            tables=chance.choice(tables),
            is_nested=is_nested,
            has_namesakes=is_nested and command == "pack",
            has_segments=has_segments,
        )
        if layout.masks == "shared":
            layout = replace(layout, has_namesakes=False)
        sidelines = ("split",) if command == "import" else ("dry run", "other store")
        can_zip = command == "import" and not is_nested and layout.tables != "paths"
        return cls(
            command,
            layout,
            stride=chance.choice((1, 1, 1, 2)),
            skips_bad=command == "pack" and (has_segments or chance.random() < 0.4),
            has_copy=command == "pack" and not has_segments and chance.random() < 0.3,
            zips_videos=can_zip and chance.random() < 0.2,
            varies_options=chance.random() < 0.2,
            sideline=chance.choice(("", *sidelines)),
            engine="codes",
        )


@dataclass
class StoredVideo:
    codes: list[int]
    masks: dict[int, tuple[int, int]]
    """The code of a frame -> the code and the version of its mask."""
    vectors: list[tuple[int, int]]
    label: int | None


class Refusal(Exception):
    """A command has stopped without a command as its remedy, which ends a history."""


class Tidied(Exception):
    """After a stop, the user has renamed masks and rows, and begins the update again."""


def hash_results() -> dict[Path, object]:
    """Return what the files of all datasets and stores hold. Unpacked sources do not count."""
    files = (file for root in (DATASET, *Path().glob("*.zarr")) for file in root.rglob("*"))
    return {
        file: os.readlink(file) if file.is_symlink() else hash(file.read_bytes())
        for file in files
        if not file.is_dir()
    }


def read_store(url: str | Path) -> dict[str, StoredVideo]:
    if not Path(url, "zarr.json").exists():
        return {}
    store = Store(str(url))
    labels = store.read_attributes().get("label", [None] * len(store.videos))
    videos = {}
    for number, name in enumerate(store.videos):
        codes = list(map(world.read_frame, store.read_clip(name, slice(None), "img")))
        annotated = np.flatnonzero(store.annotated(number)).tolist()
        masks = {codes[n]: world.read_mask(store.read(number, n, "gt")) for n in annotated}
        flows = store.read_clip(name, slice(None), "flow") if "flow" in store.arrays else ()
        vectors = [(int(flow[0, 8, 8]), int(flow[1, 8, 8])) for flow in flows[:-1]]
        videos[name] = StoredVideo(codes, masks, vectors, labels[number])
    return videos


def find_stop(url: str, keys: tuple[str, ...]) -> str:
    """Return why a new reader of these `keys` stops; empty if it does not."""
    try:
        VideoDataset(url, keys=keys, flow="vectors")
    except DataError as error:
        return str(error)
    return ""


def select_read(videos: dict[str, StoredVideo], keys: tuple[str, ...]) -> dict[str, object]:
    """Return what a reader of these `keys` gets of each video."""
    fields = [{"img": "codes", "gt": "masks", "label": "label"}[key] for key in keys]
    return {name: [getattr(video, field) for field in fields] for name, video in videos.items()}


def list_files(folder: Path, pattern: str) -> list[Path]:
    """Return the files that a user can find, also those that are set aside."""
    files = sorted(folder.rglob(pattern))
    return [f for f in files if f.is_file() and not any(map(is_leftover, f.parts))]


def read_work(root: Path = Path()) -> set[object]:
    """Return all frames and masks below `root`, and the texts of the user."""
    files = (*list_files(root, "*.*g"), *list_files(root, "*.mp4"))
    copies = {"unpacked", "maps", ".sources", "drawn.zip_FILES", "export"}
    images = [file for file in files if copies.isdisjoint(file.parts)]
    frames = [file for file in images if not file.parent.name.startswith("FLOW")]
    work: set[object] = set(world.read_files(frames))
    masks = [f for f in frames if f.suffix == ".png" and "OBJECT_IDS" not in f.parts]
    work |= {world.read_mask(cv2.imread(str(file))) for file in masks}
    for store in root.rglob("*.zarr"):
        for video in read_store(store).values() if "FLOW" not in str(store) else ():
            work |= {*video.codes, *video.masks.values()}
    return work | {file.read_text() for file in list_files(root, "note*.txt")}


def list_flow() -> dict[tuple[object, ...], list[str]]:
    """Return the flow images of each video of the dataset, by the files and codes of its frames."""
    videos = {}
    for video in DATASET.glob("[!.]*/"):
        images = sorted(video.glob("RGB/*.jpg"))  # a link may have lost its file
        codes = frozenset(world.read_files(filter(Path.exists, images)))
        videos[*images, codes] = [file.name for file in list_files(video / "FLOW", "*.jpg")]
    return videos


class User:
    """Works in the current folder."""

    def __init__(self, habits: Habits, seed: int) -> None:
        self.habits = habits
        self.chance = random.Random(seed)
        self.world = World(habits.layout, self.chance)
        self.log = [str(habits)]
        self.said = ""
        """What the commands of the last update have printed."""
        self._stride = habits.stride
        self._named_tables: set[Path] = set()
        self._removals: list[str] = []
        self._edited_texts: set[bytes] = set()
        self._painted: set[int] = set()
        self._has_traded_names = False
        self._notes = count()

    # Edits of the results. Each returns what it concerned, or None.

    def remove_video(self) -> str | None:
        names = {video.codes[0] // SERIALS: name for name, video in read_store(STORE).items()}
        usable = [r for r in self.world.list_usable() if r.number in names]
        if len(usable) < 3:
            return None
        recording = self.chance.choice(usable)
        recording.is_removed = True
        self._removals += ["--remove", names[recording.number]]
        return names[recording.number]

    def paint_mask(self, image: Path | None = None) -> str | None:
        images = [file for file in sorted(DATASET.glob("*/RGB/*.jpg")) if file.exists()]
        if not images:
            return None
        image = image or self.chance.choice(images)
        (code,) = world.read_files([image])
        stored = read_store(STORE).get(image.parts[-3])
        if not stored or code not in stored.codes:  # the link leads to another video by now
            return None
        self._painted.add(code)
        self.world.given_up.update((code, version) for version in range(PAINTED))
        world.save_image(image.parents[1] / f"GT/{image.stem}.png", world.draw_mask(code, PAINTED))
        return str(image)

    def prune_manifest(self) -> str | None:
        """Delete a row of the txt list, or a frame of the JSON file."""
        file = Path("manifests", self.chance.choice(["lab.txt", "lab.json"]))
        if self.habits.command != "import":
            return None
        self._edited_texts.discard(file.read_bytes())
        if file.suffix == ".txt":
            file.write_text("".join(file.read_text().splitlines(keepends=True)[:-1]))
        else:
            content = json.loads(file.read_text())
            del content["datasets"][0]["videos"][0]["frames"][-1:]
            file.write_text(json.dumps(content))
        self._edited_texts.add(file.read_bytes())
        return str(file)

    def leave_file(self, folder: Path | None = None) -> str:
        folders = [path for result in RESULTS for path in sorted(result.glob("**/"))]
        visible = [path for path in folders if not any(part[0] == "." for part in path.parts)]
        file = (folder or self.chance.choice(visible)) / f"note{next(self._notes)}.txt"
        file.write_text(file.name)
        return str(file)

    def copy_project(self) -> str:
        """Go on in a copy, and spoil the files of the original."""
        original = Path.cwd()
        copy = original.with_name(f"copy{next(self._notes)}")
        os.chdir(shutil.copytree(original, copy, symlinks=True))
        for file in (*original.glob("masks/**/*.png"), *original.glob("export/*.png")):
            world.save_image(file, world.draw_mask(0, 0))
        for file in (*original.glob("*.csv"), *original.glob("export/**/*.[jn][sp]*")):
            file.write_text("spoilt")
        return copy.name

    def edit(self, name: str) -> None:
        if name == "add_broken_video" and not self.habits.skips_bad:
            return
        if subject := getattr(self if hasattr(self, name) else self.world, name)():
            self.log.append(f"# {name} {subject}")
            self._has_traded_names |= name in ("swap", "renumber", "reuse_name")

    # Commands

    def list_commands(self, force: bool = False) -> list[str]:
        """Return the commands of an update, and write the tables and archives that they read."""
        habits, layout = self.habits, self.habits.layout
        self.world.write_tables()
        source = "'clips/*/clip*'" if layout.is_nested and layout.videos == "folders" else "clips"
        if habits.zips_videos:
            source = shutil.make_archive("card", "zip", "clips")
        masks = "masks"
        if layout.masks == "zipped":
            masks = shutil.make_archive("drawn", "zip", "masks")
        elif layout.masks in world.EXPORTS:
            masks = self.world.export_masks()
        reading = f"{source} --masks {masks} --stride {self._stride}{' --force' if force else ''}"
        first, *further = sorted(self.world.tables)
        further = [table for table in further if force or table not in self._named_tables]
        flow = f"--engine {habits.engine} --cuts none"
        removal = shlex.join(self._removals)
        if habits.command == "import":
            return [
                f"import --own lab {reading} --attributes {first} {removal}",
                *(f"import --own lab --attributes {table}" for table in further),
                f"flow lab {flow} --format jpg --format vectors",
                "manifest lab",
                f"pack lab --size native --flow vectors --out {STORE}",
                *[f"unpack {STORE} --out unpacked --force"] * habits.varies_options,
                *self._list_split_commands(),
            ]
        pack = f"pack {reading} {flow} --size native --flow vectors --out {STORE} {removal}"
        pack += " --skip-bad" if habits.skips_bad else ""
        table = f"--{'segments' if layout.has_segments else 'attributes'} {first}"
        commands = [f"{pack} {table}"]
        if habits.has_copy:
            commands = [pack, f"pack {STORE} {table} --out {COPY}"]
        return [*commands, *(f"pack {self.result} --attributes {table}" for table in further)]

    def _list_split_commands(self) -> list[str]:
        force = " --force" * self.habits.varies_options
        return [
            "manifest lab --where 'frame < 4' --name split",
            f"pack manifests/split.json --size native --flow vectors --out {SPLIT}{force}",
        ] * (self.habits.sideline == "split")

    @property
    def result(self) -> str:
        return COPY if self.habits.has_copy else STORE

    def type(self, line: str) -> shell.Result:
        self.log.append(f"vsodpipe {line}")
        result = shell.run_command(shlex.split(line))
        self.log += re.findall("^(?:warning|error): .*", result.text, re.MULTILINE)
        self.said += result.text
        return result

    def obey(self, advice: str) -> None:
        """Run printed commands, all of which have to work unless they meet a broken video."""
        for command in re.split(" && |, then ", advice):
            if command.startswith("cp "):
                self.log.append(command)
                subprocess.run(command, shell=True, check=True)
            else:
                result = self.type(command.removeprefix("vsodpipe "))
                if result.value is None and "not a video that FFmpeg can read" in result.error:
                    return
                require(result.value is not None, "a printed command fails", result.error)

    def insist(self, line: str) -> None:
        """Run a command. If its error names a command, that has to end the error."""
        before = hash_results()
        if (result := self.type(line)).value is not None:
            return
        if "--confirm" in result.error:
            is_unchanged = hash_results() == before or self.habits.zips_videos
            require(is_unchanged, "a stop has changed something", line)
            if self.world.follow_files():
                raise Tidied
        if not (remedies := _COMMAND.findall(f"error: {result.error}")):
            raise Refusal(result.error)
        self.obey(remedies[0])
        require(self.type(line).value is not None, "the remedy does not end the error", line)

    @contextmanager
    def try_out(self, title: str) -> Iterator[None]:
        """Undo all that the block does to the project."""
        project, said = Path.cwd(), self.said
        backup = project.with_name(f"backup{next(self._notes)}")
        shutil.copytree(project, backup, symlinks=True)
        self.log.append(f"# begin to try {title}")
        yield
        self.log.append("# undo the try")
        shutil.rmtree(project)
        backup.rename(project)
        os.chdir(project)
        self.said = said

    def update(self) -> None:
        """Repeat the commands, check their result, and try out the commands that they print."""
        force = self.habits.varies_options and self.chance.random() < 0.3
        if force and self.chance.random() < 0.5 and self._can_change_stride():
            self._stride = 3 - self._stride
        commands = self.list_commands(force)
        self._distract(commands[0])
        readers = self._open_readers()
        before, stored_before = read_work(), read_store(STORE)
        flow_before = {} if force else list_flow()
        self.said = ""
        try:
            self._run_commands(commands, flow_before)
        except Tidied:
            readers = {}
            self._run_commands(self.list_commands(force), flow_before)
        removed = {r.number for r in self.world.recordings if r.is_removed}
        is_plain = not (force or self._removals or "--confirm" in self.said)
        self._check_readers(readers if is_plain else {})
        self._named_tables = set(self.world.tables)
        self._removals = []
        self._has_traded_names = False
        self.world.note_places()
        self.check_nothing_lost(before, removed, force)
        self._check_result()
        if not force:
            self._check_absent(stored_before)
        for line in self.said.splitlines():
            if (advice := _COMMAND.findall(line)) and line.startswith(("warning", "note")):
                with self.try_out("the advice"):
                    self._follow_advice(line, advice[0], stored_before)

    def _can_change_stride(self) -> bool:
        """The absent videos of a dataset would keep the old one, which stops the import."""
        present = {recording.number for recording in self.world.list_usable()}
        stored = {video.codes[0] // SERIALS for video in read_store(STORE).values()}
        return not self.habits.has_copy and (self.habits.command == "pack" or stored <= present)

    def _distract(self, pack: str) -> None:
        """Run a command that reads the same sources, but leaves the store as it is."""
        pack = pack.partition(" --remove")[0].replace(" --force", "")
        if self.habits.sideline == "dry run":
            self.type(f"{pack} --dry-run")
        elif self.habits.sideline == "other store":
            self.type(f"{pack.replace(STORE, OTHER)} --confirm '*'")
            world.erase(Path(OTHER)), world.erase(Path("manifests/other.json"))

    def _open_readers(self) -> dict[tuple[str, tuple[str, ...]], tuple[str, dict[str, object]]]:
        """Return for each store and some keys why a reader stops, and what the store has."""
        readers = {}
        for url in (url for url in (self.result, SPLIT) if Path(url, "zarr.json").exists()):
            videos = read_store(url)
            for keys in (("img",), ("img", "gt"), ("img", "label")):
                readers[url, keys] = find_stop(url, keys), select_read(videos, keys)
        return readers

    def _check_readers(self, before: dict) -> None:
        for reader, (stop, videos) in self._open_readers().items():
            require(not stop, "a reader stops after the update", stop)
            old_stop, old_videos = before.get(reader, ("", {}))
            changed = [name for name in old_videos if old_videos[name] != videos.get(name)]
            if self.habits.command == "import" and self.habits.layout.videos == "folders":
                # `pack` drops a video whose linked frames are gone, and `update` asks first.
                changed = [name for name in changed if name in videos or old_stop]
            require(old_stop or not changed, "a reader has missed a change", f"{reader} {changed}")
            is_excused = self._may_stop_needlessly(reader[0], old_stop)
            require(changed or not old_stop or is_excused, "a needless stop", old_stop)

    def _may_stop_needlessly(self, url: str, stop: str) -> bool:
        """An archive is compared as a whole, and a video also with the frames that are left out.

        Links and the rows of a copy lead to another video until its new name is recorded.
        """
        has_links = self.habits.command == "import" and self.habits.layout.videos == "folders"
        if self._has_traded_names and (has_links or self.habits.has_copy):
            return True
        is_part = url == SPLIT or self._stride > 1
        is_archive = "changed files: " in stop and ".zip" in stop
        return is_archive or (is_part and "differs from its sources" in stop)

    def _run_commands(self, commands: list[str], flow_before: dict) -> None:
        for command in commands:
            self.insist(command)
            if command.startswith("import"):
                kept = (flow_before.get(video, flow) == flow for video, flow in list_flow().items())
                require(all(kept), "lost flow", command)

    def _try_update(self) -> None:
        self.list_commands()
        readers = self._open_readers()
        with self.try_out("update"):
            if self.type("update").value is None:
                require(self._is_excused(), "update fails", self.log[-1])
                return
            self._check_pairing(read_store(self.result))
            self._check_readers(readers)

    def _is_excused(self) -> bool:
        """Return whether the last error is about the user's files, and not about the command."""
        causes = ("--skip-bad", "--confirm", "was made with other settings")
        return any(words in self.log[-1] for words in causes)

    def _follow_advice(self, line: str, advice: str, stored: dict[str, StoredVideo]) -> None:
        if "To restore them" not in line:
            self.obey(advice)
            return
        work, updated = read_work(), read_store(STORE)
        self.obey(advice)
        if "manifests/" in line:
            is_opened = self.type("stats manifests/lab.json").value
            has_edited_list = Path("manifests/lab.txt").read_bytes() in self._edited_texts
            require(is_opened or has_edited_list, "a restore is refused", line)
            return
        self.said = ""
        for command in self.list_commands():
            self.insist(command)
        require("~" not in self.said, "a restore leaves files behind", self.said)
        self.check_nothing_lost(work)
        now = read_store(STORE)
        self._check_pairing(now)
        for name in now.keys() & updated.keys() & stored.keys():
            old_masks, masks = stored[name].masks, now[name].masks
            require(masks.keys() >= updated[name].masks.keys(), "a restore drops masks", name)
            if re.search(rf"[( ]{re.escape(name)}[,)/]", line) and "..." not in line:
                dropped = (old_masks.keys() - updated[name].masks.keys()) & set(now[name].codes)
                require(dropped <= masks.keys(), "a restore does not restore", f"{name}: {line}")
        for file in re.findall(r"[\w-]+/GT/\d+\.png", line):
            previous = Path(advice.split()[-2], file).read_bytes()
            require((DATASET / file).read_bytes() == previous, "a restore does not last", file)

    # Checks

    def check_nothing_lost(
        self, before: set[object], removed: Collection[int] = (), force: bool = False
    ) -> None:
        """`removed` are the numbers of the recordings that the user has given up."""
        work = read_work()
        lost = set()
        for item in before - work - self.world.given_up:
            code = item[0] if isinstance(item, tuple) else item
            if isinstance(code, int):
                if code // SERIALS not in removed and not self._is_given_up(code, force):
                    lost.add(item)
            elif isinstance(item, str):
                lost.add(item)
        texts = {file.read_bytes() for file in list_files(Path("manifests"), "lab.*")}
        lost |= self._edited_texts - texts
        require(not lost, "lost work", str(lost))

    def _is_given_up(self, code: int, force: bool) -> bool:
        """`--force` gives up the frames that it replaces, and `--remove` those that it names."""
        is_deleted = code not in {r.encode(s) for r in self.world.list_usable() for s in r.serials}
        return is_deleted and (force or "removed" in self.said)

    def _check_pairing(self, videos: dict[str, StoredVideo]) -> None:
        for name, video in videos.items():
            numbers = {code // SERIALS for code in video.codes}
            require(len(numbers) == 1, "mispaired frames", name)
            require(all(c == mask[0] for c, mask in video.masks.items()), "mispaired masks", name)
            require(video.vectors == list(pairwise(video.codes)), "mispaired flow", name)
            has_own_label = video.label is None or video.label // 100 in numbers
            require(has_own_label, "mispaired label", f"{name}: {video.label}")

    def _check_result(self) -> None:
        videos = read_store(self.result)
        self._check_pairing(videos)
        by_number: dict[int, list[StoredVideo]] = {}
        for video in videos.values():
            by_number.setdefault(video.codes[0] // SERIALS, []).append(video)
        for recording in self.world.list_usable():
            fault = self._find_difference(recording, by_number.get(recording.number, []))
            require(fault is None, str(fault), recording.place)

    def _check_absent(self, before: dict[str, StoredVideo]) -> None:
        """A dataset cannot keep the frames that it has only linked."""
        if self.habits.command == "import" and self.habits.layout.videos == "folders":
            return
        absent = {r.number: r for r in self.world.recordings if not (r.place or r.is_removed)}
        after = read_store(STORE)
        for name, video in before.items():
            if video.codes[0] // SERIALS in absent and name in after:
                is_same = (after[name].codes, after[name].vectors) == (video.codes, video.vectors)
                require(is_same, "an absent video has changed", name)
                fits = self._has_masks(absent[video.codes[0] // SERIALS], after[name])
                is_left = self._may_keep_masks() and after[name].masks == video.masks
                require(fits or is_left, "an absent video has outdated masks", name)
            elif video.codes[0] // SERIALS in absent:
                require("removed" in self.said, "an absent video is gone", name)

    def _may_keep_masks(self) -> bool:
        """Another video may have the name, and a store knows only part of a folder in segments."""
        layout = self.habits.layout
        return layout.has_namesakes or (layout.has_segments and layout.videos == "folders")

    def _has_masks(self, recording: world.Recording, video: StoredVideo) -> bool:
        expected = {recording.encode(serial): v for serial, v in recording.masks.items()}
        codes = set(video.codes) - self._painted
        return all(video.masks.get(c, (c, None))[1] == expected.get(c) for c in codes)

    def _find_difference(self, recording: world.Recording, found: list[StoredVideo]) -> str | None:
        if len(found) != 1:
            return "stored twice" if found else "missing"
        (video,) = found
        serials = recording.serials[:: self._stride]
        if self.habits.command == "import":  # which counts by the numbers of the files
            serials = [serial for serial in recording.serials if serial % self._stride == 0]
        codes = list(map(recording.encode, serials))
        if video.codes != codes:
            return "outdated frames"
        if not self._has_masks(recording, video):
            return "outdated masks"
        return None if video.label == recording.label else "outdated label"

    def play(self, rounds: int) -> None:
        """Start a project, and edit and update it. Raises Fault or Refusal, with the log."""
        try:
            for _ in range(3):
                self.edit("add_video")
            self.update()
            for _ in range(rounds):
                edits = self.chance.choices(
                    [*EDITS], [*EDITS.values()], k=self.chance.randint(1, 3)
                )
                for name in edits:
                    self.edit(name)
                    self._try_update()
                self.update()
        except Exception as error:
            error.add_note("\n".join(self.log))
            raise


def play_history(seed: int) -> str:
    """Play the history of a seed. Return `ok`, or else what was refused."""
    habits = Habits.sample(random.Random(f"habits {seed}"))
    with tempfile.TemporaryDirectory() as folder:
        (project := Path(os.path.realpath(folder), "project")).mkdir()
        with_engine = mock.patch.object(engines, "__path__", [*engines.__path__, ENGINES])
        with chdir(project), shell.keep_parser(), with_engine:
            user = User(habits, seed)
            try:
                user.play(rounds=5)
            except Refusal as refusal:
                return f"refused: {refusal}"
    return "ok"
