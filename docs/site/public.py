"""What the reference of Python shows: the names in `__all__` of these modules."""

from collections.abc import Iterator
from importlib import import_module
from typing import Any

MODULES = {
    "vsodpipe": "These are the main names. `vsodpipe.__version__` is the version, as a string.",
    "vsodpipe.raft": (
        "This module replaces `torchvision.models.optical_flow`. It also exports torchvision's "
        "own `Raft_Large_Weights` and `Raft_Small_Weights`."
    ),
    "vsodpipe.flows": "You need these names to [add a flow engine](../flows/engines/README.md).",
    "vsodpipe.flows.colour": "These functions render and recolour flow images.",
    "vsodpipe.models": "This module builds the [networks](models.md). It has `create_model` too.",
    "vsodpipe.models.checkpoint": "These functions read and write weights in the authors' formats.",
    "vsodpipe.predict.crf": "A dense conditional random field (CRF) aligns maps with image edges.",
    "vsodpipe.store.reader": "This module defines `Store`.",
}
"""Public module -> the text that opens its section, if it has names that no earlier one has."""
METHODS = {
    "VideoDataset": ("read", "from_recipe"),
    "VideoLoader": ("state_dict", "load_state_dict", "set_epoch"),
    "Predictor": ("__call__",),
    "Scores": ("update", "compute", "per_video", "per_object", "reset"),
    "Store": ("read", "read_clip", "read_into", "frames"),
    "FlowEstimator": ("__call__", "to"),
    "RAFT": ("forward",),
}
"""The public methods of the classes; their other methods serve the package itself."""
INHERITED_PARAMETERS = {
    "Flow": ["data"],
    "RAFT": [
        *("*", "feature_encoder", "context_encoder"),
        *("corr_block", "update_block", "mask_predictor=None"),
    ],
}
"""The parameters of constructors that torch or torchvision defines, and may extend."""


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
