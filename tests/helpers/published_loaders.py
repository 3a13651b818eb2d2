"""Loaders that find and pair files as the published code of each layout does.

Each takes the folder of an export and the name of a dataset, and yields the paths (frame, mask,
flow) of its samples. It fails wherever the published loader would.
"""

import os
import random
from pathlib import Path


def pair_by_position(*folders):
    """Pair the sorted images of the folders of frames, masks and flow."""
    suffixes = (".jpg", ".png", ".jpg")
    files = (sorted(f.glob(f"*{end}")) for f, end in zip(folders, suffixes, strict=True))
    return list(zip(*files, strict=True))


def load_dpa_training(root, name):
    samples = pair_by_position(*(root / name / kind for kind in ("RGB", "GT", "FLOW")))
    videos = [frame.name.split(".")[0].split("_")[0] for frame, _, _ in samples]
    for video, sample in zip(videos, samples, strict=True):
        random.Random(0).sample(range(videos.count(video)), 4)  # its reference frames
        yield sample


def load_dpa_test(root, name):
    for video in (root / name).iterdir():
        yield from pair_by_position(*(video / kind for kind in ("RGB", "GT", "FLOW")))


def load_tmo(root, name):
    kinds = ("JPEGImages", "Annotations", "JPEGFlows")
    for video in os.listdir(root / name / kinds[0]):
        yield from pair_by_position(*(root / name / kind / video for kind in kinds))


def load_tmo_training(root, name):
    kinds = ("JPEGImages", "Annotations", "JPEGFlows")
    for video in (root / name / "ImageSets/2016/train.txt").read_text().splitlines():
        yield from pair_by_position(*(root / name / kind / "480p" / video for kind in kinds))


def load_tmo_davis(root, name):
    for video in (root / "DAVIS/ImageSets/2016/val.txt").read_text().splitlines():
        for file in os.listdir(root / "DAVIS/JPEGImages/480p" / video):
            stem = f"480p/{video}/{int(file[:5]):05d}"
            paths = (f"JPEGImages/{stem}.jpg", f"Annotations/{stem}.png", f"JPEGFlows/{stem}.jpg")
            yield tuple(root / "DAVIS" / path for path in paths)


def load_ianet(root, name):
    side = name.rpartition("_")[2]
    for row in (root / f"dataset/{side}/{name}/{side}.txt").read_text().splitlines():
        yield tuple(root / path for path in row.split(" ")[:3])


def load_a2s(root, name):
    base = root / "vsod" / name
    for video in os.listdir(base / "JPEGImages"):
        for file in os.listdir(base / "JPEGImages" / video):
            stem = Path(video, file.split(".")[0])
            frame = base / "JPEGImages" / video / file
            yield frame, base / f"Annotations/{stem}.png", base / f"optical/{stem}.jpg"


def load_smcf_training(root, name):
    kinds = ("Imgs", "ground-truth", "Flow")
    return pair_by_position(*(root / "TrainSet_Flow" / kind for kind in kinds))
