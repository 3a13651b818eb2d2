"""Flow in fp32 and in TF32 counts as the same flow, although its record tells them apart.

The GPU decides between the two, and a dataset must not be bound to one kind of GPU. Likewise,
flow of earlier releases, whose record lacks the modules that an engine imports, stays valid.
"""

from collections.abc import Mapping
from typing import Any

IMPORTS = "imports"
"""In the fingerprint of a user's engine: a hash of the user's modules that its file imports."""


def unify_precision(settings: Any, keeps_imports: bool = False) -> Any:
    """Return JSON `settings` for a comparison or a hash: any flow engine in TF32 is in fp32.

    Unfinished work `keeps_imports`, since nothing else compares them before it is continued.
    """
    if not isinstance(settings, Mapping):
        return settings
    if "engine" in settings and IMPORTS in settings and not keeps_imports:
        settings = {key: value for key, value in settings.items() if key != IMPORTS}
    if "engine" in settings and settings.get("precision") == "tf32":
        return {**settings, "precision": "fp32"}
    return {key: unify_precision(value, keeps_imports) for key, value in settings.items()}


def are_equivalent(first: Any, second: Any) -> bool:
    """Return whether two JSON values are equal after `unify_precision`, and in known imports."""
    if first == second:
        return True
    return unify_precision(first) == unify_precision(second) and _have_same_imports(first, second)


def _have_same_imports(first: Any, second: Any) -> bool:
    if not (isinstance(first, Mapping) and isinstance(second, Mapping)):
        return True
    if IMPORTS in first and IMPORTS in second and first[IMPORTS] != second[IMPORTS]:
        return False
    return all(_have_same_imports(value, second.get(key)) for key, value in first.items())
