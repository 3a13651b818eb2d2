"""Find the training videos among those whose saliency maps `vsodpipe predict` has written.

`predict` knows no dataset, so unlike `test` it cannot mark them. It records its checkpoint instead.
"""

import os
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.errors import VsodpipeError, few
from vsodpipe.io import derived
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.map_records import MapDetails, get_details, get_settings
from vsodpipe.score.match_maps import Folder


def check_predicted_videos(folder: Folder, reporter: Reporter) -> dict[str, MapDetails]:
    """Return video -> the marks that `test` would have recorded for it."""
    marks: dict[str, MapDetails] = {}
    for (file, digest), videos in _group_by_checkpoint(folder).items():
        found = _mark_videos(folder, videos, file, digest)
        if found is None:
            reporter.warn(
                f"{file} no longer has the weights that predicted {few(videos)}, so it is unknown "
                "whether the network was trained on them."
            )
        marks |= found or {}
    return marks


def _group_by_checkpoint(folder: Folder) -> dict[tuple[Path, str], list[str]]:
    """Return the videos by the checkpoint of their maps, and the hash of its weights."""
    groups = defaultdict(list)
    map_dirs = {video: file.parent for (video, _), file in folder.matched.files.items()}
    records = {d: derived.read_record(d / record_files.MAPS) for d in set(map_dirs.values())}
    for video, map_dir in map_dirs.items():
        if (record := records[map_dir]) and (name := get_details(record).get("checkpoint")):
            file = Path(os.path.normpath(map_dir / str(name)))
            groups[file, str(get_settings(record).get("weights_sha256"))].append(video)
    return groups


def _mark_videos(
    folder: Folder, videos: Collection[str], file: Path, digest: str
) -> dict[str, MapDetails] | None:
    """Return the marks of some videos; None unless `file` has the weights with this `digest`."""
    from vsodpipe.models import checkpoint, trained  # torch takes seconds to import
    from vsodpipe.score.seen_videos import find_seen_videos, find_selection_videos

    saved = None
    with suppress(VsodpipeError):
        saved = checkpoint.read_without_code(file)
    if saved is None or trained.weights_sha256(saved.state_dict) != digest:
        return None
    seen = find_seen_videos(saved, folder.dataset)
    selecting = find_selection_videos(saved, folder.dataset)
    return {video: seen.mark_video(video, selecting) for video in videos}
