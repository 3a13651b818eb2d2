"""The routes with which a browser signs in and out."""

import asyncio
from typing import Any

from fastapi import APIRouter
from pydantic import BaseModel, ConfigDict
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from vsodpipe.service.server import guard, schemas

_SESSION_SECONDS = 4 * 7 * 24 * 3600
"""Lifetime of the session cookie."""

router = APIRouter()


class Login(BaseModel):
    """The token sent by the web page."""

    model_config = ConfigDict(extra="forbid", strict=True, str_strip_whitespace=True)
    token: str


@router.get("/api/me", response_model=schemas.AuthStatus)
async def get_auth_status(request: Request) -> dict[str, Any]:
    """Return whether this request has the token."""
    return {"ok": guard.is_authenticated(request, request.app.state.settings)}


@router.post("/login", status_code=204)
async def log_in(request: Request, login: Login) -> Response:
    """Exchange the token for a session cookie."""
    if not guard.is_same_secret(login.token, request.app.state.settings.token):
        await asyncio.sleep(0.5)  # slows down guessing
        raise HTTPException(401, "wrong token.")
    return _send_cookie(request, _SESSION_SECONDS)


@router.post("/logout", status_code=204)
async def log_out(request: Request) -> Response:
    """Delete the session cookie of this browser."""
    return _send_cookie(request, seconds=0)


def _send_cookie(request: Request, seconds: int) -> Response:
    name, value = guard.derive_session_cookie(request.app.state.settings.token)
    response = Response(status_code=204)
    response.set_cookie(
        name,
        value if seconds else "",
        max_age=seconds,
        httponly=True,
        samesite="strict",
        secure=request.headers.get("origin", "").startswith("https:"),  # a proxy does the TLS
        path=None,  # so that of this URL, which has the prefix of a proxy
    )
    return response
