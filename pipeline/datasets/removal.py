"""The warning of `import` and `pack` for a removed video whose source has changed."""

from collections.abc import Sequence

from vsodpipe.errors import few


def describe_changed(result: str, names: Sequence[str], remedy: str) -> str:
    """Return the warning for removed videos whose paths have other frames now."""
    return (
        f"{result} stays without {few(sorted(names))}, although the source has changed since "
        f"--remove, and may be another recording. To add it, {remedy}. To leave it out without "
        "this warning, add --remove."
    )
