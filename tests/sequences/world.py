"""A user's own files, in which each frame, mask, flow vector and label shows whose it is.

A frame has its *code* as black and white bars: the number of its recording, and its serial number
there. A mask has that code and its version. Nothing here uses vsodpipe.
"""

import csv
import json
import os
import random
import shutil
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

import av
import cv2
import numpy as np

from helpers.videos import write_file

BARS = 16
SERIALS = 16
"""A recording has fewer frames than this, and a mask fewer versions."""
RECORDINGS = 64
PAINTED = 15
"""The version of a mask that was painted in the dataset."""
COLOURS = {"linked": 255, "zipped": 255, "converted": 1, "coloured": (0, 0, 200)}
"""The kinds of mask images, and the value of their objects."""
EXPORTS = ("shared", "coco", "npy")
"""The further kinds, which `export_masks` writes from such images."""


def draw_frame(code: int) -> np.ndarray:
    bars = np.array([40 + 170 * (code >> bit & 1) for bit in range(BARS)], np.uint8).repeat(8)
    return np.tile(bars[None, :, None], (16, 1, 3))


def draw_mask(code: int, version: int, value: object = 255) -> np.ndarray:
    """Return a mask whose bars lie in a few rows, so that most of it is background."""
    mask = np.zeros((16, 8 * BARS, *np.shape(value)), np.uint8)
    mask[3:7, draw_frame(version * RECORDINGS * SERIALS + code)[0, :, 0] > 125] = value
    return mask


def read_frame(frame: np.ndarray) -> int:
    return int((frame[4, 4::8, 0] > 125) @ (1 << np.arange(BARS)))


def read_mask(mask: np.ndarray) -> tuple[int, int]:
    """Return the code and the version of a mask."""
    bars = mask[4, 4::8].reshape(BARS, -1).any(axis=1)
    version, code = divmod(int(bars @ (1 << np.arange(BARS))), RECORDINGS * SERIALS)
    return code, version


def read_files(files: Iterable[Path]) -> set[int]:
    """Return the codes of all frames in some images and video files."""
    codes = set()
    for file in files:
        if file.suffix == ".jpg":
            codes.add(read_frame(cv2.imread(str(file))))
        elif file.suffix == ".mp4" and file.stat().st_size > 100:
            with av.open(str(file)) as video:
                codes |= {read_frame(f.to_ndarray(format="rgb24")) for f in video.decode()}
    return codes


def erase(path: Path) -> None:
    shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)


def save_image(file: Path, image: np.ndarray) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.unlink(missing_ok=True)  # as editors do, so that no link is followed
    cv2.imwrite(str(file), image)


@dataclass(eq=False)
class Recording:
    """A video of the user. Its file, its masks and its row each have a place, as `day1/clip2`."""

    number: int
    serials: list[int]
    place: str
    """Empty once its file is deleted."""
    mask_place: str
    row_place: str
    masks: dict[int, int] = field(default_factory=dict)
    """Serial number -> version."""
    corrections: int = 0
    is_broken: bool = False
    is_removed: bool = False

    @property
    def label(self) -> int:
        return 100 * self.number + self.corrections

    def encode(self, serial: int) -> int:
        return self.number * SERIALS + serial


@dataclass(frozen=True)
class Layout:
    """How the user keeps the files."""

    videos: str
    """`files` or `folders`."""
    masks: str = "linked"
    tables: str = "paths"
    """One table with `paths`, `stems` or the paths of a `laptop`, or one `beside` each video."""
    is_nested: bool = False
    has_namesakes: bool = False
    """Whether two folders may have videos of the same name."""
    has_segments: bool = False


class World:
    """The files in the working folder. Each edit returns what it concerned, or None."""

    def __init__(self, layout: Layout, chance: random.Random) -> None:
        self.layout = layout
        self.chance = chance
        self.recordings: list[Recording] = []
        self.seen: dict[int, str] = {}
        """The place at which the last update has seen each recording."""
        self.given_up: set[tuple[int, int]] = set()
        """The masks that the user has overwritten."""
        self.tables: dict[Path, list[tuple[object, ...]]] = {}
        self._numbers = count(1)

    def list_usable(self) -> list[Recording]:
        return [r for r in self.recordings if r.place and not (r.is_broken or r.is_removed)]

    def locate(self, place: str) -> Path:
        return Path("clips", place + (".mp4" if self.layout.videos == "files" else ""))

    def write_frames(self, recording: Recording) -> None:
        path = self.locate(recording.place)
        frames = {serial: draw_frame(recording.encode(serial)) for serial in recording.serials}
        if path.suffix:
            write_file(path, [*frames.values()])
        for serial, frame in frames.items() if not path.suffix else ():
            if not (file := path / f"{serial:05d}.jpg").exists():
                save_image(file, frame)

    def write_mask(self, recording: Recording, serial: int) -> None:
        code, value = recording.encode(serial), COLOURS.get(self.layout.masks, 255)
        mask = draw_mask(code, recording.masks[serial], value)
        save_image(Path("masks", recording.mask_place, f"{serial:05d}.png"), mask)

    def export_masks(self) -> str:
        """Write all masks into one folder, as arrays or as COCO; return the value of `--masks`."""
        erase(folder := Path("export")), folder.mkdir()
        images, annotations = [], []
        for number, file in enumerate(sorted(Path("masks").rglob("*.png"))):
            mask, place = cv2.imread(str(file), 0), file.parent.relative_to("masks")
            if self.layout.masks == "shared":
                shutil.copyfile(file, folder / f"{place.name}_{file.name}")
            elif self.layout.masks == "npy":
                (folder / place).mkdir(parents=True, exist_ok=True)
                np.save(folder / place / f"{file.stem}.npy", mask > 0)
            else:
                edges = np.flatnonzero(np.diff(mask.T.ravel() > 0)) + 1
                runs = {"size": mask.shape, "counts": np.diff([0, *edges, mask.size]).tolist()}
                name = f"{place}/{file.stem}.jpg"
                images.append({"id": number, "file_name": name, "height": 16, "width": 8 * BARS})
                annotations.append({"image_id": number, "category_id": 1, "segmentation": runs})
        if not images:
            return "export"
        categories = [{"id": 1, "name": "bars"}]
        content = {"images": images, "annotations": annotations, "categories": categories}
        (folder / "coco.json").write_text(json.dumps(content))
        return "export/coco.json"

    def write_tables(self) -> None:
        """Write the tables that have changed. Segments have the label of their recording."""
        tables: dict[Path, list[tuple[object, ...]]] = {}
        for recording in (recording for recording in self.recordings if recording.row_place):
            path = self.locate(recording.row_place)
            file = path.with_name("metadata.csv") if self.layout.tables == "beside" else None
            cell = {
                "beside": path.name,
                "paths": path,
                "stems": recording.row_place,
                "laptop": Path("/home/me/videos", *path.parts[1:]),
            }[self.layout.tables]
            tables.setdefault(file or Path("labels.csv"), []).append((cell, recording.label))
        for file in self.tables.keys() - tables.keys():
            file.unlink(missing_ok=True)
        for file, rows in tables.items():
            if rows != self.tables.get(file):
                self._write_table(file, rows)
        self.tables = tables

    def _write_table(self, file: Path, rows: list[tuple[object, ...]]) -> None:
        rows = [("file_name", "label"), *rows]
        if self.layout.has_segments:  # no two recordings have the same bounds
            parts = [(cell, label, 0, 50 + label // 100) for cell, label in rows[1:]]
            rows = [(*rows[0], "start_frame", "end_frame"), *parts]
        file.parent.mkdir(parents=True, exist_ok=True)
        with open(file, "w", newline="") as stream:
            csv.writer(stream).writerows(rows)

    def _choose_place(self) -> str | None:
        """Return a free place. There are few, so that names are reused."""
        folders = ("day1/", "day2/") if self.layout.is_nested else ("",)
        names = range(1, 5 if self.layout.has_namesakes else 8)
        identify = str if self.layout.has_namesakes else os.path.basename
        used = {identify(p) for r in self.recordings for p in (r.place, r.mask_place, r.row_place)}
        places = [f"{folder}clip{number}" for folder in folders for number in names]
        free = [place for place in places if identify(place) not in used]
        return self.chance.choice(free) if free else None

    def _pick(self) -> Recording:
        return self.chance.choice(self.list_usable())

    def _pick_spare(self) -> Recording | None:
        return self._pick() if len(self.list_usable()) > 2 else None

    def _pick_tidy(self) -> list[Recording]:
        """Return the recordings whose file, masks and row have the same place, at random."""
        tidy = [r for r in self.list_usable() if r.place == r.mask_place == r.row_place]
        return self.chance.sample(tidy, len(tidy))

    def note_places(self) -> None:
        """Remember that a command has seen the files."""
        self.seen = {recording.number: recording.place for recording in self.list_usable()}

    def follow_files(self) -> bool:
        """Give masks and rows the names of their files; return whether any had others."""
        lagging = [r for r in self.recordings if r.place and r.place != r.mask_place]
        for recording in lagging:
            self._relocate(recording, recording.place)
        return bool(lagging)

    def _move(self, old: Path, new: Path) -> None:
        if old.exists() and old != new:
            new.parent.mkdir(parents=True, exist_ok=True)
            old.rename(new)

    def _relocate(self, recording: Recording, place: str) -> None:
        self._move(self.locate(recording.place), self.locate(place))
        self._move(Path("masks", recording.mask_place), Path("masks", place))
        recording.place = recording.mask_place = recording.row_place = place

    def _forget(self, recording: Recording) -> str:
        erase(self.locate(recording.place))
        erase(Path("masks", recording.mask_place))
        self.recordings.remove(recording)
        return recording.place

    def add_video(self, place: str | None = None) -> str | None:
        if place := place or self._choose_place():
            serials = list(range(self.chance.randint(5, 7)))
            recording = Recording(next(self._numbers), serials, place, place, place)
            self.recordings.append(recording)
            self.write_frames(recording)
            for serial in serials:
                if serial in (0, serials[-1]) or self.chance.random() < 0.7:
                    recording.masks[serial] = 0
                    self.write_mask(recording, serial)
        return place

    def correct_archived(self) -> str | None:
        """Correct a mask of a video whose file is deleted."""
        absent = [r for r in self.recordings if not (r.place or r.is_removed)]
        return self.correct_mask(self.chance.choice(absent)) if absent else None

    def correct_mask(self, recording: Recording | None = None) -> str:
        recording = recording or self._pick()
        serial = self.chance.choice(recording.serials)
        versions = range(recording.masks.get(serial, -1) + 1)
        self.given_up.update((recording.encode(serial), version) for version in versions)
        recording.masks[serial] = len(versions)
        self.write_mask(recording, serial)
        return f"{recording.mask_place} {serial}"

    def delete_mask(self) -> str | None:
        recording = self._pick()
        if not (serials := sorted(recording.masks)[1:-1]):
            return None
        serial = self.chance.choice(serials)
        del recording.masks[serial]
        Path("masks", recording.mask_place, f"{serial:05d}.png").unlink()
        return f"{recording.mask_place} {serial}"

    def correct_label(self) -> str:
        recording = self._pick()
        recording.corrections += 1
        return recording.row_place

    def rename_all(self) -> str | None:
        """Rename a video, its masks and its row."""
        recording, place = self._pick(), self._choose_place()
        if place is None:
            return None
        change = f"{recording.place} to {place}"
        self._relocate(recording, place)
        return change

    def rename_file(self) -> str | None:
        """Rename only the file of a video that a command has seen."""
        recording, place = self._pick(), self._choose_place()
        if place is None or self.seen.get(recording.number) != recording.mask_place:
            return None
        self._move(self.locate(recording.place), self.locate(place))
        old, recording.place = recording.place, place
        return f"{old} to {place}"

    def reuse_name(self) -> str | None:
        """Rename a video with its masks and its row, and give its name to a new video."""
        place, tidy = self._choose_place(), self._pick_tidy()
        if not (place and tidy):
            return None
        old = tidy[0].place
        self._relocate(tidy[0], place)
        self.add_video(old)
        return f"{old} to {place}"

    def renumber(self) -> str | None:
        """Delete a video, and let others move up, with their masks and rows."""
        tidy = self._pick_tidy()[:3]
        if len(tidy) < 2 or len(self.list_usable()) < 3:
            return None
        places = [recording.place for recording in tidy]
        self._forget(tidy[0])
        for recording, place in zip(tidy[1:], places, strict=False):
            self._relocate(recording, place)
        return " <- ".join(places)

    def swap(self) -> str | None:
        if len(tidy := self._pick_tidy()) < 2:
            return None
        first, second = (recording.place for recording in tidy[:2])
        for recording, place in ((tidy[0], "spare"), (tidy[1], first), (tidy[0], second)):
            self._relocate(recording, place)
        return f"{first} and {second}"

    def delete_all(self) -> str | None:
        return (recording := self._pick_spare()) and self._forget(recording)

    def delete_file(self) -> str | None:
        """Delete a video that a command has seen, but not its masks or its row."""
        recording = self._pick_spare()
        if recording and self.seen.get(recording.number) == recording.mask_place:
            erase(self.locate(recording.place))
            place, recording.place = recording.place, ""
            return place
        return None

    def replace_all(self) -> str | None:
        """Record over a video, with new masks and a new row."""
        tidy = self._pick_tidy()
        return self.add_video(self._forget(tidy[0])) if tidy else None

    def delete_frame(self) -> str | None:
        recording = self._pick()
        if self.layout.videos == "files" or len(recording.serials) < 5:
            return None
        recording.serials.remove(serial := self.chance.choice(recording.serials[1:-1]))
        (self.locate(recording.place) / f"{serial:05d}.jpg").unlink()
        if recording.masks.pop(serial, None) is not None:
            Path("masks", recording.mask_place, f"{serial:05d}.png").unlink()
        return f"{recording.place} {serial}"

    def append_frame(self) -> str | None:
        recording = self._pick()
        if self.layout.videos == "files" or recording.serials[-1] == SERIALS - 1:
            return None
        recording.serials.append(serial := recording.serials[-1] + 1)
        recording.masks[serial] = 0
        self.write_frames(recording)
        self.write_mask(recording, serial)
        return recording.place

    def add_broken_video(self) -> str | None:
        """Add a download that has failed, with its masks and its row."""
        if self.layout.videos == "files" and (place := self.add_video()):
            self.recordings[-1].is_broken = True
            self.locate(place).write_bytes(b"no video")
            return place
        return None

    def repair_video(self) -> str | None:
        for recording in (recording for recording in self.recordings if recording.is_broken):
            recording.is_broken = False
            self.write_frames(recording)
            return recording.place
        return None
