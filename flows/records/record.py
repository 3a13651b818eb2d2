"""Read, compare and describe `flow.json`, the *record* of how a flow folder was computed.

On disk, it is a `derived.Record` with `settings`, `inputs` (hashes of the frames) and `made`
(further facts, such as cuts). `read_metadata` returns it as a flat dict: the settings, their hash
as `fingerprint`, and the inputs as `source`. `format_remedy` gives other modules the advice to
print when flow is missing.
"""

import hashlib
import json
import os
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

from vsodpipe import record_files
from vsodpipe.datasets.catalogue import VideoFiles, data_option, data_root
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.datasets.naming.folders import locate_flow_record
from vsodpipe.datasets.naming.frame_names import parse_video_name
from vsodpipe.errors import DataError, shell
from vsodpipe.io import derived
from vsodpipe.io.remote import STORE_SCHEME
from vsodpipe.runtime import hints

CUTS = "cuts"
"""Key in a record's `made`: the names of the frames that begin a new shot."""
_NOT_SETTINGS = frozenset({"engine", "fingerprint", "version", "source"})
"""Keys of flow.json that a description leaves out."""
_FLOW_AT_CUTS = "flow_at_cuts"
"""Key in the `made` of a store, and of the flow that is unpacked from it: a `FlowAtCuts`."""


@dataclass(frozen=True)
class FlowAtCuts:
    """Whether the flow of a dataset crosses cuts between shots, and which videos have cuts."""

    stops: bool = False
    """True if the last frame of each shot is known to be treated like the end of a video."""
    videos: tuple[str, ...] = ()
    """The videos that are known to have cuts. Gaps from selecting frames do not count."""

    @property
    def crossed_videos(self) -> tuple[str, ...]:
        """The videos whose flow crosses a cut."""
        return () if self.stops else self.videos

    def select_videos(self, names: Collection[str]) -> Self:
        """Return a copy restricted to the videos `names`."""
        selected_names = set(names)
        return replace(self, videos=tuple(name for name in self.videos if name in selected_names))

    def as_made(self) -> dict[str, Any]:
        """Return the entry to add to the section `made` of a record."""
        return {_FLOW_AT_CUTS: {"stops": self.stops, "videos": list(self.videos)}}

    @classmethod
    def parse(cls, made: Mapping[str, Any]) -> Self | None:
        """Read the entry that `as_made` has written; None if `made` has no such entry."""
        match made.get(_FLOW_AT_CUTS):
            case {"stops": bool(stops), "videos": list(videos)}:
                return cls(stops, tuple(map(str, videos)))
        return None


def add_fingerprint(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return `settings` with a `fingerprint`: a hash of everything that affects the result."""
    text = json.dumps(settings, sort_keys=True, separators=(",", ":"))
    return {**settings, "fingerprint": hashlib.sha256(text.encode()).hexdigest()[:16]}


def read_metadata(folder: Path | str, video: str = "") -> dict[str, Any] | None:
    """Return the metadata of the flow in a folder or URL, or None without flow.

    Its `source` has the digest of every source frame. `video` names the one to read in a local
    folder that several videos may share.
    """
    record = derived.read_record(
        locate_flow_record(folder, video)
        if isinstance(folder, Path)
        else f"{folder}/{record_files.FLOW}"
    )
    if record is None:
        return None
    try:
        return validate_metadata(
            {**add_fingerprint(record.settings), "source": dict(record.inputs)}
        )
    except ValueError as error:
        raise DataError(f"{folder}: not a flow record ({error}). Delete {folder}.") from error


def read_beside(flow_image: Path) -> dict[str, Any] | None:
    """Return the flow.json next to a flow image, following links."""
    # resolve() would raise for circular links
    for file in (flow_image, Path(os.path.realpath(flow_image))):
        if record := read_metadata(file.parent, parse_video_name(file.stem)):
            return record
    return None


def read_cuts(video: VideoFiles) -> list[str] | None:
    """Return the frames at which `vsodpipe flow` has found cuts; None if no record tells."""
    for suffix in ("", *flow_hints.VECTOR_FOLDERS):  # "" is the folder of flow images
        record = derived.read_record(locate_flow_record(video.flow_beside(suffix), video.name))
        if record is not None and isinstance(cuts := record.made.get(CUTS), list):
            return list(map(str, cuts))
    return None


def validate_metadata(record: Any) -> dict[str, Any]:
    """Return `record` if it is a valid flow record, else raise ValueError."""
    if not isinstance(record, dict) or not isinstance(record.get("fingerprint"), str):
        raise ValueError("no fingerprint")
    if not isinstance(record.get("engine", {}), dict):
        raise ValueError("its engine is not an object")
    return record


def make_derived_record(record: Mapping[str, Any], entries: int = 0) -> derived.Record:
    """Convert flat metadata, as from `read_metadata`, to the form that is saved as flow.json.

    `entries` is the number of flow fields; 0 leaves that number out.
    """
    settings = {k: v for k, v in record.items() if k not in ("fingerprint", "source")}
    counts = {"entries": entries} if entries else {}
    return derived.Record("vsodpipe flow", settings, record.get("source", {}), counts)


def get_common_metadata(
    dataset: str, records: Mapping[str, dict[str, Any] | None], root: str | Path, more: str = ""
) -> dict[str, Any] | None:
    """Return the flow metadata that all videos share, without `source`; None if none has flow.

    Args:
        dataset: The name of the dataset.
        records: Video name -> the result of `read_metadata`.
        root: Where the dataset's files are, for the remedy in an error.
        more: Further options for the command in that remedy.

    Raises:
        DataError: If the settings differ between videos, or if only some videos have flow.
    """
    with_flow = {video: record for video, record in records.items() if record is not None}
    if not with_flow:
        return None
    first_video, record = next(iter(with_flow.items()))
    for video, video_record in with_flow.items():
        if video_record["fingerprint"] != record["fingerprint"]:
            is_foreign = any(
                flow.get("engine") == {"engine": "unknown"} for flow in (record, video_record)
            )
            advice = (
                "Remove one of them."
                if is_foreign
                else format_remedy(dataset, root, f"{more} --force")
            )
            raise DataError(
                f"{dataset}: flow with different settings: {describe_metadata(record)} "
                f"({first_video}) and {describe_metadata(video_record)} ({video}). {advice}"
            )
    if missing := [video for video in records if video not in with_flow]:
        raise DataError(
            f"{dataset}: {len(missing)} of {len(records)} videos have no flow (first: "
            f"{missing[0]}). {format_remedy(dataset, root, more)}"
        )
    return {key: value for key, value in record.items() if key != "source"}


def format_remedy(
    dataset: str, root: str | Path, more: str = "", manifest: Path | None = None
) -> str:
    """Return advice for an error message, with the commands that compute a dataset's flow.

    The proposed command has the settings of any flow that already exists.

    Args:
        dataset: The name of the dataset.
        root: Where its files are: a folder, a URL or a txt list.
        more: Further options, such as " --format vectors", which replace options of the same name.
        manifest: The manifest file to rewrite afterwards, if known.
    """
    if str(root).startswith(f"{STORE_SCHEME}://"):
        engine = hints.suggest_options("flow") or ("--engine", "raft_large")
        return (
            f"It is a store: pack its videos again with {shell(*engine)}. If write_store has made "
            "it, call that again with flow or an engine, and force=True."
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
    settings = _propose_settings(dataset, dataset_root, overridden_options=more.split())
    names = (txt_lists[0],) if txt_lists else (dataset, *data_option(dataset_root))
    flow_command = shell("vsodpipe", "flow", *names, *settings)
    if txt_lists:
        manifest_command = manifest_commands.format_conversion(txt_lists[:1])
    elif manifest is None:
        manifest_command = manifest_commands.propose_update([dataset], dataset_root)
    else:
        manifest_command = manifest_commands.format_update(manifest, dataset_root)
    engine_advice = flow_hints.describe_choice(dataset, dataset_root)
    # No full stop after an argument, where it would be copied with the command.
    end = "." if manifest_command == "vsodpipe manifest" else ""
    return f"{engine_advice} Run: {flow_command}{more}, then {manifest_command}{end}".lstrip()


def _propose_settings(dataset: str, root: Path, overridden_options: Collection[str]) -> list[str]:
    """Return the proposed options of `vsodpipe flow` as words, such as ["--engine", "dis"]."""
    words = flow_hints.propose_options(dataset, root)
    settings: list[str] = []
    for option, value in zip(words[::2], words[1::2], strict=True):
        if option not in overridden_options:
            settings += [option, value]
    return settings


def format_options(record: Mapping[str, Any]) -> str:
    """Return the non-default options of `vsodpipe flow` that reproduce `record`."""
    return "".join(f" {shell(word)}" for word in flow_hints.reproduce_options(record))


def describe_metadata(record: Mapping[str, Any]) -> str:
    """Return a short description, such as `dis preset=medium tail=backward [3f2a...]`."""
    engine = dict(record.get("engine", {}))
    name = engine.pop("engine", "unknown engine")
    settings = {**engine, **{k: v for k, v in record.items() if k not in _NOT_SETTINGS}}
    words = " ".join(f"{k}={str(v)[:16]}" for k, v in settings.items())
    return f"{name} {words} [{record['fingerprint']}]"
