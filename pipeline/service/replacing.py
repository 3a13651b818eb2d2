"""The refusal of a request that would replace what someone has uploaded or saved."""

from collections.abc import Sequence

from starlette.exceptions import HTTPException

from vsodpipe.service.page_wording import REPLACE_REMEDY


def refuse_replacing(reason: str, runs: Sequence[str] = ()) -> HTTPException:
    """Return the error, with status 412, after which the page asks whether to replace.

    `runs` are the unfinished ones that use what would be replaced.
    """
    return HTTPException(412, " ".join([reason, *map(describe_run_loss, runs), REPLACE_REMEDY]))


def describe_run_loss(run: str) -> str:
    """Return the sentence with which a question names an unfinished run."""
    return f"The unfinished run {run} cannot continue once its data has changed."
