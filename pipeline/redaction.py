"""Removing passwords and signatures from URLs, for all that is stored, logged, printed or served.

The result also identifies a file: it stays the same when a URL is signed anew, and differs for URLs
that may name different files.
"""

import hashlib
import re
from urllib.parse import quote, unquote

MAX_PLAIN_CHARACTERS = 15
"""Length up to which the value of an unknown query parameter is not taken for a secret."""

_WEB_URL = re.compile(r"https?://", re.IGNORECASE)
_WEB_USER = re.compile(r"(https?://)[^/?\s\"]*@", re.IGNORECASE)
"""The user of a web URL, which may itself be a token, and the password."""
_PASSWORD = re.compile(r"(://[^/:@\[\s\"]*):(?!\d*[/?])[^\s\"]{0,256}?@(?![^/\s\"]*@)")
"""The password of any URL, also with slashes that should have been escaped; not a port."""
_QUERY = re.compile(r"\?([^\s\"'<>\\?=]*=[^\s\"'<>\\]*)")
_QUOTED_URL = re.compile(r"(?<=@)[a-z0-9]+%3A%2F%2F[\w.~%-]*[\w~%-]")
"""The URL of a store in the root of its manifest."""

_CREDENTIAL = re.compile(
    r"x-(amz|goog|oss)-.*|(aws|oss)accesskeyid|googleaccessid|key-pair-id|policy|expires|signature"
    r"|sig|pass(word|wd)?|pwd|(client_)?secret|access_token|api[_-]?key",
    re.IGNORECASE,
)
"""Query parameters that grant access, and say nothing about which file is meant."""
_AZURE_SIGNATURE = re.compile(r"s(v|s|rt|p|e|t|pr|ip|r|i|dd|es|k[a-z]+|[au]+oid|cid)")
"""Parameters that belong to the signature if there is a `sig`."""
_SUSPECT = re.compile(r"token|key|auth|sig|secret|pass|cred|hmac|hash|session", re.IGNORECASE)
"""Parameters that may be a secret, or may name the file."""
_DIGEST = re.compile(r"~[0-9a-f]{16}")


def redact(text: str) -> str:
    """Return `text`, a URL or any text with URLs such as a message or JSON, without their secrets.

    Passwords and the signatures of S3, GCS, Azure and CloudFront are removed. Other query values
    that may be secret are replaced by a digest. Redacting twice changes nothing more.
    """
    if "://" not in text:
        return text
    text = _QUOTED_URL.sub(_redact_quoted_url, text)
    text = _WEB_USER.sub(r"\1", _PASSWORD.sub(r"\1@", text))
    # A path may have blanks, so every query after the first web URL counts.
    web_url = _WEB_URL.search(text)
    if web_url is None:
        return text
    return text[: web_url.end()] + _QUERY.sub(_redact_query, text[web_url.end() :])


def has_secrets(text: str) -> bool:
    """Return whether `redact` would change `text`."""
    return redact(text) != text


def _redact_quoted_url(match: re.Match[str]) -> str:
    url = unquote(match[0])
    return quote(redact(url), safe="") if has_secrets(url) else match[0]


def _redact_query(match: re.Match[str]) -> str:
    query = match[1].rstrip(".,:;)")  # punctuation of the sentence around it
    parameters = [parameter.partition("=") for parameter in query.split("&")]
    is_azure = any(name == "sig" for name, _, _ in parameters)
    public = [
        f"{name}{equals}{_redact_value(name, value)}"
        for name, equals, value in parameters
        if not _CREDENTIAL.fullmatch(name) and not (is_azure and _AZURE_SIGNATURE.fullmatch(name))
    ]
    return ("?" if public else "") + "&".join(public) + match[1][len(query) :]


def _redact_value(name: str, value: str) -> str:
    is_plain = len(value) <= MAX_PLAIN_CHARACTERS and not _SUSPECT.search(name)
    if is_plain or not value or _DIGEST.fullmatch(value):
        return value
    return f"~{hashlib.sha256(value.encode(errors='replace')).hexdigest()[:16]}"
