"""The flags of a flow engine, which `flow`, `pack`, `predict` and `run` share.

They fill the fields of `datasets.engine_options.EngineOptions`, whose import would slow down
--help; a test compares both.
"""

import inspect
from collections.abc import Callable
from typing import Annotated, Any

from typer import Option

from vsodpipe.cli import choices, completion

ENGINE_SECTION = "Flow engine"
"""Title of the section of --help with the options of the flow engine."""


def add_engine_flags[Function: Callable[..., Any]](
    batch_flag: str = "--batch",
) -> Callable[[Function], Function]:
    """Return a decorator that adds the engine's flags to a command, after its parameter `engine`.

    The command declares `engine` itself, as its default differs. `batch_flag` names RAFT's batch
    size; commands that also run networks use `--flow-batch`.
    """

    def extend_signature(function: Function) -> Function:
        signature = inspect.signature(function, eval_str=True)
        parameters = list(signature.parameters.values())
        position = list(signature.parameters).index("engine") + 1
        parameters[position:position] = _list_flags(batch_flag)
        function.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
        function.__annotations__ |= {p.name: p.annotation for p in parameters}
        return function

    return extend_signature


def _list_flags(batch_flag: str) -> list[inspect.Parameter]:
    return [
        _declare_flag(
            "weights",
            str | None,
            "RAFT weights: a file, which also selects its network, or a name such as C_T_V1.",
            metavar="FILE|NAME",
            autocompletion=completion.suggest_raft_weights,
        ),
        _declare_flag(
            "updates", int | None, "RAFT iterations per frame pair (default: 20).", min=1
        ),
        _declare_flag(
            "tolerance",
            float | None,
            "Stop RAFT for a pair once an iteration moves its flow by less than this on average, "
            "such as 0.1, but not before the third; --updates is then the maximum. 0 turns it off.",
            metavar="PX",
        ),
        _declare_flag("preset", choices.Preset | None, "DIS preset (default: medium)."),
        _declare_flag(
            "precision",
            choices.Precision | None,
            "Precision of the convolutions of RAFT (default: as in PyTorch, tf32 on NVIDIA GPUs "
            "since Ampere, else fp32). bf16 may also be faster on a CPU with bf16 instructions; "
            "see vsodpipe doctor.",
        ),
        _declare_flag(
            "batch",
            int | None,
            "RAFT batch size in frame pairs (default: by device).",
            flag=batch_flag,
            min=1,
        ),
        _declare_flag(
            "compile",
            bool,
            "On an NVIDIA GPU, run RAFT with its own Triton kernels and CUDA graphs. They have "
            "not yet run on a real card.",
        ),
        _declare_flag(
            "memory",
            float | None,
            "Limit of RAFT's peak memory, RAM or VRAM (default: what is free).",
            metavar="GIB",
        ),
        _declare_flag(
            "max_side",
            int | None,
            "Compute flow on frames downscaled to this longest side in pixels; 0 turns it off.",
            min=0,
        ),
    ]


def _declare_flag(
    name: str, kind: Any, text: str, flag: str = "", **settings: Any
) -> inspect.Parameter:
    """Return the parameter of a command for the field `name`, with the help `text`."""
    flag = flag or f"--{name.replace('_', '-')}"
    option = Option(flag, help=text, rich_help_panel=ENGINE_SECTION, **settings)
    return inspect.Parameter(
        name,
        inspect.Parameter.POSITIONAL_OR_KEYWORD,
        default=False if kind is bool else None,
        annotation=Annotated[kind, option],
    )
