"""Flow in fp32 and in TF32 counts as the same flow, although its record tells them apart.

The GPU decides between the two, and a dataset must not be bound to one kind of GPU.
"""

from collections.abc import Mapping
from typing import Any


def unify_precision(settings: Any) -> Any:
    """Return JSON `settings` for a comparison or a hash: any flow engine in TF32 is in fp32."""
    if not isinstance(settings, Mapping):
        return settings
    if "engine" in settings and settings.get("precision") == "tf32":
        return {**settings, "precision": "fp32"}
    return {key: unify_precision(value) for key, value in settings.items()}


def are_equivalent(first: Any, second: Any) -> bool:
    """Return whether two JSON values are equal after `unify_precision`."""
    return bool(first == second or unify_precision(first) == unify_precision(second))
