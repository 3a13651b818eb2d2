"""Identify weights files: the network, the origin, and whether they load."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from torch import Tensor

from vsodpipe.errors import WeightsError
from vsodpipe.flows.engines.raft import weights
from vsodpipe.io import torch_file
from vsodpipe.models import checkpoint, flops, published_weights, weights_io

_BATCH_NORM_BUFFERS = ("running_mean", "running_var", "num_batches_tracked")


@dataclass(frozen=True)
class WeightsReport:
    """What a weights file holds, and whether it loads."""

    file: Path
    sha256: str
    kind: str
    """`flow` (an engine's weights), `checkpoint` (of vsodpipe train), `published` or `unknown`."""
    network: str | None
    """The flow engine or network."""
    origin: str
    """Origin: torchvision, Princeton, published code, or a stage of training."""
    tensors: int
    parameters: int
    """The number of weights, without buffers such as the statistics of batch norm."""
    problems: tuple[str, ...]
    """Reasons why the weights cannot be loaded; empty if they can."""
    details: dict[str, Any]
    cost: dict[str, Any] = field(default_factory=dict)
    """The result of `flops.measure_flops`, if it was asked for and a saliency network loads."""

    @property
    def loads(self) -> bool:
        return self.network is not None and not self.problems

    def as_dict(self) -> dict[str, Any]:
        values = asdict(self)
        cost = values.pop("cost")
        return {**values, **cost, "file": str(self.file), "loads": self.loads}


def identify_weights(
    path: Path, *, count_flops: bool = False, own_networks: Sequence[str] = ()
) -> WeightsReport:
    """Identify the weights at `path`, a file or a run folder.

    Only tensors and plain values are loaded, never code. Raises WeightsError for unreadable files
    and files without tensors.
    """
    file = weights_io.locate(path)
    content = weights_io.load(file)
    with file.open("rb") as stream:
        sha256 = hashlib.file_digest(stream, "sha256").hexdigest()
    state = torch_file.plain_state(content)
    network: str | None
    problems: tuple[str, ...] = ()
    details: dict[str, Any] = {}
    parameters = _count_parameters(state or {})
    if isinstance(content, Mapping) and content.get("format") == checkpoint.FORMAT:
        kind = "checkpoint"
        network = str(content.get("model"))
        origin = "vsodpipe train"
        try:
            saved = checkpoint.read(file, None, own_networks)
            network = saved.model
            origin = f"vsodpipe train, stage {saved.stage.name}"
            details = {"stage": saved.stage.name, "provenance": saved.provenance}
            # Only the network itself knows its other buffers, and which weights it shares.
            parameters = sum(weight.numel() for weight in checkpoint.build(saved).parameters())
        except WeightsError as error:
            problems = (str(error).removeprefix(f"{file}: "),)
    elif state is None:
        raise WeightsError(
            f"{file}: {weights_io.what(content)}, expected a state dict or a checkpoint of "
            "vsodpipe train."
        )
    elif (published := published_weights.examine_published(state)) is not None:
        kind = "published"
        network = published.model
        problems = published.problems
        origin = f"the published keys of {network}"
    elif (flow := weights.examine_state_dict(state)) is not None:
        kind = "flow"
        network = flow.engine
        problems = flow.problems
        record = weights.identify_pretrained(network, sha256)
        origin = f"torchvision's record {record}" if record else f"{flow.keys}'s keys"
    else:
        kind = "unknown"
        network = None
        origin = "unknown keys"
        problems = (f"no known network has tensors such as {', '.join(list(state)[:3])}",)
    cost = {}
    if count_flops and kind in ("checkpoint", "published") and not problems:
        if kind == "published":
            saved = checkpoint.read(file, network)
        cost = flops.measure_flops(saved.model, saved.stage, checkpoint.build(saved))
    return WeightsReport(
        file, sha256, kind, network, origin, len(state or {}), parameters, problems, details, cost
    )


def _count_parameters(state: Mapping[str, Tensor]) -> int:
    """Return the number of values in a state dict, without the statistics of batch norm."""
    return sum(
        tensor.numel() for key, tensor in state.items() if not key.endswith(_BATCH_NORM_BUFFERS)
    )
