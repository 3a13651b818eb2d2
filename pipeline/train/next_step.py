"""The command that follows a training: inference on the test videos, after their flow."""

import shlex
from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.errors import shell
from vsodpipe.flows import record as flow_record
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest.schema import Source
from vsodpipe.models.recipe import Stage
from vsodpipe.stream import loader


def propose_test(model: str, stage: Stage, source: Source, run: Path) -> str:
    """Return the shell commands that write the saliency maps of a finished run.

    Test videos without flow first get it, from the engine of the training. A manifest without test
    data has only its training videos to show.
    """
    test = ["vsodpipe", "test", model, "--checkpoint", run, "--manifest", source.file]
    splits = source.manifest.datasets
    tested = [split for split in splits if split.split != "train"]
    if not tested:
        names = [name for name in stage.data.datasets if name in source.names()] or source.names()
        return shell(*test, "--dataset", names[0])
    lacking = [s.dataset for s in tested if s.flow is None and loader.needs_flow(stage, s)]
    records = [split.flow for split in splits if split.flow and "engine" in split.flow]
    is_rebuildable = "://" not in source.root and str(source.file).endswith(".json")
    if not lacking or not records or not is_rebuildable:
        return shell(*test)
    data = catalogue.data_option(source.root)
    flow = shell("vsodpipe", "flow", *lacking, *data) + flow_record.format_options(records[0])
    return f"{flow} && {_propose_manifest(source)} && {shell(*test)}"


def _propose_manifest(source: Source) -> str:
    """Return the command that writes a manifest again."""
    if source.manifest.made_by is not None:
        with suppress(ValueError):
            words = shlex.split(source.manifest.made_by)
            if words[:2] == ["vsodpipe", "manifest"]:  # never propose another command from a file
                return shell(*words)
    folder = shorten_path(Path(source.file).parent)
    out = () if folder == Path("manifests") else ("--out", folder)
    return shell("vsodpipe", "manifest", *out, *catalogue.data_option(source.root))
