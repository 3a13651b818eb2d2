"""Describe the failure of one network, which must not end the comparison of the others."""

import traceback

from vsodpipe.errors import VsodpipeError
from vsodpipe.runtime import environment, own_code


def describe_failure(error: Exception) -> str:
    """Return the cause in one line, with its place if that is in the user's own code."""
    reason = str(error)
    if not isinstance(error, VsodpipeError):
        if environment.DEBUG.read():
            traceback.print_exception(error)
        reason = f"{type(error).__name__}: {error} (VSODPIPE_DEBUG=1 shows the traceback)."
        if place := own_code.locate_error(error):
            reason = f"{place}: {reason}"
    return " ".join(reason.split())
