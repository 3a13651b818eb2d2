"""Count the memory that a training step keeps for its backward pass, without a GPU.

    python benchmarks/activations.py [NETWORK ...]

Each network runs the last stage of its published recipe on fake tensors, which have shapes but no
data: one forward pass and loss of a whole batch in float32, at the largest scale. The bytes of all
tensors that autograd saves are added up, each storage once and without the weights. Weights,
gradients, optimiser state and the workspace of kernels come on top; mixed precision needs less.
"""

import sys

import torch
from torch._subclasses.fake_tensor import FakeTensorMode

from vsodpipe import models
from vsodpipe.models import recipe
from vsodpipe.stream.loader import fed
from vsodpipe.train import multiscale


def make_batch(stage: recipe.Stage) -> dict[str, torch.Tensor]:
    """Return a batch of the recipe's shapes, at its largest scale."""
    data = stage.data
    size = multiscale.scale_size(data.size, max(stage.scales))
    frames = (stage.batch,) if data.sample == "frame" else (stage.batch, data.clip)
    batch = {"gt": torch.zeros(*frames, 1, *size), "valid": torch.ones(frames, dtype=torch.bool)}
    for key in data.inputs:
        leading = (stage.batch, data.references) if key.startswith("ref_") else frames
        batch[key] = torch.zeros(*leading, 3, *size)
    return batch


def count_saved_bytes(name: str, stage: recipe.Stage) -> int:
    """Return the bytes that autograd saves in one step."""
    model = models.load(name)
    with torch.device("meta"):
        network = model.build(recipe.without_backbone_weights(stage.network))
    storages = {}

    def record_tensor(tensor: torch.Tensor) -> torch.Tensor:
        storage = tensor.untyped_storage()
        storages[id(storage)] = storage  # kept, so that its id stays unique
        return tensor

    with FakeTensorMode(allow_non_fake_inputs=True):
        for module in network.modules():
            for tensors in (module._parameters, module._buffers):
                for key, value in tensors.items():
                    if value is not None:
                        fake = torch.empty(value.shape, dtype=value.dtype)
                        tensors[key] = fake.requires_grad_(value.requires_grad)
        batch = fed(name, make_batch(stage))
        with torch.autograd.graph.saved_tensors_hooks(record_tensor, lambda tensor: tensor):
            logits = network(*(batch[key] for key in stage.data.inputs))
            model.loss(logits, batch, stage.loss_weights)
        weights = {id(value.untyped_storage()) for value in network.parameters()}
    return sum(storage.nbytes() for key, storage in storages.items() if key not in weights)


def main() -> None:
    for name in sys.argv[1:] or ("dbsnet", "dpa", "smcf", "ianet"):
        stage = models.stages(name)[models.load(name).CHAIN[-1]]
        gibibytes = count_saved_bytes(name, stage) / 2**30
        print(f"{name}, stage {stage.name}, batch {stage.batch}: {gibibytes:.1f} GiB")


if __name__ == "__main__":
    main()
