"""A temporal consistency loss: saliency maps should move with the flow, except where occluded."""

import torch
from torch import nn
from torchvision.transforms import v2

import vsodpipe as vp

videos = {"demo": {"img": vp.read_frames("demo/video.mp4")}}
vp.write_store("frames.zarr", videos, size=(96, 144), manifest=False)
data = vp.VideoDataset("frames.zarr", frames_per_clip=3, transform=v2.RandomPerspective(0.2))
estimate = vp.FlowEstimator("dis")  # with a GPU, use "raft_large"
network = nn.Conv2d(3, 1, 5, padding=2)
for batch in vp.VideoLoader(data, batch_size=4):
    clips = batch["img"]  # (4, 3, 3, H, W)
    # Stored vectors cannot follow a change of perspective, so the flow is estimated after it.
    forward, backward = estimate(clips, direction="both")  # (4, 2, 2, H, W) each
    consistent = (forward + vp.warp(backward, forward)).norm(dim=2, keepdim=True) < 1
    inside = vp.warp(torch.ones_like(forward[:, :, :1]), forward, padding_mode="zeros") > 0.999
    visible = consistent & inside  # neither occluded nor leaving the frame

    maps = network(clips.flatten(0, 1)).unflatten(0, clips.shape[:2]).sigmoid()  # (4, 3, 1, H, W)
    following = vp.warp(maps[:, 1:], forward)  # map t+1, at the pixels of frame t
    loss = (visible * (maps[:, :-1] - following).abs()).sum() / visible.sum().clamp(min=1)
    loss.backward()  # in a training, add it to the loss of the masks
print(f"consistency loss of the last batch: {loss.item():.4f}")
