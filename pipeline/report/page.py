"""The report as one self-contained HTML page.

The page is report.html with inlined style, script, and JSON data. Its content security policy
forbids all requests and all other scripts. The JSON contains no `<`, and the script inserts it as
text, so names cannot become markup.
"""

import base64
import hashlib
import html
import json
import re
from collections.abc import Mapping, Sequence
from importlib import resources
from typing import Any

from vsodpipe.redaction import redact

Strip = list[list[str]]
"""The thumbnails of a video as base64 WebP: for each frame, its image, mask, maps and so on."""


def render_page(data: Mapping[str, Any], thumbnails: Sequence[Strip]) -> bytes:
    """Fill the placeholders of report.html, such as `<!--TITLE-->`, and return the page.

    Args:
        data: The sections of the report, as JSON values for `report.js`.
        thumbnails: The example images of each video that is shown.
    """
    style = _read_asset("report.css") + _read_asset("stats_table.css", "stats")
    script = _read_asset("stats_table.js", "stats") + _read_asset("report.js")
    policy = (
        f"default-src 'none'; img-src data:; style-src '{_hash_for_policy(style)}'; "
        f"script-src '{_hash_for_policy(script)}'; base-uri 'none'; form-action 'none'"
    )
    blocks = [_format_json_block("data", data)]
    blocks += [
        _format_json_block(f"strip-{number}", frames) for number, frames in enumerate(thumbnails)
    ]
    parts = {
        "POLICY": policy,
        "TITLE": html.escape(f"{data['title']} - vsodpipe report"),
        "STYLE": style,
        "SCRIPT": script,
        "DATA": "\n".join(blocks),
    }
    # in one pass, so that placeholders inside the inserted parts are ignored
    return re.sub(
        r"<!--(\w+)-->", lambda placeholder: parts[placeholder[1]], _read_asset("report.html")
    ).encode()


def _format_json_block(name: str, value: Any) -> str:
    """Return a script tag with JSON in ASCII, without `<`, `>` and `&`."""
    text = redact(json.dumps(value, separators=(",", ":"), allow_nan=False))
    text = re.sub("[<>&]", lambda match: f"\\u{ord(match[0]):04x}", text)
    return f'<script type="application/json" id="{name}">{text}</script>'


def _read_asset(name: str, package: str = "report") -> str:
    return resources.files(f"vsodpipe.{package}").joinpath(name).read_text(encoding="utf-8")


def _hash_for_policy(text: str) -> str:
    """Return the hash that allows an inline script or style in the policy."""
    return f"sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}"
