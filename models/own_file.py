"""Networks in the user's own file: `my_network.py`, or `my_network.py:CLASS`."""

from collections.abc import Iterable

from vsodpipe import models
from vsodpipe.models import contract
from vsodpipe.runtime import own_code


def register_networks(spec: str) -> tuple[str, ...]:
    """Register and return the networks of `spec`: a name, FILE.py or FILE.py:CLASS.

    Raises UsageError for an unknown name, and for a file that is missing, fails or has no network.
    """
    file_spec = own_code.parse_file_spec(spec)
    if file_spec is None:
        models.load(spec)
        return (spec,)
    file, name = file_spec
    module = own_code.import_file(file)
    if hasattr(module, "build"):
        networks = {file.stem: contract.complete_module(module)}
    else:
        classes = contract.find_networks(module, file, name)
        networks = {title: contract.wrap_class(kind, module) for title, kind in classes.items()}
    for title, network in networks.items():
        models.register(title, network)
    return tuple(networks)


def register_files(specs: Iterable[str]) -> tuple[str, ...]:
    """Register and return the networks of all values of `--network`."""
    return tuple(dict.fromkeys(name for spec in specs for name in register_networks(spec)))


def register_network(spec: str) -> str:
    """Register and return the only network of `spec`. Raises UsageError if it has several."""
    return contract.require_single(spec, register_networks(spec))
