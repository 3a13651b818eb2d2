"""The pages of the site from files outside of docs/, and its redirects."""

import posixpath
import re
from pathlib import Path
from typing import Any

from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

DOCS = Path(__file__).resolve().parents[1]
ROOT = DOCS.parent
ELSEWHERE = {
    "README.md": "index.md",
    "examples/README.md": "examples.md",
    "CHANGELOG.md": "changelog.md",
    "CONTRIBUTING.md": "developers/contributing.md",
    "benchmarks/README.md": "developers/benchmarks.md",
    "datasets/cards/README.md": "developers/add_dataset.md",
    "flows/engines/README.md": "developers/add_engine.md",
    "models/networks/README.md": "developers/add_network.md",
    "models/networks/weights.md": "developers/weights.md",
}
"""Markdown outside this folder -> its page."""
MOVED = {
    "a2s": "papers",
    "api/modules": "api",
    "api/names": "api",
    "architecture": "developers/contributing",
    "concepts": "datasets",
    "cpu_stages": "models",
    "data": "manifests",
    "dbsnet_cpu": "models",
    "get_started": "tutorial",
    "http": "server",
    "inference": "evaluation",
    "layouts": "datasets",
    "licences": "limits",
    "offline": "installation",
    "own_script": "python",
    "performance": "benchmarks",
    "predict": "evaluation",
    "protocols": "metrics",
    "published_code": "models",
    "reliability": "changing",
    "results": "benchmarks",
    "run": "training",
    "service": "server",
    "statistics": "manifests",
    "testing": "evaluation",
    "videos": "stores",
    "your_data": "datasets",
}
"""Former page -> the page that its address leads to."""


def on_files(files: Files, config: Any) -> Files:
    """Add the pages that are not files of this folder."""
    for file, page in ELSEWHERE.items():
        text = (ROOT / file).read_text(encoding="utf-8")
        files.append(File.generated(config, page, content=text))
    return files


def on_page_markdown(markdown: str, page: Page, config: Any, files: Files) -> str:
    """Let links lead to the pages of this site, where GitHub has files."""
    sources = {page: file for file, page in ELSEWHERE.items()}
    uri = page.file.src_uri
    here = posixpath.dirname(sources.get(uri, f"docs/{uri}"))

    def rewrite_link(found: re.Match[str]) -> str:
        before, text, target, anchor = found.groups()
        file = posixpath.normpath(posixpath.join(here, target))
        if file in ELSEWHERE:
            there = ELSEWHERE[file]
        elif file.startswith("docs/"):
            there = file.removeprefix("docs/")
        else:
            return text  # source code, which this site does not show
        relative = posixpath.relpath(there, posixpath.dirname(uri) or ".")
        return f"{before}[{text}]({relative}{anchor or ''})"

    return re.sub(r"(!?)\[([^\]]*)\]\(([^)#:\s]+)(#[^)]*)?\)", rewrite_link, markdown)


def on_post_build(config: Any) -> None:
    """Redirect the addresses of former pages."""
    for former, page in MOVED.items():
        url = posixpath.relpath(f"{page}.html", posixpath.dirname(former) or ".")
        redirect = f'<!doctype html><meta http-equiv="refresh" content="0; url={url}">'
        file = Path(config.site_dir, f"{former}.html")
        file.parent.mkdir(exist_ok=True)
        file.write_text(redirect, encoding="utf-8")
