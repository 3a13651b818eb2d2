"""A StopIteration in a user's code is an error. It never ends a loop of ours as if it were done."""

import itertools
import traceback
from dataclasses import replace

import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader

import vsodpipe as vp
from helpers.made_frames import Made
from helpers.systems import needs_posix
from vsodpipe import flows, models
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.runtime.cluster import map_unordered
from vsodpipe.stream.spec import specify_stage

FRAMES = np.random.default_rng(0).integers(0, 255, (6, 32, 48, 3), np.uint8)


def stop_at(call, function):
    """Return `function` such that it raises StopIteration from this `call` on, counted from 0."""
    calls = itertools.count()

    def call_or_stop(*arguments):
        if next(calls) >= call:
            raise StopIteration
        return function(*arguments)

    return call_or_stop


def make_dataset(place):
    class Subclass(vp.VideoDataset):
        pass

    stage = Stage(name="t", network=None, data=Data(size=(12, 16), sample="clip", clip=1))
    spec = specify_stage([Made((6,))], stage, None, ())
    if place == "clip_sampler":
        return Subclass(replace(spec, clip_sampler=stop_at(2, lambda anchor, rng: [anchor.frame])))
    if place == "transform":
        return Subclass(spec, transform=stop_at(2, dict), check_transform=False)
    setattr(Subclass, place, stop_at(2, getattr(vp.VideoDataset, place)))
    return Subclass(spec)


def load_until_error(loader):
    """Return the error that ends an epoch; empty if there is none."""
    try:
        list(loader)
    except RuntimeError as error:
        # Left to the garbage collector, a worker would take seconds to end.
        traceback.clear_frames(error.__traceback__)
        return str(error)
    return ""


FORKED = {"num_workers": 1, "multiprocessing_context": "fork"}
IN_WORKER = [pytest.mark.slow, needs_posix("fork")]


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
@pytest.mark.parametrize("place", ["transform", "clip_sampler", "__getitem__"])
@pytest.mark.parametrize("options", [{}, pytest.param(FORKED, marks=IN_WORKER)])
def test_an_epoch_of_a_data_loader(place, options):
    assert f"{place} raised StopIteration" in load_until_error(
        DataLoader(make_dataset(place), **options)
    )


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
@pytest.mark.parametrize("place", ["transform", "clip_sampler", "__getitem__"])
@pytest.mark.parametrize("options", [{}, {"threads": 0}, pytest.param(FORKED, marks=IN_WORKER)])
def test_an_epoch_of_a_video_loader(place, options):
    assert "raised StopIteration" in load_until_error(
        vp.VideoLoader(make_dataset(place), **options)
    )


def compute_zero_flow(first, second):
    return np.zeros((*first.shape[:2], 2), np.float32)


class PairwiseEngine:
    fingerprint = {"engine": "pairwise"}
    parallel_pairs = True
    say = staticmethod(flows.silent)

    def __init__(self):
        self.flow = stop_at(2, compute_zero_flow)

    def plan(self, height, width, direction="forward", gap=1):
        return flows.MemoryPlan(batch=1, volume="none", bytes=1)

    def clip(self, frames, direction="forward", gap=1):
        return flows.pairwise(self.flow, frames, direction, gap, least=1)


class MappingEngine(PairwiseEngine):
    """Its iterator takes the StopIteration for its end, and so gives too few flows."""

    def clip(self, frames, direction="forward", gap=1):
        return itertools.starmap(self.flow, itertools.pairwise(frames))


class SerialMappingEngine(MappingEngine):
    parallel_pairs = False


ENGINES = [
    lambda: stop_at(2, compute_zero_flow),
    PairwiseEngine,
    MappingEngine,
    SerialMappingEngine,
]
FAILURE = (RuntimeError, ValueError, vp.VsodpipeError)


@pytest.mark.parametrize("create_engine", ENGINES)
def test_the_flow_of_an_engine(create_engine):
    with pytest.raises(FAILURE):
        list(vp.optical_flow(FRAMES, create_engine()))
    with pytest.raises(FAILURE):
        vp.FlowEstimator(create_engine())(torch.from_numpy(FRAMES).movedim(-1, 1)[None])


class LazyFrames:
    def __init__(self):
        self.read = stop_at(4, FRAMES.__getitem__)

    def __len__(self):
        return len(FRAMES)

    def __getitem__(self, index):
        return self.read(index)


class UnreadableFrame:
    def __array__(self, *arguments, **keywords):
        raise StopIteration


def test_a_frame_that_cannot_be_converted():
    with pytest.raises(RuntimeError, match="a frame raised StopIteration"):
        list(vp.read_frames([*FRAMES, UnreadableFrame()]))


@pytest.mark.parametrize("create_frames", [LazyFrames, lambda: [*FRAMES, UnreadableFrame()]])
def test_the_frames_of_write_store(create_frames, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(FAILURE, match="StopIteration"):
        vp.write_store("s.zarr", {"v": {"img": create_frames()}}, size="native", quiet=True)


@pytest.mark.parametrize("threads", [1, 2])
def test_the_tasks_of_a_job(threads):
    with pytest.raises(RuntimeError, match="raised StopIteration"):
        list(map_unordered(stop_at(2, str), range(5), None, threads=threads))


ENGINE_FILE = """
import itertools
import numpy as np
from vsodpipe import flows

calls = iter(range(2))

def flow(first, second):
    next(calls)
    return np.zeros((*first.shape[:2], 2), np.float32)
"""
CLIP_METHOD = """
class Engine:
    fingerprint = {"engine": "own"}
    say = staticmethod(flows.silent)
    parallel_pairs = PARALLEL

    def plan(self, height, width, direction="forward", gap=1):
        return flows.MemoryPlan(batch=1, volume="none", bytes=1)

    def clip(self, frames, direction="forward", gap=1):
        return itertools.starmap(flow, itertools.pairwise(frames))

def create(name):
    return Engine()
"""


@pytest.mark.slow
@pytest.mark.parametrize("parallel", [None, False, True])
@pytest.mark.parametrize("command", [("flow",), ("pack", "--out", "s.zarr")])
def test_a_command_with_an_engine(vsodpipe, data_root, tmp_path, command, parallel):
    factory = "" if parallel is None else CLIP_METHOD.replace("PARALLEL", str(parallel))
    (tmp_path / "own.py").write_text(ENGINE_FILE + factory)
    code, _, err = vsodpipe(*command, "TINY_train", "--engine", "own.py")
    assert code and "Please report it" not in err, err


NETWORK_FILE = """
import torch

def stop():
    next(iter(()))

class Net(torch.nn.Module):
    frames_per_clip = 2

    def __init__(self):
        super().__init__()
        self.head = torch.nn.Conv2d(3, 1, 1)

    def forward(self, img):
        if FORWARD_STOPS and img.count_nonzero():
            stop()
        return self.head(img.flatten(0, 1)).unflatten(0, img.shape[:2])
"""


@pytest.mark.slow
@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize(
    "hook",
    [
        "FORWARD_STOPS = True",
        "def loss(logits, gt): stop()",
        "def objective(network, sample, stage, epoch): stop()",
        "def augment_batch(sample, stage): stop()",
        "def clip_sampler(anchor, rng): stop()",
        "def sample_transform(sample): stop()",
    ],
)
def test_a_training_names_the_line(vsodpipe, source, tmp_path, monkeypatch, hook, workers):
    monkeypatch.setattr(models, "_registered", {})
    (tmp_path / "net.py").write_text(f"{NETWORK_FILE}\nFORWARD_STOPS = False\n{hook}\n")
    settings = ("--set", "data.size=[32, 32]", "--set", "epochs=1", "--workers", workers)
    code, _, err = vsodpipe("train", "net.py", "--manifest", source.file, *settings)
    assert code and "net.py, line 5" in err and "StopIteration" in err, err
