"""Code blocks of a documentation page, and small data for their commands."""

import json
import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from PIL import Image
from torchvision.models.optical_flow import raft_small

from helpers import ROOT, backbone, write_video
from vsodpipe import flows, models, synthetic
from vsodpipe.datasets import synthetic_dataset
from vsodpipe.datasets.masks import objects
from vsodpipe.io.video.video_writer import VideoWriter
from vsodpipe.models.recipe import Stage
from vsodpipe.run import demo
from vsodpipe.train import options as train_options

PROGRAMS = (
    *("vsodpipe", "pip", "python", "python3.14", "export", "torchrun", "dask", "curl", "docker"),
    *("tensorboard",),
)
"""First words of shell blocks; other indented blocks show files or output."""
VIDEOS = {"bear": "train", "boat": "train", "dog": "val"}
"""The videos of a small DAVIS, and the list that names each."""
FRAMES = 4
SIZE = (48, 64)
CLIP_SEEDS = {"cat": 8, "fox": 9}
COMMENT = re.compile(r"<!-- (not run|file): (.+) -->")


@dataclass(frozen=True)
class Block:
    """A code block: its language (`sh` for commands, else as fenced), and where it begins."""

    language: str
    text: str
    line: int
    skipped: str = ""
    """Why it is not run, from the comment above it."""
    file: str = ""
    """Where to save it, from the comment above it."""


def blocks(text: str) -> Iterator[Block]:
    """Yield the code blocks of a page, fenced or indented, with continued lines joined."""
    lines = [*text.splitlines(), ""]
    number, comment = 0, {"not run": "", "file": ""}
    while number < len(lines):
        start, line = number, lines[number]
        number += 1
        if found := COMMENT.fullmatch(line):
            comment[found[1]] = found[2]
        elif line.startswith("```") or line.startswith("    "):
            if line.startswith("```"):
                language = line.strip("`")
                while not lines[number].startswith("```"):
                    number += 1
                code = lines[start + 1 : number]
                number += 1
            else:
                while lines[number].startswith("    ") or (
                    not lines[number]
                    and lines[number + 1 :][:1]
                    and lines[number + 1][:4] == " " * 4
                ):
                    number += 1
                code = [line[4:] for line in lines[start:number]]
                language = "sh" if code[0].partition(" ")[0] in PROGRAMS else ""
            joined = re.sub(r"\s*\\\n\s*", " ", "\n".join(code))
            yield Block(language, joined, start + 1, comment["not run"], comment["file"])
            comment = {"not run": "", "file": ""}


def read_commands(page: str, heading: str, changes: dict[str, str], block: int = 0) -> list[str]:
    """Return the lines of a block below `heading`, with the words in `changes` replaced."""
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    code = list(blocks(text.partition(f"# {heading}\n")[2]))[block].text
    for old, new in changes.items():
        assert old in code, f"{page}, {heading}: has no {old}"
        code = code.replace(old, new)
    return code.splitlines()


def small(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a training take one step of a small network, in its first stage, and download nothing."""
    backbone.use(monkeypatch)
    job, create, draw = train_options.Job, flows.create, synthetic_dataset.render_dataset

    def shrunk(name: str, stage: Stage) -> Stage:
        tiny = models.stages(name).get("debug", stage)
        once = {"epochs": 1, "steps_per_epoch": 1, "batch": 2, "accumulate": 1, "scales": (1.0,)}
        is_ours = name in ("objects", "motion")  # small, with weights to start from
        clip = stage.data.clip if is_ours else min(stage.data.clip, 2)
        data = replace(stage.data, size=(32, 64), clip=clip)
        network = stage.network if is_ours or stage.data.features else tiny.network
        if name == "dpa":  # its stages have two different networks
            network = replace(network, images=stage.network.images)
        optim = replace(stage.optim, warmup_steps=0)
        once |= {"optim": optim, "ema_from_start": False}
        return replace(stage, network=network, data=data, **once)

    def small_job(
        name: str, source: Any, stages: tuple[Stage, ...], *rest: Any, **more: Any
    ) -> Any:
        return job(name, source, (shrunk(name, stages[0]),), *rest, **more)

    def small_engine(name: Any, **options: Any) -> flows.Engine:
        if str(name).startswith("raft"):
            options = {**options, "updates": 1, "untrained": not options.get("weights")}
        return create(name, **options)

    def few(name: str, videos: int, *rest: Any, **more: Any) -> Any:
        return draw(name, min(videos, 2), *rest, **{**more, "processes": 1})

    monkeypatch.setattr(train_options, "Job", small_job)
    monkeypatch.setattr(synthetic_dataset, "render_dataset", few)
    monkeypatch.setattr(synthetic_dataset, "BANK", (3, *synthetic_dataset.BANK[1:]))
    monkeypatch.setattr(flows, "create", small_engine)


def find_prose(text: str) -> str:
    """Return a page without its code blocks."""
    return re.sub(r"(?ms)^```.*?^```|^    [^\n]*", "", text)


def write_material(page: str, folder: Path) -> None:
    """Write the downloads, videos and masks that the prose of `page` asks its reader for.

    A file that only its commands name is not written, as the reader would not have it.
    """
    prose = find_prose(page)
    for name, write in MATERIAL.items():
        path = folder / name.replace("~", "home")
        if f"`{name}`" in prose and not path.exists():
            write(path)


def write_davis(folder: Path) -> None:
    for number, (video, split) in enumerate(VIDEOS.items()):
        write_clip(number, folder, f"JPEGImages/480p/{video}", f"Annotations/480p/{video}")
        listed = folder / "ImageSets" / "2016" / f"{split}.txt"
        listed.parent.mkdir(parents=True, exist_ok=True)
        with listed.open("a") as file:
            file.write(f"{video}\n")


def write_duts(folder: Path) -> None:
    write_clip(5, folder, "DUTS-TR/DUTS-TR-Image", "DUTS-TR/DUTS-TR-Mask")


def write_download(folder: Path, videos: tuple[str, ...], img: str, gt: str, seed: int) -> None:
    """Write `videos`, whose frames and masks are in the folders `img` and `gt`; {} is the video."""
    for number, video in enumerate(videos, seed):
        write_clip(number, folder, img.format(video), gt.format(video))


def write_davis17(folder: Path) -> None:
    """Write a small DAVIS-2017, whose masks have two objects and void pixels."""
    write_davis(folder)
    (folder / "ImageSets/2016").rename(folder / "ImageSets/2017")
    for file in folder.glob("Annotations/480p/*/*.png"):
        labels = (np.array(Image.open(file)) > 0).astype(np.uint8)
        labels[:8, :8] = 2
        labels[-2:] = 255
        image = Image.fromarray(labels)
        image.putpalette(objects.PALETTE.tobytes())
        image.save(file)


def write_youtubevos(folder: Path) -> None:
    write_clip(14, folder, "train/JPEGImages/003234408d", "train/Annotations/003234408d")
    for file in sorted(folder.glob("train/*/*/*"), reverse=True):  # it has every fifth frame
        file.rename(file.with_stem(f"{5 * int(file.stem):05d}"))


def write_dog(folder: Path, kind: str) -> None:
    """Write the frames (RGB) or the masks (GT) of a video into the subfolder `dog`."""
    with tempfile.TemporaryDirectory() as scratch:
        write_video(Path(scratch, "dog"), 6, FRAMES)
        shutil.copytree(Path(scratch, "dog", kind), folder / "dog")


def write_mp4(file: Path, seed: int = 7, size: tuple[int, int] = SIZE) -> None:
    file.parent.mkdir(exist_ok=True)
    with closing(VideoWriter(file, size)) as writer:
        for frame in synthetic.make_clip(seed, FRAMES, size=size).img:
            writer.write(frame)
        writer.finish()


def write_clips(folder: Path) -> None:
    for name, seed in CLIP_SEEDS.items():
        write_mp4(folder / f"{name}.mp4", seed)


def write_masks_of_clips(folder: Path) -> None:
    for name, seed in CLIP_SEEDS.items():
        (folder / name).mkdir(parents=True)
        for number, mask in enumerate(synthetic.make_clip(seed, FRAMES, size=SIZE).gt):
            Image.fromarray(mask > 0).save(folder / name / f"{number:05d}.png")


def write_labels(file: Path) -> None:
    frames = range(FRAMES)
    labels = {
        "images": [
            {"id": t, "file_name": f"{t:05d}.jpg", "width": 64, "height": 48} for t in frames
        ],
        "categories": [{"id": 1, "name": "dog"}],
        "annotations": [
            {"id": t, "image_id": t, "category_id": 1, "segmentation": [[8, 8, 40, 8, 40, 32]]}
            for t in frames
        ],
    }
    file.write_text(json.dumps(labels))


MATERIAL = {
    "~/Downloads/DAVIS": write_davis,
    "~/Downloads/DUTS": write_duts,
    "~/Downloads/DAVIS17": write_davis17,
    "~/Downloads/DAVSOD": partial(
        write_download,
        videos=("Training Set/select_0043", "Easy-35/select_0606"),
        img="{}/Imgs",
        gt="{}/GT_object_level",
        seed=10,
    ),
    "~/Downloads/FBMS": partial(
        write_download,
        videos=("Trainingset/bear01", "Testset/camel01"),
        img="{}/Imgs",
        gt="{}/ground-truth",
        seed=12,
    ),
    "~/Downloads/YouTubeVOS": write_youtubevos,
    "frames/": partial(write_dog, kind="RGB"),
    "painted/": partial(write_dog, kind="GT"),
    "edges/": partial(write_dog, kind="GT"),
    "surf.mp4": write_mp4,
    "vsodpipe-demo/video.mp4": partial(write_mp4, size=demo.SIZE),
    "raft-small.pth": lambda file: torch.save(raft_small().state_dict(), file),
    "clips/": write_clips,
    "masks/": write_masks_of_clips,
    "labels.json": write_labels,
}
"""What a page can ask its reader for -> the function that writes it."""


def write_clip(seed: int, base: Path, frames: str, masks: str) -> None:
    """Write a few frames and their masks into two folders below `base`."""
    write_video(base / "clip", seed, FRAMES)
    for kind, name in (("RGB", frames), ("GT", masks)):
        (base / name).parent.mkdir(parents=True, exist_ok=True)
        (base / "clip" / kind).rename(base / name)
    (base / "clip").rmdir()
