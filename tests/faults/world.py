"""A small working folder for fault tests, and the table of the commands tested there.

To add a command, add an entry to COMMANDS.
"""

import json
import os
import re
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import torch

from helpers import TESTS, write_video
from helpers.raw_sets import RAW, Raw
from helpers.zygote import Zygote
from vsodpipe import record_files

SMALL_STEPS = f"""
from vsodpipe.flows.output import raw
from vsodpipe.models import networks
from vsodpipe.store import schema
from vsodpipe.train import epoch_loop
networks.__path__.append({str(TESTS / "extra_models")!r})
schema.SHARD_BYTES = 4 * 3 * 32 * 40
raw.SHARD_BYTES = 2**18
epoch_loop.SAVE_SECONDS = 0.0
"""
"""What the commands begin with: several shards in a tiny store, and a save after each step."""
Tree = dict[str, object]
"""Path -> bytes of a file, target of a link, None for a folder."""

FLOW = ("flow", "TINY_train", "TINY_test", "--data", "data", "--engine", "dis")
FAST = (*FLOW, "--preset", "ultrafast", "--format", "jpg", "--format", "vectors")
FLAT = ("flow", "FLAT_train", "--data", "flat", "--engine", "dis", "--preset", "ultrafast")
MANIFEST = ("manifest", "--data", "data", "--out", "manifests")
PACK = ("pack", "manifests/tiny.json", "--size", "32x40", "--compression", "lossless")
VIDEOS = ("pack", "downloads/film.avi", "data/TINY_test/dice", "--out", "clips.zarr")
VIDEOS = (*VIDEOS, "--size", "32x40", "--engine", "dis", "--preset", "ultrafast", "--occlusion")
TRAIN = ("train", "plainnet", "--manifest", "manifests/tiny.json", "--device", "cpu")
NEW_RUN = (*TRAIN, "--set", "validate.split=TINY_test", "--set", "ema=0.5", "--run", "runs/r")
TEST = ("test", "plainnet", "--checkpoint", "runs/r", "--manifest", "manifests/tiny.json")
TEST = (*TEST, "--device", "cpu")
PREDICT = ("predict", "downloads/film.avi", "data/TINY_test/dice/RGB", "--checkpoint", "runs/r")
PREDICT = (*PREDICT, "--out", "seen", "--device", "cpu")
EVAL = ("eval", "runs/r/maps", "--manifest", "manifests/tiny.json", "--frames", "all")
STILLS = ("manifest", "--data", "stills", "--out", "stills", "--name", "all")
SMALL = ("--set", "epochs=2", "--set", "batch=2", "--set", "data.size=[64,64]")
SMALL = (*SMALL, "--set", "data.source=files", "--stage", "debug")
SMALL = (*SMALL, "--manifest", "stills/all.json", "--device", "cpu")
CHAIN = ("train", "a2s-v2", "--task", "c", "--run", "runs/chain", *SMALL)
STAGE_1 = ("train", "a2s", "--run", "runs/a2s", "--set", 'data.datasets=["DUTS_train"]', *SMALL)
PSEUDO = (
    "pseudo-labels",
    "--checkpoint",
    "runs/a2s",
    "--manifest",
    "stills/all.json",
    "--task",
    "c",
)
PSEUDO = (*PSEUDO, "--device", "cpu", "--out", "labels")


def _resumed(world: Path) -> tuple[str, ...]:
    return (*TRAIN, "--resume", "runs/r") if (world / "runs/r/run.json").is_file() else NEW_RUN


@dataclass(frozen=True)
class Command:
    """A command and its preparation."""

    argv: tuple[str, ...]
    after: tuple[tuple[str, ...], ...] = ()
    """Commands that create its input."""
    again: Callable[[Path], tuple[str, ...]] | None = None
    """The command that continues it, if that is another one."""
    printed: bool = False
    """Whether its output on stdout is compared too."""


_FLOWS, _LISTED = (FAST,), (FAST, MANIFEST)
_TRAINED = (*_LISTED, NEW_RUN)
_TESTED = (*_TRAINED, TEST)
COMMANDS: dict[str, Command] = {
    "import": Command(("import", "davis", "downloads/DAVIS", "--data", "data")),
    "import-archive": Command(("import", "davis", "downloads/DAVIS.zip", "--data", "data")),
    "import-own": Command(
        ("import", "--own", "MINE_test", "downloads/film.avi", "data/TINY_test/dice/RGB")
        + ("--data", "data")
    ),
    "import-force": Command(
        ("import", "davis", "downloads/DAVIS", "--data", "data", "--force"),
        (("import", "davis", "downloads/DAVIS.zip", "--data", "data"),),
    ),
    "flow": Command(FAST),
    "flow-force": Command((*FAST, "--colour", "video", "--force"), _FLOWS),
    "flow-flat": Command(FLAT),
    "flow-flat-force": Command((*FLAT, "--colour", "radius:9", "--force"), (FLAT,)),
    "manifest": Command((*MANIFEST, "--preview", "2"), _FLOWS),
    "export": Command(
        ("export", "TINY_train", "--layout", "dpa", "--out", "out", "--data", "data"), _FLOWS
    ),
    "pack": Command(PACK, _LISTED),
    "pack-force": Command((*PACK, "--flow", "both", "--force"), (*_LISTED, PACK)),
    "pack-hdf5": Command((*PACK, "--format", "hdf5"), _LISTED),
    "pack-videos": Command(VIDEOS),
    "pack-videos-grow": Command((*VIDEOS, "data/TINY_train/cube"), (VIDEOS,)),
    "pack-videos-map": Command((*VIDEOS, "--map", "edge=data/*/{video}/GT/{frame}.png"), (VIDEOS,)),
    "pack-videos-force": Command((*VIDEOS, "--stride", "2", "--force"), (VIDEOS,)),
    "unpack": Command(("unpack", "data/TINY_train.zarr", "--out", "out"), (*_LISTED, PACK)),
    "train": Command(NEW_RUN, _LISTED, again=_resumed),
    "train-packed": Command(NEW_RUN, (*_LISTED, (*PACK[:2], "--for", "plainnet"))),
    "train-chain": Command(CHAIN, (STILLS,)),
    "pseudo": Command(PSEUDO, (STILLS, STAGE_1)),
    "test": Command(TEST, _TRAINED),
    "test-force": Command(
        (*TEST, "--out", "maps", "--crf", "a2s", "--force"), (*_TRAINED, (*TEST, "--out", "maps"))
    ),
    "predict": Command(PREDICT, _TRAINED),
    "predict-force": Command((*PREDICT, "--crf", "a2s", "--force"), (*_TRAINED, PREDICT)),
    "eval": Command((*EVAL, "--json"), _TESTED, printed=True),
    "report": Command(
        ("report", "runs/r", "--manifest", "manifests/tiny.json", "--frames", "all")
        + ("--out", "report.html"),
        _TESTED,
    ),
}


def build(folder: Path) -> None:
    """Write a download, as folder and as archive, and a data root with three videos."""
    for video, seed, frames in (("ball", 1, 5), ("cube", 2, 4)):
        write_video(folder / "data" / "TINY_train" / video, seed, frames)
    write_video(folder / "data" / "TINY_test" / "dice", 3, 5)
    flat = folder / "flat/FLAT_train/RGB"
    flat.mkdir(parents=True)
    for frame in folder.glob("data/TINY_train/*/RGB/*"):
        shutil.copy(frame, flat / f"{frame.parts[-3]}_{frame.name}")
    downloads = folder / "downloads"
    davis = next(raw for raw in RAW if raw.card == "davis")
    for video in ("bear", "boat"):
        img, gt = (path.replace("bear", video) for path in (davis.img, davis.gt))
        Raw("davis", davis.dataset, video, img, gt, davis.frames).write(downloads)
    shutil.make_archive(str(downloads / "DAVIS"), "zip", downloads, "DAVIS")
    _film(downloads / "film.avi")
    for name, seed in (("DUTS_train", 4), ("ECSSD_test", 5)):
        write_video(folder / "still" / name, seed, 3)
        for kind in ("RGB", "GT"):
            (folder / "stills" / name).mkdir(parents=True, exist_ok=True)
            shutil.move(folder / "still" / name / kind, folder / "stills" / name / kind)
    shutil.rmtree(folder / "still")


def _film(file: Path) -> None:
    import cv2
    import numpy as np

    writer = cv2.VideoWriter(str(file), cv2.VideoWriter.fourcc(*"MJPG"), 10, (32, 24))
    for level in range(4):
        writer.write(np.full((24, 32, 3), 40 * level, np.uint8))
    writer.release()


class World:
    """A folder in which commands run repeatedly from the same initial state."""

    def __init__(self, base: Path) -> None:
        self.folder, self._plain = base / "world", base / "plain"
        build(self._plain)
        self._bases: dict[tuple[tuple[str, ...], ...], Path] = {(): self._plain}
        self._base = base

    def reset(self, zygote: Zygote, after: tuple[tuple[str, ...], ...] = ()) -> None:
        """Restore the state after the given commands, always with the same modification times."""
        known = max((k for k in self._bases if after[: len(k)] == k), key=len)
        self._copy(self._bases[known], self.folder)
        for done in range(len(known), len(after)):
            ended = zygote.run(*after[done])
            assert ended.code == 0, f"{after[done]}: {ended.err}"
            kept = self._base / f"kept{len(self._bases)}"
            self._copy(self.folder, kept)
            self._bases[after[: done + 1]] = kept

    @staticmethod
    def _copy(source: Path, target: Path) -> None:
        if target.exists():
            shutil.rmtree(target)
        shutil.copytree(source, target, symlinks=True)


def tree(folder: Path) -> Tree:
    """Return all files below a folder, including hidden ones; events of runs without times."""
    found: Tree = {}
    for path in sorted(folder.rglob("*")):
        name = path.relative_to(folder).as_posix()
        if path.name.endswith(".vplock"):  # a kill after the last rename leaves this empty file
            continue
        if path.is_symlink():
            found[name] = os.readlink(path)
        elif path.is_dir():
            found[name] = None
        elif path.name == "events.jsonl":
            found[name] = [_untimed(row) for row in path.read_text().splitlines()]
        elif path.name in ("provenance.json", "scores-a2s.json"):
            # The hash of a .pt varies, and so does an inventory that covers the speed in maps.json.
            found[name] = re.sub(r'(_sha256|written)": "[^"]*"', "", path.read_text())
        elif path.name == record_files.MAPS:
            found[name] = re.sub(r',\s*"frames_per_second": [\d.]+', "", path.read_text())
        elif path.suffix == ".pt":  # the bytes that torch writes depend on shared string objects
            found[name] = _plain(_loaded(path))
        else:
            found[name] = path.read_bytes()
    return found


def _untimed(row: str) -> object:
    try:
        values = json.loads(row)
    except ValueError:  # cut off
        return row
    return [values.get(key) for key in ("stage", "epoch", "step", "loss", "lr", "proxy")]


def _loaded(path: Path) -> object:
    try:
        return torch.load(path, weights_only=True)
    except Exception as error:  # a damaged file counts as a difference, whatever the error
        return f"damaged: {error}"


def _plain(value: object) -> object:
    """Return the content of a checkpoint, with type, shape and bytes of each tensor."""
    if isinstance(value, torch.Tensor):
        return str(value.dtype), tuple(value.shape), value.numpy().tobytes()
    if isinstance(value, dict):
        return {key: _plain(inner) for key, inner in value.items()}
    return [_plain(inner) for inner in value] if isinstance(value, list | tuple) else value


def differences(found: Tree, expected: Tree) -> list[str]:
    """Describe the files that are missing, left over or different."""
    said = [f"missing: {name}" for name in expected.keys() - found.keys()]
    said += [f"left over: {name}" for name in found.keys() - expected.keys()]
    both = expected.keys() & found.keys()
    return sorted(said + [f"different: {name}" for name in both if found[name] != expected[name]])
