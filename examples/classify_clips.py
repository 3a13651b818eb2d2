"""A classifier of clips that sees only optical flow, trained from a table of labels."""

from pathlib import Path

import numpy as np
import torch
from torch import nn
from torch.utils.data import DataLoader, WeightedRandomSampler

import vsodpipe as vp

# The videos pan across the scenes of the demo, each in four directions. Pack your own instead.
STEPS = {"left": (0, -2), "right": (0, 2), "up": (-2, 0), "down": (2, 0)}
scenes = vp.VideoDataset("demo/manifests/demo.json", "train", size=(48, 64), dtype=torch.uint8)
videos, rows = {}, ["video,label,scene"]
for number, scene in enumerate(scenes.videos):
    image = scenes.read(scene, [0])["img"][0].permute(1, 2, 0).numpy()
    for label, step in enumerate(STEPS.values()):
        name = f"{number}{'abcd'[label]}"
        videos[name] = {"img": [np.roll(image, np.multiply(step, t), (0, 1)) for t in range(5)]}
        rows.append(f"{name},{label},{scene}")
vp.write_store("pans.zarr", videos, engine="dis", size="native", flow="vectors", quiet=True)
Path("labels.csv").write_text("\n".join(rows))

# Add the labels, and validate on scenes that the training has not seen.
vp.commands.pack("pans.zarr", attributes="labels.csv", quiet=True)
vp.commands.manifest("pans.zarr", hold_out=0.3, by="scene", name="pans-split", quiet=True)
options = {"keys": ("flow", "label"), "flow": "vectors", "frames_per_clip": 4}
train = vp.VideoDataset("manifests/pans-split.json", "train", **options)
val = vp.VideoDataset("manifests/pans-split.json", "val", **options)

labels = torch.tensor(train.read_attributes()["label"])  # of each sample; no frame is read
sampler = WeightedRandomSampler(1 / labels.bincount()[labels], num_samples=400)
torch.manual_seed(0)
network = nn.Sequential(
    nn.Conv3d(2, 8, 3), nn.ReLU(), nn.AdaptiveAvgPool3d(1), nn.Flatten(), nn.Linear(8, len(STEPS))
)
optimiser = torch.optim.AdamW(network.parameters(), lr=1e-2)
for batch in DataLoader(train, batch_size=8, sampler=sampler):
    logits = network(batch["flow"].transpose(1, 2))  # Conv3d wants channels before frames
    loss = nn.functional.cross_entropy(logits, batch["label"])  # int64 (8,)
    optimiser.zero_grad()
    loss.backward()
    optimiser.step()

with torch.no_grad():
    hits = [
        network(batch["flow"].transpose(1, 2)).argmax(1) == batch["label"]
        for batch in vp.VideoLoader(val, batch_size=8)
    ]
print(f"accuracy on other scenes: {torch.cat(hits).float().mean():.0%}")
