"""The advice in error messages about missing flow; see `format_flow_remedy`."""

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets.catalogue import data_option, data_root, find
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.errors import DataError, shell
from vsodpipe.io.remote import STORE_SCHEME
from vsodpipe.runtime import hints
from vsodpipe.runtime.python_call import spell_options


def format_flow_remedy(
    dataset: str, root: str | Path, extra_options: str = "", manifest: Path | None = None
) -> str:
    """Return advice for an error message, with the commands that compute a dataset's flow.

    The proposed command has the settings of any flow that already exists.

    Args:
        dataset: The name of the dataset.
        root: Where its files are: a folder, a URL or a txt list.
        extra_options: Text to append to `vsodpipe flow`, such as " --format vectors". These options
            replace proposed options of the same name.
        manifest: The manifest file to rewrite afterwards, if known.
    """
    if str(root).startswith(f"{STORE_SCHEME}://"):
        _, engine = hints.suggest_options("flow") or ("--engine", "raft_large")
        return (
            f"It is a store: pack its videos again with {spell_options(engine=engine)}. If "
            "write_store has made it, call that again with flow or an engine, and force=True."
        )
    default_root = data_root(None)
    # the root that has the files first, as the default one may have another dataset of this name
    roots = [default_root] if "://" in str(root) else [Path(root), default_root]
    dataset_root = next((folder for folder in roots if (folder / dataset).is_dir()), None)
    txt_lists = [Path(file) for file in (root, manifest) if file and is_list(file)]
    dataset_root = txt_lists[0] if txt_lists else dataset_root
    if dataset_root is None:
        return (
            f"Its files are in {root}, which is no dataset of the data root {default_root}. If a "
            "list names them, give that to vsodpipe flow and vsodpipe manifest; else run vsodpipe "
            "import before these."
        )
    settings = _propose_settings(dataset, dataset_root, overridden_options=extra_options.split())
    names = (txt_lists[0],) if txt_lists else (dataset, *data_option(dataset_root))
    flow_command = shell("vsodpipe", "flow", *names, *settings)
    if txt_lists:
        manifest_command = manifest_commands.format_conversion(txt_lists[:1])
    elif manifest is None:
        manifest_command = shell("vsodpipe", "manifest", *data_option(dataset_root))
    else:
        manifest_command = manifest_commands.format_command(manifest)
    # No full stop after an argument, where it would be copied with the command.
    end = "." if manifest_command == "vsodpipe manifest" else ""
    return f"Run: {flow_command}{extra_options}, then {manifest_command}{end}"


def explain_unlisted_flow(dataset: str, root: str | Path, manifest: Path | None) -> str | None:
    """Return advice if a dataset has flow images that its `manifest` lacks; else None."""
    if manifest is None or not has_unlisted_flow(dataset, root, manifest):
        return None
    return f"Its flow is newer than the manifest. {manifest_commands.propose_rewriting(manifest)}"


def has_unlisted_flow(dataset: str, root: str | Path, manifest: Path) -> bool:
    """Return whether a JSON `manifest` without flow would have flow if it were written again."""
    if manifest.suffix != ".json" or not Path(root, dataset).is_dir():
        return False
    if "converted_by" in manifest_commands.read_head(manifest):  # its txt lists name the flow
        return False
    with suppress(DataError):  # `flow` will name the faulty file
        videos = find(dataset, Path(root)).videos
        return all(any(frame.flow for frame in video.frames) for video in videos)
    return False


def _propose_settings(dataset: str, root: Path, overridden_options: Collection[str]) -> list[str]:
    """Return the proposed options of `vsodpipe flow` as words, such as ["--engine", "dis"]."""
    words = flow_hints.propose_options(dataset, root)
    settings: list[str] = []
    for option, value in zip(words[::2], words[1::2], strict=True):
        if option not in overridden_options:
            settings += [option, value]
    return settings
