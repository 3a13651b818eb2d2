"""torch.compile without silent fallbacks: a failed compilation is an error."""

from collections.abc import Callable
from typing import Any

import torch
from torch._dynamo.exc import TorchDynamoException
from torch._inductor.exc import CppCompileError, InvalidCxxCompiler

from vsodpipe.errors import VsodpipeError

_MAX_COMPILED_SIZES = 256
"""Frame sizes that a process may compile; torch's default of 8 is too low for a dataset."""


def compile_strictly(function: Callable[..., tuple[torch.Tensor, ...]]) -> Callable[..., Any]:
    """Return `function` compiled for each input size, with CUDA graphs on a GPU.

    A call raises VsodpipeError if the compilation fails.
    """
    # without fullgraph, torch silently falls back to uncompiled code
    for_cpu = torch.compile(function, fullgraph=True, dynamic=False)
    for_cuda = torch.compile(function, fullgraph=True, dynamic=False, mode="reduce-overhead")

    def call_compiled(first: torch.Tensor, *rest: Any) -> tuple[torch.Tensor, ...]:
        try:
            # the older name of recompile_limit, for torch 2.6
            with torch._dynamo.config.patch(cache_size_limit=_MAX_COMPILED_SIZES):
                if not first.is_cuda:
                    return tuple(for_cpu(first, *rest))
                # the next run of a CUDA graph overwrites these outputs
                torch.compiler.cudagraph_mark_step_begin()
                return tuple(result.clone() for result in for_cuda(first, *rest))
        except (TorchDynamoException, CppCompileError, InvalidCxxCompiler) as error:
            reason = next((line for line in str(error).splitlines() if line.strip()), "")
            raise VsodpipeError(
                f"optical flow: torch.compile failed with {type(error).__name__}: "
                f"{reason} Install a C++ compiler, such as g++, or remove --compile."
            ) from error

    return call_compiled
