"""Propagate the objects of the first frame along the flow, and evaluate them by object.

vsodpipe pack DAVIS17_train --engine dis --direction both --size 192x336 --out objects.zarr
python examples/propagate_objects.py objects.zarr
"""

import sys

import torch
from torch import Tensor, nn

import vsodpipe as vp

layers = [nn.Conv2d(7, 16, 3, padding=1), nn.ReLU(), nn.Conv2d(16, 16, 3, padding=2, dilation=2)]
network = nn.Sequential(*layers, nn.ReLU(), nn.Conv2d(16, 1, 3, padding=4, dilation=4))
optimiser = torch.optim.Adam(network.parameters(), lr=3e-3)
criterion = nn.BCEWithLogitsLoss(pos_weight=torch.tensor(4.0))  # or small objects fade away


def propagate(masks: Tensor, before: Tensor, img: Tensor, flow: Tensor) -> Tensor:
    """Return the logits of the N objects of `masks`, (N, 1, H, W), in the following frame `img`."""
    warped = vp.warp(masks, flow.expand(len(masks), -1, -1, -1))
    change = (img - vp.warp(before[None], flow[None])).expand(len(masks), -1, -1, -1)
    colour = (masks * before).sum((2, 3), True) / masks.sum((2, 3), True).clamp(min=1)
    return 8 * warped - 4 + network(torch.cat([warped, change, img - colour], dim=1))


def pair_with_growing_gap(anchor, rng):
    """Return the anchor and a later annotated frame; the largest gap grows with each epoch."""
    later = [frame for frame in anchor.annotated if frame > anchor.frame] or [anchor.frame]
    return [anchor.frame, rng.choice(later[: 1 + anchor.epoch])]


options = {"keys": ("img", "flow_backward", "object_ids"), "flow": "vectors", "compose_flow": True}
dataset = vp.VideoDataset(sys.argv[1], **options)
held_out = dataset.videos[::4]
names = [video for video in dataset.videos if video not in held_out]
pairs = vp.VideoDataset(sys.argv[1], videos=names, clip_sampler=pair_with_growing_gap, **options)
loader = vp.VideoLoader(pairs, shuffle=True, clips_per_video=7)
for _ in range(3):
    for batch in loader:
        img, flow, ids = (batch[key][0] for key in options["keys"])
        masks = (ids == ids[0][ids[0] > 0].unique().view(-1, 1, 1, 1, 1)).float()  # (N, 2, 1, H, W)
        if len(masks):
            optimiser.zero_grad()
            criterion(propagate(masks[:, 0], img[0], img[1], flow[1]), masks[:, 1]).backward()
            optimiser.step()

scores = vp.Scores("davis17")
for video in held_out:
    img, flow, ids = map(dataset.read(video).get, options["keys"])
    objects = ids[0][ids[0] > 0].unique()
    masks = (ids[0] == objects.view(-1, 1, 1, 1)).float()
    scores.update(ids[0], ids[0], video)
    for frame in range(1, len(img)):
        masks = propagate(masks, img[frame - 1], img[frame], flow[frame]).detach().sigmoid()
        scores.update(objects[masks.argmax(0)] * (masks.amax(0) > 0.5), ids[frame], video)
print("J&F of {objects} objects in {videos} held-out videos: {jf:.3f}".format(**scores.compute()))
