"""A temporal consistency loss: saliency maps should move with the flow, except where occluded."""

import torch
from torch import nn

import vsodpipe as vp

vp.commands.pack(
    "demo/video.mp4", engine="dis", direction="both", occlusion=True, size=(96, 144), out="b.zarr"
)
data = vp.VideoDataset("b.zarr", frames_per_clip=3, flow="vectors", direction="both")
network = nn.Conv2d(7, 1, 5, padding=2)
for batch in vp.VideoLoader(data, batch_size=4):
    clips = torch.cat([batch["img"], batch["flow"], batch["flow_backward"]], dim=2)
    maps = network(clips.flatten(0, 1)).unflatten(0, clips.shape[:2]).sigmoid()  # (4, 3, 1, H, W)
    following = vp.warp(maps[:, 1:], batch["flow"][:, :-1])  # map t+1, at the pixels of frame t
    visible = 1 - batch["occlusion"][:, :-1]
    loss = (visible * (maps[:, :-1] - following).abs()).sum() / visible.sum().clamp(min=1)
    loss.backward()  # in a training, add it to the loss of the masks
print(f"consistency loss of the last batch: {loss.item():.4f}")
