"""A Chromium browser for the tests of web pages."""

import shutil
from collections.abc import Iterator
from typing import Any

import pytest

OTHER_HOST = "lab.test"
"""A name of loopback that the browser does not trust, as it would trust localhost."""
BROWSERS = ("chromium", "chromium-browser", "google-chrome")

SECONDS = 60
"""Timeout for pages; long, as other tests use the same cores."""


def expect(what: Any) -> Any:
    """Playwright's `expect`: an assertion about a page that waits until it holds."""
    from playwright import sync_api

    sync_api.expect.set_options(timeout=SECONDS * 1000)
    return sync_api.expect(what)


def chromium() -> Iterator[Any]:
    """Yield the browser. Without one, the test is skipped and says what to install."""
    sync_api = pytest.importorskip(
        "playwright.sync_api", reason="no playwright here: pip install playwright"
    )
    binary = next((path for name in BROWSERS if (path := shutil.which(name))), None)
    if binary is None:
        pytest.skip(f"no browser here ({', '.join(BROWSERS)}): apt-get install chromium")
    with sync_api.sync_playwright() as playwright:
        # Chromium has no sandbox as root; the page is our own
        made = playwright.chromium.launch(
            executable_path=binary,
            args=["--no-sandbox", f"--host-resolver-rules=MAP {OTHER_HOST} 127.0.0.1"],
        )
        yield made
        made.close()
