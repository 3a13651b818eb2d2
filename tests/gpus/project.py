"""The videos, networks and weights of the tests on simulated GPUs."""

from pathlib import Path

import av
import cv2
import numpy as np
import torch
from torchvision.models.optical_flow import raft_small

import vsodpipe as vp
from gpus.calls import run_command
from helpers import write_video

RAFT = {"weights": "raft.pth", "updates": 1}
RAFT_OPTIONS = ("--engine", "raft_small", "--weights", "raft.pth", "--updates", "1")
MANIFEST = "manifests/davis.json"
NETWORKS = """
import torch
from torch import nn

class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.rgb = nn.Conv2d(3, 4, 4, 4)
        self.motion = nn.Conv2d(2, 4, 4, 4)
        self.head = nn.Conv2d(8, 1, 3, padding=1)

    def forward(self, img, flow):
        return self.head(torch.cat([self.rgb(img), self.motion(flow)], 1).tanh())

class Cached(nn.Module):
    frozen_encoder = "rgb"

    def __init__(self):
        super().__init__()
        self.rgb = nn.Conv2d(3, 4, 4, 4)
        self.head = nn.Conv2d(4, 1, 3, padding=1)

    def forward(self, img, features=None):
        return self.head(self.rgb(img) if features is None else features)
"""


class PixelNet(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.head = torch.nn.Conv2d(3, 1, 1)

    def forward(self, img):
        return self.head(img)


def create_project():
    """Fill the working folder.

    It gets raft.pth, net.py, clip.mp4, data.zarr, a `run` of net.py:Net, and a `MANIFEST` of
    DAVIS_train with flow from DIS.
    """
    torch.manual_seed(0)
    torch.save(raft_small().state_dict(), "raft.pth")
    Path("net.py").write_text(NETWORKS)
    with av.open("clip.mp4", "w") as file:
        stream = file.add_stream("libx264", 10, width=124, height=90)
        for frame in make_frames(2, 8):
            file.mux(stream.encode(av.VideoFrame.from_ndarray(frame, "rgb24")))
        file.mux(stream.encode())
    videos = {}
    for seed, count in enumerate((12, 10)):
        frames = make_frames(seed, count)
        videos[f"v{seed}"] = {"img": frames, "gt": [frame[..., 0] > 128 for frame in frames]}
    vp.write_store("data.zarr", videos, engine="dis", flow="vectors", size=(48, 64))
    fit_network("Net", "run", "cpu")
    for seed, (video, count) in enumerate({"bear": 5, "bus": 4}.items()):
        write_video(Path("datasets/DAVIS_train", video), seed, count)
    run_command("flow", "DAVIS_train", "--engine", "dis", "--preset", "ultrafast")
    run_command("manifest")


def make_frames(seed, count):
    """Return a texture that moves by another step in every frame, so that no flows are alike."""
    noise = np.random.default_rng(seed).integers(0, 256, (24, 40, 3), np.uint8)
    texture = cv2.resize(noise, None, fx=8, fy=8, interpolation=cv2.INTER_CUBIC)
    shifts = ((number % 3, number * (number + 3) // 8) for number in range(count))
    return [np.roll(texture, shift, (0, 1))[:90, :124].copy() for shift in shifts]


def fit_network(name, run, device, store="data.zarr", **changes):
    """Train a network of net.py for two epochs of three steps; `changes` are recipe keys."""
    settings = {"steps_per_epoch": 3, "precision": "fp32", **changes}
    if name == "Net":
        settings["data.flow"] = "vectors"
    options = {"size": (48, 64), "epochs": 2, "batch_size": 4, "lr": 0.01, "settings": settings}
    vp.fit(f"net.py:{name}", store, run=run, device=device, **options)


def read_weights(name, run):
    return list(vp.create_model(f"net.py:{name}", run).state_dict().values())


def assert_same_arrays(found, expected, tolerance):
    assert len(found) == len(expected) > 0
    for found_array, expected_array in zip(found, expected, strict=True):
        np.testing.assert_allclose(found_array, expected_array, rtol=0, atol=tolerance)
