"""What the reference of Python shows: the names in `__all__` of these modules."""

from collections.abc import Iterator
from importlib import import_module
from typing import Any

MODULES = (
    "vsodpipe",
    "vsodpipe.flows",
    "vsodpipe.flows.colour",
    "vsodpipe.models",
    "vsodpipe.models.checkpoint",
    "vsodpipe.predict.crf",
    "vsodpipe.raft",
    "vsodpipe.store.reader",
)
METHODS = {
    "VideoDataset": ("read", "from_recipe"),
    "VideoLoader": ("state_dict", "load_state_dict", "set_epoch"),
    "Predictor": ("__call__",),
    "Scores": ("update", "compute", "per_video", "per_object", "reset"),
    "Store": ("read", "read_clip", "read_into", "frames"),
    "FlowEstimator": ("__call__", "to"),
}
"""The public methods of the classes; their other methods serve the package itself."""


def list_public_names() -> Iterator[tuple[str, Any]]:
    """Yield the import name and the object of each public class and function, once."""
    seen = []
    for module in map(import_module, MODULES):
        for name in module.__all__:
            value = getattr(module, name)
            is_own = callable(value) and not value.__module__.startswith("torchvision")
            if is_own and value not in seen:
                seen.append(value)
                yield f"{module.__name__}.{name}", value
