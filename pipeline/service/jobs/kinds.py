"""The commands and options available over HTTP; all others are refused.

Options have the names of the command line (`max-side` is `max_side` in JSON). A rule restricts the
values of each option, and files to the folders that the server allows.
"""

import glob
import os
import re
import zipfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum
from importlib import resources
from pathlib import Path
from typing import Any

from vsodpipe.cli.parameters import Parameter, list_parameters
from vsodpipe.errors import UsageError
from vsodpipe.io.text import LIST_SUFFIXES, read_toml
from vsodpipe.service.plain_text import is_plain_line
from vsodpipe.service.server.settings import Settings


class Rule(Enum):
    """What an option expects; relative paths are those of the server."""

    FREE = "any value, as it is not a file"
    DATA = "a dataset, a path or glob inside the data root, or a manifest"
    VIDEOS = "a dataset, a manifest, or videos inside the data root; not a list of them"
    STORE = "the name of a store in the data root, such as clips.zarr"
    OUTPUT = "a dataset or store directly in the data root, or a manifest"
    SOURCE = "a path inside the data root or the watched folder"
    MAP = (
        "NAME=FOLDER or NAME:ROLE=FOLDER, with a folder inside the data root or the watched folder"
    )
    MANIFEST = "a manifest, such as manifests/davis.json"
    RUN = "a path inside the folder of runs"
    RESULT = "a path in a folder of /api/inputs, from which the client fetches it"
    ATTRIBUTE = "the name of an attribute, or a path inside the folder of runs or the data root"
    FILE = "a path inside the folder of runs or the data root"
    CHECKPOINT = "such a path, or the name of weights that come with vsodpipe"
    NAMED = "a checkpoint, or NAME=CHECKPOINT"
    WORD = "a plain word, or a path inside the folder of runs or the data root"
    NAME = "a name with letters, digits, `_`, `-` and `.`"
    KNOWN = "the name of a network or engine, not a file"  # whose code would run here
    KEYS = "KEY=VALUE, without a path"


@dataclass(frozen=True)
class JobKind:
    """A command that can run as a job."""

    rules: Mapping[str, Rule]
    """What the options that take text accept."""
    refused: Mapping[str, str]
    """The options that are not available, each with the reason."""
    help: Mapping[str, str] = field(default_factory=dict)
    """Descriptions of the options that accept less here than on the command line."""
    writes: Sequence[str] = ()
    """The options with the datasets that it writes to."""
    reads: Sequence[str] = ()
    """The options with the datasets that it reads."""
    overwrites: Sequence[str] = ()
    """The options with files that it would overwrite without asking."""
    prints: bool = False
    """Whether it prints readable results without --json; other commands always run with --json."""


def _read_kinds() -> dict[str, JobKind]:
    """Return the commands in kinds.toml."""
    kinds = {}
    tables = read_toml(Path(__file__).with_suffix(".toml"))
    always_refused = tables.pop("refused")
    for name, table in tables.items():
        rules = {option: rule for rule in Rule for option in table.pop(rule.name.lower(), ())}
        refused = always_refused | table.pop("refused", {})
        if table.get("prints"):
            del refused["json"]
        kinds[name] = JobKind(rules, refused, **table)
    return kinds


KINDS = _read_kinds()
"""All commands that can run as jobs."""


def list_available_options(kind: str) -> dict[str, Parameter]:
    """Return the parameters of a command that a job may set, by their JSON names."""
    about = KINDS[kind]
    return {
        name: parameter
        for name, parameter in list_parameters(kind).items()
        if name in about.rules or not (parameter.is_text or name in about.refused)
    }


_LABEL = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*=")
_PATTERNS = {
    Rule.NAME: r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}",
    Rule.KNOWN: r"[A-Za-z0-9_:-]{1,128}",
    Rule.KEYS: r"[A-Za-z0-9_.-]{1,128}=[^/\\~]*",
    Rule.MAP: r"[a-z0-9_:]{1,64}=.+",
    Rule.MANIFEST: r".*\.json",
    Rule.STORE: r"([^/]+/)?[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}\.(zarr|h5|hdf5)",
}


def confine_value(text: Any, rule: Rule, settings: Settings) -> Any:
    """Return a value, or a list of them, as the command should receive it, with absolute paths.

    Raises UsageError if the rule does not allow it. Links in the data root are followed, as imports
    consist of them; links in the folders of runs and manifests must not lead outside.
    """
    if isinstance(text, list):
        return [confine_value(item, rule, settings) for item in text]
    if not isinstance(text, str):
        return text
    if not text or len(text) > 4096 or not is_plain_line(text):
        raise UsageError(f"{text[:80]!r}: expected up to 4096 printable characters.")
    if rule in _PATTERNS and not re.fullmatch(_PATTERNS[rule], text):
        raise UsageError(f"{text}: expected {rule.value}.")
    match rule:
        case Rule.DATA | Rule.VIDEOS | Rule.OUTPUT if Path(text).suffix.lower() in LIST_SUFFIXES:
            raise UsageError(f"{text}: a list could name any file. Expected {rule.value}.")
        case Rule.VIDEOS if _names_files(text, settings.data):
            return _resolve_inside(text, settings, [settings.data])
        case Rule.VIDEOS:
            return confine_value(text, Rule.DATA, settings)
        case Rule.OUTPUT if Path(text).suffix.lower() == ".json":
            return _resolve_inside(text, settings, [settings.manifests])
        case Rule.STORE | Rule.OUTPUT:
            store = _resolve_inside(text, settings, [settings.data])
            if Path(store).parent != settings.data:
                raise UsageError(f"{text}: expected {rule.value}.")
            return store
        case Rule.DATA if (
            Path(text).suffix.lower() == ".json"
        ):  # an uploaded one could name any file
            return _resolve_inside(text, settings, [settings.manifests])
        case Rule.DATA if _is_path(text, settings.data):
            path = _resolve_inside(text, settings, [settings.data])
            if _is_uploaded_store(Path(path), settings):
                raise UsageError(f"{text}: an uploaded store could name any file. Send its videos.")
            return path
        case Rule.DATA if text.startswith((".", "-", "~")):
            raise UsageError(f"{text}: expected the name of a dataset.")
        case Rule.SOURCE:
            watched = [settings.watch] if settings.watch else []
            return _resolve_inside(text, settings, [settings.data, *watched])
        case Rule.MAP:
            key, _, folder = text.partition("=")
            return f"{key}={confine_value(folder, Rule.SOURCE, settings)}"
        case Rule.MANIFEST:
            return _resolve_inside(text, settings, [settings.manifests])
        case Rule.RESULT:
            result = _resolve_inside(text, settings, [settings.data])
            if settings.inputs not in Path(result).parent.parents:
                raise UsageError(f"{text}: expected {rule.value}.")
            return result
        case Rule.RUN:
            return _resolve_inside(text, settings, [settings.runs])
        case Rule.CHECKPOINT if _names_shipped_weights(text, settings):
            return text
        case Rule.ATTRIBUTE if text.isidentifier() and not _is_server_path(text, settings):
            return text
        case Rule.FILE | Rule.CHECKPOINT | Rule.ATTRIBUTE:
            return _resolve_inside(text, settings, [settings.runs, settings.data])
        case Rule.NAMED:
            name = _LABEL.match(text)
            start = name.end() if name else 0
            return text[:start] + confine_value(text[start:], Rule.CHECKPOINT, settings)
        case Rule.WORD if not re.fullmatch(_PATTERNS[Rule.NAME], text) or "." in text:
            return _resolve_inside(text, settings, [settings.runs, settings.data])
        case _:
            return text


def _is_server_path(word: str, settings: Settings) -> bool:
    return word == settings.data.name or (settings.runs / word).exists() or os.path.exists(word)


def _is_uploaded_store(path: Path, settings: Settings) -> bool:
    from vsodpipe.resolve.names import is_store  # too slow for --help

    is_uploaded = path.is_relative_to(settings.sources) or path.is_relative_to(settings.state)
    if not (is_uploaded and os.path.exists(path) and is_store(path)):
        return False
    if not zipfile.is_zipfile(path):
        return True
    with suppress(zipfile.BadZipFile), zipfile.ZipFile(path) as archive:  # it may have videos
        return any(name.endswith("zarr.json") for name in archive.namelist())
    return True


def _names_shipped_weights(text: str, settings: Settings) -> bool:
    """Return whether `text` is a name such as `motion`, and no run has it."""
    files = (resources.files("vsodpipe.models") / "networks").iterdir()
    return f"{text}.pt" in {file.name for file in files} and not (settings.runs / text).exists()


def _is_pattern(path: Path) -> bool:
    """Return whether a path has placeholders such as {video}."""
    if "{" not in str(path):
        return False
    from vsodpipe.datasets.discovery import patterns  # too slow for --help

    return patterns.is_pattern(path)


def _list_targets(path: Path) -> list[Path]:
    """Return the real path of `path`, and for a pattern also those of its files."""
    files = [str(path)]
    if _is_pattern(path):
        from vsodpipe.datasets.discovery import patterns

        files += patterns.PathPattern(path).files
    return [Path(os.path.realpath(file)) for file in files]


def _has_folder(text: str) -> bool:
    """Return whether `text` is a path of this system with a folder or a drive, not a bare name."""
    return os.path.basename(text) != text


def _is_path(text: str, data: Path) -> bool:
    """Return whether `text` is a path, a pattern or the file name of a store, and not a name."""
    from vsodpipe.datasets.naming.folders import STORE_SUFFIXES  # too slow for --help

    is_store = text.endswith(STORE_SUFFIXES) and os.path.exists(data / text)
    return is_store or _has_folder(text) or _is_pattern(data / text)


def _names_files(text: str, data: Path) -> bool:
    """Return whether `text` is a glob, a file, or a folder of videos, and so not a dataset."""
    from vsodpipe.io.images import VIDEO_SUFFIXES  # too slow for --help

    if text.endswith(".json") or _has_folder(text) or text.startswith("."):
        return False
    if os.path.isdir(data / text):
        return any(file.suffix.lower() in VIDEO_SUFFIXES for file in (data / text).iterdir())
    return glob.has_magic(text) or os.path.isfile(data / text)


def _resolve_inside(text: str, settings: Settings, roots: list[Path]) -> str:
    """Return the absolute path of `text` in one of `roots`.

    `runs/X`, `manifests/X` and the name of the data root refer to these folders; other relative
    paths start at the first root.
    """
    parts = Path(text).parts
    if "://" in text or text.startswith("~") or ".." in parts or not parts:
        raise UsageError(f"{text}: expected a path inside {_describe_roots(roots)}.")
    folders = {folder.name: folder for folder in (settings.data, settings.runs, settings.manifests)}
    if os.path.isabs(text):
        path = Path(os.path.normpath(text))
    elif parts[0] in folders and not (roots[0] / parts[0]).exists():
        path = folders[parts[0]].joinpath(*parts[1:])
    else:
        path = roots[0].joinpath(*parts)
    for root in roots:
        if not path.is_relative_to(root):
            continue
        if root in (settings.runs, settings.manifests):
            real_root = os.path.realpath(root)
            if not all(target.is_relative_to(real_root) for target in _list_targets(path)):
                break
        is_hidden = any(part.startswith(".") for part in path.relative_to(root).parts)
        if is_hidden and not _is_in_one_upload(path, settings):
            break
        return str(path)
    raise UsageError(f"{text}: is not inside {_describe_roots(roots)}.")


def _is_in_one_upload(path: Path, settings: Settings) -> bool:
    """Return whether `path` is a complete upload, or lies in the uploads or copies of one dataset.

    A wider folder or a wildcard would reach the copies of other senders.
    """
    from vsodpipe.service.input_files import is_data_file  # too slow for --help

    if path.is_relative_to(settings.inputs):
        inside, pattern = path.relative_to(settings.inputs), r"[A-Za-z0-9_.-]+-[0-9a-f]{16}"
    elif path.is_relative_to(settings.predicted):
        inside, pattern = path.relative_to(settings.predicted), "[0-9a-f]{32}"
    elif path.is_relative_to(settings.sources):
        inside, pattern = path.relative_to(settings.sources), r"[\w.-]+"
    else:
        return path.is_relative_to(settings.state / "uploads") and is_data_file(path.name)
    return bool(inside.parts and re.fullmatch(pattern, inside.parts[0]))


def _describe_roots(roots: list[Path]) -> str:
    return " or ".join(f"the folder {root.name}" for root in roots)
