"""The menu of the site, and pages made from declarations, docstrings and from files elsewhere."""

import posixpath
import re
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
    "Begin": ("tutorial", "own_script", "concepts"),
    "Data": ("datasets", "your_data", "flow", "manifests", "stores", "statistics"),
    "Networks": (
        *("training", "models", "cpu_stages", "own_network", "run"),
        *("inference", "evaluation"),
    ),
    "Program and operate": ("python", "examples", "service", "clusters", "reliability"),
    "Reference": (
        *("commands", "environment", "api/names", "api/modules"),
        *("results", "limits", "published_code", "licences", "changelog"),
    ),
    "Developers": ("architecture",),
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
}
"""Markdown outside this folder -> its page."""
MOVED = {
    "a2s": "models",
    "data": "manifests",
    "dbsnet_cpu": "cpu_stages",
    "get_started": "concepts",
    "http": "service",
    "layouts": "published_code",
    "offline": "clusters",
    "performance": "results",
    "predict": "inference",
    "protocols": "evaluation",
    "recipes": "training",
    "testing": "inference",
    "videos": "stores",
}
"""Former page -> the page that its address leads to."""
NAMES = {
    "pipeline/stream/dataset.py": "stream.dataset.VideoDataset",
    "pipeline/stream/video_loader.py": "stream.video_loader.VideoLoader",
    "pipeline/stream/transforms/tensor_types.py": "stream.transforms.tensor_types.Flow",
    "pipeline/datasets/video_frames.py": "datasets.video_frames.read_frames",
    "flows/optical_flow.py": "flows.optical_flow.optical_flow",
    "pipeline/stream/warping.py": "stream.warping.warp",
    "pipeline/predict/predictor.py": "predict.predictor.Predictor",
    "pipeline/predict/outputs/regions.py": "predict.outputs.regions.detections",
    "models/__init__.py": "models.create_model",
    "pipeline/train/own.py": "train.own.fit",
    "pipeline/score/memory.py": "score.memory.Scores",
    "pipeline/predict/outputs/draw.py": "predict.outputs.draw.draw",
    "pipeline/errors.py": "errors.VsodpipeError",
}
"""File -> the name in it that `import vsodpipe` offers."""
MODULES = (
    *("manifest.schema", "manifest.build", "stream.loader", "store.reader", "datasets.catalogue"),
    *("store.schema", "datasets.importing.mask_rules", "io.images", "io.video"),
    *("io.contact_sheet", "synthetic", "errors"),
    *("flows", "flows.colour", "flows.files", "models", "models.recipe", "models.checkpoint"),
    *("predict.crf", "score.evaluate", "score.protocols", "score.metrics.frame"),
    *("score.metrics.grey_levels", "score.metrics.boundary", "score.metrics.weighted_f"),
    "score.metrics.flow_error",
)
"""Modules behind these names, for programs that need more."""


@event_priority(100)  # before mkdocstrings
def on_config(config: Any) -> Any:
    package = Path(PACKAGE.name) / "vsodpipe"
    package.mkdir(exist_ok=True)
    for source in (*(ROOT / "pipeline").iterdir(), ROOT / "flows", ROOT / "models"):
        if not (package / source.name).is_symlink():
            (package / source.name).symlink_to(source)
    config.plugins["mkdocstrings"].config.handlers["python"]["paths"] = [PACKAGE.name]
    added = [page.removesuffix(".md") for page in ELSEWHERE.values() if "developers/" in page]
    menu = {**MENU, "Developers": (*MENU["Developers"], *added)}
    config.nav = [{"Overview": "index.md"}]
    config.nav += [{title: [f"{page}.md" for page in pages]} for title, pages in menu.items()]
    return config


def on_files(files: Files, config: Any) -> Files:
    """Add the pages that are not files of this folder."""
    options = "\n    options: {docstring_style: google, members: false}\n"
    names = "".join(f"\n::: vsodpipe.{name}{options}" for name in NAMES.values())
    modules = "".join(f"\n::: vsodpipe.{name}\n" for name in MODULES)
    pages = {
        "api/names.md": f"# import vsodpipe\n{names}",
        "api/modules.md": f"# Other modules\n{modules}",
        **{page: (ROOT / file).read_text(encoding="utf-8") for file, page in ELSEWHERE.items()},
    }
    for page, text in pages.items():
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
        if file in NAMES:
            there, anchor = "api/names.md", f"#vsodpipe.{NAMES[file]}"
        elif get_module_name(file) in MODULES:
            there, anchor = "api/modules.md", f"#vsodpipe.{get_module_name(file)}"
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
        redirect = f'<!doctype html><meta http-equiv="refresh" content="0; url={page}.html">'
        Path(config.site_dir, f"{former}.html").write_text(redirect, encoding="utf-8")


def get_module_name(file: str) -> str:
    """Return the name of a source file's module below `vsodpipe`."""
    return file.removeprefix("pipeline/").removesuffix(".py").replace("/", ".")
