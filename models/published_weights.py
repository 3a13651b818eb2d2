"""The weights that the authors of a network have published, and how their keys map to ours."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import torch
from torch import nn

from vsodpipe import models
from vsodpipe.errors import WeightsError
from vsodpipe.io import torch_file
from vsodpipe.io.torch_file import plain_state, strip_wrapper_prefixes
from vsodpipe.models.weights_io import load, locate, what, write_atomically
from vsodpipe.runtime.devices import use_meta_device

UNUSED = "unused."
"""Key prefix of unused tensors in published files."""


@dataclass(frozen=True, kw_only=True)
class LoadReport(torch_file.StateDictDiff):
    """How well a state dict fits the published keys of a network."""

    model: str
    tensors: int
    """Matching tensors."""


def load_published(
    model: str, source: str | Path | Mapping[str, torch.Tensor], **options: Any
) -> tuple[nn.Module, LoadReport]:
    """Return network `model` with published weights, ready for inference, and a report.

    Args:
        model: The name of a published network.
        source: The authors' file or its state dict. It may be nested, and have prefixes such as
            `module.`.
        **options: Options of the network.

    Examples:
        >>> from vsodpipe import models
        >>> from vsodpipe.models import checkpoint
        >>> network = models.create("cornet", backbone_weights=None)
        >>> checkpoint.save_published(network, "cornet.pth")
        >>> network, report = checkpoint.load_published("cornet", "cornet.pth")
    """
    if isinstance(source, Mapping):
        content = source
        where = "state dict"
    else:
        content = load(locate(Path(source)))
        where = str(source)
    state = plain_state(content)
    if state is None:
        raise WeightsError(f"{where}: {what(content)}, expected published weights of {model}.")
    translated, report = translate_keys(model, state, where, **options)
    with use_meta_device():  # skips the initialisation of weights
        network = models.create(model, **options)
    network.load_state_dict(translated, assign=True)
    network.float()  # some files are float16
    return network.eval(), report


def save_published(network: nn.Module, path: Path) -> None:
    """Write `network` to `path` with the weight keys of the authors' file, by atomic rename.

    Args:
        network: One of the published networks.
        path: The file to write.

    Raises:
        WeightsError: If no weights of the network were published.

    Examples:
        >>> from vsodpipe import models
        >>> from vsodpipe.models import checkpoint
        >>> network = models.create("cornet", backbone_weights=None)
        >>> checkpoint.save_published(network, "cornet.pth")
    """
    model = type(network).__module__.rpartition(".")[2]
    state = network.state_dict()
    keys = models.published_keys(model, state)
    if keys is None:
        raise WeightsError(
            f"{path}: no weights of {model} were published, so there are no keys to use."
        )
    published: dict[str, Any] = {keys[key]: tensor for key, tensor in state.items()}
    if (under := getattr(models.load(model), "PUBLISHED_UNDER", None)) is not None:
        published = {under: published}
    write_atomically(published, Path(path))


def examine_published(state: Mapping[str, torch.Tensor]) -> LoadReport | None:
    """Return how well `state` (from `plain_state`) fits the most similar published network.

    Returns None if less than half of the tensors of every network are found.
    """
    names = [name for name in models.names() if published_names(name) is not None]
    reports = [_compare_published(name, state) for name in names]
    # an image network can be part of a video network, so prefer the smaller one
    best = max(reports, key=lambda r: (r.tensors, len(r.misshapen), -len(r.missing)), default=None)
    if best is None or best.tensors + len(best.misshapen) <= len(best.missing):
        return None
    return best


@cache
def published_names(model: str, **options: Any) -> dict[str, tuple[str, tuple[int, ...]]] | None:
    """Map published keys (without `module.`) to our keys and shapes; None if not published.

    `model` names the network, and `options` are those of its constructor.
    """
    if models.published_keys(model, ()) is None:
        return None
    with use_meta_device():
        state = models.create(model, **options).state_dict()
    keys = models.published_keys(model, state) or {}
    return {
        strip_wrapper_prefixes(keys[key]): (key, tuple(tensor.shape))
        for key, tensor in state.items()
    }


def _compare_published(model: str, state: Mapping[str, torch.Tensor], **options: Any) -> LoadReport:
    expected = published_names(model, **options) or {}
    result = torch_file.compare_state_dict(
        {key: shape for key, (_, shape) in expected.items()}, state
    )
    tensors = len(expected.keys() & state.keys()) - len(result.misshapen)
    # published files may lack tensors that are never used
    missing = tuple(key for key in result.missing if not expected[key][0].startswith(UNUSED))
    return LoadReport(**{**vars(result), "missing": missing}, model=model, tensors=tensors)


def translate_keys(
    model: str, state: Mapping[str, torch.Tensor], where: str, **options: Any
) -> tuple[dict[str, torch.Tensor], LoadReport]:
    """Return a copy of `state` with our keys. Raises WeightsError if it does not fit `model`."""
    expected = published_names(model, **options)
    if expected is None:
        raise WeightsError(f"{where}: no weights of {model} were published; expected a run.")
    report = _compare_published(model, state, **options)
    if report.problems:
        nearest = examine_published(state)
        if nearest is not None and nearest.model != model:
            raise WeightsError(
                f"{where}: has weights of {nearest.model}, expected {model}. "
                f"Use {nearest.model}, or another checkpoint."
            )
        raise WeightsError(
            f"{where}: does not fit the published {model}: {'; '.join(report.problems)}. "
            "Download the file again."
        )
    translated = {}
    for name, (key, shape) in expected.items():
        kind = torch.int64 if torch_file.is_batch_norm_counter(key) else torch.float32
        translated[key] = state[name].clone() if name in state else torch.zeros(shape, dtype=kind)
    return translated, report
