"""Image encoders, and strict loading of their weights from files or downloads.

encoder = ResNet("resnet34")                       # random weights
load_backbones([encoder], "resnet34", "imagenet")  # or a .safetensors or .pth file
"""

from collections.abc import Iterable
from itertools import chain
from pathlib import Path

import torch
from torch import Tensor, nn

from vsodpipe.errors import WeightsError
from vsodpipe.models.networks import _downloads, _hub
from vsodpipe.models.networks._hub import load_strictly, read_state_dict
from vsodpipe.runtime.downloads import DownloadError

MOBILEVITS = ("mobilevit_xxs", "mobilevit_xs", "mobilevit_s")
# Apple's weights on timm (ml-cvnets licence, no redistribution). Inputs are RGB in 0..1 without
# normalisation. Apple's own files expect BGR, but timm turns the first convolution of such weights
# and keeps all of its weights for RGB:
# https://github.com/huggingface/pytorch-image-models/discussions/439
MOBILEVIT_TAG = "cvnets_in1k"
CLASSIFIER_KEYS = ("classifier.", "fc.", "head.", "pre_logits.")
"""Prefixes of the weights that an encoder does not need."""


class ResNet(nn.Module):
    """ResNet-34 or -50 without its classifier; `width` 64 is the published one.

    The output of `apply_stem` has stride 2, that of `pool` stride 4, and `stages` are the four
    layers at strides 4, 8, 16, 32 with `channels` channels. With `last_stride` 1 the last one has
    stride 16.
    """

    def __init__(self, name: str, width: int = 64, last_stride: int = 2) -> None:
        with torch.device("cpu"):  # see `use_meta_device`
            from torchvision.models.resnet import BasicBlock, Bottleneck  # takes seconds

        super().__init__()
        block = BasicBlock if name == "resnet34" else Bottleneck
        self.conv1 = nn.Conv2d(3, width, 7, stride=2, padding=3, bias=False)
        self.bn1 = nn.BatchNorm2d(width)
        self.pool = nn.MaxPool2d(3, stride=2, padding=1)
        c_in = width
        self.channels = []
        strides = (1, 2, 2, last_stride)
        for level, (depth, stride) in enumerate(zip((3, 4, 6, 3), strides, strict=True)):
            c_out = (width << level) * block.expansion
            first = block(c_in, width << level, stride)
            if stride > 1 or c_in != c_out:
                conv = nn.Conv2d(c_in, c_out, 1, stride, bias=False)
                first.downsample = nn.Sequential(conv, nn.BatchNorm2d(c_out))
            blocks = [first, *(block(c_out, width << level) for _ in range(depth - 1))]
            self.add_module(f"layer{level + 1}", nn.Sequential(*blocks))
            c_in = c_out
            self.channels.append(c_in)

    def apply_stem(self, x: Tensor) -> Tensor:
        """Map (N, 3, H, W) to (N, width, H/2, W/2)."""
        return torch.relu(self.bn1(self.conv1(x)))

    @property
    def stages(self) -> list[nn.Module]:
        """`layer1` to `layer4`."""
        return [self.get_submodule(f"layer{level}") for level in range(1, 5)]

    def encode(self, x: Tensor) -> list[Tensor]:
        """Map (N, 3, H, W) to the outputs of the stem, before pooling, and of the four stages."""
        maps = [self.apply_stem(x)]
        x = self.pool(maps[0])
        for stage in self.stages:
            x = stage(x)
            maps.append(x)
        return maps

    def forward(self, x: Tensor) -> list[Tensor]:
        """Map (N, 3, H, W) to the outputs of the four stages."""
        return self.encode(x)[1:]


class VGG16(nn.ModuleList):
    """VGG-16 (Simonyan & Zisserman, 2015) without batch norm, last pooling and classifier.

    Modules are numbered like torchvision's `features`; `width` 64 is the published one. Stages
    start with their pooling, so stages 1 to 5 have strides 1, 2, 4, 8, 16.
    """

    STARTS = (0, 4, 9, 16, 23, 30)

    def __init__(self, width: int = 64) -> None:
        with torch.device("cpu"):  # see `use_meta_device`
            from torchvision.models.vgg import make_layers  # takes seconds

        stages = ((1, 2), (2, 2), (4, 3), (8, 3), (8, 3))
        layers = [("M", *[multiple * width] * depth) for multiple, depth in stages]
        super().__init__(make_layers([*chain(*layers)][1:]))

    def apply_stage(self, number: int, x: Tensor) -> Tensor:
        """Apply stage `number` (1 to 5) to the output of the previous stage."""
        for index in range(*self.STARTS[number - 1 : number + 1]):
            x = self[index](x)
        return x

    def encode_fine_levels(self, x: Tensor) -> list[Tensor]:
        """Map (N, 3, H, W) to the maps of stages 1, 2 and 3."""
        maps = []
        for number in (1, 2, 3):
            x = self.apply_stage(number, x)
            maps.append(x)
        return maps


def load_backbones(encoders: Iterable[nn.Module], name: str, source: str) -> None:
    """Load `source` into every encoder of kind `name`: a file, or "imagenet".

    That is torchvision's IMAGENET1K_V1, as published by timm. A file can also have the classifier.
    """
    path = fetch_timm(name_hub_model(name)) if source == "imagenet" else Path(source).expanduser()
    state = {
        key.removeprefix("features."): tensor
        for key, tensor in read_state_dict(path).items()
        if not key.startswith(CLASSIFIER_KEYS)
    }
    for encoder in encoders:
        load_strictly(encoder, state, f"{path} as weights of {name}")


def name_hub_model(name: str) -> str:
    """Return the model on Hugging Face that has the ImageNet weights of a backbone."""
    return f"timm/{name}.{MOBILEVIT_TAG if name in MOBILEVITS else 'tv_in1k'}"


def fetch_timm(model: str) -> Path:
    """Return the local path of the weights of a timm model; downloads them on first use.

    Raises WeightsError with the cause and with alternatives.
    """
    try:
        return _hub.fetch(model, _downloads.get_pin(model))
    except DownloadError as error:
        raise WeightsError(
            f"{error} Or use --backbone-weights FILE with its {_hub.HUB_FILE}, or start from "
            "random weights with --backbone-weights none."
        ) from error
