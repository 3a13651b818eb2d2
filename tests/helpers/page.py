"""Steps that the tests of the server's page share."""

import re
from pathlib import Path
from typing import Any

import numpy as np

from helpers.serving import Server
from helpers.videos import write_file
from vsodpipe import synthetic
from vsodpipe.io.files import write_bytes
from vsodpipe.io.images import encode_png

JOB_MS = 600_000
"""Timeout for a job, which may wait for cores."""


def sign_in(page: Any, server: Server) -> None:
    """Open the address that the server prints."""
    page.goto(f"{server.url}/#token={server.token}")
    page.locator("#steps li").first.wait_for()


def cells(page: Any, place: str, row: int) -> list[str]:
    found = page.locator(f"#{place} tbody tr").nth(row).locator("th, td")
    found.first.wait_for()
    texts: list[str] = found.all_inner_texts()
    return texts


def open_step(page: Any, name: str) -> None:
    page.locator("#steps").get_by_role("link", name=re.compile(f"^{name}")).click()


def write_clip(file: Path, seed: int = 0, masks: Path | None = None) -> Path:
    """Write a video of 8 small frames, and its masks."""
    clip = synthetic.make_clip(seed, 8, size=(64, 96))
    for number, mask in enumerate(clip.gt if masks else ()):
        write_bytes(masks / f"{number:05d}.png", encode_png((mask > 0) * np.uint8(255)))
    return write_file(file, clip.img)


def drop_files(page: Any, place: str, files: list[Path]) -> None:
    dropped = page.evaluate_handle(
        """(files) => {
            const data = new DataTransfer();
            for (const [bytes, name] of files)
                data.items.add(new File([new Uint8Array(bytes)], name));
            return data;
        }""",
        [[list(file.read_bytes()), file.name] for file in files],
    )
    page.dispatch_event(place, "drop", {"dataTransfer": dropped})


def check_layout(page: Any, width: int) -> None:
    assert page.evaluate("document.documentElement.scrollWidth") <= width
    # Each script finds and measures at once: in between, the page could replace a control.
    small = page.evaluate("""() => [...document.querySelectorAll("button, select")]
        .filter(e => e.checkVisibility() && e.getBoundingClientRect().height < 24)
        .map(e => e.outerHTML)""")
    assert small == [], "some controls are too small for touch"
    unnamed = page.evaluate("""() => [...document.querySelectorAll(
            "input, select, textarea, progress, [role=region]")]
        .filter(e => e.tagName != "INPUT" || e.checkVisibility())
        .filter(e => !(e.labels?.length || e.getAttribute("aria-label")))
        .map(e => e.outerHTML)""")
    assert unnamed == [], "some controls have no name"
