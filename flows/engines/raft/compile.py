"""torch.compile without silent fallbacks: a failed compilation is an error."""

import threading
from collections.abc import Callable
from typing import Any

import torch
from torch._dynamo.exc import TorchDynamoException
from torch._inductor.exc import CppCompileError, InvalidCxxCompiler

from vsodpipe.errors import VsodpipeError
from vsodpipe.runtime.python_call import spell_options

_MAX_COMPILATIONS = 512
"""Compilations that a process may make; torch's default of 8 is too low for a dataset."""


def compile_strictly(function: Callable[..., tuple[torch.Tensor, ...]]) -> Callable[..., Any]:
    """Return `function` compiled for each frame size: once for single pairs, once for batches.

    Its arguments are batches, or lists of them. On a GPU, the main thread uses CUDA graphs; torch
    does not support them in other threads before 2.16. A call raises VsodpipeError if the
    compilation fails.
    """
    # without fullgraph, torch silently falls back to uncompiled code
    without_graphs = torch.compile(function, fullgraph=True, dynamic=False)
    with_graphs = torch.compile(function, fullgraph=True, dynamic=False, mode="reduce-overhead")

    def call_compiled(first: torch.Tensor, *rest: Any) -> tuple[torch.Tensor, ...]:
        if len(first) > 1:  # torch always specialises on 1
            _mark_batch_size_dynamic([first, *rest])
        try:
            with torch._dynamo.config.patch(recompile_limit=_MAX_COMPILATIONS):
                if not first.is_cuda or threading.current_thread() is not threading.main_thread():
                    return tuple(without_graphs(first, *rest))
                # the next run of a CUDA graph overwrites these outputs
                torch.compiler.cudagraph_mark_step_begin()
                return tuple(result.clone() for result in with_graphs(first, *rest))
        except (TorchDynamoException, CppCompileError, InvalidCxxCompiler) as error:
            reason = next((line for line in str(error).splitlines() if line.strip()), "")
            raise VsodpipeError(
                f"optical flow: torch.compile failed with {type(error).__name__}: {reason} Install "
                f"a C++ compiler, such as g++, or remove {spell_options(compile=True)}."
            ) from error

    return call_compiled


def _mark_batch_size_dynamic(batches: list[Any]) -> None:
    """Let one compilation serve all batch sizes, which the last batch and `tolerance` vary."""
    for batch in batches:
        if isinstance(batch, list):
            _mark_batch_size_dynamic(batch)
        else:
            torch._dynamo.maybe_mark_dynamic(batch, 0)
