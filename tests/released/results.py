"""Compute what must not change between versions: networks, orders of samples and augmentation.

Checkpoints would otherwise give other maps, and resumed runs other batches. `results.json` was
written with version 4dde91bd installed: `cd tests; python -m released.results`.
"""

import json
import zlib
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch

from helpers import backbone
from helpers.fill import generate_weights, make_input
from helpers.made_frames import Made
from vsodpipe import models
from vsodpipe.models.networks._dbsnet import augment
from vsodpipe.models.recipe import Augment, Data, Stage
from vsodpipe.stream.loader import Clips

FILE = Path(__file__).with_suffix(".json")
DINO = {"encoder": "dinov2"}
DBSNET = {"backbone": "test_resnet", "dim": 6, "heads": 2, "depth": 1, "num_frames": 3}
NETWORKS = {
    "a2s": {"width": 4},
    "a2s dinov2": {"width": 2, **DINO},
    "cornet": {"width": 4},
    "midnet": {"width": 4},
    "ianet": {"width": 3},
    "smcf": {"width": 2, "dim": 8, "group": 2},
    "dpa": {"width": 4},
    "dpa paper": {"width": 4, "ima": True, "real_values": True, **DINO},
    "dbsnet": DBSNET,
    "dbsnet ablated": DBSNET | {"shared_encoder": True, "use_prop": False, "use_codga": False},
    "dbsnet dinov2": {"dim": 8, "num_frames": 1, "context_stride": 16, "subpixel": True, **DINO},
}
"""Narrow networks by their name and variant. The slow tests compare wide ones with the authors'."""

SAMPLING = {
    "frames": {"sample": "frame", "references": 3, "anchor_stride": {"A": 2}},
    "clips": {"clip": 3, "frame_steps": {"A": (4, 1, 2)}, "balanced": {"A": "B"}},
    "groups": {"sample": "group", "clip": 4, "repeat_after": 1},
    "no labels": {"clip": 2, "labels": False, "clips_per_video": 5, "frame_steps": {"A": (3, 2)}},
    "clips per video": {"clip": 3, "clips_per_video": 2, "window": 2},
    "lanes of frames": {"sample": "frame", "window": 3},
    "lanes of references": {"sample": "frame", "references": 1, "window": 1},
    "wide window": {"clip": 2, "window": 9},
}


def project(tensor):
    """Return a number that depends on every value of `tensor`, and on its place."""
    return float((tensor.detach().double() * make_input(0, *tensor.shape)).sum())


def hash_text(value):
    return zlib.crc32(json.dumps(value).encode())


@contextmanager
def compute_in_float64():
    """Make results agree to many digits on every processor."""
    with pytest.MonkeyPatch.context() as patch:
        backbone.use(patch)
        patch.setattr(torch.Tensor, "float", torch.Tensor.double)
        torch.manual_seed(1)
        yield


@compute_in_float64()
def run_network(variant):
    name = variant.split()[0]
    module, network = models.load(name), models.create(name, **NETWORKS[variant]).double()
    shapes = {key: tuple(value.shape) for key, value in network.state_dict().items()}
    trained = [key for key, weight in network.named_parameters() if weight.requires_grad]
    results = {"shapes": hash_text(shapes), "trained": hash_text(trained)}
    network.load_state_dict(generate_weights(shapes, gain=0.9 if name == "smcf" else 1.2))
    network.eval().training = True  # all heads, but no statistics of so small a batch
    batch = (2, 3) if module.SAMPLING == "clip" else (2,)
    sample = {"valid": torch.ones(batch).bool()}
    inputs = models.stages(name)["debug"].data.inputs
    for seed, key in enumerate((*inputs, "gt"), 1):
        channels = (1,) if key == "gt" else (2, 3) if key.startswith("ref_") else (3,)
        sample[key] = make_input(seed, *batch, *channels, 64, 96).double().sigmoid()
    torch.manual_seed(2)
    with torch.no_grad():
        logits = network(*(sample[key] for key in inputs))
    results["loss"] = float(module.loss(logits, sample))
    return results | {head: project(maps - maps.mean()) for head, maps in logits.items()}


@compute_in_float64()
def augment_features():
    """Twelve clips are enough for pasted objects that move, and for some that rest."""
    shapes = {"img": (3, 128, 224), "flow": (2, 64, 112), "features": (4, 16, 28)}
    shapes["gt"] = (1, 128, 224)
    sample = {
        key: make_input(seed, 12, 1, *shape).double().sigmoid()
        for seed, (key, shape) in enumerate(shapes.items(), 1)
    }
    sample["valid"] = torch.arange(12)[:, None] % 2 > 0
    return {key: project(value) for key, value in augment.augment_clips(sample).items()}


class CutVideos(Made):
    def cuts(self, video):
        return (2, 9) if self.lengths[video] > 10 else ()

    def number_shards(self, videos, frames):
        return 20 - (np.cumsum([0, *self.lengths])[videos] + frames) // 3


def load_epoch(variant):
    """Hash the batches of the second epoch of one rank, whose pixels are only flipped."""
    readers = [
        CutVideos((13, 2, 7, 1), "A", shape=(2, 3)),
        CutVideos((5, 17, 12), "B", shape=(2, 3), every=3),
    ]
    data = Data(size=(2, 3), inputs=("img",), **SAMPLING[variant])
    stage = Stage(name="s", network=None, data=data, augment=Augment(flip=0.4), batch=6, seed=3)
    results = {}
    for has_lanes in (True, False):
        clips = Clips(readers, stage, (0.8, 2.3), rank=1, world=2, has_lanes=has_lanes)
        batches = [
            {
                key: (255 * value.float()).round().tolist() if torch.is_tensor(value) else value
                for key, value in sorted(clips.batch(items).items())
            }
            for items in clips.batches(1, 0)
        ]
        results[f"batches, lanes={has_lanes}"] = hash_text(batches)
    plan = clips.sampler.plan_epoch(2)
    results["order"] = hash_text([plan.samples.tolist(), plan.indices.tolist()])
    plain = Clips(readers, replace(stage, batch=5), held_out={("A", "v2")})
    results["unweighted order"] = hash_text(plain.sampler.plan_epoch(0).samples.tolist())
    return results | {"state": clips.state(1, 2).order, "unweighted state": plain.state(0, 1).order}


if __name__ == "__main__":
    torch.set_num_threads(1)
    recorded = {
        "networks": {variant: run_network(variant) for variant in NETWORKS},
        "augmented features": augment_features(),
        "epochs": {variant: load_epoch(variant) for variant in SAMPLING},
    }
    FILE.write_text(json.dumps(recorded, indent=1) + "\n")
