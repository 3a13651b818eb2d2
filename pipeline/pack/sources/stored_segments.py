"""Which segments an update may drop from a store without losing data."""

import os
from collections.abc import Sequence

from vsodpipe.pack.source import PackVideo
from vsodpipe.pack.sources.mapped_video import MappedVideo
from vsodpipe.provenance.records.scanned import ScannedVideo


def list_recoverable_segments(stored_videos: Sequence[PackVideo]) -> set[str]:
    """Return the segments that a row of a table would bring back, as their recording exists."""
    videos = (video.video if isinstance(video, MappedVideo) else video for video in stored_videos)
    segments = (video for video in videos if isinstance(video, ScannedVideo) and video.segment)
    return {video.name for video in segments if "://" in video.url or os.path.exists(video.url)}
