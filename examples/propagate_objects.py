"""Propagate the objects of the first frame along the flow, and evaluate them by object.

vsodpipe pack DAVIS17_train --engine dis --direction both --size 192x336 --out objects.zarr
python examples/propagate_objects.py objects.zarr
"""

import sys

import torch
from torch import nn

import vsodpipe as vp

options = {"keys": ("img", "flow_backward", "object_ids"), "flow": "vectors"}
videos = vp.VideoDataset(sys.argv[1], **options).videos
layers = [nn.Conv2d(7, 16, 3, padding=1), nn.ReLU(), nn.Conv2d(16, 16, 3, padding=2, dilation=2)]
network = nn.Sequential(*layers, nn.ReLU(), nn.Conv2d(16, 1, 3, padding=4, dilation=4))
optimiser = torch.optim.Adam(network.parameters(), lr=3e-3)
criterion = nn.BCEWithLogitsLoss(pos_weight=torch.tensor(4.0))  # or small objects fade away


def propagate(
    masks: torch.Tensor, before: torch.Tensor, img: torch.Tensor, flow: torch.Tensor
) -> torch.Tensor:
    """Return the logits of the N objects of `masks`, (N, 1, H, W), in the following frame `img`."""
    warped = vp.warp(masks, flow.expand(len(masks), -1, -1, -1))
    change = (img - vp.warp(before[None], flow[None])).expand(len(masks), -1, -1, -1)
    colour = (masks * before).sum((2, 3), True) / masks.sum((2, 3), True).clamp(min=1)
    return 8 * warped - 4 + network(torch.cat([warped, change, img - colour], dim=1))


def split_objects(ids: torch.Tensor, objects: torch.Tensor) -> torch.Tensor:
    """Return a mask (N, 1, H, W) for each of the `objects` in `ids`, (1, H, W)."""
    return (ids == objects.view(-1, 1, 1, 1)).float()


names = [video for video in videos if video not in videos[::4]]
clips = vp.VideoDataset(sys.argv[1], videos=names, frames_per_clip=2, frame_step=(1, 2), **options)
for batch in vp.VideoLoader(clips, batch_size=1, shuffle=True, clips_per_video=20):
    img, flow, ids = (batch[key][0] for key in options["keys"])
    objects = ids[0][ids[0] > 0].unique()
    if len(objects) and batch["has_object_ids"].all():
        logits = propagate(split_objects(ids[0], objects), img[0], img[1], flow[1])
        optimiser.zero_grad()
        criterion(logits, split_objects(ids[1], objects)).backward()
        optimiser.step()

scores = vp.Scores("davis17")
for video in videos[::4]:  # held out
    frames = list(vp.VideoDataset(sys.argv[1], videos=[video], **options))
    ids = frames[0]["object_ids"]
    objects = ids[ids > 0].unique()
    masks = split_objects(ids, objects)
    for before, frame in zip([None, *frames], frames, strict=False):
        if before is not None:
            masks = propagate(masks, before["img"], frame["img"], frame["flow_backward"])
            masks = masks.detach().sigmoid()
            ids = objects[masks.argmax(0)] * (masks.amax(0) > 0.5)
        scores.update(ids, frame["object_ids"], video)
print("J&F of {objects} objects in {videos} held-out videos: {jf:.3f}".format(**scores.compute()))
