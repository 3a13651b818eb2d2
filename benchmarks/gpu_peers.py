"""What a lab would run on a GPU in place of our RAFT, for `gpu.py`.

Each function takes torchvision's network and a clip in -1..1, both on the device. It returns a
function without arguments that computes the flow of the clip's consecutive frames.
"""

from collections.abc import Callable
from copy import deepcopy

import torch
from torch import Tensor
from torchvision.models.optical_flow import RAFT
from torchvision.models.optical_flow._utils import make_coords_grid, upsample_flow


def prepare_torchvision(
    network: RAFT, clip: Tensor, updates: int, precision: str
) -> Callable[[], Tensor]:
    """All pairs are one batch, which has autocast in fp16."""
    clip = clip.contiguous()

    def compute_flow() -> Tensor:
        with torch.autocast(clip.device.type, torch.float16, enabled=precision == "fp16"):
            return network(clip[:-1], clip[1:], updates)[-1]

    return compute_flow


def prepare_tuned_script(
    network: RAFT, clip: Tensor, updates: int, precision: str, compiles: bool, is_local: bool
) -> Callable[[], Tensor]:
    """torchvision's parts in channels-last, with one encoding of a frame and one upsampling.

    `compiles` applies torch.compile to the encoders and the update block. `is_local` takes the
    fused lookup of the package localcorr, as ptlflow does.
    """
    network = deepcopy(network).to(memory_format=torch.channels_last)
    clip = clip.contiguous(memory_format=torch.channels_last)
    correlation = network.corr_block
    if is_local:
        from localcorr import get_localcorr_block
    if compiles:
        for part in (network.feature_encoder, network.context_encoder, network.update_block):
            part.compile(dynamic=False)
    grid = make_coords_grid(len(clip) - 1, clip.shape[2] // 8, clip.shape[3] // 8).to(clip.device)
    state_size = network.update_block.hidden_state_size

    def to_channels_last(tensor: Tensor) -> Tensor:
        return tensor.contiguous(memory_format=torch.channels_last)

    @torch.autocast(clip.device.type, torch.float16, enabled=precision == "fp16")
    def compute_flow() -> Tensor:
        features = network.feature_encoder(clip)
        if is_local:
            shape = (correlation.num_levels, correlation.radius)
            look_up = get_localcorr_block(features[:-1], features[1:], *shape)
        else:
            correlation.build_pyramid(features[:-1], features[1:])
            look_up = correlation.index_pyramid
        encoded = network.context_encoder(clip[:-1])
        hidden = to_channels_last(encoded[:, :state_size].tanh())
        context = to_channels_last(encoded[:, state_size:].relu())
        flow = to_channels_last(torch.zeros_like(grid))
        for _ in range(updates):
            windows = to_channels_last(look_up(grid + flow))
            hidden, step = network.update_block(hidden, context, windows, flow)
            flow = flow + step
        mask = network.mask_predictor and network.mask_predictor(hidden).contiguous()
        return upsample_flow(flow.contiguous(), mask)

    return compute_flow
