"""Entry points: flow engines and networks from other packages."""

from collections.abc import Iterable
from importlib.metadata import EntryPoint, entry_points
from typing import Any

from vsodpipe.errors import VsodpipeError


def find_entry_points(group: str, kind: str, own: Iterable[str]) -> dict[str, EntryPoint]:
    """Return the entry points of `group` by name, without loading them.

    `own` are the names of vsodpipe itself. Raises VsodpipeError if two packages offer a `kind`
    (such as "network") with the same name.
    """
    owners = dict.fromkeys(own, "vsodpipe")
    points: dict[str, EntryPoint] = {}
    for point in entry_points(group=group):
        package = get_package_name(point)
        if point.name in owners:
            raise VsodpipeError(
                f"{kind} {point.name}: offered by both {owners[point.name]} and {package}. "
                f"Uninstall one of them, or rename the {kind} in the entry points {group}."
            )
        owners[point.name] = package
        points[point.name] = point
    return points


def get_package_name(point: EntryPoint) -> str:
    """Return the name of the package that an entry point belongs to."""
    return point.dist.name if point.dist else point.value


def load_entry_point(point: EntryPoint, kind: str) -> Any:
    """Import and return what an entry point names. Raises VsodpipeError if that fails."""
    try:
        return point.load()
    except Exception as error:  # another package's code can raise anything
        raise VsodpipeError(
            f"{kind} {point.name} of package {get_package_name(point)}: could not be imported "
            f"({type(error).__name__}: {error})."
        ) from error


def make_type_error(point: EntryPoint, kind: str, expected: str) -> VsodpipeError:
    """Return the error for an entry point that names something else than `expected`."""
    return VsodpipeError(
        f"{kind} {point.name} of package {get_package_name(point)}: expected {expected}, "
        f"or a module with it, got {point.value}."
    )
