"""The refusal of a request that would replace what someone has uploaded or saved."""

from starlette.exceptions import HTTPException

from vsodpipe.service.page_wording import REPLACE_REMEDY


def refuse_replacing(reason: str) -> HTTPException:
    """Return the error, with status 412, after which the page asks whether to replace."""
    return HTTPException(412, f"{reason} {REPLACE_REMEDY}")
