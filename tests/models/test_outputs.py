"""What networks of published code return, and how it is read."""

from typing import Any

import pytest
import torch
from torch import Tensor, nn

from vsodpipe.errors import VsodpipeError
from vsodpipe.models import contract, outputs


def network(ending: Any, **attributes: Any) -> nn.Module:
    """A network of one convolution, whose output is changed by `ending`."""

    class Net(nn.Module):
        def __init__(self) -> None:
            super().__init__()
            self.head = nn.Conv2d(3, 2, 1)
            self.head.weight.data *= 10

        def forward(self, img: Tensor) -> Any:
            return ending(self.head(img))

    for name, value in attributes.items():
        setattr(Net, name, value)
    return Net().eval()


def read(net: nn.Module) -> tuple[bool, str]:
    said: list[str] = []
    batch = {"img": torch.rand(2, 3, 8, 8)}
    found = outputs.are_probabilities(net, lambda b: net(b["img"]), batch, said.append)
    return found, " ".join(said)


def normalised(x: Tensor) -> Tensor:
    return (x - x.min()) / (x.max() - x.min())


@pytest.mark.parametrize(
    ("ending", "expected"),
    [
        (lambda x: x[:, :1], False),
        (lambda x: x[:, :1] * 0 + 0.5 * x[:, 1:].sigmoid(), True),
        (lambda x: 1e-3 * x[:, :1] ** 2, True),
        (lambda x: x[:, :1] * x[:, 1:].sigmoid(), False),
        (lambda x: nn.functional.interpolate(x[:, :1].sigmoid(), (9, 9), mode="bilinear"), True),
        (lambda x: [x[:, :1].sigmoid(), x[:, 1:].sigmoid()], True),
        (lambda x: {"out": x.softmax(1), "aux": x}, True),
        (lambda x: (x[:, :1].sigmoid() + x[:, 1:].sigmoid()) / 2, True),
        (lambda x: x[:, :1].clamp(0, 1), True),
        (lambda x: normalised(x[:, :1]), True),
        (lambda x: x[:, :1].sigmoid().detach(), True),
        (lambda x: torch.from_numpy(x[:, :1].sigmoid().numpy()), True),
    ],
)
def test_probabilities_are_recognised(ending: Any, expected: bool) -> None:
    found, said = read(network(ending))
    assert found == expected and ("read as probabilities" in said) == expected


def test_small_logits_of_an_untrained_network_are_logits() -> None:
    net = network(lambda x: x[:, :1] * 0 + 0.5)
    assert not read(net.train())[0]
    direct = nn.Conv2d(3, 1, 1)
    direct.weight.data *= 0
    direct.bias.data[:] = 0.5  # type: ignore[union-attr]
    assert not read(direct.eval())[0]


def test_the_author_can_decide() -> None:
    assert read(network(lambda x: x[:, :1], returns_probabilities=True)) == (True, "")
    assert read(network(lambda x: x[:, :1].sigmoid(), returns_probabilities=False)) == (False, "")


def test_the_map_is_that_of_the_network() -> None:
    """Logits, probabilities, two classes of either, alone or with others, give the same map."""
    x = 4 * torch.randn(2, 2, 4, 4)
    one, right = x[:, 1:] - x[:, :1], x.softmax(1)[:, 1:]
    for output, is_probable in (
        (one, False),
        ({"aux": x, "out": x}, False),
        ((one, x), False),
        ({"mask": one.sigmoid()}, True),
        (x.softmax(1), True),
    ):
        logits = outputs.extract_logits(output, 2, is_probable)
        assert torch.allclose(logits.sigmoid(), right, atol=1e-5)


def test_what_is_assumed_is_said_once() -> None:
    net = network(lambda x: (x, x[:, :1]))
    said = read(net)[1]
    assert "Net returns 2 maps, and map 1 is read as the saliency map" in said
    assert "two channels, read as the classes background and object" in said
    assert read(net)[1] == ""


@pytest.mark.parametrize(
    ("output", "said"),
    [
        (torch.zeros(2, 3, 4, 4), r"expected logits \(B, 1, h, w\).* 2 frames, got \(2, 3, 4, 4\)"),
        (torch.zeros(2, 4, 4), r"got \(2, 4, 4\)"),
        ([[torch.zeros(2, 1, 4, 4)]], "got list"),
        ({"mask": torch.zeros(2, 1, 4, 4), "edge": 0}, "returned mask, edge. Return the logits"),
    ],
)
def test_outputs_that_are_refused(output: Any, said: str) -> None:
    with pytest.raises(VsodpipeError, match=said):
        outputs.extract_logits(output, 2)


def test_the_default_loss_reads_probabilities_and_the_own_one_gets_them() -> None:
    p, gt = torch.tensor([0.1, 0.8]).view(2, 1, 1, 1), torch.tensor([0.0, 1.0]).view(2, 1, 1, 1)
    sample = {"gt": gt, "valid": torch.ones(2).bool(), "probabilities": True}
    right = nn.functional.binary_cross_entropy(p, gt)
    assert torch.isclose(contract.wrap_class(nn.Conv2d).loss({"out": p}, sample), right)
    own = contract.wrap_class(nn.Conv2d, loss=lambda maps, gt: (maps["out"] - gt).abs().sum())
    assert torch.isclose(own.loss({"out": p}, sample), torch.tensor(0.3))
    own = contract.wrap_class(nn.Conv2d, loss=lambda maps, gt: (maps[1] - gt).abs().sum())
    assert torch.isclose(own.loss((gt, p), sample), torch.tensor(0.3))
