"""A network that trains in a moment, in place of the one that a printed command names."""

from torch import Tensor, nn


class OneLayer(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.head = nn.Conv2d(3, 1, 3, padding=1)

    def forward(self, img: Tensor, flow: Tensor) -> Tensor:
        return self.head(img + flow)
