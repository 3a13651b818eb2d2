"""Your own network in your own training loop, fed from a manifest."""

import torch
from torch import nn
from torch.utils.data import DataLoader

import vsodpipe as vp

data = vp.VideoDataset("demo/manifests/demo.json", "train", frames_per_clip=4, size=(96, 144))
network = nn.Conv3d(6, 1, 5, padding=2)
optimiser = torch.optim.AdamW(network.parameters(), lr=1e-2)
for batch in DataLoader(data, batch_size=8, shuffle=True):
    clip = torch.cat([batch["img"], batch["flow"]], dim=2)  # (8, 4, 6, 96, 144), values 0..1
    logits = network(clip.transpose(1, 2)).transpose(1, 2)  # Conv3d wants channels before frames
    valid = batch["valid"]  # (8, 4): the frames that have a mask
    loss = nn.functional.binary_cross_entropy_with_logits(logits[valid], batch["gt"][valid])
    optimiser.zero_grad()
    loss.backward()
    optimiser.step()
print(f"loss of the last batch: {loss.item():.3f}")
