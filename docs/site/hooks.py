"""The menu of the site, and pages made from declarations, docstrings and from files elsewhere."""

import json
import posixpath
import re
import runpy
import tempfile
from pathlib import Path
from typing import Any

from mkdocs.plugins import event_priority
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

DOCS = Path(__file__).resolve().parents[1]
ROOT = DOCS.parent
PACKAGE = tempfile.TemporaryDirectory()
"""Holds the import package as it will be installed: docstrings are read from files."""
MENU = {
    "Begin": ("installation", "tutorial"),
    "Data": ("datasets", "objects", "changing", "flow", "python_flow", "manifests", "stores"),
    "Train and evaluate": (
        "python",
        "training",
        "models",
        "papers",
        "evaluation",
        "clusters",
        "server",
        "examples",
    ),
    "Reference": (
        *("commands", "environment", "api/names", "formats"),
        *("benchmarks", "limits", "upgrading", "changelog"),
    ),
}
"""All pages in the order in which a newcomer needs them."""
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
    "api/modules": "api/names",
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
    "own_network": "training",
    "own_script": "python",
    "performance": "benchmarks",
    "predict": "evaluation",
    "protocols": "evaluation",
    "published_code": "models",
    "recipes": "training",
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
PUBLIC = runpy.run_path(str(Path(__file__).with_name("public.py")))
NAMES = dict(PUBLIC["list_public_names"]())
"""The classes and functions of the reference, by the names under which users import them."""
REFERENCE = """# Python

The examples run in the folder that `vsodpipe demo` writes. Besides these names,
[`vsodpipe.commands`](../python.md#commands-in-python) has every command as a function.
"""


@event_priority(100)  # before mkdocstrings
def on_config(config: Any) -> Any:
    package = Path(PACKAGE.name) / "vsodpipe"
    package.mkdir(exist_ok=True)
    for source in (*(ROOT / "pipeline").iterdir(), ROOT / "flows", ROOT / "models"):
        if not (package / source.name).is_symlink():
            (package / source.name).symlink_to(source)
    config.plugins["mkdocstrings"].config.handlers["python"]["paths"] = [PACKAGE.name]
    added = [page.removesuffix(".md") for page in ELSEWHERE.values() if "developers/" in page]
    menu = {**MENU, "Developers": added}
    config.nav = [{"Overview": "index.md"}]
    config.nav += [{title: [f"{page}.md" for page in pages]} for title, pages in menu.items()]
    return config


def on_files(files: Files, config: Any) -> Files:
    """Add the pages that are not files of this folder."""
    pages = {
        "api/names.md": REFERENCE + "".join(map(format_entry, NAMES)),
        **{page: (ROOT / file).read_text(encoding="utf-8") for file, page in ELSEWHERE.items()},
    }
    for page, text in pages.items():
        files.append(File.generated(config, page, content=text))
    return files


def format_entry(name: str) -> str:
    """Return what makes mkdocstrings show a public name, with the public methods of a class."""
    methods = list(PUBLIC["METHODS"].get(NAMES[name].__name__, ()))
    options = {"heading": name, "toc_label": name.removeprefix("vsodpipe.")}
    options |= {"members": methods or False, "inherited_members": methods or False}
    return f"\n::: {locate_definition(name)}\n    options: {json.dumps(options)}\n"


def locate_definition(name: str) -> str:
    """Return the full name of a public class or function in the module that defines it."""
    return f"{NAMES[name].__module__}.{NAMES[name].__name__}"


def on_page_markdown(markdown: str, page: Page, config: Any, files: Files) -> str:
    """Let links lead to the pages of this site, where GitHub has files."""
    sources = {page: file for file, page in ELSEWHERE.items()}
    uri = page.file.src_uri
    here = posixpath.dirname(sources.get(uri, f"docs/{uri}"))

    def rewrite_link(found: re.Match[str]) -> str:
        before, text, target, anchor = found.groups()
        file = posixpath.normpath(posixpath.join(here, target))
        word = text.strip("`").rpartition(".")[2]
        if file.endswith(".py") and (named := [n for n in NAMES if n.endswith(f".{word}")]):
            there, anchor = "api/names.md", f"#{locate_definition(named[0])}"
        elif file in ELSEWHERE:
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
        Path(config.site_dir, f"{former}.html").write_text(redirect, encoding="utf-8")
