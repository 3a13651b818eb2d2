"""Read, compare and describe `flow.json`, which says how a flow folder was computed.

The *record* is the form on disk: a `derived.Record` with `settings` and `inputs` (hashes of the
frames). The *metadata* is the flat dict, a `FlowMetadata`, that the entry point
`read_metadata` makes of a record. `get_details` gives the record's third section, `made`.

That section also lists the cuts between shots, across which flow is meaningless. `read_cuts`
returns those of one video, and `FlowAtCuts` summarises a dataset or store.
"""

import hashlib
import json
import os
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal, NamedTuple, Self, TypedDict, cast

from vsodpipe import record_files
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.datasets.naming.folders import locate_flow_record
from vsodpipe.datasets.naming.frame_names import parse_video_name
from vsodpipe.errors import DataError, shell
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.io import derived
from vsodpipe.io.precision import unify_precision

_NOT_SETTINGS = frozenset({"engine", "fingerprint", "version", "source"})
"""Keys of flow.json that a description leaves out."""
CUTS = "cuts"
"""Key in a record's `made`: the names of the frames that begin a new shot."""
_FLOW_AT_CUTS = "flow_at_cuts"
"""Key in the `made` of a store, and of the flow that is unpacked from it: a `FlowAtCuts`."""


class FlowSettings(TypedDict, total=False):
    """The section `settings` of a flow.json. Flow from other programs lacks most of these keys."""

    version: int
    """The version of this record's format."""
    engine: dict[str, Any]
    """The engine's fingerprint: its name under `engine`, and its options that affect the flow."""
    direction: Literal["forward", "backward"]
    gap: int
    """The distance between the two frames of a pair."""
    tail: Literal["backward", "repeat", "zero", "none"]
    """The rule for frames without a target frame; see `compute.pairs`."""
    colour: str
    """How the colours are normalised; only for flow images."""
    format: str
    """The description of the file format, from `FLOW_FORMATS`."""
    made_from: str
    """For converted flow of another program: its vector format, or `images`."""
    store: str
    """For flow from `vsodpipe unpack`: the fingerprint of the store."""


class FlowMetadata(FlowSettings, total=False):
    """The settings of some flow, with their hash and the hashes of its inputs."""

    fingerprint: str
    """The hash of the settings."""
    source: dict[str, str]
    """The name of each frame, or of the video file or converted file -> the hash of its content."""


class FlowDetails(TypedDict, total=False):
    """The section `made` of a flow.json: facts about the flow that are no settings."""

    files: dict[str, str]
    """The paths of `--engine` and `--weights`, where these are files."""
    entries: int
    """The number of flow fields."""
    cuts: list[str]
    """The names of the frames that begin a new shot."""
    cut_rule: str
    """`none` if the user has said that the video has no cuts; else the key is missing."""
    content: str
    """The hash of the flow files."""
    written: str
    """The inventory of the folder; see `io.inventory`."""
    flow_at_cuts: dict[str, Any]
    """For flow from `vsodpipe unpack`: see `FlowAtCuts`."""


def get_details(record: derived.Record) -> FlowDetails:
    """Return the section `made` of a flow.json. It is no copy, so a writer can fill it in."""
    return cast(FlowDetails, record.made)


def set_cuts(record: derived.Record, cuts: list[str], rule: str) -> None:
    """Put into a flow.json the value `rule` of `--cuts`, and the frames that begin a new shot."""
    details = get_details(record)
    details["cuts"] = cuts
    details.pop("cut_rule", None)
    if rule == "none":
        details["cut_rule"] = rule
    elif at_cuts := FlowAtCuts.parse(record.made):  # of `unpack`
        record.made.update(replace(at_cuts, has_no_cuts=False).to_record_entry())


def is_given(metadata: Mapping[str, Any] | None) -> bool:
    """Return whether there is flow, and it is the user's or another program's, not an engine's."""
    return metadata is not None and metadata.get("engine") == {"engine": "unknown"}


def may_be_foreign_images(metadata: Mapping[str, Any] | None) -> bool:
    """Return whether another program may have rendered the flow images with this `metadata`."""
    if not metadata or "engine" not in metadata:
        return True
    return is_given(metadata) and metadata.get("made_from", "images") == "images"


def hash_settings(settings: Mapping[str, Any]) -> str:
    """Return the fingerprint of `settings`, which does not depend on the order of their keys."""
    return _hash_json(unify_precision(settings))


def has_fingerprint(metadata: Mapping[str, Any] | None, fingerprint: object) -> bool:
    """Return whether a recorded `fingerprint` is that of the flow with this `metadata`.

    Earlier releases gave flow in TF32 a fingerprint of its own, which their records still have.
    """
    metadata = metadata or {}
    if metadata.get("fingerprint") == fingerprint:
        return True
    engine = metadata.get("engine", {})
    if engine.get("precision") not in ("fp32", "tf32"):
        return False
    settings = make_derived_record(metadata).settings
    in_tf32 = {**settings, "engine": {**engine, "precision": "tf32"}}
    return fingerprint in (hash_settings(settings), _hash_json(in_tf32))


def _hash_json(settings: Mapping[str, Any]) -> str:
    text = json.dumps(settings, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def add_fingerprint(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return `settings` with a `fingerprint`: a hash of everything that affects the result."""
    return {**settings, "fingerprint": hash_settings(settings)}


def read_metadata(folder: Path | str, video: str = "") -> FlowMetadata | None:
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
        metadata = {**add_fingerprint(record.settings), "source": dict(record.inputs)}
        return cast(FlowMetadata, validate_metadata(metadata))
    except ValueError as error:
        raise DataError(f"{folder}: not a flow record ({error}). Delete {folder}.") from error


def read_metadata_of_image(flow_image: Path) -> FlowMetadata | None:
    """Return the metadata of the flow.json next to a flow image, following links; else None."""
    # resolve() would raise for circular links
    for file in (flow_image, Path(os.path.realpath(flow_image))):
        if metadata := read_metadata(file.parent, parse_video_name(file.stem)):
            return metadata
    return None


def validate_metadata(metadata: Any) -> dict[str, Any]:
    """Return `metadata` unchanged. Raises ValueError for an invalid fingerprint or engine."""
    if not isinstance(metadata, dict) or not isinstance(metadata.get("fingerprint"), str):
        raise ValueError("no fingerprint")
    if not isinstance(metadata.get("engine", {}), dict):
        raise ValueError("its engine is not an object")
    return metadata


def make_derived_record(metadata: Mapping[str, Any], entries: int = 0) -> derived.Record:
    """Convert flat metadata, as from `read_metadata`, to the form that is saved as flow.json.

    `entries` is the number of flow fields; 0 leaves that number out.
    """
    settings = {k: v for k, v in metadata.items() if k not in ("fingerprint", "source")}
    counts = {"entries": entries} if entries else {}
    return derived.Record("vsodpipe flow", settings, metadata.get("source", {}), counts)


def get_common_metadata(
    dataset: str,
    metadata_by_video: Mapping[str, Mapping[str, Any] | None],
    root: str | Path,
    extra_options: str = "",
) -> dict[str, Any] | None:
    """Return the flow metadata that all videos share, without `source`; None if none has flow.

    Args:
        dataset: The name of the dataset.
        metadata_by_video: Video name -> the result of `read_metadata`.
        root: Where the dataset's files are, for the remedy in an error.
        extra_options: Further options for the command in that remedy.

    Raises:
        DataError: If the settings differ between videos, or if only some videos have flow.
    """
    with_flow = {
        video: metadata for video, metadata in metadata_by_video.items() if metadata is not None
    }
    if not with_flow:
        return None
    first_video, first_metadata = next(iter(with_flow.items()))
    for video, metadata in with_flow.items():
        if metadata["fingerprint"] != first_metadata["fingerprint"]:
            is_foreign = is_given(first_metadata) or is_given(metadata)
            advice = (
                "Remove one of them."
                if is_foreign
                else format_flow_remedy(dataset, root, f"{extra_options} --force")
            )
            raise DataError(
                f"{dataset}: flow with different settings: {describe_metadata(first_metadata)} "
                f"({first_video}) and {describe_metadata(metadata)} ({video}). {advice}"
            )
    if missing := [video for video in metadata_by_video if video not in with_flow]:
        raise DataError(
            f"{dataset}: {len(missing)} of {len(metadata_by_video)} videos have no flow (first: "
            f"{missing[0]}). {format_flow_remedy(dataset, root, extra_options)}"
        )
    return {key: value for key, value in first_metadata.items() if key != "source"}


def format_options(metadata: Mapping[str, Any]) -> str:
    """Return the non-default options of `vsodpipe flow` that reproduce `metadata`."""
    return "".join(f" {shell(word)}" for word in flow_hints.reproduce_options(metadata))


def describe_metadata(metadata: Mapping[str, Any]) -> str:
    """Return a short description, such as `dis preset=medium tail=backward [3f2a...]`."""
    settings = _list_settings(metadata)
    name = settings.pop("engine")
    words = " ".join(f"{k}={v}" for k, v in settings.items())
    return f"{name} {words} [{metadata['fingerprint']}]"


def describe_distinctly(metadata: Mapping[str, Any], others: Collection[Mapping[str, Any]]) -> str:
    """Return the engine of a flow, and only those settings that tell it from the `others`."""
    settings = _list_settings(unify_precision(metadata))
    rivals = [
        _list_settings(unify_precision(other))
        for other in others
        if not has_fingerprint(other, metadata["fingerprint"])
    ]
    rivals = [rival for rival in rivals if rival["engine"] == settings["engine"]]
    words = [f"{k}={v}" for k, v in settings.items() if any(r.get(k) != v for r in rivals)]
    if settings in rivals:
        words.append(f"[{metadata['fingerprint']}]")
    return " ".join([settings["engine"], *words])


def _list_settings(metadata: Mapping[str, Any]) -> dict[str, str]:
    """Return the engine and all settings as text, with hashes cut short."""
    engine = dict(metadata.get("engine", {}))
    name = engine.pop("engine", "unknown engine")
    settings = {**engine, **{k: v for k, v in metadata.items() if k not in _NOT_SETTINGS}}
    return {"engine": str(name), **{k: str(v)[:16] for k, v in settings.items()}}


@dataclass(frozen=True)
class FlowAtCuts:
    """Whether the flow of a dataset crosses cuts between shots, and which videos have cuts."""

    stops_at_cuts: bool = False
    """True if the last frame of each shot is known to be treated like the end of a video."""
    videos: tuple[str, ...] = ()
    """The videos that are known to have cuts. Gaps from selecting frames do not count."""
    has_no_cuts: bool = False
    """Whether the user has turned the detection off, with `--cuts none`."""

    @property
    def crossed_videos(self) -> tuple[str, ...]:
        """The videos whose flow crosses a cut."""
        return () if self.stops_at_cuts else self.videos

    def select_videos(self, names: Collection[str]) -> Self:
        """Return a copy restricted to the videos `names`."""
        selected_names = set(names)
        return replace(self, videos=tuple(name for name in self.videos if name in selected_names))

    def to_record_entry(self) -> dict[str, Any]:
        """Return the entry to add to the section `made` of a record."""
        entry = {"stops": self.stops_at_cuts, "videos": list(self.videos)}
        return {_FLOW_AT_CUTS: entry | ({"cut_rule": "none"} if self.has_no_cuts else {})}

    @classmethod
    def parse(cls, made: Mapping[str, Any]) -> Self | None:
        """Read the entry that `to_record_entry` has written; None if `made` has no such entry."""
        match made.get(_FLOW_AT_CUTS):
            case {"stops": bool(stops), "videos": list(videos), **others}:
                return cls(stops, tuple(map(str, videos)), others.get("cut_rule") == "none")
        return None


class RecordedCuts(NamedTuple):
    """What the flow of a video says of its cuts."""

    frames: list[str] | None = None
    """The frames at which `vsodpipe flow` has found cuts; None if no record tells."""
    has_no_cuts: bool = False
    """Whether the user has turned the detection off."""


def read_cuts(video: VideoFiles) -> RecordedCuts:
    """Return what the records of a video's flow say of its cuts."""
    formats = ("", *flow_hints.VECTOR_FOLDERS)  # "" is the folder of flow images
    for suffix in (*formats, *(f"_BACKWARD{ending}" for ending in formats)):
        record = derived.read_record(locate_flow_record(video.flow_beside(suffix), video.name))
        if record is not None and says_no_cuts(record):
            return RecordedCuts([], has_no_cuts=True)
        if record is not None and isinstance(cuts := record.made.get(CUTS), list):
            # Earlier releases have taken some pairs of frames for a cut.
            return RecordedCuts([] if len(video.frames) == 2 else list(map(str, cuts)))
    return RecordedCuts()


def says_no_cuts(record: derived.Record) -> bool:
    """Return whether flow was computed with `--cuts none`, or unpacked from a store that was."""
    at_cuts = FlowAtCuts.parse(record.made) or FlowAtCuts()
    return record.made.get("cut_rule") == "none" or at_cuts.has_no_cuts
