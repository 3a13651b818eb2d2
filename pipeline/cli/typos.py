"""Refuse mistyped networks, stages and recipe keys before a command loads torch.

The jobs check these names again, together with those of the user's own networks.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from vsodpipe import models
from vsodpipe.errors import UsageError, unknown
from vsodpipe.models import outline
from vsodpipe.runtime import own_code

_A2S_V2 = "a2s-v2"


def refuse_typos(command: str, options: Mapping[str, Any]) -> None:
    """Raise UsageError for an unknown name in the `options` of a command that takes a network."""
    stages = options.get("stage") or ()
    assignments = options.get("assignments") or ()
    if options.get("file"):  # a recipe file has stages of its own
        stages = ()
    if command == "train":
        _check_trainable("model", options["model"], stages, assignments)
    elif command == "run":
        for network in options["network"] or ["dbsnet"]:
            _check_trainable("network", network, stages, assignments)
    elif command == "pack":
        if options["network"] not in (None, _A2S_V2):
            _check_network(options["network"], [options["stage"]] if stages else (), ())
    elif command == "test" and not options["checkpoint"]:  # its argument is a run
        return
    elif options["model"] and not options.get("network"):  # the files of --network add names
        if options["model"] == _A2S_V2:
            raise UsageError(
                f"{_A2S_V2} is a chain of networks, and {command} takes one of them. Name a2s, "
                "which makes the pseudo labels, or cornet or midnet, which train on these labels."
            )
        _check_network(options["model"], stages, assignments)


def _check_trainable(
    noun: str, name: str, stages: Sequence[str], assignments: Sequence[str]
) -> None:
    known = (*models.names(), _A2S_V2)
    if name == _A2S_V2:  # its first network has the stages and recipe keys of the second ones too
        outline.check_names("a2s", stages, assignments)
    elif name in known:
        _check_network(name, stages, assignments)
    elif own_code.parse_file_spec(name) is None:
        raise unknown(noun, name, known)


def _check_network(name: str, stages: Sequence[str], assignments: Sequence[str]) -> None:
    if name in models.list_built_in() and outline.has_outline(name):
        outline.check_names(name, stages, assignments)
    elif own_code.parse_file_spec(name) is None:
        models.check_name(name)
