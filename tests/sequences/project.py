"""A user's project: their own files in one of several forms, and the commands that prepare them."""

import random
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import numpy as np

from sequences import files, footage
from sequences.model import Video

NAME = "toy_train"
FOLDER = f"datasets/{NAME}"
STORE = f"{FOLDER}.zarr"
ENGINE = "--engine dis --preset ultrafast"
FORMS = (
    *("folder", "folder, packed", "folder, decoded", "list", "list, packed"),
    *("imported frames", "imported videos", "imported, packed", "packed videos"),
    *("packed videos, copied", "packed videos, selected and copied"),
)
ORIGINAL = "datasets/original.zarr"
"""The store of which STORE is a copy."""
NETWORK = """import torch
from layers import finish
from sequences import seen


class Net(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.unused = torch.nn.Parameter(torch.zeros(1))

    def forward(self, img, flow):
        return finish(img[:, :1] + flow[:, :1] / 4) + 0 * self.unused


def objective(network, sample, stage, epoch):
    seen.batch_observers[-1](sample)
    return network(sample["img"], sample["flow"]).mean()
"""
"""Its maps depend on the data and on the module `layers`, and not on the order of the training."""


@dataclass
class Footage:
    """A video as the user has it now."""

    video: Video
    masks: dict[int, int]
    """Annotated frame -> how often its mask was corrected."""


@dataclass
class Project:
    """The files of a user in the working directory."""

    form: str
    encoding: str
    has_map: bool
    reading: str
    """What the commands are given: the dataset, its store, its manifest or a selection."""
    videos: dict[str, Footage] = field(default_factory=dict)
    map_version: int = 0
    code_version: int = 0

    @classmethod
    def sample(cls, chance: random.Random) -> Project:
        """Return a random project of two videos, without writing it."""
        form = chance.choice(FORMS)
        has_store = "packed" in form or "decoded" in form
        readings = ["name", "manifest", "selection", *["store"] * has_store]
        reading = chance.choice(readings + ["converted"] * (form == "list"))
        reading = "store" if form in ("folder, decoded", "list, packed") else reading
        has_map = has_store and (reading == "store" or form.startswith("packed videos"))
        encoding = chance.choice(("white", "palette"))
        project = cls(form, encoding, has_map and chance.random() < 0.5, reading)
        for number in (1, 2):
            project.videos[f"v{number}"] = make_footage(number)
        return project

    @property
    def has_video_files(self) -> bool:
        """Whether the videos are files, and not folders of frames."""
        return "videos" in self.form

    @property
    def has_list(self) -> bool:
        """Whether a txt list names the frames."""
        return self.form.startswith("list")

    @property
    def dataset(self) -> str:
        """The name of the dataset that the commands read."""
        return "rows" if self.form == "list" else NAME

    @property
    def first_store(self) -> str:
        """The store that the videos are packed into."""
        return ORIGINAL if self.form.endswith("copied") else STORE

    @property
    def target(self) -> str:
        """What `--manifest` is given."""
        whole = "rows.txt" if self.form == "list" else NAME
        manifests = {"manifest": "manifests/whole.json", "selection": "manifests/part.json"}
        manifests["converted"] = "manifests/rows.json"
        return {"name": whole, "store": STORE, **manifests}[self.reading]

    def list_commands(self) -> Iterator[str]:
        """Yield the commands that prepare the files for a training."""
        whole = "rows.txt" if self.has_list else NAME
        maps = " --map edge=edges" if self.has_map else ""
        if self.form.startswith("imported"):
            yield f"import --own {NAME} clips --masks masks"
        if self.form.startswith("packed videos"):
            yield f"pack clips --masks masks {ENGINE} --size 16x24 --out {self.first_store}{maps}"
        elif self.form == "folder, decoded":
            yield f"pack {NAME} {ENGINE} --size 16x24{maps}"
        else:
            yield f"flow {whole} {ENGINE}"
        if self.form.endswith("packed"):
            out = f" --out {STORE}" if self.has_list else ""
            yield f"pack {whole} --size 16x24{out}{maps}"
        if self.form.endswith("selected and copied"):
            yield f"manifest {ORIGINAL} --where 'frame < 3' --name early"
            yield f"pack manifests/early.json --compression lossless --out {STORE}"
        elif self.form.endswith("copied"):
            yield f"pack {ORIGINAL} --compression lossless --out {STORE}"
        if self.reading == "converted":
            yield "manifest rows.txt"
        if self.reading == "manifest":
            yield f"manifest {whole} --name whole"
        if self.reading == "selection":
            yield f"manifest {whole} --where 'frame > 0' --name part"

    def locate(self, kind: str, name: str, frame: int) -> Path:
        """Return the file of a frame, whose `kind` is RGB or GT."""
        if self.form.startswith("folder"):
            return files.locate_file(FOLDER, "nested", kind, name, frame)
        if self.has_list:
            return files.locate_file("data", "davis", kind, name, frame)
        return Path("clips" if kind == "RGB" else "masks", name, f"{frame:05d}.png")

    def write(self) -> None:
        """Write all files."""
        for name, own in self.videos.items():
            self.write_frames(name, own.video.frames)
            for frame in own.masks:
                self.write_mask(name, frame)
        self.write_lists()
        Path("net.py").write_text(NETWORK)
        self.write_module()

    def write_frames(self, name: str, frames: tuple[int, ...]) -> None:
        """Write some frames of a video, or its whole file, with their maps."""
        video = self.videos[name].video
        if self.has_video_files:
            files.save_video_file(Path("clips", f"{name}.avi"), video)
        for frame in frames:
            if not self.has_video_files:
                files.save_image(
                    self.locate("RGB", name, frame), footage.render_image(video, frame)
                )
            self.write_map(name, frame)

    def write_mask(self, name: str, frame: int) -> None:
        """Write a mask; each correction moves it."""
        own = self.videos[name]
        labels = np.roll(footage.render_labels(own.video, frame), 2 * own.masks[frame], axis=1)
        files.save_labels(self.locate("GT", name, frame), labels, self.encoding)

    def write_map(self, name: str, frame: int) -> None:
        """Write the map of a frame for `pack --map`, if the project has one."""
        if self.has_map:
            depth = footage.render_depth(self.videos[name].video, frame)
            edge = depth + np.uint8(self.map_version if (name, frame) == ("v1", 0) else 0)
            files.save_image(Path("edges", name, f"{frame:05d}.png"), edge)

    def write_lists(self) -> None:
        """Write the list of frames, if the project has one."""
        if self.has_list:
            rows = []
            for name, own in self.videos.items():
                for frame in own.video.frames:
                    mask = self.locate("GT", name, frame) if frame in own.masks else "-"
                    rows.append(f"{self.locate('RGB', name, frame)} {mask}\n")
            Path("rows.txt").write_text("".join(rows))

    def write_module(self) -> None:
        """Write the module that the network imports."""
        Path("layers.py").write_text(f"def finish(x): return 8 * x - 4 - {self.code_version}\n")

    def delete_frame(self, name: str, frame: int) -> None:
        """Delete the last `frame` of a video with its mask, map and flow image."""
        own = self.videos[name]
        own.video = replace(own.video, frames=own.video.frames[:-1])
        own.masks.pop(frame, None)
        for file in (self.locate(kind, name, frame) for kind in ("RGB", "GT")):
            file.unlink(missing_ok=True)
        Path("edges", name, f"{frame:05d}.png").unlink(missing_ok=True)
        if self.form.startswith("folder"):
            Path(FOLDER, name, "FLOW", f"{frame:05d}.jpg").unlink(missing_ok=True)
        self.write_frames(name, ())

    def delete_video(self, name: str) -> None:
        """Delete all that the user has of a video."""
        del self.videos[name]
        for folder in ("clips", "masks", "edges", "data"):
            files.remove_video(folder, name)
        if self.form.startswith("folder"):
            shutil.rmtree(Path(FOLDER, name))


def make_footage(number: int) -> Footage:
    """Return a video of four frames, of which the third has no mask."""
    return Footage(Video(number, frames=(0, 1, 2, 3), size=(32, 48)), {0: 0, 1: 0, 3: 0})
